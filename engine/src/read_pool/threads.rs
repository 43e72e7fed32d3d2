//! The threads of the pool: when one is woken or started, and what it does.
//!
//! A request wakes one thread, and each thread that takes a load wakes the next. So the
//! caller pays for one system call, and no threads are woken that would only wait for a core.
//!
//! Loads of clients run at a low priority. Those of the store do not: a follower whose apply waited
//! for such threads fell behind on busy cores. A thread cannot raise its priority again, so each
//! priority has its own threads.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle, Thread, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::gauge::Gauge;
use super::queue::{Job, Queue};
use super::{Group, Load, Purpose, ReadPool, ReadPoolStats};
use crate::engine::Engine;
use crate::rocks::misses::measure_reads;
use crate::rocks::read_probe::ReadProbe;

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
    /// That of clients, and that of the store.
    pub(super) classes: [Class; 2],
    pub(super) gauge: Gauge,
    /// Zero once the pool has stopped.
    pub(super) max_threads: usize,
    pub(super) counts: ReadPoolStats,
    pub(super) refused_at: Option<Instant>,
    pub(super) reminded_at: Option<Instant>,
}

/// The loads and threads of one priority.
#[derive(Default)]
pub(super) struct Class {
    pub(super) queue: Queue,
    pub(super) workers: HashMap<ThreadId, Worker>,
    /// The threads that sleep. The last is woken first, so that the others can exit.
    idle: Vec<Thread>,
    /// Threads that were woken and have not run yet.
    waking: usize,
    taken_at: Option<Instant>,
    /// When its threads were last sampled, and whether they were waiting for the disk.
    pub(super) sample: Option<(Instant, bool)>,
}

pub(super) struct Worker {
    pub(super) thread: JoinHandle<()>,
    pub(super) probe: Arc<ReadProbe>,
    pub(super) running: Option<Running>,
}

/// The request whose load a thread runs. A strong reference would delay the request's end.
pub(super) type Running = (Weak<Group>, Purpose);

impl Class {
    fn awake(&self) -> usize {
        self.workers.len() - self.idle.len()
    }

    fn set_running(&mut self, running: Option<Running>) {
        self.workers.entry(thread::current().id()).and_modify(|it| it.running = running);
    }
}

impl State {
    /// The class that runs the loads of a tenant.
    pub(super) fn class(&mut self, tenant: u32) -> &mut Class {
        let [of_clients, of_store] = &mut self.classes;
        if tenant == ReadPool::STORE { of_store } else { of_clients }
    }

    /// Whether a load of this tenant's class needs a thread, and the disk calls for one.
    fn needs_thread(&mut self, tenant: u32, cores: usize) -> bool {
        let awake: usize = self.classes.iter().map(Class::awake).sum();
        let is_full = awake >= self.max_threads || self.gauge.is_too_many(awake + 1);
        let wanted = cores * self.gauge.threads_per_core();
        let class = self.class(tenant);
        let is_overdue = || class.taken_at.is_some_and(|at| at.elapsed() > OVERDUE);
        // The first thread of a class is exempt from the limit: no other would wake it later.
        class.queue.len > class.waking
            && (!is_full || class.awake() == 0)
            && (class.awake() < wanted || class.waking == 0 && is_overdue())
    }

    /// The next load for a thread that is awake. None if fewer threads should be.
    fn next_job(&mut self, tenant: u32) -> Option<Job> {
        let awake = self.class(tenant).awake();
        if self.gauge.is_too_many(awake) { None } else { self.class(tenant).queue.pop() }
    }
}

impl Shared {
    /// Wakes or starts a thread, if a tenant's class needs one.
    pub(super) fn wake(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, tenant: u32) {
        if !state.needs_thread(tenant, self.cores) {
            return;
        }
        let class = state.class(tenant);
        if let Some(thread) = class.idle.pop().or_else(|| self.spawn(class, tenant)) {
            class.waking += 1;
            MutexGuard::unlocked(state, || thread.unpark());
        } else if class.workers.is_empty() {
            // Without any thread, commands read their rows themselves.
            class.queue = Queue::default();
        }
    }

