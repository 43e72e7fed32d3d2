//! Why a node cannot start.
//!
//! [`NodeError::report`] is what the operator reads: what failed, where, why, what to try. The
//! process then leaves with code 3.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use neokv_engine::EngineError;
use neokv_raftstore::StoreError;
use neokv_raftstore::transport::grpc::GrpcError;

use crate::config::Program;
use crate::metrics::MetricsError;
use crate::server::ListenError;
use crate::server::tls::TlsError;

/// The advice for a full disk. Recovery writes what it reads from the log to files, and an empty
/// store writes its first records. Neither can wait, so a start on a full disk fails.
const FREE_SPACE: &str = "free some space on that disk, then start again; nothing is lost";

/// The advice for a store of a cluster with corrupt data: a backup would be stale.
const CORRUPT_REPLICAS: &str = "move the directory away and start with an empty one, which joins \
    as a new store; only if no other replica is left, --damaged-log accept --trust-directory \
    serves what was written before a corrupt log record";

const STALE: &str = "start with the store's newest directory, or with an empty one, which joins as \
    a new store; only if no better replica is left, --trust-directory accepts lost writes";

const CLOCK_JUMP: &str = "correct the date of this machine; if it is right, start once with \
    --trust-clock, which also rewinds Regions that a wrong clock has carried ahead";

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The data directory cannot be opened.
    #[error("cannot open the data directory {}: {source}", dir.display())]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// Why.
        source: EngineError,
    },
    /// The Raft store in the directory cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A Region stopped before it could serve.
    #[error("region {region} cannot serve: {why}")]
    Region {
        /// The Region.
        region: u64,
        /// Why.
        why: String,
    },
    /// A Region stopped while it served.
    #[error("region {region} has stopped: {why}")]
    RegionStopped {
        /// The Region.
        region: u64,
        /// Why.
        why: Arc<str>,
    },
    /// An address for clients cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Clients cannot be served with TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The metrics endpoint cannot be opened.
    #[error(transparent)]
    Metrics(#[from] MetricsError),
    /// The operating system refused a thread, a signal handler or another resource.
    #[error("cannot start {what}: {source}")]
    Runtime {
        /// What.
        what: &'static str,
        /// Why.
        source: std::io::Error,
    },
    /// The cluster does not take this store.
    #[error("the meta servers refuse this store: {why}")]
    Cluster {
        /// What they say.
        why: String,
    },
    /// The directory is an old copy or a clone, and must not take part in the cluster.
    #[error("{why}")]
    Stale {
        /// What is known against it.
        why: String,
    },
    /// The same was found while the store served.
    #[error("{why}")]
    FoundStale {
        /// What is known against it.
        why: String,
    },
    /// The clock has jumped since the last run.
    #[error("{why}")]
    ClockJump {
        /// How.
        why: String,
    },
    /// Nobody can be told to connect to every address of this machine.
    #[error("others cannot be told to connect to {bind}")]
    Address {
        /// What is listened on.
        bind: IpAddr,
        /// The option that says how others reach it.
        option: &'static str,
    },
    /// The port for other stores cannot be opened, or the certificates cannot be used.
    #[error(transparent)]
    Grpc(#[from] GrpcError),
    /// Opening panicked; the log has more.
    #[error("opening the store crashed: {0}")]
    Crashed(String),
}

/// Whether this is a file of the write-ahead log.
fn is_log(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "log")
}

impl NodeError {
    /// The error as the operator of this program should see it.
    #[must_use]
    pub fn report(&self, program: Program) -> String {
        let (place, why) = match self {
            NodeError::Directory { dir, source: EngineError::NoSpace { detail } } => {
                (format!("data directory {}", dir.display()), detail.clone())
            }
            NodeError::Store(StoreError::Engine(EngineError::NoSpace { detail })) => {
                ("the data directory".to_owned(), detail.clone())
            }
            NodeError::Directory { dir, source } => {
                (format!("data directory {}", dir.display()), source.to_string())
            }
            NodeError::Listen(error) => {
                (format!("address {}", error.address), error.source.to_string())
            }
            NodeError::Metrics(error) => (format!("address {}", error.address), error.why.clone()),
            NodeError::Tls(error) => ("TLS for clients".to_owned(), error.to_string()),
            NodeError::Stale { why } | NodeError::FoundStale { why } => {
                ("the data directory".to_owned(), why.clone())
            }
            other => ("this machine".to_owned(), other.to_string()),
        };
        format!(
            "error: {} {}\n  where: {place}\n  why: {why}\n  try: {}",
            program.name(),
            if self.is_stop() { "had to stop" } else { "cannot start" },
            self.advice(program)
        )
    }

