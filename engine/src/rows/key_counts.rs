//! A copy of family `slot_stats` in memory, so that counting keys and bytes reads no rows.
//!
//! It is made when a count is first asked for, and from then on every commit updates it. A write
//! that deletes or replaces a range of the family drops it, and the next count makes it again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::key;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::{SlotRecord, Usage};
use parking_lot::{Mutex, MutexGuard};

/// Slots whose counts are allocated and summed together.
const BLOCK: u16 = 128;

/// There is no copy of more blocks, which take 20 MiB. That is enough for 32 large databases.
const MAX_BLOCKS: usize = 4096;

/// The copy, if there is one. Locked after the order of writes, and before any shard.
#[derive(Debug, Default)]
pub(crate) struct KeyCounts(Mutex<State>);

#[derive(Debug, Default)]
pub(crate) enum State {
    /// Another process writes the store, so no copy could follow it.
    #[default]
    NotOwned,
    Missing,
    /// A scan is making it. With a number for that scan, and the rows written since it began.
    Loading(u64, Rows),
    Loaded(Counts),
    /// It would be too large, or a row is corrupt.
    Unfit,
}

/// The numbers of some slots in one namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotTotals {
    /// Their keys.
    pub keys: u64,
    /// What those are known to store.
    pub usage: Usage,
}

impl std::ops::AddAssign for SlotTotals {
    fn add_assign(&mut self, other: SlotTotals) {
        // Corrupt counts may be any number.
        self.keys = self.keys.saturating_add(other.keys);
        self.usage += other.usage;
    }
}

/// By namespace and slot.
type Rows = BTreeMap<(u32, u16), SlotTotals>;

/// The blocks that have any keys, by namespace and first slot.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<(u32, u16), Box<Block>>);

#[derive(Debug)]
struct Block {
    /// The sums over its slots.
    keys: u128,
    usage: Usage,
    slots: [SlotTotals; BLOCK as usize],
}

impl KeyCounts {
    /// Allows a copy: every write of the store passes through this process.
    pub(crate) fn enable(&self) {
        *self.0.lock() = State::Missing;
    }

    /// Drops the copy, because rows change in another way than by a commit.
    pub(crate) fn forget(&self) {
        let mut state = self.0.lock();
        if !matches!(*state, State::NotOwned) {
            *state = State::Missing;
        }
    }

    /// For a commit, which holds it until its rows are published.
    #[inline]
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Looks at the copy, if there is one.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Counts) -> T) -> Option<T> {
        match &*self.0.lock() {
            State::Loaded(counts) => Some(look(counts)),
            _ => None,
        }
    }

    /// Makes the copy if it is missing. `scan` must open a read of the latest state, and add all
    /// rows of the family. It returns `None` if that fails.
    pub(crate) fn load(&self, scan: impl FnOnce(&mut Counts) -> Option<()>) {
        static SCANS: AtomicU64 = AtomicU64::new(0);
        let number = {
            let mut state = self.0.lock();
            if !matches!(*state, State::Missing) {
                return;
            }
            let number = SCANS.fetch_add(1, Ordering::Relaxed);
            *state = State::Loading(number, Rows::new());
            number
        };
        // The read opens only now, so it sees every write that is not noted.
        let mut counts = Counts::default();
        let scanned = scan(&mut counts);
        let mut state = self.0.lock();
        let State::Loading(current, written) = &*state else { return };
        if *current != number {
            return;
        }
        let updated = scanned.and_then(|()| {
            written.iter().try_for_each(|(row, totals)| counts.set(*row, *totals))?;
            Some(counts)
        });
        *state = updated.map_or(State::Unfit, State::Loaded);
    }
}

impl State {
    /// Notes a row of the family that is being committed. `None` deletes it.
    pub(crate) fn note(&mut self, row: &[u8], value: Option<&[u8]>) {
        let noted = match self {
            State::Loading(_, written) => decode(row, value).map(|row| written.extend([row])),
            State::Loaded(counts) => {
                decode(row, value).and_then(|(row, totals)| counts.set(row, totals))
            }
            State::NotOwned | State::Missing | State::Unfit => return,
        };
        if noted.is_none() {
            *self = State::Unfit;
        }
    }
}

/// The namespace, slot and numbers of a row. `None` if it is corrupt.
pub(crate) fn decode(row: &[u8], value: Option<&[u8]>) -> Option<((u32, u16), SlotTotals)> {
    let (slot, namespace) = key::decode_slot_stats(row).ok()?;
    let record = value.map(SlotRecord::decode).transpose().ok()?.unwrap_or_default();
    Some(((namespace, slot), SlotTotals { keys: record.keys, usage: record.known_usage() }))
}

impl Counts {
    /// Adds a row that a scan has found. `None` if it is corrupt, or there is no room.
    pub(crate) fn add(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        let (row, totals) = decode(row, Some(value))?;
        self.set(row, totals)
    }

