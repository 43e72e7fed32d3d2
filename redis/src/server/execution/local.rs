//! Commands about the connection or the process, which run on the connection's task.

use neokv_resp::Reply;

use super::info;
use super::replicated;
use super::swap;
use super::transaction;
use crate::command::declare::{CommandGroup, Role, SessionCx};
use crate::command::replication::WaitRequest;
use crate::command::{CommandResult, Handler, table};
use crate::error::CommandError;
use crate::notice::Notice;
use crate::server::admission;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::tracking;

/// Runs the command in `args` and answers it.
pub(crate) async fn run_session(exchange: &mut Exchange, call: Call) -> Result<(), CloseReason> {
    // The command may change the namespace.
    admission::charge_replies(exchange);
    let subscribed_in = exchange.session.subscriber.as_ref().map(|it| it.namespace());
    let outcome = session_outcome(exchange, call, true).await?;
    if let Some(namespace) = subscribed_in.filter(|_| exchange.session.subscriber.is_none()) {
        // RESET or AUTH has ended the subscriptions, so the other stores must stop counting them.
        let peers = &exchange.context.services.peers;
        Box::pin(exchange.link.while_open(peers.acknowledged(namespace))).await?;
    }
    if exchange.has_messages() {
        // SWAPDB must not wait for a subscriber that does not read.
        exchange.link.client.end_work();
        Box::pin(exchange.deliver_messages()).await?;
        exchange.begin_work().await;
        admission::charge_replies(exchange);
    }
    match outcome {
        // Its replies were in the inbox, in their place among the messages.
        Ok(Reply::Push(parts)) if parts.is_empty() => {
            exchange.count(call.position, 1);
            exchange.session.end_command();
        }
        outcome => exchange.answer(call, outcome),
    }
    if admission::quota::is_essential(call.command) {
        admission::spare_reply(exchange);
    }
    exchange.link.set_authenticated(exchange.session.is_authenticated());
    Ok(())
}

/// Runs the command in `args`. Unless it `may_block`, WAIT answers at once.
pub(crate) async fn session_outcome(
    exchange: &mut Exchange,
    call: Call,
    may_block: bool,
) -> Result<CommandResult, CloseReason> {
    if call.command.group == CommandGroup::Server {
        // INFO and CONFIG RESETSTAT must see what this connection has counted. They take a
        // while, so other connections go first.
        exchange.link.stats.flush(&exchange.context.stats);
        tokio::task::yield_now().await;
    }
    let outcome = match call.command.handler {
        // Handlers cannot wait, so the connection does that for them.
        _ if call.command.is(Role::AwaitsFollowers) => {
            match WaitRequest::parse(call.command, &exchange.args) {
                Ok(mut request) => {
                    request.followers *= usize::from(may_block);
                    Ok(Box::pin(wait_idly(exchange, request)).await?)
                }
                Err(error) => Err(error),
            }
        }
        _ if call.command.is(Role::Tracks) => Box::pin(tracking::switch(exchange)).await,
        _ if call.command.is(Role::SwapsDatabases) => {
            Box::pin(swap::swap_databases(exchange)).await
        }
        _ if call.command.is(Role::CountsKeys) && !exchange.session.client.is_for_sentinel => {
            Ok(Box::pin(info::reply(exchange)).await?)
        }
        Handler::Session(handler) => {
            let (session, host) = (&mut exchange.session, &*exchange.context);
            let _meter = host.services.tenants().meter(session.namespace());
            handler(&mut SessionCx { session, host, commands: table::table() }, &exchange.args)
        }
        // Cannot be: the arity of a container asks for a second word, which names a subcommand.
        _ => Err(CommandError::WrongArity(call.command.name)),
    };
    transaction::release_watches(exchange);
    if let Some(change) = exchange.session.library_change.take() {
        let actor = crate::command::audit::actor(&exchange.session);
        let changing = super::libraries::change(exchange.context.clone(), actor, *change);
        return Box::pin(exchange.link.while_open(changing)).await;
    }
    if let Some(rest) = exchange.session.take_deferred() {
        return Box::pin(exchange.link.while_open(rest)).await;
    }
    match exchange.session.broadcast.take() {
        None => Ok(outcome),
        Some(notice) => Box::pin(broadcast(exchange, notice, outcome)).await,
    }
}

/// Runs WAIT, whose time neither holds up SWAPDB nor counts as the command's.
async fn wait_idly(exchange: &mut Exchange, request: WaitRequest) -> Result<Reply, CloseReason> {
    exchange.link.client.end_work();
    let reply = replicated::wait_for_followers(exchange, request).await?;
    exchange.begin_work().await;
    exchange.link.clock = std::time::Instant::now();
    Ok(reply)
}

/// Has the other stores do what a command has done here.
async fn broadcast(
    exchange: &mut Exchange,
    notice: Notice,
    outcome: CommandResult,
) -> Result<CommandResult, CloseReason> {
    let has_effect =
        exchange.link.while_open(exchange.context.services.peers.broadcast(&notice)).await?;
    // SCRIPT KILL succeeds if a script was running anywhere.
    Ok(if has_effect && outcome.is_err() { Ok(Reply::Ok) } else { outcome })
}
