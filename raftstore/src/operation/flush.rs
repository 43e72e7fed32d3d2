//! The stores of a Region write their rows behind, ahead of a split or a merge.
//!
//! Both make writes of the Region wait until an entry is in RocksDB, and an entry gets there with
//! all the rows of its store that wait. After a flush those are few.

use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::raft::Peer;

use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::transport::MessageKind;
use crate::transport::reshape::{Request, View};

/// How long a store may take to write its rows behind.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

impl<M: StateMachine> Region<M> {
    /// Has every store of the Region write its rows behind, so that a [`split`](Self::split) that
    /// follows pauses writes only briefly. A store that fails is left out: it only costs time.
    pub async fn flush_replicas(&self) {
        let descriptor = self.descriptor();
        let others = descriptor.peers.iter().filter(|peer| peer.id != self.peer);
        let others = join_all(others.map(|peer| self.ask_peer(peer, &Request::Flush, TIMEOUT)));
        let _ = tokio::join!(self.flush(), others);
    }

    /// Writes the rows of this store behind; then those that came meanwhile, which are fewer.
    pub(super) async fn flush(&self) -> Result<(), StoreError> {
        let engine = self.engine.clone();
        let flushed = blocking(move || engine.drain().and_then(|()| engine.drain())).await;
        Ok(flushed.map_err(|error| self.group_error(&error))??)
    }

    /// Sends a request to another replica, and waits for at least `limit`.
    pub(super) async fn ask_peer(
        &self,
        peer: &Peer,
        request: &Request,
        limit: Duration,
    ) -> Result<View, StoreError> {
        let (link, limit) =
            (self.sender.link(peer.id, peer.store), limit.max(self.config.message_timeout));
        let answer = link.ask_within(MessageKind::Reshape, request.encode(), limit).await;
        let refused = |why: String| StoreError::Refused { region: self.id, why };
        answer.and_then(View::decode).map_err(|error| refused(error.to_string()))
    }
}
