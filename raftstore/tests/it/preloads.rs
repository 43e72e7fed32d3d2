//! Followers load the rows of their entries before they apply them.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use neokv_engine::read_pool::Load;

use crate::threads::{Cluster, until};

const WRITES: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_behind_loads_all_waiting_entries_together() {
    let cluster = Cluster::new(|config| config.follower_pause = Duration::ZERO).await;
    let leader = cluster.leader(0).await;
    let follower = cluster.nodes.iter().find(|it| it.store.id() != leader.store.id()).unwrap();

    // The follower's disk hangs. For each load, note how far it had applied by then.
    let disk = Arc::new(OnceLock::<()>::new());
    let planned_at = Arc::new(Mutex::new(Vec::new()));
    let hook = {
        let (disk, planned_at) = (Arc::clone(&disk), Arc::clone(&planned_at));
        let region = Arc::downgrade(&follower.region());
        move |_| {
            planned_at.lock().unwrap().push(region.upgrade().unwrap().status().applied);
            let disk = Arc::clone(&disk);
            Load::new(move |_| {
                disk.wait();
                Vec::new()
            })
        }
    };
    assert!(follower.toy.load_hook.set(Box::new(hook)).is_ok());

    for _ in 0..WRITES {
        leader.add(1, 1).await;
    }
    let last = leader.region().status().applied;
    until("it has the entries", || follower.region().status().committed >= last).await;
    // These loads read no block, so nothing else tells the pool that the disk is slow.
    follower.store.read_pool().remind(0);
    disk.set(()).unwrap();
    cluster.compare().await;

    let mut planned_at = planned_at.lock().unwrap().clone();
    assert_eq!(planned_at.len(), WRITES, "each is loaded once");
    planned_at.dedup();
    assert!(planned_at.len() < WRITES / 4, "one request at each of {planned_at:?}");
    cluster.close().await;
}
