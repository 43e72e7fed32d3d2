//! The task that turns submissions into entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::region::{Epoch, RegionState};
use neokv_engine::RowKeys;
use neokv_engine::simulation::Place;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, ForwardToLeader};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::evaluate::Evaluations;
pub(crate) use self::evaluate::{EvaluationParts, EvaluatorSlot};
use self::responder::{EntryResponder, Offer};
use self::stamps::Stamps;
use super::answer::{AnswerReceiver, AnswerSender, UntakenReplies};
use super::caller::{Caller, Done, Progress};
use super::in_flight::{AllInFlight, EntryEvents, InFlight};
use super::queue::{CommandTraits, Draft, EntryLimits, Queue, Returned, Submission};
use super::quota::{QueueQuota, Share};
use super::round::{Floor, Round, Rounds};
use super::window::Window;
use crate::base::blocking::delay_at;
use crate::base::error::ProposeError;
use crate::base::level::ActiveLevel;
use crate::base::metrics;
use crate::base::overtaking::Overtaking;
use crate::base::region_clock::RegionClock;
use crate::config::Config;
use crate::group::{self, Raft};
use crate::health::flow::{Credit, FlowControl};
use crate::machine::loader::Loader;
use crate::machine::{ApplyError, Outcome, StateMachine};
use crate::state::published::Published;
use crate::state::shape::Shape;
use crate::state::types::{CommittedLeaderId, Data, Responder, TypeConfig};

/// Pause before an entry is offered again to a leader that has just been elected and has not heard
/// from its majority.
const LEASE_RETRY: Duration = Duration::from_millis(10);

/// A submission gets a millisecond more for this many bytes.
const BYTES_PER_MILLISECOND: usize = 8 << 10;

type InFlightOf<M> = InFlight<<M as StateMachine>::Command, <M as StateMachine>::Reply>;
type SubmissionOf<M> = Submission<<M as StateMachine>::Command, <M as StateMachine>::Reply>;
type ReturnedOf<M> = Returned<<M as StateMachine>::Command, <M as StateMachine>::Reply>;
type DraftOf<M> = Draft<<M as StateMachine>::Command, <M as StateMachine>::Reply>;

/// One Region's proposer.
pub(crate) struct Proposer<M: StateMachine> {
    parts: ProposerParts<M>,
    limits: EntryLimits,
    timeout: Duration,
    /// How much longer writes may take while a committed entry is being applied.
    apply_grace: Duration,
    level: ActiveLevel,
    /// How often an entry is offered again while the leader has no lease.
    lease_retries: u32,
    queue: Mutex<Queue<M::Command, M::Reply>>,
    in_flight: AllInFlight<M::Command, M::Reply>,
    window: Window,
    floor: Floor,
    /// No entry in flight was stamped before this time.
    busy_since_ms: AtomicU64,
    pub(crate) overtaking: Arc<Overtaking>,
    wake: Notify,
}

/// What a [`Proposer`] is made from.
pub(crate) struct ProposerParts<M: StateMachine> {
    pub(crate) region: u64,
    pub(crate) machine: Arc<M>,
    pub(crate) published: Arc<Published>,
    pub(crate) shape: Arc<Shape>,
    pub(crate) clock: RegionClock,
    pub(crate) quota: QueueQuota,
    pub(crate) untaken: UntakenReplies,
    pub(crate) flow: Arc<FlowControl>,
    pub(crate) loader: Arc<Loader>,
}

impl<M: StateMachine> CommandTraits<M::Command> for M {
    fn weight(&self, command: &M::Command) -> usize {
        StateMachine::weight(self, command)
    }
    fn alone(&self, command: &M::Command) -> bool {
        StateMachine::alone(self, command)
    }
}

