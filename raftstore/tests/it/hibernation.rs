//! Idle Regions sleep, and wake for a write or when their leader is gone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_raftstore::Config;
use neokv_raftstore::monitor::Monitor;
use neokv_raftstore::transport::{Message, MessageKind, Transport, TransportError};

use crate::node::Node;
use crate::threads::{Cluster, steady, until};
use crate::toy::sum;

/// Longer than a follower that is awake takes to campaign.
const ELECTION: Duration = Duration::from_secs(4);

fn sleepy(config: &mut Config) {
    config.monitor = Some(Monitor::new(config.clock.clone(), Duration::ZERO));
    config.hibernate_after = Some(Duration::from_millis(500));
}

async fn asleep() -> Cluster {
    let cluster = Cluster::new(sleepy).await;
    cluster.leader(0).await.add(1, 7).await;
    all_sleep(&cluster).await;
    cluster
}

async fn all_sleep(cluster: &Cluster) {
    until("all sleep", || cluster.nodes.iter().all(|node| node.region().is_hibernating())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleeping_region_keeps_its_leader_answers_reads_and_wakes_for_a_write() {
    let cluster = asleep().await;
    let leader = cluster.leader(0).await;
    let term = leader.region().status().term;
    tokio::time::sleep(ELECTION).await;
    let status = leader.region().status();
    assert!(status.serving && status.term == term && status.pending.is_empty(), "{status:?}");
    for region in cluster.nodes.iter().map(Node::region) {
        let point = region.read_index_from_leader(region.descriptor().epoch).await.unwrap();
        assert_eq!(region.read_latest(&point, |rows, _| sum(rows, 1)).unwrap(), 7);
        assert!(region.is_in_contact());
    }
    assert_eq!(leader.add(1, 1).await, 8);
    assert!(!leader.region().is_hibernating());
    cluster.compare().await;
    all_sleep(&cluster).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sleeping_followers_replace_a_leader_whose_store_is_silent() {
    let cluster = asleep().await;
    let old = cluster.leader(0).await;
    cluster.network.isolate(old.store.id());
    assert_eq!(cluster.leader(old.store.id()).await.add(1, 1).await, 8);
    let region = old.region();
    assert!(region.read_index(region.descriptor().epoch).await.is_err(), "no stale read");
    // The others sleep without it, and it catches up when it is back.
    let new = cluster.leader(old.store.id()).await.region();
    until("the new leader sleeps", || new.is_hibernating()).await;
    cluster.network.heal_all();
    until("the old leader follows", || !region.is_serving()).await;
    cluster.compare().await;
    drop((region, new));
    cluster.close().await;
}

/// Delivers a pre-vote to one store first, whose replica wakes the others before they get it.
struct PreVoteFirstTo(u64, Arc<dyn Transport>);

impl Transport for PreVoteFirstTo {
    fn call(&self, to: u64, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let is_late = message.kind == MessageKind::PreVote && to != self.0;
        let call = self.1.call(to, message);
        Box::pin(async move {
            if is_late {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            call.await
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_restarts_deposes_no_sleeping_leader() {
    let mut cluster = asleep().await;
    let leader = cluster.leader(0).await.region();
    let term = leader.status().term;
    let at = cluster.nodes.iter().position(|node| !node.region().is_serving()).unwrap();
    let follower = cluster.nodes.remove(at);
    let id = follower.store.id();
    let tune = |config: &mut Config| {
        steady(config);
        sleepy(config);
    };
    let first = cluster.leader(0).await.store.id();
    let transport = Arc::new(PreVoteFirstTo(first, cluster.network.for_store(id)));
    let again = Node::open(follower.close().await, id, transport, tune).await;
    cluster.network.join(id, &again.store.endpoint());
    cluster.nodes.push(again);
    all_sleep(&cluster).await;
    assert!(leader.is_serving() && leader.status().term == term);
    drop(leader);
    cluster.close().await;
}
