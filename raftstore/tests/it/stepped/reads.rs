//! The confirmation of reads, message by message. `src/read/confirm.rs` has the argument.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_raftstore::transport::MessageKind::{Append, Confirm, Heartbeat, ReadIndex, Vote};
use neokv_raftstore::transport::stepped::WaitingMessage;
use neokv_raftstore::transport::{Endpoint, Message, TransportError};
use neokv_raftstore::{Consistency, ReadError};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::merges::{run, says, whole};
use super::races::is_kind;
use super::{Cluster, PAST_NOON_MS, PROMISE};
use crate::node::write;
use crate::toy::{Command, sum};

type Read = JoinHandle<Result<u64, ReadError>>;

impl Cluster {
    /// Begins to read key 1 in Region 1, or key 3 in another one.
    fn begin_read(&self, store: u64, region: u64) -> Read {
        let (key, region) = (if region == 1 { 1 } else { 3 }, self.at(store, region));
        tokio::spawn(async move {
            let point = region.read_index_from_leader(region.descriptor().epoch).await?;
            region.read_latest(&point, |rows, _| sum(rows, key))
        })
    }

    /// The same, and lets its messages leave.
    async fn read(&self, store: u64, region: u64) -> Read {
        let read = self.begin_read(store, region);
        self.settle().await;
        read
    }

    fn confirmations(&self, to: u64) -> Vec<WaitingMessage> {
        let waiting = self.network.waiting().into_iter();
        waiting.filter(|one| one.message.kind == Confirm && one.to == to).collect()
    }

    /// Delivers the newest confirmation for a store.
    async fn confirm(&self, to: u64) {
        self.deliver(self.confirmations(to).pop().unwrap()).await;
    }

    /// Store 2 is elected and adds 10 to key 1, while the messages of store 1 wait.
    async fn replace_store_1(&self) {
        let waits = |one: &WaitingMessage| one.from == 1 || one.to == 1;
        let new = self.at(2, 1);
        new.campaign().await.unwrap();
        self.deliver_but(waits).await;
        let added = tokio::spawn(async move { write(&new, &[Command::Add(1, 10)]).await });
        self.deliver_but(waits).await;
        done(added).await.unwrap();
        assert!(self.at(1, 1).is_serving(), "it has heard nothing");
    }
}

async fn done<T>(task: JoinHandle<T>) -> T {
    assert!(task.is_finished());
    task.await.unwrap()
}

/// A store whose answers to confirmations wait, as in the socket of a paused leader.
struct Buffered {
    store: Arc<dyn Endpoint>,
    is_resumed: watch::Receiver<bool>,
    /// Whether it is broken, and says yes to every question.
    always_yes: bool,
}

impl Endpoint for Buffered {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        if message.kind != Confirm {
            return self.store.receive(message);
        }
        let (answer, always_yes) = (self.store.receive(message), self.always_yes);
        let mut is_resumed = self.is_resumed.clone();
        Box::pin(async move {
            let answer = answer.await?;
            is_resumed.wait_for(|is_resumed| *is_resumed).await.unwrap();
            Ok(if always_yes { vec![1; answer.len()].into() } else { answer })
        })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.store.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.store.connected(from)
    }
}

/// Holds back the answers of stores 2 and 3 until `true` is sent.
fn buffer(cluster: &Cluster, always_yes: bool) -> (watch::Sender<bool>, [Arc<dyn Endpoint>; 2]) {
    let (resume, is_resumed) = watch::channel(false);
    let buffered = [2, 3].map(|id| {
        let (store, is_resumed) = (cluster.node(id).store.endpoint(), is_resumed.clone());
        let buffered: Arc<dyn Endpoint> = Arc::new(Buffered { store, is_resumed, always_yes });
        cluster.network.join(id, &buffered);
        buffered
    });
    (resume, buffered)
}

/// Its successor may have extended any deadline that has passed during the pause.
#[test]
fn a_paused_leader_decides_expiry_by_a_time_at_which_it_led() {
    run(async {
        let cluster = whole().await;
        let (resume, buffered) = buffer(&cluster, false);
        cluster.pass(PROMISE * 2).await;
        let (old, asked) = (cluster.at(1, 1), cluster.at(1, 1));
        let led_ms = old.now_ms();
        let point = tokio::spawn(async move { asked.read_index(asked.descriptor().epoch).await });
        cluster.settle().await;
        cluster.confirm(2).await;
        cluster.confirm(3).await;
        cluster.replace_store_1().await;

        PAST_NOON_MS.set(10_000);
        resume.send(true).unwrap();
        cluster.settle().await;
        let mut point = done(point).await.unwrap();
        assert_eq!(old.now_ms(), led_ms + 10_000);
        assert_eq!(old.read_latest(&point, |_, now_ms| now_ms), Ok(led_ms));
        old.renew(&mut point);
        assert_eq!(old.read_latest(&point, |_, now_ms| now_ms), Ok(led_ms));
        drop((old, buffered));
        cluster.end().await;
    });
}

