//! Writes that go straight to RocksDB: those that delete a range, or create or change a Region.
//!
//! RocksDB must always hold the state as of one write. So all dirty rows go first, and no read
//! opens until the row cache agrees with RocksDB again. If the disk has no room for those rows, a
//! write that deletes a range takes them along, and leaves out the ones that it deletes.

use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;

use super::group::{GroupOf, SLOT};
use super::pending::Pending;
use super::row::{Made, Version};
use super::shard::{SHARDS, Shard, Shards};
use super::sorted::Behind;
use super::{Order, Place, RowTable};
use crate::base::error::{EngineError, Result};
use crate::base::range::{FamilyRanges, KeyRange};
use crate::observer::{Before, RowChange, Write};
use crate::rows::readers::Readers;
use crate::simulation;

/// What a write-through changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Direct {
    /// Rows that it writes or deletes.
    pub(crate) rows: Vec<(Family, Vec<u8>, Option<Vec<u8>>)>,
    /// Ranges that it deletes, before it writes its rows.
    pub(crate) ranges: Vec<(Family, KeyRange)>,
}

impl Direct {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.ranges.is_empty()
    }

    /// Deletes a range, including the rows that were added to it before.
    pub(crate) fn delete_range(&mut self, family: Family, range: KeyRange) {
        self.rows.retain(|(of, key, _)| *of != family || !range.contains(key));
        self.ranges.push((family, range));
    }
}

