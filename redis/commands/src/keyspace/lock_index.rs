//! Lists in memory the [locks and records](neokv_encoding::spanning) that a store may have.
//!
//! Every command must know whether its keys are locked, and nearly none is. So each slot has one
//! atomic word, which spares the look-up. The rows stay the truth: the index may list too much, but
//! never too little. A row is added before it becomes visible, and removed after its deletion has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::spanning::{
    lock_bounds, lock_key, locked_key, record_bounds, region_lock_namespace,
};
use neokv_engine::{Direction, Engine, KeyRange, Observer, Read, Result, Slice};
use parking_lot::Mutex;

/// In place of a slot, asks whether the store may have a Region lock. Any slot may be locked then.
pub const ANY_REGION: u16 = SLOTS;

/// Stands for the number of a write, in a read that sees the newest state.
const NEWEST: u64 = u64::MAX - 1;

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

impl LockIndex {
    /// The index of an engine. The first call attaches it, and must come before any write.
    ///
    /// # Errors
    /// The stored locks cannot be read.
    pub fn of(engine: &Engine) -> Result<Arc<LockIndex>> {
        if let Some(attached) = engine.observer() {
            return Ok(attached);
        }
        let index = Arc::new(LockIndex {
            rows: Mutex::default(),
            len: AtomicUsize::new(0),
            unlocked_since: (0..=ANY_REGION).map(|_| AtomicU64::new(0)).collect(),
        });
        engine.observe(index.clone())?;
        Ok(index)
    }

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
    fn may_be_locked_at(&self, slot: u16, at: u64) -> bool {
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

    /// Sets the word of a slot.
    fn mark(&self, slot: Option<u16>, since: u64) {
        if let Some(word) = slot.and_then(|slot| self.unlocked_since.get(usize::from(slot))) {
            word.store(since, Ordering::SeqCst);
        }
    }
}

impl Observer for LockIndex {
    fn tracked(&self) -> Option<(Family, KeyRange)> {
        let (start, _) = lock_bounds(SlotRange::ALL);
        let (_, end) = record_bounds(SlotRange::ALL);
        Some((Family::Expire, KeyRange::new(start, end)))
    }

    fn may_be_locked(&self, slot: u16, as_of: Option<u64>) -> bool {
        match as_of {
            Some(write) => self.may_be_locked_at(slot, write),
            None => LockIndex::may_be_locked(self, slot),
        }
    }

    /// Lists a row until its write ends, at least.
    fn begin_write(&self, row: &[u8]) {
        let mut rows = self.rows.lock();
        rows.entry(row.to_vec()).or_default().writes += 1;
        self.len.store(rows.len(), Ordering::SeqCst);
        self.mark(slot_of(row), u64::MAX);
        self.mark(is_region_lock(row).then_some(ANY_REGION), u64::MAX);
    }

    fn end_write(&self, row: &[u8], absent_at: &dyn Fn() -> Option<u64>) {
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
}

/// The slot of a lock; `None` for a record.
fn slot_of(row: &[u8]) -> Option<u16> {
    locked_key(row).and_then(<[u8]>::first_chunk).map(|it| u16::from_be_bytes(*it))
}

fn is_region_lock(row: &[u8]) -> bool {
    locked_key(row).and_then(region_lock_namespace).is_some()
}

/// The keys of the Region locks that begin with a prefix.
pub fn region_locks(read: &dyn Read, prefix: &[u8]) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    if read.may_be_locked(ANY_REGION) {
        let start = lock_key(prefix);
        let range = KeyRange::new(&*start, prefix_end(&start));
        let mut rows = read.cursor(Family::Expire, range, Direction::Forward)?;
        while let Some((row, _)) = rows.next()? {
            keys.extend(
                locked_key(row).filter(|_| is_region_lock(row)).map(Bytes::copy_from_slice),
            );
        }
    }
    Ok(keys)
}

/// Reads a listed row, and drops it from the index if it has gone with its Region.
pub fn read_listed<'e>(engine: &'e Engine, row: &[u8]) -> Result<Option<Slice<'e>>> {
    let found = engine.snapshot().get(Family::Expire, row)?.is_some();
    // This also frees the wakers of tasks that have given up.
    engine.check_tracked(row);
    if found { engine.get(Family::Expire, row) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use neokv_engine::Options;

    use super::*;

    #[test]
    fn a_slot_counts_as_locked_in_every_state_that_has_a_lock() {
        let dir = tempfile::tempdir().unwrap();
        let a = b"\0\x07a";
        let b = b"\0\x07b";
        let open = || Engine::open(dir.path(), &Options::default()).unwrap();
        let engine = open();
        assert!(engine.may_be_locked(8), "without an index, a reader must look");
        LockIndex::of(&engine).unwrap();
        let mut batch = engine.batch();
        batch.put(Family::Expire, lock_key(a), b"");
        batch.put(Family::Expire, lock_key(b), b"");
        assert!(batch.may_be_locked(7) && !batch.may_be_locked(8));
        engine.write_behind(vec![batch]).unwrap();
        drop(engine);

        let engine = open();
        let locks = LockIndex::of(&engine).unwrap();
        let earlier = engine.snapshot();
        for key in [a, b] {
            let mut batch = engine.batch();
            batch.delete(Family::Expire, lock_key(key));
            assert!(engine.snapshot().may_be_locked(7));
            engine.write_behind(vec![batch]).unwrap();
        }
        assert!(earlier.may_be_locked(7));
        assert!(!engine.snapshot().may_be_locked(7) && locks.is_empty());

        engine.put(Family::Expire, lock_key(b"\0\x09a"), b"").unwrap();
        assert!(engine.may_be_locked(9));
        engine.delete(Family::Expire, lock_key(b"\0\x09a")).unwrap();
        assert!(read_listed(&engine, &lock_key(b"\0\x09a")).unwrap().is_none());

        // An abandoned write may stay listed until it is looked at.
        engine.batch().put(Family::Expire, lock_key(b"\0\x07c"), b"");
        assert!(read_listed(&engine, &lock_key(b"\0\x07c")).unwrap().is_none());
        assert!(locks.is_empty());
    }
}
