//! The memory that clients can make a node keep, and how it is counted.
//!
//! [`Shares`] derives every limit from `--memory`. Each holds for the node, whatever the number of
//! connections, namespaces and Regions. Memory that many connections hold is counted in a
//! [`Budget`]: each holder has a [`Reservation`], which returns its bytes when it is dropped. Work
//! whose memory has a limit of its own, such as a script, takes one of a fixed number of [`Slots`].
//!
//! Both know which namespace holds what, and keep each tenant to its share: [`is_within_share`].
//!
//! A command that keeps nothing after its reply touches none of this.

mod slots;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use self::slots::{Slot, Slots};
use crate::config::Config;
use crate::error::CommandError;
use crate::namespace::OPEN_NAMESPACE;

const MIB: usize = 1 << 20;

/// A smaller `--memory` counts as this one.
const MIN_MEMORY: usize = 128 * MIB;

/// `--memory` where the memory of the machine is unknown.
const FALLBACK_MEMORY: u64 = 4 << 30;

/// A connection's reservations are rounded down to this many bytes. An ordinary transaction or
/// blocking command therefore writes to no shared counter, and is never refused.
const STEP: usize = 4 << 10;

/// A larger reservation leaves 25% of its budget to the smaller ones.
const SMALL: usize = 256 << 10;

const EXHAUSTED: &str = "OOM the transactions, subscriptions and blocked commands of all clients \
                         have reached their memory limit; retry later, or raise --memory";

const OVER_SHARE: &str = "OOM the transactions, subscriptions and blocked commands of this \
                          namespace have reached its share of the memory; retry later";

/// Whether a namespace may hold `held` of something of which `free` is then left.
///
/// A tenant may hold as much as it leaves free: half when it is alone, and a third beside another
/// that takes all it can. So something is always left for the next one, however many namespaces
/// exist. The default namespace is the operator's, and may take everything.
pub(crate) fn is_within_share(namespace: u32, held: usize, free: usize) -> bool {
    namespace == OPEN_NAMESPACE || held <= free
}

/// The effective `--memory` of a process that may use `limit` bytes.
pub(crate) fn memory(config: &Config, limit: u64) -> usize {
    let half = if limit == u64::MAX { FALLBACK_MEMORY } else { limit / 2 };
    let memory = if config.memory == 0 { half } else { config.memory };
    usize::try_from(memory).unwrap_or(usize::MAX).max(MIN_MEMORY)
}

/// The limits of a node; sizes are in bytes, and follow from `--memory`. `docs/limits.md`
/// lists them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shares {
    /// What all connections keep: transactions, subscriptions, blocked commands and names.
    pub(crate) clients: usize,
    /// The subscriptions of one connection.
    pub(crate) subscriptions: usize,
    /// The unsent messages of all subscribers.
    pub(crate) messages: usize,
    /// The messages that wait for other stores, which share them.
    pub(crate) outbox: usize,
    /// The watched keys of all Regions.
    pub(crate) watches: usize,
    /// The keys that clients cache.
    pub(crate) tracking: usize,
    /// The pages of the change feed.
    pub(crate) feed: usize,
    /// What eviction knows of the use of keys.
    pub(crate) accesses: usize,
    /// The cache of vector graphs.
    pub(crate) graphs: usize,
    /// What all searches keep until their replies are made, and their cursors.
    pub(crate) searches: usize,
    /// The slow log.
    pub(crate) slow_log: usize,
    /// The cached scripts of all namespaces.
    pub(crate) script_cache: usize,
    /// The source of one script.
    pub(crate) script_source: usize,
    /// One running script.
    pub(crate) script: usize,
    /// All running scripts.
    pub(crate) scripts: usize,
    /// The writes that wait for an entry.
    pub(crate) writes: usize,
    /// The input and output of all connections above the high water mark.
    pub(crate) buffers: usize,
    /// The number of connections.
    pub(crate) connections: usize,
    /// The number of reads on the blocking pool.
    pub(crate) blocking_reads: usize,
}

impl Shares {
    /// The shares of this `--memory`. Those that other options set are unlimited.
    pub(crate) fn of(memory: usize) -> Shares {
        let script = (memory / 16).clamp(16 * MIB, 256 * MIB);
        Shares {
            clients: memory / 4,
            subscriptions: (memory / 16).min(128 * MIB),
            messages: memory / 10,
            outbox: (memory / 10).min(64 * MIB),
            watches: memory / 20,
            tracking: memory / 20,
            accesses: memory / 16,
            graphs: memory / 16,
            searches: memory / 4,
            feed: (memory / 50).min(32 * MIB),
            slow_log: memory / 100,
            script_cache: memory / 20,
            // Compiled code takes up to about 16 times its source.
            script_source: script / 16,
            script,
            scripts: memory / 4,
            writes: (memory / 100 * 5).min(256 * MIB),
            buffers: usize::MAX,
            connections: usize::MAX,
            // Enough to keep disks busy, too few to fill memory with unfinished replies.
            blocking_reads: std::thread::available_parallelism().map_or(4, |it| it.get() * 2),
        }
    }
}

