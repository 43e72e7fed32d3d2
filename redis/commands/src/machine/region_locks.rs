//! Keeps the Region locks in the first slot of each Region that they cover.

use neokv_encoding::family::Family;
use neokv_encoding::key::metadata_slot_prefix;
use neokv_encoding::spanning::{REGION_LOCK, lock_key};
use neokv_raftstore::RegionEvent;

use crate::error::CommandError;
use crate::keyspace::WriteBatch;
use crate::keyspace::lock_index::region_locks;

/// Copies them at a split, and moves them at a merge. Their coordinator does not know the new
/// rows, so those are left to the sweeper.
pub(super) fn adapt(batch: &mut dyn WriteBatch, event: RegionEvent) -> Result<(), CommandError> {
    let (from, to, keeps) = match event {
        RegionEvent::Split(a, b) => (a.start.min(b.start), a.start.max(b.start), true),
        RegionEvent::Merge(a, b) => (a.start.max(b.start), a.start.min(b.start), false),
        RegionEvent::Reset(_) => return Ok(()),
    };
    for key in region_locks(batch.as_read(), &metadata_slot_prefix(from, REGION_LOCK))? {
        let row = lock_key(&key);
        let Some(id) = batch.get(Family::Expire, &row)?.map(|it| it.to_vec()) else { continue };
        let moved = [&to.to_be_bytes(), key.get(size_of::<u16>()..).unwrap_or_default()].concat();
        batch.put(Family::Expire, &lock_key(&moved), id);
        if !keeps {
            batch.delete(Family::Expire, &row);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use neokv_encoding::slot::SlotRange;
    use neokv_encoding::spanning::{TransactionId, region_lock};
    use neokv_engine::{Engine, Options};

    use super::*;

    #[test]
    fn a_split_copies_a_region_lock_and_a_merge_moves_it() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let id = TransactionId { age_us: 1, coordinator: 2, number: 3, home: 4 };
        let range = |start, end| SlotRange { start, end };
        let mut batch = engine.batch();
        batch.put(Family::Expire, lock_key(&region_lock(10, 7, id)), id.encode());
        for (event, slots) in [
            (RegionEvent::Split(range(10, 20), range(20, 30)), [10, 20]),
            (RegionEvent::Merge(range(0, 10), range(10, 20)), [0, 20]),
        ] {
            adapt(&mut batch, event).unwrap();
            let expected = slots.map(|slot| region_lock(slot, 7, id));
            assert_eq!(region_locks(&batch, &[]).unwrap(), expected);
        }
    }
}
