//! An evaluation's part in spanning requests: running one, taking its steps, and putting off the
//! requests that it holds up.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use neokv_commands::command::spanning::Step;
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::spanning::Writes;
use neokv_engine::reserve::Shortage;
use neokv_engine::{Engine, ForeignRows, Unapplied};
use neokv_raftstore::{Attachments, Outcome};
use neokv_resp::Reply;
use parking_lot::Mutex;

use super::RedisEvaluator;
use super::groups::Requests;
use super::run::{Checkpoint, Deferral, Run};
use crate::catalog::fence::REFUSAL;
use crate::clients::pubsub::Message;
use crate::command::CommandResult;
use crate::command::declare::{Role, Scope};
use crate::error::CommandError;
use crate::machine::{LogCommand, Statement};
use crate::state::index_queue::IndexQueue;

/// The result of spanning requests, before it is validated or committed.
pub(crate) struct Evaluated {
    /// Of the first requests, and at least one. The others have not run.
    pub(crate) replies: Vec<Reply>,
    /// The latest deadline that it has taken for passed, and the earliest that it has not.
    pub(crate) expired_ms: u64,
    pub(crate) live_until_ms: u64,
    /// Whether its writes or its reply may contain its time.
    pub(crate) has_read_time: bool,
    /// Of the keys that it has written.
    pub(crate) writes: Writes,
    /// The same for the change journal.
    pub(crate) effects: Bytes,
    /// The least shortage of space that refuses one of its commands.
    pub(crate) refused_from: Option<Shortage>,
    /// Its messages and keyspace events, in order.
    pub(crate) messages: Vec<Message>,
}

/// What the runs of a spanning request share with its coordinator.
#[derive(Default)]
pub(crate) struct RunNotes {
    /// How long they have waited for other transactions or slow Regions.
    pub(crate) waited: Mutex<Duration>,
    /// The sorted sets that need a rank index. A build before the request's end would wait for
    /// its locks, or break its watches.
    pub(crate) unindexed: IndexQueue,
    /// The number of requests that one of them has begun.
    begun: AtomicUsize,
    /// The seed of their random choices, so that a repeated run draws the keys that it has locked.
    seed: OnceLock<u64>,
}

impl RunNotes {
    /// Notes that a request begins, and returns whether it has in an earlier run.
    pub(super) fn has_begun(&self, index: usize) -> bool {
        self.begun.fetch_max(index + 1, Ordering::Relaxed) > index
    }
}

impl RedisEvaluator {
    /// Runs requests on the rows of several Regions, at their clock. It may block.
    pub(crate) fn run_spanning(
        &self,
        engine: &Engine,
        rows: &dyn ForeignRows,
        requests: &Requests,
        notes: &RunNotes,
    ) -> Option<Evaluated> {
        // To its commands the keyspace is one Region, with an ID that no real one has.
        let (id, epoch, peers) = Default::default();
        let all =
            Descriptor { id, epoch, peers, slots: SlotRange::ALL, state: RegionState::Normal };
        let mut cx = self.read_context(engine, Arc::new(all), 0);
        cx.stamp.seed = *notes.seed.get_or_init(|| cx.stamp.seed);
        let requesters = Attachments::new(requests.requesters.iter().cloned());
        let mut run = Run::new(self, &cx, Unapplied::default(), &requesters);
        (run.holds_writes, run.spanning) = (false, Some(notes));
        run.draft = run.draft.reporting(&notes.unindexed);
        run.draft.redirect(rows);
        run.budgeted = &requests.budgeted;
        let reply = |outcome| if let Outcome::Reply(reply) = outcome { Some(reply) } else { None };
        let replies = Vec::from_iter(run.requests(&requests.commands).into_iter().map_while(reply));
        let last = requests.stopped.get(replies.len().checked_sub(1)?)?;
        if let Some(text) = run.stopped.take() {
            last.get_or_init(|| Reply::Error(text));
        }
        // None stays on this node, because no request spans Regions in cluster mode.
        let messages = run.effects.messages.drain(..).map(|(message, _)| message).collect();
        let Run { draft, refused_from, .. } = run;
        let (expired_ms, live_until_ms) = (draft.expired_ms(), draft.seen_live_until_ms());
        let has_read_time = draft.has_read_time();
        let (writes, effects) = draft.into_writes();
        Some(Evaluated {
            replies,
            expired_ms,
            live_until_ms,
            has_read_time,
            writes,
            effects,
            refused_from,
            messages,
        })
    }
}

/// Whether a request is a step of a transaction.
#[inline]
pub(super) fn is_step(request: &LogCommand) -> bool {
    matches!(request, LogCommand::Client { command, .. } if command.is_step())
}

