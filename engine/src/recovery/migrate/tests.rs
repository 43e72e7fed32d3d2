//! The migration of a directory that the release of format 1 wrote, interrupted at every step.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use neokv_encoding::metadata::KeyRecord;
use tempfile::TempDir;

use super::*;
use crate::disk_trace::{Disk, Event, Loss, record};
use crate::length::short_or_long;
use crate::{Direction, Engine, KeyRange, Read};

const CHILD: &str = "recovery::migrate::tests::the_process_that_is_recorded";
/// Several batches for the log, and some that end inside a long string.
const BATCH_BYTES: usize = 100_000;

type Rows = Vec<(Family, Vec<u8>, Vec<u8>)>;

fn options() -> Options {
    Options { block_cache_bytes: 8 << 20, statistics: false, ..Options::default() }
}

fn sample() -> TempDir {
    let archive = "/../dev/release/samples/format-1-43297aa-standalone.tar.gz";
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{}{archive}", env!("CARGO_MANIFEST_DIR")));
    tar.args(["--no-same-owner", "--strip-components=1", "data"]).current_dir(&dir);
    assert!(tar.status().unwrap().success());
    dir
}

/// Every row after an ordinary open.
fn rows(dir: &Path) -> Result<Rows> {
    let engine = Engine::open(dir, &options())?;
    let mut rows = Vec::new();
    for family in Family::ALL {
        let mut cursor = engine.cursor(family, KeyRange::all(), Direction::Forward)?;
        while let Some((key, value)) = cursor.next()? {
            rows.push((family, key.to_vec(), value.to_vec()));
        }
    }
    Ok(rows)
}

#[test]
#[ignore = "run by the test of power losses"]
fn the_process_that_is_recorded() {
    if let Some(dir) = std::env::var_os("NEOKV_RECORD_DIR") {
        run_in_batches(Path::new(&dir), &options(), BATCH_BYTES).unwrap();
    }
}

#[test]
fn a_crash_or_power_loss_at_any_step_changes_nothing_in_the_result() {
    let expected = rows(sample().path()).unwrap();
    let dir = sample();
    let mut disk = Disk::of(dir.path());
    let mut child = Command::new(std::env::current_exe().unwrap());
    let events = record(dir.path(), child.args(["--exact", CHILD, "--ignored"]));
    let (mut seen, mut markers) = (BTreeSet::new(), BTreeSet::new());
    for (at, event) in events.iter().enumerate() {
        disk.play(event);
        let some = Loss::Some { seed: at as u64 };
        // Every durable state; the long run also has every state that a kill leaves.
        let short = match event {
            Event::Sync { .. } => vec![Loss::Everything],
            _ if at % 8 == 0 => vec![Loss::Nothing, some],
            _ => vec![],
        };
        let long = vec![Loss::Nothing, Loss::Everything, Loss::Names, Loss::Bytes, some];
        for loss in short_or_long(short, long) {
            let image = disk.lose_power(loss);
            if seen.insert(image.digest()) {
                let image = image.restore();
                markers.insert(fs::read(image.path().join(FILE_NAME)).unwrap());
                let found = rows(image.path()).unwrap_or_else(|e| panic!("{at}, {loss:?}: {e}"));
                assert!(found == expected, "other rows after event {at}, {loss:?}");
            }
        }
    }
    println!("{} images of {} events", seen.len(), events.len());
    assert!(markers.len() >= 3, "before, during and after: {markers:?}");
}

#[test]
fn long_strings_move_into_chunks_and_no_progress_record_stays() {
    let rows = rows(sample().path()).unwrap();
    let of = |family| rows.iter().filter(move |row| row.0 == family);
    let is_chunked = |value: &[u8]| match KeyRecord::decode(value).unwrap() {
        KeyRecord::Parts(it) => it.version == format1::CHUNK_VERSION,
        _ => false,
    };
    assert_eq!(of(Family::Metadata).filter(|row| is_chunked(&row.2)).count(), 8);
    assert_eq!(of(Family::Default).count(), 1);
}

#[test]
fn a_first_start_that_was_killed_becomes_an_empty_store() {
    for has_database in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), "neokv store, format 1\n").unwrap();
        if has_database {
            drop(DB::open_default(dir.path()).unwrap());
        }
        assert_eq!(rows(dir.path()).unwrap(), []);
    }
}

#[test]
fn a_directory_in_use_or_corrupt_is_left_as_it_is() {
    let image = |dir: &TempDir| Disk::of(dir.path()).lose_power(Loss::Nothing).digest();
    let dir = sample();
    let (before, server) = (image(&dir), File::open(dir.path().join(FILE_NAME)).unwrap());
    flock(&server, FlockOperation::NonBlockingLockExclusive).unwrap();
    assert!(matches!(rows(dir.path()), Err(EngineError::Locked { .. })));
    assert_eq!(image(&dir), before);
    // The write-ahead log, a file of the Raft log, and one of the keys.
    for name in ["000019.log", "000024.sst", "000027.sst"] {
        let dir = sample();
        let mut bytes = fs::read(dir.path().join(name)).unwrap();
        bytes[1000] ^= 1;
        fs::write(dir.path().join(name), bytes).unwrap();
        let before = image(&dir);
        let error = rows(dir.path()).unwrap_err();
        let is_named = error.to_string().contains(name);
        assert!(matches!(error, EngineError::Corruption { .. }) && is_named, "{error}");
        assert_eq!(image(&dir), before, "{name}");
    }
}
