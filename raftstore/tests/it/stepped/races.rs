//! Splits and merges against votes, snapshots, and changes of leaders and members.
//!
//! The clusters are those of [`merges`](super::merges).

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RaftStateKind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_raftstore::transport::MessageKind;
use neokv_raftstore::transport::stepped::WaitingMessage;
use neokv_raftstore::{SplitPlan, StoreError};

use super::merges::{halves, merged_without_store_3, run, says, whole};
use super::{Cluster, PROMISE};
use crate::crash::{copy_all, image};
use crate::installs::install_file;

/// Longer than a failed replication pauses.
const BACKOFF: Duration = Duration::from_secs(3);

pub(super) fn is_kind(kind: MessageKind) -> impl Fn(&WaitingMessage) -> bool {
    move |waiting| waiting.message.kind == kind
}

impl Cluster {
    pub(super) fn first(&self, is_it: impl Fn(&WaitingMessage) -> bool) -> WaitingMessage {
        self.network.waiting().into_iter().find(is_it).unwrap()
    }

    /// Purges the log of Region 1 and heals the network, so that a snapshot is about to be sent.
    async fn purge_and_heal(&self) {
        let leader = self.leader(1).unwrap();
        let purged = tokio::spawn(async move { leader.compact_log(0, 0).await });
        self.pass(BACKOFF).await;
        assert!(self.finish(purged).await.unwrap());
        self.network.heal();
        self.pass(BACKOFF).await;
        self.leader(1).unwrap().heartbeat().await.unwrap();
    }
}

#[test]
fn an_empty_child_keeps_its_vote_when_its_parent_applies_the_split() {
    run(async {
        let mut cluster = whole().await;
        cluster.isolate(3);
        cluster.finish(cluster.split(1, 8192, 2)).await.unwrap();
        cluster.node(3).store.create_empty(2, 23).await.unwrap();
        cluster.network.heal();
        cluster.at(2, 2).campaign().await.unwrap();
        cluster.deliver_but(|one| one.to != 3 || one.message.kind != MessageKind::Vote).await;
        let vote = |cluster: &Cluster| {
            let key = key::raft_state(2, RaftStateKind::Vote);
            let stored = cluster.node(3).engine.get(Family::RaftState, &key).unwrap();
            (cluster.at(3, 2).status().term, stored.unwrap().to_vec())
        };
        let given = vote(&cluster);
        assert_eq!((given.0, cluster.at(3, 1).descriptor().slots.end), (2, 16384));

        cluster.pass(BACKOFF).await;
        cluster.at(1, 1).heartbeat().await.unwrap();
        cluster.deliver_but(|one| one.message.region == 2).await;
        assert_eq!(cluster.at(3, 1).descriptor().slots.end, 8192);
        assert_eq!(vote(&cluster), given);
        cluster.crash(3).await;
        cluster.open(3).await;
        assert_eq!(vote(&cluster), given);
        cluster.recover().await;
        assert_eq!(cluster.check(7).await, [1, 2]);
    });
}

#[test]
fn a_split_at_each_stage_of_a_snapshot_leaves_the_receiver_with_both_halves() {
    use MessageKind::{SnapshotChunk, SnapshotEnd, SnapshotOffer};
    for stage in [SnapshotOffer, SnapshotChunk, SnapshotEnd] {
        run(async {
            let cluster = whole().await;
            cluster.isolate(3);
            cluster.add(1).await;
            cluster.purge_and_heal().await;
            cluster.deliver_but(is_kind(stage)).await;
            assert_eq!(cluster.first(is_kind(stage)).to, 3);
            let split = cluster.split(1, 8192, 2);
            cluster.deliver_but(is_kind(stage)).await;
            split.await.unwrap().unwrap();
            cluster.recover().await;
            assert_eq!(cluster.check(8).await, [1, 2], "{stage:?}");
        });
    }
}

#[test]
fn ids_that_two_leaders_were_given_make_one_child() {
    run(async {
        let cluster = whole().await;
        let epoch = cluster.at(1, 1).descriptor().epoch;
        let split = |store, slot| {
            let plan = SplitPlan { slot, child: 2, child_peers: vec![21, 22, 23] };
            let parent = cluster.at(store, 1);
            tokio::spawn(async move { parent.split(epoch, plan).await })
        };
        let old = cluster.at(1, 1);
        let moved = tokio::spawn(async move { old.transfer_leadership(2, "a test").await });
        cluster.finish(moved).await.unwrap();
        assert!(matches!(cluster.finish(split(1, 100)).await, Err(StoreError::NotLeader { .. })));

        // The next leader gets the entry into its own log only.
        cluster.isolate(2);
        let lost = split(2, 200);
        cluster.pass(PROMISE * 2).await;
        assert!(matches!(cluster.finish(lost).await, Err(StoreError::Unknown { .. })));
        cluster.at(3, 1).campaign().await.unwrap();
        cluster.stabilize().await;
        cluster.finish(split(3, 8192)).await.unwrap();
        assert!(matches!(cluster.finish(split(3, 300)).await, Err(StoreError::StaleEpoch { .. })));
        cluster.recover().await;
        assert_eq!(cluster.at(2, 2).descriptor().slots.start, 8192);
        assert_eq!(cluster.check(7).await, [1, 2]);
    });
}

