//! Confirms leadership in one round trip, with one message per store for all Regions that read.
//!
//! ```text
//!   reads of any Region ──▶ gathered ──▶ one batch ──▶ store 2: still my vote in 1, 4, 7?
//!                                                 └──▶ store 3: still my vote in 1, 7?
//!   later reads ──────────▶ gathered ──▶ the next batch, which does not wait for the first
//! ```
//!
//! Reads are gathered only while a thread is busy: until the tasks that are ready on the reader's
//! thread have run, and then until a Raft thread is free. No timer and no answer holds them back.
//!
//! # Why a read is not stale
//!
//! 1. **The batch is closed before anything is looked at or sent**, and an answer counts only for
//!    the batch of its message. So every step below happens after the read arrived. A leader that
//!    was paused may find old answers, but only for reads that are older still.
//! 2. **The leader serves in term `T`**, so it has applied an entry of `T`, and with it all that
//!    earlier terms committed. The read index is its commit index. That includes every position
//!    that has left in an append, so no replica has shown more ([`Published::read_index`]).
//! 3. **A voter says yes only while its durable vote is the leader's.** Raft saves a vote before it
//!    grants it, counts it for itself, or acknowledges an entry under it. A leader transfer is no
//!    exception, and a restart forgets nothing. So a voter that says yes had not helped a later
//!    term when the read arrived. A directory that may be an old copy says nothing
//!    ([`crate::health::fence`]). Nor does any peer but the one that was asked: ids are never
//!    reused.
//! 4. **A quorum of the newest configuration in the log says yes**, of both halves in a joint one.
//!    The leader counts only if it is a voter. Suppose that a later term had a leader when the read
//!    arrived. The first such leader had every committed entry, and Raft appends a configuration
//!    only once the previous one is committed. So it won under the newest configuration or the one
//!    before, and any two quorums of those share a voter, which contradicts 3. This is about the
//!    past, so a change of membership between question and answer does not matter.
//! 5. **The read index is applied**, and then the epoch is compared, which covers splits and merges
//!    ([`super`]).
//!
//! No step measures time. An answer promises nothing about the future, and neither end tells Raft
//! of it: it renews no lease, delays no election and wakes no hibernating replica. CheckQuorum
//! rests on the periodic heartbeats, and lease reads keep Raft's rounds, which renew the lease. A
//! suspended store does not serve, but its votes are true, so it answers.
//!
//! # Without a quorum
//!
//! Each Region of a batch is decided by itself, as soon as its own answers suffice. A store answers
//! from memory, without waiting for a Raft group or a disk. If a quorum has become impossible, or a
//! voter knows a later term, the Region's reads join Raft's round of heartbeats, which retries,
//! deposes a stale leader and names its successor. A store with [`IN_FLIGHT`] unanswered messages
//! is not asked. If the voters stay silent, the reads fail after `Config::read_timeout`.
//!
//! [`Published::read_index`]: crate::state::published::Published::read_index

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{Asker, Confirmer, NO_QUORUM, ReadRounds, TOO_MANY, WAITING, answer};
use crate::base::metrics;
use crate::config::Config;
use crate::inspection::{Outcome, Request};
use crate::state::types::{StoredMembership, Vote};
use crate::transport::confirmation::{self, Question, Verdict};
use crate::transport::wire::Confirmed;
use crate::transport::{Transport, TransportError};

/// Most unanswered messages to one store. They share a lane with heartbeats, and leave most of it.
const IN_FLIGHT: usize = 256;

/// Most rounds of this store's followers that overlap an earlier one of their Region.
const FOLLOWER_ROUNDS: usize = 1024;

/// The reads of one store on their way to a confirmation.
pub(crate) struct Confirmations {
    config: Arc<Config>,
    transport: Arc<dyn Transport>,
    /// The runtime of the Raft groups.
    runtime: Handle,
    /// The next batch. While it has reads, one [`NextBatch`] exists.
    gathered: Mutex<Vec<Read>>,
    /// A permit for each further message that may be in flight, by store.
    windows: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
    pub(super) follower_rounds: Semaphore,
}

/// A read that waits for the next batch.
pub(super) struct Read {
    pub(super) reads: ReadRounds,
    pub(super) asker: Asker,
    /// Whether it reads on a follower. Then it is only gathered here, and asks the leader.
    pub(super) follows: bool,
}

/// The duty to take the gathered reads. If a runtime shuts down and drops it, they fail.
struct NextBatch(Option<Arc<Confirmations>>);

impl NextBatch {
    fn take(&mut self) -> Option<(Arc<Confirmations>, Vec<Read>)> {
        let confirmations = self.0.take()?;
        let reads = std::mem::take(&mut *confirmations.gathered.lock());
        Some((confirmations, reads))
    }

