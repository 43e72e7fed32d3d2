//! A log entry in the making: the leader runs commands over a private overlay, and keeps the writes
//! among them that had an effect.
//!
//! Each of these gets the time, version and seed that apply will give it, so apply repeats exactly
//! what the evaluation did. [`neokv_raftstore::Evaluator`] describes the protocol.

mod budgeted;
mod spanning;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::PackLimit;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::{hlc, level};
use neokv_engine::{ForeignRows, Overlay, Read, Savepoint, Unapplied};
use neokv_raftstore::{EvaluationContext, Projection, SplitMix64};
use neokv_resp::Reply;

use super::call::has_work_limit;
use super::request::{self, Head};
use super::scratch::Scratch;
use super::{Bounds, EntryContext, ExpiredKey, LogCommand, Purged, Statement};
use crate::command::declare::events::{Before, Event};
use crate::command::declare::keys::keys;
use crate::command::journal::unit_words;
use crate::command::{CommandResult, Handler, table};
use crate::error::CommandError;
use crate::keyspace::journal::{Recorder, recorded};
use crate::keyspace::reply_limit::reply_bytes;
use crate::keyspace::{
    CursorTable, Lookups, RankDemand, TimeUse, View, ViewSource, Work, WriteBatch,
};

/// Maximum bytes of rows, as metered, that are copied for the leader's apply.
const MAX_HANDED_OVER: u64 = 16 << 20;

/// A log entry that the leader is evaluating.
pub struct Draft<'e> {
    scratch: Scratch<'e>,
    head: Head,
    slots: SlotRange,
    cursors: &'e CursorTable,
    rank_demand: Option<&'e dyn RankDemand>,
    /// The rows that it reads in place of the store's.
    foreign: Option<&'e dyn ForeignRows>,
    /// The commands of the entry.
    logged: Vec<LogCommand>,
    /// Their weight.
    logged_bytes: u64,
    /// The positions that they take.
    positions: u64,
    /// Bytes of the replies that wait for the entry.
    answered: u64,
    /// What does not count against the client's current request.
    exempt: Usage,
    /// For reads; a write's seed follows from its position.
    seeds: SplitMix64,
    /// The latest deadline that has hidden a key from a read.
    expired: AtomicU64,
    time_use: TimeUse,
    lookups: Lookups,
    /// The work since [`Draft::limit_work`].
    work: Option<Work>,
    /// From the first write on, if the journal is on. It only meters: apply writes the record.
    recorder: Option<Box<Recorder>>,
    /// The number of logged commands before the current request.
    request_start: usize,
}

/// Bytes that a [`Draft`] holds.
#[derive(Clone, Copy, Default)]
struct Usage {
    /// Of rows and effects, as apply meters them.
    rows: u64,
    logged: u64,
    answered: u64,
}

impl Usage {
    /// The bytes beyond `base`. The commands and the rows that they write mostly hold the same.
    fn above(self, base: Usage) -> u64 {
        let written = self.rows.saturating_sub(base.rows);
        let logged = self.logged.saturating_sub(base.logged);
        written.max(logged).saturating_add(self.answered.saturating_sub(base.answered))
    }
}

/// A state that a [`Draft`] can return to.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    rows: Savepoint,
    changes: usize,
    signals: usize,
    wakeups: usize,
    logged: usize,
    positions: u64,
    logged_bytes: u64,
    effects: usize,
    request_start: usize,
}

