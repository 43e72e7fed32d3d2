//! This node's copy of the catalog: what applications configure with commands, and every store
//! must know. [`neokv_encoding::catalog`] has the format.
//!
//! ```text
//! CONFIG SET ─► Keeper: a file, or the meta servers ─► this copy ─► settings in effect
//!                  ▲
//! other stores ────┘ read it when the sender tells them, or after their next heartbeat
//! ```
//!
//! A change takes effect only once it is durable. Apply never reads the catalog.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use neokv_encoding::catalog::Catalog;
pub(crate) use neokv_encoding::catalog::FILE;
use neokv_raftstore::state_file::StateFile;
use parking_lot::Mutex;

/// How long an update waits for the updates before it.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the catalog is durable.
pub(crate) trait Keeper: Send + Sync {
    /// Puts the entries of `changes`, if any, and returns the whole catalog. `known` is what the
    /// last call has returned. Calls do not overlap.
    fn update(&self, known: Catalog, changes: Catalog) -> BoxFuture<'_, Result<Catalog, String>>;
}

/// The catalog as this node knows it.
#[derive(Default)]
pub(crate) struct CatalogCopy {
    source: OnceLock<Source>,
    known: Mutex<Catalog>,
    /// Held during an update, so that an older answer never replaces a newer one.
    turn: tokio::sync::Mutex<()>,
}

struct Source {
    keeper: Box<dyn Keeper>,
    apply: Box<dyn Fn(&Catalog) + Send + Sync>,
}

impl CatalogCopy {
    /// Starts with what the last run has kept. `apply` puts that into effect, and every later
    /// version.
    pub(crate) fn open(
        &self,
        keeper: impl Keeper + 'static,
        kept: Catalog,
        apply: impl Fn(&Catalog) + Send + Sync + 'static,
    ) {
        apply(&kept);
        *self.known.lock() = kept;
        self.source.get_or_init(|| Source { keeper: Box::new(keeper), apply: Box::new(apply) });
    }

    /// False on an embedded store that has neither a file nor meta servers for it.
    pub(crate) fn is_open(&self) -> bool {
        self.source.get().is_some()
    }

    /// Whether this copy has all these entries already.
    pub(crate) fn contains(&self, entries: &Catalog) -> bool {
        let known = self.known.lock();
        known.updated(entries).is_ok_and(|updated| updated == *known)
    }

    /// Reads the catalog again.
    pub(crate) async fn refresh(self: Arc<Self>) -> Result<(), String> {
        self.update(Catalog::default()).await
    }

    /// Puts entries durably, and then into effect on this node.
    ///
    /// # Errors
    /// Why that has failed, or its outcome is unknown.
    pub(crate) async fn update(self: Arc<Self>, changes: Catalog) -> Result<(), String> {
        // A task of its own: what is durable must take effect even if the caller leaves.
        let updating = tokio::spawn(async move {
            let source = self.source.get().ok_or("this node has no catalog")?;
            let turn = tokio::time::timeout(QUEUE_TIMEOUT, self.turn.lock()).await;
            let _turn = turn.map_err(|_| "timed out waiting for earlier changes")?;
            let known = self.known.lock().clone();
            let new = source.keeper.update(known.clone(), changes).await?;
            if new != known {
                (source.apply)(&new);
                *self.known.lock() = new;
            }
            Ok(())
        });
        updating.await.unwrap_or_else(|error| Err(error.to_string()))
    }
}

/// Reads the catalog of a data directory; without a file it is empty.
///
/// # Errors
/// The file is corrupt or cannot be read.
pub fn read(dir: &Path) -> io::Result<Catalog> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{FILE}: {error}"));
    Ok(StateFile::new(dir, FILE).read().map_err(named)?.unwrap_or_default())
}

/// Replaces the catalog of a data directory durably. Blocks on disk.
///
/// # Errors
/// A write or sync failed.
pub fn write(dir: &Path, catalog: &Catalog) -> io::Result<()> {
    StateFile::new(dir, FILE).write(catalog)
}

/// The catalog of a standalone server, in this data directory.
pub(crate) struct CatalogFile(pub(crate) PathBuf);

impl Keeper for CatalogFile {
    fn update(&self, known: Catalog, changes: Catalog) -> BoxFuture<'_, Result<Catalog, String>> {
        Box::pin(async move {
            let (new, dir) = (known.updated(&changes)?, self.0.clone());
            if new == known {
                return Ok(new);
            }
            let written = neokv_raftstore::spawn_blocking(move || write(&dir, &new).map(|()| new));
            let written = written.await.unwrap_or_else(|error| Err(error.into()));
            written.map_err(|error| format!("failed to write the file {FILE}: {error}"))
        })
    }
}
