//! When a leader may answer reads without asking its majority: [`Config::lease_reads`].
//!
//! Followers that have answered the leader promise not to help elect another one, for as long as
//! the longest election timeout. Until that is over nobody else can have written, so the leader
//! need not ask again. The promise is worth as much as what could break it is kept away:
//!
//! | what could break it | so |
//! | --- | --- |
//! | clocks run at different speeds | a fifth of the time does not count |
//! | the leader's machine sleeps, and the clock by which Raft measures stands still | another clock tells, and the majority is asked |
//! | a follower restarts and forgets | it gives no vote for as long after its start |
//! | the leader hands over, and nobody keeps the promise | Raft answers no reads from then on |
//! | peers or slots change | the majority is asked until that is applied |
//! | a store's process is gone, and its Regions are taken over | not before the promise is over |
//!
//! So all stores of a cluster must have the same setting. What was committed is applied before the
//! read in any case, and the Region's epoch is compared behind that, as for every other read.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::state::published::Published;

/// A sleep that is too short to matter, and what reading two clocks one after the other may differ.
const TOLERANCE: Duration = Duration::from_millis(20);

/// See the module.
pub(super) struct Lease {
    config: Arc<Config>,
    published: Arc<Published>,
    /// One moment by the clock that stands still while the machine sleeps, and by the one that does
    /// not.
    start: (Instant, Duration),
    /// How long the machine had slept when the majority was asked last, in milliseconds.
    slept_ms: AtomicU64,
}

impl Lease {
    pub(super) fn new(config: Arc<Config>, published: Arc<Published>) -> Lease {
        let start = (Instant::now(), config.clock.monotonic());
        Lease { config, published, start, slept_ms: AtomicU64::new(0) }
    }

    /// How old the last answer of the majority may be. Zero: it must be asked now.
    pub(super) fn age(&self, slept: Duration) -> Duration {
        let known = Duration::from_millis(self.slept_ms.load(Ordering::Acquire));
        let has_slept = slept > known + TOLERANCE;
        if !self.config.lease_reads || has_slept || self.published.is_changing() {
            return Duration::ZERO;
        }
        self.config.election_max / 5 * 4
    }

    /// How long the machine has slept since this was made.
    pub(super) fn slept(&self) -> Duration {
        let (awake, all) = self.start;
        let awake = awake.elapsed();
        self.config.clock.monotonic().saturating_sub(all).saturating_sub(awake)
    }

    /// The majority has answered a question that was asked after the machine had slept so long.
    pub(super) fn renewed(&self, slept: Duration) {
        let slept = u64::try_from(slept.as_millis()).unwrap_or(u64::MAX);
        self.slept_ms.store(slept, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::base::clock::{Clock, TimeSource};
    use crate::state::published::StartPoint;

    /// A clock that goes on while the other one stands still.
    #[derive(Clone, Default)]
    struct Bedside(Arc<Mutex<Duration>>);

    impl TimeSource for Bedside {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }
    }

    fn lease(lease_reads: bool) -> (Lease, Bedside) {
        let time = Bedside::default();
        let config =
            Config { lease_reads, clock: Clock::new(time.clone()), ..Config::new(1, "unused") };
        let start = StartPoint { term: 0, index: 0, clock: 0, sole: false };
        let published = Arc::new(Published::new(start, |_| {}));
        (Lease::new(Arc::new(config), published), time)
    }

    #[tokio::test(start_paused = true)]
    async fn is_off_unless_it_is_wanted_and_leaves_a_margin() {
        assert_eq!(lease(false).0.age(Duration::ZERO), Duration::ZERO);
        let (lease, _) = lease(true);
        assert_eq!(lease.age(lease.slept()), Duration::from_millis(1600), "of 2 seconds");
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_sleep_and_during_a_change_the_majority_is_asked() {
        let (lease, time) = lease(true);
        *time.0.lock() += Duration::from_secs(5);
        let slept = lease.slept();
        assert_eq!(lease.age(slept), Duration::ZERO);
        assert_eq!(lease.age(slept), Duration::ZERO, "until it has answered");
        lease.renewed(slept);
        assert!(!lease.age(lease.slept()).is_zero());
        // Time that passes for both is no sleep.
        tokio::time::advance(Duration::from_secs(9)).await;
        *time.0.lock() += Duration::from_secs(9);
        assert!(!lease.age(lease.slept()).is_zero());

        let change = Published::change(&lease.published);
        assert!(lease.age(slept).is_zero());
        drop(change);
        assert!(!lease.age(slept).is_zero());
    }
}