impl<'e> Draft<'e> {
    /// An entry without commands.
    pub fn new(cx: &'e EvaluationContext, bounds: Bounds, cursors: &'e CursorTable) -> Draft<'e> {
        Draft::after(cx, Unapplied::default(), bounds, cursors)
    }

    /// The same, behind entries in flight that write these rows.
    pub fn after(
        cx: &'e EvaluationContext,
        earlier: Unapplied,
        bounds: Bounds,
        cursors: &'e CursorTable,
    ) -> Draft<'e> {
        Draft {
            scratch: Scratch::new(Overlay::after(cx.engine.snapshot(), earlier)),
            head: Head {
                stamp: cx.stamp,
                bounds: bounds.for_next_entry(),
                level: cx.level,
                evaluated_at: Some(cx.clock),
                pack_limit: PackLimit::DEFAULT,
            },
            slots: cx.descriptor.slots,
            cursors,
            rank_demand: None,
            foreign: None,
            logged: Vec::new(),
            logged_bytes: 0,
            positions: 0,
            answered: 0,
            exempt: Usage::default(),
            seeds: SplitMix64::new(!cx.stamp.seed),
            expired: AtomicU64::new(0),
            time_use: TimeUse::default(),
            lookups: Lookups::default(),
            work: None,
            recorder: None,
            request_start: 0,
        }
    }

    /// The same draft, whose reads report the sorted sets that need a rank index.
    #[must_use]
    pub fn reporting(self, demand: &'e dyn RankDemand) -> Draft<'e> {
        Draft { rank_demand: Some(demand), ..self }
    }

    /// The same draft, whose entry keeps collections packed up to this limit.
    #[must_use]
    pub fn packing(mut self, pack_limit: PackLimit) -> Draft<'e> {
        self.head.pack_limit = pack_limit;
        self
    }

    /// The entry's time: milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        hlc::ms(self.head.stamp.hlc)
    }

    /// Moves the entry's time forward. Only before its first command.
    pub fn advance_to(&mut self, now_ms: u64) {
        let stamp = &mut self.head.stamp;
        stamp.hlc = stamp.hlc.max(hlc::in_era_of(stamp.hlc, now_ms));
    }

    /// The latest deadline that has hidden a key from a read; 0 if none has.
    pub fn expired_ms(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// The earliest deadline that its writes may depend on not having passed.
    pub fn live_until_ms(&self) -> u64 {
        if self.logged.is_empty() { u64::MAX } else { self.seen_live_until_ms() }
    }

    /// The earliest deadline of a key that a command has found alive.
    pub fn seen_live_until_ms(&self) -> u64 {
        self.time_use.live_until_ms.load(Ordering::Relaxed)
    }

    /// The keys that its reads have found and missed.
    pub fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// A seed for random choices that no replica has to repeat.
    pub fn seed(&mut self) -> u64 {
        self.seeds.next_u64()
    }

    /// The keyspace as the commands so far have left it.
    pub fn view(&self, namespace: u32) -> View<'_> {
        self.view_of(&self.scratch.overlay, namespace, self.head.stamp.seed, self.left() / 2)
    }

    fn view_of<'v>(
        &'v self,
        read: &'v dyn Read,
        namespace: u32,
        seed: u64,
        max_reply_bytes: u64,
    ) -> View<'v> {
        View::new(ViewSource {
            read,
            now_ms: self.now_ms(),
            namespace,
            slots: self.slots,
            seed,
            cursors: Some(self.cursors),
            max_reply_bytes,
        })
        .at_level(self.head.level)
        .noting(&self.expired)
        .noting_time(Some(&self.time_use))
    }

    /// Begins a client's request: a command, a transaction or a script. Everything that it runs
    /// shares [`Bounds::command_bytes`].
    pub fn begin_request(&mut self) {
        self.end_request();
        self.exempt = self.usage();
        self.work = None;
    }

    /// Lets the following commands of the request share one limit on their work, as in apply.
    pub fn limit_work(&mut self) {
        self.work = (self.head.level >= level::WORK_LIMIT).then(Work::default);
    }

    /// Tells the journal which commands belong together. The log has no other trace of that.
    fn end_request(&mut self) {
        let commands = self.logged.len() - self.request_start;
        if commands > 1 && self.recorder.is_some() {
            let args = unit_words(commands);
            let Ok((_, command)) = table::find(&args) else { unreachable!("it is in the table") };
            self.log(LogCommand::Client { namespace: 0, command, args });
        }
        self.request_start = self.logged.len();
    }

    /// Must be called before each write.
    fn begin_write(&mut self) -> Result<(), CommandError> {
        self.scratch.begin_command();
        if self.logged.is_empty() {
            self.recorder = Recorder::open(&self.scratch, self.slots)?;
        }
        Ok(())
    }

    /// Lets the current request log this write on top of its limit, because the client has sent it.
    /// Apply does not count the commands of a transaction either, only their rows and replies.
    pub fn exempt_from_log(&mut self, write: &Statement) {
        let bytes = request::weight(&write.args) as u64;
        self.exempt.logged = self.exempt.logged.saturating_add(bytes);
    }

    /// Counts a reply that is kept until the entry is applied.
    pub fn hold(&mut self, reply: &Reply) {
        self.hold_bytes(reply_bytes(reply));
    }

    /// Counts other memory that is kept until the entry is applied.
    pub fn hold_bytes(&mut self, bytes: u64) {
        self.answered = self.answered.saturating_add(bytes);
    }

    /// Whether further requests should wait for the next entry.
    pub fn is_full(&self) -> bool {
        self.usage().above(Usage::default()) >= self.head.bounds.entry_bytes
    }

    /// Bytes that the current request may still write or return.
    pub fn left(&self) -> u64 {
        self.head.bounds.command_bytes.saturating_sub(self.usage().above(self.exempt))
    }

    /// Whether the current request has written or returned too much.
    pub fn is_over_limit(&self) -> bool {
        self.usage().above(self.exempt) > self.head.bounds.command_bytes
    }

    fn usage(&self) -> Usage {
        let rows = self.scratch.metered() + self.recorder.as_ref().map_or(0, |it| it.metered());
        Usage { rows, logged: self.logged_bytes, answered: self.answered }
    }

    /// Runs a data command whose keys are in the Region. One that fails leaves nothing behind.
    #[inline]
    pub fn run(&mut self, statement: &Statement) -> CommandResult {
        match self.foreign {
            Some(rows) => self.run_foreign(rows, statement),
            None => self.run_once(statement),
        }
    }

    fn run_once(&mut self, statement: &Statement) -> CommandResult {
        let Statement { namespace, command, args } = statement;
        command.check_level(self.head.level)?;
        let handler = match command.handler {
            _ if self.is_over_limit() => return Err(CommandError::LimitExceeded),
            Handler::Write(handler) => handler,
            Handler::Read(handler, _) => {
                let seed = self.seed();
                let view = self.view_of(&self.scratch.overlay, *namespace, seed, self.left() / 2);
                let view = view.counting(&self.lookups).charging(self.work.as_ref());
                return handler(&self.rank_demand.map_or(view, |it| view.reporting(it)), args);
            }
            _ => {
                let name = command.name;
                let text = format!("ERR '{name}' is not allowed in a transaction or script");
                return Err(CommandError::unsupported(text));
            }
        };
        let (mark, entry, position) = (self.mark(), self.entry(), self.position());
        self.begin_write()?;
        self.scratch.overlay.set_new_versions(entry.base..self.next_version().saturating_add(1));
        let (result, replacement) = recorded(&mut self.recorder, &mut self.scratch, |batch| {
            let mut tx = entry.tx(batch, self.slots, position, *namespace);
            tx.time_use = Some(&self.time_use);
            tx.work = self.work.as_ref().filter(|_| has_work_limit(command));
            tx.replacement = command.is_leader_only(args).then(Vec::new);
            let result = tx.run(|tx| handler(tx, args));
            (command.record(&mut tx, args, result), tx.replacement.take())
        });
        if result.is_err() {
            self.rollback(mark);
        } else if self.has_written_since(mark) {
            let (command, args) = match replacement {
                None => (*command, args.clone()),
                Some(words) if let Ok((_, command)) = table::find(&words) => (command, words),
                Some(_) => unreachable!("{} has written without saying what to log", command.name),
            };
            self.log(LogCommand::Client { namespace: *namespace, command, args });
        }
        result
    }

    /// Like [`Draft::run`], with the keyspace events of the command.
    pub fn run_with_events(&mut self, it: &Statement) -> Result<(Reply, Vec<Event>), CommandError> {
        let named = keys(it.command.keys, &it.args);
        let before = Before::read(&self.view(it.namespace), it.command, &it.args, named);
        self.scratch.expired_fields = 0;
        let (mark, reply) = (self.mark(), self.run(it)?);
        let left =
            (self.changes_since(mark), self.signals_since(mark), self.scratch.expired_fields);
        let events = before.events(self.view(it.namespace), &it.args, &reply, left);
        Ok((reply, events))
    }

    /// Removes expired keys of the Region, and returns those that were still there.
    pub fn purge(
        &mut self,
        namespace: u32,
        keys: &[ExpiredKey],
    ) -> Result<Vec<Bytes>, CommandError> {
        self.purge_with_events(namespace, keys).map(Purged::into_keys)
    }

    /// Like [`Draft::purge`], but also tells of the hashes that have lost fields.
    pub fn purge_with_events(
        &mut self,
        namespace: u32,
        keys: &[ExpiredKey],
    ) -> Result<Purged, CommandError> {
        let (mark, entry, position) = (self.mark(), self.entry(), self.position());
        self.begin_write()?;
        let removed = entry.purge(&mut self.scratch, self.slots, (position, namespace), keys);
        match &removed {
            Ok(_) if !self.has_written_since(mark) => {}
            Ok(_) => self.log(LogCommand::Purge { namespace, keys: keys.to_vec() }),
            Err(_) => self.rollback(mark),
        }
        removed
    }

    /// The state as it is now.
    pub fn mark(&self) -> Mark {
        Mark {
            rows: self.scratch.overlay.savepoint(),
            changes: self.scratch.changes.len(),
            signals: self.scratch.signals.len(),
            wakeups: self.scratch.wakeups.len(),
            logged: self.logged.len(),
            positions: self.positions,
            logged_bytes: self.logged_bytes,
            effects: self.recorder.as_ref().map_or(0, |it| it.count()),
            request_start: self.request_start,
        }
    }

    /// Undoes everything since a mark.
    pub fn rollback(&mut self, mark: Mark) {
        self.scratch.overlay.rollback(mark.rows);
        self.scratch.changes.truncate(mark.changes);
        self.scratch.signals.truncate(mark.signals);
        self.scratch.wakeups.truncate(mark.wakeups);
        self.logged.truncate(mark.logged);
        self.logged_bytes = mark.logged_bytes;
        self.positions = mark.positions;
        self.request_start = mark.request_start;
        self.recorder.iter_mut().for_each(|it| it.truncate(mark.effects));
    }

    /// Gives up returning to any mark after `outer`, and frees the overwritten values that only
    /// `inner` and later marks need. No limit counts those, so whatever runs many commands calls
    /// this after each.
    pub fn release(&mut self, outer: Mark, inner: Mark) {
        self.scratch.overlay.release(outer.rows, inner.rows);
    }

    /// The keys that have changed since a mark, in order. One may be there several times.
    pub fn changes_since(&self, mark: Mark) -> &[UserKey] {
        self.scratch.changes.get(mark.changes..).unwrap_or_default()
    }

    /// The keys that have changed since a mark in a way that breaks no WATCH.
    pub(crate) fn signals_since(&self, mark: Mark) -> &[UserKey] {
        self.scratch.signals.get(mark.signals..).unwrap_or_default()
    }

    /// The keys whose waiters may be served after the changes since a mark, in order.
    pub fn wakeups_since(&self, mark: Mark) -> &[UserKey] {
        self.scratch.wakeups.get(mark.wakeups..).unwrap_or_default()
    }

    /// The payload of the entry; `None` if nothing was written.
    pub fn finish(self) -> Option<Bytes> {
        self.project().0
    }

    /// The payload, and the rows and clock that apply will leave, if those are known.
    pub fn project(mut self) -> (Option<Bytes>, Option<Projection>) {
        self.end_request();
        // Near its limit a bulk removal deletes row by row, where apply, which has no limit, may
        // rewrite the collection (`Tx::plan_rewrite`).
        let is_exact = !self.scratch.is_limited.load(Ordering::Relaxed);
        let held = self.logged_bytes.saturating_add(self.answered);
        let held = usize::try_from(held).unwrap_or(usize::MAX / 2);
        let Draft { head, logged, scratch, positions, recorder, .. } = self;
        let payload = (!logged.is_empty()).then(|| request::encode(&head, &logged));
        let unchanged = head.evaluated_at.filter(|_| logged.is_empty());
        let clock = unchanged.unwrap_or(head.stamp.hlc + positions);
        let is_handed_over = is_exact
            && payload.is_some()
            && recorder.is_none()
            && !scratch.has_expired_fields
            && scratch.metered() <= MAX_HANDED_OVER;
        let writes = is_handed_over.then(|| Arc::new(scratch.overlay.writes()));
        let held = held + writes.as_ref().map_or(0, |writes| writes.bytes());
        let rows = is_exact.then(|| scratch.overlay.into_unapplied());
        (payload, rows.map(|rows| Projection { clock, rows, writes, held, shows_data: true }))
    }

    fn has_written_since(&self, mark: Mark) -> bool {
        self.scratch.overlay.savepoint() != mark.rows
    }

    fn log(&mut self, command: LogCommand) {
        self.logged_bytes += command.weight() as u64;
        self.positions += match &command {
            LogCommand::Client { command, args, .. } => command.positions(args.len()),
            _ => 1,
        };
        self.logged.push(command);
    }

    /// The version that the next write gets.
    pub fn next_version(&self) -> u64 {
        self.head.stamp.hlc.saturating_add(self.position())
    }

    /// The position that the next write gets in the entry.
    pub(super) fn position(&self) -> u64 {
        self.positions
    }

    fn entry(&self) -> EntryContext {
        let Head { stamp, level, pack_limit, .. } = self.head;
        let (command_bytes, pack_limit) = (self.left(), request::limit_at(level, pack_limit));
        EntryContext {
            base: stamp.hlc,
            seed: stamp.seed,
            level,
            command_bytes,
            limits_work: false,
            pack_limit,
        }
    }
}
