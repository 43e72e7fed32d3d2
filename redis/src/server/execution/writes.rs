//! Gathered commands on their way through the log, in rounds.
//!
//! ```text
//! gathered   SET a   INCR b   SET c   GET a   DEL d                          in cluster mode
//! by Region  1: SET a, GET a, DEL d         2: INCR b       3: SET c
//! round 1    1: SET a ✓ GET a ✓ DEL d ✗     2: INCR b ✓     3: SET c ✓       all at the same time
//! round 2    1: DEL d ✓                     the entry was full
//! replies    +OK     :1       +OK     $1       :1                            in the client's order
//! ```
//!
//! Within a Region, and so for every key, commands take effect in the client's order. Between
//! Regions they do so outside cluster mode ([`order`](super::order)). What has not taken effect in
//! one round (the Region was split, or the entry was full) is routed again in the next, after *all*
//! Regions have answered: of two writes to one key the second never overtakes the first.
//!
//! A read or message that has [joined](crate::evaluate::joined) writes is never refused with them.
//! It comes back, and its connection runs it. But if their outcome is unknown, so is its own: run
//! again, it might see the writes that were sent after it.
//!
//! A write without keys (FLUSHALL) is not gathered: see [`flush`](super::flush).
//!
//! A Region may be led by another node: its part travels there ([`remote`](crate::server::remote)),
//! and all of this holds for it as well.
//!
//! Rounds without progress share one `--write-timeout`, so that a client hears of a failure before
//! its own timeout makes it send the write again. For the same reason, once flow control has shed a
//! write, the later ones of its batch are refused without a wait. If the client has left, a write
//! that has waited for a second is refused instead of proposed.
//!
//! Replies are handed on in the client's order, after each round as far as they are known without a
//! gap. Those that are held meanwhile are bounded for the connection, whatever the number of
//! Regions: a Region for whose replies there is no room goes in the next round
//! ([`round`](mod@round)).

mod outcomes;

use std::time::{Duration, Instant};

use neokv_engine::simulation::Place;
use neokv_raftstore::{Caller, Done, Progress, delay_at};
use neokv_resp::Reply;

pub(crate) use self::outcomes::is_refusal;
use self::outcomes::{GroupOutcome, answer_writes, note_outcomes};
use super::gathered::{Write, WriteAnswer, WritesInOrder};
use super::grouping::{Plan, plan};
use super::round::{self, ReplyRoom, RoundPart as _};
use super::state::Writer;
use crate::command::declare::Role;
use crate::evaluate::is_read_only;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{Bounds, LogCommand};
use crate::server::admission;
use crate::server::admission::dispatch::{Call, discarded};
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::{Failed, Routes, Task, drive};
use crate::server::leader::checks::{Checks, Refused};
use crate::server::leader::proposal::{Proposal, Terms};
use crate::server::routing::refusals::{self, abandoned};
use crate::server::routing::{Access, NoRoute};

/// How often a script without keys moves to another Region. Each run may touch another key.
const MAX_MOVES: u8 = 3;

/// Sends writes through the log, and appends their replies. It returns early when it is the turn
/// of a read or message that its connection must run.
pub(crate) async fn write_all(
    writer: &mut Writer<'_>,
    writes: &mut WritesInOrder,
) -> Result<(), CloseReason> {
    Rounds::new(writer.reborrow(), writes, true).run().await
}

/// Sends one write through the log, and returns what became of it. It is routed by these slots
/// besides those of its keys. The caller has kept the client's words in `first_write`.
pub(crate) async fn write_one(
    writer: &mut Writer<'_>,
    call: Call,
    command: LogCommand,
    slots: Vec<u16>,
    report_keys: bool,
) -> Result<WriteAnswer, CloseReason> {
    let write = Write { slots, ..Write::new(call, Access::of(writer.session)) };
    let mut writes = WritesInOrder::one(write, command);
    writes.report_keys = report_keys;
    if !call.command.is(Role::RunsTransaction) {
        writes.moves_left = MAX_MOVES;
    }
    Rounds::new(writer.reborrow(), &mut writes, false).run().await?;
    writes.next_answer().map(|(_, answer)| answer).ok_or(CloseReason::Panicked)
}

