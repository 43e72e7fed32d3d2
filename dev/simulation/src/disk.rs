//! What a crash leaves of a data directory.
//!
//! A killed process leaves its files as they are. A power loss also cuts each write-ahead log
//! somewhere behind its last sync. Other files are kept whole: RocksDB and the servers sync them
//! before anything refers to them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use neokv_encoding::lineage;
use parking_lot::Mutex;

use crate::clock;

/// By inode: the offset up to which a file is synced.
static SYNCED: Mutex<BTreeMap<u64, u64>> = Mutex::new(BTreeMap::new());

/// Notes a sync. The offset counts and not the length, because a log is padded with zeros.
pub fn synced(mut file: &File) {
    if let (Ok(metadata), Ok(offset)) = (file.metadata(), file.stream_position()) {
        SYNCED.lock().insert(metadata.ino(), offset);
    }
}

/// As [`image`], but the result is the same disk and not a copy. A server tells the two apart by
/// its lineage file, which it never changes in place, and by the directory itself. So both move.
pub fn crash(from: &Path, to: &Path, loses_power: bool) -> io::Result<()> {
    let copy = to.with_extension("image");
    image(from, &copy, loses_power)?;
    let lineage = from.join(lineage::FILE_NAME);
    if lineage.exists() {
        fs::rename(lineage, copy.join(lineage::FILE_NAME))?;
    }
    fs::rename(from, to)?;
    // The old process still writes to its files while it is dropped.
    fs::create_dir(from)?;
    move_entries(to, from)?;
    move_entries(&copy, to)?;
    fs::remove_dir(copy)
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

/// Copies a directory as a crash would leave it.
pub fn image(from: &Path, to: &Path, loses_power: bool) -> io::Result<()> {
    // Of what was not synced, half of the power losses keep nothing.
    let kept_percent =
        if loses_power { clock::draw(|rng| rng.u64(..200)).saturating_sub(100) } else { 100 };
    loop {
        let before = files(from)?;
        fs::create_dir(to)?;
        let copied =
            before.iter().try_for_each(|file| copy(&from.join(file), &to.join(file), kept_percent));
        // A copy during which RocksDB's threads added or removed files is no moment's state.
        if files(from)? == before {
            return copied;
        }
        fs::remove_dir_all(to)?;
    }
}

fn copy(from: &Path, to: &Path, kept_percent: u64) -> io::Result<()> {
    let metadata = fs::metadata(from)?;
    if metadata.is_dir() {
        return fs::create_dir(to);
    } else if !metadata.is_file() {
        return Ok(());
    }
    let mut bytes = fs::read(from)?;
    if kept_percent < 100 && from.extension().is_some_and(|it| it == "log") {
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
        let synced = SYNCED.lock().get(&metadata.ino()).copied().unwrap_or(0);
        let kept = synced + written.saturating_sub(synced) * kept_percent / 100;
        bytes.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }
    fs::write(to, &bytes)?;
    SYNCED.lock().insert(fs::metadata(to)?.ino(), bytes.len() as u64);
    Ok(())
}

/// Everything below a directory, relative to it, parents first.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let (entry, name) = entry.map(|entry| (entry.path(), PathBuf::from(entry.file_name())))?;
        if entry.is_dir() {
            found.extend(files(&entry)?.iter().map(|below| name.join(below)));
        }
        found.push(name);
    }
    found.sort();
    Ok(found)
}
