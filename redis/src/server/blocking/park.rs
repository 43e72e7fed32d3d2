//! A blocking command on the store that leads its Region: submitted, parked, and ended.

use std::pin::pin;
use std::slice;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::region::Epoch;
use neokv_engine::Read;
use neokv_engine::simulation::Place;
use neokv_raftstore::delay_at;
use neokv_raftstore::{Done, ProposeError, Region};
use neokv_resp::Protocol;
use tokio::sync::watch;
use tokio::time::Instant;

use super::attempt::{Attempt, WaitTerms};
use crate::command::declare::keys::keys;
use crate::evaluate::{End, Waiter};
use crate::machine::{LogCommand, RedisMachine, Statement};
use crate::process::budget;
use crate::server::Context;
use crate::server::leader::Leader;
use crate::server::leader::checks::{Checks, Refused};
use crate::server::leader::loads::Loaded;
use crate::server::leader::proposal::{Fate, Proposal, Terms, WriteError};
use crate::server::remote::Origin;
use crate::server::routing::refusals::write_refused;
use crate::state::scripts::TIME_LIMIT;

/// How often the store checks that it still leads the Regions with waiters.
const CHECK: Duration = Duration::from_millis(250);

/// How long an element stays promised to a proxy's client that was told of it.
const PROMISE: Duration = Duration::from_millis(250);

/// Bytes that the leader needs for a word besides its text, if it is a key with its own queue.
const WORD_OVERHEAD: usize = 640;

/// Runs a blocking command in a Region that is led here. If it has to wait, its words become those
/// with which it does, and its terms those of a resumed command. `interrupt` is first polled when
/// it is parked.
pub(crate) async fn attempt<I>(
    context: &Arc<Context>,
    (region, epoch): (&Arc<Region<RedisMachine>>, Epoch),
    statement: &mut Statement,
    (terms, mut loaded): (&mut WaitTerms, Loaded),
    interrupt: impl Future<Output = I>,
) -> Attempt<I> {
    let owner = context.services.databases.owner(statement.namespace);
    let mut memory = context.clients.budget.reservation(owner);
    if let Err(error) = memory.try_resize(budget::bytes_of(&statement.args, WORD_OVERHEAD)) {
        return Attempt::Served { reply: error.reply(), waited: false };
    }
    let until = terms.limit.and_then(|limit| Instant::now().checked_add(limit));
    let WaitTerms { arrived, takes, is_resumed, .. } = *terms;
    let registered =
        context.evaluator.register_attempt(statement.clone(), arrived, takes, is_resumed);
    let (waiter, term) = (registered.waiter(), region.serving_term());
    let command =
        LogCommand::Blocking { waiter: waiter.id, statement: Box::new(statement.clone()) };
    // Protocols differ only when a reply is encoded, which is not done here.
    let origin = Origin::direct(statement.namespace, Protocol::Resp2);
    let leader = Leader::local(context, region, epoch);
    let mut proposal = Proposal::new(leader, vec![command], Terms::unattended(origin));
    let mut checks = if takes { Checks::default() } else { Checks::without_admission() };
    let loaded = checks.run(slice::from_mut(&mut proposal), &mut loaded).await;
    let refused = |reply| Attempt::Served { reply, waited: false };
    match (checks.refused.pop(), loaded) {
        (Some(Refused { error, .. }), _) => return refused(error.reply()),
        (None, Err(error)) if takes && !is_resumed => return refused(error.reply()),
        // One that has begun to wait outlasts a slow disk.
        (None, Err(_)) => return Attempt::Retry,
        (None, Ok(())) => {}
    }
    let unclaimed = match Fate::of_only(proposal.propose().await) {
        // The evaluator pops or parks. Parking logs nothing, and its nil reply is dropped.
        Ok(Fate::Replied(_)) if waiter.has_parked() => {
            (statement.args, terms.is_resumed) = (waiter.args(), true);
            delay_at(Place::Parked).await;
            parked(waiter, until, interrupt).await
        }
        Ok(Fate::Replied(reply)) if takes || reply.is_error() => {
            return Attempt::Served { reply, waited: false };
        }
        // A proxy's waiter has found data, and its pop was rolled back.
        Ok(Fate::Replied(_)) => Attempt::Ready,
        Err(WriteError::Region(error)) if takes && is_final(&error, waiter) => {
            refused(write_refused(&*context.topology, 0, &error))
        }
        // One that only waits is as patient as one that is parked here.
        Ok(Fate::Misrouted(_) | Fate::Needs(_)) | Err(_) => Attempt::Retry,
    };
    // If an entry has claimed it, that entry decides. This is the usual end of a wait.
    if !waiter.cancel() {
        return claimed(context, waiter).await.unwrap_or(match unclaimed {
            Attempt::TimedOut => Attempt::Retry,
            other => other,
        });
    }
    match unclaimed {
        Attempt::TimedOut => {
            confirm_timeout(context, (region, epoch, term), statement, terms).await
        }
        other => other,
    }
}

