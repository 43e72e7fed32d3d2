//! The messages that wait for one subscriber.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use neokv_resp::Protocol;
use parking_lot::Mutex;

use crate::clients::{Client, MESSAGE_MARK};
use crate::process::budget::Reservation;

/// Bytes that may wait for a subscriber before it is disconnected, as in Redis.
pub const MOST_BYTES: usize = 32 << 20;

/// Bytes that a waiting message takes besides its text.
const OVERHEAD: usize = size_of::<Bytes>();

/// An emptied queue with more slots than this is not used again.
const KEPT_SLOTS: usize = 64;

/// Filled by any thread, and emptied by the subscriber's connection.
pub struct Inbox {
    pub(super) client: Arc<Client>,
    /// The namespace that its messages count for.
    pub(super) namespace: u32,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Each is an encoded array without its first byte, which depends on the protocol; or
    /// a whole status reply, for MONITOR.
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// Bytes of the first frame that have been moved out. It counts whole until its end.
    moved: usize,
    /// For the slots of `frames`. The frames themselves are shared, and count once.
    memory: Reservation,
    has_overflowed: bool,
}

impl Inbox {
    pub(super) fn new(client: Arc<Client>, memory: Reservation) -> Inbox {
        let namespace = memory.namespace();
        Inbox { client, namespace, waiting: Mutex::new(Waiting { memory, ..Waiting::default() }) }
    }

    /// Whether no message waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of messages that wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().frames.len()
    }

    /// How far the subscriber is behind.
    pub(super) fn bytes(&self) -> usize {
        self.waiting.lock().bytes
    }

    /// The length of the message that is sent next.
    pub(super) fn first_len(&self) -> usize {
        self.waiting.lock().frames.front().map_or(0, Bytes::len)
    }

    /// Adds a frame, or disconnects a subscriber that has fallen too far behind.
    pub(super) fn push(&self, frame: Bytes) {
        let mut waiting = self.waiting.lock();
        if waiting.has_overflowed {
            return;
        }
        // The first one may be on its way, and is no sign of a slow subscriber.
        if waiting.bytes - waiting.frames.front().map_or(0, Bytes::len) > MOST_BYTES {
            return self.disconnect(&mut waiting, "it is over 32 MiB behind");
        }
        waiting.bytes += frame.len() + OVERHEAD;
        waiting.frames.push_back(frame);
        let slots = waiting.frames.capacity();
        waiting.memory.resize(slots * OVERHEAD);
        if waiting.frames.len() == 1 {
            drop(waiting);
            self.client.wake();
        }
    }

    /// Drops its messages, and disconnects the subscriber.
    pub(super) fn overflow(&self, why: &str) {
        self.disconnect(&mut self.waiting.lock(), why);
    }

    fn disconnect(&self, waiting: &mut Waiting, why: &str) {
        *waiting = Waiting { has_overflowed: true, ..Waiting::default() };
        let (id, peer) = (self.client.id, self.client.peer);
        tracing::warn!(id, %peer, "disconnecting a subscriber: {why}");
        self.client.kill();
    }

    /// Moves everything that waits to `out`.
    pub fn drain(&self, protocol: Protocol, out: &mut BytesMut) {
        self.fill(protocol, out, (usize::MAX, usize::MAX));
    }

    /// Moves up to `count` messages to `out`, until that has about `size` bytes, which may be in
    /// the middle of one. Returns how many it has finished; `None` if messages were dropped.
    pub(crate) fn fill(
        &self,
        protocol: Protocol,
        out: &mut BytesMut,
        (count, size): (usize, usize),
    ) -> Option<usize> {
        let mut waiting = self.waiting.lock();
        let Waiting { frames, bytes, moved, memory, has_overflowed } = &mut *waiting;
        let mut finished = 0;
        while finished < count
            && out.len() < size
            && let Some(frame) = frames.front()
        {
            if *moved == 0 && self.client.is_embedded() {
                out.put_slice(MESSAGE_MARK);
            }
            if *moved == 0 && !frame.starts_with(b"+") {
                out.put_u8(if protocol == Protocol::Resp3 { b'>' } else { b'*' });
            }
            let rest = frame.get(*moved..).unwrap_or_default();
            // At least one byte, or the type would be written again.
            let piece = rest.get(..(size - out.len()).max(1)).unwrap_or(rest);
            out.put_slice(piece);
            *moved += piece.len();
            if *moved == frame.len() {
                (*bytes, *moved) = (*bytes - frame.len() - OVERHEAD, 0);
                frames.pop_front();
                finished += 1;
            }
        }
        if frames.is_empty() && frames.capacity() > KEPT_SLOTS {
            *frames = VecDeque::new();
            memory.resize(0);
        }
        (!*has_overflowed).then_some(finished)
    }
}
