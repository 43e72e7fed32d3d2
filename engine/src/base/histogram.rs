//! A lock-free histogram, for latency percentiles.
//!
//! Buckets are log-linear: by default each power of two is divided into 16, so a bucket's upper
//! bound is at most 6.25% above any value in it. Counts only grow. A reader subtracts an earlier
//! reading to get the distribution of the interval since.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Counts of values by bucket. Each power of two has 2^`PRECISION` buckets.
#[derive(Debug)]
pub struct Histogram<const PRECISION: u32 = 4>(Box<[AtomicU64]>);

impl<const PRECISION: u32> Default for Histogram<PRECISION> {
    fn default() -> Self {
        Histogram((0..=Self::bucket(u64::MAX)).map(|_| AtomicU64::new(0)).collect())
    }
}

impl<const PRECISION: u32> Histogram<PRECISION> {
    /// Records `count` operations that each took `time`, in nanoseconds.
    #[inline]
    pub fn record(&self, time: Duration, count: u64) {
        self.add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), count);
    }

    /// Records a value `count` times.
    #[inline]
    pub fn add(&self, value: u64, count: u64) {
        let total = self.0.get(Self::bucket(value)).expect("every value has a bucket");
        total.fetch_add(count, Ordering::Relaxed);
    }

    /// The non-empty buckets in ascending order: the upper bound, and the count.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        self.buckets_since(&[])
    }

    /// The same without what an earlier result of [`Histogram::buckets`] has counted.
    pub fn buckets_since(&self, earlier: &[(u64, u64)]) -> impl Iterator<Item = (u64, u64)> {
        let counts = (0..).zip(&self.0).map(|(at, count)| {
            let bound = Self::upper_bound(at);
            let found = earlier.binary_search_by_key(&bound, |(bound, _)| *bound);
            let before = found.ok().and_then(|at| earlier.get(at)).map_or(0, |(_, count)| *count);
            (bound, count.load(Ordering::Relaxed).saturating_sub(before))
        });
        counts.filter(|(_, count)| *count != 0)
    }

    #[inline]
    fn bucket(value: u64) -> usize {
        let shift = (value | 1).ilog2().saturating_sub(PRECISION);
        ((shift as usize) << PRECISION) + usize::try_from(value >> shift).unwrap_or(0)
    }

    /// The greatest value in a bucket.
    fn upper_bound(bucket: u64) -> u64 {
        let shift = (bucket >> PRECISION).saturating_sub(1);
        ((bucket - (shift << PRECISION)) << shift) | ((1 << shift) - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upper_bound_is_within_a_sixteenth_of_the_duration() {
        let edges = (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (1 << bit) + 1]);
        for nanos in (0..5000).chain(edges).chain([u64::MAX]) {
            let bound = <Histogram>::upper_bound(<Histogram>::bucket(nanos) as u64);
            assert!(bound >= nanos && bound - nanos <= nanos / 16, "{nanos}: {bound}");
        }
    }

    #[test]
    fn counts_add_up_by_bucket() {
        let histogram = <Histogram>::default();
        for (nanos, count) in [(1000, 2), (7, 1), (1023, 3)] {
            histogram.record(Duration::from_nanos(nanos), count);
        }
        histogram.record(Duration::MAX, 1);
        assert_eq!(histogram.buckets().collect::<Vec<_>>(), [(7, 1), (1023, 5), (u64::MAX, 1)]);
        let later = Vec::from_iter(histogram.buckets_since(&[(7, 1), (1023, 2)]));
        assert_eq!(later, [(1023, 3), (u64::MAX, 1)]);
    }
}
