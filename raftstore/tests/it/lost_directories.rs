//! With the default settings, a store that has lost or rolled back its directory never votes.

use std::any::Any;
use std::collections::BTreeSet;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::lineage;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_engine::Engine;
use neokv_raftstore::fence::Fence;
use neokv_raftstore::transport::local::LocalTransport;
use neokv_raftstore::transport::{Endpoint, Message, TransportError};
use neokv_raftstore::{Config, Consistency, Store, StoreError, Trouble};
use tempfile::{TempDir, tempdir};

use crate::node::{Node, engine_options, region_on};
use crate::threads::{assert_same, until, wait_for};
use crate::toy::{Toy, sum};

async fn start(network: &LocalTransport, id: u64, dir: TempDir) -> Node {
    let node = Node::open(dir, id, network.for_store(id), |_| {}).await;
    network.join(id, &node.store.endpoint());
    node
}

/// What the README does at every start.
async fn bootstrap(node: &Node) -> Result<(), StoreError> {
    node.store.bootstrap(region_on(&[1, 2, 3])).await.map(drop)
}

async fn leader<'n>(nodes: &[&'n Node]) -> &'n Node {
    wait_for("a leader", || nodes.iter().copied().find(|it| it.region().is_serving())).await
}

/// Three stores whose counter 0 is 1, the leader first.
async fn three(network: &LocalTransport) -> [Node; 3] {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let node = start(network, id, tempdir().unwrap()).await;
        bootstrap(&node).await.unwrap();
        nodes.push(node);
    }
    let first = leader(&Vec::from_iter(&nodes)).await;
    assert_eq!(first.add(0, 1).await, 1);
    for node in &nodes {
        assert_same(first, node).await;
    }
    let first = first.store.id();
    nodes.sort_by_key(|node| node.store.id() != first);
    nodes.try_into().ok().unwrap()
}

