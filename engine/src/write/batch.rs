//! Writes that become visible and durable together.
//!
//! [`Batch`] is what apply fills: reads through it see its writes over the committed state.
//! [`LogBatch`] is what the log writer fills: nothing to read.
//!
//! # Where its writes are
//!
//! They stand in the row table at once, pending ([`crate::rows::pending`]), so nothing is copied
//! when the batch is committed, and its reads find its own writes where they find everything else.
//! A batch that is dropped takes them back. Two batches that live at once must not write one row.
//!
//! # Range deletes
//!
//! They delete what was written to the range before, committed or in the batch, and not what the
//! batch writes after. Reads through the batch do not see them.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rocksdb::{ReadOptions, WriteBatch};

use crate::base::error::{EngineError, Result};
use crate::base::range::{Direction, KeyRange, is_reserved};
use crate::read::cursor::Cursor;
use crate::read::fetch::{RowKeys, fetch};
use crate::read::source::{Caching, Source, State};
use crate::read::{Read, Slice};
use crate::rocks::db::Db;
use crate::rocks::families::is_deadline;
use crate::rows::pending::Pending;
use crate::rows::readers::{ReaderTicket, Readers};
use crate::rows::{Direct, RowTable, Scanner};

/// A range delete and the number of writes before it.
struct RangeDelete {
    family: Family,
    range: KeyRange,
    writes: u32,
}

/// Writes that are not committed yet: reads through the batch see them. From
/// [`crate::Engine::batch`]. Dropping it undoes them.
///
/// ```
/// use neokv_engine::{Durability, Engine, Family, Options, Read};
///
/// # let dir = tempfile::tempdir()?;
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// let mut batch = engine.batch();
/// batch.put(Family::Metadata, "earth", "1 moon");
/// batch.savepoint();
/// batch.delete(Family::Metadata, "earth");
/// batch.rollback()?;
/// assert!(batch.get(Family::Metadata, b"earth")?.is_some());
/// assert!(engine.get(Family::Metadata, b"earth")?.is_none());
///
/// engine.write(batch, Durability::Synced)?;
/// assert!(engine.get(Family::Metadata, b"earth")?.is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Panics
///
/// It is no transaction. A write of a row that another open `Batch` has written panics. Threads
/// that may write the same keys need a lock, or a [`LogBatch`].
pub struct Batch<'a> {
    db: &'a Db,
    reads: &'a ReadOptions,
    table: &'a RowTable,
    readers: &'a Readers,
    /// What its cursors look for stays where it is.
    _registration: ReaderTicket<'a>,
    pending: Pending,
    ranges: Vec<RangeDelete>,
    /// Number of range deletes at the savepoint.
    ranges_before: usize,
    /// See [`Batch::discard`].
    pub(crate) discarded: Vec<(Family, KeyRange)>,
    tracked: TrackedWrites<'a>,
    pub(crate) has_reserved_key: bool,
}

/// The tracked rows that a batch writes. For their observer, the writes end when this is dropped.
pub(crate) struct TrackedWrites<'a> {
    table: &'a RowTable,
    keys: Vec<Vec<u8>>,
}

impl<'a> TrackedWrites<'a> {
    pub(crate) fn new(table: &'a RowTable) -> TrackedWrites<'a> {
        TrackedWrites { table, keys: Vec::new() }
    }

    /// Takes over those of batches that are about to be published.
    pub(crate) fn take(table: &'a RowTable, batches: &mut [Batch<'_>]) -> TrackedWrites<'a> {
        let mut all = TrackedWrites::new(table);
        batches.iter_mut().for_each(|batch| all.keys.append(&mut batch.tracked.keys));
        all
    }

    #[cold]
    pub(crate) fn add(&mut self, key: &[u8]) {
        if let Some(tracker) = self.table.observers.tracker() {
            tracker.observer.begin_write(key);
            self.keys.push(key.to_vec());
        }
    }
}

impl Drop for TrackedWrites<'_> {
    fn drop(&mut self) {
        let Some(tracker) = self.table.observers.tracker() else { return };
        for key in &self.keys {
            tracker.observer.end_write(key, &|| {
                let is_absent = matches!(self.table.get_last(tracker.family, key), Ok(None));
                is_absent.then(|| self.table.last_published())
            });
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.table.abandon(&mut self.pending);
    }
}

