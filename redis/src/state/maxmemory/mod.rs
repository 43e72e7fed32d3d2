//! `maxmemory`: the stored bytes of each namespace, their limits, and the use of their keys.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`ledger`] | the bytes of the namespaces with a limit, in this store's replicas |
//! | [`accesses`] | when and how often keys were used |
//! | [`sweep`] | which keys this store offers for eviction |
//! | [`limit`] | the limit of one namespace, and what it does to writers |
//!
//! [`Maxmemory`] joins them. While a namespace has a limit or a policy, it observes the engine's
//! writes for the counts that apply has changed, and for the keys that come and go.

pub(crate) mod accesses;
pub(crate) mod ledger;
pub(crate) mod limit;
pub(crate) mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use neokv_commands::command::dump::RestoredUse;
use neokv_encoding::eviction::{Order, Policy};
use neokv_encoding::family::Family;
use neokv_encoding::key::decode_metadata_prefix;
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_engine::{Before, KeyRange, Observer, RowChange, Write};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::accesses::Accesses;
use self::ledger::{Ledger, SlotBytes};
use self::limit::{Limit, Setting};
use crate::access::databases::Databases;
use crate::config::{Config, OptionValue};
use crate::error::CommandError;
use crate::namespace::{OPEN_NAMESPACE, database_of};
use crate::peers::rpc::KeyUse;

/// The names of the options.
pub(crate) const BYTES_OPTION: &str = "maxmemory";
pub(crate) const POLICY_OPTION: &str = "maxmemory-policy";

/// Bytes of a record's key before the user's key: slot and namespace.
const PREFIX_BYTES: usize = 6;

/// The most uses that wait to be sent to other stores. Further ones are dropped.
const MAX_UNSENT: usize = 1 << 16;

/// A table of accesses has a word for every 32 bytes of its limit, and at least this size.
const MIN_TABLE_BYTES: usize = 256 << 10;

/// The limits of all namespaces.
#[derive(Default)]
pub(crate) struct Maxmemory {
    pub(crate) ledger: Mutex<Ledger>,
    /// Held while the ledger's stale slots are scanned.
    pub(crate) scanning: tokio::sync::Mutex<()>,
    /// Signals that a writer has found its namespace over the limit.
    pub(crate) overflowed: Notify,
    /// Signals that a limit has changed, or that the ledger has stale slots.
    pub(crate) changed: Notify,
    /// The uses of keys that other stores must hear of, each with its slot. `None` without any.
    pub(crate) unsent: Option<Mutex<Vec<(u16, KeyUse)>>>,
    /// By namespace. Locked before the ledger.
    settings: Mutex<BTreeMap<u32, Setting>>,
    /// For the namespaces whose setting is not the default.
    limits: ArcSwap<BTreeMap<u32, Arc<Limit>>>,
    has_limits: AtomicBool,
    databases: Arc<Databases>,
    /// The most bytes of all tables of accesses.
    table_budget: usize,
}

impl Maxmemory {
    pub(crate) fn new(
        databases: Arc<Databases>,
        table_budget: usize,
        has_peers: bool,
    ) -> Maxmemory {
        let unsent = has_peers.then(Mutex::default);
        Maxmemory { databases, table_budget, unsent, ..Maxmemory::default() }
    }

    /// Takes the options that the process was started with.
    pub(crate) fn configure_from(&self, config: &Config) {
        self.configure(&[
            (BYTES_OPTION, OptionValue::Number(config.maxmemory)),
            (POLICY_OPTION, OptionValue::Word(config.maxmemory_policy)),
        ]);
    }

    /// Drops those options again, in a cluster. Only its catalog can set a limit.
    pub(crate) fn forget_options(&self) {
        self.change_settings(|settings| _ = settings.remove(&OPEN_NAMESPACE));
    }

