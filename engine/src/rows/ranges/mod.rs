//! Complete ranges: key ranges of which the cache has *every* row. A scan or a look-up inside one
//! touches neither RocksDB nor the single rows of the table, and so meets no tombstone.
//!
//! ```text
//! a small hash    [ a b c d ─────────────────────────────────)
//! a long queue    [ ─── popped ─── w x y z )  only in RocksDB …
//! ```
//!
//! A collection is complete from its first write, and [scans](crate::read::scan) add what they have
//! read. Outside collections a range holds no rows: it only covers a run of tombstones.
//!
//! A range is only a copy. The table and RocksDB still have every row, so dropping a range costs
//! time and never changes a result. Ranges make HGETALL of a hash in rows 2.4 times as fast, and
//! emptying a sorted set with ZPOPMIN ten times.
//!
//! **The invariant.** A current range shows its keys in every state from its [stamp](Stamp) on, as
//! batches see them. A [retired] one shows them in the states between two writes.
//!
//! * A batch writes to a copy of the range, which gets the batch's stamp. The original is retired.
//! * Any other change cuts the key out: a long row, a second batch in the same range, a write that
//!   is taken back, a write past the table. Range deletes and installed files drop their ranges.
//! * A scan reads its own state, which may be old by then. The rows that were written since are
//!   still in the table ([`Survey`]), and are cut out before anybody uses the new range.
//!
//! A writer changes its row and then looks for a range; a scan adds its range and then looks for
//! rows. So at least one of them sees the other.

mod block;
mod retired;
mod set;
mod shard;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use hashbrown::HashTable;
use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::block::Block;
use self::retired::{PENDING, SetId, Stamp};
use self::shard::RangeShard;
pub(crate) use self::shard::SetName;
use super::needed::Needed;
use super::pending::Pending;
use super::room::{Held, LOOKS};
use super::shard::{Looked, SHARDS, short};
use super::stats::Lookups;
use super::{RowTable, Sight, Value};
use crate::base::per_family::PerFamily;
use crate::base::range::{Direction, FamilyRanges, KeyRange};
use crate::rocks::families;
use crate::rows::readers::{ReaderTicket, Readers};

/// The ranges of all column families.
#[derive(Debug)]
pub(super) struct Ranges {
    /// Never locked while a shard of rows is.
    shards: Box<[Mutex<RangeShard>]>,
    /// Whether a column family has ever had a range. Until then its writes take no lock.
    is_used: PerFamily<AtomicBool>,
    /// Counts the writes that were taken back, which leave no trace in the table.
    taken_back: AtomicU64,
    /// The last write that has been written back, and whose rows may have left the table.
    pub(super) written_back: AtomicU64,
    /// Their part of the table's memory.
    pub(super) held: Held,
}

/// What a batch knows about ranges.
#[derive(Debug, Default)]
pub(super) struct BatchRanges {
    stamp: OnceLock<Stamp>,
    /// The shards in which it may have retired blocks, a bit for each.
    pub(super) shards: u64,
    /// The versions of collections that have no rows but those of this batch.
    pub(super) new_versions: Range<u64>,
    /// The hashes of those that it has written to.
    pub(super) created: HashTable<u64>,
}

impl BatchRanges {
    fn stamp(&self) -> &Stamp {
        self.stamp.get_or_init(|| Stamp::Batch(Arc::new(AtomicU64::new(PENDING))))
    }

    /// Whether a range may wait for its end.
    pub(super) fn is_open(&self) -> bool {
        self.stamp.get().is_some_and(|stamp| stamp.number() == PENDING)
    }

    /// Its ranges show the state after this write. The caller holds the lock that orders writes.
    pub(super) fn end(&self, at: u64) {
        if let Some(Stamp::Batch(number)) = self.stamp.get() {
            number.store(at, Ordering::Release);
        }
    }

    /// Whether this is the first write to a new collection.
    fn creates(&mut self, SetName { id, prefix }: SetName<'_>) -> bool {
        let is_first = families::has_version_in(id.family, prefix, &self.new_versions)
            && self.created.find(id.hash, |hash| *hash == id.hash).is_none();
        if is_first {
            self.created.insert_unique(id.hash, id.hash, |hash| *hash);
        }
        is_first
    }
}

/// Who reads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scanner<'a> {
    /// A read of the state as of a write.
    AsOf(u64),
    /// A batch.
    Batch(&'a Pending),
}

impl Scanner<'_> {
    pub(crate) fn sight(self) -> Sight {
        match self {
            Scanner::AsOf(at) => Sight::AsOf(at),
            Scanner::Batch(_) => Sight::Batch,
        }
    }

    /// The last write that it sees.
    fn at(self) -> u64 {
        if let Scanner::AsOf(at) = self { at } else { PENDING }
    }
}

/// A read of what may become a range. While it lasts, newly written rows stay in the table.
pub(crate) struct Survey<'a> {
    scanner: Scanner<'a>,
    /// The last write that it is sure to see.
    at: u64,
    /// Whether rows of later writes may have left the table before it began.
    is_late: bool,
    /// [`Ranges::taken_back`] at its start.
    taken_back: u64,
    _registration: ReaderTicket<'a>,
}

