//! The receiving end: commands from other nodes for Regions that this one leads.
//!
//! A command runs as one of a client of this node would: a read needs the Region's permission,
//! stays on its thread while it is small, and else waits for a place on the blocking pool; writes
//! go to the Region's proposer. What the first node has checked is not checked again (password,
//! arity). What depends on this store is: whether it leads, and whether its disk has room.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::level;
use neokv_encoding::slot::slot_of;
use neokv_engine::read_pool::Purpose;
use neokv_engine::simulation::{self, Place};
use neokv_raftstore::delay_at;
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};
use neokv_raftstore::{Consistency, Done, Progress, ProposeError, SplitMix64};
use neokv_resp::Reply;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::attempt::{Attempt, WaitTerms};
use super::format::{Answer, Head, Kind, MOST_BYTES, Refusal, Request};
use super::mailboxes::Mailboxes;
use super::refusal::{led_region, region};
use super::{Origin, notices, words};
use crate::command::declare::ReadMode;
use crate::command::declare::keys::keys;
use crate::command::{Args, Command, CommandResult, Handler, table};
use crate::error::CommandError;
use crate::evaluate::is_read_only;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{LogCommand, Statement};
use crate::notice::Batch;
use crate::server::Context;
use crate::server::execution::loads::{self, Loaded};
use crate::server::execution::park;
use crate::server::execution::read_only;
use crate::server::execution::region_read::{Ran, RegionRead};
use crate::server::responder::error_reply;
use crate::server::routing::refusals::write_refused;
use crate::stats::Use;

/// The reply to a read that has found a defect of the program.
const CRASHED: &str = "ERR internal error on the Region's leader; see that node's log";

/// Bytes of replies that take no time to write.
const SHORT: u64 = 256 << 10;

/// Takes what other stores send: commands for this node, and everything else for its store.
pub struct NodeEndpoint {
    context: Arc<Context>,
    store: Arc<dyn Endpoint>,
    /// For commands: messages of Raft arrive on another one, which must not wait.
    runtime: Handle,
    mailboxes: Mailboxes,
}

/// A command that has arrived.
struct Arrived {
    command: &'static Command,
    args: Vec<Bytes>,
}

impl NodeEndpoint {
    /// The endpoint of a node. Commands run on the runtime that this is called on.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn new(context: Arc<Context>) -> NodeEndpoint {
        let store = context.store.endpoint();
        NodeEndpoint { context, store, runtime: Handle::current(), mailboxes: Mailboxes::default() }
    }
}

impl Endpoint for NodeEndpoint {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        if message.kind != MessageKind::Command {
            return self.store.receive(message);
        }
        let store = self.context.store.id();
        if Batch::is_one(&message.body) {
            let context = Arc::clone(&self.context);
            // Its sender waits for the answer before it sends the next one, so order is kept.
            let taking = self.runtime.spawn(notices::take(context, message.body));
            return Box::pin(async move {
                let taken = taking.await.map_err(|error| crashed(store, &error))?;
                taken.map_err(|why| TransportError::Refused { store, why: why.to_string() })
            });
        }
        // A task of its own: what it reads delays no other message of its connection, and it gives
        // back in order what it has taken although nobody may wait for it any more.
        let (context, mailboxes) = (Arc::clone(&self.context), self.mailboxes.clone());
        let answering = self.runtime.spawn(answer(context, mailboxes, message.body));
        Box::pin(async move { answering.await.unwrap_or_else(|error| Err(crashed(store, &error))) })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.store.compare(region)
    }

    fn rewind_clock(&self, region: u64) -> BoxFuture<'static, Result<u64, TransportError>> {
        self.store.rewind_clock(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.store.connected(from)
    }
}

async fn answer(
    context: Arc<Context>,
    mailboxes: Mailboxes,
    body: Bytes,
) -> Result<Bytes, TransportError> {
    let store = context.store.id();
    let refused = |why| TransportError::Refused { store, why };
    let Request { head, commands } =
        Request::decode(body).map_err(|error| refused(error.to_string()))?;
    let blocking = commands.first().and_then(|words| words::to_blocking(head.namespace, words));
    let relayed = commands.first().and_then(|words| words::to_relay(head.namespace, words));
    let answer = match (head.kind, blocking) {
        _ if let Some(call) = relayed => mailboxes.answer(&context, head, call).await,
        (Kind::Read, _) if commands.first().is_some_and(|words| words::is_evaluated(words)) => {
            let read = |args| words::to_write(head.namespace, args).filter(is_read_only);
            let arrived = arrive(commands, read).map_err(refused)?;
            accept(&context, arrived.iter().flat_map(LogCommand::calls)).map_err(refused)?;
            read_snapshot(&context, head, arrived).await
        }
        (Kind::Read, _) => {
            let arrived = arrive(commands, arrive_read).map_err(refused)?;
            accept(&context, arrived.iter().map(|it| (it.command, &it.args[..])))
                .map_err(refused)?;
            read(&context, head, arrived).await
        }
        (Kind::Write, Some((statement, terms))) => {
            accept(&context, [(statement.command, &statement.args[..])]).map_err(refused)?;
            block(&context, head, statement, terms).await
        }
        (Kind::Write, None) => {
            let arrived = arrive(commands, |args| words::to_write(head.namespace, args));
            let arrived = arrived.map_err(refused)?;
            accept(&context, arrived.iter().flat_map(LogCommand::calls)).map_err(refused)?;
            write(&context, head, arrived).await
        }
    };
    let answer = answer.unwrap_or_else(Answer::Refused);
    let bytes = match &answer {
        Answer::Done(replies) => replies.iter().flatten().map(reply_bytes).sum(),
        Answer::Refused(_) => 0,
    };
    if bytes <= SHORT {
        return Ok(answer.encode(head.protocol));
    }
    // Other messages do not wait until a long one is written.
    let encoded = neokv_raftstore::spawn_blocking(move || answer.encode(head.protocol)).await;
    encoded.map_err(|error| crashed(store, &error))
}

