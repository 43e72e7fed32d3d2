//! What the indexer and the searches of a store share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use neokv_encoding::catalog::Catalog;
use neokv_encoding::key::UserKey;
use neokv_encoding::search::Queue;
use neokv_engine::FrozenEngine;
use neokv_search::{Cache, Index, Memory};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::search_cursors::Cursors;
use crate::catalog::indexes::{Recent, Uses};
use crate::process::budget::{Budget, Shares};
use crate::state::changed_keys::backlog::{Backlog, PartId};

/// Writes never wait for a queue of at most this many keys.
pub(crate) const MIN_QUEUE_LIMIT: usize = 8;

/// The limit until a pass has measured the rate.
const FIRST_QUEUE_LIMIT: usize = 256;

/// The bytes of large writes between two passes. As text they take about a second to index.
const MAX_ADMITTED_BYTES: usize = 1 << 20;

/// A stored namespace, and the number of an index.
pub(crate) type IndexId = (u32, u64);

/// The indexes of a store in one state.
pub(crate) type IndexMap = Arc<BTreeMap<IndexId, Arc<Index>>>;

pub(crate) struct Indexes {
    /// Held during a pass.
    pub(crate) indexer: Arc<tokio::sync::Mutex<Indexer>>,
    /// What the running pass has begun with.
    pub(crate) before_pass: Mutex<Weak<View>>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) recent: Recent,
    pub(crate) uses: Uses,
    /// Starts the next pass at once.
    pub(crate) wake: Notify,
    /// Signals the end of a pass.
    pub(crate) passed: Notify,
    /// The queued keys above which their writers wait.
    pub(crate) queue_limit: AtomicUsize,
    /// The keys of the writers that have stopped waiting since the last pass.
    admitted: AtomicUsize,
    /// The bytes of the large writes that have gone on since then.
    admitted_bytes: AtomicUsize,
    /// The keys that were indexed from the backlog.
    pub(crate) worked_off: AtomicU64,
    /// The number that `worked_off` must reach for the last writer in line.
    last_ticket: AtomicU64,
    /// The indexes whose documents are being deleted; see [`Indexes::neglect`].
    pub(crate) neglected: Mutex<Vec<IndexId>>,
    /// The indexes that have stale slots; `None` while no index is open.
    pub(crate) backfilling: Mutex<Option<Vec<Arc<Index>>>>,
    pub(crate) status: Mutex<Status>,
    /// The batches of writes that have waited.
    pub(crate) throttled: AtomicU64,
    /// The memory of all searches and cursors.
    pub(crate) budget: Arc<Budget>,
    /// Searches that have found no room in it try again one at a time.
    pub(crate) memory_queue: tokio::sync::Mutex<()>,
    pub(crate) cursors: Cursors,
}

/// What a pass leaves to the next.
#[derive(Default)]
pub(crate) struct Indexer {
    /// `None` before the first pass and after one that failed: the rows must be read again.
    pub(crate) open: Option<Open>,
    /// The result of the last pass, while searches use it.
    pub(crate) last: Weak<View>,
    pub(crate) turns: Turns,
}

/// How far catching up has come.
#[derive(Default)]
pub(crate) struct Turns {
    /// The namespace that had the last turn.
    pub(crate) last_namespace: u32,
    /// For namespaces with a quota: when they get a turn even without spare run time.
    pub(crate) due_at: BTreeMap<u32, Instant>,
    /// For parts of the backlog whose next key is in some indexes already: the first that lacks it.
    pub(crate) resume_at: BTreeMap<PartId, IndexId>,
}

/// The indexes of a store, and what they were opened for.
pub(crate) struct Open {
    pub(crate) indexes: IndexMap,
    pub(crate) catalog: Arc<Catalog>,
    /// The order of the databases.
    pub(crate) order: u64,
}

/// Keys, and indexes that describe exactly them, apart from stale slots and what still waits.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) keys: Arc<FrozenEngine>,
    /// The state with the index rows. It is a later one if a pass has written any.
    pub(crate) rows: Arc<FrozenEngine>,
    pub(crate) indexes: IndexMap,
    pub(crate) backlog: Backlog,
    /// Empty, except in the view from before a pass.
    pub(crate) queue: Queue,
}

impl View {
    /// The keys that an index still lacks, outside its stale slots. A queued range counts as one.
    pub(crate) fn waiting_for(&self, index: &Index) -> u64 {
        let namespace = index.id().0;
        let definition = index.definition();
        let parts = self.backlog.parts_under(namespace, definition.prefixes());
        let put_off: usize = parts.map(|(_, keys)| keys).sum();
        let keys = self.queue.keys.iter().filter_map(|row| UserKey::decode_metadata(row).ok());
        let keys = keys.filter(|it| it.namespace == namespace && definition.covers(&it.key));
        let ranges = self.queue.stale.iter().filter(|(owner, _)| *owner == namespace);
        (put_off + keys.count() + ranges.count()) as u64
    }
}

