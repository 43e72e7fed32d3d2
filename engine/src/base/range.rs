//! Ranges of keys, and the two directions of a walk.
//!
//! A *boundary* is a position between keys, written as the smallest key after it.

use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use neokv_encoding::slot::SlotRange;

/// Maximum bytes of a boundary that is kept in memory.
const MAX_BOUNDARY: usize = 16 << 10;

/// Stands for no end where RocksDB needs one. No stored key begins with it.
const END: [u8; 32] = [0xff; 32];

/// Whether a key is one that must not be stored.
#[inline]
pub(crate) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(&END)
}

/// The boundary directly after a key.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The nearest boundaries before and after a key that are short enough to be kept.
pub(crate) fn around(key: &[u8]) -> (&[u8], Vec<u8>) {
    match key.get(..MAX_BOUNDARY) {
        Some(prefix) => (prefix, KeyRange::prefix(prefix).closed_end().to_vec()),
        None => (key, after(key)),
    }
}

/// Keys from `start` to before `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// First key, included.
    pub start: Vec<u8>,
    /// First key after the range; empty for no end.
    pub end: Vec<u8>,
}

impl KeyRange {
    /// The keys from `start` (included) to `end` (excluded; empty for no end).
    pub fn new(start: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> KeyRange {
        KeyRange { start: start.into(), end: end.into() }
    }

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        KeyRange { start: prefix.to_vec(), end: prefix_end(prefix) }
    }

    /// All keys that begin with one of these slots, as two big-endian bytes.
    pub fn of_slots(slots: SlotRange) -> KeyRange {
        KeyRange::new(slots.start.to_be_bytes(), slots.end.to_be_bytes())
    }

    /// Every key of a family.
    pub fn all() -> KeyRange {
        KeyRange::default()
    }

    /// Whether `key` is in the range.
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_slice() && self.is_before_end(key)
    }

    #[inline]
    pub(crate) fn is_before_end(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < self.end.as_slice()
    }

    /// A bound for calls of RocksDB that know no open end: the range's end, or a key behind every
    /// key that is stored.
    pub(crate) fn closed_end(&self) -> &[u8] {
        if self.end.is_empty() { &END } else { &self.end }
    }

    /// The boundary at which a scan enters it.
    pub(crate) fn entry(&self, direction: Direction) -> &[u8] {
        if direction == Direction::Forward { &self.start } else { self.closed_end() }
    }

    /// Whether a scan that has reached a boundary has keys left.
    pub(crate) fn has_keys_ahead(&self, from: &[u8], direction: Direction) -> bool {
        if direction == Direction::Forward { from < self.closed_end() } else { *from > *self.start }
    }

    /// Shortens it to what a scan meets before a key.
    pub(crate) fn end_before(&mut self, key: &[u8], direction: Direction) {
        match direction {
            Direction::Forward => self.end = key.to_vec(),
            Direction::Reverse => self.start = after(key),
        }
    }

    /// The same, including the key.
    pub(crate) fn end_after(&mut self, key: &[u8], direction: Direction) {
        match direction {
            Direction::Forward => self.end = after(key),
            Direction::Reverse => self.start = key.to_vec(),
        }
    }

    /// The largest part of a closed range whose bounds are short enough to be kept, if any.
    pub(crate) fn with_short_bounds(mut self) -> Option<KeyRange> {
        if self.start.len() > MAX_BOUNDARY {
            self.start = around(&self.start).1;
        }
        if self.end.len() > MAX_BOUNDARY {
            self.end = around(&self.end).0.to_vec();
        }
        (self.start < self.end).then_some(self)
    }

    /// Whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.start >= self.end
    }
}

/// Ranges of several families, for asking of many keys whether one of the ranges has them.
#[derive(Debug)]
pub(crate) struct FamilyRanges {
    /// In order. Those of one family do not overlap.
    ranges: Vec<(Family, KeyRange)>,
}

impl FamilyRanges {
    pub(crate) fn new(ranges: &[(Family, KeyRange)]) -> FamilyRanges {
        let mut ranges = ranges.to_vec();
        ranges.retain(|(_, range)| !range.is_empty());
        ranges.sort_by(|(family, range), (other, after)| {
            (family, &range.start).cmp(&(other, &after.start))
        });
        ranges.dedup_by(|(family, range), (before, last)| {
            let overlap = family == before && last.is_before_end(&range.start);
            let is_longer = range.end.is_empty() || range.end > last.end;
            if overlap && is_longer && !last.end.is_empty() {
                last.end = std::mem::take(&mut range.end);
            }
            overlap
        });
        FamilyRanges { ranges }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether one of them overlaps the keys from `start` to before `end`.
    pub(crate) fn overlap(&self, family: Family, start: &[u8], end: &[u8]) -> bool {
        let begins = |(of, range): &(Family, KeyRange)| (*of, &range.start[..]) < (family, end);
        let last = self.ranges.split_at(self.ranges.partition_point(begins)).0.last();
        last.is_some_and(|(of, range)| *of == family && range.is_before_end(start))
    }

    pub(crate) fn contain(&self, family: Family, key: &[u8]) -> bool {
        let begins =
            |(of, range): &(Family, KeyRange)| (*of, range.start.as_slice()) <= (family, key);
        let behind = self.ranges.partition_point(begins);
        let last = behind.checked_sub(1).and_then(|at| self.ranges.get(at));
        last.is_some_and(|(of, range)| *of == family && range.is_before_end(key))
    }
}

/// Which way a cursor walks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the smallest key up.
    Forward,
    /// From the largest key down.
    Reverse,
}

impl Direction {
    pub(crate) fn opposite(self) -> Direction {
        if self == Direction::Forward { Direction::Reverse } else { Direction::Forward }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_include_the_start_and_exclude_the_end() {
        let range = KeyRange::prefix(b"ab");
        assert_eq!(range, KeyRange::new(*b"ab", *b"ac"));
        for (key, inside) in
            [(&b"aa\xff"[..], false), (b"ab", true), (b"ab\xff\xff", true), (b"ac", false)]
        {
            assert_eq!(range.contains(key), inside, "{key:?}");
        }
        assert!(KeyRange::all().contains(b""));
        assert!(KeyRange::prefix(b"\xff\xff").end.is_empty());
        assert!(KeyRange::new(*b"b", *b"b").is_empty());
        assert!(!KeyRange::all().is_empty());
    }

    #[test]
    fn ranges_of_families_have_what_any_of_them_has() {
        let (one, other) = (Family::Metadata, Family::Subkey);
        let ranges = [
            (one, KeyRange::new("d", "f")),
            (other, KeyRange::new("x", "")),
            (one, KeyRange::new("a", "c")),
            (one, KeyRange::new("b", "b")),
            (one, KeyRange::new("a", "b")),
            (one, KeyRange::new("e", "h")),
            (other, KeyRange::new("b", "c")),
            (other, KeyRange::new("y", "z")),
        ];
        let joined = FamilyRanges::new(&ranges);
        for family in [Family::Default, one, other, Family::Expire] {
            for key in ["", "a", "ab", "b", "bz", "c", "d", "e", "f", "g", "h", "x", "yy", "zz"] {
                let has = |(of, range): &(Family, KeyRange)| {
                    *of == family && range.contains(key.as_bytes())
                };
                let expected = ranges.iter().any(has);
                assert_eq!(joined.contain(family, key.as_bytes()), expected, "{family:?} {key}");
            }
        }
        assert!(FamilyRanges::new(&ranges[3..4]).is_empty());
    }
}
