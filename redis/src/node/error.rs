//! Why a node cannot start.
//!
//! [`NodeError::report`] is what the operator reads: what failed, where, why, what to try. The
//! process then leaves with code 3.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use neokv_engine::EngineError;
use neokv_meta::owner::WrongOwner;
use neokv_raftstore::StoreError;
use neokv_raftstore::transport::grpc::GrpcError;

use crate::catalog;
use crate::config::Program;
use crate::node::metrics::MetricsError;
use crate::server::ListenError;
use crate::server::connection::tls::TlsError;

/// The advice for a directory that was prepared as for Redis.
const IMPORT: &str =
    "move the RDB file elsewhere, start the server, and load it with neoctl import";

/// The advice for a full disk. Recovery writes what it reads from the log to files, and an empty
/// store writes its first records. Neither can wait, so a start on a full disk fails.
const FREE_SPACE: &str = "free up space on that disk and restart; no data is lost";

/// The advice for a standalone server with corrupt data.
const RESTORE_BACKUP: &str = "keep a copy of the directory, then restore a backup (docs/backup.md)";

/// The same, if only the write-ahead log is corrupt.
const CORRUPT_LOG: &str = "keep a copy of the directory, then restore a backup (docs/backup.md); \
    or start with --damaged-log accept to keep the writes before the corrupt record";

/// The advice for a corrupt catalog: restoring a backup would lose writes for no reason.
const REMOVE_CATALOG: &str = "remove the file catalog, which holds no keys; then start the server, \
    and repeat the ACL SETUSER, FUNCTION LOAD and CONFIG SET commands before clients can reach it";

/// The advice for a store of a cluster with corrupt data: a backup would be stale.
const CORRUPT_REPLICAS: &str = "move the directory aside and start with an empty one to join as a \
    new store; as a last resort, if no other replica is left, start with --damaged-log accept \
    --trust-directory to recover the writes before the corrupt log record";

const STALE: &str = "start with this store's most recent directory, or with an empty one to join \
    as a new store; only if this is its most recent one and was moved, or if no newer replica is \
    left, use --trust-directory, which loses the writes that the directory lacks";

const CLOCK_JUMP: &str = "correct the system clock; if it is already correct, start once with \
    --trust-clock, which also rewinds Region clocks that ran ahead";

const SETTING: &str = "start without the option, and use CONFIG SET on any store to change it for \
    the whole cluster";

const CHECK_META: &str = "check that --meta points to the right cluster, and see neoctl store list";

