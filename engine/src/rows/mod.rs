//! The row table: rows that were written and are not in RocksDB yet, and rows that are read often.
//!
//! ```text
//!  apply ──batches──▶ row table ──────sorted, merged, in the background──────▶ RocksDB
//!                      ▲     ▲                                                  ▲
//!              as its  │     │as of write n                                     │ snapshot taken
//!           batch sees │   reads ──────────what the table does not know────────┘ before n was read
//! ```
//!
//! A batch of apply takes effect here, and RocksDB gets the rows later: each once, however often it
//! was written in between, and in key order. The Raft log holds what is not in RocksDB yet. The
//! applied records of the Regions are rows like any other, so what RocksDB has is the state as of
//! one write, always, and after a crash the log goes on from there.
//!
//! # One state
//!
//! Writes are numbered. A row keeps the versions that an open read may look for ([`needed`]):
//!
//! ```text
//! row a     write 3 ─▶ "x"     write 7 ─▶ "y"        a read opened after write 5 sees "x"
//! ```
//!
//! What a batch writes stands in the rows at once, [`pending`], where its own reads see it
//! and no others do. A commit gives all of its versions the next number and then publishes that
//! number, so nobody sees half of a write, and nothing of one that is taken back.
//!
//! A read opens in three steps, in this order: it registers, it takes RocksDB's snapshot, it takes
//! the number of the last published write. So RocksDB's snapshot is never newer than the number.
//! What the snapshot lacks of the state is in the table: a row that was written behind stays, and
//! stays in its group, until every open read registered after it was in RocksDB, or sees an older
//! state of the row, which is there. So a read that stays open for long holds what was in the table
//! when it began, and not all that is written while it lasts.
//!
//! A look-up of one row needs no such steps: the row as of the last published write is either here,
//! or RocksDB has it.
//!
//! # Rows that were read
//!
//! A row that a look-up has found in RocksDB is kept for the next. It must not hide a write that
//! came in between: if there was one, then its row is here, or has left since
//! ([`shard::Shard::departed`]), or it was a [`write_through`] ([`RowTable::through`]).
//!
//! A record that is neither here nor in its slot's [`filter`] does not exist.
//!
//! # Complete ranges
//!
//! Single rows cannot tell what lies between them. So the table also has packed copies of key
//! [`ranges`], for scans and for look-ups of elements.
//!
//! # Invariants
//!
//! These are asserted where they could break:
//!
//! * Writes are published in the order of their numbers, without a gap.
//! * A row has the pending version of at most one batch, and stays until that batch ends.
//! * No write-through overtakes a dirty row.
//!
//! # Bounds
//!
//! Rows that RocksDB lacks take a bounded number of bytes: beyond it, writers wait. Of the others
//! those stay that are touched again and again ([`room`]); one walk over many rows displaces none
//! of them: the [`doorkeeper`] admits only what is scanned twice.

mod behind;
mod body;
mod cost;
mod doorkeeper;
mod filter;
mod group;
pub(crate) mod key_counts;
pub(crate) mod needed;
mod page;
pub(crate) mod pending;
mod prefetch;
mod ranges;
pub mod readers;
mod release;
pub(crate) mod room;
mod row;
mod shard;
mod slab;
mod sorted;
mod stats;
mod walk;
mod warm;
mod write_through;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use neokv_encoding::family::Family;
use parking_lot::{Condvar, Mutex, RwLock};

use crate::base::range::{Direction, KeyRange};
use crate::observer::{Observers, RowChange, Write};
use crate::rocks::families;
use crate::rows::key_counts::KeyCounts;
use crate::rows::readers::{ReaderTicket, Readers};
use crate::simulation;
pub(crate) use body::Value;
use cost::FetchCost;
use doorkeeper::Doorkeeper;
pub(crate) use filter::Build;
use needed::{Needed, OpenReads};
use page::Seen;
use pending::Pending;
use ranges::Ranges;
pub(crate) use ranges::{Block, Scanner, SetName, Survey};
use release::Unreleased;
use room::Hand;
use row::{Made, Row, Version};
pub(crate) use shard::SHARDS;
use shard::{Place, Shards, short};
pub(crate) use sorted::Behind;
pub use stats::RowStats;
use stats::{Ages, Counts};
pub(crate) use walk::TableWalk;
pub(crate) use write_through::Direct;

