//! Complete ranges: reads return what a map returns, and scans skip few tombstones one by one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use fastrand::Rng;
use neokv_encoding::family::Family;
use neokv_engine::{
    Batch, Direction, Durability, Engine, EngineError, KeyRange, Options, Overlay, Read,
    ReadBudget, tombstones_skipped,
};

use crate::support::{open, options, user};

const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Reverse];

/// The rows of one collection, or records that are spread over slots.
const FAMILIES: [Family; 2] = [Family::ZsetScore, Family::Expire];

/// The rows by number, with their values.
type Model = BTreeMap<u32, u8>;

fn key(family: Family, number: u32) -> Vec<u8> {
    match family {
        Family::Expire => [&(number / 8).to_be_bytes()[2..], &number.to_be_bytes()].concat(),
        // Some keys are too long for a range, and one for a boundary.
        Family::Subkey => {
            let length = if number == 300 { 20_000 } else { usize::from(number % 190 == 7) * 5000 };
            user("queue").subkey(1, &[&number.to_be_bytes()[..], &vec![0xff; length]].concat())
        }
        _ => user("queue").subkey(1, &number.to_be_bytes()),
    }
}

/// Values have many lengths, and some are too long for a range.
fn bytes(value: u8) -> Vec<u8> {
    vec![value; if value > 245 { 5000 } else { value.into() }]
}

fn everything(family: Family) -> KeyRange {
    match family {
        Family::Expire => KeyRange::all(),
        _ => KeyRange::prefix(&user("queue").subkey_prefix(1)),
    }
}

fn number_of(key: &[u8]) -> u32 {
    u32::from_be_bytes(*key.last_chunk().unwrap())
}

fn first(read: &dyn Read, family: Family, direction: Direction) -> Option<u32> {
    let mut cursor = read.cursor(family, everything(family), direction).unwrap();
    cursor.next().unwrap().map(|(key, _)| number_of(key))
}

/// A batch or an overlay.
trait Write: Read {
    fn set(&mut self, family: Family, number: u32, value: Option<u8>);
}

impl Write for Batch<'_> {
    fn set(&mut self, family: Family, number: u32, value: Option<u8>) {
        match value {
            Some(value) => self.put(family, key(family, number), bytes(value)),
            None => self.delete(family, key(family, number)),
        }
    }
}

impl Write for Overlay<'_> {
    fn set(&mut self, family: Family, number: u32, value: Option<u8>) {
        self.write(family, &key(family, number), value.map(bytes));
    }
}

fn commit(engine: &Engine, family: Family, numbers: impl Iterator<Item = u32>, value: Option<u8>) {
    let mut batch = engine.batch();
    numbers.for_each(|number| batch.set(family, number, value));
    engine.write_behind(vec![batch]).unwrap();
}

/// The random choices of the model test.
struct Dice {
    random: Rng,
    family: Family,
}

impl Dice {
    const KEYS: u32 = 600;

    /// Deletes a run of rows, fills one, or puts a single row.
    fn change(&mut self, write: &mut dyn Write, model: &mut Model) {
        let (start, value) = (self.random.u32(..Dice::KEYS), Some(self.random.u8(..)));
        let (length, value) = match self.random.u8(..8) {
            0..4 => (self.random.u32(1..300), None),
            4 => (self.random.u32(1..300), value),
            _ => (1, value),
        };
        for number in start..Dice::KEYS.min(start + length) {
            write.set(self.family, number, value);
            match value {
                Some(value) => model.insert(number, value),
                None => model.remove(&number),
            };
        }
    }

    /// Compares look-ups and a scan with seeks with the model.
    fn check(&mut self, read: &dyn Read, model: &Model) {
        let (family, direction) = (self.family, DIRECTIONS[self.random.usize(..2)]);
        let (low, high) = (self.random.u32(..Dice::KEYS), self.random.u32(..Dice::KEYS));
        let range = match self.random.bool() {
            true => everything(family),
            false => KeyRange::new(key(family, low), key(family, high)),
        };
        let mut rows: Vec<_> =
            model.iter().map(|(at, it)| (key(family, *at), bytes(*it))).collect();
        rows.retain(|(key, _)| range.contains(key));
        if direction == Direction::Reverse {
            rows.reverse();
        }
        let mut scan = || -> Result<(), EngineError> {
            for number in [low, high] {
                let found = read.get(family, &key(family, number))?.map(|value| value.to_vec());
                assert_eq!(found, model.get(&number).copied().map(bytes), "{family:?} {number}");
            }
            let (mut cursor, mut next) = (read.cursor(family, range.clone(), direction)?, 0_usize);
            for _ in 0..3 {
                for _ in 0..[1, 5, rows.len() + 1][self.random.usize(..3)] {
                    let expected = rows.get(next).map(|(key, value)| (&key[..], &value[..]));
                    assert_eq!(cursor.next()?, expected, "{family:?} {direction:?}");
                    next += 1;
                }
                let target = key(family, self.random.u32(..Dice::KEYS));
                cursor.seek(&target)?;
                next = rows.partition_point(|(key, _)| match direction {
                    Direction::Forward => *key < target,
                    Direction::Reverse => *key > target,
                });
            }
            Ok(())
        };
        assert!(matches!(scan(), Ok(()) | Err(EngineError::BudgetExceeded)));
    }

