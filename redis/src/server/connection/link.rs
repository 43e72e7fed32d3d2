//! The bytes of one connection: its socket, its buffers, and waiting for either. Nothing here knows
//! of commands.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use neokv_raftstore::Caller;
use neokv_resp::{Parser, ProtocolError};
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::time::Sleep;

use super::buffers;
use super::closing::Closing;
use super::output::Output;
use super::stream::Stream;
use crate::access::schema::{Grant, OPEN_NAMESPACE};
use crate::clients::pubsub::Inbox;
use crate::clients::{Client, Unblock};
use crate::process::budget::Reservation;
use crate::server::Context;
use crate::state::stats::ConnectionStats;

/// Most bytes that are read at once.
const READ_MAX: usize = 256 << 10;

/// A list of arguments with more slots than this is not used again.
const KEPT_ARGS: usize = 1024;

/// How long the last replies of a connection that ends may take to be sent.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Ready when a socket is broken or its peer has closed its sending side. Tokio reports the end of
/// the stream for `PRIORITY` as for `READABLE`, but not the commands that wait to be read.
const CLOSED: Interest = Interest::ERROR.add(Interest::PRIORITY);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("the client disconnected")]
    Closed,
    #[error("the final reply was sent")]
    Finished,
    #[error("killed by CLIENT KILL")]
    Killed,
    #[error("the outcome of a write is unknown")]
    OutcomeUnknown,
    #[error("idle timeout")]
    Idle,
    #[error("the server is shutting down")]
    Stopping,
    #[error("received an HTTP request, possibly a cross-protocol attack from a web page")]
    Http,
    #[error("internal error while running a command")]
    Panicked,
    #[error(
        "{bytes} bytes of unread replies and queued requests exceed the buffer limit of {limit}"
    )]
    Unread { bytes: usize, limit: usize },
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A client's socket, with its buffers and counters.
pub(crate) struct Link {
    pub(crate) context: Arc<Context>,
    pub(crate) stream: Stream,
    pub(crate) client: Arc<Client>,
    pub(crate) parser: Parser,
    pub(crate) input: BytesMut,
    pub(crate) output: Output,
    /// Tells the proposers when the client has given up.
    pub(crate) caller: Caller,
    /// Whether the client gets the reply to the running command. If not, it cannot time out.
    pub(crate) expects_reply: bool,
    closing: Mutex<Closing>,
    pub(crate) stats: ConnectionStats,
    /// When the last command ended, or the batch began.
    pub(crate) clock: Instant,
    /// The last command's position in the table.
    pub(crate) last_command: usize,
    /// The number of the running command, counted since the connection began.
    pub(crate) commands: u64,
    /// Bytes of replies that were taken out of the namespace's quota, or are exempt from it.
    pub(crate) charged: u64,
    /// How many reads from the socket have brought input.
    pub(crate) reads: u64,
    /// How many bytes they have brought.
    received: u64,
    /// Bytes to read at once. It grows while the client fills it.
    chunk: usize,
    /// Bytes parsed since the input was last replaced. Its allocation may still have them.
    parsed: usize,
    timer: Option<Pin<Box<Sleep>>>,
    /// The client has closed its side: nothing more will come.
    pub(crate) end_of_stream: bool,
    /// This connection's share of [`Context::buffered`].
    pub(crate) buffered: usize,
    /// The same bytes, as part of its namespace's share.
    pub(crate) share: Reservation,
    /// Until it is, the client may use little memory.
    pub(crate) is_authenticated: bool,
}

/// What a read from the socket got.
#[derive(PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// Bytes.
    Bytes,
    /// Nothing yet.
    Nothing,
    /// Nothing ever again.
    End,
}

/// Why a wait ended.
pub(crate) enum WaitOutcome {
    Ready,
    Killed,
    Idle,
}

/// What ends the wait of a blocked client early.
pub(crate) enum Interrupt {
    /// CLIENT UNBLOCK.
    Unblocked(Unblock),
    /// The user's rules have changed, so the command may no longer be allowed.
    Review,
    /// The connection ends.
    Close(CloseReason),
}

