//! Which replicas confirm a leader. `tests/it/stepped/reads.rs` has the races.

use super::*;
use crate::health::fence::Fence;
use crate::transport::confirmation::{self, Question, Verdict};

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: 2 }, committed: true }
}

/// A store whose directory nobody has vouched for yet.
async fn fenced(
    dir: &std::path::Path,
    engine: &neokv_engine::Engine,
) -> (Store<Nothing>, Arc<Fence>) {
    let mut config = Config::new(1, dir.join("snapshots"));
    let fence = Fence::open(engine, false).unwrap();
    config.fence = Some(Arc::clone(&fence));
    let store = Store::open(engine.clone(), Arc::new(Nothing), config, Arc::new(NoPeers));
    (store.await.unwrap(), fence)
}

async fn verdict(store: &Store<Nothing>, region: u64, peer: u64, term: u64) -> Verdict {
    let message = confirmation::message(2, 1, &[Question { region, peer, vote: vote(term) }]);
    let answer = store.endpoint().receive(message).await.unwrap();
    confirmation::verdicts_in(answer, 1).unwrap()[0]
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_asked_peer_with_that_vote_on_a_trusted_store_says_yes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::engine(dir.path());
    let (store, fence) = fenced(dir.path(), &engine).await;
    fence.trust();
    let mut descriptor = testing::descriptor(1, SlotRange::ALL);
    descriptor.peers.push(Peer { id: 2, store: 2, role: PeerRole::Voter });
    store.bootstrap(descriptor).await.unwrap();
    let (vote, entries) = (vote(3), Vec::new());
    let request = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
    let (kind, body) = (MessageKind::Append, append_out(&request));
    let append = Message { region: 1, epoch: Epoch::default(), from: 2, to: 1, kind, body };
    store.endpoint().receive(append).await.unwrap();

    let stalled = store.0.writer.stall();
    assert_eq!(verdict(&store, 1, 1, 3).await, Verdict::Yes, "a slow disk does not matter");
    drop(stalled);
    assert_eq!(verdict(&store, 1, 1, 2).await, Verdict::LaterTerm);
    for (region, peer, term) in [(1, 1, 4), (1, 7, 3), (9, 1, 3)] {
        assert_eq!(verdict(&store, region, peer, term).await, Verdict::Unknown);
    }
    store.shutdown().await;

    let (store, fence) = fenced(dir.path(), &engine).await;
    assert_eq!(verdict(&store, 1, 1, 3).await, Verdict::Unknown, "it may be an old copy");
    fence.trust();
    assert_eq!(verdict(&store, 1, 1, 3).await, Verdict::Yes);
    fence.mark_stale("a test");
    assert_eq!(verdict(&store, 1, 1, 3).await, Verdict::Unknown);
    store.shutdown().await;
}
