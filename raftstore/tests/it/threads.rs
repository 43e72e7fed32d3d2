//! Three stores on their own threads and timers: what the stepped cluster leaves to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_raftstore::transport::local::LocalTransport;
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};
use neokv_raftstore::{Action, Config, Consistency, ProposeError, ReadError};

use crate::node::{Node, region_on};
use crate::toy::Command;

/// Stores 1 to 3 of Region 1, joined.
pub struct Cluster {
    pub network: LocalTransport,
    pub nodes: Vec<Node>,
}

/// Elections that a machine under load does not begin by itself.
pub fn steady(config: &mut Config) {
    config.heartbeat = Duration::from_millis(100);
    config.election_min = Duration::from_millis(1000);
    config.election_max = Duration::from_millis(1500);
    config.quiet_period = Some(Duration::ZERO);
}

/// Looks until it finds something. The limit is no measure, it only ends a test that hangs.
pub async fn wait_for<T>(what: &str, look: impl Fn() -> Option<T>) -> T {
    let wait = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
    waited.unwrap_or_else(|_| panic!("never: {what}"))
}

/// Waits until a condition holds.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    wait_for(what, || condition().then_some(())).await;
}

/// Waits until a replica of Region 1 has applied what `leader` has, and compares them byte by byte.
pub async fn assert_same(leader: &Node, other: &Node) {
    let applied = leader.region().status().applied;
    until("all applied", || other.region().status().applied >= applied).await;
    // Elections and comparisons add entries while no client writes. Replicas are equal only at the
    // same entry, so that is waited for. A difference in the other rows fails at once.
    let at_one_entry = || {
        let (expected, found) = (leader.contents(1), other.contents(1));
        (expected.last() == found.last()).then_some((expected, found))
    };
    let (expected, found) = wait_for("equal applied records", at_one_entry).await;
    assert!(
        expected == found,
        "store {} lacks {:?} and has {:?}",
        other.store.id(),
        Vec::from_iter(expected.iter().filter(|row| !found.contains(row)).take(8)),
        Vec::from_iter(found.iter().filter(|row| !expected.contains(row)).take(8)),
    );
    other.check_memory();
}

impl Cluster {
    pub async fn new(tune: impl Fn(&mut Config)) -> Cluster {
        let network = LocalTransport::new();
        let mut nodes = Vec::new();
        for id in 1..=3 {
            let dir = tempfile::tempdir().unwrap();
            let tune = |config: &mut Config| {
                steady(config);
                tune(config);
            };
            let node = Node::open(dir, id, network.for_store(id), tune).await;
            network.join(id, &node.store.endpoint());
            nodes.push(node);
        }
        for node in &nodes {
            node.store.bootstrap(region_on(&[1, 2, 3])).await.unwrap();
        }
        Cluster { network, nodes }
    }

    /// The store that serves, not counting one.
    pub async fn leader(&self, but: u64) -> &Node {
        let serving = || {
            let mut nodes = self.nodes.iter().filter(|node| node.store.id() != but);
            nodes.find(|node| node.region().is_serving())
        };
        wait_for("a leader", serving).await
    }

    /// Waits until all have applied what the leader has, byte by byte.
    pub async fn compare(&self) {
        let leader = self.leader(0).await;
        for node in &self.nodes {
            assert_same(leader, node).await;
        }
    }

    pub async fn close(self) {
        for node in self.nodes {
            node.close().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_elects_replicates_and_survives_the_loss_of_its_leader() {
    let cluster = Cluster::new(|_| {}).await;
    let old = cluster.leader(0).await;
    for number in 1..=20 {
        // What stands behind Much is left out of the entry, and comes again in another.
        let commands = [Command::Add(1, 1), Command::Much, Command::Fill(2, number), Command::Fail];
        assert_eq!(old.write(&commands).await.unwrap().len(), 4);
    }
    cluster.compare().await;

    let id = old.store.id();
    cluster.network.isolate(id);
    let new = cluster.leader(id).await;
    assert_eq!(new.add(1, 10).await, 30, "the new leader has what the old one acknowledged");
    let region = old.region();
    let epoch = region.descriptor().epoch;
    assert!(region.read_index(epoch).await.is_err(), "its majority does not answer");

    cluster.network.heal_all();
    let leader = Some(new.store.id());
    until("the old leader follows", || region.status().leader_store == leader).await;
    let error = old.write(&[Command::Add(1, 1)]).await.unwrap_err();
    assert_eq!(error, ProposeError::NotLeader { region: 1, leader });
    assert_eq!(error.action(), Action::Elsewhere);
    let error = region.read_index(epoch).await.unwrap_err();
    assert_eq!(error, ReadError::NotLeader { region: 1, leader });
    cluster.compare().await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_only_sends_is_replaced() {
    let cluster = Cluster::new(|_| {}).await;
    let deaf = cluster.leader(0).await;
    deaf.add(1, 1).await;
    let id = deaf.store.id();
    (1..=3).for_each(|other| cluster.network.cut_one_way(other, id));
    assert_eq!(cluster.leader(id).await.add(1, 1).await, 2);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_needs_a_snapshot_is_pending() {
    // Nobody counts as silent in this test.
    let hour = Duration::from_secs(3600);
    let cluster = Cluster::new(|it| (it.election_min, it.election_max) = (hour, hour * 2)).await;
    let (leader, region) = (&cluster.nodes[0], cluster.nodes[0].region());
    region.campaign().await.unwrap();
    cluster.leader(0).await.add(1, 1).await;
    until("all have caught up", || region.status().pending.is_empty()).await;
    cluster.network.isolate(3);
    for _ in 0..10 {
        leader.add(1, 1).await;
    }
    assert!(region.status().pending.is_empty(), "ten entries are no lag");
    assert!(region.compact_log(0, 0).await.unwrap());
    assert_eq!(Vec::from_iter(region.status().pending), [3]);
    cluster.close().await;
}

/// Counts the heartbeats that a store gets.
struct Heartbeats(AtomicU64, Arc<dyn Endpoint>);

impl Endpoint for Heartbeats {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.0.fetch_add(u64::from(message.kind == MessageKind::Heartbeat), Ordering::SeqCst);
        self.1.receive(message)
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.1.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn std::any::Any + Send + Sync> {
        self.1.connected(from)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_replace_heartbeats_while_a_region_is_busy() {
    let hour = Duration::from_secs(3600);
    let cluster = Cluster::new(|config| {
        (config.election_min, config.election_max) = (hour, hour * 2);
    });
    let cluster = cluster.await;
    let counter = Arc::new(Heartbeats(AtomicU64::new(0), cluster.nodes[1].store.endpoint()));
    cluster.network.join(2, &(Arc::clone(&counter) as Arc<dyn Endpoint>));
    cluster.nodes[0].region().campaign().await.unwrap();
    let leader = cluster.leader(0).await;
    let count = || counter.0.load(Ordering::SeqCst);
    let (began, mut last) = (Instant::now(), (count(), Instant::now()));
    // Until five heartbeats in a row were left out.
    while last.1.elapsed() < Duration::from_millis(600) {
        assert!(began.elapsed() < Duration::from_secs(60), "the heartbeats go on");
        leader.add(1, 1).await;
        if count() != last.0 {
            last = (count(), Instant::now());
        }
    }
    until("the heartbeats resume", || count() > last.0 + 2).await;
    drop(counter);
    cluster.close().await;
}
