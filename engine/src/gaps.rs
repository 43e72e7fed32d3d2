//! Gaps: key ranges that are known to hold no row, so that a scan jumps over their tombstones.
//!
//! ```text
//! keys      a  b  c  d  e  f  g        b to f are deleted
//! gaps        [──────────────)         found by a scan that had to skip them
//! put d       [─────) [──────)         a put splits its gap
//! ```
//!
//! A gap is only a hint: forgetting one costs time and never changes a result. This module has the
//! set of gaps. [`crate::rows`] keeps those of the store, and each [`crate::Overlay`] its own.
//!
//! A *boundary* is a position between keys, written as the smallest key after it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use neokv_encoding::key::prefix_end;
use rocksdb::{PerfContext, PerfMetric};

use crate::range::{Direction, KeyRange};

/// Minimum tombstones for a gap of their own. Skipping fewer costs no more than a seek.
pub(crate) const MIN_TOMBSTONES: u64 = 16;

/// Maximum bytes of a gap's bound. A gap next to a longer key ends a little before it.
const MAX_BOUND: usize = 16 << 10;

/// Bytes that a gap takes besides its bounds, about.
const OVERHEAD: usize = 128;

/// A range without rows. Its start is its key in the [`GapSet`].
#[derive(Clone, Debug)]
struct Gap {
    end: Vec<u8>,
    /// The first write after which the range was empty.
    since: u64,
    /// How many more puts may split it. It starts as the number of tombstones, so filling a range
    /// again costs no more splits than emptying it took deletes.
    credit: u64,
    /// Whether a scan has used it since the eviction last looked.
    is_used: bool,
}

/// The gaps of one column family. They do not overlap.
#[derive(Debug, Default)]
pub(crate) struct GapSet {
    gaps: BTreeMap<Vec<u8>, Gap>,
    bytes: usize,
    /// Where the eviction looks next.
    hand: Vec<u8>,
}

impl GapSet {
    /// Bytes of memory that it takes, about.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a range with this many tombstones that has been empty since a write. It replaces what
    /// it overlaps, and joins its neighbours if `may_join` accepts both of their writes.
    pub(crate) fn insert(
        &mut self,
        range: &KeyRange,
        (since, tombstones): (u64, u64),
        mut may_join: impl FnMut(u64, u64) -> bool,
    ) {
        let start = match range.start.get(..MAX_BOUND) {
            Some(prefix) => after_prefix(prefix),
            None => range.start.clone(),
        };
        let end = range.closed_end();
        let end = end.get(..MAX_BOUND).unwrap_or(end);
        if *start >= *end {
            return;
        }
        let credit = joint_credit(self.remove(&start, end), tombstones);
        self.put(start.clone(), Gap { end: end.to_vec(), since, credit, is_used: true });
        self.join(end, &mut may_join);
        self.join(&start, &mut may_join);
    }

    /// Takes a key out of its gap, because a row is there now.
    pub(crate) fn split(&mut self, key: &[u8]) {
        let Some((start, gap)) = self.ahead(key, Direction::Forward) else { return };
        let (start, end) = match (gap.credit.checked_sub(1), key.get(..MAX_BOUND)) {
            (None, _) => (start.clone(), gap.end.clone()),
            (_, Some(prefix)) => (prefix.to_vec(), after_prefix(prefix)),
            (_, None) => (key.to_vec(), after(key)),
        };
        gap.credit = gap.credit.saturating_sub(1);
        self.remove(&start, &end);
    }

    /// Takes a range out of all gaps. Returns the greatest credit among those.
    pub(crate) fn remove(&mut self, start: &[u8], end: &[u8]) -> u64 {
        let mut credit = 0;
        while start < end
            && let Some(first) = self.last_overlapping(start, end)
            && let Some((first, gap)) = self.take(&first)
        {
            credit = credit.max(gap.credit);
            self.put(first, Gap { end: start.to_vec(), ..gap });
            self.put(end.to_vec(), gap);
        }
        credit
    }

