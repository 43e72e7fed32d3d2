//! Writes a large checkpoint as SST files.
//!
//! That bypasses the WAL and the memtables, so the Raft log waits only for the short steps 2 to 4.
//! RocksDB ingests one column family at a time, so a **mark** makes the files atomic:
//!
//! | step | synced | after a crash, the next start |
//! | --- | --- | --- |
//! | 1. write `behind/FAMILY.sst`, and any `FAMILY-N.sst` | yes | deletes the files |
//! | 2. set the mark | yes | goes on with step 3 ([`finish`]) |
//! | 3. ingest the files of each family | yes | ingests those that are left |
//! | 4. remove the mark | before the next step 1 | |
//!
//! RocksDB ingests a file by linking it, and unlinks the first name once its manifest is durable.
//! So a file that is gone has been ingested. One that is left may be ingested twice, which is
//! harmless: no newer row is written until the mark is removed.
//!
//! A large store has a file of `metadata` for each [partition](crate::rocks::level0). A busy lane
//! of the change journal gets its own file too. That overlaps no older file, so RocksDB puts it in
//! the last level and never compacts it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use neokv_encoding::family::Family;
use neokv_encoding::journal::RowKey;
use neokv_encoding::{key, level};
use rocksdb::{IngestExternalFileOptions, SstFileWriter};

use super::super::{Durability, Engine};
use super::pace::Pace;
use crate::base::error::{EngineError, Result};
use crate::rocks::families::{self, BEHIND_DIR as DIR};
use crate::rocks::level0;
use crate::rows::Behind;
use crate::simulation::{self, Place};

/// Bytes from which a lane is busy.
const LANE_BYTES: usize = 512 << 10;

/// The path of a column family's file with this number.
fn path(engine: &Engine, family: Family, number: usize) -> PathBuf {
    let suffix = if number == 0 { String::new() } else { format!("-{number}") };
    engine.dir().join(DIR).join(format!("{}{suffix}.sst", family.name()))
}

/// Writes and ingests the files of a checkpoint.
///
/// # Errors
/// Before the mark nothing has changed. After it the next start, or the next call, goes on.
pub(super) fn write(engine: &Engine, rows: &Behind<'_>) -> Result<()> {
    let dir = engine.dir().join(DIR);
    // The mark of the files before these may have been removed in memory only.
    engine.sync()?;
    fs::create_dir_all(&dir).map_err(|error| EngineError::from_io(&dir, error))?;
    let mut pace = Pace::new(engine);
    for family in rows.families() {
        write_family(engine, rows, family, &mut pace)?;
    }
    // The directory is new, so its own name must be on the disk as well: a file that is lost would
    // be taken for one that RocksDB has.
    for dir in [&dir, engine.dir()] {
        let synced = File::open(dir).and_then(|dir| dir.sync_all());
        synced.map_err(|error| EngineError::from_io(dir, error))?;
    }
    set_mark(engine, true)?;
    finish(engine)
}

/// Writes and syncs the files of one family.
fn write_family(
    engine: &Engine,
    rows: &Behind<'_>,
    family: Family,
    pace: &mut Pace<'_>,
) -> Result<()> {
    let options = families::for_new_rows(family, &engine.0.shared, rows.bytes());
    let steps = families::file_steps();
    let open = |number| {
        let mut writer = SstFileWriter::create_with_env_options(&options, &steps);
        writer.open(path(engine, family, number)).map(|()| writer)
    };
    let is_partitioned = family == Family::Metadata && has_partitions(engine);
    let busy = if family == Family::Expire { busy_lanes(rows)? } else { Vec::new() };
    // A new file begins wherever this changes.
    let part_of = |key: &[u8]| match is_partitioned {
        true => Some(level0::partition(key)),
        false if busy.is_empty() => None,
        false => lane(key).filter(|lane| busy.binary_search(lane).is_ok()),
    };
    let (mut writer, mut files, mut previous) = (open(0)?, 1, None);
    rows.each_of(family, |key, value| {
        let part = part_of(key);
        if previous.replace(part).is_some_and(|previous| previous != part) {
            writer.finish()?;
            writer = open(files)?;
            files += 1;
        }
        match value {
            Some(value) => writer.put(key, value)?,
            None => writer.delete(key)?,
        }
        pace.moved(key.len() + value.map_or(0, <[u8]>::len));
        Ok::<_, EngineError>(())
    })?;
    writer.finish()?;
    // The journal is seldom read again.
    let warmed = if busy.is_empty() { files } else { 1 };
    (0..warmed).try_for_each(|number| warm_page_cache(&path(engine, family, number), pace))
}

/// Whether `metadata` is cut into partitions. A simulation never has enough data for that.
fn has_partitions(engine: &Engine) -> bool {
    engine.0.lock.as_ref().is_some_and(|lock| lock.level() >= level::PARTITIONED_FILES)
        && (engine.0.health.level0.lock().is_large || simulation::is_active())
}

