//! All Regions with a replica on this store, and what they share: engine, log writer, apply
//! threads, Raft runtime, and the budgets that bound them together.
//!
//! [`crate::operation::open`] tells how a store opens, [`crate::operation`] what happens to its
//! Regions after that.

pub(crate) mod directory;
pub(crate) mod disk_work;
mod endpoint;
mod inspected;
pub(crate) mod janitor;
mod restarts;
mod slots;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::region::{Descriptor, ReplicaState};
use neokv_engine::Engine;
use neokv_engine::read_pool::ReadPool;
use neokv_engine::reserve::Shortage;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::{Handle, Runtime};
use tokio::time::Instant;

use self::directory::Directory;
use self::restarts::Restarts;
pub use self::slots::SlotTable;
use crate::apply::{ApplyPool, Operations};
use crate::base::error::StoreError;
use crate::base::metrics;
use crate::config::{Config, Execution};
use crate::group::Periods;
use crate::group::propose::{EvaluatorSlot, QueueQuota, Rounds, UntakenReplies};
use crate::group::read::Confirmations;
use crate::health::flow::FlowControl;
use crate::health::space::SpaceAlarm;
use crate::inspection::Sessions;
use crate::log::deferred::LoadBudgets;
use crate::log::writer::WriterParts;
use crate::log::{LogWriter, TailBudget};
use crate::machine::StateMachine;
use crate::machine::changes::ChangeFeed;
use crate::machine::evaluator::Evaluator;
use crate::machine::loader::Loader;
use crate::region::Region;
use crate::snapshot::digest::DigestLimits;
use crate::snapshot::{Receiver, SendLimits};
use crate::state::ownership::Ownership;
use crate::state::records;
use crate::transport::callers::Callers;
use crate::transport::greeter::Greeter;
use crate::transport::{Connected, Endpoint, Transport};

/// Why a healthy Region has stopped.
pub(crate) const SHUT_DOWN: &str = "the store has shut down";

/// How long the end of a store waits for tasks of its runtime.
const RUNTIME_END: Duration = Duration::from_secs(5);

/// A store: the replicas of Regions on one engine. Clones share it.
///
/// Each member of a cluster of three opens like this:
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
///
/// use neokv_encoding::region::Descriptor;
/// use neokv_engine::{Engine, Options};
/// use neokv_raftstore::transport::local::LocalTransport;
/// use neokv_raftstore::{Config, StateMachine, Store, StoreError};
///
/// async fn open<M: StateMachine>(
///     id: u64,
///     dir: &Path,
///     machine: M,
///     network: &LocalTransport,
///     is_first_start: bool,
/// ) -> Result<Store<M>, StoreError> {
///     let engine = Engine::open(&dir.join("data"), &Options::default())?;
///     let config = Config::new(id, dir.join("snapshots"));
///     let store = Store::open(engine, Arc::new(machine), config, network.for_store(id)).await?;
///     network.join(id, &store.endpoint());
///     if is_first_start {
///         store.bootstrap(Descriptor::first(&[1, 2, 3])).await?;
///     }
///     Ok(store)
/// }
/// ```
pub struct Store<M: StateMachine>(pub(crate) Arc<Inner<M>>);

impl<M: StateMachine> Clone for Store<M> {
    fn clone(&self) -> Self {
        Store(Arc::clone(&self.0))
    }
}

