//! The stored bytes of each namespace, in memory.
//!
//! The slots are divided into **spans** of 64, and at the bounds of this store's Regions. A
//! **cell** holds the [`Tally`] of one database in one span:
//!
//! ```text
//! unknown span ──its key counts──► unmeasured cell ──a scan──► measured cell ◄──┐
//!      ▲                                                            │ writes    │ a scan
//!      └── a flush, a snapshot, a split                             └─► doubt ──┘
//! ```
//!
//! Nothing of it is stored or replicated, so it holds for data of any release, and apply does not
//! depend on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::slot::{SLOTS, SlotRange};

use super::tally::{Change, Tally};
use crate::state::slots::SlotSet;

/// Slots of a span that no Region's bound divides.
const SPAN_SLOTS: u16 = 64;

/// Fewer measured cells say too little about the others.
const MIN_SAMPLE: usize = 16;

/// The name of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct CellId {
    /// The first slot of its span.
    pub(crate) start: u16,
    /// The stored namespace of its database.
    pub(crate) stored: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cell {
    tally: Tally,
    /// By about how many bytes the writes since its last scan may have made the tally wrong.
    doubt: u64,
    /// Its number of keys, until a scan has measured them.
    unmeasured_keys: u64,
    /// Whether a scan has measured it. If not, it may have only the writes since a flush or start.
    is_measured: bool,
    /// The last write that it knows of.
    last_write: u64,
    /// Changes whenever a scan that is in progress no longer applies.
    serial: u64,
}

/// The bytes of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    pub(crate) measured: u64,
    /// An estimate for the keys that were not measured yet. No limit counts it.
    pub(crate) assumed: u64,
}

/// What another store has reported of the slots that it leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) slots: SlotSet,
    pub(crate) by_owner: BTreeMap<u32, Bytes>,
    /// Whether all keys in the slots were measured, and the report is recent.
    pub(crate) is_complete: bool,
}

/// A scan of one cell, in progress.
pub(crate) struct Scan {
    pub(crate) slots: SlotRange,
    owner: u32,
    id: CellId,
    /// The cell as of the scan's snapshot.
    before: Cell,
}

/// The cells of all databases of one namespace.
#[derive(Debug, Default)]
struct Usage {
    cells: BTreeMap<CellId, Cell>,
    /// The measured bytes in the whole cluster. Writers read it without the census's lock.
    total: Arc<AtomicU64>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Census {
    /// The first slot of each span.
    bounds: BTreeSet<u16>,
    by_owner: BTreeMap<u32, Usage>,
    /// The slots whose keys must be counted again, and those that are being counted.
    unknown: SlotSet,
    counting: SlotSet,
    /// The slots of the replicas here. For all others, the reports count in place of the cells.
    local: SlotSet,
    /// By store. No two of them overlap, and none overlaps `local`.
    reports: BTreeMap<u64, Report>,
    last_serial: u64,
}

impl Default for Census {
    fn default() -> Census {
        Census {
            bounds: (0..SLOTS).step_by(SPAN_SLOTS.into()).collect(),
            by_owner: BTreeMap::new(),
            unknown: SlotSet::all(),
            counting: SlotSet::default(),
            local: SlotSet::default(),
            reports: BTreeMap::new(),
            last_serial: 0,
        }
    }
}

impl Census {
    /// The cell of a database's keys in a slot.
    pub(crate) fn cell_of(&self, slot: u16, stored: u32) -> CellId {
        CellId { start: self.span_of(slot).start, stored }
    }

    fn span_of(&self, slot: u16) -> SlotRange {
        let start = self.bounds.range(..=slot).next_back().copied().unwrap_or(0);
        let end = self.bounds.range(start + 1..).next().copied().unwrap_or(SLOTS);
        SlotRange { start, end }
    }

