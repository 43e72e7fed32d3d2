//! A live cluster for the tests: a real meta server inside this process, and simulated stores.

use std::sync::Arc;
use std::time::Duration;

use neokv_meta::client::Client;
use neokv_meta::config::Config;
use neokv_meta::node::Node;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::simulated::{Shared, store, until};

const DEADLINE: Duration = Duration::from_secs(60);

/// Regions that the cluster begins with.
const REGIONS: &str = "4";

/// A cluster. Dropping it stops it.
pub struct Live {
    /// Where the meta server answers.
    pub address: String,
    /// Id of the cluster.
    pub id: u64,
    client: Client,
    stores: Shared,
    tasks: Vec<JoinHandle<()>>,
    node: Option<Node>,
    runtime: Runtime,
    _folder: TempDir,
}

impl Live {
    /// A cluster of these stores, whose ids are 1, 2, …
    pub fn begin(hosts: &[String]) -> Live {
        loop {
            let live = Live::try_begin(hosts, &[]);
            let has_replica = |id: u64| {
                let stores = live.stores.lock().unwrap();
                let mut peers = stores.regions.values().flat_map(|(region, ..)| &region.peers);
                peers.any(|peer| peer.store == id)
            };
            // The first Regions are made as soon as enough stores have reported. Where that was
            // before the last one did, the scripts would see a cluster that moves replicas.
            if hosts.len() < 3 || (1..).take(hosts.len()).all(has_replica) {
                return live;
            }
        }
    }

    /// A cluster of one store, at a format level.
    pub fn at_level(level: u32) -> Live {
        Live::try_begin(&["a".into()], &[&format!("--format-level={level}")])
    }

    fn try_begin(hosts: &[String], options: &[&str]) -> Live {
        let folder = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let mut config = config(options);
        config.dir = folder.path().join("meta");
        let (node, address) = runtime.block_on(async {
            let mut node = Node::open(config, Arc::new(|error| panic!("{error}"))).await.unwrap();
            let address = node.serve().await.unwrap().to_string();
            (node, address)
        });
        let client = || Client::new(std::slice::from_ref(&address), None, DEADLINE).unwrap();
        let stores = Shared::default();
        let (id, tasks, client) = runtime.block_on(async {
            let asked = client();
            until("a cluster", async || {
                asked.describe().await.is_ok_and(|known| known.cluster.is_some())
            })
            .await;
            let id = asked.describe().await.unwrap().cluster.unwrap().id;
            // Nobody reports before all have joined.
            stores.lock().unwrap().silent = (1..).take(hosts.len()).collect();
            let mut tasks = Vec::new();
            for host in hosts {
                tasks.push(store(client(), Arc::clone(&stores), host).await.1);
            }
            stores.lock().unwrap().silent.clear();
            (id, tasks, asked)
        });
        let node = Some(node);
        let live = Live { address, id, client, stores, tasks, node, runtime, _folder: folder };
        live.wait_for("a report of every store", |known| {
            known.stores.iter().all(|store| store.capacity > 0)
        });
        if hosts.len() >= 3 {
            live.wait_for("leaders of all Regions", |known| {
                let has_leader = |region: &neokv_meta::api::DescribedRegion| region.leader != 0;
                known.regions.len() == 4 && known.regions.iter().all(has_leader)
            });
        }
        live
    }

    /// Waits until the meta server describes the cluster so.
    pub fn wait_for(&self, what: &str, holds: impl Fn(&neokv_meta::api::DescribeReply) -> bool) {
        self.runtime.block_on(until(what, async || {
            self.client.describe().await.is_ok_and(|known| holds(&known))
        }));
    }

    /// Lets all stores fall silent, so that nothing goes on; or lets them report again.
    pub fn set_silent(&self, silent: bool) {
        let ids = (1..).take(if silent { self.tasks.len() } else { 0 });
        self.stores.lock().unwrap().silent = ids.collect();
    }
}

fn config(options: &[&str]) -> Config {
    let words = ["neometa", "--id=1", "--begin", "--bind=127.0.0.1:0", "--listen=127.0.0.1:0"];
    let words = words.into_iter().chain(["--member=1=127.0.0.1:1", "--initial-regions", REGIONS]);
    let words = words.chain(["--cluster-secret-optional=yes"]);
    <Config as clap::Parser>::parse_from(words.chain(options.iter().copied()))
}

impl Drop for Live {
    fn drop(&mut self) {
        self.stores.lock().unwrap().stop = true;
        self.runtime.block_on(async {
            for task in self.tasks.drain(..) {
                // One that has failed has said so.
                let _failed = task.await;
            }
            if let Some(node) = self.node.take() {
                node.stop().await;
            }
        });
    }
}
