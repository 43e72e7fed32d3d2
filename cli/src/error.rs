//! What can go wrong, and how it is reported: what failed, where, why, and what to try.
//!
//! ```text
//! error[NEO-D-0001]: cannot open the store
//!   where: ./neokv-data
//!   why:   ./neokv-data contains no NeoKV store; check the path
//!   try:   the data directory of the server: neoctl --dir DIR …
//! ```

mod transfer;

use std::cmp::Ordering::{Greater, Less};
use std::io;
use std::path::PathBuf;

use neokv_inspect::{Action, EngineError, InspectError};
use neokv_meta::registry::MetaError;
use neokv_redis::node::replay::ReplayError;

use crate::code::Code;

/// A command that gives no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CliError {
    /// Bytes that are not written as they should be.
    #[error("invalid bytes for {argument}")]
    Bytes {
        /// Name of the argument.
        argument: &'static str,
        /// What is wrong with them.
        why: String,
    },
    /// Arguments that do not go together.
    #[error("{what}")]
    Usage {
        /// What is wrong.
        what: String,
        /// The rule behind it.
        why: String,
        /// A command line or option that works.
        hint: String,
    },
    /// A change that the user has not allowed.
    #[error("{what}")]
    NotAllowed {
        /// What was not given.
        what: &'static str,
        /// What the change would do.
        why: String,
        /// The options that allow it.
        hint: &'static str,
    },
    /// The store cannot be opened or read, or lacks what was asked for.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The log could not be applied to a copy of the store.
    #[error("failed to replay the Raft log")]
    Replay {
        /// The data directory.
        dir: PathBuf,
        /// What the server's code says.
        source: ReplayError,
    },
    /// What was asked for does not exist.
    #[error("{what}")]
    Missing {
        /// What is not there.
        what: String,
        /// What is there.
        why: String,
        /// The command that lists it.
        hint: &'static str,
    },
    /// The live cluster gives no answer.
    #[error("{}", headline(source))]
    Cluster {
        /// The addresses of its meta servers, as they were given.
        servers: String,
        /// What they say.
        source: MetaError,
    },
    /// A question is for the leader of a Region, and none is known.
    #[error("Region {region} has no leader")]
    NoLeader {
        /// The Region.
        region: u64,
    },
    /// A question is for the leader of a Region, and the last known one does not answer.
    #[error("Region {region} has no reachable leader")]
    LeaderUnreachable {
        /// The Region.
        region: u64,
        /// Where the leader was asked, and what failed.
        why: String,
    },
    /// A store does not serve neoctl as a Redis client.
    #[error("the request to the Redis port failed")]
    Redis {
        /// Where it was asked.
        address: String,
        /// What the system or the store says.
        why: String,
    },
    /// Work on this machine has failed: with a directory, or with another program.
    #[error("failed to {what}")]
    Local {
        /// The work.
        what: String,
        /// The cause.
        why: String,
    },
    /// A backup, restore, import or export has failed.
    #[error("{what}")]
    Transfer {
        /// The kind of failure.
        code: &'static Code,
        /// What failed.
        what: &'static str,
        /// The file, location or target concerned.
        place: String,
        /// The cause.
        why: String,
        /// What to try.
        hint: &'static str,
    },
    /// The system gives no means to wait for an answer.
    #[error("failed to initialise networking")]
    Runtime(#[source] io::Error),
    /// Input for `-` could not be read.
    #[error("failed to read standard input")]
    Input(#[source] io::Error),
    /// The answer could not be printed.
    #[error("failed to write the output")]
    Output(#[source] io::Error),
}

impl CliError {
    /// Arguments that do not go together.
    pub fn usage(what: impl ToString, why: impl ToString, hint: impl ToString) -> CliError {
        CliError::Usage { what: what.to_string(), why: why.to_string(), hint: hint.to_string() }
    }

    /// Work on this machine that has failed. `what` follows "cannot".
    pub fn local(what: impl ToString, why: impl ToString) -> CliError {
        CliError::Local { what: what.to_string(), why: why.to_string() }
    }

    /// An error of one of our callbacks, which a library has handed back.
    fn returned(error: Box<dyn std::error::Error + Send + Sync>) -> CliError {
        error.downcast().map_or_else(|other| CliError::local("reach the target", other), |own| *own)
    }

    /// This error, as one of connecting to the last known leader of a Region.
    pub(crate) fn of_leader(self, region: u64) -> CliError {
        let CliError::Inspect(InspectError::Server { place, why }) = self else { return self };
        let why = format!("failed to ask its last known leader at {place}: {why}");
        CliError::LeaderUnreachable { region, why }
    }

    /// What failed and why, in one line.
    pub(crate) fn in_one_line(&self) -> String {
        match self.place() {
            Some(place) => format!("{self}: {place}: {}", self.why()),
            None => format!("{self}: {}", self.why()),
        }
    }

    /// Its kind, from which the exit code follows.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            CliError::Bytes { .. } => Code::BYTES,
            CliError::Usage { .. } => Code::USAGE,
            CliError::NotAllowed { .. } => Code::NOT_ALLOWED,
            CliError::Inspect(error) => code_of(error),
            CliError::Missing { .. } => Code::MISSING,
            CliError::Replay { source, .. } if source.is_damage() => Code::DAMAGED,
            CliError::Replay { .. } => Code::CANNOT_OPEN,
            CliError::Cluster { source: MetaError::Refused(_), .. } => Code::REFUSED,
            CliError::Cluster { source: MetaError::Unreachable { .. }, .. } => Code::UNREACHABLE,
            CliError::Cluster { source: MetaError::Unknown { .. }, .. } => Code::UNKNOWN,
            CliError::Cluster { .. } => Code::NO_ANSWER,
            CliError::NoLeader { .. } => Code::NO_LEADER,
            CliError::LeaderUnreachable { .. } => Code::SERVER,
            CliError::Redis { .. } => Code::REDIS,
            CliError::Local { .. } => Code::LOCAL,
            CliError::Transfer { code, .. } => **code,
            CliError::Runtime(_) | CliError::Input(_) | CliError::Output(_) => Code::SYSTEM,
        }
    }

    /// Where it failed; `None` for the source that was asked.
    #[must_use]
    pub fn place(&self) -> Option<String> {
        match self {
            // The usage of --region is wrong in any directory.
            CliError::Inspect(InspectError::SeveralRegions { .. })
            | CliError::Bytes { .. }
            | CliError::Usage { .. } => Some("the command line".into()),
            CliError::Inspect(error) => Some(error.place().into()),
            CliError::Redis { address, .. } => Some(address.clone()),
            CliError::Transfer { place, .. } => Some(place.clone()),
            CliError::Replay { dir, .. } => Some(format!("a copy of {}", dir.display())),
            CliError::Cluster { servers, .. } => Some(servers.clone()),
            CliError::Local { .. }
            | CliError::Runtime(_)
            | CliError::Input(_)
            | CliError::Output(_) => Some("this machine".into()),
            CliError::NotAllowed { .. }
            | CliError::Missing { .. }
            | CliError::NoLeader { .. }
            | CliError::LeaderUnreachable { .. } => None,
        }
    }

    /// Why it failed.
    #[must_use]
    pub fn why(&self) -> String {
        match self {
            CliError::Bytes { why, .. }
            | CliError::Usage { why, .. }
            | CliError::NotAllowed { why, .. }
            | CliError::LeaderUnreachable { why, .. }
            | CliError::Redis { why, .. }
            | CliError::Local { why, .. }
            | CliError::Transfer { why, .. }
            | CliError::Missing { why, .. } => why.clone(),
            CliError::NoLeader { .. } => {
                "an election is in progress, or the Region has lost its quorum".into()
            }
            CliError::Inspect(error) => error.why(),
            CliError::Replay { source, .. } => source.to_string(),
            CliError::Cluster { source, .. } => reason(source),
            CliError::Runtime(error) | CliError::Input(error) | CliError::Output(error) => {
                error.to_string()
            }
        }
    }

    /// What to try instead.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            CliError::Bytes { .. } => {
                "hex:2f96…, b64:L5Y=, esc:a\\x00b, utf8:text, plain text, or - for stdin".into()
            }
            CliError::Usage { hint, .. } => hint.clone(),
            CliError::Inspect(error) => hint_for(error),
            CliError::NotAllowed { hint, .. }
            | CliError::Missing { hint, .. }
            | CliError::Transfer { hint, .. } => (*hint).into(),
            CliError::Replay { .. } => {
                "use --offline to read the stored rows, and check the log with neoctl raft log"
                    .into()
            }
            CliError::Cluster { source, .. } => hint_of_cluster(source).into(),
            CliError::NoLeader { .. } => {
                "retry shortly, or query a specific replica with --store ID".into()
            }
            CliError::LeaderUnreachable { .. } => {
                "retry in a few seconds; if this lasts, run neoctl doctor".into()
            }
            CliError::Redis { why, .. } if why.contains("timed out") => {
                "check the store with neoctl doctor, or raise --timeout".into()
            }
            CliError::Redis { .. } => {
                "test the address with redis-cli; use --password-file or NEOKV_PASSWORD for a \
                 password, and --redis-ca for TLS"
                    .into()
            }
            CliError::Local { .. } => "fix the cause above, then retry".into(),
            CliError::Runtime(_) => "check the open file limit (ulimit -n), then retry".into(),
            CliError::Input(_) => "pass the bytes as an argument instead of -".into(),
            CliError::Output(_) => {
                "check the output destination, or redirect to another one".into()
            }
        }
    }
}

