//! MULTI and EXEC on the connection.
//!
//! ```text
//! queued      SELECT 1   INCR n   PUBLISH c m   GET n
//! one entry              INCR n                 GET n        in database 1, on the leader
//! afterwards  SELECT 1            PUBLISH c m                on the connection
//! ```
//!
//! The data commands and scripts of a transaction go to their Region as one
//! [`LogCommand::Transaction`]. The other commands run when that has committed, so a message is
//! never published for writes that did not happen. One that only reads runs on a snapshot
//! ([`snapshot`](crate::server::leader::snapshot)).
//!
//! A search runs afterwards too. So it sees the writes of its transaction, and none may follow it.
//!
//! The leader sends the messages of scripts and keyspace notifications. If the transaction may
//! cause any, its PUBLISH commands go to the Region too, so that all messages leave in order.
//!
//! A transaction without watches that leaves nothing to the connection is gathered like a write,
//! and shares the commit of its pipeline.

use std::collections::VecDeque;

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_resp::Reply;

use super::exec::{Exec, Source};
use super::gathered::{GatheredWrites, WriteAnswer};
use super::local;
use super::state::Writer;
use super::statement;
use crate::catalog::functions::Function;
use crate::command::acl::check::{ScriptUser, check_rules};
use crate::command::declare::keys::keys;
use crate::command::declare::{Flag, Role, Scope};
use crate::command::script::{PlannedCache, takes_digest};
use crate::command::shown::Excerpt;
use crate::command::{Command, Handler, args, function};
use crate::evaluate::joined::is_message;
use crate::machine::{LogCommand, Statement, Transaction};
use crate::process::budget::Reservation;
use crate::server::Context;
use crate::server::admission::dispatch::{Call, NO_DATABASE};
use crate::server::admission::nested;
use crate::server::connection::link::CloseReason;
use crate::server::responder::{Outcome, Responder, Words};
use crate::server::routing::refusals::NoRoute;
use crate::server::routing::{Access, Router};
use crate::server::tracking;
use crate::session::Session;
use crate::session::queue::{Queue, Queued};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const CHANGED: &str = "NOPERM ACLs rules changed between the moment the transaction was \
    accumulated and the EXEC call. This command is no longer allowed for the following reason";

/// Adds a command to the open transaction.
pub(crate) fn enqueue(
    context: &Context,
    session: &mut Session,
    router: &mut Router,
    (call, args): (Call, Vec<Bytes>),
) -> WriteAnswer {
    let queued = Queued { command: call.command, position: call.position, args };
    let limit = usize::try_from(context.command_bytes()).unwrap_or(usize::MAX);
    // The leader gets the user's rules with each script.
    let is_script = matches!(call.command.handler, Handler::Evaluated);
    let user_bytes =
        is_script.then(|| ScriptUser::rules(session)).flatten().map_or(0, |it| it.len());
    let extra = forwarded_script_bytes(context, session, &queued) + user_bytes;
    let checked = check_queued(context, session, router, &queued);
    let Some(queue) = &mut session.queue else {
        return WriteAnswer::Rejected(Reply::error(ABORTED));
    };
    match checked.and_then(|()| queue.try_push(queued, extra, limit).map_err(|it| it.reply())) {
        Ok(()) => {
            queue.has_search |= call.command.is(Role::Searches);
            WriteAnswer::Queued
        }
        Err(reply) => {
            queue.abort();
            WriteAnswer::Rejected(reply)
        }
    }
}

/// The size of the script that a proxy copies into its request for a command.
fn forwarded_script_bytes(
    context: &Context,
    session: &Session,
    Queued { command, args, .. }: &Queued,
) -> usize {
    if context.proxy && command.is(Role::CallsFunction) {
        return statement::find_function(context, session, args).map_or(0, |it| it.source.len());
    }
    let is_copied = context.proxy && takes_digest(command);
    let Some(digest) = args.get(1).filter(|_| is_copied) else { return 0 };
    let script = context.services.scripts.get(session.namespace(), digest);
    script.map_or(0, |script| script.len())
}

/// Refuses what cannot be part of a transaction, and redirects as a cluster client expects.
fn check_queued(
    context: &Context,
    session: &Session,
    router: &mut Router,
    Queued { command, args, .. }: &Queued,
) -> Result<(), Reply> {
    nested::in_transaction(command).map_err(|error| error.reply())?;
    let follows_search = session.queue.as_ref().is_some_and(|queue| queue.has_search);
    nested::in_order(command, args, follows_search).map_err(|error| error.reply())?;
    if command.is_alone() {
        check_flush(context, command)?;
    }
    let slots = || keys(command.keys, args).map(|key| slot_of(key));
    if matches!(command.handler, Handler::Session(_)) || slots().next().is_none() {
        return Ok(());
    }
    // EXEC is redirected if the transaction turns out to write.
    let allows_follower = session.reads_followers() && !command.is_write();
    match router.target_of_slots(context, command, slots, allows_follower) {
        Err(NoRoute::Refused(reply)) => Err(reply),
        Ok(_) | Err(NoRoute::NotYet(_)) => Ok(()),
    }
}

