//! Latency percentiles between two polls.
//!
//! Servers report cumulative histograms. The difference between two of them is the distribution of
//! one interval. A cluster's percentiles come from the sum of those differences, never from
//! averaging the stores' percentiles.

use std::collections::BTreeMap;

use neokv_inspect::online::{Bucket, Metrics};
use serde::Serialize;

/// Counts by the upper bound of their bucket, in nanoseconds.
type Distribution = BTreeMap<u64, u64>;

/// The durations of one interval. `None` where nothing was measured in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Timings {
    /// Of commands.
    pub latency: Option<Percentiles>,
    /// Of syncs of the write-ahead log.
    pub fsync: Option<Percentiles>,
}

/// In nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
}

/// The timings between two polls: of each store, and of all together.
pub fn between(
    before: &BTreeMap<u64, Metrics>,
    now: &BTreeMap<u64, Metrics>,
) -> (BTreeMap<u64, Timings>, Timings) {
    let mut stores = BTreeMap::new();
    let mut total = [Distribution::new(), Distribution::new()];
    for (&store, now) in now {
        // A store that has restarted counts from zero.
        let Some(before) = before.get(&store).filter(|it| it.started_us == now.started_us) else {
            continue;
        };
        let own = [growth(&now.latency, &before.latency), growth(&now.fsync, &before.fsync)];
        stores.insert(store, Timings::of(&own));
        for (total, own) in total.iter_mut().zip(own) {
            for (bound, count) in own {
                let sum = total.entry(bound).or_default();
                *sum = sum.saturating_add(count);
            }
        }
    }
    (stores, Timings::of(&total))
}

impl Timings {
    fn of([latency, fsync]: &[Distribution; 2]) -> Timings {
        let of = |it| Some(Percentiles { p50: percentile(it, 50)?, p99: percentile(it, 99)? });
        Timings { latency: of(latency), fsync: of(fsync) }
    }
}

fn growth(now: &[Bucket], before: &[Bucket]) -> Distribution {
    let mut counts: Distribution = now.iter().map(|it| (it.upper_bound_ns, it.count)).collect();
    for bucket in before {
        counts.entry(bucket.upper_bound_ns).and_modify(|it| *it = it.saturating_sub(bucket.count));
    }
    counts
}

/// By the nearest-rank method.
fn percentile(counts: &Distribution, percent: u128) -> Option<u64> {
    let all: u128 = counts.values().map(|count| u128::from(*count)).sum();
    let (rank, mut seen) = ((all * percent).div_ceil(100).max(1), 0);
    counts.iter().find_map(|(bound, count)| {
        seen += u128::from(*count);
        (seen >= rank).then_some(*bound)
    })
}