/// Longer rows, in bytes, are not kept once RocksDB has them: its cache serves them as well, and
/// one of them would displace many others.
const LONG: usize = 4 << 10;

/// Bounds of a table, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Rows that RocksDB lacks.
    pub(crate) dirty: usize,
    /// All rows.
    pub(crate) rows: usize,
}

#[cfg(test)]
impl Bounds {
    fn both(dirty: usize, rows: usize) -> Bounds {
        Bounds { dirty, rows }
    }
}

/// Counts the writes to the indexes of expiring keys and fields, also those that are rolled back.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    pub(crate) added: AtomicU64,
    pub(crate) removed: AtomicU64,
}

/// What is decided for one write after the other.
#[derive(Debug, Default)]
struct Order {
    /// The number of the last write.
    last: u64,
    /// Rows that became dirty since the last checkpoint.
    dirty: Vec<Place>,
    /// Bytes that were written since, about.
    dirty_bytes: usize,
    ages: Ages,
}

/// The row cache of one store.
#[derive(Debug)]
pub(crate) struct RowTable {
    shards: Shards,
    bounds: Bounds,
    hand: Hand,
    order: Mutex<Order>,
    /// The last write that readers see.
    published: AtomicU64,
    /// The last write-through.
    through: AtomicU64,
    reads: OpenReads,
    /// Shared by reads that open, and held exclusively by a write-through.
    gate: RwLock<()>,
    /// Numbers of batches.
    batches: AtomicU32,
    /// Bytes of all dirty rows, with those that are being written behind. Changed under `order`.
    dirty_total: AtomicUsize,
    /// Held from the beginning of a checkpoint to its end.
    drain: Mutex<()>,
    unreleased: Mutex<Unreleased>,
    /// Signals the end of a checkpoint.
    drained: Condvar,
    /// Signals that one is due.
    triggered: Condvar,
    ranges: Ranges,
    pub(crate) doorkeeper: Doorkeeper,
    /// They are called with `order` held, and no shard.
    pub(crate) observers: Observers,
    pub(crate) key_counts: KeyCounts,
    /// Whether a string of the older format was stored since the store opened.
    has_written_older_string: AtomicBool,
    counts: Counts,
    pub(crate) fetch_cost: FetchCost,
    pub(crate) deadlines: Deadlines,
}

/// An open read: what it may look for stays. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct OpenRead<'a> {
    table: &'a RowTable,
    /// The last write that it sees.
    pub(crate) at: u64,
    registration: ReaderTicket<'a>,
}

impl Drop for OpenRead<'_> {
    fn drop(&mut self) {
        self.table.reads.close(self.registration.number());
    }
}

/// Who looks at rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    /// A read of the state as of a write.
    AsOf(u64),
    /// The batch that is writing in the range.
    Batch,
    /// The check of a new range. It sees the rows that were written after a write, except by the
    /// batch with this number.
    After(u64, Option<u32>),
}

impl Sight {
    /// What it sees of a row.
    fn of(self, row: &Row) -> Option<Seen<'_>> {
        match self {
            Sight::AsOf(at) => row.see_as_of(at),
            Sight::Batch => Some(row.see_newest()),
            Sight::After(at, batch) => row.is_written_after(at, batch).then(|| row.see_newest()),
        }
    }
}

impl RowTable {
    pub(crate) fn new(bounds: Bounds) -> RowTable {
        RowTable {
            shards: Shards::new(bounds.rows),
            bounds,
            hand: Hand::default(),
            order: Mutex::default(),
            published: AtomicU64::new(0),
            through: AtomicU64::new(0),
            reads: OpenReads::default(),
            gate: RwLock::new(()),
            batches: AtomicU32::new(0),
            dirty_total: AtomicUsize::new(0),
            drain: Mutex::default(),
            unreleased: Mutex::default(),
            drained: Condvar::new(),
            triggered: Condvar::new(),
            ranges: Ranges::new(),
            observers: Observers::default(),
            key_counts: KeyCounts::default(),
            doorkeeper: Doorkeeper::new(bounds.rows),
            has_written_older_string: AtomicBool::new(false),
            counts: Counts::default(),
            deadlines: Deadlines::default(),
            fetch_cost: FetchCost::default(),
        }
    }

    /// Whether rows of the family are kept here.
    pub(crate) fn keeps(family: Family) -> bool {
        family == Family::Region || Family::DATA.contains(&family)
    }

