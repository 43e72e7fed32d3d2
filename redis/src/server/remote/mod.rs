//! Commands for Regions that other nodes lead.
//!
//! ```text
//! client ─► connection ─► routing: store 3 leads it       store 3
//!                           │                               │
//!                      RemoteLeader ══ request ═══════► NodeEndpoint ─► read, or log
//!                           ▲                               │
//! client ◄── reply ─────────┴═════════ answer ◄═════════════┘
//! ```
//!
//! Commands about a slot (CLUSTER COUNTKEYSINSLOT) or without keys (DBSIZE, SCAN, FLUSHALL) travel
//! so for the slots that they cover, and commands about keys do for clients that know of no cluster
//! ([`Context::proxy`](super::Context::proxy)). Others are told where to go: MOVED.
//!
//! The two ends agree on the messages of `rpc`, and share all else with commands that stay
//! at home: the leader gives permission to read, chooses the thread, proposes writes. The store
//! port is for members of the cluster alone, so the password and the namespace were checked before.
//!
//! # What may go wrong
//!
//! A route may be old. A node that is asked for a Region which it does not lead refuses, and never
//! asks a third one. So no command travels in a circle: the first node asks the leader that the
//! other has named, once. Then it looks the Region up again and waits for news, as it does while a
//! Region is split.
//!
//! A connection may break, or its other end fall silent until that is noticed, some seconds later.
//! A read is asked again, and does not wait for the silent one once another leads. A write that has
//! not left this node is sent again, too. One that may have arrived is not: it may have taken
//! effect, and the client is told that nobody knows
//! ([`ProposeError::Unknown`](neokv_raftstore::ProposeError::Unknown)).

mod endpoint;
pub(crate) mod leader;
mod notices;
pub(crate) mod refusal;
pub(crate) mod requests;
pub(crate) mod startup;
#[cfg(test)]
mod tests;

use neokv_encoding::region::Descriptor;
use neokv_resp::Protocol;

pub use self::endpoint::NodeEndpoint;
pub use self::leader::RemoteLeader;
use crate::peers::rpc::{Head, MOST_BYTES};

/// What the leader of a Region must know of the client, wherever that leader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The namespace of its keys.
    pub namespace: u32,
    /// The version of the protocol in which it wants replies.
    pub protocol: Protocol,
    /// Whether it knows of no cluster: then it is never told that a Region is led elsewhere.
    pub is_proxied: bool,
    /// Whether a replica that does not lead may answer its reads: READONLY.
    pub is_readonly: bool,
    /// Whether refusing its write would lose data, as for a popped element that is put back. The
    /// write then outlasts refusals, and its leader does not check it.
    pub is_essential: bool,
}

impl Head {
    /// For commands that were routed by this descriptor.
    pub fn new(region: &Descriptor, origin: Origin) -> Head {
        let Descriptor { id: region, epoch, .. } = *region;
        let Origin { namespace, protocol, is_essential, .. } = origin;
        Head { region, epoch, namespace, seed: 0, protocol, reply_bytes: MOST_BYTES, is_essential }
    }
}
