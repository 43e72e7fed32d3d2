//! Messages that arrive after their term is over: the faults of openraft that `src/group/mod.rs`
//! lists. Five stores, so that a leader can be elected while others hear nothing of it.

use neokv_raftstore::Role;
use neokv_raftstore::transport::MessageKind::{Append, Heartbeat, TransferLeader, Vote};
use neokv_raftstore::transport::stepped::WaitingMessage;

use super::merges::run;
use super::races::is_kind;
use super::{Cluster, PROMISE};
use crate::node::write;
use crate::toy::{Command, sum};

/// Store 1 leads, and each key is 7.
async fn five(lease_reads: bool) -> Cluster {
    let cluster = Cluster { lease_reads, ..Cluster::default() }.with_stores(5).await;
    cluster.at(1, 1).campaign().await.unwrap();
    cluster.stabilize().await;
    cluster.add(7).await;
    cluster
}

#[test]
fn an_old_append_with_a_later_commit_position_applies_no_overwritten_entry() {
    /// Where an append's body has the committed log id: after the version, the vote, the previous
    /// log id and a flag (`src/transport/wire.rs`).
    const COMMITTED: usize = 1 + 17 + 17 + 1;
    run(async {
        let cluster = five(false).await;
        let old = cluster.at(1, 1);
        let lost = tokio::spawn(async move { write(&old, &[Command::Add(1, 1000)]).await });
        cluster.settle().await;
        let mut late = cluster.first(|one| one.to == 5 && one.message.kind == Append);

        // Store 2 overwrites the entry, and store 1 leads again. Store 5 hears nothing of it.
        cluster.isolate(1);
        cluster.isolate(5);
        cluster.pass(PROMISE * 2).await;
        cluster.at(2, 1).campaign().await.unwrap();
        cluster.stabilize().await;
        cluster.network.heal();
        cluster.isolate(5);
        cluster.pass(PROMISE / 10).await;
        cluster.stabilize().await;
        let second = cluster.at(2, 1);
        let moved = tokio::spawn(async move { second.transfer_leadership(1, "a test").await });
        cluster.finish(moved).await.unwrap();
        assert!(cluster.finish(lost).await.is_err());
        let committed = cluster.at(1, 1).status().committed.unwrap();
        assert_eq!((committed.term, cluster.at(5, 1).status().term), (3, 1));

        // What the replication task of term 1 sends if it reads the commit position only now.
        let mut body = late.message.body.to_vec();
        let position = [committed.term, committed.index].map(u64::to_be_bytes).concat();
        body[COMMITTED..COMMITTED + 16].copy_from_slice(&position);
        late.message.body = body.into();
        let before = cluster.at(5, 1).status().last_index;
        cluster.repeat(late).await.unwrap().answer.unwrap();
        assert!(cluster.at(5, 1).status().last_index > before, "the entry is appended");
        assert_eq!(sum(&cluster.node(5).engine, 1), 7, "and not applied");
        cluster.recover().await;
        assert_eq!(cluster.check(7).await, [1]);
    });
}

/// With several leaders per term, the greater peer id would win here while store 2 has its lease.
#[test]
fn a_late_vote_request_of_a_transfer_does_not_override_the_next_lease() {
    run(async {
        let cluster = five(true).await;
        let old = cluster.at(1, 1);
        let moving = tokio::spawn(async move { old.transfer_leadership(5, "a test").await });
        cluster.deliver_but(is_kind(Vote)).await;
        assert!(!cluster.network.waiting().iter().any(is_kind(TransferLeader)));
        assert_eq!(cluster.at(5, 1).status().term, 2);

        // Store 2 wins that term. Its followers lack its entry, so their logs would let 5 win.
        let waits = |one: &WaitingMessage| {
            one.from == 5 || one.to == 5 || !matches!(one.message.kind, Vote | Heartbeat)
        };
        cluster.at(2, 1).campaign().await.unwrap();
        cluster.deliver_but(waits).await;
        cluster.at(2, 1).heartbeat().await.unwrap();
        cluster.deliver_but(waits).await;
        assert_eq!(cluster.at(3, 1).status().last_index, cluster.at(5, 1).status().last_index);
        assert!(cluster.network.waiting().iter().any(|one| one.from == 5));
        cluster.deliver_but(|one| one.from != 5).await;
        assert_ne!(cluster.at(5, 1).status().role, Role::Leader);
        for follower in [1, 3, 4] {
            let status = cluster.at(follower, 1).status();
            assert_eq!((status.term, status.leader_store), (2, Some(2)));
        }
        cluster.finish(moving).await.unwrap();
        cluster.end().await;
    });
}

/// It would have forgotten that it had asked for a transfer, and take a new lease.
#[test]
fn a_leader_does_not_resume_its_term_after_a_restart() {
    run(async {
        let mut cluster = five(true).await;
        cluster.crash(1).await;
        cluster.open(1).await;
        cluster.at(1, 1).heartbeat().await.unwrap();
        assert!(cluster.stabilize().await.is_empty());
        let status = cluster.at(1, 1).status();
        assert!(status.role != Role::Leader && !status.serving, "{status:?}");
        cluster.end().await;
    });
}
