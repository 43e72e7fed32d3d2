//! What `doctor` adds to the health verdict on a cluster: risks, and unfinished work.

use neokv_encoding::region::RegionState;
use neokv_inspect::doctor::{Finding, Severity};
use neokv_meta::api::DescribedStore;

use neokv_encoding::level::FLOOR;

use super::level::Levels;
use crate::health::meta::grouped;
use crate::health::{Level, Verdict};
use crate::model::{ClusterModel, Region, Store};
use crate::output::amount::Size;

/// What the records of the meta servers show besides the verdict.
pub(super) fn of_cluster(known: &ClusterModel, verdict: &Verdict) -> Vec<Finding> {
    let unread =
        |what| Severity::Error.finding(what, "use the neoctl version that matches the cluster");
    let mut findings: Vec<Finding> = known.problems.iter().cloned().map(unread).collect();
    findings.extend(known.present_stores().filter_map(of_store));
    findings.extend(of_level(&Levels::new(known)));
    findings.extend(grouped(known.regions_by_slot().into_iter().flat_map(|region| {
        // During an outage, lag and blocked changes are only its consequences.
        let progress = of_progress(region).filter(|_| verdict.level == Level::Healthy);
        progress.into_iter().chain(of_shape(region)).map(|it| (region.descriptor.id, it))
    })));
    findings
}

/// A store under maintenance, or one whose disk will soon be full.
fn of_store(store: &Store) -> Option<Finding> {
    let DescribedStore { id, capacity, used, .. } = store.report;
    let free = capacity.saturating_sub(used);
    Some(if store.is_drained() {
        Severity::Note
            .finding(format!("store {id} is drained"), format!("neoctl store remove {id} -w"))
    } else if free < capacity / 10 {
        let what =
            format!("store {id} is low on disk space: {} of {} free", Size(free), Size(capacity));
        Severity::Warning.finding(what, "free up disk space, or add a store")
    } else if store.record.evict_leaders {
        let next = format!("after maintenance, run neoctl store serve {id} -w");
        Severity::Note.finding(format!("leader eviction is enabled on store {id}"), next)
    } else {
        return None;
    })
}

/// An upgrade that is not finished.
fn of_level(levels: &Levels) -> Option<Finding> {
    let Levels { level, target_level, supported_level, obstacles } = levels;
    if *level < FLOOR {
        let what = format!(
            "the cluster is at format level {level}, and stores of this release serve only from \
             level {FLOOR}"
        );
        if obstacles.is_empty() {
            // Meta servers of an earlier release do not raise it by themselves.
            return Some(Severity::Error.finding(what, format!("neoctl meta level {FLOOR} -w")));
        }
        let next = "start, upgrade or replace these servers; the level then rises by itself";
        return Some(Severity::Error.finding(format!("{what}: {}", obstacles.join("; ")), next));
    }
    let (what, next) = if target_level > level {
        let what = format!("format level {target_level} is not yet confirmed by all stores");
        (what, "start or remove the unreachable stores".to_owned())
    } else if supported_level > level {
        let what = format!(
            "the cluster is at format level {level}, but all servers support level \
             {supported_level}"
        );
        (
            what,
            format!(
                "once you no longer need to roll back, run neoctl meta level {supported_level} -w"
            ),
        )
    } else if !obstacles.is_empty() {
        let what =
            format!("the format level cannot be raised above {level}: {}", obstacles.join("; "));
        (what, "upgrade the remaining servers, one at a time".to_owned())
    } else {
        return None;
    };
    Some(Severity::Note.finding(what, next))
}

/// A split that is needed and impossible, or a merge that keeps slots from being served.
fn of_shape(region: &Region) -> Option<Finding> {
    if region.descriptor.state == RegionState::Merging {
        let next = "retry in a few seconds; if this persists, start all stores that hold a replica";
        let severity = if region.changing.is_some() { Severity::Warning } else { Severity::Error };
        return Some(
            severity.finding("temporarily unavailable while a Region merge is in progress", next),
        );
    }
    let next = "spread the Region's keys over more {hash tags}; find large keys with \
                neoctl keys big and hot slots with neoctl slot heat";
    let what = &region.report.unsplittable;
    (!what.is_empty()).then(|| Severity::Warning.finding(what.clone(), next))
}

/// A replica or a change that is not finished yet.
fn of_progress(region: &Region) -> Option<Finding> {
    let what = if !region.report.pending.is_empty() {
        "a replica is lagging"
    } else if !region.changes().is_empty() {
        "a Region change is in progress or blocked"
    } else {
        return None;
    };
    let next = "see neoctl region list for changes that are in progress or blocked";
    Some(Severity::Note.finding(what, next))
}

#[cfg(test)]
mod tests {
    use neokv_encoding::hlc::MIN_REWIND_MS;
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::{Descriptor, Epoch};
    use neokv_encoding::slot::SlotRange;
    use neokv_inspect::online::{ReplicaStatus, StoreStatus};
    use neokv_meta::api::{DescribeReply, DescribedRegion, Health};

    use super::*;
    use crate::health::Signs;
    use crate::survey::{SourceKind, Survey};

