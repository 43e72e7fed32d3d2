//! The races of a merge, message by message; and a fault at each step of a merge and of a split.
//!
//! Region 1 has the lower half of the slots and key 1, Region 2 the upper half and key 3.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::RegionState;
use neokv_raftstore::transport::stepped::WaitingMessage;
use neokv_raftstore::{Done, ReadError, Region, SplitPlan, StoreError};
use tokio::task::JoinHandle;

use super::{Cluster, PROMISE};
use crate::length::short_or_long;
use crate::node::write;
use crate::toy::{Command, Toy, slot, sum};

const KEYS: [u8; 2] = [1, 3];

pub(super) fn run(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build().unwrap().block_on(test);
}

/// One Region on three stores, led by store 1, in which each key is 7.
pub(super) async fn whole() -> Cluster {
    let cluster = Cluster::default().with_stores(3).await;
    cluster.at(1, 1).campaign().await.unwrap();
    cluster.stabilize().await;
    cluster.add(7).await;
    cluster
}

/// The same, split. Store 1 leads the source, and store 2 the target.
pub(super) async fn halves() -> Cluster {
    let cluster = whole().await;
    cluster.finish(cluster.split(1, 8192, 2)).await.unwrap();
    let target = cluster.at(1, 1);
    let moved = tokio::spawn(async move { target.transfer_leadership(2, "a test").await });
    cluster.finish(moved).await.unwrap();
    cluster
}

pub(super) fn says(words: &'static str) -> impl Fn(&WaitingMessage) -> bool {
    move |waiting| waiting.message.to_string().contains(words)
}

impl Cluster {
    pub(super) fn at(&self, store: u64, region: u64) -> Arc<Region<Toy>> {
        self.region(store, region).unwrap()
    }

    pub(super) fn leader(&self, region: u64) -> Option<Arc<Region<Toy>>> {
        let all = self.nodes.keys().filter_map(|store| self.region(*store, region));
        all.filter(|replica| replica.is_serving()).max_by_key(|replica| replica.status().term)
    }

    pub(super) fn split(
        &self,
        region: u64,
        slot: u16,
        child: u64,
    ) -> JoinHandle<Result<(), StoreError>> {
        let parent = self.leader(region).unwrap();
        let plan =
            SplitPlan { slot, child, child_peers: (1..=3).map(|it| child * 10 + it).collect() };
        tokio::spawn(async move { parent.split(parent.descriptor().epoch, plan).await })
    }

    pub(super) fn merge(&self) -> JoinHandle<Result<(), StoreError>> {
        let (store, epoch) = (self.node(1).store.clone(), self.at(1, 2).descriptor().epoch);
        tokio::spawn(async move { store.merge(2, epoch, 1).await })
    }

    pub(super) async fn finish<T>(&self, task: JoinHandle<T>) -> T {
        self.stabilize().await;
        assert!(task.is_finished());
        task.await.unwrap()
    }

    /// Delivers all messages but those that are to wait.
    pub(super) async fn deliver_but(&self, waits: impl Fn(&WaitingMessage) -> bool) {
        self.settle().await;
        while let Some(next) = self.network.waiting().into_iter().find(|one| !waits(one)) {
            self.deliver(next).await;
        }
    }

    pub(super) fn isolate(&self, store: u64) {
        for other in self.nodes.keys() {
            self.network.cut(store, *other);
            self.network.cut(*other, store);
        }
        let waiting = self.network.waiting().into_iter().filter(|one| one.to == store);
        for one in waiting {
            self.network.drop_message(one.number);
        }
    }

    /// Adds to each key, wherever it is.
    pub(super) async fn add(&self, number: u64) {
        for key in KEYS {
            let owners = self.nodes.values().filter_map(|it| it.store.region_of_slot(slot(key)));
            let owner = owners.max_by_key(|it| it.descriptor().epoch.version).unwrap();
            let leader = self.leader(owner.id()).unwrap();
            let added =
                tokio::spawn(async move { write(&leader, &[Command::Add(key, number)]).await });
            self.finish(added).await.unwrap();
        }
    }

    /// Lets time pass until every Region has a leader that its followers know.
    pub(super) async fn recover(&self) {
        self.network.heal();
        for round in 0..9 {
            self.stabilize().await;
            self.pass(PROMISE).await;
            self.follow_routes().await;
            for region in self.node(round % 3 + 1).store.regions() {
                match self.leader(region.id()) {
                    Some(leader) => leader.heartbeat().await.unwrap(),
                    None => region.campaign().await.unwrap(),
                }
            }
            self.stabilize().await;
            // For the janitor, while the leaders have their quorums.
            self.pass(Duration::from_secs(2)).await;
        }
        self.stabilize().await;
    }

