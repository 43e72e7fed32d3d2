//! MULTI, EXEC and WATCH on the connection.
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

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_resp::Reply;

use super::gathered::WriteAnswer;
use super::local;
use super::state::Writer;
use super::statement;
use super::writes;
use crate::catalog::functions::Function;
use crate::command::acl::check::{ScriptUser, check_rules};
use crate::command::declare::keys::keys;
use crate::command::declare::{Flag, Role};
use crate::command::script::{PlannedCache, takes_digest};
use crate::command::shown::Excerpt;
use crate::command::{Command, Handler, args, function, pubsub};
use crate::keyspace::reply_limit::ReplyLimit;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{LogCommand, Statement, Transaction};
use crate::server::Context;
use crate::server::admission::dispatch::{Call, NO_DATABASE, note_refused_watch};
use crate::server::admission::nested;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::responder::{Outcome, Responder, Words, error_reply};
use crate::server::routing::refusals::NoRoute;
use crate::server::routing::{Router, leader_of_slot};
use crate::server::tracking;
use crate::session::Session;
use crate::session::queue::{Queued, Watched};
use crate::state::host::Host;
use crate::state::slots::SlotSet;

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const CHANGED: &str = "NOPERM ACLs rules changed between the moment the transaction was \
    accumulated and the EXEC call. This command is no longer allowed for the following reason";
const TOO_MANY_WATCHES: &str = "ERR too many WATCH commands; send EXEC or UNWATCH first";
const TOO_MANY_KEYS: &str = "ERR too many keys to watch; watch fewer keys, or raise --memory";

/// WATCH commands of one connection between two transactions.
const MOST_WATCHES: usize = 65_536;

/// Where the reply to a queued command comes from.
enum Source {
    /// It is the next one of the Region's.
    Region(Call),
    /// The same, for an EVAL. Its script is cached here afterwards.
    Script(Call, Bytes),
    /// The Region has published its message. It counts the subscribers here.
    Message(Call, Vec<Bytes>),
    /// The command runs here.
    Session(Call, Vec<Bytes>),
    /// It has failed already.
    Failed(Call, Reply),
}