/// What failed, where the meta servers give no answer.
fn headline(error: &MetaError) -> &'static str {
    match error {
        MetaError::Refused(_) => "the cluster rejected the request",
        MetaError::Unreachable { .. } => "no meta server is reachable",
        MetaError::Unknown { .. } => "outcome unknown: the change may or may not have been applied",
        _ => "the meta servers are temporarily unavailable",
    }
}

/// Why, without what the headline has said.
fn reason(error: &MetaError) -> String {
    match error {
        MetaError::Refused(why)
        | MetaError::Unreachable { why }
        | MetaError::Unknown { why }
        | MetaError::Retry { why }
        | MetaError::Stopped { why } => why.clone(),
        MetaError::NotLeader { .. } => {
            "the meta servers have no leader; a quorum of them must be running".into()
        }
        other => other.to_string(),
    }
}

fn hint_of_cluster(error: &MetaError) -> &'static str {
    match error {
        MetaError::Refused(_) => "fix the cause above; neoctl store list shows the current state",
        MetaError::Unreachable { .. } => {
            "check that neometa is running, and that --meta matches its --bind"
        }
        MetaError::Unknown { .. } => {
            "check with neoctl store list whether the change was applied; if not, retry"
        }
        _ => "retry in a few seconds; neoctl meta members shows which meta servers are running",
    }
}

