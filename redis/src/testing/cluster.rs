//! Several nodes in this process, each with its own store, and clients of them.
//!
//! Messages between the stores go through a network that can be cut, or over gRPC on loopback. What
//! scheduler and heartbeats tell in a cluster, who leads what, the nodes see in each other's
//! stores.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::transport::grpc::{AddressTable, GrpcServer, GrpcSettings, GrpcTransport};
use neokv_raftstore::transport::local::LocalTransport;
use neokv_raftstore::transport::{Endpoint, Transport};
use neokv_raftstore::{Region, Store};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::client::Client;
use super::stores::settings;
use crate::config::Settings;
use crate::machine::RedisMachine;
use crate::node::{Deployment, Node};
use crate::peers::topology::{LocalTopology, NodeInfo, RegionInfo, Topology};
use crate::server::remote::NodeEndpoint;

/// How the stores reach each other.
pub(crate) enum Wires {
    /// Through [`Cluster::network`].
    Local,
    /// Over gRPC.
    Grpc,
}

/// The nodes; their stores are 1, 2, ….
pub(crate) struct Cluster {
    pub network: LocalTransport,
    members: BTreeMap<u64, Member>,
}

struct Member {
    node: Node,
    port: u16,
    /// The network does not keep it.
    _endpoint: Arc<dyn Endpoint>,
    grpc: Option<(GrpcTransport, GrpcServer)>,
    _dir: TempDir,
}

impl Cluster {
    /// So many nodes without Regions.
    pub async fn open(count: u64, wires: Wires, proxy: bool) -> Cluster {
        Cluster::open_with(count, wires, proxy, &[]).await
    }

    /// Like [`Cluster::open`], with these options of `neostore` on every node.
    pub async fn open_with(count: u64, wires: Wires, proxy: bool, options: &[&str]) -> Cluster {
        let (network, addresses) = (LocalTransport::new(), AddressTable::new());
        let (known, mut members) = (Known::default(), BTreeMap::new());
        for id in 1..=count {
            let grpc = matches!(wires, Wires::Grpc).then(|| {
                let settings = GrpcSettings::new(1, id);
                GrpcTransport::new(settings, Arc::new(addresses.clone())).unwrap()
            });
            let transport: Arc<dyn Transport> = match &grpc {
                Some(grpc) => Arc::new(grpc.clone()),
                None => network.for_store(id),
            };
            let (dir, known) = (tempfile::tempdir().unwrap(), known.clone());
            let deployment = Deployment {
                store_id: id,
                cluster_id: Some(1),
                first_ranges: Vec::new(),
                stands_alone: false,
                transport,
                topology: Box::new(move |store, _| {
                    known.0.lock().insert(id, Arc::downgrade(&store));
                    Arc::new(Everybody { store: id, known })
                }),
                proxy,
            };
            let mut node = Node::open(store_settings(&dir, options), deployment).await.unwrap();
            // As the meta servers would.
            let store = &node.context().store;
            neokv_engine::identity::raise_format_level(store.engine(), level::MAX).unwrap();
            store.config().level.activate(level::MAX);
            let endpoint: Arc<dyn Endpoint> =
                Arc::new(NodeEndpoint::new(Arc::clone(node.context())));
            network.join(id, &endpoint);
            let grpc = match grpc {
                Some(transport) => {
                    let (settings, endpoint) = (GrpcSettings::new(1, id), Arc::clone(&endpoint));
                    let server = GrpcServer::start("127.0.0.1:0", settings, endpoint);
                    let server = server.await.unwrap();
                    addresses.set(id, server.address());
                    Some((transport, server))
                }
                None => None,
            };
            let port = node.serve().await.unwrap();
            members.insert(id, Member { node, port, _endpoint: endpoint, grpc, _dir: dir });
        }
        Cluster { network, members }
    }

    /// One Region for each node, which has its only replica: the keyspace in equal parts.
    pub async fn open_divided(count: u64, wires: Wires, proxy: bool) -> Cluster {
        Cluster::open(count, wires, proxy).await.divide().await
    }

    /// Creates the Regions of [`Cluster::open_divided`].
    pub async fn divide(self) -> Cluster {
        let (count, cluster) = (self.members.len() as u64, self);
        let bound = |part: u64| u16::try_from(16384 * part / count).unwrap();
        for id in 1..=count {
            let slots = SlotRange { start: bound(id - 1), end: bound(id) };
            cluster.create(id, slots, &[id]).await;
        }
        cluster
    }