/// Adds a command to the open transaction.
pub(crate) fn enqueue(
    context: &Context,
    session: &mut Session,
    router: &mut Router,
    (call, args): (Call, Vec<Bytes>),
) -> Outcome {
    let queued = Queued { command: call.command, position: call.position, args };
    let limit = usize::try_from(context.command_bytes()).unwrap_or(usize::MAX);
    // The leader gets the user's rules with each script.
    let is_script = matches!(call.command.handler, Handler::Evaluated);
    let user_bytes =
        is_script.then(|| ScriptUser::rules(session)).flatten().map_or(0, |it| it.len());
    let extra = forwarded_script_bytes(context, session, &queued) + user_bytes;
    let checked = check_queued(context, session, router, &queued);
    let Some(queue) = &mut session.queue else { return Outcome::Rejected(Reply::error(ABORTED)) };
    match checked.and_then(|()| queue.try_push(queued, extra, limit).map_err(|it| it.reply())) {
        Ok(()) => {
            queue.has_search |= call.command.is(Role::Searches);
            Outcome::Queued
        }
        Err(reply) => {
            queue.abort();
            Outcome::Rejected(reply)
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

/// Runs the EXEC of an open transaction.
pub(crate) async fn exec(
    writer: &mut Writer<'_>,
    call: Call,
    args: &[Bytes],
) -> Result<Outcome, CloseReason> {
    let mut queue = writer.session.queue.take();
    let _memory = queue.as_mut().map(|queue| queue.take_memory());
    let Some(queued) = queue.and_then(|queue| queue.into_commands()) else {
        writer.session.unwatch();
        local::release_watches(writer.context, writer.session);
        return Ok(Outcome::Reply(Ok(Reply::error(ABORTED))));
    };
    let (queued, refusals) = check_again(writer.context, writer.session, call, queued);
    keep_excerpt(&mut writer.state.first_write, args, &queued);
    let informed = tracking::begin_transaction(writer.session, &queued);
    let functions = super::libraries::plan_calls(writer.link, writer.session, &queued).await?;
    let (mut transaction, sources) = plan(writer.context, writer.session, queued, functions);
    let mut planned = sources.into_iter();
    let refusals = refusals.into_iter().filter_map(|refusal| refusal.or_else(|| planned.next()));
    let sources = refusals.collect::<Vec<_>>().into_iter().chain(planned);
    transaction.watches = writer.session.watches.iter().map(|it| it.token).collect();
    let slots = writer.session.watches.iter().flat_map(|it| it.slots).collect();
    let answer = if transaction.statements.is_empty() && transaction.watches.is_empty() {
        Responder { words: Words::Args(args), ..writer.responder() }.count(call);
        WriteAnswer::Called(Reply::Array(Vec::new()))
    } else {
        let request = LogCommand::Transaction(Box::new(transaction));
        statement::write_tracked(writer, call, request, slots).await?
    };
    let answer = match answer {
        WriteAnswer::Called(Reply::Array(replies)) => {
            // The leader has used the watches up.
            writer.session.watches.clear();
            let Writer { link, session, state, .. } = writer;
            WriteAnswer::Called(
                complete(link, session, &mut state.written, sources, replies).await?,
            )
        }
        other => other,
    };
    tracking::end_transaction(writer.session, informed);
    writer.session.unwatch();
    local::release_watches(writer.context, writer.session);
    Ok(answer.into_outcome())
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
) -> (Transaction, Vec<Source>) {
    let mut statements = Vec::with_capacity(queued.len());
    let mut sources = Vec::with_capacity(queued.len());
    let (services, owner) = (&context.services, session.namespace());
    let mut namespace = Some(context.keyspace(session)).filter(|_| !session.no_database);
    let has_digests = queued.iter().any(|it| takes_digest(it.command));
    let mut scripts = PlannedCache::new(&services.scripts, owner, has_digests);
    let leader_publishes = leader_publishes(context, &queued);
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

/// Runs the commands that the Region has not, and returns the reply to EXEC.
async fn complete(
    link: &mut Link,
    session: &mut Session,
    written: &mut SlotSet,
    sources: impl Iterator<Item = Source>,
    replies: Vec<Reply>,
) -> Result<Reply, CloseReason> {
    let (mut replies, mut all) = (replies.into_iter(), Vec::with_capacity(sources.size_hint().0));
    let mut limit =
        ReplyLimit::new(link.context.max_reply_bytes().min(link.context.command_bytes()));
    let owner = session.namespace();
    for source in sources {
        let (call, reply) = match source {
            Source::Region(call) => (call, replies.next().unwrap_or(Reply::Nil)),
            Source::Script(call, body) => {
                link.context.services.scripts.remember(owner, &body);
                (call, replies.next().unwrap_or(Reply::Nil))
            }
            Source::Message(call, args) => {
                replies.next();
                let reached = pubsub::message(owner, &args)
                    .map(|message| link.context.services.pubsub.reach(&message));
                (call, reached.map_or_else(|error| error.reply(), Reply::count))
            }
            Source::Failed(call, reply) => (call, reply),
            Source::Session(call, args) => {
                let outcome =
                    local::session_outcome(link, session, written, (call, &args), false).await?;
                // A million INFO commands may be queued.
                let outcome = outcome.and_then(|reply| {
                    limit.add_bytes(reply_bytes(&reply))?;
                    Ok(reply)
                });
                (call, outcome.unwrap_or_else(|error| error_reply(&error)))
            }
        };
        let stats = &mut link.stats;
        stats.count(&link.context.stats, call.position, 1, Duration::ZERO);
        if let Reply::Error(text) = &reply {
            stats.count_failure(&link.context.stats, call.position, text);
        }
        all.push(call.command.reshape(&reply, session.protocol).unwrap_or(reply));
    }
    Ok(Reply::Array(all))
}

/// Runs the WATCH in `args`: the leader registers the keys and returns a token.
pub(crate) async fn watch(
    writer: &mut Writer<'_>,
    call: Call,
    args: &mut Vec<Bytes>,
) -> Result<Outcome, CloseReason> {
    let named = args::rest(args, 1);
    let fits = writer.context.evaluator.interests().may_watch(named);
    let is_divided = writer.context.services.may_span()
        && !leader_of_slot(writer.context, 0).is_ok_and(|it| it.descriptor.slots == SlotRange::ALL);
    let refusal = match &writer.session.queue {
        Some(_) => {
            let head = nested::not_in_transaction(call.command.name);
            Some(Reply::error(head + ": WATCH inside MULTI is not allowed"))
        }
        None if writer.session.watches.len() >= MOST_WATCHES => {
            Some(Reply::error(TOO_MANY_WATCHES))
        }
        None if !fits => Some(Reply::error(TOO_MANY_KEYS)),
        None => writer.session.reserve_watch(named, is_divided).err().map(|error| error.reply()),
    };
    if let Some(reply) = refusal {
        note_refused_watch(writer.session, args);
        return Ok(Outcome::Reply(Ok(reply)));
    }
    writer.state.first_write.keep(args);
    let mut keys = mem::take(args).split_off(1);
    keys.sort_by_cached_key(|key| slot_of(key));
    // Each Region gets a WATCH of its own keys.
    let mut rest = &keys[..];
    while !rest.is_empty() {
        let (own, others) = rest.split_at(in_first_region(writer.context, rest));
        let slots = [own.first(), own.last()].map(|key| key.map_or(0, |key| slot_of(key)));
        let (namespace, command) = (writer.context.keyspace(writer.session), call.command);
        let args = [&[command.name.into()], own].concat();
        let watch = LogCommand::Client { namespace, command, args };
        let token = match writes::write_one(writer, call, watch, Vec::new(), false).await? {
            WriteAnswer::Called(Reply::Integer(token)) => token.unsigned_abs(),
            // The Region was split meanwhile.
            _ if in_first_region(writer.context, own) < own.len() => continue,
            // A client may have sent its transaction already, which must not run unguarded.
            failure => {
                writer.session.watches.push(Watched { token: Watched::INVALID, slots });
                return Ok(failure.into_outcome());
            }
        };
        writer.session.watches.push(Watched { token, slots });
        if is_divided {
            let rows = own.iter().map(|key| UserKey::new(namespace, key.clone()).metadata().into());
            writer.session.watched_rows.push((token, rows.collect()));
        }
        rest = others;
    }
    Ok(WriteAnswer::Called(Reply::Ok).into_outcome())
}

/// How many keys, sorted by slot, share the Region of the first. All, unless requests may span.
fn in_first_region(context: &Context, keys: &[Bytes]) -> usize {
    let first = keys.first().filter(|_| context.services.may_span());
    let region = first.and_then(|key| leader_of_slot(context, slot_of(key)).ok());
    let slots = region.map_or(SlotRange::ALL, |it| it.descriptor.slots);
    keys.partition_point(|key| slots.contains(slot_of(key)))
}
