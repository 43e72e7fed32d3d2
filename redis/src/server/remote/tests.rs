//! Several nodes and clients that ask the wrong one.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_raftstore::Outcome;
use neokv_raftstore::transport::{Endpoint, Message, TransportError};
use neokv_resp::{Protocol, Reply};

use super::{NodeEndpoint, Origin};
use crate::node::{Deployment, Node};
use crate::peers::rpc::{Body, Call, Forwarded, Head, Outcomes, Refusal, Requests, Response};
use crate::testing::client::{Client, text, texts};
use crate::testing::cluster::{Cluster, Wires};
use crate::testing::stores::settings;
use crate::testing::{show, words};

/// Of three Regions of equal size, one key for each.
const KEYS: [&str; 3] = ["key:0", "key:1", "key:3"];

/// The bytes of a call that reads or writes, as `kind` says.
fn request(kind: fn(Requests) -> Body, head: Head, lines: &[&str]) -> Bytes {
    let requests = Requests::new(lines.iter().map(|line| Forwarded::Command(words(line))));
    Call::new(Some(head.target()), kind(requests)).bytes
}

fn outcomes(answer: Bytes) -> Result<Outcomes, Refusal> {
    match Response::from_bytes(answer).unwrap() {
        Response::Results(results) => Ok(results.parse().unwrap()),
        Response::Refused(refused) => Err(refused.refusal()),
        other => panic!("{other:?}"),
    }
}

/// A text that says that nothing happened.
fn is_refusal(reply: &str) -> bool {
    ["TRYAGAIN", "CLUSTERDOWN"].iter().any(|code| reply.starts_with(code))
}

/// Calls until the answer is no refusal.
async fn until_served(client: &mut Client, line: &str) -> String {
    loop {
        let reply = client.text(line).await;
        if !is_refusal(&reply) {
            return reply;
        }
    }
}

fn names(count: usize) -> BTreeSet<String> {
    (0..count).map(|n| format!("key:{n}")).collect()
}

/// Sets keys through a node that forwards, or through the leader of each.
async fn fill(client: &mut Client, names: &BTreeSet<String>) {
    let lines: Vec<String> = names.iter().map(|name| format!("SET {name} v")).collect();
    for reply in client.pipeline(&lines).await {
        assert_eq!(text(&reply), "OK");
    }
}