/// Writes on their way, round after round.
struct Rounds<'a> {
    writer: Writer<'a>,
    writes: &'a mut WritesInOrder,
    /// Whether replies go to the client as soon as they are known.
    sends_replies: bool,
    checks: Checks,
    /// The time since the last round that made progress.
    spent: Duration,
    /// How long the batch had waited before the last round, if that one made none.
    waited_before: Option<Duration>,
}

impl Task for Rounds<'_> {
    type Output = ();

    async fn attempt(&mut self) -> Result<(), Failed> {
        let waited = self.writer.routes.wait.waited();
        self.spent = match self.waited_before.take() {
            Some(before) => self.spent + waited.saturating_sub(before),
            None => Duration::ZERO,
        };
        let stalled = if self.writes.needs_round() { self.round().await? } else { None };
        if self.sends_replies {
            answer_writes(&mut self.writer, self.writes).await?;
            // The next round begins when few enough replies wait for the client: for a client that
            // does not read them, no more are made.
            admission::relieve(self.writer.link, self.writer.session).await?;
        }
        if !self.writes.needs_round() {
            return Ok(());
        }
        let (time, wait) = (stalled.ok_or(Failed::Again)?, &mut self.writer.routes.wait);
        self.waited_before = Some(wait.waited());
        wait.came_back(time);
        // A last round follows at once. It may still succeed, and knows why each write fails.
        // `NotYet` would make the driver refuse without that round.
        Err(if wait.is_over() {
            Failed::Again
        } else {
            NoRoute::NotYet(refusals::stalled()).into()
        })
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (self.writer.routes, Some(self.writer.link))
    }
}

