//! Building the row cache's filters of absent keys (`rows/filter.rs`) from what RocksDB has.

use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use rocksdb::ReadOptions;

use super::Engine;
use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::rocks::families;
use crate::rows::{Build, SHARDS};

/// What a seek past a collection counts as, in bytes.
const SEEK_BYTES: usize = 1 << 10;

impl Engine {
    /// Gives all slots of a store without keys their empty filters. Only before any write.
    pub(super) fn filter_if_empty(&self) {
        let is_empty = |family| {
            let mut options = ReadOptions::default();
            options.set_total_order_seek(true);
            options.fill_cache(false);
            // A store whose keys were deleted one by one must not take long to open.
            options.set_max_skippable_internal_keys(1);
            let mut rows = self.0.db.raw().raw_iterator_cf_opt(self.0.db.handle(family), options);
            rows.seek_to_first();
            !rows.valid() && rows.status().is_ok()
        };
        if is_empty(Family::Metadata) && is_empty(Family::Subkey) {
            self.0.rows.assume_empty();
        }
    }

    /// Builds some of the filters that are due. Returns whether any was. The store's own thread
    /// does this, except in a simulation.
    pub fn build_filters(&self) -> bool {
        // A shard notes the evictions for one scan at a time.
        let Some(_alone) = self.0.filter_builder.try_lock() else { return false };
        let mut has_worked = false;
        for mut build in (0..SHARDS).filter_map(|shard| self.0.rows.begin_filter(shard)) {
            // A look-up of the same rows reports the failure.
            let at = self.scan_slot(&mut build).ok().flatten();
            self.0.rows.finish_filter(build, at);
            has_worked = true;
        }
        has_worked
    }

    /// Returns the write as of which it has seen the whole slot; `None` if its budget ran out.
    fn scan_slot(&self, build: &mut Build) -> Result<Option<u64>> {
        let (snapshot, slot) = (self.snapshot(), KeyRange::prefix(&build.slot.to_be_bytes()));
        let mut records = snapshot.scan(Family::Metadata, slot.clone())?;
        while let Some((key, record)) = records.next()? {
            self.0.rows.add_to_filter(build, key);
            if !build.spend(key.len() + record.len()) {
                return Ok(None);
            }
        }
        let mut rows = snapshot.scan(Family::Subkey, slot)?;
        while let Some((key, _)) = rows.next()? {
            if families::in_no_collection(key) {
                build.has_older_strings = true;
                break;
            } else if !build.spend(SEEK_BYTES) {
                return Ok(None);
            }
            let next = prefix_end(families::collection_of(key));
            rows.seek(&next)?;
        }
        Ok(Some(snapshot.last_write()))
    }
}

#[cfg(test)]
mod tests;
