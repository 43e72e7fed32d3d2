//! Which records RocksDB cannot have, so that a look-up of a new key need not ask it.
//!
//! Each slot has a **filter**: 16-bit fingerprints of its records that are not in the row cache.
//! A record is added when it leaves the cache, under the lock of the same shard, so every record is
//! always in one of the two. While the data fits into the cache, the filters are empty.
//!
//! A filter may list too much, but never too little. A slot has none after a restart with data,
//! after an ingest, or when it would take too much memory. Look-ups then go to RocksDB. Once enough
//! of them have found nothing, a scan builds a new filter, which also drops the deleted records.
//!
//! ```text
//! 1 begin    records that leave the cache are noted from here on
//! 2 scan     a snapshot lists the slot's records, and its strings of the older format
//! 3 finish   both together are the filter, for reads as of that snapshot or later
//! ```

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use neokv_encoding::slot::SLOTS;

use super::RowTable;
use super::shard::{SHARDS, Shard};
use crate::{rocks::families, simulation};

/// With this many fingerprints, 12% of the absent keys pass. A larger filter is dropped.
const MAX_PRINTS: usize = 8192;

/// The filters take at most the row cache's limit divided by this.
const MEMORY_SHARE: usize = 8;

/// Each look-up in vain pays for scanning this many bytes.
const BYTES_PER_LOOKUP: u64 = 1 << 10;

/// No scan is cheaper than this many look-ups.
const MIN_LOOKUPS: u32 = 8;

/// Stands for the write from which on a missing filter holds.
const NEVER: u64 = u64::MAX;

/// The slot of a key in a data family.
#[inline]
fn slot_of(key: &[u8]) -> Option<u16> {
    key.first_chunk().map(|slot| u16::from_be_bytes(*slot)).filter(|slot| *slot < SLOTS)
}

/// The fingerprint of a key with this hash.
#[inline]
fn print_of(hash: u32) -> u16 {
    (hash >> 16) as u16
}

#[derive(Clone, Debug)]
struct Filter {
    /// Sorted.
    prints: Vec<u16>,
    /// It holds for reads as of this write or a later one.
    since: u64,
    has_older_strings: bool,
    /// Look-ups that have found nothing in RocksDB, since it was built.
    wasted: u32,
    /// At this many, it is built again.
    due: u32,
}

impl Filter {
    fn new(since: u64) -> Filter {
        // A simulation has too few keys to pay for a scan.
        let due = if simulation::is_active() { 1 } else { MIN_LOOKUPS };
        Filter { prints: Vec::new(), since, has_older_strings: false, wasted: 0, due }
    }

    fn bytes(&self) -> usize {
        self.prints.capacity() * size_of::<u16>()
    }
}

/// The filters of one shard's slots.
#[derive(Debug)]
pub(super) struct Filters {
    /// By the slot's number in the shard.
    slots: Vec<Filter>,
    /// That of all further slots.
    rest: Filter,
    bytes: usize,
    max_bytes: usize,
    /// The slots whose filters should be built.
    due: Vec<u16>,
    /// The slot that is being scanned, and the records that have left since that began.
    building: Option<(u16, Vec<u16>)>,
}

impl Filters {
    /// No filters, for a row cache with this limit.
    pub(super) fn new(cache_bytes: usize) -> Filters {
        let max_bytes = cache_bytes / MEMORY_SHARE / usize::from(SHARDS);
        let (slots, rest, due) = (Vec::new(), Filter::new(NEVER), Vec::new());
        Filters { slots, rest, bytes: 0, max_bytes, due, building: None }
    }

