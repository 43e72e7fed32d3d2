//! The conversation with the meta servers, from the start of a store to its end.
//!
//! ```text
//!   Join        once, at each start: the addresses may be new
//!   Heartbeat   every second, and at once when a Region that is led here changes or moves
//!               ─▶ routes, if there are newer ones    ─▶ topology, transport, replicas
//!               ─▶ namespaces, likewise               ─▶ who may come in, catalog
//!               ─▶ errands                            ─▶ one task for each
//! ```
//!
//! When no meta server answers, everything goes on as it is.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::region::Epoch;
use neokv_engine::Health;
use neokv_meta::api;
use neokv_meta::registry::MetaError;
use neokv_raftstore::Store;
use neokv_raftstore::task;
use neokv_raftstore::transport::grpc::{GrpcServer, GrpcTransport};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::catalog::{CatalogFollower, Versions};
use super::errands::Errands;
use super::leaders;
use super::meta_servers::{FAREWELL, MetaServers};
use super::meter::Meter;
use super::namespaces::NamespaceTable;
use super::replicas;
use super::report::report;
use super::routes::{RouteTable, Routes};
use crate::machine::RedisMachine;
use crate::node::Node;
use crate::server::Context;
use crate::server::search::indexer;
use crate::state::services::Services;

/// Time between two heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// A heartbeat without an answer after this long counts as unheard.
const UNHEARD: Duration = Duration::from_secs(1);

/// How often it is looked whether other Regions are led here than the meta servers know.
const LOOK: Duration = Duration::from_millis(50);

/// The same for each Region that is led here, if that makes it longer.
const LOOK_PER_REGION: Duration = Duration::from_millis(1);

/// How often the replicas are compared with routes that have not changed, for each Region.
const FOLLOW_PER_REGION: Duration = Duration::from_millis(4);

/// The longest that this makes it.
const LONGEST_FOLLOW: Duration = Duration::from_secs(4);

/// The routes that the replicas were last compared with, and when.
type Followed = Option<(Weak<Routes>, Instant)>;

/// The Regions that are led here, as of a generation of the store.
#[derive(Default)]
struct Led {
    generation: u64,
    regions: Vec<(u64, Epoch)>,
}

impl Led {
    /// Brings the list up to date; `true` if it has changed.
    fn refresh(&mut self, store: &Store<RedisMachine>) -> bool {
        let generation = store.generation();
        if std::mem::replace(&mut self.generation, generation) == generation {
            return false;
        }
        let led = store.regions().into_iter().filter(|region| region.is_serving());
        let led = led.map(|region| (region.id(), region.descriptor().epoch)).collect();
        let before = std::mem::replace(&mut self.regions, led);
        before != self.regions
    }
}

/// How long clients wait for fresh namespaces at a start, when the meta servers have just answered.
const FIRST_HEARTBEAT: Duration = Duration::from_secs(2);

/// What a store says of itself in a cluster of an earlier release.
const BELOW_FLOOR: &str =
    "waiting for the format level to rise, which needs every server; see neoctl doctor";

/// A store's connections to its cluster: to the meta servers, and to the other stores.
pub struct Link {
    transport: GrpcTransport,
    server: GrpcServer,
    namespaces: NamespaceTable,
    catalog: CatalogFollower,
    services: Arc<Services>,
    /// Whether it has found routes in its directory, and so knows the format level.
    has_routes: bool,
    /// Whether the meta servers had accepted the store before it opened.
    has_joined: bool,
    stop: watch::Sender<bool>,
    talk: JoinHandle<()>,
}

impl Link {
    /// Begins to talk.
    pub(super) fn start(
        node: &Node,
        meta: MetaServers,
        (announcement, has_joined): (api::JoinRequest, bool),
        routes: RouteTable,
        (transport, server): (GrpcTransport, GrpcServer),
    ) -> Link {
        let context = node.context();
        let store = Arc::clone(&context.store);
        let meter = Arc::new(Meter::new(Arc::clone(context)));
        let errands = Errands::new(Arc::clone(&store)).with_meter(Arc::clone(&meter));
        let namespaces = NamespaceTable::open(Arc::clone(context), &context.settings.config.dir);
        let catalog = CatalogFollower::open(
            context,
            Arc::clone(&meta.client),
            announcement.cluster,
            namespaces.clone(),
            routes.clone(),
        );
        context.schema.timestamps().open(Arc::clone(&meta.client));
        let (stop, stopped) = watch::channel(false);
        let has_routes = !routes.load().stores.is_empty();
        let talk = Talk {
            meta,
            announcement: api::JoinRequest { is_listening: true, ..announcement },
            routes,
            namespaces: namespaces.clone(),
            catalog: catalog.clone(),
            store,
            errands,
            meter,
            following: Arc::default(),
            context: Arc::clone(context),
        };
        talk.adopt_routes();
        let talk = task::spawn(talk.run(Arc::clone(context), has_joined, stopped));
        let services = Arc::clone(&context.services);
        Link {
            transport,
            server,
            namespaces,
            catalog,
            services,
            has_routes,
            has_joined,
            stop,
            talk,
        }
    }

