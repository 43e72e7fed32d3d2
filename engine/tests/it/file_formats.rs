//! The formats of RocksDB's files, which the previous release must be able to read.

use std::path::{Path, PathBuf};

use neokv_engine::transfer::{Export, ExportLimits};
use neokv_engine::{Engine, Family, KeyRange};

use crate::support::{files, open};

/// A footer begins with the type of its checksums, and ends with its version and a magic number.
const FOOTER_BYTES: usize = 53;
const XXH3: u8 = 4;

fn assert_format_7(writer: &str, tables: &[PathBuf]) {
    assert!(!tables.is_empty(), "{writer} has left no file");
    for table in tables {
        let bytes = std::fs::read(table).unwrap();
        let footer = bytes.last_chunk::<FOOTER_BYTES>().unwrap();
        assert_eq!(footer[0], XXH3, "the checksums of {writer}");
        assert_eq!(footer[41..45], 7u32.to_le_bytes(), "the format_version of {writer}");
    }
}

fn export_all(engine: &Engine, dir: &Path) {
    let snapshot = engine.snapshot();
    let ranges = Family::ALL.map(|family| (family, KeyRange::all())).to_vec();
    let mut export = Export::new(&snapshot, ranges, dir, ExportLimits::default());
    while export.next_file().unwrap().is_some() {}
}

#[test]
fn every_writer_of_table_files_uses_format_7() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let mut batch = engine.batch();
    (0..5000u32).for_each(|key| batch.put(Family::Metadata, key.to_be_bytes(), [7; 200]));
    engine.write_behind(vec![batch]).unwrap();
    engine.drain().unwrap();
    assert_format_7("write-behind", &files(dir.path(), "sst"));

    for family in Family::ALL {
        engine.put(family, [0, 0, 0, 1], "value").unwrap();
    }
    engine.flush().unwrap();
    assert_format_7("a flush", &files(dir.path(), "sst"));

    let exported = tempfile::tempdir().unwrap();
    export_all(&engine, exported.path());
    assert_format_7("an export", &files(exported.path(), "sst"));

    for family in Family::ALL {
        engine.compact(family, &KeyRange::all()).unwrap();
    }
    // RocksDB deletes the inputs in the background.
    drop(engine);
    assert_format_7("a compaction", &files(dir.path(), "sst"));
}

#[test]
fn rocksdb_records_the_pinned_options() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let paths = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let is_options = |path: &PathBuf| path.to_string_lossy().contains("/OPTIONS-");
    let options = std::fs::read_to_string(paths.filter(is_options).max().unwrap()).unwrap();
    for (name, pinned) in [
        ("separate_key_value_in_data_block", "false"),
        ("uniform_cv_threshold", "-1.000000"),
        ("enable_blob_files", "false"),
        ("wal_compression", "kNoCompression"),
        ("track_and_verify_wals", "false"),
        ("write_dbid_to_manifest", "true"),
    ] {
        let settings = options.lines().filter_map(|line| line.trim().split_once('='));
        let mut values = Vec::from_iter(settings.filter(|it| it.0 == name).map(|it| it.1));
        values.dedup();
        assert_eq!(values, [pinned], "{name}");
    }
}
