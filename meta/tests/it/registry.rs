//! The replicated half: records, ids and timestamps on three servers of which some fail.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_meta::decide::{cluster, stores};
use neokv_meta::ids::Ids;
use neokv_meta::registry::{MetaError, Registry};
use neokv_meta::tso::Tso;

use crate::servers::{REGION, Servers};

fn wished() -> proto::Cluster {
    proto::Cluster {
        id: 7,
        replicas: 3,
        initial_regions: 4,
        labels: Vec::new(),
        ..Default::default()
    }
}

fn store(port: u16) -> proto::Store {
    proto::Store {
        client_address: format!("127.0.0.1:{port}"),
        store_address: format!("127.0.0.1:{}", port + 1000),
        ..Default::default()
    }
}

/// Makes the cluster and announces a store.
async fn furnish(registry: &Registry) {
    registry.edit(|draft| cluster::make(draft, wished())).await.unwrap();
    registry.edit(|draft| stores::announce(draft, 1, store(7001), &[])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_survives_the_leader() {
    let servers = Servers::steady().await;
    let old = servers.leader().await;
    furnish(&old.registry()).await;
    servers.network.isolate(old.id);
    let new = servers.leader().await;
    assert_ne!(new.id, old.id);
    let records = new.registry().read().await.unwrap();
    assert_eq!(records.cluster(), Some(&wished()));
    assert_eq!(records.store(1), Some(&store(7001)));
    // Changes go on without it; it confirms nothing, and learns of them when it is back.
    new.registry().edit(|draft| stores::announce(draft, 2, store(7002), &[])).await.unwrap();
    assert!(old.registry().read().await.is_err());
    servers.network.heal_all();
    servers.settle().await;
    assert_eq!(old.machine.records().store(2), Some(&store(7002)));
    servers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_survive_a_restart_of_all_servers() {
    let servers = Servers::steady().await;
    furnish(&servers.leader().await.registry()).await;
    servers.settle().await;
    let before = servers.leader().await.machine.records();
    let servers = servers.restart().await;
    let after = servers.leader().await.registry().read().await.unwrap();
    assert_eq!(before, after);
    servers.settle().await;
    servers.stop().await;
}

/// Its log begins behind the first records, so they come as a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_joins_gets_every_record() {
    let mut servers = Servers::steady().await;
    furnish(&servers.leader().await.registry()).await;
    let id = servers.stranger().await.id;
    let leader = servers.leader().await;
    let epoch = leader.region().descriptor().epoch;
    let peer = Peer { id, store: id, role: PeerRole::Learner };
    leader.region().add_learner(epoch, peer).await.unwrap();
    let newcomer = servers.all.iter().find(|server| server.id == id).unwrap();
    while newcomer.machine.records() != leader.machine.records() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(newcomer.contents(), leader.contents());
    // It follows the log from there.
    leader.registry().edit(|draft| stores::announce(draft, 2, store(7002), &[])).await.unwrap();
    servers.settle().await;
    assert_eq!(newcomer.store.region(REGION).unwrap().descriptor().peers.len(), 4);
    servers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_edit_changes_nothing() {
    let servers = Servers::steady().await;
    let registry = servers.leader().await.registry();
    furnish(&registry).await;
    let before = registry.read().await.unwrap();
    let again = registry.edit(|draft| cluster::make(draft, wished())).await.unwrap_err();
    let why = "the cluster is already bootstrapped, with id 0000000000000007".to_owned();
    assert_eq!(again, MetaError::Refused(why));
    // The same announcement again is no change, and no log entry.
    let (is_news, written) =
        registry.edit(|draft| stores::announce(draft, 1, store(7001), &[])).await.unwrap();
    assert_eq!((is_news, written), (false, None));
    assert_eq!(registry.read().await.unwrap(), before);
    servers.stop().await;
}

/// Moves the leadership while `work` runs on every server, each in several tasks: four times, and
/// on a slow machine until enough work is done.
async fn while_leaders_fail<F: Future<Output = ()> + Send + 'static>(
    servers: &Servers,
    is_enough: impl Fn() -> bool,
    work: impl Fn(usize, Arc<AtomicBool>) -> F,
) {
    let stop = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    for server in 0..servers.all.len() {
        for _ in 0..2 {
            tasks.push(tokio::spawn(work(server, Arc::clone(&stop))));
        }
    }
    for _ in (0..60).take_while(|moves| *moves < 4 || !is_enough()) {
        let leader = servers.leader().await.id;
        tokio::time::sleep(Duration::from_millis(150)).await;
        servers.network.isolate(leader);
        let next = servers.leader().await.id;
        assert_ne!(next, leader, "the fault has happened");
        tokio::time::sleep(Duration::from_millis(150)).await;
        servers.network.heal_all();
    }
    stop.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_id_is_given_out_twice() {
    let servers = Servers::begin().await;
    let given: Arc<Mutex<Vec<u64>>> = Arc::default();
    let allocators: Vec<Arc<Ids>> =
        servers.all.iter().map(|server| Arc::new(Ids::new(server.registry()))).collect();
    let is_enough = || given.lock().unwrap().len() > 1000;
    while_leaders_fail(&servers, is_enough, |server, stop| {
        let (ids, given) = (Arc::clone(&allocators[server]), Arc::clone(&given));
        async move {
            let mut count = 1;
            while !stop.load(Ordering::SeqCst) {
                match ids.take(count).await {
                    Ok(taken) => given.lock().unwrap().extend(taken),
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
                // Also more than one batch.
                count = if count > 1500 { 1 } else { count + 97 };
                tokio::task::yield_now().await;
            }
        }
    })
    .await;
    let given = given.lock().unwrap().clone();
    let distinct: BTreeSet<u64> = given.iter().copied().collect();
    assert_eq!(distinct.len(), given.len());
    assert!(given.len() > 1000 && !distinct.contains(&0), "{}", given.len());
    servers.stop().await;
}

/// Whoever asks after an answer was received gets a greater timestamp, from any server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_never_go_back() {
    let servers = Servers::begin().await;
    let oracles: Vec<Arc<Tso>> =
        servers.all.iter().map(|server| Arc::new(Tso::new(server.registry()))).collect();
    let greatest = Arc::new(AtomicU64::new(0));
    let (answers, by) = (Arc::new(AtomicU64::new(0)), Arc::new(Mutex::new(BTreeSet::new())));
    let is_enough = || answers.load(Ordering::SeqCst) > 100 && by.lock().unwrap().len() > 1;
    while_leaders_fail(&servers, is_enough, |server, stop| {
        let oracle = Arc::clone(&oracles[server]);
        let (greatest, answers, by) =
            (Arc::clone(&greatest), Arc::clone(&answers), Arc::clone(&by));
        async move {
            while !stop.load(Ordering::SeqCst) {
                // What anybody had received before this request began.
                let before = greatest.load(Ordering::SeqCst);
                match oracle.take(3).await {
                    Ok(first) => {
                        assert!(first.0 > before, "{first:?} after {before}");
                        greatest.fetch_max(first.0 + 2, Ordering::SeqCst);
                        answers.fetch_add(1, Ordering::SeqCst);
                        by.lock().unwrap().insert(server);
                    }
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        }
    })
    .await;
    assert!(answers.load(Ordering::SeqCst) > 100);
    assert!(by.lock().unwrap().len() > 1, "more than one server has led");
    servers.stop().await;
}

/// Edits that rest on what they read: none is lost, and none is made twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edits_do_not_lose_each_other() {
    let servers = Servers::begin().await;
    let registries: Vec<Registry> = servers.all.iter().map(|server| server.registry()).collect();
    let (done, unknown) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let is_enough = || done.load(Ordering::SeqCst) > 50;
    while_leaders_fail(&servers, is_enough, |server, stop| {
        let registry = registries[server].clone();
        let (done, unknown) = (Arc::clone(&done), Arc::clone(&unknown));
        async move {
            while !stop.load(Ordering::SeqCst) {
                let count_one = registry.edit(|draft| {
                    let until_ms = draft.records().time_until_ms() + 1;
                    draft.put(Name::Time, Kind::Time(proto::Time { until_ms }));
                    Ok(())
                });
                match count_one.await {
                    Ok(_) => done.fetch_add(1, Ordering::SeqCst),
                    Err(MetaError::Unknown { .. }) => unknown.fetch_add(1, Ordering::SeqCst),
                    Err(_) => {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                        0
                    }
                };
            }
        }
    })
    .await;
    let counted = servers.leader().await.registry().read().await.unwrap().time_until_ms();
    let (done, unknown) = (done.load(Ordering::SeqCst), unknown.load(Ordering::SeqCst));
    assert!(done > 50, "{done}");
    assert!((done..=done + unknown).contains(&counted), "{done} + {unknown}: {counted}");
    servers.settle().await;
    servers.stop().await;
}

/// As when leadership goes from one server to another, and back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_grow_also_where_an_old_batch_is_left() {
    let servers = Servers::steady().await;
    let registry = servers.leader().await.registry();
    let (first, second) = (Ids::new(registry.clone()), Ids::new(registry.clone()));
    let mut given = Vec::new();
    for ids in [&first, &first, &second, &first] {
        given.push(ids.take(1).await.unwrap().start);
    }
    assert!(given.is_sorted() && given[1] == given[0] + 1, "{given:?}");
    drop((first, second, registry));
    servers.stop().await;
}
