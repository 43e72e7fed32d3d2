//! Linearizable reads: proof that this replica still leads, then a local read.
//!
//! ```text
//!   lone voter:   serving?  ── yes ────────────────────────────────▶ ReadPoint   no await, no lock
//!   more voters:  note the commit index ──▶ ask a quorum "still me?"
//!                 ──▶ wait until that index is applied ─────────────▶ ReadPoint
//!   follower:     ask the leader, which does the line above
//!                 ──▶ wait until applied here as far ───────────────▶ ReadPoint
//!
//!   ReadPoint ──▶ Region::read_…(point, work) ──▶ work reads the engine ──▶ same shape? ── answer
//! ```
//!
//! Reads that arrive together share a round. None joins a round in flight: its question may have
//! been answered before an earlier write was acknowledged elsewhere. There are two kinds of rounds:
//!
//! * From format level 5, [`confirm`] asks the other stores directly, with many rounds in flight.
//!   A read takes one round trip.
//! * Raft's round of heartbeats serves lower levels, leases, and reads that [`confirm`] cannot
//!   decide. A Region has one in flight, so a read may wait for two round trips.
//!
//! # Followers
//!
//! A follower answers with its own rows what the leader would have answered: it asks the leader how
//! far the log was committed, and waits until it has applied as much. The leader says nothing
//! before its majority has confirmed it. Expiry is decided by the leader's time, which comes with
//! its answer: the clocks of two machines differ, and a key must not be gone on one replica and
//! there again on the next.
//!
//! # The fence
//!
//! While a read waits, or while it runs, the Region may be split, and the half that it reads may be
//! led, written, moved away and cleared by others. So the shape is compared twice: after the wait,
//! with the epoch that the caller routed by; and after the work, when everything has been read. A
//! read whose Region has changed answers [`ReadError::StaleEpoch`], and the caller routes it again.
//! In the same way a read is given up whose replica lost its leadership and had its data replaced
//! by a snapshot meanwhile. No other code reads the engine for a client.
//!
//! A lease saves the round, where it is wanted: [`lease`].

mod confirm;
mod lease;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use neokv_encoding::region::Descriptor;
use neokv_engine::simulation::Place;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use openraft::metrics::WaitError;
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::confirm::Confirmations;
use self::confirm::Read;
use self::lease::Lease;
use crate::base::blocking::delay_at;
use crate::base::error::ReadError;
use crate::base::region_clock::RegionClock;
use crate::config::Config;
use crate::group::Raft;
use crate::state::published::Published;
use crate::state::types::TypeConfig;
use crate::transport::link::Sender;
use crate::transport::wire::{self, Confirmed};
use crate::transport::{MessageKind, TransportError};

/// Reads that may wait for a round.
const WAITING: usize = 65_536;

/// Most rounds that one follower has in flight, from format level 5.
const FOLLOWER_DEPTH: usize = 32;

const TOO_MANY: &str = "too many pending reads";
const NO_QUORUM: &str = "the leader cannot reach a quorum";
const SHUTTING_DOWN: &str = "the Region is shutting down";

/// Permission to read a Region: its replica here holds every write acknowledged before the read
/// began.
#[derive(Debug, Clone)]
pub struct ReadPoint {
    /// The Region as it was when the permission was given.
    pub descriptor: Arc<Descriptor>,
    /// The instant at which expiry is decided: milliseconds since 1970. Not before the stamp of any
    /// write that is applied here, nor, on one store, before that of an earlier read: what has
    /// expired for those has expired for this read. After a change of leader that does not hold
    /// for reads of the former one: they leave nothing in the log, so if its clock was ahead, a key
    /// that had expired for them lives again until the new leader's clock has come as far.
    pub now_ms: u64,
    /// Up to this time expiry is final. An entry in flight has an earlier stamp than `now_ms`, and
    /// may still extend a later deadline.
    pub(crate) settled_ms: u64,
    /// How often the data here had been replaced before leadership was looked at.
    pub(crate) replaced: u64,
}

type NotConfirmed = RaftError<TypeConfig, LinearizableReadError<TypeConfig>>;

type Asker = oneshot::Sender<Result<Confirmed, ReadError>>;

/// Reads that wait for the next round of either kind.
pub(crate) struct Asked {
    majority: mpsc::Receiver<Asker>,
    leader: mpsc::Receiver<Asker>,
}