/// Returns what a read gets that a paused leader receives after its successor has written.
async fn read_at_a_paused_leader(always_yes: bool) -> Result<u64, ReadError> {
    let cluster = whole().await;
    let (resume, buffered) = buffer(&cluster, always_yes);
    cluster.pass(PROMISE * 2).await;
    let early = cluster.read(1, 1).await;
    cluster.confirm(2).await;
    cluster.confirm(3).await;
    cluster.replace_store_1().await;

    let late = cluster.read(1, 1).await;
    assert!(!early.is_finished());
    resume.send(true).unwrap();
    cluster.settle().await;
    assert_eq!(done(early).await, Ok(7), "it began before the write");
    assert!(!late.is_finished(), "the old answers are not for it");
    cluster.deliver_but(|one| one.to == 1).await;
    let late = done(late).await;
    drop(buffered);
    cluster.end().await;
    late
}

#[test]
fn a_paused_leader_takes_no_old_answer_for_a_new_read() {
    run(async {
        let read = read_at_a_paused_leader(false).await;
        assert!(matches!(read, Err(ReadError::NotLeader { .. })), "{read:?}");
    });
}

/// Shows that nothing but the verdicts protects the test above.
#[test]
fn followers_that_always_say_yes_cause_a_stale_read() {
    run(async { assert_eq!(read_at_a_paused_leader(true).await, Ok(7)) });
}

#[test]
fn a_read_waits_neither_for_earlier_confirmations_nor_for_writes_in_flight() {
    run(async {
        let cluster = whole().await;
        let leader = cluster.at(1, 1);
        let added = tokio::spawn(async move { write(&leader, &[Command::Add(1, 10)]).await });
        let mut reads = Vec::new();
        for _ in 0..5 {
            reads.push(cluster.read(1, 1).await);
        }
        assert_eq!(cluster.confirmations(3).len(), 5);
        while let Some(newest) = reads.pop() {
            assert!(!newest.is_finished());
            cluster.confirm(3).await;
            assert_eq!(done(newest).await, Ok(7));
        }
        assert!(cluster.network.waiting().iter().any(is_kind(Append)));
        cluster.finish(added).await.unwrap();
        cluster.end().await;
    });
}

#[test]
fn follower_reads_overlap_too() {
    run(async {
        let cluster = whole().await;
        let (first, second) = (cluster.read(2, 1).await, cluster.read(2, 1).await);
        let asked = cluster.network.waiting();
        assert!(asked.len() == 2 && asked.iter().all(is_kind(ReadIndex)));
        cluster.deliver(asked[1].clone()).await;
        cluster.confirm(3).await;
        assert_eq!(done(second).await, Ok(7));
        assert!(!first.is_finished());
        assert_eq!(cluster.finish(first).await, Ok(7));
        cluster.end().await;
    });
}

#[test]
fn regions_share_a_message_and_one_without_a_quorum_delays_no_other() {
    run(async {
        let cluster = whole().await;
        cluster.finish(cluster.split(1, 8192, 2)).await.unwrap();
        cluster.node(2).store.destroy(1).await.unwrap();
        let [lower, upper] = [1, 2].map(|region| cluster.begin_read(1, region));
        cluster.settle().await;
        let asked = cluster.network.waiting();
        assert!(asked.len() == 2 && asked.iter().all(says("Region 1 term 1, Region 2 term 1")));
        cluster.confirm(2).await;
        assert_eq!(done(upper).await, Ok(7));
        assert!(!lower.is_finished(), "a removed replica confirms nothing");
        cluster.pass(Duration::from_secs(3)).await;
        let refusal = done(lower).await.unwrap_err();
        assert!(refusal.to_string().contains("cannot reach a quorum"), "{refusal}");
        cluster.end().await;
    });
}