impl Default for Shares {
    fn default() -> Shares {
        Shares::of(usize::try_from(FALLBACK_MEMORY).unwrap_or(usize::MAX))
    }
}

/// An amount that many holders share: bytes, unless it is made by [`Budget::of_items`].
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    /// Reservations are rounded down to a multiple of this.
    step: usize,
    used: AtomicUsize,
    /// What each tenant holds of `used`. The default namespace holds the rest, and takes no lock.
    tenants: Mutex<HashMap<u32, usize>>,
}

/// One holder's part of a [`Budget`]. The default belongs to none, and is never refused.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    budget: Option<Arc<Budget>>,
    namespace: u32,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { limit, step: STEP, used: AtomicUsize::new(0), tenants: Mutex::default() })
    }

    /// A budget that counts things one by one.
    pub(crate) fn of_items(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { limit, step: 1, used: AtomicUsize::new(0), tenants: Mutex::default() })
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// What all holders have together.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The largest reservation that a namespace gets while nothing else is held.
    pub(crate) fn largest(&self, namespace: u32) -> usize {
        if namespace == OPEN_NAMESPACE { self.limit_of_large() } else { self.limit / 2 }
    }

    fn limit_of_large(&self) -> usize {
        self.limit / 4 * 3
    }

    /// Whether memory that could not be refused has taken it over its limit.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.excess() > 0
    }

    /// By how many bytes it is over its limit.
    pub(crate) fn excess(&self) -> usize {
        self.used.load(Ordering::Relaxed).saturating_sub(self.limit)
    }

    /// What a namespace holds.
    pub(crate) fn held(&self, namespace: u32) -> usize {
        let tenants = self.tenants.lock();
        if namespace != OPEN_NAMESPACE {
            return tenants.get(&namespace).copied().unwrap_or(0);
        }
        self.used.load(Ordering::Relaxed).saturating_sub(tenants.values().sum())
    }

    /// Whether a namespace would be within its share if it held `more`.
    pub(crate) fn has_share(&self, namespace: u32, more: usize) -> bool {
        let used = self.used.load(Ordering::Relaxed).saturating_add(more);
        let held = || self.held(namespace).saturating_add(more);
        namespace == OPEN_NAMESPACE
            || is_within_share(namespace, held(), self.limit.saturating_sub(used))
    }

    /// A reservation of no bytes.
    pub(crate) fn reservation(self: &Arc<Self>, namespace: u32) -> Reservation {
        Reservation { budget: Some(Arc::clone(self)), namespace, bytes: 0 }
    }

    /// Counts exactly `bytes` that are allocated already, even beyond the limit.
    pub(crate) fn charge(self: &Arc<Self>, namespace: u32, bytes: usize) -> Reservation {
        self.change(namespace, 0, bytes);
        Reservation { budget: Some(Arc::clone(self)), namespace, bytes }
    }

    /// Reserves bytes within a namespace's share. One that holds nothing gets any size, so that the
    /// share never makes a single request impossible.
    pub(crate) fn reserve_any_size(
        self: &Arc<Self>,
        namespace: u32,
        bytes: usize,
    ) -> Option<Reservation> {
        if bytes < self.step {
            return Some(Reservation::default());
        }
        let fits = self.has_share(namespace, bytes) || self.held(namespace) == 0;
        fits.then(|| self.charge(namespace, bytes))
    }

    /// Changes the size of one holder's part.
    fn change(&self, namespace: u32, before: usize, after: usize) {
        if before != after {
            // Adding the wrapped difference subtracts it.
            self.used.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            self.attribute(namespace, before, after);
        }
    }

    /// Notes whose part has changed.
    fn attribute(&self, namespace: u32, before: usize, after: usize) {
        if namespace != OPEN_NAMESPACE {
            let mut tenants = self.tenants.lock();
            let held = tenants.entry(namespace).or_default();
            *held = *held - before + after;
        }
    }
}

impl Reservation {
    /// The namespace that it counts for.
    pub(crate) fn namespace(&self) -> u32 {
        self.namespace
    }

