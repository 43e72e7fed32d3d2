//! What a new leader sends to its followers.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;

use super::*;
use crate::machine::Stamp;
use crate::operation::Dispatch;
use crate::transport::Transport;
use crate::transport::local::LocalTransport;

/// Bytes of an entry.
const ENTRY: usize = 100 << 10;

/// Its entries are large, and do nothing.
struct Padded;

impl StateMachine for Padded {
    type Command = ();
    type Reply = ();
    type Pending = ();

    fn weight(&self, (): &()) -> usize {
        ENTRY
    }

    fn alone(&self, (): &()) -> bool {
        true
    }

    fn encode(&self, _: Stamp, _: &[()]) -> Bytes {
        vec![0; ENTRY].into()
    }

    fn decode(&self, _: &Bytes) -> Result<Vec<()>, ApplyError> {
        Ok(vec![()])
    }

    fn apply(&self, _: &mut ApplyContext<'_>, _: &Bytes) -> Result<Vec<Outcome<()>>, ApplyError> {
        Ok(vec![Outcome::Reply(())])
    }

    fn ranges(&self, descriptor: &Descriptor) -> Vec<(Family, KeyRange)> {
        Nothing.ranges(descriptor)
    }
}

/// Counts the bytes that are sent to each store.
struct Counts(Arc<dyn Transport>, Arc<[AtomicUsize; 4]>);

impl Transport for Counts {
    fn call(&self, to: u64, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.1[usize::try_from(to).unwrap()].fetch_add(message.body.len(), Ordering::SeqCst);
        self.0.call(to, message)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_sends_only_to_the_follower_that_lacks_entries() {
    let (dir, network) = (tempfile::tempdir().unwrap(), LocalTransport::new());
    let mut descriptor = testing::descriptor(1, SlotRange::ALL);
    descriptor.peers.extend([2, 3].map(|id| Peer { id, store: id, role: PeerRole::Voter }));
    let mut stores = Vec::new();
    for id in 1..=3 {
        let (dir, sent) = (dir.path().join(id.to_string()), Arc::<[AtomicUsize; 4]>::default());
        let (engine, config) = (testing::engine(&dir), Config::new(id, dir.join("snapshots")));
        let transport = Arc::new(Counts(network.for_store(id), Arc::clone(&sent)));
        let inner = Inner::new(engine, Arc::new(Padded), config, transport, Dispatch::of);
        let store = Store(inner.unwrap());
        stores.push((store.endpoint(), store, sent));
    }
    for (endpoint, store, _) in &stores {
        store.bootstrap(descriptor.clone()).await.unwrap();
        network.join(store.id(), endpoint);
    }
    let [old, new] = [0, 1].map(|at| stores[at].1.region(1).unwrap());
    old.campaign().await.unwrap();
    old.wait_serving().await.unwrap();
    for number in 0..60 {
        if number == 50 {
            network.cut(1, 3);
        }
        old.propose(descriptor.epoch, vec![()]).await.unwrap();
    }
    old.transfer_leadership(2, "a test").await.unwrap();
    new.wait_serving().await.unwrap();
    while new.status().matched.values().any(|it| *it < new.status().last_index) {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let [level, behind] = [1, 3].map(|to| stores[1].2[to].load(Ordering::SeqCst));
    assert!(level < ENTRY && behind >= 10 * ENTRY, "{level} and {behind}");
    for (_, store, _) in stores {
        store.shutdown().await;
    }
}
