//! Rank indexes: whichever way a slow query comes, every replica gets one.

use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use neokv_encoding::level;
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::Store;
use neokv_resp::Reply;

use super::cluster::lead;
use super::setups::proxies;
use crate::command::{Handler, table};
use crate::keyspace::{View, ViewSource};
use crate::machine::RedisMachine;
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};
use crate::testing::words;

/// Adds members `m0`, `m1` and so on, each with its number as its score.
async fn fill(client: &mut Client, key: &str, size: u32) {
    let members: String = (0..size).map(|n| format!(" {n} m{n}")).collect();
    assert_eq!(client.ask(&format!("ZADD {key}{members}")).await, size.to_string());
}

/// Whether a store's replica finds a rank near the end of a set without a long scan.
fn is_indexed(store: &Store<RedisMachine>, key: &str, size: u32) -> bool {
    let (snapshot, scanned) = (store.engine().snapshot(), AtomicU64::new(0));
    let view = View::new(ViewSource {
        read: &snapshot,
        now_ms: 0,
        namespace: 0,
        slots: SlotRange::ALL,
        seed: 0,
        cursors: None,
        max_reply_bytes: u64::MAX,
    });
    let args = words(&format!("ZCOUNT {key} 0 {size}"));
    let command = table::find(&args).unwrap().1;
    let Handler::Read(zcount, _) = command.handler else { panic!("no read") };
    let reply = zcount(&view.reporting(&scanned), &args).unwrap();
    reply == Reply::count(u64::from(size)) && scanned.into_inner() == 0
}

async fn until_indexed(cluster: &Cluster, key: &str, size: u32) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !(1..=3).all(|store| is_indexed(cluster.store(store), key, size)) {
        assert!(Instant::now() < deadline, "{key} got no index");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_scripts_and_transactions_ask_for_an_index_from_its_level_on() {
    let cluster = proxies(&[1, 2, 3]).await;
    let (mut client, mut watcher) = (cluster.client(2).await, cluster.client(3).await);
    for key in ["early", "read", "script", "multi", "mixed"] {
        fill(&mut client, key, 600).await;
    }
    client.check(&[("ZRANK early m300", "300")]).await;
    // The query before has had its turn by the time that this write is applied.
    client
        .check(&[("SET other 1", "OK"), ("ZBUILDINDEX read 4 4 9", "ERR unknown command…")])
        .await;
    cluster.activate(level::RANK_INDEX);
    watcher.check(&[("WATCH read", "OK")]).await;
    client
        .check(&[
            ("ZRANK read m300", "300"),
            ("EVAL \"return redis.call('ZCOUNT', KEYS[1], 1, 500)\" 1 script", "500"),
            ("MULTI", "OK"),
            ("ZRANGE multi 300 300", "QUEUED"),
            ("EXEC", "[[m300]]"),
            ("MULTI", "OK"),
            ("SET other 2", "QUEUED"),
            ("ZREVRANK mixed m300", "QUEUED"),
            ("EXEC", "[OK 299]"),
        ])
        .await;
    for key in ["read", "script", "multi", "mixed"] {
        until_indexed(&cluster, key, 600).await;
    }
    assert!(!is_indexed(cluster.store(1), "early", 600));
    watcher.check(&[("MULTI", "OK"), ("ZRANK read m7", "QUEUED"), ("EXEC", "[7]")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_has_the_leader_build_and_the_next_leader_maintains_the_index() {
    let cluster = Cluster::open(3, Wires::Local, false).await;
    cluster.activate(level::RANK_INDEX);
    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    lead(&cluster, 1, 1).await;
    // More than one step.
    fill(&mut cluster.client(1).await, "z", 9000).await;
    let mut reader = cluster.client(2).await;
    reader.check(&[("READONLY", "OK"), ("ZRANK z m4000", "4000")]).await;
    until_indexed(&cluster, "z", 9000).await;
    lead(&cluster, 1, 3).await;
    cluster.client(3).await.check(&[("ZREMRANGEBYRANK z 100 199", "100")]).await;
    reader.check(&[("ZRANK z m4000", "3900"), ("ZCOUNT z 0 9000", "8900")]).await;
    cluster.stop().await;
}
