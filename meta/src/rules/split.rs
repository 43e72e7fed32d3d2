//! Split: no Region is too big, or a bottleneck that another thread or store could share.
//!
//! Every Region makes its own Raft entries, and an entry has a fixed cost. So load alone is no
//! reason to split, only one of these:
//!
//! * its apply thread is saturated, and its store has processors to spare;
//! * it is most of the load of a busy store, and a store that is much less busy has some to spare.
//!
//! Unless a split size is set, [`sizing`](super::sizing) says what is too big.
//!
//! Both halves start on the same stores. [`leaders`](super::leaders) and
//! [`balance`](super::balance) scatter them.

use std::time::Duration;

use neokv_encoding::raft::Peer;

use super::sizing::{Shares, max_size};
use super::{Found, Proposal, is_sound};
use crate::cluster::{Cluster, Counted, Region, State, Usage};
use crate::operator::{Cut, Step};
use crate::words::size;

/// Percent of its time from which an apply thread is saturated.
pub(super) const SATURATED: u64 = 80;

/// Percent of its processors from which a store is busy.
pub(super) const BUSY: u64 = 60;

/// Percent of a machine's processors that must be idle for it to take more work.
const SPARE: u64 = 30;

/// How long a Region must have had its slots for its average load to mean something.
const SETTLED: Duration = Duration::from_secs(30);

/// Commands per second below which a Region is cold. With a fixed split size only cold ones merge,
/// so one that was split for its load stays split while that lasts.
pub(super) const COLD: u64 = 1000;

/// The Regions that should split.
pub fn propose(cluster: &Cluster, now: Duration) -> Found {
    let (mut found, wanted) = (Found::default(), cluster.settings.reshaping);
    if !wanted.is_supported || !wanted.splits {
        return found;
    }
    let counted = &Counted::new(cluster);
    let oversized = Shares::new(cluster, now).map(|it| it.oversized()).unwrap_or_default();
    for region in cluster.regions.values() {
        let limit = oversized.get(&region.id()).copied().unwrap_or(max_size(wanted));
        let Some((cut, why)) = reason(cluster, region, limit, now) else { continue };
        let answer = match obstacle(cluster, region, cut, &why) {
            Some(why) => Err(why),
            None if may_split(counted, region, cut, now) => Ok(Proposal::new(
                region,
                vec![Step::Split { cut }],
                &format!("{why}; split the Region"),
            )),
            None if cut == Cut::BySize => Err(format!(
                "{why}; the split is waiting for a healthy quorum and for other changes"
            )),
            None => Err(format!("{why}; the split is waiting for all replicas to be healthy")),
        };
        found.add(region.id(), answer);
    }
    found
}

/// A Region that is too large needs only a quorum: it grows for as long as a store is down, and
/// takes ever longer to repair. The absent replica splits when it returns.
fn may_split(cluster: &Counted<'_>, region: &Region, cut: Cut, now: Duration) -> bool {
    let is_healthy = |peer: &&Peer| {
        region.has_caught_up(peer)
            && matches!(cluster.state(peer.store, now), State::Up | State::Draining)
    };
    let has_quorum = cluster.why_not(region, now).is_none()
        && region.learners().next().is_none()
        && region.voters().filter(is_healthy).count() * 2 > region.voters().count();
    cluster.why_not_reshape(region).is_none()
        && if cut == Cut::BySize { has_quorum } else { is_sound(cluster, region, now) }
}

/// Why a Region would have to split and cannot, whatever the settings allow: one slot is too big or
/// too hot.
pub fn unsplittable(cluster: &Cluster, region: &Region, now: Duration) -> Option<String> {
    let (cut, why) = reason(cluster, region, max_size(cluster.settings.reshaping), now)?;
    obstacle(cluster, region, cut, &why)
}

fn obstacle(cluster: &Cluster, region: &Region, cut: Cut, why: &str) -> Option<String> {
    let slots = region.descriptor.slots;
    let hot = cluster.usage_of(region).hot_slot.filter(|_| cut == Cut::ByLoad);
    let slot = if slots.len() == 1 { slots.start } else { hot? };
    let what = if cut == Cut::ByLoad { "hot" } else { "big" };
    Some(format!("slot {slot} is too {what}, and a slot cannot be split: {why}"))
}

/// Where a Region with the split size `limit` should be cut and why, if it should.
fn reason(cluster: &Cluster, region: &Region, limit: u64, now: Duration) -> Option<(Cut, String)> {
    let usage = cluster.usage.get(&region.id())?;
    if usage.size > limit {
        return Some((
            Cut::BySize,
            format!("size {} exceeds the split size of {}", size(usage.size), size(limit)),
        ));
    } else if now.saturating_sub(usage.stable_since) < SETTLED {
        return None;
    }
    bottleneck(cluster, region, usage, now).map(|why| (Cut::ByLoad, why))
}

/// What holds the Region's load back, if a split would help.
fn bottleneck(cluster: &Cluster, region: &Region, usage: &Usage, now: Duration) -> Option<String> {
    let leader = region.leader_store()?;
    let own = cluster.cpu.get(&leader)?;
    if usage.apply_busy >= SATURATED && own.idle >= SPARE && own.busy < BUSY {
        return Some(format!("the Region's apply thread is {}% busy", usage.apply_busy));
    } else if own.busy < BUSY || usage.load() < 2 * COLD {
        return None;
    }
    let (other, spare) = cluster.cpu.iter().find(|(id, cpu)| {
        let is_willing = cluster.stores.get(id).is_some_and(|store| !store.evict_leaders);
        let has_room = cpu.busy * 2 <= own.busy && cpu.idle >= SPARE;
        has_room && is_willing && cluster.state(**id, now) == State::Up
    })?;
    // Otherwise it is enough to move some of the store's other Regions.
    let led = cluster.regions.values().filter(|other| other.leader_store() == Some(leader));
    let all: u128 = led.map(|other| u128::from(cluster.usage_of(other).load())).sum();
    let stays_split = || Shares::new(cluster, now).is_none_or(|it| it.exceeds_load(usage.load()));
    (u128::from(usage.load()) * 3 > all * 2 && stays_split()).then(|| {
        let (load, busy, less) = (usage.load(), own.busy, spare.busy);
        format!(
            "the Region serves {load} commands/s and store {leader} is {busy}% busy, while store \
             {other} is {less}% busy"
        )
    })
}
