//! Which collections the cache holds completely, and which it lets pass.

use neokv_encoding::family::Family;
use neokv_engine::{Direction, Durability, Engine, KeyRange, Options, Read, ReadBudget};

use crate::support::{keys, options, user};

const FAMILY: Family = Family::Subkey;

/// The key of a field. Each version is a collection.
fn field(version: u64, number: u32) -> Vec<u8> {
    user("hash").subkey(version, &number.to_be_bytes())
}

fn all(version: u64) -> KeyRange {
    KeyRange::prefix(&user("hash").subkey_prefix(version))
}

fn scan(engine: &Engine, version: u64) -> usize {
    keys(engine, FAMILY, all(version), Direction::Forward).len()
}

/// A store with a cache of 256 KiB, which has seen none of its collections.
fn store(collections: u64, fields: u32) -> (tempfile::TempDir, Engine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options { row_bytes: 256 << 10, ..options() }).unwrap();
    let mut batch = engine.log_batch();
    for version in 0..collections {
        (0..fields).for_each(|number| batch.put(FAMILY, field(version, number), [7; 12]));
    }
    engine.write_log(batch, Durability::Buffered).unwrap();
    (dir, engine)
}

/// Whether the cache knows that nothing is directly after a field.
fn is_complete(engine: &Engine, version: u64, number: u32) -> bool {
    let (before, absent) = (engine.stats().rows.misses, [field(version, number), vec![0]].concat());
    // A batch does not keep an absent row.
    assert!(engine.batch().get(FAMILY, &absent).unwrap().is_none());
    engine.stats().rows.misses == before
}

#[test]
fn a_new_collection_is_complete_until_its_range_is_deleted() {
    let (_dir, engine) = store(0, 0);
    for number in 0..100 {
        let mut batch = engine.batch();
        batch.set_new_versions(if number == 0 { 5..6 } else { 6..7 });
        batch.put(FAMILY, field(5, number), b"");
        engine.write_behind(vec![batch]).unwrap();
    }
    engine.flush().unwrap();
    assert!(is_complete(&engine, 5, 0) && is_complete(&engine, 5, 99));
    assert_eq!(scan(&engine, 5), 100);
    let mut batch = engine.batch();
    batch.delete_range(FAMILY, field(5, 10), b"");
    engine.write_behind(vec![batch]).unwrap();
    assert!(!is_complete(&engine, 5, 99));
    assert_eq!(scan(&engine, 5), 10);
}

#[test]
fn a_second_scan_makes_a_small_collection_complete_wherever_it_starts() {
    let (_dir, engine) = store(1, 20);
    let spent = engine.budgeted_read(ReadBudget { rows: 8, bytes: 0 });
    assert!(spent.cursor(FAMILY, all(0), Direction::Forward).unwrap().next().is_err());
    for (first, is_admitted) in [(5, false), (10, true)] {
        keys(&engine, FAMILY, KeyRange::new(field(0, first), field(0, 12)), Direction::Forward);
        assert_eq!([0, 19].map(|number| is_complete(&engine, 0, number)), [is_admitted; 2]);
    }
}

#[test]
fn only_the_head_of_a_long_collection_is_loaded() {
    let (_dir, engine) = store(1, 5000);
    for _ in 0..5 {
        engine.cursor(FAMILY, all(0), Direction::Reverse).unwrap().next().unwrap();
    }
    assert!(is_complete(&engine, 0, 4990) && !is_complete(&engine, 0, 4000));
}

#[test]
fn one_pass_displaces_nothing_and_repeated_scans_stay_within_the_memory() {
    let (_dir, engine) = store(3000, 10);
    (0..200).for_each(|it| assert_eq!(scan(&engine, it / 2), 10));
    (0..3000).for_each(|version| assert_eq!(scan(&engine, version), 10));
    assert_eq!(engine.stats().rows.evicted, 0);
    for version in 100..3000 {
        [version, version].into_iter().for_each(|version| _ = scan(&engine, version));
        assert!(engine.stats().rows.bytes < 260 << 10);
        assert!(is_complete(&engine, 0, 0), "it is in use");
    }
    assert!(engine.stats().rows.evicted > 0 && !is_complete(&engine, 1, 0));
}
