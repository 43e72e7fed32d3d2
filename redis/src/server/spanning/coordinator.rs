//! Which protocol runs a request that spans Regions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_raftstore::{Caller, ProposeError};
use neokv_resp::{Protocol, Reply};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::calls::{Failure, Outcome, Participants};
use super::group::CONTENDED;
pub(crate) use super::group::Group;
use super::listing::Pins;
use super::read::SpanningRead;
use super::sharing::{self, Closed};
pub(crate) use super::transaction::region_locks::Keyspace;
use crate::command::{Command, Handler};
use crate::error::CommandError;
use crate::evaluate::groups::Requests;
use crate::evaluate::is_read_only;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::RouteWait;
use crate::server::leader::{eviction, indexing};
use crate::server::remote::Origin;
use crate::server::routing::destination::Destination;
use crate::server::routing::refusals::abandoned;
use crate::server::routing::{NoRoute, changing, write_refused};
use crate::state::maxmemory::limit::Limit;

/// After this many conflicts, a read locks its keys.
const READ_ATTEMPTS: usize = 2;

/// Runs one request. After [`NoRoute::NotYet`] nothing has happened, and the caller may try again.
pub(crate) async fn run_one(
    link: &Link,
    (origin, command): (Origin, LogCommand),
    wait: &mut RouteWait,
) -> Result<Result<Reply, NoRoute>, CloseReason> {
    match run(link, Group::new(&link.context, origin, Requests::one(command)), wait).await? {
        Ok(mut replies) => replies.pop().map(Ok).ok_or(CloseReason::Panicked),
        Err(refusal) => Ok(Err(refusal)),
    }
}

/// Runs a client's requests in order. Returns the replies of the first ones, or the refusal of the
/// first. The others have had no effect.
pub(crate) async fn run(
    link: &Link,
    mut group: Group,
    wait: &mut RouteWait,
) -> Result<Result<Vec<Reply>, NoRoute>, CloseReason> {
    if let Some(refusal) = &wait.spanning {
        return Ok(Err(NoRoute::Refused(Reply::clone(refusal))));
    }
    let context = &link.context;
    if let Some(limit) = eviction::limit_to_wait_for(context, group.origin.namespace) {
        let waiting = Box::pin(link.while_open(wait_for_room(&mut group, &limit)));
        if let Err(error) = waiting.await? {
            return Ok(Err(NoRoute::Refused(error.reply())));
        }
    }
    if indexing::may_wait(context, group.requests.commands.iter()) {
        let writes = group.requests.commands.iter().filter(|command| !is_read_only(command));
        let writes = Vec::from_iter(writes.map(|command| (group.origin.namespace, command)));
        let asked = Instant::now();
        Box::pin(link.while_open(indexing::wait(context, &writes, None))).await?;
        // After so long, a client that has left may have sent its writes again elsewhere.
        if asked.elapsed() >= Caller::GRACE && link.has_given_up() {
            return Ok(Err(NoRoute::Refused(abandoned())));
        }
    }
    let began = Instant::now();
    let blocks = matches!(
        &group.requests.commands[..],
        [LogCommand::Client { command, .. }] if command.blocks.is_some()
    );
    let (_until_return, closed) = oneshot::channel();
    group.requests.clients = vec![(link.caller.clone(), began)];
    // In a task of its own, which cleans up even if the client leaves.
    let running = tokio::spawn(coordinate(group, closed));
    // What a blocking command has popped for a client that has left must be put back.
    let ended = if blocks { running.await } else { link.while_open(running).await? };
    let (outcome, count) = ended.map_err(|_| CloseReason::Panicked)?;
    Ok(match outcome {
        Ok(replies) => {
            wait.renew();
            Ok(replies)
        }
        Err(Failure::Error(reply)) => Ok(vec![reply]),
        Err(Failure::Conflict | Failure::NoThread) => Err(NoRoute::NotYet(changing())),
        Err(Failure::BrokenWatch) => Ok(vec![Reply::NilArray]),
        Err(Failure::NoRoute(NoRoute::NotYet(refusal))) => {
            wait.came_back(began.elapsed());
            if wait.is_over() || began.elapsed() >= context.settings.config.write_timeout {
                wait.give_up();
                wait.spanning = Some(Box::new(refusal.clone()));
            }
            Err(NoRoute::NotYet(refusal))
        }
        Err(Failure::NoRoute(refused)) => Err(refused),
        Err(Failure::Unknown) if !blocks && context.settings.config.disconnect_on_unknown => {
            return Err(CloseReason::OutcomeUnknown);
        }
        Err(Failure::Unknown) => {
            let why = "the commit was not confirmed; all of its keys have changed, or none".into();
            Ok(vec![write_refused(&*context.topology, 0, &ProposeError::Unknown { why }); count])
        }
    })
}

/// Waits for eviction, and drops the requests that must see the room which the first ones make.
/// The error refuses only the first request. The caller comes back with the others.
async fn wait_for_room(group: &mut Group, limit: &Limit) -> Result<(), CommandError> {
    let requests = Vec::from_iter(&group.requests.commands);
    let waited = eviction::wait(&group.context, limit, &requests).await;
    if requests.first().is_some_and(|first| eviction::may_add_data(first)) {
        waited?;
    }
    let in_order = Vec::from_iter(requests.into_iter().enumerate());
    if limit.may_be_full() && eviction::first_to_postpone(&in_order).is_some() {
        group.requests.keep_first();
    }
    Ok(())
}

