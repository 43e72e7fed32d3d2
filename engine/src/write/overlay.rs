//! Tentative writes over a snapshot, which only their owner sees and which are never committed.
//!
//! A leader uses one to find out what a script would do. Unlike a [`crate::Batch`] it keeps its
//! rows out of the row table, so it may live for long, and beside the batches of apply.
//!
//! A replaced value is kept only while a savepoint may need it, so writing a row again and again
//! costs its size once for each savepoint that is still in use.
//!
//! The writes can be taken out ([`Unapplied`]) and put over a later snapshot, so that the next
//! script sees them before they are applied.

mod budgeted;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use neokv_encoding::family::Family;
use parking_lot::Mutex;
use rocksdb::ReadOptions;

pub use self::budgeted::BudgetedOverlay;
use crate::base::error::Result;
use crate::base::per_family::PerFamily;
use crate::base::range::{Direction, KeyRange};
use crate::read::cursor::{Cursor, OverlayRows, RowKey, WrittenRow};
use crate::read::deleted::DeletedRuns;
use crate::read::foreign::ForeignRows;
use crate::read::snapshot::Snapshot;
use crate::read::source::Caching;
use crate::read::{Read, Slice};
use crate::rocks::families::has_version_in;
use crate::rows::Value;
use crate::rows::pending::meter_write;
use crate::write::row_writes::RowWrites;

/// Bytes that a write takes in memory besides key and value, about.
const WRITE: usize = 128;

/// Rows by key.
type Rows = BTreeMap<RowKey, WrittenRow>;

/// A snapshot with private writes over it. See the module.
pub struct Overlay<'a> {
    /// For look-ups in the snapshot that must not wait for the disk. Made on first use.
    cached_reads: OnceLock<ReadOptions>,
    base: Snapshot<'a>,
    /// What it reads in place of the snapshot.
    foreign: Option<&'a dyn ForeignRows>,
    families: BTreeMap<Family, Rows>,
    /// The runs of rows that it has deleted, as far as walks have found them.
    runs: PerFamily<Mutex<DeletedRuns>>,
    /// The first write of each row after each savepoint, in order.
    undo: Vec<Undo>,
    now: Savepoint,
    /// Rows with a lower serial were written by earlier overlays.
    first_serial: usize,
    /// The serial of the latest savepoint. Atomic, because taking one only borrows the overlay.
    saved: AtomicUsize,
    /// The versions of collections that the snapshot cannot have.
    new_versions: Range<u64>,
    /// The serial of the last write of a row that an observer tracks, which may be a lock.
    last_tracked: Option<usize>,
}

/// The rows that a series of overlays has written.
#[derive(Default)]
pub struct Unapplied {
    families: BTreeMap<Family, Rows>,
    serial: usize,
    last_tracked: Option<usize>,
}

impl Unapplied {
    /// The number of writes so far, forgotten ones included.
    #[must_use]
    pub fn writes(&self) -> usize {
        self.serial
    }

    /// Drops the first `writes` writes, because the next snapshot has them.
    pub fn forget(&mut self, writes: usize) {
        self.families.values_mut().for_each(|rows| rows.retain(|_, row| row.serial >= writes));
        self.last_tracked.take_if(|serial| *serial < writes);
    }

    /// Bytes of memory that the rows take, about.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rows = self.families.values().flatten();
        rows.map(|(key, row)| WRITE + key.len() + row.value.as_ref().map_or(0, Vec::len)).sum()
    }
}

struct Undo {
    family: Family,
    key: RowKey,
    /// That of the write.
    serial: usize,
    /// `None`: the overlay did not have the row.
    before: Option<WrittenRow>,
}

/// A state that an [`Overlay`] can return to. Savepoints nest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Savepoint {
    /// The number of writes so far.
    serial: usize,
    written: usize,
    metered: usize,
}

