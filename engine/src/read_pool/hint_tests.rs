use std::cell::Cell;
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use tempfile::TempDir;

use super::ReadPool;
use crate::read::fetch::fetch;
use crate::{Durability, Engine, Options, RowKeys};

const ROWS: u16 = 2000;

/// An engine with rows that are only in RocksDB.
fn cold() -> (TempDir, Engine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    let mut batch = engine.batch();
    (0..ROWS).for_each(|number| batch.put(Family::Metadata, number.to_be_bytes(), "old"));
    engine.write(batch, Durability::Synced).unwrap();
    drop(engine);
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    (dir, engine)
}

fn name_all(keys: &mut RowKeys) {
    (0..ROWS).for_each(|it| keys.push(Family::Metadata, |out| out.extend(it.to_be_bytes())));
}

fn wait_until_cached(engine: &Engine) {
    let give_up = Instant::now() + Duration::from_secs(60);
    while !(0..ROWS).all(|it| engine.0.rows.has(Family::Metadata, &it.to_be_bytes())) {
        assert!(Instant::now() < give_up, "the rows were not loaded");
        std::thread::yield_now();
    }
}

#[test]
fn rows_are_loaded_and_hits_turn_prefetching_off_again() {
    let (_dir, engine) = cold();
    let pool = ReadPool::new(&engine, 3);
    let mut keys = RowKeys::default();
    assert!(!pool.hints_pay());
    pool.hint(ROWS.into(), name_all);
    wait_until_cached(&engine);
    pool.stop();
    assert!(engine.0.rows.fetch_cost.nanos() > 0);
    name_all(&mut keys);
    (0..200).for_each(|_| engine.fetch_all(&keys));
    assert!(!pool.hints_pay());
}

#[test]
fn a_row_that_is_being_loaded_never_hides_a_write() {
    let (_dir, engine) = cold();
    let pool = ReadPool::new(&engine, 3);
    let mut keys = RowKeys::default();
    name_all(&mut keys);
    pool.hint(usize::MAX, |rows| *rows = keys);
    for number in (0..ROWS).rev() {
        let mut batch = engine.batch();
        batch.put(Family::Metadata, number.to_be_bytes(), "new");
        engine.write_behind(vec![batch]).unwrap();
    }
    pool.stop();
    for number in 0..ROWS {
        assert_eq!(&*engine.get(Family::Metadata, &number.to_be_bytes()).unwrap().unwrap(), b"new");
    }
}

/// A key that runs code whenever its bytes are asked for.
struct Hooked<'a>([u8; 2], &'a dyn Fn());

impl AsRef<[u8]> for Hooked<'_> {
    fn as_ref(&self) -> &[u8] {
        self.1();
        &self.0
    }
}

#[test]
fn a_write_between_the_check_and_the_read_of_a_fetch_is_not_hidden() {
    let (_dir, engine) = cold();
    let (rows, calls) = ([[0, 0], [0, 1]], Cell::new(0));
    // A fetch asks for each key twice. The last call comes after it has found the other row missing
    // from the table, and before it reads RocksDB.
    let write_past_the_table = || {
        if calls.replace(calls.get() + 1) == 3 {
            let mut batch = engine.batch();
            rows.iter().for_each(|row| batch.put(Family::Metadata, row, "new"));
            engine.write(batch, Durability::Synced).unwrap();
            engine.0.rows.forget(&[(Family::Metadata, crate::KeyRange::prefix(&[0]))]);
        }
    };
    // With the snapshot, the fetch finds what it would if it read just before the write landed.
    let (before, mut reads) = (engine.0.db.raw().snapshot(), rocksdb::ReadOptions::default());
    reads.set_snapshot(&before);
    let keys = rows.map(|row| Hooked(row, &write_past_the_table));
    fetch(&engine.0.db, &reads, &engine.0.rows, Family::Metadata, &keys);
    assert_eq!(calls.get(), 4);
    for row in rows {
        assert_eq!(&*engine.get(Family::Metadata, &row).unwrap().unwrap(), b"new");
    }
}

#[test]
fn after_the_stop_nothing_holds_the_directory_or_starts_a_thread() {
    let (dir, engine) = cold();
    let pool = ReadPool::new(&engine, 3);
    pool.hint(ROWS.into(), name_all);
    pool.stop();
    pool.hint(ROWS.into(), |_| unreachable!());
    assert!(format!("{:?}", pool.stats()).contains("queued: 0,"));
    drop((pool, engine));
    Engine::open(dir.path(), &Options::default()).unwrap();
}

#[test]
fn rows_that_are_too_long_to_keep_do_not_turn_prefetching_on() {
    let (_dir, engine) = cold();
    let (mut batch, mut keys) = (engine.batch(), RowKeys::default());
    batch.put(Family::Metadata, "long", [0; 8000]);
    engine.write(batch, Durability::Synced).unwrap();
    engine.0.rows.forget(&[(Family::Metadata, crate::KeyRange::prefix(b"long"))]);
    keys.push(Family::Metadata, |out| out.extend(b"long"));
    engine.fetch_all(&keys);
    assert_eq!(engine.0.rows.fetch_cost.nanos(), 0);
    assert!(!engine.get(Family::Metadata, b"long").unwrap().unwrap().was_missed());
    assert!(engine.get(Family::Metadata, &[0, 0]).unwrap().unwrap().was_missed());
}
