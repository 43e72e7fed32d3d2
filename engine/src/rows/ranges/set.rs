//! The complete ranges of one collection, or of a column family that has no collections.
//!
//! # Credit
//!
//! A range that is filled and never read must not cost a copy of every row. So making two ranges of
//! one costs a unit of credit, and without credit the range is dropped instead. A set earns a unit
//! for each tombstone that it covers, and a collection has a few more after each scan.

use std::sync::Arc;

use smallvec::SmallVec;

use super::block::{Block, Size};
use super::retired::{PENDING, Retired, SetId, Stamp};
use crate::base::range::{Direction, around};
use crate::rows::RowTable;

/// The credit of a collection that is new or has been scanned.
const CREDIT: u32 = 8;

/// Maximum ranges of a set, because adding one moves those behind it.
const MAX_RANGES: usize = 1 << 15;

/// A block that shows every state from a write on.
#[derive(Debug)]
struct Current {
    block: Arc<Block>,
    since: Stamp,
    /// Whether it was read since the eviction last looked.
    is_used: bool,
}

/// See the module.
#[derive(Debug)]
pub(super) struct RangeSet {
    pub(super) id: SetId,
    /// In order. They do not overlap.
    ranges: SmallVec<[Current; 1]>,
    credit: u32,
    pub(super) size: Size,
}

impl RangeSet {
    pub(super) fn new(id: SetId) -> RangeSet {
        RangeSet { id, ranges: SmallVec::new(), credit: CREDIT, size: Size::default() }
    }

    /// Number of ranges.
    pub(super) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// What all of its keys start with.
    #[inline]
    pub(super) fn prefix(&self) -> &[u8] {
        self.ranges.first().map_or(&[], |range| range.block.prefix())
    }

    /// The index of the range directly ahead of a boundary, or the index that one would get.
    #[inline]
    fn find(&self, from: &[u8], direction: Direction) -> Result<usize, usize> {
        let is_before = |bound: &[u8]| match direction {
            Direction::Forward => bound <= from,
            Direction::Reverse => bound < from,
        };
        let index = self.ranges.partition_point(|range| is_before(range.block.end()));
        let is_inside = self.ranges.get(index).is_some_and(|range| is_before(range.block.start()));
        if is_inside { Ok(index) } else { Err(index) }
    }

    /// The block directly ahead of a boundary, if it shows the state after write `at`.
    #[inline]
    pub(super) fn ahead(
        &mut self,
        from: &[u8],
        direction: Direction,
        at: u64,
    ) -> Option<&Arc<Block>> {
        let index = self.find(from, direction).ok()?;
        let range = self.ranges.get_mut(index)?;
        let since = range.since.number();
        if since != PENDING {
            range.since = Stamp::At(since);
        }
        range.is_used = true;
        (since <= at).then_some(&range.block)
    }

    /// Notes a scan of a collection.
    pub(super) fn reward(&mut self) {
        self.credit = self.credit.max(CREDIT);
    }

    /// The next boundary at which a scan leaves or enters a range.
    pub(super) fn next_edge(&self, from: &[u8], direction: Direction) -> Option<&[u8]> {
        Some(match (self.find(from, direction), direction) {
            (Ok(index), _) => self.ranges.get(index)?.block.exit(direction),
            (Err(index), Direction::Forward) => self.ranges.get(index)?.block.start(),
            (Err(index), Direction::Reverse) => self.ranges.get(index.checked_sub(1)?)?.block.end(),
        })
    }

    /// Adds a range, unless it overlaps one or there are too many.
    pub(super) fn add(&mut self, block: Arc<Block>, since: Stamp) -> bool {
        let Err(index) = self.find(block.start(), Direction::Forward) else { return false };
        let overlaps = self.ranges.get(index).is_some_and(|next| next.block.start() < block.end());
        if overlaps || self.len() >= MAX_RANGES {
            return false;
        }
        self.credit = self.credit.saturating_add(block.tombstones);
        self.insert(index, Current { block, since, is_used: false });
        true
    }

