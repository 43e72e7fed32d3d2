//! Which messages travel together.
//!
//! | lane | messages | why |
//! | --- | --- | --- |
//! | control | heartbeats, votes, transfers, confirmations, questions about indexes and digests | small, and late is lost: an election |
//! | log | appends | what writes wait for, in order |
//! | snapshot | offers, chunks, ends | much, and nobody waits for it |
//! | command | commands of clients, for the leader | they may ask for much, and it is not Raft's |

use std::fmt;

use crate::transport::MessageKind;

/// A lane: it has a connection of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// What keeps a leader its leader, or finds another.
    Control,
    /// Entries.
    Log,
    /// Pieces of snapshots.
    Snapshot,
    /// Commands of the application.
    Command,
}

impl Lane {
    /// The lane of messages of this kind.
    pub(super) fn of(kind: MessageKind) -> Lane {
        match kind {
            MessageKind::Append => Lane::Log,
            MessageKind::Heartbeat
            | MessageKind::Vote
            | MessageKind::PreVote
            | MessageKind::TransferLeader
            | MessageKind::ReadIndex
            | MessageKind::Confirm
            | MessageKind::Probe
            | MessageKind::Reshape
            | MessageKind::Hibernate
            | MessageKind::Digest => Lane::Control,
            MessageKind::SnapshotOffer | MessageKind::SnapshotChunk | MessageKind::SnapshotEnd => {
                Lane::Snapshot
            }
            MessageKind::Command => Lane::Command,
        }
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lane::Control => "control",
            Lane::Log => "log",
            Lane::Snapshot => "snapshot",
            Lane::Command => "command",
        })
    }
}
