//! Channels and their subscribers: those on this node, and behind proxies the number of the others.
//!
//! Messages bypass the log. Channels belong to a namespace, across its databases. A message is
//! encoded once, and its subscribers share the bytes until their connections send them.
//! [`crate::peers`] carries it to the other stores.

mod backlog;
mod channels;
mod inbox;
mod monitors;
mod remote;
mod sentinel;
mod subscriber;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::{Buf, Bytes, BytesMut};
use neokv_resp::{Protocol, Reply};
use parking_lot::RwLock;

use self::backlog::Backlog;
use self::channels::{Channel, Channels, Table};
pub use self::inbox::Inbox;
use self::monitors::Monitors;
use self::remote::Remote;
pub(crate) use self::remote::SubscriberCount;
pub(crate) use self::sentinel::SentinelEvent;
pub use self::subscriber::Subscriber;
use crate::process::budget::Shares;

/// What a subscription names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChannelKind {
    /// A channel of PUBLISH.
    Channel,
    /// A glob pattern for such channels.
    Pattern,
    /// A channel of SPUBLISH.
    Shard,
}

impl ChannelKind {
    /// What stands before `subscribe` and `message`.
    fn prefix(self) -> &'static str {
        match self {
            ChannelKind::Channel => "",
            ChannelKind::Pattern => "p",
            ChannelKind::Shard => "s",
        }
    }
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The namespace of its channel.
    pub namespace: u32,
    /// Whether it came by SPUBLISH.
    pub is_sharded: bool,
    /// The channel.
    pub channel: Bytes,
    /// The text.
    pub payload: Bytes,
}

/// The subscriptions that a node knows of.
pub struct PubSub {
    channels: RwLock<Channels<Inboxes>>,
    /// The subscribers on the Sentinel port, whom no message of a client reaches.
    sentinel_channels: RwLock<Channels<Inboxes>>,
    /// The subscribers on the other stores. Empty without `--proxy`.
    pub(crate) remote: RwLock<Remote>,
    /// Is told every change of a count on this node, in order.
    listener: OnceLock<Box<dyn Fn(SubscriberCount) + Send + Sync>>,
    pub(crate) monitors: Monitors,
    backlog: Backlog,
    /// Bytes that the subscriptions of one connection may take.
    subscription_limit: usize,
}

impl Default for PubSub {
    fn default() -> PubSub {
        PubSub::new(&Shares::default())
    }
}

/// The subscribers of one name, by the ids of their clients.
type Inboxes = BTreeMap<u64, Arc<Inbox>>;

impl PubSub {
    pub(crate) fn new(shares: &Shares) -> PubSub {
        let (channels, monitors, listener) = Default::default();
        let remote = RwLock::new(Remote::new(shares.clients));
        let backlog = Backlog::new(shares.messages);
        PubSub {
            channels,
            sentinel_channels: RwLock::default(),
            remote,
            listener,
            monitors,
            backlog,
            subscription_limit: shares.subscriptions,
        }
    }

    /// Hands a line to the clients of a namespace that have sent MONITOR, except its sender.
    pub(crate) fn show_to_monitors(&self, namespace: u32, sender: u64, line: Bytes) {
        self.monitors.show(&self.backlog, namespace, sender, line);
    }

    /// Hands a message to its subscribers on this node, and returns their number.
    pub fn deliver(&self, message: &Message) -> u64 {
        let mut reached = 0;
        for (kind, name, inboxes) in self.channels.read().matching(message) {
            reached += inboxes.len() as u64;
            // A disconnected subscriber may still have thousands of matching patterns.
            if inboxes.values().all(|inbox| inbox.client.is_killed()) {
                continue;
            }
            self.send((kind, name, inboxes), [&message.channel, &message.payload]);
        }
        reached
    }

    /// Hands an event to its subscribers on this node, in every namespace.
    pub(crate) fn announce(&self, event: SentinelEvent, payload: &Bytes) {
        let channel = Bytes::from_static(event.channel());
        for (channels, is_shared) in [(&self.channels, true), (&self.sentinel_channels, false)] {
            for (kind, name, inboxes) in channels.read().matching_anywhere(&channel) {
                // An application's `*` does not expect it, unlike the `[-+]sdown` of node-redis.
                if !(is_shared && name.contains(&b'*')) {
                    self.send((kind, name, inboxes), [&channel, payload]);
                }
            }
        }
    }

    /// Sends a channel and a text to the subscribers of one name.
    fn send(&self, (kind, name, inboxes): (ChannelKind, &Bytes, &Inboxes), message: [&Bytes; 2]) {
        let mut parts = vec![Reply::bulk(format!("{}message", kind.prefix()))];
        parts.extend((kind == ChannelKind::Pattern).then(|| Reply::Bulk(name.clone())));
        parts.extend(message.map(|it| Reply::Bulk(it.clone())));
        self.backlog.send(frame(parts, Protocol::default()), inboxes.values());
    }