impl<M: StateMachine> Proposer<M> {
    /// A proposer; [`run`](Self::run) must be spawned.
    pub(crate) fn new(parts: ProposerParts<M>, config: &Config) -> Arc<Proposer<M>> {
        let retries = config.heartbeat.as_millis() / LEASE_RETRY.as_millis();
        Arc::new(Proposer {
            overtaking: Arc::new(Overtaking::new(parts.clock.clone())),
            parts,
            limits: EntryLimits::from(config),
            timeout: config.propose_timeout,
            busy_since_ms: AtomicU64::new(0),
            apply_grace: config.operation_limit() - config.propose_timeout,
            level: config.level.clone(),
            lease_retries: u32::try_from(retries).unwrap_or(u32::MAX).max(1),
            queue: Mutex::new(Queue::default()),
            in_flight: AllInFlight::default(),
            window: Window::new(config),
            floor: Floor::default(),
            wake: Notify::new(),
        })
    }

    /// Queues the commands of one caller, who routed by this epoch; what becomes of them arrives on
    /// the channel.
    pub(crate) fn submit(
        &self,
        epoch: Epoch,
        commands: Vec<M::Command>,
        caller: Option<&Caller>,
    ) -> Result<AnswerReceiver<M::Command, M::Reply>, ProposeError> {
        let ProposerParts { region, machine, quota, .. } = &self.parts;
        let (region, version) = (*region, epoch.version);
        // From here on the caller has an answer to wait for, whatever happens to its commands.
        let ((mut answer, wait), now) = (AnswerSender::new(), Instant::now());
        answer.caller = caller.map(|caller| (caller.clone(), now));
        let returned = Returned { commands, version, answer, deadline: now + self.timeout };
        let mut submission = Submission::new(returned, &**machine);
        submission.deadline +=
            Duration::from_millis((submission.weight / BYTES_PER_MILLISECOND) as u64);
        // The fence: a caller that saw another shape gets its commands back at once.
        if !self.accepts(version) {
            self.misrouted(vec![submission]);
            return Ok(wait);
        }
        let (bytes, limit) = (submission.heaviest, self.limits.command_bytes);
        if bytes > limit {
            return Err(ProposeError::TooBig { bytes, limit });
        }
        // Two bounds on what waits: bytes in the whole store, commands in this Region.
        let busy = || ProposeError::Busy { region, waiting: quota.used() };
        let bytes = submission.weight;
        let excess =
            || self.may_exceed(&self.queue.lock(), &submission).then(|| quota.take_always(bytes));
        submission.share = Some(quota.take(bytes).or_else(excess).ok_or_else(busy)?);
        let wake = {
            // Compared under the lock under which they change: whoever closes or stalls the queue
            // answers what is in it, and finds nothing that comes later.
            let mut queue = self.queue.lock();
            if queue.is_closed() {
                drop(queue);
                return if self.parts.shape.is_removed() {
                    self.misrouted(vec![submission]);
                    Ok(wait)
                } else {
                    Err(self.closed())
                };
            }
            if queue.is_stalled() {
                return Err(ProposeError::NoSpace);
            }
            let has_room = queue.has_room(submission.commands.len(), &self.limits);
            if !has_room && !self.may_exceed(&queue, &submission) {
                return Err(busy());
            }
            queue.push(submission);
            self.window.is_open(queue.bytes())
        };
        // Without room in the window the proposer sleeps on: an entry that ends wakes it.
        if wake {
            self.wake.notify_one();
        }
        Ok(wait)
    }

    /// Whether a submission may wait although the queue is full.
    #[cold]
    fn may_exceed(&self, queue: &Queue<M::Command, M::Reply>, new: &SubmissionOf<M>) -> bool {
        new.commands.iter().all(|it| self.parts.machine.is_urgent(it)) || queue.is_newcomer(new)
    }

    /// Whether the Region takes writes that were routed by this version of its epoch.
    fn accepts(&self, version: u64) -> bool {
        let descriptor = self.parts.shape.descriptor();
        descriptor.epoch.version == version
            && descriptor.state == RegionState::Normal
            && !self.parts.shape.is_removed()
    }

