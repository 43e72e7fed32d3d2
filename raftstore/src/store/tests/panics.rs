//! Panics in the work of Regions: noticed, counted, and told to those who wait.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RaftStateKind};
use neokv_encoding::region::{Descriptor, ReplicaState};
use neokv_engine::Durability;

use super::unwatched;
use crate::apply::{AdminOutcome, Change, OperationContext, Operations};
use crate::base::error::{Action, ProposeError, ReadError};
use crate::base::metrics;
use crate::machine::ApplyError;
use crate::operation::Dispatch;
use crate::region::compact::DirtyRows;
use crate::store::{SHUT_DOWN, Store};
use crate::testing::Nothing;

/// The operations, but the removal of Region 1 panics.
struct Faulty(Arc<dyn Operations>);

impl Operations for Faulty {
    fn apply(
        &self,
        cx: &mut OperationContext<'_, '_>,
        change: &Change,
    ) -> Result<AdminOutcome, ApplyError> {
        self.0.apply(cx, change)
    }

    fn applied(&self, new: &Arc<Descriptor>, change: &Change) {
        self.0.applied(new, change);
    }

    fn removed(&self, region: u64) {
        assert_ne!(region, 1, "told to");
    }

    fn panicked(&self, region: u64) {
        self.0.panicked(region);
    }

    fn half_changed(&self, region: u64) {
        self.0.half_changed(region);
    }

    fn unlisted(&self, region: u64, peer: u64, conf_ver: u64) {
        self.0.unlisted(region, peer, conf_ver);
    }
}

async fn store(dir: &std::path::Path) -> Store<Nothing> {
    unwatched(dir, |_| {}, |weak| Arc::new(Faulty(Dispatch::of(weak)))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_a_group_stops_its_region_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (one, other) = (store.region(1).unwrap(), store.region(2).unwrap());
    let epoch = one.descriptor().epoch;
    one.group().unwrap().external_request(|_| panic!("told to")).await.unwrap();
    let cause = one.wait_stopped().await;
    assert!(cause.contains("the Raft group panicked"), "{cause}");
    let error = one.propose(epoch, vec![()]).await.unwrap_err();
    assert!(matches!(error, ProposeError::Stopped { .. }), "{error}");
    assert_eq!(error.action(), Action::Stop);
    assert!(matches!(one.read_now(epoch), Err(ReadError::Stopped { .. })));
    assert!(other.is_serving() && other.stopped().is_none());
    other.campaign().await.expect("its group goes on");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_ends_in_order_has_not_panicked() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let region = store.region(2).unwrap();
    store.destroy(2).await.unwrap();
    assert_eq!(&*region.stopped().unwrap(), "the replica was removed from this store");
    let region = store.region(1).unwrap();
    store.shutdown().await;
    assert_eq!(&*region.stopped().unwrap(), SHUT_DOWN);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_the_janitor_stops_the_region_it_is_about_and_no_look_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (one, other) = (store.region(1).unwrap(), store.region(2).unwrap());
    let counts_a_panic = || {
        let before = metrics::PANICS.read();
        store.0.look_after(DirtyRows::Drain);
        metrics::PANICS.read() > before
    };
    // One that belongs to no Region.
    metrics::ARE_GAUGES_BROKEN.set(true);
    assert!(counts_a_panic());
    metrics::ARE_GAUGES_BROKEN.set(false);
    assert!(one.stopped().is_none() && other.stopped().is_none());
    // One in the work for a Region: its removal was applied.
    let unlisted = Descriptor { peers: Vec::new(), ..(*one.descriptor()).clone() };
    let reshaped = one.shape.change(&mut store.engine().log_batch(), Arc::new(unlisted));
    assert_eq!(reshaped.publish(&one.shape), ReplicaState::Tombstone);
    assert!(counts_a_panic());
    let cause = one.stopped().unwrap();
    assert!(
        cause.contains("the maintenance task panicked") && cause.contains("told to"),
        "{cause}"
    );
    assert!(other.is_serving(), "the look went on");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_panicked_starts_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let old = store.region(1).unwrap();
    old.group().unwrap().external_request(|_| panic!("told to")).await.unwrap();
    old.wait_stopped().await;
    assert!(Arc::ptr_eq(&old, &store.region(1).unwrap()), "nobody has looked");
    store.0.look_after(DirtyRows::Drain);
    let new = loop {
        let found = store.region(1).unwrap();
        if !Arc::ptr_eq(&old, &found) {
            break found;
        }
        tokio::task::yield_now().await;
    };
    new.wait_serving().await.unwrap();
    assert!(old.stopped().is_some() && Arc::ptr_eq(&new, &store.region_of_slot(7).unwrap()));
    // One that was removed, or ended with its store, does not.
    store.destroy(1).await.unwrap();
    store.0.look_after(DirtyRows::Drain);
    store.shutdown().await;
    assert!(store.region(1).is_none() && new.stopped().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_fails_after_a_panic_is_tried_again() {
    let dir = tempfile::tempdir().unwrap();
    let store =
        unwatched(dir.path(), |config| config.restart_pause = Duration::ZERO, Dispatch::of).await;
    let (engine, key) = (store.engine(), key::raft_state(1, RaftStateKind::Vote));
    let write_vote = |bytes: &[u8]| {
        let mut batch = engine.log_batch();
        batch.put(Family::RaftState, key, bytes);
        engine.write_log(batch, Durability::Buffered).unwrap();
    };
    let look_until = async |is_so: &dyn Fn() -> bool| {
        for _ in 0..6000 {
            if is_so() {
                return;
            }
            store.0.look_after(DirtyRows::Drain);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{:?}", store.region(1).unwrap().stopped());
    };
    let vote = engine.get(Family::RaftState, &key).unwrap().unwrap().to_vec();
    write_vote(b"unreadable");
    let region = || store.region(1).unwrap();
    region().group().unwrap().external_request(|_| panic!("told to")).await.unwrap();
    look_until(&|| region().stopped().is_some_and(|why| why.contains("vote"))).await;
    write_vote(&vote);
    look_until(&|| region().is_serving()).await;
    store.shutdown().await;
}
