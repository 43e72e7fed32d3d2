//! Keeps the [`LockIndex`] in step with the rows that no batch writes.

use std::sync::Arc;

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{lock_bounds, record_bounds};

use super::Engine;
use crate::batch::LockWrites;
use crate::error::Result;
use crate::lock_index::LockIndex;
use crate::range::{Direction, KeyRange};
use crate::read::{Read, Slice};

impl Engine {
    /// The locks and records that the store may have. Only the owner of a directory lists any.
    #[inline]
    pub fn locks(&self) -> &Arc<LockIndex> {
        &self.0.rows.locks
    }

    /// Reads a listed row, and drops it from the index if it has gone with its Region.
    pub fn read_listed(&self, row: &[u8]) -> Result<Option<Slice<'_>>> {
        let found = self.snapshot().get(Family::Expire, row)?.is_some();
        // This also frees the wakers of tasks that have given up.
        LockWrites::new(&self.0.rows).add(row);
        if found { self.get(Family::Expire, row) } else { Ok(None) }
    }

    /// Lists the stored locks and records: at the start, and after files were ingested.
    pub(crate) fn index_locks(&self) -> Result<()> {
        let range = KeyRange::new(lock_bounds(SlotRange::ALL).0, record_bounds(SlotRange::ALL).1);
        let mut rows = self.cursor(Family::Expire, range, Direction::Forward)?;
        while let Some((row, _)) = rows.next()? {
            LockWrites::new(&self.0.rows).add(row);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::spanning::lock_key;

    use super::*;
    use crate::Options;

    #[test]
    fn a_slot_counts_as_locked_in_every_state_that_has_a_lock() {
        let (dir, [a, b]) = (tempfile::tempdir().unwrap(), [b"\0\x07a", b"\0\x07b"]);
        let open = || Engine::open(dir.path(), &Options::default()).unwrap();
        let engine = open();
        let mut batch = engine.batch();
        batch.put(Family::Expire, lock_key(a), b"");
        batch.put(Family::Expire, lock_key(b), b"");
        assert!(batch.may_be_locked(7) && !batch.may_be_locked(8));
        engine.write_behind(vec![batch]).unwrap();
        drop(engine);

        let engine = open();
        let earlier = engine.snapshot();
        for key in [a, b] {
            let mut batch = engine.batch();
            batch.delete(Family::Expire, lock_key(key));
            assert!(engine.snapshot().may_be_locked(7));
            engine.write_behind(vec![batch]).unwrap();
        }
        assert!(earlier.may_be_locked(7));
        assert!(!engine.snapshot().may_be_locked(7) && engine.locks().is_empty());

        // An abandoned write may stay listed until it is looked at.
        engine.batch().put(Family::Expire, lock_key(b"\0\x07c"), b"");
        assert!(engine.read_listed(&lock_key(b"\0\x07c")).unwrap().is_none());
        assert!(engine.locks().is_empty());
    }
}
