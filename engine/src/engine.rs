//! The open store.
//!
//! [`Engine`] is a cheap clone of one open directory. Opening takes three steps: claim the
//! directory ([`crate::disk::marker`]), read the write-ahead log for damage ([`crate::recovery`]),
//! open RocksDB.
//!
//! # Closing
//!
//! The last clone closes the store: it stops RocksDB's background work and waits for it, so that no
//! compaction thread can be the last one to hold the handle (closing from there would wait for
//! itself), then closes RocksDB, then gives up the directory.
//!
//! # Durability
//!
//! A write that goes past the row table goes to the write-ahead log before it is visible, and to
//! the operating system before the call returns: it survives a crash of the process.
//! [`Durability::Synced`] also survives a crash of the machine and a power loss. One log orders
//! everything, so a synced write makes all earlier ones durable as well. Each batch notes in the
//! log how much was synced before it ([`crate::recovery`] says why).
//!
//! What [`Engine::write_behind`] is given is in memory until it is drained. Whoever calls it can
//! make the write again: the Raft log has it.

pub(crate) mod cached_read;
mod compactor;
mod current_log;
pub mod debt;
mod filters;
pub mod identity;
pub(crate) mod maintenance;
mod observers;
mod open;
pub(crate) mod orphans;
mod reads;
mod secondary;
pub(crate) mod stats;
mod write_behind;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use neokv_encoding::family::Family;
use parking_lot::Mutex;
use rocksdb::{DB, ReadOptions, WriteBatch, WriteOptions};

use self::orphans::{OrphanControl, OrphanGuard};
use crate::base::error::{EngineError, Result};
use crate::base::options::Options;
use crate::base::range::KeyRange;
use crate::disk::ballast::Ballast;
use crate::disk::marker::{self, DirLock};
use crate::disk::reserve::SmallDisk;
use crate::read::Slice;
use crate::read::budget::{ReadBudget, Tier};
use crate::read::budgeted_read::BudgetedRead;
use crate::read::snapshot::Snapshot;
use crate::recovery;
use crate::recovery::migrate;
use crate::recovery::padding::Padding;
use crate::recovery::synced::{LogFinder, SyncedNotes};
use crate::rocks::db::Db;
use crate::rocks::families::Shared;
use crate::rocks::health::{Health, HealthState};
use crate::rocks::misses::Credit;
use crate::rocks::read_probe::may_read_file;
use crate::rows::pending::Pending;
use crate::rows::readers::Readers;
use crate::rows::{Behind, Direct, RowTable};
use crate::write::batch::{Batch, LogBatch, TrackedWrites};

use self::compactor::{Compactions, Compactor};
use self::open::Parts;
use self::write_behind::WriteBehind;

/// What a write has survived when the call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A crash of the process: the operating system has it.
    Buffered,
    /// A crash of the machine or a power loss: the disk has it, and everything written before.
    Synced,
}

/// How a directory is opened.
#[derive(Debug)]
pub(crate) enum Mode {
    /// The one owner.
    Owner,
    /// A tool that looks at a state and changes nothing.
    ReadOnly,
    /// A tool that follows a running owner, with the directory for its copies of the logs.
    Secondary { copies: Mutex<PathBuf> },
}

/// One open store. Clones share it, also between threads; the last one closes it.
///
/// ```
/// use neokv_engine::{Engine, Family, Options};
///
/// # let dir = tempfile::tempdir()?;
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// engine.put(Family::Metadata, "earth", "1 moon")?;
/// drop(engine);
///
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// assert_eq!(engine.get(Family::Metadata, b"earth")?.as_deref(), Some(&b"1 moon"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Engine(pub(crate) Arc<Handle>);

/// What the clones share. The last one ends the threads, which have the store too.
pub(crate) struct Handle {
    // Dropped in this order.
    _write_behind: Option<WriteBehind>,
    _compactor: Option<Compactor>,
    inner: Arc<Inner>,
}

