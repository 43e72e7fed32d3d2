//! What a store keeps in memory about spanning transactions, and about those who wait for them.
//!
//! None of it is needed for atomicity. It decides who goes first, and saves aborts.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::key::decode_metadata_prefix;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_encoding::spanning::{TransactionId, region_lock_namespace, region_lock_prefix};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard, RwLock};
use tokio::time::Instant;

use super::groups::Queue;
use crate::command::declare::keys::keys;
use crate::keyspace::lock_index::LockIndex;
use crate::machine::LogCommand;

/// Maximum entries of the tables that only give hints, and the longest key in them.
const MAX_HINTS: usize = 256;
const MAX_HINT_BYTES: usize = 1024;

/// A key stops counting as contended after this time without a wait.
const CONTENDED_FOR: Duration = Duration::from_secs(60);

/// See the module. Keys are given by their rows in `metadata`.
#[derive(Default)]
pub(crate) struct Contention {
    /// That of the store's engine.
    pub(crate) locks: OnceLock<Arc<LockIndex>>,
    /// The attempts that this store coordinates. The sweeper leaves their locks alone.
    pub(crate) running: Mutex<BTreeSet<TransactionId>>,
    /// Those of them that move many rows. Reads wait for them without a limit.
    pub(crate) large: Mutex<BTreeSet<TransactionId>>,
    latches: Mutex<BTreeMap<Bytes, Arc<tokio::sync::Mutex<()>>>>,
    /// Those who wait for a latch, and may share the transaction that gets it.
    pub(crate) queue: Queue,
    /// With the number of their claims.
    claimed: Mutex<BTreeMap<Claimed, usize>>,
    /// Notified when a claim ends.
    pub(crate) unclaimed: Notify,
    /// By the hash of a request: the locked key that has ended its last run.
    met: Mutex<BTreeMap<u64, Bytes>>,
    /// The number of waits for a key, and the time of the last.
    contended: Mutex<BTreeMap<Bytes, (u64, Instant)>>,
    /// Each Commit shares it, and a cut takes it alone.
    pub(crate) commits: Arc<RwLock<()>>,
    /// Notified when a tool has its cut.
    pub(crate) cut_taken: Arc<Notify>,
    /// Set by tests that count commits, which a pause of the machine must not add to.
    #[cfg(test)]
    pub(crate) has_no_time_slice: std::sync::atomic::AtomicBool,
    pub(crate) committed: AtomicU64,
    pub(crate) aborted: AtomicU64,
    pub(crate) waits: AtomicU64,
    /// The age of the oldest lock or record in a Region that is led here, as of the last sweep.
    pub(crate) oldest_ms: AtomicU64,
}

/// What a request has waited for, and gets before any transaction locks it again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claimed {
    /// For a flush: a Region's keys in a namespace. Older transactions have a moment to finish.
    Region {
        first_slot: u16,
        owner: u32,
        since_us: u64,
    },
    Key(Bytes),
}

impl Claimed {
    /// A key. That of a Region lock names its holder, but a claim holds against every later one.
    pub(crate) fn key(key: &Bytes) -> Claimed {
        match region_lock_namespace(key).zip(decode_metadata_prefix(key).ok()) {
            Some((namespace, (slot, _))) => {
                Claimed::Key(region_lock_prefix(slot, namespace).into())
            }
            None => Claimed::Key(key.clone()),
        }
    }
}

/// The claims of one request, until it is dropped.
pub(crate) struct Claims<'a>(&'a Contention, Vec<Claimed>);

/// The turn of one transaction on its keys, among those of this store.
pub(crate) struct Latches<'a> {
    contention: &'a Contention,
    keys: Vec<Bytes>,
    held: Vec<OwnedMutexGuard<()>>,
}

impl Contention {
    /// Whether the declared keys of a request may be locked.
    #[inline]
    pub(super) fn concerns(&self, requests: &[LogCommand]) -> bool {
        self.locks.get().filter(|locks| !locks.is_empty()).is_some_and(|locks| {
            let calls = requests.iter().flat_map(LogCommand::calls);
            let mut keys = calls.flat_map(|(command, args)| keys(command.keys, args));
            keys.any(|key| locks.may_be_locked(slot_of(key)))
        })
    }

