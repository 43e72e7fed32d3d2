//! Replicas are compared: equal ones are found equal whatever happens, and a difference is found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_engine::Durability;
use neokv_raftstore::{Consistency, ReplicaDigest};

use crate::crash::image;
use crate::node::Node;
use crate::threads::{Cluster, steady, until};
use crate::toy::{Command, user_key};

/// Compares the replicas of Region 1, whoever leads it.
async fn compare(cluster: &Cluster) -> Consistency {
    loop {
        let region = cluster.leader(0).await.region();
        if let Ok(found) = region.check_consistency().await {
            return found;
        }
    }
}

/// The stores whose digests are known, and how many different ones there are.
fn digests(found: &Consistency) -> (Vec<u64>, usize) {
    let known = found.replicas.iter().filter_map(|(peer, found)| match found {
        ReplicaDigest::Digest(digest) => Some((peer.store, *digest)),
        _ => None,
    });
    let (stores, mut digests): (Vec<u64>, Vec<u128>) = known.unzip();
    digests.sort_unstable();
    digests.dedup();
    (stores, digests.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_replicas_are_equal_under_load_and_after_kills_and_snapshots() {
    let mut cluster = Cluster::new(|_| {}).await;
    let stop = Arc::new(AtomicBool::new(false));
    let stores: Vec<_> = cluster.nodes.iter().map(|node| node.store.clone()).collect();
    let client = tokio::spawn({
        let stop = Arc::clone(&stop);
        async move {
            for number in 0.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let regions = stores.iter().filter_map(|store| store.region(1));
                let Some(region) = regions.into_iter().find(|region| region.is_serving()) else {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    continue;
                };
                let key = u8::try_from(number % 200).unwrap();
                let commands = vec![Command::Add(key, 1), Command::Fill(key, number)];
                let _ = region.propose(region.descriptor().epoch, commands).await;
            }
        }
    });
    for _ in 0..5 {
        assert_eq!(digests(&compare(&cluster).await), (vec![1, 2, 3], 1));
    }
    stop.store(true, Ordering::Relaxed);
    client.await.unwrap();

    // One is killed, and misses so much that it gets a snapshot.
    let leader = cluster.leader(0).await.store.id();
    let killed = cluster.nodes.iter().position(|node| node.store.id() != leader).unwrap();
    let killed = cluster.nodes.remove(killed);
    let id = killed.store.id();
    let dir = image(killed.dir.path());
    cluster.network.isolate(id);
    killed.close().await;
    let led = cluster.leader(0).await;
    led.write(&[Command::Clear]).await.unwrap();
    led.write(&[Command::Fill(7, 7)]).await.unwrap();
    let found = compare(&cluster).await;
    let down = found.replicas.iter().find(|(peer, _)| peer.store == id).unwrap();
    assert!(matches!(down.1, ReplicaDigest::Unreachable { .. }), "{found:?}");
    assert_eq!((digests(&found).0.len(), digests(&found).1), (2, 1));
    led.region().compact_log(0, 0).await.unwrap();
    cluster.network.heal_all();
    let back = Node::open(dir, id, cluster.network.for_store(id), steady).await;
    cluster.network.join(id, &back.store.endpoint());
    cluster.nodes.push(back);
    cluster.compare().await;
    assert_eq!(digests(&compare(&cluster).await), (vec![1, 2, 3], 1));
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_was_changed_behind_the_log_is_found() {
    let cluster = Cluster::new(|_| {}).await;
    let leader = cluster.leader(0).await;
    leader.write(&[Command::Add(1, 5), Command::Fill(2, 7)]).await.unwrap();
    cluster.compare().await;
    assert!(!compare(&cluster).await.is_violated());
    let wrong = cluster.nodes.iter().find(|node| node.store.id() != leader.store.id()).unwrap();
    let mut batch = wrong.engine.batch();
    batch.put(Family::Metadata, user_key(1).metadata(), 6u64.to_be_bytes());
    wrong.engine.write(batch, Durability::Buffered).unwrap();
    let found = compare(&cluster).await;
    assert!(found.is_violated(), "{found:?}");
    let digest =
        |id: u64| found.replicas.iter().find(|(peer, _)| peer.store == id).unwrap().1.clone();
    let others: Vec<u64> = (1..=3).filter(|id| *id != wrong.store.id()).collect();
    assert_eq!(digest(others[0]), digest(others[1]));
    assert_ne!(digest(others[0]), digest(wrong.store.id()));
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_not_got_to_the_entry_is_no_difference() {
    let cluster = Cluster::new(|config| config.catch_up_timeout = Duration::ZERO).await;
    let leader = cluster.leader(0).await;
    leader.write(&[Command::Add(1, 5)]).await.unwrap();
    // It is not on its store yet.
    let learner = Peer { id: 4, store: 4, role: PeerRole::Learner };
    let region = leader.region();
    region.add_learner(region.descriptor().epoch, learner).await.unwrap_err();
    let found = compare(&cluster).await;
    assert!(!found.is_violated(), "{found:?}");
    let (peer, digest) = found.replicas.last().unwrap();
    assert!(peer.id == 4 && matches!(digest, ReplicaDigest::Unreachable { .. }), "{found:?}");
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_waits_for_as_long_as_the_rows_take_to_read() {
    let cluster = Cluster::new(|config| {
        config.catch_up_timeout = Duration::ZERO;
        config.snapshot_bytes_per_second = std::num::NonZeroU64::new(100);
    });
    let cluster = cluster.await;
    let rows: Vec<Command> = (0..8).map(|key| Command::Add(key, 1)).collect();
    cluster.leader(0).await.write(&rows).await.unwrap();
    let found = compare(&cluster).await;
    assert_eq!(digests(&found), (vec![1, 2, 3], 1), "{found:?}");
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_compared_again_and_again() {
    let often = |config: &mut neokv_raftstore::Config| {
        config.consistency_interval = Some(Duration::from_millis(1));
    };
    let cluster = Cluster::new(often).await;
    let region = cluster.leader(0).await.region();
    // Nobody writes.
    let last = region.status().last_index;
    let grown = last.map(|last| last + 3);
    until("entries of comparisons", || region.status().last_index >= grown).await;
    cluster.compare().await;
    drop(region);
    cluster.close().await;
}
