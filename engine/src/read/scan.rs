//! A scan of one state: through the cache's complete ranges, and through RocksDB between them.
//!
//! # What a scan adds to the cache
//!
//! * **Rows**, only if another scan has missed the same collection or place lately, and then
//!   about [`MAX_LOADS`] blocks. So one pass over everything displaces nothing.
//! * **Long runs of tombstones**, always. RocksDB skips tombstones inside one step of an iterator,
//!   so it cannot be told of a range on the way. Instead, the iterator gives up early. The scan
//!   then probes what lies between the known ranges, and adds what it finds empty.
//!
//! ```text
//! ──range──────────▶ probe ▶──range────▶ probe ▶ row       the first scan
//! ──range──────────────────────────────────────▶ row       later ones
//! ```

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::budget::Remaining;
use crate::read::deleted::tombstones_skipped;
use crate::read::foreign::ForeignRows;
use crate::read::source::{Caching, Hit, RawIterator, Source};
use crate::read::stored::{Reached, Stored};
use crate::rows::{Block, RowTable, SetName, Survey};
use crate::simulation::{self, Place};

/// Maximum blocks that one scan loads.
const MAX_LOADS: u8 = 16;

/// Where the current row is.
enum At<'a> {
    Nowhere,
    /// In a block, with the indexes of the rows that are left there.
    Block {
        block: Arc<Block>,
        row: usize,
        left: Range<usize>,
    },
    Stored,
    Hit(Box<Hit<'a>>),
    Foreign(Box<(Bytes, Bytes)>),
}

/// See the module. It stands on a row or nowhere.
pub(crate) struct Scan<'a> {
    at: At<'a>,
    /// Made at the first miss.
    stored: Option<Box<Stored<'a>>>,
    /// After the iterators, which may refer to its snapshot.
    source: Source<'a>,
    direction: Direction,
    uses_ranges: bool,
    /// In a block, the key of the current row. During a move, the boundary that it has reached.
    key: Vec<u8>,
    /// How many more blocks it may load; `None` before its first miss.
    loads: Option<u8>,
    /// The miss that the doorkeeper is told of at the end.
    miss: Option<u64>,
    /// What it reads in place of the store.
    foreign: Option<&'a dyn ForeignRows>,
}

impl Drop for Scan<'_> {
    fn drop(&mut self) {
        // A read that exceeds its budget is repeated, which is no second use.
        if let Some(miss) = self.miss.filter(|_| !self.budget().is_some_and(Remaining::is_spent)) {
            self.source.table.doorkeeper.note(miss);
        }
    }
}

