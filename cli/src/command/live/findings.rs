//! `doctor` of a live cluster: what follows from what the meta servers know.

use neokv_encoding::hlc::MIN_REWIND_MS;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::RegionState;
use neokv_encoding::slot::SLOTS;
use neokv_inspect::doctor::{Finding, Severity};
use neokv_meta::api::{DescribeReply, DescribedStore, StatusReply};
use neokv_meta::decide::recovery::is_lost;
use neokv_meta::decide::regions::owners;
use neokv_meta::registry::MetaError;

use super::level::Levels;
use super::regions::{self, Region};
use crate::output::amount::{Age, Size};

/// A store reports each second. After so many milliseconds without a report it is missed here,
/// long before the meta servers act.
pub(super) const SILENT_MS: u64 = 5000;

/// Meta servers that do not answer, or must not lead.
pub(super) fn of_servers(asked: &[(String, Result<StatusReply, MetaError>)]) -> Vec<Finding> {
    let of_server = |(address, status): &(String, Result<StatusReply, MetaError>)| match status {
        Err(_) => Some(Severity::Warning.finding(
            format!("meta server {address} is unreachable"),
            "restart the meta server; if its data is lost, start a replacement with neometa \
             --replace",
        )),
        Ok(status) => ineligible(&format!("meta server {}", status.id), &status.ineligible),
    };
    asked.iter().filter_map(of_server).chain(of_members(asked)).collect()
}

/// Members that no unreachable address accounts for: nobody knows their address, or their
/// replacement answers there already.
fn of_members(asked: &[(String, Result<StatusReply, MetaError>)]) -> Option<Finding> {
    let replies = || asked.iter().filter_map(|(_, status)| status.as_ref().ok());
    let members = replies().max_by_key(|status| status.applied)?.members.iter();
    let absent = members.filter(|id| replies().all(|status| status.id != **id));
    let absent: Vec<String> = absent.map(u64::to_string).collect();
    (absent.len() > asked.len() - replies().count()).then(|| {
        Severity::Warning.finding(
            format!("no meta server answers as member {}", absent.join(" or ")),
            "start it, or wait until its replacement has finished; see neoctl meta members",
        )
    })
}

/// A server that has given up leading, with the cause in its own words.
fn ineligible(name: &str, why: &str) -> Option<Finding> {
    let why = why.replace("this store's", "its");
    let next = "fix the server's clock or disk; it then automatically becomes eligible for \
                leadership again";
    let finding = Severity::Warning.finding(format!("{name} is not eligible to lead: {why}"), next);
    (!why.is_empty()).then_some(finding)
}

/// What is wrong with stores and Regions.
pub(super) fn of_cluster(known: &DescribeReply) -> Vec<Finding> {
    let (regions, problems) = regions::read(known);
    let unread =
        |what| Severity::Error.finding(what, "use the neoctl version that matches the cluster");
    let mut findings: Vec<Finding> = problems.into_iter().map(unread).collect();
    let wanted = known.cluster.as_ref().map_or(0, |cluster| cluster.replicas);
    if known.regions.is_empty() {
        let next =
            format!("start more stores; the cluster starts serving once {wanted} have joined");
        findings.push(Severity::Error.finding("the cluster is not serving yet", next));
    }
    findings.extend(of_restore(known));
    findings.extend(of_slots(&regions));
    findings.extend(known.stores.iter().flat_map(|it| [of_store(it), of_health(it)]).flatten());
    findings.extend(known.stores.iter().filter_map(of_witnesses));
    findings.extend(of_level(&Levels::new(known)));
    // One dead store troubles many Regions alike: that is one finding.
    let mut alike: Vec<(Finding, Vec<String>)> = Vec::new();
    for region in &regions {
        let found = [of_region(region, &known.stores, wanted), of_clock(region), of_shape(region)];
        for finding in found.into_iter().flatten() {
            let id = region.descriptor.id.to_string();
            match alike.iter_mut().find(|(other, _)| *other == finding) {
                Some((_, ids)) => ids.push(id),
                None => alike.push((finding, vec![id])),
            }
        }
    }
    findings.extend(alike.into_iter().map(|(finding, ids)| {
        let name = if ids.len() == 1 { "Region" } else { "Regions" };
        Finding { what: format!("{name} {}: {}", ids.join(", "), finding.what), ..finding }
    }));
    findings
}

fn of_restore(known: &DescribeReply) -> Option<Finding> {
    let backup = &known.cluster.as_ref()?.restore.as_ref()?.backup;
    Some(Severity::Error.finding(
        format!("the restore of backup {backup} has not finished, so clients get LOADING"),
        format!("if it is no longer running: neoctl restore LOCATION --backup {backup} -w"),
    ))
}

