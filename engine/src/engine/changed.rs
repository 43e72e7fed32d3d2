//! Stores the [queue of changed keys](crate::changed), and the prefixes that it follows.

use std::collections::BTreeSet;

use neokv_encoding::family::Family;
use neokv_encoding::key::decode_metadata_prefix;
use neokv_encoding::search::{PREFIXES, QUEUE, Queue, decode_strings, encode_strings};
use neokv_encoding::slot::SlotRange;

use super::{Durability, Engine};
use crate::changed::{ChangedKeys, Prefix};
use crate::error::{EngineError, Result};
use crate::simulation;
use crate::snapshot::Snapshot;

/// Files of level 0 from which a backfill waits. At more, RocksDB would slow down the Raft log.
const MAX_INDEX_FILES: u64 = 10;

/// A smaller queue is saved without a look at the free space.
const MAX_UNCHECKED_BYTES: usize = 16 << 10;

impl Engine {
    /// The queue of changed keys.
    #[inline]
    pub fn changed_keys(&self) -> &ChangedKeys {
        &self.0.rows.changed
    }

    /// Queues the writes of keys with these prefixes from now on, also after a restart.
    pub fn follow(&self, prefixes: Vec<Prefix>) -> Result<()> {
        let joined =
            prefixes.iter().map(|(namespace, it)| [&namespace.to_be_bytes(), &it[..]].concat());
        let row = encode_strings(&Vec::from_iter(joined));
        if self.get_behind(Family::Default, PREFIXES)?.as_deref().unwrap_or_default() != row {
            self.write_local(PREFIXES, Some(row).filter(|row| !row.is_empty()))?;
        }
        self.0.rows.follow(prefixes);
        Ok(())
    }

    /// What the writes that a snapshot sees have changed.
    pub fn changes_in(&self, snapshot: &Snapshot<'_>) -> Queue {
        self.changed_keys().up_to(snapshot.last_write())
    }

    /// Takes those changes off the queue. Their index rows must have been written.
    pub fn forget_changes(&self, snapshot: &Snapshot<'_>) -> Result<()> {
        let changed = self.changed_keys();
        changed.forget_up_to(snapshot.last_write());
        // Keys that are saved and done cost the next start little. Stale slots would cost a scan.
        let has_stale = !simulation::lock(&changed.saved).stale.is_empty();
        if has_stale || changed.is_empty() { self.save_changes() } else { Ok(()) }
    }

    /// The number of the last write that a new snapshot sees.
    pub fn last_write(&self) -> u64 {
        self.0.rows.last_published()
    }

    /// Whether the compaction of index rows is behind.
    pub fn has_index_debt(&self) -> bool {
        !simulation::is_active() && self.level0_files(Family::Default) >= MAX_INDEX_FILES
    }

    /// Writes the queue to the WAL, unless it is there already.
    pub(crate) fn save_changes(&self) -> Result<()> {
        let mut saved = simulation::lock(&self.changed_keys().saved);
        let mut queue = self.changed_keys().up_to(u64::MAX);
        // On a full disk, the delete that makes room must not fail for the queue's sake.
        let bytes = queue.keys.iter().map(Vec::len).sum::<usize>();
        if bytes > MAX_UNCHECKED_BYTES && self.check_space_for(bytes).is_err() {
            let namespaces =
                queue.keys.drain(..).filter_map(|key| decode_metadata_prefix(&key).ok());
            let namespaces = BTreeSet::from_iter(namespaces.map(|(_, namespace)| namespace));
            queue.stale.extend(namespaces.into_iter().map(|it| (it, SlotRange::ALL)));
        }
        if queue != *saved {
            let is_empty = queue == Queue::default();
            self.write_local(QUEUE, (!is_empty).then(|| queue.encode()))?;
            *saved = queue;
        }
        Ok(())
    }