impl<'a> Batch<'a> {
    pub(crate) fn new(
        db: &'a Db,
        reads: &'a ReadOptions,
        table: &'a RowTable,
        readers: &'a Readers,
    ) -> Batch<'a> {
        Batch {
            db,
            reads,
            table,
            readers,
            _registration: readers.enter(),
            pending: table.begin(),
            ranges: Vec::new(),
            ranges_before: 0,
            discarded: Vec::new(),
            tracked: TrackedWrites::new(table),
            has_reserved_key: false,
        }
    }

    /// Sets `key` to `value`.
    #[inline]
    pub fn put(&mut self, family: Family, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        if is_deadline(family, key.as_ref()) {
            self.table.deadlines.added.fetch_add(1, Ordering::Relaxed);
        } else if self.table.observers.tracks(family, key.as_ref()) {
            self.tracked.add(key.as_ref());
        }
        self.has_reserved_key |= is_reserved(key.as_ref());
        self.table.write(&mut self.pending, family, key.as_ref(), Some(value.as_ref()));
    }

    /// Removes `key`; nothing happens if it is absent.
    #[inline]
    pub fn delete(&mut self, family: Family, key: impl AsRef<[u8]>) {
        if is_deadline(family, key.as_ref()) {
            self.table.deadlines.removed.fetch_add(1, Ordering::Relaxed);
        } else if self.table.observers.tracks(family, key.as_ref()) {
            self.tracked.add(key.as_ref());
        }
        self.table.write(&mut self.pending, family, key.as_ref(), None);
    }

    /// Removes the keys from `start` to before `end` (empty for no end), committed ones and those
    /// this batch wrote before. Reads through this batch go on showing them.
    pub fn delete_range(&mut self, family: Family, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) {
        let range = KeyRange::new(start.as_ref(), end.as_ref());
        self.ranges.push(RangeDelete { family, range, writes: self.pending.writes() });
    }

    /// Whether it deletes a range, which its reads do not see.
    pub fn has_range_deletes(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Lets the store delete a range that this batch makes meaningless, once the batch is in
    /// RocksDB. Unlike [`Batch::delete_range`] it holds up no write, but reads may go on seeing any
    /// of the rows, and it may never happen. Nothing may write to the range again before a range
    /// delete. A rollback does not undo it.
    pub fn discard(&mut self, family: Family, range: KeyRange) {
        self.discarded.push((family, range));
    }

    /// Promises that no collection with one of these versions has rows yet, in the store or in the
    /// batch. The cache then holds such collections completely from their first write.
    pub fn set_new_versions(&mut self, versions: Range<u64>) {
        self.pending.set_new_versions(versions);
    }

    /// Marks the state that [`Batch::rollback`] returns to, in place of an earlier savepoint: what
    /// was written until here stays.
    pub fn savepoint(&mut self) {
        self.pending.savepoint();
        self.ranges_before = self.ranges.len();
    }

    /// Forgets everything since the savepoint, and the savepoint.
    ///
    /// # Errors
    /// There is no savepoint.
    pub fn rollback(&mut self) -> Result<()> {
        if !self.table.rollback(&mut self.pending) {
            return Err(EngineError::Invalid {
                detail: "the batch has no savepoint to roll back to".into(),
            });
        }
        self.ranges.truncate(self.ranges_before);
        Ok(())
    }

    /// Number of rows written, and of range deletes.
    pub fn len(&self) -> usize {
        self.pending.len() + self.ranges.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of memory that its rows take, about.
    pub fn size(&self) -> usize {
        self.pending.memory()
    }

    /// Sets the meter to zero: see [`Batch::metered`].
    pub fn start_meter(&mut self) {
        self.pending.start_meter();
    }

    /// Bytes of memory that the rows written since [`Batch::start_meter`] take, about: keys, newest
    /// values, and 128 for each. What was written before, to the same rows or others, makes no
    /// difference, so a log entry's meter shows the same on every replica, whichever entries it
    /// shares the batch with there.
    pub fn metered(&self) -> usize {
        self.pending.metered()
    }

    /// Looks for rows that will be asked for one by one, for all of them at once: those in memory
    /// come near to the processor, the others from RocksDB into memory. That takes a part of the
    /// time of as many look-ups. Nobody has to do it, and what fails here fails again when the row
    /// is asked for.
    pub fn fetch(&self, family: Family, keys: &[impl AsRef<[u8]>]) {
        fetch(self.db, self.reads, self.table, family, keys);
    }

    /// As [`Batch::fetch`], for rows of any families. Returns about how many do not exist.
    pub fn fetch_all(&self, keys: &RowKeys) -> usize {
        let mut absent = 0;
        keys.by_family(|family, keys| {
            absent += fetch(self.db, self.reads, self.table, family, keys)
        });
        absent
    }

    /// Whether its rows can wait in the table: it knows single rows of some families only.
    pub(crate) fn can_wait(&self) -> bool {
        self.ranges.is_empty() && !self.has_reserved_key && self.table.keeps_all(&self.pending)
    }

    /// Takes its rows out: they are not taken back any more when the batch is dropped.
    pub(crate) fn into_pending(mut self) -> Pending {
        std::mem::replace(&mut self.pending, Pending::new(0))
    }

    /// Adds what RocksDB writes for the batch, and what the table must know of it: range deletes,
    /// then every row that none of them has deleted.
    pub(crate) fn add_records(&self, records: &mut WriteBatch, changed: &mut Direct) {
        for RangeDelete { family, range, writes } in &self.ranges {
            let handle = self.db.handle(*family);
            records.delete_range_cf(handle, &range.start[..], range.closed_end());
            changed.ranges.push((*family, range.clone()));
            self.table.delete_covered(&self.pending, *family, range, *writes);
        }
        self.table.each_pending(&self.pending, |family, key, value| {
            let handle = self.db.handle(family);
            match value {
                Some(value) => records.put_cf(handle, key, value),
                None => records.delete_cf(handle, key),
            }
        });
    }
}

impl Read for Batch<'_> {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.table.observers.may_be_locked(slot, None)
    }

    #[inline]
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        if let Some(found) = self.table.get_in_range(family, key, Scanner::Batch(&self.pending)) {
            return Ok(found.map(Slice::of_row));
        }
        if let Some(found) = self.table.newest(family, key) {
            return Ok(found.map(Slice::of_row));
        }
        if self.pending.is_new(family, key) {
            return Ok(None);
        }
        let at = self.table.last_published();
        let found = self.db.raw().get_pinned_cf_opt(self.db.handle(family), key, self.reads)?;
        // One that does not exist is about to be written, most likely. But every entry asks for
        // the head of a journal that may never be enabled.
        if found.is_some() || family == Family::Expire {
            self.table.keep(family, key, found.as_deref(), at);
        }
        Ok(found.map(Slice::pinned))
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        let Batch { db, table, readers, .. } = *self;
        let (state, scanner) = (State::Newest, Scanner::Batch(&self.pending));
        let source = Source { db, table, readers, family, state, scanner, caching: Caching::Fill };
        Ok(Cursor::new(source, range, direction))
    }
}