    /// The task. Ends when the queue is closed.
    pub(crate) async fn run(
        self: Arc<Self>,
        raft: Raft,
        rounds: Rounds,
        parts: EvaluationParts<M>,
    ) {
        let mut credit = Credit::default();
        let (mut stamps, mut evaluations) = (Stamps::new(), Evaluations::new(parts));
        while let Some(bytes) = self.ready().await {
            if self.parts.published.sleep.is_asleep() {
                Box::pin(group::wake_leader(&raft, &self.parts.published, self.timeout / 4)).await;
            }
            if self.parts.untaken.are_too_many() {
                Box::pin(self.parts.untaken.wait()).await;
            }
            let balance = match self.limit() {
                Some(limit) => Box::pin(self.throttle(&mut credit, limit)).await,
                None => Some(usize::MAX),
            };
            let Some(balance) = balance else { continue };
            let is_eager = self.window.is_eager(bytes.min(balance));
            let round = if is_eager { None } else { rounds.next().await };
            let Some((epoch, draft, cost)) = self.cut(balance) else { continue };
            credit.spend(cost);
            self.hint(&draft.commands);
            if self.is_evaluated(&mut evaluations, &draft) {
                let state = (&mut evaluations, &mut stamps);
                Box::pin(self.evaluate(&raft, state, (epoch, draft, round))).await;
                continue;
            }
            // In this order: a stamp of a new era must not get the time from before the rewind.
            let applied = self.parts.published.clock();
            let now_ms = self.parts.clock.now_ms();
            if self.window.in_flight() == 1 {
                self.busy_since_ms.store(now_ms, Ordering::Release);
            }
            let stamp = stamps.next(draft.commands.len(), now_ms, applied);
            let command = self.parts.machine.encode_at(self.level.get(), stamp, &draft.commands);
            metrics::proposed(draft.commands.len(), self.parts.quota.used());
            let Some(entry) = self.begin(epoch.version, draft, round) else { continue };
            let offer = Offer { epoch, command, retries: self.lease_retries, evaluated: None };
            delay_at(Place::Stamped).await;
            Arc::clone(&self).offer_to_raft(raft.clone(), entry, offer).await;
        }
    }

    /// Has the rows of an entry looked up while it is on its way.
    fn hint(&self, commands: &[M::Command]) {
        if self.loader().wants_hints() {
            let mut keys = RowKeys::default();
            keys.reserve(commands.len());
            commands.iter().for_each(|command| self.parts.machine.prefetch(command, &mut keys));
            self.loader().pool.hint(keys.len(), |rows| *rows = keys);
        }
    }

    pub(crate) fn loader(&self) -> &Loader {
        &self.parts.loader
    }

    /// Waits until there is something to propose and the window has room; returns how many bytes
    /// wait. `None`: the queue is closed.
    async fn ready(&self) -> Option<usize> {
        loop {
            {
                let queue = self.queue.lock();
                if queue.is_closed() {
                    return None;
                }
                if !queue.is_empty() && self.window.is_open(queue.bytes()) {
                    return Some(queue.bytes());
                }
            }
            self.wake.notified().await;
        }
    }

    /// The next entry and its cost, if the window still has room. Submissions that were made for
    /// another shape of the Region go back to their callers.
    fn cut(&self, credit: usize) -> Option<(Epoch, DraftOf<M>, usize)> {
        let mut queue = self.queue.lock();
        if !self.window.is_open(queue.bytes()) {
            return None;
        }
        // The epoch is read once: the entry carries the one that its commands fit.
        let epoch = self.parts.shape.descriptor().epoch;
        let shed = self.arbitrate(&mut queue, credit);
        let cut = queue.cut(epoch.version, credit, &self.limits, &*self.parts.machine);
        let draft = cut.draft.inspect(|draft| self.window.proposed(draft.bytes));
        // Outside the lock: callers that are told may submit again.
        drop(queue);
        self.refuse_shed(shed);
        let (abandoned, stale) = cut.stale.into_iter().partition(|one| one.answer.is_abandoned());
        self.refuse_waiting(abandoned, "the client disconnected while the write was pending");
        self.misrouted(stale);
        Some((epoch, draft?, cut.cost))
    }

