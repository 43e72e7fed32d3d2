//! Meta servers in one process: real engines, real Raft, a network that can be cut.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::epoch::Epoch;
use neokv_encoding::family::Family;
use neokv_encoding::key::slot_bounds;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, Engine, KeyRange, Options, Read};
use neokv_meta::machine::MetaMachine;
use neokv_meta::registry::Registry;
use neokv_raftstore::transport::local::LocalTransport;
use neokv_raftstore::{Config, Region, Store};
use tempfile::TempDir;

/// The Region of the records.
pub const REGION: u64 = 1;

/// One meta server.
pub struct Server {
    pub id: u64,
    pub dir: TempDir,
    pub store: Store<MetaMachine>,
    pub machine: Arc<MetaMachine>,
}

/// Chooses the timers of a server.
type Timers = fn(Config) -> Config;

fn quick(config: Config) -> Config {
    Config {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(400),
        election_max: Duration::from_millis(600),
        read_timeout: Duration::from_millis(500),
        propose_timeout: Duration::from_secs(2),
        ..config
    }
}

impl Server {
    async fn open(id: u64, dir: TempDir, network: &LocalTransport, timers: Timers) -> Server {
        let options = Options { statistics: false, ..Options::default() };
        let engine = Engine::open(&dir.path().join("db"), &options).unwrap();
        let machine = Arc::new(MetaMachine::default());
        let config = Config {
            fatal: Arc::new(|error| panic!("{error}")),
            ..timers(Config::new(id, dir.path().join("snapshots")))
        };
        let transport = network.for_store(id);
        let store = Store::open(engine, Arc::clone(&machine), config, transport).await.unwrap();
        network.join(id, &store.endpoint());
        Server { id, dir, store, machine }
    }

    pub fn region(&self) -> Arc<Region<MetaMachine>> {
        self.store.region(REGION).unwrap()
    }

    pub fn registry(&self) -> Registry {
        Registry::new(self.region(), Arc::clone(&self.machine))
    }

    /// Every record, byte by byte.
    pub fn contents(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let (start, end) = slot_bounds(SlotRange::ALL);
        let range = KeyRange::new(start, end);
        let mut cursor =
            self.store.engine().cursor(Family::Metadata, range, Direction::Forward).unwrap();
        let mut rows = Vec::new();
        while let Some((key, value)) = cursor.next().unwrap() {
            rows.push((key.to_vec(), value.to_vec()));
        }
        rows
    }
}

/// Three servers, and the network between them.
pub struct Servers {
    pub network: LocalTransport,
    pub all: Vec<Server>,
    timers: Timers,
}

impl Servers {
    /// Three servers that have just begun. They elect quickly, on a busy machine also unprovoked.
    pub async fn begin() -> Servers {
        Servers::with_timers(quick).await
    }

    /// Three servers with the default timers, for a test that needs its leader to stay.
    pub async fn steady() -> Servers {
        Servers::with_timers(|config| config).await
    }

    async fn with_timers(timers: Timers) -> Servers {
        let network = LocalTransport::new();
        let mut all = Vec::new();
        for id in 1..=3 {
            let server = Server::open(id, tempfile::tempdir().unwrap(), &network, timers).await;
            server.store.bootstrap(first()).await.unwrap();
            all.push(server);
        }
        Servers { network, all, timers }
    }

    /// A server more, which knows nothing yet.
    pub async fn stranger(&mut self) -> &Server {
        let id = u64::try_from(self.all.len()).unwrap() + 1;
        let server =
            Server::open(id, tempfile::tempdir().unwrap(), &self.network, self.timers).await;
        server.store.create_empty(REGION, id).await.unwrap();
        self.all.push(server);
        self.all.last().unwrap()
    }

    /// Stops all of them and starts them again.
    pub async fn restart(self) -> Servers {
        let Servers { network, all, timers } = self;
        // All first: a running server's message to a stopped one holds that one's engine.
        for server in &all {
            server.store.shutdown().await;
        }
        let dirs = Vec::from_iter(all.into_iter().map(|server| (server.id, server.dir)));
        let mut restarted = Vec::new();
        for (id, dir) in dirs {
            restarted.push(Server::open(id, dir, &network, timers).await);
        }
        Servers { network, all: restarted, timers }
    }

    /// The server that leads, confirmed by a majority, once there is one.
    pub async fn leader(&self) -> &Server {
        loop {
            for server in &self.all {
                if server.registry().read().await.is_ok() {
                    return server;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until every server has the records of the leader.
    pub async fn settle(&self) {
        let expected = self.leader().await.contents();
        for server in &self.all {
            while server.contents() != expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    pub async fn stop(self) {
        for server in &self.all {
            server.store.shutdown().await;
        }
    }
}

/// The Region of the records, on servers 1 to 3.
fn first() -> Descriptor {
    let peer = |id| Peer { id, store: id, role: PeerRole::Voter };
    Descriptor {
        id: REGION,
        slots: SlotRange::ALL,
        epoch: Epoch { version: 1, conf_ver: 1 },
        peers: (1..=3).map(peer).collect(),
        state: RegionState::Normal,
    }
}
