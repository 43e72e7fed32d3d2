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
    BYTES = "NEO-U-0001", Usage, "Bytes are not written as they should be",
        "Every argument for bytes takes hex:2f96, b64:L5Y=, esc:a\\x00b or utf8:text. Text without \
         a prefix is read as esc:, where a backslash begins an escape. A lone - reads standard \
         input.";
    USAGE = "NEO-U-0002", Usage, "The arguments do not go together",
        "Nothing was changed. The help of each command begins with examples that work.";
    MISSING = "NEO-U-0003", Negative, "It does not exist",
        "Stores, Regions and peers take their ids from one counter, so ids have gaps. A directory \
         knows only the Regions that have a replica there; --meta knows all.";
    NOT_ALLOWED = "NEO-U-0004", Refused, "The change was not allowed",
        "neoctl only looks, unless it gets --write. A change that cannot be taken back also asks \
         for the id of what it removes; scripts say --yes. --dry-run prints the plan and needs \
         neither.";
    CANNOT_OPEN = "NEO-D-0001", CannotOpen, "The directory cannot be opened or read",
        "--dir takes what the server takes for its --dir. The user must be allowed to read it, and \
         neoctl must know its format. The server may run, except for --replay.";
    DAMAGED = "NEO-D-0002", NotUnderstood, "The directory is damaged",
        "A checksum is wrong, or a file or record is missing. Keep a copy of the directory. In a \
         cluster the other replicas have the data: let the store join again with an empty \
         directory. Otherwise restore it from a backup.";
    UNREACHABLE = "NEO-C-0001", CannotOpen, "No meta server can be reached",
        "--meta takes the addresses that neometa has for --bind. A cluster with certificates needs \
         --tls-ca, --tls-cert and --tls-key. Stores go on serving without meta servers.";
    REFUSED = "NEO-C-0002", Refused, "The cluster refuses the change",
        "Nothing was changed. The meta servers refuse what would cost replicas: to drain a store \
         whose replicas have no other place, or to remove one that still has some.";
    NO_ANSWER = "NEO-C-0003", NoAnswer, "The meta servers have no leader, or are too slow",
        "Nothing was changed. An election takes some seconds, and needs a majority of the meta \
         servers. --timeout says how long neoctl waits.";
    UNKNOWN = "NEO-C-0004", NoAnswer, "The outcome of the change is not known",
        "The change was sent and no answer came. It may have been made, or may be made in a \
         moment. Look at the cluster, and ask again if it is not there.";
    NO_LEADER = "NEO-C-0005", NoAnswer, "A Region has no leader",
        "Questions about keys and logs go to the leader. An election takes some seconds, and \
         needs a majority of the Region's voters. neoctl region peers ID shows each of them; \
         neoctl recover plan tells what can be done if the majority is lost for good.";
    SERVER = "NEO-C-0006", CannotOpen, "A store or meta server gives no answer",
        "Tools reach neostore at its --store-port and neometa at its --bind, with the \
         certificates of the cluster. A server ends a session that is silent for a minute.";
    REDIS = "NEO-C-0007", CannotOpen, "The Redis port of a store gives no answer",
        "trace and bench are Redis clients. They speak TLS with --redis-ca, and take a \
         password or token from NEOKV_PASSWORD. A write that got no answer may have taken \
         effect.";
    SYSTEM = "NEO-S-0001", CannotOpen, "A stream or the network cannot be used",
        "The operating system has refused something: a disk is full, or too many files are open. \
         A reader that stops early, as head does, is no error.";
    LOCAL = "NEO-S-0002", CannotOpen, "Work on this machine has failed",
        "playground, learn and tui start other programs of NeoKV, which must be beside neoctl or \
         in the PATH. learn and time need room among the temporary files (TMPDIR).";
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