    /// An entry that is about to be handed to Raft; `None` if the disk is full or the replica is
    /// suspended by now, and nothing happens.
    fn begin(
        self: &Arc<Self>,
        version: u64,
        draft: DraftOf<M>,
        round: Option<Round>,
    ) -> Option<Arc<InFlightOf<M>>> {
        let events: Arc<dyn EntryEvents<M::Command, M::Reply>> = Arc::clone(self) as _;
        let entry = InFlight::new(version, (draft.waiters, draft.bytes), round, events);
        self.in_flight.add(&entry);
        // What is in flight when the disk becomes full is given up, and so is what waits. The draft
        // was neither since it was cut: it is the one here that can be refused.
        if self.queue.lock().is_stalled() {
            entry.fail(&ProposeError::NoSpace);
            return None;
        }
        if let Some(why) = self.parts.published.suspended() {
            entry.fail(&ProposeError::NotReady { region: self.parts.region, why: why.why() });
            return None;
        }
        Some(entry)
    }

    /// Hands an entry to Raft.
    async fn offer_to_raft(self: Arc<Self>, raft: Raft, entry: Arc<InFlightOf<M>>, offer: Offer) {
        let data = Data::Command { epoch: offer.epoch, command: offer.command.clone() };
        let term = offer.evaluated.as_ref().map(|evaluated| evaluated.term);
        let responder = Responder::new(EntryResponder {
            proposer: Arc::clone(&self),
            offered: entry.round().map(|_| std::time::Instant::now()),
            entry,
            offer,
            raft: raft.clone(),
            runtime: tokio::runtime::Handle::current(),
        });
        let offered = match term.map(CommittedLeaderId::new) {
            Some(leader) => raft.write(data).responder(responder).with_leader(leader).await,
            None => raft.client_write_ff(data, Some(responder)).await,
        };
        match offered {
            // A panic is told by whoever watches the group, so that the replica starts again.
            Ok(()) | Err(Fatal::Panicked) => {}
            Err(fatal) => self.parts.published.stop(&fatal.to_string()),
        }
    }

    /// The outcomes of an entry's commands, and the commands themselves if a caller needs them
    /// back.
    fn distribute(&self, entry: &InFlightOf<M>, outcomes: Vec<Outcome<M::Reply>>, payload: &Bytes) {
        // A command that was refused was so by this shape, or by one before it.
        let descriptor = self.parts.shape.descriptor();
        let left_out = entry.commands().saturating_sub(outcomes.len());
        let misrouted = outcomes.iter().filter(|one| matches!(one, Outcome::Misrouted)).count();
        // Mostly every command has its reply, and nobody needs the commands again.
        if left_out == 0 && misrouted == 0 {
            return entry.succeed(outcomes, Vec::new(), &descriptor);
        }
        metrics::left_out(left_out);
        metrics::misrouted(misrouted);
        match self.parts.machine.decode(payload) {
            Ok(commands) => entry.succeed(outcomes, commands, &descriptor),
            Err(error) => entry.fail(&undecodable(&error)),
        }
    }

    fn error(&self, error: ClientWriteError<TypeConfig>) -> ProposeError {
        match error {
            ClientWriteError::ForwardToLeader(forward) => self.elsewhere(&forward),
            other => ProposeError::Unknown { why: Arc::from(other.to_string()) },
        }
    }

    fn elsewhere(&self, forward: &ForwardToLeader<TypeConfig>) -> ProposeError {
        let region = self.parts.region;
        match forward.reason {
            ForwardReason::LeadershipTransfer => {
                ProposeError::NotReady { region, why: "a leader transfer is in progress" }
            }
            _ => {
                let leader = forward.leader_node.map(|node| node.store);
                ProposeError::NotLeader { region, leader }
            }
        }
    }

