//! The receiving end: commands from other nodes for Regions that this one leads.
//!
//! It decodes a call, and runs the same code as a local [`Leader`] does for a client. What the
//! first node has checked is not checked again (password, arity).

use std::any::Any;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::level;
use neokv_encoding::slot::slot_of;
use neokv_engine::simulation::{self, Place};
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};
use neokv_raftstore::{
    Attachments, Caller, Consistency, Done, Outcome, ProposeError, SplitMix64, delay_at,
};
use neokv_resp::{Protocol, Reply};
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::refusal::{led_region, locked, region};
use super::requests::{self, Arrived, Rejection};
use super::{Origin, notices};
use crate::command::declare::keys::keys;
use crate::command::{Args, Command, Handler};
use crate::error::CommandError;
use crate::evaluate::is_read_only;
use crate::evaluate::joined::only_joins;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{LogCommand, Statement};
use crate::peers::rpc::{
    self, Body, FormatError, Head, MOST_BYTES, Outcomes, Park, Query, Refusal, Response, Results,
    Target, WaitEnd,
};
use crate::server::blocking::attempt::{Attempt, WaitTerms};
use crate::server::blocking::mailboxes::Mailboxes;
use crate::server::blocking::park;
use crate::server::leader::checks::Checks;
use crate::server::leader::loads::{LOOK_AHEAD, Loaded};
use crate::server::leader::proposal::{Proposal, Terms, WriteError};
use crate::server::leader::read::{LocalRead, Tried};
use crate::server::leader::region_read::RegionRead;
use crate::server::leader::{Leader, snapshot};
use crate::server::maxmemory::{holding, round};
use crate::server::responder::error_reply;
use crate::server::routing::refusals::write_refused;
use crate::server::spanning::participant;
use crate::server::tracking::{polls, relay};
use crate::server::{Context, feed, search};
use crate::state::stats::Use;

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

/// A response whose replies are not encoded yet. Large ones must not hold up the runtime.
enum Unencoded {
    Outcomes(Outcomes),
    Attempt(Attempt<()>, Statement),
    Ready(Response),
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
    let rejected = |why: Rejection| TransportError::Refused { store, why: why.to_string() };
    let (target, request) = rpc::receive(body).map_err(|error| rejected(error.into()))?;
    let response = dispatch(&context, &mailboxes, target, request).await.map_err(rejected)?;
    let response = response.unwrap_or_else(|it| Unencoded::Ready(Response::refused(it)));
    let is_short = response.reply_bytes() <= SHORT;
    let encode = move || response.encode(target.protocol());
    if is_short {
        return Ok(encode());
    }
    neokv_raftstore::spawn_blocking(encode).await.map_err(|error| crashed(store, &error))
}

