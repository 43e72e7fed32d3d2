//! Sending [`Notice`]s to the other stores, and noticing when some were lost.
//!
//! Each pair of stores has one ordered, numbered stream. The sender has one batch under way at a
//! time and repeats it until it is answered; the receiver skips what it has seen. What cannot be
//! delivered in time, or does not fit the outbox, is dropped, and the receiver finds a gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_raftstore::Config;
use neokv_raftstore::transport::{Message, Transport};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::budget::Shares;
use crate::identity;
use crate::notice::{Batch, Notice};
use crate::topology::Topology;

/// Bytes that a waiting notice takes besides its text.
const OVERHEAD: usize = 128;

/// Bytes of one batch, unless a single notice is larger.
const BATCH_BYTES: usize = 1 << 20;

/// How long a batch is repeated before everything that waits is dropped.
const PATIENCE: Duration = Duration::from_secs(5);

/// Pause before a batch is repeated.
const RETRY: Duration = Duration::from_millis(100);

/// How long a broadcast waits for a store.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the list of stores is used before it is read again.
const REFRESH: Duration = Duration::from_millis(100);

/// The other stores. A standalone server has none, which is the default.
#[derive(Default)]
pub struct Peers {
    cluster: Option<Cluster>,
    /// For each sender, its run and the number that its next notice should have.
    expected: Mutex<BTreeMap<u64, (u64, u64)>>,
}

struct Cluster {
    here: u64,
    /// Weak, because it holds the store, which holds the evaluator, which publishes.
    topology: Weak<dyn Topology>,
    transport: Arc<dyn Transport>,
    runtime: Handle,
    outboxes: Mutex<Outboxes>,
    /// Bytes that may wait for one store. The outboxes share their notices.
    outbox_limit: usize,
}

#[derive(Default)]
struct Outboxes {
    by_store: BTreeMap<u64, Arc<Outbox>>,
    refreshed: Option<Instant>,
}

/// The stream to one store.
struct Outbox {
    from: u64,
    to: u64,
    run: u64,
    transport: Arc<dyn Transport>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    notices: VecDeque<Bytes>,
    bytes: usize,
    /// How many notices have left the queue, sent or dropped.
    gone: u64,
    is_sending: bool,
}

impl Peers {
    /// The peers of a store. Notices are sent on the runtime that this is called on.
    pub fn new(
        config: &Config,
        topology: Weak<dyn Topology>,
        transport: Arc<dyn Transport>,
    ) -> Peers {
        Peers::with_shares(config, topology, transport, &Shares::default())
    }

    pub(crate) fn with_shares(
        config: &Config,
        topology: Weak<dyn Topology>,
        transport: Arc<dyn Transport>,
        shares: &Shares,
    ) -> Peers {
        let runtime = Handle::try_current().ok().filter(|_| !config.stands_alone);
        let cluster = runtime.map(|runtime| Cluster {
            here: config.store_id,
            topology,
            transport,
            runtime,
            outboxes: Mutex::default(),
            outbox_limit: shares.outbox,
        });
        Peers { cluster, expected: Mutex::default() }
    }

    /// Adds a notice to the stream of one store.
    pub fn send(&self, store: u64, notice: &Notice) {
        self.send_where(notice, |to| to == store);
    }

    /// Adds a notice to the streams of all other stores.
    pub fn send_all(&self, notice: &Notice) {
        self.send_where(notice, |_| true);
    }

    fn send_where(&self, notice: &Notice, is_chosen: impl Fn(u64) -> bool) {
        let Some(cluster) = &self.cluster else { return };
        let (encoded, mut outboxes) = (notice.encode(), cluster.outboxes.lock());
        if outboxes.refreshed.is_none_or(|at| at.elapsed() >= REFRESH) {
            cluster.refresh(&mut outboxes);
        }
        for outbox in outboxes.by_store.values().filter(|outbox| is_chosen(outbox.to)) {
            if outbox.queue.lock().push(encoded.clone(), cluster.outbox_limit) {
                cluster.runtime.spawn(Arc::clone(outbox).send());
            }
        }
    }

