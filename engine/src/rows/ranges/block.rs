//! All rows of a key range, sorted and packed.
//!
//! ```text
//! bytes   start │ end │ key │ value │ key │ value │ …      keys without their common prefix
//! rows                  ▲     ▲       ▲     ▲
//! ```
//!
//! # Invariants
//!
//! * The offsets never decrease: prefix, start, end, each row's key and value, the end of `bytes`.
//! * The first row begins where the end stops, so every byte has an owner.
//! * The keys ascend, and lie from the start to before the end.
//!
//! Every read checks the offsets that it uses. Builds with debug assertions check all of them after
//! each change.

use std::ops::{AddAssign, Range, SubAssign};

use crate::base::range::Direction::{self, Forward};

/// Maximum rows and bytes of a block. A batch copies each block that it writes to.
const MAX_ROWS: usize = 64;
const MAX_BYTES: usize = 8 << 10;

/// Bytes that a block takes besides its vectors' contents, about: itself, three allocations, and
/// its set in a hash table with spare buckets.
const OVERHEAD: usize = size_of::<Block>() + 48 + 128;

/// What some blocks hold.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    /// Of memory, about.
    pub(super) bytes: usize,
    pub(super) rows: usize,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        *self = Size { bytes: self.bytes + other.bytes, rows: self.rows + other.rows };
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Size) {
        *self = Size { bytes: self.bytes - other.bytes, rows: self.rows - other.rows };
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    /// Where the key and the value of each row start.
    rows: Vec<[u32; 2]>,
    /// Where the prefix, the start and the end stop. The prefix is a part of the start.
    prefix: u32,
    start: u32,
    end: u32,
    /// The tombstones in its range, about: what it would cost to find it again.
    pub(crate) tombstones: u32,
}

fn narrow(offset: usize) -> u32 {
    u32::try_from(offset).expect("a block holds only short rows")
}

