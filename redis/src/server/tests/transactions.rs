//! MULTI, EXEC and WATCH over sockets.

use neokv_raftstore::SplitPlan;

use super::setups::{both_ways, divided, proxies, standalone, until};
use crate::testing::client::Client;

/// Runs a transaction of one write. False if a watch has prevented it.
async fn commits(client: &mut Client) -> bool {
    client.check(&[("MULTI", "OK"), ("SET k mine", "QUEUED")]).await;
    let reply = client.ask("EXEC").await;
    assert!(reply == "[OK]" || reply == "nil", "{reply}");
    reply == "[OK]"
}

#[tokio::test(flavor = "multi_thread")]
async fn any_change_of_a_watched_key_prevents_the_transaction() {
    both_ways(async |port| {
        let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
        let cases: [(&[&str], bool); 8] = [
            (&[], true),
            (&["GET k", "SET other 1", "SETNX k b"], true),
            (&["SELECT 1", "SET k b", "FLUSHDB", "SELECT 0"], true),
            (&["SET k b"], false),
            (&["SET k b", "SET k a"], false),
            (&["DEL k", "SET k a"], false),
            (&["FLUSHALL"], false),
            (&["EVAL \"redis.call('set', 'k', 'b')\" 0"], false),
        ];
        for (lines, expected) in cases {
            client.check(&[("SET k a", "OK"), ("WATCH k", "OK")]).await;
            for line in lines {
                other.ask(line).await;
            }
            assert_eq!(commits(&mut client).await, expected, "{lines:?}");
            assert_eq!(other.ask("GET k").await == "mine", expected, "{lines:?}");
        }
        client.check(&[("WATCH absent", "OK")]).await;
        other.check(&[("SET absent 1", "OK"), ("DEL absent", "1")]).await;
        assert!(!commits(&mut client).await);
        assert!(commits(&mut client).await, "EXEC ends the watch");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_a_watched_key_prevents_the_transaction() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        // On a busy machine the key may be gone before it is watched.
        for ms in [100, 1_000, 10_000] {
            client.check(&[(format!("SET k a PX {ms}").as_str(), "OK"), ("WATCH k", "OK")]).await;
            if client.ask("EXISTS k").await == "1" {
                break;
            }
            client.check(&[("UNWATCH", "OK")]).await;
        }
        until(&mut client, "EXISTS k", |reply| reply == "0").await;
        assert!(!commits(&mut client).await);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_does_not_outlast_its_leader() {
    let cluster = proxies(&[1, 2]).await;
    let mut client = cluster.client(3).await;
    // In the second round the leader returns, and has missed whatever happened meanwhile.
    for leaders in [&[2_u64][..], &[1, 2][..]] {
        client.check(&[("WATCH k", "OK")]).await;
        for leader in leaders {
            cluster.hand_over(1, *leader).await;
        }
        until(&mut client, "GET k", |reply| reply == "nil").await;
        assert!(!commits(&mut client).await, "{leaders:?}");
    }
    client.check(&[("WATCH k", "OK")]).await;
    assert!(commits(&mut client).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_does_not_outlast_a_split() {
    let cluster = proxies(&[1]).await;
    let mut clients = [cluster.client(1).await, cluster.client(2).await];
    for client in &mut clients {
        client.check(&[("WATCH k", "OK")]).await;
    }
    let (region, plan) =
        (cluster.region(1, 1), SplitPlan { slot: 8192, child: 2, child_peers: vec![21] });
    region.split(region.descriptor().epoch, plan).await.unwrap();
    cluster.leader(2).await;
    for client in &mut clients {
        assert!(!commits(client).await);
    }
    assert!(commits(&mut clients[1]).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_the_queue_discards_everything_and_one_at_run_time_only_its_command() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        for wrong in ["NOSUCH", "GET", "SWAPDB 0 1"] {
            client.check(&[("MULTI", "OK"), ("INCR n", "QUEUED"), (wrong, "ERR …")]).await;
            client.check(&[("EXEC", "EXECABORT …"), ("GET n", "nil")]).await;
        }
        client.check(&[("MULTI", "OK"), ("INCR n", "QUEUED"), ("LPOP n", "QUEUED")]).await;
        client.check(&[("INCR n", "QUEUED"), ("EXEC", "[1 WRONGTYPE …"), ("GET n", "2")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn select_inside_a_transaction_applies_to_what_follows() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        client.pipeline(&["MULTI", "SET k zero", "SELECT 1", "GET k", "SET k one"]).await;
        client.check(&[("EXEC", "[OK OK nil OK]"), ("GET k", "one")]).await;
        client.pipeline(&["MULTI", "SELECT 0", "DISCARD"]).await;
        client.check(&[("GET k", "one"), ("SELECT 0", "OK"), ("GET k", "zero")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_cluster_mode_a_transaction_ends_at_its_region() {
    let cluster = divided(true, &["--cluster-mode=yes"]).await;
    let mut client = cluster.client(1).await;
    client.pipeline(&["MULTI", "INCR key:0", "INCR key:1"]).await;
    client.check(&[("EXEC", "CROSSSLOT …"), ("GET key:0", "nil"), ("GET key:1", "nil")]).await;
    client.pipeline(&["WATCH key:0", "MULTI", "INCR key:1"]).await;
    client.check(&[("EXEC", "CROSSSLOT …"), ("GET key:1", "nil")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_cluster_mode_a_transaction_has_one_slot_and_is_redirected() {
    let cluster = divided(false, &["--cluster-mode=yes"]).await;
    let mut client = cluster.client(1).await;
    client.check(&[("MULTI", "OK"), ("INCR key:0", "QUEUED"), ("INCR key:1", "MOVED …")]).await;
    client.check(&[("EXEC", "EXECABORT …")]).await;
    // Slot 3300 is in the same Region.
    client.pipeline(&["MULTI", "INCR key:0", "INCR b"]).await;
    client.check(&[("EXEC", "CROSSSLOT …")]).await;
    client.pipeline(&["MULTI", "INCR key:0", "INCR {key:0}b"]).await;
    client.check(&[("EXEC", "[1 1]")]).await;
    cluster.stop().await;
}

/// With this much memory, one command may write less than 40 MiB.
const SMALL: &[&str] = &["--memory", "512mb"];

/// Commits while nobody watches `k`, while a client does in another database, and in this one.
async fn commit_with_each_watch(port: u16, lines: &[String], bit_count: &str) {
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    for watch in [&["UNWATCH"][..], &["SELECT 1", "WATCH k"], &["SELECT 0", "WATCH k"]] {
        client.ask("DEL k").await;
        other.pipeline(watch).await;
        client.check(&[("MULTI", "OK")]).await;
        client.pipeline(lines).await;
        client.check(&[("EXEC", "[…"), ("BITCOUNT k", bit_count)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_queue_commits_whether_it_is_watched_or_not() {
    let (node, port, _dir) = standalone(1, &["--memory", "128mb"]).await;
    // Its arguments are just under 16 MiB, and its log entry is over that.
    let values = vec![format!("SET k {}", "x".repeat(16_000)); 1048];
    commit_with_each_watch(port, &values, "64000").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_written_again_counts_once_whether_it_is_watched_or_not() {
    let (node, port, _dir) = standalone(1, SMALL).await;
    let bits: Vec<_> = (0..3000).map(|bit| format!("SETBIT k {} 1", 125_000 + bit)).collect();
    commit_with_each_watch(port, &bits, "3000").await;
    let mut client = Client::connect(port).await;
    let script = r#"EVAL "for i = 1, 3000 do redis.call('setbit', 's', 125000 + i, 1) end" 0"#;
    client.check(&[(script, "nil"), ("BITCOUNT s", "3000")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_writes_or_returns_too_much_is_undone_whether_it_is_watched_or_not() {
    let (node, port, _dir) = standalone(1, SMALL).await;
    let mut client = Client::connect(port).await;
    let writes: Vec<_> = (0..3000).map(|key| format!("SETBIT k{key} 125000 1")).collect();
    let statuses = vec!["EVAL return{{ok=('x'):rep(1e6)}} 0".to_owned(); 50];
    for (first, lines) in [("UNWATCH", &writes), ("WATCH k0", &writes), ("UNWATCH", &statuses)] {
        client.check(&[(first, "OK"), ("MULTI", "OK"), ("INCR n", "QUEUED")]).await;
        client.pipeline(lines).await;
        let reply = client.ask("EXEC").await;
        assert!(reply.starts_with("EXECABORT "), "{reply:.80}");
        client.check(&[("DBSIZE", "0")]).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_from_another_database_breaks_a_watch() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    for line in ["MOVE k 0", "COPY k k DB 0"] {
        other.pipeline(&["FLUSHALL", "SELECT 1", "SET k a"]).await;
        client.check(&[("WATCH k", "OK")]).await;
        other.check(&[(line, "1")]).await;
        assert!(!commits(&mut client).await, "{line}");
    }
    node.stop().await;
}
