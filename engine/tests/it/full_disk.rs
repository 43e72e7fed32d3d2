//! A disk that is really full.

use std::path::Path;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_engine::{Action, Durability, Engine, EngineError, Health, KeyRange, Options};

use crate::small_disk::small_disk;
use crate::support::{open, options};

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

/// Appends what cannot fit a disk of which only `free` bytes are left, as another writer might.
fn fail_an_append(engine: &Engine, filler: &Path, free: u64) {
    let stat = rustix::fs::statvfs(engine.dir()).unwrap();
    let length = (stat.f_bavail * stat.f_frsize).saturating_sub(free);
    std::fs::write(filler, vec![0; length.try_into().unwrap()]).unwrap();
    let mut batch = engine.log_batch();
    batch.put(Family::RaftLog, b"large", vec![1; 8 << 20]);
    let error = engine.write_log(batch, Durability::Buffered).unwrap_err();
    assert!(matches!(error, EngineError::NoSpace { .. }), "{error}");
}

#[test]
fn a_failed_append_does_not_fail_the_sync_of_earlier_writes() {
    let test = "full_disk::a_failed_append_does_not_fail_the_sync_of_earlier_writes";
    let Some(disk) = small_disk(test, 32) else { return };
    let engine = open(&disk.join("store"));
    let mut batch = engine.log_batch();
    batch.put(Family::RaftLog, b"entry", b"");
    engine.write_log(batch, Durability::Buffered).unwrap();
    let synced = neokv_engine::identity::synced_sequence(&engine);
    let before = synced.get();
    fail_an_append(&engine, &disk.join("filler"), 0);
    engine.sync().unwrap();
    assert!(synced.get() > before);
    std::fs::remove_file(disk.join("filler")).unwrap();
    write(&engine, 0).unwrap();
}

#[test]
fn a_flush_that_meets_a_failed_append_does_not_keep_the_store_from_resuming() {
    let test =
        "full_disk::a_flush_that_meets_a_failed_append_does_not_keep_the_store_from_resuming";
    let Some(disk) = small_disk(test, 32) else { return };
    let engine = open(&disk.join("store"));
    let filler = disk.join("filler");
    for round in 0..30 {
        write(&engine, round).unwrap();
        std::fs::File::create(&filler).unwrap();
        let log = engine.wal_file_bytes();
        std::thread::scope(|scope| {
            let append = scope.spawn(|| fail_an_append(&engine, &filler, 6 << 20));
            // The flush then finds the store in good health, and queues behind the append.
            while engine.wal_file_bytes() < log + (1 << 20) && !append.is_finished() {}
            if let Err(error) = engine.flush_family(Family::Metadata) {
                assert!(matches!(error, EngineError::NoSpace { .. }), "{error}");
            }
        });
        std::fs::remove_file(&filler).unwrap();
        engine.resume().unwrap();
        engine.wait_for_background_work().unwrap();
    }
    check(&engine, 30);
}

#[test]
fn a_store_that_could_not_create_a_log_asks_for_a_restart() {
    let test = "full_disk::a_store_that_could_not_create_a_log_asks_for_a_restart";
    let Some(disk) = small_disk(test, 32) else { return };
    let limit_files = |files: u64| {
        let options = format!("remount,nr_inodes={files}");
        let mut mount = std::process::Command::new("mount");
        mount.args(["--options-mode=ignore", "-o", &options]).arg(&disk);
        assert!(mount.status().unwrap().success());
    };
    let engine = open(&disk.join("store"));
    write(&engine, 0).unwrap();
    limit_files(100);
    (0..100).for_each(|n| _ = std::fs::File::create(disk.join(n.to_string())));
    engine.flush_family(Family::Metadata).unwrap_err();
    limit_files(1000);
    assert_eq!(write(&engine, 1).unwrap_err().action(), Action::Stop);
    drop(engine);
    let engine = open(&disk.join("store"));
    write(&engine, 1).unwrap();
    check(&engine, 2);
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
