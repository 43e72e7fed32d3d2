//! What a scan reads from, and how it finds the next row beyond a long run of tombstones.
//!
//! RocksDB skips tombstones inside one step of an iterator, so it cannot be told of a
//! [gap](crate::gaps) on the way. Instead, the iterator of a scan gives up after [`MAX_SKIPPED`]
//! records. Then [`Source::search`] jumps over the known gaps, reads what is between them with
//! iterators that end where the next gap starts, and adds what it finds empty to the gaps.
//!
//! ```text
//! ──gap────────────▶ probe ▶──gap──────▶ probe ▶ row       the first search
//! ──gap────────────────────────────────────────▶ row       later ones
//! ```

use neokv_encoding::family::Family;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, ReadTier};

use crate::budget::Remaining;
use crate::db::Db;
use crate::error::{EngineError, Result};
use crate::families;
use crate::gaps::{self, MIN_TOMBSTONES};
use crate::range::{Direction, KeyRange};
use crate::readers::Readers;
use crate::rows::{RowTable, Scanner, TableWalk};
use crate::simulation::{self, Place};

pub(crate) type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// Deleted or overwritten records that RocksDB may skip in one step.
const MAX_SKIPPED: u64 = 100;

/// Deleted rows of the table that one probe covers. Bounds how far it looks beyond the next row of
/// RocksDB, and how long the new gap is checked under a lock.
const PROBE_ROWS: usize = 64;

/// The state of RocksDB that a scan reads.
pub(crate) enum State<'a> {
    /// The newest when each iterator is made.
    Newest,
    Shared(&'a rocksdb::Snapshot<'a>),
    Owned(rocksdb::Snapshot<'a>),
}

/// How a scan uses the block cache.
#[derive(Clone, Copy)]
pub(crate) enum Caching<'a> {
    Fill,
    /// It adds no blocks.
    Bypass,
    /// It reads nothing else, and stays within a budget.
    Only(&'a Remaining),
}

/// One column family in one state.
pub(crate) struct Source<'a> {
    pub(crate) db: &'a Db,
    pub(crate) table: &'a RowTable,
    pub(crate) readers: &'a Readers,
    pub(crate) family: Family,
    pub(crate) state: State<'a>,
    pub(crate) scanner: Scanner<'a>,
    pub(crate) caching: Caching<'a>,
}

/// An iterator that stands on the row that a search has found.
pub(crate) enum Hit<'a> {
    RocksDb(RawIterator<'a>),
    Table(Box<TableWalk<'a>>),
}

impl Hit<'_> {
    /// The key and the value.
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Hit::RocksDb(raw) => raw.item(),
            Hit::Table(rows) => rows.row().and_then(|(key, value)| Some((key, value?))),
        }
    }
}