/// Slots that no known Region has.
fn of_slots(regions: &[Region]) -> Option<Finding> {
    let descriptors: Vec<_> = regions.iter().map(|region| region.descriptor.clone()).collect();
    let missing = SLOTS - owners(&descriptors).iter().map(|(slots, _)| slots.len()).sum::<u16>();
    let next = "retry in a few seconds; if this persists, start the stores that are down";
    let finding =
        Severity::Error.finding(format!("slots not assigned to any known Region: {missing}"), next);
    (missing > 0 && !regions.is_empty()).then_some(finding)
}

fn of_store(store: &DescribedStore) -> Option<Finding> {
    let DescribedStore { id, silent_ms, replicas, capacity, used, .. } = *store;
    let wishes = store.store.as_ref().filter(|wishes| !wishes.left)?;
    let free = capacity.saturating_sub(used);
    let retire = format!("neoctl store drain {id} -w");
    Some(if wishes.drain && replicas == 0 {
        Severity::Note
            .finding(format!("store {id} is drained"), format!("neoctl store remove {id} -w"))
    } else if !store.stale.is_empty() {
        let next = format!(
            "restart the store with its latest data directory; if the data is lost, use an empty \
             directory to join as a new store, then run {retire}"
        );
        Severity::Error.finding(format!("store {id} was rejected: {}", store.stale), next)
    } else if silent_ms >= SILENT_MS {
        let next = match replicas {
            0 => format!("the store holds no replicas; if it is permanently gone, run {retire}"),
            _ => format!(
                "restart the store; if it is permanently lost, add a new store and run {retire}"
            ),
        };
        Severity::Warning
            .finding(format!("store {id} has missed heartbeats for {}", Age(silent_ms)), next)
    } else if free < capacity / 10 {
        let what =
            format!("store {id} is low on disk space: {} of {} free", Size(free), Size(capacity));
        Severity::Warning.finding(what, "free up disk space, or add a store")
    } else if wishes.evict_leaders {
        let next = format!("after maintenance, run neoctl store serve {id} -w");
        Severity::Note.finding(format!("leader eviction is enabled on store {id}"), next)
    } else {
        return None;
    })
}

/// What a running store reports about its own clock and disk.
pub(super) fn of_health(store: &DescribedStore) -> Option<Finding> {
    let (id, health) = (store.id, store.health.as_ref().filter(|_| is_heard(store))?);
    let found = ineligible(&format!("store {id}"), &health.ineligible);
    if health.clock_offset_ms == 0 {
        return found;
    }
    let side = if health.clock_offset_ms > 0 { "ahead of" } else { "behind" };
    let by = Age(health.clock_offset_ms.unsigned_abs());
    let offset = format!("{by} {side} the meta leader's");
    Some(match found {
        Some(found) => Finding { what: format!("{} ({offset})", found.what), ..found },
        None => Severity::Warning.finding(
            format!("the clock of store {id} is {offset}"),
            "synchronise the clocks of all machines, including the meta servers",
        ),
    })
}

/// A store that last ran without the meta servers, so that only other stores can check it.
fn of_witnesses(store: &DescribedStore) -> Option<Finding> {
    let (id, health) = (store.id, store.health.as_ref().filter(|_| is_heard(store))?);
    let awaited = health.witnessed.iter().filter(|it| it.mark.is_none());
    let awaited =
        awaited.map(|it| format!("store {}", it.store)).reduce(|a, b| a + " and " + &b)?;
    Some(Severity::Error.finding(
        format!("the directory of store {id} may be stale, and must be checked by {awaited}"),
        format!(
            "start {awaited}; if that is impossible and the directory is not a copy, restart store \
             {id} once with --trust-directory"
        ),
    ))
}

