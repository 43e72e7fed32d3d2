//! The threads of a store that wait for the disk, so that no thread does that serves others.
//!
//! Any [`Load`] may be dropped. Its command then reads what is missing itself.
//!
//! The number of threads follows the measured time of a read: one per core while files are in the
//! page cache, and dozens on a network volume.

mod disk_wait;
mod gauge;
mod hint;
#[cfg(test)]
mod hint_tests;
mod queue;
#[cfg(test)]
mod tests;
mod threads;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use self::threads::{Shared, State};
use crate::engine::Engine;
use crate::rocks::misses::MissCounter;
use crate::simulation::{self, Place, Simulator};

type Work = Box<dyn FnOnce(&Engine) -> Vec<Load> + Send>;

/// A bounded amount of reading. It returns the loads that follow from what it has found.
pub struct Load {
    work: Work,
    /// Whether it stands for its command in the counts.
    pub is_first: bool,
}

impl Load {
    /// A load that does this.
    pub fn new(work: impl FnOnce(&Engine) -> Vec<Load> + Send + 'static) -> Load {
        Load { work: Box::new(work), is_first: false }
    }

    /// A load from which no other follows.
    pub fn last(work: impl FnOnce(&Engine) + Send + 'static) -> Load {
        Load::new(|engine| {
            work(engine);
            Vec::new()
        })
    }

    /// Runs it on this thread, and returns the loads that follow.
    pub fn run(self, engine: &Engine) -> Vec<Load> {
        (self.work)(engine)
    }
}

/// Why rows are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A read has missed them.
    Miss,
    /// A client's command is about to run on a thread that would wait for them.
    Advance,
    /// An entry without a client here is about to be applied.
    Apply,
    /// Nobody waits for them.
    Hint,
}

/// The loads of one request share it, so it is dropped after the last.
struct Group {
    tenant: u32,
    purpose: Purpose,
    /// Whether a thread has taken one of its loads.
    has_begun: AtomicBool,
    /// Whether its further loads are dropped.
    is_cancelled: AtomicBool,
    _done: Box<dyn Send + Sync>,
}

/// A request in the pool.
pub struct Ticket(Weak<Group>);

/// What a pool has done, and is doing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadPoolStats {
    /// Commands of clients that have waited while a file was read.
    pub missed_commands: u64,
    /// Blocks read from files.
    pub blocks: u64,
    /// The recent time per block.
    pub wait: Duration,
    /// Loads that wait for a thread.
    pub queued: usize,
    /// Loads in progress.
    pub running: usize,
    /// The age of the oldest file read that one of them waits for.
    pub oldest: Duration,
    /// For how long the disk has had reads, and finished none.
    pub stalled: Duration,
    /// Requests that were refused because the disk took too long.
    pub refusals: u64,
    /// The age of the last of them.
    pub last_refusal: Option<Duration>,
}

/// A pool of threads, which start when they are needed and end with it.
pub struct ReadPool(Arc<Shared>);

impl Engine {
    /// For work that waits for the disk outside the pool: its misses turn
    /// [`ReadPool::loads_in_advance`] on.
    pub fn count_misses(&self) -> MissCounter<'_> {
        self.0.credit.counter()
    }

    /// Notes that so many commands were loaded in advance, and needed no file.
    pub fn count_hits(&self, commands: u64) {
        self.0.credit.record(commands, 0);
    }

    /// Whether a load has met a large row. A load that only guesses should then check sizes first.
    pub fn has_large_rows(&self) -> bool {
        self.0.health.has_large_rows.load(Ordering::Relaxed)
    }
}

impl ReadPool {
    /// Maximum threads of a store.
    pub const MAX_THREADS: usize = 256;

    /// The tenant of work that the store does for itself.
    pub const STORE: u32 = u32::MAX;

    /// A pool that runs up to this many loads at once, or one more so that clients and the store
    /// each have one. With none it loads nothing.
    pub fn new(engine: &Engine, max_threads: usize) -> ReadPool {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let state = Mutex::new(State { max_threads, ..State::default() });
        let base_niceness = rustix::process::getpriority_process(None).unwrap_or(0);
        ReadPool(Arc::new(Shared { engine: engine.clone(), cores, base_niceness, state }))
    }

    /// The engine whose rows it loads.
    #[inline]
    pub fn engine(&self) -> &Engine {
        &self.0.engine
    }

    /// Whether commands that cannot try memory first, such as writes, should wait for loads. That
    /// is so while they miss, unless the files are in the page cache.
    #[inline]
    pub fn loads_in_advance(&self) -> bool {
        let may_be_slow = |it: &State| it.max_threads > 0 && !it.gauge.is_fast(Instant::now());
        match simulation::simulator() {
            Some(simulator) => simulator.chooses(Place::Prefetch),
            None => self.engine().0.credit.is_left() && may_be_slow(&self.0.state.lock()),
        }
    }