/// Nobody knows what came of a command that ended so.
fn crashed(store: u64, error: &JoinError) -> TransportError {
    let why = format!("internal error in a forwarded command: {error}");
    TransportError::Unreachable { store, why, sent: true }
}

/// What `read` makes of each command, if this release knows all of them as such.
fn arrive<T>(
    commands: Vec<Vec<Bytes>>,
    read: impl Fn(Vec<Bytes>) -> Option<T>,
) -> Result<Vec<T>, String> {
    let one = |args: Vec<Bytes>| {
        let name = args.first().cloned().unwrap_or_default();
        read(args).ok_or_else(|| {
            let name = name.escape_ascii().to_string();
            format!("cannot run the forwarded command {name:?}; run the same release on all nodes")
        })
    };
    commands.into_iter().map(one).collect()
}

fn arrive_read(args: Vec<Bytes>) -> Option<Arrived> {
    let (_, command) = table::find(&args).ok()?;
    let fits = matches!(command.handler, Handler::Read(..)) && command.check_arity(&args).is_ok();
    fits.then_some(Arrived { command, args })
}

/// Checks the level of commands, and counts them. The sender may have heard of a new level before
/// this store, whose entry would have the old one.
fn accept<'a>(
    context: &Context,
    calls: impl IntoIterator<Item = (&'static Command, &'a Args)>,
) -> Result<(), String> {
    let level = context.store.config().level.get();
    for (command, args) in calls {
        command.check_level(level).map_err(|error| error.to_string())?;
        let kind =
            if matches!(command.handler, Handler::Read(..)) { Use::Read } else { Use::Write };
        let first = keys(command.keys, args).next();
        first.into_iter().for_each(|key| context.stats.count_forwarded(slot_of(key), kind));
    }
    Ok(())
}

/// Runs reads, one after the other, as long as their replies fit into the answer. Without any it
/// only asks the Region for permission.
async fn read(
    context: &Arc<Context>,
    head: Head,
    arrived: Vec<Arrived>,
) -> Result<Answer, Refusal> {
    let Head { region: id, epoch, namespace, protocol, .. } = head;
    // The leader answers, or nobody does.
    let origin = Origin { namespace, protocol, is_proxied: false, is_readonly: false };
    let permitted = RegionRead::permitted(region(context, id)?, epoch, origin).await?;
    let mut seeds = SplitMix64::new(head.seed);
    let (mut replies, mut bytes) = (Vec::new(), 0);
    let mut loaded = Loaded::default();
    for at in 0..arrived.len() {
        let read = permitted.clone().of(0, seeds.next_u64());
        let outcome = read_one(context, read, (&arrived, at), &mut loaded).await?;
        let mut reply = outcome.unwrap_or_else(|error| error_reply(&error));
        if reply_bytes(&reply) > MOST_BYTES {
            reply = CommandError::LimitExceeded.reply();
        }
        bytes += reply_bytes(&reply);
        if bytes > head.reply_bytes {
            break;
        }
        replies.push(Some(reply));
        // Others get their turn, however many there are.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Answer::Done(replies))
}

/// Runs one of the reads, on the threads that its mode names.
async fn read_one(
    context: &Arc<Context>,
    mut read: RegionRead,
    (all, at): (&[Arrived], usize),
    loaded: &mut Loaded,
) -> Result<CommandResult, Refusal> {
    let Arrived { command, args } = all.get(at).ok_or(Refusal::NotReady)?;
    let Handler::Read(handler, mode) = command.handler else { return Err(Refusal::NotReady) };
    let try_memory =
        || (mode != ReadMode::Blocking).then(|| read.run(mode, context, handler, args));
    let purpose = match try_memory().transpose()? {
        Some(Ran { outcome: Some(outcome), .. }) => return Ok(outcome),
        Some(Ran { needs_disk: true, .. }) => Some(Purpose::Miss),
        _ => loads::in_advance(context).then_some(Purpose::Advance),
    };
    if let Some(purpose) = purpose {
        let calls = all.iter().skip(at).take(loaded.window(at));
        let calls: Vec<_> = calls.map(|it| (it.command, &it.args[..])).collect();
        let loading = loads::of_forwarded(context, (read.namespace, purpose), &calls, loaded);
        if let Err(error) = loading.await {
            return Ok(Err(error));
        }
        if let Some(outcome) = try_memory().transpose()?.and_then(|ran| ran.outcome) {
            return Ok(outcome);
        }
    }
    let _turn = match loads::read_turn(context, read.namespace).await {
        Ok(turn) => turn,
        Err(error) => return Ok(Err(error)),
    };
    read.renew();
    let (context, args) = (Arc::clone(context), args.clone());
    let work = move || read.run_on_snapshot(&context, handler, &args);
    let ran = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(work)).await;
    Ok(ran.unwrap_or_else(|_| Ok(Ok(Reply::error(CRASHED))))?)
}

