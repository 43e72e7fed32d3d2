//! Channels and their subscribers on this node.
//!
//! Messages bypass the log. Channels belong to a namespace, across its databases. A message is
//! encoded once, and its subscribers share the bytes until their connections send them.
//! [`crate::peers`] carries it to the other stores.

mod backlog;
mod inbox;
mod monitors;
mod subscriber;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use neokv_resp::{Protocol, Reply};
use parking_lot::RwLock;

use self::backlog::Backlog;
pub use self::inbox::Inbox;
use self::monitors::Monitors;
pub use self::subscriber::Subscriber;
use crate::budget::{self, Shares};
use crate::keyspace::glob::Pattern;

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

/// See the module.
pub struct PubSub {
    channels: RwLock<Channels>,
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

/// A namespace, and a kind of subscription in it.
type Table = (u32, ChannelKind);

/// Everything that has a subscriber.
#[derive(Default)]
struct Channels(HashMap<Table, HashMap<Bytes, Channel>>);

struct Channel {
    pattern: Option<Box<Pattern>>,
    /// By the ids of their clients.
    inboxes: BTreeMap<u64, Arc<Inbox>>,
}

impl PubSub {
    pub(crate) fn new(shares: &Shares) -> PubSub {
        let (channels, monitors) = Default::default();
        let backlog = Backlog::new(shares.messages);
        PubSub { channels, monitors, backlog, subscription_limit: shares.subscriptions }
    }

    /// Hands a line to the clients that have sent MONITOR, except its sender.
    pub(crate) fn show_to_monitors(&self, sender: u64, line: Bytes) {
        self.monitors.show(&self.backlog, sender, line);
    }

    /// Hands a message to its subscribers on this node, and returns their number.
    pub fn deliver(&self, message: &Message) -> u64 {
        self.each_match(message, |kind, name, channel| {
            // A disconnected subscriber may still have thousands of matching patterns.
            if channel.inboxes.values().all(|inbox| inbox.client.is_killed()) {
                return;
            }
            let mut parts = vec![Reply::bulk(format!("{}message", kind.prefix()))];
            parts.extend((kind == ChannelKind::Pattern).then(|| Reply::Bulk(name.clone())));
            parts.extend([&message.channel, &message.payload].map(|it| Reply::Bulk(it.clone())));
            self.backlog.send(frame(parts, Protocol::default()), channel.inboxes.values());
        })
    }

    /// The number of subscribers on this node that a message would reach.
    pub fn reach(&self, message: &Message) -> u64 {
        self.each_match(message, |_, _, _| {})
    }

    fn each_match(&self, message: &Message, visit: impl Fn(ChannelKind, &Bytes, &Channel)) -> u64 {
        let (channels, name) = (self.channels.read(), &message.channel);
        let table = |kind| channels.0.get(&(message.namespace, kind));
        let kind = if message.is_sharded { ChannelKind::Shard } else { ChannelKind::Channel };
        let exact = table(kind).and_then(|table| table.get(name)).map(|it| (kind, name, it));
        let patterns = table(ChannelKind::Pattern).filter(|_| !message.is_sharded);
        let matching = patterns.into_iter().flatten().filter_map(|(pattern, channel)| {
            let matches = channel.pattern.as_ref().is_some_and(|it| it.matches(name));
            matches.then_some((ChannelKind::Pattern, pattern, channel))
        });
        let reached = exact.into_iter().chain(matching).map(|(kind, name, channel)| {
            visit(kind, name, channel);
            channel.inboxes.len() as u64
        });
        reached.sum()
    }

    /// The names that have subscribers.
    pub fn names(&self, namespace: u32, kind: ChannelKind) -> Vec<Bytes> {
        let channels = self.channels.read();
        channels.0.get(&(namespace, kind)).into_iter().flat_map(HashMap::keys).cloned().collect()
    }

    /// The number of subscribers of exactly this name.
    pub fn subscribers(&self, namespace: u32, kind: ChannelKind, name: &[u8]) -> u64 {
        let channels = self.channels.read();
        let channel = channels.0.get(&(namespace, kind)).and_then(|table| table.get(name));
        channel.map_or(0, |channel| channel.inboxes.len() as u64)
    }

    /// Disconnects every subscriber: the only sign of lost messages that clients understand.
    pub fn disconnect_all(&self) {
        let channels = self.channels.read();
        let all = channels.0.values().flat_map(HashMap::values).flat_map(|it| it.inboxes.values());
        let killed = all.filter(|inbox| inbox.client.kill()).count();
        if killed > 0 {
            tracing::warn!(
                killed,
                "disconnecting subscribers: messages from another store were lost"
            );
        }
    }
}

impl Channels {
    fn add(&mut self, table: Table, name: &Bytes, inbox: &Arc<Inbox>) {
        let channel = self.0.entry(table).or_default().entry(name.clone()).or_insert_with(|| {
            let pattern = (table.1 == ChannelKind::Pattern).then(|| Pattern::new(name.clone()));
            Channel { pattern: pattern.map(Box::new), inboxes: BTreeMap::new() }
        });
        channel.inboxes.insert(inbox.client.id, Arc::clone(inbox));
    }

    fn remove(&mut self, table: Table, name: &Bytes, client: u64) {
        let Some(channels) = self.0.get_mut(&table) else { return };
        let Some(channel) = channels.get_mut(name) else { return };
        channel.inboxes.remove(&client);
        if channel.inboxes.is_empty() {
            channels.remove(name);
            budget::shrink(channels);
        }
        if channels.is_empty() {
            self.0.remove(&table);
        }
    }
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