    /// Waits for the earlier transactions of this store on these keys. Their order rules out a
    /// deadlock.
    pub(crate) async fn latch(&self, keys: &BTreeSet<Bytes>) -> Latches<'_> {
        let mut latches = Latches { contention: self, keys: Vec::new(), held: Vec::new() };
        for key in keys {
            latches.keys.push(key.clone());
            let latch = Arc::clone(self.latches.lock().entry(key.clone()).or_default());
            if Arc::strong_count(&latch) > 2 {
                self.count_wait(key);
            }
            latches.held.push(latch.lock_owned().await);
        }
        latches
    }

    /// No claims yet.
    pub(crate) fn claims(&self) -> Claims<'_> {
        Claims(self, Vec::new())
    }

    /// Whether a request has claimed any of these keys.
    pub(crate) fn is_claimed(&self, keys: &[Bytes]) -> bool {
        let claimed = self.claimed.lock();
        !claimed.is_empty() && keys.iter().any(|it| claimed.contains_key(&Claimed::key(it)))
    }

    /// Whether a flush of a Region has waited since before this time.
    pub(crate) fn is_flushing(&self, slots: SlotRange, owner: u32, before_us: u64) -> bool {
        let since = |since_us| Claimed::Region { first_slot: slots.start, owner, since_us };
        self.claimed.lock().range(since(0)..since(before_us)).next().is_some()
    }

    /// Notes that a request has met a lock. It may not have declared that key.
    pub(super) fn note_met(&self, request: &LogCommand, key: Bytes) {
        let (hash, mut met) = (hash(request), self.met.lock());
        if met.len() >= MAX_HINTS {
            met.clear();
        }
        met.extend((key.len() <= MAX_HINT_BYTES).then_some((hash, key)));
    }

    /// Takes that key, for the request's next run.
    pub(crate) fn take_met(&self, request: &LogCommand) -> Option<Bytes> {
        let hash = hash(request);
        self.met.lock().remove(&hash)
    }

    /// Counts a wait for a key.
    pub(crate) fn count_wait(&self, key: &[u8]) {
        self.waits.fetch_add(1, Ordering::Relaxed);
        if region_lock_namespace(key).is_some() {
            return;
        }
        let (key, now) = (key.get(..MAX_HINT_BYTES).unwrap_or(key), Instant::now());
        let mut contended = self.contended.lock();
        if contended.len() >= MAX_HINTS {
            // Rare keys make room, and frequent ones lose little.
            contended.values_mut().for_each(|(waits, _)| *waits /= 2);
            contended.retain(|_, (waits, _)| *waits > 0);
        }
        let (waits, last) = contended.entry(Bytes::copy_from_slice(key)).or_insert((0, now));
        *waits = if now - *last < CONTENDED_FOR { *waits + 1 } else { 1 };
        *last = now;
    }

    /// The keys that were waited for lately, with the number of waits. The most come first.
    pub(crate) fn contended(&self) -> Vec<(Bytes, u64)> {
        let contended = self.contended.lock();
        let recent = contended.iter().filter(|(_, (_, last))| last.elapsed() < CONTENDED_FOR);
        let mut keys = Vec::from_iter(recent.map(|(key, (waits, _))| (key.clone(), *waits)));
        keys.sort_by_key(|(_, waits)| std::cmp::Reverse(*waits));
        keys
    }
}

fn hash(request: &LogCommand) -> u64 {
    let mut hasher = DefaultHasher::new();
    let words = request.calls().flat_map(|(_, args)| args).take(64);
    words.for_each(|word| (word.len(), word.get(..128).unwrap_or(word)).hash(&mut hasher));
    hasher.finish()
}

impl Claims<'_> {
    pub(crate) fn add(&mut self, claimed: Claimed) {
        *self.0.claimed.lock().entry(claimed.clone()).or_default() += 1;
        self.1.push(claimed);
    }
}

impl Drop for Claims<'_> {
    fn drop(&mut self) {
        for claim in &self.1 {
            let mut claimed = self.0.claimed.lock();
            match claimed.get_mut(claim) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(claimed.remove(claim)),
            }
        }
        if !self.1.is_empty() {
            self.0.unclaimed.notify_waiters();
        }
    }
}

impl Drop for Latches<'_> {
    fn drop(&mut self) {
        self.held.clear();
        let mut latches = self.contention.latches.lock();
        for key in &self.keys {
            if latches.get(key).is_some_and(|latch| Arc::strong_count(latch) == 1) {
                latches.remove(key);
            }
        }
    }
}
