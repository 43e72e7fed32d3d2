//! Messages between stores.
//!
//! A [`Message`] names the Region, its epoch, the two peers and the kind; its body is bytes in this
//! crate's own versioned format (`wire`). So a [`Transport`] needs to understand nothing, and the
//! far end of it is one call: [`Endpoint::receive`], which every [`Store`](crate::Store) offers.
//!
//! ```text
//!   Raft ─▶ network (per peer) ─encode▶ Message ─▶ Transport
//!                                                     ║
//!   Raft of the other store ◀─decode─ Endpoint::receive ◀╝      and the answer's bytes back
//! ```
//!
//! Rules for an implementation: deliver at most once, answer or fail within a bounded time, and
//! never answer for another store. Appends between the same two replicas should arrive in the order
//! of their calls: one that overtakes another is refused and sent again. Other order is not needed.
//! A message for a Region that the store does not have is refused politely: it may be early (a
//! split not applied yet) or late (the replica is gone).
//!
//! A transport that has connections also says when the process at the other end is gone
//! ([`Transport::lost`]), and tells its own store who is connected to it ([`Endpoint::connected`]).
//! With both, a store gives the Regions of a store that was killed new leaders at once.
//!
//! [`LocalTransport`](local::LocalTransport) joins stores of one process;
//! [`SteppedTransport`](stepped::SteppedTransport) does so one message at a time. Stores on
//! different machines are joined by [`grpc`]. A standalone store has no peers at all: [`NoPeers`].

pub(crate) mod callers;
pub(crate) mod comparison;
pub(crate) mod confirmation;
pub(crate) mod greeter;
pub mod grpc;
pub(crate) mod link;
pub mod local;
pub(crate) mod marks;
pub(crate) mod probe;
pub(crate) mod reshape;
pub mod stepped;
pub(crate) mod wire;

use std::any::Any;
use std::fmt;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::region::Epoch;
use tokio::sync::watch;

use self::comparison::Consistency;

/// What a message asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MessageKind {
    /// Entries, or none: only how far the log is committed. In the order of sending.
    Append,
    /// The leader is there.
    Heartbeat,
    /// A candidate asks for a vote.
    Vote,
    /// A would-be candidate asks whether it would get one.
    PreVote,
    /// The leader hands its leadership over.
    TransferLeader,
    /// A follower asks its leader how far it must have applied the log to answer a read.
    ReadIndex,
    /// Asks for a place to send a snapshot to.
    SnapshotOffer,
    /// A piece of one of its files.
    SnapshotChunk,
    /// All pieces are sent: install it.
    SnapshotEnd,
    /// Asks what the replica holds as of an entry, in one number.
    Digest,
    /// Commands of the application above, for a Region that the other store leads. The body is the
    /// application's, and so is the endpoint that understands it: Raft's refuses it.
    Command,
    /// Asks a store for its clock and its health, or to check the sender's directory. It concerns
    /// no Region.
    Probe,
    /// A step of a split or a merge that is no log entry.
    Reshape,
    /// The leader of an idle Region lets a follower sleep, or a stopped replica wakes the others.
    Hibernate,
    /// Asks a store whether its replicas still follow their leaders, for reads of any number of
    /// Regions. `from` and `to` are the stores.
    Confirm,
}

impl MessageKind {
    /// Its name, as tools print it.
    pub const fn name(self) -> &'static str {
        match self {
            MessageKind::Append => "append",
            MessageKind::Heartbeat => "heartbeat",
            MessageKind::Vote => "vote",
            MessageKind::PreVote => "pre-vote",
            MessageKind::TransferLeader => "transfer-leader",
            MessageKind::ReadIndex => "read-index",
            MessageKind::SnapshotOffer => "snapshot-offer",
            MessageKind::SnapshotChunk => "snapshot-chunk",
            MessageKind::SnapshotEnd => "snapshot-end",
            MessageKind::Digest => "digest",
            MessageKind::Command => "command",
            MessageKind::Probe => "probe",
            MessageKind::Reshape => "reshape",
            MessageKind::Hibernate => "hibernate",
            MessageKind::Confirm => "confirm",
        }
    }
}

/// One message between two replicas of a Region.
#[derive(Debug, Clone)]
pub struct Message {
    /// The Region.
    pub region: u64,
    /// Its epoch, as the sending peer has applied it. Zeros where no peer sends.
    pub epoch: Epoch,
    /// The sending peer.
    pub from: u64,
    /// The peer it is for. Another peer of the same Region must not answer it.
    pub to: u64,
    /// What it asks for.
    pub kind: MessageKind,
    /// The rest, opaque to transports.
    pub body: Bytes,
}

