//! Keeps the indexes of this store current.
//!
//! A **pass** takes one snapshot, indexes every key that is queued in it, and only then takes those
//! keys off the queue. Afterwards the indexes describe exactly that snapshot, outside their stale
//! slots and the backlog. A search that finds keys queued runs a pass itself.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::level::FLOOR;
use neokv_encoding::search::Queue;
use neokv_encoding::slot::SLOTS;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Family, FrozenEngine};
use neokv_search::{Batch, Error, Index, Result};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::pass::{Pass, is_behind};
use super::source::{IndexRows, storage};
use crate::catalog::indexes;
use crate::server::Context;
use crate::state::changed_keys::backlog::Backlog;
use crate::state::search::{IndexId, IndexMap, Indexer, MIN_QUEUE_LIMIT, Open, Status, View};

/// Files of level 0 from which a backfill waits. At more, RocksDB would slow down the Raft log.
const MAX_INDEX_FILES: u64 = 10;

/// The pause between two passes that nobody waits for.
const INTERVAL: Duration = Duration::from_millis(50);

/// The pause after one that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Writers wait while the queue holds more than this much work.
const MAX_QUEUED_TIME: Duration = Duration::from_millis(200);

/// The most keys that count as that. The queue has room for them.
const MAX_QUEUE_LIMIT: usize = 32_768;

/// Runs until `stop` changes or its sender is gone. A pass in progress ends first.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let shared = &context.services.indexes;
    let pins = &context.services.search_pins;
    let mut has_failed = false;
    let mut admitted_at = Instant::now();
    loop {
        // An embedded store may have no catalog.
        let is_known = context.schema.catalog().known().is_some();
        let began = Instant::now();
        let passed = if is_known { view(&context, None).await.map(drop) } else { Ok(()) };
        // The time of a pass does not count: it has let writers go on by itself.
        admitted_at += began.elapsed();
        if let Err(error) = &passed
            && !has_failed
        {
            tracing::warn!(%error, "failed to update the search indexes; searches fail meanwhile");
        }
        has_failed = passed.is_err();
        let status = *shared.status.lock();
        let has_cursors = shared.cursors.expire();
        let has_pins = pins.expire();
        let has_work = is_known && (status.stale_slots > 0 || context.changed_keys.has_backlog());
        let pause = match () {
            () if has_failed => RETRY_INTERVAL,
            () if has_work && status.is_catching_up => Duration::from_millis(1),
            () if status.indexes > 0 || has_work || has_cursors || has_pins => INTERVAL,
            // A new catalog wakes it.
            () => Duration::from_secs(3600),
        };
        tokio::select! {
            biased;
            _ = stop.changed() => return pins.clear(),
            () = shared.wake.notified(), if !has_failed => {}
            () = sleep(pause) => {}
        }
        // Writes that have changed nothing cause no pass.
        if admitted_at.elapsed() >= INTERVAL {
            admitted_at = Instant::now();
            shared.admit_more();
        }
    }
}

/// A state of this store that has every write so far. If the `searched` index is behind, the pass
/// gives that one a turn; without one, any.
pub(super) async fn view(context: &Arc<Context>, searched: Option<IndexId>) -> Result<Arc<View>> {
    let needed = context.engine.last_write();
    let mut indexer = Arc::clone(&context.services.indexes.indexer).lock_owned().await;
    if let Some(view) = view_without_pass(context, &indexer, searched, needed) {
        return Ok(view);
    }
    let context = Arc::clone(context);
    let work = move || {
        let passed = pass(&context, &mut indexer, searched);
        let shared = &context.services.indexes;
        if passed.is_err() {
            // Waiting would not help, and deletes may be what makes room on the disk.
            shared.queue_limit.store(usize::MAX, Ordering::Relaxed);
        }
        shared.admit_more();
        passed
    };
    let passed = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(work)).await;
    passed.unwrap_or_else(|_| {
        Err(Error::Storage("internal error in the indexer; see the log".into()))
    })
}