fn code_of(error: &InspectError) -> Code {
    match error {
        InspectError::NoRegion { .. } => Code::MISSING,
        InspectError::SeveralRegions { .. } => Code::USAGE,
        InspectError::Server { .. } => Code::SERVER,
        InspectError::Maintenance { .. } => Code::SYSTEM,
        // Bytes on the disk are wrong, and not the access to them.
        InspectError::Open { source: EngineError::Corruption { .. }, .. }
        | InspectError::Copy { source: EngineError::Corruption { .. }, .. }
        | InspectError::Read { source: EngineError::Corruption { .. }, .. } => Code::DAMAGED,
        _ => Code::CANNOT_OPEN,
    }
}

fn hint_for(error: &InspectError) -> String {
    let source = match error {
        InspectError::SeveralRegions { first, .. } => {
            return format!("add --region {first}, or another id from neoctl region list");
        }
        InspectError::Server { .. } => {
            return "retry, query another replica with --store ID, or read the files with --dir \
                    DIR --offline"
                .into();
        }
        InspectError::Maintenance { .. } => return "fix the cause above, then retry".into(),
        InspectError::Running { .. } => {
            return "omit --replay, or stop the server first".into();
        }
        InspectError::Open { source, .. }
        | InspectError::Copy { source, .. }
        | InspectError::Read { source, .. } => source,
        _ => return "neoctl region list".into(),
    };
    let hint = match (source, source.action()) {
        (EngineError::NoStore { .. }, _) => "pass the server's data directory: neoctl --dir DIR …",
        (EngineError::UnfinishedRestore { .. }, _) => "neoctl restore LOCATION --dir DIR --write",
        (EngineError::FormatVersion { found: 1, .. }, _) => {
            "copy the directory, then migrate with neokv --dir DIR; the earlier release cannot \
             open a migrated directory"
        }
        (EngineError::FormatVersion { .. }, _) => {
            "use the neoctl version that matches this directory"
        }
        (_, Action::Retry) => "retry; the server may be replacing its files",
        (_, Action::Elsewhere) => {
            "try neoctl raft log and neoctl region list to see what is still readable, then \
             restore a backup (docs/backup.md)"
        }
        _ => "check the directory's permissions and the health of the disk",
    };
    hint.into()
}

