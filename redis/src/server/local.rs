//! Commands about the connection or the process, which run on the connection's task.

use neokv_resp::Reply;

use super::dispatch::Call;
use super::exchange::Exchange;
use super::link::CloseReason;
use super::scope;
use crate::command::declare::{CommandGroup, SessionCx};
use crate::command::replication::WaitRequest;
use crate::command::{CommandResult, Handler, info, table};
use crate::error::CommandError;
use crate::notice::Notice;

impl Exchange {
    /// Runs the command in `args` and answers it.
    pub(super) async fn run_session(&mut self, call: Call) -> Result<(), CloseReason> {
        // The command may change the namespace.
        self.charge_replies();
        let outcome = self.session_outcome(call, true).await?;
        if self.has_messages() {
            // SWAPDB must not wait for a subscriber that does not read.
            self.link.client.end_work();
            Box::pin(self.deliver_messages()).await?;
            self.begin_work().await;
        }
        match outcome {
            // Its replies were in the inbox, in their place among the messages.
            Ok(Reply::Push(parts)) if parts.is_empty() => {
                self.count(call.position, 1);
                self.session.end_command();
            }
            outcome => self.answer(call, outcome),
        }
        self.spare_reply();
        self.link.set_authenticated(self.session.is_authenticated());
        Ok(())
    }

    /// Runs the command in `args`. Unless it `may_block`, WAIT answers at once.
    pub(super) async fn session_outcome(
        &mut self,
        call: Call,
        may_block: bool,
    ) -> Result<CommandResult, CloseReason> {
        if call.command.group == CommandGroup::Server {
            // INFO and CONFIG RESETSTAT must see what this connection has counted. They take a
            // while, so other connections go first.
            self.link.stats.flush(&self.context.stats);
            tokio::task::yield_now().await;
        }
        let outcome = match call.command.handler {
            // Handlers cannot wait, so the connection does that for them.
            _ if call.command.name == "wait" => match WaitRequest::parse(&self.args) {
                Ok(mut request) => {
                    request.followers *= usize::from(may_block);
                    Ok(Box::pin(self.wait_idly(request)).await?)
                }
                Err(error) => Err(error),
            },
            _ if call.command.name == "swapdb" => Box::pin(self.swap_databases()).await,
            _ if call.command.name == "info"
                && scope::is_whole(&self.context)
                && info::shows_keys(&self.args) =>
            {
                Ok(Box::pin(self.whole_info()).await?)
            }
            Handler::Session(handler) => {
                let (session, host) = (&mut self.session, &*self.context);
                handler(&mut SessionCx { session, host, commands: table::table() }, &self.args)
            }
            // Cannot be: the arity of a container asks for a second word, which names a subcommand.
            _ => Err(CommandError::WrongArity(call.command.name)),
        };
        self.release_watches();
        match self.session.broadcast.take() {
            None => Ok(outcome),
            Some(notice) => Box::pin(self.broadcast(notice, outcome)).await,
        }
    }

    /// Runs WAIT, whose time neither holds up SWAPDB nor counts as the command's.
    async fn wait_idly(&mut self, request: WaitRequest) -> Result<Reply, CloseReason> {
        self.link.client.end_work();
        let reply = self.wait_for_followers(request).await?;
        self.begin_work().await;
        self.link.clock = std::time::Instant::now();
        Ok(reply)
    }

    /// Has the other stores do what a command has done here.
    async fn broadcast(
        &mut self,
        notice: Notice,
        outcome: CommandResult,
    ) -> Result<CommandResult, CloseReason> {
        let has_effect =
            self.link.while_open(self.context.services.peers.broadcast(&notice)).await?;
        // SCRIPT KILL succeeds if a script was running anywhere.
        Ok(if has_effect && outcome.is_err() { Ok(Reply::Ok) } else { outcome })
    }
}