impl<'a> Rounds<'a> {
    #[inline]
    fn new(writer: Writer<'a>, writes: &'a mut WritesInOrder, sends_replies: bool) -> Rounds<'a> {
        let (checks, spent, waited_before) = Default::default();
        Rounds { writer, writes, sends_replies, checks, spent, waited_before }
    }

    /// Runs until every write has its answer.
    async fn run(&mut self) -> Result<(), CloseReason> {
        // The last round answers them all, so the driver never refuses.
        drive(self).await?.map_err(|_| CloseReason::Panicked)
    }

    /// Proposes the open commands. Returns the time of this round if it made no progress.
    async fn round(&mut self) -> Result<Option<Duration>, CloseReason> {
        let Rounds { writer, writes, spent, .. } = self;
        writes.has_begun = true;
        super::messages::settle(writer.link, writer.session).await?;
        let (is_last, began) = (writer.routes.wait.is_over(), Instant::now());
        let tenants = writer.context.services.tenants();
        let timeout = writer.context.settings.config.write_timeout;
        let _share = match tenants.reserve_writes(writer.session.namespace(), writes.open()) {
            Ok(share) => share,
            // The namespace's other writes usually end within milliseconds. Flow control may take
            // half of the timeout after this, and the log needs the rest.
            Err(_) if !is_last && *spent < timeout / 4 => return Ok(Some(began.elapsed())),
            Err(error) => {
                writes.reject_open(&error.reply());
                return Ok(None);
            }
        };
        if let Some(refusal) = &writer.routes.wait.busy {
            // Flow control has shed an earlier write, but does not concern requests that only read.
            let open = writes.take_open().into_iter();
            let (reads, others): (Vec<_>, _) = open.partition(|(_, request)| is_read_only(request));
            writes.reopen(others);
            writes.reject_open(refusal);
            writes.reopen(reads);
            writes.sort();
        }
        let is_progress = match terms(writer, *spent).map(|it| plan(writer, writes, is_last, &it)) {
            Ok(Plan::Propose(groups)) => self.propose(groups, began).await?,
            Ok(Plan::Coordinate(len)) if Box::pin(writes.run_spanning(writer, len)).await? => true,
            // It has counted its own time as waited.
            Ok(Plan::Coordinate(_)) => return Ok(Some(Duration::ZERO)),
            Err(reply) => {
                writes.reject_open(&reply);
                false
            }
        };
        if is_progress {
            note_if_left(&mut self.writer, began);
        } else if is_last && self.writes.needs_round() {
            self.writer.routes.wait.give_up();
            self.writes.reject_open(&refusals::stalled());
        }
        Ok((!is_progress).then(|| began.elapsed()))
    }

    /// Checks and proposes the groups of the round that `began`. False if no command got its reply.
    async fn propose(
        &mut self,
        mut groups: Vec<Proposal<'a>>,
        began: Instant,
    ) -> Result<bool, CloseReason> {
        let Rounds { writer, writes, checks, .. } = self;
        let loaded = writer.link.while_open(checks.run(&mut groups, writer.loaded)).await?;
        let has_refusals = !checks.refused.is_empty();
        if has_refusals || !checks.postponed.is_empty() {
            checks.refused.drain(..).for_each(|refused| refuse(writer, writes, &refused));
            writes.reopen(checks.postponed.drain(..));
            writes.sort();
            groups.retain(|group| !group.commands.is_empty());
        }
        if groups.iter().any(Proposal::lacks_writes) {
            take_back_joined(writes, &mut groups);
        }
        if groups.is_empty() {
            return Ok(has_refusals);
        }
        // After so long, a client that has left may have sent its writes again elsewhere.
        let is_abandoned = began.elapsed() >= Caller::GRACE && writer.link.has_given_up();
        if let Some(reply) = is_abandoned.then(abandoned).or(loaded.err().map(|it| it.reply())) {
            for place in groups.into_iter().flat_map(|group| group.places) {
                if !writes.reopen_joined(place) {
                    writes.answer(place, WriteAnswer::Rejected(reply.clone()));
                }
            }
            writes.sort();
            return Ok(true);
        }
        for group in groups.iter().filter(|it| !it.is_for_snapshot && !it.lacks_writes()) {
            writer.state.written.insert(group.leader.descriptor().slots);
        }
        writes.attach_requesters(writer.session, &mut groups);
        writer.session.has_unacknowledged = groups.iter().any(Proposal::may_publish);
        delay_at(Place::Routed).await;
        let outcomes = propose_within_room(writer.link, writes, groups).await?;
        note_outcomes(writer, writes, outcomes, began)
    }
}

/// Reopens the reads and messages that have no write to join. The usual path is faster for them,
/// unless they share a round with writes elsewhere. And it waits for no script.
#[cold]
fn take_back_joined(writes: &mut WritesInOrder, groups: &mut Vec<Proposal<'_>>) {
    let has_writes = !groups.iter().all(Proposal::lacks_writes);
    let goes_back =
        |it: &mut Proposal<'_>| it.lacks_writes() && (!has_writes || it.leader.is_held_up());
    for Proposal { places, commands, .. } in groups.extract_if(.., goes_back) {
        writes.reopen(places.into_iter().zip(commands));
    }
    writes.sort();
}

/// Answers a write that its leader has not admitted.
#[cold]
fn refuse(writer: &Writer<'_>, writes: &mut WritesInOrder, refused: &Refused) {
    let Refused { place, region, error } = refused;
    let is_exec = writes.write(*place).is_some_and(|it| it.call.command.is(Role::RunsTransaction));
    // Redis discards a transaction whose EXEC meets a busy script.
    let reply = match is_exec && writer.context.services.scripts.check_not_busy(*region).is_err() {
        true => Reply::error(discarded(&error.to_string())),
        false => error.reply(),
    };
    writes.answer(*place, WriteAnswer::Rejected(reply));
}