    /// Checks that all stores have the same Regions, which serve every slot once and have lost
    /// nothing. Returns their ids, by their slots.
    pub(super) async fn check(self, expected: u64) -> Vec<u64> {
        self.add(100).await;
        self.recover().await;
        let mut regions = self.node(1).store.regions();
        regions.sort_by_key(|region| region.descriptor().slots.start);
        let end = regions.iter().fold(0, |start, region| {
            let descriptor = region.descriptor();
            assert_eq!((descriptor.slots.start, descriptor.state), (start, RegionState::Normal));
            descriptor.slots.end
        });
        assert_eq!(end, 16384);
        let ids: Vec<u64> = regions.into_iter().map(|region| region.id()).collect();
        for node in self.nodes.values() {
            assert_eq!(node.store.regions().len(), ids.len());
            assert!(ids.iter().all(|id| node.contents(*id) == self.node(1).contents(*id)));
            assert_eq!(KEYS.map(|key| sum(&node.engine, key)), [expected + 100; 2]);
            node.check_memory();
        }
        self.end().await;
        ids
    }
}

#[test]
fn a_merge_widens_the_target_and_survives_a_crash_of_all() {
    run(async {
        let mut cluster = halves().await;
        let source = cluster.at(1, 2);
        let epoch = source.descriptor().epoch;
        let clock = source.status().applied_clock;
        cluster.finish(cluster.merge()).await.unwrap();
        let target = cluster.at(1, 1).status();
        assert_eq!((target.descriptor.slots.end, target.descriptor.epoch.version), (16384, 4));
        assert!(target.applied_clock >= clock);
        let late = source.propose(epoch, vec![Command::Add(3, 1)]).await.unwrap();
        assert!(matches!(late[..], [Done::Misrouted { .. }]));
        drop(source);
        cluster.crash_all().await;
        assert!((1..=3).all(|store| cluster.region(store, 2).is_none()), "the source is back");
        cluster.recover().await;
        assert_eq!(cluster.check(7).await, [1]);
    });
}

#[test]
fn a_merge_goes_past_the_versions_of_both_regions() {
    run(async {
        let cluster = halves().await;
        cluster.finish(cluster.split(1, 10, 3)).await.unwrap();
        let store = cluster.node(1).store.clone();
        let epoch = cluster.at(1, 2).descriptor().epoch;
        cluster.finish(tokio::spawn(async move { store.merge(2, epoch, 3).await })).await.unwrap();
        assert_eq!(cluster.at(1, 3).descriptor().epoch.version, 5);
        assert_eq!(cluster.check(7).await, [1, 3]);
    });
}

#[test]
fn the_target_goes_on_from_the_later_clock() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        cluster.deliver_but(says("flush")).await;
        let source = cluster.at(1, 2);
        let ahead = tokio::spawn(async move { write(&source, &[Command::Add(3, 0); 50]).await });
        cluster.deliver_but(says("flush")).await;
        ahead.await.unwrap().unwrap();
        let clock = |region| cluster.at(1, region).status().applied_clock;
        let of_source = clock(2);
        assert!(clock(1) < of_source);
        cluster.finish(merging).await.unwrap();
        assert_eq!(clock(1), of_source);
        cluster.end().await;
    });
}

#[test]
fn a_frozen_source_serves_nothing_and_keeps_its_shape() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        cluster.deliver_but(says("propose merge commit")).await;
        let source = cluster.at(1, 2);
        let epoch = source.descriptor().epoch;
        assert_eq!(source.descriptor().state, RegionState::Merging);
        let written = source.propose(epoch, vec![Command::Add(3, 1)]).await.unwrap();
        assert!(matches!(written[..], [Done::Misrouted { .. }]));
        let learner = Peer { id: 24, store: 4, role: PeerRole::Learner };
        let refusal = source.admit_learner(epoch, learner).await.unwrap_err();
        assert!(refusal.to_string().contains("a merge is in progress"), "{refusal}");
        assert!(!source.compact_log(0, 0).await.unwrap());
        let split = cluster.split(2, 9000, 3);
        let read = tokio::spawn(async move { source.read_index(epoch).await });
        cluster.deliver_but(says("propose merge commit")).await;
        assert!(matches!(split.await.unwrap(), Err(StoreError::Refused { .. })));
        assert!(matches!(read.await.unwrap(), Err(ReadError::StaleEpoch { .. })));
        cluster.finish(merging).await.unwrap();
        assert_eq!(cluster.check(7).await, [1]);
    });
}

