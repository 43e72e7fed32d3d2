//! Gathering the commands that share a commit, and running them.

use std::mem;

use bytes::Bytes;

use super::Pipeline;
use crate::command::Handler;
use crate::machine::Statement;
use crate::server::admission;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::execution::gathered::WriteAnswer;
use crate::server::execution::{local, statement, transaction, writes};
use crate::server::responder::{Outcome, error_reply};
use crate::server::routing::Access;
use crate::session::ReplyMode;

impl Pipeline {
    /// Whether this client's other commands may be gathered with its writes.
    #[inline]
    pub(super) fn may_join(&self) -> bool {
        let session = &self.exchange.session;
        // Invalidations and messages must keep their places among the replies. The other modes say
        // where one command runs, or whether it is answered.
        !session.is_tracking()
            && session.inbox().is_none()
            && !session.reads_followers()
            && !session.asking
            && session.replies == ReplyMode::On
    }

    /// Adds a command to those that wait. If as many wait as may, they are proposed.
    pub(super) async fn gather(&mut self, call: Call) -> Result<(), CloseReason> {
        self.gather_waiting_reads();
        let Exchange { context, session, args, writes: state, .. } = &mut self.exchange;
        let args = mem::take(args);
        if self.writes.has_write() {
            state.first_write.more_commands += 1;
        } else {
            state.first_write.keep(&args);
        }
        let namespace = context.keyspace(session);
        match statement::statement(context, session, call, namespace, args) {
            Ok(statement) => self.writes.push(call, Access::of(session), statement),
            Err(error) => {
                self.flush_pending().await?;
                self.exchange.finish(call, Outcome::Reply(Err(error)));
                return Ok(());
            }
        }
        // With CLIENT REPLY it is decided command by command whether a reply is sent.
        if session.replies != ReplyMode::On || self.writes.is_full(&context.limits) {
            self.flush_pending().await?;
        }
        Ok(())
    }

    /// Adds the EXEC of the open transaction to those that wait.
    pub(super) async fn gather_exec(&mut self, call: Call) -> Result<(), CloseReason> {
        let (mut writer, args) = self.exchange.writer();
        transaction::gather(&mut writer, &mut self.writes, call, args).await?;
        self.flush_if_full().await
    }

    /// Runs a command that need not wait for the commands before it. Only its reply does.
    pub(super) async fn answer_ahead(&mut self, call: Call) -> Result<(), CloseReason> {
        self.gather_waiting_reads();
        let Exchange { context, session, args, .. } = &mut self.exchange;
        let result = local::run_handler(context, session, (call, args));
        self.exchange.responder().count(call);
        let reply = result.unwrap_or_else(|error| error_reply(&error));
        self.writes.push_answered(call, WriteAnswer::Called(reply));
        self.flush_if_full().await
    }

    pub(super) async fn flush_if_full(&mut self) -> Result<(), CloseReason> {
        if self.writes.is_full(&self.exchange.context.limits) {
            Box::pin(self.flush_pending()).await?;
        }
        Ok(())
    }

    /// Lets the reads before the first write join it too, which saves their round trip.
    #[inline]
    fn gather_waiting_reads(&mut self) {
        if self.waiting.is_empty() || !self.writes.is_empty() || !self.may_join() {
            return;
        }
        let Exchange { context, session, .. } = &self.exchange;
        let namespace = context.keyspace(session);
        for (call, args) in self.waiting.take_if_short() {
            let statement = Statement { namespace, command: call.command, args };
            self.writes.push(call, Access::of(session), statement);
        }
    }

    /// Sends the gathered commands through the log, and appends their replies.
    pub(super) async fn run_gathered(&mut self) -> Result<(), CloseReason> {
        let mut gathered = self.writes.take();
        gathered.takes_joined = self.may_join();
        self.is_writing = true;
        loop {
            let (mut writer, _) = self.exchange.writer();
            writes::write_all(&mut writer, &mut gathered).await?;
            if gathered.is_answered() {
                break;
            }
            Box::pin(self.run_left_behind(gathered.take_leading())).await?;
        }
        self.is_writing = false;
        self.writes.reuse(gathered);
        Ok(())
    }

    /// Runs reads and messages that have not gone with the writes, in the usual way.
    async fn run_left_behind(&mut self, calls: Vec<(Call, Vec<Bytes>)>) -> Result<(), CloseReason> {
        // Otherwise a command would have neither an answer nor a way to one.
        if calls.is_empty() {
            return Err(CloseReason::Panicked);
        }
        let next_args = mem::take(&mut self.exchange.args);
        for (call, args) in calls {
            self.exchange.args = args;
            // A shared permission would be from before the writes, and so would its time.
            self.exchange.reads.end_batch();
            if let Handler::Read(handler, mode) = call.command.handler {
                self.read(call, (handler, mode)).await?;
            } else {
                self.answer_waiting().await?;
                self.run_session(call).await?;
            }
            admission::relieve(&mut self.exchange.link, &self.exchange.session).await?;
        }
        self.answer_waiting().await?;
        self.exchange.reads.end_batch();
        self.exchange.args = next_args;
        Ok(())
    }
}