impl Message {
    /// The same message with `more` appended to its body.
    fn joined(self, mut more: Vec<Bytes>) -> Message {
        if more.is_empty() {
            return self;
        }
        more.insert(0, self.body);
        Message { body: more.concat().into(), ..self }
    }

    /// Commands of the application for a Region. They name no peers: whoever leads it answers.
    pub fn command(region: u64, body: Bytes) -> Message {
        let (epoch, kind) = (Epoch::default(), MessageKind::Command);
        Message { region, epoch, from: 0, to: 0, kind, body }
    }
}

/// What it asks for, in one line.
impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Message { region, from, to, kind, .. } = self;
        match kind {
            MessageKind::Confirm => write!(f, "store {from} -> {to}: {}", kind.name())?,
            _ => write!(f, "Region {region}: {from} -> {to}: {}", kind.name())?,
        }
        let mut plain = self.clone();
        marks::Asker::take(&mut plain);
        match wire::describe(*kind, &plain.body) {
            Some(text) => write!(f, " {text}"),
            None => Ok(()),
        }
    }
}

/// Why a message was not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransportError {
    /// The store cannot be reached now. Try again later.
    #[error("store {store} is unreachable: {why}")]
    Unreachable {
        /// The store.
        store: u64,
        /// What is known about it.
        why: String,
        /// Whether it may have got the message all the same: then nobody knows what came of it.
        sent: bool,
    },
    /// The store was reached and does not want the message now. Try again later.
    #[error("store {store} refused the request: {why}")]
    Refused {
        /// The store.
        store: u64,
        /// Its reason.
        why: String,
    },
    /// Bytes that cannot be decoded: another version, or damage.
    #[error("failed to decode a message: {0}")]
    Garbled(String),
}

/// The connections between this store and another one that the same end has opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connected {
    /// The other store.
    pub store: u64,
    /// Whether this store has opened them.
    pub is_outgoing: bool,
    /// Since when there has been one.
    pub since: SystemTime,
    /// Bytes of messages that wait to be sent on them.
    pub waiting_bytes: usize,
}

/// Carries messages to other stores.
pub trait Transport: Send + Sync + 'static {
    /// Delivers a message to a store and returns its answer.
    fn call(
        &self,
        store: u64,
        message: Message,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// As [`call`](Self::call), for a message whose body goes on in `more`. A transport may send
    /// those bytes without joining them first.
    fn call_gathered(
        &self,
        store: u64,
        message: Message,
        more: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.call(store, message.joined(more))
    }

    /// Says `true` while nobody listens where a store was: the connection to it has ended, and a
    /// new one was *refused*. A store that is only silent is not lost, for it may be alive. As long
    /// as the result is held, the transport keeps a connection to that store.
    ///
    /// A transport without connections knows nothing, and drops the sending end.
    fn lost(&self, store: u64) -> watch::Receiver<bool> {
        let _ = store;
        watch::channel(false).1
    }

    /// The stores that it could reach, if it has a list of them. A new store asks them whether they
    /// know an earlier directory of it.
    fn stores(&self) -> Vec<u64> {
        Vec::new()
    }

    /// The stores that it is connected to, by id.
    fn connections(&self) -> Vec<Connected> {
        Vec::new()
    }
}

/// The receiving end.
pub trait Endpoint: Send + Sync + 'static {
    /// Handles a message that came from another store.
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Compares the replicas of a Region that this store leads: a tool has asked.
    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>>;

    /// Rewinds the clock of a Region that this store leads: a tool has asked. Answers by how many
    /// milliseconds.
    fn rewind_clock(&self, region: u64) -> BoxFuture<'static, Result<u64, TransportError>> {
        let why = format!("this store cannot rewind the clock of Region {region}");
        Box::pin(std::future::ready(Err(TransportError::Refused { store: 0, why })))
    }

    /// Another store has opened a connection to this one. The result is dropped when it ends.
    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync>;
}

/// The transport of a store that stands alone.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn call(
        &self,
        store: u64,
        _message: Message,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        Box::pin(async move {
            let why = "this store is standalone and has no peers".into();
            Err(TransportError::Unreachable { store, why, sent: false })
        })
    }
}
