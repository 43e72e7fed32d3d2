//! The leader counts the answer to a snapshot as a durable copy, also if the follower skips it.

use std::time::Duration;

use super::*;
use crate::state::types::log_id_out;

const LEADER: Vote = Vote { leader_id: LeaderId { term: 3, voted_for: 2 }, committed: true };

fn from_leader(kind: MessageKind, body: Bytes) -> Message {
    Message { region: 1, epoch: Epoch::default(), from: 2, to: 1, kind, body }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_snapshot_is_acknowledged_only_after_the_log_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (region, endpoint) = (store.region(1).unwrap(), store.endpoint());
    let append = |entries: Vec<Entry>| {
        let (prev_log_id, leader_commit) = (Some(log_id(0, 5)), entries.last().map(|it| it.log_id));
        let request = AppendEntriesRequest { vote: LEADER, prev_log_id, entries, leader_commit };
        endpoint.receive(from_leader(MessageKind::Append, append_out(&request)))
    };
    append(Vec::new()).await.unwrap();

    // The other voters have committed the entry. Here it is applied, and not on the disk.
    let stalled = store.0.writer.stall();
    let last = log_id(3, 6);
    let appended = tokio::spawn(append(vec![Entry { log_id: last, payload: EntryPayload::Blank }]));
    let wait = region.group().unwrap().wait(None);
    wait.applied_index_at_least(Some(6), "the entry").await.unwrap();

    let descriptor = Descriptor::clone(&region.descriptor());
    let offer = Writer::new().bytes(&descriptor.encode()).finish();
    let session = endpoint.receive(from_leader(MessageKind::SnapshotOffer, offer)).await.unwrap();
    let session = Reader::new(session).unwrap().u64().unwrap();
    let applied = Applied { log_id: Some(log_id_out(&last)), ..region.applier.applied() };
    let manifest = Manifest { descriptor, applied, files: Vec::new() };
    let end = Writer::new().u64(session).vote(&LEADER).bytes(&manifest.encode()).finish();
    let mut answer = endpoint.receive(from_leader(MessageKind::SnapshotEnd, end));
    let early = tokio::time::timeout(Duration::from_millis(500), &mut answer).await;
    drop(stalled);
    assert!(early.is_err(), "answered before the sync: {early:?}");
    assert_eq!(Reader::new(answer.await.unwrap()).unwrap().vote(), Ok(LEADER));
    appended.await.unwrap().unwrap();
    store.shutdown().await;
}