    /// A batch with rollbacks, which is committed in one of two ways or dropped.
    fn batch(&mut self, engine: &Engine, committed: &mut Model) {
        let (mut batch, mut model) = (engine.batch(), committed.clone());
        if committed.is_empty() && self.random.bool() {
            batch.set_new_versions(1..2);
        }
        for _ in 0..self.random.usize(1..5) {
            let mut saved = model.clone();
            batch.savepoint();
            self.change(&mut batch, &mut model);
            self.check(&batch, &model);
            // Another batch ends first, with a key that this one never writes.
            if self.random.u8(..8) == 0 && !committed.is_empty() {
                let (number, value) = (Dice::KEYS, self.random.u8(..));
                commit(engine, self.family, number..=number, Some(value));
                for model in [&mut *committed, &mut model, &mut saved] {
                    model.insert(number, value);
                }
            }
            self.check(engine, committed);
            if self.random.u8(..4) == 0 {
                batch.rollback().unwrap();
                model = saved;
                self.check(&batch, &model);
            }
        }
        match self.random.u8(..16) {
            0 | 1 => return,
            2 => engine.write(batch, Durability::Buffered).unwrap(),
            _ => engine.write_behind(vec![batch]).unwrap(),
        }
        *committed = model;
    }

    fn overlay(&mut self, overlay: &mut Overlay<'_>, model: &mut Model) {
        let saved = (overlay.savepoint(), model.clone());
        self.change(overlay, model);
        self.check(overlay, model);
        if self.random.u8(..4) == 0 {
            overlay.rollback(saved.0);
            *model = saved.1;
            self.check(overlay, model);
        }
    }
}

fn run_model(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    // With little memory, ranges are evicted all the time.
    let row_bytes = if seed % 4 == 3 { 8 << 10 } else { 8 << 20 };
    let engine = Engine::open(dir.path(), &Options { row_bytes, ..options() }).unwrap();
    let family = [Family::Expire, Family::ZsetScore, Family::Subkey][(seed % 3) as usize];
    let (mut dice, mut model) = (Dice { random: Rng::with_seed(seed), family }, Model::new());
    let mut snapshots = VecDeque::new();
    let mut overlay = (Overlay::new(engine.snapshot()), Model::new());
    for _ in 0..crate::length::short_or_long(100, 300) {
        match dice.random.u8(..32) {
            0 | 1 => engine.drain().unwrap(),
            2 if dice.random.bool() => engine.flush_family(family).unwrap(),
            3 => {
                let (mut batch, number) = (engine.log_batch(), dice.random.u32(..Dice::KEYS));
                batch.put(family, key(family, number), bytes(0));
                engine.write_log(batch, Durability::Buffered).unwrap();
                model.insert(number, 0);
            }
            4..8 => snapshots.push_front((engine.snapshot(), model.clone())),
            8 => overlay = (Overlay::new(engine.snapshot()), model.clone()),
            9 => {
                let (mut batch, start) = (engine.batch(), dice.random.u32(..Dice::KEYS));
                let gone = if dice.random.bool() { start..start + 50 } else { 0..Dice::KEYS + 1 };
                batch.delete_range(family, key(family, gone.start), key(family, gone.end));
                engine.write_behind(vec![batch]).unwrap();
                model.retain(|number, _| !gone.contains(number));
            }
            10..16 => dice.overlay(&mut overlay.0, &mut overlay.1),
            _ => dice.batch(&engine, &mut model),
        }
        snapshots.truncate(3);
        snapshots.iter().for_each(|(snapshot, model)| dice.check(snapshot, model));
        dice.check(&engine.snapshot(), &model);
        dice.check(&engine.budgeted_read(ReadBudget { rows: 500, bytes: 1 << 20 }), &model);
    }
}

#[test]
fn batches_snapshots_and_overlays_read_like_maps() {
    for seed in 0..crate::length::short_or_long(12, 400) {
        println!("seed {seed}");
        run_model(seed);
    }
}

/// A writer moves two rows about in a range of tombstones. Every state has both.
#[test]
fn no_reader_misses_a_row_that_is_put_into_a_range_meanwhile() {
    for family in FAMILIES {
        let dir = tempfile::tempdir().unwrap();
        let (engine, is_over) = (&open(dir.path()), &AtomicBool::new(false));
        commit(engine, family, 0..2000, None);
        commit(engine, family, 0..2, Some(0));
        let count = move |read: &dyn Read, direction| {
            crate::support::keys(read, family, everything(family), direction).len()
        };
        thread::scope(|scope| {
            let readers = DIRECTIONS.map(|direction| {
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        assert_eq!(count(engine, direction), 2);
                    }
                })
            });
            let (mut random, mut counts) = (Rng::with_seed(1), Vec::new());
            for round in 0..3000_usize {
                let mut batch = engine.batch();
                let old = first(&batch, family, DIRECTIONS[round % 2]).unwrap_or_default();
                batch.set(family, old, None);
                // Each of the two rows keeps its parity.
                batch.set(family, random.u32(..1000) * 2 + old % 2, Some(0));
                counts.push(count(&batch, Direction::Forward));
                if !round.is_multiple_of(5) {
                    engine.write_behind(vec![batch]).unwrap();
                }
                if round.is_multiple_of(100) {
                    engine.drain().unwrap();
                }
            }
            is_over.store(true, Ordering::Relaxed);
            assert!(counts.iter().all(|count| *count == 2));
            readers.into_iter().for_each(|reader| reader.join().unwrap());
        });
    }
}

