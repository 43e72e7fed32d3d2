//! The rows, spread over parts with a lock each. All rows of a group are in one part.
//!
//! ```text
//! index    hash of the key ─▶ place          a look-up goes here and is done
//! rows     place ─▶ row                      the eviction goes through here
//! groups   prefix ─▶ places of its rows      walks go here; those that RocksDB lacks
//! arrived  places                            those that are in no group until somebody walks
//! ```

use std::hash::BuildHasher;
use std::hint::black_box;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::SeedableRandomState;
use hashbrown::HashTable;
use neokv_encoding::family::Family;
use neokv_encoding::journal::RowKey;
use parking_lot::{Mutex, MutexGuard};

use super::filter::Filters;
use super::group::{Bounds, GroupOf, Groups, slot_at};
use super::page::Page;
use super::room::Held;
use super::row::{Found, Row};
use super::slab::Slab;
use super::stats::Lookups;
use super::{Sight, Value};
use crate::base::range::{Direction, FamilyRanges};

/// Parts. Two threads meet at one of them seldom enough.
pub(crate) const SHARDS: u16 = 64;
/// Bits of a word.
const BITS: u16 = 64;

/// Where a row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Place {
    pub(crate) shard: u32,
    pub(crate) at: u32,
}

/// What the eviction has looked at in a part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Looked {
    /// Places.
    pub(crate) rows: usize,
    /// The last of the part among them: it goes on in the next part.
    pub(crate) has_passed_all: bool,
}

/// One part.
#[derive(Debug)]
pub(crate) struct Shard {
    hasher: SeedableRandomState,
    pub(super) index: HashTable<u32>,
    pub(super) rows: Slab,
    groups: Groups,
    /// Rows that walks must find and that are not in their groups yet. A place may stand here that
    /// has no row any more, or another one.
    arrived: Vec<u32>,
    /// Where the eviction looks next.
    hand: u32,
    held: Arc<Held>,
    /// The last write of any row that has left.
    pub(crate) departed: u64,
    pub(crate) lookups: Lookups,
    /// Changed only through [`Shard::change_filters`].
    pub(super) filters: Filters,
}

impl Shard {
    /// A part without rows. All parts share a way to hash, and count their memory together.
    fn new(hasher: SeedableRandomState, held: Arc<Held>, cache_bytes: usize) -> Shard {
        Shard {
            hasher,
            index: HashTable::new(),
            rows: Slab::default(),
            groups: Groups::default(),
            arrived: Vec::new(),
            hand: 0,
            held,
            departed: 0,
            lookups: Lookups::default(),
            filters: Filters::new(cache_bytes),
        }
    }

    /// The row at a place, if there is one.
    #[inline]
    pub(crate) fn at(&mut self, place: u32) -> Option<&mut Row> {
        self.rows.get_mut(place)
    }

    /// The place of a key's row.
    #[inline]
    pub(crate) fn find(&self, family: Family, key: &[u8], hash: u64) -> Option<u32> {
        let is_it = |place: &u32| {
            self.rows.get(*place).is_some_and(|row| {
                row.hash == short(hash) && row.key() == key && row.family == family
            })
        };
        self.index.find(wide(short(hash)), is_it).copied()
    }

    /// The value of a row as of write `at`, of which `see` picks the version. `None` if only
    /// RocksDB knows.
    #[inline]
    pub(crate) fn look_up(
        &mut self,
        (family, key, hash): (Family, &[u8], u64),
        at: u64,
        see: impl FnOnce(&Row) -> Option<Found>,
    ) -> Option<Option<Value>> {
        let Some(place) = self.find(family, key, hash) else {
            let is_absent = self.lacks((family, key, hash), at);
            self.lookups.count(is_absent);
            return is_absent.then_some(None);
        };
        self.lookups.count(true);
        let row = self.at(place)?;
        row.set_touched();
        see(row).map(Found::into_value)
    }

    /// Whether a row that is not here does not exist as of write `at`.
    #[inline]
    pub(crate) fn lacks(&self, (family, key, hash): (Family, &[u8], u64), at: u64) -> bool {
        // A deleted record leaves no fingerprint, and an older read may still see it in RocksDB.
        family == Family::Metadata
            && self.departed <= at
            && self.filters.lacks(key, short(hash), at)
    }