/// Executes a request of another store.
async fn dispatch(
    context: &Arc<Context>,
    mailboxes: &Mailboxes,
    target: Target,
    request: Body,
) -> Result<Result<Unencoded, Refusal>, Rejection> {
    // Its entries would have a level at which the commands mean something else.
    if context.level() < level::FLOOR {
        return Ok(Err(Refusal::NotReady));
    }
    let head = target.head();
    let response = match request {
        Body::Read(requests) => {
            let (requests, requesters) = requests::decode(requests, head.namespace)?;
            let outcomes = if requests.first().is_none_or(requests::is_plain_read) {
                accept_all(context, &requests, requests::is_plain_read)?;
                read(context, head, &requests).await
            } else {
                accept_all(context, &requests, is_read_only)?;
                read_snapshot(context, head, (requests, requesters)).await
            };
            return Ok(outcomes.map(Unencoded::Outcomes));
        }
        Body::Write(requests) => {
            let (requests, requesters) = requests::decode(requests, head.namespace)?;
            accept_all(context, &requests, requests::is_proposal)?;
            return Ok(write(context, head, (requests, requesters)).await.map(Unencoded::Outcomes));
        }
        Body::Block(request) => {
            let (statement, terms) = requests::decode_block(request, head.namespace)?;
            accept(context, [(statement.command, &statement.args[..])])?;
            return Ok(block(context, head, statement, terms).await);
        }
        Body::Park(request) => Some(park_wait(context, mailboxes, head, request)?),
        Body::Leave(leave) => {
            mailboxes.leave(&leave);
            Some(Response::ack(false))
        }
        Body::PollWaiters(poll) => {
            Some(mailboxes.poll(poll).await.map_or_else(Response::refused, Response::WaitEnds))
        }
        Body::PollChanges(poll) => polls::answer(context, poll).await.map(Response::Changes),
        Body::Invalidate(delivery) => Some(Response::ack(relay::deliver(context, delivery))),
        Body::Notices(batch) => notices::take(context, &batch),
        Body::Resync(counts) => Some(notices::resync(context, &counts)),
        Body::Query(Query { question: Some(question) }) => notices::answer(context, question).await,
        Body::Query(_) => None,
        Body::ReadRecords(_)
        | Body::ReadRange(_)
        | Body::EndWatch(_)
        | Body::TakeStep(_)
        | Body::PinRows(_)
        | Body::ReadPinned(_) => {
            return Ok(participant::answer(context, head, request).await.map(Unencoded::Ready));
        }
        Body::MakeRoom(terms) => Some(round::answer(context, &terms).await),
        Body::PollBytes(_)
        | Body::MeasureBytes(_)
        | Body::ConfirmBytes(_)
        | Body::EvictOffer(_)
        | Body::NoteUses(_) => Some(holding::answer(context, request).await),
        Body::SearchPart(request) => Some(Box::pin(search::part::respond(context, request)).await),
        Body::IsRunning(id) => Some(Response::ack(participant::is_running(context, &id))),
        Body::IsLarge(id) => Some(Response::ack(participant::is_large(context, &id))),
        Body::PollHeads(_) | Body::ReadPage(_) | Body::AdvanceHeads(_) => {
            Some(feed::leader::answer(context, request).await)
        }
    };
    Ok(Ok(Unencoded::Ready(response.ok_or(FormatError::Malformed("body"))?)))
}

/// Lets a client of another store wait for keys that are led here.
fn park_wait(
    context: &Arc<Context>,
    mailboxes: &Mailboxes,
    head: Head,
    request: Park,
) -> Result<Response, Rejection> {
    let Park { session, token, block } = request;
    // An element that was taken would be lost with the response to a poll.
    let block = block.filter(|it| !it.takes).ok_or(FormatError::Malformed("block"))?;
    let wait = requests::decode_block(block, head.namespace)?;
    let parked = mailboxes.park(context, head, (session, token), wait);
    Ok(parked.map_or_else(Response::refused, |()| Response::ack(false)))
}

impl Unencoded {
    fn reply_bytes(&self) -> u64 {
        match self {
            Unencoded::Outcomes(outcomes) => {
                let bytes = outcomes.iter().map(|outcome| match outcome {
                    Outcome::Reply(reply) => reply_bytes(reply),
                    Outcome::Misrouted | Outcome::Needs { .. } => 0,
                });
                bytes.sum()
            }
            Unencoded::Attempt(Attempt::Served { reply, .. }, _) => reply_bytes(reply),
            _ => 0,
        }
    }

    fn encode(self, protocol: Protocol) -> Bytes {
        let response = match self {
            Unencoded::Outcomes(outcomes) => Response::Results(Results::new(outcomes, protocol)),
            Unencoded::Attempt(attempt, statement) => {
                let end = requests::encode_end(&attempt, &statement.args, protocol);
                Response::WaitEnd(WaitEnd { token: 0, end })
            }
            Unencoded::Ready(response) => response,
        };
        response.into_bytes()
    }
}

/// Nobody knows what came of a command that ended so.
fn crashed(store: u64, error: &JoinError) -> TransportError {
    let why = format!("internal error in a forwarded command: {error}");
    TransportError::Unreachable { store, why, sent: true }
}

/// Like [`accept`], if all requests are of the kind that their call announces.
fn accept_all(
    context: &Context,
    requests: &[LogCommand],
    is_of_kind: fn(&LogCommand) -> bool,
) -> Result<(), Rejection> {
    if let Some(other) = requests.iter().find(|request| !is_of_kind(request)) {
        return Err(Rejection::unknown(other.calls().next().map_or(&[], |(_, words)| words)));
    }
    accept(context, requests.iter().flat_map(LogCommand::calls))
}

