//! The clients that have sent MONITOR. Their lines wait in the inbox, with its bound.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::Inbox;
use super::backlog::Backlog;

/// See the module.
#[derive(Default)]
pub(crate) struct Monitors {
    has_any: AtomicBool,
    /// By their namespaces and the ids of their clients.
    inboxes: RwLock<BTreeMap<(u32, u64), Arc<Inbox>>>,
}

/// The keys of all monitors of a namespace.
fn keys_of(namespace: u32) -> RangeInclusive<(u32, u64)> {
    (namespace, 0)..=(namespace, u64::MAX)
}

impl Monitors {
    /// Whether there is one.
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// How many a namespace has.
    pub(crate) fn count(&self, namespace: u32) -> usize {
        self.inboxes.read().range(keys_of(namespace)).count()
    }

    /// Hands a status reply to those of a namespace, but not to the client whose command it shows,
    /// which would take the line for its reply.
    pub(super) fn show(&self, backlog: &Backlog, namespace: u32, sender: u64, line: Bytes) {
        let inboxes = self.inboxes.read();
        let others = inboxes.range(keys_of(namespace)).filter(|((_, id), _)| *id != sender);
        backlog.send(line, others.map(|(_, inbox)| inbox));
    }

    /// Adds a client, and confirms that before its first line.
    pub(super) fn add(&self, inbox: &Arc<Inbox>) {
        let mut inboxes = self.inboxes.write();
        inbox.push(Bytes::from_static(b"+OK\r\n"));
        inboxes.insert((inbox.namespace, inbox.client.id), Arc::clone(inbox));
        self.has_any.store(true, Ordering::Relaxed);
    }

    pub(super) fn remove(&self, inbox: &Inbox) {
        let mut inboxes = self.inboxes.write();
        inboxes.remove(&(inbox.namespace, inbox.client.id));
        self.has_any.store(!inboxes.is_empty(), Ordering::Relaxed);
    }
}
