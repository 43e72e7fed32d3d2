//! What meta servers keep, on one server alone: a cluster is made, a store announces itself, ids
//! and timestamps are given out.
//!
//! ```text
//! cargo run -p neokv-meta --example registry
//! cargo run -p neokv-meta --example registry     # again: ids and timestamps go on
//! ```

use std::error::Error;
use std::sync::Arc;

use neokv_encoding::meta::proto;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, Options};
use neokv_meta::decide::{cluster, stores};
use neokv_meta::ids::Ids;
use neokv_meta::machine::MetaMachine;
use neokv_meta::registry::Registry;
use neokv_meta::tso::Tso;
use neokv_raftstore::transport::NoPeers;
use neokv_raftstore::{Config, Store};

/// The Region of the records, with its one replica.
fn records() -> Descriptor {
    Descriptor {
        id: 1,
        slots: SlotRange::ALL,
        epoch: Epoch { version: 1, conf_ver: 1 },
        peers: vec![Peer { id: 1, store: 1, role: PeerRole::Voter }],
        state: RegionState::Normal,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join("neokv-registry");
    std::fs::create_dir_all(&dir)?;
    let engine = Engine::open(&dir.join("db"), &Options::default())?;
    let machine = Arc::new(MetaMachine::default());
    let config = Config::new(1, dir.join("snapshots"));
    let store = Store::open(engine, Arc::clone(&machine), config, Arc::new(NoPeers)).await?;
    let region = match store.region(1) {
        Some(region) => region,
        None => store.bootstrap(records()).await?,
    };
    region.wait_serving().await?;
    let registry = Registry::new(region, machine);

    let wish = proto::Cluster {
        id: 7,
        replicas: 1,
        initial_regions: 2,
        labels: Vec::new(),
        ..Default::default()
    };
    match registry.edit(|draft| cluster::make(draft, wish.clone())).await {
        Ok(_) => println!("a new cluster"),
        Err(why) => println!("{why}"),
    }
    let host = proto::Store {
        client_address: "127.0.0.1:16379".into(),
        store_address: "127.0.0.1:8110".into(),
        ..Default::default()
    };
    let (is_news, _) = registry.edit(|draft| stores::announce(draft, 1, host.clone(), &[])).await?;
    println!("store 1 {}", if is_news { "has joined" } else { "is known" });
    println!("ids {:?}", Ids::new(registry.clone()).take(3).await?);
    let stamp = Tso::new(registry.clone()).take(1).await?;
    println!("timestamp {} ms, number {}", stamp.ms(), stamp.counter());
    for (name, stored) in registry.read().await?.records() {
        println!("{name} as of {}", stored.revision);
    }
    store.shutdown().await;
    Ok(())
}
