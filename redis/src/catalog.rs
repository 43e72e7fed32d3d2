//! This node's copy of the catalog: what applications configure with commands, and every store
//! must know. [`neokv_encoding::catalog`] has the format.
//!
//! ```text
//! a change   1 read the newest catalog from its keeper: a file, or the meta servers
//!            2 edit it
//!            3 compare-and-set; if another store was faster, again from 1
//!            4 put it into effect here, and send it to the other stores
//!            5 wait until those that did not answer have lost their leases
//! ```
//!
//! A change takes effect only once it is durable. Apply never reads the catalog.
//!
//! A store's copy is *fresh* while it has a lease, which covers its namespaces too. It then holds
//! every acknowledged change. Otherwise the store serves no keys, and refuses users.
//! `cluster::catalog` renews the lease.
//!
//! Besides settings and users it holds the libraries of [`functions`], search [`indexes`] with
//! their [`aliases`], and the namespaces that a cut-over has put behind a [`fence`]. Its keeper
//! also hands out [`timestamps`].

pub(crate) mod aliases;
pub mod fence;
pub(crate) mod functions;
pub(crate) mod indexes;
mod suspend;
pub(crate) mod timestamps;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use neokv_encoding::catalog::Catalog;
pub(crate) use neokv_encoding::catalog::FILE;
pub(crate) use neokv_meta::leases::LEASE;
use neokv_meta::leases::LEASE_WITH_DRIFT;
use neokv_raftstore::state_file::StateFile;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::suspend::Suspends;
use crate::error::CommandError;

/// How long a change waits for other changes, on this node and on others.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// A process that notices the end of its lease this late was paused.
const LATE: Duration = Duration::from_millis(250);

/// How long after such a pause, or a start, clients wait for a renewal, and how often they check.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The reply to a command that must not run while the copy is not fresh.
pub(crate) fn stale() -> CommandError {
    CommandError::custom(
        "TRYAGAIN this store cannot verify access rights: it reaches neither the meta servers nor \
         a majority of the stores",
    )
}

/// Why a change was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// The edit has returned this error.
    #[error("{0}")]
    Rejected(CommandError),
    /// Nothing has changed.
    #[error("nothing was changed: {0}")]
    Failed(String),
    #[error("outcome unknown, the change may or may not have been applied: {0}")]
    Unknown(String),
    /// It is durable, but stores that are cut off from the meta servers may miss it.
    #[error("the change is stored, but {0}; repeat the command when more servers are reachable")]
    Unconfirmed(String),
}

impl From<ChangeError> for CommandError {
    fn from(error: ChangeError) -> CommandError {
        match error {
            ChangeError::Rejected(error) => error,
            other => CommandError::custom(format!("ERR {other}")),
        }
    }
}

/// How long a change waits, once it is durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// The stores that are up have answered. The others learn of it when they renew their leases.
    Sent,
    /// No store serves without it. That takes a lease if one has just stopped answering.
    Binding,
}

/// What a [`Keeper`] returns.
pub(crate) type Kept<'k, T> = BoxFuture<'k, Result<T, ChangeError>>;

/// Where the catalog is durable. The defaults suit a catalog that only this node changes.
pub(crate) trait Keeper: Send + Sync {
    /// Stores `new` if the kept catalog still has its version. Returns what was stored, with a
    /// later version; `None` if another change came first. Calls do not overlap.
    fn replace(&self, new: Catalog) -> Kept<'_, Option<Arc<Catalog>>>;

    /// Whether other nodes change the catalog too.
    fn is_shared(&self) -> bool {
        false
    }

    /// The newest catalog; `None` if it has the version `known`.
    fn read(&self, _known: u64) -> Kept<'_, Option<Catalog>> {
        Box::pin(async { Ok(None) })
    }

    /// Syncs this node's copy to its disk.
    fn cache(&self) -> Kept<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Sends this node's copy to the other stores, and waits for their answers.
    fn distribute(&self) -> Kept<'_, Distributed> {
        Box::pin(async { Ok(Distributed::default()) })
    }

    /// Waits until no store serves without what was distributed.
    fn wait_until_binding(&self, _: Distributed) -> Kept<'_, ()> {
        Box::pin(async { Ok(()) })
    }
}

