//! The keys that clients watch or wait for, by Region.
//!
//! They hold for one term and one shape of the Region: only then has this node seen every write.
//! The lock is held for single steps, never while a command runs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::spanning::REGION_LOCK;
use neokv_raftstore::EvaluationContext;
use parking_lot::Mutex;

use super::waiters::Waiter;
use super::waiters::queue::{Lane, Queue, Turn, awaited};
use super::watches::{self, Watch, Watches};
use crate::command::declare::keys::keys;
use crate::command::{Args, Command};
use crate::machine::LogCommand;
use crate::process::budget::{self, Shares};

/// The term of a leader, and the version of its Region's epoch.
pub(super) type Tenure = (u64, u64);

/// The tenure in which an evaluation runs.
pub(super) fn tenure(cx: &EvaluationContext) -> Tenure {
    (cx.term, cx.descriptor.epoch.version)
}

/// The watches and waiters of all Regions that this store leads.
pub struct Interests {
    regions: Mutex<HashMap<u64, OfRegion>>,
    /// Bytes that the watches of all Regions may take.
    watch_limit: usize,
    /// How many turns waiters have had.
    #[cfg(test)]
    pub(crate) turns: std::sync::atomic::AtomicUsize,
}

impl Default for Interests {
    fn default() -> Interests {
        Interests::new(&Shares::default())
    }
}

#[derive(Default)]
struct OfRegion {
    tenure: Tenure,
    watches: Watches,
    /// By key and namespace.
    queues: HashMap<Bytes, BTreeMap<u32, Queue>>,
}

impl OfRegion {
    /// Whether a call in this namespace names a key that a client watches or waits for.
    fn concern(&self, namespace: u32, command: &Command, args: &Args) -> bool {
        // An import does not declare the keys that it writes.
        if command.is_import() {
            return true;
        }
        // MOVE and COPY also write to another database.
        let is_reached = |other: u32| other == namespace || command.database.is_some();
        keys(command.keys, args).any(|key| {
            let mut namespaces = self.queues.get(key).into_iter().flat_map(BTreeMap::keys);
            self.watches.has(key, is_reached) || namespaces.any(|it| is_reached(*it))
        })
    }

    fn waiters(&self) -> Vec<Arc<Waiter>> {
        self.queues.values().flat_map(BTreeMap::values).flat_map(Queue::waiters).cloned().collect()
    }

    /// The keys that have waiters, in order.
    fn awaited_keys(&self) -> Vec<UserKey> {
        let keys = BTreeMap::from_iter(&self.queues).into_iter();
        keys.flat_map(|(key, of)| of.keys().map(move |it| UserKey::new(*it, key.clone()))).collect()
    }

    fn queue(&mut self, key: &UserKey) -> Option<&mut Queue> {
        self.queues.get_mut(&key.key)?.get_mut(&key.namespace)
    }
}

/// The namespace whose watches take the most memory, in all Regions together.
fn largest_watcher(regions: &HashMap<u64, OfRegion>) -> Option<u32> {
    let mut sums = BTreeMap::<u32, usize>::new();
    for (owner, bytes) in regions.values().flat_map(|of| of.watches.owners()) {
        *sums.entry(owner).or_default() += bytes;
    }
    sums.into_iter().max_by_key(|(_, bytes)| *bytes).map(|(owner, _)| owner)
}

impl Interests {
    pub(super) fn new(shares: &Shares) -> Interests {
        Interests {
            regions: Mutex::default(),
            watch_limit: shares.watches,
            #[cfg(test)]
            turns: Default::default(),
        }
    }

    /// Changes the interests of a Region, if it has any.
    fn change<T>(&self, region: u64, change: impl FnOnce(&mut OfRegion) -> T) -> Option<T> {
        let mut regions = self.regions.lock();
        let of = regions.get_mut(&region)?;
        let result = change(of);
        if of.watches.is_empty() && of.queues.is_empty() {
            regions.remove(&region);
        }
        Some(result)
    }

    fn add(&self, region: u64, tenure: Tenure, add: impl FnOnce(&mut OfRegion)) {
        add(self
            .regions
            .lock()
            .entry(region)
            .or_insert_with(|| OfRegion { tenure, ..OfRegion::default() }));
    }

    /// Drops what a Region has from another tenure. Its waiters are submitted again.
    pub(super) fn begin(&self, region: u64, tenure: Tenure) {
        self.drop_if(region, |known| known != tenure);
    }

    /// Drops what Regions with waiters have, if their `current` tenure is another one or none.
    pub(crate) fn check_tenures(&self, current: impl Fn(u64) -> Option<Tenure>) {
        let of_waiters =
            |(id, of): (&u64, &OfRegion)| (!of.queues.is_empty()).then_some((*id, of.tenure));
        let mut known: Vec<_> = self.regions.lock().iter().filter_map(of_waiters).collect();
        known.sort_unstable();
        for (region, tenure) in known.into_iter().filter(|(id, it)| current(*id) != Some(*it)) {
            // An evaluation may have begun the next tenure meanwhile.
            self.drop_if(region, |known| known == tenure);
        }
    }

