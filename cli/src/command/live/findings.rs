//! `doctor` of a live cluster: what follows from what the meta servers know.

use neokv_encoding::raft::PeerRole;
use neokv_inspect::doctor::{Finding, Severity};
use neokv_meta::api::{DescribeReply, DescribedStore, StatusReply};
use neokv_meta::registry::MetaError;

use super::regions::{self, Region};
use crate::output::amount::{Age, Size};

/// A store reports each second. After so many milliseconds without a report it is missed here,
/// long before the meta servers act.
const SILENT_MS: u64 = 5000;

/// Meta servers that do not answer.
pub(super) fn of_servers(asked: &[(&str, Result<StatusReply, MetaError>)]) -> Vec<Finding> {
    let next = "start it; if its directory is lost, start a new one with neometa --replace";
    let silent = asked.iter().filter(|(_, status)| status.is_err());
    silent
        .map(|(address, _)| {
            Severity::Warning.finding(format!("the meta server at {address} does not answer"), next)
        })
        .collect()
}

/// What is wrong with stores and Regions.
pub(super) fn of_cluster(known: &DescribeReply) -> Vec<Finding> {
    let (regions, problems) = regions::read(known);
    let unread = |what| Severity::Error.finding(what, "use the neoctl of the cluster's release");
    let mut findings: Vec<Finding> = problems.into_iter().map(unread).collect();
    let wanted = known.cluster.as_ref().map_or(0, |cluster| cluster.replicas);
    if known.regions.is_empty() {
        let next = format!("start stores: it begins when {wanted} have joined");
        findings.push(Severity::Error.finding("the cluster does not serve yet", next));
    }
    findings.extend(known.stores.iter().filter_map(of_store));
    // One dead store troubles many Regions alike: that is one finding.
    let mut alike: Vec<(Finding, Vec<String>)> = Vec::new();
    for region in &regions {
        let Some(finding) = of_region(region, &known.stores, wanted) else { continue };
        let id = region.descriptor.id.to_string();
        match alike.iter_mut().find(|(other, _)| *other == finding) {
            Some((_, ids)) => ids.push(id),
            None => alike.push((finding, vec![id])),
        }
    }
    findings.extend(alike.into_iter().map(|(finding, ids)| {
        let name = if ids.len() == 1 { "Region" } else { "Regions" };
        Finding { what: format!("{name} {}: {}", ids.join(", "), finding.what), ..finding }
    }));
    findings
}

fn of_store(store: &DescribedStore) -> Option<Finding> {
    let DescribedStore { id, silent_ms, replicas, capacity, used, .. } = *store;
    let wishes = store.store.as_ref().filter(|wishes| !wishes.left)?;
    let free = capacity.saturating_sub(used);
    Some(if wishes.drain && replicas == 0 {
        Severity::Note
            .finding(format!("store {id} is drained"), format!("neoctl store remove {id} -w"))
    } else if silent_ms >= SILENT_MS {
        let next = format!("start it; if it is lost, add another and neoctl store drain {id} -w");
        Severity::Warning
            .finding(format!("store {id} has been silent for {}", Age(silent_ms)), next)
    } else if free < capacity / 10 {
        let what = format!("the disk of store {id} has {} of {} free", Size(free), Size(capacity));
        Severity::Warning.finding(what, "free some space, or add a store")
    } else if wishes.evict_leaders {
        let next = format!("when the work on it is done: neoctl store serve {id} -w");
        Severity::Note.finding(format!("store {id} shall lead nothing"), next)
    } else {
        return None;
    })
}

/// The worst that is true of a Region.
fn of_region(region: &Region, stores: &[DescribedStore], wanted: u32) -> Option<Finding> {
    let is_heard = |id| stores.iter().any(|store| store.id == id && store.silent_ms < SILENT_MS);
    let voters = region.descriptor.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    let (all, heard) = (voters.clone().count(), voters.filter(|peer| is_heard(peer.store)).count());
    let see = "neoctl region list shows what moves, and what has to wait";
    Some(if heard * 2 <= all {
        let what = format!("{heard} of {all} voters report, which is no majority");
        Severity::Error.finding(what, "start the silent stores; do not empty their directories")
    } else if !region.leader_store().is_some_and(is_heard) {
        let next = "ask again in some seconds; then check that the stores reach each other";
        Severity::Error.finding("no leader reports", next)
    } else if heard < wanted as usize {
        Severity::Warning.finding(format!("{heard} voters report, and {wanted} are wanted"), see)
    } else if !region.pending.is_empty() {
        Severity::Note.finding("a replica lacks entries", see)
    } else if !region.news().is_empty() {
        Severity::Note.finding("a change is under way or waits", see)
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::Peer;
    use neokv_encoding::region::{Descriptor, Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;
    use neokv_meta::api::DescribedRegion;

    use super::*;

    /// The findings about two Regions on three stores, led by store 1.
    fn found(silent: &[u64]) -> Vec<String> {
        let store = |id| DescribedStore {
            id,
            store: Some(Default::default()),
            silent_ms: if silent.contains(&id) { 7000 } else { 0 },
            ..Default::default()
        };
        let region = |id| {
            let peers = (1..=3)
                .map(|store| Peer { id: id + store, store, role: PeerRole::Voter })
                .collect();
            let (slots, epoch) = (SlotRange::ALL, Epoch { version: 1, conf_ver: 1 });
            let descriptor = Descriptor { id, slots, epoch, peers, state: RegionState::Normal };
            DescribedRegion {
                descriptor: descriptor.encode().into(),
                leader: id + 1,
                ..Default::default()
            }
        };
        let (stores, regions) = ([1, 2, 3].map(store).into(), [4, 8].map(region).into());
        let mut known = DescribeReply { stores, regions, ..Default::default() };
        known.cluster.get_or_insert_default().replicas = 3;
        of_cluster(&known).iter().map(|it| format!("{}: {}", it.severity.name(), it.what)).collect()
    }

    #[test]
    fn silent_stores_are_told_with_what_they_cost() {
        assert_eq!(found(&[]), [""; 0]);
        assert_eq!(
            found(&[3]),
            [
                "warning: store 3 has been silent for 7 s",
                "warning: Regions 4, 8: 2 voters report, and 3 are wanted"
            ]
        );
        assert_eq!(found(&[1])[1], "error: Regions 4, 8: no leader reports");
        assert_eq!(
            found(&[2, 3])[2],
            "error: Regions 4, 8: 1 of 3 voters report, which is no majority"
        );
    }
}
