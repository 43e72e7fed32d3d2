//! What clients send to Redis 7.2 and later, over sockets.

use super::setups::{proxies, standalone, until};
use crate::testing::client::Client;

/// Runs a test on a standalone node, and through a proxy of a cluster at the highest level.
async fn both_ways(test: impl AsyncFn(u16)) {
    let (node, port, _dir) = standalone(1, &[]).await;
    test(port).await;
    node.stop().await;
    let cluster = proxies(&[1]).await;
    test(cluster.port(2)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_may_call_what_blocks_and_do_not_wait() {
    both_ways(async |port| {
        let lines = [
            (r#"EVAL "return type(redis.call('blpop', 'q', 0))" 0"#, "boolean"),
            ("RPUSH q job", "1"),
            (r#"EVAL "return redis.call('brpop', 'q', 0)[2]" 0"#, "job"),
            ("EXISTS q", "0"),
            (
                r#"EVAL "return type(redis.call('xread', 'block', 0, 'streams', 's', '$'))" 0"#,
                "boolean",
            ),
            (r#"EVAL "return redis.call('wait', 9, 0)" 1 q"#, "0"),
            (r#"EVAL "return redis.call('waitaof', 1, 9, 0)[1]" 1 q"#, "0"),
            (r#"EVAL "return redis.REDIS_VERSION" 1 q"#, crate::REDIS_VERSION),
            ("MSETEX 2 {q}a 1 {q}b 2 EX 100", "1"),
            ("GET {q}b", "2"),
        ];
        Client::connect(port).await.check(&lines).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_readers_get_the_next_entry_and_their_consumer_exists_meanwhile() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        let (mut reader, mut member) = (Client::connect(port).await, Client::connect(port).await);
        client.check(&[("XGROUP CREATE s g $ MKSTREAM", "OK")]).await;
        reader.send("XREAD BLOCK 0 STREAMS s +").await;
        member.send("XREADGROUP GROUP g ada BLOCK 0 STREAMS s >").await;
        until(&mut client, "INFO clients", |it| it.contains("blocked_clients:2")).await;
        until(&mut client, "XINFO CONSUMERS s g", |it| it.contains("ada")).await;
        client.check(&[("XADD s 7-1 f v", "7-1")]).await;
        assert!(reader.receive().await.contains("7-1"));
        assert!(member.receive().await.contains("7-1"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn info_counts_the_keys_that_have_waiters() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut client, mut waiter) = (Client::connect(port).await, Client::connect(port).await);
    waiter.send("BLPOP a b 0").await;
    let counts = "total_blocking_keys:2\r\ntotal_blocking_keys_on_nokey:0\r\n";
    until(&mut client, "INFO clients", |it| it.contains(counts)).await;
    client.check(&[("CLIENT NO-EVICT ON", "OK"), ("RESET", "RESET")]).await;
    assert!(client.ask("CLIENT INFO").await.contains(" flags=N "));
    drop((client, waiter));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waitaof_syncs_a_log_that_is_not_synced_otherwise() {
    let (node, port, _dir) = standalone(1, &["--sync", "no"]).await;
    let mut client = Client::connect(port).await;
    let synced = neokv_engine::identity::synced_sequence(&node.context().engine);
    client.check(&[("WAITAOF 1 0 0", "[1 0]"), ("SET k 1", "OK")]).await;
    let before = synced.get();
    client.check(&[("WAITAOF 1 0 0", "[1 0]")]).await;
    assert!(synced.get() > before);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waitaof_promises_nothing_for_a_lone_voter_elsewhere() {
    let cluster = proxies(&[1]).await;
    let mut client = Client::connect(cluster.port(2)).await;
    client
        .check(&[("SET k 1", "OK"), ("WAITAOF 1 0 0", "[0 0]"), ("WAITAOF 1 0 0", "[0 0]")])
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_works_in_transactions_and_scripts_and_has_its_shapes_in_resp3() {
    both_ways(async |port| {
        let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
        // So large that it is read on the blocking pool.
        let large = format!("JSON.SET large $ '\"{}\"'", "x".repeat(1 << 20));
        let lines = [
            (large.as_str(), "OK"),
            ("JSON.SET k $ [1,2]", "OK"),
            ("JSON.NUMINCRBY k $.* 1", "[2,3]"),
            ("JSON.TYPE k", "array"),
            (r#"EVAL "return redis.call('json.arrappend', 'k', '.', 4)" 1 k"#, "3"),
            ("JSONSPLICE k 0 0 all x", "ERR unknown command…"),
            ("IMPORTAPPLY k '' '' 0 0 1 JSONSPLICE", "ERR 'JSONSPLICE' is not a write…"),
            ("HELLO 3", "…"),
            ("JSON.NUMINCRBY k $.* 1", "[3 4 5]"),
            ("JSON.TYPE large", "[string]"),
            ("MULTI", "OK"),
            ("JSON.NUMMULTBY k [0] 2", "QUEUED"),
            ("JSON.TYPE k $", "QUEUED"),
            ("EXEC", "[[6] [[array]]]"),
            ("WATCH k", "OK"),
        ];
        client.check(&lines).await;
        other.check(&[("MULTI", "OK"), ("JSON.ARRPOP k", "QUEUED"), ("EXEC", "[5]")]).await;
        client.check(&[("MULTI", "OK"), ("JSON.DEL k", "QUEUED"), ("EXEC", "…")]).await;
        client.check(&[("CLIENT TRACKING ON", "OK"), ("JSON.GET k", "[6,4]")]).await;
        other.check(&[("JSON.CLEAR k", "1")]).await;
        assert!(client.receive().await.contains("invalidate"));
    })
    .await;
}
