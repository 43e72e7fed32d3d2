//! Changed keys that the [queue](super) has no room for, or the indexer no time.
//!
//! They wait in rows of family `default`, in the order of their names. A replayed log or a follower
//! that catches up can change more keys than fit into memory, and must not cost a scan of all keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::key::UserKey;

/// How much of its keys' common prefix a part keeps in memory.
const MAX_PREFIX_BYTES: usize = 64;

/// A row of the backlog: its stored namespace, and a number.
pub(crate) type PartId = (u32, u64);

/// The backlog of a store at one instant. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog(Arc<BTreeMap<PartId, Part>>);

#[derive(Clone, Debug)]
struct Part {
    /// What all its keys start with.
    prefix: Vec<u8>,
    /// How many of its last keys are not indexed yet. A restart begins with all.
    left: usize,
}

impl Backlog {
    /// Whether no key waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its rows, each with the number of keys that wait there.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (PartId, usize)> {
        self.0.iter().map(|(id, part)| (*id, part.left))
    }

    /// Those that may have a key with one of these prefixes.
    pub(crate) fn parts_under(
        &self,
        namespace: u32,
        prefixes: &[Bytes],
    ) -> impl Iterator<Item = (PartId, usize)> {
        let overlaps =
            |own: &[u8]| prefixes.iter().any(|it| it.starts_with(own) || own.starts_with(it));
        let parts = self.0.range((namespace, 0)..=(namespace, u64::MAX));
        parts.filter(move |it| overlaps(&it.1.prefix)).map(|(id, part)| (*id, part.left))
    }

    /// Adds a row of sorted keys.
    pub(super) fn add(&mut self, id: PartId, keys: &[UserKey]) {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return };
        let common = first.key.iter().zip(&last.key).take_while(|(left, right)| left == right);
        let prefix = common.take(MAX_PREFIX_BYTES).map(|it| *it.0).collect();
        Arc::make_mut(&mut self.0).insert(id, Part { prefix, left: keys.len() });
    }

    /// Notes how many keys are left of a row, and forgets one without any.
    pub(super) fn shrink(&mut self, id: PartId, left: usize) {
        let parts = Arc::make_mut(&mut self.0);
        if let Some(part) = parts.remove(&id).filter(|_| left > 0) {
            parts.insert(id, Part { left, ..part });
        }
    }

    pub(super) fn next_id(&self, namespace: u32) -> PartId {
        let last = self.0.range((namespace, 0)..=(namespace, u64::MAX)).next_back();
        (namespace, last.map_or(0, |(id, _)| id.1.saturating_add(1)))
    }
}

/// What the backlog is sorted by. Keys with similar names have neighbouring index rows.
pub(crate) fn order(key: &UserKey) -> (u32, &[u8]) {
    (key.namespace, &key.key)
}