/// Refuses a flush that would fail at EXEC, while the other commands took effect.
fn check_flush(context: &Context, command: &Command) -> Result<(), Reply> {
    if context.services.may_span() || context.topology.regions().len() <= 1 {
        return Ok(());
    }
    let name = command.name;
    Err(Reply::error(format!("ERR '{name}' inside a transaction needs a keyspace of one Region")))
}

/// Whether the open transaction may be gathered like a write. All its commands must run in its
/// Region, so that the connection has nothing to do before the next command.
pub(crate) fn may_gather(session: &Session) -> bool {
    let Some(queued) = session.queue.as_ref().map(Queue::commands) else { return false };
    let has_keys = |it: &Queued| {
        !matches!(it.command.handler, Handler::Session(_) | Handler::Container)
            && matches!(it.command.scope(), Scope::Keys)
            && keys(it.command.keys, &it.args).next().is_some()
    };
    // With a message it would run among the writes, and its reads would have no budget.
    let has_message = queued.iter().any(|it| is_message(it.command));
    let may_write = |it: &Queued| has_keys(it) && !it.command.has(Flag::ReadOnly);
    session.watches.is_empty()
        && (!has_message || queued.iter().any(may_write))
        && queued.iter().any(has_keys)
        && queued.iter().all(|it| has_keys(it) || is_message(it.command))
}

/// Adds the EXEC of such a transaction to the gathered writes.
pub(crate) async fn gather(
    writer: &mut Writer<'_>,
    gathered: &mut GatheredWrites,
    call: Call,
    args: &[Bytes],
) -> Result<(), CloseReason> {
    let (queued, memory) = take_queue(writer.session).ok_or(CloseReason::Panicked)?;
    let (queued, refusals) = check_again(writer.context, writer.session, call, queued);
    match gathered.has_write() {
        true => writer.state.first_write.more_commands += queued.len(),
        false => keep_excerpt(&mut writer.state.first_write, args, &queued),
    }
    let functions = super::libraries::plan_calls(writer.link, writer.session, &queued).await?;
    // Its messages must precede those of the commands after it, which the leader sends.
    let (transaction, sources) = plan(writer.context, writer.session, queued, functions, true);
    for source in &sources {
        if let Source::Script(_, body) = source {
            // The next command may be its EVALSHA.
            writer.context.services.scripts.remember(writer.session.namespace(), body);
        }
    }
    if transaction.statements.is_empty() {
        Responder { words: Words::Args(args), ..writer.responder() }.count(call);
    }
    let exec = Exec { sources: interleave(refusals, sources), _memory: memory };
    gathered.push_exec(call, Access::of(writer.session), transaction, exec);
    Ok(())
}

/// Runs the EXEC of an open transaction, once all commands before it are answered.
pub(crate) async fn exec(
    writer: &mut Writer<'_>,
    call: Call,
    args: &[Bytes],
) -> Result<Outcome, CloseReason> {
    let Some((queued, memory)) = take_queue(writer.session) else {
        writer.session.unwatch();
        local::release_watches(writer.context, writer.session);
        return Ok(Outcome::Reply(Ok(Reply::error(ABORTED))));
    };
    let (queued, refusals) = check_again(writer.context, writer.session, call, queued);
    keep_excerpt(&mut writer.state.first_write, args, &queued);
    let informed = tracking::begin_transaction(writer.session, &queued);
    let functions = super::libraries::plan_calls(writer.link, writer.session, &queued).await?;
    let leader_publishes = leader_publishes(writer.context, &queued);
    let (mut transaction, sources) =
        plan(writer.context, writer.session, queued, functions, leader_publishes);
    transaction.watches = writer.session.watches.iter().map(|it| it.token).collect();
    let slots = writer.session.watches.iter().flat_map(|it| it.slots).collect();
    let answer = if transaction.statements.is_empty() && transaction.watches.is_empty() {
        Responder { words: Words::Args(args), ..writer.responder() }.count(call);
        WriteAnswer::Called(Reply::Array(Vec::new()))
    } else {
        let request = LogCommand::Transaction(Box::new(transaction));
        statement::write_tracked(writer, call, request, slots).await?
    };
    let exec = Exec { sources: interleave(refusals, sources), _memory: memory };
    let answer = match answer {
        WriteAnswer::Called(Reply::Array(replies)) => {
            WriteAnswer::Called(exec.finish(writer, replies).await?)
        }
        other => other,
    };
    tracking::end_transaction(writer.session, informed);
    writer.session.unwatch();
    local::release_watches(writer.context, writer.session);
    Ok(answer.into_outcome())
}