impl Ranges {
    pub(super) fn new() -> Ranges {
        let (is_used, taken_back, written_back, held) = Default::default();
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Ranges { shards, is_used, taken_back, written_back, held }
    }

    #[inline]
    fn lock(&self, number: u32) -> MutexGuard<'_, RangeShard> {
        match self.shards.get(number as usize) {
            Some(shard) => shard.lock(),
            None => unreachable!("there are exactly {SHARDS} shards"),
        }
    }

    #[inline]
    fn is_used(&self, family: Family) -> bool {
        self.is_used.get(family).load(Ordering::SeqCst)
    }

    fn set_used(&self, family: Family) {
        if !self.is_used(family) {
            self.is_used.get(family).store(true, Ordering::SeqCst);
        }
    }

    /// The rows of each shard, and what it has counted.
    pub(super) fn counts(&self) -> impl Iterator<Item = (usize, Lookups)> {
        self.shards.iter().map(Mutex::lock).map(|shard| (shard.size.rows, shard.lookups))
    }
}

/// The number of a set's shard.
fn shard_of(name: SetName<'_>) -> u32 {
    short(name.id.hash >> 32) % u32::from(SHARDS)
}

impl RowTable {
    /// Whether scans of a range use complete ranges. Those across collections do not: they read
    /// everything once, and each of their seeks lists all groups.
    pub(crate) fn tracks(&self, family: Family, range: &KeyRange) -> bool {
        // Only the owner of a store, which has room for rows, knows of every write.
        self.bounds.rows > 0
            && Family::DATA.contains(&family)
            && (!families::has_prefix_filter(family) || families::in_one_collection(range))
    }

