//! Whether a directory is a copy, and the witnesses that only a copy has to wait for.
//!
//! The lineage file holds its own inode and birth time, which no copy of the file has, and the
//! birth time of its directory, which no hard link elsewhere has. Whatever is unknown waives
//! nothing: on a file system without birth times, or under a release that does not read these
//! fields, a store waits for every witness that the file names.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

use neokv_encoding::meta::proto::LineageFile;
use prost::Message;

use crate::base::state_file::StateFile;

/// What a lineage file says about itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Waiver {
    /// Whether it is a copy, or descends from one that has not been checked yet.
    pub(super) is_copy: bool,
    /// The witnesses that need not be awaited. A copy has none.
    pub(super) stores: BTreeSet<u64>,
}

/// Fields that follow those of the [`LineageFile`].
#[derive(Message)]
struct Stored {
    #[prost(uint64, repeated, tag = "2000")]
    stores: Vec<u64>,
    /// 0 if an earlier release has written none.
    #[prost(fixed64, tag = "2001")]
    inode: u64,
    /// An inode alone is soon used again, and a device number may change with a reboot.
    #[prost(fixed64, tag = "2002")]
    birth_ns: u64,
    #[prost(bool, tag = "2003")]
    is_copy: bool,
    #[prost(fixed64, tag = "2004")]
    directory_birth_ns: u64,
}

/// The birth time of a file; 0 if its file system records none.
fn birth_ns(file: &Metadata) -> u64 {
    let birth = file.created().ok().and_then(|birth| birth.duration_since(UNIX_EPOCH).ok());
    birth.and_then(|birth| u64::try_from(birth.as_nanos()).ok()).unwrap_or(0)
}

/// The birth time of the directory that holds a file; 0 if it is unknown.
fn directory_birth_ns(file: &StateFile) -> u64 {
    let directory = file.path().parent().and_then(|path| path.metadata().ok());
    directory.as_ref().map_or(0, birth_ns)
}

/// Whether two birth times are both known, and differ.
fn births_differ(stored_ns: u64, found_ns: u64) -> bool {
    stored_ns != 0 && found_ns != 0 && stored_ns != found_ns
}

/// Compares a lineage file with what it says about itself.
pub(super) fn read(file: &StateFile) -> Waiver {
    let stored = file.read::<Stored>().ok().flatten().filter(|stored| stored.inode != 0);
    let Some((stored, found)) = stored.zip(file.path().metadata().ok()) else {
        return Waiver::default();
    };
    let has_births = stored.birth_ns != 0 && birth_ns(&found) != 0;
    let is_copy = stored.is_copy
        || stored.inode != found.ino()
        || births_differ(stored.birth_ns, birth_ns(&found))
        || births_differ(stored.directory_birth_ns, directory_birth_ns(file));
    let stores = stored.stores.into_iter().filter(|_| has_births && !is_copy).collect();
    Waiver { is_copy, stores }
}

/// Writes a lineage file with this waiver.
pub(super) fn write(file: &StateFile, lineage: &LineageFile, waiver: &Waiver) -> io::Result<()> {
    file.write_with(|metadata| {
        let stored = Stored {
            stores: waiver.stores.iter().copied().collect(),
            inode: metadata.ino(),
            birth_ns: birth_ns(metadata),
            is_copy: waiver.is_copy,
            directory_birth_ns: directory_birth_ns(file),
        };
        [lineage.encode_to_vec(), stored.encode_to_vec()].concat()
    })
}
