//! Which server a data directory belongs to, found without changing it.
//!
//! `neokv`, `neostore` and `neometa` write the same formats, so each could open the directory of
//! another, and would then misread or damage it. No record names the owner. It shows in the state
//! files that each of them leaves, and where those do not decide, in the records.

use std::fmt;
use std::path::Path;

use neokv_encoding::lineage;
use neokv_encoding::meta::{Name, is_record};
use neokv_engine::{Engine, Family, identity};

/// The state file with a store's copy of the routes.
pub const ROUTES_FILE: &str = "routes";

/// The state file with a standalone server's clocks.
pub const LAST_RUN_FILE: &str = "last-run";

/// The state file with the options of a meta server's new cluster.
pub(crate) const BOOTSTRAP_FILE: &str = "bootstrap";

/// The store id of every standalone server.
pub const STANDALONE_STORE: u64 = 1;

/// A kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// `neokv`, or an embedded database.
    Standalone,
    /// `neostore`.
    Store,
    /// `neometa`.
    MetaServer,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Owner::Standalone => "a standalone server (neokv)",
            Owner::Store => "a store of a cluster (neostore)",
            Owner::MetaServer => "a meta server (neometa)",
        })
    }
}

/// A directory is another kind of server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the directory belongs to {0}; nothing was changed")]
pub struct WrongOwner(pub Owner);

/// What to do about a [`WrongOwner`].
pub const ADVICE: &str = "start that program on it, or set --dir to another directory; neoctl \
    backup and restore move data between a standalone server and a cluster";

/// Checks that a directory is this kind of server's, or nobody's. Blocks on disk.
///
/// # Errors
///
/// It is another's. One that cannot be read passes: opening it tells why.
pub fn check(dir: &Path, expected: Owner) -> Result<(), WrongOwner> {
    let files = StateFiles::of(dir);
    // This spares the usual start a second replay of the write-ahead log.
    let is_own = match expected {
        Owner::Standalone => files.has_last_run && !files.has_run_in_cluster,
        Owner::Store => files.has_routes && !files.has_last_run,
        Owner::MetaServer => files.has_bootstrap,
    };
    if is_own {
        return Ok(());
    }
    match candidates(dir, &files) {
        Some(owners @ [likeliest, ..]) if !owners.contains(&expected) => {
            Err(WrongOwner(*likeliest))
        }
        _ => Ok(()),
    }
}

/// Which state files a directory has.
struct StateFiles {
    has_routes: bool,
    has_last_run: bool,
    has_bootstrap: bool,
    /// As a store or a meta server.
    has_run_in_cluster: bool,
}

impl StateFiles {
    fn of(dir: &Path) -> StateFiles {
        let has = |name: &str| dir.join(name).is_file();
        StateFiles {
            has_routes: has(ROUTES_FILE),
            has_last_run: has(LAST_RUN_FILE),
            has_bootstrap: has(BOOTSTRAP_FILE),
            has_run_in_cluster: has(ROUTES_FILE) || has(lineage::FILE_NAME),
        }
    }
}

/// The possible owners, the likeliest first; `None` if it has none yet, or cannot be read.
fn candidates(dir: &Path, files: &StateFiles) -> Option<&'static [Owner]> {
    let engine = Engine::open_read_only(dir).ok()?;
    let identity = identity::read(&engine).ok()??;
    let key = Name::Cluster.key();
    let cluster = engine.get(Family::Metadata, &key).ok()?;
    let has_cluster_record = cluster.is_some_and(|value| is_record(&key, &value));
    let may_stand_alone = files.has_last_run && identity.store_id == STANDALONE_STORE;
    Some(if files.has_bootstrap || has_cluster_record {
        &[Owner::MetaServer]
    } else if !files.has_run_in_cluster {
        &[Owner::Standalone]
    } else if may_stand_alone {
        // Earlier releases let both run on one directory, and its owner must still start.
        &[Owner::Standalone, Owner::Store]
    } else if files.has_routes {
        &[Owner::Store]
    } else {
        // A store that has lost its routes, or a meta server whose records are still in its log.
        &[Owner::Store, Owner::MetaServer]
    })
}