    /// Changes a cell, and keeps its namespace's total in step.
    fn update(&mut self, owner: u32, id: CellId, change: impl FnOnce(&mut Cell)) {
        let usage = self.by_owner.entry(owner).or_default();
        self.last_serial += 1;
        let serial = self.last_serial;
        let cell = usage.cells.entry(id).or_insert(Cell { serial, ..Cell::default() });
        let before = cell.tally.bytes();
        change(cell);
        if self.local.contains(id.start) {
            let others = usage.total.load(Ordering::Relaxed).saturating_sub(before);
            usage.total.store(others.saturating_add(cell.tally.bytes()), Ordering::Relaxed);
        }
    }

    /// Adds up the totals again.
    fn recount(&mut self) {
        let reported = self.reports.values().flat_map(|report| report.by_owner.keys());
        for owner in Vec::from_iter(reported.copied()) {
            self.by_owner.entry(owner).or_default();
        }
        for (owner, usage) in &self.by_owner {
            let here = usage.cells_in(&self.local).map(|cell| cell.tally.bytes());
            let elsewhere = self.reported(*owner).map(|bytes| bytes.measured);
            let total = here.chain(elsewhere).fold(0, u64::saturating_add);
            usage.total.store(total, Ordering::Relaxed);
        }
    }

    fn reported(&self, owner: u32) -> impl Iterator<Item = &Bytes> {
        self.reports.values().filter_map(move |report| report.by_owner.get(&owner))
    }

    /// Follows the write with this number.
    pub(super) fn follow(&mut self, owner: u32, id: CellId, change: &Change, write: u64) {
        self.update(owner, id, |cell| {
            cell.doubt = cell.doubt.saturating_add(cell.tally.follow(change));
            cell.last_write = write;
        });
    }

    /// Drops what it knows of these spans, for the databases that `is_chosen` names.
    pub(crate) fn forget(&mut self, slots: &SlotSet, is_chosen: impl Fn(u32) -> bool) {
        let mut spans = SlotSet::default();
        for range in slots.ranges() {
            let start = self.span_of(range.start).start;
            spans.insert(SlotRange { start, end: self.span_of(range.end - 1).end });
        }
        for usage in self.by_owner.values_mut() {
            usage.cells.retain(|id, _| !(spans.contains(id.start) && is_chosen(id.stored)));
        }
        spans.ranges().iter().for_each(|span| self.unknown.insert(*span));
        self.recount();
    }

    /// Takes note of the slots of this store's replicas. Returns the slots that have none.
    pub(crate) fn set_replicas(&mut self, replicas: &[SlotRange]) -> SlotSet {
        let bounds = replicas.iter().flat_map(|slots| [slots.start, slots.end]);
        let new = Vec::from_iter(bounds.filter(|it| *it < SLOTS && !self.bounds.contains(it)));
        if !new.is_empty() {
            // A tally cannot be divided.
            self.forget(&new.iter().map(|bound| self.span_of(*bound)).collect(), |_| true);
            self.bounds.extend(new);
        }
        let local = SlotSet::from_iter(replicas.iter().copied());
        if local.ranges() != self.local.ranges() {
            self.reports.retain(|_, report| !overlap(&report.slots, &local));
            self.local = local;
            self.recount();
        }
        let mut missing = SlotSet::all();
        self.local.ranges().iter().for_each(|slots| missing.remove(*slots));
        missing
    }

    /// Takes a store's report. That of a failed leader stays until its successor reports.
    pub(crate) fn adopt(&mut self, store: u64, report: Report) {
        // A replica has arrived since the question.
        if overlap(&report.slots, &self.local) {
            return;
        }
        self.reports.retain(|_, older| !overlap(&older.slots, &report.slots));
        self.reports.insert(store, report);
        self.recount();
    }

    /// Marks the reports of the stores that `is_old` names as estimates. Their bytes still count,
    /// so that limits hold.
    pub(crate) fn outdate(&mut self, is_old: impl Fn(u64) -> bool) {
        for (store, report) in &mut self.reports {
            report.is_complete &= !is_old(*store);
        }
    }

    /// Whether the keys of some slots must be counted.
    pub(crate) fn has_unknown(&self) -> bool {
        !self.is_counted(&SlotSet::all())
    }

    /// Whether a namespace has keys that were counted, and not measured yet.
    pub(crate) fn has_unmeasured(&self, owner: u32) -> bool {
        self.by_owner.get(&owner).is_some_and(|usage| !usage.is_measured(&SlotSet::all()))
    }