/// Checks the level of commands, and counts them. The sender may have heard of a new level before
/// this store, whose entry would have the old one.
fn accept<'a>(
    context: &Context,
    calls: impl IntoIterator<Item = (&'static Command, &'a Args)>,
) -> Result<(), Rejection> {
    let level = context.store.config().level.get();
    for (command, args) in calls {
        command.check_level(level)?;
        let kind = Use::of(command);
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
    arrived: &[LogCommand],
) -> Result<Outcomes, Refusal> {
    let origin = Origin::direct(head.namespace, head.protocol);
    let permitted =
        RegionRead::permitted(region(context, head.region)?, head.epoch, origin).await?;
    let calls = Vec::from_iter(arrived.iter().flat_map(LogCommand::calls));
    let (mut seeds, mut replies, mut bytes) = (SplitMix64::new(head.seed), Vec::new(), 0);
    let (mut loaded, mut deadline) = (Loaded::of_forwarded_reads(context), None);
    // The reads before this one have been loaded ahead.
    let mut unloaded = 0;
    for (at, &(command, args)) in calls.iter().enumerate() {
        let Handler::Read(handler, mode) = command.handler else { return Err(Refusal::NotReady) };
        let following = || {
            let count = if at < unloaded { 0 } else { LOOK_AHEAD };
            unloaded = unloaded.max(at + 1 + count);
            calls.iter().skip(at + 1).take(count).copied().collect()
        };
        let (loaded, lock_deadline, rows) = (&mut loaded, &mut deadline, &mut 0);
        let local =
            LocalRead { context, command, args, handler, mode, loaded, lock_deadline, rows };
        let mut read = permitted.clone().of(0, seeds.next_u64());
        let outcome = match local.run(&mut read, following).await? {
            Tried::Ran(outcome) => outcome,
            Tried::Refused(error) => Err(error),
            _turn @ Tried::NeedsThread { .. } => {
                let (context, args) = (Arc::clone(context), args.to_vec());
                let work = move || read.run_on_snapshot(&context, handler, &args);
                let ran = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(work)).await;
                ran.unwrap_or_else(|_| Ok(Ok(Reply::error(CRASHED))))?
            }
        };
        let mut reply = outcome.unwrap_or_else(|error| error_reply(&error));
        if reply_bytes(&reply) > MOST_BYTES {
            reply = CommandError::LimitExceeded.reply();
        }
        bytes += reply_bytes(&reply);
        if bytes > head.reply_bytes {
            break;
        }
        replies.push(Outcome::Reply(reply));
        // Others get their turn, however many there are.
        tokio::task::coop::consume_budget().await;
    }
    Ok(replies)
}

/// Runs the first of these read-only transactions or scripts.
async fn read_snapshot(
    context: &Arc<Context>,
    Head { region: id, epoch, namespace, protocol, .. }: Head,
    (requests, requesters): Arrived,
) -> Result<Outcomes, Refusal> {
    let (origin, region) = (Origin::direct(namespace, protocol), region(context, id)?);
    let mut loaded = Loaded::of_forwarded_writes(context);
    if let Err(error) = loaded.requests(context, namespace, &requests).await {
        return Ok(vec![Outcome::Reply(error.reply()); requests.len()]);
    }
    let requesters = Attachments::new(requesters);
    Ok(snapshot::run_here(context, (&region, epoch), origin, requests, requesters).await?)
}

/// Makes one attempt of a blocking command.
async fn block(
    context: &Arc<Context>,
    head: Head,
    mut statement: Statement,
    mut terms: WaitTerms,
) -> Result<Unencoded, Refusal> {
    let (region, never) = (led_region(context, head)?, std::future::pending::<()>);
    let terms = (&mut terms, Loaded::of_forwarded_writes(context));
    let attempt =
        park::attempt(context, (&region, head.epoch), &mut statement, terms, never()).await;
    if matches!(attempt, Attempt::Ready) {
        let context = Arc::downgrade(context);
        tokio::spawn(park::pass_on(context, head.region, statement.clone(), never()));
    }
    Ok(Unencoded::Attempt(attempt, statement))
}