    /// The boundary that a scan of the state after write `at` can jump to, if a gap is directly
    /// ahead of it. Joins the gaps on the way as [`GapSet::insert`] does.
    pub(crate) fn jump(
        &mut self,
        (from, direction): (&[u8], Direction),
        at: u64,
        mut may_join: impl FnMut(u64, u64) -> bool,
    ) -> Option<Vec<u8>> {
        let mut reached: Option<Vec<u8>> = None;
        while let Some((start, gap)) = self.ahead(reached.as_deref().unwrap_or(from), direction)
            && gap.since <= at
        {
            gap.is_used = true;
            let far = if direction == Direction::Forward { &gap.end } else { start };
            if let Some(joint) = reached.replace(far.clone()) {
                self.join(&joint, &mut may_join);
            }
        }
        reached
    }

    /// The boundary at which a scan enters the next gap that it is not in yet.
    pub(crate) fn next_edge(&self, from: &[u8], direction: Direction) -> Option<&[u8]> {
        match direction {
            Direction::Forward => {
                let mut later = self.gaps.range::<[u8], _>((Excluded(from), Unbounded));
                later.next().map(|(start, _)| &start[..])
            }
            Direction::Reverse => {
                self.before(from).map(|(_, gap)| &gap.end[..]).find(|end| *end < from)
            }
        }
    }

    /// Gives the gaps in a range that have been empty since write `old` the write `new`.
    pub(crate) fn restamp(&mut self, range: &KeyRange, old: u64, new: u64) {
        let before = self.gaps.range_mut::<[u8], _>((Unbounded, Excluded(range.closed_end())));
        let inside = before.rev().map(|(_, gap)| gap).take_while(|gap| gap.end > range.start);
        inside.filter(|gap| gap.since == old).for_each(|gap| gap.since = new);
    }

    /// Evicts one gap that no scan has used lately (the clock algorithm), if there is any gap.
    pub(crate) fn evict(&mut self) {
        while !self.gaps.is_empty() {
            let mut rest = self.gaps.range_mut::<[u8], _>((Included(&self.hand[..]), Unbounded));
            let Some((start, gap)) = rest.next() else {
                self.hand.clear();
                continue;
            };
            self.hand.clone_from(&gap.end);
            if !std::mem::take(&mut gap.is_used) {
                let start = start.clone();
                self.take(&start);
                return;
            }
        }
    }

    /// The gap that is directly ahead of a boundary, and its start.
    fn ahead(&mut self, from: &[u8], direction: Direction) -> Option<(&Vec<u8>, &mut Gap)> {
        let is_forward = direction == Direction::Forward;
        let last = if is_forward { Included(from) } else { Excluded(from) };
        let nearest = self.gaps.range_mut::<[u8], _>((Unbounded, last)).next_back();
        nearest.filter(|(_, gap)| if is_forward { *gap.end > *from } else { *gap.end >= *from })
    }

    /// The start of the last gap that overlaps a range.
    fn last_overlapping(&self, start: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        self.before(end).next().filter(|(_, gap)| *gap.end > *start).map(|(first, _)| first.clone())
    }

    /// The gaps that start before a boundary, the nearest first.
    fn before(&self, boundary: &[u8]) -> impl Iterator<Item = (&Vec<u8>, &Gap)> + use<'_> {
        self.gaps.range::<[u8], _>((Unbounded, Excluded(boundary))).rev()
    }

    /// Makes one gap of the two that meet at a boundary.
    fn join(&mut self, joint: &[u8], may_join: &mut impl FnMut(u64, u64) -> bool) {
        let Some((start, low)) = self.before(joint).next().filter(|(_, low)| low.end == joint)
        else {
            return;
        };
        if !self.gaps.get(joint).is_some_and(|high| may_join(low.since, high.since)) {
            return;
        }
        let start = start.clone();
        if let (Some((start, low)), Some((_, high))) = (self.take(&start), self.take(joint)) {
            let (since, credit) =
                (low.since.max(high.since), joint_credit(low.credit, high.credit));
            self.put(start, Gap { end: high.end, since, credit, is_used: true });
        }
    }

    /// Adds a gap that overlaps none, unless it is empty.
    fn put(&mut self, start: Vec<u8>, gap: Gap) {
        if start < gap.end {
            self.bytes += OVERHEAD + start.len() + gap.end.len();
            self.gaps.insert(start, gap);
        }
    }

    fn take(&mut self, start: &[u8]) -> Option<(Vec<u8>, Gap)> {
        let (start, gap) = self.gaps.remove_entry(start)?;
        self.bytes -= OVERHEAD + start.len() + gap.end.len();
        Some((start, gap))
    }
}

