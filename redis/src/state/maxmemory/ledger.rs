//! The stored bytes of the namespaces that have a limit, by slot, in memory.
//!
//! It is a copy of the counts in family `slot_stats`, for all replicas of this store. Each write of
//! such a row updates it, and a scan fills in the others. So it may lack bytes, but it never has
//! too many.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::key;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::slot_stats::SlotRecord;

use crate::process::identity;
use crate::state::slots::SlotSet;

/// No slot stands for more than this, so that a corrupt count cannot overflow a sum.
const MAX_SLOT_BYTES: i64 = 1 << 44;

/// The accounts of all namespaces with a limit.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    by_owner: BTreeMap<u32, Account>,
    /// The slots that must be scanned.
    stale: SlotSet,
    /// Changes whenever a scan that is in progress no longer suffices.
    generation: u64,
}

/// The bytes of one namespace.
#[derive(Debug)]
pub(crate) struct Account {
    /// By stored namespace, and then by slot.
    databases: BTreeMap<u32, Vec<Cell>>,
    /// Their sum. Writers read it without the ledger's lock.
    total: Arc<AtomicU64>,
    /// Grows by every byte that leaves. It starts at random, so that the difference between two
    /// runs of the process is huge.
    pub(crate) freed: u64,
}

/// The bytes of a slot plus one, or 0 until a write or a scan has told them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cell(u64);

impl Cell {
    fn bytes(self) -> u64 {
        self.0.saturating_sub(1)
    }
}

/// What a row of family `slot_stats` says.
pub(crate) struct SlotBytes {
    slot: u16,
    pub(crate) stored: u32,
    cell: Cell,
}

impl SlotBytes {
    /// Reads a row, which is deleted if it has no value. `neoctl verify` reports a corrupt one.
    pub(crate) fn decode(row: &[u8], value: Option<&[u8]>) -> Option<SlotBytes> {
        let (slot, stored) = key::decode_slot_stats(row).ok()?;
        let record = value.and_then(|it| SlotRecord::decode(it).ok()).unwrap_or_default();
        let bytes = record.known_usage().bytes.0.clamp(0, MAX_SLOT_BYTES).cast_unsigned();
        Some(SlotBytes { slot, stored, cell: Cell(bytes + 1) })
    }
}

impl Ledger {
    /// The total of a namespace's account, which is opened if there is none.
    pub(super) fn open(&mut self, owner: u32) -> Arc<AtomicU64> {
        if !self.by_owner.contains_key(&owner) {
            self.mark_stale(SlotRange::ALL);
        }
        let account = self.by_owner.entry(owner).or_insert_with(|| Account {
            databases: BTreeMap::new(),
            total: Arc::default(),
            freed: identity::random(),
        });
        Arc::clone(&account.total)
    }

    /// Closes the other accounts.
    pub(super) fn retain(&mut self, is_kept: impl Fn(u32) -> bool) {
        self.by_owner.retain(|owner, _| is_kept(*owner));
    }

    pub(crate) fn account(&self, owner: u32) -> Option<&Account> {
        self.by_owner.get(&owner)
    }

    /// Follows the write of a row.
    pub(super) fn write(&mut self, owner: u32, row: &SlotBytes) {
        if let Some(account) = self.by_owner.get_mut(&owner) {
            account.update(row, |_| row.cell);
        }
    }

    /// Forgets slots whose rows are deleted or replaced as a range.
    pub(super) fn forget(&mut self, slots: SlotRange) {
        self.mark_stale(slots);
        for account in self.by_owner.values_mut() {
            let cells = account.databases.values_mut().filter_map(|it| it.get_mut(range(slots)));
            let bytes = cells.flatten().map(|cell| std::mem::take(cell).bytes()).sum();
            account.free(bytes);
        }
    }

    fn mark_stale(&mut self, slots: SlotRange) {
        self.stale.insert(slots);
        self.generation += 1;
    }

    /// The slots that must be scanned, if any, and the generation for [`Ledger::finish_scan`].
    pub(crate) fn stale(&self) -> Option<(SlotSet, u64)> {
        (!self.stale.is_empty()).then(|| (self.stale.clone(), self.generation))
    }

    /// Takes what a scan has found, with the owner of each row, unless a write has told it since.
    pub(crate) fn finish_scan(&mut self, generation: u64, rows: &[(u32, SlotBytes)]) {
        if generation != self.generation {
            return;
        }
        self.stale = SlotSet::default();
        for (owner, row) in rows {
            if let Some(account) = self.by_owner.get_mut(owner) {
                account
                    .update(row, |known| if known == Cell::default() { row.cell } else { known });
            }
        }
    }
}

impl Account {
    fn update(&mut self, row: &SlotBytes, update: impl FnOnce(Cell) -> Cell) {
        let empty = || vec![Cell::default(); SLOTS.into()];
        let cells = self.databases.entry(row.stored).or_insert_with(empty);
        let Some(cell) = cells.get_mut(usize::from(row.slot)) else { return };
        let before = cell.bytes();
        *cell = update(*cell);
        match cell.bytes().checked_sub(before) {
            Some(added) => _ = self.total.fetch_add(added, Ordering::Relaxed),
            None => {
                let freed = before - cell.bytes();
                self.free(freed);
            }
        }
    }

    fn free(&mut self, bytes: u64) {
        self.total.fetch_sub(bytes, Ordering::Relaxed);
        self.freed = self.freed.wrapping_add(bytes);
    }

    /// The bytes in these slots.
    pub(crate) fn bytes_in(&self, slots: &SlotSet) -> u64 {
        self.databases.values().map(|cells| sum(cells, slots)).sum()
    }

    /// The stored namespaces that have bytes in these slots.
    pub(crate) fn databases_in(&self, slots: &SlotSet) -> BTreeSet<u32> {
        let occupied = self.databases.iter().filter(|(_, cells)| sum(cells, slots) > 0);
        occupied.map(|(stored, _)| *stored).collect()
    }
}

fn range(slots: SlotRange) -> std::ops::Range<usize> {
    slots.start.into()..slots.end.into()
}

fn sum(cells: &[Cell], slots: &SlotSet) -> u64 {
    let parts = slots.ranges().iter().filter_map(|slots| cells.get(range(*slots)));
    parts.flatten().map(|cell| cell.bytes()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(slot: u16, bytes: u64) -> SlotBytes {
        SlotBytes { slot, stored: 0, cell: Cell(bytes + 1) }
    }

    #[test]
    fn a_scan_never_brings_back_what_was_freed_during_it() {
        let mut ledger = Ledger::default();
        let total = ledger.open(0);
        let found = [(0, row(1, 100)), (0, row(2, 20))];
        let (_, overtaken) = ledger.stale().unwrap();
        ledger.forget(SlotRange { start: 2, end: 3 });
        ledger.finish_scan(overtaken, &found);
        assert_eq!(total.load(Ordering::Relaxed), 0);

        let (_, generation) = ledger.stale().unwrap();
        ledger.write(0, &row(1, 0));
        ledger.finish_scan(generation, &found);
        assert_eq!(total.load(Ordering::Relaxed), 20);
        assert!(ledger.stale().is_none());
    }
}
