//! One evaluation: the requests of an entry, one after the other.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_commands::command::server::check_flush;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_engine::reserve::Shortage;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{EngineError, ReadBudget, Unapplied};
use neokv_raftstore::Attachments;
use neokv_raftstore::{Evaluation, EvaluationContext, Outcome, Projection};
use neokv_resp::Reply;

use super::fenced::Fenced;
use super::interests::{Tenure, tenure};
use super::joined::SUBMISSION_REPLY_BYTES;
use super::observe::count_lookups;
use super::waiters::{End, Waiter};
use super::{RedisEvaluator, RunNotes};
use crate::access::quota::Meter;
use crate::catalog::fence::REFUSAL;
use crate::clients::pubsub::Message;
use crate::command::declare::keys::keys;
use crate::command::declare::{Role, Scope};
use crate::command::{CommandResult, Handler, args, pubsub};
use crate::error::CommandError;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{Draft, LogCommand, Mark, Statement};
use crate::namespace::{DATABASES, in_database};
use crate::peers::rpc::{Requester, User};
use crate::state::feed::ONLY_XREAD;
use crate::state::services::Services;

/// After this time the remaining requests wait for the next entry, so that replies keep flowing.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// Runs requests over a draft, and collects what must happen if its entry takes effect.
pub(super) struct Run<'e> {
    pub(super) evaluator: &'e RedisEvaluator,
    pub(super) cx: &'e EvaluationContext,
    /// The [`Requester`]s of the requests.
    pub(super) requesters: &'e Attachments,
    /// The user of the current request, if its scripts must be checked.
    pub(super) user: Option<&'e User>,
    /// Whether its client has sent CLIENT NO-TOUCH.
    pub(super) no_touch: bool,
    pub(super) draft: Draft<'e>,
    pub(super) effects: Effects,
    /// Whether the Region's writes wait for it. They do not if it runs on a snapshot.
    pub(super) holds_writes: bool,
    /// Set if its keys are in several Regions.
    pub(super) spanning: Option<&'e RunNotes>,
    /// How long its scripts have waited for their memory, if any namespace has a quota.
    pub(super) slot_waits: Duration,
    /// The error with which a kill or a limit has ended the current request, or a script in it.
    pub(super) aborted: Option<Reply>,
    /// Set by a kill or the time limit: the request's error if it would have to run again.
    pub(super) stopped: Option<Cow<'static, str>>,
    /// The keys that the current request has read, if its client wants to know.
    pub(super) read_keys: Option<BTreeSet<Bytes>>,
    pub(super) fenced: Fenced<'e>,
    /// Whether a request that needs other Regions goes back to its client's store.
    pub(super) may_span: bool,
    /// Set once the current request is known to have no result here and now.
    pub(super) deferral: Option<Deferral>,
    /// Of a spanning request: the least shortage of space that refuses one of its commands.
    pub(super) refused_from: Option<Shortage>,
    /// Of spanning requests, by position: whether each has a budget.
    pub(super) budgeted: &'e [bool],
    /// What the current request may still read, if it has [joined](super::joined) writes.
    pub(super) budget: Option<ReadBudget>,
    /// The same for all such requests together.
    pub(super) joined_rows_left: u32,
}

/// Why a request is undone as a whole, and runs again.
pub(super) enum Deferral {
    /// The key with this row in `metadata` is locked.
    Locked(Bytes),
    /// It needs the Region of this slot.
    Elsewhere(u16),
    /// It has joined writes, and would hold them up.
    OverBudget,
}

/// What happens outside the data if the entry takes effect.
pub(super) struct Effects {
    services: Arc<Services>,
    /// Each with whether it stays on this node.
    pub(super) messages: Vec<(Message, bool)>,
    pub(super) claimed: Vec<(Arc<Waiter>, End)>,
}

/// What the current submission has answered.
#[derive(Default)]
struct SubmissionReplies {
    /// The position after its last request.
    end: usize,
    bytes: u64,
}