    fn drop_if(&self, region: u64, is_stale: impl FnOnce(Tenure) -> bool) {
        let stale = self.change(region, |of| is_stale(of.tenure).then(|| std::mem::take(of)));
        stale.flatten().iter().flat_map(OfRegion::waiters).for_each(|waiter| waiter.retry());
    }

    /// Whether clients wait for a key.
    pub(crate) fn is_awaited(&self, region: u64, key: &UserKey) -> bool {
        self.with_queue(region, key, |_| ()).is_some()
    }

    /// Whether waiters of a key were passed over for one that may not have taken its element.
    pub(crate) fn has_passed_over(&self, region: u64, key: &UserKey) -> bool {
        self.with_queue(region, key, |queue| queue.has_passed_over).unwrap_or(false)
    }

    /// How many keys have waiters, and how many of them have waiters of a consumer group.
    pub(crate) fn awaited_keys(&self) -> [usize; 2] {
        let regions = self.regions.lock();
        let queues = regions.values().flat_map(|of| of.queues.values()).flat_map(BTreeMap::values);
        queues.fold([0, 0], |[all, some], it| [all + 1, some + usize::from(it.has_groups())])
    }

    /// Whether no client watches or waits.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.regions.lock().is_empty()
    }

    /// The ids of the parked waiters, in order.
    #[cfg(test)]
    pub(crate) fn parked(&self) -> std::collections::BTreeSet<u64> {
        self.regions.lock().values().flat_map(OfRegion::waiters).map(|it| it.id).collect()
    }

    /// Drops everything, as when the databases have changed places.
    pub fn reset(&self) {
        let all = std::mem::take(&mut *self.regions.lock());
        all.values().flat_map(OfRegion::waiters).for_each(|waiter| waiter.retry());
    }

    /// Whether one of the commands names a key that a client watches or waits for.
    pub(super) fn concern(&self, region: u64, commands: &[LogCommand]) -> bool {
        let regions = self.regions.lock();
        let Some(of) = regions.get(&region) else { return false };
        commands.iter().any(|command| match command {
            LogCommand::Client { namespace, command, args } => {
                of.concern(*namespace, command, args)
            }
            LogCommand::Transaction(transaction) => transaction
                .statements
                .iter()
                .any(|it| of.concern(it.namespace, it.command, &it.args)),
            LogCommand::Blocking { statement: it, .. } => {
                of.concern(it.namespace, it.command, &it.args)
            }
            // A watch knows when its keys expire; a stream's consumers must be told.
            LogCommand::Purge { keys, .. } => keys.iter().any(|it| of.queues.contains_key(&it.key)),
            LogCommand::Restore(_) => false,
        })
    }

    /// Namespaces are about to be flushed: breaks their watches, and has their waiters look again.
    pub(super) fn flush(&self, region: u64, is_flushed: impl Fn(u32) -> bool) {
        let waiters = self.change(region, |of| {
            of.watches.flush(&is_flushed);
            of.waiters()
        });
        let affected = waiters.into_iter().flatten().filter(|it| is_flushed(it.namespace));
        affected.for_each(|waiter| waiter.retry());
    }

    /// Whether one watch of these keys fits the limit of all.
    pub(crate) fn may_watch(&self, keys: &[Bytes]) -> bool {
        budget::bytes_of(keys, watches::OVERHEAD) <= self.watch_limit
    }

    /// Adds a watch. Beyond the limit, the namespace with the most loses its oldest.
    pub(super) fn watch(&self, region: u64, tenure: Tenure, token: u64, watch: Watch) {
        // The node that has forwarded it may have more memory.
        if !self.may_watch(&watch.keys) {
            return;
        }
        self.add(region, tenure, |of| of.watches.insert(token, watch));
        let mut regions = self.regions.lock();
        while let held = regions.values().flat_map(|of| of.watches.owners())
            && let total = held.map(|(_, bytes)| bytes).sum::<usize>()
            && total > self.watch_limit
            && let Some(owner) = largest_watcher(&regions)
            && let Some(of) = regions.values_mut().max_by_key(|of| of.watches.bytes_of(owner))
        {
            of.watches.evict(owner, total - self.watch_limit);
        }
    }

    /// Forgets a watch, in whichever Region.
    pub fn unwatch(&self, token: u64) {
        self.regions.lock().retain(|_, of| {
            of.watches.remove(token);
            !(of.watches.is_empty() && of.queues.is_empty())
        });
    }

    /// The first deadline of the watched keys, or `u64::MAX`. `None` if one of them has changed,
    /// or if the watches are not of this tenure.
    pub(crate) fn hold_until(
        &self,
        (region, tenure): (u64, Tenure),
        tokens: &[u64],
    ) -> Option<u64> {
        if tokens.is_empty() {
            return Some(u64::MAX);
        }
        let regions = self.regions.lock();
        let of = regions.get(&region).filter(|of| of.tenure == tenure)?;
        tokens.iter().try_fold(u64::MAX, |first_ms, token| {
            Some(first_ms.min(of.watches.get(*token)?.expire_ms.unwrap_or(u64::MAX)))
        })
    }

    /// The keys of those watches that still hold.
    pub(super) fn watched_keys(&self, region: u64, tokens: &[u64]) -> Vec<UserKey> {
        let regions = self.regions.lock();
        let watches = tokens.iter().filter_map(|token| regions.get(&region)?.watches.get(*token));
        watches
            .flat_map(|it| it.keys.iter().map(|key| UserKey::new(it.namespace, key.clone())))
            .collect()
    }

    /// Forgets the watches of a transaction that has run.
    pub(crate) fn use_up(&self, region: u64, tokens: &[u64]) {
        if !tokens.is_empty() {
            self.change(region, |of| tokens.iter().for_each(|it| drop(of.watches.remove(*it))));
        }
    }

    /// Breaks the watches of keys that have changed. Returns those of the `wakeups` that have
    /// waiters.
    pub(super) fn touch(
        &self,
        region: u64,
        changes: &[UserKey],
        wakeups: &[UserKey],
    ) -> Vec<UserKey> {
        if changes.is_empty() && wakeups.is_empty() {
            return Vec::new();
        }
        let touch = |of: &mut OfRegion| {
            changes.iter().for_each(|it| of.watches.touch(it.namespace, &it.key));
            // Any waiter may have missed its turn while the Region was locked.
            if wakeups.iter().any(|it| it.namespace == REGION_LOCK) {
                return of.awaited_keys();
            }
            wakeups.iter().filter(|it| of.queue(it).is_some()).cloned().collect()
        };
        self.change(region, touch).unwrap_or_default()
    }

    /// Puts a waiter into the queues of its keys.
    pub(super) fn park(&self, region: u64, tenure: Tenure, waiter: &Arc<Waiter>, args: &Args) {
        let awaited = awaited(waiter.command, args);
        self.add(region, tenure, |of| {
            for (key, lane, after) in awaited {
                // An argument shares the connection's read buffer.
                let queues = of.queues.entry(Bytes::copy_from_slice(key)).or_default();
                queues.entry(waiter.namespace).or_default().insert(waiter, lane, after);
            }
        });
    }

    /// Takes a waiter out of them.
    pub(super) fn unpark(&self, region: u64, waiter: &Waiter, args: &Args) {
        let awaited = awaited(waiter.command, args);
        self.change(region, |of| {
            for (key, lane, after) in awaited {
                let Some(queues) = of.queues.get_mut(key) else { continue };
                let Some(queue) = queues.get_mut(&waiter.namespace) else { continue };
                queue.remove(waiter, &lane, after);
                if queue.is_empty() {
                    queues.remove(&waiter.namespace);
                }
                if queues.is_empty() {
                    of.queues.remove(key);
                }
            }
            budget::shrink(&mut of.queues);
        });
    }

    /// Works on the queue of a key, if it has waiters.
    pub(super) fn with_queue<T>(
        &self,
        region: u64,
        key: &UserKey,
        work: impl FnOnce(&mut Queue) -> T,
    ) -> Option<T> {
        self.regions.lock().get_mut(&region)?.queue(key).map(work)
    }

    /// The first waiter of a lane after a turn.
    pub(super) fn next_waiter(
        &self,
        region: u64,
        (key, lane): (&UserKey, &Lane),
        after: Option<Turn>,
    ) -> Option<(Turn, Arc<Waiter>)> {
        #[cfg(test)]
        self.turns.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        self.with_queue(region, key, |queue| queue.next(lane, after))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table;
    use crate::testing::words;

    #[test]
    fn a_watch_concerns_only_the_writes_that_reach_its_database() {
        let interests = Interests::default();
        let watch = Watch { namespace: 1, keys: words("k"), exists: false, expire_ms: None };
        interests.watch(1, (1, 1), 1, watch);
        let concerns = |namespace, line| {
            let args = words(line);
            let command = table::find(&args).unwrap().1;
            interests.concern(1, &[LogCommand::Client { namespace, command, args }])
        };
        assert!(concerns(1, "SET k v") && concerns(0, "MOVE k 1"));
        assert!(!concerns(1, "SET other v") && !concerns(0, "SET k v"));
    }
}
