//! The threads of the pool: when one is woken or started, and what it does.
//!
//! A request wakes one thread, and each thread that takes a load wakes the next. So the
//! caller pays for one system call, and no threads are woken that would only wait for a core.
//!
//! Loads of clients run at a low priority. Those of the store do not: a follower whose apply waited
//! for such threads fell behind on busy cores. A thread cannot raise its priority again, so each
//! priority has its own threads.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::gauge::Gauge;
use super::queue::{Job, Queue};
use super::{Group, Load, Purpose, ReadPool};
use crate::engine::Engine;
use crate::misses::{blocks_read, bytes_read, timing_reads};
use crate::read_probe::ReadProbe;

/// A thread exits after this time without work.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// If no thread has taken a load for this long, the disk is slower than it was measured.
const OVERDUE: Duration = Duration::from_millis(2);

/// At the same priority, a hundred of them would keep the client threads from the cores.
const NICENESS: i32 = 10;

/// A load that reads this much has met a large row, because budgets stop all others earlier.
const LARGE_BYTES: u64 = 1 << 20;

const STACK_BYTES: usize = 512 << 10;

pub(super) struct Shared {
    pub(super) engine: Engine,
    pub(super) cores: usize,
    /// The nice value of the thread that made the pool.
    pub(super) base_niceness: i32,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    of_clients: Class,
    of_store: Class,
    pub(super) gauge: Gauge,
    /// Zero once the pool has stopped.
    pub(super) max_threads: usize,
    pub(super) workers: BTreeMap<u64, Worker>,
    pub(super) missed_commands: u64,
    pub(super) refusals: u64,
    pub(super) refused_at: Option<Instant>,
    pub(super) reminded_at: Option<Instant>,
    last_id: u64,
}

/// The loads and threads of one priority.
#[derive(Default)]
pub(super) struct Class {
    pub(super) queue: Queue,
    /// Threads that do not sleep.
    awake: usize,
    /// The threads that sleep. The last is woken first, so that the others can exit.
    idle: Vec<u64>,
    /// Threads that were woken and have not run yet.
    waking: usize,
    taken_at: Option<Instant>,
    /// When its threads were last sampled, and whether they were waiting for the disk.
    pub(super) sample: Option<(Instant, bool)>,
}

pub(super) struct Worker {
    pub(super) thread: JoinHandle<()>,
    pub(super) probe: Arc<ReadProbe>,
    pub(super) is_of_store: bool,
    /// The request whose load it runs. A strong reference would delay the request's end.
    pub(super) running: Option<(Weak<Group>, Purpose)>,
}

impl State {
    pub(super) fn new(max_threads: usize) -> State {
        State { max_threads, ..State::default() }
    }

    /// The class that runs the loads of a tenant.
    pub(super) fn class(&mut self, tenant: u32) -> &mut Class {
        if tenant == ReadPool::STORE { &mut self.of_store } else { &mut self.of_clients }
    }

    pub(super) fn queued(&self) -> usize {
        self.of_clients.queue.len() + self.of_store.queue.len()
    }

    /// Whether a load of this tenant's class needs a thread, and the disk calls for one.
    fn needs_thread(&mut self, tenant: u32, cores: usize) -> bool {
        let awake = self.of_clients.awake + self.of_store.awake;
        let is_full = awake >= self.max_threads || self.gauge.is_too_many(awake + 1);
        let wanted = cores * self.gauge.threads_per_core();
        let class = self.class(tenant);
        let is_overdue = || class.taken_at.is_some_and(|at| at.elapsed() > OVERDUE);
        // The first thread of a class is exempt from the limit: no other would wake it later.
        class.queue.len() > class.waking
            && (!is_full || class.awake == 0)
            && (class.awake < wanted || class.waking == 0 && is_overdue())
    }

    /// The next load for a thread that is awake. None if fewer threads should be.
    fn next_job(&mut self, tenant: u32) -> Option<Job> {
        let awake = self.class(tenant).awake;
        if self.gauge.is_too_many(awake) { None } else { self.class(tenant).queue.pop() }
    }

    fn set_running(&mut self, id: u64, group: Option<&Arc<Group>>) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.running = group.map(|group| (Arc::downgrade(group), group.purpose));
        }
    }
}

impl Shared {
    /// Wakes or starts a thread, if a tenant's class needs one.
    pub(super) fn wake(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, tenant: u32) {
        if !state.needs_thread(tenant, self.cores) {
            return;
        }
        let id = state.class(tenant).idle.pop().or_else(|| self.spawn(state, tenant));
        let thread = id.and_then(|id| state.workers.get(&id)).map(|it| it.thread.thread().clone());
        let class = state.class(tenant);
        if let Some(thread) = thread {
            class.awake += 1;
            class.waking += 1;
            MutexGuard::unlocked(state, || thread.unpark());
        } else if class.awake == 0 {
            // Without any thread, commands read their rows themselves.
            let dropped = std::mem::take(&mut class.queue);
            MutexGuard::unlocked(state, || drop(dropped));
        }
    }

