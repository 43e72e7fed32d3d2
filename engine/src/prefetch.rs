//! Loads rows into the row cache while their commands wait for the log.
//!
//! A look-up in RocksDB takes microseconds even if it needs no disk, and apply has one thread per
//! Region. So the [`ReadPool`] makes them on other cores, and earlier. Nobody waits for it.
//!
//! All decisions follow one measure, the recent time in RocksDB per fetched row. While the cache
//! has the rows it is zero, and nothing is queued. Otherwise there is a load for every [`SHARE`] of
//! queued work.
//!
//! The newest keys are served first. Apply fetches from the oldest on, so the two rarely repeat
//! each other's work. A full queue drops its keys.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::Engine;
use crate::fetch::{RowKeys, fetch};
use crate::read_pool::{Load, Purpose, ReadPool};
use crate::simulation::{self, Place};

/// Nanoseconds per row below which queueing a key costs more than it saves.
const WORTHWHILE: u64 = 250;

/// Nanoseconds of work for which a thread is woken, and which it takes at once.
const SHARE: u64 = 100_000;

/// Maximum number of queued sources of keys.
const MAX_SOURCES: usize = 64;

impl Engine {
    /// Loads rows into the row cache, on this thread. See [`Batch::fetch`](crate::Batch::fetch).
    pub fn fetch_all(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| {
            fetch(&self.0.db, &self.0.reads, &self.0.rows, family, keys);
        });
    }

    /// The same for those of the rows that need no disk read.
    #[doc(hidden)]
    pub fn fetch_cached(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| {
            fetch(&self.0.db, &self.0.cached_reads, &self.0.rows, family, keys);
        });
    }
}

/// A pool of prefetch threads, which start when they are first needed and end with it.
pub struct Prefetcher {
    pool: ReadPool,
    queue: Arc<Queue>,
    /// Each queued source holds a clone.
    sources: Arc<()>,
}

struct Queue {
    keys: Mutex<RowKeys>,
    /// Each load that takes keys holds a clone.
    takers: Arc<()>,
    max_takers: usize,
}

impl Prefetcher {
    /// A pool of up to this many threads. With none it does nothing.
    pub fn new(engine: &Engine, max_threads: usize) -> Prefetcher {
        let (pool, (keys, takers, sources)) = (ReadPool::new(engine, max_threads), <_>::default());
        let queue = Arc::new(Queue { keys, takers, max_takers: 2 * pool.cores() });
        Prefetcher { pool, queue, sources }
    }

    /// Its threads.
    #[doc(hidden)]
    #[inline]
    pub fn pool(&self) -> &ReadPool {
        &self.pool
    }

    /// Whether enough look-ups miss the row cache for prefetching to pay.
    #[inline]
    pub fn is_worthwhile(&self) -> bool {
        match simulation::simulator() {
            Some(simulator) => simulator.chooses(Place::Prefetch),
            None => cost(self.pool.engine()) >= WORTHWHILE,
        }
    }

    /// Queues rows.
    pub fn submit(&self, keys: RowKeys) {
        self.start(self.queue.add(self.pool.engine(), keys));
    }

    /// Queues the rows that `source` names, which runs on one of the threads. `rows` estimates
    /// their number.
    pub fn submit_with(&self, rows: usize, source: impl FnOnce(&mut RowKeys) + Send + 'static) {
        if rows >= share(self.pool.engine()) && Arc::strong_count(&self.sources) <= MAX_SOURCES {
            let (queue, counted) = (Arc::clone(&self.queue), Arc::clone(&self.sources));
            self.start(vec![Load::new(move |engine| {
                let (mut keys, _counted) = (RowKeys::default(), counted);
                source(&mut keys);
                queue.add(engine, keys)
            })]);
        }
    }

    fn start(&self, loads: Vec<Load>) {
        if !loads.is_empty() {
            self.pool.submit((ReadPool::STORE, Purpose::Hint), loads, ());
        }
    }

    /// Drops what is queued, and waits for the threads to exit.
    pub fn stop(&self) {
        self.pool.stop();
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        self.queue.keys.lock().clear();
    }
}

fn cost(engine: &Engine) -> u64 {
    engine.0.rows.fetch_cost.nanos()
}

/// The number of rows in a [`SHARE`].
fn share(engine: &Engine) -> usize {
    usize::try_from(SHARE / cost(engine).max(WORTHWHILE)).unwrap_or(1).max(1)
}

impl Queue {
    /// Adds keys, and returns the further loads with which each has about one share.
    fn add(self: &Arc<Self>, engine: &Engine, mut keys: RowKeys) -> Vec<Load> {
        let mut queued = self.keys.lock();
        if queued.is_full() {
            // Apply has passed most of them.
            queued.clear();
        }
        keys.move_last(keys.len(), &mut queued);
        let wanted = (queued.len() / share(engine)).min(self.max_takers);
        let missing = (wanted + 1).saturating_sub(Arc::strong_count(&self.takers));
        // A simulation has few keys, and must not depend on the machine.
        (0..if simulation::is_active() { 1 } else { missing }).map(|_| self.taker()).collect()
    }

    /// A load of the newest share of the keys. Another follows it while there are any.
    fn taker(self: &Arc<Self>) -> Load {
        let (queue, counted) = (Arc::clone(self), Arc::clone(&self.takers));
        Load::new(move |engine| {
            let (mut keys, _counted) = (RowKeys::default(), counted);
            queue.keys.lock().move_last(share(engine), &mut keys);
            engine.fetch_all(&keys);
            Vec::from_iter((!queue.keys.lock().is_empty()).then(|| queue.taker()))
        })
    }
}

impl std::fmt::Debug for Prefetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Prefetcher({} ns per row)", cost(self.pool.engine()))
    }
}

#[cfg(test)]
mod tests;