/// The credit of a gap that is made of two. Not their sum: both parts of a split keep its credit,
/// which would double each time they are joined again.
fn joint_credit(one: u64, other: u64) -> u64 {
    one.max(other).saturating_add(one.min(other).min(4 * MIN_TOMBSTONES))
}

/// The boundary directly after a key.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The boundary after all keys with a prefix.
fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    KeyRange::new([], prefix_end(prefix)).closed_end().to_vec()
}

thread_local! {
    /// RocksDB's counters for this thread.
    static PERF: PerfContext = PerfContext::default();
    /// Deleted rows of the row table and of overlays that this thread has skipped.
    static SKIPPED: Cell<u64> = const { Cell::new(0) };
}

/// Counts a deleted row that a scan has skipped outside RocksDB.
pub(crate) fn count_tombstone() {
    SKIPPED.set(SKIPPED.get().wrapping_add(1));
}

/// How many tombstones the scans of this thread have skipped one by one, in RocksDB, in the row
/// cache and in overlays. Only the difference between two calls has a meaning.
#[doc(hidden)]
pub fn tombstones_skipped() -> u64 {
    let in_rocksdb = PERF.try_with(|perf| perf.metric(PerfMetric::InternalDeleteSkippedCount));
    SKIPPED.get().wrapping_add(in_rocksdb.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ranges: &[(&str, &str, u64)]) -> GapSet {
        let mut set = GapSet::default();
        for &(start, end, since) in ranges {
            set.insert(&KeyRange::new(start, end), (since, 2), |one, other| one == other);
        }
        set
    }

    fn jump(set: &mut GapSet, from: &str, direction: Direction, at: u64) -> Option<String> {
        let to = set.jump((from.as_bytes(), direction), at, |_, _| false);
        to.map(|to| String::from_utf8(to).unwrap())
    }

    #[test]
    fn a_scan_jumps_over_adjacent_gaps_that_are_old_enough() {
        let mut set = set(&[("b", "d", 1), ("f", "h", 5), ("d", "f", 1)]);
        assert_eq!(set.gaps.len(), 2);
        for (from, direction, at, to) in [
            ("a", Direction::Forward, 5, None),
            ("b", Direction::Forward, 5, Some("h")),
            ("c", Direction::Forward, 4, Some("f")),
            ("h", Direction::Forward, 5, None),
            ("h", Direction::Reverse, 5, Some("b")),
            ("h", Direction::Reverse, 4, None),
            ("b", Direction::Reverse, 5, None),
        ] {
            assert_eq!(jump(&mut set, from, direction, at).as_deref(), to, "{from} as of {at}");
        }
    }

    #[test]
    fn puts_split_a_gap_until_its_credit_is_used_up() {
        let mut set = set(&[("a", "z", 1)]);
        set.split(b"c");
        set.split(b"e");
        assert_eq!(jump(&mut set, "a", Direction::Forward, 1).as_deref(), Some("c"));
        assert_eq!(jump(&mut set, "z", Direction::Reverse, 1).as_deref(), Some("e\0"));
        set.split(b"g");
        assert_eq!(jump(&mut set, "z", Direction::Reverse, 1), None);
        set.remove(b"", b"zz");
        assert_eq!((set.gaps.len(), set.bytes()), (0, 0));
    }

    #[test]
    fn a_long_key_is_not_copied_into_a_gap() {
        let long = |byte: &str| byte.repeat(4 * MAX_BOUND);
        let mut set = set(&[(&long("b"), &long("y"), 1)]);
        set.split(long("m").as_bytes());
        assert!(set.gaps.len() == 2 && set.bytes() <= 2 * OVERHEAD + 4 * MAX_BOUND);
        for key in ["b", "m", "y"].map(long) {
            assert_eq!(jump(&mut set, &key, Direction::Forward, 1), None);
        }
    }

    #[test]
    fn the_eviction_spares_a_gap_that_is_in_use() {
        let mut set = set(&[("a", "b", 1), ("c", "d", 1), ("e", "f", 1), ("g", "h", 1)]);
        for _ in 0..3 {
            set.evict();
            assert!(jump(&mut set, "e", Direction::Forward, 1).is_some());
        }
        assert_eq!(set.gaps.len(), 1);
    }
}
