//! Remembers recent misses, so that the cache admits only what is asked for twice.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

/// Bytes of the cache for each miss that is remembered.
const BYTES_PER_SLOT: usize = 512;

/// A table of fingerprints, in which a new one overwrites an old one.
#[derive(Debug)]
pub(crate) struct Doorkeeper {
    len: usize,
    slots: OnceLock<Box<[AtomicU16]>>,
}

impl Doorkeeper {
    /// For a cache of this many bytes.
    pub(super) fn new(bytes: usize) -> Doorkeeper {
        let len = (bytes / BYTES_PER_SLOT).clamp(1 << 8, 1 << 19).next_power_of_two();
        Doorkeeper { len, slots: OnceLock::new() }
    }

    /// Remembers a miss, given its hash.
    pub(crate) fn note(&self, hash: u64) {
        if let Some((slot, print)) = self.slot(hash) {
            slot.store(print, Ordering::Relaxed);
        }
    }

    /// Whether it remembers a miss, which it then forgets.
    pub(crate) fn take(&self, hash: u64) -> bool {
        self.slot(hash).is_some_and(|(slot, print)| {
            slot.compare_exchange(print, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        })
    }

    fn slot(&self, hash: u64) -> Option<(&AtomicU16, u16)> {
        let slots = self.slots.get_or_init(|| (0..self.len).map(|_| AtomicU16::new(0)).collect());
        let index = super::shard::short(hash) as usize & (self.len - 1);
        Some((slots.get(index)?, (hash >> 48) as u16 | 1))
    }
}
