//! Requests that need all keys. `key:0`, `key:1` and `key:3` are in three Regions.

use std::sync::atomic::{AtomicBool, Ordering};

use neokv_commands::command::spanning::Step;
use neokv_encoding::spanning::region_lock;

use super::contention::{hold, once, waits};
use super::locks::{cluster, stop};
use super::setups::{standalone, until};
use crate::peers::rpc::{Body, EndWatch, PinRows, ReadPinned, Records, Response, Target};
use crate::server::spanning::participant::answer;
use crate::testing::client::Client;

#[tokio::test(flavor = "multi_thread")]
async fn scripts_and_transactions_see_all_regions_as_one() {
    let scan = "local at, n = '0', 0 repeat local page = redis.call('scan', at, 'count', 7) \
        at = page[1] n = n + #page[2] until at == '0' return n";
    let clear = "return redis.call('del', unpack(redis.call('keys', 'k1*')))";
    let fill = String::from_iter((0..200).map(|it| format!(" k{it} 1")));
    let [scan, clear] = [scan, clear].map(|it| format!("EVAL \"{it}\" 0"));
    let lines = format!(
        "MSET{fill}; SELECT 1; SET other 1; SELECT 0; {scan}; {clear}; {scan}; SCAN 0 COUNT 1000; \
         EVAL_RO return(redis.call([[dbsize]])) 1 k2; \
         EVAL return(redis.call([[randomkey]])~=false) 0; \
         MULTI; SET new 1; DEL k2 k3; DBSIZE; SET k2 1; DBSIZE; KEYS [kn][2e]; EXEC; \
         MULTI; SET lost 1; FLUSHDB; DBSIZE; SET k5 2; KEYS *; RANDOMKEY; EXEC; KEYS *; DBSIZE; \
         SELECT 1; DBSIZE; EVAL return(redis.call([[flushall]])) 0; DBSIZE; SELECT 0; DBSIZE"
    );
    let mut all = Vec::new();
    for regions in [1, 16] {
        let (node, port, _dir) = standalone(regions, &["--write-timeout=60s"]).await;
        all.push(Client::connect(port).await.ask_all(&Vec::from_iter(lines.split("; "))).await);
        node.stop().await;
    }
    assert_eq!(all[1], all[0]);
    assert_eq!(all[0][4..7], ["200", "111", "89"]);
    assert!(!all[0].iter().any(|it| it.contains("ERR")), "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moving_element_is_seen_once_and_survives_no_flush() {
    let (node, port, _dir) = standalone(16, &["--write-timeout=60s"]).await;
    let is_done = AtomicBool::new(false);
    let moving = async |line: &str| {
        let mut client = Client::connect(port).await;
        while !is_done.load(Ordering::Relaxed) {
            assert!(!client.call(line).await.is_error());
        }
    };
    let checking = async {
        let mut client = Client::connect(port).await;
        for _ in 0..30 {
            let count = "EVAL return(#redis.call([[keys]],[[*]])) 0";
            client.check(&[("RPUSH key:0 x", "1"), (count, "1"), (count, "1")]).await;
            let listed = client.ask("KEYS *").await;
            assert!(["[key:0]", "[key:3]"].contains(&&listed[..]), "{listed}");
            client.check(&[("FLUSHALL", "OK"), ("EXISTS key:0 key:3", "0")]).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(checking, moving("RPOPLPUSH key:0 key:3"), moving("RPOPLPUSH key:3 key:0"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flushes_on_several_stores_take_turns_and_abort_what_takes_long() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let slow = hold(&cluster, 1).await;
    let flush = async |node| cluster.client(node).await.check(&[("FLUSHALL", "OK"); 5]).await;
    tokio::join!(flush(1), flush(2), flush(3));
    assert!(!slow.commit().await);
    slow.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_lock_holds_up_every_key_until_it_is_swept() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let (mut waiter, mut other) = (cluster.client(3).await, cluster.client(3).await);
    waiter.send("BLPOP {key:3}q 0").await;
    until(&mut other, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    let (holder, first) = (hold(&cluster, 1).await, cluster.region(3, 3).descriptor().slots.start);
    assert!(holder.take(3, Step::Lock(vec![region_lock(first, 0, holder.1).into()])).await);
    let mut clients = Vec::new();
    for line in ["RPUSH {key:3}q x", "GET key:3", "MSET {key:0}n 1 {key:3}n 1", "MGET b {key:3}m"] {
        let mut client = cluster.client(3).await;
        tokio::join!(waits(&cluster, 3, 1), client.send(line));
        clients.push(client);
    }
    holder.lose_coordinator();
    for (mut client, reply) in clients.into_iter().zip(["1", "nil", "OK", "[nil nil]"]) {
        assert_eq!(client.receive().await, reply);
    }
    assert_eq!(waiter.receive().await, "[{key:3}q x]");
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_keeps_its_keys_and_notices_any_write_to_its_database() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let (mut client, version) =
        (cluster.client(1).await, cluster.region(3, 3).descriptor().epoch.version);
    let target = Target { region: 3, version, reply_bytes: 1000, ..Target::default() };
    let ask = async |body| answer(cluster.context(3), target.head(), body).await.ok();
    client.check(&[("SET key:3 1", "OK")]).await;
    let Some(Response::Records(Records { watch, .. })) =
        ask(Body::PinRows(PinRows::default())).await
    else {
        panic!("no pin");
    };
    let end =
        EndWatch { watch, validates: true, keeps: true, expired_ms: 0, live_until_ms: u64::MAX };
    for (line, holds) in [
        ("SELECT 1", true),
        ("SET key:3 1", true),
        ("SELECT 0", true),
        ("SET {key:3}n 1", false),
        ("DEL key:3", false),
    ] {
        client.call(line).await;
        assert_eq!(ask(Body::EndWatch(end)).await.unwrap().has_effect(), holds, "{line}");
    }
    let read = ReadPinned { watch, words: vec!["KEYS".into(), "*".into()] };
    let Some(Response::Results(listed)) = ask(Body::ReadPinned(read)).await else { panic!() };
    assert_eq!(listed.replies, "*1\r\n$5\r\nkey:3\r\n");
    assert_eq!(cluster.context(3).evaluator.read_watch_count(), 0);
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_passes_a_transaction_in_another_database() {
    let cluster = cluster(&[]).await;
    let (mut client, holder) = (cluster.client(1).await, hold(&cluster, 1).await);
    client.check(&[("SELECT 1", "OK"), ("SET key:1 1", "OK"), ("KEYS *", "[key:1]")]).await;
    holder.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_takes_no_lock_in_a_quiet_namespace() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    client.check(&[("SET key:0 1", "OK"), ("SET key:3 1", "OK")]).await;
    let applied = || node.context().store.region_of_slot(0).unwrap().status().applied;
    let before = applied();
    client.check(&[("KEYS key:*", "[key:0 key:3]"), ("KEYS none", "[]")]).await;
    assert_eq!(applied(), before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_as_long_as_a_large_transaction_runs() {
    let cluster = cluster(&[]).await;
    let (mut client, mut other) = (cluster.client(1).await, cluster.client(1).await);
    let fill = "EVAL \"for i = 1, 200 do redis.call('rpush', KEYS[1], string.rep('x', 1e4)) end\"";
    client.check(&[(&format!("{fill} 1 key:0"), "nil"), ("SET key:1 old", "OK")]).await;
    let endless = "redis.call('lrange', KEYS[1], 0, -1) while true do end";
    client.send(&format!("EVAL \"{endless}\" 2 key:0 key:1")).await;
    once(|| !cluster.context(1).evaluator.contention.large.lock().is_empty()).await;
    // One key is led by the coordinator's store, and one by another.
    let (mut near, mut far) = (cluster.client(3).await, cluster.client(3).await);
    let renewed = [waits(&cluster, 1, 2), waits(&cluster, 2, 2)];
    tokio::join!(near.send("LLEN key:0"), far.send("GET key:1"));
    futures_util::future::join_all(renewed).await;
    other.check(&[("SCRIPT KILL", "OK")]).await;
    assert_eq!([near.receive().await, far.receive().await], ["200", "old"]);
    stop(cluster).await;
}