impl<'a> Overlay<'a> {
    /// An overlay without writes.
    #[must_use]
    pub fn new(base: Snapshot<'a>) -> Overlay<'a> {
        Overlay::after(base, Unapplied::default())
    }

    /// An overlay that also shows the writes of earlier ones. `base` may have any prefix of them.
    #[must_use]
    pub fn after(base: Snapshot<'a>, earlier: Unapplied) -> Overlay<'a> {
        let Unapplied { families, serial, last_tracked } = earlier;
        Overlay {
            cached_reads: OnceLock::new(),
            base,
            foreign: None,
            families,
            runs: PerFamily::default(),
            undo: Vec::new(),
            now: Savepoint { serial, ..Savepoint::default() },
            first_serial: serial,
            saved: AtomicUsize::new(serial),
            new_versions: 0..0,
            last_tracked,
        }
    }

    /// Makes it read these rows in place of its snapshot.
    pub fn redirect(&mut self, rows: &'a dyn ForeignRows) {
        self.foreign = Some(rows);
    }

    /// Its writes, and those of earlier overlays.
    #[must_use]
    pub fn into_unapplied(self) -> Unapplied {
        Unapplied {
            families: self.families,
            serial: self.now.serial,
            last_tracked: self.last_tracked,
        }
    }

    /// Its own writes.
    #[must_use]
    pub fn writes(&self) -> RowWrites {
        let mut writes = RowWrites::default();
        for (family, rows) in &self.families {
            let own = rows.iter().filter(|(_, row)| row.serial >= self.first_serial);
            own.for_each(|(key, row)| writes.push(*family, key, row.value.as_deref()));
        }
        writes.metered = self.metered();
        writes
    }

    /// Promises that the snapshot has no rows of collections with these versions.
    pub fn set_new_versions(&mut self, versions: Range<u64>) {
        self.new_versions = versions;
    }

    /// Sets a row; `None` deletes it.
    pub fn write(&mut self, family: Family, key: &[u8], value: Option<Vec<u8>>) {
        let Savepoint { serial, written, metered } = self.now;
        let length = |row: &WrittenRow| row.value.as_ref().map_or(0, Vec::len);
        if value.is_some() {
            self.runs.get_mut(family).get_mut().split(key);
        }
        if self.base.is_tracked(family, key) {
            // A rollback reuses serials, so an earlier write may have a higher one.
            self.last_tracked = self.last_tracked.max(Some(serial));
        }
        let row = WrittenRow { value, serial };
        let bytes = length(&row);
        let before = self.families.entry(family).or_default().insert(RowKey::new(key), row);
        let counted = before.as_ref().filter(|row| row.serial >= self.first_serial);
        self.now = Savepoint {
            serial: serial + 1,
            written: written + WRITE + key.len() + bytes,
            metered: meter_write(metered, key.len(), bytes, counted.map(length)),
        };
        if is_needed(before.as_ref(), *self.saved.get_mut()) {
            self.undo.push(Undo { family, key: RowKey::new(key), serial, before });
        }
    }

    /// Bytes of all writes, about. Overwritten values count.
    #[must_use]
    pub fn written(&self) -> usize {
        self.now.written
    }

    /// What [`Batch::metered`](crate::Batch::metered) would show after the same writes.
    #[must_use]
    pub fn metered(&self) -> usize {
        self.now.metered
    }

    /// The state as it is now.
    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        self.saved.store(self.now.serial, Ordering::Relaxed);
        self.now
    }

    /// Gives up all savepoints after `outer`, and frees the values that only `inner` and later ones
    /// need. It takes time in proportion to the writes since `inner`.
    pub fn release(&mut self, outer: Savepoint, inner: Savepoint) {
        let unneeded = |undo: &mut Undo| !is_needed(undo.before.as_ref(), outer.serial);
        let first = self.first_undo(inner);
        self.undo.extract_if(first.., unneeded).for_each(drop);
        *self.saved.get_mut() = outer.serial;
    }

    /// Undoes the writes since a savepoint.
    pub fn rollback(&mut self, to: Savepoint) {
        if to.serial > self.now.serial {
            return;
        }
        let first = self.first_undo(to);
        for Undo { family, key, before, .. } in self.undo.drain(first..).rev() {
            self.runs.get_mut(family).get_mut().split(&key);
            let rows = self.families.entry(family).or_default();
            match before {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        }
        self.now = to;
        *self.saved.get_mut() = to.serial;
    }

    /// A row, for which `stored` looks in the snapshot if that may have it.
    #[inline]
    fn get_over<'s>(
        &'s self,
        family: Family,
        key: &[u8],
        stored: impl FnOnce() -> Result<Option<Slice<'s>>>,
    ) -> Result<Option<Slice<'s>>> {
        match self.families.get(&family).and_then(|rows| rows.get(&RowKey::new(key))) {
            Some(row) => Ok(row.value.as_deref().map(Slice::borrowed)),
            None if let Some(rows) = self.foreign => {
                Ok(rows.get(family, key)?.map(|value| Slice::of_row(Value::copy_of(&value))))
            }
            None if has_version_in(family, key, &self.new_versions) => Ok(None),
            None => stored(),
        }
    }