/// What clones of a store share.
pub(crate) struct Inner<M: StateMachine> {
    pub(crate) engine: Engine,
    pub(crate) machine: Arc<M>,
    pub(crate) config: Arc<Config>,
    pub(crate) directory: Arc<Directory<M>>,
    pub(crate) writer: LogWriter,
    pub(crate) handle: Handle,
    /// Held while ranges change hands, and what installs have claimed.
    pub(crate) ownership: Ownership,
    /// Held from the look at a replica's records to the write that creates it, by splits and by
    /// creations. For a moment only, after `ownership` where both are taken.
    pub(crate) creation: Arc<Mutex<()>>,
    /// One replica at a time is created, started or removed.
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
    /// Regions whose removal is under way.
    pub(crate) removing: Mutex<BTreeSet<u64>>,
    pub(crate) transport: Arc<dyn Transport>,
    /// The stores that have connections to this one.
    pub(crate) callers: Arc<Callers>,
    /// Set if the store has a fence of its own.
    pub(crate) greeter: OnceLock<Arc<Greeter>>,
    confirmations: Arc<Confirmations>,
    pub(crate) space: Arc<SpaceAlarm>,
    pool: ApplyPool,
    pub(crate) loader: Arc<Loader>,
    pub(crate) receiver: Arc<Receiver>,
    sending: Arc<SendLimits>,
    pub(crate) digesting: DigestLimits,
    tails: Arc<TailBudget>,
    load_budgets: Arc<LoadBudgets>,
    quota: QueueQuota,
    untaken: UntakenReplies,
    flow: Arc<FlowControl>,
    rounds: Rounds,
    evaluator: EvaluatorSlot<M>,
    pub(crate) changes: Arc<ChangeFeed>,
    periods: Periods,
    operations: Arc<dyn Operations>,
    /// `None`: the groups run on the caller's runtime.
    runtime: Mutex<Option<Runtime>>,
    /// When the quiet period of recovered Regions with other voters is over.
    quiet: RwLock<BTreeMap<u64, Instant>>,
    pub(crate) restarts: Restarts,
    sessions: Sessions,
    /// Free space on the disk, as last measured.
    free_bytes: AtomicU64,
}

impl<M: StateMachine> Store<M> {
    /// Sets what evaluates commands where this store leads. Only the first call counts.
    pub fn set_evaluator(&self, evaluator: Arc<dyn Evaluator<M>>) {
        let _ = self.0.evaluator.set(evaluator);
    }

    /// The changes that the replicas of this store apply.
    pub fn changes(&self) -> &Arc<ChangeFeed> {
        &self.0.changes
    }

    /// The Region that owns a slot, if it has a replica here. Lock-free.
    pub fn region_of_slot(&self, slot: u16) -> Option<Arc<Region<M>>> {
        self.0.directory.of_slot(slot)
    }

    /// A Region by its id.
    pub fn region(&self, id: u64) -> Option<Arc<Region<M>>> {
        self.0.directory.living(id)
    }

    /// Every Region with a replica here, by id.
    pub fn regions(&self) -> Vec<Arc<Region<M>>> {
        self.0.directory.all_living()
    }

    /// A number that grows after a Region has come or gone, changed its descriptor, or begun or
    /// ceased to serve here.
    pub fn generation(&self) -> u64 {
        self.0.directory.generation()
    }

    /// The shapes of all Regions that are recorded here, also those whose groups have not started
    /// yet. Blocks on disk.
    ///
    /// # Errors
    ///
    /// A record cannot be read.
    pub fn descriptors(&self) -> Result<Vec<Descriptor>, StoreError> {
        let mut all = records::all(&self.0.engine)?;
        all.retain(|one| one.replica.state == ReplicaState::Member);
        Ok(all.into_iter().filter_map(|one| one.descriptor).collect())
    }

    /// The peers here that need to be replaced: they are damaged, or panic at every start.
    pub fn failed_peers(&self) -> Vec<u64> {
        let keeps_panicking = |region: &Region<M>| {
            region.published.has_panicked() && self.0.restarts.are_in_vain(region.id())
        };
        let failed = self.regions().into_iter().filter(|it| it.has_failed() || keeps_panicking(it));
        failed.map(|region| region.peer()).collect()
    }

    /// The worst lack of disk space among the followers that the Regions led here need for their
    /// quorums. Followers refuse no entry, so their leader must refuse the writes.
    pub fn quorum_shortage(&self) -> Shortage {
        let monitor = self.0.config.monitor.as_ref().filter(|it| it.knows_of_shortage());
        let Some(monitor) = monitor else { return Shortage::None };
        let led = self.regions().into_iter().filter(|region| region.is_serving());
        let shortage = |region: Arc<Region<M>>| {
            monitor.quorum_shortage(&region.descriptor(), self.0.config.store_id)
        };
        led.map(shortage).max().unwrap_or_default()
    }

    /// The engine.
    pub fn engine(&self) -> &Engine {
        &self.0.engine
    }

    /// The threads that wait for the disk.
    #[inline]
    pub fn read_pool(&self) -> &ReadPool {
        &self.0.loader.pool
    }

