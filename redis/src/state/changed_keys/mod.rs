//! Queues the keys that search indexes follow, atomically with their writes.
//!
//! A write adds its keys before it is published, so a snapshot never has a change that is neither
//! indexed nor queued. The queue is in memory. It goes to the WAL before any dirty rows go to
//! RocksDB, so that holds after a crash too: replaying the Raft log queues the rest again.
//!
//! A marker row in each write's batch would be simpler, but costs six times as much: about 3 µs a
//! write. Markers that are named after their keys cost far more: each scan passes tombstones.
//!
//! A range that is deleted or replaced is queued as **stale** slots. Keys that do not fit go to the
//! [`backlog`].
//!
//! It also notes when a followed key was last locked or unlocked, because a snapshot from before
//! that may have only a part of a transaction across Regions.

pub(crate) mod backlog;
mod stored_backlog;
mod stored_queue;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, decode_metadata_prefix, prefix_end};
use neokv_encoding::search::Queue;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::spanning::{locked_key, owner_of};
use neokv_engine::{KeyRange, LocalRows, Observer, Result, Write};
use parking_lot::{Mutex, MutexGuard};

use self::backlog::Backlog;

/// The memory that queued keys may take between writes, and what each takes besides its name.
const MAX_BYTES: usize = 8 << 20;
const KEY_OVERHEAD: usize = 64;

/// A stored namespace, and what its followed keys start with.
pub(crate) type Prefix = (u32, Vec<u8>);

/// The queue of one store.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    /// Spares the writes of a store without indexes the lock.
    is_active: AtomicBool,
    is_full: AtomicBool,
    has_backlog: AtomicBool,
    len: AtomicUsize,
    state: Mutex<State>,
    backlog: Mutex<Backlog>,
    /// Held while the queue's row or the backlog is written.
    saved: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted, and none extends another.
    prefixes: Vec<Prefix>,
    /// By their rows in `metadata`.
    keys: BTreeMap<Vec<u8>, Writes>,
    /// By namespace, first slot and end.
    stale: BTreeMap<(u32, u16, u16), Writes>,
    bytes: usize,
    /// By namespace: the last write that has locked or unlocked a followed key, or deleted a range.
    lock_writes: BTreeMap<u32, u64>,
}

/// The first and the last write of something that is not indexed yet.
#[derive(Clone, Copy, Debug)]
struct Writes {
    first: u64,
    last: u64,
}

impl ChangedKeys {
    /// The number of queued keys and ranges.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    /// Whether nothing is queued.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether any keys are followed. It takes no lock.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether any slots are queued.
    pub(crate) fn has_stale_slots(&self) -> bool {
        !self.state.lock().stale.is_empty()
    }

    /// The last write that has locked or unlocked a followed key of a namespace; 0 if none has.
    pub(crate) fn last_lock_write(&self, namespace: u32) -> u64 {
        self.state.lock().lock_writes.get(&namespace).copied().unwrap_or(0)
    }

    /// The keys that have left the queue without being indexed. To miss none, ask the queue first.
    pub(crate) fn backlog(&self) -> Backlog {
        self.backlog.lock().clone()
    }

    /// Whether there are any. It takes no lock.
    #[inline]
    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog.load(Ordering::Relaxed)
    }

    /// Whether the backlog may have a key with the same followed prefix as this one.
    pub(crate) fn has_backlog_beside(&self, namespace: u32, key: &[u8]) -> bool {
        let state = self.state.lock();
        let followed = state.prefix_of(namespace, key).and_then(|at| state.prefixes.get(at));
        let prefixes = Vec::from_iter(followed.map(|it| Bytes::copy_from_slice(&it.1)));
        drop(state);
        !prefixes.is_empty() && self.backlog().parts_under(namespace, &prefixes).next().is_some()
    }

    fn change_backlog(&self, change: impl FnOnce(&mut Backlog)) {
        let mut backlog = self.backlog.lock();
        change(&mut backlog);
        self.has_backlog.store(!backlog.is_empty(), Ordering::Relaxed);
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether the writes of a key are queued.
    pub(crate) fn follows(&self, namespace: u32, key: &[u8]) -> bool {
        self.prefix_of(namespace, key).is_some()
    }

    /// The position of the followed prefix that a key has.
    fn prefix_of(&self, namespace: u32, key: &[u8]) -> Option<usize> {
        self.state.lock().prefix_of(namespace, key)
    }

    /// The caller holds the order of writes.
    fn set_prefixes(&self, mut prefixes: Vec<Prefix>) {
        prefixes.sort_unstable();
        prefixes.dedup_by(|next, kept| next.0 == kept.0 && next.1.starts_with(&kept.1));
        self.is_active.store(!prefixes.is_empty(), Ordering::Relaxed);
        self.state.lock().prefixes = prefixes;
    }

    /// Adds what an earlier run has saved.
    fn restore(&self, queue: Queue) {
        let mut state = self.state.lock();
        queue.stale.iter().for_each(|(namespace, slots)| state.add_stale(*namespace, *slots, 0));
        queue.keys.iter().for_each(|key| state.add_row(Family::Metadata, key, 0));
        self.count(state);
        *self.saved.lock() = queue;
    }

    /// What the writes up to this one have changed.
    fn up_to(&self, write: u64) -> Queue {
        let state = self.state.lock();
        let keys = state.keys.iter().filter(|it| it.1.first <= write).map(|it| it.0.clone());
        let stale = state.stale.iter().filter(|it| it.1.first <= write).map(|it| *it.0);
        let stale = stale.map(|(namespace, start, end)| (namespace, SlotRange { start, end }));
        Queue { stale: stale.collect(), keys: keys.collect() }
    }

    /// Forgets the writes up to this one.
    fn forget_up_to(&self, write: u64) {
        self.state.lock().stale.retain(|_, writes| writes.keep_after(write));
        self.forget_keys_up_to(write);
    }

    /// Likewise, but keeps the stale slots.
    fn forget_keys_up_to(&self, write: u64) {
        let mut state = self.state.lock();
        state.keys.retain(|_, writes| writes.keep_after(write));
        state.bytes = state.keys.keys().map(|key| key.len() + KEY_OVERHEAD).sum();
        self.count(state);
    }

    /// Queues the slots of keys that any write up to this one may have changed.
    fn mark_stale(&self, keys: &[UserKey], write: u64) {
        let mut state = self.state.lock();
        for key in keys {
            let slot = (key.namespace, key.slot, key.slot + 1);
            let last = state.stale.get(&slot).map_or(write, |writes| writes.last.max(write));
            state.stale.insert(slot, Writes { first: 0, last });
        }
        self.count(state);
    }

    /// Queues all slots of all followed namespaces, before any write.
    fn mark_all_stale(&self) {
        let mut state = self.state.lock();
        state.add_ranges(&[(Family::Metadata, KeyRange::new([], []))], 0);
        self.count(state);
    }

    fn count(&self, state: MutexGuard<'_, State>) {
        // A reader that sees the shorter queue must see the longer backlog.
        self.len.store(state.keys.len() + state.stale.len(), Ordering::Release);
        self.is_full.store(state.bytes > MAX_BYTES, Ordering::Relaxed);
    }
}

