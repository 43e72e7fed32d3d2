//! The subscriptions of one connection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use neokv_commands::command::Command;
use neokv_resp::{Protocol, Reply};

use super::{ChannelKind, Inbox, PubSub, frame};
use crate::clients::Client;
use crate::error::CommandError;
use crate::process::budget::Reservation;

/// Bytes that a subscription takes besides its name, in the tables of its connection and the node.
const OVERHEAD: usize = 512;

/// Ends its subscriptions when it is dropped.
///
/// Confirmations go through the inbox, under the lock that publishers take. So no message comes
/// before the confirmation of its subscription, or after that of its end.
pub struct Subscriber {
    pubsub: Arc<PubSub>,
    namespace: u32,
    inbox: Arc<Inbox>,
    names: BTreeSet<(ChannelKind, Bytes)>,
    /// How many of them are channels, patterns and shard channels.
    counts: [u64; 3],
    bytes: usize,
    memory: Reservation,
    /// The command by which it sees those of other clients, if it does.
    monitors_by: Option<&'static Command>,
}

impl Subscriber {
    /// A client without subscriptions.
    pub fn new(pubsub: Arc<PubSub>, namespace: u32, client: Arc<Client>) -> Subscriber {
        let (memory, inbox) = (client.reservation(), pubsub.backlog.open(client, namespace));
        let (names, counts, bytes) = Default::default();
        Subscriber { pubsub, namespace, inbox, names, counts, bytes, memory, monitors_by: None }
    }

    /// The namespace of its channels.
    pub fn namespace(&self) -> u32 {
        self.namespace
    }

    /// Where its messages wait.
    pub fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    /// Whether it has no subscription.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Has the commands of other clients shown to it, and confirms that.
    pub(crate) fn monitor(&mut self, by: &'static Command) {
        self.monitors_by = Some(by);
        self.inbox.client.progress.is_monitor.store(true, Ordering::Relaxed);
        self.pubsub.monitors.add(&self.inbox);
    }

    /// The command with which it has become a monitor.
    pub(crate) fn monitors_by(&self) -> Option<&'static Command> {
        self.monitors_by
    }

    /// Its channels, patterns and shard channels.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = &(ChannelKind, Bytes)> {
        self.names.iter()
    }

    /// Subscribes to these names, and confirms each.
    ///
    /// # Errors
    /// They would take too much memory; none is subscribed.
    pub fn subscribe(&mut self, kind: ChannelKind, names: &[Bytes]) -> Result<(), CommandError> {
        let bytes = self.bytes + names.iter().map(|name| bytes_of(kind, name)).sum::<usize>();
        let limit = self.pubsub.subscription_limit;
        if bytes > limit {
            return Err(CommandError::custom(format!(
                "ERR the subscriptions of a connection may take at most {} MiB",
                limit >> 20
            )));
        }
        self.memory.try_resize(bytes)?;
        let pubsub = Arc::clone(&self.pubsub);
        for name in names {
            // An argument shares the connection's read buffer.
            let name = Bytes::copy_from_slice(name);
            let mut channels = pubsub.channels_of(&self.inbox).write();
            if self.names.insert((kind, name.clone())) {
                pubsub.change(&mut channels, ((self.namespace, kind), &name), &self.inbox, true);
                self.count(kind, &name, true);
            }
            self.confirm(kind, "subscribe", Reply::Bulk(name), Protocol::default());
        }
        // Some may have been subscribed already.
        self.memory.resize(self.bytes);
        Ok(())
    }

    /// Ends these subscriptions, or all of the kind if there are no names, and confirms each.
    pub fn unsubscribe(&mut self, kind: ChannelKind, names: &[Bytes], protocol: Protocol) {
        let all = self.names.iter().filter(|(of, _)| *of == kind).map(|(_, name)| name.clone());
        let names: Vec<Bytes> = if names.is_empty() { all.collect() } else { names.to_vec() };
        if names.is_empty() {
            self.confirm(kind, "unsubscribe", Reply::Nil, protocol);
        }
        let pubsub = Arc::clone(&self.pubsub);
        for name in names {
            let mut channels = pubsub.channels_of(&self.inbox).write();
            if self.names.remove(&(kind, name.clone())) {
                pubsub.change(&mut channels, ((self.namespace, kind), &name), &self.inbox, false);
                self.count(kind, &name, false);
            }
            self.confirm(kind, "unsubscribe", Reply::Bulk(name), protocol);
        }
        self.memory.resize(self.bytes);
    }

    fn count(&mut self, kind: ChannelKind, name: &[u8], is_added: bool) {
        let [channels, patterns, shards] = &mut self.counts;
        let count = match kind {
            ChannelKind::Channel => channels,
            ChannelKind::Pattern => patterns,
            ChannelKind::Shard => shards,
        };
        let bytes = bytes_of(kind, name);
        (*count, self.bytes) = if is_added {
            (*count + 1, self.bytes + bytes)
        } else {
            (*count - 1, self.bytes - bytes)
        };
        self.inbox.client.set_subscriptions(self.counts);
    }

    fn confirm(&self, kind: ChannelKind, what: &str, name: Reply, protocol: Protocol) {
        let [channels, patterns, shards] = self.counts;
        let count = if kind == ChannelKind::Shard { shards } else { channels + patterns };
        let what = Reply::bulk(format!("{}{what}", kind.prefix()));
        let frame = frame(vec![what, name, Reply::count(count)], protocol);
        self.pubsub.backlog.send(frame, [&self.inbox]);
    }
}

/// The bytes that a subscription takes.
fn bytes_of(kind: ChannelKind, name: &[u8]) -> usize {
    let parsed = if kind == ChannelKind::Pattern { name.len() / 4 } else { 0 };
    name.len() + parsed + OVERHEAD
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for (kind, name) in &self.names {
            let channels = &mut self.pubsub.channels_of(&self.inbox).write();
            self.pubsub.change(channels, ((self.namespace, *kind), name), &self.inbox, false);
        }
        self.pubsub.monitors.remove(&self.inbox);
        self.pubsub.backlog.close(self.inbox.client.id);
        self.inbox.client.set_subscriptions([0; 3]);
        self.inbox.client.progress.is_monitor.store(false, Ordering::Relaxed);
    }
}