    /// What brings the rows of commands into memory.
    pub fn loader(&self) -> &Loader {
        &self.0.loader
    }

    /// The admission controller.
    pub fn flow(&self) -> &FlowControl {
        &self.0.flow
    }

    /// The state machine.
    pub fn machine(&self) -> &Arc<M> {
        &self.0.machine
    }

    /// This store's id.
    pub fn id(&self) -> u64 {
        self.0.config.store_id
    }

    /// The settings.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// The receiving end for messages of other stores.
    pub fn endpoint(&self) -> Arc<dyn Endpoint> {
        Arc::clone(&self.0) as Arc<dyn Endpoint>
    }

    /// The connections to other stores, then those from them.
    pub fn connections(&self) -> Vec<Connected> {
        [self.0.transport.connections(), self.0.callers.connections()].concat()
    }

    /// The runtime of the groups. A transport does best to receive here: then no message has to
    /// wake another thread to get to its group.
    pub fn runtime(&self) -> &Handle {
        &self.0.handle
    }

    /// Waits until everything that was appended to the Raft logs is durable, in any sync mode.
    ///
    /// # Errors
    /// The disk is full or has failed, or the store has shut down.
    pub async fn sync_logs(&self) -> std::io::Result<()> {
        self.0.writer.synced_barrier().await
    }

    /// Ends the store: refuses new work, ends the groups, waits until what was committed is applied
    /// and what was appended is written and synced. While the disk is full no thread waits for
    /// space any longer. The engine closes when the last handle of store, Regions and engine is
    /// dropped.
    pub async fn shutdown(&self) {
        let regions = self.0.directory.close();
        for region in &regions {
            region.proposer.close();
        }
        // Before the groups end: one that waits for its vote to be written would wait with the
        // writer for space.
        self.0.writer.stop_waiting();
        join_all(regions.iter().map(|region| region.end(SHUT_DOWN))).await;
        drop(regions);
        // A Region that was about to start finds the directory closed, and ends by itself.
        drop(self.0.lifecycle.lock().await);
        self.0.sessions.close(&self.0.engine).await;
        if self.0.config.reclaim_interval.is_some() {
            self.0.engine.cancel_compactions();
        }
        let (pool, writer) = (self.0.pool.clone(), self.0.writer.clone());
        let (fence, loader) = (self.0.config.fence.clone(), Arc::clone(&self.0.loader));
        let runtime = self.0.runtime.lock().take();
        let threads = crate::base::blocking::spawn_blocking(move || {
            pool.stop();
            writer.stop();
            if let Some(fence) = &fence {
                fence.close();
                disk_work::save_marks(fence);
            }
            loader.pool.stop();
            // Waited for: its tasks hold the engine, and a process must not exit while another
            // thread closes it.
            if let Some(runtime) = runtime {
                runtime.shutdown_timeout(RUNTIME_END);
            }
        });
        let _ = threads.await;
    }
}

impl<M: StateMachine> Region<M> {
    /// Ends the group and waits until nothing of it works on the engine any more.
    pub(crate) async fn end(&self, why: &str) {
        // First, so that apply waits for space no longer.
        self.published.stop(why);
        self.proposer.close();
        let Some(raft) = self.raft.get() else { return };
        if let Err(error) = raft.shutdown().await {
            tracing::error!(region = self.id, %error, "Raft group did not shut down cleanly");
        }
        // Raft's worker goes on with what is queued; it is over when its state machine is dropped.
        let gone = self.gone.lock().take();
        if let Some(gone) = gone {
            let _ = gone.await;
        }
    }
}

impl<M: StateMachine> std::fmt::Debug for Store<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("id", &self.id()).finish_non_exhaustive()
    }
}