impl std::ops::Deref for Handle {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

pub(crate) struct Inner {
    // Dropped in this order: the database before the lock on its directory.
    pub(crate) db: Arc<Db>,
    pub(crate) reads: ReadOptions,
    pub(crate) cached_reads: ReadOptions,
    pub(crate) credit: Credit,
    writes: WriteOptions,
    /// What each batch says in the log; `None` in a store that is open for reading only.
    pub(crate) notes: Option<SyncedNotes>,
    log_finder: LogFinder,
    padding: Padding,
    pub(crate) mode: Mode,
    pub(crate) readers: Arc<Readers>,
    pub(crate) rows: RowTable,
    filter_builder: Mutex<()>,
    /// Each caller that waits for write-behind holds a clone.
    waiting: Arc<()>,
    /// The ranges of [`Batch::discard`], each with a write that RocksDB must have first.
    discarded: Mutex<Vec<(u64, (Family, KeyRange))>>,
    on_write_back: Mutex<Option<Box<dyn Fn() + Send>>>,
    pub(crate) orphans: Arc<OrphanControl>,
    pub(crate) health: Arc<HealthState>,
    pub(crate) compactions: Compactions,
    pub(crate) small_disk: Option<SmallDisk>,
    pub(crate) ballast: Ballast,
    pub(crate) shared: Shared,
    /// Kept for the statistics object inside.
    pub(crate) rocksdb_options: rocksdb::Options,
    pub(crate) options: Options,
    pub(crate) dir: PathBuf,
    pub(crate) lock: Option<DirLock>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.db.raw().cancel_all_background_work(true);
    }
}

impl Engine {
    /// Opens the store in `dir` for reading and writing, and makes one if the directory is empty or
    /// absent. A store of format 1 is migrated first ([`crate::recovery::migrate`]).
    ///
    /// # Errors
    /// The directory is in use, holds something else, has another format, or its data are damaged.
    /// A log whose last writes were cut short by a crash is not damaged: a crash may leave it so.
    pub fn open(dir: &Path, options: &Options) -> Result<Engine> {
        migrate::run(dir, options)?;
        let lock = marker::claim(dir)?;
        recovery::recover(dir, &lock.tag, options.damaged_log)?;
        Parts::for_owner(dir, options).open(dir, Mode::Owner, Some(lock), |parts| {
            let descriptors = orphans::descriptors(&parts.shared, &parts.orphans);
            DB::open_cf_descriptors(&parts.rocksdb_options, dir, descriptors)
        })
    }

    /// Opens the store of a stopped process, or the present state of a running one, and changes
    /// nothing.
    ///
    /// # Errors
    /// There is no store, it has another format, or its data are damaged.
    pub fn open_read_only(dir: &Path) -> Result<Engine> {
        marker::read(dir)?;
        Parts::for_tool().open(dir, Mode::ReadOnly, None, |parts| {
            let descriptors = orphans::descriptors(&parts.shared, &parts.orphans);
            DB::open_cf_descriptors_read_only(&parts.rocksdb_options, dir, descriptors, false)
        })
    }

