//! Messages that arrive after their term is over. Five stores, so that a leader can be elected
//! while others hear nothing of it.

use neokv_raftstore::Role;
use neokv_raftstore::transport::MessageKind::{Heartbeat, TransferLeader, Vote};
use neokv_raftstore::transport::stepped::WaitingMessage;

use super::Cluster;
use super::merges::run;
use super::races::is_kind;

/// Store 1 leads, and each key is 7.
async fn five(lease_reads: bool) -> Cluster {
    let cluster = Cluster { lease_reads, ..Cluster::default() }.with_stores(5).await;
    cluster.at(1, 1).campaign().await.unwrap();
    cluster.stabilize().await;
    cluster.add(7).await;
    cluster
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