impl Block {
    /// A block of sorted rows, whose keys lack the first `prefix` bytes of `start`.
    pub(crate) fn new<'r>(
        range: Range<&[u8]>,
        prefix: usize,
        rows: impl Iterator<Item = (&'r [u8], &'r [u8])> + Clone,
    ) -> Block {
        assert!(prefix <= range.start.len(), "the prefix of a block is a part of its start");
        let size: usize = rows.clone().map(|(key, value)| key.len() + value.len()).sum();
        let mut bytes = Vec::with_capacity(range.start.len() + range.end.len() + size);
        // Returns where the part stops.
        let mut append = |part: &[u8]| {
            bytes.extend_from_slice(part);
            narrow(bytes.len())
        };
        let start = append(range.start);
        let end = append(range.end);
        let mut key_at = end;
        let rows = rows.map(|(key, value)| {
            let offsets = [key_at, append(key)];
            key_at = append(value);
            offsets
        });
        let rows = rows.collect();
        let block = Block { bytes, rows, prefix: narrow(prefix), start, end, tombstones: 0 };
        debug_assert!(block.is_valid(), "{block:?}");
        block
    }

    /// Whether the invariants hold.
    fn is_valid(&self) -> bool {
        let bounds = [self.prefix, self.start, self.end].into_iter();
        let offsets = bounds.chain(self.rows.iter().flatten().copied());
        if !offsets.chain([narrow(self.bytes.len())]).is_sorted() || self.offset(0) != self.end {
            return false;
        }
        let suffixes = || (0..self.len()).map(|index| self.row(index).0);
        let is_inside = |suffix| self.is_ahead(&[self.prefix(), suffix].concat(), Forward);
        let mut edges = suffixes().next().into_iter().chain(suffixes().next_back());
        suffixes().is_sorted_by(|one, next| one < next) && edges.all(is_inside)
    }

    /// Whether one block may hold this much.
    pub(crate) fn holds(rows: usize, bytes: usize) -> bool {
        rows <= 1 || rows <= MAX_ROWS && bytes <= MAX_BYTES
    }

    #[inline]
    fn part(&self, from: u32, to: u32) -> &[u8] {
        self.bytes.get(from as usize..to as usize).expect("the offsets of a block are in order")
    }

    /// What all of its keys start with.
    #[inline]
    pub(crate) fn prefix(&self) -> &[u8] {
        self.part(0, self.prefix)
    }

    #[inline]
    pub(crate) fn start(&self) -> &[u8] {
        self.part(0, self.start)
    }

    #[inline]
    pub(crate) fn end(&self) -> &[u8] {
        self.part(self.start, self.end)
    }

    /// The boundary at which a scan leaves it.
    pub(crate) fn exit(&self, direction: Direction) -> &[u8] {
        if direction == Forward { self.end() } else { self.start() }
    }

    /// Whether it is directly ahead of a boundary. Forward, that is whether it contains that key.
    #[inline]
    pub(crate) fn is_ahead(&self, from: &[u8], direction: Direction) -> bool {
        match direction {
            Forward => self.start() <= from && from < self.end(),
            Direction::Reverse => self.start() < from && from <= self.end(),
        }
    }

    /// Number of rows.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Bytes of its rows.
    pub(super) fn row_bytes(&self) -> usize {
        self.bytes.len() - self.end as usize
    }

    /// Bytes of memory that it takes, about.
    pub(crate) fn weight(&self) -> usize {
        OVERHEAD + self.bytes.capacity() + self.rows.capacity() * size_of::<[u32; 2]>()
    }

    pub(super) fn size(&self) -> Size {
        Size { bytes: self.weight(), rows: self.len() }
    }

    /// Where a row starts, or would.
    #[inline]
    fn offset(&self, index: usize) -> u32 {
        self.rows.get(index).map_or_else(|| narrow(self.bytes.len()), |[key, _]| *key)
    }

    /// A row's key without the prefix, and its value.
    #[inline]
    pub(crate) fn row(&self, index: usize) -> (&[u8], &[u8]) {
        let [key, value] = *self.rows.get(index).expect("only a row of the block is asked for");
        (self.part(key, value), self.part(value, self.offset(index + 1)))
    }

    /// A key of its range, without the prefix.
    #[inline]
    fn suffix<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        debug_assert!(key.starts_with(self.prefix()), "{key:?} is not in {self:?}");
        key.get(self.prefix as usize..).expect("a key in the range has the prefix")
    }

    /// The index of a key in its range, or the index that the key would get.
    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let suffix = self.suffix(key);
        self.rows.binary_search_by(|[key, value]| self.part(*key, *value).cmp(suffix))
    }

    /// The indexes of the rows in a range that overlaps its own.
    pub(crate) fn between(&self, start: &[u8], end: &[u8]) -> Range<usize> {
        let index = |boundary| self.find(boundary).unwrap_or_else(|index| index);
        let first = if start <= self.start() { 0 } else { index(start) };
        first..if end >= self.end() { self.len() } else { index(end) }
    }

    /// Sets or removes the row that [`Block::find`] has looked for.
    pub(super) fn set(&mut self, found: Result<usize, usize>, key: &[u8], value: Option<&[u8]>) {
        let index = found.unwrap_or_else(|index| index);
        // The rows from this one on stay as they are.
        let next = if found.is_ok() { index + 1 } else { index };
        // A removal writes nothing in place of the old row.
        let suffix = if value.is_some() { self.suffix(key) } else { &[] };
        let bytes = value.unwrap_or_default();
        let key_at = self.offset(index);
        let value_at = key_at + narrow(suffix.len());
        let new_end = value_at + narrow(bytes.len());
        let old_end = self.offset(next);
        if new_end != old_end {
            // The row has another length, so the later ones move.
            self.move_tail(old_end as usize, new_end as usize);
            let later = self.rows.iter_mut().skip(next).flatten();
            later.for_each(|offset| *offset = *offset - old_end + new_end);
        }
        self.overwrite(key_at, suffix);
        self.overwrite(value_at, bytes);
        match (found, value) {
            (Err(_), Some(_)) => self.rows.insert(index, [key_at, value_at]),
            (Ok(_), None) => {
                self.rows.remove(index);
                self.tombstones = self.tombstones.saturating_add(1);
            }
            // A row that keeps its key keeps its offsets, and one that was absent has none.
            (Ok(_), Some(_)) | (Err(_), None) => {}
        }
        debug_assert!(self.is_valid(), "{self:?}");
    }

    fn overwrite(&mut self, at: u32, part: &[u8]) {
        let place = self.bytes.get_mut(at as usize..at as usize + part.len());
        place.expect("room was made for the row").copy_from_slice(part);
    }

    /// Moves the bytes from one offset on to another.
    fn move_tail(&mut self, from: usize, to: usize) {
        let old = self.bytes.len();
        let new = old - from + to;
        if new > self.bytes.capacity() {
            // Doubling would waste a third of the cache.
            self.bytes.reserve_exact(new - old + new / 4 + 32);
        }
        self.bytes.resize(old.max(new), 0);
        self.bytes.copy_within(from..old, to);
        self.bytes.truncate(new);
    }

    /// Its part within a range; `None` if they do not overlap.
    pub(super) fn slice(&self, start: &[u8], end: &[u8]) -> Option<Block> {
        let start = start.max(self.start());
        let end = end.min(self.end());
        (start < end).then(|| {
            let rows = self.between(start, end).map(|index| self.row(index));
            let part = Block::new(start..end, self.prefix as usize, rows);
            Block { tombstones: self.tombstones, ..part }
        })
    }

    /// One block for this and the next; `None` unless they are adjacent and small enough.
    pub(super) fn join(&self, next: &Block) -> Option<Block> {
        let fits = Block::holds(self.len() + next.len(), self.row_bytes() + next.row_bytes());
        (fits && self.end() == next.start()).then(|| {
            let low = (0..self.len()).map(|index| self.row(index));
            let rows = low.chain((0..next.len()).map(|index| next.row(index)));
            let both = Block::new(self.start()..next.end(), self.prefix as usize, rows);
            Block { tombstones: self.tombstones.saturating_add(next.tombstones), ..both }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block() -> Block {
        let rows: [(&[u8], &[u8]); 2] = [(b"a", b"1"), (b"b", b"22")];
        Block::new(&b"p"[..]..&b"q"[..], 1, rows.into_iter())
    }

    #[test]
    #[should_panic = "the offsets of a block are in order"]
    fn a_bad_offset_does_not_read_as_an_empty_row() {
        let mut block = block();
        block.rows[1][1] = 99;
        assert!(!block.is_valid());
        block.row(1);
    }

    #[test]
    #[should_panic = "only a row of the block"]
    fn neither_does_a_row_that_it_lacks() {
        block().row(2);
    }
}