/// Whether the client hears of an error, in place of another attempt.
fn is_final(error: &ProposeError, waiter: &Waiter) -> bool {
    match error {
        ProposeError::NotLeader { .. } | ProposeError::NotReady { .. } => false,
        // Only then may it have taken an element.
        ProposeError::Unknown { .. } => waiter.writes() && !waiter.has_parked(),
        _ => true,
    }
}

/// Checks that a command which was parked in `term` has not missed any data.
async fn confirm_timeout<I>(
    context: &Context,
    (region, epoch, term): (&Region<RedisMachine>, Epoch, Option<u64>),
    statement: &Statement,
    terms: &WaitTerms,
) -> Attempt<I> {
    // A deposed leader would not have heard of the data.
    if region.read_index(epoch).await.is_err() || region.serving_term() != term {
        return Attempt::Retry;
    }
    // An element may have been promised to a waiter that has left, and not be passed on yet.
    let (interests, read) = (context.evaluator.interests(), context.engine.cached_read());
    let may_have_element = |key: &Bytes| {
        let key = UserKey::new(statement.namespace, key.clone());
        interests.has_passed_over(region.id(), &key)
            && matches!(read.get(Family::Metadata, &key.metadata()), Ok(Some(_)))
    };
    let has_waited = terms.limit != Some(Duration::ZERO);
    match has_waited && keys(statement.command.keys, &statement.args).any(may_have_element) {
        true => Attempt::Ready,
        false => Attempt::TimedOut,
    }
}

/// Waits while the command is parked. Returns what has happened unless an entry has claimed it.
async fn parked<I>(
    waiter: &Waiter,
    until: Option<Instant>,
    interrupt: impl Future<Output = I>,
) -> Attempt<I> {
    let due = waiter.due_in().and_then(|wait| Instant::now().checked_add(wait));
    tokio::select! {
        biased;
        // A placeholder: the caller fails to cancel the waiter, and `claimed` has the result.
        () = waiter.ended() => Attempt::Retry,
        interrupt = pin!(interrupt) => Attempt::Interrupted(interrupt),
        // If both have passed, the earlier one decides.
        () = sleep_until(due), if until.is_none() || due < until => Attempt::Ready,
        () = sleep_until(until) => Attempt::TimedOut,
    }
}

/// Sleeps until an instant, or forever.
async fn sleep_until(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}

/// Waits for the entry that has claimed the command. `None` if it did nothing for it.
async fn claimed<I>(context: &Context, waiter: &Waiter) -> Option<Attempt<I>> {
    let limit = context.settings.config.write_timeout + TIME_LIMIT;
    let _timed_out = tokio::time::timeout(limit, waiter.ended()).await;
    match waiter.take_end().unwrap_or(End::Unknown) {
        End::Served(reply) => Some(Attempt::Served { reply, waited: true }),
        End::Ready => Some(Attempt::Ready),
        End::Unknown if waiter.writes() => {
            let why = "the leader was lost while it handed data to this client".into();
            let reply = write_refused(&*context.topology, 0, &ProposeError::Unknown { why });
            Some(Attempt::Served { reply, waited: true })
        }
        End::Unknown | End::Retry => None,
    }
}

/// Has waiters routed again whose Region has another leader or shape, until `stop` changes or its
/// sender is gone.
pub(crate) async fn watch_leaders(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    if context.store.config().stands_alone {
        return;
    }
    let interests = context.evaluator.interests();
    while tokio::time::timeout(CHECK, stop.changed()).await.is_err() {
        interests.check_tenures(|id| {
            let region = context.store.region(id)?;
            Some((region.serving_term()?, region.descriptor().epoch.version))
        });
    }
    interests.reset();
}

/// Gives the next waiters their turn if a proxy's client, which was told that there is data, has
/// `left` or does not take it in time.
pub(crate) async fn pass_on(
    context: Weak<Context>,
    region: u64,
    statement: Statement,
    left: impl Future,
) {
    // All readers of a stream were told.
    if statement.command.blocks.is_none_or(|blocks| blocks.waits_for == KeyType::Stream) {
        return;
    }
    let _timed_out = tokio::time::timeout(PROMISE, left).await;
    while let Some(context) = context.upgrade()
        && offer(context, region, &statement).await == Some(false)
    {
        tokio::time::sleep(PROMISE).await;
    }
}

/// Offers the keys of a blocking command to their waiters. Returns whether that has succeeded, or
/// `None` if it is not needed.
async fn offer(context: Arc<Context>, region: u64, statement: &Statement) -> Option<bool> {
    let region = context.store.region(region).filter(|region| region.is_serving())?;
    let mut keys = keys(statement.command.keys, &statement.args);
    keys.find(|key| {
        let key = UserKey::new(statement.namespace, (*key).clone());
        context.evaluator.interests().is_awaited(region.id(), &key)
            && !matches!(
                context.engine.cached_read().get(Family::Metadata, &key.metadata()),
                Ok(None)
            )
    })?;
    // No waiter has this id, so the evaluator treats it as one whose client has gone.
    let gone = LogCommand::Blocking { waiter: 0, statement: Box::new(statement.clone()) };
    let offered = region.propose_some(region.descriptor().epoch, vec![gone]).await;
    Some(offered.is_ok_and(|progress| matches!(progress.done[..], [Done::Reply(_)])))
}
