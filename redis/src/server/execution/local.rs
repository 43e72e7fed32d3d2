//! Commands about the connection or the process, which run on the connection's task.

use neokv_resp::Reply;

use super::doctor;
use super::info;
use super::messages;
use super::replicated;
use super::save;
use super::swap;
use crate::catalog::indexes::Job;
use crate::command::connection::refused;
use crate::command::declare::{CommandGroup, Role, SessionCx};
use crate::command::replication::WaitRequest;
use crate::command::{Args, CommandResult, Handler, script, table};
use crate::error::CommandError;
use crate::peers::notice::Notice;
use crate::peers::rpc::{Body, Notices};
use crate::server::Context;
use crate::server::admission::dispatch::Call;
use crate::server::admission::quota;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::responder::Outcome;
use crate::server::search::commands::Request;
use crate::server::tracking;
use crate::session::Session;
use crate::session::queue::Watched;
use crate::state::slots::SlotSet;

/// Runs a command, and sends the messages that precede its reply.
pub(crate) async fn run_session(
    link: &mut Link,
    session: &mut Session,
    written: &mut SlotSet,
    (call, args): (Call, &Args),
) -> Result<Outcome, CloseReason> {
    // The command may change the namespace.
    quota::charge_replies(link, session);
    let subscribed_in = session.subscriber.as_ref().map(|it| it.namespace());
    let outcome = session_outcome(link, session, written, (call, args), true).await?;
    if outcome.is_err() {
        refused::log_out_if_login(&*link.context, session, args);
    }
    if let Some(namespace) = subscribed_in.filter(|_| session.subscriber.is_none()) {
        // RESET or AUTH has ended the subscriptions, so the other stores must stop counting them.
        let peers = &link.context.services.peers;
        Box::pin(link.while_open(peers.acknowledged(namespace))).await?;
    }
    if messages::are_waiting(session) {
        // SWAPDB must not wait for a subscriber that does not read.
        link.client.end_work();
        Box::pin(messages::deliver(link, session)).await?;
        link.begin_work().await;
        quota::charge_replies(link, session);
    }
    Ok(match outcome {
        // An embedded client learns from this that it has all confirmations.
        Ok(Reply::Push(parts)) if parts.is_empty() && link.client.is_embedded() => {
            Outcome::Reply(Ok(Reply::Ok))
        }
        // Its replies were in the inbox, in their place among the messages.
        Ok(Reply::Push(parts)) if parts.is_empty() => Outcome::Encoded { bytes: 0, error: None },
        outcome => Outcome::Reply(outcome),
    })
}

/// Runs a command. Unless it `may_block`, WAIT answers at once.
pub(crate) async fn session_outcome(
    link: &mut Link,
    session: &mut Session,
    written: &mut SlotSet,
    (call, args): (Call, &Args),
    may_block: bool,
) -> Result<CommandResult, CloseReason> {
    if call.command.group == CommandGroup::Server {
        // INFO and CONFIG RESETSTAT must see what this connection has counted. They take a
        // while, so other connections go first.
        link.stats.flush(&link.context.stats);
        tokio::task::yield_now().await;
    }
    if call.command.is(Role::ShutsDown)
        && let Err(error) = Box::pin(save::before_shutdown(link, args)).await
    {
        return Ok(Err(error));
    }
    let outcome = match call.command.handler {
        // Handlers cannot wait, so the connection does that for them.
        _ if call.command.is(Role::AwaitsFollowers) => {
            match WaitRequest::parse(call.command, args) {
                Ok(mut request) => {
                    request.followers *= usize::from(may_block);
                    Ok(Box::pin(wait_idly(link, session, written, request)).await?)
                }
                Err(error) => Err(error),
            }
        }
        _ if call.command.is(Role::Tracks) => {
            Box::pin(tracking::switch(&link.context, session, args)).await
        }
        _ if call.command.is(Role::SwapsDatabases) => {
            Box::pin(swap::swap_databases(link, session, args)).await
        }
        _ if call.command.is(Role::SavesRdb) => {
            Box::pin(save::run(link, (call.command, args), may_block)).await?
        }
        _ if call.command.is(Role::DiagnosesMemory) => Ok(doctor::reply(&link.context)),
        _ if call.command.is(Role::CountsKeys) && !session.client.is_for_sentinel => {
            Ok(Box::pin(info::reply(link, session, args)).await?)
        }
        _ => run_handler(&link.context, session, (call, args)),
    };
    release_watches(&link.context, session);
    if let Some(change) = session.library_change.take() {
        let actor = crate::command::audit::actor(session);
        let changing = super::libraries::change(link.context.clone(), actor, *change);
        return Box::pin(link.while_open(changing)).await;
    }
    if let Some(job) = session.search.take() {
        return Box::pin(run_job(link, session, (call, args), job)).await;
    }
    if let Some(rest) = session.take_deferred() {
        return Box::pin(link.while_open(rest)).await;
    }
    match session.broadcast.take() {
        None => Ok(outcome),
        Some(notice) => Box::pin(broadcast(link, notice, outcome)).await,
    }
}