/// Where the reads of one replica wait for a round. Clones share it.
#[derive(Clone)]
pub(crate) struct ReadRounds(Arc<Queues>);

struct Queues {
    majority: mpsc::Sender<Asker>,
    leader: mpsc::Sender<Asker>,
    region: u64,
    /// Set once the group runs.
    confirmer: OnceLock<Arc<Confirmer>>,
}

impl ReadRounds {
    /// The queues, and the ends that [`start`](Self::start) works on.
    pub(crate) fn new(region: u64) -> (ReadRounds, Asked) {
        let (majority, majority_asked) = mpsc::channel(WAITING);
        let (leader, leader_asked) = mpsc::channel(WAITING);
        let asked = Asked { majority: majority_asked, leader: leader_asked };
        let queues = Queues { majority, leader, region, confirmer: OnceLock::new() };
        (ReadRounds(Arc::new(queues)), asked)
    }

    /// Returns the task that makes the rounds of the queues. A replica makes one kind of them at a
    /// time, except while its role changes.
    pub(crate) fn start(
        &self,
        confirmer: Confirmer,
        asked: Asked,
    ) -> impl Future<Output = ()> + use<> {
        let confirmer = Arc::clone(self.0.confirmer.get_or_init(|| Arc::new(confirmer)));
        async move {
            let lease =
                &Lease::new(Arc::clone(&confirmer.config), Arc::clone(&confirmer.published));
            let majority =
                confirmer.make_rounds(asked.majority, 1, || confirmer.ask_majority(lease));
            let leader =
                confirmer.make_rounds(asked.leader, FOLLOWER_DEPTH, || confirmer.ask_leader());
            futures_util::future::join(majority, leader).await;
        }
    }

    /// Joins the next round of a leader: returns when a majority has confirmed this replica, and it
    /// has applied what was committed then.
    pub(crate) async fn join(&self) -> Result<Confirmed, ReadError> {
        self.join_as(false).await
    }

    /// Joins the next round of a follower: returns when the leader has answered, and this replica
    /// has applied as much as the leader said.
    pub(crate) async fn join_followers(&self) -> Result<Confirmed, ReadError> {
        self.join_as(true).await
    }

    async fn join_as(&self, follows: bool) -> Result<Confirmed, ReadError> {
        let (asker, wait) = oneshot::channel();
        match self.0.confirmer.get() {
            // Only Raft's rounds use and renew a lease.
            Some(confirmer) if follows || !confirmer.config.lease_reads => {
                confirmer.confirmations.gather(Read { reads: self.clone(), asker, follows });
            }
            _ => self.enqueue(if follows { &self.0.leader } else { &self.0.majority }, asker),
        }
        let confirmed = wait.await.map_err(|_| self.not_ready(SHUTTING_DOWN))?;
        delay_at(Place::Confirmed).await;
        confirmed
    }

    fn enqueue(&self, queue: &mpsc::Sender<Asker>, asker: Asker) {
        if let Err(TrySendError::Full(asker)) = queue.try_send(asker) {
            answer([asker], &Err(self.not_ready(TOO_MANY)));
        }
    }

    fn not_ready(&self, why: &'static str) -> ReadError {
        ReadError::NotReady { region: self.0.region, why }
    }
}

/// Tells the reads of a round what has become of it.
fn answer(round: impl IntoIterator<Item = Asker>, outcome: &Result<Confirmed, ReadError>) {
    for asker in round {
        // One that does not wait any more is not told.
        let _ = asker.send(outcome.clone());
    }
}

/// Finds out on behalf of reads that this replica may answer them.
pub(crate) struct Confirmer {
    pub(crate) raft: Raft,
    pub(crate) region: u64,
    pub(crate) clock: RegionClock,
    pub(crate) published: Arc<Published>,
    pub(crate) config: Arc<Config>,
    pub(crate) sender: Sender,
    pub(crate) confirmations: Arc<Confirmations>,
}