    /// The set that a key belongs to.
    #[inline]
    pub(crate) fn set_of<'k>(&self, family: Family, key: &'k [u8]) -> SetName<'k> {
        let prefix =
            if families::has_prefix_filter(family) { families::collection_of(key) } else { &[] };
        SetName { id: SetId { hash: self.shards.hash(family, prefix), family }, prefix }
    }

    /// An element's value, if a range has its key.
    #[inline]
    pub(crate) fn get_in_range(
        &self,
        family: Family,
        key: &[u8],
        scanner: Scanner<'_>,
    ) -> Option<Option<Value>> {
        let is_element = families::has_prefix_filter(family) && !families::in_no_collection(key);
        if is_element { self.get_element(family, key, scanner.at()) } else { None }
    }

    fn get_element(&self, family: Family, key: &[u8], at: u64) -> Option<Option<Value>> {
        let name = self.set_of(family, key);
        let mut shard = self.ranges.lock(shard_of(name));
        let block = shard.ahead(name, (key, Direction::Forward), at, false)?;
        let value = block.find(key).ok().map(|row| Value::copy_of(block.row(row).1));
        shard.lookups.count(true);
        Some(value)
    }

    /// The range that is directly ahead of a scan.
    pub(crate) fn range_ahead(
        &self,
        name: SetName<'_>,
        from: (&[u8], Direction),
        scanner: Scanner<'_>,
    ) -> Option<Arc<Block>> {
        let mut shard =
            self.ranges.is_used(name.id.family).then(|| self.ranges.lock(shard_of(name)))?;
        shard.ahead(name, from, scanner.at(), !name.prefix.is_empty()).cloned()
    }

    /// The hash by which the doorkeeper knows a scan's miss at a boundary, and whether the
    /// collection has no range at all. Then every boundary counts as the same.
    pub(crate) fn miss_at(&self, name: SetName<'_>, from: &[u8]) -> (u64, bool) {
        let is_cold = self.ranges.lock(shard_of(name)).set(name).is_none();
        (if is_cold { name.id.hash } else { self.shards.hash(name.id.family, from) }, is_cold)
    }

    /// The keys from a boundary up to `limit`, or up to the next edge of a range.
    pub(crate) fn until_edge(
        &self,
        name: SetName<'_>,
        (from, direction): (&[u8], Direction),
        limit: &[u8],
        scanner: Scanner<'_>,
    ) -> KeyRange {
        let shard = self.ranges.lock(shard_of(name));
        let current = shard.set(name).and_then(|set| set.next_edge(from, direction));
        let retired = shard.retired.as_of(name.id, scanner.at());
        let edges = retired.map(|block| block.exit(direction.opposite())).chain(current);
        match direction {
            Direction::Forward => {
                KeyRange::new(from, edges.filter(|it| *it > from).fold(limit, Ord::min))
            }
            Direction::Reverse => {
                KeyRange::new(edges.filter(|it| *it < from).fold(limit, Ord::max), from)
            }
        }
    }

    /// Must be called before the rows of a new range are read.
    pub(crate) fn survey<'a>(&self, readers: &'a Readers, scanner: Scanner<'a>) -> Survey<'a> {
        let registration = readers.enter();
        let taken_back = self.ranges.taken_back.load(Ordering::SeqCst);
        let at = scanner.at().min(self.last_published());
        let is_late = at < self.ranges.written_back.load(Ordering::SeqCst);
        Survey { scanner, at, is_late, taken_back, _registration: registration }
    }

    /// Adds a range that a survey has read.
    pub(crate) fn add_range(&self, survey: &Survey<'_>, name: SetName<'_>, block: &Arc<Block>) {
        let (family, needed) = (name.id.family, self.needed());
        let (since, batch) = match survey.scanner {
            Scanner::AsOf(at) => (Stamp::At(at), None),
            Scanner::Batch(pending) => (pending.ranges.stamp().clone(), Some(pending.number())),
        };
        self.ranges.set_used(family);
        self.change_ranges(shard_of(name), |shard| {
            shard.edit(name, |set, retired| {
                let taken_back = self.ranges.taken_back.load(Ordering::SeqCst);
                let is_stale = survey.is_late
                    || self.through.load(Ordering::SeqCst) > survey.at
                    || batch.is_some() && taken_back != survey.taken_back;
                if !is_stale && set.add(Arc::clone(block), since) {
                    let range = KeyRange::new(block.start(), block.end());
                    let sight = Sight::After(survey.at, batch);
                    let mut newer = self.walk(family, &range, Direction::Forward, sight);
                    while let Some((key, _)) = newer.row() {
                        set.cut(key);
                        newer.step();
                    }
                    set.join_at(block.end(), retired);
                    set.join_at(block.start(), retired);
                } else if batch.is_none() {
                    retired.push_state(name.id, Arc::clone(block), survey.at);
                }
                retired.trim(&needed);
            });
        });
        // It may have to displace many short rows.
        self.make_room(LOOKS * block.weight() / 64);
    }

    /// Brings the ranges up to date with a row that the table has just been given. Returns whether
    /// a range has it.
    #[inline]
    pub(super) fn write_ranges(
        &self,
        batch: &mut BatchRanges,
        family: Family,
        row: (&[u8], Option<&[u8]>),
    ) -> bool {
        if families::has_prefix_filter(family) {
            return self.write_element(batch, family, row);
        }
        if self.ranges.is_used(family) && row.1.is_some() {
            self.cut_key(family, row.0);
        }
        false
    }

    fn write_element(
        &self,
        batch: &mut BatchRanges,
        family: Family,
        row: (&[u8], Option<&[u8]>),
    ) -> bool {
        let name = self.set_of(family, row.0);
        let is_new = batch.creates(name) && RowTable::fits(row.0.len()) && self.bounds.rows > 0;
        self.ranges.set_used(family);
        self.change_ranges(shard_of(name), |shard| {
            let (stamp, mut is_copied) = (batch.stamp(), false);
            shard.retired.overtake(name.id, row.0, Some(stamp));
            shard.edit(name, |set, retired| {
                if is_new {
                    let all = (name.prefix, &prefix_end(name.prefix)[..]);
                    let block = Block::new(all.0..all.1, name.prefix.len(), std::iter::empty());
                    set.add(Arc::new(block), stamp.clone());
                }
                is_copied = set.write(row, stamp, retired);
            });
            batch.shards |= u64::from(shard.retired.bytes > 0) << shard_of(name);
            is_copied
        })
    }

    /// Takes a key out of all ranges.
    pub(super) fn cut_key(&self, family: Family, key: &[u8]) {
        if self.ranges.is_used(family) {
            let name = self.set_of(family, key);
            self.change_ranges(shard_of(name), |shard| {
                shard.retired.overtake(name.id, key, None);
                shard.edit(name, |set, _| set.cut(key));
            });
        }
    }

    /// The same for a key whose write was taken back.
    pub(super) fn cut_taken_back(&self, family: Family, key: &[u8]) {
        self.ranges.taken_back.fetch_add(1, Ordering::SeqCst);
        self.cut_key(family, key);
    }

    /// Drops the ranges that overlap deleted or replaced ones.
    pub(super) fn forget_ranges(&self, ranges: &FamilyRanges) {
        (0..SHARDS).for_each(|it| self.change_ranges(it.into(), |shard| shard.forget(ranges)));
    }

    /// Drops the retired blocks that nobody reads, in the shards whose bits are set.
    pub(super) fn trim_ranges(&self, mut shards: u64, needed: &Needed) {
        while shards != 0 {
            self.change_ranges(shards.trailing_zeros(), |shard| shard.retired.trim(needed));
            shards &= shards - 1;
        }
    }

    /// Looks at up to `most` ranges of a shard, and evicts unused ones until `bytes` are freed.
    pub(super) fn evict_ranges(&self, shard: u32, most: usize, bytes: usize) -> Looked {
        self.change_ranges(shard, |shard| shard.evict(most, bytes))
    }

    /// Changes a shard, and counts its memory.
    #[inline]
    fn change_ranges<T>(&self, number: u32, change: impl FnOnce(&mut RangeShard) -> T) -> T {
        let mut shard = self.ranges.lock(number);
        let before = shard.weight();
        let result = change(&mut shard);
        if shard.weight() != before {
            self.shards.weigh(before, shard.weight());
            self.ranges.held.change(before, shard.weight());
        }
        result
    }
}

#[cfg(test)]
mod tests;
