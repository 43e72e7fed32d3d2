//! Which slots the commands without keys cover: DBSIZE, KEYS, RANDOMKEY, SCAN, FLUSHALL and INFO.
//!
//! Cluster clients send these to every master and combine the replies, so by default a node covers
//! the slots that it leads. It covers the whole keyspace if its clients know of no cluster
//! (`--proxy`), or if it is told to (`--whole-keyspace`).
//!
//! A node that only follows is a replica, as in Redis Cluster: it reads the slots that it follows,
//! and refuses a flush.
//!
//! A client calls one master after the other. A slot whose leader moves meanwhile, to a master that
//! has had its call, would be covered by neither. So a flush and a scan also cover the slots that
//! the node has just lost.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::slot::SlotRange;
use tokio::sync::watch;

use super::refusals::{NoRoute, no_leader, read_only};
use crate::peers::topology::{RegionInfo, replicated_by};
use crate::server::Context;
use crate::state::slots::SlotSet;

/// How often the node's leaderships are looked at.
const LOOK: Duration = Duration::from_millis(50);

/// Whether commands without keys cover the whole keyspace on this node.
pub(crate) fn is_whole(context: &Context) -> bool {
    context.proxy || context.settings.config.whole_keyspace || context.store.config().stands_alone
}

/// The slots that a read without keys covers now.
///
/// # Errors
/// [`NoRoute::NotYet`] while this node cannot tell whether it leads a slot. A FLUSHALL that is sent
/// to every master must not succeed on all of them and skip a Region.
pub(crate) fn slots(context: &Context) -> Result<SlotSet, NoRoute> {
    if is_whole(context) {
        return Ok(SlotSet::all());
    }
    let regions = context.topology.regions();
    let led = led_slots(&regions)?;
    Ok(if led.is_empty() { replicated_slots(context, &regions) } else { led })
}

/// The slots that a scan covers if it begins now: also those just lost. A scan may return a key
/// twice, but must not miss one.
///
/// # Errors
/// Those of [`slots`].
pub(crate) fn scanned_slots(context: &Context) -> Result<SlotSet, NoRoute> {
    let regions = context.topology.regions();
    let mut slots = context.services.led_slots.and_lost(led_slots(&regions)?);
    replicated_slots(context, &regions).ranges().iter().for_each(|range| slots.insert(*range));
    Ok(slots)
}

/// The slots that a flush covers now: also those just lost.
///
/// # Errors
/// Those of [`slots`], and the refusal of a replica.
pub(crate) fn flushed_slots(context: &Context) -> Result<SlotSet, NoRoute> {
    if is_whole(context) {
        return Ok(SlotSet::all());
    }
    let regions = context.topology.regions();
    let led = led_slots(&regions)?;
    if !replicated_slots(context, &regions).is_empty() {
        return Err(read_only());
    }
    Ok(context.services.led_slots.and_lost(led))
}

/// The slots that this node follows, if it leads none.
fn replicated_slots(context: &Context, regions: &[RegionInfo]) -> SlotSet {
    replicated_by(regions, context.identity.store_id).iter().map(|region| region.slots).collect()
}

fn led_slots(regions: &[RegionInfo]) -> Result<SlotSet, NoRoute> {
    let known: SlotSet = regions.iter().map(|region| region.slots).collect();
    let is_undecided = |region: &RegionInfo| {
        // Without a working replica here, a route that names this node is out of date.
        if region.is_here { region.leader.is_none() } else { region.is_led_here }
    };
    if !known.covers(SlotRange::ALL) || regions.iter().any(is_undecided) {
        return Err(no_leader());
    }
    Ok(regions.iter().filter(|region| region.is_led_here).map(|region| region.slots).collect())
}

/// The slots whose keys INFO counts in this store. Unlike [`slots`] it never fails: monitoring
/// needs INFO most when Regions have no leader.
pub(crate) fn counted_slots(context: &Context) -> SlotSet {
    let regions = context.topology.regions();
    let counts_all = is_whole(context) || !replicated_slots(context, &regions).is_empty();
    let counted = regions.iter().filter(|it| it.is_here && (counts_all || it.is_led_here));
    counted.map(|region| region.slots).collect()
}

/// Notes every change of the store's leaderships, until `stop` changes or its sender is gone.
pub(crate) async fn watch_leaderships(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    if is_whole(&context) {
        return;
    }
    let mut seen = None;
    while tokio::time::timeout(LOOK, stop.changed()).await.is_err() {
        let generation = context.store.generation();
        if seen.replace(generation) != Some(generation) {
            let led = context.store.regions().into_iter().filter(|region| region.is_serving());
            context
                .services
                .led_slots
                .and_lost(led.map(|region| region.descriptor().slots).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: u16, end: u16) -> SlotRange {
        SlotRange { start, end }
    }

    #[test]
    fn a_region_that_may_be_led_here_is_waited_for() {
        let region = |slots, leader: Option<u64>, is_here| RegionInfo {
            id: 1,
            slots,
            epoch: Default::default(),
            leader,
            followers: Vec::new(),
            is_led_here: leader == Some(1),
            is_here,
        };
        let led = region(range(0, 10), Some(1), true);
        let beside = |leader, is_here| {
            led_slots(&[led.clone(), region(range(10, 16384), leader, is_here)]).ok()
        };
        let own = Some(SlotSet::from_iter([range(0, 10)]));
        assert_eq!(beside(Some(2), true), own);
        assert_eq!(beside(None, false), own, "its replicas are elsewhere");
        assert_eq!(beside(None, true), None);
        assert_eq!(beside(Some(1), false), None);
        assert!(led_slots(&[led]).is_err(), "the routes are incomplete");
    }
}
