//! Noticing that the machine was suspended. The monotonic clock stands still meanwhile, so a lease
//! would outlast the time for which the other servers honour it.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};

/// A smaller difference between two readings is rounding. The drift that leases allow covers it.
const TOLERANCE_MS: u64 = 10;

/// How long the machine had been suspended at the last look.
#[derive(Default)]
pub(super) struct Suspends(AtomicU64);

impl Suspends {
    /// Whether the total has grown since [`Suspends::note`].
    pub(super) fn has_grown(&self, total_ms: u64) -> bool {
        total_ms > self.0.load(Ordering::Acquire).saturating_add(TOLERANCE_MS)
    }

    pub(super) fn note(&self, total_ms: u64) {
        self.0.fetch_max(total_ms, Ordering::Release);
    }
}

/// How long the machine has been suspended since it booted.
pub(super) fn total_ms() -> u64 {
    let read_ms = |clock| {
        let time = clock_gettime(clock);
        time.tv_sec.saturating_mul(1000).saturating_add(time.tv_nsec / 1_000_000)
    };
    // In this order, a delay between the two readings cannot look like a suspend.
    let with_suspends = read_ms(ClockId::Boottime);
    let without = read_ms(ClockId::Monotonic);
    with_suspends.saturating_sub(without).try_into().unwrap_or(0)
}
