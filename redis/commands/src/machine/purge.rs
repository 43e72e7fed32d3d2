//! The cleaner's command: it removes expired keys and expired fields.

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_raftstore::DataChange;
use neokv_resp::Reply;

use super::{EntryContext, ExpiredKey};
use crate::command::declare::events::Event;
use crate::error::CommandError;
use crate::keyspace::journal::Rule;
use crate::keyspace::{PURGE_BYTES, Removed, WriteBatch};

/// What a purge has removed.
#[derive(Debug)]
pub struct Purged {
    namespace: u32,
    keys: Vec<(Bytes, Removed)>,
    /// It has reached its limit, so expired fields may be left.
    is_cut: bool,
}

/// What the reply to a purge tells the cleaner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PurgeCounts {
    /// Keys whose own time had come.
    pub keys: u64,
    /// Hashes that have lost some or all of their fields.
    pub hashes: u64,
    /// Whether the purge has reached its limit.
    pub is_cut: bool,
}

impl Purged {
    /// The keys that are gone.
    pub(super) fn into_keys(self) -> Vec<Bytes> {
        self.keys.into_iter().filter(|(_, it)| *it != Removed::Fields).map(|(key, _)| key).collect()
    }

    /// The number of expired keys; if fields were removed, all of [`PurgeCounts`] as an array.
    #[must_use]
    pub fn reply(&self) -> Reply {
        let keys = self.keys.iter().filter(|(_, it)| *it == Removed::Key).count();
        let count = |count: usize| Reply::count(count as u64);
        match self.keys.len() - keys {
            0 => count(keys),
            hashes => Reply::Array([keys, hashes, self.is_cut.into()].map(count).into()),
        }
    }

    /// What has changed, for a purge of this version.
    pub(super) fn changes(&self, version: u64) -> impl Iterator<Item = DataChange> {
        let keys = self.keys.iter().map(|(key, _)| UserKey::new(self.namespace, key.clone()));
        keys.map(move |key| DataChange::Key { key, version })
    }

    /// The keyspace events.
    pub fn events(&self) -> impl Iterator<Item = Event> {
        self.keys.iter().flat_map(|(key, removed)| {
            let events: &[(char, &'static str)] = match removed {
                Removed::Nothing => &[],
                Removed::Key => &[('x', "expired")],
                Removed::Hash => &[('x', "hexpired"), ('g', "del")],
                Removed::Fields => &[('x', "hexpired")],
            };
            let key = UserKey::new(self.namespace, key.clone());
            events.iter().map(move |(class, name)| (*class, *name, key.clone()))
        })
    }
}

impl PurgeCounts {
    /// Adds the reply to a purge.
    #[must_use]
    pub fn plus(self, reply: &Reply) -> PurgeCounts {
        let (keys, hashes, is_cut) = match reply {
            Reply::Integer(keys) => (*keys, 0, 0),
            Reply::Array(items) => match items[..] {
                [Reply::Integer(keys), Reply::Integer(hashes), Reply::Integer(is_cut)] => {
                    (keys, hashes, is_cut)
                }
                _ => return self,
            },
            _ => return self,
        };
        PurgeCounts {
            keys: self.keys.saturating_add_signed(keys),
            hashes: self.hashes.saturating_add_signed(hashes),
            is_cut: self.is_cut || is_cut != 0,
        }
    }
}

impl EntryContext {
    /// Removes what has expired of these keys. Keys that are another Region's by now stay: that
    /// Region's leader finds them.
    pub(super) fn purge(
        &self,
        batch: &mut dyn WriteBatch,
        slots: SlotRange,
        (position, namespace): (u64, u32),
        expired: &[ExpiredKey],
    ) -> Result<Purged, CommandError> {
        let (mut keys, mut budget) = (Vec::new(), PURGE_BYTES);
        for it in expired.iter().filter(|it| slots.contains(slot_of(&it.key))) {
            let mut tx = self.tx(batch, slots, position, namespace);
            match tx.purge_within(&it.key, it.expire_ms, &mut budget)? {
                Removed::Nothing => {}
                removed => keys.push((it.key.clone(), removed)),
            }
            tx.record(Rule::Purge, "purge", &[])?;
        }
        Ok(Purged { namespace, keys, is_cut: budget == 0 })
    }
}
