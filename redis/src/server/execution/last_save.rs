//! Telling the `dump.rdb` that this server has saved from one that was put in its place.
//!
//! With Redis, that is how a backup is restored. This server does not load the file, so it must
//! neither start as if it had, nor overwrite it. Everything here blocks on the disk.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use neokv_encoding::marker;
use neokv_engine::Engine;
use neokv_raftstore::state_file::StateFile;

use crate::process::file_watch::FileWatch;
use crate::state::services::Services;

/// The name that CONFIG GET gives for `dbfilename`.
pub(crate) const FILE: &str = "dump.rdb";

/// The state file that describes it.
const RECORD: &str = "last-save";

/// A directory of a lower format level may have been used by a release that keeps no record.
const FIRST_LEVEL: u32 = 9;

/// What the server has left under the name [`FILE`]. By default nothing.
#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    /// A save is about to replace the file, so it may be the old one or the new one.
    #[prost(bool, tag = "1")]
    is_replacing: bool,
    /// The file's length and its last eight bytes, which are its checksum.
    #[prost(bytes = "vec", tag = "2")]
    fingerprint: Vec<u8>,
    /// Reveals a copy of the same file.
    #[prost(message, optional, tag = "3")]
    mtime: Option<Time>,
    /// Reveals a copy that has kept its time. The `chmod` or `ln` of a backup script changes it
    /// too, so a running server records the ctime that those leave.
    #[prost(message, optional, tag = "4")]
    ctime: Option<Time>,
}

/// One timestamp of the file, and the same one of the directory's marker, in nanoseconds.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Time {
    #[prost(sfixed64, tag = "1")]
    file: i64,
    #[prost(sfixed64, tag = "2")]
    marker: i64,
}

impl Record {
    fn read(dir: &Path) -> Record {
        StateFile::new(dir, RECORD).read().ok().flatten().unwrap_or_default()
    }

    /// Describes the file that is there now, if any.
    fn observe(dir: &Path) -> Option<Record> {
        let path = dir.join(FILE);
        let file = path.metadata().ok().filter(Metadata::is_file)?;
        let marker = dir.join(marker::FILE_NAME).metadata().ok()?;
        let mut checksum = [0; 8];
        // Without its checksum, a file that cannot be read matches no saved one.
        let _unreadable = File::open(path)
            .and_then(|it| it.read_exact_at(&mut checksum, file.len().saturating_sub(8)));
        let time = |of: fn(&Metadata) -> i64| Some(Time { file: of(&file), marker: of(&marker) });
        Some(Record {
            is_replacing: false,
            fingerprint: [file.len().to_be_bytes(), checksum].concat(),
            mtime: time(|it| nanoseconds(it.mtime(), it.mtime_nsec())),
            ctime: time(ctime),
        })
    }

    /// Replaces the stored record, unless that is the same.
    fn write(&self, dir: &Path) -> io::Result<()> {
        if *self == Record::read(dir) { Ok(()) } else { StateFile::new(dir, RECORD).write(self) }
    }
}

fn ctime(file: &Metadata) -> i64 {
    nanoseconds(file.ctime(), file.ctime_nsec())
}

fn nanoseconds(seconds: i64, fraction: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(fraction)
}

/// Whether the file alone was touched. A copy of the directory or `chown -R` touches
/// the marker too.
fn is_touched(before: Option<Time>, now: Option<Time>) -> bool {
    before
        .zip(now)
        .is_some_and(|(before, now)| before.file != now.file && before.marker == now.marker)
}

/// Whether a file was put there since the last save, even if it is a copy of that save.
fn is_put_back(dir: &Path) -> bool {
    let Some(found) = Record::observe(dir) else { return false };
    let saved = Record::read(dir);
    let differs = saved.fingerprint != found.fingerprint
        || is_touched(saved.mtime, found.mtime)
        || is_touched(saved.ctime, found.ctime);
    differs && !saved.is_replacing
}

/// Whether the server may start. Call it before the directory's format level is raised.
pub(crate) fn allows_start(engine: &Engine) -> bool {
    if is_put_back(engine.dir()) {
        if neokv_engine::identity::format_level(engine) >= FIRST_LEVEL {
            return false;
        }
        // An earlier release may have saved it, and that must not stop an upgrade.
        if let Err(error) = set_aside(engine.dir()) {
            tracing::error!(%error, "failed to rename {FILE}");
            return false;
        }
    }
    record(engine.dir());
    true
}

/// Renames the file, so that it outlives the next save.
fn set_aside(dir: &Path) -> io::Result<()> {
    let file = dir.join(FILE);
    // No other file has this inode, so none has this name.
    let kept = format!("{FILE}.{}", file.metadata()?.ino());
    std::fs::rename(&file, dir.join(&kept))?;
    tracing::warn!(
        "{FILE} was saved by an earlier release or put there, and is not loaded; it is now {kept}, \
         which you may delete or load with neoctl import"
    );
    Ok(())
}

/// Fails if a save would overwrite anything but the previous one.
pub(super) fn check_replaceable(dir: &Path) -> io::Result<()> {
    let saved = Record::read(dir);
    match Record::observe(dir) {
        Some(found) if found.fingerprint != saved.fingerprint && !saved.is_replacing => {
            Err(io::Error::other(
                "the file of that name is not this server's last save; move it out of the data \
                 directory, and load it with neoctl import if you need its keys",
            ))
        }
        _ => Ok(()),
    }
}

/// Renames a new save over the previous one, durably.
pub(super) fn replace_with(services: &Services, dir: &Path, new: &Path) -> io::Result<()> {
    check_replaceable(dir)?;
    // The record must have only one writer.
    stop_watching(services);
    let marked = Record { is_replacing: true, ..Record::default() }.write(dir);
    let renamed = marked
        .and_then(|()| std::fs::rename(new, dir.join(FILE)))
        .and_then(|()| File::open(dir)?.sync_all());
    adopt(services, dir);
    renamed
}

/// Records the file that is there as the server's own, and keeps its recorded ctime current.
pub(super) fn adopt(services: &Services, dir: &Path) {
    if !record(dir) {
        return;
    }
    let own_dir = dir.to_owned();
    let marker = dir.join(marker::FILE_NAME);
    match FileWatch::start(dir.join(FILE), &marker, move |file| record_ctime(&own_dir, file)) {
        Ok(watch) => *services.admin.saves.file_watch.lock() = Some(watch),
        Err(error) => tracing::warn!(
            %error,
            "failed to watch {FILE}; after a chmod or ln of it, the server will not start until \
             the file is moved away; check the limit fs.inotify.max_user_instances"
        ),
    }
}

/// From here on, any change of the file counts as putting it back.
pub(super) fn stop_watching(services: &Services) {
    let watch = services.admin.saves.file_watch.lock().take();
    drop(watch);
}

/// Describes what is there in the record. Returns whether there is a file.
fn record(dir: &Path) -> bool {
    let found = Record::observe(dir);
    let has_file = found.is_some();
    store(dir, &found.unwrap_or_default());
    has_file
}

/// Accepts a change of the attributes of the file or of the marker.
fn record_ctime(dir: &Path, file: &Metadata) {
    let Ok(marker) = dir.join(marker::FILE_NAME).metadata() else { return };
    let ctime = Some(Time { file: ctime(file), marker: ctime(&marker) });
    store(dir, &Record { ctime, ..Record::read(dir) });
}

/// A full disk must not keep the server from starting or stopping.
fn store(dir: &Path, record: &Record) {
    if let Err(error) = record.write(dir) {
        tracing::warn!(%error, "failed to record which {FILE} this server has saved");
    }
}
