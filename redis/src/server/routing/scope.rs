//! Which slots the commands without keys cover: DBSIZE, KEYS, RANDOMKEY, SCAN, FLUSHALL and INFO.
//!
//! Cluster clients send these to every master and combine the replies, so by default a node covers
//! the slots that it leads. It covers the whole keyspace if its clients know of no cluster
//! (`--proxy`), or if it is told to (`--whole-keyspace`).
//!
//! A node that only follows is a replica, as in Redis Cluster: it reads the slots that it follows,
//! and refuses a flush.

use neokv_encoding::slot::SlotRange;

use super::refusals::{NoRoute, no_leader, read_only};
use crate::peers::topology::{RegionInfo, replicated_by};
use crate::server::Context;

/// A set of slots: sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotSet(Vec<SlotRange>);

impl SlotSet {
    /// Every slot.
    pub(crate) fn all() -> SlotSet {
        SlotSet(vec![SlotRange::ALL])
    }

    pub(crate) fn ranges(&self) -> &[SlotRange] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first range that ends after `slot`.
    fn range_from(&self, slot: u16) -> Option<&SlotRange> {
        self.0.get(self.0.partition_point(|range| range.end <= slot))
    }

    /// The first slot of the set that is not below `slot`.
    pub(crate) fn first_from(&self, slot: u16) -> Option<u16> {
        self.range_from(slot).map(|range| range.start.max(slot))
    }

    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.first_from(slot) == Some(slot)
    }

    /// Whether the set has any of these slots.
    pub(crate) fn overlaps(&self, slots: SlotRange) -> bool {
        self.first_from(slots.start).is_some_and(|slot| slot < slots.end)
    }

    /// Whether the set has all of these slots.
    pub(crate) fn covers(&self, slots: SlotRange) -> bool {
        let range = self.range_from(slots.start);
        range.is_some_and(|range| range.start <= slots.start && slots.end <= range.end)
    }

    pub(crate) fn insert(&mut self, mut slots: SlotRange) {
        if slots.is_empty() || self.covers(slots) {
            return;
        }
        let first = self.0.partition_point(|range| range.end < slots.start);
        let last = self.0.partition_point(|range| range.start <= slots.end);
        for range in self.0.drain(first..last) {
            slots =
                SlotRange { start: slots.start.min(range.start), end: slots.end.max(range.end) };
        }
        self.0.insert(first, slots);
    }

    pub(crate) fn remove(&mut self, slots: SlotRange) {
        let parts = self.0.iter().flat_map(|range| {
            let before = SlotRange { end: range.end.min(slots.start), ..*range };
            [before, SlotRange { start: range.start.max(slots.end), ..*range }]
        });
        *self = parts.filter(|part| part.start < part.end).collect();
    }
}

impl FromIterator<SlotRange> for SlotSet {
    fn from_iter<I: IntoIterator<Item = SlotRange>>(ranges: I) -> SlotSet {
        let mut set = SlotSet::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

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

/// The slots that a flush covers now.
///
/// # Errors
/// Those of [`slots`], and the refusal of a replica.
pub(crate) fn flushed_slots(context: &Context) -> Result<SlotSet, NoRoute> {
    if is_whole(context) {
        return Ok(SlotSet::all());
    }
    let regions = context.topology.regions();
    let led = led_slots(&regions)?;
    if replicated_slots(context, &regions).is_empty() { Ok(led) } else { Err(read_only()) }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: u16, end: u16) -> SlotRange {
        SlotRange { start, end }
    }

    #[test]
    fn ranges_are_joined_and_cut() {
        let mut set: SlotSet = [range(20, 30), range(0, 5), range(5, 10)].into_iter().collect();
        assert_eq!(set.ranges(), [range(0, 10), range(20, 30)]);
        assert_eq!([9, 10, 30].map(|slot| set.first_from(slot)), [Some(9), Some(20), None]);
        assert!(set.overlaps(range(10, 21)) && !set.overlaps(range(10, 20)));
        assert!(set.covers(range(20, 30)) && !set.covers(range(5, 25)));
        set.insert(range(8, 22));
        set.remove(range(3, 4));
        set.remove(range(25, 40));
        assert_eq!(set.ranges(), [range(0, 3), range(4, 25)]);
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
        let own = Some(SlotSet(vec![range(0, 10)]));
        assert_eq!(beside(Some(2), true), own);
        assert_eq!(beside(None, false), own, "its replicas are elsewhere");
        assert_eq!(beside(None, true), None);
        assert_eq!(beside(Some(1), false), None);
        assert!(led_slots(&[led]).is_err(), "the routes are incomplete");
    }
}