/// Runs a command whose handler leaves nothing for the connection to do.
pub(crate) fn run_handler(
    host: &Context,
    session: &mut Session,
    (call, args): (Call, &Args),
) -> CommandResult {
    let Handler::Session(handler) = call.command.handler else {
        // Cannot be: the arity of a container asks for a second word, which names a subcommand.
        return Err(CommandError::WrongArity(call.command.name));
    };
    let _meter = host.services.tenants().meter(session.namespace());
    handler(&mut SessionCx { session, host, commands: table::table() }, args)
}

/// Runs what a command on a search index has left. It starts over if the index is replaced
/// meanwhile, so that neither FT.ALTER nor a switch of an alias fails a search.
async fn run_job(
    link: &mut Link,
    session: &mut Session,
    call: (Call, &Args),
    mut job: Box<Job>,
) -> Result<CommandResult, CloseReason> {
    loop {
        let running = Request::new(&link.context, session).run_unless_replaced(*job);
        if let Some(outcome) = link.while_open(running).await? {
            return Ok(outcome);
        }
        let outcome = run_handler(&link.context, session, call);
        let Some(next) = session.search.take() else { return Ok(outcome) };
        job = next;
    }
}

/// Runs WAIT, whose time neither holds up SWAPDB nor counts as the command's.
async fn wait_idly(
    link: &mut Link,
    session: &Session,
    written: &mut SlotSet,
    request: WaitRequest,
) -> Result<Reply, CloseReason> {
    link.client.end_work();
    let reply = replicated::wait_for_followers(link, session, written, request).await?;
    link.begin_work().await;
    link.clock = std::time::Instant::now();
    Ok(reply)
}

/// Has the other stores do what a command has done here.
async fn broadcast(
    link: &Link,
    notice: Notice,
    outcome: CommandResult,
) -> Result<CommandResult, CloseReason> {
    let peers = &link.context.services.peers;
    if matches!(notice, Notice::KillScripts { .. }) {
        let request = Body::Notices(Notices { first: None, items: vec![(&notice).into()] });
        return link.while_open(script::kill_elsewhere(peers, request, outcome)).await;
    }
    // A store that misses a change of the script cache still runs no wrong script.
    link.while_open(peers.broadcast(&notice)).await?;
    Ok(outcome)
}

/// Tells the leaders to forget the watches that the client has given up.
#[inline]
pub(crate) fn release_watches(context: &Context, session: &mut Session) {
    for Watched { token, slots: [slot, _] } in session.take_unwatched() {
        let region = context.topology.region_of_slot(slot).filter(|it| !it.is_led_here);
        match region.and_then(|region| region.leader) {
            Some(store) => context.services.peers.send(store, &Notice::Unwatch { token }),
            None => context.evaluator.interests().unwatch(token),
        }
    }
}
