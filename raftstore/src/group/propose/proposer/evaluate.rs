//! The proposer's part in an evaluated entry: see [`crate::machine::evaluator`].

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use neokv_encoding::hlc;
use neokv_encoding::region::Epoch;
use neokv_engine::simulation;
use neokv_engine::{Engine, Unapplied};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::chain::{Chain, End, Link, Predecessor};
use super::responder::Evaluated;
use super::stamps::Stamps;
use super::{DraftOf, InFlightOf, Offer, Proposer};
use crate::base::blocking::blocking;
use crate::base::error::ProposeError;
use crate::base::metrics;
use crate::group::Raft;
use crate::group::propose::queue::Draft;
use crate::group::propose::round::Round;
use crate::group::read::ReadRounds;
use crate::log::GroupLog;
use crate::machine::attachments::Attachments;
use crate::machine::evaluator::{Evaluation, EvaluationContext, Evaluator, Projection};
use crate::machine::{Outcome, StateMachine};
use crate::state::published::EvaluatedEntry;

/// How often the log is checked while it holds an entry that the proposer did not make.
const POLL: Duration = Duration::from_millis(1);

/// So many entries after one that needed an evaluation are evaluated too. The effects of a plain
/// entry are unknown until it is applied, so a script behind it would wait for a round trip.
const LINGER: u32 = 32;

/// The evaluator of a store, once it has one.
pub(crate) type EvaluatorSlot<M> = Arc<OnceLock<Arc<dyn Evaluator<M>>>>;

/// What a proposer needs for evaluations.
pub(crate) struct EvaluationParts<M: StateMachine> {
    pub(crate) evaluator: EvaluatorSlot<M>,
    pub(crate) engine: Engine,
    pub(crate) log: Arc<GroupLog>,
    pub(crate) reads: ReadRounds,
}

/// What the proposer's task remembers between evaluations.
pub(super) struct Evaluations<M: StateMachine> {
    parts: EvaluationParts<M>,
    /// The entries in flight, if they are all evaluated.
    chain: Weak<Chain>,
    /// Whether the last evaluation returned a projection.
    projects: bool,
    /// What is left of [`LINGER`].
    linger: u32,
}

impl<M: StateMachine> Evaluations<M> {
    pub(super) fn new(parts: EvaluationParts<M>) -> Evaluations<M> {
        Evaluations { parts, chain: Weak::new(), projects: false, linger: 0 }
    }
}

/// An evaluation that is about to run.
struct Prepared {
    cx: EvaluationContext,
    now_ms: u64,
    chain: Arc<Chain>,
    before: Option<Predecessor>,
    earlier: Unapplied,
}

/// An evaluation that has run, until it is known whether it took effect.
struct Pending<M: StateMachine> {
    commands: Vec<M::Command>,
    evaluation: Evaluation<M::Reply>,
    term: u64,
    /// The time of its stamp.
    now_ms: u64,
    /// See [`Projection::held`].
    held: usize,
    /// See [`Projection::shows_data`].
    shows_data: bool,
    link: Link,
    /// Keeps its rows where apply finds them.
    _listed: Option<Arc<EvaluatedEntry>>,
}

impl<M: StateMachine> Proposer<M> {
    /// Whether a draft is evaluated. Called once for each, in order.
    pub(super) fn is_evaluated(&self, state: &mut Evaluations<M>, draft: &DraftOf<M>) -> bool {
        let Some(evaluator) = state.parts.evaluator.get() else { return false };
        if evaluator.is_needed(self.parts.region, &draft.commands)
            || !draft.attachments().is_empty()
        {
            state.linger = LINGER;
            return true;
        }
        let lingers = state.linger > 0
            && state.projects
            && !self.parts.published.sole()
            && draft.bytes < self.limits.entry_bytes / 2
            && !draft.commands.iter().any(|command| self.parts.machine.alone(command));
        state.linger = state.linger.saturating_sub(1);
        if !lingers {
            state.chain = Weak::new();
        }
        lingers
    }

