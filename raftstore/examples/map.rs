//! A replicated map on three stores in one process. It loses its leader, and splits its Region.
//!
//! `cargo run -p neokv-raftstore --example map`

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::slot_of;
use neokv_engine::{Engine, Family, KeyRange, Options};
use neokv_raftstore::transport::local::LocalTransport;
use neokv_raftstore::{ApplyContext, ApplyError, Outcome, Stamp, StateMachine, check_machine};
use neokv_raftstore::{Config, Done, Region, SplitPlan, Store};

type Error = Box<dyn std::error::Error>;

#[derive(serde::Serialize, serde::Deserialize)]
struct Put {
    key: String,
    value: String,
}

/// A row begins with the slot of its key, so the rows of a Region are one range.
fn row(key: &str) -> Vec<u8> {
    [&slot_of(key.as_bytes()).to_be_bytes(), key.as_bytes()].concat()
}

struct Map;

impl StateMachine for Map {
    type Command = Put;
    type Reply = ();
    type Pending = ();

    fn encode(&self, _: Stamp, commands: &[Put]) -> Bytes {
        serde_json::to_vec(commands).expect("strings are valid in JSON").into()
    }

    fn decode(&self, entry: &Bytes) -> Result<Vec<Put>, ApplyError> {
        serde_json::from_slice(entry).map_err(|why| ApplyError::Undecodable(why.to_string()))
    }

    fn apply(&self, cx: &mut ApplyContext, entry: &Bytes) -> Result<Vec<Outcome<()>>, ApplyError> {
        let apply = |put: Put| {
            // The Region may have been split since the entry was proposed.
            if !cx.owns(slot_of(put.key.as_bytes())) {
                return Outcome::Misrouted;
            }
            cx.batch.put(Family::Metadata, row(&put.key), put.value);
            Outcome::Reply(())
        };
        Ok(self.decode(entry)?.into_iter().map(apply).collect())
    }

    fn ranges(&self, region: &Descriptor) -> Vec<(Family, KeyRange)> {
        vec![(Family::Metadata, KeyRange::of_slots(region.slots))]
    }
}

/// Waits until one of the stores leads the Region of a key.
async fn leader(stores: &[Store<Map>], key: &str) -> Arc<Region<Map>> {
    loop {
        let mut replicas = stores.iter().flat_map(|it| it.region_of_slot(slot_of(key.as_bytes())));
        if let Some(leader) = replicas.find(|replica| replica.is_serving()) {
            return leader;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns when a majority has the write on its disks.
async fn put(stores: &[Store<Map>], key: &str, value: &str) -> Result<(), Error> {
    let region = leader(stores, key).await;
    let command = Put { key: key.into(), value: value.into() };
    let done = region.propose(region.descriptor().epoch, vec![command]).await?;
    Ok(done.into_iter().find_map(Done::into_reply).ok_or("the key has moved; try again")?)
}

/// A linearizable read: a majority confirms first that the leader still leads.
async fn get(stores: &[Store<Map>], key: &str) -> Result<Option<String>, Error> {
    let region = leader(stores, key).await;
    let point = region.read_index(region.descriptor().epoch).await?;
    let value = region.read_latest(&point, |rows, _| {
        rows.get(Family::Metadata, &row(key)).map(|found| found.map(|value| value.to_vec()))
    })??;
    Ok(value.map(String::from_utf8).transpose()?)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let samples = (0..50).map(|at| Put { key: format!("key {at}"), value: at.to_string() });
    check_machine(|| Map, samples.collect())?;

    let dir = tempfile::tempdir()?;
    let network = LocalTransport::new();
    let mut stores = Vec::new();
    for id in [1, 2, 3] {
        let engine = Engine::open(&dir.path().join(format!("store-{id}")), &Options::default())?;
        let config = Config::new(id, dir.path().join(format!("snapshots-{id}")));
        let store = Store::open(engine, Arc::new(Map), config, network.for_store(id)).await?;
        network.join(id, &store.endpoint());
        store.bootstrap(Descriptor::first(&[1, 2, 3])).await?;
        stores.push(store);
    }
    put(&stores, "earth", "1 moon").await?;

    // Cut off first, the leader cannot say goodbye: to the others it has crashed.
    let old = leader(&stores, "earth").await.config().store_id;
    network.isolate(old);
    for store in stores.extract_if(.., |store| store.id() == old) {
        store.shutdown().await;
    }
    println!("after the failover, earth has {:?}", get(&stores, "earth").await?);

    let region = leader(&stores, "earth").await;
    let plan = SplitPlan { slot: 8192, child: 2, child_peers: vec![4, 5, 6] };
    region.split(region.descriptor().epoch, plan).await?;
    for (key, value) in [("mars", "2 moons"), ("venus", "no moon")] {
        put(&stores, key, value).await?;
        let region = leader(&stores, key).await.id();
        println!("in Region {region}, {key} has {:?}", get(&stores, key).await?);
    }
    for store in stores {
        store.shutdown().await;
    }
    Ok(())
}
