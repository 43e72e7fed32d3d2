//! What clients of Redis Cluster expect of several nodes.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_raftstore::Consistency;
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};
use tokio::sync::Notify;

use crate::peers::rpc::{self, Body, Refusal, Response};
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

/// Calls until the reply is no refusal.
async fn served(client: &mut Client, line: &str) -> String {
    loop {
        let reply = client.text(line).await;
        if !reply.starts_with("TRYAGAIN") && !reply.starts_with("CLUSTERDOWN") {
            return reply;
        }
    }
}

/// Moves the leader of a Region, and waits until all three replicas know.
pub(super) async fn lead(cluster: &Cluster, region: u64, store: u64) {
    cluster.hand_over(region, store).await;
    while (1..=3).any(|at| cluster.region(at, region).status().leader_store != Some(store)) {
        tokio::task::yield_now().await;
    }
}

/// Three nodes with replicas of four Regions. Node 1 leads Regions 1 and 3, node 2 the others, and
/// node 3 none. Returns the keys of nodes 1 and 2; those of node 1 have an expiry.
async fn two_masters() -> (Cluster, [BTreeSet<String>; 2]) {
    let cluster = Cluster::open(3, Wires::Local, false).await;
    for part in 0..4_u16 {
        let slots = SlotRange { start: part * 4096, end: (part + 1) * 4096 };
        cluster.create(u64::from(part) + 1, slots, &[1, 2, 3]).await;
        lead(&cluster, u64::from(part) + 1, u64::from(part % 2) + 1).await;
    }
    // Scans and flushes would also cover a Region whose first election a node has won.
    (1..=3).for_each(|node| cluster.context(node).services.led_slots.forget());
    let mut clients = [cluster.client(1).await, cluster.client(2).await];
    let mut keys = [BTreeSet::new(), BTreeSet::new()];
    for name in (0..60).map(|number| format!("key:{number}")) {
        let at = usize::from(slot_of(name.as_bytes()) / 4096 % 2);
        let line = format!("SET {name} v{}", [" EX 9999", ""][at]);
        assert_eq!(served(&mut clients[at], &line).await, "OK");
        keys[at].insert(name);
    }
    (cluster, keys)
}