impl RowTable {
    /// Writes `changed` and `batches` through `direct`, after the dirty rows through `drain`.
    /// `direct` gets the rows that it must write in the same batch, if there are any.
    ///
    /// # Errors
    /// Those of the two. If `direct` fails, the outcome is unknown.
    pub(crate) fn write_through(
        &self,
        readers: &Readers,
        changed: &Direct,
        batches: &mut [Pending],
        drain: impl Fn(&Behind<'_>) -> Result<()>,
        direct: impl FnOnce(Option<&Behind<'_>>) -> Result<()>,
    ) -> Result<()> {
        let _one_at_a_time = simulation::lock(&self.drain);
        let unless_full = |drained: Result<()>| match drained {
            Err(EngineError::NoSpace { .. }) if !changed.ranges.is_empty() => Ok(()),
            drained => drained,
        };
        // Most rows are written while apply goes on. It is blocked only for the rest.
        unless_full(self.drain_locked(readers, &drain))?;
        let mut order = self.order.lock();
        unless_full(self.drain_in_order(&mut order, readers, &drain))?;
        let no_read_opens = self.gate.write();
        let at = order.last + 1;
        self.through.store(at, Ordering::SeqCst);
        let rows = |show: &mut dyn FnMut(&RowChange<'_>)| {
            self.each_change(batches, show);
            for (family, key, value) in &changed.rows {
                let after = value.as_deref();
                show(&RowChange { family: *family, key, before: Before::Unknown, after });
            }
        };
        // The closed gate keeps every later snapshot from missing the write.
        self.observers.announce(&Write { number: at, ranges: &changed.ranges, rows: &rows }, || ());
        // A new copy is made from a read, which waits at the gate too.
        self.key_counts.forget();
        for (family, key, _) in changed.rows.iter().filter(|(_, _, value)| value.is_some()) {
            self.note_direct(*family, key);
        }
        if order.dirty.is_empty() {
            direct(None)?;
        } else {
            self.drain_in_order(&mut order, readers, |rows| direct(Some(rows)))?;
        }
        assert!(order.dirty.is_empty(), "a write-through has overtaken dirty rows");
        self.update_cached(at, changed);
        for pending in &*batches {
            self.publish_clean(at, pending);
        }
        self.publish(&mut order, at);
        drop((no_read_opens, order));
        self.forget_replaced(batches);
        self.release_locked(readers);
        Ok(())
    }

    /// Passes a checkpoint to `write` while no other write can commit.
    fn drain_in_order(
        &self,
        order: &mut Order,
        readers: &Readers,
        write: impl FnOnce(&Behind<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut rest = self.begin_checkpoint(order, readers);
        let written = self.write_checkpoint(&mut rest, readers, write);
        self.end_checkpoint(order, rest, written.is_ok());
        written
    }

    /// Adds a version to each cached row that a write-through has changed. Open reads keep theirs.
    fn update_cached(&self, at: u64, changed: &Direct) {
        let mut clean = Vec::new();
        let ranges = FamilyRanges::new(&changed.ranges);
        if !ranges.is_empty() {
            self.forget_ranges(&ranges);
            for number in self.shards.of_ranges(&changed.ranges) {
                let mut shard = self.shards.lock(number);
                for place in shard.places_in(&ranges) {
                    // Otherwise each flush would pay again for the rows of all flushes before it.
                    if shard.at(place).is_some_and(|row| row.is_known_absent()) {
                        continue;
                    }
                    add_version(&mut shard, place, None, at);
                    clean.push(Place { shard: number, at: place });
                }
            }
        }
        for (family, key, value) in &changed.rows {
            let number = self.shards.number(*family, GroupOf::of(*family, key));
            let mut shard = self.shards.lock(number);
            if let Some(place) = shard.find(*family, key, self.shards.hash(*family, key)) {
                add_version(&mut shard, place, value.as_deref(), at);
                clean.push(Place { shard: number, at: place });
            }
            drop(shard);
            self.cut_key(*family, key);
        }
        // They have older versions, which the next release drops.
        self.unreleased.lock().clean.append(&mut clean);
    }

    /// Publishes the rows of a batch that is already in RocksDB.
    fn publish_clean(&self, at: u64, pending: &Pending) {
        pending.ranges.end(at);
        let mut clean = Vec::new();
        self.shards.at_places(pending.places(), |shard, place| {
            let row = shard.at(place.at).expect("a row stays while a batch writes it");
            row.stamp(at);
            if RowTable::keeps(row.family) {
                clean.push(place);
            } else {
                // The log writer changes these families without telling the cache.
                shard.remove(place.at);
            }
        });
        self.unreleased.lock().clean.append(&mut clean);
    }

    /// Drops all rows of ranges that are being replaced in RocksDB, even dirty ones. The caller
    /// keeps writers out of the ranges, and discards concurrent reads of them.
    pub(crate) fn forget(&self, ranges: &[(Family, KeyRange)]) {
        let _no_drain = simulation::lock(&self.drain);
        let mut order = self.order.lock();
        // It counts as a write-through, so that a row that was read earlier is not cached.
        let _no_read_opens = self.gate.write();
        let at = order.last + 1;
        self.observers.announce(&Write { number: at, ranges, rows: &|_| () }, || ());
        self.key_counts.forget();
        self.through.store(at, Ordering::SeqCst);
        let mut unreleased = self.unreleased.lock();
        let mut gone = HashSet::new();
        let replaced = FamilyRanges::new(ranges);
        for (number, mut shard) in self.shards.each() {
            for place in shard.places_in(&replaced) {
                shard.remove(place);
                gone.insert(Place { shard: number, at: place });
            }
        }
        self.forget_ranges(&replaced);
        self.forget_filters();
        // Only now, or a scan could cache what the old rows have hidden from it.
        self.publish(&mut order, at);
        order.dirty.retain(|place| !gone.contains(place));
        if order.dirty.is_empty() {
            self.dirty_total.fetch_sub(std::mem::take(&mut order.dirty_bytes), Ordering::Relaxed);
            order.ages.clear();
        }
        unreleased.retain(|place| !gone.contains(place));
    }
}

impl Shards {
    /// The numbers of the parts that may have rows of these ranges.
    pub(crate) fn of_ranges(&self, ranges: &[(Family, KeyRange)]) -> BTreeSet<u32> {
        let only_part = |(family, range): &(Family, KeyRange)| {
            let slot = range.start.get(..SLOT)?;
            let group = GroupOf::of(*family, slot);
            let is_one_group = matches!(group, GroupOf::Slot(_)) && range.end.starts_with(slot);
            is_one_group.then(|| self.number(*family, group))
        };
        let parts: Option<_> = ranges.iter().map(only_part).collect();
        parts.unwrap_or_else(|| (0..SHARDS.into()).collect())
    }
}

fn add_version(shard: &mut Shard, place: u32, value: Option<&[u8]>, at: u64) {
    let Some(row) = shard.at(place) else { return };
    let weight = row.weight();
    row.note(Version::new(row.key(), value, Made::by(at)));
    let now = row.weight();
    shard.weigh(weight, now);
}
