//! Ending a transaction: Abort and Release, or Resolve and Forget. Any store may do that.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use neokv_commands::command::spanning::Step;
use neokv_encoding::spanning::{TransactionId, Writes};
use tokio::time::sleep;

use super::calls::{Attempted, Failure, Outcome, Participants, Taken, garbled, soon};

/// A busy coordinator sends Forget at multiples of this time, so that several share an entry.
const FORGET_TICK_US: u64 = 20_000;

/// The changes of a committed transaction that its home has not written, and the home's journal
/// clock.
pub(super) struct Unresolved(pub(super) Writes, pub(super) u64);

/// What the home says of a transaction.
pub(super) enum Decision {
    Committed(Unresolved),
    Aborted,
    /// It was aborted earlier, or has committed and is forgotten.
    NoRecord,
}

/// Ends any transaction, and frees those of these keys that it holds.
pub(super) async fn settle(all: &Participants, id: TransactionId, keys: Vec<Bytes>) -> Outcome<()> {
    match abort(all, id).await? {
        Decision::Committed(unresolved) => resolve(all, id, unresolved, false).await,
        Decision::Aborted | Decision::NoRecord => release(all, id, keys).await,
    }
}

/// Aborts a transaction unless it has committed.
pub(super) async fn abort(all: &Participants, id: TransactionId) -> Outcome<Decision> {
    let attempts = all.deadline.clone().repeat(all, |all| try_abort(all, id).boxed());
    let Taken { result, journal, .. } = attempts.await?;
    if result.record.is_empty() {
        return Ok(if result.clock.is_some() { Decision::Aborted } else { Decision::NoRecord });
    }
    let writes = Writes::decode(&result.record).ok().flatten().ok_or_else(garbled)?;
    Ok(Decision::Committed(Unresolved(writes, journal.clock)))
}

/// Abort may be taken any number of times, so it is sent again if its answer is lost.
async fn try_abort(all: &Participants, id: TransactionId) -> Attempted<Taken> {
    match all.at_home(id, &Step::Abort).await {
        Err(Failure::Unknown) => Err(soon()),
        outcome => Ok(outcome?),
    }
}

/// Steps 5 and 6: has every key take its change, and then deletes the record.
pub(super) async fn resolve(
    all: &Participants,
    id: TransactionId,
    unresolved: Unresolved,
    may_wait: bool,
) -> Outcome<()> {
    let Unresolved(Writes { clock, changes }, journal_clock) = unresolved;
    let step = |changes| Step::Resolve(Writes { clock, changes }, journal_clock);
    all.for_each_key(id, (changes, |change| &change.key), step).await?;
    if may_wait && all.context.evaluator.contention.running.lock().len() > 1 {
        sleep(Duration::from_micros(
            FORGET_TICK_US - crate::process::clock::now_us() % FORGET_TICK_US,
        ))
        .await;
    }
    // The keys are free by now, whatever becomes of this.
    let _left_to_the_sweeper = all.at_home(id, &Step::Forget).await;
    Ok(())
}

pub(super) async fn release(
    all: &Participants,
    id: TransactionId,
    keys: Vec<Bytes>,
) -> Outcome<()> {
    all.for_each_key(id, (keys, |key| key), Step::Release).await
}
