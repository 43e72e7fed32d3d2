//! How much of one Region may be in flight.
//!
//! ```text
//!   commands wait ─▶ │ in the log or on the wire: many │ ─▶ │ committed, to be applied: few │ ─▶
//! ```
//!
//! No entry leaves while
//!
//! * `window` entries are committed and wait for apply;
//! * the entries in flight have the bytes of `window` full ones. Small entries are many then, so
//!   the distance to the followers does not matter;
//! * the window is held: the Region hands its leadership over, or a backup starts.
//!
//! Within these bounds [`super::round`] batches. A store that stands alone needs no rounds, because
//! an entry that is not committed is with its own disk: the next one gathers until then. In both,
//! an entry of `eager_bytes` is worth a sync of its own, and keeps the log from standing idle.
//!
//! # Invariant
//!
//! Each entry is proposed, settled and finished once, and returns the bytes that it has taken. So
//! no count falls below zero. One that wrapped around would keep the window shut for ever.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::config::Config;

/// What an entry counts besides its commands, so that small ones are bounded too.
const ENTRY_OVERHEAD: usize = 4 << 10;

/// See the module.
#[derive(Debug)]
pub(super) struct Window {
    /// Most entries that wait for apply.
    size: usize,
    /// Most bytes in flight.
    limit: usize,
    /// Bytes that make an entry large.
    eager_bytes: usize,
    stands_alone: bool,
    /// Entries that have left and are not over.
    in_flight: AtomicUsize,
    /// Their bytes.
    bytes: AtomicUsize,
    /// Those of them that are neither committed nor over.
    unsettled: AtomicUsize,
    /// No entry may leave.
    held: AtomicBool,
    /// An entry is over.
    ended: Notify,
}

impl Window {
    /// A window without entries.
    pub(super) fn new(config: &Config) -> Window {
        let size = config.window.max(1);
        Window {
            size,
            limit: size.saturating_mul(config.entry_bytes.saturating_add(ENTRY_OVERHEAD)),
            eager_bytes: config.eager_bytes,
            stands_alone: config.stands_alone,
            in_flight: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            unsettled: AtomicUsize::new(0),
            held: AtomicBool::new(false),
            ended: Notify::new(),
        }
    }

    /// Whether an entry of so many bytes may leave.
    pub(super) fn is_open(&self, bytes: usize) -> bool {
        let unsettled = self.unsettled.load(Ordering::Acquire);
        let applying = self.in_flight().saturating_sub(unsettled);
        applying < self.size
            && self.bytes.load(Ordering::Acquire) < self.limit
            && !self.held.load(Ordering::Acquire)
            && (!self.stands_alone || unsettled == 0 || self.is_eager(bytes))
    }

    /// Whether so many bytes are worth an entry now, however busy the store is.
    pub(super) fn is_eager(&self, bytes: usize) -> bool {
        bytes >= self.eager_bytes && self.in_flight() < self.size
    }

    /// Most bytes in flight.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// An entry leaves.
    pub(super) fn proposed(&self, bytes: usize) {
        self.bytes.fetch_add(bytes + ENTRY_OVERHEAD, Ordering::AcqRel);
        self.unsettled.fetch_add(1, Ordering::AcqRel);
        self.in_flight.fetch_add(1, Ordering::AcqRel);
    }

    /// An entry that has left holds so many bytes more.
    pub(super) fn grow(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    /// An entry is committed, or it is over without.
    pub(super) fn settled(&self) {
        let unsettled = self.unsettled.fetch_sub(1, Ordering::AcqRel);
        assert!(unsettled > 0, "an entry was settled twice");
    }

    /// An entry of so many bytes is over.
    pub(super) fn finished(&self, bytes: usize) {
        let held = self.bytes.fetch_sub(bytes + ENTRY_OVERHEAD, Ordering::AcqRel);
        let in_flight = self.in_flight.fetch_sub(1, Ordering::AcqRel);
        assert!(in_flight > 0, "an entry has finished twice");
        assert!(held >= bytes + ENTRY_OVERHEAD, "an entry returns more bytes than it has taken");
        self.ended.notify_waiters();
    }

    /// Lets no entry leave any more; `false` if that was so already.
    pub(super) fn hold(&self) -> bool {
        !self.held.swap(true, Ordering::AcqRel)
    }

    /// Entries may leave again.
    pub(super) fn release(&self) {
        self.held.store(false, Ordering::Release);
    }

    /// Waits until the number of entries in flight fits.
    pub(super) async fn until(&self, fits: impl Fn(usize) -> bool) {
        loop {
            // Listens before it looks: an entry that ends in between wakes it.
            let mut ended = std::pin::pin!(self.ended.notified());
            ended.as_mut().enable();
            if fits(self.in_flight()) {
                return;
            }
            ended.await;
        }
    }

    /// Entries that have left and are not over.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests;
