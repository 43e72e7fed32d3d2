//! Lists in memory the [locks and records](neokv_encoding::spanning) that a store may have.
//!
//! Every command must know whether its keys are locked, and nearly none is. So each slot has one
//! atomic word, which spares the look-up. The rows stay the truth: the index may list too much, but
//! never too little. A row is added before it becomes visible, and removed after its deletion has.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use neokv_encoding::slot::SLOTS;
use neokv_encoding::spanning::{locked_key, region_lock_namespace};
use parking_lot::Mutex;

/// In place of a slot, asks whether the store may have a Region lock. Any slot may be locked then.
pub const ANY_REGION: u16 = SLOTS;

/// Stands for the number of a write, in a read that sees the newest state.
pub(crate) const NEWEST: u64 = u64::MAX - 1;

/// The index of one store.
#[derive(Debug)]
pub struct LockIndex {
    rows: Mutex<BTreeMap<Vec<u8>, Entry>>,
    len: AtomicUsize,
    /// By slot: the write from which on it has no lock, or `u64::MAX` while it has some.
    unlocked_since: Box<[AtomicU64]>,
}

#[derive(Debug, Default)]
struct Entry {
    /// Writes of the row that are neither published nor abandoned.
    writes: usize,
    /// Tasks that wait for the next write to end.
    wakers: Vec<Waker>,
}

impl Default for LockIndex {
    fn default() -> LockIndex {
        let unlocked_since = (0..=ANY_REGION).map(|_| AtomicU64::new(0)).collect();
        LockIndex { rows: Mutex::default(), len: AtomicUsize::new(0), unlocked_since }
    }
}

impl LockIndex {
    /// The number of locks and records.
    #[inline]
    pub fn len(&self) -> usize {
        self.len.load(Ordering::SeqCst)
    }

    /// Whether the store has neither.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether a slot may have a lock now.
    #[inline]
    pub fn may_be_locked(&self, slot: u16) -> bool {
        // The slot's word is seldom in the processor's cache.
        !self.is_empty() && self.may_be_locked_at(slot, NEWEST)
    }

    /// The same, as of a write.
    #[inline]
    pub(crate) fn may_be_locked_at(&self, slot: u16, at: u64) -> bool {
        let word = |slot| self.unlocked_since.get(usize::from(slot));
        let is_set = |slot| word(slot).is_some_and(|it| at < it.load(Ordering::SeqCst));
        is_set(slot) || is_set(ANY_REGION)
    }

    /// The keys of the rows between two bounds.
    pub fn rows(&self, (start, end): (Vec<u8>, Vec<u8>)) -> Vec<Vec<u8>> {
        self.rows.lock().range(start..end).map(|(row, _)| row.clone()).collect()
    }

    /// Waits until `is_over`, which is asked again after each write of a row, or until the row is
    /// gone.
    pub async fn wait(&self, row: &[u8], is_over: impl Fn() -> bool) {
        let poll = |cx: &mut std::task::Context<'_>| {
            match self.rows.lock().get_mut(row) {
                None => return Poll::Ready(()),
                Some(entry) if entry.wakers.iter().any(|it| it.will_wake(cx.waker())) => {}
                Some(entry) => entry.wakers.push(cx.waker().clone()),
            }
            if is_over() { Poll::Ready(()) } else { Poll::Pending }
        };
        std::future::poll_fn(poll).await;
    }

    /// Lists a row until [`LockIndex::end_write`], at least.
    pub(crate) fn begin_write(&self, row: &[u8]) {
        let mut rows = self.rows.lock();
        rows.entry(row.to_vec()).or_default().writes += 1;
        self.len.store(rows.len(), Ordering::SeqCst);
        self.mark(slot_of(row), u64::MAX);
        self.mark(is_region_lock(row).then_some(ANY_REGION), u64::MAX);
    }

    /// Ends a write. `absent_at` returns the last write of the store, if the row is absent then.
    pub(crate) fn end_write(&self, row: &[u8], absent_at: impl FnOnce() -> Option<u64>) {
        let mut rows = self.rows.lock();
        let Some(entry) = rows.get_mut(row) else { unreachable!("a write has ended twice") };
        entry.writes -= 1;
        let wakers = std::mem::take(&mut entry.wakers);
        if entry.writes == 0
            && let Some(at) = absent_at()
        {
            rows.remove(row);
            self.len.store(rows.len(), Ordering::SeqCst);
            // The tag and the slot.
            let prefix = row.get(..3).unwrap_or(row);
            if !rows.range(prefix.to_vec()..).next().is_some_and(|it| it.0.starts_with(prefix)) {
                self.mark(slot_of(row), at);
            }
            if is_region_lock(row) && !rows.keys().any(|it| is_region_lock(it)) {
                self.mark(Some(ANY_REGION), at);
            }
        }
        drop(rows);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Sets the word of a slot.
    fn mark(&self, slot: Option<u16>, since: u64) {
        if let Some(word) = slot.and_then(|slot| self.unlocked_since.get(usize::from(slot))) {
            word.store(since, Ordering::SeqCst);
        }
    }
}

/// The slot of a lock; `None` for a record.
fn slot_of(row: &[u8]) -> Option<u16> {
    locked_key(row).and_then(<[u8]>::first_chunk).map(|it| u16::from_be_bytes(*it))
}

pub(crate) fn is_region_lock(row: &[u8]) -> bool {
    locked_key(row).and_then(region_lock_namespace).is_some()
}