#[test]
fn regions_that_do_not_fit_are_not_frozen() {
    run(async {
        let cluster = halves().await;
        cluster.finish(cluster.split(2, 12_000, 3)).await.unwrap();
        let store = cluster.node(1).store.clone();
        let refusal = async |source: u64, target| {
            let epoch = store.region(source).unwrap().descriptor().epoch;
            store.merge(source, epoch, target).await.unwrap_err().to_string()
        };
        assert!(refusal(3, 1).await.contains("does not immediately precede"));
        assert!(refusal(2, 3).await.contains("does not immediately precede"));
        let third = cluster.at(1, 3);
        let epoch = third.descriptor().epoch;
        let shrunk = tokio::spawn(async move { third.change_voters(epoch, [31, 32].into()).await });
        cluster.finish(shrunk).await.unwrap();
        assert!(refusal(3, 2).await.contains("on different stores"));
        cluster.isolate(3);
        let version = cluster.at(1, 2).descriptor().epoch.version;
        assert!(cluster.finish(cluster.merge()).await.is_err(), "a store does not answer");
        assert_eq!(cluster.at(1, 2).descriptor().epoch.version, version);
        drop(store);
        cluster.end().await;
    });
}

#[test]
fn no_commit_is_proposed_until_every_store_has_frozen_the_source() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        let lags = |one: &WaitingMessage| one.to == 3 && says("append")(one);
        cluster.deliver_but(lags).await;
        assert_eq!(cluster.at(2, 1).descriptor().slots.end, 8192, "the end of the target");
        let states = [1, 3].map(|store| cluster.at(store, 2).descriptor().state);
        assert_eq!(states, [RegionState::Merging, RegionState::Normal]);
        cluster.finish(merging).await.unwrap();
        assert_eq!(cluster.check(7).await, [1]);
    });
}

#[test]
fn a_commit_that_comes_after_the_abort_has_no_effect() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        cluster.deliver_but(says("propose merge commit")).await;
        let commit = cluster.network.waiting().remove(0);
        // Its sender gives up on it, and it arrives when the source has taken writes again.
        cluster.network.drop_message(commit.number);
        assert!(cluster.finish(merging).await.is_err());
        let versions = [1, 2].map(|region| cluster.at(1, region).descriptor().epoch.version);
        assert_eq!(versions, [3, 4], "the versions of the target and the source");
        cluster.add(1).await;
        let late = cluster.repeat(commit).await.unwrap();
        assert!(late.answer.is_err());
        assert_eq!(cluster.check(8).await, [1, 2]);
    });
}

#[test]
fn a_target_that_changes_its_peers_meanwhile_aborts() {
    for held in ["confirm entry", "propose merge commit"] {
        run(async {
            let mut cluster = halves().await;
            cluster.open(4).await;
            let merging = cluster.merge();
            cluster.deliver_but(says(held)).await;
            cluster.node(4).store.create_empty(1, 4).await.unwrap();
            let (target, learner) =
                (cluster.at(2, 1), Peer { id: 4, store: 4, role: PeerRole::Learner });
            let epoch = target.descriptor().epoch;
            let added = tokio::spawn(async move { target.add_learner(epoch, learner).await });
            cluster.deliver_but(says(held)).await;
            added.await.unwrap().unwrap();
            assert!(cluster.finish(merging).await.is_err());
            assert_eq!(cluster.at(1, 2).descriptor().state, RegionState::Normal);
            assert_eq!(cluster.at(4, 1).stopped(), None);
            cluster.end().await;
        });
    }
}

#[test]
fn a_target_that_splits_meanwhile_aborts_however_far_its_version_gets() {
    for splits in [1, 2] {
        run(async {
            let cluster = halves().await;
            let merging = cluster.merge();
            cluster.deliver_but(says("propose merge commit")).await;
            for (parent, slot, child) in [(1, 10, 3), (3, 20, 4)].into_iter().take(splits) {
                let split = cluster.split(parent, slot, child);
                cluster.deliver_but(says("propose merge commit")).await;
                split.await.unwrap().unwrap();
            }
            assert!(cluster.finish(merging).await.is_err());
            assert_eq!(cluster.check(7).await.len(), 2 + splits);
        });
    }
}

/// The merge is committed, and store 3 has heard nothing since it confirmed the freeze.
pub(super) async fn merged_without_store_3() -> Cluster {
    let cluster = halves().await;
    let merging = cluster.merge();
    cluster.deliver_but(says("propose merge commit")).await;
    cluster.isolate(3);
    cluster.finish(merging).await.unwrap();
    cluster.add(1).await;
    cluster
}

#[test]
fn a_lagging_store_keeps_the_source_until_its_target_takes_it() {
    run(async {
        let mut cluster = merged_without_store_3().await;
        cluster.crash(3).await;
        cluster.isolate(3);
        cluster.open(3).await;
        cluster.remove_merged().await;
        assert_eq!(cluster.at(3, 2).descriptor().state, RegionState::Merging);
        cluster.recover().await;
        assert_eq!(cluster.check(8).await, [1]);
    });
}

