//! How many keys a read has found, for `keyspace_hits` and `keyspace_misses`.

use std::sync::atomic::{AtomicU64, Ordering};

/// The lookups of keys by one reader. It must not be shared between threads, which would lose
/// counts.
#[derive(Debug, Default)]
pub struct Lookups {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl Lookups {
    /// Counts a key that was found or not.
    #[inline]
    pub(super) fn count(&self, is_hit: bool) {
        let counter = if is_hit { &self.hits } else { &self.misses };
        counter.store(counter.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Adds those of another read.
    pub(crate) fn add(&self, other: &Lookups) {
        let [hits, misses] = other.counts();
        self.hits.fetch_add(hits, Ordering::Relaxed);
        self.misses.fetch_add(misses, Ordering::Relaxed);
    }

    /// The hits and the misses.
    #[inline]
    pub fn counts(&self) -> [u64; 2] {
        [self.hits.load(Ordering::Relaxed), self.misses.load(Ordering::Relaxed)]
    }
}
