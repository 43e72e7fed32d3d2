//! The way from one replica to another: one question, one answer, within a time that grows with the
//! size of the question.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;

use super::probe::probe;
use super::{Message, MessageKind, Transport, TransportError};
use crate::config::Config;
use crate::health::monitor::Ineligible;
use crate::state::shape::Shape;

/// One replica as the sender of messages.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) config: Arc<Config>,
    /// Tells its Region and the epoch.
    pub(crate) shape: Arc<Shape>,
    pub(crate) peer: u64,
}

impl Sender {
    /// The way to a peer that lives on this store.
    pub(crate) fn link(&self, to: u64, store: u64) -> Link {
        Link { sender: self.clone(), to, store }
    }

    /// Whether this replica may vote and campaign: see [`crate::health::fence`].
    pub(crate) fn may_vote(&self) -> bool {
        let descriptor = self.shape.descriptor();
        let voters = descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let others = voters.filter(|peer| peer.id != self.peer).map(|peer| peer.store);
        self.config.fence.as_ref().is_none_or(|fence| fence.may_vote(others))
    }
}

/// See the module.
#[derive(Clone)]
pub(crate) struct Link {
    sender: Sender,
    /// The peer that is asked.
    to: u64,
    /// The store where it lives.
    store: u64,
}

/// Why a replica holds a message back.
#[derive(Clone, Copy)]
pub(crate) enum NotSent {
    /// The other store answers no health probes.
    Unreachable,
    /// This store must not lead.
    Ineligible(Ineligible),
    /// This store's directory may be stale.
    Fenced,
}

impl Link {
    /// The settings of the store.
    pub(crate) fn config(&self) -> &Config {
        &self.sender.config
    }

    /// Checks that this replica may ask the other one for its vote.
    ///
    /// The two clocks are compared first, unless they just were. So whoever wins an election has
    /// compared its clock with a quorum. A relay is suspended already, and serves nothing if it
    /// wins.
    pub(crate) async fn check_candidacy(&self, is_relay: bool) -> Result<(), NotSent> {
        if let Some(monitor) = &self.config().monitor {
            if monitor.status(self.store).is_none() {
                probe(&*self.sender.transport, monitor, self.config().store_id, self.store).await;
            }
            if monitor.status(self.store).is_none() {
                return Err(NotSent::Unreachable);
            }
            if let Some(why @ Ineligible::WrongClock) = monitor.ineligible().filter(|_| !is_relay) {
                return Err(NotSent::Ineligible(why));
            }
        }
        if self.sender.may_vote() { Ok(()) } else { Err(NotSent::Fenced) }
    }

    /// The error for a message that this store holds back.
    pub(crate) fn not_sent(&self, why: &str) -> TransportError {
        TransportError::Unreachable { store: self.store, why: why.to_owned(), sent: false }
    }

    /// Asks, and waits for the answer as long as a message of this size may take.
    pub(crate) async fn ask(
        &self,
        kind: MessageKind,
        body: Bytes,
    ) -> Result<Bytes, TransportError> {
        self.ask_gathered(kind, (body, Vec::new())).await
    }

    /// The same with a body that goes on in further parts.
    pub(crate) async fn ask_gathered(
        &self,
        kind: MessageKind,
        (body, more): (Bytes, Vec<Bytes>),
    ) -> Result<Bytes, TransportError> {
        let bytes = body.len() + more.iter().map(Bytes::len).sum::<usize>();
        self.call(kind, (body, more), self.config().answer_timeout(bytes)).await
    }

    /// Asks for something that may take as long as `limit`.
    pub(crate) async fn ask_within(
        &self,
        kind: MessageKind,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, TransportError> {
        self.call(kind, (body, Vec::new()), limit).await
    }

    async fn call(
        &self,
        kind: MessageKind,
        (body, more): (Bytes, Vec<Bytes>),
        limit: Duration,
    ) -> Result<Bytes, TransportError> {
        let Sender { transport, shape, peer, .. } = &self.sender;
        let Descriptor { id: region, epoch, .. } = *shape.descriptor();
        let message = Message { region, epoch, from: *peer, to: self.to, kind, body };
        let call = transport.call_gathered(self.store, message, more);
        let answer = tokio::time::timeout(limit, call).await;
        answer.unwrap_or_else(|_| {
            let why = format!("no response within {limit:?}");
            Err(TransportError::Unreachable { store: self.store, why, sent: true })
        })
    }
}
