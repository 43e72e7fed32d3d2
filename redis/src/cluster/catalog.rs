//! The catalog of a cluster: the meta servers keep it, and each store has a copy under a lease.
//!
//! ```text
//! a change    is acknowledged once the meta servers and half of the stores have synced it, and the
//!             other stores have it too or have lost their leases
//! the lease   is renewed by a heartbeat; without one, by asking a majority of the stores
//! ```
//!
//! Any majority includes one of that half, so either renewal brings every acknowledged change. An
//! outage of the meta servers therefore stops changes but not clients, and only a store that is cut
//! off from both loses its lease. The lease covers the namespaces too. [`neokv_meta::leases`] has
//! the part of the meta servers.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use neokv_encoding::catalog::{Catalog, FILE};
use neokv_encoding::raft::PeerRole;
use neokv_meta::api;
use neokv_meta::client::Client;
use neokv_meta::registry::MetaError;
use neokv_raftstore::task;
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::kept::{KeptFile, WAIT};
use super::namespaces::NamespaceTable;
use super::routes::{RouteTable, Routes};
use crate::catalog::{self, CatalogCopy, ChangeError, Distributed, Keeper, Kept, LEASE};
use crate::peers::rpc::{Question, RenewLease, Renewal, Response};
use crate::server::Context;

/// How long after the last renewal the other stores are asked.
const RENEW_AFTER: Duration = Duration::from_secs(3);

/// Pause between two attempts at that.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a change waits for this store's own disk.
const CACHE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a starting store checks whether it has a catalog.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct MetaCatalog {
    context: Weak<Context>,
    client: Arc<Client>,
    cluster: u64,
    dir: PathBuf,
    /// The version in the file. Held while the file is written.
    cached: Arc<Mutex<Option<u64>>>,
}

impl MetaCatalog {
    fn context(&self) -> Result<Arc<Context>, ChangeError> {
        self.context.upgrade().ok_or_else(|| ChangeError::Unknown("the store has stopped".into()))
    }
}

fn failure(error: MetaError) -> ChangeError {
    match error {
        MetaError::Unknown { why } | MetaError::Stopped { why } => ChangeError::Unknown(why),
        other => ChangeError::Failed(other.to_string()),
    }
}

impl Keeper for MetaCatalog {
    fn replace(&self, new: Catalog) -> Kept<'_, Option<Arc<Catalog>>> {
        Box::pin(async move {
            let stored = self.client.replace_catalog(self.cluster, &new).await;
            Ok(stored.map_err(failure)?.map(Arc::new))
        })
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn read(&self, known: u64) -> Kept<'_, Option<Catalog>> {
        Box::pin(async move {
            let read = self.client.catalog(self.cluster, Some(known)).await;
            read.map_err(|error| ChangeError::Failed(error.to_string()))
        })
    }

    fn cache(&self) -> Kept<'_, ()> {
        Box::pin(async move {
            let mut cached = Arc::clone(&self.cached).lock_owned().await;
            let current = self.context()?.schema.catalog().current();
            if *cached == Some(current.version) {
                return Ok(());
            }
            let saving = catalog::save(self.dir.clone(), Arc::clone(&current));
            // A task of its own keeps the lock until the write ends, even if the caller leaves.
            let saved = task::spawn(async move {
                let saved = saving.await;
                *cached = saved.is_ok().then_some(current.version);
                saved.inspect_err(|error| tracing::warn!(%error, "failed to cache the catalog"))
            });
            saved.await.unwrap_or_else(|error| Err(ChangeError::Unknown(error.to_string())))
        })
    }

    fn distribute(&self) -> Kept<'_, Distributed> {
        Box::pin(async move {
            let context = self.context()?;
            let (peers, current) = (&context.services.peers, context.schema.catalog().current());
            let request = Question::AdoptCatalog(current.to_bytes()).into();
            let others = peers.answers(request, peers.up()).collect::<Vec<_>>();
            let (here, others) = tokio::join!(timeout(CACHE_TIMEOUT, self.cache()), others);
            let others = others.iter().filter(|(_, answer)| answer.has_effect());
            let here = matches!(here, Ok(Ok(()))).then(|| context.store.id());
            let confirmed = others.map(|(store, _)| *store).chain(here).collect();
            Ok(Distributed { version: current.version, confirmed })
        })
    }

    fn wait_until_binding(&self, Distributed { version, confirmed }: Distributed) -> Kept<'_, ()> {
        Box::pin(async move {
            let waited = self.client.wait_until_binding(self.cluster, Some(version), confirmed);
            waited.await.map_err(|why| ChangeError::Unconfirmed(why.to_string()))
        })
    }
}