    /// Whether the node had served before.
    #[must_use]
    pub fn is_stop(&self) -> bool {
        matches!(self, NodeError::RegionStopped { .. } | NodeError::FoundStale { .. })
    }

    /// What to try.
    fn advice(&self, program: Program) -> &'static str {
        match self {
            NodeError::Directory { source: EngineError::Corruption { .. }, .. }
                if program == Program::Neostore =>
            {
                CORRUPT_REPLICAS
            }
            NodeError::Stale { .. } | NodeError::FoundStale { .. } => STALE,
            NodeError::ClockJump { .. } => CLOCK_JUMP,
            NodeError::Directory { source, .. } => match source {
                EngineError::Locked { .. } => {
                    "stop the process that uses it, or start with another --dir"
                }
                EngineError::FormatVersion { .. } => {
                    "start the release that wrote it, or another --dir"
                }
                EngineError::ForeignStore { .. } | EngineError::ForeignDirectory { .. } => {
                    "start with the --dir of this store, or with an empty one"
                }
                EngineError::NoSpace { .. } => FREE_SPACE,
                EngineError::Corruption { file: Some(file), .. } if is_log(file) => {
                    "keep a copy of the directory, then restore it from a backup; or start with \
                     --damaged-log accept, which serves what was written before the damage"
                }
                EngineError::Corruption { .. } => {
                    "keep a copy of the directory, then restore it from a backup"
                }
                _ => "check that the path is a directory that this user may write to",
            },
            NodeError::Listen(_) => {
                "another --port (0 takes a free one), or an address of this machine for --bind"
            }
            NodeError::Metrics(_) => "another --metrics-bind, or leave it off",
            NodeError::Tls(_) => {
                "PEM files that this user may read, with the key of that certificate; or leave \
                 --redis-tls-port off"
            }
            NodeError::Store(StoreError::Engine(EngineError::NoSpace { .. })) => FREE_SPACE,
            NodeError::Store(StoreError::UnknownRows { .. }) => {
                "keep a copy of the directory, then restore it from a backup"
            }
            NodeError::Store(_)
            | NodeError::Region { .. }
            | NodeError::RegionStopped { .. }
            | NodeError::Crashed(_) => "keep a copy of the directory; --log-level debug tells more",
            NodeError::Cluster { .. } => "check --meta, and the list of stores that they have",
            NodeError::Address { option: "advertise", .. } => {
                "say with --advertise HOST:PORT how clients reach this store"
            }
            NodeError::Address { .. } => {
                "say with --store-advertise HOST:PORT how the other stores reach this one"
            }
            NodeError::Grpc(_) => "check --store-bind, --store-port and the --tls options",
            NodeError::Runtime { .. } => {
                "check the limits of this user (ulimit -a) and the memory of the machine"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn a_report_says_where_why_and_what_to_try() {
        let dir = PathBuf::from("/data");
        let error = NodeError::Directory { dir: dir.clone(), source: EngineError::Locked { dir } };
        assert_eq!(
            error.report(Program::Neokv),
            "error: neokv cannot start\n  where: data directory /data\n  \
             why: /data is in use by another process; stop that process, or choose another \
             directory\n  try: stop the process that uses it, or start with another --dir"
        );
    }

    #[test]
    fn a_taken_port_is_named() {
        let address = SocketAddr::from(([127, 0, 0, 1], 7000));
        let source = std::io::Error::from(std::io::ErrorKind::AddrInUse);
        let report = NodeError::Listen(ListenError { address, source });
        let report = report.report(Program::Neokv);
        assert!(
            report.contains(
                "where: address 127.0.0.1:7000\n  why: address in use\n  try: another --port"
            ),
            "{report}"
        );
    }
}
