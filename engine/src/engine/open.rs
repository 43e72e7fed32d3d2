//! Opening RocksDB, and building the engine around it.

use std::path::Path;
use std::sync::Arc;

use neokv_encoding::family::Family;
use neokv_encoding::key::IDENTITY;
use parking_lot::Mutex;
use rocksdb::{DB, ReadOptions, WriteOptions};

use super::compactor::{Compactions, Compactor};
use super::write_behind::{WriteBehind, files};
use super::{Engine, Handle, Inner, Mode};
use crate::base::error::{EngineError, Result};
use crate::base::options::Options;
use crate::disk::ballast::Ballast;
use crate::disk::marker::{self, DirLock};
use crate::disk::reserve::{self, SmallDisk};
use crate::engine::orphans::OrphanControl;
use crate::recovery::padding::Padding;
use crate::recovery::synced::{LogFinder, SyncedNotes};
use crate::rocks::db::Db;
use crate::rocks::families::{self, Shared};
use crate::rocks::health::{HealthState, Listener};
use crate::rocks::misses::Credit;
use crate::rows::readers::Readers;
use crate::rows::{Bounds, RowTable};
use crate::simulation;

/// What is made before RocksDB opens and kept after.
pub(super) struct Parts {
    options: Options,
    small_disk: Option<SmallDisk>,
    pub(super) shared: Shared,
    readers: Arc<Readers>,
    pub(super) orphans: Arc<OrphanControl>,
    health: Arc<HealthState>,
    pub(super) rocksdb_options: rocksdb::Options,
}

impl Parts {
    fn new(options: &Options) -> Parts {
        let shared = Shared::new(options);
        let readers = Arc::new(Readers::new());
        let health = Arc::new(HealthState::default());
        let mut rocksdb_options = families::database(options, &shared);
        rocksdb_options.add_event_listener(Listener(Arc::clone(&health)));
        let orphans = OrphanControl::new(Arc::clone(&readers));
        let (options, small_disk) = (options.clone(), None);
        Parts { options, small_disk, shared, readers, orphans, health, rocksdb_options }
    }

    /// For the owner: with buffers, files and compactions that fit its disk.
    pub(super) fn for_owner(dir: &Path, options: &Options) -> Parts {
        let (mut options, small_disk) = (options.clone(), SmallDisk::of(dir, options));
        if let Some(sizes) = small_disk {
            tracing::info!(
                ?sizes,
                "the disk and its reserve are small; limiting buffers and files"
            );
            options.dirty_bytes = options.dirty_bytes.min(sizes.dirty_bytes);
            options.max_wal_bytes = options.max_wal_bytes.min(sizes.wal_bytes);
        }
        let mut parts = Parts { small_disk, ..Parts::new(&options) };
        let shared = &mut parts.shared;
        shared.file_bytes = small_disk.map_or(shared.file_bytes, |sizes| sizes.file_bytes);
        // RocksDB starts compactions before the compactor could hold them back.
        shared.starts_held_back = !reserve::has_room_to_compact(dir, &options);
        parts
    }

    /// For a tool: small caches, nothing created, and no log file in a directory that is not the
    /// tool's.
    pub(super) fn for_tool() -> Parts {
        let options =
            Options { block_cache_bytes: 32 << 20, statistics: false, ..Options::default() };
        let mut parts = Parts::new(&options);
        parts.rocksdb_options.create_if_missing(false);
        parts.rocksdb_options.create_missing_column_families(false);
        parts.rocksdb_options.set_callback_logger(rocksdb::LogLevel::Warn, |level, message| {
            tracing::debug!(?level, message, "RocksDB");
        });
        parts
    }

    pub(super) fn open(
        self,
        dir: &Path,
        mode: Mode,
        lock: Option<DirLock>,
        open: impl FnOnce(&Parts) -> std::result::Result<DB, rocksdb::Error>,
    ) -> Result<Engine> {
        let db = open(&self).map_err(|error| explain_open(dir, error))?;
        let db = Db::resolve(db)?;
        let is_owner = matches!(mode, Mode::Owner);
        // Only the owner knows of every write, so only it may keep what it has read.
        let rows = if is_owner { self.options.row_bytes } else { 0 };
        let bounds = Bounds { dirty: self.options.dirty_bytes, rows };
        let inner = Arc::new(Inner {
            db,
            reads: ReadOptions::default(),
            cached_reads: families::cached_reads(),
            credit: Credit::default(),
            writes: WriteOptions::default(),
            notes: lock.as_ref().map(|lock| SyncedNotes::new(lock.tag)),
            log_finder: LogFinder::new(dir.to_path_buf()),
            padding: Padding::default(),
            mode,
            readers: self.readers,
            rows: RowTable::new(bounds),
            filter_builder: Mutex::default(),
            waiting: Arc::default(),
            discarded: Mutex::default(),
            on_write_back: Mutex::default(),
            orphans: self.orphans,
            health: self.health,
            compactions: Compactions::default(),
            small_disk: self.small_disk,
            ballast: Ballast::default(),
            shared: self.shared,
            rocksdb_options: self.rocksdb_options,
            options: self.options,
            dir: dir.to_path_buf(),
            lock,
        });
        let engine = start_threads(inner, is_owner)?;
        if let Some(notes) = &engine.0.notes {
            // RocksDB has flushed what it recovered from the write-ahead log.
            notes.sequence.advance(engine.0.db.raw().latest_sequence_number());
            files::finish(&engine)?;
            engine.0.rows.key_counts.enable();
            engine.filter_if_empty();
        } else {
            engine.0.rows.observers.ignore_locks();
        }
        if let Some(record) = engine.get(Family::Default, IDENTITY)? {
            marker::decode_identity(dir, &record)?;
        }
        Ok(engine)
    }
}

fn start_threads(inner: Arc<Inner>, is_owner: bool) -> Result<Engine> {
    // The threads have a handle of their own, without threads.
    let handle = Handle { _write_behind: None, _compactor: None, inner: Arc::clone(&inner) };
    let own = Engine(Arc::new(handle));
    let write_behind = is_owner.then(|| WriteBehind::start(own.clone())).transpose()?;
    // A simulation compacts by its own clock.
    let compacts = is_owner && !simulation::is_active();
    let compactor = compacts.then(|| Compactor::start(own)).transpose()?;
    Ok(Engine(Arc::new(Handle { _write_behind: write_behind, _compactor: compactor, inner })))
}

/// RocksDB's own lock is the second line: it also refuses a process that does not know our marker
/// file.
fn explain_open(dir: &Path, error: rocksdb::Error) -> EngineError {
    let message: &str = error.as_ref();
    if message.contains("lock hold by current process") || message.contains("While lock file") {
        return EngineError::Locked { dir: dir.to_path_buf() };
    }
    EngineError::from_rocksdb(error)
}