impl SubmissionReplies {
    /// Counts the reply to the request at `index`. True if the rest of its submission must wait.
    fn add(&mut self, requesters: &Attachments, index: usize, bytes: u64) -> bool {
        // Finding a submission's end takes time, and 4,096 such replies fit the limit.
        if bytes <= SUBMISSION_REPLY_BYTES / 4096 {
            return false;
        }
        if index >= self.end {
            *self = SubmissionReplies { end: requesters.submission_end(index), bytes: 0 };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.bytes >= SUBMISSION_REPLY_BYTES
    }
}

/// A state that a [`Run`] can return to.
#[derive(Clone, Copy)]
pub(super) struct Checkpoint {
    pub(super) mark: Mark,
    messages: usize,
}

impl<'e> Run<'e> {
    pub(super) fn new(
        evaluator: &'e RedisEvaluator,
        cx: &'e EvaluationContext,
        earlier: Unapplied,
        requesters: &'e Attachments,
    ) -> Run<'e> {
        let services = Arc::clone(&evaluator.services);
        let effects = Effects { services, messages: Vec::new(), claimed: Vec::new() };
        let draft = Draft::after(cx, earlier, evaluator.bounds, &evaluator.cursors);
        let draft = draft.packing(evaluator.pack_limit).reporting(evaluator.index_queue());
        Run {
            evaluator,
            cx,
            requesters,
            user: None,
            no_touch: false,
            draft,
            effects,
            holds_writes: true,
            spanning: None,
            slot_waits: Duration::ZERO,
            aborted: None,
            stopped: None,
            read_keys: None,
            may_span: evaluator.services.may_span(),
            deferral: None,
            refused_from: None,
            budgeted: &[],
            budget: None,
            joined_rows_left: super::joined::ENTRY_ROWS,
            fenced: Fenced::now(&evaluator.services),
        }
    }

    pub(super) fn region(&self) -> u64 {
        self.cx.descriptor.id
    }

    pub(super) fn tenure(&self) -> Tenure {
        tenure(self.cx)
    }

    pub(super) fn evaluate(
        mut self,
        commands: &[LogCommand],
    ) -> (Evaluation<Reply>, Option<Projection>) {
        let outcomes = self.requests(commands);
        self.finish(commands, outcomes)
    }

    /// Runs requests in order, until the entry is full or its time is over.
    pub(super) fn requests(&mut self, commands: &[LogCommand]) -> Vec<Outcome<Reply>> {
        let (began, mut outcomes) = (Instant::now(), Vec::with_capacity(commands.len()));
        self.adopt_clocks(commands);
        let start = self.draft.mark();
        let mut deferred_until = 0;
        let mut replies = SubmissionReplies::default();
        for (index, command) in commands.iter().enumerate() {
            if !outcomes.is_empty() && (self.draft.is_full() || self.has_used_slice(began)) {
                break;
            } else if self.is_spanning() && self.stopped.is_some() {
                // Its coordinator must know which request was stopped.
                break;
            }
            self.aborted = None;
            if !self.has_keys_of(command) {
                deferred_until = self.requesters.submission_end(index);
            }
            if index < deferred_until {
                outcomes.push(Outcome::Misrouted);
                continue;
            }
            let is_rerun = self.spanning.is_some_and(|it| it.has_begun(index));
            let tenants = self.evaluator.services.tenants();
            let mut meter = match super::quota::begin(tenants, command, is_rerun) {
                Ok(meter) => meter,
                Err(refusal) => {
                    outcomes.push(Outcome::Reply(refusal.reply()));
                    continue;
                }
            };
            self.draft.begin_request();
            self.limit_work();
            self.budget = self.budget_of(index, command);
            let before = self.checkpoint();
            let lookups = self.draft.lookups().counts();
            let result = self.request_at(index, command, &mut meter);
            if let Some(why) = self.deferral.take() {
                outcomes.push(self.defer(command, why, before));
                // The next commands of its client must not overtake it.
                deferred_until = self.requesters.submission_end(index);
                continue;
            }
            // A run on a snapshot may be repeated, so its caller does this.
            if let (LogCommand::Transaction(it), true) = (command, self.holds_writes) {
                self.evaluator.interests.use_up(self.region(), &it.watches);
            }
            let reply = result.unwrap_or_else(|error| {
                self.rollback(before);
                failure(&error)
            });
            let bytes = reply_bytes(&reply);
            self.draft.hold_bytes(bytes);
            let can_come_back = self.holds_writes && !self.is_spanning();
            if can_come_back && replies.add(self.requesters, index, bytes) {
                deferred_until = replies.end;
            }
            outcomes.push(Outcome::Reply(reply));
            self.propagate(before.mark);
            self.draft.release(start, before.mark);
            count_lookups(self.evaluator, command, lookups, self.draft.lookups().counts());
        }
        self.evaluator.services.admin.keyspace.add(self.draft.lookups());
        outcomes
    }

