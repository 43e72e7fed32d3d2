//! Delivers a client's messages, and keeps those that it sends in order.
//!
//! PUBLISH sends from the client's store; a script sends from the leader. Each pair of stores has
//! its own stream, so a later message could overtake an earlier one. A proxy therefore waits for
//! the acknowledgements before it proposes the client's next write, and before it sends replies. A
//! pipeline of PUBLISH commands waits once.

use crate::server::admission;
use crate::server::connection::buffers;
use crate::server::connection::link::{CloseReason, Link};
use crate::session::Session;

/// Waits until the other stores have the messages and subscriptions that the client has sent.
#[inline]
pub(crate) async fn settle(link: &Link, session: &mut Session) -> Result<(), CloseReason> {
    if !session.has_unacknowledged {
        return Ok(());
    }
    session.has_unacknowledged = false;
    let peers = &link.context.services.peers;
    Box::pin(link.while_open(peers.acknowledged(session.namespace()))).await
}

/// Whether published messages wait for the client.
#[inline]
pub(crate) fn are_waiting(session: &Session) -> bool {
    session.inbox().is_some_and(|inbox| !inbox.is_empty())
}

/// Sends the published messages that wait now; the last ones may remain in the output. They are
/// copied one buffer at a time, as the client takes them: in the inbox they are shared and
/// counted. Requests that arrive meanwhile are added to the input.
pub(crate) async fn deliver(link: &mut Link, session: &mut Session) -> Result<(), CloseReason> {
    let Some(inbox) = session.inbox() else { return Ok(()) };
    // Before the check, so that no message of after a revocation is among them.
    let mut left = inbox.len();
    if admission::is_revoked(&link.context, session) {
        // A subscriber sends no command that could be refused.
        session.closing = true;
        return Ok(());
    }
    while left > 0 {
        link.wait_for_client(buffers::CAPACITY).await?;
        let out = link.output.buffer();
        let moved = inbox.fill(session.protocol, out, (left, buffers::CAPACITY));
        left -= moved.ok_or(CloseReason::Killed)?;
        tokio::task::coop::consume_budget().await;
    }
    Ok(())
}
