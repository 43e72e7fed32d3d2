//! Keeping one client's messages in order, although they leave from different stores.
//!
//! PUBLISH sends from the client's store; a script sends from the leader. Each pair of stores has
//! its own stream, so a later message could overtake an earlier one. A proxy therefore waits for
//! the acknowledgements before it proposes the client's next write, and before it sends replies. A
//! pipeline of PUBLISH commands waits once.

use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;

/// Waits until the other stores have the messages and subscriptions that the client has sent.
#[inline]
pub(crate) async fn settle(exchange: &mut Exchange) -> Result<(), CloseReason> {
    if !exchange.session.has_unacknowledged {
        return Ok(());
    }
    exchange.session.has_unacknowledged = false;
    let peers = &exchange.context.services.peers;
    Box::pin(exchange.link.while_open(peers.acknowledged(exchange.session.namespace()))).await
}