/// Keeps a store's copies of the catalog and of the namespaces current, and renews their lease.
#[derive(Clone)]
pub(super) struct CatalogFollower {
    context: Arc<Context>,
    copy: Arc<CatalogCopy>,
    namespaces: NamespaceTable,
    routes: RouteTable,
    /// [`MetaCatalog::cached`].
    cached: Arc<Mutex<Option<u64>>>,
    /// The versions of the namespaces and of the catalog at the last read.
    read_at: Arc<parking_lot::Mutex<Option<(String, u64)>>>,
}

/// The state of a store before it sends a heartbeat.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    at: Instant,
    /// [`NamespaceTable::catalog_version`].
    namespaces: u64,
}

/// The versions of the catalog that a store's copies have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Versions {
    catalog: u64,
    namespaces: u64,
    are_synced: bool,
}

impl CatalogFollower {
    /// Puts the cached catalog into effect. Reads a file.
    pub(super) fn open(
        context: &Arc<Context>,
        client: Arc<Client>,
        cluster: u64,
        namespaces: NamespaceTable,
        routes: RouteTable,
    ) -> Self {
        let dir = context.settings.config.dir.clone();
        let kept = KeptFile::new(&dir, FILE).load::<Catalog>();
        let cached = Arc::new(Mutex::new(kept.as_ref().map(|kept| kept.version)));
        let keeper = MetaCatalog {
            context: Arc::downgrade(context),
            client,
            cluster,
            dir,
            cached: Arc::clone(&cached),
        };
        context.services.maxmemory.forget_options();
        context.open_catalog(keeper, kept);
        let (context, copy) = (Arc::clone(context), context.schema.catalog());
        CatalogFollower { context, copy, namespaces, routes, cached, read_at: Arc::default() }
    }

    /// Whenever these change, a change may be waiting for the next heartbeat.
    pub(super) fn versions(&self) -> Versions {
        let namespaces = self.namespaces.catalog_version();
        let cached = self.cached.try_lock().ok().and_then(|cached| *cached);
        let are_synced = self.namespaces.is_synced() && cached.is_some_and(|it| it >= namespaces);
        Versions { catalog: self.copy.current().version, namespaces, are_synced }
    }

    /// What a heartbeat says of the copies.
    pub(super) fn report(&self) -> api::Copies {
        let versions = self.versions();
        let in_effect = versions.catalog.min(versions.namespaces);
        // After the versions, so that it covers every renewal by older ones.
        let vouched_ms = self.copy.vouched_for().as_millis().try_into().unwrap_or(u64::MAX);
        api::Copies {
            in_effect,
            synced: if versions.are_synced { in_effect } else { 0 },
            vouched_ms,
        }
    }

    /// Call it before a heartbeat is sent.
    pub(super) fn ask(&self) -> Asked {
        Asked { at: Instant::now(), namespaces: self.namespaces.catalog_version() }
    }

    /// Follows the reply to a heartbeat, which has the namespaces if they have changed.
    pub(super) async fn follow(&self, namespaces: Option<api::Namespaces>, asked: Asked) {
        let version = namespaces.as_ref().map(|message| message.version.clone());
        let has_catalog = self.read(version.unwrap_or_else(|| self.namespaces.version())).await;
        // Those of the meta servers count even if they are older, as after a rebuild, unless
        // another store has sent newer ones meanwhile.
        let is_adopted = namespaces.is_some_and(|message| match has_catalog {
            true => self.namespaces.adopt(message, Some(asked.namespaces)),
            false => self.namespaces.adopt_without_catalog(message, asked.namespaces),
        });
        if has_catalog {
            self.copy.confirm(asked.at);
        }
        if is_adopted {
            self.namespaces.keep().await;
        }
    }

    /// Reads the catalog, and returns whether the copy is current. The version of the namespaces
    /// changes with the catalog, so an equal one needs no read.
    async fn read(&self, namespaces: String) -> bool {
        let now = (namespaces, self.copy.current().version);
        if self.read_at.lock().as_ref() == Some(&now) {
            return true;
        }
        let read = self.copy.refresh().await;
        let read = read.inspect_err(|error| tracing::warn!(%error, "failed to read the catalog"));
        let Ok(newest) = read else { return false };
        *self.read_at.lock() = Some((now.0, newest.version));
        // Heartbeats must go on while the disk is stalled.
        let copy = Arc::clone(&self.copy);
        let _goes_on = timeout(WAIT, task::spawn(async move { copy.cache().await })).await;
        true
    }

