//! The other stores: which there are ([`topology`]), the messages of the call between them
//! ([`rpc`]), and the stream of [`Notice`]s to each.
//!
//! Each pair of stores has one ordered, numbered stream. The sender has one batch in progress at a
//! time and repeats it until it is answered; the receiver skips what it has seen. What cannot be
//! delivered in time, or does not fit the outbox, is dropped, and the receiver finds a gap. A
//! tenant that fills the outbox loses only its own notices, and the receiver is told so.
//!
//! # Proxies
//!
//! With `--proxy`, the stores act as one server:
//!
//! * Every change of a subscriber count enters the streams, so each store knows all counts.
//! * A client gets its reply only when the other stores have acknowledged its messages and
//!   subscriptions (`Peers::acknowledged`). Whatever it sends next, through whichever store, can
//!   therefore not overtake them.
//! * A store that starts serves no client until it has the counts (`server::remote::startup`).
//! * A store that misses the timeout for that is not waited for until it answers in time again.

pub mod notice;
mod outbox;
pub(crate) mod rpc;
pub mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt};
use neokv_raftstore::Config;
use neokv_raftstore::task;
use neokv_raftstore::transport::Transport;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::outbox::{ACK_TIMEOUT, Outbox};
use crate::clients::pubsub::PubSub;
use crate::namespace::OPEN_NAMESPACE;
use crate::peers::notice::Notice;
use crate::peers::rpc::{Body, Call, Item, Notices, Position, Response};
use crate::peers::topology::Topology;
use crate::process::budget::Shares;

/// How long a broadcast waits for a store.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the list of stores is used before it is read again.
const REFRESH: Duration = Duration::from_millis(100);

/// How often a proxy with subscribers sends something to every store.
const KEEPALIVE: Duration = Duration::from_millis(250);

/// The other stores. A standalone server has none, which is the default.
#[derive(Default)]
pub struct Peers {
    cluster: Option<Arc<Cluster>>,
    /// For each sender, its run and the number that its next notice should have.
    expected: Mutex<BTreeMap<u64, (u64, u64)>>,
}

struct Cluster {
    here: u64,
    /// Weak, because it holds the store, which holds the evaluator, which publishes.
    topology: Weak<dyn Topology>,
    transport: Arc<dyn Transport>,
    runtime: Handle,
    /// The subscribers that are announced to the others, if this store is a proxy.
    pubsub: OnceLock<Weak<PubSub>>,
    outboxes: Mutex<Outboxes>,
    /// Bytes that may wait for one store. The outboxes share their notices.
    outbox_limit: usize,
}

#[derive(Default)]
struct Outboxes {
    by_store: BTreeMap<u64, Arc<Outbox>>,
    refreshed: Option<Instant>,
}

