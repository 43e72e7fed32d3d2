//! What tools ask a store about spanning transactions.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{RowKey, is_committed, record_bounds};
use neokv_encoding::tools::{Contended, Lock, LockReport};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::{Instant, timeout_at};

use crate::server::Context;
use crate::server::spanning::sweeper;

/// The longest time for which a tool can hold back commits.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// Maximum locks, and contended keys, in a report.
const MAX_LISTED: usize = 16;

/// Holds back commits until a tool resumes them, or for at most this many milliseconds.
pub(super) fn hold_until_resumed(context: &Context, millis: u64) {
    let runtime = context.store.runtime();
    let deadline = Instant::now() + Duration::from_millis(millis).min(MAX_HOLD);
    let taken = Arc::clone(&context.evaluator.contention.cut_taken).notified_owned();
    let held = runtime.block_on(hold_commits(context, deadline));
    runtime.spawn(async move { drop((timeout_at(deadline, taken).await, held)) });
}

/// Holds back commits while the result lives, and waits until the earlier ones are resolved. That
/// only makes it likely that a snapshot has no committed record: the caller must check.
pub(crate) async fn hold_commits(
    context: &Context,
    deadline: Instant,
) -> Option<OwnedRwLockWriteGuard<()>> {
    let (engine, commits) = (&context.engine, Arc::clone(&context.evaluator.contention.commits));
    let held = timeout_at(deadline, commits.write_owned()).await.ok()?;
    for row in context.locks.rows(record_bounds(SlotRange::ALL)) {
        let region = context.store.region_of_slot(RowKey::decode(&row).ok()?.slot());
        let is_pending =
            || engine.peek(Family::Expire, &row).flatten().is_some_and(|it| !is_committed(&it));
        if region.is_some_and(|region| region.is_serving()) {
            timeout_at(deadline, context.locks.wait(&row, is_pending)).await.ok()?;
        }
    }
    Some(held)
}

pub(super) fn report(context: &Context) -> LockReport {
    let contention = &context.evaluator.contention;
    let locks = sweeper::read_rows(context).into_iter().filter_map(|(id, keys)| {
        Some(Lock { key: keys.into_iter().next()?, holder: id.encode().into() })
    });
    let contended = contention.contended().into_iter().map(|(key, waits)| Contended { key, waits });
    LockReport {
        locks: locks.take(MAX_LISTED).collect(),
        oldest_ms: contention.oldest_ms.load(std::sync::atomic::Ordering::Relaxed),
        contended: contended.take(MAX_LISTED).collect(),
    }
}