    /// Waits until the store has a catalog, however old. Without one it would not know that the
    /// default user has a password.
    pub(super) async fn known(&self) {
        while self.copy.known().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Renews the lease while heartbeats do not, and ends it on time. Never returns.
    pub(super) async fn keep_lease(&self) {
        let renew = async {
            loop {
                let due = self.copy.lease_left().saturating_sub(LEASE - RENEW_AFTER);
                if due.is_zero() {
                    self.ask_stores().await;
                }
                tokio::time::sleep(due.max(RETRY_INTERVAL)).await;
            }
        };
        let expire = async {
            loop {
                let left = self.copy.lease_left();
                tokio::time::sleep(if left.is_zero() { RETRY_INTERVAL } else { left }).await;
                self.copy.check_lease();
                if !left.is_zero() && !self.copy.is_fresh() {
                    tracing::warn!("failed to renew the catalog's lease; refusing data commands");
                }
            }
        };
        tokio::join!(renew, expire);
    }

    /// Takes the newest copies of the other stores, and renews the lease if a majority has some.
    async fn ask_stores(&self) {
        let asked = Instant::now();
        let routes = self.routes.load();
        // Until the routes have arrived, the other stores are not known.
        if routes.stores.is_empty() {
            return;
        }
        let here = self.context.store.id();
        let catalog_version = self.copy.current().version;
        let namespaces_version = self.namespaces.catalog_version();
        let question =
            Question::RenewLease(RenewLease { store: here, catalog_version, namespaces_version });
        let voters = without_replaced(&routes);
        // Also those that are down: without the meta servers, one that is back still counts so.
        let others = routes.stores.keys().copied().filter(|store| *store != here).collect();
        let mut answers = self.context.services.peers.answers(question.into(), others);
        let has_copies =
            self.copy.known().is_some() && self.context.schema.namespaces_copy().is_some();
        let mut confirmed = BTreeSet::from_iter(has_copies.then_some(here));
        loop {
            // At once, because a store that hangs would use up much of the lease.
            if is_majority(&confirmed, &voters) && can_commit(&confirmed, &routes) {
                self.copy.confirm(asked);
            }
            let Some((store, answer)) = answers.next().await else { break };
            if self.adopt(&answer).await.is_some() {
                confirmed.insert(store);
            }
        }
        if self.copy.known().is_some() {
            let _logged = timeout(RETRY_INTERVAL, self.copy.cache()).await;
        }
    }

    /// Adopts what another store has answered. `None` if the copies may still be older than its.
    async fn adopt(&self, answer: &Response) -> Option<()> {
        let renewal = Renewal::decode(answer.data()?.clone()).ok()?;
        // An empty catalog replaces none, and tells a store without one that there is no newer.
        self.copy.adopt(Catalog::from_bytes(&renewal.catalog.unwrap_or_default()).ok()?, None);
        let Some(bytes) = renewal.namespaces else { return Some(()) };
        let message = api::Namespaces::decode(bytes).ok()?;
        // A new token needs the catalog that goes with it.
        if message.catalog_version > self.copy.current().version {
            return None;
        }
        if self.namespaces.adopt(message, None) {
            self.namespaces.keep().await;
        }
        Some(())
    }
}

fn is_majority(stores: &BTreeSet<u64>, of: &BTreeSet<u64>) -> bool {
    stores.intersection(of).count() > of.len() / 2
}

/// Whether these stores have most voters of some Region.
///
/// Stores that were cut off before others joined count too few stores, and may take themselves for
/// a majority. But a change also waits for half of each Region's voters.
fn can_commit(stores: &BTreeSet<u64>, routes: &Routes) -> bool {
    routes.regions.values().any(|route| {
        let voters = route.descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        is_majority(stores, &voters.map(|peer| peer.store).collect())
    })
}

/// The stores of the routes, except those that are down and whose replicas were all replaced.
/// Otherwise stores that died long ago would keep the living from being a majority.
fn without_replaced(routes: &Routes) -> BTreeSet<u64> {
    let peers = routes.regions.values().flat_map(|route| &route.descriptor.peers);
    let holders: BTreeSet<u64> = peers.map(|peer| peer.store).collect();
    let counted = routes.stores.iter().filter(|(id, store)| store.is_up || holders.contains(id));
    counted.map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::Peer;
    use neokv_encoding::region::{Descriptor, Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;

    use super::*;

    /// Five stores, of which 3 and 4 are down, and a Region on the first three.
    fn routes() -> Routes {
        let peers = (1..=3).map(|id| Peer { id, store: id, role: PeerRole::Voter }).collect();
        let epoch = Epoch { version: 1, conf_ver: 1 };
        let state = RegionState::Normal;
        let region = Descriptor { id: 1, slots: SlotRange::ALL, epoch, peers, state };
        let store = |id| api::StoreAddress { id, is_up: id != 3 && id != 4, ..Default::default() };
        let routes = api::Routes {
            regions: vec![api::Route { descriptor: region.encode().into(), leader: 1 }],
            stores: (1..=5).map(store).collect(),
            ..Default::default()
        };
        Routes::read(&routes).unwrap()
    }

    #[test]
    fn a_dead_store_counts_only_while_it_has_a_replica() {
        assert_eq!(without_replaced(&routes()), [1, 2, 3, 5].into());
    }

    #[test]
    fn a_majority_of_stores_renews_no_lease_without_the_majority_of_a_region() {
        assert!(!can_commit(&[3, 4, 5].into(), &routes()));
        assert!(can_commit(&[2, 3, 5].into(), &routes()));
    }
}