    /// Starts a thread in a tenant's class, and returns its id.
    fn spawn(self: &Arc<Self>, state: &mut State, tenant: u32) -> Option<u64> {
        state.last_id += 1;
        let (shared, id) = (Arc::clone(self), state.last_id);
        let builder = thread::Builder::new().name("disk-read".into()).stack_size(STACK_BYTES);
        let (probe, is_of_store) = (ReadProbe::new(), tenant == ReadPool::STORE);
        let own_probe = Arc::clone(&probe);
        let thread = builder.spawn(move || shared.work(id, tenant, own_probe)).ok()?;
        state.workers.insert(id, Worker { thread, probe, is_of_store, running: None });
        Some(id)
    }

    fn work(self: Arc<Self>, id: u64, tenant: u32, probe: Arc<ReadProbe>) {
        probe.attach();
        if tenant != ReadPool::STORE {
            // On Linux it applies to this thread only. The value is absolute, because a thread
            // inherits that of the thread that started it, which is often another of the pool.
            let niceness = self.base_niceness + NICENESS;
            let _keeps_its_priority = rustix::process::setpriority_process(None, niceness);
        }
        let mut state = self.state.lock();
        while state.max_threads > 0 {
            let class = state.class(tenant);
            debug_assert!((1..=class.awake).contains(&class.waking), "a thread was not counted");
            class.waking -= 1;
            while let Some(job) = state.next_job(tenant) {
                self.run(&mut state, id, job);
            }
            let class = state.class(tenant);
            // A pool that has stopped meanwhile has forgotten its counts.
            class.awake = class.awake.saturating_sub(1);
            class.idle.push(id);
            let until = Instant::now() + IDLE_TIMEOUT;
            while state.max_threads > 0 && state.class(tenant).idle.contains(&id) {
                let Some(left) = until.checked_duration_since(Instant::now()) else {
                    state.class(tenant).idle.retain(|other| *other != id);
                    state.workers.remove(&id);
                    return;
                };
                MutexGuard::unlocked(&mut state, || thread::park_timeout(left));
            }
        }
    }

    fn run(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, id: u64, (load, group): Job) {
        if group.is_cancelled.load(Ordering::Relaxed) {
            return MutexGuard::unlocked(state, || drop((load, group)));
        }
        state.class(group.tenant).taken_at = Some(Instant::now());
        group.has_begun.store(true, Ordering::Relaxed);
        state.set_running(id, Some(&group));
        self.wake(state, group.tenant);
        let (Load { work, is_first }, purpose) = (load, group.purpose);
        let (more, blocks, bytes, wait) = MutexGuard::unlocked(state, || {
            // A load that panics has only failed to bring rows into memory.
            let run = || catch_unwind(AssertUnwindSafe(|| work(&self.engine))).unwrap_or_default();
            let (before, bytes_before) = (blocks_read(), bytes_read());
            let (mut more, wait) =
                if purpose == Purpose::Hint { (run(), Duration::ZERO) } else { timing_reads(run) };
            let blocks = blocks_read().saturating_sub(before);
            let bytes = bytes_read().saturating_sub(bytes_before);
            if bytes >= LARGE_BYTES && purpose != Purpose::Hint {
                // Each thread would hold such a row, and no cache would keep it. Reads can try
                // again in their turn, but writes must not run into the disk.
                group.is_cancelled.fetch_or(purpose == Purpose::Miss, Ordering::Relaxed);
                more = Load::in_series(more);
                self.engine.0.health.has_large_rows.store(true, Ordering::Relaxed);
            }
            // Otherwise the group is dropped here, which may wake its caller.
            ((!more.is_empty()).then_some((more, group)), blocks, bytes, wait)
        });
        state.set_running(id, None);
        if blocks > 0 && purpose != Purpose::Hint {
            state.gauge.record(blocks, bytes, wait, Instant::now());
            state.missed_commands += u64::from(is_first && purpose != Purpose::Apply);
        }
        let credit = &self.engine.0.credit;
        match purpose {
            // Where reads miss, writes may too.
            Purpose::Miss if blocks > 0 => credit.grant_one(),
            Purpose::Miss => {}
            _ => credit.record(is_first.into(), blocks),
        }
        if let Some((loads, group)) = more.filter(|_| state.max_threads > 0) {
            state.class(group.tenant).queue.push(&group, loads, purpose != Purpose::Hint);
        }
    }
}