    /// Whether a row with this many bytes of key and value is kept once it has been read.
    pub(crate) fn fits(bytes: usize) -> bool {
        bytes <= LONG
    }

    /// The last write that readers see.
    #[inline]
    pub(crate) fn last_published(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    fn needed(&self) -> Needed {
        self.reads.needed(|| self.last_published())
    }

    fn next_batch(&self) -> u32 {
        self.batches.fetch_add(1, Ordering::Relaxed) & 0x7fff_ffff
    }

    /// Opens a read: `take` takes RocksDB's snapshot, or an iterator.
    pub(crate) fn open<'a, T>(
        &'a self,
        readers: &'a Readers,
        take: impl FnOnce() -> T,
    ) -> (T, OpenRead<'a>) {
        let registration = readers.enter();
        let _no_write_past = self.gate.read();
        let taken = take();
        let at = self.reads.open(registration.number(), || self.last_published());
        (taken, OpenRead { table: self, at, registration })
    }

    /// A row's value as of write `at`; `None` if only RocksDB knows.
    #[inline]
    pub(crate) fn get(&self, family: Family, key: &[u8], at: u64) -> Option<Option<Value>> {
        if let found @ Some(_) = self.get_in_range(family, key, Scanner::AsOf(at)) {
            return found;
        } else if self.lacks_older_string(family, key, at) {
            return Some(None);
        }
        let hash = self.shards.hash(family, key);
        self.shards.of(family, key).look_up((family, key, hash), at, |row| row.as_of(at))
    }

    /// A row's value as of the last published write, or the number of that write if only RocksDB
    /// knows.
    #[inline]
    pub(crate) fn get_last(&self, family: Family, key: &[u8]) -> Result<Option<Value>, u64> {
        if let Some(found) = self.get_in_range(family, key, Scanner::AsOf(self.last_published())) {
            return Ok(found);
        } else if self.lacks_older_string(family, key, self.last_published()) {
            return Ok(None);
        }
        let hash = self.shards.hash(family, key);
        let mut shard = self.shards.of(family, key);
        // Under the lock: what was published before is not forgotten meanwhile.
        let at = self.last_published();
        shard.look_up((family, key, hash), at, |row| row.as_of(at)).ok_or(at)
    }

    /// Keeps what a read as of `at` found in RocksDB for those who look for it next.
    pub(crate) fn keep(&self, family: Family, key: &[u8], value: Option<&[u8]>, at: u64) {
        let is_absent_v1 =
            family == Family::Subkey && value.is_none() && families::in_no_collection(key);
        let is_long = !Self::fits(key.len() + value.map_or(0, <[u8]>::len));
        if !Self::keeps(family) || is_long || self.bounds.rows == 0 {
            return;
        }
        let hash = self.shards.hash(family, key);
        // Every absent key is also looked up in the older format of strings, but few of them twice.
        if is_absent_v1 && !self.doorkeeper.take(hash) {
            return self.doorkeeper.note(hash);
        }
        simulation::stall(simulation::Place::Miss);
        let mut shard = self.shards.of(family, key);
        if family == Family::Metadata && value.is_none() {
            shard.change_filters(|filters| filters.note_wasted(key));
        }
        let through = self.through.load(Ordering::Acquire);
        let is_stale = at < through || at < shard.departed;
        if is_stale || shard.find(family, key, hash).is_some() {
            return;
        }
        // What the row was before nobody knows here: older reads look into RocksDB.
        let row = Row::new(family, short(hash), Version::new(key, value, Made::by(at)));
        let weight = row.weight();
        shard.insert(row);
        drop(shard);
        self.make_room(room::looks_for(weight));
    }

    /// Whether a row that a read has found in RocksDB should be [kept](Self::keep), although that
    /// read needs it no more. In a full table it must have been missed before.
    pub(crate) fn admits(&self, family: Family, key: &[u8]) -> bool {
        // Eviction holds a full table just below its bound.
        if self.shards.held() < self.bounds.rows / 16 * 15 {
            return true;
        }
        let hash = self.shards.hash(family, key);
        let is_repeated = self.doorkeeper.take(hash);
        if !is_repeated {
            self.doorkeeper.note(hash);
        }
        is_repeated
    }

