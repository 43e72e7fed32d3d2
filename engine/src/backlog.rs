//! Changed keys that the [queue](crate::changed) has no room for, or the indexer no time.
//!
//! They wait in rows of family `default`, in the order of their names. A replayed log or a follower
//! that catches up can change more keys than fit into memory, and must not cost a scan of all keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, prefix_end};
use neokv_encoding::search::{BACKLOG, Queue, backlog_key, decode_backlog_key};

use crate::error::{EngineError, Result};
use crate::simulation::{self, Place};
use crate::{Direction, Durability, Engine, KeyRange, Read};

/// The most keys of one row, and the most bytes of their names, unless it has only one.
const PART_KEYS: usize = 1024;
const PART_BYTES: usize = 64 << 10;

/// The most rows. Each takes about 100 bytes of memory.
const MAX_PARTS: usize = 16_384;

/// How much of its keys' common prefix a part keeps in memory.
const MAX_PREFIX_BYTES: usize = 64;

/// A row of the backlog: its stored namespace, and a number.
pub type PartId = (u32, u64);

/// The backlog of a store at one instant. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<BTreeMap<PartId, Part>>);

#[derive(Clone, Debug)]
struct Part {
    /// What all its keys start with.
    prefix: Vec<u8>,
    /// How many of its last keys are not indexed yet. A restart begins with all.
    left: usize,
}

impl Backlog {
    /// Whether no key waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its rows, each with the number of keys that wait there.
    pub fn parts(&self) -> impl Iterator<Item = (PartId, usize)> {
        self.0.iter().map(|(id, part)| (*id, part.left))
    }

    /// Those that may have a key with one of these prefixes.
    pub fn parts_under(
        &self,
        namespace: u32,
        prefixes: &[Bytes],
    ) -> impl Iterator<Item = (PartId, usize)> {
        let overlaps =
            |own: &[u8]| prefixes.iter().any(|it| it.starts_with(own) || own.starts_with(it));
        let parts = self.0.range((namespace, 0)..=(namespace, u64::MAX));
        parts.filter(move |it| overlaps(&it.1.prefix)).map(|(id, part)| (*id, part.left))
    }

    fn add(&mut self, id: PartId, keys: &[UserKey]) {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return };
        let common = first.key.iter().zip(&last.key).take_while(|(left, right)| left == right);
        let prefix = common.take(MAX_PREFIX_BYTES).map(|it| *it.0).collect();
        Arc::make_mut(&mut self.0).insert(id, Part { prefix, left: keys.len() });
    }

    fn shrink(&mut self, id: PartId, left: usize) {
        let parts = Arc::make_mut(&mut self.0);
        if let Some(part) = parts.remove(&id).filter(|_| left > 0) {
            parts.insert(id, Part { left, ..part });
        }
    }

    fn next_id(&self, namespace: u32) -> PartId {
        let last = self.0.range((namespace, 0)..=(namespace, u64::MAX)).next_back();
        (namespace, last.map_or(0, |(id, _)| id.1.saturating_add(1)))
    }
}

impl Engine {
    /// Adds keys to the backlog, in the order of their namespaces and names. Their writes must have
    /// been published. Returns `false` if the backlog or the disk is full.
    #[doc(hidden)]
    pub fn add_to_backlog(&self, keys: &[UserKey]) -> bool {
        let _writing = simulation::lock(&self.changed_keys().saved);
        self.write_backlog(keys)
    }

    fn write_backlog(&self, keys: &[UserKey]) -> bool {
        let (mut grown, mut batch, mut bytes) =
            (self.changed_keys().backlog(), self.log_batch(), 0);
        for (namespace, part) in self.split(keys) {
            let id = grown.next_id(namespace);
            let keys = part.iter().map(UserKey::metadata).collect();
            let row = Queue { stale: Vec::new(), keys }.encode();
            bytes += row.len();
            batch.put(Family::Default, backlog_key(id), row);
            grown.add(id, part);
        }
        // It needs no sync, for the same reason as the queue's row.
        let is_added = grown.0.len() <= MAX_PARTS
            && self.check_space_for(bytes).is_ok()
            && self.write_log(batch, Durability::Buffered).is_ok();
        if is_added {
            self.changed_keys().change_backlog(|backlog| *backlog = grown);
        }
        is_added
    }

