//! Keeps a store's files from other users. They hold every key, regardless of any password.
//!
//! A new store is private. An existing one stays as its operator has set it up: the marker file
//! says whether the group or others may read the files that are added to it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use neokv_encoding::marker;
use rustix::fs::{Dir, FileType, Gid, Mode, OFlags, Stat, Uid, fchown, fstat, openat};
use rustix::process::{geteuid, umask};
use rustix::time::{ClockId, clock_gettime};

/// The mode of a file that only its owner can use.
pub(crate) const PRIVATE_FILE: u32 = 0o600;

/// Creates a directory that only its owner can use. An existing directory keeps its mode, and
/// missing parents get the usual one.
///
/// # Errors
/// The directory or one of its parents cannot be created.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Tightens the umask of the process for the store in `dir`, which need not exist yet. A program
/// calls this before it opens the store: RocksDB creates its files with mode 644 less the umask.
pub fn restrict_umask(dir: &Path) {
    let marker = dir.join(marker::FILE_NAME).metadata();
    let mode = Mode::from_raw_mode(marker.map_or(PRIVATE_FILE, |marker| marker.mode()));
    // The only way to read the umask is to set it.
    let mut mask = umask(Mode::RWXG | Mode::RWXO);
    for (read, class) in [(Mode::RGRP, Mode::RWXG), (Mode::ROTH, Mode::RWXO)] {
        if !mode.contains(read) {
            mask |= class;
        }
    }
    umask(mask);
}

/// The owner of a directory must not gain other files of root by linking to them.
const NO_LINKS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// Gives the files that root writes in another user's directory to that user, whose services could
/// otherwise not use them. For a data directory, dropping it does so.
#[derive(Debug)]
pub struct KeepOwner {
    dir: PathBuf,
    /// Unix seconds. Files that were last written before are not ours.
    since: i64,
}

impl KeepOwner {
    /// Covers what is written from now on in `dir`, which need not exist yet.
    #[must_use]
    pub fn of(dir: &Path) -> KeepOwner {
        // File times come from a coarser clock.
        KeepOwner { dir: dir.into(), since: clock_gettime(ClockId::Realtime).tv_sec - 1 }
    }

    /// Changes the owner at and below a relative path. A failure is only logged.
    pub fn apply(&self, path: &str) {
        if geteuid().is_root()
            && let Err(error) = self.chown_path(Path::new(path))
        {
            tracing::warn!(%error, dir = %self.dir.display(), "failed to chown new files");
        }
    }

    fn chown_path(&self, path: &Path) -> io::Result<()> {
        let mut file = OwnedFd::from(fs::File::open(&self.dir)?);
        let top = fstat(&file)?;
        if top.st_uid == 0 {
            return Ok(());
        }
        for name in path {
            file = openat(&file, name, NO_LINKS, Mode::empty())?;
        }
        self.chown_tree(&file, &top)
    }

    fn chown_tree(&self, file: &OwnedFd, top: &Stat) -> io::Result<()> {
        let stat = fstat(file)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind.is_dir() && stat.st_dev != top.st_dev {
            return Ok(());
        }
        let is_ours = stat.st_uid == 0 && stat.st_mtime >= self.since;
        if is_ours && (kind.is_dir() || kind.is_file() && stat.st_nlink == 1) {
            fchown(file, Some(Uid::from_raw(top.st_uid)), Some(Gid::from_raw(top.st_gid)))?;
        }
        if !kind.is_dir() {
            return Ok(());
        }
        for entry in Dir::read_from(file)? {
            let entry = entry?;
            // Symbolic links, sockets and files that are gone do not open.
            if ![c".", c".."].contains(&entry.file_name())
                && let Ok(below) = openat(file, entry.file_name(), NO_LINKS, Mode::empty())
            {
                self.chown_tree(&below, top)?;
            }
        }
        Ok(())
    }
}

impl Drop for KeepOwner {
    fn drop(&mut self) {
        // A mistyped path may be any directory.
        if self.dir.join(marker::FILE_NAME).is_file() {
            self.apply("");
        }
    }
}
