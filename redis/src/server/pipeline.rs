//! Running what a connection has received: one batch of pipelined commands, in order.
//!
//! ```text
//! received   SET a   SET b   INCR c   GET a   SET d   PING
//! run        └───── one proposal ────┘ read   └─ one ─┘ here
//! replies    +OK     +OK     :1       $1      +OK     +PONG      in one buffer, one write
//! ```
//!
//! Writes are gathered until something that is not a write comes, the batch ends, or enough of them
//! have come together; then they are *flushed*: proposed together, and their replies appended
//! ([`writes`]). Everything else flushes first, so that it sees the writes before it and its reply
//! comes after theirs. Reads are in [`reads`](super::execution::reads); those that have to wait
//! do so together ([`waiting`]).
//!
//! Scripts are gathered like writes. A transaction ([`transaction`]) and a blocking command
//! ([`blocking`]) run alone.
//!
//! While writes are in the log, the connection reads nothing from its socket: the client's own send
//! buffer is the backpressure.

mod waiting;

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use neokv_resp::{ProtocolError, Reply};

use self::waiting::WaitingReads;
use super::admission::dispatch::{self, Call, Refusal};
use super::admission::{self, pause, quota};
use super::connection::link::{CloseReason, Link};
use super::connection::stream::Stream;
use super::exchange::Exchange;
use super::execution::gathered::GatheredWrites;
use super::execution::immediate::{self, Attempt};
use super::execution::reads::Routed;
use super::execution::{flush, local, messages, scan, statement, sync, transaction, writes};
use super::responder::{Outcome, count_slot};
use super::routing::Access;
use super::{Context, blocking, feed, tracking};
use crate::clients::Client;
use crate::command::Handler;
use crate::command::declare::keys::keys;
use crate::command::declare::{Merge, ReadHandler, ReadMode, Role, Scope};
use crate::session::ReplyMode;
use crate::session::Session;
use crate::state::stats::Use;

/// The most keys that a pipeline reads before they are registered for tracking.
const UNREGISTERED_KEYS: usize = 1024;

/// How a command runs that has the connection to itself.
enum Alone {
    Block(Duration),
    /// A script without keys, or a write whose leader reports its keys for tracking.
    Statement,
    Watch,
    Exec,
    EveryRegion(Merge),
    Sync,
    Feed,
}

/// The commands of one connection that have begun and are not answered yet.
pub(crate) struct Pipeline {
    pub(crate) exchange: Exchange,
    /// Reads that have begun; writes came after them.
    waiting: WaitingReads,
    writes: GatheredWrites,
    /// The store has a lease until then at least. Kept here, so that a command reads no clock.
    lease_end: Instant,
}

impl Pipeline {
    pub(crate) fn new(context: Arc<Context>, stream: Stream, client: Arc<Client>) -> Pipeline {
        let exchange = Exchange::new(Link::new(context, stream, client));
        let lease_end = exchange.link.clock;
        Pipeline {
            exchange,
            waiting: WaitingReads::default(),
            writes: GatheredWrites::default(),
            lease_end,
        }
    }

    /// Runs every complete command in the input buffer.
    pub(crate) async fn run_batch(&mut self) -> Result<(), CloseReason> {
        self.exchange.link.begin_work().await;
        self.exchange.link.clock = Instant::now();
        // Anew for each batch, because a suspend ends the lease without moving that clock.
        let lease_left = self.exchange.context.schema.lease_left();
        self.lease_end = self.exchange.link.clock + lease_left;
        while !self.exchange.session.closing {
            let Exchange { link, args, .. } = &mut self.exchange;
            if link.client.is_killed() {
                return Err(CloseReason::Killed);
            }
            match link.parse(args) {
                Ok(true) => self.run_command().await?,
                Ok(false) if self.is_flushed() => break,
                // Flushing may read more input, while replies wait for the client. So the loop
                // parses once more after it.
                Ok(false) => self.flush_pending().await?,
                Err(error) => self.refuse_bytes(&error).await?,
            }
        }
        self.flush_pending().await?;
        messages::settle(&self.exchange.link, &mut self.exchange.session).await?;
        self.exchange.end_batch();
        Ok(())
    }