/// A catalog that was sent to the stores.
#[derive(Default)]
pub(crate) struct Distributed {
    pub(crate) version: u64,
    /// The stores that have synced it.
    pub(crate) confirmed: Vec<u64>,
}

/// The catalog as this node knows it.
#[derive(Default)]
pub(crate) struct CatalogCopy {
    source: OnceLock<Source>,
    current: ArcSwap<Catalog>,
    /// Held while a catalog is put into effect.
    state: Mutex<State>,
    /// The end of the lease, in milliseconds after [`Source::opened`].
    lease_end_ms: AtomicU64,
    suspends: Suspends,
    /// Held during a change, so that the changes of one node do not conflict with each other.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// False on a store that has neither a cached catalog nor received one.
    is_known: bool,
    /// What `apply` has last seen.
    was_fresh: bool,
    /// When the process started, or last found that it had been paused beyond its lease.
    resumed: Option<Instant>,
    /// When it last found that the machine had been suspended.
    woken: Option<Instant>,
    /// When it last helped another store to renew a lease. An earlier run may have, until its end.
    vouched: Option<Instant>,
}

struct Source {
    keeper: Box<dyn Keeper>,
    apply: Box<dyn Fn(&Catalog) + Send + Sync>,
    /// `None` if the keeper is not shared: the copy then needs no lease.
    opened: Option<Instant>,
}

impl CatalogCopy {
    /// Starts with what the last run has kept. `apply` puts that into effect. It is called again
    /// whenever the entries or [`CatalogCopy::is_fresh`] change, and never concurrently.
    pub(crate) fn open(
        &self,
        keeper: impl Keeper + 'static,
        kept: Option<Catalog>,
        apply: impl Fn(&Catalog) + Send + Sync + 'static,
    ) {
        let mut state = self.state.lock();
        let opened = keeper.is_shared().then(Instant::now);
        *state = State {
            is_known: kept.is_some(),
            was_fresh: opened.is_none(),
            resumed: opened,
            woken: None,
            vouched: opened,
        };
        self.suspends.note(suspend::total_ms());
        self.current.store(Arc::new(kept.unwrap_or_default()));
        let source = Source { keeper: Box::new(keeper), apply: Box::new(apply), opened };
        (self.source.get_or_init(|| source).apply)(&self.current());
    }

    /// False on an embedded store that has neither a file nor meta servers for it.
    pub(crate) fn is_open(&self) -> bool {
        self.source.get().is_some()
    }

    fn keeper(&self) -> Result<&dyn Keeper, ChangeError> {
        let keeper = self.source.get().map(|source| &*source.keeper);
        keeper.ok_or_else(|| ChangeError::Failed("this node has no catalog".into()))
    }

    /// The catalog that is in effect.
    pub(crate) fn current(&self) -> Arc<Catalog> {
        self.current.load_full()
    }

    /// The same, unless this store has never had one.
    pub(crate) fn known(&self) -> Option<Arc<Catalog>> {
        self.state.lock().is_known.then(|| self.current())
    }

    /// The same, for another store that renews its lease by it.
    pub(crate) fn vouch(&self) -> Option<Arc<Catalog>> {
        self.state.lock().vouched = Some(Instant::now());
        self.known()
    }

    /// How long a lease may still last that this store has vouched for.
    pub(crate) fn vouched_for(&self) -> Duration {
        let vouched = self.state.lock().vouched;
        vouched.map_or(Duration::ZERO, |at| LEASE_WITH_DRIFT.saturating_sub(at.elapsed()))
    }

