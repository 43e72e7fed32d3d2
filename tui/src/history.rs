//! One point of the history: a survey, and the latency percentiles since the poll before it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use neoctl::health::Level;
use neoctl::survey::Survey;
use neoctl::timings;
pub(crate) use neoctl::timings::{Percentiles, Timings};
use neokv_inspect::online::{DiskReads, Metrics, Usage};

use crate::poll::Sample;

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
        // A program that makes its own samples has only `warnings`.
        if sample.signs.of_meta.is_empty() {
            let warnings = sample.warnings.iter().map(|it| Level::Degraded.finding(it, ""));
            sample.signs.of_meta.extend(warnings);
        }
        let mut snapshot = Snapshot { survey, sample, ..Snapshot::default() };
        (snapshot.timings, snapshot.total) = timings::between(&before, baseline);
        for (&store, now) in &*baseline {
            let known = || previous?.usage.get(&store).cloned();
            let usage = now.usage.clone().map(Arc::new).or_else(known);
            let signs = snapshot.sample.signs.stores.entry(store).or_default();
            signs.silent_peers.clone_from(&now.silent_peers);
            signs.reads = snapshot.sample.reads.get(&store).copied();
            let disk = usage.as_ref().and_then(|usage| usage.disk);
            signs.is_out_of_space = disk.is_some_and(|disk| disk.low || disk.full);
            snapshot.usage.extend(usage.map(|usage| (store, usage)));
        }
        let hit_rate = |(store, now): (&u64, &DiskReads)| {
            let before = previous?.sample.reads.get(store)?;
            let all = now.commands.checked_sub(before.commands)?;
            let hits = all.saturating_sub(now.missed_commands.checked_sub(before.missed_commands)?);
            Some((*store, hits.saturating_mul(100).checked_div(all)?))
        };
        snapshot.hit_rates = snapshot.sample.reads.iter().filter_map(hit_rate).collect();
        snapshot
    }
}

#[cfg(test)]
mod tests {
    use neokv_inspect::online::Bucket;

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