    /// The keys that wait in a row of the backlog. Only one caller may work on the backlog.
    #[doc(hidden)]
    pub fn backlog_keys(&self, (id, left): (PartId, usize)) -> Result<Vec<UserKey>> {
        let row = self.get_behind(Family::Default, &backlog_key(id))?;
        let mut keys = decode(row.as_deref().unwrap_or_default())?;
        Ok(keys.split_off(keys.len().saturating_sub(left)))
    }

    /// Notes how many keys are left of a row. The index rows of the others must have been written.
    #[doc(hidden)]
    pub fn shrink_backlog(&self, id: PartId, left: usize) -> Result<()> {
        let _writing = simulation::lock(&self.changed_keys().saved);
        if left == 0 {
            self.write_local(&backlog_key(id), None)?;
        }
        self.changed_keys().change_backlog(|backlog| backlog.shrink(id, left));
        Ok(())
    }

    /// Moves the keys of a full queue to the backlog, or else marks their slots stale.
    #[inline]
    pub(crate) fn spill_changes(&self) {
        let changed = self.changed_keys();
        let is_forced = !changed.is_empty() && simulation::chooses(Place::Backlog);
        if changed.is_full() || is_forced {
            let _writing = simulation::lock(&changed.saved);
            // Whoever has held the lock may have emptied the queue.
            if changed.is_full() || is_forced {
                self.spill();
            }
        }
    }

    #[cold]
    fn spill(&self) {
        let (changed, write) = (self.changed_keys(), self.last_write());
        let rows = changed.up_to(write).keys;
        let decoded = rows.iter().map(|row| UserKey::decode_metadata(row));
        let Ok(mut keys) = decoded.collect::<std::result::Result<Vec<_>, _>>() else {
            unreachable!("the queue has a row that is no key")
        };
        keys.sort_unstable_by(|left, right| order(left).cmp(&order(right)));
        // Whoever misses a key in the queue must find it in the backlog, or its slot stale.
        if !self.write_backlog(&keys) {
            changed.mark_stale(&keys, write);
        }
        changed.forget_keys_up_to(write);
    }

    /// Cuts sorted keys into rows. Each has one followed prefix, so that no other index waits for it.
    fn split<'k>(&self, keys: &'k [UserKey]) -> Vec<(u32, &'k [UserKey])> {
        let most = if simulation::is_active() { 3 } else { PART_KEYS };
        let group =
            |key: &UserKey| (key.namespace, self.changed_keys().prefix_of(key.namespace, &key.key));
        let (mut parts, mut rest) = (Vec::new(), keys);
        while let Some((first, others)) = rest.split_first() {
            let (own, mut bytes) = (group(first), first.key.len());
            let fitting = others.iter().take(most - 1).take_while(|key| {
                bytes += key.key.len();
                bytes <= PART_BYTES && group(key) == own
            });
            let (part, later) = rest.split_at(1 + fitting.count());
            parts.push((first.namespace, part));
            rest = later;
        }
        parts
    }

    /// Reads the backlog at the start, before any write. A backfill replaces a corrupt one.
    pub(crate) fn restore_backlog(&self) -> Result<()> {
        let error = match self.read_backlog() {
            Err(error @ EngineError::Corruption { .. }) => error,
            read => return read.map(|read| self.changed_keys().change_backlog(|it| *it = read)),
        };
        tracing::error!(%error, "failed to read the backlog; the search indexes need a backfill");
        self.changed_keys().mark_all_stale();
        self.save_changes()?;
        let mut batch = self.log_batch();
        batch.delete_range(Family::Default, BACKLOG, prefix_end(BACKLOG));
        self.write_log(batch, Durability::Buffered)
    }

    fn read_backlog(&self) -> Result<Backlog> {
        let (mut backlog, range) = (Backlog::default(), KeyRange::prefix(BACKLOG));
        let mut rows = self.cursor(Family::Default, range, Direction::Forward)?;
        while let Some((key, value)) = rows.next()? {
            backlog.add(decode_backlog_key(key).map_err(corrupt)?, &decode(value)?);
        }
        Ok(backlog)
    }
}