/// An upgrade that is not finished.
fn of_level(levels: &Levels) -> Option<Finding> {
    let Levels { level, target_level, supported_level, obstacles } = levels;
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

fn of_clock(region: &Region) -> Option<Finding> {
    let what = format!("the clock is {} ahead, so keys expire early", Age(region.clock_ahead_ms));
    let next = "fix the system clocks, restart the servers, then run neoctl region rewind-clock -w";
    (region.clock_ahead_ms >= MIN_REWIND_MS).then(|| Severity::Error.finding(what, next))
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
    let what = &region.unsplittable;
    (!what.is_empty()).then(|| Severity::Warning.finding(what.clone(), next))
}

pub(super) fn is_heard(store: &DescribedStore) -> bool {
    store.silent_ms < SILENT_MS && store.store.as_ref().is_some_and(|it| !it.left)
}

/// The worst that is true of a Region.
fn of_region(region: &Region, stores: &[DescribedStore], wanted: u32) -> Option<Finding> {
    let store = |id| stores.iter().find(|store| store.id == id);
    let reports = |id| store(id).is_some_and(is_heard);
    let is_gone = |id| store(id).and_then(|it| it.store.as_ref()).is_some_and(is_lost);
    let voters = region.descriptor.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    let voters: Vec<u64> = voters.map(|peer| peer.store).collect();
    let (all, heard) = (voters.len(), voters.iter().filter(|id| reports(**id)).count());
    let lost: Vec<String> = voters.iter().filter(|id| is_gone(**id)).map(u64::to_string).collect();
    let see = "see neoctl region list for changes that are in progress or blocked";
    Some(if lost.len() * 2 >= all {
        let what = format!("{} of {all} voters are on lost stores", lost.len());
        Severity::Error.finding(what, format!("neoctl recover plan --lost {}", lost.join(",")))
    } else if heard * 2 <= all {
        let what = format!("no quorum: only {heard} of {all} voters are reachable");
        Severity::Error
            .finding(what, "start the unreachable stores; do not wipe their data directories")
    } else if !region.leader_store().is_some_and(reports) {
        let next =
            "retry in a few seconds; if this persists, check connectivity between the stores";
        Severity::Error.finding("no reachable leader", next)
    } else if heard < wanted as usize {
        Severity::Warning
            .finding(format!("under-replicated: {heard} of {wanted} voters are reachable"), see)
    } else if let Some(store) = region.stuck.iter().find(|id| reports(**id)) {
        let what = format!("the replica on store {store} is running but not catching up");
        Severity::Warning
            .finding(what, "check that store's log, and connectivity between the stores")
    } else if !region.pending.is_empty() {
        Severity::Note.finding("a replica is lagging", see)
    } else if !region.news().is_empty() {
        Severity::Note.finding("a Region change is in progress or blocked", see)
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::Peer;
    use neokv_encoding::region::{Descriptor, Epoch};
    use neokv_encoding::slot::SlotRange;
    use neokv_meta::api::{DescribedRegion, Health};

    use super::*;

    #[test]
    fn a_member_is_missed_while_its_replacement_answers_at_its_address() {
        let found = |ids: [u64; 3], members: &[u64]| {
            let status = |id| StatusReply { id, members: members.into(), ..Default::default() };
            let asked = ids.map(|id| (String::new(), Ok(status(id))));
            of_servers(&asked).into_iter().map(|it| it.what).collect::<Vec<_>>()
        };
        assert_eq!(found([1, 2, 4], &[1, 2, 3]), ["no meta server answers as member 3"]);
        assert_eq!(found([1, 2, 4], &[1, 2, 3, 4]), ["no meta server answers as member 3"]);
        assert_eq!(found([1, 2, 4], &[1, 2, 4]), [""; 0]);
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
        change(&mut known);
        of_cluster(&known)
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
                "warning: store 3 has missed heartbeats for 7 s",
                "warning: Regions 4, 8: under-replicated: 2 of 3 voters are reachable"
            ]
        );
        assert_eq!(silent(&[1])[1], "error: Regions 4, 8: no reachable leader");
        assert_eq!(
            silent(&[2, 3])[2],
            "error: Regions 4, 8: no quorum: only 1 of 3 voters are reachable"
        );
    }

    #[test]
    fn nobody_is_told_to_start_a_lost_store() {
        let found = examine(|known| {
            known.stores[1..].iter_mut().for_each(|it| it.store.as_mut().unwrap().left = true);
        });
        let [Finding { what, next, .. }] = &found[..] else { panic!("{found:?}") };
        assert_eq!(what, "Regions 4, 8: 2 of 3 voters are on lost stores");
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
            found(|known| known.supported_level = 3),
            ["note: the cluster is at format level 2, but all servers support level 3"]
        );
    }

    #[test]
    fn slots_that_nobody_serves_are_an_error() {
        let changed = |change: fn(&mut Descriptor)| {
            found(|known| {
                known.regions.truncate(1);
                let mut region = Descriptor::decode(&known.regions[0].descriptor).unwrap();
                change(&mut region);
                known.regions[0].descriptor = region.encode().into();
            })
        };
        assert_eq!(
            changed(|it| it.slots.end -= 4),
            ["error: slots not assigned to any known Region: 4"]
        );
        assert_eq!(
            changed(|it| it.state = RegionState::Merging),
            ["error: Region 4: temporarily unavailable while a Region merge is in progress"]
        );
    }
}
