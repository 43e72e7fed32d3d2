//! Stores the [queue of changed keys](super), and the prefixes that it follows.

use std::collections::BTreeSet;
use std::sync::Arc;

use neokv_encoding::family::Family;
use neokv_encoding::key::decode_metadata_prefix;
use neokv_encoding::search::{PREFIXES, QUEUE, Queue, decode_strings, encode_strings};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, EngineError, LocalRows, Result, Snapshot, simulation};

use super::{ChangedKeys, Prefix};

/// A smaller queue is saved without a look at the free space.
const MAX_UNCHECKED_BYTES: usize = 16 << 10;

impl ChangedKeys {
    /// The queue of an engine. The first call restores and attaches it, and must come before any
    /// write.
    pub(crate) fn of(engine: &Engine) -> Result<Arc<ChangedKeys>> {
        if let Some(attached) = engine.observer() {
            return Ok(attached);
        }
        let changed = Arc::new(ChangedKeys::default());
        changed.restore_queue(engine)?;
        changed.restore_backlog(engine)?;
        engine.observe(changed.clone())?;
        Ok(changed)
    }

    /// Queues the writes of keys with these prefixes from now on, also after a restart.
    pub(crate) fn follow(&self, engine: &Engine, prefixes: Vec<Prefix>) -> Result<()> {
        let joined =
            prefixes.iter().map(|(namespace, it)| [&namespace.to_be_bytes(), &it[..]].concat());
        let row = encode_strings(&Vec::from_iter(joined));
        if engine.get_behind(Family::Default, PREFIXES)?.as_deref().unwrap_or_default() != row {
            engine.write_local(&[(PREFIXES, (!row.is_empty()).then_some(&row))])?;
        }
        engine.between_writes(|| self.set_prefixes(prefixes));
        Ok(())
    }

    /// What the writes that a snapshot sees have changed.
    pub(crate) fn changes_in(&self, snapshot: &Snapshot<'_>) -> Queue {
        self.up_to(snapshot.last_write())
    }

    /// Takes those changes off the queue. Their index rows must have been written.
    pub(crate) fn forget_changes(&self, engine: &Engine, snapshot: &Snapshot<'_>) -> Result<()> {
        self.forget_up_to(snapshot.last_write());
        // Keys that are saved and done cost the next start little. Stale slots would cost a scan.
        let has_stale = !simulation::lock(&self.saved).stale.is_empty();
        if has_stale || self.is_empty() { self.save_queue(engine) } else { Ok(()) }
    }

    /// Writes the queue to the WAL, unless it is there already.
    pub(super) fn save_queue(&self, local: &dyn LocalRows) -> Result<()> {
        let mut saved = simulation::lock(&self.saved);
        let mut queue = self.up_to(u64::MAX);
        // On a full disk, the delete that makes room must not fail for the queue's sake.
        let bytes = queue.keys.iter().map(Vec::len).sum::<usize>();
        if bytes > MAX_UNCHECKED_BYTES && !local.has_space_for(bytes) {
            let namespaces =
                queue.keys.drain(..).filter_map(|key| decode_metadata_prefix(&key).ok());
            let namespaces = BTreeSet::from_iter(namespaces.map(|(_, namespace)| namespace));
            queue.stale.extend(namespaces.into_iter().map(|it| (it, SlotRange::ALL)));
        }
        if queue != *saved {
            let row = (queue != Queue::default()).then(|| queue.encode());
            local.write_local(&[(QUEUE, row.as_deref())])?;
            *saved = queue;
        }
        Ok(())
    }

    /// Reads what an earlier run has stored.
    fn restore_queue(&self, engine: &Engine) -> Result<()> {
        let corrupt = |error| EngineError::from_decode("search queue", error);
        let row = engine.get_behind(Family::Default, PREFIXES)?;
        let prefixes =
            decode_strings(row.as_deref().unwrap_or_default()).map_err(corrupt)?.into_iter();
        let split = prefixes.filter_map(<[u8]>::split_first_chunk);
        let prefixes = split.map(|(head, rest)| (u32::from_be_bytes(*head), rest.into()));
        self.set_prefixes(prefixes.collect());
        if let Some(row) = engine.get_behind(Family::Default, QUEUE)? {
            self.restore(Queue::decode(&row).map_err(corrupt)?);
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use neokv_encoding::key::{UserKey, metadata_slot_prefix, prefix_end, slot_bounds};
    use neokv_engine::{Batch, Options};

    use super::*;

    fn key(namespace: u32, name: &'static str) -> UserKey {
        UserKey::new(namespace, name.into())
    }

    fn write(engine: &Engine, fill: impl FnOnce(&mut Batch<'_>)) {
        let mut batch = engine.batch();
        fill(&mut batch);
        engine.write_behind(vec![batch]).unwrap();
    }

    pub(in super::super) fn open(dir: &tempfile::TempDir) -> Engine {
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        queue_of(&engine);
        engine
    }

    pub(in super::super) fn queue_of(engine: &Engine) -> Arc<ChangedKeys> {
        ChangedKeys::of(engine).unwrap()
    }

    #[test]
    fn a_key_stays_queued_until_its_last_write_is_indexed() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        queue_of(&engine).follow(&engine, vec![(1, "doc:a".into()), (1, "doc:".into())]).unwrap();
        let [a, b] = [key(1, "doc:a"), key(1, "doc:b")];
        write(&engine, |batch| {
            batch.put(Family::Subkey, a.subkey(7, b"field"), "v");
            batch.put(Family::Metadata, key(2, "doc:a").metadata(), "v");
            batch.put(Family::Metadata, key(1, "other").metadata(), "v");
        });
        let first = engine.snapshot();
        write(&engine, |batch| batch.delete(Family::Metadata, b.metadata()));
        assert_eq!(queue_of(&engine).changes_in(&first).keys, [a.metadata()]);
        write(&engine, |batch| batch.delete(Family::Metadata, a.metadata()));
        queue_of(&engine).forget_changes(&engine, &first).unwrap();
        assert_eq!(queue_of(&engine).changes_in(&first), Queue::default());
        assert_eq!(queue_of(&engine).changes_in(&engine.snapshot()).keys.len(), 2);
    }

    #[test]
    fn what_rocksdb_has_is_queued_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        let a = key(1, "doc:a");
        queue_of(&engine).follow(&engine, vec![(1, "doc:".into()), (2, Vec::new())]).unwrap();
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
            queue_of(&engine).changes_in(&engine.snapshot()),
            Queue { stale, keys: vec![a.metadata()] }
        );
        queue_of(&engine).forget_changes(&engine, &engine.snapshot()).unwrap();
        drop(engine);

        let engine = open(&dir);
        assert!(queue_of(&engine).is_empty() && queue_of(&engine).follows(2, b"any"));
    }
}
