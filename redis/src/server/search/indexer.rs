//! Keeps the indexes of this store current.
//!
//! A **pass** takes one snapshot, indexes every key that is queued in it, and only then takes those
//! keys off the queue. Afterwards the indexes describe exactly that snapshot, outside their stale
//! slots. A search that finds keys queued runs a pass itself.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_commands::command::documents::Stored;
use neokv_encoding::key::UserKey;
use neokv_encoding::search::Queue;
use neokv_encoding::slot::SLOTS;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{FrozenEngine, Snapshot};
use neokv_search::{Batch, Error, Index, Result};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::definitions::discard;
use super::source::{self, IndexRows, Keys, MAX_DOCUMENT_BYTES, storage};
use crate::server::Context;
use crate::state::search::{IndexId, IndexMap, Indexer, MIN_QUEUE_LIMIT, Open, Status, View};

/// The pause between two passes that nobody waits for.
const INTERVAL: Duration = Duration::from_millis(50);

/// The pause after one that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Writers wait while the queue holds more than this much work.
const MAX_QUEUED_TIME: Duration = Duration::from_millis(200);

/// The most keys that count as that. The engine's queue has room for them.
const MAX_QUEUE_LIMIT: usize = 32_768;

/// Where several namespaces have indexes, the time that one may take of a pass. Its other keys are
/// left to a backfill, so that only its own searches wait for them.
const MAX_TENANT_TIME: Duration = Duration::from_secs(1);

/// How long one pass backfills, and how many steps it takes at most.
const BACKFILL_TIME: Duration = Duration::from_millis(50);
const BACKFILL_STEPS: u32 = 8192;

/// The size at which index rows are written. The Raft log shares the WAL, and waits meanwhile.
const BATCH_BYTES: usize = 1 << 20;

/// Runs until `stop` changes or its sender is gone. A pass in progress ends first.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let (shared, mut has_failed) = (&context.services.state().indexes, false);
    loop {
        // An embedded store may have no catalog.
        let is_known = context.schema.catalog().known().is_some();
        let passed = if is_known { view(&context, None).await.map(drop) } else { Ok(()) };
        if let Err(error) = &passed
            && !has_failed
        {
            tracing::warn!(%error, "failed to update the search indexes; searches fail meanwhile");
        }
        has_failed = passed.is_err();
        let (status, has_cursors) = (*shared.status.lock(), shared.expire_cursors());
        let pause = match () {
            () if has_failed => RETRY_INTERVAL,
            () if status.stale_slots > 0 && may_backfill(&context) => Duration::from_millis(1),
            () if status.indexes > 0 || has_cursors => INTERVAL,
            // A new catalog wakes it.
            () => Duration::from_secs(3600),
        };
        tokio::select! {
            biased;
            _ = stop.changed() => return,
            () = shared.wake.notified(), if !has_failed => {}
            () = sleep(pause) => {}
        }
    }
}

/// A state of this store that has every write so far. If the `searched` index has stale slots, the
/// pass backfills that one; without one, any.
pub(super) async fn view(context: &Arc<Context>, searched: Option<IndexId>) -> Result<Arc<View>> {
    let (engine, shared) = (&context.engine, &context.services.state().indexes);
    let needed = engine.last_write();
    let mut indexer = Arc::clone(&shared.indexer).lock_owned().await;
    let is_stale = |id: &IndexId, index: &Index| {
        searched.is_none_or(|it| it == *id) && index.stale_slots(0..SLOTS) > 0
    };
    let open = indexer.open.as_ref().filter(|open| open.is_current(context));
    if let Some(open) = open.filter(|open| !open.indexes.iter().any(|(id, it)| is_stale(id, it))) {
        // Another search may have done the work while this one waited.
        if let Some(last) =
            indexer.last.upgrade().filter(|it| it.keys.snapshot().last_write() >= needed)
        {
            return Ok(last);
        }
        // In this order: the queue has whatever the snapshot has and the indexes lack.
        let (began, keys) = (Instant::now(), FrozenEngine::new(engine));
        if engine.changed_keys().is_empty() {
            shared.status.lock().current_at = Some(began);
            return Ok(Arc::new(View { keys, rows: None, indexes: Arc::clone(&open.indexes) }));
        }
    }
    let context = Arc::clone(context);
    let work = move || {
        let (passed, shared) =
            (pass(&context, &mut indexer, searched), &context.services.state().indexes);
        if passed.is_err() {
            // Waiting would not help, and deletes may be what makes room on the disk.
            shared.queue_limit.store(usize::MAX, Ordering::Relaxed);
        }
        shared.passed.notify_waiters();
        passed
    };
    let passed = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(work)).await;
    passed.unwrap_or_else(|_| {
        Err(Error::Storage("internal error in the indexer; see the log".into()))
    })
}

fn pass(context: &Context, indexer: &mut Indexer, searched: Option<IndexId>) -> Result<Arc<View>> {
    let (engine, shared) = (&context.engine, &context.services.state().indexes);
    // Put back only at the end, so that no half-updated index survives a failure.
    let mut open = match indexer.open.take() {
        Some(open) if open.is_current(context) => open,
        before => Open::follow_catalog(context, before)?,
    };
    indexer.last = Default::default();
    let (began, keys, rows) = (Instant::now(), FrozenEngine::new(engine), IndexRows(engine));
    let changes = engine.changes_in(keys.snapshot());
    let work = Pass { context, keys: keys.snapshot(), batch: Batch::new(&rows) };
    simulation::stall(Place::Indexing);
    work.update(&mut open.indexes, &changes)?;
    engine.forget_changes(keys.snapshot()).map_err(storage)?;
    shared
        .queue_limit
        .store(queue_limit(context, changes.keys.len(), began.elapsed()), Ordering::Relaxed);
    if may_backfill(context) {
        work.backfill(&mut open.indexes, searched, &mut indexer.backfilled)?;
    }
    *shared.status.lock() = status(&open.indexes, began);
    let (rows, indexes) = (Some(FrozenEngine::new(engine)), Arc::clone(&open.indexes));
    let view = Arc::new(View { keys, rows, indexes });
    (indexer.open, indexer.last) = (Some(open), Arc::downgrade(&view));
    Ok(view)
}

