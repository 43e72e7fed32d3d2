//! `maxmemory`: the stored bytes of each namespace, their limits, and the use of their keys.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`tally`] | sums of stored bytes, and what one write does to them |
//! | [`census`] | those sums for every namespace, here and on other stores |
//! | [`accesses`] | when and how often keys were used |
//! | [`limit`] | the limit of one namespace, and what it does to writers |
//!
//! [`Maxmemory`] joins them, and observes the engine's writes. That costs about 2% of a write, so
//! it happens only while a namespace has a limit or a policy, or its bytes were asked for lately.

pub(crate) mod accesses;
pub(crate) mod census;
pub(crate) mod limit;
pub(crate) mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use neokv_encoding::eviction::{Order, Policy};
use neokv_encoding::family::Family;
use neokv_encoding::key::{SubkeyRef, decode_metadata_prefix, prefix_end};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_engine::{KeyRange, Observer, RowChange, Write};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::accesses::Accesses;
use self::census::{CellId, Census};
use self::limit::{Limit, Setting};
use self::tally::{Change, PREFIX_BYTES};
use super::slots::SlotSet;
use crate::access::databases::Databases;
use crate::config::{Config, OptionValue};
use crate::error::CommandError;
use crate::namespace::{OPEN_NAMESPACE, database_of};

/// The names of the options.
pub(crate) const BYTES_OPTION: &str = "maxmemory";
pub(crate) const POLICY_OPTION: &str = "maxmemory-policy";

/// Without limits, the census ends this long after the last question.
const INTEREST: Duration = Duration::from_secs(600);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A table of accesses has a word for every 32 bytes of its limit, and at least this size.
const MIN_TABLE_BYTES: usize = 256 << 10;

/// See the module.
#[derive(Default)]
pub(crate) struct Maxmemory {
    pub(crate) census: Mutex<Census>,
    /// Whether the census follows the writes.
    is_active: AtomicBool,
    /// Shared by the census's work on other threads, so that a stop can wait for its end.
    pub(crate) scanning: Arc<tokio::sync::RwLock<()>>,
    /// Held while the keys of unknown spans are counted.
    pub(crate) counting: tokio::sync::Mutex<()>,
    /// When the stored bytes were last asked for.
    asked: Mutex<Option<Instant>>,
    /// Signals that the census may be wanted.
    pub(crate) wanted: Notify,
    /// Signals that a writer has found its namespace over the limit, or a limit has changed.
    pub(crate) overflowed: Notify,
    /// By namespace. Locked before the census.
    settings: Mutex<BTreeMap<u32, Setting>>,
    /// For the namespaces whose setting is not the default.
    limits: ArcSwap<BTreeMap<u32, Arc<Limit>>>,
    has_limits: AtomicBool,
    databases: Arc<Databases>,
    /// The most bytes of all tables of accesses.
    table_budget: usize,
}

impl Maxmemory {
    pub(crate) fn new(databases: Arc<Databases>, table_budget: usize) -> Maxmemory {
        Maxmemory { databases, table_budget, ..Maxmemory::default() }
    }

