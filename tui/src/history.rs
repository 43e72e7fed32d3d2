//! One point of the history: a survey, and the latency percentiles since the poll before it.
//!
//! Servers report cumulative histograms. The difference between two of them is the distribution of
//! one interval. A cluster's percentiles come from the sum of those differences, never from
//! averaging the stores' percentiles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use neoctl::survey::Survey;
use neokv_inspect::online::{Bucket, DiskReads, Metrics, Usage};

use crate::poll::Sample;

/// Counts by the upper bound of their bucket, in nanoseconds.
type Distribution = BTreeMap<u64, u64>;

/// The result of one poll. It dereferences to its survey.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) survey: Survey,
    /// Without its metrics, which are reduced to the fields below.
    pub(crate) sample: Sample,
    /// Of all stores together.
    pub(crate) total: Timings,
    pub(crate) timings: BTreeMap<u64, Timings>,
    /// By store, the percentage of its commands since the last poll that needed no disk read.
    pub(crate) hit_rates: BTreeMap<u64, u64>,
    /// By store, as last reported.
    pub(crate) usage: BTreeMap<u64, Arc<Usage>>,
    /// Pairs of a store and a peer that does not answer a leader on it.
    pub(crate) silent_peers: BTreeSet<(u64, u64)>,
}

/// The durations of one interval. `None` where nothing was measured in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timings {
    pub(crate) latency: Option<Percentiles>,
    pub(crate) fsync: Option<Percentiles>,
}

/// In nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Percentiles {
    pub(crate) p50: u64,
    pub(crate) p99: u64,
}

impl Deref for Snapshot {
    type Target = Survey;

    fn deref(&self) -> &Survey {
        &self.survey
    }
}

impl Snapshot {
    /// The snapshot after `previous`. `baseline` holds the metrics of that poll, and is replaced.
    pub(crate) fn new(
        survey: Survey,
        mut sample: Sample,
        previous: Option<&Snapshot>,
        baseline: &mut BTreeMap<u64, Metrics>,
    ) -> Snapshot {
        let before = std::mem::replace(baseline, std::mem::take(&mut sample.metrics));
        let mut snapshot = Snapshot { survey, sample, ..Snapshot::default() };
        let mut total = [Distribution::new(), Distribution::new()];
        for (&store, now) in &*baseline {
            snapshot.silent_peers.extend(now.silent_peers.iter().map(|peer| (store, *peer)));
            let known = || previous?.usage.get(&store).cloned();
            let usage = now.usage.clone().map(Arc::new).or_else(known);
            snapshot.usage.extend(usage.map(|usage| (store, usage)));
            // A store that has restarted counts from zero.
            let Some(before) = before.get(&store).filter(|it| it.started_us == now.started_us)
            else {
                continue;
            };
            let own = [growth(&now.latency, &before.latency), growth(&now.fsync, &before.fsync)];
            snapshot.timings.insert(store, Timings::of(&own));
            for (total, own) in total.iter_mut().zip(own) {
                for (bound, count) in own {
                    let sum = total.entry(bound).or_default();
                    *sum = sum.saturating_add(count);
                }
            }
        }
        let hit_rate = |(store, now): (&u64, &DiskReads)| {
            let before = previous?.sample.reads.get(store)?;
            let all = now.commands.checked_sub(before.commands)?;
            let hits = all.saturating_sub(now.missed_commands.checked_sub(before.missed_commands)?);
            Some((*store, hits.saturating_mul(100).checked_div(all)?))
        };
        snapshot.hit_rates = snapshot.sample.reads.iter().filter_map(hit_rate).collect();
        Snapshot { total: Timings::of(&total), ..snapshot }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The latency of a poll at which each store has this start and these buckets.
    fn poll(
        baseline: &mut BTreeMap<u64, Metrics>,
        stores: &[(u64, &[(u64, u64)])],
    ) -> Option<(u64, u64)> {
        let metrics = (1..).zip(stores).map(|(store, &(started_us, buckets))| {
            let latency =
                buckets.iter().map(|&(upper_bound_ns, count)| Bucket { upper_bound_ns, count });
            (store, Metrics { started_us, latency: latency.collect(), ..Metrics::default() })
        });
        let sample = Sample { metrics: metrics.collect(), ..Sample::default() };
        let snapshot = Snapshot::new(Survey::default(), sample, None, baseline);
        snapshot.total.latency.map(|it| (it.p50, it.p99))
    }

    #[test]
    fn percentiles_cover_one_interval_of_all_stores() {
        let baseline = &mut BTreeMap::new();
        assert_eq!(poll(baseline, &[(1, &[(900, 5000)]), (1, &[])]), None);
        let busy: [(u64, &[_]); 2] = [(1, &[(10, 98), (900, 5000)]), (1, &[(70, 1), (80, 1)])];
        assert_eq!(poll(baseline, &busy), Some((10, 70)));
        assert_eq!(poll(baseline, &busy), None, "an idle interval has no latency");
        let restarted = poll(baseline, &[(2, &[(10, 500)]), (1, &[(70, 1), (80, 2)])]);
        assert_eq!(restarted, Some((80, 80)));
    }
}