#[test]
fn a_silent_store_gets_a_bounded_number_of_messages_and_delays_no_read() {
    run(async {
        let cluster = whole().await;
        for _ in 0..300 {
            // No time passes, so no message is given up.
            let read = cluster.begin_read(1, 1);
            while !read.is_finished() {
                tokio::task::yield_now().await;
                if let Some(asked) = cluster.confirmations(2).pop() {
                    cluster.network.deliver(asked.number).await;
                }
            }
            assert_eq!(done(read).await, Ok(7));
        }
        assert_eq!(cluster.confirmations(3).len(), 256);
        cluster.stabilize().await;
        let read = cluster.read(1, 1).await;
        cluster.confirm(3).await;
        assert_eq!(done(read).await, Ok(7));
        cluster.end().await;
    });
}

#[test]
fn a_lost_confirmation_falls_back_to_heartbeats() {
    run(async {
        let cluster = whole().await;
        let read = cluster.read(1, 1).await;
        for asked in cluster.network.waiting() {
            cluster.network.drop_message(asked.number);
        }
        cluster.settle().await;
        assert!(cluster.network.waiting().iter().all(is_kind(Heartbeat)));
        assert_eq!(cluster.finish(read).await, Ok(7));
        cluster.end().await;
    });
}

#[test]
fn a_candidate_and_its_voter_stop_confirming_in_a_transfer_and_after_a_restart() {
    for (store, restarts) in [(2, false), (3, false), (2, true), (3, true)] {
        run(async {
            let mut cluster = whole().await;
            let old = cluster.at(1, 1);
            let moving = tokio::spawn(async move { old.transfer_leadership(2, "a test").await });
            cluster.deliver_but(is_kind(Vote)).await;
            if store == 3 {
                // It grants its vote, and the candidate has not heard of that yet.
                cluster.repeat(cluster.first(|one| one.to == 3)).await;
            }
            if restarts {
                cluster.crash(store).await;
                cluster.open(store).await;
            }
            let read = cluster.read(1, 1).await;
            cluster.confirm(store).await;
            let refusal = done(read).await.unwrap_err();
            assert!(refusal.to_string().contains("transfer is in progress"), "{refusal}");
            moving.abort();
            cluster.end().await;
        });
    }
}

#[test]
fn both_halves_of_a_joint_configuration_confirm_as_soon_as_it_is_appended() {
    run(async {
        // A voter is replaced: removing one would take a single entry.
        let mut cluster = whole().await;
        cluster.open(4).await;
        cluster.node(4).store.create_empty(1, 4).await.unwrap();
        let leader = cluster.at(1, 1);
        let epoch = leader.descriptor().epoch;
        let learner = Peer { id: 4, store: 4, role: PeerRole::Learner };
        let added = tokio::spawn(async move { leader.add_learner(epoch, learner).await });
        cluster.finish(added).await.unwrap();

        let before = cluster.read(1, 1).await;
        let leader = cluster.at(1, 1);
        let epoch = leader.descriptor().epoch;
        let changed =
            tokio::spawn(async move { leader.change_voters(epoch, [1, 2, 4].into()).await });
        cluster.deliver_but(|one| one.message.kind != Heartbeat).await;
        assert_eq!(cluster.at(1, 1).status().voters.len(), 2);

        let during = cluster.read(1, 1).await;
        cluster.confirm(3).await;
        assert!(!during.is_finished(), "stores 1 and 3 are no quorum of the new voters");
        cluster.confirm(3).await;
        assert_eq!(done(before).await, Ok(7), "but they were when this one arrived");
        cluster.confirm(2).await;
        assert_eq!(done(during).await, Ok(7));
        cluster.finish(changed).await.unwrap();

        let after = cluster.read(1, 1).await;
        assert!(cluster.confirmations(3).is_empty(), "a removed peer is not asked");
        assert_eq!(cluster.finish(after).await, Ok(7));
        cluster.end().await;
    });
}

#[test]
fn a_leader_that_leaves_the_voters_does_not_count_itself() {
    run(async {
        let cluster = whole().await;
        let leader = cluster.at(1, 1);
        let epoch = leader.descriptor().epoch;
        let changed = tokio::spawn(async move { leader.change_voters(epoch, [2, 3].into()).await });
        cluster.settle().await;
        while cluster.at(1, 1).status().voters != [[2, 3]] {
            cluster.deliver(cluster.first(|_| true)).await;
        }
        let read = cluster.read(1, 1).await;
        cluster.confirm(2).await;
        assert!(!read.is_finished());
        cluster.confirm(3).await;
        assert_eq!(done(read).await, Ok(7));
        changed.abort();
        cluster.end().await;
    });
}