    async fn run(mut self) {
        if let Some((confirmations, reads)) = self.take() {
            confirmations.confirm(reads).await;
        }
    }
}

impl Drop for NextBatch {
    fn drop(&mut self) {
        self.take();
    }
}

impl Confirmations {
    pub(crate) fn new(config: Arc<Config>, transport: Arc<dyn Transport>, runtime: Handle) -> Self {
        Confirmations {
            config,
            transport,
            runtime,
            gathered: Mutex::default(),
            windows: Mutex::default(),
            follower_rounds: Semaphore::new(FOLLOWER_ROUNDS),
        }
    }

    /// Adds a read to the next batch.
    pub(super) fn gather(self: &Arc<Self>, read: Read) {
        let mut gathered = self.gathered.lock();
        if gathered.len() >= WAITING {
            return answer([read.asker], &Err(read.reads.not_ready(TOO_MANY)));
        }
        gathered.push(read);
        if gathered.len() > 1 {
            return;
        }
        drop(gathered);
        let (batch, raft) = (NextBatch(Some(Arc::clone(self))), self.runtime.clone());
        // In a task of its own: the reader may be cancelled, or not polled for a while.
        Handle::try_current().as_ref().unwrap_or(&self.runtime).spawn(async move {
            tokio::task::yield_now().await;
            raft.spawn(batch.run());
        });
    }

    /// Confirms one batch. Ends when every store has answered, or the time is over.
    async fn confirm(&self, reads: Vec<Read>) {
        let (rounds, mut tallies): (Vec<Round>, Vec<Tally>) = begin_rounds(reads).unzip();
        let mut stores: BTreeMap<u64, Vec<(usize, u64)>> = BTreeMap::new();
        for (place, (round, tally)) in rounds.iter().zip(&mut tallies).enumerate() {
            for peer in &tally.open {
                if let Some(node) = round.members.get_node(peer) {
                    stores.entry(node.store).or_default().push((place, *peer));
                }
            }
            tally.decide(round);
        }
        let asked = stores.iter().map(|(store, asked)| self.ask(*store, asked, &rounds));
        let mut answers: FuturesUnordered<_> = asked.collect();
        let count = async {
            while let Some((asked, verdicts)) = answers.next().await {
                for (&(place, peer), verdict) in asked.iter().zip(verdicts) {
                    if let (Some(round), Some(tally)) = (rounds.get(place), tallies.get_mut(place))
                    {
                        tally.count(round, peer, verdict);
                    }
                }
            }
        };
        let _ = tokio::time::timeout(self.config.read_timeout, count).await;
        for (round, tally) in rounds.iter().zip(tallies) {
            answer(tally.askers, &Err(round.reads.not_ready(NO_QUORUM)));
        }
    }

    /// Asks one store about its peers in these rounds. Returns a verdict for each.
    async fn ask<'a>(
        &self,
        store: u64,
        asked: &'a [(usize, u64)],
        rounds: &[Round],
    ) -> (&'a [(usize, u64)], Vec<Verdict>) {
        let unknown = || vec![Verdict::Unknown; asked.len()];
        let new = || Arc::new(Semaphore::new(IN_FLIGHT));
        let window = Arc::clone(self.windows.lock().entry(store).or_insert_with(new));
        let Ok(_permit) = window.try_acquire() else { return (asked, unknown()) };
        let peers = asked.iter().filter_map(|(place, peer)| Some((rounds.get(*place)?, *peer)));
        let (questions, sent): (Vec<_>, Vec<_>) = peers
            .map(|(Round { confirmer, vote, index, .. }, peer)| {
                let exchanges = &confirmer.published.events.exchanges;
                let sent =
                    exchanges.begin(peer, Request::Confirm, vote.leader_id.term, [0, *index]);
                (Question { region: confirmer.region, peer, vote: *vote }, sent)
            })
            .unzip();
        metrics::CONFIRMATIONS.add(1);
        let message = confirmation::message(self.config.store_id, store, &questions);
        let verdicts = self.transport.call(store, message).await;
        let verdicts = verdicts.and_then(|body| confirmation::verdicts_in(body, questions.len()));
        for (place, sent) in sent.into_iter().enumerate() {
            sent.end(match verdicts.as_ref().map(|verdicts| verdicts.get(place)) {
                Ok(Some(Verdict::Yes)) => Outcome::Accepted,
                Ok(Some(Verdict::LaterTerm)) => Outcome::HigherVote,
                Ok(_) | Err(TransportError::Refused { .. }) => Outcome::Refused,
                Err(_) => Outcome::NoAnswer,
            });
        }
        (asked, verdicts.unwrap_or_else(|_| unknown()))
    }
}

