//! Blocking commands: BLPOP, BLMOVE, XREAD BLOCK and their relatives.
//!
//! The command waits on the leader of its Region, and keeps its place in the queue and its timeout
//! when the Region changes. The connection, whose part is in this file, watches its socket
//! meanwhile. If the client has gone by the time that an element is handed over, the element is put
//! back.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`attempt`] | what a connection and a leader tell each other |
//! | [`park`] | the leader's part, on top of the evaluator's waiters |
//! | [`relay`], [`mailboxes`] | the two ends of a wait on another store |
//! | [`wait_any`] | a wait in several Regions |

pub(crate) mod attempt;
pub(crate) mod mailboxes;
pub(crate) mod park;
mod relay;
mod wait_any;

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_raftstore::Caller;
use neokv_resp::Reply;
use tokio::time::Instant;

use self::attempt::{Attempt, LONG_SLICE, WaitTerms};
use crate::access::schema::LOADING;
use crate::clients::Unblock;
use crate::command::declare::keys::keys;
use crate::command::table;
use crate::machine::{LogCommand, Statement};
use crate::process::{budget, clock};
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::{CloseReason, Interrupt, Link};
use crate::server::driver::{Failed, RouteWait, Routes, Task, drive};
use crate::server::execution::state::Writer;
use crate::server::leader::Leader;
use crate::server::leader::unattended::Unattended;
use crate::server::remote::Origin;
use crate::server::responder::Outcome;
use crate::server::routing::{NoRoute, Target, changing};
use crate::server::{admission, tracking};

pub(crate) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// Pause before a Region that is changing is looked up again.
const PAUSE: Duration = Duration::from_millis(20);

/// A blocking command in progress.
struct Blocked<'a> {
    writer: Writer<'a>,
    statement: Statement,
    arrived: u64,
    deadline: Option<Instant>,
    /// Whether the last look has found nothing to take.
    found_empty: bool,
    /// Whether the client may have left since it sent the command.
    has_waited: bool,
    /// Whether a leader has accepted its keys and parked it.
    has_parked: bool,
    /// Whether the last attempt was to wait until the deadline. If not, its late answer says
    /// nothing about the rest of the time.
    reaches_deadline: bool,
}

/// Runs the blocking command in `args`. A timeout of zero is forever.
pub(crate) async fn block(
    writer: &mut Writer<'_>,
    (call, args): (Call, &mut Vec<Bytes>),
    timeout: Duration,
) -> Result<Outcome, CloseReason> {
    let mut memory = writer.link.client.reservation();
    if let Err(error) = memory.try_resize(budget::bytes_of(args, size_of::<Bytes>())) {
        return Ok(Outcome::Rejected(error.reply()));
    }
    let namespace = writer.context.keyspace(writer.session);
    let detached = budget::detach(&std::mem::take(args));
    // After its timeout it gets the whole limit, so that a short one turns no split into an error.
    writer.routes.wait = RouteWait::default();
    let mut blocked = Blocked {
        writer: writer.reborrow(),
        statement: Statement { namespace, command: call.command, args: detached },
        arrived: u64::try_from(clock::since_epoch().as_micros()).unwrap_or(u64::MAX),
        deadline: Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero()),
        found_empty: false,
        has_waited: false,
        has_parked: false,
        reaches_deadline: false,
    };
    let began = Instant::now();
    let answer = drive(&mut blocked).await;
    let Blocked { statement, mut has_waited, .. } = blocked;
    // Without being parked, it may have waited for locks.
    has_waited |= began.elapsed() >= Caller::GRACE || writer.link.client.is_killed();
    writer.link.client.resume();
    writer.link.begin_work().await;
    // The time spent waiting is neither the command's nor the batch's.
    writer.link.clock = std::time::Instant::now();
    writer.routes.wait = RouteWait::default();
    writer.routes.router.forget();
    let reply = match answer? {
        Ok(reply) => reply,
        Err(refusal) => return Ok(Outcome::Rejected(refusal)),
    };
    let Statement { command, args: sent, .. } = &statement;
    let is_gone = || writer.link.has_closed() || writer.link.client.is_killed();
    let is_revoked = || admission::readmit(writer.context, writer.session, command, sent).is_err();
    if has_waited && (is_gone() || is_revoked()) {
        put_back(writer, &statement, &reply).await;
        return Err(CloseReason::Closed);
    }
    // For the slow log.
    *args = statement.args;
    Ok(Outcome::Reply(Ok(reply)))
}