    /// Whether the recent file reads have come from the page cache, so that none is worth
    /// overlapping with another.
    pub fn has_fast_disk(&self) -> bool {
        match simulation::simulator() {
            Some(simulator) => !simulator.chooses(Place::Prefetch),
            None => self.0.state.lock().gauge.is_fast(Instant::now()),
        }
    }

    /// Notes that a request has given up waiting.
    pub fn count_refusal(&self) {
        // A load that hangs earns nothing, yet the next write would hang too.
        self.engine().0.credit.record(0, u64::MAX);
        let mut state = self.0.state.lock();
        state.counts.refusals += 1;
        state.refused_at = Some(Instant::now());
    }

    /// Whether a tenant is within its share of the queue.
    pub fn has_room(&self, tenant: u32) -> bool {
        self.0.state.lock().class(tenant).queue.has_room(tenant)
    }

    /// Queues loads. `done` is dropped when they, and those that follow from them, have ended.
    pub fn submit(
        &self,
        (tenant, purpose): (u32, Purpose),
        loads: Vec<Load>,
        done: impl Send + Sync + 'static,
    ) -> Ticket {
        let (has_begun, is_cancelled) = Default::default();
        let group =
            Arc::new(Group { tenant, purpose, has_begun, is_cancelled, _done: Box::new(done) });
        if let Some(simulator) = simulation::simulator() {
            simulate(simulator, self.engine(), loads, &group);
        } else if let mut state = self.0.state.lock()
            && state.max_threads > 0
        {
            state.class(tenant).queue.push(&group, loads, false);
            self.0.wake(&mut state, tenant);
        }
        Ticket(Arc::downgrade(&group))
    }

    /// Adds a thread if all are stuck. For a request that has waited for the disk for a while.
    pub fn remind(&self, tenant: u32) {
        // Clients' writes must not run into a disk that may hang. Apply waits for it either way.
        if tenant != Self::STORE {
            self.engine().0.credit.grant_one();
            self.engine().0.credit.record(0, 1);
        }
        let mut state = self.0.state.lock();
        state.reminded_at = Some(Instant::now());
        self.0.wake(&mut state, tenant);
    }

    /// Whether requests have lately waited for the disk.
    pub fn is_behind(&self) -> bool {
        self.0.state.lock().reminded_at.is_some_and(|at| at.elapsed() < Duration::from_secs(1))
    }

    /// Drops the loads of a request that have not begun.
    pub fn cancel(&self, ticket: &Ticket) {
        if let Some(group) = ticket.0.upgrade() {
            self.0.state.lock().class(group.tenant).queue.cancel(&group);
        }
    }

    /// The current numbers.
    pub fn stats(&self) -> ReadPoolStats {
        let (running, oldest) = self.in_progress();
        let state = self.0.state.lock();
        ReadPoolStats {
            wait: state.gauge.wait,
            queued: state.classes.iter().map(|class| class.queue.len).sum(),
            running,
            oldest,
            stalled: state.gauge.measured_at.map_or(oldest, |at| oldest.min(at.elapsed())),
            last_refusal: state.refused_at.map(|at| at.elapsed()),
            ..state.counts
        }
    }

    /// Drops what is queued, and waits for the threads to exit.
    pub fn stop(&self) {
        let state = std::mem::take(&mut *self.0.state.lock());
        let workers = state.classes.into_iter().flat_map(|class| class.workers.into_values());
        let mut threads = Vec::from_iter(workers.map(|it| it.thread));
        // A load may hold the last owner of the pool, and its thread cannot wait for itself.
        threads.retain(|it| it.thread().id() != std::thread::current().id());
        threads.iter().for_each(|it| it.thread().unpark());
        for thread in threads {
            let _panicked = thread.join();
        }
    }
}

impl Drop for ReadPool {
    /// The threads hold the engine. If one of them closed it while the process exits, RocksDB would
    /// abort.
    fn drop(&mut self) {
        self.stop();
    }
}

/// Gives each load a simulated thread, so that a seed delays and reorders them.
fn simulate(simulator: &dyn Simulator, engine: &Engine, loads: Vec<Load>, group: &Arc<Group>) {
    for load in loads {
        let (engine, group, mut loads) = (engine.clone(), Arc::clone(group), vec![load]);
        simulator.spawn(Box::new(move || {
            while let Some(load) = loads.pop() {
                simulation::with_stalls(|| {
                    simulation::stall(Place::Load);
                    loads.extend(load.run(&engine));
                });
            }
            drop(group);
        }));
    }
}
