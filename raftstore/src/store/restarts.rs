//! When a replica whose group has panicked may start again.
//!
//! ```text
//!   panic ▶ start ▶ panic … 1 s … start ▶ panic … 2 s … start ▶ panic … 4 s …      up to 64 s
//!                                   └─ has run for longer than the longest pause: as at first
//! ```
//!
//! A defect that comes once costs a moment. One that comes with every start must not keep the
//! threads from the other Regions of the store. At the longest pause the replica is reported as
//! failed, and the meta servers replace it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The longest pause is 2 to this power times the first one.
const DOUBLINGS: u32 = 6;

/// What is known of the replicas that have failed. They are looked at again and again.
pub(crate) struct Restarts {
    /// The first pause.
    pause: Duration,
    failed: Mutex<BTreeMap<u64, Failed>>,
}

/// A replica that has failed at least once.
#[derive(Debug, Clone, Copy)]
enum Failed {
    /// It is being started, for the `tries`th time in a row.
    Starting { tries: u32 },
    /// It was started at this time.
    Started { tries: u32, at: Instant },
    /// It failed again, and may start then.
    Waiting { tries: u32, until: Instant },
}

impl Restarts {
    /// With this pause before the second start.
    pub(crate) fn new(pause: Duration) -> Restarts {
        Restarts { pause, failed: Mutex::default() }
    }

    /// The replica of a Region is found to have failed. Returns which try it is if it is to start
    /// now; [`started`](Self::started) is told when that is over.
    pub(crate) fn begin(&self, region: u64, now: Instant) -> Option<u32> {
        let mut failed = self.failed.lock();
        let known = failed.get(&region).copied();
        let next = match known {
            None => Failed::Starting { tries: 1 },
            Some(Failed::Starting { .. }) => return None,
            Some(Failed::Waiting { tries, until }) if now >= until => {
                Failed::Starting { tries: tries + 1 }
            }
            Some(waiting @ Failed::Waiting { .. }) => waiting,
            Some(Failed::Started { at, .. }) if now - at > self.pause_before(DOUBLINGS + 1) => {
                Failed::Starting { tries: 1 }
            }
            Some(Failed::Started { tries, .. }) => {
                Failed::Waiting { tries, until: now + self.pause_before(tries) }
            }
        };
        failed.insert(region, next);
        match next {
            Failed::Starting { tries } => Some(tries),
            _ => None,
        }
    }

    /// A start is over, whether it has succeeded or not.
    pub(crate) fn started(&self, region: u64, now: Instant) {
        if let Some(failed) = self.failed.lock().get_mut(&region)
            && let Failed::Starting { tries } = *failed
        {
            *failed = Failed::Started { tries, at: now };
        }
    }

    /// Whether the replica of a Region waits for the longest pause: starting again does not help.
    pub(crate) fn are_in_vain(&self, region: u64) -> bool {
        let failed = self.failed.lock();
        matches!(failed.get(&region), Some(Failed::Waiting { tries, .. }) if *tries > DOUBLINGS)
    }

    /// The pause after so many tries.
    fn pause_before(&self, tries: u32) -> Duration {
        self.pause * (1 << tries.saturating_sub(1).min(DOUBLINGS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_grow_until_a_replica_has_run_for_long() {
        let restarts = Restarts::new(SECOND);
        let mut now = Instant::now();
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let failed = now;
            while restarts.begin(1, now).is_none() {
                now += SECOND;
            }
            pauses.push((now - failed).as_secs());
            assert_eq!(restarts.begin(1, now), None, "one start at a time");
            restarts.started(1, now);
        }
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 32, 64, 64]);
        assert_eq!(restarts.begin(2, now), Some(1), "each for itself");
        now += 65 * SECOND;
        assert_eq!(restarts.begin(1, now), Some(1));
    }

    #[test]
    fn starts_are_in_vain_after_seven_in_a_row() {
        let (restarts, mut now, mut tries) = (Restarts::new(SECOND), Instant::now(), 0);
        while !restarts.are_in_vain(1) && tries < 10 {
            tries = restarts.begin(1, now).unwrap_or(tries);
            restarts.started(1, now);
            now += SECOND;
        }
        assert_eq!(tries, 7);
    }
}