    /// Makes a batch's write in the range that has its key, and returns whether one has.
    pub(super) fn write(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        batch: &Stamp,
        retired: &mut Retired,
    ) -> bool {
        let Ok(index) = self.find(key, Direction::Forward) else { return false };
        let Some(range) = self.ranges.get_mut(index) else { return false };
        let found = range.block.find(key);
        if found.ok().map(|row| range.block.row(row).1) == value {
            return true;
        }
        let (since, is_own) = (range.since.number(), range.since.is(batch));
        let fits = RowTable::fits(key.len() + value.map_or(0, <[u8]>::len));
        if !fits || since == PENDING && !is_own {
            self.cut(key);
            return false;
        }
        if !is_own {
            retired.push(self.id, Arc::clone(&range.block), since, batch.clone());
            range.since = batch.clone();
        }
        self.size -= range.block.size();
        let block = Arc::make_mut(&mut range.block);
        block.set(found, key, value);
        self.size += block.size();
        self.credit = self.credit.saturating_add(value.is_none().into());
        if block.len() == 0 {
            self.join(index + 1, retired);
            self.join(index, retired);
        } else if !Block::holds(block.len(), block.row_bytes()) {
            let middle = [block.prefix(), block.row(block.len() / 2).0].concat();
            self.split(index, &middle, &middle);
        }
        true
    }

    /// Takes a key out of its range, so that reads look elsewhere for it.
    pub(super) fn cut(&mut self, key: &[u8]) {
        if let Ok(index) = self.find(key, Direction::Forward) {
            let (before, after) = around(key);
            self.split(index, before, &after);
        }
    }

    /// Replaces a range by its parts before `low` and from `high` on, if there is credit.
    fn split(&mut self, index: usize, low: &[u8], high: &[u8]) {
        let Current { block, since, is_used } = self.remove(index);
        if self.credit == 0 || self.len() >= MAX_RANGES {
            return;
        }
        self.credit -= 1;
        let parts = [block.slice(high, block.end()), block.slice(block.start(), low)];
        for block in parts.into_iter().flatten().map(Arc::new) {
            self.insert(index, Current { block, since: since.clone(), is_used });
        }
    }

    /// Makes one range of the two that meet at a boundary, if possible.
    pub(super) fn join_at(&mut self, boundary: &[u8], retired: &mut Retired) {
        if let Ok(index) = self.find(boundary, Direction::Forward) {
            self.join(index, retired);
        }
    }

    /// Joins a range with the one before it, if possible. The result is as young as the younger.
    fn join(&mut self, index: usize, retired: &mut Retired) {
        let Some([low, high]) = self.ranges.get(index.saturating_sub(1)..=index) else { return };
        // A batch may end between these loads. A pending write is after every number that was read
        // before it, but not after one that is read later.
        let [first, second, again] = [low, high, low].map(|range| range.since.number());
        if first != again || first.min(second) == PENDING && !low.since.is(&high.since) {
            return;
        }
        let Some(block) = low.block.join(&high.block).map(Arc::new) else { return };
        let (older, younger) = if first < second { (low, high) } else { (high, low) };
        let (since, is_used) = (younger.since.clone(), low.is_used || high.is_used);
        if first != second {
            retired.push(self.id, Arc::clone(&older.block), first.min(second), since.clone());
        }
        self.remove(index);
        self.remove(index - 1);
        self.insert(index - 1, Current { block, since, is_used });
    }

    /// Drops the ranges whose blocks `goes` accepts.
    pub(super) fn drop_if(&mut self, goes: impl Fn(&Block) -> bool) {
        self.ranges.retain(|range| !goes(&range.block));
        self.size = Size::default();
        self.ranges.iter().for_each(|range| self.size += range.block.size());
    }

    /// Evicts a range unless it was read since the last call. Returns the number of its rows.
    pub(super) fn evict(&mut self, index: usize) -> Option<usize> {
        let is_used = std::mem::take(&mut self.ranges.get_mut(index)?.is_used);
        (!is_used).then(|| self.remove(index).block.len())
    }

    fn insert(&mut self, index: usize, range: Current) {
        self.size += range.block.size();
        self.ranges.insert(index, range);
    }

    fn remove(&mut self, index: usize) -> Current {
        let range = self.ranges.remove(index);
        self.size -= range.block.size();
        range
    }
}
