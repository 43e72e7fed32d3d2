//! A standalone server compares the clock with that of its last run: it has no other to ask.
//!
//! A start adopts the wall clock, and the cleaner then deletes whatever has expired by it. So these
//! are refused unless the operator trusts the clock:
//!
//! | the clock is | if |
//! | --- | --- |
//! | before the last run, by over an hour | always |
//! | further ahead than the machine's uptime explains, by over a day | keys have an expiry |
//! | the same, by over 90 days | always |
//! | over 90 days after the last run, and the machine has rebooted | keys have an expiry |

use std::path::Path;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::key::slot_bounds;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, Engine, KeyRange, Read};
use neokv_raftstore::Clock;
use neokv_raftstore::state_file::StateFile;
use neokv_raftstore::{SystemTimeSource, TimeSource};

use super::NodeError;

/// Name of the file in the data directory.
const FILE: &str = neokv_meta::owner::LAST_RUN_FILE;

/// How often the file is written while the server runs.
const INTERVAL: Duration = Duration::from_secs(3600);

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const MAX_DOWNTIME_MS: u64 = 90 * DAY_MS;

/// The clocks at one moment.
#[derive(Clone, PartialEq, prost::Message)]
struct Moment {
    /// The store's clock, since 1970.
    #[prost(uint64, tag = "1")]
    clock_ms: u64,
    /// Tells one boot of the machine from all others; empty if unknown.
    #[prost(string, tag = "2")]
    boot: String,
    /// Since that boot.
    #[prost(uint64, tag = "3")]
    uptime_ms: u64,
}

impl Moment {
    fn now(clock: &Clock) -> Moment {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let uptime_ms = u64::try_from(SystemTimeSource.monotonic().as_millis()).unwrap_or(0);
        Moment { clock_ms: clock.now_ms(), boot, uptime_ms }
    }

    /// What is implausible about this moment coming after `last`.
    fn jump_since(&self, last: &Moment, has_expiring_keys: bool) -> Option<String> {
        let behind = last.clock_ms.saturating_sub(self.clock_ms);
        if behind > HOUR_MS {
            return Some(format!("the clock has gone back {} since the last run", words(behind)));
        }
        let passed = self.clock_ms.saturating_sub(last.clock_ms);
        let is_same_boot = !self.boot.is_empty() && self.boot == last.boot;
        match self.uptime_ms.checked_sub(last.uptime_ms).filter(|_| is_same_boot) {
            Some(uptime) => {
                let jump = passed.saturating_sub(uptime);
                let limit = if has_expiring_keys { DAY_MS } else { MAX_DOWNTIME_MS };
                let why =
                    || format!("the clock has jumped {} ahead since the last run", words(jump));
                (jump > limit).then(why)
            }
            None => (has_expiring_keys && passed > MAX_DOWNTIME_MS).then(|| {
                format!(
                    "according to the system clock, the server last ran {} ago; if the clock is \
                     wrong, starting now would expire keys prematurely",
                    words(passed)
                )
            }),
        }
    }
}

fn words(ms: u64) -> String {
    if ms >= 2 * DAY_MS { format!("{} days", ms / DAY_MS) } else { format!("{} h", ms / HOUR_MS) }
}

/// Refuses a clock that has jumped since the last run. Blocks on disk.
pub(super) fn check(engine: &Engine, clock: &Clock) -> Result<(), NodeError> {
    // A first start, or one after an earlier release, has nothing to compare with.
    let Ok(Some(last)) = StateFile::new(engine.dir(), FILE).read() else { return Ok(()) };
    let (start, end) = slot_bounds(SlotRange::ALL);
    let expiring = engine.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward);
    let has_rows = |mut rows: neokv_engine::Cursor<'_>| rows.next().map(|row| row.is_some());
    let has_expiring_keys = expiring.and_then(has_rows).unwrap_or(true);
    let jump = Moment::now(clock).jump_since(&last, has_expiring_keys);
    jump.map_or(Ok(()), |why| Err(NodeError::ClockJump { why }))
}

/// Records the clocks as of now, on a thread that may wait for the disk.
pub(super) async fn record(dir: &Path, clock: &Clock) {
    let (file, clock) = (StateFile::new(dir, FILE), clock.clone());
    let written = neokv_raftstore::spawn_blocking(move || file.write(&Moment::now(&clock))).await;
    if let Ok(Err(error)) = written {
        tracing::warn!(%error, "failed to save the timestamp used to detect clock jumps at the \
            next start");
    }
}

/// Records them again and again.
pub(super) async fn keep_recording(dir: std::path::PathBuf, clock: Clock) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        record(&dir, &clock).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_implausible_jump_is_refused() {
        let last = Moment { clock_ms: 1000 * DAY_MS, boot: "a".into(), uptime_ms: DAY_MS };
        let is_refused = |day: u64, boot: &str, uptime: u64| {
            let now =
                Moment { clock_ms: day * DAY_MS, boot: boot.into(), uptime_ms: uptime * DAY_MS };
            [false, true]
                .map(|has_expiring_keys| now.jump_since(&last, has_expiring_keys).is_some())
        };
        assert_eq!(is_refused(1365, "a", 366), [false, false], "a year has really passed");
        assert_eq!(is_refused(1365, "a", 1), [true, true]);
        assert_eq!(is_refused(1003, "a", 1), [false, true]);
        assert_eq!(is_refused(1060, "b", 0), [false, false]);
        assert_eq!(is_refused(1365, "b", 0), [false, true]);
        assert_eq!(is_refused(999, "b", 0), [true, true]);
    }
}