impl Confirmer {
    /// Makes rounds, each for all who wait when it begins, with up to `depth` in flight.
    async fn make_rounds<F>(
        &self,
        mut asked: mpsc::Receiver<Asker>,
        depth: usize,
        confirm: impl Fn() -> F,
    ) where
        F: Future<Output = Result<Confirmed, ReadError>>,
    {
        let limit = self.config.read_timeout * 2;
        let (mut rounds, mut round) = (FuturesUnordered::new(), Vec::new());
        loop {
            let overlaps = (1..depth).contains(&rounds.len());
            let shared = &self.confirmations.follower_rounds;
            let permit = overlaps.then(|| shared.try_acquire().ok()).flatten();
            let has_room = rounds.is_empty() || permit.is_some();
            tokio::select! {
                biased;
                Some(()) = rounds.next() => continue,
                count = asked.recv_many(&mut round, WAITING), if has_room => if count == 0 {
                    return;
                },
            }
            let (round, confirmed) = (std::mem::take(&mut round), confirm());
            rounds.push(async move {
                // Raft answers in time, unless its core waits for the disk. Reads do not wait too.
                let outcome = tokio::time::timeout(limit, confirmed).await;
                let busy = self.not_ready("the Raft group is blocked on disk I/O");
                answer(round, &outcome.unwrap_or(Err(busy)));
                drop(permit);
            });
        }
    }

    /// The majority confirms us, and we have applied what was committed when it was asked.
    async fn ask_majority(&self, lease: &Lease) -> Result<Confirmed, ReadError> {
        let mut slept = lease.slept();
        let mut age = lease.age(slept);
        let mut index = self.confirmed_within(age).await?;
        // The machine may have slept between our look at the clock and Raft's.
        if !age.is_zero() && lease.age(lease.slept()).is_zero() {
            (slept, age) = (lease.slept(), Duration::ZERO);
            index = self.confirmed_within(age).await?;
        }
        if age.is_zero() {
            lease.renewed(slept);
        }
        self.wait_applied(index).await?;
        Ok(Confirmed { index, now_ms: self.clock.now_ms() })
    }

    /// The majority has confirmed us, no longer ago than `age`. Returns the last entry that a read
    /// must see.
    async fn confirmed_within(&self, age: Duration) -> Result<u64, ReadError> {
        let option = LinearizerOption::new(Some(age), true);
        let option = option.with_wait_timeout(self.config.read_timeout);
        let linearizer = self.raft.get_read_linearizer(option).await;
        let linearizer = linearizer.map_err(|error| self.not_confirmed(error))?;
        Ok(linearizer.read_log_id().index())
    }

    fn not_confirmed(&self, error: NotConfirmed) -> ReadError {
        let forward = match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => forward,
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                return self.not_ready(NO_QUORUM);
            }
            RaftError::Fatal(fatal) => return self.stopped(&fatal),
        };
        if forward.reason == ForwardReason::LeadershipTransfer {
            return self.not_ready("a leader transfer is in progress");
        }
        let leader = forward.leader_node.map(|node| node.store);
        ReadError::NotLeader { region: self.region, leader }
    }

    /// The leader says how far we must have applied the log, and we have.
    async fn ask_leader(&self) -> Result<Confirmed, ReadError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let leader = metrics.current_leader.filter(|leader| *leader != self.sender.peer);
        let node = leader.and_then(|leader| metrics.membership_config.get_node(&leader).copied());
        let (Some(to), Some(node)) = (leader, node) else {
            return Err(self.not_ready("the Region has no known leader"));
        };
        let link = self.sender.link(to, node.store);
        let limit = self.config.read_timeout;
        let answer = link.ask_within(MessageKind::ReadIndex, wire::read_index_out(), limit).await;
        let answer = answer.and_then(wire::read_index_answer_in);
        let confirmed = answer.map_err(|error| match error {
            TransportError::Refused { .. } => self.not_ready("the leader is not ready"),
            _ => self.not_ready("the leader is not responding"),
        })?;
        self.wait_applied(confirmed.index).await?;
        Ok(confirmed)
    }

    /// Waits until the log is applied here up to this index.
    async fn wait_applied(&self, index: u64) -> Result<(), ReadError> {
        if self.published.applied_index() >= index {
            return Ok(());
        }
        let wait = self.raft.wait(Some(self.config.read_timeout));
        match wait.applied_index_at_least(Some(index), "a read").await {
            Ok(_) => Ok(()),
            Err(WaitError::Timeout(..)) => {
                Err(self.not_ready("the replica is behind in applying committed entries"))
            }
            Err(WaitError::ShuttingDown) => Err(self.stopped(&"the Raft group has shut down")),
        }
    }

    fn not_ready(&self, why: &'static str) -> ReadError {
        ReadError::NotReady { region: self.region, why }
    }

    fn stopped(&self, why: &dyn ToString) -> ReadError {
        ReadError::Stopped { region: self.region, why: Arc::from(why.to_string()) }
    }
}