    /// Whether the copy holds every change that was acknowledged as [`Until::Binding`].
    pub(crate) fn is_fresh(&self) -> bool {
        !self.lease_left().is_zero()
    }

    /// How long the copy stays fresh without another confirmation.
    pub(crate) fn lease_left(&self) -> Duration {
        // First, because the end is reset before a suspend is noted.
        if self.lease_end().is_some() && self.suspends.has_grown(suspend::total_ms()) {
            return Duration::ZERO;
        }
        self.lease_end().map_or(LEASE, |end| end.saturating_duration_since(Instant::now()))
    }

    /// `None` if the copy needs no lease.
    fn lease_end(&self) -> Option<Instant> {
        let end = Duration::from_millis(self.lease_end_ms.load(Ordering::Acquire));
        Some(self.source.get()?.opened? + end)
    }

    /// Gives a store that has just started, or was paused beyond its lease, a moment to renew it.
    /// One that has been running has tried already, so its clients do not wait.
    pub(crate) async fn wait_after_pause(&self) {
        while !self.is_fresh() {
            self.check_lease();
            if self.state.lock().resumed.is_none_or(|it| it.elapsed() >= RENEWAL_TIMEOUT) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Renews the lease: the copy and the namespaces are as new as those of the meta servers, or of
    /// a majority of the stores, were at `asked`.
    pub(crate) fn confirm(&self, asked: Instant) {
        let mut state = self.state.lock();
        // Clients may have logged in since the lease ended, even if `apply` never saw that end.
        let had_ended = !self.is_fresh();
        self.end_after_suspend(&mut state, suspend::total_ms());
        // An answer from before a suspend is older than the clock says.
        if let Some(opened) = self.source.get().and_then(|source| source.opened)
            && state.woken.is_none_or(|woken| asked >= woken)
        {
            let end = (asked + LEASE).saturating_duration_since(opened).as_millis();
            self.lease_end_ms.fetch_max(end.try_into().unwrap_or(u64::MAX), Ordering::Release);
        }
        self.apply(&mut state, had_ended);
    }

    /// Puts the end of the lease into effect, if it has ended.
    pub(crate) fn check_lease(&self) {
        let mut state = self.state.lock();
        self.end_after_suspend(&mut state, suspend::total_ms());
        self.apply(&mut state, false);
    }

    /// Ends the lease if the machine was suspended since the last call.
    fn end_after_suspend(&self, state: &mut State, total_ms: u64) {
        if self.suspends.has_grown(total_ms) {
            self.lease_end_ms.store(0, Ordering::Release);
            self.suspends.note(total_ms);
            state.woken = Some(Instant::now());
            state.resumed = state.woken;
        }
    }

    fn apply(&self, state: &mut State, is_forced: bool) {
        let is_fresh = self.is_fresh();
        let has_flipped = std::mem::replace(&mut state.was_fresh, is_fresh) != is_fresh;
        if has_flipped && self.lease_end().is_some_and(|end| end.elapsed() >= LATE) {
            state.resumed = Some(Instant::now());
        }
        if let Some(source) = self.source.get().filter(|_| has_flipped || is_forced) {
            (source.apply)(&self.current());
        }
    }

    /// Puts `new` into effect if it is newer than the copy, or the copy has the version `replaces`.
    pub(crate) fn adopt(&self, new: impl Into<Arc<Catalog>>, replaces: Option<u64>) {
        let (new, mut state, old) = (new.into(), self.state.lock(), self.current());
        state.is_known = true;
        if new.version > old.version || replaces == Some(old.version) {
            let has_new_entries = !Arc::ptr_eq(&new, &old) && !new.has_same_entries(&old);
            self.current.store(new);
            self.apply(&mut state, has_new_entries);
        }
    }

    /// Syncs the copy to this store's disk.
    pub(crate) async fn cache(&self) -> Result<(), ChangeError> {
        self.keeper()?.cache().await
    }

    /// Reads the newest catalog from the keeper.
    pub(crate) async fn refresh(&self) -> Result<Arc<Catalog>, ChangeError> {
        let known = self.current();
        let newest = self.keeper()?.read(known.version).await?;
        // The keeper's catalog counts even if it is older, as after a rebuild of the meta servers.
        self.adopt(newest.map_or_else(|| Arc::clone(&known), Arc::new), Some(known.version));
        Ok(self.current())
    }

    /// Changes the catalog atomically, and returns what `edit` has returned once the change is
    /// durable and `until` holds. `edit` runs again if another store was faster.
    pub(crate) async fn change<T: Send + 'static>(
        self: Arc<Self>,
        until: Until,
        mut edit: impl FnMut(&mut Catalog) -> Result<T, CommandError> + Send + 'static,
    ) -> Result<T, ChangeError> {
        // A task of its own: what is durable must take effect even if the caller leaves.
        let changing = tokio::spawn(async move {
            let (keeper, deadline) = (self.keeper()?, Instant::now() + QUEUE_TIMEOUT);
            let busy = || ChangeError::Failed("timed out waiting for other changes".into());
            // Held while the catalog is sent, so that stores that have lost a conflict can win.
            let turn = tokio::time::timeout_at(deadline, self.turn.lock()).await;
            let turn = turn.map_err(|_| busy())?;
            let result = loop {
                let old = self.refresh().await?;
                let mut new = Catalog::clone(&old);
                let result = edit(&mut new).map_err(ChangeError::Rejected)?;
                if new == *old {
                    break result;
                }
                new.check_size(&old).map_err(ChangeError::Failed)?;
                if let Some(stored) = keeper.replace(new).await? {
                    self.adopt(stored, None);
                    break result;
                }
                if Instant::now() >= deadline {
                    return Err(busy());
                }
            };
            // Even if nothing has changed: this may repeat a change whose outcome was unknown.
            let distributed = keeper.distribute().await?;
            drop(turn);
            if until == Until::Binding {
                keeper.wait_until_binding(distributed).await?;
            }
            Ok(result)
        });
        changing.await.unwrap_or_else(|error| Err(ChangeError::Unknown(error.to_string())))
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

/// As [`write()`], on a thread that may block.
pub(crate) async fn save(dir: PathBuf, catalog: Arc<Catalog>) -> Result<(), ChangeError> {
    let written = neokv_raftstore::spawn_blocking(move || write(&dir, &catalog)).await;
    // The file may have been renamed before a sync failed.
    let unknown = |error| ChangeError::Unknown(format!("failed to write the file {FILE}: {error}"));
    written.unwrap_or_else(|error| Err(error.into())).map_err(unknown)
}

/// The catalog of a standalone server, in this data directory.
pub(crate) struct CatalogFile(pub(crate) PathBuf);

impl Keeper for CatalogFile {
    fn replace(&self, mut new: Catalog) -> Kept<'_, Option<Arc<Catalog>>> {
        Box::pin(async move {
            new.version = new.version.saturating_add(1);
            let new = Arc::new(new);
            save(self.0.clone(), Arc::clone(&new)).await.map(|()| Some(new))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Shared;

    impl Keeper for Shared {
        fn replace(&self, _: Catalog) -> Kept<'_, Option<Arc<Catalog>>> {
            Box::pin(async { Ok(None) })
        }

        fn is_shared(&self) -> bool {
            true
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspend_ends_the_lease_and_voids_the_answers_from_before() {
        let copy = CatalogCopy::default();
        copy.open(Shared, None, |_| {});
        let before = Instant::now();
        copy.confirm(before);
        assert!(copy.is_fresh());
        tokio::time::advance(Duration::from_millis(1)).await;
        copy.end_after_suspend(&mut copy.state.lock(), suspend::total_ms() + 60_000);
        copy.confirm(before);
        assert!(!copy.is_fresh());
        copy.confirm(Instant::now());
        assert!(copy.is_fresh());
    }
}
