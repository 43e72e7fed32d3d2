//! Requests that wait for locks or threads. `key:0`, `key:1` and `key:3` are in three Regions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::locks::{Stalled, cluster, stop};
use super::setups::{DEADLINE, standalone};
use super::{connect, limited, run};
use crate::testing::client::Client;
use crate::testing::cluster::Cluster;

/// Waits until a condition holds.
pub(super) async fn once(holds: impl Fn() -> bool) {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(DEADLINE, polling).await.unwrap();
}

/// Locks `key:0` and `key:1`, once all earlier transactions have ended.
pub(super) async fn hold(cluster: &Cluster, age_us: u64) -> Stalled<'_> {
    once(|| (1..=3).all(|node| cluster.context(node).locks.is_empty())).await;
    Stalled::lock(cluster, age_us).await
}

/// Ends when a node has begun this many more waits for a lock. Those of a transaction take 200 ms.
pub(super) fn waits(cluster: &Cluster, node: u64, count: u64) -> impl Future<Output = ()> {
    let waits = &cluster.context(node).evaluator.contention.waits;
    let before = waits.load(Ordering::Relaxed);
    once(move || waits.load(Ordering::Relaxed) >= before + count)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_runs_after_a_wait_renews_the_time_limit_of_its_batch() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let (context, mut other) = (cluster.context(1), cluster.client(1).await);
    let (mut connection, _theirs) = connect(context).await;
    // Its first run meets the lock, so it needs a second round.
    let script = "EVAL return(redis.call('exists','key:0')) 1 {key:0}n";
    let firsts = ["SET key:3 1", "MSET {key:0}n 1 key:3 1", "MGET a b", "KEYS *", "FLUSHALL"];
    for (age_us, first) in (1..).zip(firsts) {
        connection.exchange.routes.wait.came_back(DEADLINE);
        let locking = async {
            once(|| context.services.admin.pause.is_set()).await;
            let holder = hold(&cluster, age_us).await;
            tokio::join!(waits(&cluster, 1, 1), other.call("CLIENT UNPAUSE"));
            holder.lose_coordinator();
            std::future::pending().await
        };
        let lines = [first, "CLIENT PAUSE 600000 WRITE", script];
        let replies = tokio::select! {
            replies = run(&mut connection, &lines) => replies,
            never = locking => never,
        };
        assert_eq!(replies.last().unwrap(), "0", "after {first}");
    }
    drop(connection);
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_that_keeps_meeting_locks_gets_no_error() {
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s"]).await;
    let is_done = AtomicBool::new(false);
    let locking = async || {
        let mut client = Client::connect(port).await;
        while !is_done.load(Ordering::Relaxed) {
            client.check(&[("MSET key:0 0 key:1 0", "OK")]).await;
        }
    };
    let asking = async {
        let lines = ["GET key:3", "EVAL return(redis.call('incr','key:1')) 1 {key:1}n"];
        let replies = Client::connect(port).await.pipeline(&lines.repeat(150)).await;
        is_done.store(true, Ordering::Relaxed);
        Vec::from_iter(replies.into_iter().filter(|it| it.is_error()))
    };
    let (errors, (), ()) = tokio::join!(asking, locking(), locking());
    assert_eq!(errors.len(), 0, "{:?}", errors.first());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_runs_at_a_time_after_the_lock_of_an_undeclared_key() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let mut client = cluster.client(1).await;
    // Each returns its time in milliseconds.
    let scripts = [
        "local t = redis.call('time') redis.call('get', 'key:1') return t[1] * 1000 + t[2] / 1000",
        "redis.call('set', 'key:1', 1, 'px', 1e6) return redis.call('pexpiretime', 'key:1') - 1e6",
        "redis.call('del', 'key:1') return redis.call('xadd', 'key:1', '*', 'f', 1):sub(1, -3)",
    ];
    for (age_us, script) in (1..).zip(scripts) {
        let holder = hold(&cluster, age_us).await;
        client.send(&format!("EVAL \"{script}\" 2 {{key:0}}n key:3")).await;
        waits(&cluster, 2, 2).await;
        let locked_ms = cluster.region(2, 2).now_ms();
        holder.lose_coordinator();
        let ran_ms = client.receive().await.parse::<u64>().unwrap();
        assert!(ran_ms >= locked_ms, "{script}: {} ms early", locked_ms - ran_ms);
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_script_finds_a_stored_time_that_is_later_than_its_own() {
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s"]).await;
    let work = async |name: &str, call: &str, declared: &str| {
        let script = format!(
            "local t = redis.call('time') t = t[1] * 1000 + t[2] / 1000 for i = 1, 1e5 do end \
             return math.max(0, (redis.call({call}) or 0) - t)"
        );
        let line = format!("{name} \"{script}\" {declared}");
        let mut client = Client::connect(port).await;
        let mut furthest_ms = 0;
        for _ in 0..40 {
            furthest_ms = client.ask(&line).await.parse::<u64>().unwrap().max(furthest_ms);
        }
        furthest_ms
    };
    let (write, read) = ("'getset', 'key:1', t", "'get', 'key:1'");
    let went_back_ms = tokio::join!(
        work("EVAL", write, "1 key:0"),
        work("EVAL", write, "1 key:1"),
        work("EVAL_RO", read, "2 {key:0}r {key:3}r"),
    );
    assert_eq!(went_back_ms, (0, 0, 0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_runs_again_for_its_undeclared_keys_and_at_most_twice() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    let now = "table.concat(redis.call('time'))";
    for (key, runs) in [("KEYS[2]", 1), ("'key:3'", 2), (&format!("'key:3', {now}"), 3)] {
        // The loop lets the clock advance.
        let script =
            format!("for i = 1, 2e6 do end redis.call('del', {key}) redis.call('incr', KEYS[1])");
        let line = format!("EVAL \"{script}\" 2 key:0 key:1");
        client.pipeline(&["DEL key:0", "CONFIG RESETSTAT"]).await;
        client.check(&[(&line, "nil"), ("GET key:0", "1")]).await;
        let stats = client.text("INFO commandstats").await;
        assert!(stats.contains(&format!("cmdstat_incr:calls={runs},")), "{stats}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_cannot_get_a_time_after_its_keys_is_refused() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    let fill = "for i = 0, 99999 do redis.call('set', '{b}' .. i, 1) end";
    client.check(&[(&format!("EVAL \"{fill}\" 1 {{b}}"), "nil")]).await;
    let eval = |name: &str| {
        let script = format!(
            "local now = redis.call('time') for i = 1, 2e6 do end \
             redis.call('get', '{{b}}' .. {name}) return redis.call('incr', KEYS[1])"
        );
        format!("EVAL \"{script}\" 2 key:0 key:1")
    };
    let by_time = eval("(now[1] * 1000 + math.floor(now[2] / 1000)) % 100000");
    let refusal = client.ask(&by_time).await;
    assert!(refusal.starts_with("TRYAGAIN a script across Regions used its time"), "{refusal}");
    // A repeated run draws the same key.
    client.check(&[("GET key:0", "nil"), (&eval("math.random(99999)"), "1")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_for_a_thread_holds_up_nobody() {
    // A packed list would need no thread.
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s", "--packed-bytes=0"]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    let evaluator = &node.context().evaluator;
    client.check(&[("RPUSH key:0 x", "1")]).await;
    let count = u32::try_from(evaluator.spanning_reads.available_permits()).unwrap();
    let threads = evaluator.spanning_reads.acquire_many(count).await.unwrap();
    client.check(&[("MSET a 1 b 2", "OK"), ("MGET a b", "[1 2]"), ("DEL a b", "2")]).await;

    client.send("LMOVE key:0 key:1 LEFT LEFT").await;
    once(|| evaluator.contention.aborted.load(Ordering::Relaxed) > 0).await;
    other.check(&[("DEL key:1 a", "0"), ("RPUSH key:1 y", "1")]).await;
    drop(threads);
    assert_eq!(client.receive().await, "x");
    other.check(&[("LRANGE key:1 0 -1", "[x y]")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sorts_that_fetch_their_keys_leave_threads_to_other_requests() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let (mut client, holder) = (cluster.client(1).await, hold(&cluster, 1).await);
    let evaluator = &cluster.context(1).evaluator;
    let mut sorters = Vec::new();
    for number in 0..evaluator.spanning_reads.available_permits() {
        let mut sorter = cluster.client(1).await;
        sorter.check(&[(&format!("RPUSH ids{number} 1"), "1")]).await;
        sorter.send(&format!("SORT ids{number} BY nosort GET key:*")).await;
        sorters.push(sorter);
    }
    waits(&cluster, 2, 2 * sorters.len() as u64).await;
    client.check(&[("MSET a 1 b 2", "OK"), ("SADD {a}s x", "1"), ("SMOVE {a}s {b}s x", "1")]).await;
    holder.lose_coordinator();
    for mut sorter in sorters {
        assert_eq!(sorter.receive().await, "[nil]");
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_waits_for_its_memory_before_it_locks() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let context = node.context();
    let slots = Vec::from_iter(std::iter::from_fn(|| context.services.scripts.admit(0, b"").ok()));
    let mut client = Client::connect(port).await;
    client.check(&[("EVAL return 2 key:0 key:1", "OOM the script was not executed…")]).await;
    let contention = &context.evaluator.contention;
    once(|| contention.running.lock().is_empty()).await;
    let locked = [&contention.committed, &contention.aborted].map(|it| it.load(Ordering::Relaxed));
    assert_eq!(locked, [0, 0]);
    drop(slots);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_a_lock_uses_neither_quota_nor_time_limit() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    // 200 ms of run time per second.
    (1..=3).for_each(|node| cluster.context(node).schema.learn([limited(2000, 0)]));
    let (mut client, script) =
        (cluster.client(1).await, "EVAL return(redis.call([[del]],[[key:1]])) 2 a b");
    client.check(&[("AUTH blue", "OK"), ("RPUSH ids 1", "1")]).await;
    let requests: [(&[&str], &str); 3] = [
        (&[script], "0"),
        (&["MULTI", script, "EXISTS a", "EXEC"], "[0 0]"),
        (&["SORT ids BY key:* GET other:*"], "[nil]"),
    ];
    for (age_us, (lines, reply)) in (1..).zip(requests) {
        once(|| (1..=3).all(|node| cluster.context(node).locks.is_empty())).await;
        let holder = Stalled::lock_in(&cluster, 1, age_us).await;
        let (last, queued) = lines.split_last().unwrap();
        client.pipeline(queued).await;
        client.send(last).await;
        waits(&cluster, 2, 5).await;
        holder.lose_coordinator();
        let replies = [client.receive().await, client.ask("EXISTS a").await];
        assert_eq!(replies, [reply, "0"], "{last}");
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_overdraws_its_quota_still_gets_its_rerun() {
    let (node, port, _dir) = standalone(3, &[]).await;
    node.context().schema.learn([limited(1000, 0)]);
    let mut client = Client::connect(port).await;
    // The bytes count as 130 ms of its 100, without taking that long.
    let script = "redis.call('set', 'key:3', string.rep('x', 1e6)) for i = 1, 3 do \
        redis.call('set', 'key:3', redis.call('get', 'key:3'), 'ex', 100) end";
    let line = format!("EVAL \"{script}\" 2 key:0 key:1");
    client.check(&[("AUTH blue", "OK"), (&line, "nil")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_script_memory_uses_no_quota() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (context, mut client) = (node.context(), Client::connect(port).await);
    context.schema.learn([limited(2000, 0)]);
    let take = || context.services.scripts.admit(0, b"").ok();
    let mut slots = Vec::from_iter(std::iter::from_fn(take));
    // The last try has timed out. Scripts wait again once a slot has been returned.
    slots.pop();
    slots.extend(take());
    client.check(&[("AUTH blue", "OK"), ("EVAL return 1 a", "OOM …"), ("EXISTS a", "0")]).await;
    drop(slots);
    node.stop().await;
}
