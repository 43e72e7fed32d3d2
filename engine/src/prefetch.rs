//! Threads that load rows into the row cache while their commands wait for the log.
//!
//! Apply runs on one thread per Region, so look-ups that miss the cache would wait for RocksDB, and
//! for the disk, one after the other. Here they run in parallel, and earlier.
//!
//! All decisions follow one measure, the recent time in RocksDB per fetched row. While the cache
//! has the rows it is zero, and nothing is queued. Otherwise a thread is woken for every [`SHARE`]
//! of queued work: for a few dozen rows in the page cache, or for a single one on a slow disk.
//!
//! The newest keys are served first. Apply fetches from the oldest on, so the two rarely repeat
//! each other's work. Nothing depends on these threads, and a full queue drops its keys.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::engine::Engine;
use crate::fetch::{RowKeys, fetch};
use crate::simulation::{self, Place};

/// Nanoseconds per row below which queueing a key costs more than it saves.
const WORTHWHILE: u64 = 250;

/// Nanoseconds of work for which a thread is woken, and which it takes at once.
const SHARE: u64 = 100_000;

/// Maximum number of queued [`Source`]s.
const MAX_SOURCES: usize = 64;

/// Work that yields keys, such as decoding a log entry.
type Source = Box<dyn FnOnce(&mut RowKeys) + Send>;

impl Engine {
    /// Loads rows into the row cache, on this thread. See [`Batch::fetch`](crate::Batch::fetch).
    pub fn fetch_all(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| {
            fetch(&self.0.db, &self.0.reads, &self.0.rows, family, keys);
        });
    }
}

/// A pool of prefetch threads, which start when they are first needed and end with it.
pub struct Prefetcher(Arc<Shared>);

struct Shared {
    engine: Engine,
    queue: Mutex<Queue>,
    wake: Condvar,
}

#[derive(Default)]
struct Queue {
    keys: RowKeys,
    sources: Vec<Source>,
    threads: Vec<JoinHandle<()>>,
    /// Zero once the pool has stopped.
    max_threads: usize,
    /// Threads that wait and have not been woken.
    idle: usize,
}

impl Prefetcher {
    /// A pool of up to this many threads. With none it does nothing.
    pub fn new(engine: &Engine, max_threads: usize) -> Prefetcher {
        let queue = Mutex::new(Queue { max_threads, ..Queue::default() });
        Prefetcher(Arc::new(Shared { engine: engine.clone(), queue, wake: Condvar::new() }))
    }

    /// Whether enough look-ups miss the row cache for prefetching to pay.
    #[inline]
    pub fn is_worthwhile(&self) -> bool {
        match simulation::simulator() {
            Some(simulator) => simulator.chooses(Place::Prefetch),
            None => self.0.cost() >= WORTHWHILE,
        }
    }

    /// Queues rows.
    pub fn submit(&self, keys: RowKeys) {
        if let Some(simulator) = simulation::simulator() {
            let engine = self.0.engine.clone();
            let fetch = move || simulation::with_stalls(|| engine.fetch_all(&keys));
            return simulator.spawn(Box::new(fetch));
        }
        self.0.add(&mut self.0.queue.lock(), keys);
    }

    /// Queues the rows that `source` names, which runs on one of the threads. `rows` estimates
    /// their number.
    pub fn submit_with(&self, rows: usize, source: impl FnOnce(&mut RowKeys) + Send + 'static) {
        let mut queue = self.0.queue.lock();
        // A source that is not worth a thread would hold its memory for an unknown time.
        if rows >= self.0.share() && queue.max_threads > 0 && queue.sources.len() < MAX_SOURCES {
            queue.sources.push(Box::new(source));
            self.0.wake(&mut queue);
        }
    }

    /// Drops what is queued, and waits for the threads to exit.
    pub fn stop(&self) {
        for thread in self.0.close() {
            // A thread that has panicked has only failed to load rows.
            let _ = thread.join();
        }
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Shared {
    fn cost(&self) -> u64 {
        self.engine.0.rows.fetch_cost.nanos()
    }

    /// The number of rows in a [`SHARE`].
    fn share(&self) -> usize {
        usize::try_from(SHARE / self.cost().max(WORTHWHILE)).unwrap_or(1).max(1)
    }

    fn add(self: &Arc<Self>, queue: &mut Queue, mut keys: RowKeys) {
        if queue.keys.is_full() {
            // Apply has passed most of them.
            queue.keys.clear();
        }
        if queue.max_threads > 0 {
            keys.move_last(keys.len(), &mut queue.keys);
            self.wake(queue);
        }
    }

    /// Wakes or starts threads until each has about one share of the queue.
    fn wake(self: &Arc<Self>, queue: &mut Queue) {
        let wanted = (queue.keys.len() / self.share() + queue.sources.len()).min(queue.max_threads);
        for _ in queue.threads.len().saturating_sub(queue.idle)..wanted {
            if queue.idle > 0 {
                queue.idle -= 1;
                self.wake.notify_one();
            } else {
                let (shared, builder) = (Arc::clone(self), thread::Builder::new());
                // Without the thread, apply loads the rows.
                queue.threads.extend(builder.name("prefetch".into()).spawn(move || shared.work()));
            }
        }
    }

    fn work(self: Arc<Self>) {
        let (mut queue, mut keys) = (self.queue.lock(), RowKeys::default());
        while queue.max_threads > 0 {
            if let Some(source) = queue.sources.pop() {
                let mut named = RowKeys::default();
                MutexGuard::unlocked(&mut queue, || source(&mut named));
                self.add(&mut queue, named);
            } else if queue.keys.is_empty() {
                queue.idle += 1;
                self.wake.wait(&mut queue);
            } else {
                queue.keys.move_last(self.share(), &mut keys);
                MutexGuard::unlocked(&mut queue, || self.engine.fetch_all(&keys));
                keys.clear();
            }
        }
    }

    fn close(&self) -> Vec<JoinHandle<()>> {
        let queue = std::mem::take(&mut *self.queue.lock());
        self.wake.notify_all();
        queue.threads
    }
}

impl std::fmt::Debug for Prefetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Prefetcher({} ns per row)", self.0.cost())
    }
}

#[cfg(test)]
mod tests;
