//! The sending end of the stream to one store.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_raftstore::Backoff;
use neokv_raftstore::transport::{Transport, TransportError};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::clients::pubsub::PubSub;
use crate::namespace::OPEN_NAMESPACE;
use crate::peers::rpc::{
    Action, Body, Call, Empty, Item, MAX_ELEMENTS, Notices, Position, Response, Resync,
};
use crate::process::identity;

/// Bytes that a waiting notice takes besides its text.
const OVERHEAD: usize = 192;

/// Bytes of one batch, unless a single notice is larger.
const BATCH_BYTES: usize = 1 << 20;

/// How long a batch is repeated before everything that waits is dropped.
const PATIENCE: Duration = Duration::from_secs(5);

/// Pause before a batch is repeated.
const RETRY: Duration = Duration::from_millis(100);

/// How long a client waits for a store to acknowledge its notices.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The stream to one store.
pub(super) struct Outbox {
    from: u64,
    pub(super) to: u64,
    run: u64,
    transport: Arc<dyn Transport>,
    /// Whose counts are sent if the store asks for them. Dangling unless this store is a proxy.
    pubsub: Weak<PubSub>,
    /// Bytes that may wait.
    limit: usize,
    queue: Mutex<Queue>,
    progress: watch::Sender<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// The number of the last notice that the store has acknowledged.
    acked: u64,
    /// The store has failed or was too slow. No client waits for it until it answers in time.
    is_stalled: bool,
}

#[derive(Default)]
struct Queue {
    /// Each with the namespace that it counts for.
    notices: VecDeque<(u32, Item)>,
    bytes: usize,
    /// How many notices have left the queue, sent or dropped.
    gone: u64,
    /// For each namespace, the number of its last notice that clients wait for.
    awaited: BTreeMap<u32, u64>,
    is_sending: bool,
}

impl Outbox {
    pub(super) fn new(
        [from, to]: [u64; 2],
        transport: Arc<dyn Transport>,
        pubsub: Weak<PubSub>,
        limit: usize,
    ) -> Outbox {
        let (run, (queue, progress)) = (identity::random(), Default::default());
        Outbox { from, to, run, transport, pubsub, limit, queue, progress }
    }

    /// Adds a notice of the namespace `owner`, for which its clients may have to wait. True if the
    /// caller must start [`Outbox::send`].
    pub(super) fn push(&self, notice: Item, owner: u32, awaited_by: Option<u32>) -> bool {
        let mut queue = self.queue.lock();
        if queue.bytes > self.limit {
            // The notices that clients wait for may be dropped, or get other numbers.
            self.stall();
            queue.awaited.clear();
        }
        queue.push(notice, owner, self.limit);
        let number = queue.gone + queue.notices.len() as u64;
        queue.awaited.extend(awaited_by.map(|namespace| (namespace, number)));
        !std::mem::replace(&mut queue.is_sending, true)
    }

    /// True if nothing is being sent. The caller must then start [`Outbox::send`].
    pub(super) fn claim_if_idle(&self) -> bool {
        !std::mem::replace(&mut self.queue.lock().is_sending, true)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.progress.borrow().is_stalled
    }

    /// The last notice of a namespace that is awaited and not yet acknowledged.
    pub(super) fn awaited(&self, namespace: u32) -> Option<u64> {
        self.queue.lock().awaited.get(&namespace).copied()
    }

    /// Waits until the store has acknowledged this notice, or is stalled.
    pub(super) async fn wait_for(&self, number: u64, deadline: Instant) {
        let mut progress = self.progress.subscribe();
        let is_over = progress.wait_for(|it| it.acked >= number || it.is_stalled);
        if timeout_at(deadline, is_over).await.is_err() {
            self.stall();
        }
    }

    fn stall(&self) {
        self.progress.send_modify(|progress| progress.is_stalled = true);
    }

    /// Sends batches until the queue is empty. If it is empty from the start, one empty batch
    /// tells the store that this one is alive.
    pub(super) async fn send(self: Arc<Self>) {
        loop {
            let (first, notices) = self.queue.lock().next_batch();
            let (began, next) = (Instant::now(), first + notices.len() as u64);
            let has_notices = !notices.is_empty();
            let call =
                Call::new(None, Body::Notices(Notices { first: self.at(first), items: notices }));
            let is_repeated = |_: &TransportError| {
                self.stall();
                has_notices
            };
            let delivery =
                Backoff::constant(RETRY).retry(|| self.deliver(&call, next), is_repeated);
            let is_delivered = matches!(timeout(PATIENCE, delivery).await, Ok(Ok(())));
            let mut queue = self.queue.lock();
            if is_delivered {
                queue.awaited.retain(|_, number| *number >= next);
                let is_stalled = began.elapsed() >= ACK_TIMEOUT;
                self.progress.send_replace(Progress { acked: next - 1, is_stalled });
            } else {
                self.stall();
                if has_notices {
                    tracing::debug!(store = self.to, "dropping messages for an unreachable store");
                    queue.drop_all();
                }
            }
            if queue.notices.is_empty() {
                queue.is_sending = false;
                return;
            }
        }
    }