/// Makes one attempt to run reads as of one instant. Returns the replies of the first ones: none
/// after a conflict with a write. `None` if another attempt would probably fail too.
pub(crate) async fn read_together(
    link: &Link,
    origin: Origin,
    reads: Requests,
) -> Result<Option<Vec<Reply>>, CloseReason> {
    let group = Arc::new(Group::new(&link.context, origin, reads));
    // In a task of its own, which ends the watches even if the client leaves.
    let reading = tokio::spawn(async move {
        let all = Participants::new(Arc::clone(&group.context), origin);
        let outcome = SpanningRead::new(all).attempt(&group).await;
        group.notes.unindexed.move_to(group.context.evaluator.index_queue());
        outcome
    });
    let counts = &link.context.services;
    Ok(match link.while_open(reading).await?.map_err(|_| CloseReason::Panicked)? {
        Ok(replies) => {
            counts.spanning_reads.fetch_add(1, Ordering::Relaxed);
            Some(replies)
        }
        Err(Failure::Conflict) => {
            counts.spanning_conflicts.fetch_add(1, Ordering::Relaxed);
            Some(Vec::new())
        }
        Err(_) => None,
    })
}

/// Locks a namespace in all Regions, for a flush. After a refusal nothing has happened.
pub(crate) async fn lock_keyspace(
    link: &Link,
    (origin, flush): (Origin, LogCommand),
    wait: &mut RouteWait,
) -> Result<Result<Keyspace, NoRoute>, CloseReason> {
    let (group, began) = (Group::new(&link.context, origin, Requests::one(flush)), Instant::now());
    let all = Participants::new(Arc::clone(&link.context), origin);
    let locked = link.while_open(Keyspace::lock(group, all, 0)).await?;
    Ok(locked.map_err(|failure| without_effect(failure, wait, began)))
}

/// Locks a stored namespace in all Regions, for a search that began at `age_us`. `None` if that has
/// failed, or would have taken longer than `time`.
pub(crate) async fn lock_for_search(
    context: &Arc<Context>,
    namespace: u32,
    age_us: u64,
    time: Duration,
) -> Option<Keyspace> {
    let origin = Origin { is_proxied: true, ..Origin::direct(namespace, Protocol::Resp2) };
    let mut all = Participants::new(Arc::clone(context), origin);
    all.deadline.shorten_to(time);
    Keyspace::lock(Group::new(context, origin, Requests::default()), all, age_us).await.ok()
}

/// Runs KEYS in all these Regions as of one instant. Returns the reply of each.
pub(crate) async fn list_keys(
    link: &Link,
    (origin, keys): (Origin, LogCommand),
    regions: Vec<Destination>,
    wait: &mut RouteWait,
) -> Result<Result<Vec<Reply>, NoRoute>, CloseReason> {
    let (group, began) = (Group::new(&link.context, origin, Requests::one(keys)), Instant::now());
    let pins = match link.while_open(Pins::of_one_instant(&group, regions)).await? {
        Ok(pins) => pins,
        Err(failure) => return Ok(Err(without_effect(failure, wait, began))),
    };
    // The time of the scans is no wait.
    let listed = link.while_open(pins.scan(&group)).await?;
    Ok(listed.map_err(|failure| without_effect(failure, wait, Instant::now())))
}

/// The refusal of a request that has changed nothing, whatever became of its steps.
fn without_effect(failure: Failure, wait: &mut RouteWait, began: Instant) -> NoRoute {
    wait.came_back(began.elapsed());
    match failure {
        Failure::Error(reply) => NoRoute::Refused(reply),
        Failure::NoRoute(why) => why,
        Failure::Conflict | Failure::NoThread | Failure::BrokenWatch | Failure::Unknown => {
            NoRoute::NotYet(Reply::error(CONTENDED))
        }
    }
}

/// Returns the outcome, and the number of requests that an unknown one concerns.
async fn coordinate(mut group: Group, mut closed: Closed) -> (Outcome<Vec<Reply>>, usize) {
    let participants = Participants::new(Arc::clone(&group.context), group.origin);
    let outcome = match read_without_locks(&group, &participants).await {
        Some(outcome) => outcome,
        None => sharing::run(&mut group, &participants, &mut closed).await,
    };
    // Also after a failure, whose cause may be the long scan.
    group.notes.unindexed.move_to(group.context.evaluator.index_queue());
    (outcome, group.requests.len())
}

/// Runs a request that only reads. `None` if it needs locks.
async fn read_without_locks(group: &Group, all: &Participants) -> Option<Outcome<Vec<Reply>>> {
    let [request] = &group.requests.commands[..] else { return None };
    let is_read = |(command, _): (&Command, _)| matches!(command.handler, Handler::Read(..));
    let only_reads = is_read_only(request)
        || matches!(request, LogCommand::Client { .. }) && request.calls().all(is_read);
    if !only_reads || group.requests.has_watches() {
        return None;
    }
    let counts = &group.context.services;
    let group = Arc::new(group.clone());
    let mut read = SpanningRead::new(all.clone());
    for _ in 0..READ_ATTEMPTS {
        match read.attempt(&group).await {
            Err(Failure::Conflict) => counts.spanning_conflicts.fetch_add(1, Ordering::Relaxed),
            outcome => {
                counts.spanning_reads.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
                return Some(outcome);
            }
        };
    }
    None
}
