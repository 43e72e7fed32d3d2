//! The health that the header shows, derived from one poll.
//!
//! It is [`Level::Healthy`] only if the poll is recent, every server answered, and every slot has a
//! Region with a leader and a quorum.

use neoctl::survey::{Region, SourceKind, Survey};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::slot::SLOTS;
use neokv_inspect::doctor::{Severity, of_reads};

use crate::history::Snapshot;
use crate::model::Model;

/// Most Regions that one finding lists.
const LISTED: usize = 5;

/// The finding while polls are overdue.
pub(crate) const STALE: &str = "the data is stale: a poll is overdue";

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Healthy,
    /// The data is stale or incomplete.
    Unknown,
    /// The files of a directory are read, not a server.
    Offline,
    /// All slots are served, but something has failed.
    Degraded,
    /// Some slots are not served.
    Unavailable,
    /// No store answers.
    Unreachable,
}

/// One reason why the source is not healthy.
pub(crate) type Finding = (Level, String);

/// The level and its main reason. While paused it is the worse of the poll that is shown and the
/// latest one, so that a pause hides no failure.
pub(crate) fn summary(model: &Model) -> Finding {
    let Some(latest) = model.surveys.last() else { return (Level::Unknown, String::new()) };
    let mut all = findings(latest);
    if let Some(shown) = model.snapshot().filter(|_| model.paused.is_some()) {
        all.extend(findings(shown));
    }
    if model.is_stale() {
        all.push((Level::Unknown, STALE.into()));
    }
    // Of equal ones, the first.
    all.into_iter().rev().max_by_key(|it| it.0).unwrap_or((Level::Healthy, String::new()))
}

/// Everything that is wrong in one poll, the worst first.
pub(crate) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    if snapshot.problem.is_some() && snapshot.answering().next().is_none() {
        return vec![(Level::Unreachable, "no server answers".into())];
    }
    if snapshot.kind == SourceKind::Files {
        return vec![(Level::Offline, String::new())];
    }
    let mut found = of_regions(snapshot);
    for (store, clients) in &snapshot.stores {
        let disk = snapshot.usage.get(store).and_then(|usage| usage.disk);
        let reads = snapshot.sample.reads.get(store).and_then(|it| of_reads("", it));
        found.push(match clients {
            None => (Level::Degraded, format!("store {store} is unreachable")),
            Some(clients) if !clients.restoring.is_empty() => {
                (Level::Unavailable, format!("store {store} refuses clients during a restore"))
            }
            _ if disk.is_some_and(|disk| disk.low || disk.full) => {
                (Level::Degraded, format!("store {store} is low on disk space"))
            }
            _ if reads.is_some_and(|it| it.severity != Severity::Note) => {
                (Level::Degraded, format!("the disk of store {store} does not keep up with reads"))
            }
            _ => continue,
        });
    }
    let meta = snapshot.problem.iter().chain(&snapshot.sample.warnings);
    found.extend(meta.map(|warning| (Level::Degraded, warning.clone())));
    found.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    found
}

fn of_regions(survey: &Snapshot) -> Vec<Finding> {
    let uncovered = uncovered_slots(survey);
    let mut peers = survey.regions.values().flat_map(|region| &region.descriptor.peers);
    // One member of a cluster cannot tell how the other members are.
    let is_partial = survey.kind == SourceKind::Server
        && (uncovered > 0 || peers.any(|peer| !survey.stores.contains_key(&peer.store)));
    let is_leaderless = |region: &Region| match is_partial {
        true => region.replicas.values().any(|replica| replica.role == "candidate"),
        false => region.leader().is_none(),
    };
    // In a partition every store may answer the poll, while the leader reaches none of them.
    let is_cut_off = |region: &Region, peer: &Peer| {
        region.leader().is_some_and(|leader| survey.silent_peers.contains(&(leader, peer.id)))
    };
    let answers = |region: &Region, peer: &Peer| region.replicas.contains_key(&peer.store);
    let lacks_quorum = |region: &Region| {
        let working = voters(region).filter(|it| answers(region, it) && !is_cut_off(region, it));
        !is_partial && !is_leaderless(region) && working.count() * 2 <= voters(region).count()
    };
    let is_partitioned =
        |region: &Region| voters(region).any(|it| answers(region, it) && is_cut_off(region, it));
    let has_stopped = |region: &Region| region.replicas.values().any(|it| !it.stopped.is_empty());
    let slots = match is_partial {
        true => Some((Level::Unknown, "only one server is connected; use --meta".into())),
        false => (uncovered > 0)
            .then(|| (Level::Unavailable, format!("{uncovered} slots have no Region"))),
    };
    let found = [
        affected(survey, "no leader", is_leaderless).map(|text| (Level::Unavailable, text)),
        affected(survey, "no quorum", lacks_quorum).map(|text| (Level::Unavailable, text)),
        affected(survey, "a stopped replica", has_stopped).map(|text| (Level::Degraded, text)),
        affected(survey, "a voter that the leader cannot reach", is_partitioned)
            .map(|text| (Level::Degraded, text)),
        slots,
    ];
    found.into_iter().flatten().collect()
}

fn voters(region: &Region) -> impl Iterator<Item = &Peer> {
    region.descriptor.peers.iter().filter(|peer| peer.role != PeerRole::Learner)
}

/// A sentence such as "Regions 4, 8 have no leader"; `None` if there is no such Region.
fn affected(survey: &Survey, what: &str, has: impl Fn(&Region) -> bool) -> Option<String> {
    let regions = survey.regions.iter().filter(|(_, region)| has(region));
    let ids: Vec<_> = regions.map(|(id, _)| id.to_string()).collect();
    match ids.len() {
        0 => None,
        1 => Some(format!("Region {} has {what}", ids.concat())),
        2..=LISTED => Some(format!("Regions {} have {what}", ids.join(", "))),
        count => Some(format!("{count} Regions have {what}")),
    }
}

fn uncovered_slots(survey: &Survey) -> u16 {
    let mut ranges: Vec<_> = survey.regions.values().map(|it| it.descriptor.slots).collect();
    ranges.sort_unstable();
    let (mut missing, mut end) = (0, 0);
    for range in ranges {
        missing += range.start.saturating_sub(end);
        end = end.max(range.end);
    }
    missing + SLOTS.saturating_sub(end)
}
