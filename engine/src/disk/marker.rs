//! Marks a directory as a store, and locks it for the one process that writes to it.
//!
//! The mark is a file ([`neokv_encoding::marker`] says what is in it). It is read before RocksDB is
//! asked. Whoever writes to the store holds a lock on it. Its tag is random and marks the engine's
//! notes in the write-ahead log ([`neokv_encoding::synced`]).

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use neokv_encoding::identity::Identity;
use neokv_encoding::level;
use neokv_encoding::marker::{self, Marker};
use neokv_encoding::synced::Tag;
use rustix::fs::{FlockOperation, flock};

use crate::base::error::{EngineError, Result};
use crate::disk::permissions::{PRIVATE_FILE, create_private_dir};
use crate::disk::staging;

/// Where the system gives random bytes.
const RANDOM: &str = "/dev/urandom";

/// The right to write to a directory. The system takes the lock back when the process ends, however
/// it ends.
pub(crate) struct DirLock {
    file: File,
    /// What marks the notes in the directory's log.
    pub(crate) tag: Tag,
    level: AtomicU32,
}

impl DirLock {
    /// The format level in the marker.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Acquire)
    }

    /// Durably writes a format level into the marker. The file is overwritten in place, within one
    /// sector: its inode holds the lock and names the inspection socket.
    pub(crate) fn set_level(&self, level: u32) -> std::io::Result<()> {
        self.file.write_all_at(marker::encode_at(level, self.tag).as_bytes(), 0)?;
        self.file.sync_all()?;
        self.level.store(level, Ordering::Release);
        Ok(())
    }
}

impl Drop for DirLock {
    /// Closing the file is not enough. A program that another thread is starting has a copy of
    /// every open file for a moment, and the lock would last as long as that copy.
    fn drop(&mut self) {
        let _ends_with_the_file = flock(&self.file, FlockOperation::Unlock);
    }
}

/// Claims `dir` for writing: creates it if needed, locks it, and marks it if it is empty.
///
/// # Errors
/// The directory is in use, holds something else, or has another format.
pub(crate) fn claim(dir: &Path) -> Result<DirLock> {
    let io = |path: &Path| {
        let path = path.to_path_buf();
        move |error| EngineError::from_io(&path, error)
    };
    create_private_dir(dir).map_err(io(dir))?;
    staging::refuse_unfinished(dir)?;
    let path = dir.join(marker::FILE_NAME);
    if !path.exists() {
        refuse_foreign(dir)?;
    }
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(PRIVATE_FILE)
        .open(&path)
        .map_err(io(&path))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        return Err(EngineError::Locked { dir: dir.to_path_buf() });
    }
    let mut lock = DirLock { file, tag: Tag::default(), level: AtomicU32::new(level::BASE) };
    let file = &mut lock.file;
    if file.metadata().map_err(io(&path))?.len() == 0 {
        let text = marker::encode(random_tag().map_err(io(Path::new(RANDOM)))?);
        file.write_all(text.as_bytes()).map_err(io(&path))?;
        file.sync_all().map_err(io(&path))?;
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(io(dir))?;
    }
    let (tag, level) = read_with_level(dir)?;
    staging::remove_committed(dir);
    lock.tag = tag;
    *lock.level.get_mut() = level;
    Ok(lock)
}

pub(crate) fn random_tag() -> std::io::Result<Tag> {
    let mut tag = Tag::default();
    File::open(RANDOM)?.read_exact(&mut tag)?;
    Ok(tag)
}

/// Checks that `dir` holds a store that this release can read, changing nothing. Returns what marks
/// the notes in its log.
///
/// # Errors
/// There is no store, or it has another format.
pub(crate) fn read(dir: &Path) -> Result<Tag> {
    read_with_level(dir).map(|(tag, _)| tag)
}

pub(crate) fn read_with_level(dir: &Path) -> Result<(Tag, u32)> {
    staging::refuse_unfinished(dir)?;
    let path = dir.join(marker::FILE_NAME);
    let mut bytes = Vec::new();
    match File::open(&path) {
        Ok(file) => file
            .take(marker::LIMIT)
            .read_to_end(&mut bytes)
            .map_err(|e| EngineError::from_io(&path, e))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(EngineError::NoStore { dir: dir.to_path_buf() });
        }
        Err(error) => return Err(EngineError::from_io(&path, error)),
    };
    match Marker::decode(&bytes).and_then(|found| Ok((found, marker::format_level(&bytes)?))) {
        Ok((Marker::Current { tag }, level)) => Ok((tag, level)),
        Ok((Marker::Other { format_version }, _)) => {
            let (dir, supported) = (dir.to_path_buf(), level::MAX);
            Err(EngineError::FormatVersion { dir, found: format_version, supported })
        }
        Err(error) => Err(EngineError::Corruption {
            detail: format!("{error}; the file contains {:?}", String::from_utf8_lossy(&bytes)),
            file: Some(path),
        }),
    }
}

/// An empty directory may become a store; `lost+found` of a fresh file system does not count.
fn refuse_foreign(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir).map_err(|e| EngineError::from_io(dir, e))? {
        let name = entry.map_err(|e| EngineError::from_io(dir, e))?.file_name();
        if name != "lost+found" && name != marker::FILE_NAME {
            let found = name.to_string_lossy().into_owned();
            return Err(EngineError::ForeignDirectory { dir: PathBuf::from(dir), found });
        }
    }
    Ok(())
}

/// Reads an identity record ([`crate::engine::identity`]) and checks that this release supports its
/// format level.
///
/// # Errors
/// The record is damaged, or of another format version.
pub(crate) fn decode_identity(dir: &Path, bytes: &[u8]) -> Result<Identity> {
    let identity =
        Identity::decode(bytes).map_err(|e| EngineError::from_decode("store identity", e))?;
    if level::is_supported(identity.format_version) {
        return Ok(identity);
    }
    Err(EngineError::FormatVersion {
        dir: dir.to_path_buf(),
        found: identity.format_version,
        supported: level::MAX,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_open_file_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let lock = claim(dir.path()).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert!(matches!(claim(dir.path()), Err(EngineError::Locked { .. })));
        drop(lock);
        assert!(claim(dir.path()).is_ok());
    }
}
