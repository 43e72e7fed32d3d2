//! Looking at a store from outside: a dead one, a running one, and without touching it.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use neokv_encoding::family::Family;
use neokv_engine::sst::Entries;
use neokv_engine::{Direction, Durability, Engine, EngineError, KeyRange, LogBatch, copy_stopped};

use crate::support::{files, get, keys, open, put};

fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.file_type().unwrap().is_file())
        .map(|entry| {
            (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap())
        })
        .collect()
}

#[test]
fn a_dead_store_is_read_and_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put(&engine, Family::Metadata, b"in a file", b"1");
    engine.flush().unwrap();
    put(&engine, Family::Metadata, b"in the log", b"2");
    drop(engine);
    let before = contents(dir.path());
    let tool = Engine::open_read_only(dir.path()).unwrap();
    assert_eq!(get(&tool, Family::Metadata, b"in a file"), Some(b"1".to_vec()));
    assert_eq!(get(&tool, Family::Metadata, b"in the log"), Some(b"2".to_vec()));
    let mut batch = tool.log_batch();
    batch.put(Family::Metadata, b"x", b"");
    let error = tool.write_log(batch, Durability::Buffered).unwrap_err();
    assert!(matches!(error, EngineError::Invalid { .. }), "{error}");
    assert!(matches!(tool.catch_up(), Err(EngineError::Invalid { .. })));
    drop(tool);
    assert_eq!(contents(dir.path()), before);
    assert!(!files(dir.path(), "sst").is_empty());
}

#[test]
fn a_running_store_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put(&engine, Family::Metadata, b"a", b"1");
    let beside = Engine::open_read_only(dir.path()).unwrap();
    assert_eq!(
        get(&beside, Family::Metadata, b"a"),
        Some(b"1".to_vec()),
        "also from the log of a running store"
    );
    let follower = Engine::open_secondary(dir.path(), scratch.path()).unwrap();
    assert_eq!(get(&follower, Family::Metadata, b"a"), Some(b"1".to_vec()));
    put(&engine, Family::Metadata, b"a", b"2");
    engine.flush().unwrap();
    put(&engine, Family::Metadata, b"b", b"2");
    follower.catch_up().unwrap();
    assert_eq!(get(&follower, Family::Metadata, b"a"), Some(b"2".to_vec()));
    assert_eq!(get(&follower, Family::Metadata, b"b"), Some(b"2".to_vec()));
    drop(follower);
    drop(beside);
    put(&engine, Family::Metadata, b"c", b"3");
    assert_eq!(
        get(&engine, Family::Metadata, b"c"),
        Some(b"3".to_vec()),
        "the owner did not notice"
    );
}

#[test]
fn a_copy_goes_its_own_way() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    for n in 0..200u32 {
        put(&engine, Family::Metadata, &n.to_be_bytes(), &[1; 1000]);
    }
    engine.flush().unwrap();
    put(&engine, Family::Metadata, b"in the log", b"1");
    engine.wait_for_background_work().unwrap();
    drop(engine);
    let before = contents(dir.path());
    let copy = tempfile::tempdir().unwrap();
    copy_stopped(dir.path(), copy.path()).unwrap();
    // Tables are not there twice. Everything else is: a recovery may cut a log where it stands.
    for name in contents(copy.path()).keys() {
        let inode = |dir: &Path| dir.join(name).metadata().unwrap().ino();
        assert_eq!(inode(copy.path()) == inode(dir.path()), name.ends_with(".sst"), "{name}");
    }
    assert!(!files(copy.path(), "sst").is_empty());
    let engine = open(copy.path());
    assert_eq!(get(&engine, Family::Metadata, b"in the log"), Some(b"1".to_vec()));
    engine.delete_range(Family::Metadata, &KeyRange::all(), Durability::Synced).unwrap();
    engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
    drop(engine);
    assert_eq!(contents(dir.path()), before);
    let original = open(dir.path());
    assert_eq!(keys(&original, Family::Metadata, KeyRange::all(), Direction::Forward).len(), 201);
    let nothing = tempfile::tempdir().unwrap();
    let error = copy_stopped(nothing.path(), copy.path()).unwrap_err();
    assert!(matches!(error, EngineError::NoStore { .. }), "{error}");
}

#[test]
fn where_there_is_no_store_there_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let error = Engine::open_read_only(dir.path()).unwrap_err();
    assert!(matches!(error, EngineError::NoStore { .. }), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "and still none");
    assert!(matches!(
        Engine::open_secondary(&dir.path().join("x"), dir.path()),
        Err(EngineError::NoStore { .. })
    ));
}

