//! Pipelines whose commands share commits, and keep their order.

use std::sync::atomic::{AtomicBool, Ordering};

use super::setups::{divided, proxies, standalone};
use crate::server::Context;
use crate::testing::client::Client;

/// Sends a pipeline. Returns its replies, and the number of log entries that `leader` has added.
async fn counted(client: &mut Client, leader: &Context, lines: &[String]) -> (Vec<String>, u64) {
    leader.evaluator.contention.has_no_time_slice.store(true, Ordering::Relaxed);
    let entries =
        || -> u64 { leader.store.regions().iter().filter_map(|it| it.status().last_index).sum() };
    let before = entries();
    let replies = client.ask_all(lines).await;
    (replies, entries() - before)
}

/// Runs a test on one server, on a leader, and through a proxy. It gets the leader's context.
async fn everywhere(test: impl AsyncFn(u16, &Context)) {
    let (node, port, _dir) = standalone(1, &[]).await;
    test(port, node.context()).await;
    node.stop().await;
    for node in [1, 2] {
        let cluster = proxies(&[1, 2, 3]).await;
        test(cluster.port(node), cluster.context(1)).await;
        cluster.stop().await;
    }
}

/// Lines and their replies, in which `#` counts from 1.
fn repeated(times: usize, pattern: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
    let numbered = |count: usize| {
        let fill = move |text: &str| text.replace('#', &count.to_string());
        pattern.iter().map(move |(line, reply)| (fill(line), fill(reply)))
    };
    (1..=times).flat_map(numbered).unzip()
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_a_pipeline_mixes_shares_its_commits() {
    let script = "EVAL return(redis.call([[incr]],KEYS[1])) 1 s";
    let patterns: [&[(&str, &str)]; 7] = [
        &[("INCR a", "#"), ("TTL a", "-1")],
        &[
            ("GET none", "nil"),
            ("SET b #", "OK"),
            ("GET b", "#"),
            ("PING", "PONG"),
            ("ECHO #", "#"),
        ],
        &[("MULTI", "OK"), ("INCR c", "QUEUED"), ("EXPIRE c 99", "QUEUED"), ("EXEC", "[# 1]")],
        &[("INCR d", "#"), ("MULTI", "OK"), ("GET d", "QUEUED"), ("EXEC", "[#]")],
        &[(script, "#"), ("PUBLISH nobody #", "0"), ("GET s", "#")],
        &[("EVAL return(#) 0", "#"), ("INCR e", "#")],
        &[
            ("INCR f", "#"),
            ("LPUSH f x", "WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("LLEN f", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ],
    ];
    everywhere(async |port, leader| {
        let mut client = Client::connect(port).await;
        for pattern in patterns {
            let (lines, expected) = repeated(50, pattern);
            let (replies, entries) = counted(&mut client, leader, &lines).await;
            assert_eq!(replies, expected);
            assert!((1..=3).contains(&entries), "{entries} entries for {pattern:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_read_ends_the_batch_and_sees_no_later_write() {
    everywhere(async |port, leader| {
        let mut client = Client::connect(port).await;
        let members = Vec::from_iter((0..5000).map(|it| it.to_string())).join(" ");
        client.call(&format!("SADD large {members}")).await;
        for in_transaction in [false, true] {
            let mut lines = Vec::new();
            for count in 1..=3 {
                lines.push(format!("SADD large {in_transaction}{count}"));
                lines.extend(in_transaction.then(|| "MULTI".to_owned()));
                lines.push("SINTERCARD 2 large large".to_owned());
                lines.extend(in_transaction.then(|| "EXEC".to_owned()));
            }
            let (replies, entries) = counted(&mut client, leader, &lines).await;
            let sizes = Vec::from_iter(replies.iter().filter(|it| it.contains("500")));
            match in_transaction {
                false => assert_eq!(sizes, ["5001", "5002", "5003"]),
                true => assert_eq!(sizes, ["[5004]", "[5005]", "[5006]"]),
            }
            assert!(entries >= 3, "the reads have held up the writes");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_leave_in_order_and_after_the_writes_before_them() {
    everywhere(async |port, _| {
        let mut subscriber = Client::connect(port).await;
        subscriber.call("SUBSCRIBE c").await;
        let script = "EVAL redis.call([[publish]],[[c]],[[s#]]) 1 n";
        let pattern = [
            ("INCR n", "#"),
            ("PUBLISH c p#", "1"),
            (script, "nil"),
            ("MULTI", "OK"),
            ("GET n", "QUEUED"),
            ("PUBLISH c t#", "QUEUED"),
            ("EXEC", "[# 1]"),
        ];
        let (lines, expected) = repeated(20, &pattern);
        let mut writer = Client::connect(port).await;
        let (replies, ()) = tokio::join!(writer.ask_all(&lines), async {
            let mut reader = Client::connect(port).await;
            for count in 1..=20 {
                for kind in ["p", "s", "t"] {
                    assert_eq!(subscriber.receive().await, format!("[message c {kind}{count}]"));
                }
                assert!(reader.ask("GET n").await.parse::<u32>().unwrap() >= count);
            }
        });
        assert_eq!(replies, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_of_a_batch_is_counted_once() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    client.call(&format!("SET large {}", "x".repeat(300_000))).await;
    client.call("CONFIG RESETSTAT").await;
    let lines = ["INCR n", "GET n", "GET large", "PING", "INCR n", "GET none", "LLEN n"];
    client.pipeline(&lines).await;
    let info = client.text("INFO everything").await;
    let counts = ["incr:calls=2,", "get:calls=3,", "ping:calls=1,", "WRONGTYPE:count=1"];
    for count in counts.into_iter().chain(["keyspace_hits:3\r", "keyspace_misses:1\r"]) {
        assert!(info.contains(count), "{count}: {info}");
    }
    node.stop().await;
}

/// One client sets these keys in turn to a growing number. Another reads them backwards, and must
/// never find a key behind one that it has read before.
async fn assert_ordered(writer_port: u16, reader_port: u16, keys: &[&str]) {
    let is_done = AtomicBool::new(false);
    let writing = async {
        let mut client = Client::connect(writer_port).await;
        for number in 1..=150 {
            let lines = Vec::from_iter(keys.iter().map(|key| format!("SET {key} {number}")));
            assert_eq!(client.ask_all(&lines).await, vec!["OK"; keys.len()]);
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let reading = async {
        let mut client = Client::connect(reader_port).await;
        let lines = Vec::from_iter(keys.iter().rev().map(|key| format!("GET {key}")));
        while !is_done.load(Ordering::Relaxed) {
            let replies = client.ask_all(&lines).await;
            let number = |it: &String| if it == "nil" { 0 } else { it.parse::<u32>().unwrap() };
            assert!(replies.iter().map(number).is_sorted(), "{replies:?}");
        }
    };
    tokio::join!(writing, reading);
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_sees_a_later_write_of_a_pipeline_without_an_earlier_one() {
    // Few changes of Region run in rounds, and many as a group.
    let few = ["key:3", "key:1", "key:0"];
    let many = ["{key:3}a", "{key:1}a", "{key:0}a", "{key:3}b", "{key:1}b", "{key:0}b"];
    let (node, port, _dir) = standalone(3, &[]).await;
    let cluster = divided(true, &[]).await;
    for keys in [&few[..], &many[..]] {
        assert_ordered(port, port, keys).await;
        assert_ordered(cluster.port(1), cluster.port(2), keys).await;
    }
    cluster.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mixed_pipeline_over_16_regions_has_few_entries_in_each() {
    let (node, port, _dir) = standalone(16, &[]).await;
    let mut client = Client::connect(port).await;
    let pattern = [
        ("SET a# #", "OK"),
        ("GET a#", "#"),
        ("MULTI", "OK"),
        ("INCRBY b# #", "QUEUED"),
        ("EXEC", "[#]"),
        ("PUBLISH c #", "0"),
    ];
    let (lines, expected) = repeated(100, &pattern);
    let (replies, entries) = counted(&mut client, node.context(), &lines).await;
    assert_eq!(replies, expected);
    assert!(entries <= 6 * 16, "{entries}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_transactions_keep_their_order_in_cluster_mode() {
    let (node, port, _dir) = standalone(3, &["--cluster-mode=yes"]).await;
    let mut subscriber = Client::connect(port).await;
    subscriber.call("SUBSCRIBE c").await;
    let mut lines = Vec::new();
    for (number, key) in (0..30).zip(["key:3", "key:1", "key:0"].into_iter().cycle()) {
        let message = format!("PUBLISH c {number}");
        lines.extend(["MULTI".into(), format!("INCR {key}"), message, "EXEC".into()]);
    }
    Client::connect(port).await.ask_all(&lines).await;
    for number in 0..30 {
        assert_eq!(subscriber.receive().await, format!("[message c {number}]"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_client_gets_its_element_before_the_rest_of_a_scattered_pipeline() {
    let (node, port, _dir) = standalone(16, &[]).await;
    let mut waiter = Client::connect(port).await;
    let mut client = Client::connect(port).await;
    let mut lines = vec!["RPUSH q x".to_owned()];
    lines.extend((0..20).map(|it| format!("SET k{it} v")));
    lines.extend(["LPOP q".to_owned(), "SET last v".to_owned()]);
    let (popped, replies) = tokio::join!(waiter.ask("BLPOP q 30"), async {
        while node.context().evaluator.interests().awaited_keys() == [0, 0] {
            tokio::task::yield_now().await;
        }
        client.ask_all(&lines).await
    });
    assert_eq!(replies[21], "nil");
    assert_eq!(popped, "[q x]");
    node.stop().await;
}