/// Has writes checked and carried out. Some may be refused while the others go on, as at home.
async fn write(
    context: &Arc<Context>,
    head: Head,
    (arrived, mut requesters): Arrived,
) -> Result<Outcomes, Refusal> {
    let (region, count) = (region(context, head.region)?, arrived.len());
    let joins = Vec::from_iter(arrived.iter().map(only_joins));
    // The reads and messages come back, and the proxy runs them without the writes.
    let refuse_all = |refusal: &Reply| {
        let outcome = |joins: &bool| match joins {
            true => Outcome::Misrouted,
            false => Outcome::Reply(refusal.clone()),
        };
        Vec::from_iter(joins.iter().map(outcome))
    };
    let _share = match context.services.tenants().reserve_writes(head.namespace, &arrived) {
        Ok(share) => share,
        Err(error) => return Ok(refuse_all(&error.reply())),
    };
    let owner = context.services.databases.owner(head.namespace);
    let mut terms = Terms::unattended(Origin::direct(head.namespace, head.protocol));
    terms.caller = Some(Caller::default().of_tenant(owner));
    let mut proposal = Proposal::new(Leader::local(context, &region, head.epoch), arrived, terms);
    let mut checks = Checks::of_forwarded_writes();
    // A follower skips the checks: its proposal fails with `NotLeader`, and the leader's disk
    // counts. An element that is put back must pass a full namespace.
    if region.is_serving() && !head.is_essential {
        let mut loaded = Loaded::of_forwarded_writes(context);
        if checks.run(slice::from_mut(&mut proposal), &mut loaded).await.is_err() {
            // Not an error reply, which would end an earlier release's attempts to put back a pop.
            return Err(Refusal::Busy(proposal.commands.iter().map(LogCommand::weight).sum()));
        } else if proposal.commands.is_empty() && context.disk.refusing() {
            // The disk has refused them all, so one refusal will do.
            return Err(Refusal::NoSpace);
        }
    }
    let admitted = proposal.places.iter().map(|place| requesters.get_mut(*place)?.take());
    proposal.attach(Attachments::new(admitted));
    let may_publish = proposal.may_publish();
    delay_at(Place::Forwarded).await;
    if !checks.refused.is_empty() && proposal.lacks_writes() {
        // What has refused the writes might hold these up.
        return Ok(with_refusals(count, checks, std::iter::repeat(Outcome::Misrouted)));
    }
    let done = match proposal.propose().await {
        Ok(progress) => progress.done,
        Err(WriteError::Locked(_)) => return Ok(refuse_all(&locked())),
        // A refusal would not carry the cause, and the proxy would try again.
        Err(WriteError::Region(error @ ProposeError::NotReady { .. }))
            if region.held_up_by().is_some() =>
        {
            return Ok(refuse_all(&write_refused(&*context.topology, 0, &error)));
        }
        Err(WriteError::Region(error)) => return Err(error.into()),
    };
    if may_publish {
        // The client's next message may take another way, and must not overtake these.
        context.services.peers.acknowledged(owner).await;
    }
    let done = done.into_iter().map(|done| match done {
        Done::Reply(reply) => Outcome::Reply(reply),
        Done::Misrouted { .. } => Outcome::Misrouted,
        Done::Needs { slot } => Outcome::Needs { slot },
    });
    Ok(with_refusals(count, checks, done))
}

/// Puts the refusals of `count` requests between the outcomes of those that were admitted.
fn with_refusals(
    count: usize,
    checks: Checks,
    mut done: impl Iterator<Item = Outcome<Reply>>,
) -> Outcomes {
    // Up to the first one that has not been carried out, because the entry was full.
    let mut refused = checks.refused.into_iter().peekable();
    let outcomes = (0..count).map_while(|place| match refused.next_if(|it| it.place == place) {
        Some(refused) => Some(Outcome::Reply(refused.error.reply())),
        None => done.next(),
    });
    outcomes.collect()
}