/// How a batch continues its sender's stream.
#[derive(Clone, Copy, Default)]
pub(crate) struct Arrival {
    /// How many of its items have arrived before.
    pub(crate) seen: usize,
    /// Whether items before it were lost.
    pub(crate) has_gap: bool,
    /// Whether the sender has started again.
    pub(crate) is_new_run: bool,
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
            pubsub: OnceLock::new(),
            outboxes: Mutex::default(),
            outbox_limit: shares.outbox,
        });
        Peers { cluster: cluster.map(Arc::new), expected: Mutex::default() }
    }

    /// Makes this store a proxy, which announces its subscribers to the others.
    pub(crate) fn share(&self, pubsub: &Arc<PubSub>) {
        let Some(cluster) = &self.cluster else { return };
        cluster.pubsub.get_or_init(|| Arc::downgrade(pubsub));
        let weak = Arc::downgrade(cluster);
        task::spawn_on(&cluster.runtime, keep_alive(weak.clone()));
        pubsub.announce_with(move |count| {
            if let Some(cluster) = weak.upgrade().filter(|cluster| cluster.is_one_server()) {
                let namespace = count.namespace;
                cluster.push(&count.into(), namespace, Some(namespace), |_| true);
            }
        });
    }

    /// Whether there can be no other stores.
    pub(crate) fn stands_alone(&self) -> bool {
        self.cluster.is_none()
    }

    /// Whether this store answers for the subscribers and clients of all stores.
    #[inline]
    pub(crate) fn is_one_server(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.is_one_server())
    }

    /// Adds a notice to the stream of one store.
    pub fn send(&self, store: u64, notice: &Notice) {
        if let Some(cluster) = &self.cluster {
            cluster.push(&notice.into(), OPEN_NAMESPACE, None, |to| to == store);
        }
    }

    /// Adds a notice to the streams of all other stores. With a namespace,
    /// [`Peers::acknowledged`] waits for it.
    pub(crate) fn send_awaited(&self, notice: &Notice, namespace: Option<u32>) {
        if let Some(cluster) = &self.cluster {
            let owner = match notice {
                Notice::Publish(message) => message.namespace,
                _ => OPEN_NAMESPACE,
            };
            cluster.push(&notice.into(), owner, namespace, |_| true);
        }
    }

    /// Waits until the other stores have the messages and subscriptions that a namespace has sent
    /// so far, for at most [`ACK_TIMEOUT`].
    pub(crate) async fn acknowledged(&self, namespace: u32) {
        let Some(cluster) = &self.cluster else { return };
        let awaited = |outbox: &Arc<Outbox>| Some((outbox.awaited(namespace)?, Arc::clone(outbox)));
        let open: Vec<_> = cluster.outboxes.lock().by_store.values().filter_map(awaited).collect();
        let deadline = Instant::now() + ACK_TIMEOUT;
        for (number, outbox) in open {
            outbox.wait_for(number, deadline).await;
        }
    }

    /// Sends a notice to all stores that are up, and waits for them. Returns whether it had an
    /// effect on any.
    pub async fn broadcast(&self, notice: &Notice) -> bool {
        let request = Body::Notices(Notices { first: None, items: vec![notice.into()] });
        self.ask(request, |_| true).await.iter().any(Response::has_effect)
    }

    /// Sends a request, outside the streams, to those of the chosen stores that are up. Returns the
    /// answers that arrive within [`BROADCAST_TIMEOUT`].
    pub(crate) fn ask<F: Fn(u64) -> bool>(
        &self,
        request: Body,
        is_chosen: F,
    ) -> impl Future<Output = Vec<Response>> + Send + use<F> {
        let others = self.cluster.iter().flat_map(|cluster| cluster.others());
        let chosen = others.filter(|(store, is_up)| *is_up && is_chosen(*store));
        self.ask_each(request, chosen.map(|(store, _)| store).collect())
    }

    /// The IDs of the other stores that count as down.
    pub(crate) fn down(&self) -> BTreeSet<u64> {
        let others = self.cluster.iter().flat_map(|cluster| cluster.others());
        others.filter(|(_, is_up)| !is_up).map(|(store, _)| store).collect()
    }

    /// Whether [`Peers::acknowledged`] waits for this store.
    pub(crate) fn awaits(&self, store: u64) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let mut outboxes = cluster.outboxes.lock();
        cluster.refresh(&mut outboxes);
        outboxes.by_store.get(&store).is_some_and(|outbox| !outbox.is_stalled())
    }

    /// Whether the routes have this store.
    pub(crate) fn knows(&self, store: u64) -> bool {
        self.cluster.iter().flat_map(|cluster| cluster.others()).any(|(other, _)| other == store)
    }

    /// The IDs of the other stores that are up.
    pub(crate) fn up(&self) -> BTreeSet<u64> {
        let others = self.cluster.iter().flat_map(|cluster| cluster.others());
        others.filter(|(_, is_up)| *is_up).map(|(store, _)| store).collect()
    }

    /// As [`Peers::ask`], but to exactly these stores.
    pub(crate) fn ask_each(
        &self,
        request: Body,
        stores: BTreeSet<u64>,
    ) -> impl Future<Output = Vec<Response>> + Send + use<> {
        let cluster = self.cluster.clone();
        async move {
            let Some(cluster) = cluster else { return Vec::new() };
            let call = Call::new(None, request);
            let calls = stores.into_iter().map(|store| {
                tokio::time::timeout(BROADCAST_TIMEOUT, call.send(&*cluster.transport, store))
            });
            join_all(calls).await.into_iter().flatten().flatten().collect()
        }
    }

    /// As [`Peers::ask_each`], but yields each answer as it arrives, with the ID of its store.
    pub(crate) fn answers(
        &self,
        request: Body,
        stores: BTreeSet<u64>,
    ) -> BoxStream<'static, (u64, Response)> {
        let Some(cluster) = &self.cluster else { return stream::empty().boxed() };
        let call = Call::new(None, request);
        let calls = stores.into_iter().map(|store| {
            let sent = call.send(&*cluster.transport, store);
            let answer = tokio::time::timeout(BROADCAST_TIMEOUT, sent);
            async move { Some((store, answer.await.ok()?.ok()?)) }
        });
        calls.collect::<FuturesUnordered<_>>().filter_map(std::future::ready).boxed()
    }

    /// Advances a sender's stream past a batch of `count` items.
    pub(crate) fn arrive(&self, first: Position, count: usize) -> Arrival {
        let Position { sender, run, number: first } = first;
        if first == 0 {
            return Arrival::default();
        }
        let mut expected = self.expected.lock();
        let (next, is_new_run) = match expected.get(&sender) {
            Some((known, next)) if *known == run => (*next, false),
            // The stream has started again, and this store was there to hear all of it.
            Some(_) => (1, true),
            None => (first, true),
        };
        expected.insert(sender, (run, next.max(first.saturating_add(count as u64))));
        let seen = usize::try_from(next.saturating_sub(first)).unwrap_or(usize::MAX).min(count);
        Arrival { seen, has_gap: first > next, is_new_run }
    }

    /// Whether a stream continues at this position.
    pub(crate) fn expects(&self, next: Position) -> bool {
        self.expected.lock().get(&next.sender) == Some(&(next.run, next.number))
    }
}

