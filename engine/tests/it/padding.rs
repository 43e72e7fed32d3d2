//! Zeros ahead of the write-ahead log's writer: when they are written, and that every reader of the
//! log gets past them.

use std::fs::File;

use neokv_encoding::family::Family;
use neokv_encoding::level::PADDED_WAL;
use neokv_engine::recovery::wal::dump;
use neokv_engine::{Engine, identity, recovery};

use crate::support::{copy, crash, files, get, length_without_zeros, open, open_synced_often, put};

fn put_synced(engine: &Engine, number: u32, length: usize) {
    put(engine, Family::Subkey, &number.to_be_bytes(), &vec![7; length]);
    engine.sync().unwrap();
}

/// The length of the newest log's file.
fn length(engine: &Engine) -> u64 {
    files(engine.dir(), "log").last().unwrap().metadata().unwrap().len()
}

#[test]
fn small_syncs_change_the_length_of_the_log_only_below_level_5() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_synced_often(dir.path(), PADDED_WAL - 1);
    let changes = || {
        let changes = (0..100).filter(|number| {
            let before = length(&engine);
            put_synced(&engine, *number, 100);
            length(&engine) != before
        });
        changes.count()
    };
    assert_eq!(changes(), 100);
    assert_eq!(length(&engine), length_without_zeros(&files(dir.path(), "log")[0]) as u64);
    identity::raise_format_level(&engine, PADDED_WAL).unwrap();
    changes();
    assert_eq!(changes(), 0);
    // The next log gets its zeros with its first sync, and the last one has given up its own.
    engine.flush_family(Family::Subkey).unwrap();
    assert_eq!(changes(), 1);
    let closed = &files(dir.path(), "log")[0];
    assert_eq!(closed.metadata().unwrap().len(), length_without_zeros(closed) as u64);
}

#[test]
fn tools_follow_the_writes_that_overwrite_the_zeros() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = open_synced_often(dir.path(), PADDED_WAL);
    let follower = Engine::open_secondary(dir.path(), scratch.path()).unwrap();
    assert!(get(&follower, Family::Default, b"small").is_some());
    for number in 0..60 {
        let length = [10, 3000, 40_000][number as usize % 3];
        put_synced(&engine, number, length);
        match number {
            20 => engine.flush_family(Family::Subkey).unwrap(),
            40 => engine.flush().unwrap(),
            _ => {}
        }
        follower.catch_up().unwrap();
        assert_eq!(get(&follower, Family::Subkey, &number.to_be_bytes()), Some(vec![7; length]));
    }
    engine.wait_for_background_work().unwrap();
    let last = 59_u32.to_be_bytes();
    let tail = dump::tail(dir.path(), None, 1, 1 << 20).unwrap();
    assert_eq!((&tail.writes[0].write.key[..], &tail.problems[..]), (&last[..], &[][..]));
    recovery::check(dir.path()).unwrap();
    assert!(get(&Engine::open_read_only(dir.path()).unwrap(), Family::Subkey, &last).is_some());
}

/// RocksDB cuts the zeros off a log that it closes, and does not sync that.
#[test]
fn any_number_of_zeros_behind_a_closed_log_hides_no_later_log() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = open_synced_often(dir.path(), PADDED_WAL);
    // The file of this row is ingested between two logs, and takes a sequence number.
    put(&engine, Family::Metadata, b"row", b"old");
    let mut batch = engine.batch();
    batch.put(Family::Metadata, b"row", vec![7; 1 << 20]);
    engine.write_behind(vec![batch]).unwrap();
    engine.drain().unwrap();
    put_synced(&engine, 1, 10);
    crash(&engine, image.path());
    let logs = files(image.path(), "log");
    let [closed, _] = &logs[..] else { panic!("{logs:?}") };
    let end = closed.metadata().unwrap().len();
    for length in [end + 1, end + 6, end + 7, 32_768, 32_769, 32_774, 32_775, 1 << 19] {
        let left = tempfile::tempdir().unwrap();
        copy(image.path(), left.path());
        let log = left.path().join(closed.file_name().unwrap());
        File::options().write(true).open(log).unwrap().set_len(length).unwrap();
        let found = get(&open(left.path()), Family::Subkey, &1_u32.to_be_bytes());
        assert_eq!(found, Some(vec![7; 10]), "{} zeros", length - end);
    }
}