impl std::fmt::Debug for Batch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Batch({} rows)", self.len())
    }
}

/// Writes that cannot be read before they are committed. From [`crate::Engine::log_batch`]. Any
/// number of them may write the same rows; the last commit wins.
pub struct LogBatch {
    db: Arc<Db>,
    pub(crate) raw: WriteBatch,
    /// What it changes in the families that the row table keeps.
    pub(crate) changed: Direct,
    pub(crate) has_reserved_key: bool,
}

impl LogBatch {
    pub(crate) fn new(db: Arc<Db>) -> LogBatch {
        LogBatch {
            db,
            raw: WriteBatch::default(),
            changed: Direct::default(),
            has_reserved_key: false,
        }
    }

    /// The same batch, which must be empty, with room for about this many bytes. A batch that grows
    /// is copied.
    #[must_use]
    pub fn with_capacity(self, bytes: usize) -> LogBatch {
        assert!(self.is_empty(), "the writes of the batch would be lost");
        LogBatch::sized(self.db, bytes)
    }

    pub(crate) fn sized(db: Arc<Db>, bytes: usize) -> LogBatch {
        // Keys, headers and the note of what is synced come on top.
        let raw = WriteBatch::with_capacity_bytes(bytes + bytes / 8 + 512);
        LogBatch { db, raw, changed: Direct::default(), has_reserved_key: false }
    }

    /// Sets `key` in family `raft_log` to `head` followed by `rest`, without joining them first.
    pub fn put_entry(&mut self, key: &[u8], head: &[u8], rest: &[u8]) {
        let (handle, value) = (self.db.handle(Family::RaftLog), [head, rest].map(IoSlice::new));
        let put = self.raw.put_cf_vectored(&handle, &[IoSlice::new(key)], &value);
        // Only for 4 GiB. A log without this entry must not be reported as written.
        assert!(put.is_ok(), "failed to add a log entry to its batch: {put:?}");
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, family: Family, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        if RowTable::keeps(family) {
            let row = (family, key.as_ref().to_vec(), Some(value.as_ref().to_vec()));
            self.changed.rows.push(row);
        }
        self.has_reserved_key |= is_reserved(key.as_ref());
        self.raw.put_cf(&self.db.handle(family), key, value);
    }

    /// Removes `key`; nothing happens if it is absent.
    pub fn delete(&mut self, family: Family, key: impl AsRef<[u8]>) {
        if RowTable::keeps(family) {
            self.changed.rows.push((family, key.as_ref().to_vec(), None));
        }
        self.raw.delete_cf(&self.db.handle(family), key);
    }

    /// Removes the keys from `start` to before `end` (empty for no end), as far as written before,
    /// here or earlier.
    pub fn delete_range(&mut self, family: Family, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) {
        let range = KeyRange::new(start.as_ref(), end.as_ref());
        if RowTable::keeps(family) {
            self.changed.delete_range(family, range.clone());
        }
        self.raw.delete_range_cf(&self.db.handle(family), &range.start[..], range.closed_end());
    }

    /// Number of writes.
    pub fn len(&self) -> usize {
        self.raw.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.raw.is_empty()
    }

    /// Bytes that the batch adds to the write-ahead log.
    pub fn size(&self) -> usize {
        self.raw.size_in_bytes()
    }

    /// Forgets everything and keeps the memory.
    pub fn clear(&mut self) {
        self.changed = Direct::default();
        self.has_reserved_key = false;
        self.raw.clear();
    }
}

impl std::fmt::Debug for LogBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LogBatch({} writes, {} bytes)", self.len(), self.size())
    }
}
