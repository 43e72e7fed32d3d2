//! One state of the store, for answers that need several reads.
//!
//! RocksDB keeps the records of a snapshot alive on its own, with one exception: a compaction
//! filter removes a row even if a snapshot shows it. So every snapshot of the engine is registered
//! ([`crate::rows::readers`]), and the orphan filter removes nothing that a registered one may
//! still look for.
//!
//! A snapshot that stays open keeps overwritten and deleted records on disk. Close it as soon as
//! the answer is built.

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use rocksdb::ReadOptions;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::cursor::Cursor;
use crate::read::source::{Caching, Source, State};
use crate::read::{Read, Slice};
use crate::rocks::db::Db;
use crate::rocks::read_probe::may_read_file;
use crate::rows::key_counts::Counts;
use crate::rows::readers::Readers;
use crate::rows::{OpenRead, RowTable, Scanner};
use crate::simulation::{self, Place};

/// A view of the store as it was when the snapshot was taken. From [`crate::Engine::snapshot`].
///
/// ```
/// use neokv_engine::{Engine, Family, Options, Read};
///
/// # let dir = tempfile::tempdir()?;
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// engine.put(Family::Metadata, "pluto", "planet")?;
/// let snapshot = engine.snapshot();
/// engine.delete(Family::Metadata, "pluto")?;
/// assert!(snapshot.get(Family::Metadata, b"pluto")?.is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Snapshot<'a> {
    db: &'a Db,
    pub(crate) options: ReadOptions,
    // Dropped in this order: RocksDB's snapshot first, then the registration that protects it.
    raw: rocksdb::Snapshot<'a>,
    rows: &'a RowTable,
    readers: &'a Readers,
    open: OpenRead<'a>,
    /// Whether no later read is known to need its rows.
    pub(crate) is_last_use: bool,
}

impl<'a> Snapshot<'a> {
    /// Registers before taking the snapshot: see [`crate::rows::readers`] and [`crate::rows`] for
    /// why the order matters.
    pub(crate) fn take(db: &'a Db, rows: &'a RowTable, readers: &'a Readers) -> Snapshot<'a> {
        let (raw, open) = rows.open(readers, || db.raw().snapshot());
        simulation::stall(Place::Snapshot);
        let mut options = ReadOptions::default();
        options.set_snapshot(&raw);
        Snapshot { db, options, raw, rows, readers, open, is_last_use: false }
    }

    /// Like [`Read::cursor`], for a walk over much data that will not be read again soon: it does
    /// not fill the cache.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    pub fn scan(&self, family: Family, range: KeyRange) -> Result<Cursor<'_>> {
        Ok(self.cursor_with(family, range, Direction::Forward, Caching::Bypass))
    }

    /// The last write that it sees.
    pub fn last_write(&self) -> u64 {
        self.open.at
    }

    /// Whether an observer tracks this row.
    pub(crate) fn is_tracked(&self, family: Family, key: &[u8]) -> bool {
        self.rows.observers.tracks(family, key)
    }

    /// [`Read::latest_key_count`], if that needs no scan.
    pub(crate) fn loaded_key_count(&self, namespace: u32, slots: SlotRange) -> Option<u64> {
        self.rows.key_counts.read(|counts| counts.sum(namespace, slots))?
    }

    /// Makes reads with `options` see this state.
    pub(crate) fn bind(&self, options: &mut ReadOptions) {
        options.set_snapshot(&self.raw);
    }

    /// A look-up that is not followed by others of the same row: nothing is kept for them. With
    /// options of the caller's, which must be bound to this snapshot.
    pub(crate) fn get_once(
        &self,
        family: Family,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Slice<'_>>> {
        if let Some(found) = self.rows.get(family, key, self.open.at) {
            return Ok(found.map(Slice::of_row));
        }
        let found = may_read_file(|| {
            self.db.raw().get_pinned_cf_opt(self.db.handle(family), key, options)
        })?;
        Ok(found.map(Slice::pinned))
    }

    /// A look-up with options of the caller's, which must be bound to this snapshot.
    #[inline]
    pub(crate) fn get_with(
        &self,
        family: Family,
        key: &[u8],
        options: &ReadOptions,
    ) -> std::result::Result<Option<Slice<'_>>, rocksdb::Error> {
        if let Some(found) = self.rows.get(family, key, self.open.at) {
            return Ok(found.map(Slice::of_row));
        }
        let found = may_read_file(|| {
            self.db.raw().get_pinned_cf_opt(self.db.handle(family), key, options)
        })?;
        // An absent row is small, and its slot's filter learns from it.
        if !self.is_last_use || found.is_none() || self.rows.admits(family, key) {
            self.rows.keep(family, key, found.as_deref(), self.open.at);
        }
        Ok(found.map(Slice::pinned))
    }

    /// A walk that uses the block cache in this way.
    pub(crate) fn cursor_with<'s>(
        &'s self,
        family: Family,
        range: KeyRange,
        direction: Direction,
        caching: Caching<'s>,
    ) -> Cursor<'s> {
        let Snapshot { db, rows: table, readers, .. } = *self;
        let (state, scanner) = (State::Shared(&self.raw), Scanner::AsOf(self.open.at));
        let source = Source { db, table, readers, family, state, scanner, caching };
        Cursor::new(source, range, direction)
    }

    /// Adds all rows of family `slot_stats`. `None` if one cannot be read or added.
    pub(crate) fn scan_key_counts(&self, counts: &mut Counts) -> Option<()> {
        let mut rows = self.cursor(Family::SlotStats, KeyRange::all(), Direction::Forward).ok()?;
        while let Some((row, value)) = rows.next().ok()? {
            counts.add(row, value)?;
        }
        Some(())
    }
}

impl Read for Snapshot<'_> {
    fn latest_key_count(&self, namespace: u32, slots: SlotRange) -> Option<u64> {
        let latest = || Snapshot::take(self.db, self.rows, self.readers);
        self.rows.key_counts.load(|counts| latest().scan_key_counts(counts));
        self.loaded_key_count(namespace, slots)
    }

    fn may_be_locked(&self, slot: u16) -> bool {
        self.rows.observers.may_be_locked(slot, Some(self.open.at))
    }

    #[inline]
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        Ok(self.get_with(family, key, &self.options)?)
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        Ok(self.cursor_with(family, range, direction, Caching::Fill))
    }
}

impl std::fmt::Debug for Snapshot<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Snapshot(sequence {:?})", self.raw.sequence_number())
    }
}