    /// Walks the rows of a range, as `sight` sees them.
    pub(crate) fn walk(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        sight: Sight,
    ) -> TableWalk<'_> {
        let mut walk = TableWalk::new(self, family, range, direction, sight);
        walk.seek_edge();
        walk
    }

    /// Whether the table hides a row of RocksDB from `sight`.
    pub(crate) fn is_deleted(&self, family: Family, key: &[u8], sight: Sight) -> bool {
        let mut shard = self.shards.of(family, key);
        let place = shard.find(family, key, self.shards.hash(family, key));
        let seen = place.and_then(|place| sight.of(shard.at(place)?).map(|seen| seen.exists));
        seen == Some(false)
    }

    /// Makes one write of what several batches hold.
    pub(crate) fn commit(&self, batches: &mut [Pending]) {
        let mut order = self.order.lock();
        let mut key_counts = self.key_counts.lock();
        let at = order.last + 1;
        for pending in &*batches {
            order.dirty_bytes += pending.memory();
            self.dirty_total.fetch_add(pending.memory(), Ordering::Relaxed);
            pending.ranges.end(at);
            self.shards.at_places(pending.places(), |shard, place| {
                let row = shard.at(place.at).expect("a row stays while a batch writes it");
                if row.family == Family::SlotStats {
                    key_counts.note(row.key(), row.newest().value());
                }
                row.stamp(at);
                if !row.set_dirty() {
                    order.dirty.push(place);
                }
            });
        }
        if !order.dirty.is_empty() {
            order.ages.begin();
        }
        if order.dirty_bytes > self.dirty_trigger() {
            self.triggered.notify_one();
        }
        let rows = |show: &mut dyn FnMut(&RowChange<'_>)| self.each_change(batches, show);
        let write = Write { number: at, ranges: &[], rows: &rows };
        self.observers.announce(&write, || self.publish(&mut order, at));
        drop(key_counts);
        drop(order);
        self.forget_replaced(batches);
    }

    /// Lets readers see the next write.
    fn publish(&self, order: &mut Order, at: u64) {
        assert_eq!(at, order.last + 1, "writes are published in the order of their numbers");
        assert!(self.through.load(Ordering::Relaxed) <= at, "a write-through was overtaken");
        order.last = at;
        self.published.store(at, Ordering::Release);
    }

    /// Shows each row of some batches that are not published yet.
    fn each_change(&self, batches: &[Pending], show: &mut dyn FnMut(&RowChange<'_>)) {
        for pending in batches {
            self.shards.at_places(pending.places(), |shard, place| {
                let row = shard.at(place.at).expect("a row stays while a batch writes it");
                show(&row.change());
            });
        }
    }

    /// Runs `work` while no write is being published.
    pub(crate) fn between_writes<T>(&self, work: impl FnOnce() -> T) -> T {
        let _order = self.order.lock();
        work()
    }

    /// Forgets what batches that were published have replaced, as far as nobody reads it.
    fn forget_replaced(&self, batches: &mut [Pending]) {
        let needed = self.needed();
        for pending in batches {
            self.shards.at_places(pending.places(), |shard, place| {
                let freed = shard.at(place.at).map_or(0, |row| row.trim(&needed));
                shard.weigh(freed, 0);
            });
            self.trim_ranges(pending.ranges.shards, &needed);
            self.make_room(room::looks_for(pending.memory()));
            pending.close();
        }
    }

    /// The prefixes of the groups that may have rows of a range, in no order. Looks at all groups
    /// that are not slots.
    fn groups_in(&self, family: Family, range: &KeyRange) -> Vec<Box<[u8]>> {
        let may_have = |prefix: &&[u8]| {
            range.is_before_end(prefix)
                && (**prefix >= *range.start || range.start.starts_with(prefix))
        };
        let mut found = Vec::new();
        for (_, mut shard) in self.shards.each() {
            found.extend(shard.prefixes(family).filter(may_have).map(Box::from));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"\0\x01key";

    fn commit(table: &RowTable, value: &[u8]) {
        let mut pending = table.begin();
        table.write(&mut pending, Family::Metadata, KEY, Some(value));
        table.commit(&mut [pending]);
    }

    fn found(table: &RowTable) -> Option<Vec<u8>> {
        table.get_last(Family::Metadata, KEY).ok().flatten().map(|value| value.to_vec())
    }

    #[test]
    fn a_row_that_was_read_does_not_hide_a_write_that_came_in_between() {
        let table = RowTable::new(Bounds::both(1 << 20, 1 << 20));
        let readers = Readers::new();
        let before = table.get_last(Family::Metadata, KEY).unwrap_err();
        commit(&table, b"new");
        table.keep(Family::Metadata, KEY, Some(b"old"), before);
        assert_eq!(found(&table).as_deref(), Some(&b"new"[..]));
        // It is written behind, and leaves.
        table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
        for _ in 0..2 {
            table.shards.of(Family::Metadata, KEY).evict(1, || true);
        }
        assert_eq!(found(&table), None);
        table.keep(Family::Metadata, KEY, Some(b"old"), before);
        assert_eq!(found(&table), None);
        table.keep(Family::Metadata, KEY, Some(b"new"), table.last_published());
        assert_eq!(found(&table).as_deref(), Some(&b"new"[..]));
    }

    #[test]
    fn a_row_that_was_read_does_not_hide_files_that_were_ingested_in_between() {
        let table = RowTable::new(Bounds::both(1 << 20, 1 << 20));
        let before = table.get_last(Family::Metadata, KEY).unwrap_err();
        table.forget(&[(Family::Metadata, KeyRange::prefix(KEY))]);
        table.keep(Family::Metadata, KEY, None, before);
        assert!(table.get_last(Family::Metadata, KEY).is_err());
    }

    #[test]
    fn a_row_that_was_read_is_not_kept_if_its_key_is_long() {
        let table = RowTable::new(Bounds::both(1 << 20, 1 << 20));
        for (len, is_kept) in [(LONG - 1, true), (LONG, false)] {
            let key = vec![1; len];
            let at = table.get_last(Family::Metadata, &key).unwrap_err();
            table.keep(Family::Metadata, &key, Some(b"v"), at);
            assert_eq!(table.get_last(Family::Metadata, &key).is_ok(), is_kept, "{len}");
        }
    }

    #[test]
    fn a_read_is_never_older_than_what_it_takes_from_rocksdb() {
        let table = RowTable::new(Bounds::both(1 << 20, 1 << 20));
        let readers = Readers::new();
        let ((), open) = table.open(&readers, || commit(&table, b"new"));
        assert_eq!(open.at, table.last_published());
    }

    #[test]
    fn a_read_that_stays_open_does_not_hold_what_is_written_while_it_lasts() {
        const ROWS: u16 = 5000;
        let table = RowTable::new(Bounds::both(1 << 20, 64 << 10));
        let readers = Readers::new();
        let ((), _open) = table.open(&readers, || ());
        for number in 0..ROWS {
            // Each is read and then written, as by a command.
            let key = number.to_be_bytes();
            let at = table.get_last(Family::Metadata, &key).unwrap_err();
            table.keep(Family::Metadata, &key, Some(b"old"), at);
            let mut pending = table.begin();
            table.write(&mut pending, Family::Metadata, &key, Some(b"new"));
            table.commit(&mut [pending]);
            if number % 100 == 99 {
                table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
            }
        }
        // The first was found in the very state that the read sees, and stays for it.
        table.release_clean(&readers);
        let held = table.shards.held();
        assert!(held < 128 << 10, "{held}");
    }

    #[test]
    fn what_could_not_be_written_behind_is_written_the_next_time() {
        let table = RowTable::new(Bounds::both(1 << 20, 1 << 20));
        let readers = Readers::new();
        commit(&table, b"one");
        let mut seen = Vec::new();
        let mut note = |rows: &Behind<'_>, done: Result<(), ()>| {
            let mut values = Vec::new();
            let note = |_: &[u8], value: Option<&[u8]>| {
                values.push(value.unwrap().to_vec());
                Ok::<_, ()>(())
            };
            rows.each_of(Family::Metadata, note).unwrap();
            seen.push(values);
            done
        };
        table.drain(&readers, |rows| note(rows, Err(()))).unwrap_err();
        table.drain(&readers, |rows| note(rows, Ok(()))).unwrap();
        commit(&table, b"two");
        table
            .drain(&readers, |rows| {
                // Written again meanwhile: the state of the cut is written, and the rest stays.
                commit(&table, b"three");
                note(rows, Ok(()))
            })
            .unwrap();
        table.drain(&readers, |rows| note(rows, Ok(()))).unwrap();
        table.drain(&readers, |_| Err("no row is dirty")).unwrap();
        assert_eq!(
            seen,
            [[b"one".to_vec()], [b"one".to_vec()], [b"two".to_vec()], [b"three".to_vec()]]
        );
    }
}