impl Run<'_> {
    /// Whether its keys are in several Regions, of which it sees nothing else.
    pub(super) fn is_spanning(&self) -> bool {
        self.spanning.is_some()
    }

    /// How long it has waited for others so far. No quota or time limit counts that.
    #[inline]
    pub(super) fn waited(&self) -> Duration {
        self.spanning.map_or(self.slot_waits, |notes| self.slot_waits + *notes.waited.lock())
    }

    /// Stamps the entry above the versions and the time of all transactions that it resolves.
    pub(super) fn adopt_clocks(&mut self, requests: &[LogCommand]) {
        let steps = requests.iter().filter(|it| is_step(it)).flat_map(LogCommand::calls);
        for (_, step) in steps.filter_map(|(_, words)| Step::parse(words)) {
            step.writes().into_iter().for_each(|writes| self.draft.advance_clock(writes.clock));
        }
    }

    /// Takes a step. A write fence refuses only the decision to write.
    pub(super) fn step(&mut self, statement: &Statement) -> CommandResult {
        if self.fenced.refuses(statement)
            && let Some((_, Step::Commit(writes, _))) = Step::parse(&statement.args)
            && writes.changes.iter().any(|change| !change.rows.is_empty())
        {
            return Err(CommandError::custom(REFUSAL));
        }
        self.draft.run(statement)
    }

    /// Takes a Commit, and sends the messages of its transaction if it takes effect. It frees the
    /// keys of its Region, so only here do they precede those of waiters and of later writes.
    #[cold]
    pub(super) fn commit_and_publish(
        &mut self,
        commit: &LogCommand,
        messages: &[Message],
    ) -> CommandResult {
        let reply = self.request(commit)?;
        if matches!(reply, Reply::Integer(_)) {
            // They have counted against the limit of their request already.
            self.effects.messages.extend(messages.iter().map(|it| (it.clone(), false)));
        }
        Ok(reply)
    }

    /// Fails if a command without keys needs more of the keyspace than this run has.
    #[cold]
    pub(super) fn check_scope(
        &mut self,
        Statement { command, args, .. }: &Statement,
    ) -> Result<(), CommandError> {
        let slots = self.cx.descriptor.slots;
        let may_lock = self.evaluator.services.may_span();
        let is_here = match command.scope() {
            Scope::EveryRegion(_) if self.is_spanning() => may_lock,
            Scope::Slot(slot) if self.is_spanning() => {
                may_lock && (slot(args).is_none() || command.is(Role::ScansSlots))
            }
            Scope::EveryRegion(_) => slots == SlotRange::ALL,
            Scope::Slot(slot) => slot(args).is_none_or(|slot| slots.contains(slot)),
            Scope::Keys | Scope::Server => true,
        };
        if is_here {
            if matches!(command.scope(), Scope::EveryRegion(_)) {
                self.draft.correct_counts()?;
            }
            return Ok(());
        }
        let name = command.name;
        let text = format!(
            "ERR '{name}' needs other Regions, so it cannot run in a transaction or script"
        );
        let error = CommandError::CrossRegion(text.into());
        // Other commands would fail in a spanning request too.
        let needs_all =
            matches!(command.scope(), Scope::EveryRegion(_)) || command.is(Role::ScansSlots);
        match may_lock && needs_all && !self.is_spanning() {
            true => self.note_obstacle(&error),
            false => self.evaluator.services.count_cross_region(),
        }
        Err(error)
    }

    /// Notes the error of a command, if its whole request must run later or elsewhere.
    #[cold]
    pub(super) fn note_obstacle(&mut self, error: &CommandError) {
        match error {
            CommandError::Locked(key) => self.deferral = Some(Deferral::Locked(key.clone())),
            // Any slot outside the Region makes the request a spanning one.
            CommandError::CrossRegion(_) => self.needs_slot(self.cx.descriptor.slots.end % SLOTS),
            _ => {}
        }
    }

    /// Notes that the current request needs a key of another Region.
    pub(super) fn needs_slot(&mut self, slot: u16) {
        match self.may_span {
            true => self.deferral = Some(Deferral::Elsewhere(slot)),
            false => self.evaluator.services.count_cross_region(),
        }
    }

    /// Ends a transaction that must run later or elsewhere. It fails if that would repeat a script
    /// that was killed.
    #[cold]
    pub(super) fn end_deferred(&mut self) -> CommandResult {
        let Some(text) = self.stopped.clone() else { return Ok(Reply::Nil) };
        self.deferral = None;
        Err(CommandError::custom(text))
    }

    /// Undoes a request that cannot run here now, and returns what its client's store is told.
    #[cold]
    pub(super) fn defer(
        &mut self,
        request: &LogCommand,
        why: Deferral,
        before: Checkpoint,
    ) -> Outcome<Reply> {
        self.rollback(before);
        self.aborted = None;
        match why {
            Deferral::Elsewhere(slot) => Outcome::Needs { slot },
            Deferral::OverBudget => Outcome::Misrouted,
            Deferral::Locked(key) => {
                self.evaluator.contention.note_met(request, key);
                Outcome::Misrouted
            }
        }
    }

    /// Fails if a watched key is locked: its holder may have committed a change.
    pub(super) fn check_watched_locks(&self, watches: &[u64]) -> Result<(), CommandError> {
        let keys = self.evaluator.interests.watched_keys(self.region(), watches);
        keys.iter().try_for_each(|key| self.draft.view(key.namespace).check_lock(key))
    }
}