/// What the keys of the backlog are sorted by. Keys with similar names have neighbouring index rows.
pub fn order(key: &UserKey) -> (u32, &[u8]) {
    (key.namespace, &key.key)
}

fn decode(row: &[u8]) -> Result<Vec<UserKey>> {
    let rows = Queue::decode(row).map_err(corrupt)?.keys;
    rows.iter().map(|row| UserKey::decode_metadata(row).map_err(corrupt)).collect()
}

fn corrupt(error: neokv_encoding::DecodeError) -> EngineError {
    EngineError::from_decode("search backlog", error)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::slot::SlotRange;

    use super::*;
    use crate::Options;

    fn key(namespace: u32, name: String) -> UserKey {
        UserKey::new(namespace, name.into())
    }

    fn waiting(engine: &Engine, namespace: u32, prefix: &'static str) -> Vec<UserKey> {
        let (backlog, prefixes) = (engine.changed_keys().backlog(), [prefix.into()]);
        let parts = backlog.parts_under(namespace, &prefixes);
        parts.flat_map(|part| engine.backlog_keys(part).unwrap()).collect()
    }

    #[test]
    fn keys_that_do_not_fit_wait_on_disk_and_leave_no_slot_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        engine.follow(vec![(0, "d:".into())]).unwrap();
        let keys = Vec::from_iter((0..10_000).map(|it| key(0, format!("d:{it:01000}"))));
        for keys in keys.chunks(100) {
            let mut batch = engine.batch();
            keys.iter().for_each(|key| batch.delete(Family::Metadata, key.metadata()));
            engine.write_behind(vec![batch]).unwrap();
        }
        drop(engine);

        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let queue = engine.changes_in(&engine.snapshot());
        assert_eq!((queue.stale.len(), queue.keys.len()), (0, 2100));
        assert!(waiting(&engine, 0, "d:") == keys[..7900]);
        assert_eq!([waiting(&engine, 0, "book:"), waiting(&engine, 1, "d:")], [[], []]);
    }

    #[test]
    fn a_row_is_deleted_with_its_last_key() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let keys = [key(1, "a".into()), key(1, "b".into()), key(2, "a".into())];
        assert!(engine.add_to_backlog(&keys) && engine.add_to_backlog(&keys[..1]));
        engine.shrink_backlog((1, 0), 1).unwrap();
        assert_eq!(waiting(&engine, 1, "b"), keys[1..2]);
        engine.shrink_backlog((2, 0), 0).unwrap();
        drop(engine);

        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let parts = Vec::from_iter(engine.changed_keys().backlog().parts());
        assert_eq!(parts, [((1, 0), 2), ((1, 1), 1)]);
    }

    #[test]
    fn a_row_has_one_prefix_and_a_corrupt_one_makes_all_slots_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        engine.follow(["a", "b", "c"].map(|it| (1, it.into())).into()).unwrap();
        assert!(engine.add_to_backlog(&[key(1, "a".into()), key(1, "c".into())]));
        assert_eq!(waiting(&engine, 1, "b"), []);
        engine.write_local(&backlog_key((1, 1)), Some("?".into())).unwrap();
        drop(engine);
        for _ in 0..2 {
            let engine = Engine::open(dir.path(), &Options::default()).unwrap();
            assert_eq!(engine.changes_in(&engine.snapshot()).stale, [(1, SlotRange::ALL)]);
            assert!(engine.read_backlog().unwrap().is_empty());
        }
    }

    #[test]
    fn keys_that_fit_nowhere_make_their_slots_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        engine.follow(vec![(0, Vec::new())]).unwrap();
        let others = Vec::from_iter((1..=MAX_PARTS as u32).map(|it| key(it, "a".into())));
        assert!(engine.add_to_backlog(&others));
        let (long, mut batch) = (key(0, "a".repeat(9 << 20)), engine.batch());
        batch.delete(Family::Metadata, long.metadata());
        engine.write_behind(vec![batch]).unwrap();
        let slot = SlotRange { start: long.slot, end: long.slot + 1 };
        let queue = engine.changes_in(&engine.snapshot());
        assert_eq!((queue.stale, queue.keys.len()), (vec![(0, slot)], 0));
    }
}
