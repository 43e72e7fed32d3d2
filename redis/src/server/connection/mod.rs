//! One connection, from its first bytes to its close.
//!
//! ```text
//!        ┌────────────────────────────────────────────────────────────┐
//!        ▼                                                            │
//!   run the batch ──► send what the socket takes ──► read ── nothing there? ── wait
//!        │                     │                       │                        │
//!    QUIT, protocol error   broken, limit          end of stream          killed, idle
//!        └──► send the rest ───┴───────────────────────┴────────────────────────┴──► closed
//! ```
//!
//! Each connection has a task of the runtime, which runs this loop. When it waits, it waits for
//! several events at once, and the first one ends the wait: bytes from the client, room in the
//! socket for unsent replies, a published message, CLIENT KILL, the stop of the server, the idle
//! timeout.

pub mod buffers;
pub(crate) mod closing;
pub(crate) mod link;
pub mod listener;
pub mod output;
pub mod pressure;
pub mod stream;
pub mod threads;
pub mod tls;
mod unix;

use std::sync::Arc;

use self::link::{CloseReason, ReadOutcome, WaitOutcome};
use self::stream::Stream;
use crate::clients::Client;
use crate::server::Context;
use crate::server::admission;
use crate::server::execution::messages;
use crate::server::pipeline::Pipeline;
use crate::server::tracking;

/// Serves a connection until it ends.
pub async fn serve(context: Arc<Context>, stream: Stream, client: Arc<Client>) {
    if !context.schema.are_users_fresh() {
        // The client may have sent commands during a pause in which `default` was disabled.
        Box::pin(context.schema.catalog().wait_after_pause()).await;
    }
    let mut pipeline = Pipeline::new(context, stream, client);
    let reason = loop {
        if let Err(reason) = turn(&mut pipeline).await {
            break reason;
        }
    };
    let link = &mut pipeline.exchange.link;
    link.client.end_work();
    link.report(&reason);
    if !matches!(reason, CloseReason::Io(_) | CloseReason::Unread { .. }) {
        link.flush_before_close().await;
    }
}

/// One round of the loop: runs the commands that have arrived, sends the replies, and reads more.
async fn turn(pipeline: &mut Pipeline) -> Result<(), CloseReason> {
    // A change that was acknowledged before these commands were sent precedes their replies.
    tracking::deliver(&mut pipeline.exchange.link, &pipeline.exchange.session);
    pipeline.run_batch().await?;
    let (link, session) = (&mut pipeline.exchange.link, &mut pipeline.exchange.session);
    admission::review(link, session);
    let reads = link.reads;
    if link.has_room() && messages::are_waiting(session) {
        Box::pin(messages::deliver(link, session)).await?;
    }
    tracking::deliver(link, session);
    link.flush()?;
    link.check_buffers()?;
    link.publish();
    if session.closing {
        return Err(CloseReason::Finished);
    }
    // Other connections get the thread even if this client always sends more.
    tokio::task::coop::consume_budget().await;
    // Commands may have arrived while messages were sent.
    if link.reads != reads {
        return Ok(());
    }
    receive(pipeline).await
}

/// Waits until bytes or messages have arrived, and reads the bytes. Unsent replies are sent
/// meanwhile.
async fn receive(pipeline: &mut Pipeline) -> Result<(), CloseReason> {
    let (link, inbox) = (&mut pipeline.exchange.link, pipeline.exchange.session.inbox());
    loop {
        if link.client.is_closing() {
            return Err(CloseReason::Killed);
        }
        match link.read_some()? {
            ReadOutcome::Bytes => return Ok(()),
            ReadOutcome::Nothing => {}
            ReadOutcome::End => return Err(CloseReason::Closed),
        }
        if link.has_room() && inbox.is_some_and(|inbox| !inbox.is_empty()) {
            return Ok(());
        }
        if link.client.login.needs_review() || link.has_invalidations() {
            return Ok(());
        }
        link.return_buffers();
        match link.wait(inbox, true).await {
            WaitOutcome::Ready if link.output.is_empty() => link.flush()?,
            WaitOutcome::Ready => {
                link.flush()?;
                link.publish();
            }
            WaitOutcome::Killed => return Err(CloseReason::Killed),
            WaitOutcome::Idle => return Err(CloseReason::Idle),
        }
    }
}
