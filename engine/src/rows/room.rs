//! How much memory rows take and may take, and which leave when there are too many.
//!
//! Those stay that are touched again and again (the clock algorithm): a hand goes round all rows,
//! and takes out each that may leave and was not touched since the hand passed it the last time.
//! One hand for the whole table, not one for each part: all rows of a collection are in one part,
//! so a large collection that is used all the time would get a part's share of the memory, and
//! what nobody uses would keep the rest.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use super::RowTable;
use super::shard::{Looked, SHARDS};

/// What the hand goes round: each shard of rows, followed by the shard of ranges with its number.
const PARTS: u32 = 2 * SHARDS as u32;

/// Ranges are not evicted while they take less than the room divided by this. One that covers many
/// tombstones is small, but expensive to find again.
const RANGE_SHARE: usize = 8;

/// Rows that are looked at for each that comes. More than one, so that nobody has to wait for many.
pub(super) const LOOKS: usize = 4;

/// The same for rows that take this many bytes. A long one may have to displace many short ones.
pub(super) fn looks_for(bytes: usize) -> usize {
    LOOKS * bytes.div_ceil(128)
}

/// Bytes of memory that the rows of all parts take, about.
#[derive(Debug, Default)]
pub(crate) struct Held(AtomicUsize);

impl Held {
    /// What took `before` bytes takes `now`.
    #[inline]
    pub(crate) fn change(&self, before: usize, now: usize) {
        // Modulo 2^64 the sum over all changes is right, whatever their order.
        self.0.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Now.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// The number of the part that the hand is in.
#[derive(Debug, Default)]
pub(super) struct Hand(AtomicU32);

impl Hand {
    /// The hand has passed all rows of a part.
    fn pass(&self, part: u32) {
        let next = (part + 1) % PARTS;
        // Whoever was faster has moved it already.
        let _ = self.0.compare_exchange(part, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

impl RowTable {
    /// Whether rows take more memory than they may.
    #[inline]
    fn is_full(&self) -> bool {
        self.shards.held() > self.bounds.rows
    }

    /// Takes out all rows that may leave, as a flood of other rows would.
    pub(crate) fn evict_all(&self) {
        // The first round only clears the marks of rows that were touched.
        for part in (0..SHARDS).chain(0..SHARDS) {
            self.shards.lock(part.into()).evict(usize::MAX, || true);
            self.evict_ranges(part.into(), usize::MAX, usize::MAX);
        }
    }

    /// Looks at up to `most` rows or ranges of a part.
    fn evict_in(&self, part: u32, most: usize) -> Looked {
        let room = self.bounds.rows;
        if part.is_multiple_of(2) {
            self.shards.lock(part / 2).evict(most, || self.is_full())
        } else if self.ranges.held.bytes() > room / RANGE_SHARE {
            self.evict_ranges(part / 2, most, self.shards.held().saturating_sub(room))
        } else {
            Looked { rows: 0, has_passed_all: true }
        }
    }

    /// Takes rows out if there are too many, and looks at `looks` rows at most for that. To be
    /// called without the lock of a part.
    pub(super) fn make_room(&self, looks: usize) {
        /// Maximum rows scanned under one shard lock. Bounds how long eviction blocks a look-up.
        const AT_ONCE: usize = 256;
        let (mut left, mut passed) = (looks, 0);
        // After a whole round there is nothing more to be had.
        while left > 0 && passed <= PARTS && self.is_full() {
            let part = self.hand.0.load(Ordering::Relaxed);
            let looked = self.evict_in(part, left.min(AT_ONCE));
            left -= looked.rows;
            if looked.has_passed_all {
                self.hand.pass(part);
                passed += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::family::Family;
    use neokv_encoding::key::UserKey;

    use super::super::Bounds;
    use super::*;
    use crate::rows::readers::Readers;

    fn table() -> RowTable {
        RowTable::new(Bounds::both(1 << 20, 1 << 20))
    }

    /// Looks a row up as a command does that finds it in RocksDB.
    fn look_up(table: &RowTable, key: &[u8]) {
        if let Err(at) = table.get_last(Family::Subkey, key) {
            table.keep(Family::Subkey, key, Some(&[b'v'; 64]), at);
        }
    }

    fn field(collection: &str, number: u32) -> Vec<u8> {
        UserKey::new(0, collection.to_owned().into()).subkey(1, &number.to_be_bytes())
    }

    #[test]
    fn a_collection_may_use_the_memory_of_the_whole_table() {
        let table = table();
        for number in 0..200 {
            look_up(&table, &field(&format!("other{number}"), 0));
        }
        for _ in 0..3 {
            (0..5000).for_each(|number| look_up(&table, &field("large", number)));
        }
        let misses = table.stats().misses;
        (0..5000).for_each(|number| look_up(&table, &field("large", number)));
        assert_eq!(table.stats().misses, misses, "all of it is in memory");
        assert_eq!(table.stats().evicted, 0);
    }

    #[test]
    fn rows_that_nobody_uses_make_room_for_a_collection_that_is_used() {
        let table = table();
        (0..7000).for_each(|number| look_up(&table, &field(&format!("other{number}"), 0)));
        for _ in 0..20 {
            (0..5000).for_each(|number| look_up(&table, &field("large", number)));
        }
        let misses = table.stats().misses;
        (0..5000).for_each(|number| look_up(&table, &field("large", number)));
        assert_eq!(table.stats().misses, misses, "all of it is in memory");
        assert!(table.stats().bytes <= 1 << 20);
    }

    #[test]
    fn a_full_table_admits_a_row_only_at_its_second_miss() {
        let table = table();
        assert!(table.admits(Family::Subkey, &field("early", 0)), "there is room");
        (0..20_000).for_each(|number| look_up(&table, &field("other", number)));
        let key = field("late", 0);
        assert!(!table.admits(Family::Subkey, &key));
        assert!(table.admits(Family::Subkey, &key));
    }

    #[test]
    fn a_prefetch_waits_for_no_lock_and_is_no_lookup() {
        let table = table();
        let keys =
            Vec::from_iter((0..40).map(|number| field(&format!("key{}", number / 2), number)));
        keys.iter().take(30).for_each(|key| look_up(&table, key));
        let before = table.stats();
        let locked = table.shards.of(Family::Subkey, &keys[0]);
        table.prefetch(Family::Subkey, &Vec::from_iter(keys.iter().map(Vec::as_slice)));
        drop(locked);
        let after = table.stats();
        assert_eq!((after.hits, after.misses, after.rows), (before.hits, before.misses, 30));
    }

    #[test]
    fn written_rows_stay_up_to_the_limit_and_long_ones_do_not_exceed_it() {
        let (table, readers) = (table(), Readers::new());
        let write = |number: u32, value: &[u8]| {
            let mut pending = table.begin();
            table.write(&mut pending, Family::Subkey, &field("large", number), Some(value));
            table.commit(&mut [pending]);
            table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
        };
        (0..5000).for_each(|number| write(number, &[b'v'; 64]));
        assert_eq!((table.stats().rows, table.stats().evicted), (5000, 0));
        for number in 5000..5100 {
            write(number, &vec![b'v'; 100 << 10]);
            assert!(table.stats().bytes < (1 << 20) + (200 << 10), "{:?}", table.stats());
        }
    }
}
