//! A change of one Region that people ask for. It is refused where it would cost the majority.
//!
//! The rules go on afterwards. They take back what does not fit the settings: a fourth voter of
//! three, a leader too many on one store, or the split of a small and cold Region.

use std::time::Duration;

use super::{Proposal, can_lead, merge as merging, remove, replace};
use crate::api::{ChangeRegion, MergeRegions, SplitRegion};
use crate::cluster::{Cluster, Counted, Region, State};
use crate::operator::{Cut, Operator, Step};

/// The operator that carries out what was asked.
///
/// # Errors
///
/// Why it cannot be done, as a sentence.
pub fn operator(
    cluster: &Cluster,
    asked: &ChangeRegion,
    now: Duration,
) -> Result<Operator, String> {
    let region = find(cluster, asked.region)?;
    begin(cluster, region, steps(&Counted::new(cluster), region, asked, now), now)
}

/// The operator that splits a Region.
///
/// # Errors
///
/// Why it cannot be done, as a sentence.
pub fn split(cluster: &Cluster, asked: &SplitRegion, now: Duration) -> Result<Operator, String> {
    let region = find(cluster, asked.region)?;
    let slots = region.descriptor.slots;
    let is_inside = |slot: &u16| *slot > slots.start && *slot < slots.end;
    let cut = match asked.slot {
        _ if slots.len() < 2 => Err("a Region with a single slot cannot be split".to_owned()),
        None => Ok(Cut::BySize),
        Some(slot) => u16::try_from(slot).ok().filter(is_inside).map(Cut::At).ok_or_else(|| {
            format!("the split slot must be between {} and {}", slots.start + 1, slots.end - 1)
        }),
    };
    let cut = cluster.why_not_reshape(region).map_or(cut, Err);
    begin(cluster, region, cut.map(|cut| vec![Step::Split { cut }]), now)
}

/// The operator that merges two neighbours. It is that of the one with the higher slots.
///
/// # Errors
///
/// Why it cannot be done, as a sentence.
pub fn merge(cluster: &Cluster, asked: &MergeRegions, now: Duration) -> Result<Operator, String> {
    let mut both = [find(cluster, asked.one)?, find(cluster, asked.other)?];
    both.sort_by_key(|region| region.descriptor.slots.start);
    let [left, right] = both;
    begin(cluster, right, merging::steps(&Counted::new(cluster), left, right, now), now)
}

fn find(cluster: &Cluster, id: u64) -> Result<&Region, String> {
    cluster.regions.get(&id).ok_or_else(|| format!("Region {id} does not exist"))
}

fn begin(
    cluster: &Cluster,
    region: &Region,
    steps: Result<Vec<Step>, String>,
    now: Duration,
) -> Result<Operator, String> {
    let refused = |why: &str| format!("Region {}: {why}", region.id());
    let steps = cluster.why_not(region, now).map_or(steps, Err).map_err(|why| refused(&why))?;
    let proposal = Proposal::new(region, steps, "requested by a user");
    proposal
        .begin(region, proposal.deadline(region, now))
        .ok_or_else(|| refused("the Region's descriptor has changed; try again"))
}

fn steps(
    cluster: &Counted<'_>,
    region: &Region,
    asked: &ChangeRegion,
    now: Duration,
) -> Result<Vec<Step>, String> {
    let on = |store| {
        region.on(store).ok_or_else(|| format!("store {store} has no replica of this Region"))
    };
    match (asked.add, asked.lead, asked.remove) {
        (Some(store), ..) if region.on(store).is_some() => {
            Err(format!("store {store} already has a replica of this Region"))
        }
        (Some(store), ..) if cluster.state(store, now) != State::Up => {
            Err(cluster.describe(store, now))
        }
        (Some(store), None, None) => Ok(vec![Step::AddLearner { store }, Step::Promote { store }]),
        (Some(store), None, Some(old)) => Ok(replace(cluster, region, on(old)?, store, now)),
        (None, Some(store), None) if can_lead(cluster, region, on(store)?.store, now) => {
            Ok(vec![Step::TransferLeader { store }])
        }
        (None, Some(store), None) => {
            Err(format!("store {store} is not up, or its replica is a learner or is lagging"))
        }
        (None, None, Some(store)) => {
            let peer = on(store)?;
            let rest = || region.voters().filter(|voter| voter.store != store);
            let ready = rest().filter(|voter| can_lead(cluster, region, voter.store, now)).count();
            if ready * 2 <= rest().count() {
                return Err(format!(
                    "removing store {store} would leave no quorum of live, up-to-date voters"
                ));
            }
            remove(cluster, region, peer, now)
        }
        _ => Err("request either a leader transfer or a replica change, not both".into()),
    }
}