    /// Waits until clients may come: the store knows who they can be, and the format level is one
    /// at which it serves.
    pub async fn ready(&self) {
        if !self.has_routes {
            // The routes come with the same heartbeat.
            self.namespaces.fresh().await;
        } else if self.has_joined {
            // The cached ones may still hold a token that was revoked meanwhile.
            let fresh = self.namespaces.fresh();
            let _cached_will_do = tokio::time::timeout(FIRST_HEARTBEAT, fresh).await;
        }
        self.reach_floor().await;
        self.namespaces.known().await;
        self.catalog.known().await;
    }

    /// Waits until the cluster has [`level::FLOOR`]. Meanwhile the store only replicates.
    async fn reach_floor(&self) {
        if self.services.level.get() < level::FLOOR {
            self.services.admin.readiness.set_starting(BELOW_FLOOR);
            tracing::info!(level = self.services.level.get(), "{BELOW_FLOOR}");
        }
        while self.services.level.get() < level::FLOOR {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Ends the conversation; the store still replicates. Then, when the node has stopped, call
    /// [`LinkEnd::close`].
    pub async fn stop(self) -> LinkEnd {
        let Link { transport, server, stop, talk, .. } = self;
        stop.send_replace(true);
        // One that panicked has ended too.
        let _ended = talk.await;
        LinkEnd { transport, server }
    }
}

/// The connections to other stores, without the conversation.
pub struct LinkEnd {
    transport: GrpcTransport,
    server: GrpcServer,
}

impl LinkEnd {
    /// Closes the connections to other stores.
    pub async fn close(self) {
        self.transport.stop().await;
        self.server.stop().await;
    }
}

struct Talk {
    meta: MetaServers,
    announcement: api::JoinRequest,
    routes: RouteTable,
    namespaces: NamespaceTable,
    catalog: CatalogFollower,
    context: Arc<Context>,
    store: Arc<Store<RedisMachine>>,
    errands: Errands,
    meter: Arc<Meter>,
    /// Held while replicas are created and removed.
    following: Arc<tokio::sync::Mutex<Followed>>,
}

impl Talk {
    async fn run(self, context: Arc<Context>, has_joined: bool, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.talk(has_joined) => {}
            () = self.catalog.keep_lease() => {}
            () = leaders::follow(&context, &self.routes) => {}
        }
        match self.meta.fence.stale() {
            Some(why) => self.meta.report_stale(self.announcement.clone(), why).await,
            // The last marks: a copy from before them is found stale without any other witness.
            None => {
                let last = async { self.meta.heartbeat(self.request().await).await };
                let _unheard = tokio::time::timeout(FAREWELL, last).await;
            }
        }
    }

    async fn talk(&self, mut has_joined: bool) {
        let (mut last, mut led) = (None, Led::default());
        loop {
            led.refresh(&self.store);
            let reported = self.catalog.versions();
            let mut saying = pin!(async move {
                match has_joined {
                    false => self.meta.join(self.announcement.clone()).await.map(drop),
                    true => self.heartbeat().await,
                }
            });
            // Again and again: a slow answer clears the witnesses, and following it may hang too.
            let said = loop {
                match tokio::time::timeout(UNHEARD, &mut saying).await {
                    Ok(said) => break said,
                    Err(_) => self.note_heard(false),
                }
            };
            match said {
                Ok(()) if !has_joined => {
                    has_joined = true;
                    continue;
                }
                Ok(()) => last = None,
                Err(error) => {
                    self.note_heard(false);
                    // Said once, however often it is tried.
                    if last.as_ref() != Some(&error) {
                        tracing::warn!(%error, "failed to report to the meta servers");
                    }
                    // They have forgotten this store, or it has left: only a join tells which.
                    has_joined &= !matches!(error, MetaError::Refused(_));
                    last = Some(error);
                }
            }
            self.wait(&mut led, reported).await;
        }
    }

    /// Records which stores get promises that the meta servers do not hear of: see [`Fence`].
    ///
    /// [`Fence`]: neokv_raftstore::fence::Fence
    fn note_heard(&self, is_heard: bool) {
        let fence = Arc::clone(&self.meta.fence);
        let has_changed = if is_heard {
            fence.clear_unreported()
        } else {
            fence.add_unreported(self.witnesses())
        };
        if has_changed {
            // The periodic save reports a failure, and tries again.
            drop(neokv_raftstore::spawn_blocking(move || fence.save()));
        }
    }

    /// The stores that answer, and share a Region with this one.
    fn witnesses(&self) -> BTreeSet<u64> {
        let mut stores = BTreeSet::new();
        for region in self.store.regions() {
            stores.extend(region.descriptor().peers.iter().map(|peer| peer.store));
        }
        stores.retain(|it| *it != self.store.id() && self.meta.monitor.status(*it).is_some());
        stores
    }

    /// Waits for the next heartbeat: for a second, or until what is led here has changed, the
    /// routes have proved stale, or the copies are no longer as `reported`.
    async fn wait(&self, led: &mut Led, reported: Versions) {
        let end = Instant::now() + HEARTBEAT;
        while Instant::now() < end {
            // Each report visits every Region, so a store with many of them looks less often.
            let count = led.regions.len().try_into().unwrap_or(u32::MAX);
            let pause = LOOK_PER_REGION.saturating_mul(count);
            tokio::time::sleep(pause.clamp(LOOK, HEARTBEAT / 2)).await;
            if self.routes.take_stale()
                || led.refresh(&self.store)
                || self.catalog.versions() != reported
            {
                return;
            }
        }
    }

    async fn request(&self) -> api::HeartbeatRequest {
        let mut request = api::HeartbeatRequest {
            cluster: self.announcement.cluster,
            store: self.announcement.store,
            routes_version: self.routes.load().version.clone(),
            namespaces_version: self.namespaces.version(),
            copies: Some(self.catalog.report()),
            is_full: self.context.disk.refusing()
                || matches!(self.store.engine().health(), Health::Full { .. }),
            ..report(Arc::clone(&self.store), Arc::clone(&self.meter), self.routes.load()).await
        };
        if let Some(health) = &mut request.health
            && indexer::has_indexes(&self.context)
        {
            health.has_indexes = true;
            health.indexed_peers = indexer::indexed_peers(&self.context);
        }
        request
    }

    /// Probes every store of the routes, and uses their format level.
    fn adopt_routes(&self) {
        self.meta.monitor.watch(self.routes.load().stores.keys().copied());
        let of_directory = neokv_engine::identity::format_level(self.store.engine());
        self.store.config().level.activate(self.routes.level().min(of_directory));
    }

    /// Reports, and follows what is answered.
    async fn heartbeat(&self) -> Result<(), MetaError> {
        let asked = self.catalog.ask();
        let reply = self.meta.heartbeat(self.request().await).await?;
        // At once: following the reply can take seconds, and the meta servers may be gone by then.
        self.note_heard(true);
        if let Some(message) = reply.routes
            && let Err(error) = self.routes.replace(&message).await
        {
            tracing::error!(%error, "failed to decode the routing table; check that all nodes run \
                the same release");
        }
        self.routes.confirm();
        // Each time, because what did not succeed is tried again. Before the namespaces, because
        // a new store then serves, and must know the level.
        self.adopt_routes();
        self.catalog.follow(reply.namespaces, asked).await;
        let routes = self.routes.load();
        if routes.stores.contains_key(&self.announcement.store) {
            self.meta.fence.retain_awaited(|store| routes.stores.contains_key(&store));
        }
        // It writes to the disk, and heartbeats must go on while that is stalled.
        if let Ok(mut followed) = Arc::clone(&self.following).try_lock_owned() {
            let store = Arc::clone(&self.store);
            task::spawn(async move {
                if is_due(&followed, &routes) {
                    replicas::follow(&store, &routes).await;
                    *followed = Some((Arc::downgrade(&routes), Instant::now()));
                }
            });
        }
        self.errands.begin(&reply.errands);
        Ok(())
    }
}

/// Whether to compare the replicas with these routes. That visits every Region.
fn is_due(followed: &Followed, routes: &Arc<Routes>) -> bool {
    let regions = routes.regions.len().try_into().unwrap_or(u32::MAX);
    let pause = FOLLOW_PER_REGION.saturating_mul(regions).min(LONGEST_FOLLOW);
    followed
        .as_ref()
        .is_none_or(|(last, at)| !last.ptr_eq(&Arc::downgrade(routes)) || at.elapsed() >= pause)
}