    /// Takes those of these options that are the default namespace's limit. They change together,
    /// so that no key is evicted by a new limit and an old policy.
    pub(crate) fn configure(&self, options: &[(&str, OptionValue)]) {
        self.change_settings(|settings| {
            let setting = settings.entry(OPEN_NAMESPACE).or_default();
            for option in options {
                match option {
                    (BYTES_OPTION, OptionValue::Number(bytes)) => setting.bytes = *bytes,
                    (POLICY_OPTION, OptionValue::Word(word)) => {
                        setting.policy = Policy::from_name(word).unwrap_or_default();
                    }
                    _ => {}
                }
            }
        });
    }

    /// Takes the settings of all tenants.
    pub(crate) fn set_tenants(&self, mut tenants: BTreeMap<u32, Setting>) {
        let mut has_other_owners = false;
        self.change_settings(|settings| {
            // Such an id of an earlier release is stored like a database of another namespace.
            let wide = |of: &BTreeMap<u32, Setting>| {
                BTreeSet::from_iter(of.keys().copied().filter(|id| database_of(*id) != 0))
            };
            has_other_owners = wide(settings) != wide(&tenants);
            tenants.insert(OPEN_NAMESPACE, settings.remove(&OPEN_NAMESPACE).unwrap_or_default());
            *settings = tenants;
        });
        if has_other_owners {
            self.ledger.lock().forget(SlotRange::ALL);
        }
    }

    fn change_settings(&self, change: impl FnOnce(&mut BTreeMap<u32, Setting>)) {
        let mut settings = self.settings.lock();
        change(&mut settings);
        let tracks = |it: &Setting| matches!(it.policy.order(), Some(Order::Lru | Order::Lfu));
        let share = self.table_budget / settings.values().filter(|it| tracks(it)).count().max(1);
        let before = self.limits.load();
        let mut limits = BTreeMap::new();
        for (owner, setting) in settings.iter().filter(|(_, it)| **it != Setting::default()) {
            let old = before.get(owner);
            let wanted = usize::try_from(setting.bytes / 4).unwrap_or(usize::MAX);
            let bytes = wanted.max(MIN_TABLE_BYTES).min(share);
            let table = old.and_then(|old| old.accesses.as_ref());
            let fits = table.is_none_or(|table| table.has_size(bytes));
            let limit = match old {
                Some(old) if old.setting == *setting && fits => Arc::clone(old),
                _ => {
                    let table = tracks(setting).then(|| Arc::new(Accesses::resized(table, bytes)));
                    Arc::new(Limit::new(*owner, *setting, self.ledger.lock().open(*owner), table))
                }
            };
            limits.insert(*owner, limit);
        }
        self.ledger.lock().retain(|owner| limits.contains_key(&owner));
        self.has_limits.store(!limits.is_empty(), Ordering::Relaxed);
        self.limits.store(Arc::new(limits));
        self.changed.notify_one();
        self.overflowed.notify_one();
    }

    /// What is set for a namespace.
    pub(crate) fn setting(&self, owner: u32) -> Setting {
        self.limits.load().get(&owner).map(|limit| limit.setting).unwrap_or_default()
    }

    /// Whether any namespace has a limit or a policy. Every command asks this.
    #[inline]
    pub(crate) fn has_limits(&self) -> bool {
        self.has_limits.load(Ordering::Relaxed)
    }

    /// The limits by namespace.
    pub(crate) fn limits(&self) -> Arc<BTreeMap<u32, Arc<Limit>>> {
        self.limits.load_full()
    }

    /// The limit that covers a stored namespace.
    pub(crate) fn limit(&self, stored: u32) -> Option<Arc<Limit>> {
        self.limits.load().get(&self.databases.owner(stored)).cloned()
    }

    /// The owner of a stored namespace, if it has an account. That is opened before its limit.
    pub(crate) fn account_of(&self, stored: u32) -> Option<u32> {
        let owner = self.databases.owner(stored);
        self.ledger.lock().account(owner).map(|_| owner)
    }

