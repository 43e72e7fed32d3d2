//! Exit codes, and the codes of errors.
//!
//! Each error begins with a code, `error[NEO-D-0001]`, and `neoctl explain NEO-D-0001` says more
//! about it. The letter tells where to look: **U**sage, **D**irectory, **C**luster, **S**ystem. A
//! code keeps its meaning for ever, so scripts may rely on it.

/// How a command ended, for scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Answered.
    Ok,
    /// Answered with no: it is not there, it differs, a check has failed.
    Negative,
    /// The arguments are wrong.
    Usage,
    /// The store cannot be opened, the cluster not be reached, or a stream not be read or written.
    CannotOpen,
    /// The change is refused, by the cluster or for safety: nothing has happened.
    Refused,
    /// Bytes are damaged or of no known format; what could be read was printed.
    NotUnderstood,
    /// The cluster has no answer now: no leader, or not in time.
    NoAnswer,
    /// Ctrl-C has ended the work; what was found by then was printed.
    Interrupted,
}

impl Exit {
    /// The process's exit code.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Exit::Ok => 0,
            Exit::Negative => 1,
            Exit::Usage => 2,
            Exit::CannotOpen => 3,
            Exit::Refused => 4,
            Exit::NotUnderstood => 5,
            Exit::NoAnswer => 6,
            Exit::Interrupted => 130,
        }
    }
}

/// A kind of error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    /// As errors show it.
    pub name: &'static str,
    /// How a command ends that fails so.
    pub exit: Exit,
    /// What it is, in a few words.
    pub title: &'static str,
    /// How it comes about, and what helps.
    pub text: &'static str,
}

macro_rules! codes {
    ($($code:ident = $name:literal, $exit:ident, $title:literal, $text:literal;)*) => {
        impl Code {
            $(
                #[doc = $title]
                pub const $code: Code =
                    Code { name: $name, exit: Exit::$exit, title: $title, text: $text };
            )*
            /// Every code.
            pub const ALL: &[Code] = &[$(Code::$code),*];
        }
    };
}