impl Observer for ChangedKeys {
    fn writing(&self, write: &Write<'_>, publish: &mut dyn FnMut()) {
        if self.is_active() {
            let mut state = self.state.lock();
            write.for_each_row(|family, row| state.add_row(family, row, write.number));
            state.add_ranges(write.ranges, write.number);
            self.count(state);
        }
        publish();
    }

    fn written(&self, local: &dyn LocalRows) {
        self.spill_if_full(local);
    }

    fn save(&self, local: &dyn LocalRows) -> Result<()> {
        self.save_queue(local)
    }
}

impl Writes {
    /// Forgets the writes up to this one, and returns whether any is left.
    fn keep_after(&mut self, write: u64) -> bool {
        self.first = self.first.max(write + 1);
        self.last > write
    }
}

impl State {
    fn prefix_of(&self, namespace: u32, key: &[u8]) -> Option<usize> {
        let after = self.prefixes.partition_point(|it| (it.0, &it.1[..]) <= (namespace, key));
        let at = after.checked_sub(1)?;
        self.prefixes.get(at).filter(|it| it.0 == namespace && key.starts_with(&it.1)).map(|_| at)
    }

    /// Queues the key that a row belongs to.
    fn add_row(&mut self, family: Family, row: &[u8], write: u64) {
        if family == Family::Expire {
            return self.note_lock(row, write);
        }
        let is_of_value = matches!(family, Family::Metadata | Family::Subkey);
        let Some((head, name)) = owner_of(family, row).filter(|_| is_of_value) else { return };
        let Ok((_, namespace)) = decode_metadata_prefix(head) else { return };
        if self.prefix_of(namespace, name).is_none() {
            return;
        }
        let key = [head, name].concat();
        if let Some(writes) = self.keys.get_mut(&key) {
            writes.last = write;
        } else {
            self.bytes += key.len() + KEY_OVERHEAD;
            self.keys.insert(key, Writes { first: write, last: write });
        }
    }

    /// Notes a row if it is the lock of a followed key.
    fn note_lock(&mut self, row: &[u8], write: u64) {
        let owner = locked_key(row).and_then(|key| owner_of(Family::Metadata, key));
        let Some((head, name)) = owner else { return };
        let Ok((_, namespace)) = decode_metadata_prefix(head) else { return };
        if self.prefix_of(namespace, name).is_some() {
            self.lock_writes.insert(namespace, write);
        }
    }

    /// Queues the slots of ranges whose rows are deleted or replaced.
    fn add_ranges(&mut self, ranges: &[(Family, KeyRange)], write: u64) {
        if ranges.is_empty() {
            return;
        }
        let mut namespaces = Vec::from_iter(self.prefixes.iter().map(|it| it.0));
        namespaces.dedup();
        for (_, range) in ranges.iter().filter(|it| it.0 == Family::Metadata) {
            // A flush beside other namespaces deletes one range for each slot.
            let own = decode_metadata_prefix(&range.start).ok();
            let own =
                own.filter(|_| range.start.len() == 6 && *range.end == *prefix_end(&range.start));
            let slots = own
                .map_or_else(|| slots_of(range), |(start, _)| SlotRange { start, end: start + 1 });
            for namespace in namespaces.iter().filter(|it| own.is_none_or(|own| own.1 == **it)) {
                self.add_stale(*namespace, slots, write);
            }
        }
    }

    fn add_stale(&mut self, namespace: u32, slots: SlotRange, write: u64) {
        let new = Writes { first: write, last: write };
        self.stale.entry((namespace, slots.start, slots.end)).or_insert(new).last = write;
        // A flush has locked its Regions, and not their keys.
        let last = self.lock_writes.entry(namespace).or_default();
        *last = write.max(*last);
    }
}

/// The slots that may have rows of a range.
fn slots_of(range: &KeyRange) -> SlotRange {
    let slot = |key: &[u8]| {
        let [high, low] = [0, 1].map(|at| key.get(at).copied().unwrap_or(0));
        u16::from_be_bytes([high, low]).min(SLOTS)
    };
    let end = match range.end.len() {
        0 => SLOTS,
        1 | 2 => slot(&range.end),
        _ => SLOTS.min(slot(&range.end) + 1),
    };
    SlotRange { start: slot(&range.start).min(end), end }
}