    /// Evaluates a draft, and proposes the resulting writes.
    pub(super) async fn evaluate(
        self: &Arc<Self>,
        raft: &Raft,
        (state, stamps): (&mut Evaluations<M>, &mut Stamps),
        (epoch, draft, round): (Epoch, DraftOf<M>, Option<Round>),
    ) {
        let lengths = draft.waiters.iter().map(|waiter| waiter.count);
        let attachments = draft.attachments().in_submissions(lengths);
        let Draft { commands, bytes, mut waiters } = draft;
        let prepared = self.prepare(state, stamps, epoch, commands.len()).await;
        let began = Instant::now();
        let evaluated = match prepared {
            Ok(prepared) => {
                self.run_evaluator((state, stamps), epoch, prepared, (commands, attachments)).await
            }
            Err(error) => Err(error),
        };
        // The time that a script takes does not count against the write timeout.
        waiters.iter_mut().for_each(|waiter| waiter.deadline += began.elapsed());
        // A short script may have a long reply, and many of them may wait for a quorum.
        let held = evaluated.as_ref().map_or(0, |pending| pending.held);
        self.window.grow(held);
        let draft = Draft { commands: Vec::new(), bytes: bytes + held, waiters };
        let (entry, mut pending) = match (self.begin(epoch.version, draft, round), evaluated) {
            (Some(entry), Ok(pending)) => (entry, pending),
            (Some(entry), Err(error)) => return entry.fail(&error),
            (None, Ok(pending)) => return (pending.evaluation.settle)(false),
            (None, Err(_)) => return,
        };
        let (this, term) = (Arc::clone(self), pending.term);
        let Some(command) = pending.evaluation.payload.take() else {
            let reads = state.parts.reads.clone();
            tokio::spawn(async move { this.finish_read(&entry, pending, &reads, epoch).await });
            return;
        };
        metrics::proposed(pending.commands.len(), self.parts.quota.used());
        let ((verdict, told), waiting) = (oneshot::channel(), Arc::clone(&entry));
        tokio::spawn(async move {
            // Raft drops the entry of a Region that stops, and `InFlight` tells its callers.
            if let Ok(verdict) = told.await {
                this.finish_write(&waiting, pending, verdict).await;
            }
        });
        let evaluated = Some(Evaluated { term, verdict });
        let offer = Offer { epoch, command, retries: self.lease_retries, evaluated };
        Arc::clone(self).offer_to_raft(raft.clone(), entry, offer).await;
    }

    /// Finds the state to evaluate on, and stamps the entry.
    async fn prepare(
        &self,
        state: &mut Evaluations<M>,
        stamps: &mut Stamps,
        epoch: Epoch,
        commands: usize,
    ) -> Result<Prepared, ProposeError> {
        let published = &self.parts.published;
        let tenure = |term| (term, epoch.version, hlc::era(published.clock()));
        let continued = std::mem::take(&mut state.chain).upgrade().and_then(|chain| {
            let term = published.serving_term()?;
            Some((chain.take_end(tenure(term))?, chain, term))
        });
        let (term, chain, before, clock, rows) = match continued {
            Some((End { projection: Projection { clock, rows, .. }, last }, chain, term)) => {
                (term, chain, Some(last), clock, rows)
            }
            None => {
                let term = self.drain(&state.parts.log).await?;
                (term, Chain::new(tenure(term)), None, published.clock(), Unapplied::default())
            }
        };
        state.chain = Arc::downgrade(&chain);
        let now_ms = self.parts.clock.now_ms();
        if before.is_none() {
            self.busy_since_ms.store(now_ms, Ordering::Release);
        }
        let cx = EvaluationContext {
            engine: state.parts.engine.clone(),
            descriptor: self.parts.shape.descriptor(),
            term,
            clock,
            stamp: stamps.next(commands, now_ms, clock),
            level: self.level.get(),
        };
        Ok(Prepared { cx, now_ms, chain, before, earlier: rows })
    }

    /// Waits until the whole log is applied. Returns the term that this replica leads.
    async fn drain(&self, log: &GroupLog) -> Result<u64, ProposeError> {
        let published = &self.parts.published;
        let not_ready = |why| ProposeError::NotReady { region: self.parts.region, why };
        let timed_out = not_ready("timed out waiting for earlier writes");
        let give_up = Instant::now() + self.timeout;
        // The draft itself counts as in flight.
        let drained = self.window.until(|in_flight| in_flight <= 1);
        if self.window.in_flight() > 1 && tokio::time::timeout_at(give_up, drained).await.is_err() {
            return Err(timed_out);
        }
        // Entries that change the Region, and those from before a restart, are not in the window.
        let is_behind = || log.ends().1.is_some_and(|id| id.index > published.applied_index());
        while published.serving() && is_behind() {
            if Instant::now() >= give_up {
                return Err(timed_out);
            }
            tokio::time::sleep(POLL).await;
        }
        published.serving_term().ok_or_else(|| not_ready("its leader is changing"))
    }

