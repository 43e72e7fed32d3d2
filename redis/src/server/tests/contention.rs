//! Requests that wait for locks or threads. `key:0`, `key:1` and `key:3` are in three Regions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::locks::{Stalled, cluster, stop};
use super::setups::{DEADLINE, standalone};
use super::{connect, run};
use crate::testing::client::Client;
use crate::testing::cluster::Cluster;

/// Waits until a condition holds.
async fn once(holds: impl Fn() -> bool) {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(DEADLINE, polling).await.unwrap();
}

/// Has a transaction give up its locks once a node has waited for a lock this many more times.
async fn release_after_waits(cluster: &Cluster, holder: Stalled<'_>, node: u64, count: u64) {
    let waits = || cluster.context(node).evaluator.contention.waits.load(Ordering::Relaxed);
    let before = waits();
    once(|| waits() >= before + count).await;
    holder.lose_coordinator();
}

#[tokio::test(flavor = "multi_thread")]
async fn any_command_that_runs_renews_the_time_limit_of_its_batch() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let (context, mut other) = (cluster.context(1), cluster.client(1).await);
    let (mut connection, _theirs) = connect(context).await;
    // Its first run meets the lock, so it needs a second round.
    let script = "EVAL return(redis.call('exists','key:0')) 1 {key:0}n";
    let firsts =
        ["SET key:3 1", "GET key:3", "MSET {key:0}n 1 key:3 1", "MGET a b", "KEYS *", "FLUSHALL"];
    for (age_us, first) in (1..).zip(firsts) {
        connection.exchange.routes.wait.came_back(DEADLINE);
        let locking = async {
            once(|| context.services.admin.pause.is_set()).await;
            let holder = Stalled::lock(&cluster, age_us).await;
            tokio::join!(release_after_waits(&cluster, holder, 1, 1), other.call("CLIENT UNPAUSE"));
            std::future::pending().await
        };
        let lines = [first, "CLIENT PAUSE 600000 WRITE", script];
        let replies = tokio::select! {
            replies = run(&mut connection, &lines) => replies,
            never = locking => never,
        };
        assert_eq!(replies[2], "0", "after {first}");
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
        let holder = Stalled::lock(&cluster, age_us).await;
        client.send(&format!("EVAL \"{script}\" 2 {{key:0}}n key:3")).await;
        release_after_waits(&cluster, holder, 2, 2).await;
        let locked_ms = cluster.region(2, 2).now_ms();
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
async fn only_a_script_that_uses_its_time_runs_again_and_at_most_twice() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    let now = "table.concat(redis.call('time'))";
    for (key, runs) in [("'key:3'", 1), (&format!("'key:3', {now}"), 3)] {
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
