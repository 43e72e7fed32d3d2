//! Stores the [backlog](super::backlog) of changed keys.

use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, prefix_end};
use neokv_encoding::search::{BACKLOG, Queue, backlog_key, decode_backlog_key};
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Direction, Durability, Engine, EngineError, KeyRange, LocalRows, Read, Result};

use super::ChangedKeys;
use super::backlog::{Backlog, PartId, order};

/// The most keys of one row, and the most bytes of their names, unless it has only one.
const PART_KEYS: usize = 1024;
const PART_BYTES: usize = 64 << 10;

/// The most rows. Each takes about 100 bytes of memory.
const MAX_PARTS: usize = 16_384;

impl ChangedKeys {
    /// Adds keys to the backlog, in the order of their namespaces and names. Their writes must have
    /// been published. Returns `false` if the backlog or the disk is full.
    pub(crate) fn add_to_backlog(&self, engine: &Engine, keys: &[UserKey]) -> bool {
        let _writing = simulation::lock(&self.saved);
        self.write_backlog(engine, keys)
    }

    fn write_backlog(&self, local: &dyn LocalRows, keys: &[UserKey]) -> bool {
        let mut grown = self.backlog();
        let mut rows = Vec::new();
        for (namespace, part) in self.split(keys) {
            let id = grown.next_id(namespace);
            let keys = part.iter().map(UserKey::metadata).collect();
            rows.push((backlog_key(id), Queue { stale: Vec::new(), keys }.encode()));
            grown.add(id, part);
        }
        let bytes = rows.iter().map(|(_, value)| value.len()).sum();
        let rows = Vec::from_iter(rows.iter().map(|(key, value)| (&key[..], Some(&value[..]))));
        // It needs no sync, for the same reason as the queue's row.
        let is_added = grown.parts().count() <= MAX_PARTS
            && local.has_space_for(bytes)
            && local.write_local(&rows).is_ok();
        if is_added {
            self.change_backlog(|backlog| *backlog = grown);
        }
        is_added
    }

    /// The keys that wait in a row of the backlog. Only one caller may work on the backlog.
    pub(crate) fn backlog_keys(engine: &Engine, part: (PartId, usize)) -> Result<Vec<UserKey>> {
        let (id, left) = part;
        let row = engine.get_behind(Family::Default, &backlog_key(id))?;
        let mut keys = decode(row.as_deref().unwrap_or_default())?;
        Ok(keys.split_off(keys.len().saturating_sub(left)))
    }

    /// Notes how many keys are left of a row. The index rows of the others must have been written.
    pub(crate) fn shrink_backlog(&self, engine: &Engine, id: PartId, left: usize) -> Result<()> {
        let _writing = simulation::lock(&self.saved);
        if left == 0 {
            engine.write_local(&[(&backlog_key(id), None)])?;
        }
        self.change_backlog(|backlog| backlog.shrink(id, left));
        Ok(())
    }

    /// Moves the keys of a full queue to the backlog, or else marks their slots stale.
    #[inline]
    pub(super) fn spill_if_full(&self, local: &dyn LocalRows) {
        let is_forced = !self.is_empty() && simulation::chooses(Place::Backlog);
        if self.is_full() || is_forced {
            let _writing = simulation::lock(&self.saved);
            // Whoever has held the lock may have emptied the queue.
            if self.is_full() || is_forced {
                self.spill(local);
            }
        }
    }

    #[cold]
    fn spill(&self, local: &dyn LocalRows) {
        let write = local.last_write();
        let rows = self.up_to(write).keys;
        let decoded = rows.iter().map(|row| UserKey::decode_metadata(row));
        let Ok(mut keys) = decoded.collect::<std::result::Result<Vec<_>, _>>() else {
            unreachable!("the queue has a row that is no key")
        };
        keys.sort_unstable_by(|left, right| order(left).cmp(&order(right)));
        // Whoever misses a key in the queue must find it in the backlog, or its slot stale.
        if !self.write_backlog(local, &keys) {
            self.mark_stale(&keys, write);
        }
        self.forget_keys_up_to(write);
    }

