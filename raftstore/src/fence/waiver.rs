//! The witnesses that only a copy of the directory has to wait for.
//!
//! The lineage file names them together with its own inode and birth time, which no copy of the
//! file has. Whatever is unknown waives nothing: on a file system without birth times, or under a
//! release that does not read these fields, a store waits for every witness.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

use neokv_encoding::meta::proto::LineageFile;
use prost::Message;

use crate::state_file::StateFile;

/// Fields that follow those of the [`LineageFile`].
#[derive(Message)]
struct Waiver {
    #[prost(uint64, repeated, tag = "2000")]
    stores: Vec<u64>,
    #[prost(fixed64, tag = "2001")]
    inode: u64,
    #[prost(fixed64, tag = "2002")]
    birth_ns: u64,
}

/// The inode and birth time of a file. An inode alone is soon used again, and a device number may
/// change with a reboot.
fn identity(file: &Metadata) -> Option<(u64, u64)> {
    let birth = file.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some((file.ino(), u64::try_from(birth.as_nanos()).ok().filter(|ns| *ns > 0)?))
}

/// The stores that a lineage file waives. There are none if the file is a copy.
pub(super) fn read(file: &StateFile) -> BTreeSet<u64> {
    let found = file.path().metadata().ok().as_ref().and_then(identity);
    let waiver = file.read::<Waiver>().ok().flatten();
    let waiver = waiver.filter(|it| found == Some((it.inode, it.birth_ns)));
    waiver.into_iter().flat_map(|it| it.stores).collect()
}

/// Writes a lineage file that waives these stores.
pub(super) fn write(
    file: &StateFile,
    lineage: &LineageFile,
    stores: &BTreeSet<u64>,
) -> io::Result<()> {
    file.write_with(|metadata| {
        let mut bytes = lineage.encode_to_vec();
        if let Some((inode, birth_ns)) = identity(metadata).filter(|_| !stores.is_empty()) {
            let stores = stores.iter().copied().collect();
            bytes.extend(Waiver { stores, inode, birth_ns }.encode_to_vec());
        }
        bytes
    })
}
