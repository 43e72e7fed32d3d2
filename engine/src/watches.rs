//! Tells whether any row of some keys has been written since a moment.
//!
//! It works on rows, so it also sees what breaks no `WATCH` of a client: a consumer group's
//! progress, a purge, or a step of a rank index. It may report a change that did not concern its
//! keys, because it keeps only their hashes, and because a deleted range breaks all watches.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::quality::RandomState;
use hashbrown::HashMap;
use neokv_encoding::family::Family;
use neokv_encoding::spanning::locked_key;
use parking_lot::Mutex;

/// The open watches of a store. A write holds their lock until it is visible, so a watch either
/// begins before the write and breaks, or its owner reads what was written.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    hasher: RandomState,
    /// By the hash of a key or namespace: the flags that a write of it sets.
    by_key: HashMap<u64, Vec<Arc<AtomicBool>>, RandomState>,
}

/// The slot and namespace, and the name, of the key that a row or a lock belongs to.
pub fn owner_of(family: Family, row: &[u8]) -> Option<(&[u8; 6], &[u8])> {
    let (prefix, rest) = row.split_first_chunk()?;
    match family {
        Family::Expire => locked_key(row)?.split_first_chunk(),
        Family::Metadata => Some((prefix, rest)),
        Family::Subkey | Family::ZsetScore => {
            let (length, rest) = rest.split_first_chunk()?;
            Some((prefix, rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?))
        }
        _ => None,
    }
}

impl Watches {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Breaks the watches of the key that a row belongs to, and of its namespace.
    pub(crate) fn touch(&mut self, family: Family, row: &[u8]) {
        let Some(owner @ ([_, _, namespace @ ..], _)) = owner_of(family, row) else { return };
        for hash in [self.hasher.hash_one(owner), self.hasher.hash_one(namespace)] {
            let broken = self.by_key.remove(&hash);
            broken.iter().flatten().for_each(|it| it.store(true, Ordering::SeqCst));
        }
    }

    /// Breaks all watches.
    pub(crate) fn touch_all(&mut self) {
        self.by_key.drain().flat_map(|(_, it)| it).for_each(|it| it.store(true, Ordering::SeqCst));
    }
}

/// Watches keys until it is dropped.
#[derive(Debug)]
pub struct KeyWatch {
    watches: Arc<Mutex<Watches>>,
    hashes: Mutex<Vec<u64>>,
    has_changed: Arc<AtomicBool>,
}

impl KeyWatch {
    pub(crate) fn new(watches: Arc<Mutex<Watches>>) -> KeyWatch {
        KeyWatch { watches, hashes: Mutex::default(), has_changed: Arc::default() }
    }

    /// Adds a key, by its row in `metadata`. It covers the reads that begin afterwards.
    pub fn add(&self, record: &[u8]) {
        if let Some(owner) = owner_of(Family::Metadata, record) {
            self.add_hashed(owner);
        }
    }

    /// Adds all keys of a stored namespace, also those that do not exist yet.
    pub fn add_namespace(&self, namespace: u32) {
        self.add_hashed(namespace.to_be_bytes());
    }

    fn add_hashed(&self, watched: impl Hash) {
        let mut watches = self.watches.lock();
        let hash = watches.hasher.hash_one(watched);
        let flags = watches.by_key.entry(hash).or_default();
        if !flags.iter().any(|it| Arc::ptr_eq(it, &self.has_changed)) {
            flags.push(Arc::clone(&self.has_changed));
            self.hashes.lock().push(hash);
        }
    }

    /// Whether one of its keys may have been written since it was added.
    pub fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::SeqCst)
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        for hash in self.hashes.get_mut() {
            // Locked for each key, so that a large watch does not hold up apply.
            let by_key = &mut self.watches.lock().by_key;
            let Some(flags) = by_key.get_mut(hash) else { continue };
            flags.retain(|it| !Arc::ptr_eq(it, &self.has_changed));
            if flags.is_empty() {
                by_key.remove(hash);
            }
        }
        let by_key = &mut self.watches.lock().by_key;
        by_key.shrink_to(4 * by_key.len().max(64));
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::key::UserKey;

    use super::*;
    use crate::{Batch, Engine, Options};

    #[test]
    fn a_watch_sees_each_row_of_its_keys_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let key = UserKey::new(1, "{a}".into());
        let breaks = |fill: &dyn Fn(&mut Batch<'_>)| {
            let mut batch = engine.batch();
            fill(&mut batch);
            let [watch, ended] = [(); 2].map(|()| engine.watch_keys());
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
                let all = engine.watch_keys();
                all.add_namespace(1);
                assert_eq!(breaks(&|batch| batch.delete(family, &row)), other == key, "{row:?}");
                assert_eq!(all.has_changed(), other.namespace == 1, "{row:?}");
            }
        }
        assert!(engine.0.rows.watches.lock().is_empty());
        assert!(breaks(&|batch| batch.delete_range(Family::Metadata, [0], [255])));
    }
}
