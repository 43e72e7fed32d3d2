//! The space of deleted data returns without further writes.

use neokv_encoding::family::Family;
use neokv_encoding::metadata::{Header, KeyType};
use neokv_engine::reclaim::ReclaimState;
use neokv_engine::{Durability, Engine, FrozenEngine, KeyRange};

use crate::log_bytes::Random;
use crate::support::{del, open, put, set_clock, user};

const ROWS: u32 = 2000;

/// Stores 4 MB that do not compress, in the last level.
fn load(engine: &Engine, family: Family, key: impl Fn(u32) -> Vec<u8>) {
    let mut random = Random(7);
    for row in 0..ROWS {
        let value: Vec<u8> = (0..2000).map(|_| u8::try_from(random.below(256)).unwrap()).collect();
        put(engine, family, &key(row), &value);
    }
    engine.compact(family, &KeyRange::all()).unwrap();
}

fn key(row: u32) -> Vec<u8> {
    row.to_be_bytes().to_vec()
}

/// Bytes in files after one pass.
fn reclaim(engine: &Engine) -> u64 {
    engine.reclaim(&mut ReclaimState::default()).unwrap();
    engine.sst_files().unwrap().iter().map(|file| file.bytes).sum()
}

#[test]
fn a_deleted_range_is_reclaimed_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    load(&engine, Family::Metadata, key);
    let range = KeyRange::new(key(0), key(ROWS));
    engine.delete_range(Family::Metadata, &range, Durability::Synced).unwrap();
    drop(engine);
    assert!(reclaim(&open(dir.path())) < 100_000);
}

#[test]
fn keys_deleted_one_by_one_are_reclaimed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    load(&engine, Family::Metadata, key);
    let mut batch = engine.log_batch();
    (0..ROWS).for_each(|row| batch.delete(Family::Metadata, key(row)));
    engine.write_log(batch, Durability::Buffered).unwrap();
    assert!(reclaim(&engine) < 100_000);
}

/// Writes a file of 100,000 rows. Every 50th is large, and all of them compress.
fn load_mixed(engine: &Engine) {
    let (mut batch, mut random) = (engine.batch(), Random(7));
    for row in 0..100_000 {
        let length = if row % 50 == 25 { 4000 } else { 4 };
        let value: Vec<u8> = (0..length).map(|_| u8::try_from(random.below(4)).unwrap()).collect();
        batch.put(Family::Metadata, key(row), value);
    }
    engine.write_behind(vec![batch]).unwrap();
    engine.drain().unwrap();
}

#[test]
fn large_rows_that_were_deleted_among_small_ones_are_reclaimed() {
    // Whether or not the files are compressed.
    for is_compacted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        load_mixed(&engine);
        if is_compacted {
            engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
        }
        assert_eq!(engine.reclaim(&mut ReclaimState::default()).unwrap(), 0, "all are live");
        let mut batch = engine.log_batch();
        (25..100_000).step_by(50).for_each(|row| batch.delete(Family::Metadata, key(row)));
        engine.write_log(batch, Durability::Buffered).unwrap();
        let left = reclaim(&engine);
        assert!(left < 2_000_000, "{left}");
    }
}

#[test]
fn scattered_rows_that_a_snapshot_has_kept_are_reclaimed_when_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    load_mixed(&engine);
    // Or compression alone would make the first pass look worthwhile.
    engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
    let (snapshot, state) = (FrozenEngine::new(&engine), &mut ReclaimState::default());
    let mut batch = engine.log_batch();
    (25..100_000).step_by(50).for_each(|row| batch.delete(Family::Metadata, key(row)));
    engine.write_log(batch, Durability::Buffered).unwrap();
    assert_eq!([(); 3].map(|()| engine.reclaim(state).unwrap()), [1, 0, 0]);
    drop(snapshot);
    for _ in 0..3 {
        engine.reclaim(state).unwrap();
    }
    let left: u64 = engine.sst_files().unwrap().iter().map(|file| file.bytes).sum();
    assert!(left < 2_000_000, "{left}");
}

#[test]
fn live_rows_that_are_larger_than_a_window_are_not_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut random = Random(7);
    for row in 0..40 {
        let length = if row % 2 == 0 { 700_000 } else { 10 };
        let value: Vec<u8> =
            (0..length).map(|_| u8::try_from(random.below(256)).unwrap()).collect();
        put(&engine, Family::Metadata, &key(row), &value);
    }
    engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
    assert_eq!(engine.reclaim(&mut ReclaimState::default()).unwrap(), 0);
}

#[test]
fn a_collection_is_reclaimed_once_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let hash = Header::new(KeyType::Hash, 10).with_size(ROWS.into());
    put(&engine, Family::Metadata, &user("large").metadata(), &hash.encode());
    set_clock(&engine, 20);
    load(&engine, Family::Subkey, |row| user("large").subkey(10, &key(row)));
    assert_eq!(engine.reclaim(&mut ReclaimState::default()).unwrap(), 0);
    del(&engine, &user("large"));
    assert!(reclaim(&engine) < 100_000);
}

#[test]
fn rows_that_a_snapshot_keeps_are_not_rewritten_again_and_again() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    load(&engine, Family::Metadata, key);
    let (snapshot, state) = (FrozenEngine::new(&engine), &mut ReclaimState::default());
    let range = KeyRange::new(key(0), key(ROWS));
    engine.delete_range(Family::Metadata, &range, Durability::Synced).unwrap();
    assert_eq!([(); 3].map(|()| engine.reclaim(state).unwrap()), [1, 0, 0]);
    drop(snapshot);
    engine.reclaim(state).unwrap();
    engine.wait_for_background_work().unwrap();
    assert!(engine.sst_files().unwrap().iter().all(|file| file.bytes < 100_000));
}
