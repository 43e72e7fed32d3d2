//! Tells whether any row of some keys has been written since a moment.
//!
//! It works on rows, so it also sees what breaks no `WATCH` of a client: a consumer group's
//! progress, a purge, or a step of a rank index. It may report a change that did not concern its
//! keys, because it keeps only their hashes, and because a deleted range breaks all watches.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::quality::RandomState;
use neokv_encoding::family::Family;
use neokv_encoding::spanning::owner_of;
use neokv_engine::{Observer, Write};
use parking_lot::Mutex;

/// The open watches of a store.
#[derive(Debug, Default)]
pub(crate) struct KeyWatches(Mutex<Watches>);

impl Observer for KeyWatches {
    fn writing(&self, write: &Write<'_>, publish: &mut dyn FnMut()) {
        let mut watches = self.0.lock();
        if !write.ranges.is_empty() {
            watches.touch_all();
        } else if !watches.by_key.is_empty() {
            write.for_each_row(|family, row| watches.touch(family, row));
        }
        // Under the lock, so a watch either begins before the write and breaks, or its owner reads
        // what was written.
        publish();
    }
}

#[derive(Debug, Default)]
struct Watches {
    hasher: RandomState,
    /// By the hash of a key or namespace: the flags that a write of it sets.
    by_key: HashMap<u64, Vec<Arc<AtomicBool>>, RandomState>,
}

impl Watches {
    /// Breaks the watches of the key that a row belongs to, and of its namespace.
    fn touch(&mut self, family: Family, row: &[u8]) {
        let Some(owner @ ([_, _, namespace @ ..], _)) = owner_of(family, row) else { return };
        for hash in [self.hasher.hash_one(owner), self.hasher.hash_one(namespace)] {
            let broken = self.by_key.remove(&hash);
            broken.iter().flatten().for_each(|it| it.store(true, Ordering::SeqCst));
        }
    }

    /// Breaks all watches.
    fn touch_all(&mut self) {
        self.by_key.drain().flat_map(|(_, it)| it).for_each(|it| it.store(true, Ordering::SeqCst));
    }
}

/// Watches keys until it is dropped.
#[derive(Debug)]
pub(crate) struct KeyWatch {
    watches: Arc<KeyWatches>,
    hashes: Mutex<Vec<u64>>,
    has_changed: Arc<AtomicBool>,
}

impl KeyWatch {
    /// A watch without keys.
    pub(crate) fn new(watches: &Arc<KeyWatches>) -> KeyWatch {
        KeyWatch {
            watches: Arc::clone(watches),
            hashes: Mutex::default(),
            has_changed: Arc::default(),
        }
    }

    /// Adds a key, by its row in `metadata`. It covers the reads that begin afterwards.
    pub(crate) fn add(&self, record: &[u8]) {
        if let Some(owner) = owner_of(Family::Metadata, record) {
            self.add_hashed(owner);
        }
    }

    /// Adds all keys of a stored namespace, also those that do not exist yet.
    pub(crate) fn add_namespace(&self, namespace: u32) {
        self.add_hashed(namespace.to_be_bytes());
    }

    fn add_hashed(&self, watched: impl Hash) {
        let mut watches = self.watches.0.lock();
        let hash = watches.hasher.hash_one(watched);
        let flags = watches.by_key.entry(hash).or_default();
        if !flags.iter().any(|it| Arc::ptr_eq(it, &self.has_changed)) {
            flags.push(Arc::clone(&self.has_changed));
            self.hashes.lock().push(hash);
        }
    }

    /// Whether one of its keys may have been written since it was added.
    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::SeqCst)
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        for hash in self.hashes.get_mut() {
            // Locked for each key, so that a large watch does not hold up apply.
            let by_key = &mut self.watches.0.lock().by_key;
            let Some(flags) = by_key.get_mut(hash) else { continue };
            flags.retain(|it| !Arc::ptr_eq(it, &self.has_changed));
            if flags.is_empty() {
                by_key.remove(hash);
            }
        }
        let by_key = &mut self.watches.0.lock().by_key;
        by_key.shrink_to(4 * by_key.len().max(64));
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::key::UserKey;
    use neokv_engine::{Batch, Engine, Options};

    use super::*;

    #[test]
    fn a_watch_sees_each_row_of_its_keys_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let watches = Arc::new(KeyWatches::default());
        engine.observe(watches.clone()).unwrap();
        let key = UserKey::new(1, "{a}".into());
        let breaks = |fill: &dyn Fn(&mut Batch<'_>)| {
            let mut batch = engine.batch();
            fill(&mut batch);
            let [watch, ended] = [(); 2].map(|()| KeyWatch::new(&watches));
            watch.add(&key.metadata());
            ended.add(&key.metadata());
            drop(ended);
            engine.write_behind(vec![batch]).unwrap();
            watch.has_changed()
        };
        for other in [key.clone(), UserKey::new(2, "{a}".into()), UserKey::new(1, "{a}b".into())] {
            for (family, row) in [
                (Family::Metadata, other.metadata()),
                (Family::Subkey, other.subkey(7, b"field")),
                (Family::Subkey, other.v1_string()),
                (Family::ZsetScore, other.score(7, 1.0, b"member")),
            ] {
                let all = KeyWatch::new(&watches);
                all.add_namespace(1);
                assert_eq!(breaks(&|batch| batch.delete(family, &row)), other == key, "{row:?}");
                assert_eq!(all.has_changed(), other.namespace == 1, "{row:?}");
            }
        }
        assert!(watches.0.lock().by_key.is_empty());
        assert!(breaks(&|batch| batch.delete_range(Family::Metadata, [0], [255])));
    }
}