    /// A scan that uses the block cache in this way.
    fn cursor_with<'s>(
        &'s self,
        family: Family,
        range: KeyRange,
        direction: Direction,
        caching: Caching<'s>,
    ) -> Cursor<'s> {
        let rows = self.families.get(&family).filter(|rows| {
            let first = rows.range(RowKey::new(&range.start)..).next();
            first.is_some_and(|(key, _)| range.is_before_end(key))
        });
        let mut cursor = self.base.cursor_with(family, range, direction, caching);
        if let Some(foreign) = self.foreign {
            cursor.redirect(foreign);
        }
        match rows {
            Some(rows) => cursor.under(OverlayRows::new(rows, self.runs.get(family))),
            None => cursor,
        }
    }

    /// The place in `undo` of the first write after a savepoint.
    fn first_undo(&self, after: Savepoint) -> usize {
        // From the end, because the caller goes through those writes anyway.
        self.undo.iter().rposition(|undo| undo.serial < after.serial).map_or(0, |last| last + 1)
    }
}

/// Whether a rollback to the savepoint with this serial needs what a write has replaced. It does
/// not if that was itself written after the savepoint.
fn is_needed(before: Option<&WrittenRow>, savepoint: usize) -> bool {
    before.is_none_or(|row| row.serial < savepoint)
}