impl<'a> Scan<'a> {
    /// A scan that stands nowhere. If it is given an iterator, it uses no other, and no ranges.
    pub(crate) fn new(
        source: Source<'a>,
        raw: Option<RawIterator<'a>>,
        range: &KeyRange,
        direction: Direction,
    ) -> Scan<'a> {
        let uses_ranges = raw.is_none() && source.table.tracks(source.family, range);
        let stored = (!uses_ranges).then(|| {
            let raw = raw.unwrap_or_else(|| source.iterator(range, direction, false));
            Box::new(Stored::over(raw, &source, range, direction))
        });
        let loads = matches!(source.caching, Caching::Bypass | Caching::Warm(_)).then_some(0);
        let key = Vec::with_capacity(range.start.len() + 48);
        let (at, miss, foreign) = (At::Nowhere, None, None);
        Scan { at, stored, source, direction, uses_ranges, key, loads, miss, foreign }
    }

    /// Makes it read these rows in place of the store's. It must not have moved yet.
    pub(crate) fn redirect(&mut self, rows: &'a dyn ForeignRows) {
        (self.foreign, self.stored) = (Some(rows), None);
    }

    /// What the scan may still read; `None` for as much as there is.
    pub(crate) fn budget(&self) -> Option<&'a Remaining> {
        self.source.budget()
    }

    /// Lets it load a block at its next miss, whether or not another scan has missed there.
    pub(crate) fn admit(&mut self) {
        self.loads = Some(1);
    }

    /// Moves to the first row of `range` in walking order.
    pub(crate) fn seek_edge(&mut self, range: &KeyRange) -> Result<()> {
        set(&mut self.key, range.entry(self.direction), false);
        self.settle(range, false)
    }

    /// Moves to the first row that is not before `target` in walking order.
    pub(crate) fn seek(&mut self, range: &KeyRange, target: &[u8]) -> Result<()> {
        set(&mut self.key, target, self.direction == Direction::Reverse);
        self.settle(range, false)
    }

    /// Moves to the next row.
    #[inline]
    pub(crate) fn step(&mut self, range: &KeyRange) -> Result<()> {
        if self.step_in_block() { Ok(()) } else { self.step_out(range) }
    }

    /// Whether it stands on a row.
    pub(crate) fn is_on_row(&self) -> bool {
        !matches!(self.at, At::Nowhere)
    }

    /// The row it stands on.
    #[inline]
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        match &self.at {
            At::Nowhere => None,
            At::Block { block, row, .. } => Some((&self.key, block.row(*row).1)),
            At::Stored => self.stored.as_ref()?.item(),
            At::Hit(hit) => hit.item(),
            At::Foreign(row) => Some((&row.0, &row.1)),
        }
    }

    /// Moves to the next row of the current block, if there is one.
    #[inline]
    fn step_in_block(&mut self) -> bool {
        let At::Block { block, row, left } = &mut self.at else { return false };
        let next =
            if self.direction == Direction::Forward { left.next() } else { left.next_back() };
        let Some(next) = next else { return false };
        *row = next;
        self.key.truncate(block.prefix().len());
        self.key.extend_from_slice(block.row(next).0);
        true
    }

    fn step_out(&mut self, range: &KeyRange) -> Result<()> {
        let is_forward = self.direction == Direction::Forward;
        match (&self.at, &mut self.stored) {
            (At::Block { block, .. }, _) => set(&mut self.key, block.exit(self.direction), false),
            (At::Hit(hit), _) => set(&mut self.key, hit.item().unwrap_or_default().0, is_forward),
            (At::Foreign(row), _) => set(&mut self.key, &row.0, is_forward),
            (At::Stored, Some(stored)) => {
                if self.uses_ranges {
                    set(&mut self.key, stored.key().unwrap_or_default(), is_forward);
                }
                match stored.step(&self.source)? {
                    Reached::Row => {}
                    Reached::End => self.at = At::Nowhere,
                    Reached::Tombstones => self.settle(range, true)?,
                }
                return Ok(());
            }
            (At::Nowhere | At::Stored, _) => return Ok(()),
        }
        self.settle(range, false)
    }

    /// Moves to the first row after the boundary in `key`.
    fn settle(&mut self, range: &KeyRange, mut is_in_tombstones: bool) -> Result<()> {
        let direction = self.direction;
        self.at = At::Nowhere;
        if let Some(rows) = self.foreign {
            return self.settle_foreign(rows, range);
        }
        while !self.is_on_row() && range.has_keys_ahead(&self.key, direction) {
            let Source { table, family, scanner, .. } = self.source;
            let name = table.set_of(family, &range.start);
            let ahead = || table.range_ahead(name, (&self.key, direction), scanner);
            if let Some(block) = self.uses_ranges.then(ahead).flatten() {
                self.enter(block, range);
            } else if is_in_tombstones {
                self.probe(name, range)?;
            } else if let Some(block) = self.load_if_admitted(name) {
                self.enter(block, range);
            } else {
                let new = || Box::new(Stored::new(&self.source, range, direction));
                match self.stored.get_or_insert_with(new).seek(&self.source, range, &self.key)? {
                    Reached::Row => self.at = At::Stored,
                    Reached::End => break,
                    Reached::Tombstones => is_in_tombstones = true,
                }
            }
        }
        Ok(())
    }

    #[cold]
    fn settle_foreign(&mut self, rows: &dyn ForeignRows, range: &KeyRange) -> Result<()> {
        let rest = match self.direction {
            Direction::Forward => KeyRange::new(&*self.key, &*range.end),
            Direction::Reverse => KeyRange::new(&*range.start, &*self.key),
        };
        let row = rows.first(self.source.family, rest, self.direction)?;
        self.at = row.map_or(At::Nowhere, |row| At::Foreign(Box::new(row)));
        Ok(())
    }

    /// Moves to the first row of the block ahead, or past the block.
    fn enter(&mut self, block: Arc<Block>, range: &KeyRange) {
        let left = match self.direction {
            Direction::Forward => block.between(&self.key, range.closed_end()),
            Direction::Reverse => block.between(&range.start, &self.key),
        };
        if left.is_empty() {
            return set(&mut self.key, block.exit(self.direction), false);
        }
        set(&mut self.key, block.prefix(), false);
        self.at = At::Block { block, row: 0, left };
        self.step_in_block();
    }

    /// Moves over tombstones, to a row at most, and adds what it has passed to the cache.
    fn probe(&mut self, name: SetName<'_>, range: &KeyRange) -> Result<()> {
        let (Source { table, readers, scanner, .. }, direction) = (&self.source, self.direction);
        let limit = range.entry(direction.opposite());
        let mut part = table.until_edge(name, (&self.key, direction), limit, *scanner);
        let (survey, before) = (table.survey(readers, *scanner), tombstones_skipped());
        let hit = self.source.probe(&mut part, direction)?;
        let exit = if direction == Direction::Forward { &part.end } else { &part.start };
        set(&mut self.key, exit, false);
        self.add((&survey, before), name, part, &[]);
        self.at = hit.map_or(At::Nowhere, |hit| At::Hit(Box::new(hit)));
        Ok(())
    }

    /// Loads the block ahead, if the cache wants it.
    fn load_if_admitted(&mut self, name: SetName<'_>) -> Option<Arc<Block>> {
        if !self.uses_ranges || name.prefix.is_empty() || !RowTable::fits(self.key.len()) {
            return None;
        }
        if self.loads.is_none() {
            let (miss, is_cold) = self.source.table.miss_at(name, &self.key);
            let is_repeated = self.source.table.doorkeeper.take(miss);
            self.loads = Some(if is_repeated { MAX_LOADS } else { 0 });
            self.miss = (!is_repeated).then_some(miss);
            if is_repeated && let Some(block) = self.load_from_behind(name, is_cold) {
                return Some(block);
            }
        }
        let left = self.loads?.checked_sub(1)?;
        let block = self.load(name, &self.key, self.direction);
        self.loads = Some(if block.is_some() { left } else { 0 });
        block
    }

    /// Loads the first block of the uncached part that the scan is in, so that a small collection
    /// becomes complete wherever a scan starts. Returns it if it is ahead.
    fn load_from_behind(&self, name: SetName<'_>, is_cold: bool) -> Option<Arc<Block>> {
        let Source { table, scanner, .. } = self.source;
        // Only a forward scan can use RocksDB's filters.
        let direction = if is_cold { Direction::Forward } else { self.direction };
        let (back, collection) =
            ((&self.key[..], direction.opposite()), KeyRange::prefix(name.prefix));
        let behind = table.until_edge(name, back, collection.entry(direction), scanner);
        if behind.is_empty() || table.range_ahead(name, back, scanner).is_some() {
            return None;
        }
        let block = self.load(name, behind.entry(direction), direction)?;
        block.is_ahead(&self.key, self.direction).then_some(block)
    }

    /// Reads the block after a boundary, and adds it to the cache. It ends before a long
    /// row, a run of tombstones or an error: the scan may not need them, and else meets them again.
    fn load(&self, name: SetName<'_>, from: &[u8], direction: Direction) -> Option<Arc<Block>> {
        let Source { table, readers, scanner, .. } = self.source;
        let collection = KeyRange::prefix(name.prefix);
        let limit = collection.entry(direction.opposite());
        let mut part = table.until_edge(name, (from, direction), limit, scanner);
        if part.is_empty() {
            return None;
        }
        let (survey, before) = (table.survey(readers, scanner), tombstones_skipped());
        let mut stored = Stored::new(&self.source, &part, direction);
        let mut reached = stored.seek(&self.source, &part, from);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some((key, value)) = stored.item() {
            bytes += key.len() - name.prefix.len() + value.len();
            if !RowTable::fits(key.len() + value.len()) || !Block::holds(rows.len() + 1, bytes) {
                part.end_before(key, direction);
                break;
            }
            rows.push((key.to_vec(), value.to_vec()));
            reached = stored.step(&self.source);
        }
        if !matches!(reached, Ok(Reached::Row | Reached::End)) {
            part.end_after(&rows.last()?.0, direction);
        }
        if direction == Direction::Reverse {
            rows.reverse();
        }
        self.add((&survey, before), name, part, &rows)
    }

    /// Adds a range with these rows, given the count of skipped tombstones before it was read.
    fn add(
        &self,
        (survey, before): (&Survey<'_>, u64),
        name: SetName<'_>,
        range: KeyRange,
        rows: &[(Vec<u8>, Vec<u8>)],
    ) -> Option<Arc<Block>> {
        let (range, prefix) = (range.with_short_bounds()?, name.prefix.len());
        let rows = rows.iter().map(|(key, value)| (key.split_at(prefix).1, &value[..]));
        let mut block = Block::new(&range.start[..]..&range.end[..], prefix, rows);
        block.tombstones = tombstones_skipped().wrapping_sub(before).try_into().unwrap_or(u32::MAX);
        let block = Arc::new(block);
        simulation::stall(Place::Range);
        self.source.table.add_range(survey, name, &block);
        Some(block)
    }
}

/// Sets a boundary to the one before a key, or after it.
#[inline]
fn set(boundary: &mut Vec<u8>, key: &[u8], is_after: bool) {
    boundary.clear();
    boundary.extend_from_slice(key);
    if is_after {
        boundary.push(0);
    }
}
