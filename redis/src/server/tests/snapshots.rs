//! What goes on during a long script, and transactions and scripts that only read.

use std::time::Duration;

use neokv_encoding::slot::SlotRange;

use super::limited;
use super::setups::{both_ways, standalone, until};
use crate::server::Context;
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

const FOREVER: &str = "while true do end";

/// The end of a script that lasts until a client subscribes to `go`.
const UNTIL_GO: &str = "repeat for i = 1, 2e5 do end until redis.call('publish', 'go', '') > 0";

/// Three stores with a replica each. Store 1 leads.
async fn replicated(proxy: bool, options: &[&str]) -> Cluster {
    let cluster = Cluster::open_with(3, Wires::Local, proxy, options).await;
    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    cluster.hand_over(1, 1).await;
    cluster
}

/// Sends a line, and waits until a script runs on this node.
async fn start(client: &mut Client, line: &str, node: &Context) {
    client.send(line).await;
    script_runs(node).await;
}

async fn script_runs(node: &Context) {
    while !node.services.scripts.is_any_running() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Reads `k` until it has expired. Every read must be answered.
async fn await_expiry(client: &mut Client) {
    until(client, "GET k", |reply| {
        assert!(reply == "v" || reply == "nil", "{reply}");
        reply == "nil"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_transaction_sees_one_state_and_holds_up_no_write() {
    let cluster = replicated(true, &[]).await;
    for node in [1, 2] {
        let (mut reader, mut writer) = (cluster.client(node).await, cluster.client(3).await);
        let texts = format!("MSET k old a {0} b {0}", "ab".repeat(20));
        writer.check(&[(&texts, "OK")]).await;
        reader.pipeline(&["WATCH a", "MULTI", "GET k"]).await;
        reader.check(&[(&format!("EVAL_RO '{FOREVER}' 0"), "QUEUED")]).await;
        reader.pipeline(&["LCS a b LEN"; 100]).await;
        reader.check(&[("GET k", "QUEUED")]).await;
        start(&mut reader, "EXEC", cluster.context(1)).await;
        writer.check(&[("SET k new", "OK"), ("DEL a", "1"), ("SCRIPT KILL", "OK")]).await;
        let reply = reader.receive().await;
        assert!(reply.starts_with("[old ERR Script killed"), "{reply}");
        assert!(reply.ends_with(&format!("{}old]", "40 ".repeat(100))), "{reply}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_script_holds_up_no_write_and_can_be_killed() {
    let cluster = replicated(true, &[]).await;
    let mut writer = cluster.client(3).await;
    writer.check(&[("CONFIG SET busy-reply-threshold 1", "OK")]).await;
    let digest = writer.ask(&format!("SCRIPT LOAD '{FOREVER}'")).await;
    let lines = [
        format!("EVAL_RO '{FOREVER}' 1 k"),
        format!("EVALSHA_RO {digest} 0"),
        format!(r##"EVAL "#!lua flags=no-writes\n{FOREVER}" 1 k"##),
    ];
    for (node, line) in [1, 2].into_iter().flat_map(|node| lines.iter().map(move |it| (node, it))) {
        let mut reader = cluster.client(node).await;
        start(&mut reader, line, cluster.context(1)).await;
        let script = r#"EVAL "return redis.call('del', 'k')" 0"#;
        writer.check(&[("SET k v", "OK"), (script, "1"), ("SCRIPT KILL", "OK")]).await;
        assert!(reader.receive().await.starts_with("ERR Script killed"), "{line}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_scripts_leave_memory_for_one_that_writes() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut readers = Vec::new();
    for _ in 0..32 {
        let mut reader = Client::connect(port).await;
        reader.send(&format!("EVAL_RO '{FOREVER}' 0")).await;
        readers.push(reader);
    }
    let mut client = Client::connect(port).await;
    until(&mut client, "PING", |_| {
        node.context().evaluator.read_only_scripts.try_acquire().is_err()
    })
    .await;
    client.check(&[(r#"EVAL "return redis.call('incr', 'n')" 0"#, "1")]).await;
    for mut reader in readers {
        while tokio::time::timeout(Duration::from_millis(5), reader.receive()).await.is_err() {
            client.ask("SCRIPT KILL").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_scripts_keep_their_order_among_writes() {
    let cluster = replicated(true, &[]).await;
    let read = "EVAL_RO return(redis.call('get',KEYS[1])) 1 n";
    for node in [1, 2] {
        let lines = ["DEL n", "INCR n", read, read, "INCR n", "INCR n", read, "INCR n"];
        let replies = cluster.client(node).await.pipeline(&lines).await;
        let replies: Vec<_> = replies[1..].iter().map(crate::testing::client::text).collect();
        assert_eq!(replies, ["1", "1", "1", "2", "3", "3", "4"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_guards_a_read_only_transaction() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        for (write, expected) in [("SET other 1", "[nil]"), ("SET k 1", "nil")] {
            client.pipeline(&["WATCH k", write, "MULTI", "GET k"]).await;
            client.check(&[("EXEC", expected)]).await;
        }
    })
    .await;
    let cluster = replicated(true, &[]).await;
    let mut client = cluster.client(3).await;
    client.check(&[("WATCH k", "OK")]).await;
    cluster.hand_over(1, 2).await;
    cluster.client(2).await.check(&[("SET k 1", "OK")]).await;
    cluster.hand_over(1, 1).await;
    client.check(&[("MULTI", "OK"), ("GET k", "QUEUED"), ("EXEC", "nil")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_runs_what_only_reads_and_sees_every_acknowledged_write() {
    let cluster = replicated(false, &[]).await;
    let (mut writer, mut reader) = (cluster.client(1).await, cluster.client(2).await);
    let read = r#"EVAL_RO "return redis.call('get', KEYS[1])" 1 n"#;
    reader.check(&[(read, "MOVED …"), ("READONLY", "OK")]).await;
    for _ in 0..20 {
        let count = writer.ask("INCR n").await;
        reader.check(&[(read, &count)]).await;
        let count = format!("[{}]", writer.ask("INCR n").await);
        reader.check(&[("MULTI", "OK"), ("GET n", "QUEUED"), ("EXEC", &count)]).await;
    }
    reader.check(&[("EVAL 'return 1' 1 n", "MOVED …")]).await;
    reader.check(&[("MULTI", "OK"), ("EVAL 'return 1' 1 n", "QUEUED"), ("EXEC", "MOVED …")]).await;
    reader.check(&[("MULTI", "OK"), ("INCR n", "MOVED …"), ("EXEC", "EXECABORT …")]).await;
    // Neither a leader nor a follower answers from its own rows without a quorum.
    [2, 3].into_iter().for_each(|store| cluster.network.cut(1, store));
    cluster.network.cut(2, 3);
    let (led, followed) = tokio::join!(writer.ask(read), reader.ask(read));
    for reply in [led, followed] {
        assert!(reply.starts_with("TRYAGAIN ") || reply.starts_with("CLUSTERDOWN "), "{reply}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_over_its_time_limit_leaves_nothing() {
    let (node, port, _dir) = standalone(1, &[]).await;
    // The limit of a namespace with a quota is short enough for a test.
    node.context().schema.learn([limited(1_000_000, 0)]);
    let mut client = Client::connect(port).await;
    let texts = format!("MSET a {0} b {0}", "ab".repeat(500));
    client.pipeline(&["AUTH blue", &texts, "MULTI", "INCR n"]).await;
    client.pipeline(&["LCS a b IDX"; 5000]).await;
    let refusal = "EXECABORT Transaction discarded because it exceeded the time limit of 250ms…";
    client.check(&[("EXEC", refusal)]).await;
    node.context().schema.learn([limited(0, 0)]);
    client.check(&[("GET n", "nil")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_is_answered_during_a_script() {
    let cluster = replicated(false, &[]).await;
    let mut client = cluster.client(1).await;
    for node in [1, 2] {
        let mut reader = cluster.client(node).await;
        client.check(&[("SET other 1", "OK"), ("SET k v PX 300", "OK")]).await;
        start(&mut client, &format!("EVAL '{FOREVER}' 0"), cluster.context(1)).await;
        reader.check(&[("READONLY", "OK"), ("GET other", "1")]).await;
        await_expiry(&mut reader).await;
        reader.pipeline(&["MULTI", "GET other", "GET k"]).await;
        reader.check(&[("EXEC", "[1 nil]"), ("SCRIPT KILL", "OK")]).await;
        assert!(client.receive().await.starts_with("ERR Script killed"));
    }
    cluster.stop().await;
}

/// The transaction runs twice, because the script might have extended `k`.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_holds_when_a_read_only_transaction_is_run_again() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut client, mut reader) = (Client::connect(port).await, Client::connect(port).await);
    reader.check(&[("WATCH other", "OK"), ("SET k v PX 300", "OK")]).await;
    start(&mut client, &format!("EVAL '{FOREVER}' 0"), node.context()).await;
    tokio::time::sleep(Duration::from_millis(310)).await;
    reader.check(&[("MULTI", "OK"), ("GET k", "QUEUED"), ("EXEC", "[nil]")]).await;
    assert!(node.context().evaluator.interests().is_empty(), "the watch was kept");
    reader.check(&[("SCRIPT KILL", "OK")]).await;
    node.stop().await;
}

/// Three requests share an entry. The first takes the element only while `k` is alive, so the
/// second is parked. The third is overtaken, and in the repetition the element stays.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_gets_what_a_repeated_script_has_left() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let connect = async || Client::connect(port).await;
    let (mut gate, mut taker, mut waiter) = (connect().await, connect().await, connect().await);
    let (mut slow, mut reader) = (connect().await, connect().await);
    reader.check(&[("RPUSH q job", "1"), ("SET k v PX 1000", "OK")]).await;
    start(&mut gate, &format!("EVAL '{FOREVER}' 0"), node.context()).await;
    let take = r#"EVAL "return redis.call('get', 'k') and redis.call('lpop', 'q')" 0"#;
    let until_go = format!(r#"EVAL "{UNTIL_GO}" 0"#);
    for (client, line) in [(&mut taker, take), (&mut waiter, "BLPOP q 0"), (&mut slow, &until_go)] {
        client.send(line).await;
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    reader.check(&[("SCRIPT KILL", "OK")]).await;
    await_expiry(&mut reader).await;
    reader.ask("SUBSCRIBE go").await;
    // On a busy machine the first request may get an entry of its own.
    if taker.receive().await == "job" {
        taker.ask("RPUSH q job").await;
    }
    assert_eq!(waiter.receive().await, "[q job]");
    node.stop().await;
}

/// The script sees `k` alive and makes it last. A read has found it expired meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_does_not_revive_a_key_that_a_read_has_found_expired() {
    let cluster = replicated(false, &[]).await;
    let mut client = cluster.client(1).await;
    let body = format!("local n = redis.call('persist', 'k') redis.call('incr', 'n') {UNTIL_GO}");
    for (node, runs) in [(1, "1"), (2, "2")] {
        let (mut reader, mut go) = (cluster.client(node).await, cluster.client(1).await);
        client.check(&[("SET k v PX 300", "OK")]).await;
        start(&mut client, &format!(r#"EVAL "{body} return n" 0"#), cluster.context(1)).await;
        reader.check(&[("READONLY", "OK")]).await;
        await_expiry(&mut reader).await;
        go.ask("SUBSCRIBE go").await;
        assert_eq!(client.receive().await, "0");
        reader.check(&[("GET k", "nil"), ("GET n", runs)]).await;
        drop(go);
        until(&mut client, "PUBLISH go x", |reply| reply == "0").await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_runs_once_if_only_other_keys_have_expired() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut client, mut reader) = (Client::connect(port).await, Client::connect(port).await);
    client.check(&[("SET n 0 EX 100", "OK"), ("SET k v PX 300", "OK")]).await;
    let time = "local t = redis.call('time') return t[1] * 1e3 + t[2] / 1e3";
    let script = format!(r#"EVAL "redis.call('incr', 'n') {UNTIL_GO} {time}" 0"#);
    start(&mut client, &script, node.context()).await;
    let running_ms = node.context().store.region_of_slot(0).unwrap().now_ms();
    await_expiry(&mut reader).await;
    reader.ask("SUBSCRIBE go").await;
    assert!(client.receive().await.parse::<u64>().unwrap() <= running_ms);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_script_does_not_start_again_with_the_writes_of_its_entry() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut client, mut reader) = (Client::connect(port).await, Client::connect(port).await);
    client.check(&[("SET k v PX 1000", "OK")]).await;
    let script = format!("EVAL {} 1 k", FOREVER.replace(' ', "\t"));
    let lines = ["PERSIST k", script.as_str()];
    let (replies, ()) = tokio::join!(client.pipeline(&lines), async {
        script_runs(node.context()).await;
        // On a busy machine PERSIST may get an entry of its own.
        until(&mut reader, "PTTL k", |reply| reply.starts_with('-')).await;
        reader.check(&[("SCRIPT KILL", "OK")]).await;
    });
    assert!(replies[1].as_text().unwrap().starts_with("ERR Script killed"), "{replies:?}");
    let persisted = crate::testing::client::text(&replies[0]);
    reader.check(&[("EXISTS k", &persisted)]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_behind_a_script_is_told_of_the_script() {
    for (proxy, nodes) in [(false, &[1][..]), (true, &[1, 2])] {
        let cluster = replicated(proxy, &["--write-timeout=3000ms"]).await;
        let mut client = cluster.client(1).await;
        start(&mut client, &format!("EVAL '{FOREVER}' 0"), cluster.context(1)).await;
        let write = async |node: &u64| cluster.client(*node).await.ask("SET k v").await;
        for reply in futures_util::future::join_all(nodes.iter().map(write)).await {
            assert!(reply.starts_with("TRYAGAIN ") && reply.contains("a long script"), "{reply}");
        }
        cluster.client(1).await.check(&[("SCRIPT KILL", "OK"), ("GET k", "nil")]).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn touching_an_expired_key_sends_its_event_once() {
    let options = ["--expire-interval=1h", "--notify-keyspace-events=Ex"];
    let cluster = replicated(true, &options).await;
    let mut subscriber = cluster.client(3).await;
    subscriber.ask("SUBSCRIBE __keyevent@0__:expired").await;
    let touches: [&[&str]; 8] = [
        &["GET k"],
        &["MGET other k k"],
        &["HGETALL k"],
        &["PERSIST k"],
        &["SET k v"],
        &["MULTI", "TTL k", "EXEC"],
        &["EVAL_RO redis.call('type','k') 0"],
        &["EVAL redis.call('get','k')redis.call('set','k','v') 0"],
    ];
    for node in [1, 2] {
        let mut client = cluster.client(node).await;
        for (number, lines) in touches.into_iter().enumerate() {
            let key = format!("k{node}{number}");
            client.check(&[(&format!("SET {key} v PX 1"), "OK")]).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
            let lines: Vec<_> = lines.repeat(3).iter().map(|it| it.replace('k', &key)).collect();
            client.pipeline(&lines).await;
            // A second event of an earlier key would come before this one.
            let expected = format!("[message __keyevent@0__:expired {key}]");
            assert_eq!(subscriber.receive().await, expected, "{lines:?}");
        }
    }
    cluster.stop().await;
}