    /// The verdict and the other findings. A store that misses heartbeats does not answer either.
    fn doctor(known: &ClusterModel) -> Vec<Finding> {
        let statuses = known.members().map(|store| {
            let replicas = known.reply.regions.iter().map(|region| ReplicaStatus {
                descriptor: region.descriptor.clone(),
                role: if store.id == 1 { "leader" } else { "follower" }.into(),
                ..Default::default()
            });
            let status =
                StoreStatus { store: store.id, replicas: replicas.collect(), ..Default::default() };
            (store.id, (store.report.silent_ms == 0).then_some(status))
        });
        let survey = Survey::of_statuses(SourceKind::Cluster, known, statuses);
        let verdict = Verdict::of(&survey, &Signs::of_records(known, &survey, &[]));
        [verdict.for_doctor(), of_cluster(known, &verdict)].concat()
    }

    /// The findings about two Regions on three stores, led by store 1, after a change.
    fn examine(change: impl FnOnce(&mut DescribeReply)) -> Vec<Finding> {
        let store = |id| DescribedStore {
            id,
            store: Some(Default::default()),
            replicas: 2,
            ..Default::default()
        };
        let region = |id| {
            let peers = (1..=3)
                .map(|store| Peer { id: id + store, store, role: PeerRole::Voter })
                .collect();
            let start = if id == 4 { 0 } else { 8192 };
            let (slots, epoch) =
                (SlotRange { start, end: start + 8192 }, Epoch { version: 1, conf_ver: 1 });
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
        known.cluster.get_or_insert_default().level = FLOOR;
        change(&mut known);
        doctor(&known.into())
    }

    fn found(change: impl FnOnce(&mut DescribeReply)) -> Vec<String> {
        examine(change).iter().map(|it| format!("{}: {}", it.severity.name(), it.what)).collect()
    }

    fn silent(ids: &[usize]) -> Vec<String> {
        found(|known| ids.iter().for_each(|id| known.stores[id - 1].silent_ms = 7000))
    }

    #[test]
    fn silent_stores_are_told_with_what_they_cost() {
        assert_eq!(silent(&[]), [""; 0]);
        assert_eq!(
            silent(&[3]),
            [
                "warning: store 3 is unreachable",
                "warning: Regions 4, 8 have fewer than 3 working replicas (under-replicated)"
            ]
        );
        assert_eq!(silent(&[1])[0], "error: Regions 4, 8 have no leader");
        assert_eq!(silent(&[2, 3])[0], "error: Regions 4, 8 have no quorum");
    }

    #[test]
    fn no_recovery_is_advised_while_heartbeats_arrive() {
        let advice =
            |ms| examine(|it| it.stores.iter_mut().for_each(|it| it.silent_ms = ms)).remove(0).next;
        assert!(advice(500).ends_with("this machine cannot reach their store ports"));
        assert!(advice(7000).ends_with("neoctl recover plan --lost 1,2,3"));
    }

    #[test]
    fn nobody_is_told_to_start_a_lost_store() {
        let found = examine(|known| {
            known.stores[1..].iter_mut().for_each(|it| it.store.as_mut().unwrap().left = true);
        });
        let [Finding { what, next, .. }] = &found[..] else { panic!("{found:?}") };
        assert_eq!(what, "Regions 4, 8 have no quorum");
        assert_eq!(next, "neoctl recover plan --lost 2,3");
    }

    #[test]
    fn what_heartbeats_hide_is_named() {
        let health = |health: Health| found(|known| known.stores[2].health = Some(health));
        assert_eq!(
            health(Health { clock_offset_ms: -7000, ..Default::default() }),
            ["warning: the clock of store 3 is 7 s behind the meta leader's"]
        );
        assert_eq!(
            health(Health {
                ineligible: "this store's disk has stalled".into(),
                ..Default::default()
            }),
            ["warning: store 3 is not eligible to lead: its disk has stalled"]
        );
        let witnessed = vec![neokv_encoding::meta::proto::StoreMark { store: 1, mark: None }];
        assert_eq!(
            health(Health { witnessed, ..Default::default() }),
            ["error: the directory of store 3 may be stale, and must be checked by store 1"]
        );
        assert_eq!(
            found(|known| known.stores[2].stale = "it is stale".into()),
            ["error: store 3 was rejected: it is stale"]
        );
        assert_eq!(
            found(|known| known.regions[0].stuck = vec![7]),
            ["warning: Region 4: the replica on store 3 is running but not catching up"]
        );
        let ahead = found(|known| known.regions[1].clock_ahead_ms = MIN_REWIND_MS);
        assert!(ahead[0].starts_with("error: Region 8: the clock is "), "{ahead:?}");
        assert_eq!(
            found(|known| known.supported_level = 10),
            ["note: the cluster is at format level 9, but all servers support level 10"]
        );
        let old = examine(|known| known.cluster.get_or_insert_default().level = 8);
        assert_eq!(old[0].next, "neoctl meta level 9 -w");
    }

    #[test]
    fn slots_that_nobody_serves_are_an_error() {
        let changed = |change: fn(&mut Descriptor)| {
            found(|known| {
                let mut region = Descriptor::decode(&known.regions[0].descriptor).unwrap();
                change(&mut region);
                known.regions[0].descriptor = region.encode().into();
            })
        };
        assert_eq!(changed(|it| it.slots.end -= 4), ["error: 4 slots have no Region"]);
        assert_eq!(
            changed(|it| it.state = RegionState::Merging),
            ["error: Region 4: temporarily unavailable while a Region merge is in progress"]
        );
    }
}