#[test]
fn no_peer_joins_the_target_until_its_commit_is_applied_however_long_that_takes() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        cluster.deliver_but(says("propose merge commit")).await;
        cluster.deliver(cluster.first(says("propose merge commit"))).await;
        let admit = || {
            let (target, role) = (cluster.at(2, 1), PeerRole::Learner);
            let (epoch, learner) = (target.descriptor().epoch, Peer { id: 4, store: 4, role });
            tokio::spawn(async move { target.admit_learner(epoch, learner).await })
        };
        // The second time, the leader has stopped waiting for the entry.
        for time in [Duration::ZERO, Duration::from_secs(40)] {
            cluster.pass(time).await;
            let admitted = admit();
            cluster.settle().await;
            assert!(admitted.is_finished(), "the learner is in the log after {time:?}");
            let refusal = admitted.await.unwrap().unwrap_err();
            assert!(refusal.to_string().contains("a merge is in progress"), "{refusal}");
        }
        assert!(cluster.finish(merging).await.is_err(), "the outcome was unknown");
        assert_eq!(cluster.at(2, 1).descriptor().slots.end, 16384);
        cluster.finish(admit()).await.unwrap();
        cluster.end().await;
    });
}

#[test]
fn a_crash_during_the_install_that_absorbs_the_source_is_finished_at_the_start() {
    for is_ingested in [false, true] {
        run(async {
            let mut cluster = merged_without_store_3().await;
            let begun = Arc::new(Mutex::new(None));
            let (dir, taken) = (cluster.node(3).dir.path().to_owned(), Arc::clone(&begun));
            let hook = move |_: &Descriptor| {
                if install_file(&dir.join("snapshots")).is_some() {
                    taken.lock().unwrap().get_or_insert_with(|| image(&dir));
                }
            };
            assert!(cluster.node(3).toy.ranges_hook.set(Box::new(hook)).is_ok());
            cluster.purge_and_heal().await;
            cluster.deliver_but(is_kind(MessageKind::SnapshotEnd)).await;
            // The leader gets no answer.
            cluster.repeat(cluster.first(is_kind(MessageKind::SnapshotEnd))).await;
            cluster.crash(3).await;
            let begun = begun.lock().unwrap().take().unwrap();
            if is_ingested {
                let snapshots = |dir: &Path| dir.join("snapshots");
                copy_all(&snapshots(begun.path()), &snapshots(cluster.down[&3].path()));
            } else {
                cluster.down.insert(3, begun);
            }
            cluster.open(3).await;
            assert_eq!(cluster.node(3).contents(1), cluster.node(1).contents(1));
            assert!(cluster.region(3, 2).is_none());
            cluster.recover().await;
            assert_eq!(cluster.check(8).await, [1]);
        });
    }
}

/// The target's leader has proposed the commit, and the source's leader will get no answer.
async fn commit_unanswered(cluster: &Cluster) -> u64 {
    cluster.deliver_but(says("propose merge commit")).await;
    let commit = cluster.first(says("propose merge commit"));
    let number = commit.number;
    cluster.repeat(commit).await;
    number
}

#[test]
fn a_quorum_of_the_source_that_has_not_heard_of_the_commit_does_not_roll_back() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        let commit = commit_unanswered(&cluster).await;
        cluster.deliver(cluster.first(|one| (one.message.region, one.to) == (1, 3))).await;
        assert_eq!(cluster.at(2, 1).descriptor().slots.end, 16384);
        cluster.network.drop_message(commit);
        // Nothing more of the target gets through, not even the requests to abort.
        while let Some(next) = cluster.network.waiting().into_iter().next() {
            match next.message.region {
                1 => drop(cluster.network.drop_message(next.number)),
                _ => drop(cluster.deliver(next).await),
            }
            cluster.settle().await;
        }
        assert!(cluster.finish(merging).await.is_err());
        for store in [1, 3] {
            assert_eq!(cluster.at(store, 2).descriptor().state, RegionState::Merging);
        }
        cluster.recover().await;
        assert_eq!(cluster.check(7).await, [1]);
    });
}

#[test]
fn a_later_version_on_the_left_allows_no_rollback_unless_every_replica_is_frozen() {
    run(async {
        let cluster = halves().await;
        let merging = cluster.merge();
        commit_unanswered(&cluster).await;
        cluster.isolate(1);
        assert!(cluster.finish(merging).await.is_err());
        // A snapshot of the old slots leaves the source on store 1, beside a later version.
        cluster.finish(cluster.split(1, 8192, 3)).await.unwrap();
        let frozen = cluster.at(1, 2).status();
        cluster.purge_and_heal().await;
        cluster.stabilize().await;
        assert!(cluster.at(1, 1).descriptor().epoch.version > frozen.descriptor.epoch.version);
        cluster.pass(BACKOFF).await;
        let delivered = cluster.stabilize().await;
        assert!(delivered.iter().any(|one| says("resolve merge")(&one.message)));
        assert_eq!(cluster.at(1, 2).status().last_index, frozen.last_index, "no rollback");
        cluster.recover().await;
        assert_eq!(cluster.check(7).await, [1, 3]);
    });
}