codes! {
    BYTES = "NEO-U-0001", Usage, "Invalid byte string",
        "Byte arguments accept hex:2f96, b64:L5Y=, esc:a\\x00b or utf8:text. Text without a \
         prefix is treated as esc:, where a backslash starts an escape sequence. A single - reads \
         standard input.";
    USAGE = "NEO-U-0002", Usage, "Invalid arguments",
        "Nothing was changed. Run the command with --help for its options and working examples.";
    MISSING = "NEO-U-0003", Negative, "Not found",
        "The requested item does not exist. Ids are not always consecutive. A data directory \
         contains only the Regions that have a replica on that store; use --meta to see all \
         Regions.";
    NOT_ALLOWED = "NEO-U-0004", Refused, "Change not permitted",
        "neoctl is read-only unless you pass --write. Irreversible changes also ask you to type \
         an id as confirmation; pass --yes in scripts. --dry-run prints the plan and needs \
         neither flag.";
    RDB = "NEO-U-0005", NotUnderstood, "The RDB data is corrupt or not supported",
        "import reads RDB data and append-only files of Redis up to 8.10 and of Valkey; \
         docs/migrate.md lists the data that NeoKV cannot store. A regular file is checked before \
         anything is written. From a pipe or a server, keys before the error may have been \
         imported.";
    CANNOT_OPEN = "NEO-D-0001", CannotOpen, "Failed to open or read the data directory",
        "--dir takes the same path as the server's --dir. You need read access to it, and neoctl \
         must support its format. The server may be running, unless you use --replay.";
    DAMAGED = "NEO-D-0002", NotUnderstood, "The data directory is corrupt",
        "A checksum does not match, or a file or record is missing. Keep a copy of the directory. \
         In a cluster, the other replicas have the data: restart the store with an empty \
         directory. Otherwise, restore a backup (docs/backup.md).";
    UNREACHABLE = "NEO-C-0001", CannotOpen, "No meta server is reachable",
        "--meta takes the --bind addresses of neometa. A cluster that uses TLS also requires \
         --tls-ca, --tls-cert and --tls-key. Stores keep serving while the meta servers are down.";
    REFUSED = "NEO-C-0002", Refused, "The cluster rejected the change",
        "Nothing was changed. The meta servers reject changes that would lose replicas, such as \
         draining a store when no other store can take its replicas, or removing a store that \
         still holds replicas.";
    NO_ANSWER = "NEO-C-0003", NoAnswer, "The meta servers have no leader, or timed out",
        "Nothing was changed. An election takes a few seconds and requires a quorum of meta \
         servers. Use --timeout to wait longer.";
    UNKNOWN = "NEO-C-0004", NoAnswer, "Change sent, outcome unknown",
        "The request was sent but no response arrived. The change may have been applied, or may \
         still be applied shortly. Check the cluster's state before you retry.";
    NO_LEADER = "NEO-C-0005", NoAnswer, "A Region has no leader",
        "Requests for keys and logs go to the Region's leader. An election takes a few seconds \
         and requires a quorum of voters. neoctl region peers ID shows each replica. If the \
         quorum is permanently lost, see neoctl recover plan.";
    SERVER = "NEO-C-0006", CannotOpen, "A store or meta server did not respond",
        "neoctl connects to neostore on its --store-port and to neometa on its --bind address, \
         using the cluster's certificates. Servers close sessions that are idle for a minute.";
    REDIS = "NEO-C-0007", CannotOpen, "A request to a store's Redis port failed",
        "The commands trace, top, bench and import are Redis clients. Use --redis-ca for TLS, \
         and --password-file or NEOKV_PASSWORD for a password or token. A write that got no reply \
         may still have been applied. export --to has options of its own for its target.";
    CUT_OVER = "NEO-C-0008", NoAnswer, "The cut-over did not happen",
        "Unless it was cut over before, the source still takes writes, so keep the application on \
         it. A cut-over needs a running import --follow that has caught up, and must compare the \
         last writes within --max-pause; see docs/migrate.md. It is safe to run it again. That of \
         an export needs a finished copy, and every store of the source; see docs/changes.md.";
    JOURNAL_OFF = "NEO-C-0009", Refused, "The change journal is off",
        "CONFIG SET journal-retention 1d enables it on all stores. It \
         records only later changes; see docs/changes.md.";
    CHANGES_LOST = "NEO-C-0010", NotUnderstood, "The journal no longer has the requested changes",
        "Redis clients get CHANGESLOST for this. The changes were trimmed by journal-retention or \
         journal-size, the journal has restarted since the ID was given out, or that is from \
         another copy of the data.";
    FEED_STALLED = "NEO-C-0011", NoAnswer, "The change feed is stalled",
        "The feed orders the changes of all Regions, so one without a quorum or with a long script \
         holds it up. neoctl doctor names the Region. It is safe to run the command again.";
    UNCONFIRMED = "NEO-C-0012", NoAnswer, "Change stored, but not confirmed",
        "A change of a namespace holds on every store that reaches the meta servers. Those that do \
         not are enough to serve by themselves, and accept the old token until they reconnect. \
         namespace put can be repeated, and succeeds once the change holds everywhere.";
    LOCATION = "NEO-B-0001", CannotOpen, "Failed to read or write the backup location",
        "A location is a directory or s3://BUCKET/PREFIX. S3 is configured with the AWS_* \
         environment variables; see docs/backup.md. A backup that was interrupted is not listed, \
         and running the command again continues it.";
    BAD_BACKUP = "NEO-B-0002", NotUnderstood, "The backup is corrupt or incomplete",
        "A file is missing or does not match its checksum. Restore an earlier backup with \
         --backup ID. Backups share files, so take the next one with --full.";
    NOT_EMPTY = "NEO-B-0003", Refused, "The target of a restore or import is not empty",
        "Nothing was changed. A backup is restored only into an empty directory or into a cluster \
         without keys; it is never merged with existing data. An import replaces keys, function \
         libraries and users only with --replace.";
    UNFINISHED = "NEO-B-0004", NoAnswer, "The backup, export or restore could not finish",
        "Every Region needs a leader and a quorum; neoctl doctor shows what is wrong. It is safe \
         to run the command again. A cluster refuses data commands until its restore has finished.";
    NEWER_BACKUP = "NEO-B-0005", NotUnderstood, "A newer release wrote the backup",
        "Every release restores the backups of earlier ones, but not the reverse. Upgrade neoctl, \
         and the servers that the backup is restored into.";
    UNFIT = "NEO-B-0006", Refused, "The backup does not fit the cluster",
        "Nothing was changed. The cluster's namespaces must not use the names or tokens of the \
         backup's other namespaces, and databases other than 0 need stores that run with \
         --cluster-mode=no.";
    SYSTEM = "NEO-S-0001", CannotOpen, "I/O or network error",
        "A system call failed, for example because the disk is full or too many files are open. A \
         broken output pipe (for example, when piping to head) is not treated as an error.";
    LOCAL = "NEO-S-0002", CannotOpen, "A local operation failed",
        "The playground, learn and tui commands start other NeoKV programs, which must be in the \
         same directory as neoctl or in PATH. The learn and time commands need free space in the \
         temporary directory (TMPDIR).";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Code;

    #[test]
    fn no_two_codes_have_one_name() {
        let names: BTreeSet<&str> = Code::ALL.iter().map(|code| code.name).collect();
        assert_eq!(names.len(), Code::ALL.len());
    }
}
