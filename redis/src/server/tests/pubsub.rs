//! Messages and keyspace notifications over sockets.

use super::setups::{both_ways, divided, proxies, standalone, until};
use crate::testing::client::Client;

async fn subscriber(port: u16, channel: &str) -> Client {
    let mut client = Client::connect(port).await;
    assert_eq!(
        client.ask(&format!("SUBSCRIBE {channel}")).await,
        format!("[subscribe {channel} 1]")
    );
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_reach_every_store_in_order() {
    let cluster = proxies(&[1]).await;
    let mut subscribers = Vec::new();
    for node in 1..=3 {
        subscribers.push(subscriber(cluster.port(node), "c").await);
    }
    let lines: Vec<String> = (0..300).map(|number| format!("PUBLISH c {number}")).collect();
    cluster.client(2).await.pipeline(&lines).await;
    for subscriber in &mut subscribers {
        for number in 0..300 {
            assert_eq!(subscriber.receive().await, format!("[message c {number}]"));
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_in_resp3_a_subscriber_runs_other_commands() {
    both_ways(async |port| {
        let (mut old, mut new) = (subscriber(port, "c").await, Client::connect(port).await);
        old.check(&[("GET k", "ERR Can't execute 'get'…"), ("PING", "[pong ]")]).await;
        new.ask("HELLO 3").await;
        new.check(&[("PSUBSCRIBE c*", ">[psubscribe c* 1]"), ("INCR n", "1")]).await;
        Client::connect(port).await.check(&[("PUBLISH c m", "2")]).await;
        assert_eq!(old.receive().await, "[message c m]");
        assert_eq!(new.receive().await, ">[pmessage c* c m]");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_that_does_not_read_is_disconnected() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (_slow, mut client) = (subscriber(port, "c").await, Client::connect(port).await);
    let line = format!("PUBLISH c {}", "x".repeat(1 << 20));
    // The limit of 32 MiB, and room for the buffers of the sockets.
    for _ in 0..100 {
        client.call(&line).await;
    }
    until(&mut client, "PUBSUB NUMSUB c", |reply| reply == "[c 0]").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_script_sends_neither_messages_nor_events() {
    both_ways(async |port| {
        let mut listener = subscriber(port, "__keyevent@0__:set").await;
        let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
        client.check(&[("CONFIG SET notify-keyspace-events E$", "OK")]).await;
        let calls = "redis.call('publish', '__keyevent@0__:set', ARGV[1]) \
                     redis.call('set', ARGV[1], 1)";
        client.send(&format!(r#"EVAL "{calls} while true do end" 0 lost"#)).await;
        until(&mut other, "SCRIPT KILL", |reply| reply == "OK").await;
        assert!(client.receive().await.starts_with("ERR Script killed"));
        assert_eq!(client.ask(&format!(r#"EVAL "{calls}" 0 kept"#)).await, "nil");
        for _ in 0..2 {
            assert_eq!(listener.receive().await, "[message __keyevent@0__:set kept]");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_cluster_mode_events_stay_on_the_leader() {
    let cluster = divided(false, &["--cluster-mode=yes", "--notify-keyspace-events=E$"]).await;
    let channel = "__keyevent@0__:set";
    let mut here = subscriber(cluster.port(1), channel).await;
    let mut there = subscriber(cluster.port(2), channel).await;
    let mut client = cluster.client(1).await;
    client.check(&[("CONFIG GET notify-keyspace-events", "[notify-keyspace-events $E]")]).await;
    client.check(&[("SET key:0 v", "OK"), ("PUBLISH __keyevent@0__:set end", "1")]).await;
    assert_eq!(here.receive().await, format!("[message {channel} key:0]"));
    assert_eq!(there.receive().await, format!("[message {channel} end]"));
    cluster.stop().await;
}

/// Runs a transaction, and returns the reply to its EXEC.
async fn transact(client: &mut Client, lines: &[&str]) -> String {
    client.check(&[("MULTI", "OK")]).await;
    for line in lines {
        client.check(&[(line, "QUEUED")]).await;
    }
    client.ask("EXEC").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_transaction_keep_its_order() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let cluster = proxies(&[1]).await;
    let channel = "__keyevent@0__:set";
    for port in [port, cluster.port(2)] {
        let (mut listener, mut client) = (subscriber(port, "c").await, Client::connect(port).await);
        listener.ask("SSUBSCRIBE s").await;
        listener.ask(&format!("SUBSCRIBE {channel}")).await;
        let script = r#"EVAL "redis.call('publish', 'c', 2) redis.call('spublish', 's', 3)" 0"#;
        let lines = ["PUBLISH c 1", script, "SPUBLISH s 4", "PUBLISH nobody 0", "INCR n"];
        assert_eq!(transact(&mut client, &lines).await, "[1 nil 1 0 1]");
        for message in ["[message c 1]", "[message c 2]", "[smessage s 3]", "[smessage s 4]"] {
            assert_eq!(listener.receive().await, message);
        }
        client.check(&[("WATCH n", "OK"), ("INCR n", "2")]).await;
        assert_eq!(transact(&mut client, &lines).await, "nil", "it must publish nothing");
        client.check(&[("CONFIG SET notify-keyspace-events E$", "OK")]).await;
        let lines = ["PUBLISH c 5", "SET k v", "PUBLISH c 6"];
        assert_eq!(transact(&mut client, &lines).await, "[1 OK 1]");
        for message in ["[message c 5]", &format!("[message {channel} k]"), "[message c 6]"] {
            assert_eq!(listener.receive().await, message);
        }
    }
    cluster.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_channel_does_not_route_its_transaction() {
    let cluster = divided(true, &[]).await;
    let lines = ["SPUBLISH key:0 m", "EVAL \"return redis.call('incr', KEYS[1])\" 1 key:1"];
    assert_eq!(transact(&mut cluster.client(1).await, &lines).await, "[0 1]");
    cluster.stop().await;
}
