//! How long the calls of one command took.

use neokv_engine::histogram::Histogram;
use parking_lot::Mutex;

/// The bound of the last bucket, in microseconds. That is 36 minutes; it takes longer calls too.
const LONGEST: u64 = 1 << 31;

/// Calls by their time, in buckets of at most 2^n microseconds, as in Redis.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    /// Since the start: metrics must not notice a reset. Its bounds are 2^n - 1, so it counts the
    /// microseconds, rounded up, less one.
    calls: Histogram<0>,
    /// Its buckets at the last reset.
    at_reset: Mutex<Vec<(u64, u64)>>,
}

impl Latencies {
    /// Counts calls that each took this long.
    #[inline]
    pub(super) fn record(&self, nanos: u64, calls: u64) {
        self.calls.add((nanos.saturating_sub(1) / 1000).min(LONGEST - 1), calls);
    }

    /// For each bucket with calls since the last reset: its bound in microseconds, and the calls
    /// within that bound.
    pub(crate) fn cumulative(&self) -> Vec<(u64, u64)> {
        let at_reset = self.at_reset.lock();
        let sums = self.calls.buckets_since(&at_reset).scan(0, |calls, (bound, count)| {
            *calls += count;
            Some((bound + 1, *calls))
        });
        sums.collect()
    }

    /// The same for every bucket, and since the start.
    pub(crate) fn since_start(&self) -> Vec<(u64, u64)> {
        let buckets = Vec::from_iter(self.calls.buckets());
        let within = |limit| buckets.iter().filter(|it| it.0 < limit).map(|it| it.1).sum();
        (0..=LONGEST.ilog2()).map(|bits| (1 << bits, within(1 << bits))).collect()
    }

    pub(super) fn reset(&self) {
        *self.at_reset.lock() = self.calls.buckets().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound() {
        let latencies = Latencies::default();
        for nanos in [0, 1000, 1001, 2000, 2001, 1_024_000, u64::MAX] {
            latencies.record(nanos, 1);
        }
        assert_eq!(latencies.cumulative(), [(1, 2), (2, 4), (4, 5), (1024, 6), (1 << 31, 7)]);
    }
}
