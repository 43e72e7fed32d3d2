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