    /// The table that has the subscriptions of this inbox.
    fn channels_of(&self, inbox: &Inbox) -> &RwLock<Channels<Inboxes>> {
        if inbox.client.is_for_sentinel { &self.sentinel_channels } else { &self.channels }
    }

    /// The number of known subscribers that a message would reach.
    pub fn reach(&self, message: &Message) -> u64 {
        let here: usize = self.channels.read().matching(message).map(|(.., it)| it.len()).sum();
        here as u64 + self.reach_elsewhere(message)
    }

    /// The part of [`PubSub::reach`] that is on other stores.
    pub(crate) fn reach_elsewhere(&self, message: &Message) -> u64 {
        let remote = self.remote.read();
        let matching = remote.tables().flat_map(|channels| channels.matching(message));
        matching.map(|(.., count)| u64::from(*count)).sum()
    }

    /// The names that have known subscribers, sorted.
    pub fn names(&self, namespace: u32, kind: ChannelKind) -> Vec<Bytes> {
        let table = (namespace, kind);
        let mut names: Vec<Bytes> = self.channels.read().names(table).cloned().collect();
        names.extend(self.remote.read().tables().flat_map(|it| it.names(table)).cloned());
        BTreeSet::from_iter(names).into_iter().collect()
    }

    /// The number of known subscribers of exactly this name.
    pub fn subscribers(&self, namespace: u32, kind: ChannelKind, name: &[u8]) -> u64 {
        let table = (namespace, kind);
        let here = self.channels.read().get(table, name).map_or(0, |it| it.subscribers.len());
        let remote = self.remote.read();
        let elsewhere = remote.tables().filter_map(|channels| channels.get(table, name));
        here as u64 + elsewhere.map(|it| u64::from(it.subscribers)).sum::<u64>()
    }

    /// Whether this node has a subscriber.
    pub(crate) fn has_subscribers(&self) -> bool {
        !self.channels.read().is_empty()
    }

    /// The counts of all names on this node.
    pub(crate) fn counts(&self) -> Vec<SubscriberCount> {
        let channels = self.channels.read();
        channels.all().map(|(table, name, inboxes)| count_of(table, name, inboxes)).collect()
    }

    /// Calls `announce` after every change of a count on this node, with the table locked.
    pub(crate) fn announce_with(&self, announce: impl Fn(SubscriberCount) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(announce));
    }

    /// Adds or removes a subscriber of a name. The caller has locked the table.
    fn change(
        &self,
        channels: &mut Channels<Inboxes>,
        (table, name): (Table, &Bytes),
        inbox: &Arc<Inbox>,
        is_added: bool,
    ) {
        let inboxes = &mut channels.entry(table, name).subscribers;
        if is_added {
            inboxes.insert(inbox.client.id, Arc::clone(inbox));
        } else {
            inboxes.remove(&inbox.client.id);
        }
        if let Some(announce) = self.listener.get().filter(|_| !inbox.client.is_for_sentinel) {
            announce(count_of(table, name, inboxes));
        }
        if inboxes.is_empty() {
            channels.remove(table, name);
        }
    }

    /// Disconnects every subscriber: the only sign of lost messages that clients understand.
    pub fn disconnect_all(&self) {
        self.disconnect(|_| true);
    }

    /// Disconnects the subscribers of the chosen namespaces.
    pub(crate) fn disconnect(&self, is_chosen: impl Fn(u32) -> bool) {
        let channels = self.channels.read();
        let all = channels.all().flat_map(|(.., inboxes)| inboxes.values());
        let killed = all.filter(|inbox| is_chosen(inbox.namespace) && inbox.client.kill()).count();
        if killed > 0 {
            tracing::warn!(
                killed,
                "disconnecting subscribers: messages from another store were lost"
            );
        }
    }
}

fn count_of((namespace, kind): Table, name: &Bytes, inboxes: &Inboxes) -> SubscriberCount {
    let count = u32::try_from(inboxes.len()).unwrap_or(u32::MAX);
    SubscriberCount { namespace, kind, name: name.clone(), count }
}

/// A push message as an [`Inbox`] holds it.
fn frame(parts: Vec<Reply>, protocol: Protocol) -> Bytes {
    // Growing would leave up to half of the allocation unused, and uncounted.
    let text = |part: &Reply| if let Reply::Bulk(text) = part { text.len() } else { 0 };
    let mut out = BytesMut::with_capacity(parts.iter().map(|part| text(part) + 16).sum());
    Reply::Push(parts).write(protocol, &mut out);
    out.advance(1);
    out.freeze()
}