    /// Whether every command was answered.
    fn is_flushed(&self) -> bool {
        self.writes.is_empty() && self.waiting.is_empty()
    }

    /// Answers the reads that wait, sends the writes that were gathered after them through the log,
    /// and appends their replies.
    async fn flush_pending(&mut self) -> Result<(), CloseReason> {
        self.answer_waiting().await?;
        if !self.writes.is_empty() {
            let mut writes = self.writes.take();
            let (mut writer, _) = self.exchange.writer();
            writes::write_all(&mut writer, &mut writes).await?;
            self.writes.reuse(writes);
        }
        tracking::register(&mut self.exchange.link, &mut self.exchange.session)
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
        self.flush_pending().await?;
        let text = format!("ERR {error}");
        self.exchange.context.stats.count_error(&text);
        self.exchange.session.begin_command();
        self.exchange.responder().send(|out, protocol| out.push(&Reply::error(text), protocol));
        self.exchange.session.closing = true;
        Ok(())
    }

    /// Runs the command in `args`, or gathers it.
    async fn run_command(&mut self) -> Result<(), CloseReason> {
        self.exchange.link.commands += 1;
        self.exchange.session.begin_command();
        self.exchange.link.expects_reply = self.exchange.session.replies == ReplyMode::On;
        // The clock was read after the command had arrived. The lease comes before the grant,
        // because a renewal first brings the changes that it covers.
        let has_lease =
            self.exchange.link.clock < self.lease_end || Box::pin(self.check_lease()).await?;
        if admission::is_outdated(&self.exchange.context, &self.exchange.session) {
            // What waits was sent by the old grant. Without one it would run in the open namespace.
            Box::pin(self.flush_pending()).await?;
            admission::renew_grant(&mut self.exchange.link, &mut self.exchange.session);
        }
        let Exchange { context, session, args, .. } = &mut self.exchange;
        let resolved = admission::admit(context, session, args, has_lease);
        let command = resolved.as_ref().ok().map(|call| call.command);
        match resolved {
            Ok(call) => self.run(call).await?,
            Err(refusal) => {
                self.flush_pending().await?;
                if refusal == Refusal::Unknown && dispatch::is_http(&self.exchange.args) {
                    return Err(CloseReason::Http);
                }
                let Exchange { link, session, args, .. } = &mut self.exchange;
                admission::refuse(link, session, args, &refusal);
            }
        }
        let exchange = &mut self.exchange;
        quota::charge_replies(&mut exchange.link, &exchange.session);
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
        if let Some(time) = quota::pause(&exchange.session) {
            Box::pin(self.obey_quota(time)).await?;
        }
        if self.exchange.link.has_room() {
            return Ok(());
        }
        Box::pin(self.wait_for_client()).await
    }

    /// Whether the store has a lease on its users and tokens.
    async fn check_lease(&mut self) -> Result<bool, CloseReason> {
        let catalog = self.exchange.context.schema.catalog();
        self.exchange.link.while_open(catalog.wait_after_pause()).await?;
        let now = Instant::now();
        let left = catalog.lease_left();
        if left.is_zero() {
            return Ok(false);
        }
        self.lease_end = now + left;
        Ok(true)
    }

