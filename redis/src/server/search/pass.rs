//! The work of one pass of the [indexer](super::indexer): the queue, and then a turn to catch up.
//!
//! Its **step** is one key in one index, which may take seconds and write megabytes. So time, disk
//! space and the tenant's quota are checked between any two steps, also within a key.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_encoding::key::UserKey;
use neokv_encoding::search::Queue;
use neokv_encoding::slot::SLOTS;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{EngineError, Snapshot};
use neokv_search::{Batch, Error, Index, Result};
use tokio::time::Instant;

use super::definitions::discard;
use super::source::{self, Keys, storage};
use crate::server::Context;
use crate::state::changed_keys::ChangedKeys;
use crate::state::changed_keys::backlog::{self, Backlog, PartId};
use crate::state::search::{IndexId, IndexMap, Turns};

/// The time of a pass where several namespaces have indexes. The other keys go to the backlog, so
/// that only their own searches wait for them.
const MAX_SHARED_TIME: Duration = Duration::from_secs(1);

/// How long one turn to catch up is, and how many steps it takes at most.
const TURN_TIME: Duration = Duration::from_millis(50);
const TURN_STEPS: u32 = 8192;

/// A namespace whose commands use up its quota still catches up for this part of the time. That is
/// half of the smallest quota, so that the indexer alone never throttles it for good.
const LEAST_SHARE_DIVISOR: u32 = 20;

/// The backlog may name a key many times. An index gives it up for a backfill once it has this many
/// names, and a few more for each document.
const MAX_BACKLOG: u64 = 1 << 20;
const MAX_BACKLOG_PER_DOCUMENT: u64 = 4;

/// The size at which index rows are written. The Raft log shares the WAL, and waits meanwhile.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct Pass<'a> {
    pub(super) context: &'a Context,
    pub(super) keys: &'a Snapshot<'a>,
    pub(super) batch: Batch<'a>,
    /// The indexes that it leaves wholly stale.
    pub(super) neglected: Vec<IndexId>,
    /// The bytes of index rows that it has written.
    pub(super) written: Cell<usize>,
}

/// Whether an index needs a backfill, or may have keys in the backlog.
pub(super) fn is_behind(index: &Index, backlog: &Backlog) -> bool {
    index.stale_slots(0..SLOTS) > 0 || parts_of(index, backlog).next().is_some()
}

fn parts_of(index: &Index, backlog: &Backlog) -> impl Iterator<Item = (PartId, usize)> {
    backlog.parts_under(index.id().0, index.definition().prefixes())
}

/// When a namespace without spare run time gets its next turn, after work that `began` then.
fn next_turn(began: Instant) -> Instant {
    began + began.elapsed() * LEAST_SHARE_DIVISOR
}

fn of_namespace(namespace: u32) -> RangeInclusive<IndexId> {
    (namespace, 0)..=(namespace, u64::MAX)
}