impl<'a> Source<'a> {
    /// What the scan may still read; `None` for as much as there is.
    pub(crate) fn budget(&self) -> Option<&'a Remaining> {
        match self.caching {
            Caching::Only(budget) => Some(budget),
            Caching::Fill | Caching::Bypass => None,
        }
    }

    /// An iterator over a range of RocksDB. One that `gives_up` reports *incomplete* in a long run
    /// of tombstones, as all do that have a budget.
    pub(crate) fn iterator(
        &self,
        range: &KeyRange,
        direction: Direction,
        gives_up: bool,
    ) -> RawIterator<'a> {
        let mut options = read_options(self.family, range, direction);
        match &self.state {
            State::Newest => {}
            State::Shared(snapshot) => options.set_snapshot(snapshot),
            State::Owned(snapshot) => options.set_snapshot(snapshot),
        }
        match self.caching {
            Caching::Fill => {}
            Caching::Bypass => options.fill_cache(false),
            Caching::Only(_) => options.set_read_tier(ReadTier::BlockCache),
        }
        if gives_up || self.budget().is_some() {
            options.set_max_skippable_internal_keys(MAX_SKIPPED);
        }
        self.db.raw().raw_iterator_cf_opt(self.db.handle(self.family), options)
    }

    /// The boundary that the scan can jump to, if a gap is directly ahead of it.
    pub(crate) fn jump(&self, from: &[u8], direction: Direction) -> Option<Vec<u8>> {
        self.table.jump(self.family, (from, direction), self.scanner)
    }

    /// Counts a deleted row of the table, and pays for it.
    pub(crate) fn skip_deleted(&self) -> Result<()> {
        gaps::count_tombstone();
        self.budget().map_or(Ok(()), |budget| budget.charge(1, 0))
    }

    /// Why an iterator stands on no row: it is at its end, or has failed.
    pub(crate) fn status(&self, raw: &RawIterator<'_>) -> Result<()> {
        raw.status().map_err(|error| match self.budget() {
            Some(budget) => budget.refusal(error),
            None => EngineError::from(error),
        })
    }

    /// Finds the first row of a range after a boundary, however many tombstones come before it.
    pub(crate) fn search(
        &self,
        range: &KeyRange,
        direction: Direction,
        mut from: Vec<u8>,
    ) -> Result<Option<Hit<'a>>> {
        let mut follows_gap = false;
        loop {
            if let Some(to) = self.jump(&from, direction) {
                (from, follows_gap) = (to, true);
            }
            let mut part = match direction {
                Direction::Forward => KeyRange::new(from.clone(), range.closed_end()),
                Direction::Reverse => KeyRange::new(range.start.clone(), from.clone()),
            };
            if part.start >= part.end {
                return Ok(None);
            }
            let edge = self.table.next_gap(self.family, &from, direction);
            let edge = edge.filter(|edge| part.start <= *edge && *edge <= part.end);
            if let Some(edge) = &edge {
                far_end(&mut part, direction).clone_from(edge);
            }
            let (survey, before) =
                (self.table.survey(self.readers, self.scanner), gaps::tombstones_skipped());
            let hit = self.probe(&mut part, direction)?;
            let found = gaps::tombstones_skipped().wrapping_sub(before);
            from.clone_from(far_end(&mut part, direction));
            follows_gap |= found >= MIN_TOMBSTONES || edge.is_some_and(|edge| edge == from);
            if let Some(survey) = survey.filter(|_| follows_gap && part.start < part.end) {
                simulation::stall(Place::Gap);
                self.table.add_gap(&survey, self.family, &part, found);
            }
            if hit.is_some() {
                return Ok(hit);
            }
        }
    }

    /// Looks for the first row of a range, and shortens the range to a part that has none.
    fn probe(&self, part: &mut KeyRange, direction: Direction) -> Result<Option<Hit<'a>>> {
        self.budget().map_or(Ok(()), Remaining::charge_seek)?;
        let sight = self.scanner.sight();
        let mut rows = self.table.walk(self.family, part, direction, sight);
        for _ in 0..PROBE_ROWS {
            let Some((_, None)) = rows.row() else { break };
            self.skip_deleted()?;
            rows.step();
        }
        if let Some((key, _)) = rows.row() {
            end_before(part, direction, key);
        }
        if part.start < part.end {
            let mut raw = self.iterator(part, direction, false);
            seek_edge(&mut raw, part, direction);
            while let Some(key) = raw.key() {
                if !self.table.is_deleted(self.family, key, sight) {
                    end_before(part, direction, key);
                    return Ok(Some(Hit::RocksDb(raw)));
                }
                step(&mut raw, direction);
            }
            self.status(&raw)?;
        }
        Ok(matches!(rows.row(), Some((_, Some(_)))).then(|| Hit::Table(Box::new(rows))))
    }
}

/// The bound of a range that a scan reaches last.
fn far_end(range: &mut KeyRange, direction: Direction) -> &mut Vec<u8> {
    match direction {
        Direction::Forward => &mut range.end,
        Direction::Reverse => &mut range.start,
    }
}

/// Shortens a range to what a scan meets before a key.
fn end_before(range: &mut KeyRange, direction: Direction, key: &[u8]) {
    match direction {
        Direction::Forward => range.end = key.to_vec(),
        Direction::Reverse => range.start = gaps::after(key),
    }
}

/// Moves an iterator to the first row of its range in the order of the scan.
pub(crate) fn seek_edge(raw: &mut RawIterator<'_>, range: &KeyRange, direction: Direction) {
    match direction {
        Direction::Forward => raw.seek(&range.start),
        // RocksDB starts below the upper bound that it was given, if there is one.
        Direction::Reverse => raw.seek_to_last(),
    }
}

/// Moves an iterator to its next row in the order of the scan.
#[inline]
pub(crate) fn step(raw: &mut RawIterator<'_>, direction: Direction) {
    match direction {
        Direction::Forward => raw.next(),
        Direction::Reverse => raw.prev(),
    }
}

/// Read options for a walk over `range`: bounds for RocksDB, and the prefix filter where it cannot
/// hide a key.
///
/// A filter knows only prefixes of collections. It may be asked when every key of the walk has the
/// same one and every seek target has it too, which holds walking forward only: a reverse walk
/// starts by seeking the end, and that key has the next prefix.
///
/// RocksDB need not be told to stop where the prefix ends (`prefix_same_as_start`): such a range
/// ends within the prefix, and the prefix of every row would have to be computed, by a call back
/// into this crate.
fn read_options(family: Family, range: &KeyRange, direction: Direction) -> ReadOptions {
    let mut options = ReadOptions::default();
    if !range.start.is_empty() {
        options.set_iterate_lower_bound(range.start.clone());
    }
    if !range.end.is_empty() {
        options.set_iterate_upper_bound(range.end.clone());
    }
    let filtered = direction == Direction::Forward
        && families::has_prefix_filter(family)
        && families::in_one_collection(range);
    options.set_total_order_seek(!filtered);
    options
}