/// How the indexes of this store stood after the last pass.
#[derive(Clone, Copy, Default)]
pub(crate) struct Status {
    pub(crate) indexes: u64,
    pub(crate) documents: u64,
    pub(crate) failures: u64,
    /// Summed over all indexes.
    pub(crate) stale_slots: u64,
    /// The last instant at which all earlier writes were indexed.
    pub(crate) current_at: Option<Instant>,
    /// Whether the pass has given an index a turn to catch up.
    pub(crate) is_catching_up: bool,
}

/// See [`Indexes::neglect`].
pub(crate) struct Neglect<'a> {
    indexes: &'a Indexes,
    index: IndexId,
}

impl Drop for Neglect<'_> {
    fn drop(&mut self) {
        let mut neglected = self.indexes.neglected.lock();
        // Only one entry, because another client may be dropping the same index.
        if let Some(at) = neglected.iter().position(|it| *it == self.index) {
            neglected.swap_remove(at);
        }
    }
}

impl Default for Indexes {
    fn default() -> Indexes {
        Indexes::new(&Shares::default())
    }
}

impl Indexes {
    pub(crate) fn new(shares: &Shares) -> Indexes {
        Indexes {
            indexer: Arc::default(),
            before_pass: Mutex::default(),
            cache: Cache::new(shares.graphs),
            recent: Recent::default(),
            uses: Uses::default(),
            wake: Notify::new(),
            passed: Notify::new(),
            queue_limit: AtomicUsize::new(FIRST_QUEUE_LIMIT),
            admitted: AtomicUsize::new(0),
            admitted_bytes: AtomicUsize::new(0),
            worked_off: AtomicU64::new(0),
            last_ticket: AtomicU64::new(0),
            neglected: Mutex::default(),
            backfilling: Mutex::default(),
            status: Mutex::default(),
            throttled: AtomicU64::new(0),
            budget: Budget::new(shares.searches),
            memory_queue: tokio::sync::Mutex::default(),
            cursors: Cursors::new(shares),
        }
    }

    /// Whether writers of indexed keys must wait while this many are queued.
    pub(crate) fn is_behind(&self, queued: usize) -> bool {
        queued > self.queue_limit.load(Ordering::Relaxed)
    }

    /// Whether a waiting writer of `keys` may go on. Those before it count although they may not be
    /// queued yet, or else all would go on at once.
    pub(crate) fn admit(&self, queued: usize, keys: usize) -> bool {
        let add = |before: usize| (!self.is_behind(queued + before)).then_some(before + keys);
        self.admitted.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// Until the result is dropped, passes leave an index wholly stale instead of updating it.
    pub(crate) fn neglect(&self, index: IndexId) -> Neglect<'_> {
        self.neglected.lock().push(index);
        Neglect { indexes: self, index }
    }

    /// Whether another large write may go on before the next pass.
    pub(crate) fn has_room_for_bytes(&self) -> bool {
        self.admitted_bytes.load(Ordering::Relaxed) < MAX_ADMITTED_BYTES
    }

    /// Counts a write that goes on.
    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Puts a writer in line until the backlog has lost this many keys, after those before it.
    pub(crate) fn take_ticket(&self, keys: usize) -> u64 {
        self.last_ticket.fetch_max(self.worked_off.load(Ordering::Relaxed), Ordering::Relaxed);
        self.last_ticket.fetch_add(keys as u64, Ordering::Relaxed) + keys as u64
    }

    /// Whether the writer with this ticket may go on.
    pub(crate) fn is_due(&self, ticket: u64) -> bool {
        self.worked_off.load(Ordering::Relaxed) >= ticket
    }

    /// The backlog is gone, so the writers of the next one wait behind nobody.
    pub(crate) fn forget_tickets(&self) {
        self.last_ticket.store(0, Ordering::Relaxed);
    }

    /// Lets the waiting writers ask again.
    pub(crate) fn admit_more(&self) {
        self.admitted.store(0, Ordering::Relaxed);
        self.admitted_bytes.store(0, Ordering::Relaxed);
        self.passed.notify_waiters();
    }

    /// Whether waiting for a pass may help, which it does not while passes fail.
    pub(crate) fn is_working(&self) -> bool {
        self.queue_limit.load(Ordering::Relaxed) != usize::MAX
    }

    /// The memory for one search of a namespace.
    pub(crate) fn memory(&self, owner: u32, max_bytes: u64) -> Memory {
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        // Beside a few small searches it reaches its own limit before that of the budget. So one
        // that can never fit is told so, and does not retry.
        let attainable = self.budget.largest(owner) / 8 * 7;
        let mut reservation = self.budget.reservation(owner);
        let reserve = move |bytes| reservation.try_resize(bytes).is_ok();
        Memory::new(max_bytes.min(attainable), reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_searches_of_a_tenant_leave_half_of_the_budget_to_the_others() {
        const STEP: usize = 64 << 10;
        let shares = Shares { searches: 64 * STEP, ..Shares::default() };
        let indexes = Indexes::new(&shares);
        let search = |owner| {
            let mut held = indexes.memory(owner, u64::MAX).empty();
            held.grow(STEP).ok().map(|()| held)
        };
        let held = [7, 8, 0].map(|owner| Vec::from_iter(std::iter::from_fn(|| search(owner))));
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 16]);
        drop(held);
        assert!(search(7).is_some());
    }
}
