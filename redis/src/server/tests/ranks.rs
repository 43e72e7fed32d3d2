//! Rank indexes: whichever way a slow query comes, every replica gets one.

use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use neokv_encoding::slot::SlotRange;
use neokv_engine::{Read, ReadBudget};
use neokv_raftstore::Store;
use neokv_resp::Reply;

use super::cluster::lead;
use super::setups::{proxies, standalone};
use crate::command::{CommandResult, Handler, table};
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

/// Runs a query. Returns the rows too that it has reported as scanned.
fn query(read: &dyn Read, line: &str) -> (CommandResult, u64) {
    let scanned = AtomicU64::new(0);
    let view = View::new(ViewSource {
        read,
        now_ms: 0,
        namespace: 0,
        slots: SlotRange::ALL,
        seed: 0,
        cursors: None,
        max_reply_bytes: u64::MAX,
    });
    let args = words(line);
    let command = table::find(&args).unwrap().1;
    let Handler::Read(handler, _) = command.handler else { panic!("no read") };
    (handler(&view.reporting(&scanned), &args), scanned.into_inner())
}

/// Whether a store's replica finds a rank near the end of a set without a long scan.
fn is_indexed(store: &Store<RedisMachine>, key: &str, size: u32) -> bool {
    let (reply, scanned) = query(&store.engine().snapshot(), &format!("ZCOUNT {key} 0 {size}"));
    reply.is_ok_and(|it| it == Reply::count(u64::from(size))) && scanned == 0
}

async fn until_indexed(cluster: &Cluster, key: &str, size: u32) {
    for store in 1..=3 {
        until_indexed_on(cluster.store(store), key, size).await;
    }
}

async fn until_indexed_on(store: &Store<RedisMachine>, key: &str, size: u32) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_indexed(store, key, size) {
        assert!(Instant::now() < deadline, "{key} got no index");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_scripts_and_transactions_ask_for_an_index() {
    let cluster = proxies(&[1, 2, 3]).await;
    let (mut client, mut watcher) = (cluster.client(2).await, cluster.client(3).await);
    for key in ["unasked", "read", "script", "multi", "mixed"] {
        fill(&mut client, key, 600).await;
    }
    client
        .check(&[("SET other 1", "OK"), ("ZBUILDINDEX read 4 4 9", "ERR unknown command…")])
        .await;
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
    assert!(!is_indexed(cluster.store(1), "unasked", 600));
    watcher.check(&[("MULTI", "OK"), ("ZRANK read m7", "QUEUED"), ("EXEC", "[7]")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_has_the_leader_build_and_the_next_leader_maintains_the_index() {
    let cluster = Cluster::open(3, Wires::Local, false).await;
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

/// Node 1 leads the sets, and has their only replica.
async fn ask_across_regions(node: u64, requests: &[(&str, &[&str], &str)]) {
    let cluster = super::locks::cluster(&[]).await;
    let mut client = cluster.client(node).await;
    for (name, lines, reply) in requests {
        let key = format!("{{key:0}}{name}");
        fill(&mut client, &key, 600).await;
        // The second time it uses the index.
        for _ in 0..2 {
            let mut last = String::new();
            for line in *lines {
                last = client.ask(&line.replace("ZSET", &key)).await;
            }
            assert_eq!(last, *reply, "{name}");
            until_indexed_on(cluster.store(1), &key, 600).await;
        }
    }
    super::locks::stop(cluster).await;
}

const LOCKING: [(&str, &[&str], &str); 4] = [
    ("script", &["EVAL return(redis.call([[zrank]],KEYS[1],[[m300]])) 2 ZSET key:1"], "300"),
    ("undeclared", &["EVAL return(redis.call([[zcount]],[[ZSET]],1,500)) 1 key:1"], "500"),
    ("multi", &["MULTI", "SET key:1 v", "ZRANGE ZSET 300 300", "EXEC"], "[OK [m300]]"),
    ("store", &["ZRANGESTORE key:3 ZSET 300 301"], "2"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_has_locked_its_set_gets_an_index() {
    ask_across_regions(1, &LOCKING).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_without_a_replica_of_the_set_asks_its_leader() {
    let script = "EVAL_RO return(redis.call([[zrevrank]],KEYS[1],[[m300]])) 2 ZSET key:1";
    let reads: [(&str, &[&str], &str); 2] = [
        ("read-only", &[script], "299"),
        ("reads", &["MULTI", "GET key:1", "ZRANK ZSET m300", "EXEC"], "[nil 300]"),
    ];
    ask_across_regions(2, &[&reads[..], &LOCKING].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_that_is_cut_short_asks_for_an_index_too() {
    let (node, port, _dir) = standalone(1, &[]).await;
    fill(&mut Client::connect(port).await, "z", 2000).await;
    let region = node.context().store.region(1).unwrap();
    let point = region.read_applied(region.descriptor().epoch).unwrap();
    for line in ["ZRANK z m1000", "ZCOUNT z 1 1900", "ZRANGEBYSCORE z 0 +inf LIMIT 1000 1"] {
        let budget = ReadBudget { rows: 500, bytes: 1 << 20 };
        let ran = region.read_budgeted(&point, budget, |read, _| query(read, line));
        let (reply, scanned) = ran.unwrap();
        assert!(reply.is_err() && scanned > 256, "{line}: {reply:?} after {scanned} rows");
    }
    node.stop().await;
}