    /// Whether its namespace holds no more than its share.
    pub(crate) fn is_within_share(&self) -> bool {
        self.budget.as_ref().is_none_or(|budget| budget.has_share(self.namespace, 0))
    }

    /// Changes its size. Call it before the memory is allocated.
    ///
    /// # Errors
    /// It would grow beyond what the budget has left, or beyond its namespace's share, and keeps
    /// its size.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> Result<(), CommandError> {
        let Some(budget) = &self.budget else { return Ok(()) };
        let bytes = bytes / budget.step * budget.step;
        if bytes <= self.bytes {
            self.resize(bytes);
            return Ok(());
        }
        let more = bytes - self.bytes;
        if !budget.has_share(self.namespace, more) {
            return Err(CommandError::custom(OVER_SHARE));
        }
        let limit = if bytes <= SMALL { budget.limit } else { budget.limit_of_large() };
        let grow = |used: usize| used.checked_add(more).filter(|sum| *sum <= limit);
        let grown = budget.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow);
        grown.map_err(|_| CommandError::custom(EXHAUSTED))?;
        budget.attribute(self.namespace, self.bytes, bytes);
        self.bytes = bytes;
        Ok(())
    }

    /// Changes its size, even beyond the limit.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let Some(budget) = &self.budget else { return };
        let bytes = bytes / budget.step * budget.step;
        budget.change(self.namespace, self.bytes, bytes);
        self.bytes = bytes;
    }

    /// Counts it for another namespace from now on, even beyond that one's share.
    pub(crate) fn transfer(&mut self, namespace: u32) {
        if let Some(budget) = self.budget.as_ref().filter(|_| namespace != self.namespace) {
            *self = budget.charge(namespace, self.bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Copies arguments into one allocation of their own. As parsed they share the connection's read
/// buffer, and would keep all of it alive.
pub(crate) fn detach(args: &[Bytes]) -> Vec<Bytes> {
    let mut all = Bytes::from(args.concat());
    args.iter().map(|arg| all.split_to(arg.len())).collect()
}

/// The bytes that arguments take, with `overhead` for each.
pub(crate) fn bytes_of(args: &[Bytes], overhead: usize) -> usize {
    args.iter().map(|arg| arg.len() + overhead).sum()
}

/// Returns the memory of a table that has lost most of its entries, which nothing counts any more.
/// True if it has.
pub(crate) fn shrink<V>(table: &mut HashMap<Bytes, V>) -> bool {
    let is_sparse = table.capacity() > 64 && table.len() < table.capacity() / 4;
    if is_sparse {
        table.shrink_to_fit();
    }
    is_sparse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_holder_leaves_room_for_small_ones() {
        let budget = Budget::new(4 * MIB);
        let mut large = budget.reservation(0);
        assert!(large.try_resize(3 * MIB + STEP).is_err());
        large.try_resize(3 * MIB).unwrap();
        let mut small: Vec<Reservation> = (0..5).map(|_| budget.reservation(0)).collect();
        let granted: Vec<bool> = small.iter_mut().map(|it| it.try_resize(SMALL).is_ok()).collect();
        assert_eq!(granted, [true, true, true, true, false]);
        budget.reservation(0).try_resize(STEP - 1).unwrap();
        assert!(!budget.is_exceeded());

        let forced = budget.charge(0, 1);
        assert!(budget.is_exceeded());
        large.try_resize(2 * MIB).unwrap();
        drop((large, small, forced));
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_tenant_holds_at_most_what_it_leaves_free() {
        let budget = Budget::of_items(64);
        let take_all = |namespace| {
            let mut held = budget.reservation(namespace);
            (1..).find(|count| held.try_resize(*count).is_err());
            held
        };
        let mut all = [1, 2, 3, 0].map(take_all);
        assert_eq!([1, 2, 3, 0].map(|it| budget.held(it)), [32, 16, 8, 8]);
        all[0].transfer(2);
        assert_eq!([1, 2].map(|it| budget.held(it)), [0, 48]);
        drop(all);
        assert_eq!([1, 2, 3, 0].map(|it| budget.held(it)), [0; 4]);

        let huge = budget.reserve_any_size(1, 100).unwrap();
        assert!(budget.reserve_any_size(1, 1).is_none() && budget.reserve_any_size(2, 1).is_some());
        drop(huge);
    }

    #[test]
    fn detached_arguments_let_go_of_their_buffer() {
        let buffer = Bytes::from(b"SET  key".to_vec());
        let args = vec![buffer.slice(..3), buffer.slice(4..4), buffer.slice(5..)];
        let detached = detach(&args);
        assert_eq!(detached, args);
        drop(args);
        assert!(buffer.is_unique());
    }
}
