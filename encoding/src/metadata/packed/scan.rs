//! Scanning a packed collection as if it were in rows.

use std::cmp::Ordering;
use std::ops::Range;

use super::{LENGTH_BYTES, Packed, Slot};
use crate::double;
use crate::metadata::KeyType;

/// The first key (included) and the last (excluded) of a scan; `None` is the end of the collection.
type Bounds<'b> = (Option<&'b [u8]>, Option<&'b [u8]>);

/// One row. Its key is its number, if the scan has numbers, and then its name.
struct Entry {
    number: u64,
    name: Range<u16>,
    value: Range<u16>,
}

/// The rows that a packed collection would have in one family, without their prefix.
pub struct PackedScan {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    has_numbers: bool,
    is_reverse: bool,
    /// The indexes of the entries to come.
    left: Range<usize>,
    /// The latest key, if it has a number.
    key: Vec<u8>,
}

impl<V: AsRef<[u8]>> Packed<V> {
    /// Scans what family `subkey` would have.
    pub fn scan_subkeys(&self, bounds: Bounds<'_>, is_reverse: bool) -> PackedScan {
        let (mut entries, head) = (self.entries(), self.header.positions().start);
        for (slot, index) in self.slots().zip(0..).filter(|(slot, _)| !slot.is_hole) {
            let value = offsets(slot.end - slot.value.len()..slot.end);
            entries.push(Entry { number: head + index, name: name_of(&slot), value });
        }
        self.scan(entries, self.header.kind == KeyType::List, bounds, is_reverse)
    }

    /// Scans what family `zset_score` would have.
    pub fn scan_scores(&self, bounds: Bounds<'_>, is_reverse: bool) -> PackedScan {
        let mut entries = self.entries();
        for slot in self.slots().filter(|_| self.header.kind == KeyType::Zset) {
            let Ok(score) = double::decode_value(slot.value) else {
                unreachable!("scores are checked when they are decoded or stored")
            };
            entries.push(Entry {
                number: double::encode(score),
                name: name_of(&slot),
                value: 0..0,
            });
        }
        // Members are stored in byte order, so their offsets break ties.
        entries.sort_unstable_by_key(|it| u128::from(it.number) << 16 | u128::from(it.name.start));
        self.scan(entries, true, bounds, is_reverse)
    }

    fn entries(&self) -> Vec<Entry> {
        // The decoder has found this many.
        Vec::with_capacity(usize::try_from(self.header.size).unwrap_or(0))
    }

    fn scan(
        &self,
        entries: Vec<Entry>,
        has_numbers: bool,
        (start, end): Bounds<'_>,
        is_reverse: bool,
    ) -> PackedScan {
        let (bytes, key) = (self.bytes.as_ref().to_vec(), Vec::new());
        let mut scan = PackedScan { bytes, entries, has_numbers, is_reverse, left: 0..0, key };
        if let Some(end) = end {
            scan.entries.truncate(scan.count(end, Ordering::is_lt));
        }
        if let Some(start) = start {
            scan.entries.drain(..scan.count(start, Ordering::is_lt));
        }
        scan.left = 0..scan.entries.len();
        scan
    }
}

fn name_of(slot: &Slot<'_>) -> Range<u16> {
    offsets(slot.start + LENGTH_BYTES..slot.start + LENGTH_BYTES + slot.name.len())
}

#[inline]
fn offsets(range: Range<usize>) -> Range<u16> {
    let ends = u16::try_from(range.start).ok().zip(u16::try_from(range.end).ok());
    let Some((start, end)) = ends else { unreachable!("the decoder bounds a record") };
    start..end
}

#[inline]
fn slice<'b>(bytes: &'b [u8], range: &Range<u16>) -> &'b [u8] {
    let part = bytes.get(range.start.into()..range.end.into());
    part.unwrap_or_else(|| unreachable!("an entry is made from these bytes"))
}

impl PackedScan {
    /// The next key and value.
    #[inline]
    pub fn next_row(&mut self) -> Option<(&[u8], &[u8])> {
        let index = if self.is_reverse { self.left.next_back() } else { self.left.next() };
        let Entry { number, name, value } = self.entries.get(index?)?;
        let (name, value) = (slice(&self.bytes, name), slice(&self.bytes, value));
        if !self.has_numbers {
            return Some((name, value));
        }
        self.key.clear();
        self.key.extend_from_slice(&number.to_be_bytes());
        self.key.extend_from_slice(name);
        Some((&self.key, value))
    }

    /// Moves to `key`, or to the nearest row after it in the direction of the scan.
    pub fn seek(&mut self, key: &[u8]) {
        self.left = match self.is_reverse {
            true => 0..self.count(key, Ordering::is_le),
            false => self.count(key, Ordering::is_lt)..self.entries.len(),
        };
    }

    /// The number of entries whose keys are below `key`, or not above it.
    fn count(&self, key: &[u8], is_counted: fn(Ordering) -> bool) -> usize {
        let width = if self.has_numbers { size_of::<u64>() } else { 0 };
        let (number, name) = key.split_at(width.min(key.len()));
        self.entries.partition_point(|entry| {
            let by_number = entry.number.to_be_bytes().split_at(width).0.cmp(number);
            is_counted(by_number.then_with(|| slice(&self.bytes, &entry.name).cmp(name)))
        })
    }
}
