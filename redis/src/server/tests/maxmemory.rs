//! Stored bytes, their limit, and eviction.

mod certain;
mod uses;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_raftstore::SplitPlan;
use neokv_resp::Protocol;

use super::setups::{DEADLINE, divided, proxies, standalone, until};
use crate::command::table;
use crate::machine::LogCommand;
use crate::node::{Deployment, Node};
use crate::server::leader::unattended::Unattended;
use crate::server::remote::Origin;
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};
use crate::testing::stores::settings;
use crate::testing::words;

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The limit of most tests, which holds 200 of their keys.
const LIMIT: u64 = 200_000;

async fn info(client: &mut Client, field: &str) -> u64 {
    let text = client.text("INFO memory stats").await;
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

/// Waits until the stored bytes are complete, and pass a test.
async fn until_stored(client: &mut Client, is_wanted: impl Fn(u64) -> bool) {
    let began = Instant::now();
    loop {
        let is_complete = info(client, "stored_bytes_complete").await == 1;
        let stored = info(client, "stored_bytes").await;
        if is_complete && is_wanted(stored) {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{stored} bytes, complete: {is_complete}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Sets keys of 1,000 bytes with their names, a few at a time. `#` in `options` is the number.
async fn fill(client: &mut Client, prefix: &str, count: usize, options: &str) {
    for chunk in Vec::from_iter(1000..1000 + count).chunks(5) {
        let set = |number: &usize| {
            let key = format!("{prefix}{number}");
            let options = options.replace('#', &number.to_string());
            format!("SET {key} {} {options}", "v".repeat(1000 - key.len()))
        };
        let replies = client.ask_all(&Vec::from_iter(chunk.iter().map(set))).await;
        assert!(replies.iter().all(|reply| reply == "OK"), "{replies:?}");
    }
}

async fn count(client: &mut Client, prefix: &str) -> usize {
    client.keys().await.iter().filter(|key| key.starts_with(prefix)).count()
}

/// Writes values of every layout and deletes them, and keeps the bytes of each key in `model`.
async fn churn(client: &mut Client, model: &mut BTreeMap<String, usize>, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    for _ in 0..300 {
        let key = format!("k{}", random.u32(..150));
        let elements = [1, 5, 200][random.usize(..3)];
        let names = Vec::from_iter((0..elements).map(|it| format!("{it:0>20}")));
        let length = [10, 1000, 9000, 40_000][random.usize(..4)];
        let (line, bytes) = match random.u8(..6) {
            0 => (format!("SET {key} {}", "v".repeat(length)), length),
            1 => (format!("HSET {key} {} v", names.join(" v ")), 21 * elements),
            2 => (format!("RPUSH {key} {}", names.join(" ")), 20 * elements),
            3 => (format!("SADD {key} {}", names.join(" ")), 20 * elements),
            4 => (format!("ZADD {key} 1 {}", names.join(" 1 ")), 28 * elements),
            _ => (format!("DEL {key}"), 0),
        };
        // A string replaces any value.
        if !line.starts_with("SET") {
            client.ask(&format!("DEL {key}")).await;
        }
        client.ask(&line).await;
        model.insert(key.clone(), if bytes == 0 { 0 } else { key.len() + bytes });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_bytes_follow_every_type_a_restart_and_a_flush() {
    let (node, port, dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    let mut model = BTreeMap::new();
    for seed in 0..2 {
        churn(&mut client, &mut model, seed).await;
        let total = model.values().sum::<usize>() as u64;
        assert_eq!(info(&mut client, "stored_bytes").await, total);
    }
    drop(client);
    node.stop().await;

    let mut node = Node::open(settings(&dir, &[]), Deployment::standalone(3)).await.unwrap();
    let mut client = Client::connect(node.serve().await.unwrap()).await;
    client.check(&[("SELECT 5", "OK"), ("SET other database", "OK"), ("SELECT 0", "OK")]).await;
    let total = model.values().sum::<usize>() as u64;
    until_stored(&mut client, |stored| stored == total + 13).await;
    client.check(&[("FLUSHDB", "OK")]).await;
    until_stored(&mut client, |stored| stored == 13).await;
    client.check(&[("FLUSHALL", "OK")]).await;
    until_stored(&mut client, |stored| stored == 0).await;
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_namespace_refuses_what_adds_data() {
    // With three Regions, MSET and the last script span them.
    for regions in [1, 3] {
        let (node, port, _dir) = standalone(regions, &[]).await;
        let mut client = Client::connect(port).await;
        fill(&mut client, "k", 210, "").await;
        client.check(&[(&format!("CONFIG SET maxmemory {LIMIT}"), "OK")]).await;
        until_stored(&mut client, |stored| stored == 210_000).await;
        assert_eq!(info(&mut client, "used_memory").await, 210_000);
        assert_eq!(info(&mut client, "maxmemory").await, LIMIT);
        let add = "return redis.call('SET', KEYS[1], 1)";
        let lines = [
            ("SET a 1", OOM),
            ("RPUSH l 1", OOM),
            ("MSET key:0 1 key:1 1 key:3 1", OOM),
            (&format!("EVAL \"{add}\" 1 a"), "OOM …"),
            (&format!("EVAL \"{add}\" 2 key:0 key:3"), "OOM …"),
            ("EVAL \"return redis.call('STRLEN', KEYS[1])\" 1 k1000", "995"),
            ("MULTI", "OK"),
            ("SET a 1", "QUEUED"),
            ("EXEC", OOM),
            ("EXISTS a l key:0", "0"),
            ("EXPIRE k1000 1000", "1"),
            (&format!("EVAL \"#!lua flags=allow-oom\\n{add}\" 1 a"), "OK"),
        ];
        client.check(&lines).await;
        for number in 1000..1020 {
            client.check(&[(&format!("DEL k{number}"), "1")]).await;
        }
        client.check(&[("SET a 1", "OK")]).await;
        assert_eq!(info(&mut client, "evicted_keys").await, 0);
        drop(client);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_growing_collection_meets_the_limit() {
    let (node, port, _dir) = standalone(1, &["--maxmemory", "200000"]).await;
    let mut client = Client::connect(port).await;
    until_stored(&mut client, |stored| stored == 0).await;
    let push = format!("RPUSH queue {}", "v".repeat(1000));
    let mut pushed = 0;
    while client.ask(&push).await != OOM {
        pushed += 1;
        assert!(pushed <= 220, "the limit does not hold");
    }
    assert!(pushed >= 180, "{pushed}");
    client.ask("LPOP queue 50").await;
    assert_ne!(client.ask(&push).await, OOM);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lru_and_lfu_keep_the_keys_in_use() {
    for policy in ["allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-lfu"] {
        let options = ["--maxmemory", "200000", "--maxmemory-policy", policy];
        let (node, port, _dir) = standalone(1, &options).await;
        let mut client = Client::connect(port).await;
        fill(&mut client, "hot", 20, "EX 9999").await;
        fill(&mut client, "listed", 20, "EX 9999").await;
        for round in 0..40 {
            let mut lines = Vec::from_iter((1000..1020).map(|it| format!("STRLEN hot{it}")));
            // A tool that only looks at keys must not keep them.
            lines.extend((1000..1020).map(|it| format!("TTL listed{it}")));
            client.ask_all(&lines).await;
            fill(&mut client, &format!("cold{round}:"), 20, "EX 9999").await;
        }
        until_stored(&mut client, |stored| stored <= LIMIT).await;
        assert!(info(&mut client, "stored_bytes").await > LIMIT * 9 / 10);
        assert!(count(&mut client, "hot").await >= 18, "{policy}");
        assert!(count(&mut client, "listed").await <= 2, "{policy}");
        let kept = count(&mut client, "").await as u64;
        until(&mut client, "INFO stats", |it| {
            it.contains(&format!("evicted_keys:{}\r", 840 - kept))
        })
        .await;
        drop(client);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volatile_policies_take_only_keys_with_a_deadline() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let options = ["--maxmemory", "200000", "--maxmemory-policy", policy];
        let (node, port, _dir) = standalone(3, &options).await;
        let mut client = Client::connect(port).await;
        // An expiring field gives its hash no deadline.
        client.check(&[("HSETEX keep EX 999 FIELDS 1 f v", "1")]).await;
        fill(&mut client, "keep", 100, "").await;
        fill(&mut client, "late", 10, "EX 99999").await;
        fill(&mut client, "cache", 400, "EX #").await;
        assert_eq!(count(&mut client, "keep").await, 101, "{policy}");
        if policy == "volatile-ttl" {
            assert_eq!(count(&mut client, "late").await, 10);
        }
        client.check(&[("CONFIG SET maxmemory 50000", "OK")]).await;
        until(&mut client, "DBSIZE", |keys| keys == "101").await;
        until(&mut client, "SET keep1000 v NX", |reply| reply == OOM).await;
        client.check(&[("CONFIG SET maxmemory-policy allkeys-random", "OK")]).await;
        until_stored(&mut client, |stored| stored <= 50_000).await;
        drop(client);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_eviction_is_a_delete_to_everybody() {
    let options = ["--notify-keyspace-events", "Eeg", "--journal-retention", "1h"];
    let (node, port, _dir) = standalone(1, &options).await;
    let mut client = Client::connect(port).await;
    let mut watcher = Client::connect(port).await;
    let mut tracker = Client::connect(port).await;
    let mut subscriber = Client::connect(port).await;
    let lines = [
        ("FT.CREATE books SCHEMA genre TAG", "OK"),
        ("HSET book genre poetry", "1"),
        ("FT.SEARCH books * NOCONTENT", "[1 book]"),
    ];
    client.check(&lines).await;
    watcher.check(&[("WATCH book", "OK")]).await;
    tracker.ask("HELLO 3").await;
    tracker.check(&[("CLIENT TRACKING ON", "OK"), ("HGET book genre", "poetry")]).await;
    subscriber.ask("PSUBSCRIBE __keyevent@0__:*").await;

    client.check(&[("CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru", "OK")]).await;
    let event = "[pmessage __keyevent@0__:* __keyevent@0__:evicted book]";
    assert_eq!(subscriber.receive().await, event);
    assert_eq!(tracker.receive().await, ">[invalidate [book]]");
    watcher.check(&[("MULTI", "OK"), ("PING", "QUEUED"), ("EXEC", "nil")]).await;
    client.check(&[("FT.SEARCH books * NOCONTENT", "[0]")]).await;
    until(&mut client, "XREAD STREAMS __changes__ 0", |feed| feed.contains("del")).await;
    drop((client, watcher, tracker, subscriber));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_loses_no_key_to_eviction() {
    let options = ["--maxmemory", "200000", "--maxmemory-policy", "allkeys-lru"];
    let (node, port, _dir) = standalone(1, &options).await;
    let mut client = Client::connect(port).await;
    client.check(&[("IMPORTMODE ON", "OK")]).await;
    fill(&mut client, "k", 200, "").await;
    client.check(&[("SET last v", "OK")]).await;
    until(&mut client, "SET last v", |reply| reply == OOM).await;
    client.check(&[("DBSIZE", "201"), ("IMPORTMODE OFF", "OK")]).await;
    until_stored(&mut client, |stored| stored <= LIMIT).await;
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_without_common_replicas_share_one_limit() {
    let options = ["--maxmemory", "200000", "--maxmemory-policy", "allkeys-random"];
    let cluster = divided(true, &options).await;
    let mut client = cluster.client(1).await;
    fill(&mut client, "k", 150, "").await;
    for store in 1..=3 {
        until_stored(&mut cluster.client(store).await, |stored| stored == 150_000).await;
    }
    fill(&mut client, "more", 450, "").await;
    until(&mut client, "DBSIZE", |keys| keys.parse::<u64>().unwrap() <= 200).await;
    assert!(count(&mut client, "").await >= 100);
    drop(client);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_knows_the_bytes_after_a_split() {
    let cluster = proxies(&[1, 2, 3]).await;
    let mut client = cluster.client(2).await;
    fill(&mut client, "k", 300, "").await;
    until_stored(&mut client, |stored| stored == 300_000).await;
    let region = cluster.region(1, 1);
    let plan = SplitPlan { slot: 8200, child: 2, child_peers: vec![21, 22, 23] };
    region.split(region.descriptor().epoch, plan).await.unwrap();
    cluster.leader(2).await;
    fill(&mut client, "more", 100, "").await;
    for store in 1..=3 {
        until_stored(&mut cluster.client(store).await, |stored| stored == 400_000).await;
    }
    drop(client);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_puts_a_popped_element_back_into_a_full_namespace() {
    let cluster = Cluster::open_with(2, Wires::Local, true, &["--maxmemory", "1"]).await;
    cluster.create(1, SlotRange::ALL, &[1]).await;
    let mut client = cluster.client(2).await;
    until(&mut client, "RPUSH jobs next", |reply| reply == OOM).await;

    let args = words("LPUSH jobs popped");
    let command = LogCommand::Client { namespace: 0, command: table::find(&args).unwrap().1, args };
    let origin = Origin { is_essential: true, ..Origin::direct(0, Protocol::Resp2) };
    let context = cluster.context(2);
    Unattended { context, origin, slot: slot_of(b"jobs"), command }.run().await;
    client.check(&[("LPOP jobs", "popped")]).await;
    drop(client);
    cluster.stop().await;
}