/// Checks that `work` skips at most `each` tombstones for each of its operations.
#[track_caller]
fn assert_linear(operations: u32, each: u64, work: impl FnOnce()) {
    let before = tombstones_skipped();
    work();
    let skipped = tombstones_skipped() - before;
    assert!(skipped <= each * u64::from(operations), "{skipped} in {operations} operations");
}

fn pop(write: &mut dyn Write, family: Family, direction: Direction) -> u32 {
    let number = first(&*write, family, direction).unwrap();
    write.set(family, number, None);
    number
}

const ROWS: u32 = 4000;

#[test]
fn draining_from_either_end_is_linear_wherever_the_tombstones_are() {
    for (family, direction) in FAMILIES.into_iter().flat_map(|it| DIRECTIONS.map(|to| (it, to))) {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        commit(&engine, family, 0..ROWS, Some(0));
        engine.flush().unwrap();
        let mut overlay = Overlay::new(engine.snapshot());
        assert_linear(ROWS, 4, || (0..ROWS).for_each(|_| _ = pop(&mut overlay, family, direction)));
        let mut batch = engine.batch();
        assert_linear(ROWS, 40, || (0..ROWS).for_each(|_| _ = pop(&mut batch, family, direction)));
        drop((overlay, batch));
        assert_linear(ROWS, 60, || {
            for round in 0..ROWS {
                let mut batch = engine.batch();
                pop(&mut batch, family, direction);
                engine.write_behind(vec![batch]).unwrap();
                match round % 1000 {
                    300 | 600 => engine.drain().unwrap(),
                    900 => engine.flush_family(family).unwrap(),
                    _ => {}
                }
            }
        });
        // Readers get the ranges that batches have found.
        assert_linear(1, 200, || assert_eq!(first(&engine, family, direction), None));
    }
}

#[test]
fn rows_that_land_among_the_tombstones_do_not_bring_them_back() {
    let (dir, family) = (tempfile::tempdir().unwrap(), Family::ZsetScore);
    let (engine, mut random) = (open(dir.path()), Rng::with_seed(1));
    commit(&engine, family, 0..5 * ROWS, None);
    engine.flush().unwrap();
    assert_linear(ROWS, 200, || {
        for round in 0..ROWS {
            // Now and then a burst, each row before the last.
            let (at, burst) = (random.u32(..5 * ROWS), if round % 500 == 499 { 100 } else { 1 });
            commit(&engine, family, (at..at + burst).rev(), Some(0));
            let mut batch = engine.batch();
            (0..burst).for_each(|_| _ = pop(&mut batch, family, Direction::Forward));
            engine.write_behind(vec![batch]).unwrap();
        }
    });
}

/// As on a follower: the writes never scan, and each read is a little behind them.
#[test]
fn readers_find_ranges_by_themselves_after_a_restart() {
    let (dir, family) = (tempfile::tempdir().unwrap(), Family::ZsetScore);
    let engine = open(dir.path());
    commit(&engine, family, 0..2 * ROWS, Some(0));
    engine.flush().unwrap();
    commit(&engine, family, 0..ROWS, None);
    drop(engine);
    let engine = open(dir.path());
    let old = engine.snapshot();
    assert_linear(ROWS, 100, || {
        for head in ROWS..2 * ROWS {
            let behind = engine.snapshot();
            assert_eq!(first(&old, family, Direction::Forward), Some(ROWS));
            commit(&engine, family, head..=head, None);
            first(&engine, family, Direction::Forward);
            assert_eq!(first(&behind, family, Direction::Forward), Some(head));
        }
    });
    // Once its blocks are cached, the scan fits into a small budget.
    engine.drain().unwrap();
    engine.wait_for_background_work().unwrap();
    first(&engine, family, Direction::Forward);
    let read = engine.budgeted_read(ReadBudget { rows: 100, bytes: 1 << 20 });
    assert_eq!(first(&read, family, Direction::Forward), None);
}

#[test]
fn a_scan_of_what_was_large_once_costs_what_is_left() {
    for family in FAMILIES {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        commit(&engine, family, 0..10 * ROWS, Some(0));
        engine.flush().unwrap();
        commit(&engine, family, (0..10 * ROWS).filter(|number| number % ROWS != 7), None);
        let scan = |direction| crate::support::keys(&engine, family, everything(family), direction);
        assert_eq!(scan(Direction::Forward).len(), 10);
        for direction in DIRECTIONS {
            assert_linear(10, 100, || assert_eq!(scan(direction).len(), 10));
            engine.flush().unwrap();
        }
    }
}
