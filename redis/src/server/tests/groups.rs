//! Requests that share a transaction. `key:0`, `key:1` and `key:3` are in three Regions.

use std::sync::atomic::Ordering;

use super::contention::{hold, once, waits};
use super::locks::{cluster, stop};
use super::setups::{standalone, until};
use crate::server::Context;
use crate::testing::client::Client;

/// The transactions that a store has committed, once all have ended.
async fn commits(context: &Context) -> u64 {
    let contention = &context.evaluator.contention;
    once(|| contention.running.lock().is_empty()).await;
    contention.committed.load(Ordering::Relaxed)
}

/// Lets a store's groups run to their end, however slow the machine is.
fn keep_groups_whole(context: &Context) {
    context.evaluator.contention.has_no_time_slice.store(true, Ordering::Relaxed);
}

/// Sends a pipeline to 16 Regions. Returns its replies, and the number of its log entries.
async fn on_16_regions(lines: &[String]) -> (Vec<String>, u64) {
    let (node, port, _dir) = standalone(16, &["--write-timeout=60s"]).await;
    keep_groups_whole(node.context());
    let mut client = Client::connect(port).await;
    let entries = async |client: &mut Client| {
        commits(node.context()).await;
        let info = client.text("INFO raft").await;
        let index = info.lines().find_map(|it| it.strip_prefix("raft_committed_index:"));
        index.unwrap().trim().parse::<u64>().unwrap()
    };
    let before = entries(&mut client).await;
    let replies = client.ask_all(lines).await;
    let entries = entries(&mut client).await - before;
    node.stop().await;
    (replies, entries)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_shares_commits_and_each_request_keeps_its_reply() {
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s"]).await;
    keep_groups_whole(node.context());
    let mut client = Client::connect(port).await;
    let fails = "EVAL \"redis.call('incr', 'key:3') return {err='ERR NO'}\" 2 key:0 key:1";
    let (mut lines, mut expected) = (Vec::new(), Vec::new());
    for it in 1..=40 {
        lines.extend([format!("RPUSH key:0 {it}"), "LMOVE key:0 key:1 LEFT RIGHT".into()]);
        lines.extend([fails.into(), "RENAME key:0 key:1".into(), "INCR key:3".into()]);
        let (moved, count) = (it.to_string(), (2 * it).to_string());
        expected.extend(["1".into(), moved, "ERR NO".into(), "ERR no such key".into(), count]);
    }
    assert_eq!(client.ask_all(&lines).await, expected);
    client.check(&[("LRANGE key:1 -2 -1", "[39 40]"), ("LLEN key:1", "40")]).await;
    // Alone, its 120 spanning requests would have one each.
    assert!(commits(node.context()).await < 40);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_wait_for_a_key_share_a_commit() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    keep_groups_whole(cluster.context(1));
    let (context, holder) = (cluster.context(1), hold(&cluster, 1).await);
    let mut first = cluster.client(1).await;
    tokio::join!(waits(&cluster, 1, 1), first.send("MSET key:0 0 key:3 0"));
    let mut clients = Vec::new();
    for count in 1..=10 {
        let mut client = cluster.client(1).await;
        client.send("EVAL return(redis.call([[incr]],KEYS[2])) 2 {key:1}n key:3").await;
        once(|| context.evaluator.contention.queue.len() == count).await;
        clients.push(client);
    }
    holder.lose_coordinator();
    assert_eq!(first.receive().await, "OK");
    for (count, mut client) in (1..).zip(clients) {
        assert_eq!(client.receive().await, format!("{count}"));
    }
    assert_eq!(commits(context).await, 2);
    stop(cluster).await;
}

/// Queues requests that share a key, each behind its WATCH if it has one. Then `meanwhile` runs.
/// Returns their replies, and the number of their commits.
async fn queued(requests: &[(&str, &str)], meanwhile: &str) -> (Vec<String>, u64) {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    keep_groups_whole(cluster.context(1));
    let (context, mut first) = (cluster.context(1), cluster.client(1).await);
    first.pipeline(&["SELECT 1", "SET {key:3}w 1", "SELECT 0"]).await;
    let holder = hold(&cluster, 1).await;
    tokio::join!(waits(&cluster, 2, 1), first.send("MSET {key:1}n 0 key:1 0 {key:3}n 0"));
    let mut clients = Vec::new();
    for (count, (watch, lines)) in (1..).zip(requests) {
        let mut client = cluster.client(1).await;
        let lines =
            [watch, "MULTI", "INCR {key:1}n", "GET {key:3}n"].into_iter().chain(lines.split(';'));
        client.pipeline(&Vec::from_iter(lines)).await;
        client.send("EXEC").await;
        once(|| context.evaluator.contention.queue.len() == count).await;
        clients.push(client);
    }
    cluster.client(1).await.call(meanwhile).await;
    holder.lose_coordinator();
    assert_eq!(first.receive().await, "OK");
    let mut replies = Vec::new();
    for mut client in clients {
        replies.push(client.receive().await);
    }
    let commits = commits(context).await - 1;
    stop(cluster).await;
    (replies, commits)
}

const WATCHERS: [(&str, &str); 3] = [
    ("WATCH {key:3}c", "INCR {key:3}c"),
    ("WATCH {key:3}b", "INCR {key:3}b"),
    ("WATCH {key:3}a", "INCR {key:3}a"),
];

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_watch_different_keys_share_a_commit() {
    let (replies, commits) = queued(&WATCHERS, "PING").await;
    assert_eq!(replies, ["[1 0 1]", "[2 0 1]", "[3 0 1]"]);
    assert_eq!(commits, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_watch_fails_no_other_request_of_its_group() {
    for (broken, write) in ["SET {key:3}c 5", "SET {key:3}b 5"].into_iter().enumerate() {
        let (replies, _) = queued(&WATCHERS, write).await;
        let are_nil = Vec::from_iter(replies.iter().map(|it| it == "nil"));
        assert_eq!(are_nil, [0, 1, 2].map(|it| it == broken), "{replies:?}");
        assert!(replies.iter().all(|it| it == "nil" || it.ends_with(" 0 1]")), "{replies:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_stays_a_group_after_the_broken_watch_of_another_client() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    keep_groups_whole(cluster.context(1));
    let (context, holder) = (cluster.context(1), hold(&cluster, 1).await);
    let (mut first, mut writer) = (cluster.client(1).await, cluster.client(1).await);
    let mut watcher = cluster.client(1).await;
    watcher.pipeline(&["WATCH {key:3}w", "MULTI", "INCR {key:1}n"]).await;
    first.call("SET {key:3}w 1").await;
    tokio::join!(waits(&cluster, 2, 1), first.send("MSET {key:1}n 0 key:1 0 {key:3}n 0"));
    let queue = &context.evaluator.contention.queue;
    let (replies, ()) = tokio::join!(writer.ask_all(&["MSET {key:1}n 1 {key:3}n 1"; 20]), async {
        once(|| queue.len() == 1).await;
        watcher.send("EXEC").await;
        once(|| queue.len() == 2).await;
        holder.lose_coordinator();
    });
    assert_eq!(replies, ["OK"; 20]);
    assert_eq!([first.receive().await, watcher.receive().await], ["OK", "nil"]);
    assert_eq!(commits(context).await, 2);
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_joins_no_group_that_may_write_its_key() {
    let script = "EVAL redis.call([[set]],[[{key:3}w]],1) 0";
    for write in ["SET {key:3}w 1", script, "SELECT 1;MOVE {key:3}w 0"] {
        let requests = [("PING", write), ("WATCH {key:3}w", "PING")];
        let (replies, _) = queued(&requests, "PING").await;
        assert!(replies[0].starts_with("[1 0 "), "{write}: {replies:?}");
        assert_eq!(replies[1], "nil", "{write}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn undeclared_keys_are_locked_together() {
    let script = "local keys = {} for i = 1, 500 do keys[i] = 'k' .. i end \
        redis.call('set', 'k7', 1) return redis.call('del', unpack(keys))";
    let (replies, entries) = on_16_regions(&[format!("EVAL \"{script}\" 0")]).await;
    assert_eq!(replies, ["1"]);
    assert!(entries < 60, "{entries}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_scripts_on_single_keys_share_entries() {
    let line = |it| format!("EVAL return(redis.call([[incr]],KEYS[1])) 1 k{}", it % 100);
    let (replies, entries) = on_16_regions(&Vec::from_iter((0..300).map(line))).await;
    assert_eq!(replies, Vec::from_iter((0..300).map(|it| (it / 100 + 1).to_string())));
    assert!(entries < 200, "{entries}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_refused_fails_no_other_of_its_group() {
    let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
    let reserve = format!("--disk-reserve={}", (disk.f_bavail * disk.f_frsize * 4).min(1 << 40));
    let (node, port, _dir) = standalone(3, &[&reserve]).await;
    let is_full = node.context().disk.check().is_err();
    let lines = ["DEL key:0 key:1", "MSET key:0 1 key:1 1", "DEL key:3 key:1"];
    let replies = Client::connect(port).await.pipeline(&lines).await;
    let is_refused = Vec::from_iter(replies.iter().map(|it| it.is_error()));
    assert_eq!(is_refused, [false, is_full, false]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_region_fails_only_the_requests_that_need_it() {
    let mut cluster = cluster(&["--write-timeout=12s"]).await;
    cluster.stop_node(3).await;
    let mut client = cluster.client(1).await;
    let replies = client.pipeline(&["MSET key:0 1 key:1 1", "MSET key:1 2 key:3 2"]).await;
    assert_eq!(Vec::from_iter(replies.iter().map(|it| it.is_error())), [false, true]);
    client.check(&[("MGET key:0 key:1", "[1 1]")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_script_does_not_run_again_and_its_group_commits_once() {
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s"]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    // The undeclared key makes the group need another run after the kill.
    let count = "EVAL return(redis.call([[incr]],[[key:3]])) 2 key:0 key:1";
    let endless = "EVAL \"while true do redis.call('set', KEYS[1], 1) end\" 2 key:0 key:1";
    let killing = async {
        until(&mut other, "INFO commandstats", |it| it.contains("cmdstat_set:")).await;
        until(&mut other, "SCRIPT KILL", |it| it == "OK").await;
    };
    let lines = [count, endless, count];
    let (replies, ()) = tokio::join!(client.ask_all(&lines), killing);
    assert!(replies[1].starts_with("ERR Script killed"), "{replies:?}");
    assert_eq!([&replies[0], &replies[2]], ["1", "2"]);
    client.check(&[("MGET key:0 key:3", "[nil 2]")]).await;
    node.stop().await;
}