    fn spawn(self: &Arc<Self>, class: &mut Class, tenant: u32) -> Option<Thread> {
        let builder = thread::Builder::new().name("disk-read".into()).stack_size(STACK_BYTES);
        let probe = ReadProbe::new();
        let (shared, own_probe) = (Arc::clone(self), Arc::clone(&probe));
        let thread = builder.spawn(move || shared.work(tenant, own_probe)).ok()?;
        let handle = thread.thread().clone();
        class.workers.insert(handle.id(), Worker { thread, probe, running: None });
        Some(handle)
    }

    fn work(self: Arc<Self>, tenant: u32, probe: Arc<ReadProbe>) {
        probe.attach();
        if tenant != ReadPool::STORE {
            // On Linux it applies to this thread only. The value is absolute, because a thread
            // inherits that of the thread that started it, which is often another of the pool.
            let niceness = self.base_niceness + NICENESS;
            let _keeps_its_priority = rustix::process::setpriority_process(None, niceness);
        }
        let (mut state, id) = (self.state.lock(), thread::current().id());
        while state.max_threads > 0 {
            let class = state.class(tenant);
            debug_assert!((1..=class.awake()).contains(&class.waking), "a thread was not counted");
            class.waking -= 1;
            while let Some(job) = state.next_job(tenant) {
                self.run(&mut state, job);
            }
            if state.max_threads > 0 {
                state.class(tenant).idle.push(thread::current());
            }
            let until = Instant::now() + IDLE_TIMEOUT;
            while let Some(at) = state.class(tenant).idle.iter().position(|it| it.id() == id) {
                let Some(left) = until.checked_duration_since(Instant::now()) else {
                    state.class(tenant).idle.remove(at);
                    state.class(tenant).workers.remove(&id);
                    return;
                };
                MutexGuard::unlocked(&mut state, || thread::park_timeout(left));
            }
        }
    }

    fn run(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, (load, group): Job) {
        let (Load { work, is_first }, tenant, purpose) = (load, group.tenant, group.purpose);
        group.has_begun.store(true, Ordering::Relaxed);
        let now = Instant::now();
        let is_timed = purpose != Purpose::Hint && state.gauge.wants_time(now);
        state.class(tenant).taken_at = Some(now);
        state.class(tenant).set_running(Some((Arc::downgrade(&group), purpose)));
        self.wake(state, tenant);
        let (more, read) = MutexGuard::unlocked(state, || {
            // A load that panics has only failed to bring rows into memory.
            let run = || catch_unwind(AssertUnwindSafe(|| work(&self.engine))).unwrap_or_default();
            let (more, read) = measure_reads(is_timed, run);
            if read.bytes >= LARGE_BYTES && purpose != Purpose::Hint {
                self.engine.0.health.has_large_rows.store(true, Ordering::Relaxed);
                if purpose == Purpose::Miss {
                    // No cache would keep such rows for the reads further down the pipeline.
                    self.state.lock().class(tenant).queue.cancel(&group);
                }
            }
            // Otherwise the group is dropped here, which may wake its caller.
            ((!more.is_empty()).then_some((more, group)), read)
        });
        state.class(tenant).set_running(None);
        if read.blocks > 0 && purpose != Purpose::Hint {
            if is_timed {
                state.gauge.record(read.blocks, read.bytes, read.time, Instant::now());
            } else {
                state.gauge.record_size(read.bytes);
            }
            state.counts.blocks += read.blocks;
            state.counts.missed_commands += u64::from(is_first && purpose != Purpose::Apply);
        }
        match purpose {
            // Where reads miss, writes may too.
            Purpose::Miss if read.blocks > 0 => self.engine.0.credit.grant_one(),
            Purpose::Miss => {}
            _ => self.engine.0.credit.record(is_first.into(), read.blocks),
        }
        if let Some((loads, group)) = more.filter(|_| state.max_threads > 0) {
            state.class(tenant).queue.push(&group, loads, purpose != Purpose::Hint);
        }
    }
}