/// The lane of a row of family `expire`, if it is a record of the journal.
fn lane(key: &[u8]) -> Option<u16> {
    let Ok(RowKey::Record(position, _)) = RowKey::decode(key) else { return None };
    Some(position.lane)
}

/// The lanes that get files of their own, in order.
fn busy_lanes(rows: &Behind<'_>) -> Result<Vec<u16>> {
    let mut sizes = BTreeMap::<u16, usize>::new();
    rows.each_of(Family::Expire, |key, value| {
        if let Some((lane, value)) = lane(key).zip(value) {
            *sizes.entry(lane).or_default() += value.len();
        }
        Ok::<_, EngineError>(())
    })?;
    Ok(sizes.into_iter().filter(|(_, bytes)| *bytes >= LANE_BYTES).map(|(lane, _)| lane).collect())
}

/// Reads a file, so that the page cache has it.
///
/// RocksDB's writer evicts each page that has reached the disk, and has no option against that. But
/// look-ups and the next compaction will soon read these rows.
fn warm_page_cache(path: &Path, pace: &mut Pace<'_>) -> Result<()> {
    const STEP: usize = 256 << 10;
    let failed = |error| EngineError::from_io(path, error);
    let (mut file, mut buffer) = (File::open(path).map_err(failed)?, vec![0; STEP]);
    loop {
        let read = file.read(&mut buffer).map_err(failed)?;
        if read == 0 {
            return Ok(());
        }
        pace.moved(read);
    }
}

/// Ingests the files if the mark is set, and otherwise deletes them.
///
/// # Errors
/// The directory cannot be read, or RocksDB refuses a file.
pub(crate) fn finish(engine: &Engine) -> Result<()> {
    let dir = engine.dir().join(DIR);
    if engine.get_behind(Family::Default, key::BEHIND)?.is_none() {
        return match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(EngineError::from_io(&dir, error))
            }
            _ => Ok(()),
        };
    }
    for (family, paths) in list(&dir).map_err(|error| EngineError::from_io(&dir, error))? {
        ingest(engine, family, paths)?;
    }
    set_mark(engine, false)
}

/// The files that are left to ingest. Records come before rows: the orphan filter would drop the
/// rows of a collection whose record still says that it is packed.
fn list(dir: &Path) -> std::io::Result<BTreeMap<Family, Vec<PathBuf>>> {
    assert!(Family::Metadata < Family::Subkey.min(Family::ZsetScore));
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for entry in dir.try_exists()?.then(|| fs::read_dir(dir)).transpose()?.into_iter().flatten() {
        let name = entry?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(".sst"));
        if let Some(family) = stem.and_then(|stem| Family::from_name(stem.split('-').next()?)) {
            found.entry(family).or_default().push(dir.join(name));
        }
    }
    Ok(found)
}

/// Ingests files that do not overlap, in one step.
fn ingest(engine: &Engine, family: Family, mut paths: Vec<PathBuf>) -> Result<()> {
    // The order of a directory would keep a simulation from repeating.
    paths.sort();
    simulation::stall(Place::Ingest);
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    // RocksDB would flush the memtable while it holds up all writes of the store.
    engine.flush_family(family)?;
    let (db, handle) = (engine.0.db.raw(), engine.0.db.handle(family));
    Ok(db.ingest_external_file_cf_opts(handle, &options, paths)?)
}