/// Begins one round for each replica that leads, and passes the other reads on.
fn begin_rounds(reads: Vec<Read>) -> impl Iterator<Item = (Round, Tally)> {
    // A restarted replica has its predecessor's Region id, and none of its state.
    let mut replicas: BTreeMap<_, (ReadRounds, Vec<Asker>)> = BTreeMap::new();
    for Read { reads, asker, follows } in reads {
        if follows {
            reads.enqueue(&reads.0.leader, asker);
        } else {
            let replica = (reads.0.region, Arc::as_ptr(&reads.0).addr());
            replicas.entry(replica).or_insert_with(|| (reads, Vec::new())).1.push(asker);
        }
    }
    replicas.into_values().filter_map(|(reads, askers)| {
        let Some(round) = Round::begin(&reads) else {
            fall_back(&reads, askers);
            return None;
        };
        let own = round.confirmer.sender.peer;
        let open = round.members.voter_ids().filter(|peer| *peer != own).collect();
        Some((round, Tally { askers, yes: SmallVec::from_slice(&[own]), open }))
    })
}

/// Leaves reads to Raft's round of heartbeats.
fn fall_back(reads: &ReadRounds, askers: Vec<Asker>) {
    metrics::reads_fell_back(askers.len());
    askers.into_iter().for_each(|asker| reads.enqueue(&reads.0.majority, asker));
}

/// What the leader of one Region knew after the reads of a batch had arrived.
struct Round {
    reads: ReadRounds,
    confirmer: Arc<Confirmer>,
    vote: Vote,
    /// The read index.
    index: u64,
    members: Arc<StoredMembership>,
}

impl Round {
    /// `None` unless the replica serves, and Raft has published its newest configuration.
    fn begin(reads: &ReadRounds) -> Option<Round> {
        let confirmer = Arc::clone(reads.0.confirmer.get()?);
        let Confirmer { raft, published, sender, .. } = &*confirmer;
        let term = published.serving_term().filter(|_| sender.may_vote())?;
        let index = published.read_index();
        let (vote, members) = {
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, Arc::clone(&metrics.membership_config))
        };
        // The metrics may lag. If they are of this leadership, only its own entries can be newer.
        let leads = vote.committed && vote.leader_id.term == term;
        let is_newest = members.log_id().map_or(0, |id| id.index) >= published.own_membership();
        (leads && is_newest).then(|| Round {
            reads: reads.clone(),
            confirmer,
            vote,
            index,
            members,
        })
    }

    /// Answers reads that a quorum has confirmed, once the read index is applied.
    fn finish(&self, askers: Vec<Asker>) {
        let Round { reads, confirmer, vote, index, .. } = self;
        // Still the same term, so all that `begin` has read is of that term.
        if confirmer.published.serving_term() != Some(vote.leader_id.term) {
            return fall_back(reads, askers);
        }
        metrics::reads_confirmed(askers.len());
        let (confirmer, index) = (Arc::clone(confirmer), *index);
        if confirmer.published.applied_index() >= index {
            return answer(askers, &Ok(Confirmed { index, now_ms: confirmer.clock.now_ms() }));
        }
        // Not in the batch's task, where other Regions would wait.
        tokio::spawn(async move {
            let applied = confirmer.wait_applied(index).await;
            let now_ms = confirmer.clock.now_ms();
            answer(askers, &applied.map(|()| Confirmed { index, now_ms }));
        });
    }
}

/// The answers to one round so far.
struct Tally {
    /// Empty once the round is decided.
    askers: Vec<Asker>,
    /// The peers that have said yes, and the leader.
    yes: SmallVec<[u64; 4]>,
    /// The voters that have not answered.
    open: SmallVec<[u64; 4]>,
}

impl Tally {
    fn count(&mut self, round: &Round, peer: u64, verdict: Verdict) {
        self.open.retain(|other| *other != peer);
        match verdict {
            Verdict::Yes => self.yes.push(peer),
            Verdict::Unknown => {}
            // The others may be silent, and Raft should hear of that term now.
            Verdict::LaterTerm => self.open.clear(),
        }
        self.decide(round);
    }

    fn decide(&mut self, round: &Round) {
        if self.askers.is_empty() {
            return;
        }
        let is_quorum = |has: &dyn Fn(&u64) -> bool| {
            let mut halves = round.members.get_joint_config().iter();
            halves.all(|voters| voters.iter().filter(|peer| has(peer)).count() > voters.len() / 2)
        };
        if is_quorum(&|peer| self.yes.contains(peer)) {
            round.finish(std::mem::take(&mut self.askers));
        } else if !is_quorum(&|peer| self.yes.contains(peer) || self.open.contains(peer)) {
            fall_back(&round.reads, std::mem::take(&mut self.askers));
        }
    }
}
