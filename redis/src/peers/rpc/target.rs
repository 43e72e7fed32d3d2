//! The Region that a call is for, and why its leader may refuse.

use neokv_encoding::region::Epoch;
use neokv_resp::Protocol;

use super::refused::Reason;
use super::{Empty, Refused, Response, Target, TooBig};

/// The most bytes of replies in an answer: what the transport between stores takes for sure.
pub const MOST_BYTES: u64 = 1 << 30;

/// Bytes that cannot be read. `Display` says why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The other node speaks another version.
    #[error("unsupported forwarding protocol version {0}; run the same release on all nodes")]
    Version(u8),
    /// A part is damaged or missing.
    #[error("malformed {0} field in a forwarded request or reply")]
    Malformed(&'static str),
}

/// What a request says before its commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The Region.
    pub region: u64,
    /// The epoch by which the commands were routed.
    pub epoch: Epoch,
    /// The namespace of their keys.
    pub namespace: u32,
    /// Where random choices of reads start from.
    pub seed: u64,
    /// The version of the protocol in which the client wants replies.
    pub protocol: Protocol,
    /// The bytes that the replies to reads may have together. Reads behind them are not answered.
    pub reply_bytes: u64,
    /// Whether refusing the writes would lose data.
    pub is_essential: bool,
}

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node does not lead the Region; the store that does, if that is known.
    NotLeader(Option<u64>),
    /// The Region has another epoch.
    Changed,
    /// The node leads the Region and may not serve it now.
    NotReady,
    /// So many bytes wait there already.
    Busy(usize),
    /// The disk is full.
    NoSpace,
    /// A command of so many bytes exceeds the limit.
    TooBig(usize, usize),
    /// The writes may have taken effect.
    Unknown(String),
    /// The Region has stopped.
    Stopped(String),
}

impl Head {
    pub(crate) fn target(self) -> Target {
        let Head { region, epoch, namespace, seed, reply_bytes, is_essential, .. } = self;
        let Epoch { version, conf_ver } = epoch;
        let is_resp3 = self.protocol == Protocol::Resp3;
        Target { region, version, conf_ver, namespace, seed, is_resp3, reply_bytes, is_essential }
    }
}

impl Target {
    pub(crate) fn head(self) -> Head {
        let Target {
            region, version, conf_ver, namespace, seed, reply_bytes, is_essential, ..
        } = self;
        let epoch = Epoch { version, conf_ver };
        Head {
            region,
            epoch,
            namespace,
            seed,
            protocol: self.protocol(),
            reply_bytes,
            is_essential,
        }
    }

    pub(crate) fn protocol(self) -> Protocol {
        if self.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }
}

impl Response {
    pub(crate) fn refused(refusal: Refusal) -> Response {
        let reason = match refusal {
            Refusal::NotLeader(leader) => Reason::NotLeader(leader.unwrap_or(0)),
            Refusal::Changed => Reason::StaleEpoch(Empty {}),
            Refusal::NotReady => Reason::NotReady(Empty {}),
            Refusal::Busy(bytes) => Reason::Busy(bytes as u64),
            Refusal::NoSpace => Reason::NoSpace(Empty {}),
            Refusal::TooBig(bytes, limit) => {
                Reason::TooBig(TooBig { bytes: bytes as u64, limit: limit as u64 })
            }
            Refusal::Unknown(why) => Reason::Unknown(why),
            Refusal::Stopped(why) => Reason::Stopped(why),
        };
        Response::Refused(Refused { reason: Some(reason) })
    }
}

impl Refused {
    pub(crate) fn refusal(self) -> Refusal {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        match self.reason {
            Some(Reason::NotLeader(store)) => Refusal::NotLeader((store != 0).then_some(store)),
            Some(Reason::StaleEpoch(_)) => Refusal::Changed,
            Some(Reason::NotReady(_)) => Refusal::NotReady,
            Some(Reason::Busy(bytes)) => Refusal::Busy(size(bytes)),
            Some(Reason::NoSpace(_)) => Refusal::NoSpace,
            Some(Reason::TooBig(it)) => Refusal::TooBig(size(it.bytes), size(it.limit)),
            Some(Reason::Unknown(why)) => Refusal::Unknown(why),
            Some(Reason::Stopped(why)) => Refusal::Stopped(why),
            None => Refusal::Unknown("the leader refused for an unknown reason".into()),
        }
    }
}