    /// Slows down a client whose namespace goes on sending beyond its quota.
    async fn obey_quota(&mut self, time: Duration) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        quota::wait(&mut self.exchange.link, time).await
    }

    /// Waits until the client has taken enough replies. SWAPDB may run meanwhile, unless a command
    /// has resolved its database already.
    async fn wait_for_client(&mut self) -> Result<(), CloseReason> {
        if !self.is_flushed() {
            return admission::relieve(&mut self.exchange.link, &self.exchange.session).await;
        }
        tracking::register(&mut self.exchange.link, &mut self.exchange.session)?;
        self.exchange.link.client.end_work();
        self.exchange.link.relieve().await?;
        self.exchange.link.begin_work().await;
        Ok(())
    }

    /// Holds a command back for as long as CLIENT PAUSE says.
    async fn obey_pause(&mut self, call: Call) -> Result<(), CloseReason> {
        let Exchange { context, session, args, .. } = &self.exchange;
        if !pause::holds(context, session, call.command, args) {
            return Ok(());
        }
        self.flush_pending().await?;
        let Exchange { context, link, session, args, .. } = &mut self.exchange;
        pause::wait(link, session, call.command, args).await?;
        admission::readmit(context, session, call.command, args)
            .map_err(|_| CloseReason::Killed)?;
        if admission::is_outdated(context, session) {
            admission::renew_grant(link, session);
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
        self.exchange.responder().note_request(command);
        if self.exchange.session.queue.is_some() && Session::is_queueable(command) {
            // MULTI has flushed what came before.
            let Exchange { context, session, routes, args, .. } = &mut self.exchange;
            let queued = (call, mem::take(args));
            let outcome = transaction::enqueue(context, session, &mut routes.router, queued);
            self.exchange.finish(call, outcome);
            return Ok(());
        }
        if self.exchange.context.services.feed().is_named(command, &self.exchange.args)
            && command.is(Role::ReadsFeed)
        {
            return self.run_alone(call, Alone::Feed).await;
        }
        let needs_report =
            self.exchange.session.is_tracking() && Box::pin(self.track(call)).await?;
        let Exchange { session, args, .. } = &self.exchange;
        let alone = match command.handler {
            _ if let Some(timeout) = command.blocks.and_then(|it| (it.timeout)(args)) => {
                Alone::Block(timeout)
            }
            _ if needs_report => Alone::Statement,
            Handler::Read(handler, mode) => return self.read(call, (handler, mode)).await,
            Handler::Evaluated if command.is(Role::Watches) => Alone::Watch,
            Handler::Evaluated if keys(command.keys, args).next().is_none() => Alone::Statement,
            Handler::Write(_) | Handler::WriteAlone(_) | Handler::Evaluated => {
                match command.scope() {
                    Scope::EveryRegion(merge) => Alone::EveryRegion(merge),
                    _ => return self.gather(call).await,
                }
            }
            Handler::Session(_) | Handler::Container => match command {
                it if it.is(Role::RunsTransaction) && session.queue.is_some() => Alone::Exec,
                it if it.is(Role::SendsRdb) => Alone::Sync,
                _ => return self.run_session(call).await,
            },
        };
        self.run_alone(call, alone).await
    }

    /// Runs a command once all before it are answered.
    async fn run_alone(&mut self, call: Call, alone: Alone) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        let (writer, args) = &mut self.exchange.writer();
        let running = match alone {
            Alone::Block(timeout) => blocking::block(writer, (call, args), timeout).boxed(),
            Alone::Statement => statement::run_alone(writer, call, args).boxed(),
            Alone::Feed => feed::xread::run(writer, call, args).boxed(),
            Alone::Watch => transaction::watch(writer, call, args).boxed(),
            Alone::Exec => transaction::exec(writer, call, args).boxed(),
            Alone::EveryRegion(merge) => flush::write_every(writer, (call, args), merge).boxed(),
            Alone::Sync => sync::send_rdb(writer.link, writer.session, call, args).boxed(),
        };
        let outcome = running.await?;
        self.exchange.finish(call, outcome);
        Ok(())
    }

    /// Runs a command about the connection or the process.
    async fn run_session(&mut self, call: Call) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        let Exchange { link, session, writes, args, .. } = &mut self.exchange;
        let outcome = local::run_session(link, session, &mut writes.written, (call, args)).await?;
        self.exchange.finish(call, outcome);
        if quota::is_essential(call.command) {
            quota::spare_reply(&mut self.exchange.link);
        }
        self.exchange.link.set_authenticated(self.exchange.session.is_authenticated());
        Ok(())
    }

    /// Prepares a command of a client that tracks keys. True if its leader must report the keys.
    async fn track(&mut self, call: Call) -> Result<bool, CloseReason> {
        let (command, Some(tracker)) = (call.command, &self.exchange.session.tracker) else {
            return Ok(false);
        };
        let is_read = matches!(command.handler, Handler::Read(..));
        // A read must begin after the writes before it, or they would invalidate it. And a write
        // with NOLOOP must know which keys the client has read.
        let must_flush = match is_read {
            true => !self.writes.is_empty() || tracker.unregistered() >= UNREGISTERED_KEYS,
            false => tracker.options.skips_own && tracker.is_due(),
        };
        if must_flush {
            self.flush_pending().await?;
        }
        let Exchange { context, session, args, .. } = &mut self.exchange;
        if is_read {
            tracking::note_read(context, session, command, args);
            return Ok(false);
        }
        Ok(session.tracker.as_deref().is_some_and(|it| tracking::needs_report(it, command, args)))
    }

    /// Runs a read and answers it, or lets it wait together with others.
    async fn read(
        &mut self,
        call: Call,
        mut how: (ReadHandler, ReadMode),
    ) -> Result<(), CloseReason> {
        // It sees the writes before it.
        if !self.writes.is_empty() {
            self.flush_pending().await?;
        }
        if how.1 == ReadMode::Blocking
            && call.command.is(Role::ScansSlots)
            && scan::is_divided(&self.exchange.context)
        {
            self.answer_waiting().await?;
            let outcome = Box::pin(scan::scan(self.exchange.reader(call, how))).await?;
            self.exchange.finish(call, outcome);
            return Ok(());
        }
        let route = if how.1 == ReadMode::Blocking || !self.waiting.is_empty() {
            self.exchange.reader(call, how).route()
        } else {
            let exchange = &mut self.exchange;
            let mut attempt = immediate::read_immediately(exchange.reader(call, how));
            if matches!(attempt, Attempt::Missed) {
                let user = exchange.session.shared_user();
                let loading =
                    immediate::read_after_load(exchange.reader(call, how), user.as_deref());
                attempt = Box::pin(loading).await?;
            }
            match attempt {
                Attempt::Ran(result) => {
                    exchange.finish(call, Outcome::Reply(result));
                    exchange.reads.take_turns().await;
                    return Ok(());
                }
                Attempt::Routed(route) => route,
                Attempt::TooLarge | Attempt::Missed => {
                    how.1 = ReadMode::Blocking;
                    self.exchange.reader(call, how).route()
                }
            }
        };
        // Counted here, so that a retry does not count again.
        if let Ok(Routed::One(part)) = &route {
            count_slot(&mut self.exchange.link, call, part.slot, Use::Read);
        }
        match route {
            Ok(Routed::One(part)) if waiting::may_wait(&self.exchange.session, how.1, &part) => {
                self.waiting.push(call, how, mem::take(&mut self.exchange.args), part);
                if self.waiting.is_full(&self.exchange.context.limits) {
                    self.answer_waiting().await?;
                }
                Ok(())
            }
            route => {
                self.answer_waiting().await?;
                let outcome = self.exchange.reader(call, how).run(Some(route)).await?;
                self.exchange.finish(call, outcome);
                self.exchange.reads.take_turns().await;
                Ok(())
            }
        }
    }

    /// Adds a write to those that wait. If as many wait as may, they are proposed.
    async fn gather(&mut self, call: Call) -> Result<(), CloseReason> {
        let Exchange { context, session, args, writes: state, .. } = &mut self.exchange;
        let args = mem::take(args);
        if self.writes.is_empty() {
            state.first_write.keep(&args);
        } else {
            state.first_write.more_commands += 1;
        }
        let namespace = context.keyspace(session);
        let is_gathered = match statement::statement(context, session, call, namespace, args) {
            Ok(statement) => {
                self.writes.push(call, Access::of(session), statement);
                Ok(())
            }
            Err(error) => Err(error),
        };
        // With CLIENT REPLY it is decided command by command whether a reply is sent.
        if is_gathered.is_err()
            || session.replies != ReplyMode::On
            || self.writes.is_full(&context.limits)
        {
            self.flush_pending().await?;
        }
        if let Err(error) = is_gathered {
            self.exchange.finish(call, Outcome::Reply(Err(error)));
        }
        Ok(())
    }
}