    /// Runs the request at `index` in the way that its client has asked for.
    fn request_at(
        &mut self,
        index: usize,
        command: &LogCommand,
        meter: &mut Option<Meter>,
    ) -> CommandResult {
        let requester = self.requesters.get::<Requester>(index);
        self.user = requester.and_then(|it| it.user.as_deref());
        self.no_touch = requester.is_some_and(|it| it.no_touch);
        let result = self.metered(meter, |run| match requester {
            Some(Requester { report_keys: true, .. }) => run.reported(command),
            Some(Requester { messages, .. }) if !messages.is_empty() => {
                run.commit_and_publish(command, messages)
            }
            _ => run.request(command),
        });
        if let Err(CommandError::Locked(key)) = &result {
            self.deferral = Some(Deferral::Locked(key.clone()));
        }
        result
    }

    /// Whether all keys of a request are in this Region.
    fn has_keys_of(&self, request: &LogCommand) -> bool {
        let mut keys = request.calls().flat_map(|(command, args)| keys(command.keys, args));
        let slots = self.cx.descriptor.slots;
        slots == SlotRange::ALL || keys.all(|key| slots.contains(slot_of(key)))
    }

    /// Gives the next commands a new limit on their work, if the Region's writes wait for them.
    pub(super) fn limit_work(&mut self) {
        if self.holds_writes {
            self.draft.limit_work();
        }
    }

    /// Runs `work`, and keeps its waits off a meter.
    #[inline]
    fn metered<T>(&mut self, meter: &mut Option<Meter>, work: impl FnOnce(&mut Self) -> T) -> T {
        let meter = meter.as_mut().map(|meter| (meter, self.waited()));
        let result = work(self);
        if let Some((meter, before)) = meter {
            meter.exclude(self.waited().saturating_sub(before));
        }
        result
    }

    /// Turns the draft into an entry.
    pub(super) fn finish(
        self,
        commands: &[LogCommand],
        outcomes: Vec<Outcome<Reply>>,
    ) -> (Evaluation<Reply>, Option<Projection>) {
        let Run { draft, effects, .. } = self;
        let settle = Box::new(move |has_effect| effects.settle(has_effect));
        let (payload, mut projection) = draft.project();
        // A token is valid in this term only, and its EXEC finds out whether the term has lasted.
        if let Some(projection) = &mut projection {
            projection.shows_data = !commands.iter().all(is_watch);
        }
        (Evaluation { outcomes, payload, settle }, projection)
    }

    /// Runs what one client has submitted.
    pub(super) fn request(&mut self, command: &LogCommand) -> CommandResult {
        match command {
            LogCommand::Client { namespace, args, .. } if is_watch(command) => {
                self.watch(*namespace, args::rest(args, 1))
            }
            LogCommand::Client { namespace, command, args } => {
                let statement = Statement { namespace: *namespace, command, args: args.clone() };
                match command.handler {
                    Handler::Evaluated => Ok(self.script(&statement, true)),
                    Handler::Session(_) if command.is(Role::Publishes) => {
                        self.queued_message(&statement)
                    }
                    _ if command.is_step() => self.step(&statement),
                    _ => self.command(&statement),
                }
            }
            LogCommand::Purge { namespace, keys } => {
                let purged = self.draft.purge_with_events(*namespace, keys)?;
                self.notify_expired(&purged);
                Ok(purged.reply())
            }
            LogCommand::Transaction(transaction) => {
                // Not the scripts: EVALSHA stands for a source that the client has not sent.
                let statements = transaction.statements.iter();
                let writes =
                    statements.filter(|it| matches!(it.command.handler, Handler::Write(_)));
                writes.for_each(|statement| self.draft.exempt_from_log(statement));
                self.transaction(transaction)
            }
            LogCommand::Blocking { waiter, statement } => self.block(*waiter, statement),
            LogCommand::Restore(_) => Err(CommandError::custom("ERR rows cannot be evaluated")),
        }
    }