    /// Returns the slots whose keys must be counted for [`Census::finish_count`], if there are any.
    pub(crate) fn begin_count(&mut self) -> Option<SlotSet> {
        // Those of a count that has failed are still here.
        for slots in std::mem::take(&mut self.unknown).ranges() {
            self.counting.insert(*slots);
        }
        (!self.counting.is_empty()).then(|| self.counting.clone())
    }

    /// Marks the cells with these numbers of keys, by slot and stored namespace, as unmeasured.
    pub(crate) fn finish_count(&mut self, counts: &[KeyCount], owner_of: impl Fn(u32) -> u32) {
        let mut by_cell = BTreeMap::<CellId, u64>::new();
        for count in counts {
            let keys = by_cell.entry(self.cell_of(count.slot, count.stored)).or_default();
            *keys = keys.saturating_add(count.keys);
        }
        // A cell without keys may have followed the deletes of keys that it never had.
        let known = self.by_owner.values().flat_map(|usage| usage.cells.keys());
        for id in known.filter(|id| self.counting.contains(id.start)) {
            by_cell.entry(*id).or_insert(1);
        }
        for (id, keys) in by_cell {
            self.update(owner_of(id.stored), id, |cell| {
                // A flush leaves the cells of other databases as they are.
                if !cell.is_measured {
                    cell.unmeasured_keys = keys;
                }
            });
        }
        self.counting = SlotSet::default();
    }

    /// The next cells to scan, of the namespaces that `is_chosen` names by their id and their doubt
    /// in bytes. Each namespace gets up to `most`, unmeasured ones first.
    pub(crate) fn plan(
        &self,
        most: usize,
        is_chosen: impl Fn(u32, u64) -> bool,
    ) -> Vec<(u32, CellId)> {
        let doubt = |cell: &Cell| if cell.unmeasured_keys > 0 { u64::MAX } else { cell.doubt };
        let mut plan = Vec::new();
        for (owner, usage) in &self.by_owner {
            if !is_chosen(*owner, usage.cells.values().map(doubt).fold(0, u64::saturating_add)) {
                continue;
            }
            let mut due = Vec::from_iter(usage.cells.iter().filter(|(_, cell)| doubt(cell) > 0));
            due.sort_by_key(|(_, cell)| std::cmp::Reverse((cell.unmeasured_keys, cell.doubt)));
            plan.extend(due.into_iter().take(most).map(|(id, _)| (*owner, *id)));
        }
        plan
    }

    /// Begins to scan a cell on a snapshot that ends with this write. `None` if the cell is gone,
    /// or has followed a later write, which would then be lost.
    pub(crate) fn begin_scan(&self, owner: u32, id: CellId, last_write: u64) -> Option<Scan> {
        let before = *self.by_owner.get(&owner)?.cells.get(&id)?;
        let slots = self.span_of(id.start);
        (before.last_write <= last_write).then_some(Scan { slots, owner, id, before })
    }

    /// Takes what a scan has found, and keeps the changes of the writes since its snapshot.
    pub(crate) fn finish_scan(&mut self, scan: &Scan, found: Tally) {
        let Scan { owner, id, before, .. } = *scan;
        let cell = self.by_owner.get(&owner).and_then(|usage| usage.cells.get(&id));
        if cell.is_none_or(|cell| cell.serial != before.serial) {
            return;
        }
        let serial = self.last_serial + 1;
        self.update(owner, id, |cell| {
            cell.tally -= before.tally;
            cell.tally += found;
            cell.doubt = cell.doubt.saturating_sub(before.doubt);
            cell.unmeasured_keys = 0;
            cell.is_measured = true;
            cell.serial = serial;
        });
    }

    /// The counter of a namespace's measured bytes in the whole cluster.
    pub(super) fn counter(&mut self, owner: u32) -> Arc<AtomicU64> {
        Arc::clone(&self.by_owner.entry(owner).or_default().total)
    }