    /// The newest committed value of `key`.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    #[inline]
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        let at = match self.0.rows.get_last(family, key) {
            Ok(found) => return Ok(found.map(Slice::of_row)),
            Err(at) => at,
        };
        let found = self.get_behind(family, key)?;
        self.0.rows.keep(family, key, found.as_deref(), at);
        Ok(found)
    }

    /// Sets `key` to `value`, and returns when that is on the disk. Any number of threads may do so
    /// at once, and then share their syncs. Others may read the value before the call returns.
    ///
    /// # Errors
    /// As for [`Engine::write`].
    pub fn put(
        &self,
        family: Family,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<()> {
        let mut batch = self.log_batch();
        batch.put(family, key, value);
        self.write_and_sync(batch)
    }

    /// Removes `key` in the same way; nothing happens if it is absent.
    ///
    /// # Errors
    /// As for [`Engine::write`].
    pub fn delete(&self, family: Family, key: impl AsRef<[u8]>) -> Result<()> {
        let mut batch = self.log_batch();
        batch.delete(family, key);
        self.write_and_sync(batch)
    }

    /// A synced write would keep other writes and new snapshots waiting during its sync.
    fn write_and_sync(&self, batch: LogBatch) -> Result<()> {
        self.write_log(batch, Durability::Buffered)?;
        self.sync()
    }

    /// The value of `key` in RocksDB: without what is not written behind yet.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    pub fn get_behind(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        let db = &*self.0.db;
        let get = || db.raw().get_pinned_cf_opt(db.handle(family), key, &self.0.reads);
        Ok(may_read_file(get)?.map(Slice::pinned))
    }

    /// Freezes the present state for reading. The orphan filter keeps what the snapshot may look
    /// for.
    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot::take(&self.0.db, &self.0.rows, &self.0.readers)
    }

    /// Freezes the present state for a read within `budget` that touches only what is in memory.
    pub fn budgeted_read(&self, budget: ReadBudget) -> BudgetedRead<'_> {
        self.read_within(budget, Tier::Memory)
    }

    /// The same in either tier. What it reads from the disk stays in the caches.
    pub fn read_within(&self, budget: ReadBudget, tier: Tier) -> BudgetedRead<'_> {
        BudgetedRead::new(self.snapshot(), budget, tier)
    }

    /// An empty batch whose reads see its own writes. [`Engine::write`] commits it.
    pub fn batch(&self) -> Batch<'_> {
        Batch::new(&self.0.db, &self.0.reads, &self.0.rows, &self.0.readers)
    }

    /// An empty batch that cannot be read. [`Engine::write_log`] commits it.
    pub fn log_batch(&self) -> LogBatch {
        LogBatch::new(Arc::clone(&self.0.db))
    }

    /// The same, with room for about this many bytes.
    pub fn sized_log_batch(&self, bytes: usize) -> LogBatch {
        LogBatch::sized(Arc::clone(&self.0.db), bytes)
    }

    /// Writes a batch: all of it or nothing, as one record of the write-ahead log.
    ///
    /// # Errors
    /// The batch may or may not have been written. [`EngineError::action`] says whether to go on.
    pub fn write(&self, batch: Batch<'_>, durability: Durability) -> Result<()> {
        self.write_all(vec![batch], durability)
    }

    /// Writes batches of which none depends on another: all of them or nothing.
    fn write_all(&self, mut batches: Vec<Batch<'_>>, durability: Durability) -> Result<()> {
        refuse_reserved(batches.iter().any(|batch| batch.has_reserved_key))?;
        let _tracked = TrackedWrites::take(&self.0.rows, &mut batches);
        let (mut records, mut changed) = (WriteBatch::default(), Direct::default());
        batches.iter().for_each(|batch| batch.add_records(&mut records, &mut changed));
        let pending = batches.into_iter().map(Batch::into_pending).collect();
        self.write_past(records, &changed, pending, durability)
    }

    /// Whether a write would not have to wait, as things are.
    pub fn has_room(&self) -> bool {
        self.health() == Health::Good && self.0.rows.has_room()
    }

    /// Waits while too much waits for RocksDB. For who is about to fill a batch: its rows take
    /// memory at once.
    ///
    /// # Errors
    /// The disk is full, or RocksDB has failed.
    pub fn wait_for_room(&self) -> Result<()> {
        let rows = &self.0.rows;
        rows.wait_for_room(|| self.health() != Health::Good);
        if rows.has_room() {
            return Ok(());
        }
        self.resume()?;
        let Some(stuck) = self.0.health.stuck_rows() else { return Ok(()) };
        if !stuck.is_full {
            return Err(EngineError::Io { detail: stuck.detail });
        }
        // The deletes that would make room must get past the limit, but memory stays bounded.
        let limit = stuck.dirty_bytes.saturating_add(self.0.options.dirty_bytes);
        if rows.dirty_bytes() <= limit {
            return Ok(());
        }
        Err(EngineError::NoSpace { detail: "the dirty rows do not fit".into() })
    }

    /// Makes the changes of several batches: all of them or nothing. Every read that opens from now
    /// on sees them; RocksDB gets them later ([`crate::rows`]), so a crash may lose them: somebody
    /// else must have them. None of the batches may depend on what another one holds: each was
    /// filled without seeing it.
    ///
    /// Waits while too much waits for RocksDB.
    ///
    /// # Errors
    /// Nothing was changed: the disk is full, or RocksDB has failed. Where a batch deletes a range,
    /// all of them are written at once, and [`EngineError::action`] says whether to go on.
    pub fn write_behind(&self, mut batches: Vec<Batch<'_>>) -> Result<()> {
        if !batches.iter().all(Batch::can_wait) {
            return self.write_all(batches, Durability::Buffered);
        }
        self.wait_for_room()?;
        let rows = &self.0.rows;
        let _tracked = TrackedWrites::take(rows, &mut batches);
        let mut discarded = Vec::new();
        batches.iter_mut().for_each(|batch| discarded.append(&mut batch.discarded));
        let mut pending: Vec<_> = batches.into_iter().map(Batch::into_pending).collect();
        rows.commit(&mut pending);
        for range in discarded {
            self.0.discarded.lock().push((rows.last_published(), range));
        }
        self.tell_written();
        Ok(())
    }

    /// Writes a [`LogBatch`]: all of it or nothing, as one record of the write-ahead log.
    ///
    /// # Errors
    /// The batch may or may not have been written. [`EngineError::action`] says whether to go on.
    pub fn write_log(&self, batch: LogBatch, durability: Durability) -> Result<()> {
        refuse_reserved(batch.has_reserved_key)?;
        let mut tracked = TrackedWrites::new(&self.0.rows);
        for (family, key, _) in &batch.changed.rows {
            if self.0.rows.observers.tracks(*family, key) {
                tracked.add(key);
            }
        }
        self.write_past(batch.raw, &batch.changed, Vec::new(), durability)
    }

    /// A write that goes past the row table.
    fn write_past(
        &self,
        records: WriteBatch,
        changed: &Direct,
        mut batches: Vec<Pending>,
        durability: Durability,
    ) -> Result<()> {
        if changed.is_empty() && batches.is_empty() {
            return self.writing(Some(records), durability);
        }
        let Inner { rows, readers, .. } = &**self.0;
        let _waits = self.hurry();
        let drain = |behind: &Behind<'_>| self.write_rows(behind);
        let write = |unwritten: Option<&Behind<'_>>| {
            self.save_observers()?;
            let records = match unwritten {
                Some(behind) => self.after_rows(behind, &changed.ranges, &records)?,
                // After this write, a discarded range may be in use again.
                None => self.delete_discarded(u64::MAX).map(|()| records)?,
            };
            self.writing(Some(records), durability)
        };
        rows.write_through(readers, changed, &mut batches, drain, write).inspect_err(|_| {
            batches.iter_mut().for_each(|pending| rows.abandon(pending));
        })?;
        self.tell_written();
        Ok(())
    }

    /// Makes everything written so far durable, also while the disk is full.
    ///
    /// # Errors
    /// The sync failed. Nobody knows what the disk holds then: stop the process.
    pub fn sync(&self) -> Result<()> {
        self.writing(None, Durability::Synced)
    }

    /// Declares that `Subkey` and `ZsetScore` hold Redis's collections, and starts the orphan
    /// filter: compactions then drop the rows whose version no record in `Metadata` names. Until
    /// this is called, the open store keeps every row.
    pub fn collect_orphans(&self) {
        self.0.orphans.arm(&self.0.db);
    }

    /// Keeps the orphan filter from dropping anything while the guard lives: for the time in which
    /// a range's metadata and rows do not match.
    pub fn hold_orphans(&self) -> OrphanGuard<'_> {
        self.0.orphans.hold()
    }

    /// The directory of the store.
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// The options the store was opened with.
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Whether writes work, and if not, why.
    pub fn health(&self) -> Health {
        self.0.health.current()
    }

    /// Runs a write, if there is one, and the sync after it, and notes failures for
    /// [`Engine::health`].
    ///
    /// The sync comes second so that the other writer goes on during it: see
    /// [`crate::rocks::families`].
    fn writing(&self, batch: Option<WriteBatch>, durability: Durability) -> Result<()> {
        let Some(notes) = &self.0.notes else {
            return Err(EngineError::Invalid { detail: "the store is open read-only".into() });
        };
        self.0.health.check_fatal()?;
        if let Some(batch) = batch {
            if self.0.health.is_full() {
                self.resume()?;
            }
            let written = notes.write(batch, |batch| {
                self.0.padding.wrote(batch.size_in_bytes());
                self.0.db.raw().write_opt(batch, &self.0.writes)
            });
            written.map_err(EngineError::from_rocksdb).inspect_err(|it| self.note_failure(it))?;
        }
        if durability == Durability::Synced {
            self.pad_log();
            notes.sync(|| self.sync_log(), |write| self.log_of(write))?;
        }
        Ok(())
    }

    /// Notes for [`Engine::health`] that a write failed.
    pub(crate) fn note_failure(&self, error: &EngineError) {
        // A busy engine or a wrong argument says nothing about the store.
        if let EngineError::NoSpace { .. }
        | EngineError::Io { .. }
        | EngineError::Corruption { .. } = error
        {
            self.0.health.fail(error);
        }
    }
}

/// No range would have such a row, so no scan would show it.
fn refuse_reserved(has_reserved_key: bool) -> Result<()> {
    if has_reserved_key {
        let detail = "a key must not begin with 32 bytes of 0xff; nothing was written".into();
        return Err(EngineError::Invalid { detail });
    }
    Ok(())
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Engine({}, {:?})", self.0.dir.display(), self.0.mode)
    }
}
