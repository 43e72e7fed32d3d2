//! Client-side caching while Regions change and links break.

use std::collections::BTreeSet;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::{DataChange, SplitPlan};

use super::{EVERYTHING, NO_TARGET, cache, run, subscriber, told};
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

/// Stores at format level 5, and one Region with these replicas. Store 1 leads.
async fn stores(count: u64, proxy: bool, replicas: &[u64]) -> Cluster {
    let cluster = Cluster::open(count, Wires::Local, proxy).await;
    cluster.create(1, SlotRange::ALL, replicas).await;
    cluster.hand_over(1, 1).await;
    while replicas.iter().any(|store| cluster.region(*store, 1).status().leader_store != Some(1)) {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    cluster
}

/// A client of each of these stores, which has read `k`.
async fn readers<const N: usize>(cluster: &Cluster, stores: [u64; N]) -> Vec<Client> {
    let mut clients = Vec::new();
    for store in stores {
        let mut client = cache(cluster.port(store), "").await;
        run(&mut client, "GET k").await;
        clients.push(client);
    }
    clients
}

async fn all_dropped(clients: Vec<Client>) {
    for mut client in clients {
        assert_eq!(client.receive().await, EVERYTHING);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_invalidates_everything_on_every_kind_of_proxy() {
    let cluster = stores(4, true, &[1, 2, 3]).await;
    let mut clients = readers(&cluster, [1, 2, 4]).await;
    run(&mut cluster.client(3).await, "SET k 1").await;
    for client in &mut clients {
        told(client, "k").await;
        client.check(&[("GET k", "1")]).await;
    }
    cluster.hand_over(1, 3).await;
    all_dropped(clients).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_and_a_merge_invalidate_everything() {
    let cluster = stores(2, true, &[1]).await;
    let clients = readers(&cluster, [1, 2]).await;
    let (region, plan) =
        (cluster.region(1, 1), SplitPlan { slot: 8192, child: 2, child_peers: vec![21] });
    region.split(region.descriptor().epoch, plan).await.unwrap();
    cluster.leader(2).await;
    all_dropped(clients).await;

    // A script without keys is routed again, whichever Region it meets first.
    let mut client = cache(cluster.port(2), "").await;
    for key in ["a", "b"] {
        client.check(&[(&format!("EVAL \"return redis.call('llen', '{key}')\" 0"), "0")]).await;
        run(&mut client, &format!("LPUSH {key} x")).await;
        told(&mut client, key).await;
    }
    let clients = readers(&cluster, [1, 2]).await;
    cluster.store(1).merge(2, cluster.region(1, 2).descriptor().epoch, 1).await.unwrap();
    all_dropped(clients).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_cut_off_invalidates_everything() {
    // The leader's link to a follower, and to a proxy without a replica; then its own quorum.
    let cluster = stores(4, true, &[1, 2, 3]).await;
    let clients = readers(&cluster, [2, 4]).await;
    [2, 4].into_iter().for_each(|store| cluster.network.isolate(store));
    run(&mut cluster.client(1).await, "SET k 1").await;
    all_dropped(clients).await;
    let clients = readers(&cluster, [1]).await;
    cluster.network.isolate(1);
    all_dropped(clients).await;
    cluster.network.heal_all();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_tracks_its_own_reads_until_its_replica_is_removed() {
    let cluster = stores(2, false, &[1, 2]).await;
    let mut client = cache(cluster.port(2), "").await;
    run(&mut client, "READONLY;GET k").await;
    run(&mut cluster.client(1).await, "SET k 1").await;
    told(&mut client, "k").await;
    client.check(&[("GET k", "1")]).await;
    let region = cluster.region(1, 1);
    region.change_voters(region.descriptor().epoch, BTreeSet::from([11])).await.unwrap();
    let _removed_already = region.remove_learners(region.descriptor().epoch, [12].into()).await;
    assert_eq!(client.receive().await, EVERYTHING);
    cluster.stop().await;
}

/// These may both happen between two checks of the feeds.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_and_a_removal_are_reported_as_unknown_changes() {
    let cluster = stores(2, false, &[1]).await;
    let tracking = cluster.context(2).services.tracking();
    let read = |since| {
        let (changes, cursor, _) = tracking.read_journal((since, 1), |_| true);
        (changes.unwrap_or_default().contains(&DataChange::Unknown(SlotRange::ALL)), Some(cursor))
    };
    let (_, start) = read(None);
    cluster.store(2).create_empty(1, 12).await.unwrap();
    let (region, peer) = (cluster.region(1, 1), Peer { id: 12, store: 2, role: PeerRole::Learner });
    region.add_learner(region.descriptor().epoch, peer).await.unwrap();
    let (is_installed, next) = read(start);
    cluster.network.isolate(2);
    cluster.store(2).destroy(1).await.unwrap();
    assert!(is_installed && read(next).0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_crosses_proxies_or_disconnects() {
    let cluster = stores(3, true, &[1]).await;
    let (mut target, id) = subscriber(cluster.port(3)).await;
    let mut client = cluster.client(2).await;
    client.check(&[("CLIENT TRACKING ON REDIRECT 3000000000999", NO_TARGET)]).await;
    run(&mut client, &format!("CLIENT TRACKING ON REDIRECT {id};GET k;SET k 1")).await;
    assert_eq!(target.receive().await, "[message __redis__:invalidate [k]]");
    cluster.network.cut(2, 3);
    client.until_closed().await;
    cluster.stop().await;
}

/// A client that caches whatever it last read, and reads again only after an invalidation. If one
/// were lost, or came before its reply, it would wait forever with an old value.
#[tokio::test(flavor = "multi_thread")]
async fn a_cache_always_reaches_the_last_value() {
    const LAST: u32 = 300;
    let cluster = stores(4, true, &[1, 2, 3]).await;
    let reads = ["GET k", r#"EVAL_RO "return redis.call('get', 'k')" 0"#];
    let mut caches = Vec::new();
    for (store, read) in [1, 2, 4].into_iter().flat_map(|store| reads.map(|read| (store, read))) {
        let mut client = cache(cluster.port(store), "").await;
        caches.push(tokio::spawn(async move {
            let mut reply = client.ask(read).await;
            while reply != LAST.to_string() {
                if reply.starts_with('>') {
                    reply = client.receive().await;
                } else {
                    assert!(client.receive().await.starts_with(">[invalidate "));
                    reply = client.ask(read).await;
                }
            }
        }));
    }
    let mut writer = cluster.client(3).await;
    for value in 1..=LAST {
        run(&mut writer, &format!("SET k {value}")).await;
    }
    for cache in caches {
        cache.await.unwrap();
    }
    cluster.stop().await;
}