    /// Changes the filters, and counts their memory with that of the rows.
    pub(super) fn change_filters<T>(&mut self, change: impl FnOnce(&mut Filters) -> T) -> T {
        let before = self.filters.bytes();
        let result = change(&mut self.filters);
        self.held.change(before, self.filters.bytes());
        result
    }

    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// The place of a row whose key has this hash, most likely the only one.
    #[inline]
    pub(crate) fn place_of(&self, hash: u64) -> Option<u32> {
        let has_hash = |row: &Row| row.hash == short(hash);
        let is_it = |place: &u32| self.rows.get(*place).is_some_and(has_hash);
        self.index.find(wide(short(hash)), is_it).copied()
    }

    /// Takes a row in that is not here yet.
    pub(crate) fn insert(&mut self, row: Row) -> u32 {
        self.held.change(0, row.weight());
        let hash = wide(row.hash);
        let Shard { index, rows, .. } = self;
        let place = rows.insert(row);
        let hash_at = |place: &u32| rows.get(*place).map_or(0, |row| wide(row.hash));
        index.insert_unique(hash, place, hash_at);
        place
    }

    /// Walks find the row from now on.
    pub(crate) fn show(&mut self, place: u32) {
        let Some(row) = self.rows.get_mut(place) else { return };
        row.set_shown(true);
        if row.arrive() {
            self.arrived.push(place);
            self.bound_arrived();
        }
    }

    /// Walks do not find the row any more.
    pub(crate) fn hide(&mut self, place: u32) {
        let Shard { rows, groups, hasher, .. } = self;
        let Some(row) = rows.get_mut(place) else { return };
        row.set_shown(false);
        if row.leave_group() {
            groups.remove(row.family, (row.key(), place), hasher);
        }
    }

    /// Hides a clean row, and takes it out if a complete range has it in less memory. So goes a
    /// record of the journal, which nothing looks up, and which would displace keys.
    pub(crate) fn release(&mut self, place: u32) {
        let is_record = |key: &[u8]| matches!(RowKey::decode(key), Ok(RowKey::Record(..)));
        self.hide(place);
        if let Some(row) = self.rows.get_mut(place)
            && (row.is_copied() || row.family == Family::Expire && is_record(row.key()))
            && row.may_leave()
        {
            self.departed = self.departed.max(row.last_write());
            self.remove(place);
        }
    }

    /// Keeps the list of arrived rows from growing by places that it has already, or whose rows
    /// have left.
    fn bound_arrived(&mut self) {
        let Shard { rows, arrived, .. } = self;
        if arrived.len() / 2 > usize::try_from(rows.places()).unwrap_or(usize::MAX) {
            arrived.sort_unstable();
            arrived.dedup();
            arrived.retain(|place| rows.get_mut(*place).is_some_and(Row::stays_arrived));
        }
    }

    /// Puts the rows that have arrived into their groups.
    ///
    /// Not done when they are written: most rows leave before anybody walks over their group, and
    /// then they have cost nothing here.
    fn sort_in(&mut self) {
        let Shard { rows, groups, arrived, hasher, .. } = self;
        for place in arrived.drain(..) {
            let Some(row) = rows.get_mut(place) else { continue };
            if !row.join_group() {
                continue;
            }
            if let Some(row) = rows.get(place) {
                let key_of = |place| rows.get(place).map_or(&[][..], Row::key);
                groups.insert(row.family, (row.key(), place), hasher, key_of);
            }
        }
    }

    /// Takes a row out.
    pub(crate) fn remove(&mut self, place: u32) {
        self.hide(place);
        let Some(row) = self.rows.remove(place) else { return };
        self.held.change(row.weight(), 0);
        if row.family == Family::Metadata && row.see_newest().exists {
            self.change_filters(|filters| filters.add(row.key(), row.hash));
        }
        if let Ok(entry) = self.index.find_entry(wide(row.hash), |other| *other == place) {
            entry.remove();
        }
    }

    /// Looks at `most` rows, up to the last one, and takes out those that may go while the table is
    /// full.
    pub(crate) fn evict(&mut self, most: usize, is_full: impl Fn() -> bool) -> Looked {
        let mut rows = 0;
        while rows < most && self.hand < self.rows.places() && is_full() {
            let place = self.hand;
            self.hand += 1;
            rows += 1;
            let Some(row) = self.rows.get_mut(place) else { continue };
            if row.may_leave() {
                self.departed = self.departed.max(row.last_write());
                self.lookups.evicted(1);
                self.remove(place);
            }
        }
        let has_passed_all = self.hand >= self.rows.places();
        if has_passed_all {
            self.hand = 0;
        }
        Looked { rows, has_passed_all }
    }