    /// The bytes of a namespace in the whole cluster, and whether they are complete and recent.
    pub(crate) fn total(&self, owner: u32) -> (Bytes, bool) {
        let usage = self.by_owner.get(&owner);
        let mut bytes = usage.map(|usage| usage.bytes_in(&self.local)).unwrap_or_default();
        for reported in self.reported(owner) {
            bytes.measured = bytes.measured.saturating_add(reported.measured);
            bytes.assumed = bytes.assumed.saturating_add(reported.assumed);
        }
        let is_complete = self.has_all_reports()
            && self.is_counted(&self.local)
            && usage.is_none_or(|usage| usage.is_measured(&self.local));
        (bytes, is_complete)
    }

    /// Whether every slot has a replica here, or a complete report.
    pub(crate) fn has_all_reports(&self) -> bool {
        let mut known = self.local.clone();
        let complete = self.reports.values().filter(|report| report.is_complete);
        complete.flat_map(|report| report.slots.ranges()).for_each(|slots| known.insert(*slots));
        known.covers(SlotRange::ALL)
    }

    fn is_counted(&self, slots: &SlotSet) -> bool {
        !overlap(&self.unknown, slots) && !overlap(&self.counting, slots)
    }

    /// What the replicas here hold in these slots.
    pub(crate) fn report(&self, slots: SlotSet) -> Report {
        let by_owner = self.by_owner.iter().map(|(owner, it)| (*owner, it.bytes_in(&slots)));
        Report {
            by_owner: by_owner.filter(|(_, bytes)| *bytes != Bytes::default()).collect(),
            is_complete: self.is_counted(&slots)
                && self.by_owner.values().all(|usage| usage.is_measured(&slots)),
            slots,
        }
    }

    /// The namespaces that it has heard of.
    pub(crate) fn owners(&self) -> Vec<u32> {
        self.by_owner.keys().copied().collect()
    }

    /// The sum of a namespace's cells in these slots, and the databases that have keys there.
    pub(crate) fn tally(&self, owner: u32, slots: &SlotSet) -> (Tally, BTreeSet<u32>) {
        let mut sum = Tally::default();
        let mut databases = BTreeSet::new();
        let cells = self.by_owner.get(&owner).into_iter().flat_map(|usage| &usage.cells);
        for (id, cell) in cells.filter(|(id, _)| slots.contains(id.start)) {
            sum += cell.tally;
            databases.extend((cell.tally.bytes() > 0).then_some(id.stored));
        }
        (sum, databases)
    }
}

/// One row of family `slot_stats`.
pub(crate) struct KeyCount {
    pub(crate) slot: u16,
    pub(crate) stored: u32,
    pub(crate) keys: u64,
}

impl Usage {
    fn cells_in(&self, slots: &SlotSet) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(|(id, _)| slots.contains(id.start)).map(|(_, cell)| cell)
    }

    fn is_measured(&self, slots: &SlotSet) -> bool {
        self.cells_in(slots).all(|cell| cell.unmeasured_keys == 0)
    }

    fn bytes_in(&self, slots: &SlotSet) -> Bytes {
        let measured = self.cells_in(slots).map(|cell| cell.tally.bytes());
        let keys = self.cells_in(slots).map(|cell| cell.unmeasured_keys);
        let assumed = match keys.fold(0, u64::saturating_add) {
            0 => 0,
            keys => keys.saturating_mul(self.typical_key_bytes()),
        };
        Bytes { measured: measured.fold(0, u64::saturating_add), assumed }
    }

    /// The median over the measured cells of the mean size of their keys. One huge key would
    /// distort a mean over all.
    fn typical_key_bytes(&self) -> u64 {
        let measured = self.cells.values().filter(|cell| cell.unmeasured_keys == 0);
        let mean =
            |cell: &Cell| cell.tally.bytes().checked_div(cell.tally.keys.count.unsigned_abs());
        let mut means = Vec::from_iter(measured.filter_map(mean));
        means.sort_unstable();
        means.get(means.len() / 2).filter(|_| means.len() >= MIN_SAMPLE).copied().unwrap_or(0)
    }
}

fn overlap(first: &SlotSet, second: &SlotSet) -> bool {
    first.ranges().iter().any(|slots| second.overlaps(*slots))
}