/// What is not there, and which ids are.
pub(crate) fn missing(
    what: &str,
    id: impl Into<u64>,
    known: impl Iterator<Item = u64>,
    hint: &'static str,
) -> CliError {
    let id = id.into();
    let why = format!("known ids: {}", nearest(id, known));
    CliError::Missing { what: format!("there is no {what} {id}"), why, hint }
}

/// The ids that are nearest to one, in their order: `…, 52, 56, 60`.
pub(crate) fn nearest(id: u64, known: impl Iterator<Item = u64>) -> String {
    const NAMED: usize = 10;
    let mut ids: Vec<u64> = known.collect();
    ids.sort_by_key(|other| other.abs_diff(id));
    let others = ids.split_off(ids.len().min(NAMED));
    ids.sort_unstable();
    let more = |side| others.iter().any(|other| other.cmp(&id) == side).then(|| "…".to_owned());
    let words = more(Less).into_iter().chain(ids.iter().map(u64::to_string)).chain(more(Greater));
    words.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "none".into())
}

#[cfg(test)]
mod tests {
    use neokv_backup::error::BackupError;
    use neokv_migrate::error::MigrateError;

    use super::{CliError, nearest};

    #[test]
    fn an_error_of_a_callback_comes_back_unchanged() {
        let error = || CliError::NoLeader { region: 7 };
        let returned: [CliError; 2] =
            [BackupError::from(error()).into(), MigrateError::from(error()).into()];
        assert!(returned.iter().all(|it| matches!(it, CliError::NoLeader { region: 7 })));
    }

    #[test]
    fn a_failed_compaction_is_not_reported_as_a_silent_server() {
        let (place, why) = ("data".to_owned(), "no space left".to_owned());
        let error = CliError::from(neokv_inspect::InspectError::Maintenance { place, why });
        assert_eq!(
            error.in_one_line(),
            "the server failed to flush or compact its files: data: no space left"
        );
        assert_eq!(error.code().name, "NEO-S-0001");
        assert_eq!(error.hint(), "fix the cause above, then retry");
    }

    #[test]
    fn the_nearest_ids_are_named() {
        assert_eq!(nearest(99, 1..20), "…, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19");
        assert_eq!(nearest(0, 1..20), "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, …");
        assert_eq!([nearest(9, 1..3), nearest(9, 0..0)], ["1, 2", "none"]);
    }
}