    /// Called once in a while: a Region that was not written to since the last call gives back the
    /// memory that its writes needed.
    pub(crate) fn release_memory(&self) {
        if self.queue.lock().release_memory() {
            self.in_flight.release_memory();
        }
    }

    /// For how many submissions and entries there is memory.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> (usize, usize) {
        (self.queue.lock().capacity(), self.in_flight.capacity())
    }

    /// Refuses the submissions that are queued and those that come.
    pub(crate) fn close(&self) {
        let waiting = self.queue.lock().close();
        self.end(waiting);
        self.wake.notify_one();
    }

    /// Answers submissions that will not be proposed, because the queue is closed. Where the Region
    /// has left this store they go back to their callers, who route them again.
    fn end(&self, submissions: Vec<SubmissionOf<M>>) {
        if self.parts.shape.is_removed() {
            self.misrouted(submissions);
        } else {
            refuse::<M>(submissions, &self.closed());
        }
    }

    /// Gives submissions back to their callers, who route them again.
    fn misrouted(&self, submissions: Vec<SubmissionOf<M>>) {
        if submissions.is_empty() {
            return;
        }
        let descriptor = self.parts.shape.descriptor();
        for mut submission in submissions {
            metrics::misrouted(submission.commands.len());
            let back = |command| Done::Misrouted { command, descriptor: Arc::clone(&descriptor) };
            let done = submission.commands.into_iter().map(back).collect();
            submission.answer.send(Ok(Progress { done, rest: Vec::new() }));
        }
    }

    /// The window has room again: wakes the task if there is something to propose. What is queued
    /// from now on finds the room itself, see [`submit`](Self::submit).
    fn wake_for_waiting(&self) {
        if !self.queue.lock().is_empty() {
            self.wake.notify_one();
        }
    }

    /// What is said while the queue is closed.
    fn closed(&self) -> ProposeError {
        let why = self.parts.published.stopped();
        let why = why.unwrap_or_else(|| Arc::from("the store is shutting down"));
        ProposeError::Stopped { region: self.parts.region, why }
    }

    /// Entries in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.window.in_flight()
    }
}

impl<M: StateMachine> EntryEvents<M::Command, M::Reply> for Proposer<M> {
    fn put_back(&self, left: Vec<ReturnedOf<M>>) {
        let ProposerParts { machine, quota, .. } = &self.parts;
        let back = left.into_iter().map(|returned| {
            let mut submission = Submission::new(returned, &**machine);
            submission.share = Some(quota.take_always(submission.weight));
            submission
        });
        let back: Vec<SubmissionOf<M>> = back.collect();
        let mut queue = self.queue.lock();
        if queue.is_closed() {
            drop(queue);
            self.end(back);
        } else if queue.is_stalled() {
            drop(queue);
            refuse::<M>(back, &ProposeError::NoSpace);
        } else {
            queue.put_back(back);
        }
    }

    fn count_replies(&self, done: &[Done<M::Command, M::Reply>]) -> Option<Share> {
        self.parts.untaken.count_outcomes(&*self.parts.machine, done)
    }

    fn settled(&self) {
        self.window.settled();
        self.wake_for_waiting();
    }

    fn finished(&self, bytes: usize) {
        self.window.finished(bytes);
        self.wake_for_waiting();
    }
}

/// Answers submissions of which nothing has been done with an error.
fn refuse<M: StateMachine>(submissions: Vec<SubmissionOf<M>>, error: &ProposeError) {
    for mut submission in submissions {
        submission.answer.send(Err(error.clone()));
    }
}

fn undecodable(error: &ApplyError) -> ProposeError {
    ProposeError::Unknown { why: Arc::from(error.to_string()) }
}

mod admission;
mod chain;
mod evaluate;
mod give_up;
mod hold;
mod responder;
mod stamps;

#[cfg(test)]
mod waiting_tests;
