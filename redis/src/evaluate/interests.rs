//! The keys that clients watch or wait for, by Region.
//!
//! They hold for one term and one shape of the Region: only then has this node seen every write.
//! The lock is held for single steps, never while a command runs.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use parking_lot::Mutex;

use super::waiter::Waiter;
use super::watches::{self, Watch, Watches};
use crate::budget::{self, Shares};
use crate::command::declare::keys::keys;
use crate::command::{Args, Command};
use crate::machine::LogCommand;

/// The term of a leader, and the version of its Region's epoch.
pub(super) type Tenure = (u64, u64);

/// A waiter's place in a queue: when it arrived, and its id.
pub(super) type Place = (u64, u64);

/// See the module.
pub struct Interests {
    regions: Mutex<HashMap<u64, OfRegion>>,
    /// Bytes that the watches of all Regions may take.
    watch_limit: usize,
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
    /// By key, whatever its namespace.
    queues: HashMap<Bytes, BTreeMap<Place, Arc<Waiter>>>,
}

impl OfRegion {
    /// Whether a call in this namespace names a key that a client watches or waits for.
    fn concern(&self, namespace: u32, command: &Command, args: &Args) -> bool {
        // MOVE and COPY also write to another database.
        let is_reached = |other: u32| other == namespace || command.database.is_some();
        keys(command.keys, args).any(|key| {
            let mut waiters = self.queues.get(key).into_iter().flat_map(BTreeMap::values);
            self.watches.has(key, is_reached) || waiters.any(|it| is_reached(it.namespace))
        })
    }

    fn waiters(&self) -> Vec<Arc<Waiter>> {
        self.queues.values().flat_map(BTreeMap::values).cloned().collect()
    }
}

impl Interests {
    pub(super) fn new(shares: &Shares) -> Interests {
        Interests { regions: Mutex::default(), watch_limit: shares.watches }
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
        let stale = self.change(region, |of| (of.tenure != tenure).then(|| std::mem::take(of)));
        stale.flatten().iter().flat_map(OfRegion::waiters).for_each(|waiter| waiter.retry());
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

    /// Adds a watch. Beyond the limit, the Region with the most loses its oldest.
    pub(super) fn watch(&self, region: u64, tenure: Tenure, token: u64, watch: Watch) {
        // The node that has forwarded it may have more memory.
        if !self.may_watch(&watch.keys) {
            return;
        }
        self.add(region, tenure, |of| of.watches.insert(token, watch));
        let mut regions = self.regions.lock();
        while let total = regions.values().map(|of| of.watches.bytes()).sum::<usize>()
            && total > self.watch_limit
            && let Some(largest) = regions.values_mut().max_by_key(|of| of.watches.bytes())
        {
            largest.watches.evict(total - self.watch_limit);
        }
    }

    /// Forgets a watch, in whichever Region.
    pub fn unwatch(&self, token: u64) {
        self.regions.lock().retain(|_, of| {
            of.watches.remove(token);
            !(of.watches.is_empty() && of.queues.is_empty())
        });
    }

    /// Uses watches up. True if none of their keys has changed or expired.
    pub(super) fn redeem(&self, region: u64, tokens: &[u64], now_ms: u64) -> bool {
        let holds = |watch: Watch| watch.expire_ms.is_none_or(|at| at > now_ms);
        let count = |of: &mut OfRegion| {
            tokens.iter().filter(|token| of.watches.remove(**token).is_some_and(holds)).count()
        };
        tokens.is_empty() || self.change(region, count) == Some(tokens.len())
    }

    /// Breaks the watches of keys that have changed. Returns the keys with waiters among those and
    /// among the `signals`, which break no watch.
    pub(super) fn touch(
        &self,
        region: u64,
        changes: &[UserKey],
        signals: &[UserKey],
    ) -> Vec<UserKey> {
        if changes.is_empty() && signals.is_empty() {
            return Vec::new();
        }
        let touch = |of: &mut OfRegion| {
            changes.iter().for_each(|it| of.watches.touch(it.namespace, &it.key));
            let keys = changes.iter().chain(signals);
            keys.filter(|it| of.queues.contains_key(&it.key)).cloned().collect()
        };
        self.change(region, touch).unwrap_or_default()
    }

    /// Puts a waiter into the queues of its keys.
    pub(super) fn park(&self, region: u64, tenure: Tenure, waiter: &Arc<Waiter>, args: &Args) {
        self.add(region, tenure, |of| {
            for key in awaited(waiter.command, args) {
                // An argument shares the connection's read buffer.
                let queue = of.queues.entry(Bytes::copy_from_slice(key)).or_default();
                queue.insert((waiter.arrived, waiter.id), Arc::clone(waiter));
            }
        });
    }

    /// Takes a waiter out of them.
    pub(super) fn unpark(&self, region: u64, waiter: &Waiter, args: &Args) {
        self.change(region, |of| {
            for key in awaited(waiter.command, args) {
                let Some(queue) = of.queues.get_mut(key) else { continue };
                queue.remove(&(waiter.arrived, waiter.id));
                if queue.is_empty() {
                    of.queues.remove(key);
                }
            }
            budget::shrink(&mut of.queues);
        });
    }

    /// Marks the waiters that would take from a key. The others ask again by themselves.
    pub(super) fn pass_over(&self, region: u64, key: &UserKey) {
        let regions = self.regions.lock();
        let Some(queue) = regions.get(&region).and_then(|of| of.queues.get(&key.key)) else {
            return;
        };
        let takers = queue.values().filter(|it| it.takes && it.namespace == key.namespace);
        takers.for_each(|waiter| waiter.pass_over());
    }

    /// The first waiter for a key behind a place in its queue.
    pub(super) fn next_waiter(
        &self,
        region: u64,
        key: &UserKey,
        after: Option<Place>,
    ) -> Option<Arc<Waiter>> {
        let regions = self.regions.lock();
        let queue = regions.get(&region)?.queues.get(&key.key)?;
        let behind = queue.range((after.map_or(Unbounded, Excluded), Unbounded));
        behind.map(|(_, waiter)| waiter).find(|waiter| waiter.namespace == key.namespace).cloned()
    }
}

/// The keys that a blocking command waits for.
fn awaited<'a>(command: &'static Command, args: &'a Args) -> impl Iterator<Item = &'a Bytes> {
    keys(command.keys.get(..1).unwrap_or_default(), args)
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
