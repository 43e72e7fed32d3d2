//! The data directory of a node: claimed, recovered, and whose it is.
//!
//! ```text
//! Directory::open        the engine claims the directory and recovers what is in it
//!          .identity     whose it is; nobody's before the first start is over
//!          .tag          what tells it from all others before that
//!          .establish    from now on it is this store's
//! ```
//!
//! A server that stands alone gives itself an identity. A store of a cluster gets it from the meta
//! servers, so it opens its directory first, and joins with what it finds there.

use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};

use neokv_encoding::identity::Identity;
use neokv_encoding::level::FLOOR;
use neokv_engine::{Engine, EngineError, Options};
use neokv_meta::owner::{self, Owner};
use neokv_raftstore::fence::{Fence, FenceError};
use neokv_raftstore::monitor::Monitor;
use neokv_raftstore::{ActiveLevel, Clock};

use super::NodeError;
use super::resources::Resources;
use crate::config::{Config, DamagedLog};
use crate::process::identity;
use crate::process::open_files::OpenFiles;
use crate::state::observers::Observers;

/// Refuses a `--format-level` below the floor, before anything is written: the operator wants a way
/// back that would be lost. A directory at the floor has lost that already.
fn check_format_level(config: &Config) -> Result<(), NodeError> {
    let asked = u32::try_from(config.format_level).unwrap_or(u32::MAX);
    let stored = || neokv_engine::identity::stored_format_level(&config.dir);
    if (1..FLOOR).contains(&asked) && stored().is_none_or(|level| level < FLOOR) {
        return Err(NodeError::LevelTooLow(asked));
    }
    Ok(())
}

/// A data directory that this process has claimed.
pub struct Directory {
    config: Config,
    engine: Engine,
    known: Option<Identity>,
    pub(super) observers: Observers,
    pub(super) level: ActiveLevel,
    pub(super) clock: Clock,
    /// Of a store of a cluster.
    pub(super) run: OnceLock<(Arc<Fence>, Arc<Monitor>)>,
}

impl Directory {
    /// Claims the directory of these settings and recovers what is in it. That reads the disk, so
    /// it runs on the blocking pool.
    ///
    /// # Errors
    /// The directory is in use, of another format, damaged, or cannot be written.
    pub async fn open(config: &Config) -> Result<Directory, NodeError> {
        let config = config.clone();
        let opening = neokv_raftstore::spawn_blocking(move || {
            check_format_level(&config)?;
            let at = |source| NodeError::Directory { dir: config.dir.clone(), source };
            let engine = Engine::open(&config.dir, &engine_options(&config)).map_err(at)?;
            let observers = Observers::of(&engine).map_err(at)?;
            let known = neokv_engine::identity::read(&engine).map_err(at)?;
            tracing::info!(dir = %config.dir.display(), new = known.is_none(), "opened the data \
                directory");
            let (level, clock, run) = Default::default();
            Ok(Directory { config, engine, known, observers, level, clock, run })
        });
        opening.await.map_err(|error| NodeError::Crashed(error.to_string()))?
    }

    /// Refuses the directory of another kind of server, before anything in it changes.
    pub(crate) async fn check_owner(config: &Config, expected: Owner) -> Result<(), NodeError> {
        let dir = config.dir.clone();
        let checking = neokv_raftstore::spawn_blocking(move || {
            owner::check(&dir, expected).map_err(|source| NodeError::WrongOwner { dir, source })
        });
        checking.await.map_err(|error| NodeError::Crashed(error.to_string()))?
    }

    /// Whose it is, if it is somebody's.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.known.as_ref()
    }

    /// Sixteen random bytes that no other directory has, from its first start on.
    #[must_use]
    pub fn tag(&self) -> Vec<u8> {
        neokv_engine::identity::directory_tag(&self.engine).map(Vec::from).unwrap_or_default()
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Records a start as a store of a cluster. Returns what keeps the store from voting with a
    /// stale directory, and from leading with a wrong clock or a stalled disk.
    pub(crate) async fn start_run(&self) -> Result<(Arc<Fence>, Arc<Monitor>), NodeError> {
        let engine = self.engine.clone();
        let is_trusted = self.config.trust_directory;
        let opened = neokv_raftstore::spawn_blocking(move || Fence::open(&engine, is_trusted));
        let fence = match opened.await.map_err(|error| NodeError::Crashed(error.to_string()))? {
            Ok(fence) => fence,
            Err(FenceError::Io(source)) => {
                let (dir, detail) = (
                    self.config.dir.clone(),
                    format!("failed to access the lineage file: {source}"),
                );
                let source = match source.kind() {
                    std::io::ErrorKind::StorageFull => EngineError::NoSpace { detail },
                    _ => EngineError::Io { detail },
                };
                return Err(NodeError::Directory { dir, source });
            }
            Err(stale) => return Err(NodeError::Stale { why: stale.to_string() }),
        };
        let monitor = Monitor::new(self.clock.clone(), self.config.max_clock_offset);
        Ok(self.run.get_or_init(|| (fence, monitor)).clone())
    }

    /// Makes it the directory of this store, or checks that it is. Without a cluster's id it keeps
    /// its own, or draws one.
    pub(super) async fn establish(
        self,
        cluster_id: Option<u64>,
        store_id: u64,
    ) -> Result<(Engine, Identity), NodeError> {
        let Directory { config, engine, known, .. } = self;
        let cluster_id = cluster_id
            .or(known.map(|identity| identity.cluster_id))
            .unwrap_or_else(identity::random);
        let writing = neokv_raftstore::spawn_blocking(move || {
            neokv_engine::identity::establish(&engine, cluster_id, store_id)
                .map_err(|source| NodeError::Directory { dir: config.dir, source })?;
            let format_version = neokv_engine::identity::format_level(&engine);
            Ok((engine, Identity { format_version, cluster_id, store_id }))
        });
        writing.await.map_err(|error| NodeError::Crashed(error.to_string()))?
    }
}

/// With this many open files allowed RocksDB keeps all of them open, which spares a cache look-up.
const MANY_FILES: usize = 1 << 16;

fn engine_options(config: &Config) -> Options {
    let (resources, files) = (Resources::of(config), OpenFiles::now());
    Options {
        block_cache_bytes: resources.block_cache,
        memtable_bytes: resources.write_buffer,
        dirty_bytes: resources.write_behind,
        row_bytes: resources.row_table,
        max_open_files: u32::try_from(files.cached_tables())
            .ok()
            .filter(|_| files.storage < MANY_FILES),
        max_wal_bytes: config.wal_limit,
        background_bytes_per_second: NonZeroU64::new(config.background_io_limit),
        background_jobs: resources.background_jobs,
        low_space_bytes: config.disk_reserve,
        damaged_log: match config.damaged_log {
            DamagedLog::Refuse => neokv_engine::DamagedLog::Refuse,
            DamagedLog::Accept => neokv_engine::DamagedLog::Accept,
        },
        ..Options::default()
    }
}
