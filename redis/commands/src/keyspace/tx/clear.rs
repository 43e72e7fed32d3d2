//! Removing all keys of namespaces from a Region.

use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_engine::{Direction, KeyRange};

use super::Tx;
use crate::error::CommandError;
use crate::namespace::OPEN_NAMESPACE;

impl Tx<'_> {
    /// Removes every key of the namespace from the Region. Must be the only command of its entry:
    /// later reads through the batch would still see the old rows.
    ///
    /// Whatever the number of keys, this costs one range for each family of data; where namespaces
    /// share the Region, one for each slot that has keys of this one. That range has the records
    /// alone. Without them the rows of collections are orphans, which compaction drops, and the
    /// cleaner removes the rows in `expire` when their instant comes.
    pub fn clear(&mut self) -> Result<(), CommandError> {
        self.clear_namespaces(&[self.source.namespace])
    }

    /// Like [`Tx::clear`], for all of these namespaces in one pass.
    pub fn clear_namespaces(&mut self, namespaces: &[u32]) -> Result<(), CommandError> {
        self.view().check_all_locks(namespaces)?;
        let (slots, is_shared) = self.occupied_slots(namespaces)?;
        self.list_flush(namespaces);
        self.mark();
        // Strings of the older format are all of namespace 0, and no slot counts them.
        let is_whole = namespaces.contains(&OPEN_NAMESPACE) && !is_shared;
        for namespace in namespaces {
            if is_whole && *namespace == OPEN_NAMESPACE || slots.iter().any(|it| it.1 == *namespace)
            {
                self.source.batch.record_flush(*namespace);
            }
        }
        if is_whole {
            let (start, end) = key::slot_bounds(self.source.slots);
            for family in Family::DATA {
                self.source.batch.delete_range(family, &start, &end);
            }
            return Ok(());
        }
        for (slot, namespace) in &slots {
            let start = key::metadata_slot_prefix(*slot, *namespace);
            self.source.batch.delete_range(Family::Metadata, &start, &key::prefix_end(&start));
        }
        for (slot, namespace) in slots {
            self.source.batch.delete(Family::SlotStats, &key::slot_stats(slot, namespace));
        }
        Ok(())
    }

    /// Where each of these namespaces has keys, and whether any slot has keys of another one.
    fn occupied_slots(&self, of: &[u32]) -> Result<(Vec<(u16, u32)>, bool), CommandError> {
        let (start, end) = key::slot_bounds(self.source.slots);
        let range = KeyRange::new(start, end);
        let read = self.source.batch.as_read();
        let mut rows = read.cursor(Family::SlotStats, range, Direction::Forward)?;
        let (mut slots, mut is_shared) = (Vec::new(), false);
        while let Some((row, _)) = rows.next()? {
            let (slot, namespace) = key::decode_slot_stats(row)?;
            if of.contains(&namespace) {
                slots.push((slot, namespace));
            } else {
                is_shared = true;
            }
        }
        Ok((slots, is_shared))
    }
}