/// Ends the open transaction. Returns its commands and their memory, unless one was refused.
fn take_queue(session: &mut Session) -> Option<(Vec<Queued>, Reservation)> {
    let mut queue = session.queue.take()?;
    let memory = queue.take_memory();
    Some((queue.into_commands()?, memory))
}

/// Puts the sources of the allowed commands between the refusals of [`check_again`].
fn interleave(refusals: Vec<Option<Source>>, allowed: Vec<Source>) -> Vec<Source> {
    if refusals.is_empty() {
        return allowed;
    }
    let mut allowed = allowed.into_iter();
    refusals.into_iter().filter_map(|refusal| refusal.or_else(|| allowed.next())).collect()
}

/// Keeps the first command for the Region as the client sent it, for the slow log.
fn keep_excerpt(excerpt: &mut Excerpt, exec: &[Bytes], queued: &[Queued]) {
    let mut sent = queued.iter().filter(|it| !matches!(it.command.handler, Handler::Session(_)));
    excerpt.keep(sent.next().map_or(exec, |first| &first.args));
    excerpt.more_commands = sent.count();
}

/// Checks queued commands by the rules that their user has at EXEC, if it has any. Returns the
/// allowed ones, and the refusals at the places of the others.
fn check_again(
    context: &Context,
    session: &Session,
    exec: Call,
    mut queued: Vec<Queued>,
) -> (Vec<Queued>, Vec<Option<Source>>) {
    let mut refusals = Vec::new();
    let Some(user) = session.user() else { return (queued, refusals) };
    queued.retain(|Queued { command, position, args }| {
        let checked = check_rules(context, (session, user), (command, args), exec.command);
        let refusal = checked.as_ref().err().map(|why| Reply::error(format!("{CHANGED}: {why}")));
        refusals.push(refusal.map(|it| Source::Failed(Call { command, position: *position }, it)));
        checked.is_ok()
    });
    (queued, refusals)
}

/// Separates what the Region runs from what runs here. `functions` has one for each FCALL.
fn plan(
    context: &Context,
    session: &Session,
    queued: Vec<Queued>,
    mut functions: VecDeque<Option<Function>>,
    leader_publishes: bool,
) -> (Transaction, Vec<Source>) {
    let mut statements = Vec::with_capacity(queued.len());
    let mut sources = Vec::with_capacity(queued.len());
    let (services, owner) = (&context.services, session.namespace());
    let mut namespace = Some(context.keyspace(session)).filter(|_| !session.no_database);
    let has_digests = queued.iter().any(|it| takes_digest(it.command));
    let mut scripts = PlannedCache::new(&services.scripts, owner, has_digests);
    for Queued { command, position, args } in queued {
        let call = Call { command, position };
        if matches!(command.handler, Handler::Session(_)) && command.is(Role::Selects) {
            let selected = args::get(&args, 1).and_then(|word| services.select(owner, word));
            namespace = selected.ok().map(|index| services.databases.stored(owner, index));
        }
        sources.push(match (command.handler, namespace) {
            (Handler::Session(_), _) if leader_publishes && command.is(Role::Publishes) => {
                let namespace = context.keyspace(session);
                statements.push(Statement { namespace, command, args: args.clone() });
                Source::Message(call, args)
            }
            (Handler::Session(_) | Handler::Container, _) => {
                scripts.note(command, &args);
                Source::Session(call, args)
            }
            (_, None) => Source::Failed(call, Reply::error(NO_DATABASE)),
            (Handler::Evaluated, Some(namespace)) => {
                let mut statement = Statement { namespace, command, args };
                let resolved = match command.is(Role::CallsFunction) {
                    true => function::resolve(functions.pop_front().flatten(), &mut statement)
                        .map(|()| None),
                    false => scripts.resolve(&mut statement),
                };
                match resolved {
                    Ok(body) => {
                        statements.push(statement);
                        body.map_or(Source::Region(call), |body| Source::Script(call, body))
                    }
                    Err(error) => Source::Failed(call, error.reply()),
                }
            }
            (_, Some(namespace)) => {
                if services.maxmemory.has_limits() {
                    services.touch(namespace, command, &args, session.client.is_no_touch());
                }
                match statement::statement(context, session, call, namespace, args) {
                    Ok(statement) => {
                        statements.push(statement);
                        Source::Region(call)
                    }
                    Err(error) => Source::Failed(call, error.reply()),
                }
            }
        });
    }
    (Transaction { statements, watches: Vec::new() }, sources)
}

/// Whether the leader must publish the messages of these commands, because it may have others
/// to send between them.
fn leader_publishes(context: &Context, queued: &[Queued]) -> bool {
    let (services, mut commands) = (&context.services, queued.iter().map(|it| it.command));
    let notifies = services.notifies();
    let may_publish =
        |it: &Command| matches!(it.handler, Handler::Evaluated) && !it.has(Flag::ReadOnly);
    commands.any(|it| may_publish(it) || notifies && it.is_write())
}
