//! Running what a connection has received: one batch of pipelined commands, in order.
//!
//! ```text
//! received   SET a   SET b   INCR c   GET a   SET d   PING
//! run        └───── one proposal ────┘ read   └─ one ─┘ here
//! replies    +OK     +OK     :1       $1      +OK     +PONG      in one buffer, one write
//! ```
//!
//! Writes are gathered until something that is not a write comes, the batch ends, or enough of them
//! have come together; then they are *settled*: proposed together, and their replies appended
//! ([`writes`]). Everything else settles first, so that it sees the writes before it and its reply
//! comes after theirs. Reads are in [`reads`]; those that have to wait do so together
//! ([`waiting`]).
//!
//! Scripts are gathered like writes. A transaction ([`transaction`]) and a blocking command
//! ([`blocking`]) run alone.
//!
//! While writes are in the log, the connection reads nothing from its socket: the client's own send
//! buffer is the backpressure.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use neokv_resp::{ProtocolError, Reply};

use super::Context;
use super::admission::dispatch::{self, Call, Refusal};
use super::admission::{self, pause};
use super::connection::link::{CloseReason, Link};
use super::connection::stream::Stream;
use super::exchange::Exchange;
use super::execution::blocking;
use super::execution::flush;
use super::execution::gathered::GatheredWrites;
use super::execution::immediate;
use super::execution::immediate::Attempt;
use super::execution::local;
use super::execution::reads;
use super::execution::reads::Routed;
use super::execution::scan;
use super::execution::statement;
use super::execution::sync;
use super::execution::transaction;
use super::execution::waiting;
use super::execution::waiting::WaitingReads;
use super::execution::writes;
use super::routing::RouteWait;
use super::routing::scope;
use super::tracking;
use crate::clients::Client;
use crate::command::Handler;
use crate::command::declare::keys::keys;
use crate::command::declare::{ReadHandler, ReadMode, Role, Scope};
use crate::session::ReplyMode;
use crate::stats::Use;

/// The most keys that a pipeline reads before they are registered for tracking.
const UNREGISTERED_KEYS: usize = 1024;

/// The commands of one connection that have begun and are not answered yet.
pub(crate) struct Pipeline {
    pub(crate) exchange: Exchange,
    /// Reads that have begun; writes came after them.
    waiting: WaitingReads,
    writes: GatheredWrites,
}

impl Pipeline {
    pub(crate) fn new(context: Arc<Context>, stream: Stream, client: Arc<Client>) -> Pipeline {
        let exchange = Exchange::new(Link::new(context, stream, client));
        Pipeline { exchange, waiting: WaitingReads::default(), writes: GatheredWrites::default() }
    }

    /// Runs every complete command in the input buffer.
    pub(crate) async fn run_batch(&mut self) -> Result<(), CloseReason> {
        self.exchange.begin_work().await;
        self.exchange.link.clock = Instant::now();
        while !self.exchange.session.closing {
            let Exchange { link, args, .. } = &mut self.exchange;
            if link.client.is_killed() {
                return Err(CloseReason::Killed);
            }
            match link.parse(args) {
                Ok(true) => self.run_command().await?,
                Ok(false) if self.is_settled() => break,
                // Settling may read more input, while replies wait for the client. So the loop
                // parses once more after it.
                Ok(false) => self.settle().await?,
                Err(error) => self.refuse_bytes(&error).await?,
            }
        }
        self.settle().await?;
        let exchange = &mut self.exchange;
        super::execution::messages::settle(exchange).await?;
        admission::charge_replies(exchange);
        exchange.args.clear();
        exchange.router.forget();
        exchange.execution.end_batch();
        exchange.wait = RouteWait::default();
        exchange.session.publish();
        exchange.link.client.progress.commands.store(exchange.commands, Ordering::Relaxed);
        exchange.link.client.end_work();
        Ok(())
    }

    /// Whether every command was answered.
    fn is_settled(&self) -> bool {
        self.writes.is_empty() && self.waiting.is_empty()
    }

    /// Answers the reads that wait, sends the writes that were gathered after them through the log,
    /// and appends their replies.
    async fn settle(&mut self) -> Result<(), CloseReason> {
        self.answer_waiting().await?;
        if !self.writes.is_empty() {
            let mut writes = self.writes.take();
            writes::write_all(&mut self.exchange, &mut writes).await?;
            self.writes.reuse(writes);
        }
        tracking::register(&mut self.exchange)
    }

