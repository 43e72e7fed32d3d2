//! Decides whether a request that is late gets a refusal, or runs without its loads.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::Instant;

/// How long after its deadline a request still waits for a file read. A proxy must get the refusal
/// before its own timeout.
const GRACE: Duration = Duration::from_millis(200);

/// The disk has not delivered the rows in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadTimedOut;

/// Samples of what a request has waited for.
pub(super) struct Wait {
    deadline: Instant,
    samples: u64,
    /// The samples in which it waited for the disk.
    disk_samples: u64,
    /// Whether the last sample was one of those.
    pub(super) is_for_disk: bool,
}

impl Wait {
    pub(super) fn until(deadline: Instant) -> Wait {
        // A caller allows no time if the disk has already made it wait in vain.
        let samples = u64::from(deadline <= Instant::now());
        Wait { deadline, samples, disk_samples: samples, is_for_disk: false }
    }

    pub(super) fn record(&mut self, is_for_disk: bool) {
        self.samples += 1;
        self.disk_samples += u64::from(is_for_disk);
        self.is_for_disk = is_for_disk;
    }

    /// Breaks with the outcome of the request, if it should wait no longer.
    pub(super) fn check(&self, now: Instant) -> ControlFlow<Result<(), LoadTimedOut>> {
        if now < self.deadline || self.samples == 0 {
            ControlFlow::Continue(())
        } else if 2 * self.disk_samples >= self.samples {
            ControlFlow::Break(Err(LoadTimedOut))
        } else if self.is_for_disk {
            // This read may hang, and a write that ran into it would hold up its whole Region.
            if now < self.deadline + GRACE {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(Err(LoadTimedOut))
            }
        } else {
            ControlFlow::Break(Ok(()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_request_is_refused_only_for_waiting_for_the_disk() {
        let deadline = Instant::now() + Duration::from_secs(3600);
        // `d` is a wait for the disk, and `c` one for a core.
        let after = |samples: &str| {
            let mut wait = Wait::until(deadline);
            samples.chars().for_each(|it| wait.record(it == 'd'));
            assert!(wait.check(Instant::now()).is_continue());
            wait.check(deadline).break_value()
        };
        assert_eq!(["cccc", "dccc"].map(after), [Some(Ok(())); 2]);
        assert_eq!(["dddc", "cccddd"].map(after), [Some(Err(LoadTimedOut)); 2]);
        assert_eq!(["", "cccd"].map(after), [None; 2]);
        let hung = Wait { deadline, samples: 100, disk_samples: 10, is_for_disk: true };
        assert_eq!(hung.check(deadline + GRACE).break_value(), Some(Err(LoadTimedOut)));
    }
}
