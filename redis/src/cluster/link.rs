//! The conversation with the meta servers, from the start of a store to its end.
//!
//! ```text
//!   Join        once, at each start: the addresses may be new
//!   Heartbeat   every second, and at once when this store begins or ceases to lead a Region
//!               ─▶ routes, if there are newer ones    ─▶ topology, transport, replicas
//!               ─▶ namespaces, likewise               ─▶ who may come in
//!               ─▶ errands                            ─▶ one task for each
//! ```
//!
//! When no meta server answers, everything goes on as it is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_engine::Health;
use neokv_meta::api;
use neokv_meta::client::Client;
use neokv_meta::registry::MetaError;
use neokv_raftstore::transport::grpc::{GrpcServer, GrpcTransport};
use neokv_raftstore::{Region, StateMachine, Store};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::errands::Errands;
use super::namespaces::NamespaceTable;
use super::replicas;
use super::routes::RouteTable;
use crate::disk::DiskGuard;
use crate::machine::RedisMachine;
use crate::node::Node;

/// Time between two heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How often it is looked whether other Regions are led here than the meta servers know.
const LOOK: Duration = Duration::from_millis(50);

/// Entries that a follower may lack and still count as one that has caught up.
const LAG: u64 = 1000;

/// A store's connections to its cluster: to the meta servers, and to the other stores.
pub struct Link {
    transport: GrpcTransport,
    server: GrpcServer,
    namespaces: NamespaceTable,
    stop: watch::Sender<bool>,
    talk: JoinHandle<()>,
}

impl Link {
    /// Begins to talk.
    pub(super) fn start(
        node: &Node,
        client: Arc<Client>,
        announcement: api::JoinRequest,
        routes: RouteTable,
        (transport, server): (GrpcTransport, GrpcServer),
    ) -> Link {
        let context = node.context();
        let store = Arc::clone(&context.store);
        let errands = Errands::new(Arc::clone(&store));
        let namespaces = NamespaceTable::open(Arc::clone(context), &context.settings.config.dir);
        let (stop, stopped) = watch::channel(false);
        let talk = Talk {
            client,
            announcement,
            routes,
            namespaces: namespaces.clone(),
            store,
            errands,
            disk: Arc::clone(&context.disk),
        };
        Link { transport, server, namespaces, stop, talk: tokio::spawn(talk.run(stopped)) }
    }

    /// Waits until clients may come: the store knows who they can be.
    pub async fn ready(&self) {
        self.namespaces.known().await;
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
    client: Arc<Client>,
    announcement: api::JoinRequest,
    routes: RouteTable,
    namespaces: NamespaceTable,
    store: Arc<Store<RedisMachine>>,
    errands: Errands,
    disk: Arc<DiskGuard>,
}

impl Talk {
    async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.talk() => {}
        }
    }

    async fn talk(&self) {
        let mut has_joined = false;
        let mut last = None;
        loop {
            let led = self.led();
            let said = match has_joined {
                false => self.client.join(self.announcement.clone()).await.map(drop),
                true => self.heartbeat().await,
            };
            match said {
                Ok(()) if !has_joined => {
                    has_joined = true;
                    continue;
                }
                Ok(()) => last = None,
                Err(error) => {
                    // Said once, however often it is tried.
                    if last.as_ref() != Some(&error) {
                        tracing::warn!(%error, "no word from the meta servers");
                    }
                    // They have forgotten this store, or it has left: only a join tells which.
                    has_joined &= !matches!(error, MetaError::Refused(_));
                    last = Some(error);
                }
            }
            self.wait(&led).await;
        }
    }

    /// Waits for the next heartbeat: for a second, or until other Regions are led here.
    async fn wait(&self, led: &BTreeSet<u64>) {
        let end = Instant::now() + HEARTBEAT;
        while Instant::now() < end {
            tokio::time::sleep(LOOK).await;
            if self.led() != *led {
                return;
            }
        }
    }

    /// The Regions that are led here.
    fn led(&self) -> BTreeSet<u64> {
        let regions = self.store.regions().into_iter();
        regions.filter(|region| region.is_serving()).map(|region| region.id()).collect()
    }

    /// Reports, and follows what is answered.
    async fn heartbeat(&self) -> Result<(), MetaError> {
        let request = api::HeartbeatRequest {
            cluster: self.announcement.cluster,
            store: self.announcement.store,
            routes_version: self.routes.load().version.clone(),
            namespaces_version: self.namespaces.version(),
            is_full: self.disk.refusing()
                || matches!(self.store.engine().health(), Health::Full { .. }),
            ..report(Arc::clone(&self.store)).await
        };
        let reply = self.client.heartbeat(request).await?;
        if let Some(message) = reply.routes
            && let Err(error) = self.routes.replace(&message).await
        {
            tracing::error!(%error, "the routes cannot be read; run one release everywhere");
        }
        if let Some(message) = reply.namespaces {
            self.namespaces.replace(&message).await;
        }
        // Each time, because what did not succeed is tried again.
        replicas::follow(&self.store, &self.routes.load()).await;
        self.errands.begin(&reply.errands);
        Ok(())
    }
}

/// What a store says of its disk and of its replicas. Reads the disk.
async fn report(store: Arc<Store<RedisMachine>>) -> api::HeartbeatRequest {
    let reading = tokio::task::spawn_blocking(move || {
        let space = store.engine().space().ok();
        let (capacity, free) = space.map_or((0, 0), |space| (space.total, space.free));
        let led = store.regions().into_iter().filter(|region| region.is_serving());
        api::HeartbeatRequest {
            failed_peers: store.failed_peers(),
            capacity,
            used: capacity.saturating_sub(free),
            regions: led.map(|region| led_region(&store, &region)).collect(),
            ..api::HeartbeatRequest::default()
        }
    });
    reading.await.unwrap_or_default()
}

fn led_region(store: &Store<RedisMachine>, region: &Region<RedisMachine>) -> api::LedRegion {
    let status = region.status();
    let last = status.last_index.unwrap_or(0);
    let lags = |matched: &Option<u64>| matched.is_none_or(|index| index.saturating_add(LAG) < last);
    let pending = status
        .matched
        .iter()
        .filter(|(peer, matched)| lags(matched) || status.silent.contains(peer));
    let ranges = store.machine().ranges(&status.descriptor);
    api::LedRegion {
        descriptor: status.descriptor.encode().into(),
        term: status.term,
        leader: region.peer(),
        bytes: store.engine().file_bytes(&ranges).unwrap_or(0),
        pending: pending.map(|(peer, _)| *peer).collect(),
    }
}