#[test]
fn a_snapshot_past_the_merge_replaces_the_source_wherever_the_target_splits_again() {
    for slot in [None, Some(100), Some(8192), Some(8200)] {
        run(async {
            let mut cluster = merged_without_store_3().await;
            if let Some(slot) = slot {
                cluster.finish(cluster.split(1, slot, 3)).await.unwrap();
            }
            let target = cluster.leader(1).unwrap();
            let purged = tokio::spawn(async move { target.compact_log(0, 0).await });
            cluster.pass(Duration::from_secs(3)).await;
            assert!(cluster.finish(purged).await.unwrap());
            cluster.network.heal();
            cluster.pass(Duration::from_secs(3)).await;
            cluster.leader(1).unwrap().heartbeat().await.unwrap();
            cluster.stabilize().await;
            assert_eq!(cluster.at(3, 1).descriptor(), cluster.at(1, 1).descriptor());
            // Only a snapshot that has its first slot takes the source along; routes do the rest.
            assert_eq!(cluster.region(3, 2).is_none(), slot.is_none_or(|slot| slot > 8192));
            cluster.crash(3).await;
            cluster.open(3).await;
            cluster.recover().await;
            assert_eq!(cluster.check(8).await.len(), 1 + usize::from(slot.is_some()));
        });
    }
}

#[test]
fn a_target_without_its_source_stops_and_does_not_guess() {
    run(async {
        let cluster = merged_without_store_3().await;
        cluster.node(3).store.destroy(2).await.unwrap();
        cluster.network.heal();
        cluster.pass(Duration::from_secs(3)).await;
        cluster.leader(1).unwrap().heartbeat().await.unwrap();
        cluster.stabilize().await;
        assert!(cluster.at(3, 1).stopped().unwrap().contains("no frozen replica"));
        assert_eq!(cluster.node(3).store.failed_peers(), [3]);
        cluster.end().await;
    });
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash(u64),
    CrashAll,
    /// Of stores 1 up to this one.
    PowerLoss(u64),
    Isolate(u64),
}

/// A fault after each number of messages of a merge or a split. Returns how many Regions there were
/// in the end.
fn at_each_step(merges: bool, faults: &[Fault]) -> BTreeSet<usize> {
    let (mut outcomes, mut is_over) = (BTreeSet::new(), false);
    // The short run has one fault for each step, and the long one all of them.
    let per_step = short_or_long(1, faults.len());
    for (run_number, fault) in faults.iter().cycle().enumerate() {
        let steps = run_number / per_step;
        if is_over && run_number % per_step == 0 {
            break;
        }
        println!("{fault:?} after {steps} messages");
        run(async {
            let mut cluster = if merges { halves().await } else { whole().await };
            let task = if merges { cluster.merge() } else { cluster.split(1, 8192, 2) };
            cluster.settle().await;
            for _ in 0..steps {
                let Some(next) = cluster.network.waiting().into_iter().next() else { break };
                cluster.deliver(next).await;
            }
            is_over = cluster.network.waiting().is_empty();
            task.abort();
            match *fault {
                Fault::Crash(store) => {
                    cluster.crash(store).await;
                    cluster.open(store).await;
                }
                Fault::CrashAll => cluster.crash_all().await,
                Fault::PowerLoss(stores) => cluster.lose_power(1..=stores).await,
                Fault::Isolate(store) => {
                    cluster.isolate(store);
                    cluster.stabilize().await;
                }
            }
            cluster.recover().await;
            outcomes.insert(cluster.check(7).await.len());
        });
    }
    outcomes
}

const OF_ONE_STORE: [Fault; 5] =
    [Fault::Crash(1), Fault::Crash(2), Fault::Isolate(3), Fault::Crash(3), Fault::Isolate(1)];

#[test]
fn a_crash_of_all_at_each_step_of_a_merge_leaves_one_region_or_two() {
    assert_eq!(at_each_step(true, &[Fault::CrashAll]), [1, 2].into());
}

#[test]
fn a_fault_of_one_store_at_each_step_of_a_merge_leaves_one_region_or_two() {
    assert_eq!(at_each_step(true, &OF_ONE_STORE), [1, 2].into());
}

#[test]
fn a_power_loss_at_each_step_of_a_merge_leaves_one_region_or_two() {
    assert_eq!(at_each_step(true, &[Fault::PowerLoss(3), Fault::PowerLoss(2)]), [1, 2].into());
}

#[test]
fn a_fault_at_each_step_of_a_split_loses_nothing() {
    assert!(at_each_step(false, &[Fault::CrashAll]).contains(&2));
    assert!(at_each_step(false, &OF_ONE_STORE).contains(&2));
}