impl Task for Blocked<'_> {
    type Output = Reply;

    async fn attempt(&mut self) -> Result<Reply, Failed> {
        let Writer { context, link, session, routes, .. } = &mut self.writer;
        // SWAPDB may have run while the command was parked.
        link.begin_work().await;
        if context.schema.is_loading() {
            return Ok(Reply::error(LOADING));
        }
        self.statement.namespace = context.keyspace(session);
        let Statement { command, args, .. } = &self.statement;
        let slots = || keys(command.keys, args).map(|key| slot_of(key));
        let attempt = match routes.router.target_of_slots(context, command, slots, false) {
            Ok(Target::One(place)) => {
                let leader = Leader::new(context, place.destination.clone());
                self.attempt_on(&leader).await
            }
            // `Every` cannot occur: this command is routed by its keys.
            Ok(Target::Spanning | Target::Every(..)) => self.attempt_spanning().await,
            Err(NoRoute::NotYet(refusal)) => return self.retry(refusal).await,
            Err(refused) => return Err(refused.into()),
        };
        match attempt {
            Attempt::Served { reply, waited } => {
                self.has_waited |= waited;
                return Ok(reply);
            }
            Attempt::TimedOut if self.reaches_deadline && self.is_over() => {
                return Ok(Reply::NilArray);
            }
            // A look has found nothing, or a slice of the time has ended.
            Attempt::TimedOut => (self.found_empty, self.has_parked) = (true, true),
            // The next attempt takes the data.
            Attempt::Ready => self.found_empty = false,
            Attempt::Interrupted(interrupt) => return self.obey(interrupt),
            Attempt::Retry => return self.retry(changing()).await,
        }
        self.has_waited = true;
        Err(Failed::Again)
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (self.writer.routes, Some(self.writer.link))
    }
}

impl Blocked<'_> {
    fn left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    fn is_over(&self) -> bool {
        self.left() == Some(Duration::ZERO)
    }

    /// The terms of the next attempt. One that waits in slices first looks, and takes only then.
    fn terms(&mut self, slice: Option<Duration>) -> WaitTerms {
        let (left, takes) = (self.left(), slice.is_none() || !self.found_empty);
        let slice = slice.map(|slice| if self.found_empty { slice } else { Duration::ZERO });
        let limit = left.into_iter().chain(slice).min();
        self.reaches_deadline = limit == left;
        WaitTerms { arrived: self.arrived, takes, is_resumed: self.has_parked, limit }
    }

    async fn attempt_on(&mut self, leader: &Leader<'_>) -> Attempt<Interrupt> {
        let (origin, mut terms) =
            (self.writer.origin(), self.terms(leader.wait_slice(self.arrived)));
        self.writer.state.written.insert(leader.descriptor().slots);
        let interrupt = tracking::interrupted(self.writer.link, self.writer.session);
        let attempt = leader.wait(origin, &mut self.statement, &mut terms, interrupt).await;
        self.has_parked = terms.is_resumed;
        attempt
    }

    async fn attempt_spanning(&mut self) -> Attempt<Interrupt> {
        let terms = self.terms(Some(LONG_SLICE));
        match self.found_empty {
            true => Box::pin(wait_any::wait(&mut self.writer, &self.statement, terms)).await,
            false => Box::pin(wait_any::take(&mut self.writer, &mut self.statement, terms)).await,
        }
    }

    /// Gives its Regions a moment. Until its timeout, that counts as waiting for data.
    async fn retry(&mut self, refusal: Reply) -> Result<Reply, Failed> {
        if self.is_over() {
            return Err(NoRoute::NotYet(refusal).into());
        }
        self.has_waited = true;
        let interrupt = tracking::interrupted(self.writer.link, self.writer.session);
        let interrupt = tokio::time::timeout(PAUSE, interrupt).await;
        interrupt.map_or(Err(Failed::Again), |interrupt| self.obey(interrupt))
    }

    fn obey(&mut self, interrupt: Interrupt) -> Result<Reply, Failed> {
        let (Writer { context, session, .. }, statement) = (&mut self.writer, &self.statement);
        match interrupt {
            // A restore has woken it, and the next attempt says so.
            Interrupt::Unblocked(_) if context.schema.is_loading() => Err(Failed::Again),
            Interrupt::Unblocked(Unblock::Timeout) => Ok(Reply::NilArray),
            Interrupt::Unblocked(Unblock::Error) => Ok(Reply::error(UNBLOCKED)),
            // The rules of its user have changed.
            Interrupt::Review => {
                let allowed =
                    admission::readmit(context, session, statement.command, &statement.args);
                allowed.map_err(|refusal| NoRoute::Refused(refusal.reply()))?;
                Err(Failed::Again)
            }
            Interrupt::Close(reason) => Err(reason.into()),
        }
    }
}

/// Puts back what was taken for a client that has gone.
async fn put_back(writer: &mut Writer<'_>, statement: &Statement, reply: &Reply) {
    let undo = statement.command.blocks.and_then(|blocks| blocks.undo);
    let args = undo.and_then(|undo| undo(&statement.args, reply)).unwrap_or_default();
    // Without words, nothing was taken.
    let Ok((_, command)) = table::find(&args) else { return };
    let slot = keys(command.keys, &args).next().map_or(0, |key| slot_of(key));
    let command = LogCommand::Client { namespace: statement.namespace, command, args };
    let origin = Origin { is_essential: true, ..writer.origin() };
    let write = Unattended { context: writer.context, origin, slot, command };
    if let Reply::Error(error) = write.run().await {
        let command = statement.command.name;
        tracing::warn!(command, %error, "failed to put back an element after its client left");
    }
}
