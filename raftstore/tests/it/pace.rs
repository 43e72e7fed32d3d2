//! What a leader holds back from its followers, and that nobody waits for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{BoxFuture, pending};
use neokv_raftstore::Consistency;
use neokv_raftstore::transport::{Endpoint, Message, TransportError};

use crate::threads::{Cluster, until};
use crate::toy::sum;

/// What waits for so long does not happen in a test.
const NEVER: Duration = Duration::from_secs(3600);

/// Store 1 leads, store 2 is needed and store 3 is spare. Neither heartbeats nor timeouts help.
async fn cluster(pause: Duration) -> Cluster {
    let cluster = Cluster::new(|config| {
        (config.follower_pause, config.message_timeout) = (pause, NEVER);
        (config.heartbeat, config.election_min, config.election_max) =
            (NEVER, NEVER * 3, NEVER * 4);
    });
    let cluster = cluster.await;
    cluster.nodes[0].region().campaign().await.unwrap();
    cluster.leader(0).await;
    cluster
}

/// Writes until store 3 lacks a hundred entries, and store 2 has not applied them. Returns the sum.
async fn write_until_held_back(cluster: &Cluster) -> u64 {
    for _ in 0..5000 {
        let sum = cluster.nodes[0].add(1, 1).await;
        let [leader, needed, spare] = [0, 1, 2].map(|at| cluster.nodes[at].region().status());
        let most = needed.applied.unwrap().index.max(spare.last_index.unwrap());
        if most + 100 <= leader.last_index.unwrap() {
            return sum;
        }
    }
    panic!("nothing is held back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_reads_gets_what_was_held_back() {
    let cluster = cluster(NEVER).await;
    let written = write_until_held_back(&cluster).await;
    for follower in &cluster.nodes[1..] {
        let region = follower.region();
        let point = region.read_index_from_leader(region.descriptor().epoch).await.unwrap();
        assert_eq!(region.read_latest(&point, |rows, _| sum(rows, 1)).unwrap(), written);
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_follower_can_take_the_leadership() {
    let cluster = cluster(NEVER).await;
    let written = write_until_held_back(&cluster).await;
    cluster.nodes[0].region().transfer_leadership(3, "a test").await.unwrap();
    assert_eq!(cluster.leader(1).await.add(1, 1).await, written + 1);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_follower_is_needed_as_soon_as_the_other_one_is_gone() {
    let cluster = cluster(NEVER).await;
    let written = write_until_held_back(&cluster).await;
    cluster.network.isolate(2);
    for number in 1..=20 {
        assert_eq!(cluster.nodes[0].add(1, 1).await, written + number);
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commit_index_waits_for_another_append() {
    let cluster = cluster(Duration::from_millis(1)).await;
    cluster.nodes[0].add(1, 1).await;
    cluster.compare().await;
    let began = Instant::now();
    cluster.nodes[0].add(1, 1).await;
    until("all apply", || cluster.nodes.iter().all(|node| sum(&node.engine, 1) == 2)).await;
    assert!(began.elapsed() >= Duration::from_millis(500), "the followers were told at once");
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_changes_are_observed_hears_of_commits() {
    let cluster = cluster(NEVER).await;
    write_until_held_back(&cluster).await;
    let follower = &cluster.nodes[1];
    follower.store.changes().switch(true);
    let written = cluster.nodes[0].add(1, 1).await;
    until("it applies", || sum(&follower.engine, 1) >= written - 1).await;
    cluster.close().await;
}

/// A store that takes messages and never answers.
struct Hanging;

impl Endpoint for Hanging {
    fn receive(&self, _: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        Box::pin(pending())
    }

    fn compare(&self, _: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        Box::pin(pending())
    }

    fn connected(&self, _: u64) -> Box<dyn std::any::Any + Send + Sync> {
        Box::new(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_hangs_costs_one_pause_and_not_one_for_each_write() {
    let cluster = cluster(Duration::from_secs(1)).await;
    cluster.nodes[0].add(1, 1).await;
    let hanging: Arc<dyn Endpoint> = Arc::new(Hanging);
    cluster.network.join(2, &hanging);
    let writes = async {
        for _ in 0..300 {
            cluster.nodes[0].add(1, 1).await;
        }
    };
    // No measure: it ends a test in which each write takes a second.
    tokio::time::timeout(Duration::from_secs(120), writes).await.unwrap();
    until("the follower hears of the last commit", || sum(&cluster.nodes[2].engine, 1) == 301)
        .await;
    cluster.close().await;
}
