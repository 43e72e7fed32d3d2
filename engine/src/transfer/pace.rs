//! How fast everything together may read that goes through much data in the background.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use crate::base::token_bucket::{TokenBucket, nanos};

/// Nanoseconds of unused time that may be made up for.
const BURST: u64 = 100_000_000;

/// Longest time that one step should sleep, so that a slow export still ends soon after it is told
/// to. A row that is larger than a step takes as long as it takes.
const STEPS_PER_SECOND: u64 = 10;

/// Largest step in bytes.
const LARGEST_STEP: u64 = 256 << 10;

/// A rate in bytes per second that any number of readers share.
#[derive(Debug)]
pub struct Pace {
    rate: Option<NonZeroU64>,
    began: Instant,
    bucket: TokenBucket<BURST>,
}

impl Pace {
    /// At most this many bytes of keys and values per second; `None` for as fast as it goes.
    pub fn new(bytes_per_second: Option<NonZeroU64>) -> Pace {
        Pace { rate: bytes_per_second, began: Instant::now(), bucket: TokenBucket::default() }
    }

    /// How many bytes to gather before [`Pace::wait_for`] is worth a call.
    pub(crate) fn step(&self) -> u64 {
        self.rate
            .map_or(LARGEST_STEP, |rate| (rate.get() / STEPS_PER_SECOND).clamp(1, LARGEST_STEP))
    }

    /// Takes `bytes` from the bucket and sleeps until they are due.
    pub fn wait_for(&self, bytes: u64) {
        let wait = self.take(Instant::now(), bytes);
        if !wait.is_zero() {
            std::thread::sleep(wait);
        }
    }

    /// Takes `bytes` at the time `now`: how long to wait for them.
    fn take(&self, now: Instant, bytes: u64) -> Duration {
        let now = nanos(now - self.began);
        self.bucket.take(now, self.rate.map_or(0, NonZeroU64::get), bytes);
        self.bucket.debt(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(rate: u64) -> (Pace, Instant) {
        let pace = Pace::new(NonZeroU64::new(rate));
        let began = pace.began;
        (pace, began)
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_rate_is_kept_over_many_steps() {
        let (pace, mut now) = pace(1000);
        let began = now;
        for _ in 0..50 {
            now += pace.take(now, 100);
        }
        assert_eq!(now - began, ms(5000), "5000 bytes at 1000 per second");
    }

    #[test]
    fn all_who_share_it_add_up() {
        let (pace, now) = pace(1000);
        assert_eq!(pace.take(now, 500), ms(500));
        assert_eq!(pace.take(now, 500), ms(1000), "the second waits for the first");
        assert_eq!(pace.take(now + ms(1000), 0), ms(0));
    }

    #[test]
    fn idle_time_is_worth_one_burst() {
        let (pace, now) = pace(1000);
        assert_eq!(pace.take(now + ms(60_000), 100), ms(0));
        assert_eq!(pace.take(now + ms(60_000), 100), ms(100));
    }

    #[test]
    fn no_rate_never_waits() {
        let unlimited = Pace::new(None);
        assert_eq!(unlimited.take(Instant::now(), u64::MAX), ms(0));
        assert_eq!(unlimited.step(), LARGEST_STEP);
    }

    #[test]
    fn a_step_takes_a_tenth_of_a_second_at_most() {
        assert_eq!(pace(1000).0.step(), 100);
        assert_eq!(pace(1).0.step(), 1);
        assert_eq!(pace(u64::MAX).0.step(), LARGEST_STEP);
    }
}
