//! What must hold once the faults have ended: the cluster repairs itself, comes to rest, and has
//! every key on replicas that agree.

use std::collections::BTreeMap;
use std::time::Duration;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SLOTS;
use neokv_meta::api::{DescribeReply, DescribedRegion};
use neokv_raftstore::ReplicaDigest;
use tokio::time::sleep;

use crate::clients::Client;
use crate::operator::{KEY_BYTES, Operator, regions, store_on};
use crate::scenario::{Plot, Scenario};
use crate::{clock, liveness, trace};

/// How long the cluster may take to come to rest.
const BOUND_MS: u64 = 240_000;

/// By this time, a cluster without faults has placed its leaders for good.
const SETTLED_MS: u64 = 30_000;

/// How long a group with a leader may stay in a joint configuration, an election included.
const JOINT_MS: u64 = 20_000;

/// How often the replicas are compared before that counts as impossible.
const COMPARISONS: usize = 3;

/// How long nothing must happen. A balancer that follows the noise of a load pauses too.
fn rest_ms(scenario: &Scenario) -> u64 {
    if scenario.rest_ms < 1000 { 60_000 } else { 15_000 }
}

/// Waits for the cluster, and checks it. Returns the zone of every store.
///
/// # Errors
/// The invariant that does not hold.
pub async fn check(
    scenario: &Scenario,
    operator: &Operator,
    reader: Client,
) -> Result<BTreeMap<u64, String>, String> {
    if scenario.plot == Some(Plot::InterruptedMove) {
        check_changes_ended()?;
    }
    if scenario.plot.is_some() {
        check_replaced(&operator.describe().await)?;
    }
    let mut last = "the meta servers do not answer".to_owned();
    let resting = wait_for_rest(scenario, operator, &mut last);
    let Ok(known) = tokio::time::timeout(Duration::from_millis(BOUND_MS), resting).await else {
        return Err(format!("no rest within {} s of the last fault: {last}", BOUND_MS / 1000));
    };
    if scenario.plot == Some(Plot::NoisyLoad)
        && let Some((SETTLED_MS.., what)) = last_activity()
    {
        return Err(format!("a cluster without faults does not stay at rest: {what}"));
    }
    reader.read_all().await?;
    compare_replicas(operator).await?;
    let zone = |it: &neokv_meta::api::DescribedStore| {
        Some((it.id, it.store.as_ref()?.labels.first()?.value.clone()))
    };
    Ok(known.stores.iter().filter_map(zone).collect())
}

/// A group finishes a change of voters by itself. Until then it needs two majorities.
fn check_changes_ended() -> Result<(), String> {
    trace::with(|events| {
        let mut latest = BTreeMap::new();
        for event in events.iter().filter(|it| it.message == "applied a configuration") {
            latest.insert(event.field("region"), event);
        }
        let is_overdue = |it: &&trace::Event| it.at_ms + JOINT_MS < clock::now_ms();
        match latest.into_values().filter(is_overdue).find(|it| it.is_joint()) {
            Some(event) => Err(format!("a Region is still in a joint configuration: {event}")),
            None => Ok(()),
        }
    })
}

/// A plot loses its stores so early that they must have no voters by the end of the faults.
fn check_replaced(known: &DescribeReply) -> Result<(), String> {
    let lost =
        Vec::from_iter(liveness::faulty().into_iter().filter_map(|host| store_on(known, host)));
    for (region, _) in regions(known) {
        let is_lost = |peer: &&Peer| peer.role == PeerRole::Voter && lost.contains(&peer.store);
        if let Some(Peer { store, .. }) = region.peers.iter().find(is_lost) {
            return Err(format!("a lost store is not replaced: {store} in Region {}", region.id));
        }
    }
    Ok(())
}