#[test]
fn the_keys_are_in_different_regions() {
    assert_eq!(KEYS.map(|key| slot_of(key.as_bytes()) / 5462), [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_serves_every_key_and_answers_in_order() {
    let cluster = Cluster::open_divided(3, Wires::Grpc, true).await;
    let lines: Vec<String> = (1..=100)
        .flat_map(|n| {
            KEYS.map(|key| {
                [format!("INCR {key}"), format!("GET {key}"), format!("RPUSH l{key} {n}")]
            })
        })
        .flatten()
        .collect();
    for node in 1..=3 {
        let mut client = cluster.client(node).await;
        let replies = client.pipeline(&lines).await;
        for (place, reply) in replies.iter().enumerate() {
            let expected = (node - 1) * 100 + place as u64 / 9 + 1;
            assert_eq!(text(reply), expected.to_string(), "node {node}: {}", lines[place]);
        }
    }
    cluster.stop().await;
}

/// What a reply says in one version of the protocol does not tell how the other one spells it.
#[tokio::test(flavor = "multi_thread")]
async fn a_reply_is_the_same_whichever_node_is_asked() {
    let cluster = Cluster::open_divided(3, Wires::Grpc, true).await;
    let mut clients = Vec::new();
    for node in 1..=3 {
        clients.push(cluster.client(node).await);
    }
    clients[0].pipeline(&["ZADD z 1.5 a 2 b", "HSET h f v g w", "SADD s m", "SET t v"]).await;
    let long = format!("SET t {}", "x".repeat(300_000));
    assert_eq!(clients[0].text(&long).await, "OK");
    let lines = [
        "ZRANGE z 0 -1 WITHSCORES",
        "ZSCORE z a",
        "ZSCORE z none",
        "HGETALL h",
        "SMEMBERS s",
        "TYPE z",
        "HRANDFIELD h 2 WITHVALUES",
        "LPOP none 2",
        "LPOP none",
        "GET t",
        "LPUSH t 1",
        "INCR t",
        "ZPOPMIN none",
        "OBJECT ENCODING t",
        "SSCAN s 0",
        "ZINCRBY z 0 a",
        "SET t 1 GET",
        "SET t 1 GET",
    ];
    for version in ["2", "3"] {
        let mut replies = Vec::new();
        for client in &mut clients {
            client.call(&format!("HELLO {version}")).await;
            client.text(&long).await;
            replies.push(client.pipeline(&lines).await);
        }
        assert_eq!(replies[0], replies[1]);
        assert_eq!(replies[0], replies[2]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_whole_keyspace_keys_are_elsewhere_and_the_keyspace_is_whole() {
    let cluster = Cluster::open_with(3, Wires::Grpc, false, &["--whole-keyspace"]).await;
    let cluster = cluster.divide().await;
    let mut clients = Vec::new();
    for node in 1..=3 {
        clients.push(cluster.client(node).await);
    }
    for (place, key) in KEYS.into_iter().enumerate() {
        let moved = format!("MOVED {} 10.0.0.{}:6379", slot_of(key.as_bytes()), place + 1);
        for (node, client) in clients.iter_mut().enumerate() {
            // SCAN and DBSIZE go to the Region, which does not open it to the commands behind them.
            let scan = format!("SCAN {}", u64::from(slot_of(key.as_bytes())) << 48);
            let (get, set) = (format!("GET {key}"), format!("SET {key} v"));
            let replies = client.pipeline(&[&scan, "DBSIZE", &get, &set]).await;
            let replies: Vec<String> = replies[2..].iter().map(text).collect();
            let expected = if node == place { ["nil", "OK"] } else { [moved.as_str(); 2] };
            assert_eq!(replies, expected, "{key} at node {}", node + 1);
        }
    }
    let all: BTreeSet<String> = KEYS.map(str::to_owned).into();
    for client in &mut clients {
        assert_eq!(client.text("DBSIZE").await, "3");
        assert_eq!(client.keys().await, all);
        assert!(client.text("INFO keyspace").await.contains("db0:keys=3,"));
        for key in KEYS {
            let slot = slot_of(key.as_bytes());
            let count = format!("CLUSTER COUNTKEYSINSLOT {slot}");
            assert_eq!(client.text(&count).await, "1", "{key}");
            let names = client.call(&format!("CLUSTER GETKEYSINSLOT {slot} 9")).await;
            assert_eq!(texts(names), BTreeSet::from([key.to_owned()]));
        }
        let mut drawn = BTreeSet::new();
        while drawn != all {
            drawn.insert(client.text("RANDOMKEY").await);
        }
    }
    assert_eq!(clients[1].text("FLUSHALL nonsense").await, "ERR syntax error");
    assert_eq!(clients[1].text("FLUSHALL").await, "OK");
    for client in &mut clients {
        assert_eq!(client.text("DBSIZE").await, "0");
        assert_eq!(client.text("RANDOMKEY").await, "nil");
    }
    cluster.stop().await;
}

/// Each call goes to another node than the one before it, and none of them has the whole walk.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_through_several_nodes_misses_no_key_that_was_there() {
    let cluster = Cluster::open_divided(3, Wires::Grpc, true).await;
    let mut clients = Vec::new();
    for node in 1..=3 {
        clients.push(cluster.client(node).await);
    }
    let names = names(600);
    fill(&mut clients[0], &names).await;
    let (mut cursor, mut found, mut calls) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let (next, page) = clients[calls % 3].scan(&cursor, " COUNT 10").await;
        found.extend(page);
        calls += 1;
        assert_eq!(clients[calls % 3].text(&format!("SET new:{calls} v")).await, "OK");
        if next == "0" {
            break;
        }
        cursor = next;
    }
    assert!(calls > 50, "{calls} calls");
    found.retain(|name| !name.starts_with("new:"));
    assert_eq!(found.len(), names.len(), "each once");
    assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), names);
    cluster.stop().await;
}

/// Nothing has left the first node: it waits, and the client notices only that.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_was_not_sent_is_sent_again() {
    let cluster = Cluster::open_divided(2, Wires::Local, true).await;
    let mut client = cluster.client(1).await;
    let key = KEYS[2];
    cluster.network.cut_one_way(1, 2);
    let network = cluster.network.clone();
    let healing = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(100)).await;
        network.heal_all();
    });
    assert_eq!(until_served(&mut client, &format!("INCR {key}")).await, "1");
    healing.await.unwrap();

    cluster.network.cut_one_way(1, 2);
    let lines = [format!("INCR {key}"), format!("GET {key}"), "DBSIZE".into(), "FLUSHALL".into()];
    for line in &lines {
        let reply = client.text(line).await;
        assert!(is_refusal(&reply), "{line}: {reply}");
    }
    cluster.network.heal_all();
    assert_eq!(client.text(&format!("INCR {key}")).await, "2", "what was refused did not happen");
    cluster.stop().await;
}

