//! Merge: neighbours become one Region, in which their writes share log entries.
//!
//! ```text
//!   region 4 on 1 2 3, region 9 on 2 3 5     region 9: add 1, promote 1, remove 5, merge into 4
//! ```
//!
//! The right one moves to the stores of the left one, and ends. Neither may have been split lately,
//! and the result must be far from a split. By default, [`sizing`](super::sizing) has the limits.
//! With a fixed split size, only cold Regions merge: the result has at most a quarter of that size,
//! or three quarters if one is empty, and at most half the load that can split it.

use std::time::Duration;

use neokv_encoding::raft::Peer;

use super::sizing::Shares;
use super::split::{BUSY, COLD, SATURATED};
use super::{Found, Proposal, is_sound};
use crate::cluster::{Cluster, Counted, Region, State, Usage};
use crate::operator::Step;
use crate::placement;
use crate::words::size;

/// The neighbours that should merge.
pub fn propose(cluster: &Cluster, now: Duration) -> Found {
    let (mut found, wanted) = (Found::default(), cluster.settings.reshaping);
    if !wanted.is_supported || !wanted.merges || cluster.regions.len() <= wanted.min_regions {
        return found;
    }
    let (counted, shares) = (&Counted::new(cluster), Shares::new(cluster, now));
    let mut regions: Vec<&Region> = cluster.regions.values().collect();
    regions.sort_by_key(|region| region.descriptor.slots.start);
    for (left, right) in regions.iter().zip(regions.iter().skip(1)) {
        let Some(why) = reason(cluster, shares.as_ref(), (*left, *right), now) else { continue };
        // What is in the way is reported by the rule that repairs it.
        let Ok(steps) = steps(counted, left, right, now) else { continue };
        let why = format!("this Region and Region {} {why}; merge them", left.id());
        found.proposals.push(Proposal::new(right, steps, &why));
        // The plan asks again, for the cluster without this Region.
        break;
    }
    found
}

/// Why two neighbours should merge, if they should.
fn reason(
    cluster: &Cluster,
    shares: Option<&Shares<'_>>,
    (left, right): (&Region, &Region),
    now: Duration,
) -> Option<String> {
    let wanted = cluster.settings.reshaping;
    let (one, other) = (cluster.usage.get(&left.id())?, cluster.usage.get(&right.id())?);
    let bytes = one.size.saturating_add(other.size);
    let quarters = if one.keys == 0 || other.keys == 0 { 3 } else { 1 };
    let is_small = match shares {
        Some(shares) => shares.fits_size(left, right, bytes),
        None => bytes <= wanted.split_size / 4 * quarters,
    };
    let age = now.saturating_sub(one.stable_since.max(other.stable_since));
    if !is_small || age < wanted.merge_delay {
        return None;
    }
    let load = one.load().saturating_add(other.load());
    let apply_busy = one.apply_busy.saturating_add(other.apply_busy);
    // Such a Region takes no load off its neighbour.
    let is_unused = |usage: &Usage| usage.keys == 0 && usage.load() == 0;
    if (load < COLD && apply_busy < SATURATED / 4) || is_unused(one) || is_unused(other) {
        return Some(format!("have low load and a combined size of {}", size(bytes)));
    }
    let shares = shares?;
    let has_room = shares.busy_after_merge(left, right).is_some_and(|busy| busy < BUSY * 2 / 3);
    (apply_busy < SATURATED / 2 && (has_room || shares.fits_load(load)))
        .then(|| format!("serve {load} commands/s, which need fewer log entries in one Region"))
}

/// The steps that bring `right` to the stores of `left`, and merge it into that one.
///
/// # Errors
/// Why the two cannot merge now.
pub(super) fn steps(
    cluster: &Counted<'_>,
    left: &Region,
    right: &Region,
    now: Duration,
) -> Result<Vec<Step>, String> {
    if left.descriptor.slots.end != right.descriptor.slots.start {
        return Err(format!("not adjacent to Region {}", left.id()));
    }
    for region in [left, right] {
        if let Some(why) = cluster.why_not(region, now).or_else(|| cluster.why_not_reshape(region))
        {
            return Err(format!("Region {} cannot merge now: {why}", region.id()));
        }
        let leader = region.leader_store().and_then(|store| cluster.stores.get(&store));
        if leader.is_some_and(|store| store.evict_leaders) {
            return Err(format!("the leader of Region {} must be transferred first", region.id()));
        }
        let is_up = |store| cluster.state(store, now) == State::Up;
        if !is_sound(cluster, region, now) || !region.stores().all(is_up) {
            return Err(format!(
                "every replica of Region {} must be up to date before a merge",
                region.id()
            ));
        }
    }
    let mut steps = Vec::new();
    for (store, old) in swaps(cluster, left, right)? {
        if let Some(why) = placement::why_not(cluster, right, store, now) {
            return Err(why);
        }
        let (add, promote) = (Step::AddLearner { store }, Step::Promote { store });
        // The other stores of `left` vote by now. The one that leads it is the first choice.
        let voting = left.stores().filter(|other| *other != store);
        let next = voting.min_by_key(|other| left.leader_store() != Some(*other));
        match next {
            _ if right.leader != Some(old.id) => steps.extend([add, promote]),
            Some(store) => steps.extend([add, Step::TransferLeader { store }, promote]),
            None => steps.extend([add, promote, Step::TransferLeader { store }]),
        }
        steps.push(Step::Remove { peer: old.id, store: old.store });
    }
    steps.push(Step::Merge { target: left.id() });
    Ok(steps)
}

/// The stores that `right` moves to, in order, each with the peer that it replaces. In between, its
/// replicas stand at least as far apart as those of one of the two Regions.
fn swaps<'a>(
    cluster: &Counted<'_>,
    left: &Region,
    right: &'a Region,
) -> Result<Vec<(u64, &'a Peer)>, String> {
    let overlap = |stores: &[u64]| placement::overlap(cluster, stores);
    let mut coming: Vec<u64> = left.stores().filter(|store| right.on(*store).is_none()).collect();
    let mut leaving: Vec<&Peer> = right.voters().filter(|it| left.on(it.store).is_none()).collect();
    // The leader goes last, and hands over to a store that stays.
    leaving.sort_by_key(|peer| right.leader == Some(peer.id));
    let mut stores: Vec<u64> = right.stores().collect();
    let worst = overlap(&stores).max(overlap(&Vec::from_iter(left.stores())));
    let mut swaps = Vec::new();
    for old in leaving {
        stores.retain(|store| *store != old.store);
        let apart = |store: &u64| placement::overlap_with(cluster, *store, &stores);
        let Some(new) = coming.iter().copied().min_by_key(apart) else { break };
        coming.retain(|store| *store != new);
        stores.push(new);
        if overlap(&stores) > worst {
            let id = right.id();
            return Err(format!(
                "moving Region {id} for the merge would weaken its label isolation"
            ));
        }
        swaps.push((new, old));
    }
    Ok(swaps)
}