async fn until_stale(node: &Node) {
    let why = wait_for("the Region stops", || node.region().stopped()).await;
    assert!(why.contains("is stale"), "{why}");
    assert_eq!(node.region().trouble(), Some(Trouble::Stopped));
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Stops a store, and returns its directory and a copy of it.
async fn close_and_copy(node: Node) -> (TempDir, TempDir) {
    let dir = node.close().await;
    let is_closed = || Engine::open(&dir.path().join("db"), &engine_options()).is_ok();
    until("the directory is free", is_closed).await;
    let copy = tempdir().unwrap();
    copy_files(&dir.path().join("db"), &copy.path().join("db"));
    (dir, copy)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_and_a_lagging_one_elect_nobody() {
    let network = LocalTransport::new();
    let [first, lagging, emptied] = three(&network).await;
    let [first_id, lagging_id, emptied_id] = [&first, &lagging, &emptied].map(|it| it.store.id());
    let lagging = lagging.close().await;
    assert_eq!(first.add(0, 1).await, 2);
    let first = first.close().await;
    emptied.close().await;

    // Alone, it cannot tell this from a first start, and a restart does not end its wait.
    let emptied = start(&network, emptied_id, tempdir().unwrap()).await;
    bootstrap(&emptied).await.unwrap();
    let emptied = start(&network, emptied_id, emptied.close().await).await;
    assert_eq!(emptied.region().trouble(), Some(Trouble::Fenced));
    let lagging = start(&network, lagging_id, lagging).await;
    until_stale(&emptied).await;
    assert_eq!(emptied.region().status().term, 0, "it has not voted");

    let first = start(&network, first_id, first).await;
    assert_eq!(leader(&[&first, &lagging]).await.add(0, 1).await, 3);
    for node in [first, lagging, emptied] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_follower_is_refused_and_a_new_store_replaces_it() {
    let network = LocalTransport::new();
    let [first, second, emptied] = three(&network).await;
    let id = emptied.store.id();
    emptied.close().await;
    let emptied = start(&network, id, tempdir().unwrap()).await;
    assert!(matches!(bootstrap(&emptied).await, Err(StoreError::Stale { .. })));
    let dir = emptied.close().await;
    let open = || Engine::open(&dir.path().join("db"), &engine_options()).ok();
    let engine = wait_for("the directory is free", open).await;
    let config = Config::new(id, dir.path().join("snapshots"));
    let again = Store::open(engine, Arc::new(Toy::default()), config, network.for_store(id));
    assert!(matches!(again.await, Err(StoreError::Stale { .. })));

    let new = start(&network, 4, tempdir().unwrap()).await;
    new.store.create_empty(1, 4).await.unwrap();
    let region = first.region();
    let learner = Peer { id: 4, store: 4, role: PeerRole::Learner };
    region.add_learner(region.descriptor().epoch, learner).await.unwrap();
    let voters = BTreeSet::from([first.store.id(), second.store.id(), 4]);
    region.change_voters(region.descriptor().epoch, voters).await.unwrap();
    second.close().await;
    assert_eq!(first.add(0, 1).await, 2);
    first.close().await;
    new.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_cannot_rejoin_as_its_old_peer() {
    let network = LocalTransport::new();
    let [first, second, emptied] = three(&network).await;
    let id = emptied.store.id();
    emptied.close().await;
    network.isolate(id);
    let emptied = start(&network, id, tempdir().unwrap()).await;
    emptied.store.create_empty(1, id).await.unwrap();
    network.heal_all();
    until_stale(&emptied).await;
    for node in [first, second, emptied] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_directory_serves_and_the_one_that_it_has_left_behind_is_stale() {
    let network = LocalTransport::new();
    let [first, second, third] = three(&network).await;
    let id = third.store.id();
    let (left_behind, moved) = close_and_copy(third).await;
    let third = start(&network, id, moved).await;
    assert_eq!(first.add(0, 1).await, 2);
    assert_same(&first, &third).await;
    third.close().await;

    let third = start(&network, id, left_behind).await;
    until_stale(&third).await;
    for node in [first, second, third] {
        node.close().await;
    }
}

/// Stops a store, and gives its directory the rows of a copy. Its lineage file stays, so that it
/// does not look like a copy.
async fn close_and_roll_back(node: Node, to: &Path) -> TempDir {
    let (dir, _) = close_and_copy(node).await;
    let is_lineage = |path: &Path| path.to_string_lossy().contains(lineage::FILE_NAME);
    for folder in [&dir.path().join("db"), to] {
        for file in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if file.is_file() && is_lineage(&file) == (folder == to) {
                std::fs::remove_file(file).unwrap();
            }
        }
    }
    copy_files(to, &dir.path().join("db"));
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_rolled_back_by_one_write_is_stale() {
    let network = LocalTransport::new();
    let [first, lagging, third] = three(&network).await;
    let id = third.store.id();
    lagging.close().await;
    let before = tempdir().unwrap();
    copy_files(third.engine.dir(), before.path());
    assert_eq!(first.add(0, 1).await, 2);
    network.isolate(id);

    let third = start(&network, id, close_and_roll_back(third, before.path()).await).await;
    assert_ne!(third.region().trouble(), Some(Trouble::Fenced), "it looks like a restart");
    network.heal_all();
    until_stale(&third).await;
    first.close().await;
    third.close().await;
}

/// A store of release 0.1.7: it greets nobody, and decodes only plain bodies.
struct WithoutMarks(Arc<dyn Endpoint>);

impl Endpoint for WithoutMarks {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        match message.body.first() {
            Some(1) => self.0.receive(message),
            other => Box::pin(ready(Err(TransportError::Garbled(format!("version {other:?}"))))),
        }
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.0.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.0.connected(from)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_cannot_decode_marks_is_sent_none() {
    let network = LocalTransport::new();
    let [first, second, third] = three(&network).await;
    let id = third.store.id();
    let dir = third.close().await;
    let open = || Engine::open(&dir.path().join("db"), &engine_options()).ok();
    let fence = Fence::open(&wait_for("the directory is free", open).await, false).unwrap();
    fence.trust();
    let given = |config: &mut Config| config.fence = Some(Arc::clone(&fence));
    let third = Node::open(dir, id, network.for_store(id), given).await;
    let endpoint: Arc<dyn Endpoint> = Arc::new(WithoutMarks(third.store.endpoint()));
    network.join(id, &endpoint);
    assert_eq!(first.add(0, 1).await, 2);
    assert_same(&first, &third).await;
    for node in [first, second, third] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_waits_for_the_store_that_has_the_writes() {
    let network = LocalTransport::new();
    let [first, lagging, third] = three(&network).await;
    let [first_id, lagging_id, id] = [&first, &lagging, &third].map(|it| it.store.id());
    let lagging = lagging.close().await;
    let (original, copy) = close_and_copy(third).await;
    let third = start(&network, id, original).await;
    assert_eq!(leader(&[&first, &third]).await.add(0, 1).await, 2);
    let first = first.close().await;
    third.close().await;

    let lagging = start(&network, lagging_id, lagging).await;
    let third = start(&network, id, copy).await;
    let fence = third.store.config().fence.clone().unwrap();
    until("the lagging store has answered", || fence.awaited().len() == 1).await;
    assert_eq!(third.region().trouble(), Some(Trouble::Fenced));
    let first = start(&network, first_id, first).await;
    until_stale(&third).await;
    assert_eq!(leader(&[&first, &lagging]).await.add(0, 1).await, 3);
    for node in [first, lagging, third] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_restarts_without_the_third_store() {
    let network = LocalTransport::new();
    let [first, second, third] = three(&network).await;
    let [second_id, third_id] = [&second, &third].map(|it| it.store.id());
    first.close().await;
    let second = start(&network, second_id, second.close().await).await;
    let third = start(&network, third_id, third.close().await).await;
    assert_eq!(leader(&[&second, &third]).await.add(0, 1).await, 2);
    second.close().await;
    third.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_that_is_trusted_catches_up() {
    let network = LocalTransport::new();
    let [first, second, emptied] = three(&network).await;
    let id = emptied.store.id();
    emptied.close().await;
    let trust = |config: &mut Config| config.trust_directory = true;
    let emptied = Node::open(tempdir().unwrap(), id, network.for_store(id), trust).await;
    network.join(id, &emptied.store.endpoint());
    bootstrap(&emptied).await.unwrap();
    assert_eq!(first.add(0, 1).await, 2);
    until("it has caught up", || sum(&emptied.engine, 0) == 2).await;
    for node in [first, second, emptied] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_has_grown_from_one_voter_is_not_bootstrapped_again() {
    let network = LocalTransport::new();
    let first = start(&network, 1, tempdir().unwrap()).await;
    let region = first.store.bootstrap(region_on(&[1])).await.unwrap();
    region.wait_serving().await.unwrap();
    let mut nodes = Vec::new();
    for id in [2, 3] {
        let node = start(&network, id, tempdir().unwrap()).await;
        node.store.create_empty(1, id).await.unwrap();
        let learner = Peer { id, store: id, role: PeerRole::Learner };
        region.add_learner(region.descriptor().epoch, learner).await.unwrap();
        nodes.push(node);
    }
    region.change_voters(region.descriptor().epoch, BTreeSet::from([1, 2, 3])).await.unwrap();
    drop(region);
    first.close().await;

    let emptied = start(&network, 1, tempdir().unwrap()).await;
    network.isolate(1);
    let refused = emptied.store.bootstrap(region_on(&[1])).await;
    assert!(matches!(&refused, Err(StoreError::Unchecked { stores }) if *stores == [2, 3]));
    network.heal_all();
    let refused = emptied.store.bootstrap(region_on(&[1])).await;
    assert!(matches!(refused, Err(StoreError::Stale { .. })), "{refused:?}");
    assert!(emptied.store.regions().is_empty());
    nodes.push(emptied);
    for node in nodes {
        node.close().await;
    }
}