/// The answer is lost on its way back.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_may_have_arrived_is_not_sent_again() {
    let cluster = Cluster::open_divided(2, Wires::Local, true).await;
    let mut client = cluster.client(1).await;
    let key = KEYS[2];
    cluster.network.cut_one_way(2, 1);
    let replies = client.pipeline(&[format!("INCR {key}"), format!("INCR {key}")]).await;
    for reply in &replies {
        assert!(text(reply).starts_with("ERR outcome unknown: store 2"), "{reply:?}");
    }
    cluster.network.heal_all();
    assert_eq!(client.text(&format!("GET {key}")).await, "2", "each happened once");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_does_nothing_while_one_leader_is_not_reached() {
    let cluster = Cluster::open_divided(3, Wires::Local, true).await;
    let mut client = cluster.client(1).await;
    fill(&mut client, &names(30)).await;
    cluster.network.cut(1, 3);
    for line in ["FLUSHALL", "DBSIZE", "KEYS *"] {
        let reply = client.text(line).await;
        assert!(is_refusal(&reply), "{line}: {reply}");
    }
    cluster.network.heal_all();
    assert_eq!(client.text("DBSIZE").await, "30");
    assert_eq!(client.text("FLUSHALL").await, "OK");
    assert_eq!(client.text("DBSIZE").await, "0");
    cluster.stop().await;
}

/// What the replies to `INCR n` tell of the number.
#[derive(Default)]
struct Counter {
    /// The last one that was acknowledged.
    done: u64,
    /// So many may have happened since.
    unknown: u64,
    /// So many were acknowledged since the last one that was not.
    in_a_row: u64,
}

impl Counter {
    fn note(&mut self, reply: &str) {
        self.in_a_row += 1;
        if let Ok(number) = reply.parse::<u64>() {
            let others = number - self.done - 1;
            assert!(others <= self.unknown, "{number} after {}", self.done);
            (self.done, self.unknown) = (number, self.unknown - others);
        } else if reply.starts_with("ERR outcome unknown") {
            (self.unknown, self.in_a_row) = (self.unknown + 1, 0);
        } else {
            assert!(is_refusal(reply), "{reply}");
            self.in_a_row = 0;
        }
    }

    /// Compares with the number in the end.
    async fn check(self, client: &mut Client) {
        let Counter { done, unknown, .. } = self;
        let last: u64 = until_served(client, "GET n").await.parse().unwrap();
        assert!(done <= last && last <= done + unknown, "{done}, {unknown} unknown, {last}");
    }
}

/// A client of a proxy hears of no other node, whether the old leader or the new one is the node
/// that it is connected to.
#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_proxy_are_not_sent_away_when_a_leader_hands_over() {
    let cluster = Cluster::open(3, Wires::Grpc, true).await;
    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    let lines = vec!["INCR n"; 100];
    let (mut client, mut counter) = (cluster.client(1).await, Counter::default());
    for leader in [1, 2, 3, 1] {
        let is_over = Cell::new(false);
        let handing = async {
            cluster.hand_over(1, leader).await;
            is_over.set(true);
        };
        let counting = async {
            while !is_over.get() || counter.in_a_row < 300 {
                let replies = client.pipeline(&lines).await;
                replies.iter().for_each(|reply| counter.note(&text(reply)));
                let number = client.text("GET n").await;
                assert!(is_refusal(&number) || number.parse::<u64>().is_ok(), "{number}");
            }
        };
        tokio::join!(handing, counting);
    }
    assert_eq!(until_served(&mut client, "DBSIZE").await, "1");
    counter.check(&mut client).await;
    cluster.stop().await;
}