/// Compares the replicas on all live stores. A merge or a move may get in the way of one attempt.
async fn compare_replicas(operator: &Operator) -> Result<(), String> {
    let mut obstacle = None;
    for _ in 0..COMPARISONS {
        obstacle = None;
        let known = operator.describe().await;
        let live = live_stores(&known);
        for (region, _) in regions(&known) {
            let is_missing = |(peer, found): &(Peer, ReplicaDigest)| {
                live.contains(&peer.store) && !matches!(found, ReplicaDigest::Digest(_))
            };
            match operator.meta.compare(&known, region.id).await {
                Ok(it) if it.is_violated() => return Err(format!("replicas differ: {it:?}")),
                Ok(it) if !it.replicas.iter().any(is_missing) => {}
                other => obstacle = Some(format!("replicas cannot be compared: {other:?}")),
            }
        }
        if obstacle.is_none() {
            break;
        }
        sleep(Duration::from_secs(5)).await;
    }
    obstacle.map_or(Ok(()), Err)
}

fn live_stores(known: &DescribeReply) -> Vec<u64> {
    let members = known.stores.iter().filter(|it| it.store.as_ref().is_some_and(|it| !it.left));
    members.filter(|it| it.silent_ms < 3000).map(|it| it.id).collect()
}

async fn wait_for_rest(
    scenario: &Scenario,
    operator: &Operator,
    last: &mut String,
) -> DescribeReply {
    let mut troubled_ms = clock::now_ms();
    loop {
        let known = operator.describe().await;
        if let Some(trouble) = trouble(scenario, &known) {
            (*last, troubled_ms) = (trouble, clock::now_ms());
        } else if let Some((at_ms, what)) = last_activity().filter(|(at, _)| *at > troubled_ms) {
            (*last, troubled_ms) = (what, at_ms);
        } else if clock::now_ms() >= troubled_ms + rest_ms(scenario) {
            return known;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The last operator or election.
fn last_activity() -> Option<(u64, String)> {
    trace::with(|events| {
        let found = events.iter().rfind(|it| it.message == "operator started" || it.is("LEADS"))?;
        Some((found.at_ms, found.to_string()))
    })
}

/// What is still wrong.
fn trouble(scenario: &Scenario, known: &DescribeReply) -> Option<String> {
    if let Some(operator) = known.operators.first().and_then(|it| it.operator.as_ref()) {
        return Some(format!("an operator is in progress: {}", operator.reason));
    }
    let live = live_stores(known);
    let mut next_slot = 0;
    for (region, described) in regions(known) {
        if std::mem::replace(&mut next_slot, region.slots.end) != region.slots.start {
            return Some(format!("the slots before Region {} have no owner, or two", region.id));
        }
        if let Some(what) = region_trouble(scenario, &region, described, &live) {
            return Some(format!("Region {} {what}; {}", region.id, described.waiting));
        }
    }
    (next_slot != SLOTS).then(|| format!("the slots from {next_slot} on have no owner"))
}

fn region_trouble(
    scenario: &Scenario,
    region: &Descriptor,
    described: &DescribedRegion,
    live: &[u64],
) -> Option<String> {
    let peers = || region.peers.iter().filter(|peer| live.contains(&peer.store));
    let healthy =
        peers().filter(|it| it.role == PeerRole::Voter && !described.pending.contains(&it.id));
    let (healthy, wanted) = (healthy.count(), scenario.replicas.min(live.len()));
    let size = described.usage.as_ref().map_or(0, |usage| usage.size);
    if !peers().any(|peer| peer.id == described.leader) {
        Some("has no leader".into())
    } else if healthy != wanted || region.peers.len() > scenario.replicas {
        Some(format!("has {healthy} healthy voters of {wanted}, and {} peers", region.peers.len()))
    } else if is_joint(region) {
        Some("is still in a joint configuration".into())
    } else if region.state != RegionState::Normal {
        Some("is frozen for a merge".into())
    } else if size > scenario.split_keys * KEY_BYTES && region.slots.len() > 1 {
        Some(format!("has {} keys and does not split", size / KEY_BYTES))
    } else {
        None
    }
}

/// The meta servers cannot see that.
fn is_joint(region: &Descriptor) -> bool {
    let is_current = |it: &&trace::Event| {
        it.host.starts_with("node")
            && it.field("region").parse() == Ok(region.id)
            && it.field("conf_ver").parse() == Ok(region.epoch.conf_ver)
    };
    trace::with(|events| events.iter().filter(|it| it.is_joint()).any(|it| is_current(&it)))
}