/// A client that has left during a round may have timed out. The rest of its batch then counts as
/// having waited as long.
#[inline]
fn note_if_left(writer: &mut Writer<'_>, began: Instant) {
    if writer.link.caller.has_left() {
        writer.routes.wait.came_back(began.elapsed());
    }
}

/// The terms of a round, after `spent` in earlier ones. The error is the reply if the writes
/// must not be proposed any more.
pub(crate) fn terms(writer: &Writer<'_>, spent: Duration) -> Result<Terms, Reply> {
    let timeout = writer.context.settings.config.write_timeout;
    // After so long, a client that has left may have sent its writes again elsewhere.
    if writer.routes.wait.waited() >= Caller::GRACE && writer.link.has_given_up() {
        Err(abandoned())
    } else if spent >= timeout {
        Err(refusals::stalled())
    } else {
        let caller = writer.link.caller.clone().of_tenant(writer.session.namespace());
        Ok(Terms { origin: writer.origin(), caller: Some(caller), spent })
    }
}

/// Proposes the groups at the same time, as far as there is room for their replies. The others are
/// reopened.
async fn propose_within_room(
    link: &Link,
    writes: &mut WritesInOrder,
    groups: Vec<Proposal<'_>>,
) -> Result<Vec<GroupOutcome>, CloseReason> {
    if groups.len() == 1 || groups.iter().all(|group| group.may_answer() == 0) {
        return link.while_open(propose_all(groups)).await;
    }
    let room = ReplyRoom { limit: link.context.limits.held_replies, held: writes.held() };
    let (outcomes, left) = link.while_open(round::run(groups, room)).await?;
    for Proposal { places, commands, .. } in left {
        writes.reopen(places.into_iter().zip(commands));
    }
    Ok(outcomes)
}

/// Proposes the groups, all at the same time, and waits until every Region has answered.
pub(crate) async fn propose_all(mut groups: Vec<Proposal<'_>>) -> Vec<GroupOutcome> {
    if let [group] = &mut groups[..] {
        let outcome = group.propose().await;
        return vec![(std::mem::take(&mut group.places), outcome)];
    }
    // One that may wait for locks does nothing until it is polled.
    if groups.iter().any(Proposal::waits_for_locks) {
        let outcomes =
            futures_util::future::join_all(groups.iter_mut().map(Proposal::propose)).await;
        return groups.into_iter().map(|group| group.places).zip(outcomes).collect();
    }
    let proposals: Vec<_> = groups.iter_mut().map(Proposal::propose_now).collect();
    let mut outcomes = Vec::with_capacity(proposals.len());
    // Waits for the last one first. Regions answer about in the order in which they were asked, so
    // most answers are there when the last one wakes this task.
    for proposal in proposals.into_iter().rev() {
        outcomes.push(proposal.await);
    }
    groups.into_iter().map(|group| group.places).zip(outcomes.into_iter().rev()).collect()
}

impl round::RoundPart for Proposal<'_> {
    type Outcome = GroupOutcome;

    /// No entry carries out more commands once they have answered so much.
    fn may_answer(&self) -> u64 {
        // Only these may answer with as much as is stored.
        let mut calls = self.commands.iter().flat_map(LogCommand::calls);
        let is_large = calls.any(|(it, args)| !it.is_write() || it.answers_stored(args));
        if is_large { Bounds::default().entry_bytes } else { 0 }
    }

    fn answered((_, outcome): &GroupOutcome) -> u64 {
        let Ok(Progress { done, .. }) = outcome else { return 0 };
        let bytes = done.iter().map(|done| match done {
            Done::Reply(reply) => reply_bytes(reply),
            Done::Misrouted { .. } | Done::Needs { .. } => 0,
        });
        bytes.sum()
    }

    async fn run(mut self) -> GroupOutcome {
        let outcome = self.propose().await;
        (self.places, outcome)
    }
}
