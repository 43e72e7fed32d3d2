//! What the epoch in a message tells about a candidate that is not listed here.

use openraft::raft::VoteRequest;

use super::*;
use crate::transport::wire::{vote_answer_in, vote_out};

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_peer_deposes_nobody_and_a_new_one_gets_its_vote() {
    let dir = tempfile::tempdir().unwrap();
    let store = empty_store(dir.path()).await;
    let mut descriptor = testing::descriptor(1, SlotRange::ALL);
    descriptor.epoch.conf_ver = 5;
    let region = store.bootstrap(descriptor).await.unwrap();
    region.wait_serving().await.unwrap();
    // As one campaigns whose leader's process is gone: no promise to a leader holds it back.
    let ask = async |conf_ver| {
        let vote = Vote { leader_id: LeaderId { term: 9, voted_for: 2 }, committed: false };
        let mut request = VoteRequest::new(vote, Some(log_id(8, 100)));
        request.leadership_transfer_from = Some(vote);
        let (epoch, body) = (Epoch { version: 1, conf_ver }, vote_out(&request));
        let message = Message { region: 1, epoch, from: 2, to: 1, kind: MessageKind::Vote, body };
        vote_answer_in(store.endpoint().receive(message).await.unwrap()).unwrap()
    };
    let removed = ask(4).await;
    assert_eq!((removed.vote.vote_granted, removed.unlisted), (false, Some(5)));
    assert!(region.is_serving());
    assert!(ask(5).await.vote.vote_granted);
    assert!(!region.is_serving());
    store.shutdown().await;
}