/// Returns only if a pass is still running after a while, with the state that it has begun with.
pub(super) async fn view_before_long_pass(context: &Context) -> Arc<View> {
    sleep(context.settings.config.write_timeout / 2).await;
    loop {
        let before = context.services.indexes.before_pass.lock().upgrade();
        if let Some(before) = before {
            // What was written since waits too.
            let mut queue = context.changed_keys.changes_in(&context.engine.snapshot());
            queue.keys.extend(before.queue.keys.iter().cloned());
            queue.keys.sort_unstable();
            queue.keys.dedup();
            queue.stale.extend(before.queue.stale.iter().copied());
            let backlog = context.changed_keys.backlog();
            // The pass may have worked off the backlog that the older indexes lack.
            let backlog = if backlog.is_empty() { before.backlog.clone() } else { backlog };
            return Arc::new(View { backlog, queue, ..View::clone(&before) });
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// A state that has the `needed` write, unless a pass has something to do.
fn view_without_pass(
    context: &Context,
    indexer: &Indexer,
    searched: Option<IndexId>,
    needed: u64,
) -> Option<Arc<View>> {
    let queue = &context.changed_keys;
    let open = indexer.open.as_ref().filter(|open| open.is_current(context))?;
    if needs_turn(&open.indexes, &queue.backlog(), searched) {
        return None;
    }
    // Another search may have done the work while this one waited.
    let last = indexer.last.upgrade();
    if let Some(last) = last.filter(|view| view.keys.snapshot().last_write() >= needed) {
        return Some(last);
    }
    let began = Instant::now();
    // The snapshot comes first, so that the queue has whatever that has and the indexes lack.
    let keys = Arc::new(FrozenEngine::new(&context.engine));
    if !queue.is_empty() {
        return None;
    }
    let backlog = queue.backlog();
    if backlog.is_empty() {
        context.services.indexes.status.lock().current_at = Some(began);
    }
    let rows = Arc::clone(&keys);
    let indexes = Arc::clone(&open.indexes);
    Some(Arc::new(View { keys, rows, indexes, backlog, queue: Queue::default() }))
}

/// Whether the searched index, or else anything, has to catch up.
fn needs_turn(indexes: &IndexMap, backlog: &Backlog, searched: Option<IndexId>) -> bool {
    match searched {
        Some(id) => indexes.get(&id).is_some_and(|index| is_behind(index, backlog)),
        None => !backlog.is_empty() || indexes.values().any(|index| is_behind(index, backlog)),
    }
}

fn pass(context: &Context, indexer: &mut Indexer, searched: Option<IndexId>) -> Result<Arc<View>> {
    let engine = &context.engine;
    let shared = &context.services.indexes;
    // Put back only at the end, so that no half-updated index survives a failure.
    let mut open = match indexer.open.take() {
        Some(open) if open.is_current(context) => open,
        before => Open::follow_catalog(context, before)?,
    };
    let mut turns = std::mem::take(&mut indexer.turns);
    indexer.last = Weak::new();
    let began = Instant::now();
    let before = Arc::new(view_with_queue(context, &open.indexes));
    *shared.before_pass.lock() = Arc::downgrade(&before);
    let rows = IndexRows(engine);
    let work = Pass {
        context,
        keys: before.keys.snapshot(),
        batch: Batch::new(&rows),
        neglected: shared.neglected.lock().clone(),
        written: 0.into(),
    };

    simulation::stall(Place::Indexing);
    let indexed = work.update(&mut open.indexes, &before.queue, &mut turns)?;
    // Before the stale slots leave the queue, so that `indexed_peers` finds them in one place.
    note_backfills(context, &open.indexes);
    context.changed_keys.forget_changes(engine, before.keys.snapshot()).map_err(storage)?;
    let limit = queue_limit(shared.queue_limit.load(Ordering::Relaxed), indexed, began.elapsed());
    shared.queue_limit.store(limit, Ordering::Relaxed);

    let earlier = &before.backlog;
    let is_catching_up = if !earlier.is_empty() && work.prune(&mut open.indexes, earlier)? {
        // The IDs of deleted parts are used again.
        turns.resume_at.clear();
        true
    } else {
        may_catch_up(context) && work.catch_up(&mut open.indexes, earlier, searched, &mut turns)?
    };
    note_backfills(context, &open.indexes);

    let after = Arc::new(View {
        keys: Arc::clone(&before.keys),
        rows: Arc::new(FrozenEngine::new(engine)),
        indexes: Arc::clone(&open.indexes),
        backlog: context.changed_keys.backlog(),
        queue: Queue::default(),
    });
    let mut current_at = shared.status.lock().current_at;
    if after.backlog.is_empty() {
        current_at = Some(began);
        shared.forget_tickets();
    }
    *shared.status.lock() = Status { current_at, is_catching_up, ..status(&open.indexes) };
    *indexer = Indexer { open: Some(open), last: Arc::downgrade(&after), turns };
    Ok(after)
}

/// The present state, with everything in it that is not indexed yet.
fn view_with_queue(context: &Context, indexes: &IndexMap) -> View {
    let engine = &context.engine;
    // Before the snapshot, which must have the writes of these keys.
    let backlog = context.changed_keys.backlog();
    let keys = Arc::new(FrozenEngine::new(engine));
    let queue = context.changed_keys.changes_in(keys.snapshot());
    View { rows: Arc::clone(&keys), keys, indexes: Arc::clone(indexes), backlog, queue }
}

/// Catching up must not fill the disk, nor outrun compaction.
fn may_catch_up(context: &Context) -> bool {
    let has_debt = || context.engine.level0_files(Family::Default) >= MAX_INDEX_FILES;
    // A simulation must not depend on RocksDB's threads.
    !context.disk.refusing() && (simulation::is_active() || !has_debt())
}

/// How many keys make [`MAX_QUEUED_TIME`], by a pass that has indexed this many in this time.
fn queue_limit(before: usize, keys: usize, time: Duration) -> usize {
    let fitting = keys as u128 * MAX_QUEUED_TIME.as_micros() / time.as_micros().max(1);
    // A few quick keys say little about the rate, unless the limit allows no more.
    let is_telling = keys >= (before / 2).min(64) || keys > 0 && time > MAX_QUEUED_TIME;
    let measured = usize::try_from(fitting).ok().filter(|_| is_telling);
    measured.unwrap_or(before).clamp(MIN_QUEUE_LIMIT, MAX_QUEUE_LIMIT)
}

fn status(indexes: &IndexMap) -> Status {
    let sum = |of: fn(&Index) -> u64| indexes.values().map(|index| of(index)).sum();
    Status {
        indexes: indexes.len() as u64,
        documents: sum(Index::documents),
        failures: sum(Index::failures),
        stale_slots: sum(|index| index.stale_slots(0..SLOTS).into()),
        ..Status::default()
    }
}

fn note_backfills(context: &Context, indexes: &IndexMap) {
    let stale = indexes.values().filter(|index| index.stale_slots(0..SLOTS) > 0);
    let backfilling = (!indexes.is_empty()).then(|| stale.cloned().collect());
    *context.services.indexes.backfilling.lock() = backfilling;
}

/// Whether the catalog has indexes. Below the floor no indexer runs, so no move may wait for one.
pub(crate) fn has_indexes(context: &Context) -> bool {
    let catalog = context.schema.catalog().current();
    context.level() >= FLOOR && indexes::all(&catalog).next().is_some()
}

/// The replicas of this store that could serve any search now. None if there are no indexes.
pub(crate) fn indexed_peers(context: &Context) -> Vec<u64> {
    // In this order: a snapshot queues its slots before its Region has them, and a pass takes them
    // off the queue only after it has noted them.
    let regions = context.store.regions().into_iter();
    let replicas = Vec::from_iter(regions.map(|it| (it.peer(), it.descriptor().slots)));
    let queue = &context.changed_keys;
    if queue.has_stale_slots() || queue.has_backlog() {
        return Vec::new();
    }
    let backfilling = context.services.indexes.backfilling.lock().clone();
    let Some(backfilling) = backfilling else { return Vec::new() };
    let indexed = replicas.into_iter().filter(|(_, slots)| {
        let is_stale = |index: &Arc<Index>| index.stale_slots(slots.start..slots.end) > 0;
        !slots.is_empty() && !backfilling.iter().any(is_stale)
    });
    indexed.map(|(peer, _)| peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_falls_with_slow_keys_and_rises_with_quick_ones() {
        for (before, keys, ms, after) in [
            (256, 30, 600, 10),
            (256, 1, 5000, MIN_QUEUE_LIMIT),
            (256, 1, 50, 256),
            (256, 0, 5000, 256),
            (MIN_QUEUE_LIMIT, MIN_QUEUE_LIMIT, 1, 1600),
            (usize::MAX, 0, 0, MAX_QUEUE_LIMIT),
        ] {
            assert_eq!(queue_limit(before, keys, Duration::from_millis(ms)), after);
        }
    }
}
