//! What tools ask a store about spanning transactions.
//!
//! The requests share the question of the change feed and of a cut-over, whose fields have numbers
//! below 32.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{RowKey, is_committed, record_bounds};
use prost::Message;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::{Instant, timeout_at};

use super::sweeper;
use crate::server::Context;

/// The longest time for which a tool can hold back commits.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// Maximum locks, and contended keys, in a report.
const MAX_LISTED: usize = 16;

/// A request of a tool.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// Absent in other questions.
    #[prost(oneof = "Ask", tags = "32, 33, 34")]
    pub ask: Option<Ask>,
}

/// What a [`Request`] asks for.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Ask {
    /// Holds back commits for at most so many milliseconds. The answer comes when the Regions that
    /// the store leads have no committed record, or the time is over.
    #[prost(uint64, tag = "32")]
    HoldCommits(u64),
    /// Ends that.
    #[prost(message, tag = "33")]
    ResumeCommits(()),
    /// Asks for a [`Report`].
    #[prost(message, tag = "34")]
    Report(()),
}

/// The locks of a store's leaders, and the waits on it.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// One of each of the oldest transactions.
    #[prost(message, repeated, tag = "1")]
    pub locks: Vec<Lock>,
    /// How long the store has seen the oldest.
    #[prost(uint64, tag = "2")]
    pub oldest_ms: u64,
    /// The keys with the most recent waits.
    #[prost(message, repeated, tag = "3")]
    pub contended: Vec<Contended>,
}

/// A locked key.
#[derive(Clone, PartialEq, Message)]
pub struct Lock {
    /// Its row in `metadata`.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value of its lock.
    #[prost(bytes = "bytes", tag = "2")]
    pub holder: Bytes,
}

/// A key that requests have waited for.
#[derive(Clone, PartialEq, Message)]
pub struct Contended {
    /// Its row in `metadata`.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// About how often.
    #[prost(uint64, tag = "2")]
    pub waits: u64,
}

/// Answers a tool, and blocks meanwhile. `None` if the request is about something else.
pub(crate) fn answer(context: &Context, request: &[u8]) -> Option<Vec<u8>> {
    let (runtime, evaluator) = (context.store.runtime(), Arc::clone(&context.evaluator));
    match Request::decode(request).ok()?.ask? {
        Ask::HoldCommits(millis) => {
            let deadline = Instant::now() + Duration::from_millis(millis).min(MAX_HOLD);
            let taken = Arc::clone(&evaluator.contention.cut_taken).notified_owned();
            let held = runtime.block_on(hold_commits(context, deadline));
            runtime.spawn(async move { drop((timeout_at(deadline, taken).await, held)) });
        }
        Ask::ResumeCommits(()) => evaluator.contention.cut_taken.notify_waiters(),
        Ask::Report(()) => return Some(report(context).encode_to_vec()),
    }
    Some(Vec::new())
}

/// Holds back commits while the result lives, and waits until the earlier ones are resolved. That
/// only makes it likely that a snapshot has no committed record: the caller must check.
pub(crate) async fn hold_commits(
    context: &Context,
    deadline: Instant,
) -> Option<OwnedRwLockWriteGuard<()>> {
    let (engine, commits) = (&context.engine, Arc::clone(&context.evaluator.contention.commits));
    let held = timeout_at(deadline, commits.write_owned()).await.ok()?;
    for row in engine.locks().rows(record_bounds(SlotRange::ALL)) {
        let region = context.store.region_of_slot(RowKey::decode(&row).ok()?.slot());
        let is_pending =
            || engine.peek(Family::Expire, &row).flatten().is_some_and(|it| !is_committed(&it));
        if region.is_some_and(|region| region.is_serving()) {
            timeout_at(deadline, engine.locks().wait(&row, is_pending)).await.ok()?;
        }
    }
    Some(held)
}

fn report(context: &Context) -> Report {
    let contention = &context.evaluator.contention;
    let locks = sweeper::read_rows(context).into_iter().filter_map(|(id, keys)| {
        Some(Lock { key: keys.into_iter().next()?, holder: id.encode().into() })
    });
    let contended = contention.contended().into_iter().map(|(key, waits)| Contended { key, waits });
    Report {
        locks: locks.take(MAX_LISTED).collect(),
        oldest_ms: contention.oldest_ms.load(std::sync::atomic::Ordering::Relaxed),
        contended: contended.take(MAX_LISTED).collect(),
    }
}