/// Sets the mark, or removes it.
fn set_mark(engine: &Engine, is_set: bool) -> Result<()> {
    let mut batch = engine.log_batch();
    if is_set {
        batch.put(Family::Default, key::BEHIND, b"");
        return engine.write_log(batch, Durability::Synced);
    }
    batch.delete(Family::Default, key::BEHIND);
    engine.write_log(batch, Durability::Buffered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::options::Options;
    use crate::base::range::{Direction, KeyRange};
    use crate::read::Read;

    /// More than a batch takes.
    const ROWS: u32 = 3000;

    fn fill(engine: &Engine, value: &[u8]) {
        let mut batch = engine.batch();
        for row in 0..ROWS {
            batch.put(Family::Metadata, [&[0; 6], &row.to_be_bytes()[..]].concat(), value);
            batch.put(Family::Expire, [&[0; 6], &row.to_be_bytes()[..]].concat(), value);
        }
        batch.put(Family::Region, b"applied", value);
        engine.write_behind(vec![batch]).unwrap();
    }

    /// What the directory would be after a crash now.
    fn image(dir: &Path) -> tempfile::TempDir {
        let image = tempfile::tempdir().unwrap();
        for (from, to) in [(dir, image.path()), (&dir.join(DIR), &image.path().join(DIR))] {
            fs::create_dir_all(to).unwrap();
            for file in fs::read_dir(from).into_iter().flatten().flatten() {
                if file.file_type().unwrap().is_file() {
                    fs::copy(file.path(), to.join(file.file_name())).unwrap();
                }
            }
        }
        image
    }

    /// The values of a directory's rows, each once.
    fn values(dir: &Path) -> Vec<Vec<u8>> {
        let engine = Engine::open(dir, &Options::default()).unwrap();
        assert!(engine.get(Family::Default, key::BEHIND).unwrap().is_none());
        let mut found = vec![engine.get(Family::Region, b"applied").unwrap().unwrap().to_vec()];
        for family in [Family::Metadata, Family::Expire] {
            let all = KeyRange::new(Vec::new(), Vec::new());
            let mut rows = engine.cursor(family, all, Direction::Forward).unwrap();
            while let Some((_, value)) = rows.next().unwrap() {
                found.push(value.to_vec());
            }
        }
        assert_eq!(found.len(), 2 * ROWS as usize + 1);
        found.dedup();
        found
    }

    #[test]
    fn a_busy_lane_gets_files_that_overlap_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        for timestamp in 1..=2 {
            let mut batch = engine.batch();
            batch.put(Family::Expire, RowKey::Head(0).encode(), b"head");
            for (lane, bytes) in [(0, 1), (1, LANE_BYTES), (2, LANE_BYTES), (3, 1), (4, 1)] {
                let position = neokv_encoding::journal::Position { timestamp, lane, index: 1 };
                batch.put(Family::Expire, RowKey::Record(position, 0).encode(), vec![0; bytes]);
            }
            engine.write_behind(vec![batch]).unwrap();
            engine.drain().unwrap();
        }
        let files = engine.sst_files().unwrap();
        let busy = files.iter().filter(|it| it.first == it.last && lane(&it.first).is_some());
        assert_eq!(busy.map(|file| file.level).collect::<Vec<_>>(), [6; 4]);
        let mut rows = engine.cursor(Family::Expire, KeyRange::all(), Direction::Forward).unwrap();
        assert_eq!(std::iter::from_fn(|| rows.next().unwrap().map(drop)).count(), 11);
    }

    #[test]
    fn a_crash_at_any_step_leaves_all_of_the_rows_or_none() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        fill(&engine, b"old");
        engine.drain().unwrap();
        fill(&engine, b"new");
        let mut images = Vec::new();
        engine
            .0
            .rows
            .drain(&engine.0.readers, |rows| {
                fs::create_dir_all(engine.dir().join(DIR)).unwrap();
                for family in rows.families() {
                    images.push((&b"old"[..], image(dir.path())));
                    write_family(&engine, rows, family, &mut Pace::new(&engine))?;
                }
                images.push((b"old", image(dir.path())));
                set_mark(&engine, true)?;
                for (family, paths) in list(&engine.dir().join(DIR)).unwrap() {
                    images.push((b"new", image(dir.path())));
                    // As if RocksDB had not come to remove the file's first name.
                    let path = path(&engine, family, 0);
                    let kept = path.with_extension("kept");
                    fs::hard_link(&path, &kept).unwrap();
                    ingest(&engine, family, paths)?;
                    images.push((b"new", image(dir.path())));
                    fs::rename(&kept, &path).unwrap();
                    images.push((b"new", image(dir.path())));
                    fs::remove_file(&path).unwrap();
                }
                set_mark(&engine, false)
            })
            .unwrap();
        images.push((b"new", image(dir.path())));
        assert_eq!(images.len(), 14);
        for (expected, image) in images {
            // A copy for a tool finds the same, and leaves what it was made of as it was.
            let copy = tempfile::tempdir().unwrap();
            crate::copy_stopped(image.path(), copy.path()).unwrap();
            assert_eq!(values(copy.path()), [expected]);
            assert_eq!(values(image.path()), [expected]);
        }
    }

    #[test]
    fn a_failure_behind_the_mark_is_made_up_for_before_newer_rows_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let long = vec![b'v'; 1 << 20];
        let mut batch = engine.batch();
        batch.put(Family::Region, b"applied", &long);
        engine.write_behind(vec![batch]).unwrap();
        let failed = engine.0.rows.drain(&engine.0.readers, |rows| {
            fs::create_dir_all(engine.dir().join(DIR)).unwrap();
            for family in rows.families() {
                write_family(&engine, rows, family, &mut Pace::new(&engine))?;
            }
            set_mark(&engine, true)?;
            Err(EngineError::Io { detail: "told to".into() })
        });
        failed.unwrap_err();
        let mut batch = engine.batch();
        batch.put(Family::Region, b"applied", b"new");
        engine.write_behind(vec![batch]).unwrap();
        engine.drain().unwrap();
        drop(engine);
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let stored = engine.get_behind(Family::Region, b"applied").unwrap();
        assert_eq!(stored.as_deref(), Some(&b"new"[..]));
    }
}