#[test]
fn numbers_move_with_the_work() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let before = engine.stats();
    for n in 0..200u32 {
        put(&engine, Family::Metadata, &n.to_be_bytes(), &[1; 1000]);
    }
    engine.sync().unwrap();
    let written = engine.stats();
    assert!(written.wal_bytes >= before.wal_bytes + 200 * 1000, "{written:?}");
    assert!(written.wal_syncs > before.wal_syncs);
    assert!(written.families[4].memtable_bytes > 200 * 1000);
    assert_eq!((written.families[4].family, written.families[4].keys), (Family::Metadata, 200));
    engine.flush().unwrap();
    let snapshot = engine.snapshot();
    for n in 0..200u32 {
        // The table would serve most of them.
        assert!(engine.get_behind(Family::Metadata, &n.to_be_bytes()).unwrap().is_some());
        let absent = (n + 5000).to_be_bytes();
        assert!(engine.get_behind(Family::Metadata, &absent).unwrap().is_none());
    }
    let read = engine.stats();
    assert_eq!(read.open_snapshots, 1);
    assert!(
        read.flush_bytes > 0 && read.disk_bytes > 0 && read.families[4].level0_files == 1,
        "{read:?}"
    );
    assert!(
        read.block_cache_hits > 0 && read.block_cache_bytes > 0 && read.bloom_useful >= 150,
        "{read:?}"
    );
    assert!(read.keys_read >= 400 && read.families[4].live_file_bytes > 0);
    drop(snapshot);
    assert_eq!(engine.stats().open_snapshots, 0);
}

#[test]
fn after_background_work_a_read_starts_no_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put(&engine, Family::Metadata, b"in a file", b"1");
    engine.flush().unwrap();
    put(&engine, Family::Default, b"later", b"1");
    engine.wait_for_background_work().unwrap();
    let before = engine.sst_files().unwrap();
    assert!(get(&engine.snapshot(), Family::Metadata, b"in a file").is_some());
    engine.wait_for_background_work().unwrap();
    assert_eq!(engine.sst_files().unwrap(), before);
}

#[test]
fn the_rows_and_the_tombstones_of_a_file_are_read_apart() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    // Enough keys for many blocks. The last bytes of a row look like the trailer of a tombstone.
    let key = |number: u32| [&number.to_be_bytes()[..], &[0; 8]].concat();
    (0..3000).for_each(|number| put(&engine, Family::Default, &key(number), b"old"));
    engine.flush().unwrap();
    let mut batch = engine.batch();
    for number in 0..3000 {
        match number % 3 {
            0 => batch.put(Family::Default, key(number), b""),
            _ => batch.delete(Family::Default, key(number)),
        }
    }
    engine.write(batch, Durability::Buffered).unwrap();
    engine.flush().unwrap();

    let files = engine.sst_files().unwrap();
    let newest = files.iter().find(|file| file.family == Family::Default).unwrap();
    let read = |entries, from: u32, most: usize| {
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            assert!(value.is_empty());
            keys.push(key.to_vec());
            keys.len() < most
        };
        engine.read_sst(&newest.name, entries, &key(from), &mut visit).unwrap();
        keys
    };
    let rows = Vec::from_iter((0..3000).filter(|it| it % 3 == 0).map(key));
    let deleted = Vec::from_iter((0..3000).filter(|it| it % 3 != 0).map(key));
    assert_eq!(read(Entries::Rows, 0, usize::MAX), rows);
    assert_eq!(read(Entries::Tombstones, 0, usize::MAX), deleted);
    assert_eq!(read(Entries::Tombstones, 1502, 2), [key(1502), key(1504)]);
}

#[test]
fn only_the_newest_entry_of_a_key_in_a_file_counts() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let write = |change: &dyn Fn(&mut LogBatch)| {
        let mut batch = engine.log_batch();
        change(&mut batch);
        engine.write_log(batch, Durability::Buffered).unwrap();
        // It keeps this state in the file, beside the later ones.
        engine.snapshot()
    };
    let family = Family::RaftState;
    let _snapshots = [
        write(&|batch| ["a", "b", "c", "d"].iter().for_each(|key| batch.put(family, key, "1"))),
        write(&|batch| ["a", "b", "c"].iter().for_each(|key| batch.delete(family, key))),
        write(&|batch| batch.put(family, "b", "2")),
        write(&|batch| batch.delete_range(family, "c", "e")),
    ];
    engine.flush().unwrap();
    let files = engine.sst_files().unwrap();
    let file = files.iter().find(|file| file.family == family).unwrap();
    assert_eq!(file.tombstones, 4);
    let read = |entries| {
        let mut found = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            found.push([key, value].concat());
            true
        };
        engine.read_sst(&file.name, entries, &[], &mut visit).unwrap();
        found
    };
    assert_eq!(read(Entries::Rows), [b"b2"]);
    assert_eq!(read(Entries::Tombstones), [b"a"]);
}
