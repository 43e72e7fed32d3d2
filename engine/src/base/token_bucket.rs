//! The token bucket behind every limit on a rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// A token bucket that holds what its rate gives in `BURST` nanoseconds. It is empty at time 0.
///
/// It knows no clock: `now` is nanoseconds since any instant. Its whole state is the time at which
/// everything that was taken is paid for.
#[derive(Debug, Default)]
pub struct TokenBucket<const BURST: u64> {
    paid_at: AtomicU64,
}

impl<const BURST: u64> TokenBucket<BURST> {
    /// Takes out an amount, also if less is left. At a rate of 0, nothing is counted.
    pub fn take(&self, now: u64, per_second: u64, amount: u64) {
        if per_second == 0 || amount == 0 {
            return;
        }
        let cost = (u128::from(amount) * NANOS_PER_SECOND).div_ceil(u128::from(per_second));
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        // Idle time before this is lost.
        let earliest = now.saturating_sub(BURST);
        let later = |paid_at: u64| Some(paid_at.max(earliest).saturating_add(cost));
        let _always = self.paid_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
    }

    /// How long until everything that was taken is paid for.
    pub fn debt(&self, now: u64) -> Duration {
        Duration::from_nanos(self.paid_at.load(Ordering::Relaxed).saturating_sub(now))
    }

    /// How long until something is left; zero if something is.
    pub fn wait(&self, now: u64) -> Duration {
        self.debt(now.saturating_sub(1))
    }
}

/// A duration as the time of a bucket.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