    /// Fails if no data may be added to a stored namespace.
    #[inline]
    pub(crate) fn check(&self, stored: u32) -> Result<(), CommandError> {
        if !self.has_limits() {
            return Ok(());
        }
        self.limits.load().get(&self.databases.owner(stored)).map_or(Ok(()), |it| it.check())
    }

    /// Notes that a command looks up keys of a stored namespace.
    pub(crate) fn touch<'k>(
        &self,
        stored: u32,
        keys: impl Iterator<Item = &'k Bytes>,
        restored: RestoredUse,
    ) {
        let limits = self.limits.load();
        let namespace = self.databases.owner(stored);
        let Some((table, order)) = limits.get(&namespace).and_then(|it| it.tracking()) else {
            return;
        };
        for key in keys {
            let used = KeyUse {
                namespace,
                hash: accesses::hash(stored, key),
                idle_seconds: restored.idle_seconds,
                frequency: restored.frequency.map(u32::from),
            };
            note_use(table, order, &used);
            if let Some(mut unsent) = self.unsent.as_ref().map(Mutex::lock)
                && unsent.len() < MAX_UNSENT
            {
                unsent.push((slot_of(key), used));
            }
        }
    }

    /// Notes the uses by the clients of another store.
    pub(crate) fn note_uses(&self, uses: &[KeyUse]) {
        let limits = self.limits.load();
        for used in uses {
            if let Some((table, order)) = limits.get(&used.namespace).and_then(|it| it.tracking()) {
                note_use(table, order, used);
            }
        }
    }

    /// Follows one write.
    fn follow(&self, write: &Write<'_>) {
        let limits = self.limits.load();
        let mut ledger = self.ledger.lock();
        for (_, range) in write.ranges.iter().filter(|(family, _)| *family == Family::SlotStats) {
            ledger.forget(slots_of(range));
            self.changed.notify_one();
        }
        write.for_each_change(|row| match row.family {
            Family::Metadata => self.follow_record(&limits, row),
            Family::SlotStats if let Some(bytes) = SlotBytes::decode(row.key, row.after) => {
                ledger.write(self.databases.owner(bytes.stored), &bytes);
            }
            _ => {}
        });
    }

    /// Notes a key that comes or goes. A new key must not look unused until its use arrives.
    fn follow_record(&self, limits: &BTreeMap<u32, Arc<Limit>>, row: &RowChange<'_>) {
        if matches!(row.before, Before::Value(_)) && row.after.is_some() {
            return;
        }
        let Ok((_, stored)) = decode_metadata_prefix(row.key) else { return };
        let limit = limits.get(&self.databases.owner(stored));
        let Some((table, order)) = limit.and_then(|limit| limit.tracking()) else { return };
        let hash = accesses::hash(stored, row.key.get(PREFIX_BYTES..).unwrap_or_default());
        match row.after {
            Some(_) => table.note_created(hash, order, table.now()),
            None => table.forget(hash),
        }
    }
}

impl Observer for Maxmemory {
    fn writing(&self, write: &Write<'_>, publish: &mut dyn FnMut()) {
        if self.has_limits() {
            self.follow(write);
        }
        publish();
    }
}

fn note_use(table: &Accesses, order: Order, used: &KeyUse) {
    if used.idle_seconds.is_none() && used.frequency.is_none() {
        return table.touch(used.hash, order, table.now());
    }
    let idle = Duration::from_secs(used.idle_seconds.unwrap_or(0));
    table.restore(used.hash, order, idle, used.frequency.and_then(|it| it.try_into().ok()));
}

/// The slots that a range of rows reaches into.
fn slots_of(range: &KeyRange) -> SlotRange {
    let slot_of = |key: &[u8]| Some(u16::from_be_bytes(*key.first_chunk()?).min(SLOTS));
    let start = slot_of(&range.start).unwrap_or(0);
    // A bound that is longer than a slot lies within that slot.
    let end = slot_of(&range.end).map_or(SLOTS, |slot| slot + u16::from(range.end.len() > 2));
    SlotRange::new(start, end.min(SLOTS)).unwrap_or(SlotRange::ALL)
}