impl Read for Overlay<'_> {
    fn may_be_locked(&self, slot: u16) -> bool {
        // Foreign rows are locked by their reader, or checked by their leader.
        self.foreign.is_none() && (self.last_tracked.is_some() || self.base.may_be_locked(slot))
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        self.get_over(family, key, || self.base.get(family, key))
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        Ok(self.cursor_with(family, range, direction, Caching::Fill))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Durability, Engine, Options};

    const FAMILY: Family = Family::Metadata;

    /// Walks, seeks and look-ups must see what a map with the same writes shows.
    #[test]
    fn an_overlay_reads_like_a_map_with_its_writes() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let stored: BTreeMap<Vec<u8>, Vec<u8>> =
            (1..20).step_by(2).map(|n| (vec![n], vec![0])).collect();
        let mut batch = engine.batch();
        stored.iter().for_each(|(key, value)| batch.put(FAMILY, key, value));
        engine.write(batch, Durability::Buffered).unwrap();
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut overlay, mut model) = (Overlay::new(engine.snapshot()), stored.clone());
            let mut saved = (overlay.savepoint(), model.clone());
            for step in 1..30 {
                let key = vec![random.u8(1..22)];
                match random.u8(0..10) {
                    0 => saved = (overlay.savepoint(), model.clone()),
                    1 => {
                        overlay.rollback(saved.0);
                        model = saved.1.clone();
                    }
                    2..6 => {
                        overlay.write(FAMILY, &key, None);
                        model.remove(&key);
                    }
                    _ => {
                        overlay.write(FAMILY, &key, Some(vec![step]));
                        model.insert(key.clone(), vec![step]);
                    }
                }
                let found = overlay.get(FAMILY, &key).unwrap().map(|value| value.to_vec());
                assert_eq!(found.as_ref(), model.get(&key), "seed {seed}");
                check_walk(&overlay, &model, &mut random);
            }
        }
        assert!(engine.get(FAMILY, &[2]).unwrap().is_none(), "nothing reaches the engine");
    }

    #[test]
    fn nested_savepoints_restore_the_rows_and_the_meter_of_a_batch() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut overlay = Overlay::new(engine.snapshot());
            let (mut writes, mut saved) = (Vec::new(), Vec::new());
            for step in 0..60 {
                match (random.u8(..8), saved.as_slice()) {
                    (0 | 1, _) => saved.push((overlay.savepoint(), writes.len())),
                    (2, &[.., (savepoint, length)]) => {
                        overlay.rollback(savepoint);
                        writes.truncate(length);
                    }
                    (3, &[.., (outer, _), (inner, _)]) => {
                        overlay.release(outer, inner);
                        saved.pop();
                    }
                    _ => {
                        let value = random.bool().then(|| vec![step; random.usize(..50)]);
                        let key = [random.u8(..4)];
                        overlay.write(FAMILY, &key, value.clone());
                        writes.push((key, value));
                    }
                }
                let mut batch = engine.batch();
                batch.start_meter();
                for (key, value) in &writes {
                    match value {
                        Some(value) => batch.put(FAMILY, key, value),
                        None => batch.delete(FAMILY, key),
                    }
                }
                assert_eq!(overlay.metered(), batch.metered(), "seed {seed}");
                for key in 0..4 {
                    let get =
                        |read: &dyn Read| read.get(FAMILY, &[key]).unwrap().map(|it| it.to_vec());
                    assert_eq!(get(&overlay), get(&batch), "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn overlays_in_a_row_read_like_one_whichever_prefix_is_applied() {
        for seed in 0..20 {
            let dir = tempfile::tempdir().unwrap();
            let engine = Engine::open(dir.path(), &Options::default()).unwrap();
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut rows, mut model) = (Unapplied::default(), BTreeMap::new());
            let mut in_flight = std::collections::VecDeque::new();
            for step in 0..50 {
                let mut overlay = Overlay::after(engine.snapshot(), rows);
                let (mut fresh, mut writes) = (Overlay::new(engine.snapshot()), Vec::new());
                let undone = overlay.savepoint();
                overlay.write(FAMILY, &[random.u8(1..22)], None);
                overlay.rollback(undone);
                for _ in 0..random.u8(..4) {
                    let (key, value) = (vec![random.u8(1..22)], random.bool().then(|| vec![step]));
                    overlay.write(FAMILY, &key, value.clone());
                    fresh.write(FAMILY, &key, value.clone());
                    match value.clone() {
                        Some(value) => model.insert(key.clone(), value),
                        None => model.remove(&key),
                    };
                    writes.push((key, value));
                }
                assert_eq!(overlay.metered(), fresh.metered(), "seed {seed}");
                check_walk(&overlay, &model, &mut random);
                rows = overlay.into_unapplied();
                in_flight.push_back((writes, rows.writes()));
                while random.bool()
                    && let Some((writes, count)) = in_flight.pop_front()
                {
                    let mut batch = engine.batch();
                    for (key, value) in writes {
                        match value {
                            Some(value) => batch.put(FAMILY, key, value),
                            None => batch.delete(FAMILY, key),
                        }
                    }
                    engine.write(batch, Durability::Buffered).unwrap();
                    if in_flight.is_empty() || random.bool() {
                        rows.forget(count);
                    }
                }
                assert!(!in_flight.is_empty() || rows.bytes() == 0, "seed {seed}");
            }
        }
    }

    #[test]
    fn values_that_no_savepoint_needs_are_freed() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut overlay = Overlay::new(engine.snapshot());
        let outer = overlay.savepoint();
        for _ in 0..10 {
            let inner = overlay.savepoint();
            (0..10).for_each(|value| overlay.write(FAMILY, b"k", Some(vec![value])));
            assert!(overlay.undo.len() <= 2);
            overlay.release(outer, inner);
        }
        assert_eq!(overlay.undo.len(), 1);
    }

    fn check_walk(
        overlay: &Overlay<'_>,
        model: &BTreeMap<Vec<u8>, Vec<u8>>,
        random: &mut fastrand::Rng,
    ) {
        let range = KeyRange::new(vec![random.u8(0..10)], vec![random.u8(8..23)]);
        let direction = if random.bool() { Direction::Forward } else { Direction::Reverse };
        let mut cursor = overlay.cursor(FAMILY, range.clone(), direction).unwrap();
        let mut expected: Vec<_> = model.iter().filter(|(key, _)| range.contains(key)).collect();
        if direction == Direction::Reverse {
            expected.reverse();
        }
        if random.bool() {
            cursor.next().unwrap();
            let target = vec![random.u8(0..23)];
            cursor.seek(&target).unwrap();
            expected.retain(|(key, _)| match direction {
                Direction::Forward => **key >= target,
                Direction::Reverse => **key <= target,
            });
        }
        for (key, value) in expected {
            assert_eq!(cursor.next().unwrap(), Some((key.as_slice(), value.as_slice())));
        }
        assert_eq!(cursor.next().unwrap(), None);
    }
}
