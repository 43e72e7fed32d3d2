//! Writes do not wait for the answers to earlier ones.

use std::sync::Arc;
use std::time::Duration;

use neokv_raftstore::transport::Endpoint;
use neokv_raftstore::{Config, SplitPlan};
use tokio::task::JoinHandle;

use crate::gate::Gate;
use crate::node::{Node, write};
use crate::threads::{Cluster, until, wait_for};
use crate::toy::{Command, sum};

/// What waits for so long does not happen in a test.
const NEVER: Duration = Duration::from_secs(3600);

/// Store 1 leads, and the others are behind gates. No timeout hides a wait for their answers.
async fn cluster(tune: fn(&mut Config)) -> (Cluster, Vec<Arc<Gate>>) {
    let cluster = Cluster::new(|config| {
        (config.message_timeout, config.propose_timeout) = (NEVER, NEVER);
        (config.heartbeat, config.election_min) = (NEVER, NEVER * 3);
        config.election_max = NEVER * 4;
        tune(config);
    });
    let cluster = cluster.await;
    let gates = cluster.nodes[1..].iter().map(|node| {
        let gate = Gate::before(node.store.endpoint());
        cluster.network.join(node.store.id(), &(Arc::clone(&gate) as Arc<dyn Endpoint>));
        gate
    });
    let gates = gates.collect();
    cluster.nodes[0].region().campaign().await.unwrap();
    cluster.leader(0).await.add(1, 0).await;
    cluster.compare().await;
    (cluster, gates)
}

/// Submits a write to Region 1, and does not wait for it.
fn submit(cluster: &Cluster) -> JoinHandle<()> {
    let region = cluster.nodes[0].region();
    tokio::spawn(async move { drop(write(&region, &[Command::Add(1, 1)]).await.unwrap()) })
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_reaches_the_followers_while_the_earlier_ones_are_unanswered() {
    let (cluster, gates) = cluster(|_| {}).await;
    gates.iter().for_each(|gate| gate.close(1));
    let (first, mut writes) = (cluster.nodes[0].region().status().last_index.unwrap(), Vec::new());
    for number in 1..=40 {
        writes.push(submit(&cluster));
        let follower = cluster.nodes[1].region();
        until("it arrives", || follower.status().last_index == Some(first + number)).await;
    }
    assert!(!writes.iter().any(JoinHandle::is_finished));
    gates.iter().for_each(|gate| gate.open());
    futures_util::future::try_join_all(writes).await.unwrap();
    assert_eq!(cluster.nodes[0].add(1, 0).await, 40);
    cluster.compare().await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_without_a_quorum_is_bounded_and_does_not_stop_its_neighbour() {
    // Room for two entries.
    let (cluster, gates) = cluster(|config| (config.window, config.entry_bytes) = (1, 4096)).await;
    let (leader, stuck) = (&cluster.nodes[0], cluster.nodes[0].region());
    let plan = SplitPlan { slot: 16_000, child: 2, child_peers: vec![11, 12, 13] };
    stuck.split(stuck.descriptor().epoch, plan).await.unwrap();
    let child = wait_for("a child", || leader.store.region(2).filter(|it| it.is_serving())).await;
    gates.iter().for_each(|gate| gate.close(1));
    let mut writes = Vec::new();
    for _ in 0..20 {
        writes.push(submit(&cluster));
        write(&child, &[Command::Fail]).await.unwrap();
    }
    assert_eq!(stuck.status().in_flight, 2);
    gates.iter().for_each(|gate| gate.open());
    futures_util::future::try_join_all(writes).await.unwrap();
    assert_eq!(leader.add(1, 0).await, 20);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "the lock holds up the leader's apply thread")]
async fn a_confirmed_read_waits_until_its_index_is_applied() {
    // By a round of heartbeats, and by a message of its own.
    let by_heartbeats: fn(&mut Config) = |config| {
        config.read_timeout = NEVER;
        config.lease_reads = true;
    };
    for tune in [by_heartbeats, |config| config.read_timeout = NEVER] {
        let (cluster, _gates) = cluster(tune).await;
        let (leader, held) = (cluster.nodes[0].region(), cluster.nodes[0].toy.rows.lock().unwrap());
        let written = submit(&cluster);
        let is_shown = |node: &Node| sum(&node.engine, 1) == 1;
        until("a follower shows the write", || cluster.nodes[1..].iter().any(is_shown)).await;
        let mut read = Box::pin(leader.read_index(leader.descriptor().epoch));
        let early = tokio::time::timeout(Duration::from_millis(300), &mut read).await;
        drop(held);
        assert!(early.is_err(), "the read is let through before the write is applied");
        assert_eq!(leader.read_latest(&read.await.unwrap(), |rows, _| sum(rows, 1)), Ok(1));
        written.await.unwrap();
        cluster.close().await;
    }
}