    /// What took `before` bytes of memory takes `now`.
    #[inline]
    pub(crate) fn weigh(&self, before: usize, now: usize) {
        self.held.change(before, now);
    }

    /// The prefixes of a family's groups that are not slots.
    pub(crate) fn prefixes(&mut self, family: Family) -> impl Iterator<Item = &[u8]> {
        self.sort_in();
        self.groups.prefixes(family)
    }

    /// Puts up to `most` rows of a group within bounds on an empty page, as `sight` sees them, in
    /// walking order. False: these are the last.
    pub(crate) fn page(
        &mut self,
        (family, group): (Family, GroupOf<'_>),
        (bounds, direction): (Bounds<'_>, Direction),
        sight: Sight,
        most: usize,
        page: &mut Page,
    ) -> bool {
        self.sort_in();
        let Some(group) = self.groups.get(family, group, &self.hasher) else { return false };
        let key_of = |place| self.rows.get(place).map_or(&[][..], Row::key);
        let visible = |place: u32| self.rows.get(place).and_then(|row| sight.of(row));
        let rows = group.within(bounds, key_of);
        match direction {
            Direction::Forward => {
                rows.filter_map(visible).take(most).for_each(|row| page.push(row))
            }
            Direction::Reverse => {
                rows.rev().filter_map(visible).take(most).for_each(|row| page.push(row));
            }
        }
        page.len() == most
    }

    /// Whether a group has rows.
    pub(crate) fn has_group(&mut self, family: Family, group: GroupOf<'_>) -> bool {
        self.sort_in();
        self.groups.get(family, group, &self.hasher).is_some_and(|group| !group.is_empty())
    }

    /// The places of the rows whose keys are in one of the ranges.
    pub(crate) fn places_in(&self, ranges: &FamilyRanges) -> Vec<u32> {
        let is_in = |(_, row): &(u32, &Row)| ranges.contain(row.family, row.key());
        self.rows.iter().filter(is_in).map(|(place, _)| place).collect()
    }
}

/// The part of a hash that a row keeps.
#[expect(clippy::cast_possible_truncation, reason = "the low bits are the ones that are kept")]
pub(crate) fn short(hash: u64) -> u32 {
    hash as u32
}

/// A hash for the index, from the part that a row keeps: the index takes some bits from the top.
pub(super) fn wide(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

/// The hash of a key or prefix of a family.
#[inline]
pub(crate) fn hash_of(hasher: &SeedableRandomState, family: Family, bytes: &[u8]) -> u64 {
    hasher.hash_one((family, bytes))
}

/// All parts.
#[derive(Debug)]
pub(crate) struct Shards {
    pub(super) shards: Box<[Mutex<Shard>]>,
    hasher: SeedableRandomState,
    held: Arc<Held>,
    /// Slots that may have rows in `metadata`, in `expire` and in `slot_stats`, a bit for each.
    slots: [Box<[AtomicU64]>; 3],
}

impl Shards {
    /// For a cache with this limit.
    pub(crate) fn new(cache_bytes: usize) -> Shards {
        let bits = || (0..=u16::MAX / BITS).map(|_| AtomicU64::new(0)).collect();
        // The hash decides which rows are evicted, and a random one depends on addresses.
        let hasher = match crate::simulation::is_active() {
            true => SeedableRandomState::fixed(),
            false => SeedableRandomState::random(),
        };
        let held = Arc::new(Held::default());
        let part = |_| Mutex::new(Shard::new(hasher.clone(), Arc::clone(&held), cache_bytes));
        Shards {
            shards: (0..SHARDS).map(part).collect(),
            hasher,
            held,
            slots: [bits(), bits(), bits()],
        }
    }

    /// Bytes of memory that the rows take, about.
    #[inline]
    pub(crate) fn held(&self) -> usize {
        self.held.bytes()
    }

    /// Counts memory outside the shards: what took `before` bytes takes `now`.
    pub(crate) fn weigh(&self, before: usize, now: usize) {
        self.held.change(before, now);
    }

    /// The hash of a key.
    #[inline]
    pub(crate) fn hash(&self, family: Family, key: &[u8]) -> u64 {
        hash_of(&self.hasher, family, key)
    }

    /// The number of the part that has a group.
    #[inline]
    pub(crate) fn number(&self, family: Family, group: GroupOf<'_>) -> u32 {
        match group {
            GroupOf::Slot(slot) => u32::from(slot % SHARDS),
            // The high bits: the low ones choose the place in a table.
            GroupOf::Prefix(prefix) => {
                short(hash_of(&self.hasher, family, prefix) >> 32) % u32::from(SHARDS)
            }
        }
    }

    /// A part, by its number.
    #[inline]
    pub(crate) fn lock(&self, number: u32) -> MutexGuard<'_, Shard> {
        match usize::try_from(number).ok().and_then(|number| self.shards.get(number)) {
            Some(shard) => shard.lock(),
            None => unreachable!("there are exactly {SHARDS} shards"),
        }
    }

    /// The part of a key.
    #[inline]
    pub(crate) fn of(&self, family: Family, key: &[u8]) -> MutexGuard<'_, Shard> {
        self.lock(self.number(family, GroupOf::of(family, key)))
    }

    /// Works with rows at places, each part locked once for those of it that stand together.
    pub(crate) fn at_places(
        &self,
        places: impl IntoIterator<Item = Place>,
        mut work: impl FnMut(&mut Shard, Place),
    ) {
        let mut places = places.into_iter().peekable();
        while let Some(place) = places.next() {
            let mut shard = self.lock(place.shard);
            work(&mut shard, place);
            while let Some(next) = places.next_if(|next| next.shard == place.shard) {
                work(&mut shard, next);
            }
        }
    }

    /// Reads rows at places that will be worked with next: the processor waits for the memory of
    /// all of them at once, not for one after the other.
    pub(crate) fn touch(&self, places: impl IntoIterator<Item = Place>) {
        let mut read = 0u64;
        self.at_places(places, |shard, place| {
            read = read.wrapping_add(shard.rows.get(place.at).map_or(0, Row::touch));
        });
        // Otherwise the compiler may leave the reads out.
        black_box(read);
    }

    /// The parts, one after the other, with their numbers.
    pub(crate) fn each(&self) -> impl Iterator<Item = (u32, MutexGuard<'_, Shard>)> {
        (0..).zip(self.shards.iter().map(Mutex::lock))
    }

    /// Takes slots off a range, in the order of a walk, up to the first that may have rows.
    pub(crate) fn next_slot(
        &self,
        family: Family,
        left: &mut RangeInclusive<u16>,
        direction: Direction,
    ) -> Option<u16> {
        loop {
            let is_forward = direction == Direction::Forward;
            let slot = if is_forward { left.next() } else { left.next_back() }?;
            let (word, bit) = self.bit(family, slot);
            let word = word.map_or(u64::MAX, |word| word.load(Ordering::SeqCst));
            if word & bit != 0 {
                return Some(slot);
            }
            // None of the other slots of this word has rows either.
            let inside = usize::from(slot % BITS);
            match (word, is_forward) {
                (0, true) if inside + 1 < BITS.into() => {
                    _ = left.nth(usize::from(BITS) - 2 - inside)
                }
                (0, false) if inside > 0 => _ = left.nth_back(inside - 1),
                _ => {}
            }
        }
    }

    /// Notes that a row of this key is shown. The caller holds the lock of its shard.
    #[inline]
    pub(crate) fn note_slot(&self, family: Family, key: &[u8]) {
        let (word, bit) = self.bit(family, slot_at(key));
        if let Some(word) = word
            && word.load(Ordering::SeqCst) & bit == 0
        {
            word.fetch_or(bit, Ordering::SeqCst);
        }
    }

    /// Lets walks pass over a slot that has no rows. The caller holds the lock of its shard.
    pub(crate) fn clear_slot(&self, family: Family, slot: u16) {
        if let (Some(word), bit) = self.bit(family, slot) {
            word.fetch_and(!bit, Ordering::SeqCst);
        }
    }

    /// Where it is noted that a slot has rows.
    fn bit(&self, family: Family, slot: u16) -> (Option<&AtomicU64>, u64) {
        let [metadata, expire, slot_stats] = &self.slots;
        let words = match family {
            Family::Metadata => metadata,
            Family::Expire => expire,
            Family::SlotStats => slot_stats,
            _ => return (None, 0),
        };
        (words.get(usize::from(slot / BITS)), 1 << (slot % BITS))
    }
}

#[cfg(test)]
mod tests;
