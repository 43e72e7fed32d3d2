//! Keeps a store's files from other users. They hold every key, regardless of any password.
//!
//! A new store is private. An existing one stays as its operator has set it up: the marker file
//! says whether the group or others may read the files that are added to it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use neokv_encoding::marker;
use rustix::fs::Mode;
use rustix::process::umask;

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