    /// Cuts sorted keys into rows of one followed prefix, so that no other index waits for them.
    fn split<'k>(&self, keys: &'k [UserKey]) -> Vec<(u32, &'k [UserKey])> {
        let most = if simulation::is_active() { 3 } else { PART_KEYS };
        let group = |key: &UserKey| (key.namespace, self.prefix_of(key.namespace, &key.key));
        let mut parts = Vec::new();
        let mut rest = keys;
        while let Some((first, others)) = rest.split_first() {
            let own = group(first);
            let mut bytes = first.key.len();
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
    pub(super) fn restore_backlog(&self, engine: &Engine) -> Result<()> {
        let error = match read_backlog(engine) {
            Err(error @ EngineError::Corruption { .. }) => error,
            read => return read.map(|read| self.change_backlog(|it| *it = read)),
        };
        tracing::error!(%error, "failed to read the backlog; the search indexes need a backfill");
        self.mark_all_stale();
        self.save_queue(engine)?;
        let mut batch = engine.log_batch();
        batch.delete_range(Family::Default, BACKLOG, prefix_end(BACKLOG));
        engine.write_log(batch, Durability::Buffered)
    }
}

fn read_backlog(engine: &Engine) -> Result<Backlog> {
    let mut backlog = Backlog::default();
    let mut rows = engine.cursor(Family::Default, KeyRange::prefix(BACKLOG), Direction::Forward)?;
    while let Some((key, value)) = rows.next()? {
        backlog.add(decode_backlog_key(key).map_err(corrupt)?, &decode(value)?);
    }
    Ok(backlog)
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

    use super::super::stored_queue::tests::{open, queue_of};
    use super::*;

    fn key(namespace: u32, name: String) -> UserKey {
        UserKey::new(namespace, name.into())
    }

    fn waiting(engine: &Engine, namespace: u32, prefix: &'static str) -> Vec<UserKey> {
        let backlog = queue_of(engine).backlog();
        let prefixes = [prefix.into()];
        let parts = backlog.parts_under(namespace, &prefixes);
        parts.flat_map(|part| ChangedKeys::backlog_keys(engine, part).unwrap()).collect()
    }

    #[test]
    fn keys_that_do_not_fit_wait_on_disk_and_leave_no_slot_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        queue_of(&engine).follow(&engine, vec![(0, "d:".into())]).unwrap();
        let keys = Vec::from_iter((0..10_000).map(|it| key(0, format!("d:{it:01000}"))));
        for keys in keys.chunks(100) {
            let mut batch = engine.batch();
            keys.iter().for_each(|key| batch.delete(Family::Metadata, key.metadata()));
            engine.write_behind(vec![batch]).unwrap();
        }
        drop(engine);

        let engine = open(&dir);
        let queue = queue_of(&engine).changes_in(&engine.snapshot());
        assert_eq!((queue.stale.len(), queue.keys.len()), (0, 2100));
        assert!(waiting(&engine, 0, "d:") == keys[..7900]);
        assert_eq!([waiting(&engine, 0, "book:"), waiting(&engine, 1, "d:")], [[], []]);
    }

    #[test]
    fn a_row_is_deleted_with_its_last_key() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        let keys = [key(1, "a".into()), key(1, "b".into()), key(2, "a".into())];
        assert!(
            queue_of(&engine).add_to_backlog(&engine, &keys)
                && queue_of(&engine).add_to_backlog(&engine, &keys[..1])
        );
        queue_of(&engine).shrink_backlog(&engine, (1, 0), 1).unwrap();
        assert_eq!(waiting(&engine, 1, "b"), keys[1..2]);
        queue_of(&engine).shrink_backlog(&engine, (2, 0), 0).unwrap();
        drop(engine);

        let engine = open(&dir);
        let parts = Vec::from_iter(queue_of(&engine).backlog().parts());
        assert_eq!(parts, [((1, 0), 2), ((1, 1), 1)]);
    }

    #[test]
    fn a_row_has_one_prefix_and_a_corrupt_one_makes_all_slots_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        queue_of(&engine).follow(&engine, ["a", "b", "c"].map(|it| (1, it.into())).into()).unwrap();
        assert!(
            queue_of(&engine).add_to_backlog(&engine, &[key(1, "a".into()), key(1, "c".into())])
        );
        assert_eq!(waiting(&engine, 1, "b"), []);
        engine.write_local(&[(&backlog_key((1, 1)), Some(b"?"))]).unwrap();
        drop(engine);
        for _ in 0..2 {
            let engine = open(&dir);
            assert_eq!(
                queue_of(&engine).changes_in(&engine.snapshot()).stale,
                [(1, SlotRange::ALL)]
            );
            assert!(read_backlog(&engine).unwrap().is_empty());
        }
    }

    #[test]
    fn keys_that_fit_nowhere_make_their_slots_stale() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        queue_of(&engine).follow(&engine, vec![(0, Vec::new())]).unwrap();
        let others = Vec::from_iter((1..).take(MAX_PARTS).map(|it| key(it, "a".into())));
        assert!(queue_of(&engine).add_to_backlog(&engine, &others));
        let (long, mut batch) = (key(0, "a".repeat(9 << 20)), engine.batch());
        batch.delete(Family::Metadata, long.metadata());
        engine.write_behind(vec![batch]).unwrap();
        let slot = SlotRange { start: long.slot, end: long.slot + 1 };
        let queue = queue_of(&engine).changes_in(&engine.snapshot());
        assert_eq!((queue.stale, queue.keys.len()), (vec![(0, slot)], 0));
    }
}