    /// Takes the options that the process was started with.
    pub(crate) fn configure_from(&self, config: &Config) {
        self.configure(&[
            (BYTES_OPTION, OptionValue::Number(config.maxmemory)),
            (POLICY_OPTION, OptionValue::Word(config.maxmemory_policy)),
        ]);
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
            self.census.lock().forget(&SlotSet::all(), |_| true);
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
                    Arc::new(Limit::new(*setting, self.census.lock().counter(*owner), table))
                }
            };
            limits.insert(*owner, limit);
        }
        self.has_limits.store(!limits.is_empty(), Ordering::Relaxed);
        self.limits.store(Arc::new(limits));
        self.wanted.notify_one();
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

    /// Fails if no data may be added to a stored namespace.
    #[inline]
    pub(crate) fn check(&self, stored: u32) -> Result<(), CommandError> {
        if !self.has_limits() {
            return Ok(());
        }
        self.limits.load().get(&self.databases.owner(stored)).map_or(Ok(()), |it| it.check())
    }

    /// Notes that keys of a stored namespace were read.
    pub(crate) fn touch<'k>(&self, stored: u32, keys: impl Iterator<Item = &'k Bytes>) {
        let limits = self.limits.load();
        let limit = limits.get(&self.databases.owner(stored));
        if let Some((table, order)) = limit.and_then(|limit| limit.tracking()) {
            let now = table.now();
            keys.for_each(|key| table.touch(accesses::hash(stored, key), order, now));
        }
    }

    /// Notes that the stored bytes are asked for. Returns whether the census has to start for that.
    pub(crate) fn ask(&self) -> bool {
        let was_wanted = self.is_wanted();
        *self.asked.lock() = Some(Instant::now());
        if !was_wanted {
            self.wanted.notify_one();
        }
        !was_wanted
    }

    /// Whether the census should run.
    pub(crate) fn is_wanted(&self) -> bool {
        self.has_limits() || self.asked.lock().is_some_and(|at| at.elapsed() < INTEREST)
    }

    /// Waits until all keys of these namespaces are measured, for at most this long.
    pub(crate) async fn settle(&self, owners: &[u32], patience: Duration) {
        let deadline = Instant::now() + patience;
        let is_settled = || {
            let census = self.census.lock();
            owners.iter().all(|owner| census.total(*owner).1)
        };
        while !is_settled() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts or stops following writes. No write may be in progress.
    pub(crate) fn set_active(&self, is_active: bool) {
        self.census.lock().forget(&SlotSet::all(), |_| true);
        self.census.lock().outdate(|_| true);
        self.is_active.store(is_active, Ordering::Relaxed);
    }

    /// Whether the census follows the writes.
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Follows one write.
    fn follow(&self, write: &Write<'_>) {
        let mut census = self.census.lock();
        forget_ranges(&mut census, write.ranges);
        let mut changes = BTreeMap::<CellId, Change>::new();
        let limits = self.limits.load();
        let mut uses = Uses { limits: &limits, databases: &self.databases, last: None };
        write.for_each_change(|row| {
            if Change::matters(row)
                && let Ok((slot, stored)) = decode_metadata_prefix(row.key)
            {
                changes.entry(census.cell_of(slot, stored)).or_default().add(row);
            }
            if !limits.is_empty() {
                uses.note(row);
            }
        });
        for (id, change) in changes {
            census.follow(self.databases.owner(id.stored), id, &change, write.number);
        }
    }
}

impl Observer for Maxmemory {
    fn writing(&self, write: &Write<'_>, publish: &mut dyn FnMut()) {
        if self.is_active() {
            self.follow(write);
        }
        publish();
    }
}

/// Has the census forget the records in ranges that are deleted or replaced.
fn forget_ranges(census: &mut Census, ranges: &[(Family, KeyRange)]) {
    // By the stored namespace whose keys a range is confined to, if it is.
    let mut forgotten = BTreeMap::<Option<u32>, SlotSet>::new();
    for (_, range) in ranges.iter().filter(|(family, _)| *family == Family::Metadata) {
        let slot_of = |key: &[u8]| Some(u16::from_be_bytes(*key.first_chunk()?).min(SLOTS));
        let start = slot_of(&range.start).unwrap_or(0);
        let (only, end) = match decode_metadata_prefix(&range.start) {
            Ok((_, stored)) if range.end == prefix_end(&range.start) => (Some(stored), start + 1),
            // A bound that is longer than a slot lies within that slot.
            _ if range.end.len() > 2 => (None, slot_of(&range.end).map_or(SLOTS, |it| it + 1)),
            _ => (None, slot_of(&range.end).unwrap_or(SLOTS)),
        };
        let slots = SlotRange::new(start, end.min(SLOTS));
        forgotten.entry(only).or_default().insert(slots.unwrap_or(SlotRange::ALL));
    }
    for (only, slots) in forgotten {
        census.forget(&slots, |stored| only.is_none_or(|only| only == stored));
    }
}

/// Notes the keys of one write as used. Followers do so too, and thus know them after a failover.
struct Uses<'a> {
    limits: &'a BTreeMap<u32, Arc<Limit>>,
    databases: &'a Databases,
    /// The hash of the last key that was used. The rows of one key count as one use.
    last: Option<u64>,
}

impl Uses<'_> {
    fn note(&mut self, row: &RowChange<'_>) {
        let key = match row.family {
            Family::Metadata => row.key.get(PREFIX_BYTES..),
            Family::Subkey => SubkeyRef::decode(row.key).ok().map(|part| part.key),
            _ => None,
        };
        let Some((key, (_, stored))) = key.zip(decode_metadata_prefix(row.key).ok()) else {
            return;
        };
        let limit = self.limits.get(&self.databases.owner(stored));
        let Some((table, order)) = limit.and_then(|limit| limit.tracking()) else { return };
        let hash = accesses::hash(stored, key);
        if row.family == Family::Metadata && row.after.is_none() {
            table.forget(hash);
        } else if self.last.replace(hash) != Some(hash) {
            table.touch(hash, order, table.now());
        }
    }
}
