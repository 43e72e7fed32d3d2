//! Running what a connection has received: one batch of pipelined commands, in order.
//!
//! ```text
//! received   GET a   INCR b   TTL b   MULTI SET c EXEC   PUBLISH d   PING   SELECT 1   GET e
//! run        read    └──────────────────── one proposal ─────────────────┘   here       read
//! replies    in this order, in one buffer, in one write to the socket
//! ```
//!
//! From the first write on, commands are *gathered* ([`gathering`]): writes, scripts, transactions,
//! short reads and messages. When something else comes, the batch ends, or enough have come
//! together, they are *flushed*: proposed together, and their replies appended
//! ([`writes`](super::execution::writes)). Whatever is not gathered flushes first, so that it sees
//! the writes before it and its reply comes after theirs.
//!
//! Reads that follow no write never go near the log ([`reading`]). Those that have to wait do so
//! together ([`waiting`]), and look up their rows together ([`segment`]). WATCH, a watched
//! transaction and a [`blocking`] command run alone.
//!
//! While writes are in the log, the connection reads nothing from its socket: the client's own send
//! buffer is the backpressure.

mod gathering;
mod reading;
mod segment;
mod waiting;
mod waiting_read;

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
use super::execution::{flush, local, messages, statement, sync, transaction, watch};
use super::{Context, blocking, feed, tracking};
use crate::clients::Client;
use crate::command::Handler;
use crate::command::declare::keys::keys;
use crate::command::declare::{Merge, Role, Scope};
use crate::evaluate::joined::{is_message, is_short_read};
use crate::session::{ReplyMode, Session};

/// The most keys that a pipeline reads before they are registered for tracking.
const UNREGISTERED_KEYS: usize = 1024;

/// How a command runs that has the connection to itself.
enum Alone {
    Block(Duration),
    /// A write whose leader reports its keys for tracking, or a script that may have to move.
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
    /// Whether writes were taken out of `writes`, and are not all answered yet.
    is_writing: bool,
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
            is_writing: false,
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
            self.run_gathered().await?;
        }
        tracking::register(&mut self.exchange.link, &mut self.exchange.session)
    }

    async fn answer_waiting(&mut self) -> Result<(), CloseReason> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let reads = mem::take(&mut self.waiting);
        let has_open_writes = self.is_writing || !self.writes.is_empty();
        // In a box, like every future here that most connections never need.
        Box::pin(waiting::answer_in_turn(&mut self.exchange, reads, has_open_writes)).await
    }

    /// Answers bytes that are no command. The start of the next command is unknown, so the
    /// connection ends.
    async fn refuse_bytes(&mut self, error: &ProtocolError) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        let text = format!("ERR {error}");
        self.exchange.link.stats.count_error(&self.exchange.context.stats, &text);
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
        if self.waiting.is_ready() && !matches!(command.handler, Handler::Read(..)) {
            // They have only waited for further reads, and gain nothing from joining a write.
            self.answer_waiting().await?;
        }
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
            let Exchange { context, session, routes, args, .. } = &mut self.exchange;
            let queued = (call, mem::take(args));
            let answer = transaction::enqueue(context, session, &mut routes.router, queued);
            if self.writes.is_empty() {
                self.exchange.finish(call, answer.into_outcome());
                return Ok(());
            }
            self.writes.push_answered(call, answer);
            return self.flush_if_full().await;
        }
        if self.exchange.context.services.feed().is_named(command, &self.exchange.args)
            && command.is(Role::ReadsFeed)
        {
            return self.run_alone(call, Alone::Feed).await;
        }
        let needs_report =
            self.exchange.session.is_tracking() && Box::pin(self.track(call)).await?;
        let Exchange { context, args, .. } = &self.exchange;
        let alone = match command.handler {
            _ if let Some(timeout) = command.blocks.and_then(|it| (it.timeout)(args)) => {
                Alone::Block(timeout)
            }
            _ if needs_report => Alone::Statement,
            Handler::Read(handler, mode) => {
                if !self.writes.is_empty() {
                    if is_short_read(command, args) && self.may_join() {
                        return self.gather(call).await;
                    }
                    // It sees the writes before it.
                    self.flush_pending().await?;
                }
                return self.read(call, (handler, mode)).await;
            }
            Handler::Evaluated if command.is(Role::Watches) => Alone::Watch,
            // Without keys it may touch any Region, and no request can span them here.
            Handler::Evaluated
                if !context.services.may_span() && keys(command.keys, args).next().is_none() =>
            {
                Alone::Statement
            }
            Handler::Write(_) | Handler::WriteAlone(_) | Handler::Evaluated => {
                match command.scope() {
                    Scope::EveryRegion(merge) => Alone::EveryRegion(merge),
                    _ => return self.gather(call).await,
                }
            }
            Handler::Session(_) | Handler::Container => return self.run_local(call).await,
        };
        self.run_alone(call, alone).await
    }

    /// Runs a command that is declared for the connection, or gathers it.
    async fn run_local(&mut self, call: Call) -> Result<(), CloseReason> {
        let command = call.command;
        let session = &self.exchange.session;
        if command.is(Role::RunsTransaction) && session.queue.is_some() {
            if self.may_join() && transaction::may_gather(session) {
                return Box::pin(self.gather_exec(call)).await;
            }
            Box::pin(self.run_alone(call, Alone::Exec)).await
        } else if command.is(Role::SendsRdb) {
            Box::pin(self.run_alone(call, Alone::Sync)).await
        } else if command.is(Role::IgnoresWrites) && !self.is_flushed() && self.may_join() {
            self.answer_ahead(call).await
        } else if is_message(command) && self.writes.has_write() && self.may_join() {
            self.gather(call).await
        } else {
            self.flush_pending().await?;
            self.run_session(call).await
        }
    }

    /// Runs a command once all before it are answered.
    async fn run_alone(&mut self, call: Call, alone: Alone) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        let (writer, args) = &mut self.exchange.writer();
        let running = match alone {
            Alone::Block(timeout) => blocking::block(writer, (call, args), timeout).boxed(),
            Alone::Statement => statement::run_alone(writer, call, args).boxed(),
            Alone::Feed => feed::xread::run(writer, call, args).boxed(),
            Alone::Watch => watch::watch(writer, call, args).boxed(),
            Alone::Exec => transaction::exec(writer, call, args).boxed(),
            Alone::EveryRegion(merge) => flush::write_every(writer, (call, args), merge).boxed(),
            Alone::Sync => sync::send_rdb(writer.link, writer.session, call, args).boxed(),
        };
        let outcome = running.await?;
        self.exchange.finish(call, outcome);
        Ok(())
    }

    /// Runs a command about the connection or the process, once all before it are answered.
    async fn run_session(&mut self, call: Call) -> Result<(), CloseReason> {
        let Exchange { link, session, writes, args, .. } = &mut self.exchange;
        let outcome = local::run_session(link, session, &mut writes.written, (call, args)).await?;
        link.follow_grant(session.grant.as_ref());
        self.exchange.finish(call, outcome);
        if quota::is_essential(call.command) {
            quota::spare_reply(&mut self.exchange.link);
        }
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
}