    /// Reads what an earlier run has stored, before any write.
    pub(super) fn restore_changes(&self) -> Result<()> {
        let corrupt = |error| EngineError::from_decode("search queue", error);
        let row = self.get_behind(Family::Default, PREFIXES)?;
        let prefixes =
            decode_strings(row.as_deref().unwrap_or_default()).map_err(corrupt)?.into_iter();
        let split = prefixes.filter_map(<[u8]>::split_first_chunk);
        self.0
            .rows
            .follow(split.map(|(head, rest)| (u32::from_be_bytes(*head), rest.into())).collect());
        if let Some(row) = self.get_behind(Family::Default, QUEUE)? {
            self.changed_keys().restore(Queue::decode(&row).map_err(corrupt)?);
        }
        self.restore_backlog()
    }

    pub(super) fn write_local(&self, key: &[u8], value: Option<Vec<u8>>) -> Result<()> {
        let mut batch = self.log_batch();
        match value {
            Some(value) => batch.put(Family::Default, key, value),
            None => batch.delete(Family::Default, key),
        }
        self.write_log(batch, Durability::Buffered)
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::key::{UserKey, metadata_slot_prefix, prefix_end, slot_bounds};

    use super::*;
    use crate::{Batch, Options};

    fn key(namespace: u32, name: &'static str) -> UserKey {
        UserKey::new(namespace, name.into())
    }

    fn write(engine: &Engine, fill: impl FnOnce(&mut Batch<'_>)) {
        let mut batch = engine.batch();
        fill(&mut batch);
        engine.write_behind(vec![batch]).unwrap();
    }

    fn open(dir: &tempfile::TempDir) -> Engine {
        Engine::open(dir.path(), &Options::default()).unwrap()
    }

    #[test]
    fn a_key_stays_queued_until_its_last_write_is_indexed() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        engine.follow(vec![(1, "doc:a".into()), (1, "doc:".into())]).unwrap();
        let [a, b] = [key(1, "doc:a"), key(1, "doc:b")];
        write(&engine, |batch| {
            batch.put(Family::Subkey, a.subkey(7, b"field"), "v");
            batch.put(Family::Metadata, key(2, "doc:a").metadata(), "v");
            batch.put(Family::Metadata, key(1, "other").metadata(), "v");
        });
        let first = engine.snapshot();
        write(&engine, |batch| batch.delete(Family::Metadata, b.metadata()));
        assert_eq!(engine.changes_in(&first).keys, [a.metadata()]);
        write(&engine, |batch| batch.delete(Family::Metadata, a.metadata()));
        engine.forget_changes(&first).unwrap();
        assert_eq!(engine.changes_in(&first), Queue::default());
        assert_eq!(engine.changes_in(&engine.snapshot()).keys.len(), 2);
    }

    #[test]
    fn what_rocksdb_has_is_queued_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, a) = (open(&dir), key(1, "doc:a"));
        engine.follow(vec![(1, "doc:".into()), (2, Vec::new())]).unwrap();
        let (slots, flushed) = (SlotRange { start: 5, end: 9 }, metadata_slot_prefix(3, 2));
        write(&engine, |batch| {
            batch.delete_range(Family::Metadata, slot_bounds(slots).0, slot_bounds(slots).1);
            batch.delete_range(Family::Metadata, flushed, prefix_end(&flushed));
        });
        write(&engine, |batch| batch.put(Family::Metadata, a.metadata(), "v"));
        drop(engine);

        let engine = open(&dir);
        let stale = vec![(1, slots), (2, SlotRange { start: 3, end: 4 }), (2, slots)];
        assert_eq!(
            engine.changes_in(&engine.snapshot()),
            Queue { stale, keys: vec![a.metadata()] }
        );
        engine.forget_changes(&engine.snapshot()).unwrap();
        drop(engine);

        let engine = open(&dir);
        assert!(engine.changed_keys().is_empty() && engine.changed_keys().follows(2, b"any"));
    }
}