impl Pass<'_> {
    /// Works off the queue, and returns how many keys it has indexed.
    pub(super) fn update(
        &self,
        indexes: &mut IndexMap,
        changes: &Queue,
        turns: &mut Turns,
    ) -> Result<usize> {
        for (namespace, slots) in &changes.stale {
            for (_, index) in Arc::make_mut(indexes).range_mut(of_namespace(*namespace)) {
                Arc::make_mut(index).mark_stale(slots.start..slots.end, &self.batch);
            }
        }
        for id in &self.neglected {
            if let Some(index) = Arc::make_mut(indexes).get_mut(id) {
                Arc::make_mut(index).mark_stale(0..SLOTS, &self.batch);
            }
        }
        let keys = changes.keys.iter().map(|row| UserKey::decode_metadata(row));
        let mut keys = keys.collect::<std::result::Result<Vec<_>, _>>()?;
        keys.sort_unstable_by(|left, right| backlog::order(left).cmp(&backlog::order(right)));
        // The smallest first, so that a tenant with many keys takes no time from the others.
        let mut tenants =
            Vec::from_iter(keys.chunk_by(|left, right| left.namespace == right.namespace));
        tenants.sort_by_key(|keys| keys.len());
        let end = Instant::now() + self.time_limit(indexes);
        let mut indexed = 0;
        for (done, own) in tenants.iter().enumerate() {
            // Each gets an equal part of the time that is left.
            let waiting = u32::try_from(tenants.len() - done).unwrap_or(u32::MAX);
            let began = Instant::now();
            let deadline = began + end.saturating_duration_since(began) / waiting;
            let updated = self.update_tenant(indexes, own, deadline)?;
            indexed += updated;
            // Otherwise a turn would follow at once, and could double a tenant's debt.
            if let Some(put_off) = own.get(updated) {
                turns.due_at.entry(put_off.namespace).or_insert_with(|| next_turn(began));
            }
        }
        self.write().map(|()| indexed)
    }

    fn time_limit(&self, indexes: &IndexMap) -> Duration {
        let namespace = |id: &IndexId| id.0;
        let is_shared =
            indexes.keys().next().map(namespace) != indexes.keys().next_back().map(namespace);
        // A search may wait for two passes, and must then have time left to ask another replica.
        let most = self.context.settings.config.write_timeout / 3;
        if is_shared { most.min(MAX_SHARED_TIME) } else { most }
    }

    fn update_tenant(
        &self,
        indexes: &mut IndexMap,
        keys: &[UserKey],
        deadline: Instant,
    ) -> Result<usize> {
        for (done, key) in keys.iter().enumerate() {
            let must_stop = || {
                Instant::now() >= deadline
                    || self.lacks_space()
                    || self.context.services.tenants().check_time(key.namespace).is_err()
                    || simulation::chooses(Place::Backlog)
            };
            let first = (key.namespace, 0);
            if must_stop() || self.update_key(indexes, key, first, &must_stop)?.is_some() {
                self.put_off(indexes, keys.split_at(done).1);
                return Ok(done);
            }
        }
        Ok(keys.len())
    }

    /// On a disk that is nearly full a pass still writes a little, so that a few deletes do not
    /// stop the searches.
    fn lacks_space(&self) -> bool {
        self.context.disk.refusing() && self.written.get() >= BATCH_BYTES
    }

    /// Adds keys to the backlog, or else marks their slots stale.
    fn put_off(&self, indexes: &mut IndexMap, keys: &[UserKey]) {
        if self.context.changed_keys.add_to_backlog(&self.context.engine, keys) {
            return;
        }
        for UserKey { slot, namespace, key } in keys {
            let own = Arc::make_mut(indexes).range_mut(of_namespace(*namespace));
            for (_, index) in own.filter(|(_, index)| index.definition().covers(key)) {
                Arc::make_mut(index).mark_stale(*slot..slot + 1, &self.batch);
            }
        }
    }

    /// Updates a key in its indexes, from the `first` on. If it `must_stop` between two, it returns
    /// the next one.
    fn update_key(
        &self,
        indexes: &mut IndexMap,
        key: &UserKey,
        first: IndexId,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Option<IndexId>> {
        let UserKey { namespace, key, .. } = key;
        let own = Arc::make_mut(indexes).range_mut(first..=(*namespace, u64::MAX));
        let kept = own.filter(|(id, _)| !self.neglected.contains(id));
        let covering = kept.filter(|(_, index)| index.definition().covers(key));
        for (done, (id, index)) in covering.enumerate() {
            if done > 0 && must_stop() {
                return Ok(Some(*id));
            }
            let _meter = self.context.services.tenants().meter(*namespace);
            let index = Arc::make_mut(index);
            self.check(*id, index.update(key, &self.documents(*namespace), &self.batch))?;
            if self.batch.bytes() >= BATCH_BYTES {
                self.write()?;
            }
        }
        Ok(None)
    }

    /// Deletes the parts of the backlog that no index needs, because it is dropped, wholly stale,
    /// or better off with a backfill. Returns whether there were any.
    pub(super) fn prune(&self, indexes: &mut IndexMap, backlog: &Backlog) -> Result<bool> {
        let mut needless = BTreeSet::from_iter(backlog.parts().map(|(id, _)| id));
        for index in indexes.values().filter(|it| it.stale_slots(0..SLOTS) < SLOTS.into()) {
            let waiting = parts_of(index, backlog).map(|(_, keys)| keys as u64).sum::<u64>();
            if waiting <= MAX_BACKLOG + MAX_BACKLOG_PER_DOCUMENT * index.documents() {
                parts_of(index, backlog).for_each(|(id, _)| _ = needless.remove(&id));
            }
        }
        if needless.is_empty() {
            return Ok(false);
        }
        self.give_up(indexes, backlog, &needless).map(|()| true)
    }

    /// Replaces parts of the backlog by a backfill of their indexes, from its beginning.
    fn give_up(
        &self,
        indexes: &mut IndexMap,
        backlog: &Backlog,
        parts: &BTreeSet<PartId>,
    ) -> Result<()> {
        for index in Arc::make_mut(indexes).values_mut() {
            if parts_of(index, backlog).any(|(id, _)| parts.contains(&id)) {
                Arc::make_mut(index).mark_stale(0..SLOTS, &self.batch);
            }
        }
        self.write()?;
        let Context { engine, changed_keys, .. } = self.context;
        parts.iter().try_for_each(|id| changed_keys.shrink_backlog(engine, *id, 0)).map_err(storage)
    }

    /// Gives a turn to the searched index, or else to one of the next namespace that is behind.
    /// Returns whether there was one.
    pub(super) fn catch_up(
        &self,
        indexes: &mut IndexMap,
        backlog: &Backlog,
        searched: Option<IndexId>,
        turns: &mut Turns,
    ) -> Result<bool> {
        let tenants = self.context.services.tenants();
        let began = Instant::now();
        turns.due_at.retain(|_, due_at| *due_at > began);
        let has_time = |namespace| {
            !turns.due_at.contains_key(&namespace)
                || tenants.quota(namespace).is_none_or(|it| it.has_spare_time())
        };
        let wanted = indexes.values().filter(|it| searched.is_none_or(|id| it.id() == id));
        let kept = wanted.filter(|index| !self.neglected.contains(&index.id()));
        let behind = kept.filter(|index| is_behind(index, backlog) && has_time(index.id().0));
        // By namespace, so that many indexes get no more time than one. A backlog comes before a
        // backfill, because writers wait for it.
        let next = behind.min_by_key(|index| {
            let namespace = index.id().0;
            let needs_only_backfill = parts_of(index, backlog).next().is_none();
            (namespace <= turns.last_namespace, namespace, needs_only_backfill)
        });
        let Some(next) = next else { return Ok(false) };
        let id = next.id();
        let parts = Vec::from_iter(parts_of(next, backlog));
        turns.last_namespace = id.0;

        let most = if simulation::chooses(Place::SmallBudget) { 2 } else { TURN_STEPS };
        let until = began + TURN_TIME;
        let steps = Cell::new(0);
        let should_pause = || {
            steps.update(|steps| steps + 1);
            steps.get() >= most || self.batch.bytes() >= BATCH_BYTES || Instant::now() >= until
        };
        if !parts.is_empty() {
            self.work_off(indexes, backlog, &parts, &mut turns.resume_at, &should_pause)?;
        } else if let Some(index) = Arc::make_mut(indexes).get_mut(&id).map(Arc::make_mut) {
            let _meter = tenants.meter(id.0);
            self.check(id, index.backfill(&self.documents(id.0), &self.batch, &should_pause))?;
            self.write()?;
        }
        if tenants.quota(id.0).is_some() {
            turns.due_at.insert(id.0, next_turn(began));
        }
        Ok(true)
    }

    /// Indexes the keys in these parts of the backlog, until it `should_pause` after a step.
    fn work_off(
        &self,
        indexes: &mut IndexMap,
        backlog: &Backlog,
        parts: &[(PartId, usize)],
        resume_at: &mut BTreeMap<PartId, IndexId>,
        should_pause: &dyn Fn() -> bool,
    ) -> Result<()> {
        let engine = &self.context.engine;
        let worked_off = &self.context.services.indexes.worked_off;
        let mut has_paused = false;
        for part @ (part_id, _) in parts {
            let mut resume = resume_at.remove(part_id);
            let keys = match ChangedKeys::backlog_keys(engine, *part) {
                Err(error @ EngineError::Corruption { .. }) => {
                    tracing::error!(%error, "failed to read the backlog; starting a backfill");
                    return self.give_up(indexes, backlog, &[*part_id].into());
                }
                keys => keys.map_err(storage)?,
            };
            let mut left = keys.as_slice();
            while !has_paused && let Some((key, later)) = left.split_first() {
                let first = resume.take().unwrap_or((key.namespace, 0));
                if let Some(next) = self.update_key(indexes, key, first, should_pause)? {
                    resume_at.insert(*part_id, next);
                    has_paused = true;
                } else {
                    left = later;
                    worked_off.fetch_add(1, Ordering::Relaxed);
                    has_paused = should_pause();
                }
            }
            self.write()?;
            self.context
                .changed_keys
                .shrink_backlog(engine, *part_id, left.len())
                .map_err(storage)?;
            if has_paused {
                break;
            }
        }
        Ok(())
    }

    fn write(&self) -> Result<()> {
        self.written.update(|bytes| bytes.saturating_add(self.batch.bytes()));
        source::write(&self.context.engine, &self.batch)
    }

    fn documents(&self, namespace: u32) -> Keys<'_> {
        Keys::for_index(self.keys, namespace)
    }

    /// A corrupt index would fail every pass, so it is built again.
    fn check(&self, id: IndexId, outcome: Result<()>) -> Result<()> {
        if let Err(error @ Error::Corrupt(_)) = &outcome {
            discard(&self.context.engine, id, error)?;
        }
        outcome
    }
}