    /// Sends one batch, and then all subscriber counts if the store lacks them. They may be newer
    /// than the stream at `next`, which does no harm: every later change is in the stream too.
    async fn deliver(&self, call: &Call, next: u64) -> Result<(), TransportError> {
        let response = call.send(&*self.transport, self.to).await?;
        let needs_resync = matches!(response, Response::Ack(ack) if ack.needs_resync);
        if !needs_resync {
            return Ok(());
        }
        let counts = self.pubsub.upgrade().map(|pubsub| pubsub.counts()).unwrap_or_default();
        if counts.is_empty() {
            return Ok(());
        }
        let mut room = self.limit;
        let counts = counts.into_iter().map(Item::from).filter(|item| {
            room.checked_sub(item.encoded_len()).inspect(|left| room = *left).is_some()
        });
        let resync = Resync { next: self.at(next), counts: counts.take(MAX_ELEMENTS).collect() };
        Call::new(None, Body::Resync(resync)).send(&*self.transport, self.to).await.map(drop)
    }

    fn at(&self, number: u64) -> Option<Position> {
        Some(Position { sender: self.from, run: self.run, number })
    }
}

impl Queue {
    fn push(&mut self, notice: Item, owner: u32, limit: usize) {
        while self.bytes > limit {
            self.drop_largest();
        }
        self.append(notice, owner);
    }

    fn append(&mut self, notice: Item, owner: u32) {
        self.bytes += notice.encoded_len() + OVERHEAD;
        self.notices.push_back((owner, notice));
    }

    /// Drops the notices of the tenant that holds the most, and tells the store so. If that is the
    /// default namespace, which has no share, all are dropped.
    fn drop_largest(&mut self) {
        let mut held = BTreeMap::<u32, usize>::new();
        for (owner, notice) in &self.notices {
            *held.entry(*owner).or_default() += notice.encoded_len() + OVERHEAD;
        }
        let largest = held.into_iter().max_by_key(|(_, bytes)| *bytes);
        let Some((namespace, bytes)) = largest.filter(|(it, _)| *it != OPEN_NAMESPACE) else {
            return self.drop_all();
        };
        self.notices.retain(|(owner, _)| *owner != namespace);
        self.bytes -= bytes;
        self.append(Item::new(namespace, Action::Lost(Empty {})), OPEN_NAMESPACE);
    }

    fn drop_all(&mut self) {
        self.gone += self.notices.len() as u64;
        (self.notices, self.bytes) = (VecDeque::new(), 0);
    }

    /// The next notices, with the number of the first.
    fn next_batch(&mut self) -> (u64, Vec<Item>) {
        let (first, before, mut batch) = (self.gone + 1, self.bytes, Vec::new());
        while before - self.bytes < BATCH_BYTES
            && let Some((_, notice)) = self.notices.pop_front()
        {
            self.bytes -= notice.encoded_len() + OVERHEAD;
            batch.push(notice);
        }
        self.gone += batch.len() as u64;
        (first, batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(text: &str) -> Item {
        Item::new(0, Action::LoadScript(text.to_owned().into()))
    }

    #[test]
    fn a_tenant_that_fills_the_outbox_loses_only_its_own_notices() {
        let mut queue = Queue::default();
        queue.push(item("first"), 2, 1000);
        queue.push(item(&"x".repeat(1000)), 1, 1000);
        queue.push(item("next"), 2, 1000);
        let lost = Item::new(1, Action::Lost(Empty {}));
        assert_eq!(queue.next_batch(), (1, vec![item("first"), lost, item("next")]));
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn a_full_outbox_leaves_a_gap_in_the_numbers() {
        let mut queue = Queue::default();
        queue.push(item(&"x".repeat(1000)), 0, 1000);
        queue.push(item("next"), 0, 1000);
        assert_eq!(queue.next_batch(), (2, vec![item("next")]));
        assert_eq!(queue.next_batch(), (3, Vec::new()));
    }
}