/// Whatever the client was told to have happened has happened, and what was refused has not.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_goes_away_takes_nothing_along_that_was_acknowledged() {
    let mut cluster = Cluster::open(3, Wires::Grpc, true).await;
    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    let leader = cluster.leader(1).await;
    let other = if leader == 1 { 2 } else { 1 };
    let mut client = cluster.client(other).await;
    let stopped = Arc::new(AtomicBool::new(false));
    let is_over = Arc::clone(&stopped);
    let counting = tokio::spawn(async move {
        let mut counter = Counter::default();
        while !is_over.load(Ordering::Relaxed) || counter.in_a_row < 300 {
            counter.note(&client.text("INCR n").await);
        }
        (client, counter)
    });
    tokio::time::sleep(Duration::from_millis(50)).await;
    cluster.stop_node(leader).await;
    stopped.store(true, Ordering::Relaxed);
    let (mut client, counter) = counting.await.unwrap();
    counter.check(&mut client).await;
    drop(client);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_answers_and_only_what_it_understands() {
    let cluster = Cluster::open(2, Wires::Local, false).await;
    cluster.create(1, SlotRange::ALL, &[1, 2]).await;
    let leader = cluster.leader(1).await;
    let descriptor = cluster.region(leader, 1).descriptor();
    let receive = async |node: u64, body: Bytes| {
        let message = Message::command(1, body);
        cluster.endpoint(node).receive(message).await
    };
    let head = Head {
        is_essential: false,
        region: 1,
        epoch: descriptor.epoch,
        namespace: 0,
        seed: 1,
        protocol: Protocol::Resp3,
        reply_bytes: 100,
    };
    let answer = async |node: u64, kind: fn(Requests) -> Body, head: Head, line: &str| {
        outcomes(receive(node, request(kind, head, &[line])).await.unwrap())
    };
    let ok = |reply| Ok(vec![Outcome::Reply(reply)]);
    assert_eq!(answer(leader, Body::Write, head, "SET a 1").await, ok(Reply::Ok));
    assert_eq!(answer(leader, Body::Read, head, "GET a").await, ok(Reply::bulk("1")));

    // The other replica refuses and says who leads; it does not ask for itself.
    let refused = Err(Refusal::NotLeader(Some(leader)));
    assert_eq!(answer(3 - leader, Body::Write, head, "SET a 2").await, refused);
    assert_eq!(answer(3 - leader, Body::Read, head, "GET a").await, refused);
    let nowhere = Head { region: 9, ..head };
    assert_eq!(answer(leader, Body::Read, nowhere, "GET a").await, Err(Refusal::NotLeader(None)));
    // Another reply has no room.
    let body = request(Body::Read, Head { reply_bytes: 150, ..head }, &["GET a"; 3]);
    let some = outcomes(receive(leader, body).await.unwrap());
    assert_eq!(some, Ok(vec![Outcome::Reply(Reply::bulk("1")); 2]));
    let mut old = head;
    old.epoch.version += 1;
    assert_eq!(answer(leader, Body::Read, old, "GET a").await, Err(Refusal::Changed));
    assert_eq!(answer(leader, Body::Write, old, "SET a 3").await, Ok(vec![Outcome::Misrouted]));
    assert_eq!(answer(leader, Body::Read, head, "GET a").await, ok(Reply::bulk("1")));

    for (body, expected) in [
        (Bytes::from_static(b"\x01GET a"), "run the same release on all nodes"),
        (Bytes::from_static(b"\x03GET a"), "malformed protobuf field"),
        (request(Body::Read, head, &["SET a 1"]), "cannot run the forwarded command \"SET\""),
        (request(Body::Write, head, &["KEYS a"]), "cannot run the forwarded command \"KEYS\""),
        (request(Body::Write, head, &["SET a"]), "cannot run the forwarded command \"SET\""),
        (request(Body::Read, head, &["PING"]), "cannot run the forwarded command \"PING\""),
        (request(Body::Read, head, &["none"]), "cannot run the forwarded command"),
    ] {
        let refused = receive(leader, body).await.unwrap_err();
        let TransportError::Refused { store, why } = refused else { panic!("{refused}") };
        assert!(store == leader && why.contains(expected), "{why}");
    }
    // The store alone takes no commands.
    let message = Message::command(1, Bytes::new());
    let refused = cluster.store(leader).endpoint().receive(message).await;
    assert!(matches!(refused, Err(TransportError::Refused { .. })), "{refused:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn on_a_full_disk_only_what_may_need_more_of_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    // It does not serve, so nobody measures the disk again.
    let node = Node::open(settings(&dir, &[]), Deployment::standalone(1)).await.unwrap();
    let context = Arc::clone(node.context());
    let endpoint = NodeEndpoint::new(Arc::clone(&context));
    let descriptor = context.store.region(1).unwrap().descriptor();
    let origin = Origin { is_proxied: true, ..Origin::direct(0, Protocol::Resp3) };
    let answer = async |lines: &[&str]| {
        let body = request(Body::Write, Head::new(&descriptor, origin), lines);
        outcomes(endpoint.receive(Message::command(1, body)).await.unwrap())
    };
    assert_eq!(answer(&["SET a 1"]).await, Ok(vec![Outcome::Reply(Reply::Ok)]));
    context.disk.measured(0);
    assert_eq!(answer(&["SET a 2", "INCR a"]).await, Err(Refusal::NoSpace));
    let outcomes = answer(&["SET a 2", "DEL a", "INCR a", "DEL a"]).await.unwrap();
    let replies: Vec<String> =
        outcomes.into_iter().filter_map(Outcome::into_reply).map(|it| show(&it)).collect();
    assert!([0, 2].iter().all(|at| replies[*at].starts_with("OOM ")), "{replies:?}");
    assert_eq!([&replies[1], &replies[3]], ["1", "0"]);
    drop((endpoint, context));
    node.stop().await;
}