    /// Runs a data command whose keys are in the Region.
    pub(super) fn command(&mut self, statement: &Statement) -> CommandResult {
        if self.fenced.refuses(statement) {
            return Err(CommandError::custom(REFUSAL));
        }
        if statement.command.scope.is_some() {
            self.check_scope(statement)?;
        }
        if self.evaluator.services.feed().is_named(statement.command, &statement.args) {
            return Err(CommandError::custom(ONLY_XREAD));
        }
        // Apply runs a write again, so its time counts twice.
        let (tenants, is_write) = (self.evaluator.services.tenants(), statement.command.is_write());
        let mut again = is_write.then(|| tenants.meter(statement.namespace)).flatten();
        if statement.command.is_alone() {
            return self.flush(statement).inspect_err(|error| self.note_obstacle(error));
        }
        if !is_write
            && matches!(statement.command.scope, Some(Scope::EveryRegion(_) | Scope::Slot(_)))
        {
            // A scan would miss the keys that have committed and are not yet written.
            let unlocked =
                self.draft.view(statement.namespace).check_all_locks(&[statement.namespace]);
            unlocked.inspect_err(|error| self.note_obstacle(error))?;
        }
        self.note_read(statement);
        let result = match self.budget {
            Some(budget) => self.read_within(statement, budget),
            None => self.metered(&mut again, |run| run.run_and_notify(statement)),
        };
        simulation::stall(Place::Command);
        match &result {
            Ok(_) if self.is_spanning() => {
                let own = statement.command.refused_from();
                self.refused_from = self.refused_from.into_iter().chain(own).min();
            }
            Ok(_) => {}
            Err(error) => self.note_obstacle(error),
        }
        if let expired_ms @ 1.. = self.draft.expired_ms() {
            let Statement { namespace, command, args } = statement;
            let read = self.draft.view(*namespace).read();
            self.evaluator.purge_touched(read, (*namespace, command, args), expired_ms);
        }
        result
    }

    /// Runs the FLUSHDB or FLUSHALL of a transaction or script.
    fn flush(&mut self, Statement { namespace, command, args }: &Statement) -> CommandResult {
        check_flush(args)?;
        let all = self.evaluator.services.all_databases(*namespace);
        let Some(mask) = all.filter(|_| command.is(Role::AllDatabases)) else {
            return self.draft.flush(*namespace).map(|()| Reply::Ok);
        };
        for database in (0..DATABASES).filter(|database| (mask >> database) & 1 == 1) {
            self.draft.flush(in_database(*namespace, database))?;
        }
        Ok(Reply::Ok)
    }

    /// Runs a PUBLISH or SPUBLISH of a transaction or pipeline. It holds only what the client has
    /// sent, so no limit counts it. The client's own node replies with the number of subscribers.
    pub(super) fn queued_message(&mut self, statement: &Statement) -> CommandResult {
        let owner = self.evaluator.services.databases.owner(statement.namespace);
        self.effects.messages.push((pubsub::message(owner, &statement.args)?, false));
        Ok(Reply::Integer(0))
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { mark: self.draft.mark(), messages: self.effects.messages.len() }
    }

    /// Undoes the writes and the messages since a checkpoint.
    pub(super) fn rollback(&mut self, to: Checkpoint) {
        self.draft.rollback(to.mark);
        self.effects.messages.truncate(to.messages);
    }

    /// Sends a message if the entry takes effect.
    pub(super) fn publish(&mut self, message: Message) {
        self.send(message, false);
    }

    fn has_used_slice(&self, began: Instant) -> bool {
        #[cfg(test)]
        if self.evaluator.contention.has_no_time_slice.load(std::sync::atomic::Ordering::Relaxed) {
            return false;
        }
        began.elapsed() >= TIME_SLICE
    }

    /// Like [`Run::publish`]. A message that `is_local` reaches only this node's subscribers.
    pub(super) fn send(&mut self, message: Message, is_local: bool) {
        let bytes = message.channel.len() + message.payload.len() + size_of::<Message>();
        self.draft.hold_bytes(bytes as u64);
        self.effects.messages.push((message, is_local));
    }
}

/// The reply for a failed request. A fault of the store is also told to the operator.
pub(super) fn failure(error: &CommandError) -> Reply {
    // That one interrupts a spanning request, which starts again.
    if error.is_fault() && !matches!(error, CommandError::Engine(EngineError::BudgetExceeded)) {
        tracing::error!(%error, "failed to evaluate a command");
    }
    error.reply()
}

impl Effects {
    pub(super) fn settle(mut self, has_effect: bool) {
        for (message, is_local) in self.messages.drain(..).filter(|_| has_effect) {
            if is_local {
                self.services.deliver(&message);
            } else {
                self.services.publish(message);
            }
        }
        for (waiter, end) in self.claimed.drain(..) {
            waiter.end(if has_effect { end } else { End::Retry });
        }
    }
}

/// Without [`Effects::settle`], nobody knows what became of the entry.
impl Drop for Effects {
    fn drop(&mut self) {
        self.claimed.drain(..).for_each(|(waiter, _)| waiter.end(End::Unknown));
    }
}

fn is_watch(command: &LogCommand) -> bool {
    matches!(command, LogCommand::Client { command, .. } if command.is(Role::Watches))
}
