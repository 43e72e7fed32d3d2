//! The migration of a directory from format 1 to format 2, in place, when it is opened for writing.
//!
//! [`neokv_encoding::format1`] lists what differs. The steps, and what a start after a crash does:
//!
//! | step | after a crash in it |
//! | --- | --- |
//! | 1. check the write-ahead log, and run steps 3 to 5 without writing | the directory is unchanged |
//! | 2. the marker says "migrate" and gets a tag; earlier releases refuse it | step 1 again, if the marker is torn |
//! | 3. convert the Raft log | resumes after the entry that each batch records |
//! | 4. count keys per slot, move long strings into chunks | starts over; it is idempotent |
//! | 5. one batch replaces the Region records and the identity | the identity tells whether it was written |
//! | 6. flush, then the marker says format 2 | the same again |
//!
//! Entries that were not applied stay in the log, converted, and the server applies them as after
//! any crash. Memory is the engine's caches, one batch, and a few copies of the largest value.

mod convert;
mod pass;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use neokv_encoding::family::Family;
use neokv_encoding::format1;
use neokv_encoding::marker::{FILE_NAME, LIMIT};
use neokv_encoding::synced::Tag;
use rocksdb::{ColumnFamilyDescriptor, DB};
use rustix::fs::{FlockOperation, flock};

use self::pass::Pass;
use crate::base::error::{EngineError, Result};
use crate::base::options::Options;
use crate::recovery::synced::SyncedNotes;
use crate::rocks::families::{self, Shared};
use crate::{disk::marker, recovery};

/// Size at which a batch is written and synced.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Migrates the store in `dir` if it has format 1, and does nothing otherwise.
///
/// # Errors
/// The directory is in use or corrupt, or the disk is full. The next call resumes the migration.
pub(crate) fn run(dir: &Path, options: &Options) -> Result<()> {
    run_in_batches(dir, options, MAX_BATCH_BYTES)
}

fn run_in_batches(dir: &Path, options: &Options, batch_bytes: usize) -> Result<()> {
    let Some(marker) = LockedMarker::of_format_1(dir)? else { return Ok(()) };
    let (started, shown) = (Instant::now(), dir.display());
    let resumed = marker.tag.is_some();
    tracing::info!(dir = %shown, resumed, "migrating the data directory from format 1 to format 2");
    let tag = match marker.tag {
        Some(tag) => tag,
        None => {
            let tag = check(dir, options).inspect_err(|error| {
                tracing::error!(
                    %error,
                    "failed to start the migration; the data is still in format 1"
                );
            })?;
            marker.write(&format1::migrating_marker(tag))?;
            tag
        }
    };
    rewrite(dir, options, tag, batch_bytes).inspect_err(|error| {
        tracing::error!(
            %error,
            "failed to complete the migration; it will resume on the next start"
        );
    })?;
    marker.write(&format1::migrated_marker(tag))?;
    let seconds = started.elapsed().as_secs();
    tracing::info!(dir = %shown, seconds, "migrated the data directory to format 2");
    Ok(())
}

/// Finds what would stop the migration, while the release that wrote the directory can still open
/// it. Returns a new tag for the write-ahead log.
fn check(dir: &Path, options: &Options) -> Result<Tag> {
    recovery::format1::recover(dir, options.damaged_log)?;
    // A first start that was killed may have left no database, or not all column families.
    if dir.join("CURRENT").exists() {
        let shared = Shared::new(options);
        let mut settings = families::database(options, &shared);
        settings.create_if_missing(false);
        settings.create_missing_column_families(false);
        settings.set_callback_logger(rocksdb::LogLevel::Warn, |level, message| {
            tracing::debug!(?level, message, "RocksDB");
        });
        let names = DB::list_cf(&settings, dir)?;
        let present = descriptors(&shared, |family| names.iter().any(|it| it == family.name()));
        let db = DB::open_cf_descriptors_read_only(&settings, dir, present, false)?;
        let mut pass = Pass::new(&db, None, MAX_BATCH_BYTES);
        convert::all(&mut pass)?;
        tracing::info!(bytes_to_write = pass.bytes(), "migration check passed");
    }
    marker::random_tag().map_err(|error| EngineError::from_io(dir, error))
}

/// Converts all records, and leaves them in data files.
fn rewrite(dir: &Path, options: &Options, tag: Tag, batch_bytes: usize) -> Result<()> {
    recovery::recover(dir, &tag, options.damaged_log)?;
    let shared = Shared::new(options);
    let settings = families::database(options, &shared);
    let db = DB::open_cf_descriptors(&settings, dir, descriptors(&shared, |_| true))?;
    let mut pass = Pass::new(&db, Some(SyncedNotes::new(tag)), batch_bytes);
    convert::all(&mut pass)?;
    // Afterwards the marker is true whatever becomes of the write-ahead log.
    Family::ALL.into_iter().try_for_each(|family| Ok(db.flush_cf(pass.handle(family)?)?))
}

/// The wanted column families, without the orphan filter: it would misread the Region records, and
/// chunks are written before the record that names them.
fn descriptors(shared: &Shared, is_wanted: impl Fn(Family) -> bool) -> Vec<ColumnFamilyDescriptor> {
    let wanted = Family::ALL.into_iter().filter(|family| is_wanted(*family));
    wanted.map(|it| ColumnFamilyDescriptor::new(it.name(), families::family(it, shared))).collect()
}

/// The marker of a directory of format 1, locked as a server of any release locks it.
struct LockedMarker {
    file: File,
    path: PathBuf,
    /// Present once a migration has begun.
    tag: Option<Tag>,
}

impl LockedMarker {
    /// Locks the marker. `None` if the directory is not a store of format 1.
    fn of_format_1(dir: &Path) -> Result<Option<LockedMarker>> {
        let path = dir.join(FILE_NAME);
        // The ordinary open reports a marker that cannot be read.
        if !read(&path).is_ok_and(|bytes| format1::is_marker(&bytes)) {
            return Ok(None);
        }
        let failed = |error| EngineError::from_io(&path, error);
        let file = File::options().read(true).write(true).open(&path).map_err(failed)?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            return Err(EngineError::Locked { dir: dir.to_path_buf() });
        }
        let mut marker = LockedMarker { file, path: path.clone(), tag: None };
        // Another process may have migrated it before the lock was taken, or may have been killed
        // between writing the marker and syncing it.
        marker.file.sync_all().map_err(failed)?;
        let bytes = read(&path).map_err(failed)?;
        marker.tag = format1::migrating_tag(&bytes);
        Ok(format1::is_marker(&bytes).then_some(marker))
    }

    /// Durably overwrites the marker. It keeps its inode, which holds the lock.
    fn write(&self, text: &str) -> Result<()> {
        let written = self.file.write_all_at(text.as_bytes(), 0);
        let written = written.and_then(|()| self.file.set_len(text.len() as u64));
        written.and_then(|()| self.file.sync_all()).map_err(|e| EngineError::from_io(&self.path, e))
    }
}

impl Drop for LockedMarker {
    /// Unlocks explicitly, for the reason that [`marker::DirLock`] gives.
    fn drop(&mut self) {
        let _ends_with_the_file = flock(&self.file, FlockOperation::Unlock);
    }
}

fn read(marker: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(marker)?.take(LIMIT).read_to_end(&mut bytes)?;
    Ok(bytes)
}