impl<M: StateMachine> Inner<M> {
    /// A store without Regions. `operations` is told how to reach it.
    pub(crate) fn new(
        engine: Engine,
        machine: Arc<M>,
        config: Config,
        transport: Arc<dyn Transport>,
        operations: impl FnOnce(Weak<Inner<M>>) -> Arc<dyn Operations>,
    ) -> Result<Arc<Inner<M>>, StoreError> {
        let directory = Arc::new(Directory::default());
        let space = space_alarm(&directory);
        let writer = writer(&engine, &config, &space)?;
        let (runtime, handle) = runtime(&config)?;
        let (pool, loader) = apply_threads(&engine, &config)?;
        let sending = SendLimits::new(&config);
        // Both save messages between stores, and both need time to pass by itself.
        let (rounds, periods) = if config.stands_alone || config.execution == Execution::Stepped {
            (Rounds::default(), Periods::new(Duration::ZERO))
        } else {
            (Rounds::start(&handle, config.round_timeout), Periods::new(config.follower_pause))
        };
        let config = Arc::new(config);
        let confirmations =
            Confirmations::new(Arc::clone(&config), Arc::clone(&transport), handle.clone());
        Ok(Arc::new_cyclic(|inner| Inner {
            confirmations: Arc::new(confirmations),
            operations: operations(Weak::clone(inner)),
            receiver: Arc::new(Receiver::new(&config)),
            digesting: DigestLimits::new(sending.pace()),
            sending,
            tails: TailBudget::new(config.tails_bytes),
            load_budgets: LoadBudgets::new(config.tails_bytes),
            quota: QueueQuota::new(config.queue_bytes),
            untaken: UntakenReplies::default(),
            flow: Arc::default(),
            ownership: Ownership::default(),
            creation: Arc::default(),
            lifecycle: tokio::sync::Mutex::new(()),
            removing: Mutex::default(),
            runtime: Mutex::new(runtime),
            quiet: RwLock::default(),
            callers: Arc::default(),
            greeter: OnceLock::new(),
            sessions: Sessions::new(),
            free_bytes: AtomicU64::new(u64::MAX),
            restarts: Restarts::new(config.restart_pause),
            config,
            engine,
            machine,
            directory,
            writer,
            handle,
            transport,
            space,
            pool,
            loader: Arc::new(loader),
            rounds,
            evaluator: Arc::default(),
            changes: Arc::default(),
            periods,
        }))
    }
}

impl<M: StateMachine> Drop for Inner<M> {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

/// The threads that apply entries, and those that load their rows.
fn apply_threads(engine: &Engine, config: &Config) -> Result<(ApplyPool, Loader), StoreError> {
    let loader =
        |threads| Loader { pool: ReadPool::new(engine, threads), level: config.level.clone() };
    if config.is_single_threaded() {
        return Ok((ApplyPool::inline(engine, config.apply_bytes), loader(0)));
    }
    let pool = ApplyPool::start(config.apply_threads, engine, config.apply_bytes)?;
    Ok((pool, loader(ReadPool::MAX_THREADS)))
}

/// The runtime of the groups: one of their own, or the caller's.
fn runtime(config: &Config) -> Result<(Option<Runtime>, Handle), StoreError> {
    if config.is_single_threaded() {
        return Ok((None, Handle::current()));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(config.raft_threads.max(1))
        .thread_name("raft")
        .enable_all()
        .build()
        .map_err(|source| StoreError::Io {
            what: "failed to start the Raft runtime".into(),
            source,
        })?;
    let handle = runtime.handle().clone();
    Ok((Some(runtime), handle))
}

fn writer(
    engine: &Engine,
    config: &Config,
    space: &Arc<SpaceAlarm>,
) -> Result<LogWriter, StoreError> {
    let parts = WriterParts {
        engine: engine.clone(),
        sync: config.sync,
        stands_alone: config.stands_alone,
        fatal: Arc::clone(&config.fatal),
        space: Arc::clone(space),
    };
    match config.execution {
        Execution::Threads if config.is_single_threaded() => Ok(LogWriter::simulated(parts)),
        Execution::Threads => LogWriter::start(parts),
        Execution::Stepped => Ok(LogWriter::inline(parts)),
    }
}

/// Tells every proposer about a full disk.
fn space_alarm<M: StateMachine>(directory: &Arc<Directory<M>>) -> Arc<SpaceAlarm> {
    let directory = Arc::downgrade(directory);
    SpaceAlarm::new(move |full| {
        metrics::stalled(full);
        if let Some(directory) = directory.upgrade() {
            directory.all().iter().for_each(|region| region.proposer.stall(full));
        }
    })
}

#[cfg(test)]
mod tests;
