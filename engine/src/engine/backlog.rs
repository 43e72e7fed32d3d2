//! Stores the [backlog](crate::backlog) of changed keys.

use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, prefix_end};
use neokv_encoding::search::{BACKLOG, Queue, backlog_key, decode_backlog_key};

use super::{Durability, Engine};
use crate::backlog::{Backlog, PartId, order};
use crate::error::{EngineError, Result};
use crate::range::{Direction, KeyRange};
use crate::read::Read;
use crate::simulation::{self, Place};

/// The most keys of one row, and the most bytes of their names, unless it has only one.
const PART_KEYS: usize = 1024;
const PART_BYTES: usize = 64 << 10;

/// The most rows. Each takes about 100 bytes of memory.
const MAX_PARTS: usize = 16_384;

impl Engine {
    /// Adds keys to the backlog, in the order of their namespaces and names. Their writes must have
    /// been published. Returns `false` if the backlog or the disk is full.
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
        let is_added = grown.parts().count() <= MAX_PARTS
            && self.check_space_for(bytes).is_ok()
            && self.write_log(batch, Durability::Buffered).is_ok();
        if is_added {
            self.changed_keys().change_backlog(|backlog| *backlog = grown);
        }
        is_added
    }

    /// The keys that wait in a row of the backlog. Only one caller may work on the backlog.
    pub fn backlog_keys(&self, (id, left): (PartId, usize)) -> Result<Vec<UserKey>> {
        let row = self.get_behind(Family::Default, &backlog_key(id))?;
        let mut keys = decode(row.as_deref().unwrap_or_default())?;
        Ok(keys.split_off(keys.len().saturating_sub(left)))
    }

    /// Notes how many keys are left of a row. The index rows of the others must have been written.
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
    pub(super) fn spill_changes(&self) {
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

    /// Cuts sorted keys into rows of one followed prefix, so that no other index waits for them.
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
    pub(super) fn restore_backlog(&self) -> Result<()> {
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
        let others = Vec::from_iter((1..).take(MAX_PARTS).map(|it| key(it, "a".into())));
        assert!(engine.add_to_backlog(&others));
        let (long, mut batch) = (key(0, "a".repeat(9 << 20)), engine.batch());
        batch.delete(Family::Metadata, long.metadata());
        engine.write_behind(vec![batch]).unwrap();
        let slot = SlotRange { start: long.slot, end: long.slot + 1 };
        let queue = engine.changes_in(&engine.snapshot());
        assert_eq!((queue.stale, queue.keys.len()), (vec![(0, slot)], 0));
    }
}