    /// The memory of the fingerprints.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    fn of(&self, slot: u16) -> &Filter {
        self.slots.get(usize::from(slot / SHARDS)).unwrap_or(&self.rest)
    }

    /// Changes a filter, and drops it if it has become too large.
    fn change(&mut self, slot: u16, change: impl FnOnce(&mut Filter)) {
        let number = usize::from(slot / SHARDS);
        if self.slots.len() <= number {
            self.slots.resize(number + 1, self.rest.clone());
        }
        let Some(filter) = self.slots.get_mut(number) else { unreachable!("it was just added") };
        let others = self.bytes - filter.bytes();
        change(filter);
        if filter.prints.len() > MAX_PRINTS || others + filter.bytes() > self.max_bytes {
            (filter.prints, filter.since) = (Vec::new(), NEVER);
        }
        self.bytes = others + filter.bytes();
    }

    /// Whether a record that the cache lacks does not exist as of write `at`.
    #[inline]
    pub(super) fn lacks(&self, key: &[u8], hash: u32, at: u64) -> bool {
        slot_of(key).map(|slot| self.of(slot)).is_some_and(|filter| {
            filter.since <= at && filter.prints.binary_search(&print_of(hash)).is_err()
        })
    }

    /// Adds a record that RocksDB may have, and that the cache will lack.
    pub(super) fn add(&mut self, key: &[u8], hash: u32) {
        let (Some(slot), print) = (slot_of(key), print_of(hash)) else { return };
        if let Some((_, prints)) = self.building.as_mut().filter(|it| it.0 == slot) {
            prints.push(print);
            self.building.take_if(|(_, prints)| prints.len() > MAX_PRINTS);
        }
        let filter = self.of(slot);
        if filter.since != NEVER
            && let Err(at) = filter.prints.binary_search(&print)
        {
            self.change(slot, |filter| filter.prints.insert(at, print));
        }
    }

    /// Counts a look-up of a record that RocksDB did not have.
    pub(super) fn note_wasted(&mut self, key: &[u8]) {
        let Some(slot) = slot_of(key) else { return };
        let mut is_due = false;
        self.change(slot, |filter| {
            is_due = filter.wasted < filter.due && filter.wasted + 1 == filter.due;
            filter.wasted = filter.wasted.saturating_add(1);
        });
        if is_due {
            self.due.push(slot);
        }
    }

    /// Starts again, with filters that are empty from write `since` on.
    fn reset(&mut self, since: u64) {
        let max_bytes = self.max_bytes;
        *self = Filters { rest: Filter::new(since), max_bytes, ..Filters::new(0) };
    }

    fn begin(&mut self) -> Option<Build> {
        let slot = self.due.pop()?;
        self.building = Some((slot, Vec::new()));
        let budget = u64::from(self.of(slot).due.max(MIN_LOOKUPS)) * BYTES_PER_LOOKUP;
        Some(Build { slot, budget, spent: 0, prints: Vec::new(), has_older_strings: false })
    }

    fn finish(&mut self, build: Build, at: Option<u64>) {
        let Build { slot, spent, mut prints, has_older_strings, .. } = build;
        // An ingest may have reset the filters meanwhile.
        let left = self.building.take().filter(|it| it.0 == slot);
        let mut due = self.of(slot).due.saturating_mul(2);
        if let Some(((_, left), since)) = left.zip(at) {
            prints.extend(left);
            prints.sort_unstable();
            prints.dedup();
            prints.shrink_to_fit();
            let new = Filter { prints, has_older_strings, ..Filter::new(since) };
            let next = u32::try_from(2 * spent / BYTES_PER_LOOKUP).unwrap_or(u32::MAX).max(new.due);
            self.change(slot, |filter| *filter = new);
            // Otherwise it was too large, and the next attempt waits as after a failed scan.
            if self.of(slot).since != NEVER {
                due = next;
            }
        }
        self.change(slot, |filter| (filter.wasted, filter.due) = (0, due));
    }
}

/// The scan for one slot's filter.
pub(crate) struct Build {
    pub(crate) slot: u16,
    /// The bytes that look-ups have paid for.
    budget: u64,
    spent: u64,
    prints: Vec<u16>,
    pub(crate) has_older_strings: bool,
}

impl Build {
    /// Counts bytes that were scanned. Returns whether the scan may go on.
    pub(crate) fn spend(&mut self, bytes: usize) -> bool {
        self.spent += bytes as u64;
        self.spent <= self.budget && self.prints.len() <= MAX_PRINTS
    }
}

impl RowTable {
    fn shard_of_slot(&self, slot: u16) -> parking_lot::MutexGuard<'_, Shard> {
        self.shards.lock((slot % SHARDS).into())
    }

    /// Whether a row would be a string of the older format, and its slot has none as of write `at`.
    #[inline]
    pub(super) fn lacks_older_string(&self, family: Family, key: &[u8], at: u64) -> bool {
        let is_tracked = family == Family::Subkey
            && families::in_no_collection(key)
            && !self.has_written_older_string.load(Ordering::Acquire);
        is_tracked
            && slot_of(key).is_some_and(|slot| {
                let shard = self.shard_of_slot(slot);
                let filter = shard.filters.of(slot);
                filter.since <= at && !filter.has_older_strings
            })
    }

    /// Must be called before a row is stored. Only a restore writes the older format.
    #[inline]
    pub(super) fn note_older_string(&self, family: Family, key: &[u8]) {
        if family == Family::Subkey && families::in_no_collection(key) {
            self.has_written_older_string.store(true, Ordering::Release);
        }
    }

    /// Must be called before a row is stored past the cache, while no read can open.
    pub(super) fn note_direct(&self, family: Family, key: &[u8]) {
        self.note_older_string(family, key);
        if family == Family::Metadata {
            let hash = super::shard::short(self.shards.hash(family, key));
            self.shards.of(family, key).change_filters(|filters| filters.add(key, hash));
        }
    }

    /// Says that RocksDB has no keys in either format. Only before any write.
    pub(crate) fn assume_empty(&self) {
        self.shards.each().for_each(|(_, mut shard)| shard.change_filters(|it| it.reset(0)));
    }

    /// Drops all filters, because RocksDB has got rows that the cache has never seen.
    pub(super) fn forget_filters(&self) {
        self.shards.each().for_each(|(_, mut shard)| shard.change_filters(|it| it.reset(NEVER)));
    }

    /// Begins to build a filter of a shard, if one is due. The caller then takes a snapshot.
    pub(crate) fn begin_filter(&self, shard: u16) -> Option<Build> {
        self.shards.lock(shard.into()).change_filters(Filters::begin)
    }

    /// Adds a record that the scan has found.
    pub(crate) fn add_to_filter(&self, build: &mut Build, key: &[u8]) {
        build.prints.push(print_of(super::shard::short(self.shards.hash(Family::Metadata, key))));
    }

    /// Ends a scan of the state as of write `at`; `None` if it is incomplete.
    pub(crate) fn finish_filter(&self, build: Build, at: Option<u64>) {
        self.shard_of_slot(build.slot).change_filters(|filters| filters.finish(build, at));
    }
}