impl Cluster {
    #[inline]
    fn is_one_server(&self) -> bool {
        self.pubsub.get().is_some()
    }

    /// The other stores, each with whether it is up.
    fn others(&self) -> impl Iterator<Item = (u64, bool)> {
        let nodes = self.topology.upgrade().map(|topology| topology.nodes()).unwrap_or_default();
        nodes
            .into_iter()
            .filter(|node| node.store != self.here)
            .map(|node| (node.store, node.is_up))
    }

    /// Adds an item of the namespace `owner` to the streams of the chosen stores.
    fn push(
        &self,
        item: &Item,
        owner: u32,
        awaited_by: Option<u32>,
        is_chosen: impl Fn(u64) -> bool,
    ) {
        self.start_where(|it| is_chosen(it.to) && it.push(item.clone(), owner, awaited_by));
    }

    /// Visits the outbox of every store, and starts to send where `visit` returns true.
    fn start_where(&self, visit: impl Fn(&Outbox) -> bool) {
        let mut outboxes = self.outboxes.lock();
        if outboxes.refreshed.is_none_or(|at| at.elapsed() >= REFRESH) {
            self.refresh(&mut outboxes);
        }
        for outbox in outboxes.by_store.values().filter(|outbox| visit(outbox)) {
            task::spawn_on(&self.runtime, Arc::clone(outbox).send());
        }
    }

    fn refresh(&self, outboxes: &mut Outboxes) {
        let mut known = std::mem::take(&mut outboxes.by_store);
        for (to, _) in self.others() {
            let outbox = known.remove(&to).unwrap_or_else(|| {
                let (transport, pubsub) = (Arc::clone(&self.transport), self.pubsub.get().cloned());
                let pubsub = pubsub.unwrap_or_default();
                Arc::new(Outbox::new([self.here, to], transport, pubsub, self.outbox_limit))
            });
            outboxes.by_store.insert(to, outbox);
        }
        outboxes.refreshed = Some(Instant::now());
    }
}

/// Keeps this store's subscribers counted by the others, probes stalled stores, and stops counting
/// the subscribers of silent ones. Ends with the node.
async fn keep_alive(cluster: Weak<Cluster>) {
    loop {
        tokio::time::sleep(KEEPALIVE).await;
        let Some(cluster) = cluster.upgrade() else { return };
        let Some(pubsub) = cluster.pubsub.get().and_then(Weak::upgrade) else { return };
        pubsub.remote.write().expire();
        let has_subscribers = pubsub.has_subscribers();
        let has_stalled = || cluster.outboxes.lock().by_store.values().any(|it| it.is_stalled());
        if cluster.is_one_server() && (has_subscribers || has_stalled()) {
            cluster.start_where(|it| (has_subscribers || it.is_stalled()) && it.claim_if_idle());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_notice_is_skipped_and_a_lost_one_is_noticed() {
        let peers = Peers::default();
        let receive = |run, first: u64, count: usize| {
            let arrival = peers.arrive(rpc::Position { sender: 1, run, number: first }, count);
            (count - arrival.seen, arrival.has_gap)
        };
        assert_eq!(receive(7, 5, 2), (2, false), "this store has just started");
        assert_eq!(receive(7, 5, 2), (0, false));
        assert_eq!(receive(7, 6, 3), (2, false));
        assert_eq!(receive(7, 10, 1), (1, true));
        assert_eq!(receive(8, 1, 1), (1, false), "the sender has started again");
        assert_eq!(receive(9, 3, 1), (1, true), "and has lost its first notices");
    }
}