/// Continues a scan to its end, with a new connection for each page. Returns the keys, sorted.
async fn scan_from(cluster: &Cluster, node: u64, mut cursor: String) -> Vec<String> {
    let mut found = Vec::new();
    loop {
        let (next, page) = cluster.client(node).await.scan(&cursor, " COUNT 4").await;
        found.extend(page);
        if next == "0" {
            found.sort();
            return found;
        }
        cursor = next;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_without_keys_cover_the_slots_that_a_node_leads() {
    let (cluster, [first, second]) = two_masters().await;
    // Node 3 only follows, so it answers as a replica does.
    for (node, keys) in [(1, &first), (2, &second), (3, &(&first | &second))] {
        let mut client = cluster.client(node).await;
        assert_eq!(served(&mut client, "DBSIZE").await, keys.len().to_string());
        assert_eq!(client.keys().await, *keys);
        assert!(scan_from(&cluster, node, "0".into()).await.iter().eq(keys), "node {node}");
        let random = client.text("RANDOMKEY").await;
        assert!(keys.contains(&random), "{random}");
        let expires = keys.intersection(&first).count();
        let line = format!("db0:keys={},expires={expires},", keys.len());
        // A follower counts what it has applied.
        while !client.text("INFO keyspace").await.contains(&line) {
            assert_eq!(node, 3, "INFO lacks {line}");
            tokio::task::yield_now().await;
        }
        let role = if node == 3 { "slave" } else { "master" };
        assert!(client.text("INFO replication").await.contains(&format!("role:{role}")));
        assert!(client.ask("ROLE").await.contains(role));
        let nodes = client.text("CLUSTER NODES").await;
        assert!(nodes.contains(&format!("10.0.0.{node}:6379@0 {role} ")), "{nodes}");
    }
    let mut idle = cluster.client(3).await;
    for line in ["FLUSHALL nonsense", "SCAN 0 COUNT"] {
        assert_eq!(idle.text(line).await, "ERR syntax error");
    }
    for line in ["FLUSHALL", "FLUSHDB ASYNC"] {
        assert_eq!(idle.text(line).await, "READONLY You can't write against a read only replica.");
    }
    let mut client = cluster.client(1).await;
    assert_eq!(client.keys().await, first);
    assert_eq!(served(&mut client, "FLUSHALL").await, "OK");
    assert_eq!(client.text("DBSIZE").await, "0");
    assert_eq!(cluster.client(2).await.keys().await, second);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_random_key_is_drawn_by_the_sizes_of_the_regions() {
    let (cluster, [first, _]) = two_masters().await;
    let tagged = first.first().unwrap();
    let pairs: String = (0..600).map(|number| format!(" {{{tagged}}}{number} v")).collect();
    assert_eq!(served(&mut cluster.client(1).await, &format!("MSET{pairs}")).await, "OK");
    // Node 3 asks the leaders of all four Regions.
    let mut client = cluster.client(3).await;
    let mut in_crowded_slot = 0;
    for _ in 0..400 {
        in_crowded_slot += u32::from(served(&mut client, "RANDOMKEY").await.starts_with('{'));
    }
    // 364 are expected, with a standard deviation of 6. By Regions it would be 100.
    assert!((320..400).contains(&in_crowded_slot), "{in_crowded_slot}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_keeps_its_slots_when_leaders_move() {
    let (cluster, keys) = two_masters().await;
    let mut begun = Vec::new();
    for node in [1, 2] {
        begun.push(cluster.client(node).await.scan("0", " COUNT 2").await);
    }
    let forgotten = begun[0].0.parse::<u64>().unwrap() ^ 1;
    let rest: Vec<_> = keys[0].iter().filter(|key| !begun[0].1.contains(key)).collect();
    for (region, store) in [(1, 3), (3, 2), (4, 1)] {
        lead(&cluster, region, store).await;
    }
    for ((node, keys), (cursor, mut found)) in [1, 2].into_iter().zip(&keys).zip(begun) {
        found.extend(scan_from(&cluster, node, cursor).await);
        found.sort();
        // It also covers the slots that the node has lost before the scan.
        assert!(keys.iter().all(|key| found.contains(key)), "node {node}: {found:?}");
        assert!(found.is_sorted_by(|one, next| one < next), "node {node}: {found:?}");
    }
    // A cursor that the node does not know misses nothing.
    let found = scan_from(&cluster, 1, forgotten.to_string()).await;
    assert!(rest.into_iter().all(|key| found.contains(key)), "{found:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cursors_are_short_and_a_scan_of_all_masters_has_each_key_once() {
    for proxy in [false, true] {
        let cluster = super::setups::divided(proxy, &[]).await;
        let mut keys: Vec<String> = (0..60).map(|number| format!("key:{number}")).collect();
        keys.sort();
        for node in 1..=3 {
            let lines: Vec<String> = keys.iter().map(|key| format!("SET {key} v")).collect();
            cluster.client(node).await.pipeline(&lines).await;
        }
        let mut begun = Vec::new();
        for node in if proxy { 1..=1 } else { 1..=3 } {
            let (cursor, page) = cluster.client(node).await.scan("0", " COUNT 2").await;
            assert!(cursor.len() <= 14, "{cursor}");
            begun.push((node, cursor, page));
        }
        let mut found = Vec::new();
        for (node, mut cursor, mut page) in begun {
            found.append(&mut page);
            while cursor != "0" {
                (cursor, page) = cluster.client(node).await.scan(&cursor, " COUNT 2").await;
                assert!(cursor.len() <= 14, "{cursor}");
                found.append(&mut page);
            }
        }
        found.sort();
        assert_eq!(found, keys, "proxy: {proxy}");
        cluster.stop().await;
    }
}

/// Holds the first write that is forwarded to a node until it is released, and then refuses it.
struct HeldWrite {
    node: Arc<dyn Endpoint>,
    is_first: AtomicBool,
    release: Arc<Notify>,
}

impl HeldWrite {
    /// Puts one in front of a node, for as long as the endpoint is kept.
    fn install(cluster: &Cluster, node: u64) -> (Arc<dyn Endpoint>, Arc<Notify>) {
        let release = Arc::new(Notify::new());
        let endpoint: Arc<dyn Endpoint> = Arc::new(HeldWrite {
            node: Arc::clone(cluster.endpoint(node)),
            is_first: AtomicBool::new(true),
            release: Arc::clone(&release),
        });
        cluster.network.join(node, &endpoint);
        (endpoint, release)
    }
}

impl Endpoint for HeldWrite {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let is_write = message.kind == MessageKind::Command
            && matches!(rpc::receive(message.body.clone()).unwrap().1, Body::Write(_));
        if !is_write || !self.is_first.swap(false, Ordering::SeqCst) {
            return self.node.receive(message);
        }
        let release = Arc::clone(&self.release);
        Box::pin(async move {
            release.notified().await;
            Ok(Response::refused(Refusal::NotReady).into_bytes())
        })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.node.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.node.connected(from)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_is_not_repeated_where_it_is_done() {
    // Outside cluster mode it would lock both Regions first.
    let options = ["--write-timeout=60s", "--cluster-mode=yes"];
    let cluster = Cluster::open_with(2, Wires::Local, true, &options).await;
    let cluster = cluster.divide().await;
    let (mut flushing, mut client) = (cluster.client(1).await, cluster.client(1).await);
    client.pipeline(&["SET key:0 old", "SET key:3 old"]).await;
    let (endpoint, release) = HeldWrite::install(&cluster, 2);
    let writing = async {
        while client.text("GET key:0").await != "nil" {}
        assert_eq!(client.text("SET key:0 new").await, "OK");
        release.notify_one();
    };
    assert_eq!(tokio::join!(flushing.text("FLUSHALL"), writing).0, "OK");
    assert_eq!(client.text("GET key:0").await, "new");
    assert_eq!(client.text("GET key:3").await, "nil");
    drop(endpoint);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_to_each_master_cover_a_region_whose_leader_moves_in_between() {
    let cluster = Cluster::open(2, Wires::Local, false).await;
    // These have the slots of `key:0`, `key:1` and `key:3`.
    cluster.create(1, SlotRange { start: 0, end: 5000 }, &[1]).await;
    cluster.create(2, SlotRange { start: 5000, end: 10_000 }, &[1, 2]).await;
    cluster.create(3, SlotRange { start: 10_000, end: 16_384 }, &[2]).await;
    cluster.hand_over(2, 2).await;
    let mut first = cluster.client(1).await;
    let mut second = cluster.client(2).await;
    second.check(&[("SET key:1 v", "OK"), ("SET key:3 v", "OK")]).await;
    // The store looks at its leaderships this often.
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;

    cluster.hand_over(2, 1).await;
    second.check(&[("DBSIZE", "1")]).await;
    let mut found = String::new();
    let mut cursor = "0".to_owned();
    loop {
        let page = second.ask(&format!("SCAN {cursor}")).await;
        cursor = page[1..].split(' ').next().unwrap().to_owned();
        found += &page;
        if cursor == "0" {
            break;
        }
    }
    assert!(found.contains("key:1") && found.contains("key:3"), "{found}");
    second.check(&[("FLUSHALL", "OK")]).await;
    first.check(&[("GET key:1", "nil")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_write_ends_at_the_write_timeout() {
    let cluster = Cluster::open_with(2, Wires::Local, true, &["--write-timeout", "200ms"]).await;
    let cluster = cluster.divide().await;
    let (endpoint, _never_released) = HeldWrite::install(&cluster, 2);
    let reply = cluster.client(1).await.text("INCR key:3").await;
    assert!(reply.starts_with("ERR outcome unknown: the leader did not answer"), "{reply}");
    drop(endpoint);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_counts_the_followers_that_have_the_writes() {
    let cluster = Cluster::open(3, Wires::Local, true).await;
    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    lead(&cluster, 1, 1).await;
    let mut client = cluster.client(1).await;
    assert_eq!(served(&mut client, "SET a 1").await, "OK");
    assert_eq!(client.text("WAIT 2 0").await, "2");
    assert_eq!(client.text("WAIT 3 20").await, "2");
    cluster.network.cut(1, 3);
    assert_eq!(served(&mut client, "SET a 2").await, "OK");
    assert_eq!(client.text("WAIT 1 0").await, "1");
    assert_eq!(client.text("WAIT 2 50").await, "1");
    assert_eq!(client.ask("WAITAOF 1 1 0").await, "[1 1]");
    let healing = async {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        cluster.network.heal_all();
    };
    assert_eq!(tokio::join!(client.text("WAIT 2 0"), healing).0, "2");
    // A proxy knows of the majority only, and does not wait for more.
    let mut proxied = cluster.client(2).await;
    assert_eq!(served(&mut proxied, "SET a 3").await, "OK");
    assert_eq!(proxied.text("WAIT 2 0").await, "1");
    assert_eq!(proxied.ask("WAITAOF 1 2 0").await, "[1 1]");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_can_ask_for_follower_reads_by_its_name() {
    let (cluster, [keys, _]) = two_masters().await;
    let (mut client, get) = (cluster.client(3).await, format!("GET {}", keys.first().unwrap()));
    for (line, is_served) in [
        ("CLIENT SETNAME shop", false),
        ("CLIENT SETNAME shop:follower-reads", true),
        ("READWRITE", true),
        ("RESET", false),
    ] {
        client.call(line).await;
        let reply = served(&mut client, &get).await;
        assert!(reply.starts_with(if is_served { "v" } else { "MOVED" }), "{line}: {reply}");
    }
    cluster.stop().await;
}

/// A follower that answers heartbeats, and holds appends back while the gate is locked.
struct HeldAppends {
    node: Arc<dyn Endpoint>,
    gate: Arc<tokio::sync::Mutex<()>>,
}

impl Endpoint for HeldAppends {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (node, gate) = (Arc::clone(&self.node), Arc::clone(&self.gate));
        Box::pin(async move {
            if message.kind == MessageKind::Append {
                drop(gate.lock().await);
            }
            node.receive(message).await
        })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.node.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.node.connected(from)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_a_read_has_found_expired_never_comes_back() {
    let cluster = Cluster::open_with(2, Wires::Local, false, &["--write-timeout", "60s"]).await;
    cluster.create(1, SlotRange::ALL, &[1, 2]).await;
    cluster.hand_over(1, 1).await;
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let node = Arc::clone(cluster.endpoint(2));
    let endpoint: Arc<dyn Endpoint> = Arc::new(HeldAppends { node, gate: Arc::clone(&gate) });
    cluster.network.join(2, &endpoint);
    let (mut writer, mut reader) = (cluster.client(1).await, cluster.client(1).await);
    assert_eq!(served(&mut writer, "SET key 1 PX 700").await, "OK");

    // PERSIST is stamped before the deadline, and commits after it.
    let held = gate.lock().await;
    let reading = async {
        tokio::time::sleep(std::time::Duration::from_millis(750)).await;
        let reply = reader.text("GET key").await;
        drop(held);
        reply
    };
    let (_, during) = tokio::join!(writer.text("PERSIST key"), reading);
    let after = served(&mut reader, "GET key").await;
    assert!(during != "nil" || after == "nil", "it was {during}, and then {after}");
    drop(endpoint);
    cluster.stop().await;
}
