//! What a scan reads from, and how it finds the next row in a long run of tombstones.

use neokv_encoding::family::Family;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, ReadTier};

use crate::base::error::{EngineError, Result};
use crate::base::range::{Direction, KeyRange};
use crate::read::budget::{Remaining, Tier};
use crate::read::deleted::count_tombstone;
use crate::rocks::db::Db;
use crate::rocks::families;
use crate::rocks::read_probe::may_read_file;
use crate::rows::readers::Readers;
use crate::rows::{RowTable, Scanner, TableWalk};

pub(crate) type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// Deleted or overwritten records that RocksDB may skip in one step.
const MAX_SKIPPED: u64 = 100;

/// Deleted rows of the table that one probe covers. Bounds how far it looks beyond the next row of
/// RocksDB, and how long the new range is checked under a lock.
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
    /// It fills it for a later scan, within a budget. The row cache does not count that as a use.
    Warm(&'a Remaining),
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

/// An iterator that stands on the row that a probe has found.
pub(crate) enum Hit<'a> {
    RocksDb(RawIterator<'a>),
    Table(Box<TableWalk<'a>>),
}

impl<'a> Caching<'a> {
    /// How a scan with a budget uses the caches.
    pub(crate) fn within(budget: &'a Remaining) -> Caching<'a> {
        match budget.tier {
            Tier::Memory => Caching::Only(budget),
            Tier::Disk => Caching::Warm(budget),
        }
    }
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
            Caching::Only(budget) | Caching::Warm(budget) => Some(budget),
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
            Caching::Fill | Caching::Warm(_) => {}
            Caching::Bypass => options.fill_cache(false),
            Caching::Only(_) => options.set_read_tier(ReadTier::BlockCache),
        }
        if gives_up || self.budget().is_some() {
            options.set_max_skippable_internal_keys(MAX_SKIPPED);
        }
        may_read_file(|| self.db.raw().raw_iterator_cf_opt(self.db.handle(self.family), options))
    }

    /// Counts a deleted row of the table, and pays for it.
    pub(crate) fn skip_deleted(&self) -> Result<()> {
        count_tombstone();
        self.budget().map_or(Ok(()), |budget| budget.charge(1, 0))
    }

    /// The error for an iterator that has failed.
    pub(crate) fn failure(&self, error: rocksdb::Error) -> EngineError {
        match self.budget() {
            Some(budget) => budget.refusal(error),
            None => EngineError::from(error),
        }
    }

    /// Looks for the first row of a range, and shortens the range to a part that has none.
    pub(crate) fn probe(
        &self,
        part: &mut KeyRange,
        direction: Direction,
    ) -> Result<Option<Hit<'a>>> {
        self.budget().map_or(Ok(()), Remaining::charge_seek)?;
        let sight = self.scanner.sight();
        let mut rows = self.table.walk(self.family, part, direction, sight);
        for _ in 0..PROBE_ROWS {
            let Some((_, None)) = rows.row() else { break };
            self.skip_deleted()?;
            rows.step();
        }
        if let Some((key, _)) = rows.row() {
            part.end_before(key, direction);
        }
        if part.start < part.end {
            let mut raw = self.iterator(part, direction, false);
            seek_edge(&mut raw, part, direction);
            while let Some(key) = raw.key() {
                if !self.table.is_deleted(self.family, key, sight) {
                    part.end_before(key, direction);
                    return Ok(Some(Hit::RocksDb(raw)));
                }
                step(&mut raw, direction);
            }
            raw.status().map_err(|error| self.failure(error))?;
        }
        Ok(matches!(rows.row(), Some((_, Some(_)))).then(|| Hit::Table(Box::new(rows))))
    }
}

/// Moves an iterator to the first row of its range in the order of the scan.
pub(crate) fn seek_edge(raw: &mut RawIterator<'_>, range: &KeyRange, direction: Direction) {
    match direction {
        Direction::Forward => may_read_file(|| raw.seek(&range.start)),
        // RocksDB starts below the upper bound that it was given, if there is one.
        Direction::Reverse => may_read_file(|| raw.seek_to_last()),
    }
}

/// Moves an iterator to its next row in the order of the scan.
#[inline]
pub(crate) fn step(raw: &mut RawIterator<'_>, direction: Direction) {
    match direction {
        Direction::Forward => may_read_file(|| raw.next()),
        Direction::Reverse => may_read_file(|| raw.prev()),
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