impl Link {
    pub(crate) fn new(context: Arc<Context>, stream: Stream, client: Arc<Client>) -> Link {
        Link {
            parser: Parser::new(context.limits.parser),
            input: BytesMut::new(),
            output: Output::default(),
            caller: Caller::default(),
            expects_reply: true,
            closing: Mutex::default(),
            stats: ConnectionStats::default(),
            clock: Instant::now(),
            last_command: usize::MAX,
            commands: 0,
            charged: 0,
            reads: 0,
            received: 0,
            chunk: buffers::CAPACITY,
            parsed: 0,
            timer: None,
            end_of_stream: false,
            buffered: 0,
            share: Reservation::default(),
            is_authenticated: false,
            context,
            stream,
            client,
        }
    }

    /// Waits for a SWAPDB that is under way, and keeps the next one from starting.
    #[inline]
    pub(crate) async fn begin_work(&self) {
        self.context.services.gate.enter(&self.client).await;
    }

    /// Chooses the limits on input and output, and the counters, by what the client may do.
    pub(crate) fn follow_grant(&mut self, grant: Option<&Grant>) {
        self.is_authenticated = grant.is_some();
        self.parser.set_unauthenticated(grant.is_none());
        let tenant = grant.map(|grant| grant.namespace).filter(|it| *it != OPEN_NAMESPACE);
        self.stats.set_tenant(&self.context.stats, tenant);
    }