    /// Runs the evaluator on a thread that may block, and adds the result to the chain.
    async fn run_evaluator(
        &self,
        (state, stamps): (&mut Evaluations<M>, &mut Stamps),
        epoch: Epoch,
        Prepared { cx, now_ms, chain, before, earlier }: Prepared,
        (commands, attachments): (Vec<M::Command>, Attachments),
    ) -> Result<Pending<M>, ProposeError> {
        let evaluator =
            state.parts.evaluator.get().filter(|_| self.accepts(epoch.version)).cloned();
        let (term, limit) = (cx.term, self.window.limit());
        let overtaking = Arc::clone(&self.overtaking);
        let evaluated = blocking(move || {
            let Some(evaluator) = evaluator else {
                let outcomes = commands.iter().map(|_| Outcome::Misrouted).collect();
                let refused = Evaluation { outcomes, payload: None, settle: Box::new(drop) };
                return (commands, refused, None);
            };
            let _misses = cx.engine.count_misses();
            let (evaluation, projection) = simulation::with_stalls(|| {
                evaluator.evaluate_after(&cx, earlier, &overtaking, &commands, &attachments)
            });
            // Large effects end the chain, and are freed on this thread.
            (commands, evaluation, projection.filter(|it| it.rows.bytes() <= limit))
        });
        let why = "an internal error ended the evaluation of the command";
        let failed = |_| ProposeError::NotReady { region: self.parts.region, why };
        let evaluated = evaluated.await;
        self.overtaking.reset();
        let (commands, evaluation, mut projection) = evaluated.map_err(failed)?;
        state.projects = projection.is_some();
        // No later entry may leave the clock at a value that a link of this chain expects.
        projection.iter().for_each(|projection| stamps.skip_to(projection.clock));
        let held = projection.as_ref().map_or(0, |projection| projection.held);
        let shows_data = projection.as_ref().is_none_or(|projection| projection.shows_data);
        let rows = projection.as_mut().and_then(|projection| projection.writes.take());
        let entry = evaluation.payload.clone().zip(rows);
        let listed = &self.parts.published.evaluated;
        let _listed = entry.map(|(payload, rows)| listed.add(EvaluatedEntry { payload, rows }));
        let link = chain.add(before, projection);
        Ok(Pending { commands, evaluation, term, now_ms, held, shows_data, link, _listed })
    }

    /// Ends an evaluation that wrote nothing. It counts if this replica still led then, and if what
    /// it has read from earlier links has taken effect.
    async fn finish_read(
        &self,
        entry: &InFlightOf<M>,
        mut pending: Pending<M>,
        reads: &ReadRounds,
        epoch: Epoch,
    ) {
        let published = &self.parts.published;
        let is_confirmed =
            !pending.shows_data || published.may_read_alone() || reads.join().await.is_ok();
        if !is_confirmed {
            // The earlier links may wait for a quorum much longer.
            return drop(self.release(entry, pending, false));
        }
        let is_valid = pending.link.turn().await
            && published.serving_term() == Some(pending.term)
            && self.accepts(epoch.version);
        self.advance_settled(&pending, is_valid && pending.shows_data);
        self.release(entry, pending, is_valid).release(is_valid);
    }

    /// Ends an evaluation whose entry was applied, with or without effect, or has failed.
    async fn finish_write(
        &self,
        entry: &InFlightOf<M>,
        mut pending: Pending<M>,
        verdict: Result<bool, ProposeError>,
    ) {
        match verdict {
            Ok(has_effect) => {
                let is_unbroken = pending.link.turn().await && has_effect;
                self.advance_settled(&pending, is_unbroken);
                self.release(entry, pending, has_effect).release(is_unbroken);
            }
            Err(error @ ProposeError::Unknown { .. }) => entry.fail(&error),
            Err(error) => {
                (pending.evaluation.settle)(false);
                entry.fail(&error);
            }
        }
    }

    /// Once a link and all before it have taken effect, whatever is in flight was stamped later.
    /// The applied clock does not show that while the links only read.
    fn advance_settled(&self, pending: &Pending<M>, is_unbroken: bool) {
        if is_unbroken {
            self.busy_since_ms.store(pending.now_ms, Ordering::Release);
        }
    }

    /// Hands out the replies of an evaluation that took effect, and else the commands.
    fn release(&self, entry: &InFlightOf<M>, pending: Pending<M>, is_valid: bool) -> Link {
        let Pending { commands, evaluation, link, .. } = pending;
        let Evaluation { mut outcomes, settle, .. } = evaluation;
        settle(is_valid);
        if !is_valid {
            metrics::misrouted(commands.len());
            outcomes = commands.iter().map(|_| Outcome::Misrouted).collect();
        }
        entry.succeed(outcomes, commands, &self.parts.shape.descriptor());
        link
    }
}