    /// `None` if there is no room.
    fn set(&mut self, (namespace, slot): (u32, u16), new: SlotTotals) -> Option<()> {
        let name = (namespace, slot - slot % BLOCK);
        let block = self.0.entry(name).or_insert_with(|| {
            let slots = [SlotTotals::default(); BLOCK as usize];
            Box::new(Block { keys: 0, usage: Usage::default(), slots })
        });
        let old = std::mem::replace(block.slots.get_mut(usize::from(slot % BLOCK))?, new);
        block.keys = block.keys - u128::from(old.keys) + u128::from(new.keys);
        block.usage += new.usage - old.usage;
        if block.keys == 0 {
            self.0.remove(&name);
        }
        (self.0.len() <= MAX_BLOCKS).then_some(())
    }

    /// The keys of a namespace in these slots. `None` if corrupt counts add up to too many.
    pub(crate) fn sum(&self, namespace: u32, slots: SlotRange) -> Option<u64> {
        let first = (namespace, slots.start - slots.start % BLOCK);
        let mut sum = 0;
        for (&(_, start), block) in self.0.range(first..(namespace, slots.end.max(slots.start))) {
            sum += match is_within(start, slots) {
                true => block.keys,
                false => block.each(start, slots).map(|slot| u128::from(slot.keys)).sum(),
            };
        }
        u64::try_from(sum).ok()
    }

    /// Shows `add` the numbers of these slots, in parts of one namespace each.
    pub(crate) fn visit(&self, slots: SlotRange, add: &mut impl FnMut(u32, SlotTotals)) {
        for (&(namespace, start), block) in &self.0 {
            if is_within(start, slots) {
                let keys = u64::try_from(block.keys).unwrap_or(u64::MAX);
                add(namespace, SlotTotals { keys, usage: block.usage });
            } else {
                block.each(start, slots).for_each(|slot| add(namespace, *slot));
            }
        }
    }
}

/// Whether the block that begins at `start` lies within these slots.
fn is_within(start: u16, slots: SlotRange) -> bool {
    slots.start <= start && start + BLOCK <= slots.end
}

impl Block {
    /// Those of these slots that have keys. It begins at `start`.
    fn each(&self, start: u16, slots: SlotRange) -> impl Iterator<Item = &SlotTotals> {
        let wanted = self.slots.iter().take(slots.end.saturating_sub(start).into());
        wanted.skip(slots.start.saturating_sub(start).into()).filter(|slot| slot.keys > 0)
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::count::{Count, signed};
    use neokv_encoding::family::Family;
    use neokv_encoding::slot_stats::SlotStats;

    use super::*;
    use crate::{Durability, Engine, Options, Read};

    #[test]
    fn the_copy_agrees_with_the_rows_after_every_kind_of_write() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let mut model = Rows::new();
        for step in 0..300 {
            let mut batch = engine.batch();
            if step % 50 == 49 {
                let gone = SlotRange { start: random.u16(..200), end: random.u16(200..400) };
                let (start, end) = key::slot_bounds(gone);
                batch.delete_range(Family::SlotStats, start, end);
                model.retain(|(_, slot), _| !gone.contains(*slot));
            }
            for _ in 0..20 {
                let namespace = random.u32(..2);
                let slot = random.u16(..400);
                let row = key::slot_stats(slot, namespace);
                // Namespace 0 gets blocks in which every slot has keys.
                if namespace == 1 && random.bool() {
                    batch.delete(Family::SlotStats, row);
                    model.remove(&(namespace, slot));
                } else {
                    let keys = random.u64(1..1000);
                    let usage = Usage { bytes: signed(random.usize(..9000)), ..Usage::default() };
                    let record = SlotRecord { keys, usage: Count::Exact(usage) };
                    batch.put(Family::SlotStats, row, record.encode());
                    model.insert((namespace, slot), SlotTotals { keys, usage });
                }
            }
            match random.u8(..8) {
                0 => engine.write(batch, Durability::Buffered).unwrap(),
                _ => engine.write_behind(vec![batch]).unwrap(),
            }
            // An abandoned batch changes nothing.
            engine.batch().put(Family::SlotStats, key::slot_stats(1, 0), [0]);
            let namespace = random.u32(..2);
            let slots = SlotRange { start: random.u16(..200), end: random.u16(200..500) };
            let rows = model.range((namespace, slots.start)..(namespace, slots.end));
            let mut sum = SlotTotals::default();
            rows.for_each(|(_, totals)| sum += *totals);
            assert_eq!(engine.snapshot().latest_key_count(namespace, slots), Some(sum.keys));
            let totals = engine.slot_totals(&[slots]).unwrap();
            assert_eq!(totals.get(&namespace).copied().unwrap_or_default(), sum);
        }
    }

    #[test]
    fn a_write_during_the_first_scan_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        engine.0.rows.key_counts.load(|counts| {
            let before = engine.snapshot();
            let mut batch = engine.batch();
            batch.put(Family::SlotStats, key::slot_stats(7, 0), SlotStats { keys: 3 }.encode());
            engine.write_behind(vec![batch]).unwrap();
            before.scan_key_counts(counts)
        });
        assert_eq!(engine.snapshot().latest_key_count(0, SlotRange::ALL), Some(3));
    }
}