    /// Whether the unsent replies are below the high water mark.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.output.len() < self.context.limits.high_water
    }

    /// Whether invalidations wait, and the output has room for them.
    #[inline]
    pub(crate) fn has_invalidations(&self) -> bool {
        self.client.invalidations.has_any() && self.has_room()
    }

    /// Lets INFO and CLIENT LIST see what this connection has done. Called before it waits for its
    /// client, which may take any time.
    pub(crate) fn publish(&mut self) {
        self.stats.flush(&self.context.stats);
        self.client.note(self.clock, self.last_command, self.input.len(), self.output.len());
        let sent = self.output.written() - self.output.len() as u64;
        self.client.progress.received.store(self.received, Ordering::Relaxed);
        self.client.progress.sent.store(sent, Ordering::Relaxed);
    }

    /// Sends as much as the socket takes now. A client that takes replies is not idle.
    pub(crate) fn flush(&mut self) -> Result<(), CloseReason> {
        // A client that has its reply may ask for INFO on another connection at once.
        self.stats.flush_command(&self.context.stats);
        let before = self.output.len();
        self.output.flush(&mut self.stream, &mut self.stats)?;
        if self.output.len() < before {
            self.clock = Instant::now();
        }
        Ok(())
    }

    /// Reads what has arrived, without waiting.
    pub(crate) fn read_some(&mut self) -> Result<ReadOutcome, CloseReason> {
        if self.end_of_stream {
            return Ok(ReadOutcome::End);
        }
        self.make_room();
        let room = self.input.capacity() - self.input.len();
        match self.stream.read(&mut self.input) {
            Poll::Ready(Ok(0)) => {
                self.end_of_stream = true;
                Ok(ReadOutcome::End)
            }
            Poll::Ready(Ok(read)) => {
                self.stats.received(read);
                self.reads += 1;
                self.received += read as u64;
                // It was filled: there may be more, so the next read asks for more.
                if read >= room {
                    self.chunk = (self.chunk * 2).min(READ_MAX);
                }
                Ok(ReadOutcome::Bytes)
            }
            Poll::Pending => Ok(ReadOutcome::Nothing),
            // A signal came in between. The caller reads again after a wait, which ends at once.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {
                Ok(ReadOutcome::Nothing)
            }
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }

    /// Makes room for the next read. For a large argument the room grows with the bytes that have
    /// arrived, never with the length that the client has announced.
    fn make_room(&mut self) {
        if self.input.capacity() == 0 && self.chunk == buffers::CAPACITY {
            self.input = buffers::take();
        }
        let there = self.input.len();
        let wanted = self.parser.wanted(&self.input);
        let room = if wanted > 0 {
            wanted.clamp(self.chunk / 2, self.chunk.max(there))
        } else {
            // The buffer may hold more bytes than are read at once.
            self.chunk.saturating_sub(there).max(self.chunk / 2)
        };
        self.input.reserve(room);
    }

    /// Takes the next command out of the input. False if it has not fully arrived.
    #[inline]
    pub(crate) fn parse(&mut self, args: &mut Vec<Bytes>) -> Result<bool, ProtocolError> {
        if args.capacity() > KEPT_ARGS {
            *args = Vec::new();
        }
        let before = self.input.len();
        let is_whole = self.parser.parse(&mut self.input, args)?;
        self.parsed += before - self.input.len();
        // A large buffer is freed as soon as its commands are in their log entry. Otherwise a few
        // bytes after them would keep all of it, uncounted.
        if is_whole && self.parsed > READ_MAX && self.parsed / 8 > self.input.len() {
            (self.input, self.parsed) = (BytesMut::from(&self.input[..]), 0);
        }
        Ok(is_whole)
    }

    /// Gives empty buffers back, before a wait.
    pub(crate) fn return_buffers(&mut self) {
        self.output.return_buffer();
        if self.input.is_empty() {
            buffers::give(std::mem::take(&mut self.input));
            (self.chunk, self.parsed) = (buffers::CAPACITY, 0);
        }
    }

    /// Waits until there is something to read, room to write while something is unsent, or a
    /// message in the inbox. A client with an inbox is never idle.
    ///
    /// Invalidations and a change of the user end the wait only `between_batches`. No other caller
    /// takes them, so it would spin and starve the connections of its thread.
    pub(crate) async fn wait(
        &mut self,
        inbox: Option<&Inbox>,
        between_batches: bool,
    ) -> WaitOutcome {
        // A stream that has ended counts as readable forever.
        let more = !self.end_of_stream;
        let unsent = !self.output.is_empty() || self.stream.has_unsent();
        let idle = if inbox.is_some() { Duration::ZERO } else { self.context.limits.idle };
        let has_room = self.has_room();
        let inbox = inbox.filter(|_| has_room);
        let (stream, client, clock, timer) =
            (self.stream.socket(), &self.client, self.clock, &mut self.timer);
        poll_fn(|cx| {
            // CLIENT KILL, or the server stops.
            if client.poll_closing(cx.waker()) {
                return Poll::Ready(WaitOutcome::Killed);
            }
            if between_batches && client.login.needs_review() {
                return Poll::Ready(WaitOutcome::Ready);
            }
            // Both directions are polled, so that either wakes this task.
            let readable = more && stream.poll_read_ready(cx).is_ready();
            // A message wakes the task as CLIENT KILL does.
            let has_message = inbox.is_some_and(|inbox| !inbox.is_empty())
                || (between_batches && has_room && client.invalidations.has_any());
            if readable || has_message || (unsent && stream.poll_write_ready(cx).is_ready()) {
                return Poll::Ready(WaitOutcome::Ready);
            }
            // The idle timeout, if there is one.
            while !idle.is_zero() {
                let timer = timer.get_or_insert_with(|| {
                    Box::pin(tokio::time::sleep_until((clock + idle).into()))
                });
                if timer.as_mut().poll(cx).is_pending() {
                    break;
                }
                // A command does not move the timer, which would cost time. When the timer fires,
                // the connection checks how long ago the last command was, and may set it again.
                if clock.elapsed() >= idle {
                    return Poll::Ready(WaitOutcome::Idle);
                }
                timer.as_mut().reset((clock + idle).into());
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for `work`, but no longer than the connection lasts: CLIENT KILL ends the wait at
    /// once, and so does a connection that breaks; `work` is dropped then. A client that has closed
    /// only its sending side may still want the reply, so the wait goes on. So it does for a client
    /// that expects no reply, whatever becomes of its socket.
    pub(crate) async fn while_open<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, CloseReason> {
        let mut work = pin!(work);
        let socket = self.stream.socket();
        let interest = if self.closing.lock().is_noted() { Interest::ERROR } else { CLOSED };
        let mut broken = pin!(socket.ready(interest));
        poll_fn(|cx| {
            // First, because most work is done at once.
            if let Poll::Ready(outcome) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(outcome));
            }
            if self.client.poll_closing(cx.waker()) && self.client.is_killed() {
                return Poll::Ready(Err(CloseReason::Killed));
            }
            if !self.expects_reply {
                return Poll::Pending;
            }
            while let Poll::Ready(ready) = broken.as_mut().poll(cx) {
                match ready {
                    Ok(ready) if ready.is_error() => return Poll::Ready(Err(CloseReason::Closed)),
                    Ok(_) => self.note_close(),
                    Err(error) => return Poll::Ready(Err(error.into())),
                }
                // The end of the stream stays ready forever.
                broken.set(socket.ready(Interest::ERROR));
            }
            self.closing.lock().poll_open(cx, self.clock);
            Poll::Pending
        })
        .await
    }

    fn note_close(&self) {
        if self.closing.lock().note_close(self.clock) {
            self.caller.leave();
        }
    }

    /// Notes whether the client is still there, in a wait that is not in [`Link::while_open`].
    pub(crate) fn look_for_close(&self) {
        if !self.expects_reply {
            return;
        }
        if self.has_closed() {
            self.note_close()
        } else {
            self.closing.lock().note_open(self.clock)
        }
    }

    /// Whether the client has closed while it waited for a reply. It may send its writes again.
    pub(crate) fn has_given_up(&self) -> bool {
        self.look_for_close();
        self.caller.has_left()
    }

    /// Whether the client has closed its sending side, or the socket is broken.
    pub(crate) fn has_closed(&self) -> bool {
        self.end_of_stream || self.stream.socket().ready(CLOSED).now_or_never().is_some()
    }

    /// Shows the client as blocked, and returns when it must stop waiting. Earlier replies are sent
    /// meanwhile. SWAPDB may run from now on, until the connection begins to work again.
    /// `deliver` is called whenever there may be invalidations to append.
    pub(crate) async fn interrupted(&mut self, deliver: impl Fn(&mut Link)) -> Interrupt {
        self.client.block();
        self.client.end_work();
        loop {
            deliver(self);
            if let Err(reason) = self.flush() {
                return Interrupt::Close(reason);
            }
            self.publish();
            self.return_buffers();
            let unsent = !self.output.is_empty() || self.stream.has_unsent();
            let (socket, client, has_room) = (self.stream.socket(), &self.client, self.has_room());
            let mut closed = pin!(socket.ready(CLOSED));
            let interrupt = poll_fn(|cx| {
                if client.poll_closing(cx.waker()) {
                    Poll::Ready(Some(Interrupt::Close(CloseReason::Killed)))
                } else if let Some(how) = client.unblocked() {
                    Poll::Ready(Some(Interrupt::Unblocked(how)))
                } else if client.login.take_review() {
                    Poll::Ready(Some(Interrupt::Review))
                } else if closed.as_mut().poll(cx).is_ready() {
                    Poll::Ready(Some(Interrupt::Close(CloseReason::Closed)))
                } else if (has_room && client.invalidations.has_any())
                    || (unsent && socket.poll_write_ready(cx).is_ready())
                {
                    Poll::Ready(None)
                } else {
                    Poll::Pending
                }
            });
            if let Some(interrupt) = interrupt.await {
                return interrupt;
            }
        }
    }

    /// Sends the last replies, for at most [`CLOSE_TIMEOUT`].
    pub(crate) async fn flush_before_close(&mut self) {
        let _gave_up = tokio::time::timeout(CLOSE_TIMEOUT, async {
            while !self.output.is_empty() || self.stream.has_unsent() {
                self.stream.socket().writable().await?;
                self.output.flush(&mut self.stream, &mut self.stats)?;
            }
            self.stream.end().await
        })
        .await;
    }

    /// Logs why the connection has ended.
    pub(crate) fn report(&self, reason: &CloseReason) {
        let (id, peer) = (self.client.id, self.client.peer);
        match reason {
            CloseReason::Unread { .. } => {
                self.count_unread();
                tracing::warn!(id, %peer, "connection closed: {reason}");
            }
            CloseReason::Http => tracing::warn!(id, %peer, "connection closed: {reason}"),
            CloseReason::Panicked => tracing::error!(id, %peer, "connection closed: {reason}"),
            _ => tracing::debug!(id, %peer, "connection closed: {reason}"),
        }
    }
}

impl Drop for Link {
    /// Also runs when a handler panicked: the connection must not stay in the list.
    fn drop(&mut self) {
        self.caller.leave();
        self.release_buffers();
        self.stats.flush(&self.context.stats);
        self.context.clients.remove(self.client.id);
        self.context.services.tracking().break_redirects(&self.client, None);
    }
}