    async fn answer_waiting(&mut self) -> Result<(), CloseReason> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        // In a box, like every future here that most connections never need.
        Box::pin(waiting::answer_in_turn(&mut self.exchange, mem::take(&mut self.waiting))).await
    }

    /// Answers bytes that are no command. The start of the next command is unknown, so the
    /// connection ends.
    async fn refuse_bytes(&mut self, error: &ProtocolError) -> Result<(), CloseReason> {
        self.settle().await?;
        let Exchange { context, link, session, .. } = &mut self.exchange;
        let text = format!("ERR {error}");
        context.stats.count_error(&text);
        session.begin_command();
        if session.end_command() {
            link.output.push(&Reply::error(text), session.protocol);
        }
        session.closing = true;
        Ok(())
    }

    /// Runs the command in `args`, or gathers it.
    async fn run_command(&mut self) -> Result<(), CloseReason> {
        self.exchange.commands += 1;
        self.exchange.session.begin_command();
        if admission::is_outdated(&self.exchange) {
            // What waits was sent by the old grant. Without one it would run in the open namespace.
            Box::pin(self.settle()).await?;
            admission::renew_grant(&mut self.exchange);
        }
        let resolved = admission::admit(&mut self.exchange);
        let command = resolved.as_ref().ok().map(|call| call.command);
        match resolved {
            Ok(call) => self.run(call).await?,
            Err(refusal) => {
                self.settle().await?;
                if refusal == Refusal::Unknown && dispatch::is_http(&self.exchange.args) {
                    return Err(CloseReason::Http);
                }
                admission::refuse(&mut self.exchange, &refusal);
            }
        }
        let exchange = &mut self.exchange;
        admission::charge_replies(exchange);
        if exchange.session.is_tracking() {
            tracking::end_command(&mut exchange.session, command);
        }
        // ASKING holds for one command, also for one that was refused.
        exchange.session.asking =
            exchange.session.asking && command.is_some_and(|it| it.is(Role::Asks));
        // Arguments share the input's memory, which can grow in place only without them.
        exchange.args.clear();
        // Other connections get their turn, however long this pipeline is.
        tokio::task::coop::consume_budget().await;
        if let Some(time) = admission::quota::pause(exchange) {
            Box::pin(self.obey_quota(time)).await?;
        }
        if self.exchange.link.has_room() {
            return Ok(());
        }
        Box::pin(self.wait_for_client()).await
    }

    /// Slows down a client whose namespace goes on sending beyond its quota.
    async fn obey_quota(&mut self, time: std::time::Duration) -> Result<(), CloseReason> {
        self.settle().await?;
        admission::quota::wait(&mut self.exchange, time).await
    }

    /// Waits until the client has taken enough replies. SWAPDB may run meanwhile, unless a command
    /// has resolved its database already.
    async fn wait_for_client(&mut self) -> Result<(), CloseReason> {
        if !self.is_settled() {
            return admission::relieve(&mut self.exchange).await;
        }
        tracking::register(&mut self.exchange)?;
        self.exchange.link.client.end_work();
        self.exchange.link.relieve().await?;
        self.exchange.begin_work().await;
        Ok(())
    }

    /// Holds a command back for as long as CLIENT PAUSE says.
    async fn obey_pause(&mut self, call: Call) -> Result<(), CloseReason> {
        if !pause::holds(&self.exchange, call.command) {
            return Ok(());
        }
        self.settle().await?;
        pause::wait(&mut self.exchange, call.command).await?;
        let Exchange { args, .. } = &self.exchange;
        admission::readmit(&self.exchange, call.command, args).map_err(|_| CloseReason::Killed)?;
        if admission::is_outdated(&self.exchange) {
            admission::renew_grant(&mut self.exchange);
        }
        Ok(())
    }

    /// Runs a command in the way that its declaration asks for.
    async fn run(&mut self, call: Call) -> Result<(), CloseReason> {
        let command = call.command;
        self.exchange.link.last_command = call.position;
        if self.exchange.context.services.admin.pause.is_set() {
            Box::pin(self.obey_pause(call)).await?;
            // A restore may have begun during the pause.
            if self.exchange.context.schema.is_loading() && dispatch::touches_keys(command) {
                return Err(CloseReason::Killed);
            }
        }
        if self.exchange.context.services.pubsub.monitors.has_any() {
            self.exchange.show_to_monitors(command);
        }
        if self.exchange.context.services.admin.large_requests.is_on() {
            self.exchange.record_large_request();
        }
        if self.exchange.session.queues(command) {
            // MULTI has settled what came before.
            transaction::enqueue(&mut self.exchange, call);
            return Ok(());
        }
        if self.exchange.session.is_tracking() && Box::pin(self.track(call)).await? {
            return Ok(());
        }
        if let Some(blocks) = command.blocks
            && let Some(timeout) = (blocks.timeout)(&self.exchange.args)
        {
            self.settle().await?;
            return Box::pin(blocking::block(&mut self.exchange, call, timeout)).await;
        }
        match command.handler {
            Handler::Read(handler, mode) => self.read(call, (handler, mode)).await,
            Handler::Write(_) | Handler::WriteAlone(_) => self.gather(call).await,
            Handler::Evaluated if command.is(Role::Watches) => {
                self.settle().await?;
                Box::pin(transaction::watch(&mut self.exchange, call)).await
            }
            Handler::Evaluated if keys(command.keys, &self.exchange.args).next().is_none() => {
                self.settle().await?;
                Box::pin(statement::run_alone(&mut self.exchange, call)).await
            }
            Handler::Evaluated => self.gather(call).await,
            Handler::Session(_) | Handler::Container => {
                self.settle().await?;
                match command.extras() {
                    it if it.is(Role::RunsTransaction) => {
                        Box::pin(transaction::exec(&mut self.exchange, call)).await
                    }
                    it if it.is(Role::SendsRdb) => {
                        Box::pin(sync::send_rdb(&mut self.exchange, call)).await
                    }
                    _ => local::run_session(&mut self.exchange, call).await,
                }
            }
        }
    }

    /// Prepares a command of a client that tracks keys. True if it has also run it.
    async fn track(&mut self, call: Call) -> Result<bool, CloseReason> {
        let (command, Some(tracker)) = (call.command, &self.exchange.session.tracker) else {
            return Ok(false);
        };
        let is_read = matches!(command.handler, Handler::Read(..));
        // A read must begin after the writes before it, or they would invalidate it. And a write
        // with NOLOOP must know which keys the client has read.
        let must_settle = match is_read {
            true => !self.writes.is_empty() || tracker.unregistered() >= UNREGISTERED_KEYS,
            false => tracker.options.skips_own && tracker.is_due(),
        };
        if must_settle {
            self.settle().await?;
        }
        if is_read {
            tracking::note_read(&mut self.exchange, command);
            return Ok(false);
        }
        let Exchange { session, args, .. } = &self.exchange;
        let may_block = command.blocks.is_some_and(|blocks| (blocks.timeout)(args).is_some());
        let needs_report = |tracker| tracking::needs_report(tracker, command, args);
        if may_block || !session.tracker.as_deref().is_some_and(needs_report) {
            return Ok(false);
        }
        self.settle().await?;
        statement::run_alone(&mut self.exchange, call).await.map(|()| true)
    }

    /// Runs a read and answers it, or lets it wait together with others.
    async fn read(
        &mut self,
        call: Call,
        mut how: (ReadHandler, ReadMode),
    ) -> Result<(), CloseReason> {
        // It sees the writes before it.
        if !self.writes.is_empty() {
            self.settle().await?;
        }
        if how.1 == ReadMode::Blocking
            && call.command.is(Role::ScansSlots)
            && !scope::is_whole(&self.exchange.context)
        {
            self.answer_waiting().await?;
            return Box::pin(scan::scan_led(&mut self.exchange, call, how)).await;
        }
        let route = if how.1 == ReadMode::Blocking || !self.waiting.is_empty() {
            reads::route(&mut self.exchange, call)
        } else {
            let exchange = &mut self.exchange;
            let mut attempt = immediate::read_immediately(exchange, call, how);
            if matches!(attempt, Attempt::Missed) {
                attempt = Box::pin(immediate::read_after_load(exchange, call, how)).await?;
            }
            match attempt {
                Attempt::Answered => {
                    reads::take_turns(&mut self.exchange).await;
                    return Ok(());
                }
                Attempt::Routed(route) => route,
                Attempt::TooLarge | Attempt::Missed => {
                    how.1 = ReadMode::Blocking;
                    reads::route(&mut self.exchange, call)
                }
            }
        };
        // Counted here, so that a retry does not count again.
        if let Ok(Routed::One(part)) = &route {
            self.exchange.count_slot(call, part.slot, Use::Read);
        }
        match route {
            Ok(Routed::One(part)) if waiting::may_wait(&self.exchange, how.1, &part) => {
                self.waiting.push(call, how, mem::take(&mut self.exchange.args), part);
                if self.waiting.is_full(&self.exchange.context.limits) {
                    self.answer_waiting().await?;
                }
                Ok(())
            }
            route => {
                self.answer_waiting().await?;
                reads::read_alone(&mut self.exchange, call, how, route).await
            }
        }
    }

    /// Adds a write to those that wait. If as many wait as may, they are proposed.
    async fn gather(&mut self, call: Call) -> Result<(), CloseReason> {
        if let Scope::EveryRegion(merge) = call.command.scope() {
            self.settle().await?;
            return Box::pin(flush::write_every(&mut self.exchange, call, merge)).await;
        }
        let exchange = &mut self.exchange;
        let args = mem::take(&mut exchange.args);
        if self.writes.is_empty() {
            exchange.execution.first_write.keep(&args);
        } else {
            exchange.execution.first_write.more_commands += 1;
        }
        let is_gathered = match statement::statement(exchange, call, exchange.keyspace(), args) {
            Ok(statement) => {
                self.writes.push(call, exchange.access(), statement);
                Ok(())
            }
            Err(error) => Err(error),
        };
        // With CLIENT REPLY it is decided command by command whether a reply is sent.
        if is_gathered.is_err()
            || exchange.session.replies != ReplyMode::On
            || self.writes.is_full(&exchange.context.limits)
        {
            self.settle().await?;
        }
        if let Err(error) = is_gathered {
            self.exchange.answer(call, Err(error));
        }
        Ok(())
    }
}