/// Runs the first of these read-only transactions or scripts.
async fn read_snapshot(
    context: &Arc<Context>,
    Head { region: id, epoch, namespace, protocol, .. }: Head,
    requests: Vec<LogCommand>,
) -> Result<Answer, Refusal> {
    let origin = Origin { namespace, protocol, is_proxied: false, is_readonly: false };
    let region = region(context, id)?;
    if let Err(error) = loads::of_requests(context, namespace, &requests).await {
        return Ok(Answer::Done(vec![Some(error.reply()); requests.len()]));
    }
    let replies = read_only::run_here(context, (&region, epoch), origin, requests);
    Ok(Answer::Done(replies.await?.into_iter().map(Some).collect()))
}

/// Makes one attempt of a blocking command.
async fn block(
    context: &Arc<Context>,
    head: Head,
    mut statement: Statement,
    mut terms: WaitTerms,
) -> Result<Answer, Refusal> {
    let (region, never) = (led_region(context, head)?, std::future::pending::<()>);
    let attempt =
        park::attempt(context, (&region, head.epoch), &mut statement, &mut terms, never()).await;
    if matches!(attempt, Attempt::Ready) {
        let context = Arc::downgrade(context);
        tokio::spawn(park::pass_on(context, head.region, statement.clone(), never()));
    }
    Ok(Answer::Done(vec![words::of_attempt(attempt, statement)]))
}

/// Has writes carried out. On a disk that is nearly full those are refused that may need more of
/// it, and the others go on, as at home.
async fn write(context: &Context, head: Head, arrived: Vec<LogCommand>) -> Result<Answer, Refusal> {
    let Head { region: id, epoch, .. } = head;
    let region = region(context, id)?;
    let is_new = |command: &LogCommand| matches!(command, LogCommand::Transaction(_));
    if context.store.config().level.get() < level::APPLICATIONS && arrived.iter().any(is_new) {
        return Err(Refusal::NotReady);
    }
    let _share = match context.services.tenants().reserve_writes(head.namespace, &arrived) {
        Ok(share) => share,
        Err(error) => return Ok(Answer::Done(vec![Some(error.reply()); arrived.len()])),
    };
    if region.is_serving() && loads::of_requests(context, head.namespace, &arrived).await.is_err() {
        // Not an error reply, which would end the attempts to put back a popped element.
        return Err(Refusal::Busy(arrived.iter().map(LogCommand::weight).sum()));
    }
    // If another store leads the Region, its disk counts.
    let refusal = |command: &LogCommand| {
        let refusal = context.admit(id, command).err().filter(|_| region.is_serving());
        refusal.as_ref().map(CommandError::reply)
    };
    let refusals: Vec<Option<Reply>> = arrived.iter().map(refusal).collect();
    let allowed = arrived.into_iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
    let commands: Vec<LogCommand> = allowed.map(|(command, _)| command).collect();
    if commands.is_empty() && context.disk.refusing() && region.is_serving() {
        return Err(Refusal::NoSpace);
    }
    let may_publish = context.services.may_publish(&commands);
    let count = commands.len();
    delay_at(Place::Forwarded).await;
    let progress = match region.propose_some(epoch, commands).await {
        // A refusal would not carry the cause, and the proxy would try again.
        Err(error @ ProposeError::NotReady { .. }) if region.held_up_by().is_some() => {
            let reply = Done::Reply(write_refused(&*context.topology, 0, &error));
            Progress { done: vec![reply; count], rest: Vec::new() }
        }
        progress => progress?,
    };
    if may_publish {
        // The client's next message may take another way, and must not overtake these.
        let owner = context.services.databases.owner(head.namespace);
        context.services.peers.acknowledged(owner).await;
    }
    let mut done = progress.done.into_iter().map(|done| match done {
        Done::Reply(reply) => Some(reply),
        Done::Misrouted { .. } => None,
    });
    // Up to the first one that has not been carried out, because the entry was full.
    let outcomes = refusals.into_iter().map_while(|refusal| match refusal {
        Some(reply) => Some(Some(reply)),
        None => done.next(),
    });
    Ok(Answer::Done(outcomes.collect()))
}