    /// Creates a Region with voters on these stores, and waits until one of them leads.
    pub async fn create(&self, id: u64, slots: SlotRange, stores: &[u64]) {
        let peer = |store: &u64| Peer { id: id * 10 + store, store: *store, role: PeerRole::Voter };
        let descriptor = Descriptor {
            id,
            slots,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: stores.iter().map(peer).collect(),
            state: RegionState::Normal,
        };
        for store in stores {
            self.store(*store).bootstrap(descriptor.clone()).await.unwrap();
        }
        self.leader(id).await;
    }

    pub fn store(&self, id: u64) -> &Store<RedisMachine> {
        &self.members[&id].node.context().store
    }

    pub fn region(&self, store: u64, id: u64) -> Arc<Region<RedisMachine>> {
        self.store(store).region(id).unwrap()
    }

    /// The store that leads a Region, once there is one.
    pub async fn leader(&self, region: u64) -> u64 {
        loop {
            let serves = |id: &&u64| {
                self.store(**id).region(region).is_some_and(|region| region.is_serving())
            };
            if let Some(leader) = self.members.keys().find(serves) {
                return *leader;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Hands the lead of a Region over to another store.
    pub async fn hand_over(&self, region: u64, to: u64) {
        let peer = self.region(to, region).peer();
        while self.leader(region).await != to {
            let leader = self.leader(region).await;
            // It refuses while the other replica lacks an entry.
            let _ = self.region(leader, region).transfer_leadership(peer, "a test").await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// A client of one of the nodes.
    pub async fn client(&self, node: u64) -> Client {
        Client::connect(self.members[&node].port).await
    }

    /// The port for the clients of a node.
    pub fn context(&self, node: u64) -> &Arc<crate::server::Context> {
        self.members[&node].node.context()
    }

    pub fn port(&self, node: u64) -> u16 {
        self.members[&node].port
    }

    pub fn endpoint(&self, node: u64) -> &Arc<dyn Endpoint> {
        &self.members[&node]._endpoint
    }

    /// Stops one of the nodes.
    pub async fn stop_node(&mut self, id: u64) {
        let Member { node, grpc, _endpoint: endpoint, .. } = self.members.remove(&id).unwrap();
        if let Some((transport, server)) = grpc {
            transport.stop().await;
            server.stop().await;
        }
        drop(endpoint);
        node.stop().await;
    }

    pub async fn stop(mut self) {
        while let Some(id) = self.members.keys().next().copied() {
            self.stop_node(id).await;
        }
    }
}

/// The settings of a node. `neokv` lacks the options that only a cluster has, so they are set here.
fn store_settings(dir: &TempDir, options: &[&str]) -> Settings {
    let is_of_store = |option: &&str| ["--whole-keyspace", "--trust-directory"].contains(option);
    let others = Vec::from_iter(options.iter().copied().filter(|option| !is_of_store(option)));
    let mut settings = settings(dir, &others);
    settings.config.whole_keyspace = options.contains(&"--whole-keyspace");
    settings.config.trust_directory = options.contains(&"--trust-directory");
    settings
}

/// The stores of the cluster, as far as they are open.
#[derive(Clone, Default)]
struct Known(Arc<Mutex<BTreeMap<u64, Weak<Store<RedisMachine>>>>>);

/// What a node hears of all others.
struct Everybody {
    /// Its own store.
    store: u64,
    known: Known,
}

impl Topology for Everybody {
    fn regions(&self) -> Vec<RegionInfo> {
        let mut regions = BTreeMap::<u64, RegionInfo>::new();
        let stores = self.known.0.lock().clone();
        let stores = stores.iter().filter_map(|(id, store)| Some((*id, store.upgrade()?)));
        for (id, store) in stores {
            for info in LocalTopology::new(store, String::new()).regions() {
                let known = regions.entry(info.id).or_insert_with(|| {
                    let mut info = info.clone();
                    info.is_here = false;
                    info
                });
                let is_here = known.is_here || id == self.store;
                if info.is_led_here || info.epoch.version > known.epoch.version {
                    *known = info;
                }
                known.is_here = is_here;
                known.is_led_here = known.leader == Some(self.store);
            }
        }
        let mut regions: Vec<RegionInfo> = regions.into_values().collect();
        regions.sort_by_key(|region| region.slots.start);
        regions
    }

    fn region_of_slot(&self, slot: u16) -> Option<RegionInfo> {
        self.regions().into_iter().find(|region| region.slots.contains(slot))
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        let node = |store: &u64| NodeInfo {
            store: *store,
            id: format!("{store:040x}"),
            address: Some((format!("10.0.0.{store}"), 6379)),
            is_up: true,
            applied: 0,
        };
        self.known.0.lock().keys().map(node).collect()
    }

    fn address(&self, store: u64) -> Option<String> {
        Some(format!("10.0.0.{store}:6379"))
    }
}
