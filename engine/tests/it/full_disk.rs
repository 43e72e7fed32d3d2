//! A disk that is really full.

use std::path::Path;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_engine::{Action, Durability, Engine, EngineError, Health, KeyRange, Options};

use crate::small_disk::small_disk;
use crate::support::options;

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    let test = "full_disk::a_full_disk_refuses_writes_serves_reads_and_recovers";
    if let Some(disk) = small_disk(test, 96) {
        fill_and_heal(&disk);
    }
}

/// Ten thousand bytes that no compression makes smaller, so that what fills the disk keeps filling
/// it.
fn value(n: u32) -> Vec<u8> {
    let next = |state: &mut u32| {
        *state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        Some(state.to_be_bytes()[0])
    };
    let mut state = n;
    std::iter::from_fn(|| next(&mut state)).take(10_000).collect()
}

fn write(engine: &Engine, n: u32) -> Result<(), EngineError> {
    let mut batch = engine.batch();
    batch.put(Family::Metadata, n.to_be_bytes(), value(n));
    engine.write(batch, Durability::Synced)
}

fn fill_and_heal(disk: &Path) {
    let filler = disk.join("filler");
    std::fs::write(&filler, vec![0; 64 << 20]).unwrap();
    let dir = disk.join("store");
    let options = Options { low_space_bytes: 40 << 20, memtable_bytes: 4 << 20, ..options() };
    let engine = Engine::open(&dir, &options).unwrap();
    let mut acknowledged = 0;
    let error = loop {
        // A second attempt gets the space of the ballast.
        match write(&engine, acknowledged).or_else(|_| write(&engine, acknowledged)) {
            Ok(()) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 10_000, "the disk was never full");
    };
    assert!(matches!(error, EngineError::NoSpace { .. }), "{error}");
    assert_eq!(error.action(), Action::Retry);
    assert!(acknowledged > 100, "{acknowledged}");
    for _ in 0..3 {
        let error = write(&engine, acknowledged).unwrap_err();
        assert!(matches!(error, EngineError::NoSpace { .. }), "{error}");
    }
    assert!(matches!(engine.health(), Health::Full { .. }), "{:?}", engine.health());
    let space = engine.space().unwrap();
    assert!(space.full && space.low, "{space:?}");
    check(&engine, acknowledged);

    std::fs::remove_file(&filler).unwrap();
    write(&engine, acknowledged).unwrap();
    assert_eq!(engine.health(), Health::Good);
    assert!(!engine.space().unwrap().full);
    check(&engine, acknowledged + 1);
    drop(engine);
    let engine = Engine::open(&dir, &options).unwrap();
    check(&engine, acknowledged + 1);
}

fn check(engine: &Engine, records: u32) {
    for n in 0..records {
        assert_eq!(
            engine.get(Family::Metadata, &n.to_be_bytes()).unwrap().as_deref(),
            Some(&value(n)[..]),
            "{n}"
        );
    }
}

#[test]
fn a_compaction_that_finds_no_room_fails_alone_and_works_later() {
    let test = "full_disk::a_compaction_that_finds_no_room_fails_alone_and_works_later";
    let Some(disk) = small_disk(test, 96) else { return };
    let engine = Engine::open(&disk.join("store"), &options()).unwrap();
    for _ in 0..2 {
        (0..700).for_each(|n| write(&engine, n).unwrap());
        engine.flush().unwrap();
    }
    engine.wait_for_background_work().unwrap();
    let filler = disk.join("filler");
    let length = usize::try_from(engine.free_space().unwrap() - (2 << 20)).unwrap();
    std::fs::write(&filler, vec![0; length]).unwrap();
    let error = engine.compact(Family::Metadata, &KeyRange::all()).unwrap_err();
    assert!(matches!(error, EngineError::NoSpace { .. }), "{error}");
    assert_eq!(engine.health(), Health::Good);
    std::fs::remove_file(&filler).unwrap();
    engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
    check(&engine, 700);
}

#[test]
fn compactions_go_on_after_the_disk_was_full_for_a_moment() {
    let test = "full_disk::compactions_go_on_after_the_disk_was_full_for_a_moment";
    let Some(disk) = small_disk(test, 96) else { return };
    let engine = Engine::open(&disk.join("store"), &options()).unwrap();
    let add_file = || {
        (0..10).for_each(|n| write(&engine, n).unwrap());
        engine.flush().unwrap();
    };
    add_file();
    // Long enough for the engine to hold compactions back, which RocksDB then fails to save.
    let _full = std::fs::write(disk.join("filler"), vec![0; 96 << 20]);
    std::thread::sleep(Duration::from_secs(1));
    std::fs::remove_file(disk.join("filler")).unwrap();
    (0..40).for_each(|_| add_file());
    let is_compacted = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        engine.family_stats(Family::Metadata).level0_files < 16
    });
    assert!(is_compacted);
}

#[test]
fn a_range_delete_takes_along_the_dirty_rows_that_it_leaves() {
    let test = "full_disk::a_range_delete_takes_along_the_dirty_rows_that_it_leaves";
    let Some(disk) = small_disk(test, 96) else { return };
    let engine = Engine::open(&disk.join("store"), &options()).unwrap();
    let length = usize::try_from(engine.free_space().unwrap() - (4 << 20)).unwrap();
    std::fs::write(disk.join("filler"), vec![0; length]).unwrap();
    let mut batch = engine.batch();
    (0..1000_u32).for_each(|n| batch.put(Family::Metadata, n.to_be_bytes(), value(n)));
    batch.put(Family::Region, b"applied", b"old");
    engine.write_behind(vec![batch]).unwrap();
    assert!(matches!(engine.drain(), Err(EngineError::NoSpace { .. })));

    let mut batch = engine.batch();
    batch.delete_range(Family::Metadata, 10_u32.to_be_bytes(), 1000_u32.to_be_bytes());
    batch.put(Family::Region, b"applied", b"new");
    engine.write_behind(vec![batch]).unwrap();
    // The row cache and RocksDB agree, so a crash would change nothing.
    for get in [Engine::get, Engine::get_behind] {
        for n in 0..1000_u32 {
            let found = get(&engine, Family::Metadata, &n.to_be_bytes()).unwrap();
            assert_eq!(found.as_deref(), (n < 10).then_some(&value(n)[..]), "{n}");
        }
        assert_eq!(get(&engine, Family::Region, b"applied").unwrap().as_deref(), Some(&b"new"[..]));
    }
}