const SOCKET_PATH: &str =
    "set --unixsocket to an unused path of at most 107 bytes, in a writable directory";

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
    /// The data directory is that of another kind of server.
    #[error("cannot open the data directory {}: {source}", dir.display())]
    WrongOwner {
        /// The directory.
        dir: PathBuf,
        /// Whose it is.
        source: WrongOwner,
    },
    /// The Raft store in the directory cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A Region stopped before it could serve.
    #[error("Region {region} failed to start: {why}")]
    Region {
        /// The Region.
        region: u64,
        /// Why.
        why: String,
    },
    /// A Region stopped while it served.
    #[error("Region {region} has stopped: {why}")]
    RegionStopped {
        /// The Region.
        region: u64,
        /// Why.
        why: Arc<str>,
    },
    /// The last save of SHUTDOWN SAVE failed.
    #[error(
        "failed to save dump.rdb at shutdown, so it may lack the latest writes; the data directory \
         has them"
    )]
    NotSaved,
    /// The data directory has a `dump.rdb` that the server has not left there.
    #[error(
        "this file was put there or changed since the server's last save, and NeoKV does not load \
         it at startup"
    )]
    ForeignSave {
        /// Its path.
        file: PathBuf,
    },
    /// `--format-level` asks to keep a directory readable by a release that is too old.
    #[error("this release cannot serve at format level {0}, and has changed nothing")]
    LevelTooLow(u32),
    /// An address for clients cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The Sentinel port cannot be listened on.
    #[error(transparent)]
    SentinelPort(ListenError),
    /// The Unix socket for clients cannot be opened.
    #[error("cannot listen on {}: {source}", path.display())]
    UnixSocket {
        /// Its path.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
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
    #[error("the meta servers rejected this store: {why}")]
    Cluster {
        /// What they say.
        why: String,
    },
    /// An option of a store differs from the setting of its cluster, and cannot replace it.
    #[error("{why}")]
    Setting {
        /// Which, and how.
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
    #[error("cannot advertise the wildcard address {bind}")]
    Address {
        /// What is listened on.
        bind: IpAddr,
        /// The option that says how others reach it.
        option: &'static str,
    },
    /// The port for other stores has neither a secret nor TLS, and needs one of them.
    #[error("the store port has neither a cluster secret nor TLS, and {why}")]
    UnprotectedPort {
        /// Why it needs one.
        why: &'static str,
    },
    /// The port for other stores cannot be opened, or the certificates cannot be used.
    #[error(transparent)]
    Grpc(#[from] GrpcError),
    /// Opening panicked; the log has more.
    #[error("internal error while opening the store: {0}")]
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
            NodeError::Directory {
                dir,
                source: EngineError::Corruption { file: Some(file), detail },
            } if file.ends_with(catalog::FILE) => {
                (format!("data directory {}", dir.display()), detail.clone())
            }
            NodeError::Store(StoreError::Engine(EngineError::NoSpace { detail })) => {
                ("the data directory".to_owned(), detail.clone())
            }
            NodeError::Directory { dir, source } => {
                (format!("data directory {}", dir.display()), source.to_string())
            }
            NodeError::WrongOwner { dir, source } => {
                (format!("data directory {}", dir.display()), source.to_string())
            }
            NodeError::Listen(error) | NodeError::SentinelPort(error) => {
                (format!("address {}", error.address), error.source.to_string())
            }
            NodeError::UnixSocket { path, source } => {
                (format!("socket {}", path.display()), source.to_string())
            }
            NodeError::ForeignSave { file } => (file.display().to_string(), self.to_string()),
            NodeError::Setting { why } => ("the options".to_owned(), why.clone()),
            NodeError::LevelTooLow(_) => ("--format-level".to_owned(), self.to_string()),
            NodeError::Metrics(error) => (format!("address {}", error.address), error.why.clone()),
            NodeError::Tls(error) => ("client TLS configuration".to_owned(), error.to_string()),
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
        use NodeError::{FoundStale, NotSaved, RegionStopped};
        matches!(self, RegionStopped { .. } | FoundStale { .. } | NotSaved)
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
            NodeError::Setting { .. } => SETTING,
            NodeError::WrongOwner { .. } => neokv_meta::owner::ADVICE,
            NodeError::UnprotectedPort { .. } => neokv_meta::ports::ADVICE,
            NodeError::Directory { source, .. } => match source {
                EngineError::Locked { .. } => "stop the other process, or use a different --dir",
                EngineError::FormatVersion { .. } => {
                    "run the release that wrote this directory, or use a different --dir"
                }
                EngineError::ForeignDirectory { found, .. } if found.ends_with(".rdb") => IMPORT,
                EngineError::ForeignStore { .. } | EngineError::ForeignDirectory { .. } => {
                    "set --dir to this store's data directory, or to an empty directory"
                }
                EngineError::NoSpace { .. } => FREE_SPACE,
                EngineError::UnfinishedRestore { .. } => {
                    "run neoctl restore LOCATION --dir DIR --write, then start the server"
                }
                EngineError::Corruption { file: Some(file), .. } if is_log(file) => CORRUPT_LOG,
                EngineError::Corruption { file: Some(it), .. } if it.ends_with(catalog::FILE) => {
                    REMOVE_CATALOG
                }
                EngineError::Corruption { .. } => RESTORE_BACKUP,
                _ => "check that the path is a directory and is writable by this user",
            },
            NodeError::Listen(_) => {
                "use a different --port (0 picks a free one), or set --bind to an address of this \
                 machine"
            }
            NodeError::SentinelPort(_) => "use a different --sentinel-port (0 picks a free one)",
            NodeError::UnixSocket { .. } => SOCKET_PATH,
            NodeError::ForeignSave { .. } => IMPORT,
            NodeError::LevelTooLow(_) => {
                "back up the directory, then remove --format-level; or stay on release 0.1.7"
            }
            NodeError::NotSaved => "see the log for the cause, then start the server and send SAVE",
            NodeError::Metrics(_) => "use a different --metrics-bind address, or omit the option",
            NodeError::Tls(_) => {
                "check that the PEM files are readable and the key matches the certificate, or \
                 omit --redis-tls-port"
            }
            NodeError::Store(StoreError::Engine(EngineError::NoSpace { .. })) => FREE_SPACE,
            NodeError::Store(StoreError::UnknownRows { .. }) => RESTORE_BACKUP,
            NodeError::Store(_)
            | NodeError::Region { .. }
            | NodeError::RegionStopped { .. }
            | NodeError::Crashed(_) => {
                "keep a copy of the directory, then restart with --log-level debug for details"
            }
            NodeError::Cluster { .. } => CHECK_META,
            NodeError::Address { option: "advertise", .. } => {
                "set --advertise HOST:PORT to the address that clients use to reach this store"
            }
            NodeError::Address { .. } => {
                "set --store-advertise HOST:PORT to the address that other stores use to reach \
                 this one"
            }
            NodeError::Grpc(_) => "check --store-bind, --store-port and the --tls options",
            NodeError::Runtime { .. } => {
                "check this user's resource limits (ulimit -a) and the available memory"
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
        let source = EngineError::Locked { dir: dir.clone() };
        let why = source.to_string();
        let error = NodeError::Directory { dir, source };
        assert_eq!(
            error.report(Program::Neokv),
            format!(
                "error: neokv cannot start\n  where: data directory /data\n  why: {why}\n  \
                 try: stop the other process, or use a different --dir"
            )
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
                "where: address 127.0.0.1:7000\n  why: address in use\n  \
                 try: use a different --port"
            ),
            "{report}"
        );
    }
}
