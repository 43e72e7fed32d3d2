//! The limit of open files, shared out so that clients cannot take what storage needs.
//!
//! A store that cannot open its next log file has to abort. So the soft limit is raised as far as
//! the hard one allows, and what is left after storage and internal connections bounds
//! `maxclients`. A server does not start if nothing is left.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Linux's default ceiling, which also stands in for an unlimited hard limit.
const MAX_FILES: u64 = 1 << 20;

/// For logs, snapshots, listeners, metrics, inspection and the runtimes.
const RESERVED: usize = 64;

/// Each thread that serves clients or runs Raft has a poller.
const PER_CORE: usize = 8;

/// Table files that are open outside RocksDB's cache: a compaction or a scan keeps all of a column
/// family's level 0 open.
const PINNED_TABLES: usize = 256;

/// The least that RocksDB's cache of open table files gets.
const MIN_CACHED_TABLES: usize = 64;

/// The fewest clients with which a server starts.
const MIN_CLIENTS: usize = 16;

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
        OpenFiles::of(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    fn of(limit: usize) -> OpenFiles {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let storage = (limit / 4).max(PINNED_TABLES + MIN_CACHED_TABLES);
        let internal_connections = (limit / 16).min(1024);
        let others = storage + 2 * internal_connections + RESERVED + PER_CORE * cores;
        OpenFiles {
            limit,
            storage,
            internal_connections,
            clients: limit.saturating_sub(others).max(1),
        }
    }

    /// The part of [`OpenFiles::storage`] that RocksDB may keep open while nothing reads it.
    pub(crate) fn cached_tables(&self) -> usize {
        self.storage.saturating_sub(PINNED_TABLES)
    }

    /// Fails if the limit leaves too few files for clients.
    pub(crate) fn check(&self) -> io::Result<()> {
        let is_enough = |limit: &usize| OpenFiles::of(*limit).clients >= MIN_CLIENTS;
        match (self.limit..).find(is_enough).filter(|needed| *needed > self.limit) {
            None => Ok(()),
            Some(needed) => Err(io::Error::other(format!(
                "the open file limit is {}, and at least {needed} are needed (ulimit -Hn, \
                 LimitNOFILE)",
                self.limit
            ))),
        }
    }
}