    /// Sends a notice to all stores that are up, and waits for them. Returns whether it had an
    /// effect on any.
    pub async fn broadcast(&self, notice: &Notice) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let body = Batch::encode([cluster.here, 0, 0], [&notice.encode()]);
        let calls = cluster.others().filter(|(_, is_up)| *is_up).map(|(store, _)| {
            let call = cluster.transport.call(store, Message::command(0, body.clone()));
            tokio::time::timeout(BROADCAST_TIMEOUT, call)
        });
        let answers = join_all(calls).await.into_iter().flatten().flatten();
        answers.into_iter().any(|answer| answer == Batch::answer(true))
    }

    /// The notices of a batch that are new, and whether others were lost before them.
    pub fn receive(&self, batch: Batch) -> (Vec<Notice>, bool) {
        let Batch { sender, run, first, mut notices } = batch;
        if first == 0 {
            return (notices, false);
        }
        let mut expected = self.expected.lock();
        let next = match expected.get(&sender) {
            Some((known, next)) if *known == run => *next,
            // The stream has started again, and this store was there to hear all of it.
            Some(_) => 1,
            None => first,
        };
        expected.insert(sender, (run, next.max(first.saturating_add(notices.len() as u64))));
        let seen = usize::try_from(next.saturating_sub(first)).unwrap_or(usize::MAX);
        (notices.split_off(seen.min(notices.len())), first > next)
    }
}

impl Cluster {
    /// The other stores, each with whether it is up.
    fn others(&self) -> impl Iterator<Item = (u64, bool)> {
        let nodes = self.topology.upgrade().map(|topology| topology.nodes()).unwrap_or_default();
        nodes
            .into_iter()
            .filter(|node| node.store != self.here)
            .map(|node| (node.store, node.is_up))
    }

    fn refresh(&self, outboxes: &mut Outboxes) {
        let mut known = std::mem::take(&mut outboxes.by_store);
        for (to, _) in self.others() {
            let outbox = known.remove(&to).unwrap_or_else(|| {
                let (run, transport) = (identity::random(), Arc::clone(&self.transport));
                Arc::new(Outbox { from: self.here, to, run, transport, queue: Mutex::default() })
            });
            outboxes.by_store.insert(to, outbox);
        }
        outboxes.refreshed = Some(Instant::now());
    }
}

impl Outbox {
    /// Sends batches until the queue is empty.
    async fn send(self: Arc<Self>) {
        loop {
            let Some((first, notices)) = self.queue.lock().next_batch() else { return };
            let body = Batch::encode([self.from, self.run, first], &notices);
            let delivery = async {
                while self.transport.call(self.to, Message::command(0, body.clone())).await.is_err()
                {
                    tokio::time::sleep(RETRY).await;
                }
            };
            if tokio::time::timeout(PATIENCE, delivery).await.is_err() {
                tracing::debug!(store = self.to, "dropping messages for an unreachable store");
                self.queue.lock().drop_all();
            }
        }
    }
}

impl Queue {
    /// Adds a notice. True if a task must be started to send it.
    fn push(&mut self, notice: Bytes, limit: usize) -> bool {
        if self.bytes > limit {
            self.drop_all();
        }
        self.bytes += notice.len() + OVERHEAD;
        self.notices.push_back(notice);
        !std::mem::replace(&mut self.is_sending, true)
    }

    fn drop_all(&mut self) {
        self.gone += self.notices.len() as u64;
        (self.notices, self.bytes) = (VecDeque::new(), 0);
    }

    /// The next notices, with the number of the first. `None` ends the task that sends.
    fn next_batch(&mut self) -> Option<(u64, Vec<Bytes>)> {
        let (first, before, mut batch) = (self.gone + 1, self.bytes, Vec::new());
        while before - self.bytes < BATCH_BYTES
            && let Some(notice) = self.notices.pop_front()
        {
            self.bytes -= notice.len() + OVERHEAD;
            batch.push(notice);
        }
        self.gone += batch.len() as u64;
        self.is_sending = !batch.is_empty();
        self.is_sending.then_some((first, batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_notice_is_skipped_and_a_lost_one_is_noticed() {
        let peers = Peers::default();
        let receive = |run, first: u64, count| {
            let notices = (first..first + count).map(|token| Notice::Unwatch { token }).collect();
            let (new, has_gap) = peers.receive(Batch { sender: 1, run, first, notices });
            (new.len(), has_gap)
        };
        assert_eq!(receive(7, 5, 2), (2, false), "this store has just started");
        assert_eq!(receive(7, 5, 2), (0, false));
        assert_eq!(receive(7, 6, 3), (2, false));
        assert_eq!(receive(7, 10, 1), (1, true));
        assert_eq!(receive(8, 1, 1), (1, false), "the sender has started again");
        assert_eq!(receive(9, 3, 1), (1, true), "and has lost its first notices");
    }

    #[test]
    fn a_full_outbox_leaves_a_gap_in_the_numbers() {
        let (mut queue, large) = (Queue::default(), Bytes::from(vec![0; 1000]));
        assert!(queue.push(large, 1000));
        assert!(!queue.push("next".into(), 1000));
        assert_eq!(queue.next_batch(), Some((2, vec!["next".into()])));
        assert_eq!(queue.next_batch(), None);
    }
}
