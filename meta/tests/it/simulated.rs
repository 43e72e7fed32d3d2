//! Stores that are simulated, of a cluster whose meta servers are real: they join, report, and do
//! as they are told. They have no data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use neokv_encoding::region::Descriptor;
use neokv_meta::api;
use neokv_meta::client::Client;
use neokv_meta::decide::cluster::FIRST_EPOCH;
use neokv_meta::decide::operators::read_step;
use neokv_meta::operator::Step;
use tokio::task::JoinHandle;

/// The Regions as they really are, with their leaders and terms; and the stores that say nothing.
#[derive(Default)]
pub struct Simulated {
    pub regions: BTreeMap<u64, (Descriptor, u64, u64)>,
    pub silent: BTreeSet<u64>,
    pub stop: bool,
}

pub type Shared = Arc<Mutex<Simulated>>;

pub fn join(host: &str) -> api::JoinRequest {
    api::JoinRequest {
        client_address: format!("{host}:16379"),
        store_address: format!("{host}:8110"),
        max_level: neokv_encoding::level::MAX,
        ..Default::default()
    }
}

/// A store that joins, and reports until it is told to end.
pub async fn store(client: Client, simulated: Shared, host: &str) -> (u64, JoinHandle<()>) {
    let api::JoinReply { cluster, store, .. } = client.join(join(host)).await.unwrap();
    let task = tokio::spawn(async move {
        let mut routes_version = String::new();
        let mut version = 0;
        while !simulated.lock().unwrap().stop {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if simulated.lock().unwrap().silent.contains(&store) {
                continue;
            }
            let request = api::HeartbeatRequest {
                cluster,
                store,
                capacity: 1 << 40,
                used: 1 << 30,
                regions: led_by(&simulated, store),
                routes_version: routes_version.clone(),
                copies: Some(api::Copies { in_effect: version, synced: version, vouched_ms: 0 }),
                ..Default::default()
            };
            let Ok(reply) = client.heartbeat(request).await else { continue };
            if let Some(routes) = reply.routes {
                make_first(&simulated, store, &routes);
                routes_version = routes.version;
            }
            version = reply.namespaces.map_or(version, |news| news.catalog_version);
            obey(&simulated, &reply.errands);
        }
    });
    (store, task)
}

fn led_by(simulated: &Shared, store: u64) -> Vec<api::LedRegion> {
    let simulated = simulated.lock().unwrap();
    let leads = |(region, leader, _): &&(Descriptor, u64, u64)| {
        region.peers.iter().any(|peer| peer.id == *leader && peer.store == store)
    };
    let led = simulated.regions.values().filter(leads);
    led.map(|(region, leader, term)| api::LedRegion {
        descriptor: region.encode().into(),
        term: *term,
        leader: *leader,
        bytes: 1 << 20,
        pending: Vec::new(),
        ..Default::default()
    })
    .collect()
}

/// A store makes what is new: the first of a Region's peers leads it.
fn make_first(simulated: &Shared, store: u64, routes: &api::Routes) {
    let mut simulated = simulated.lock().unwrap();
    for route in &routes.regions {
        let region = Descriptor::decode(&route.descriptor).unwrap();
        let leader = region.peers[0];
        if region.epoch == FIRST_EPOCH && leader.store == store {
            simulated.regions.entry(region.id).or_insert((region, leader.id, 1));
        }
    }
}

/// What a store does with its errands.
fn obey(simulated: &Shared, errands: &[api::Errand]) {
    let mut simulated = simulated.lock().unwrap();
    for errand in errands {
        let (region, leader, term) = simulated.regions.get_mut(&errand.region).unwrap();
        // It was done, and the next report says so.
        if region.epoch.conf_ver != errand.conf_ver {
            continue;
        }
        let step = read_step(errand.step.as_ref().unwrap()).unwrap();
        if let Step::TransferLeader { store } = step {
            *leader = region.peers.iter().find(|peer| peer.store == store).unwrap().id;
            *term += 1;
            continue;
        }
        step.apply(&mut region.peers).unwrap();
        for peer in region.peers.iter_mut().filter(|peer| peer.id == 0) {
            peer.id = errand.new_peer;
        }
        region.epoch.conf_ver += 1;
    }
}

/// Waits until something holds.
pub async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(120), waiting).await;
    waited.unwrap_or_else(|_| panic!("waited in vain for {what}"));
}
