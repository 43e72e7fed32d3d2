//! The limit of open files, shared out so that clients cannot take what storage needs.
//!
//! A store that cannot open its next log file has to abort. So the soft limit is raised as far as
//! the hard one allows, and what is left after storage and internal connections bounds
//! `maxclients`.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Linux's default ceiling, which also stands in for an unlimited hard limit.
const MAX_FILES: u64 = 1 << 20;

/// For logs, snapshots, listeners, metrics, inspection and the runtimes.
const RESERVED: usize = 64;

/// Each thread that serves clients or runs Raft has a poller.
const PER_CORE: usize = 8;

/// Who may have how many files open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFiles {
    /// The soft limit.
    pub limit: usize,
    /// RocksDB's table files.
    pub storage: usize,
    /// Connections from other stores and tools, and as many to them.
    pub internal_connections: usize,
    /// Connections of Redis clients.
    pub clients: usize,
}

impl OpenFiles {
    /// Raises the soft limit to the hard one, and shares it out.
    #[must_use]
    pub fn raise() -> OpenFiles {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let wanted = maximum.unwrap_or(MAX_FILES).min(MAX_FILES);
        if current.is_some_and(|current| current < wanted) {
            let _keeps_the_old_limit =
                setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
        }
        OpenFiles::now()
    }

    /// The shares of the present limit.
    #[must_use]
    pub fn now() -> OpenFiles {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(MAX_FILES);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let (storage, internal_connections) = (limit / 4, (limit / 16).min(1024));
        let others = storage + 2 * internal_connections + RESERVED + PER_CORE * cores;
        OpenFiles {
            limit,
            storage,
            internal_connections,
            clients: limit.saturating_sub(others).max(1),
        }
    }
}
