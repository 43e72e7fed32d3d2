//! Which requests share a transaction.
//!
//! Most groups are one request. Under contention the requests of a pipeline, and those of other
//! clients that [wait for the same keys](crate::evaluate::groups), share their locks and one
//! Commit.
//!
//! No request suffers another's failure. A group that fails without effect is **dissolved**, and
//! each client's first request then runs alone, for which the group leaves half of the time. After
//! a broken watch only the watchers run alone, and the others form groups without watches.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use neokv_engine::simulation::{self, Place};
use neokv_resp::Reply;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::calls::{Failure, Outcome, Participants, not_yet};
use super::group::{CONTENDED, Group};
use super::limits::check_keys;
use super::participant::LOCK_WAIT;
use super::transaction;
use crate::evaluate::contention::Latches;
use crate::evaluate::groups::Share;
use crate::server::Context;
use crate::server::routing::refusals::abandoned;

/// How long an overloaded simulation waits for latches.
const SHORT_WAIT: Duration = Duration::from_millis(30);

/// Is ready once the client's connection has ended.
pub(super) type Closed = oneshot::Receiver<Infallible>;

/// The end of the wait for a group's keys.
enum Waited<'c> {
    Latched(Latches<'c>),
    /// Another group has taken its requests along.
    Taken(Share),
}

/// Runs the first requests of one client, at least one. After [`Failure::Unknown`], those that are
/// left in `own` may have taken effect. Any other failure concerns only the first.
pub(super) async fn run(
    own: &mut Group,
    all: &Participants,
    closed: &mut Closed,
) -> Outcome<Vec<Reply>> {
    let (context, mut may_share) = (Arc::clone(&own.context), true);
    loop {
        let is_several = own.requests.len() > 1;
        let all = &mut all.clone();
        if is_several {
            all.deadline.reserve_half();
        }
        let waited = own.wait(&context, all, (may_share, closed)).await;
        let share = match waited {
            Ok((Waited::Latched(latches), keys)) => {
                lead(own.clone(), (latches, keys), all, (may_share, closed)).await?
            }
            Ok((Waited::Taken(share), _)) => share,
            Err(Failure::Unknown) => return Err(Failure::Unknown),
            Err(_) if is_several => Share::Dissolved,
            Err(failure) => return Err(failure),
        };
        match share {
            // The requests before its own have used up the group's time slice or memory.
            Share::Replies(replies) if replies.is_empty() => {}
            Share::Replies(replies) => return Ok(replies),
            Share::Dissolved => {
                own.requests.keep_first();
                own.check_may_run()?;
                may_share = false;
            }
            // A leader does not say which watch is broken, so each watcher finds out alone.
            Share::BrokenWatch if own.requests.has_watches() => may_share = false,
            Share::BrokenWatch => own.requests.avoids_watches = true,
        }
    }
}

/// Runs a group that has its latches, with the requests that wait for them.
async fn lead(
    mut group: Group,
    (latches, mut keys): (Latches<'_>, BTreeSet<Bytes>),
    all: &Participants,
    (may_share, closed): (bool, &mut Closed),
) -> Outcome<Share> {
    let (queue, own) = (&all.context.evaluator.contention.queue, group.requests.len());
    let mut members = Vec::new();
    if may_share {
        members = queue.gather(group.origin.namespace, &mut group.requests, &mut keys);
    }
    let mut all = all.clone();
    all.deadline.set_clients(&group.requests.clients);
    if !members.is_empty() {
        all.deadline.reserve_half();
    }
    let (group, context, mut latches) = (Arc::new(group), Arc::clone(&all.context), Some(latches));
    let outcome = async {
        let turn = tokio::select! {
            biased;
            turn = group.first_turn() => turn?,
            () = has_closed(closed) => return Err(Failure::Error(abandoned())),
        };
        match transaction::run(&group, all.clone(), &keys, turn).await {
            // Its locks are being released. Others pass it until it has a thread.
            Err(Failure::NoThread) if group.requests.len() == 1 => {
                drop(latches.take());
                let turn = group.turn().await?;
                let _latches = latch(&context, &keys, &all).await?;
                transaction::run(&group, all, &keys, Some(turn)).await
            }
            outcome => outcome,
        }
    };
    // The members are told before the latches are free, so none of them takes those in vain.
    match outcome.await {
        Ok(replies) => {
            let mut replies = replies.into_iter();
            let mut next = |count| Share::Replies(replies.by_ref().take(count).collect());
            let first = next(own);
            members.into_iter().for_each(|(count, member)| drop(member.send(next(count))));
            Ok(first)
        }
        Err(failure) if matches!(failure, Failure::Unknown) || group.requests.len() == 1 => {
            Err(failure)
        }
        Err(failure) => {
            let share = match failure {
                Failure::BrokenWatch => Share::BrokenWatch,
                _ => Share::Dissolved,
            };
            members.into_iter().for_each(|(_, member)| drop(member.send(share.clone())));
            Ok(share)
        }
    }
}

/// Waits until the client's connection has ended. Its arguments then count against no budget.
async fn has_closed(closed: &mut Closed) {
    if !closed.is_terminated() {
        let Err(_) = closed.await;
    }
}

impl Group {
    /// Waits for the latches of its keys, or for a group that has them. Returns the keys too.
    async fn wait<'c>(
        &self,
        context: &'c Context,
        all: &Participants,
        (may_share, closed): (bool, &mut Closed),
    ) -> Outcome<(Waited<'c>, BTreeSet<Bytes>)> {
        let mut keys = BTreeSet::from_iter(self.declared_keys());
        keys.extend(self.requests.watched_keys().cloned());
        check_keys(keys.len(), keys.iter().map(Bytes::len).sum())?;
        let waited = async {
            let mut latching = pin!(async {
                tokio::select! {
                    biased;
                    latches = latch(context, &keys, all) => latches.map(Waited::Latched),
                    () = has_closed(closed) => Err(Failure::Error(abandoned())),
                }
            });
            if let Some(waited) = latching.as_mut().now_or_never() {
                return waited;
            } else if !may_share {
                return latching.await;
            }
            let (queue, namespace) = (&context.evaluator.contention.queue, self.origin.namespace);
            let (ticket, mut share) = queue.enter(namespace, self.requests.clone(), keys.clone());
            let waited = tokio::select! {
                biased;
                share = &mut share => return share.map(Waited::Taken).or(Err(Failure::Unknown)),
                waited = latching => waited,
            };
            if ticket.withdraw() {
                return waited;
            }
            // A group is running its requests, so only that knows their outcome.
            drop(waited);
            share.await.map(Waited::Taken).or(Err(Failure::Unknown))
        };
        Ok((waited.await?, keys))
    }
}

/// Waits for this store's earlier transactions on these keys. Here that costs no log entry, and
/// aborts nobody.
async fn latch<'c>(
    context: &'c Context,
    keys: &BTreeSet<Bytes>,
    all: &Participants,
) -> Outcome<Latches<'c>> {
    let began = Instant::now();
    // A wait seldom ends while a group is running its requests, so a simulation cuts some short.
    let is_impatient = simulation::chooses(Place::Overload);
    let deadline = if is_impatient { began + SHORT_WAIT } else { all.deadline.at() };
    let latched = timeout_at(deadline, context.evaluator.contention.latch(keys)).await;
    if began.elapsed() >= LOCK_WAIT {
        all.deadline.note_wait();
    }
    latched.map_err(|_| not_yet(Reply::error(CONTENDED)))
}
