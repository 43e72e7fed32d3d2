//! Keeps a store's files from other users. They hold every key, regardless of any password.
//!
//! A store is private, unless its operator shares it with a group. The marker file says whether
//! that group may read the files that are added.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use neokv_encoding::marker;
use rustix::fs::{
    Dir, FileType, Gid, Mode, OFlags, Stat, Uid, fchmod, fchown, fstat, open, openat,
};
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
///
/// A store that every user can read, as early releases made them, becomes private.
pub fn restrict_umask(dir: &Path) {
    let marker = dir.join(marker::FILE_NAME);
    let mode = || Mode::from_raw_mode(marker.metadata().map_or(PRIVATE_FILE, |it| it.mode()));
    if mode().contains(Mode::ROTH)
        && let Ok(owner) = marker.metadata().map(|it| it.uid())
    {
        tracing::warn!(dir = %dir.display(), "every user could read the store; making it private");
        let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        // The marker comes last, so that the next start completes an interrupted change.
        entries.filter(|path| *path != marker).for_each(|path| make_private(&path, owner));
        make_private(&marker, owner);
    }
    let denied = if mode().contains(Mode::RGRP) { Mode::RWXO } else { Mode::RWXG | Mode::RWXO };
    // The only way to read the umask is to set it.
    umask(umask(denied) | denied);
}

/// Skips symbolic links, and the files of other users, such as `lost+found`.
fn make_private(path: &Path, owner: u32) {
    let Ok(file) = open(path, NO_LINKS, Mode::empty()) else { return };
    if let Some(stat) = fstat(&file).ok().filter(|stat| stat.st_uid == owner)
        && let Err(error) = fchmod(&file, Mode::from_raw_mode(stat.st_mode) & Mode::RWXU)
    {
        tracing::warn!(%error, path = %path.display(), "failed to make a file private");
    }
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
