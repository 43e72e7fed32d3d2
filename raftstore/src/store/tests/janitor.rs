//! What is done once a second: memory given back, logs purged.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::slot::SlotRange;
use neokv_engine::Durability;
use tokio::sync::Semaphore;

use super::unwatched;
use crate::base::error::StoreError;
use crate::config::Config;
use crate::operation::Dispatch;
use crate::region::Region;
use crate::region::compact::DirtyRows;
use crate::state::records;
use crate::store::{Inner, Store, janitor};
use crate::testing::{self, Nothing};
use crate::transport::local::LocalTransport;
use crate::transport::{Message, MessageKind, Transport, TransportError};

/// Writes one entry and waits until it is applied.
async fn write(region: &Region<Nothing>) {
    let before = region.status().last_index;
    // The machine does not say what becomes of the command, so the outcome is unknown.
    region.propose(region.descriptor().epoch, vec![()]).await.unwrap_err();
    while region.status().last_index == before || region.proposer.in_flight() > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_region_needed_for_its_writes_is_given_back_when_it_is_idle() {
    let dir = tempfile::tempdir().unwrap();
    let store = unwatched(dir.path(), |_| {}, Dispatch::of).await;
    let (busy, idle) = (store.region(1).unwrap(), store.region(2).unwrap());
    write(&busy).await;
    write(&idle).await;
    store.0.look_after(DirtyRows::Drain);
    write(&busy).await;
    store.0.look_after(DirtyRows::Drain);
    assert_eq!(idle.proposer.capacity(), (0, 0));
    assert_ne!(busy.proposer.capacity(), (0, 0));
    store.shutdown().await;
}

#[tokio::test]
async fn a_purge_that_does_not_end_holds_up_neither_the_janitor_nor_other_regions() {
    let dir = tempfile::tempdir().unwrap();
    // Everything that is applied is more than may stay.
    let store = unwatched(dir.path(), |config| config.log_bytes = 0, Dispatch::of).await;
    let (stuck, other) = (store.region(1).unwrap(), store.region(2).unwrap());
    write(&stuck).await;
    let (release, released) = mpsc::channel::<()>();
    let block = move |_: &_| {
        let _ = tokio::task::block_in_place(|| released.recv());
    };
    stuck.group().unwrap().external_request(block).await.unwrap();
    for _ in 0..2 {
        write(&other).await;
        store.0.look_after(DirtyRows::Drain);
        let last = other.status().last_index;
        let purged = other.group().unwrap().wait(None);
        let purged = purged.metrics(|now| now.purged.map(|id| id.index) == last, "purge");
        purged.await.unwrap();
    }
    // That of the first look goes on: a second one is not begun.
    let second = stuck.compact_log(0, 0).now_or_never();
    assert!(matches!(second, Some(Ok(false))), "{second:?}");
    release.send(()).unwrap();
    store.shutdown().await;
}

#[tokio::test]
async fn a_purge_of_a_group_that_does_not_answer_ends_with_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let store = unwatched(dir.path(), |_| {}, Dispatch::of).await;
    let stuck = store.region(1).unwrap();
    let (release, released) = mpsc::channel::<()>();
    let block = move |_: &_| {
        let _ = tokio::task::block_in_place(|| released.recv());
    };
    stuck.group().unwrap().external_request(block).await.unwrap();
    // Time passes as soon as nothing is left to do but wait.
    tokio::time::pause();
    let purge = tokio::time::timeout(Duration::from_secs(3600), stuck.compact_log(0, 0));
    let error = purge.await.expect("it ends").unwrap_err();
    tokio::time::resume();
    assert!(matches!(&error, StoreError::Group { region: 1, .. }), "{error}");
    assert!(error.to_string().contains("timed out after"), "{error}");
    release.send(()).unwrap();
    // The next one is not held up by it.
    assert!(stuck.compact_log(0, 0).await.unwrap());
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_purge_the_memtable_of_the_logs_is_flushed() {
    let dir = tempfile::tempdir().unwrap();
    let store = unwatched(dir.path(), |config| config.log_bytes = 0, Dispatch::of).await;
    let engine = store.0.engine.clone();
    let held = || engine.family_stats(Family::RaftLog).memtable_bytes;
    // What other logs had in it.
    let full = u64::try_from(engine.options().memtable_bytes.min(64 << 20) / 3).unwrap();
    for index in (0..).take_while(|_| held() < full) {
        let mut batch = engine.log_batch();
        batch.put(Family::RaftLog, key::raft_log(9, index), vec![7; 64 << 10]);
        engine.write_log(batch, Durability::Buffered).unwrap();
    }
    write(&store.region(1).unwrap()).await;
    store.0.look_after(DirtyRows::Drain);
    while held() >= full {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_that_leaves_dirty_rows_keeps_their_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = unwatched(dir.path(), |_| {}, Dispatch::of).await;
    let (engine, region) = (store.0.engine.clone(), store.region(1).unwrap());
    write(&region).await;
    engine.drain().unwrap();
    assert!(region.compact_log_up_to(u64::MAX, 0, 0, DirtyRows::Leave).await.unwrap());
    write(&region).await;
    region.compact_log_up_to(u64::MAX, 0, 0, DirtyRows::Leave).await.unwrap();
    let stored = records::applied_behind(&engine, 1).unwrap().unwrap().log_id.unwrap();
    assert!(region.log.ends().0.unwrap().index <= stored.index);
    store.shutdown().await;
}

#[tokio::test]
async fn a_write_back_is_followed_by_a_purge_without_waiting_for_a_round() {
    let dir = tempfile::tempdir().unwrap();
    let store = unwatched(dir.path(), |config| config.log_bytes = 0, Dispatch::of).await;
    let (engine, region) = (store.0.engine.clone(), store.region(1).unwrap());
    write(&region).await;
    // This task never sleeps, so the clock stands still and no round comes.
    tokio::time::pause();
    tokio::spawn(janitor::run(Arc::downgrade(&store.0)));
    tokio::task::yield_now().await;
    let (last, began) = (region.status().last_index, std::time::Instant::now());
    // Enough for a write-back.
    let mut batch = engine.batch();
    batch.put(Family::Metadata, b"large", vec![7; engine.options().dirty_bytes]);
    engine.write_behind(vec![batch]).unwrap();
    while region.log.ends().0.map(|id| id.index) != last {
        assert!(began.elapsed() < Duration::from_secs(120), "no purge");
        tokio::task::yield_now().await;
    }
    tokio::time::resume();
    store.shutdown().await;
}

/// Stores 1 and 2 with a voter each of Region 1, led by the first.
async fn pair(dir: &std::path::Path, network: &LocalTransport) -> [Store<Nothing>; 2] {
    let mut descriptor = testing::descriptor(1, SlotRange::ALL);
    descriptor.peers.push(Peer { id: 2, store: 2, role: PeerRole::Voter });
    let open = async |id: u64| {
        let dir = dir.join(id.to_string());
        let config = Config::new(id, dir.join("snapshots"));
        let (engine, machine) = (testing::engine(&dir), Arc::new(Nothing));
        let transport = network.for_store(id);
        let store = Store(Inner::new(engine, machine, config, transport, Dispatch::of).unwrap());
        store.bootstrap(descriptor.clone()).await.unwrap();
        store
    };
    [open(1).await, open(2).await]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_knows_up_to_where_its_live_followers_hold_the_log() {
    let (dir, network) = (tempfile::tempdir().unwrap(), LocalTransport::new());
    let [one, two] = pair(dir.path(), &network).await;
    let ends = [one.endpoint(), two.endpoint()];
    network.join(1, &ends[0]);
    network.join(2, &ends[1]);
    let (leader, follower) = (one.region(1).unwrap(), two.region(1).unwrap());
    leader.campaign().await.unwrap();
    leader.wait_serving().await.unwrap();
    write(&leader).await;
    let last = leader.status().last_index;
    while leader.followers().hold != last {
        tokio::task::yield_now().await;
    }
    assert_eq!(follower.followers().hold, None, "it does not lead");
    // What does not reach the follower is not held by it.
    network.cut(1, 2);
    let epoch = leader.descriptor().epoch;
    let waits = leader.propose_some(epoch, vec![()]);
    while leader.status().last_index == last {
        tokio::task::yield_now().await;
    }
    assert!(waits.now_or_never().is_none());
    // After an election timeout of silence it no longer counts as live.
    while let Some(held) = leader.followers().hold {
        assert_eq!(Some(held), last);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    one.shutdown().await;
    two.shutdown().await;
}

/// Joins stores, loses heartbeats, and holds the end of every snapshot until it has a permit.
struct HoldsSnapshots {
    network: Arc<dyn Transport>,
    offers: Arc<AtomicUsize>,
    ends: Arc<Semaphore>,
    /// Told when an end comes.
    held: mpsc::Sender<()>,
}

impl Transport for HoldsSnapshots {
    fn call(
        &self,
        store: u64,
        message: Message,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let kind = message.kind;
        if kind == MessageKind::Heartbeat {
            return Box::pin(std::future::pending());
        }
        let passed = self.network.call(store, message);
        if kind == MessageKind::SnapshotOffer {
            self.offers.fetch_add(1, Ordering::SeqCst);
        }
        // The answers to commit notices would show that the follower is alive.
        if kind == MessageKind::Append && self.offers.load(Ordering::SeqCst) > 0 {
            let ends = Arc::clone(&self.ends);
            return Box::pin(async move {
                drop(ends.acquire().await);
                passed.await
            });
        }
        if kind != MessageKind::SnapshotEnd {
            return passed;
        }
        let ends = Arc::clone(&self.ends);
        // Nobody waits for a second one.
        let _ = self.held.send(());
        Box::pin(async move {
            ends.acquire().await.unwrap().forget();
            passed.await
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_follower_gets_a_snapshot_the_log_behind_it_stays() {
    let (dir, network) = (tempfile::tempdir().unwrap(), LocalTransport::new());
    let (offers, ends) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    let (held, is_held) = mpsc::channel();
    let open = |id: u64, transport: Arc<dyn Transport>| {
        let dir = dir.path().join(id.to_string());
        let config = Config { log_entries: 10, ..Config::new(id, dir.join("snapshots")) };
        let (engine, machine) = (testing::engine(&dir), Arc::new(Nothing));
        Store(Inner::new(engine, machine, config, transport, Dispatch::of).unwrap())
    };
    let (offers_seen, ends_passed) = (Arc::clone(&offers), Arc::clone(&ends));
    let holds = HoldsSnapshots { network: network.for_store(1), offers, ends, held };
    let (one, two) = (open(1, Arc::new(holds)), open(2, network.for_store(2)));
    let endpoints = [one.endpoint(), two.endpoint()];
    network.join(1, &endpoints[0]);
    network.join(2, &endpoints[1]);
    let leader = one.bootstrap(testing::descriptor(1, SlotRange::ALL)).await.unwrap();
    leader.wait_serving().await.unwrap();
    two.create_empty(1, 2).await.unwrap();
    let adding = tokio::spawn({
        let leader = Arc::clone(&leader);
        let learner = Peer { id: 2, store: 2, role: PeerRole::Learner };
        async move { leader.add_learner(leader.descriptor().epoch, learner).await }
    });
    tokio::task::spawn_blocking(move || (is_held.recv().unwrap(), is_held)).await.unwrap();
    // Nothing but the snapshot shows that the follower is alive.
    tokio::time::sleep(one.0.config.election_max).await;
    // Four times what may stay.
    for _ in 0..40 {
        write(&leader).await;
    }
    for _ in 0..50 {
        one.0.look_after(DirtyRows::Drain);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    ends_passed.add_permits(10);
    adding.await.unwrap().unwrap();
    let last = leader.status().last_index;
    while leader.status().matched[&2] < last {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(offers_seen.load(Ordering::SeqCst), 1, "it went on with the log");
    one.shutdown().await;
    two.shutdown().await;
}
