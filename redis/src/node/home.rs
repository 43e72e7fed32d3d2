//! A standalone server tells whether its directory is a copy, and then begins a new history.
//!
//! A copy has the ID of its original. If both filed their backups under that, a restore would
//! return either's data, and pruning would delete one's backups for the other's. So the directory
//! records where it is. A move looks like a copy, and errs on the safe side too.

use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use neokv_encoding::catalog::Catalog;
use neokv_encoding::marker;
use neokv_engine::Engine;
use neokv_raftstore::state_file::StateFile;
use sha2::{Digest, Sha256};

use super::{NodeError, unreadable};
use crate::catalog;
use crate::process::identity;

/// Name of the file in the data directory.
const FILE: &str = "home";

/// Where a directory is. The host name is no part of it, because each container has a new one.
#[derive(PartialEq, prost::Message)]
struct Home {
    /// Of the marker file, which is never replaced.
    #[prost(fixed64, tag = "1")]
    inode: u64,
    /// Likewise; 0 if the file system records none.
    #[prost(fixed64, tag = "2")]
    birth_ns: u64,
    /// Tells a snapshot of the disk, which has the same inodes, on the same machine.
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
    /// Tells one on another machine: a hash of the machine ID, or empty if there is none.
    #[prost(bytes = "vec", tag = "4")]
    machine: Vec<u8>,
}

impl Home {
    fn of(dir: &Path) -> io::Result<Home> {
        let marker = dir.join(marker::FILE_NAME).metadata()?;
        let birth = marker.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let machine = std::fs::read("/etc/machine-id").ok().filter(|id| !id.is_empty());
        Ok(Home {
            inode: marker.ino(),
            birth_ns: birth.and_then(|it| it.as_nanos().try_into().ok()).unwrap_or(0),
            path: dir.canonicalize()?.into_os_string().into_vec(),
            machine: machine.map(|id| Sha256::digest(id).to_vec()).unwrap_or_default(),
        })
    }

    /// What only one of the two knows does not count.
    fn differs_from(&self, other: &Home) -> bool {
        let has_births = self.birth_ns != 0 && other.birth_ns != 0;
        let has_machines = !self.machine.is_empty() && !other.machine.is_empty();
        self.inode != other.inode
            || self.path != other.path
            || (has_births && self.birth_ns != other.birth_ns)
            || (has_machines && self.machine != other.machine)
    }
}

/// Reads the catalog of a standalone server, and checks where its directory is. Blocks on disk.
pub(super) fn read_catalog(engine: &Engine) -> Result<Catalog, NodeError> {
    let read = catalog::read(engine.dir());
    let mut catalog = read.map_err(|error| unreadable(engine, Some(catalog::FILE), &error))?;
    check(engine.dir(), &mut catalog).map_err(|error| unreadable(engine, None, &error))?;
    Ok(catalog)
}

/// Gives the catalog a new history if the directory is not where it last ran.
fn check(dir: &Path, catalog: &mut Catalog) -> io::Result<()> {
    let file = StateFile::new(dir, FILE);
    let home = Home::of(dir)?;
    // A first start, or one after an earlier release, has nothing to compare with.
    let last = file.read::<Home>().ok().flatten();
    if last.as_ref().is_some_and(|last| last.differs_from(&home)) {
        let history = u32::try_from(identity::random() >> 32).unwrap_or(1).max(1);
        catalog.set_history(history);
        catalog.version = catalog.version.saturating_add(1);
        // First, so that a crash cannot leave a copy at home in its original's history.
        catalog::write(dir, catalog)?;
        tracing::warn!(
            "the data directory was copied or moved, so its backups begin history {history:08x}"
        );
    }
    // A full disk must not keep the server from starting. The next start tries again.
    if last.as_ref() != Some(&home)
        && let Err(error) = file.write(&home)
    {
        tracing::warn!(%error, "failed to record where the data directory is");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_elsewhere_is_a_copy_and_a_new_container_is_not() {
        let home = || Home { inode: 1, birth_ns: 2, path: "/a".into(), machine: "m".into() };
        let differs = |other: Home| other.differs_from(&home());
        assert!(differs(Home { inode: 9, ..home() }) && differs(Home { birth_ns: 9, ..home() }));
        assert!(differs(Home { path: "/b".into(), ..home() }));
        assert!(differs(Home { machine: "n".into(), ..home() }));
        assert!(!differs(Home { birth_ns: 0, machine: Vec::new(), ..home() }));
    }
}
