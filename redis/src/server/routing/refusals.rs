//! The replies to commands that are not served here and now. [`routing`](super) has the
//! table of situations.

use neokv_raftstore::{ProposeError, ReadError};
use neokv_resp::Reply;

use crate::peers::topology::Topology;

pub(crate) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
pub(crate) const NOT_SERVED: &str = "CLUSTERDOWN Hash slot not served";
const CHANGING: &str =
    "TRYAGAIN Regions are splitting, merging or moving; the command was not executed";

/// Why a command does not run now.
#[derive(Debug)]
pub enum NoRoute {
    /// It is not served here; the reply.
    Refused(Reply),
    /// Its Region is changing, or is about to serve; the reply if that takes too long. Nothing
    /// happened.
    NotYet(Reply),
}

impl NoRoute {
    /// The same for a command that asks every Region: which these are is looked up once more.
    #[must_use]
    pub fn again(self) -> NoRoute {
        let (NoRoute::Refused(reply) | NoRoute::NotYet(reply)) = self;
        NoRoute::NotYet(reply)
    }
}

pub(crate) fn not_served() -> NoRoute {
    NoRoute::Refused(Reply::error(NOT_SERVED))
}

/// A flush on a node that only follows.
pub(crate) fn read_only() -> NoRoute {
    NoRoute::Refused(Reply::error("READONLY You can't write against a read only replica."))
}

/// Nobody is known to lead the Region; that changes soon.
pub(crate) fn no_leader() -> NoRoute {
    NoRoute::NotYet(Reply::error(NOT_SERVED))
}

/// The reply to a command whose Regions have changed again and again.
#[must_use]
pub fn changing() -> Reply {
    Reply::error(CHANGING)
}

/// The reply to a write that was refused in every round, by a Region in whatever state.
pub(crate) fn stalled() -> Reply {
    Reply::error(
        "TRYAGAIN the Region has no leader with a quorum, or keeps changing; the command was not \
         executed",
    )
}

/// The reply to a write that has waited for its Region while its client left.
pub(crate) fn abandoned() -> Reply {
    Reply::error("TRYAGAIN the client disconnected while the write was queued; it was not executed")
}

/// The reply for a read that is not possible here and now.
#[must_use]
pub fn read_refused(topology: &dyn Topology, slot: u16, error: &ReadError) -> Reply {
    match error {
        ReadError::NotLeader { leader, .. } => moved(topology, slot, *leader),
        ReadError::NeedsQuorum { .. } | ReadError::NotReady { .. } => {
            Reply::error(format!("TRYAGAIN {error}"))
        }
        ReadError::StaleEpoch { .. } => changing(),
        other => Reply::error(format!("CLUSTERDOWN {other}")),
    }
}

/// The reply for every command of a proposal that did not come through.
#[must_use]
pub fn write_refused(topology: &dyn Topology, slot: u16, error: &ProposeError) -> Reply {
    match error {
        ProposeError::NotLeader { leader, .. } => moved(topology, slot, *leader),
        ProposeError::NotReady { .. } => Reply::error(format!("TRYAGAIN {error}")),
        // `neoctl import` waits without a limit after "BUSY Region".
        ProposeError::Busy { .. } => {
            Reply::error(format!("BUSY {error}; its leader's disk or quorum does not keep up"))
        }
        ProposeError::NoSpace => Reply::error(format!("OOM {error}")),
        ProposeError::Stopped { .. } => Reply::error(format!("CLUSTERDOWN {error}")),
        ProposeError::Unknown { why } => Reply::error(format!(
            "ERR outcome unknown: {why}. Check whether the write was applied before retrying"
        )),
        other => Reply::error(format!("ERR {other}")),
    }
}

pub(crate) fn moved(topology: &dyn Topology, slot: u16, leader: Option<u64>) -> Reply {
    match leader.and_then(|store| topology.address(store)) {
        // Redis writes IPv6 without brackets, and clients split at the last colon.
        Some(address) => Reply::error(format!("MOVED {slot} {}", address.replace(['[', ']'], ""))),
        None => Reply::error(NOT_SERVED),
    }
}
