//! The subscribers on the other stores, as far as those have announced them.
//!
//! Each proxy holds a copy of the others' counts, so PUBLISH and PUBSUB answer without a round
//! trip, also inside a script. A copy is complete or absent: after any doubt it is dropped, and
//! its store is asked for all counts again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::{Channel, ChannelKind, Channels};
use crate::process::budget::is_within_share;

/// How long the subscribers of a store still count after its last message.
const LEASE: Duration = Duration::from_secs(3);

/// Bytes that a count takes besides its name.
const OVERHEAD: usize = 128;

/// How many subscribers a name has on one store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SubscriberCount {
    pub(crate) namespace: u32,
    pub(crate) kind: ChannelKind,
    pub(crate) name: Bytes,
    pub(crate) count: u32,
}

/// The copies, by store.
pub(crate) struct Remote {
    stores: BTreeMap<u64, Store>,
    /// Bytes that all copies may take. Names beyond it, or a namespace's share, are not counted.
    limit: usize,
}

struct Store {
    heard: Instant,
    channels: Channels<u32>,
    /// By namespace.
    bytes: BTreeMap<u32, usize>,
}

impl Remote {
    pub(super) fn new(limit: usize) -> Remote {
        Remote { stores: BTreeMap::new(), limit }
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Channels<u32>> {
        self.stores.values().map(|store| &store.channels)
    }

    /// Starts an empty copy for a store, which then sends all its counts.
    pub(crate) fn reset(&mut self, store: u64) {
        let (heard, channels) = (Instant::now(), Channels::default());
        self.stores.insert(store, Store { heard, channels, bytes: BTreeMap::new() });
    }

    /// Drops the copy for a store.
    pub(crate) fn forget(&mut self, store: u64) {
        self.stores.remove(&store);
    }

    /// Whether there is a copy for a store.
    pub(crate) fn has_copy(&self, store: u64) -> bool {
        self.stores.contains_key(&store)
    }

    /// Notes that a store is alive. False if there is no copy for it.
    pub(crate) fn renew(&mut self, store: u64) -> bool {
        self.stores.get_mut(&store).map(|store| store.heard = Instant::now()).is_some()
    }

    /// Drops the copies for stores that have gone silent.
    pub(crate) fn expire(&mut self) {
        self.stores.retain(|_, store| store.heard.elapsed() < LEASE);
    }

    /// Records a count, if there is a copy for its store.
    pub(crate) fn update(&mut self, store: u64, update: &SubscriberCount) {
        let SubscriberCount { namespace, kind, ref name, count } = *update;
        let total: usize = self.stores.values().flat_map(|store| store.bytes.values()).sum();
        let held: usize = self.stores.values().filter_map(|it| it.bytes.get(&namespace)).sum();
        let Some(Store { channels, bytes, .. }) = self.stores.get_mut(&store) else { return };
        let bytes = bytes.entry(namespace).or_default();
        let (table, size) = ((namespace, kind), name.len() + name.len() / 4 + OVERHEAD);
        let free = self.limit.checked_sub(total + size);
        let fits = free.is_some_and(|free| is_within_share(namespace, held + size, free));
        match (channels.get_mut(table, name), count) {
            (Some(_), 0) => {
                channels.remove(table, name);
                *bytes -= size;
            }
            (Some(Channel { subscribers, .. }), _) => *subscribers = count,
            (None, 1..) if fits => {
                // The name shares the memory of a whole batch.
                channels.entry(table, &Bytes::copy_from_slice(name)).subscribers = count;
                *bytes += size;
            }
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_need_a_copy_and_room() {
        let mut remote = Remote::new(OVERHEAD + 1);
        let update = |remote: &mut Remote, name: &'static str, count| {
            let (kind, name) = (ChannelKind::Channel, name.into());
            remote.update(2, &SubscriberCount { namespace: 0, kind, name, count });
            let of = |name| remote.tables().find_map(|it| it.get((0, kind), name));
            [b"a", b"b"].map(|name| of(name).map(|channel| channel.subscribers))
        };
        assert_eq!(update(&mut remote, "a", 1), [None, None]);
        remote.reset(2);
        assert_eq!(update(&mut remote, "a", 1), [Some(1), None]);
        assert_eq!(update(&mut remote, "b", 1), [Some(1), None]);
        assert_eq!(update(&mut remote, "a", 2), [Some(2), None]);
        assert_eq!(update(&mut remote, "a", 0), [None, None]);
        assert_eq!(update(&mut remote, "b", 1), [None, Some(1)]);
    }
}