/// A backfill must not fill the disk, nor outrun compaction.
fn may_backfill(context: &Context) -> bool {
    !context.disk.refusing() && !context.engine.has_index_backlog()
}

/// How many keys make [`MAX_QUEUED_TIME`], by a pass that has indexed this many in this time.
fn queue_limit(context: &Context, keys: usize, time: Duration) -> usize {
    let before = context.services.state().indexes.queue_limit.load(Ordering::Relaxed);
    let fitting = keys as u128 * MAX_QUEUED_TIME.as_micros() / time.as_micros().max(1);
    // A few keys say little about the rate.
    let measured = usize::try_from(fitting).ok().filter(|_| keys >= MIN_QUEUE_LIMIT / 4);
    measured.unwrap_or(before).clamp(MIN_QUEUE_LIMIT, MAX_QUEUE_LIMIT)
}

fn status(indexes: &IndexMap, began: Instant) -> Status {
    let sum = |of: fn(&Index) -> u64| indexes.values().map(|index| of(index)).sum();
    Status {
        indexes: indexes.len() as u64,
        documents: sum(Index::documents),
        failures: sum(Index::failures),
        stale_slots: sum(|index| index.stale_slots(0..SLOTS).into()),
        current_at: Some(began),
    }
}

struct Pass<'a> {
    context: &'a Context,
    keys: &'a Snapshot<'a>,
    batch: Batch<'a>,
}

impl Pass<'_> {
    fn update(&self, indexes: &mut IndexMap, changes: &Queue) -> Result<()> {
        let of = |namespace: u32| (namespace, 0)..=(namespace, u64::MAX);
        for (namespace, slots) in &changes.stale {
            for (_, index) in Arc::make_mut(indexes).range_mut(of(*namespace)) {
                Arc::make_mut(index).mark_stale(slots.start..slots.end, &self.batch);
            }
        }
        let [first, last] =
            [indexes.keys().next(), indexes.keys().last()].map(|id| id.map(|it| it.0));
        let (is_shared, mut spent) = (first != last, BTreeMap::<u32, Duration>::new());
        let keys = changes.keys.iter().map(|row| UserKey::decode_metadata(row));
        let mut keys = keys.collect::<std::result::Result<Vec<_>, _>>()?;
        // Keys with similar names have neighbouring index rows.
        keys.sort_by(|left, right| left.key.cmp(&right.key));
        for UserKey { slot, namespace, key } in keys {
            let (began, spent) =
                (is_shared.then(Instant::now), spent.entry(namespace).or_default());
            let covering = Arc::make_mut(indexes).range_mut(of(namespace));
            for (id, index) in covering.filter(|(_, index)| index.definition().covers(&key)) {
                let index = Arc::make_mut(index);
                if *spent < MAX_TENANT_TIME {
                    self.check(*id, index.update(&key, &self.documents(namespace), &self.batch))?;
                } else {
                    index.mark_stale(slot..slot + 1, &self.batch);
                }
                if self.batch.bytes() >= BATCH_BYTES {
                    source::write(&self.context.engine, &self.batch)?;
                }
            }
            *spent += began.map_or(Duration::ZERO, |began| began.elapsed());
        }
        source::write(&self.context.engine, &self.batch)
    }

    /// Gives the searched index a turn, or else the stale one after the `last`.
    fn backfill(
        &self,
        indexes: &mut IndexMap,
        searched: Option<IndexId>,
        last: &mut IndexId,
    ) -> Result<()> {
        let stale = indexes.iter().filter(|(_, index)| index.stale_slots(0..SLOTS) > 0);
        let stale =
            Vec::from_iter(stale.map(|it| *it.0).filter(|id| searched.is_none_or(|it| it == *id)));
        let next = stale.iter().find(|id| *id > last).or(stale.first());
        let Some((id, index)) =
            next.and_then(|id| Some((*id, Arc::make_mut(indexes).get_mut(id)?)))
        else {
            return Ok(());
        };
        let most = if simulation::chooses(Place::SmallBudget) { 2 } else { BACKFILL_STEPS };
        let (until, steps) = (Instant::now() + BACKFILL_TIME, Cell::new(0));
        let should_pause = || {
            steps.update(|steps| steps + 1);
            steps.get() >= most || self.batch.bytes() >= BATCH_BYTES || Instant::now() >= until
        };
        *last = id;
        self.check(
            id,
            Arc::make_mut(index).backfill(&self.documents(id.0), &self.batch, &should_pause),
        )?;
        source::write(&self.context.engine, &self.batch)
    }

    fn documents(&self, namespace: u32) -> Keys<'_> {
        Keys(Stored { read: self.keys, namespace, max_bytes: MAX_DOCUMENT_BYTES })
    }

    /// A corrupt index would fail every pass, so it is built again.
    fn check(&self, id: IndexId, outcome: Result<()>) -> Result<()> {
        if let Err(error @ Error::Corrupt(_)) = &outcome {
            discard(&self.context.engine, id, error)?;
        }
        outcome
    }
}
