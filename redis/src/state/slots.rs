//! Sets of slots, and those that this store has led lately.

use std::collections::VecDeque;
use std::time::Duration;

use neokv_encoding::slot::SlotRange;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a lost slot is remembered: the time that a client may take to call all masters.
const MEMORY: Duration = Duration::from_secs(60);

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

    /// Whether it shares a slot with another set.
    pub(crate) fn intersects(&self, other: &SlotSet) -> bool {
        other.0.iter().any(|slots| self.overlaps(*slots))
    }

    /// Its slots that another set lacks.
    pub(crate) fn without(&self, other: &SlotSet) -> SlotSet {
        let mut rest = self.clone();
        other.0.iter().for_each(|slots| rest.remove(*slots));
        rest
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

/// Sets of slots that this store has led.
#[derive(Default)]
pub(crate) struct LedSlots(Mutex<History>);

#[derive(Default)]
struct History {
    /// As of the last look.
    latest: SlotSet,
    /// Earlier sets with the times at which they ended, the oldest first.
    earlier: VecDeque<(Instant, SlotSet)>,
}

impl LedSlots {
    /// As if no slot had been led yet.
    #[cfg(test)]
    pub(crate) fn forget(&self) {
        *self.0.lock() = History::default();
    }

    /// Notes the slots that are led now. Returns them, and those that were lost lately.
    pub(crate) fn and_lost(&self, led: SlotSet) -> SlotSet {
        let now = Instant::now();
        let mut history = self.0.lock();
        if history.latest != led {
            let ended = std::mem::replace(&mut history.latest, led);
            history.earlier.push_back((now, ended));
        }
        history.earlier.retain(|(end, _)| now.duration_since(*end) < MEMORY);
        let all = history.earlier.iter().map(|(_, slots)| slots).chain([&history.latest]);
        all.flat_map(SlotSet::ranges).copied().collect()
    }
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

    #[tokio::test(start_paused = true)]
    async fn a_lost_slot_is_forgotten_after_a_minute() {
        let set = |start, end| SlotSet::from_iter([SlotRange { start, end }]);
        let history = LedSlots::default();
        history.and_lost(set(0, 20));
        tokio::time::advance(MEMORY * 2).await;
        assert_eq!(history.and_lost(set(10, 30)), set(0, 30));
        tokio::time::advance(MEMORY).await;
        assert_eq!(history.and_lost(set(10, 30)), set(10, 30));
    }
}
