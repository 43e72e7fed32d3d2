//! The node: a store with its Regions, and a server in front of it.
//!
//! ```text
//! Node::open    directory (engine, identity) ─► Raft store ─► its first Regions
//! Node::serve   disk guard, metrics, cleaner, listeners ─► port
//! Node::stop    listeners first, then what is under way, then cleaner and Raft, the engine last
//! ```
//!
//! Whether it stands alone or is one of many is in the [`Deployment`] that it is opened with.
//!
//! A stop follows the order of dependence: nothing is closed while something else uses it.
//! Every acknowledged write is durable before its OK, so a stop saves nothing that a crash would
//! lose; it only spares the next start some work.
//!
//! Threads are kept apart by what they may wait for. The `front` threads serve sockets
//! ([`crate::server::connection::threads`]); the Raft store has its own runtime and its own threads
//! for log and apply; the disk guard has one thread. A slow client, a big reply or a stalled disk
//! therefore never delays a heartbeat. A node that stands alone sends none, and lets Raft's thread
//! do short work that may wait for the disk.

pub mod cleaner;
pub(crate) mod deployment;
pub(crate) mod directory;
mod disk;
mod error;
pub(crate) mod flags;
mod greeting;
mod health;
mod home;
mod last_run;
pub mod metrics;
pub mod replay;
mod resources;
mod sentinel;
mod store_config;
#[cfg(test)]
mod tests;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, EngineError};
use neokv_meta::observe;
use neokv_meta::observe::process::ThisProcess;
use neokv_meta::owner::Owner;
use neokv_raftstore::inspection::Inspection;
use neokv_raftstore::task;
use neokv_raftstore::{ReadError, Region, Store, StoreError};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::deployment::missing_regions;
pub use self::deployment::{Deployment, TopologySource, establish_restored};
pub use self::directory::Directory;
pub use self::error::NodeError;
use self::resources::Resources;
use self::store_config::store_config;
use crate::access::databases::Order;
use crate::catalog::CatalogFile;
use crate::catalog::timestamps::LocalOracle;
use crate::command::info;
use crate::config::{Config, Settings, Source};
use crate::machine::{Bounds, RedisMachine};
use crate::process::disk::{DiskGuard, Watcher};
use crate::process::identity::NodeIdentity;
use crate::process::memory_limit::memory_limit;
use crate::server::blocking::park;
use crate::server::connection::tls;
use crate::server::execution::{indexer, last_save, save};
use crate::server::feed::{keeper, poller};
use crate::server::remote::startup;
use crate::server::routing::scope;
use crate::server::spanning::sweeper;
use crate::server::tracking::feeds;
use crate::server::{
    Context, ContextSource, Ports, Server, Threads, maxmemory, report, search, stored_bytes,
};
use crate::state::facts::Facts;

/// How often the node checks whether a Region has failed.
const WATCH: Duration = Duration::from_millis(250);
/// How often metrics are sampled.
const SAMPLE: Duration = Duration::from_secs(1);
/// How long a stop waits for requests under way before it cuts them off.
const GRACE: Duration = Duration::from_secs(10);

/// A node that is open, and serves after [`Node::serve`].
pub struct Node {
    context: Arc<Context>,
    pub(crate) server: Option<Server>,
    disk_watcher: Option<Watcher>,
    /// True ends the `tasks`.
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    sampler: Option<JoinHandle<()>>,
    /// Records the time of a standalone server's run.
    recorder: Option<JoinHandle<()>>,
}

impl Node {
    /// Opens the data directory, recovers it, makes the Regions of a first start, and waits until
    /// those that have no other replica serve.
    ///
    /// # Errors
    /// The directory is in use, of another format, of another store, damaged, or cannot be written.
    pub async fn open(settings: Settings, deployment: Deployment) -> Result<Node, NodeError> {
        if deployment.stands_alone {
            Directory::check_owner(&settings.config, Owner::Standalone).await?;
        }
        let directory = Directory::open(&settings.config).await?;
        Node::open_in(directory, settings, deployment).await
    }

    /// As [`Node::open`], in a directory that is open already.
    ///
    /// # Errors
    /// The directory is another store's, its data are damaged, or it cannot be written.
    pub async fn open_in(
        directory: Directory,
        settings: Settings,
        deployment: Deployment,
    ) -> Result<Node, NodeError> {
        let Deployment {
            store_id,
            cluster_id,
            first_ranges,
            stands_alone,
            transport,
            topology,
            proxy,
        } = deployment;
        let config = &settings.config;
        let resources = Resources::of(config);
        resources.log();
        let store_config = store_config(config, &resources, &directory, store_id, stands_alone);
        let observers = directory.observers.clone();
        let (engine, mut identity) = directory.establish(cluster_id, store_id).await?;
        if stands_alone && !config.trust_clock {
            last_run::check(&engine, &store_config.clock)?;
        }
        if !last_save::allows_start(&engine) {
            return Err(NodeError::ForeignSave { file: engine.dir().join(last_save::FILE) });
        }
        let order = Order::read(engine.dir()).map_err(|error| unreadable(&engine, None, &error))?;
        let catalog = stands_alone.then(|| flags::own_catalog(&engine, &settings)).transpose()?;
        // The Raft store starts the groups of the Regions that are there.
        let machine = RedisMachine::new(bounds(config, &resources));
        let machine = Arc::new(machine.packing(settings.pack_limit()));
        let ways = Arc::clone(&transport);
        observe::health::starting("replaying the log");
        let store = Store::open(engine.clone(), machine, store_config, ways).await?;
        // Regions that are missing are made; a failure must not leave groups running.
        let mut started = start_regions(&store, &first_ranges).await;
        if stands_alone && started.is_ok() {
            started = start_alone(&store, config).await;
        }
        if let Err(error) = started {
            store.shutdown().await;
            return Err(error);
        }
        identity.format_version = neokv_engine::identity::format_level(&engine);
        let store = Arc::new(store);
        let identity = NodeIdentity::new(&identity, config_file(&settings));
        let source = ContextSource {
            topology: topology(Arc::clone(&store), &identity),
            store,
            engine,
            transport,
            proxy,
            disk: Arc::new(DiskGuard::new(config.disk_reserve)),
            settings: Arc::new(settings),
            identity,
        };
        let context = Context::new(source, observers);
        context.services.databases.adopt(order);
        save::recover(&context);
        health::starting(&context);
        let (stop, _) = watch::channel(false);
        let (server, disk_watcher, tasks, sampler, recorder) = Default::default();
        let context = Arc::new(context);
        if let Some(kept) = catalog {
            context.open_catalog(CatalogFile(context.engine.dir().into()), Some(kept));
            let clock = context.store.config().clock.clone();
            context.schema.timestamps().open(LocalOracle::new(context.schema.catalog(), clock));
        }
        Ok(Node { context, server, disk_watcher, stop, tasks, sampler, recorder })
    }

    /// Starts to serve and returns the port: the one for TLS, if there is no other.
    ///
    /// # Errors
    /// An address is taken, a thread cannot be started, or the certificates cannot be used.
    pub async fn serve(&mut self) -> Result<u16, NodeError> {
        let context = &self.context;
        let config = &context.settings.config;
        let tls = config.redis_tls_port.map(|_| tls::acceptor(config)).transpose()?;
        self.disk_watcher = Some(disk::watch(context)?);
        if let Some(address) = config.metrics_bind {
            // The programs have opened the endpoint already.
            if observe::address() != Some(address) {
                metrics::open(address)?;
            }
            // The first scrape must not come before the first sample.
            let facts = watch::Sender::default();
            sample(Arc::clone(context), &facts).await;
            let export = metrics::scrape::export(context, facts.subscribe());
            self.sampler = Some(task::spawn(keep_sampling(Arc::clone(context), facts, export)));
        }
        if context.store.config().stands_alone {
            let clock = context.store.config().clock.clone();
            self.recorder = Some(task::spawn(last_run::keep_recording(config.dir.clone(), clock)));
        }
        self.tasks.push(self.start_cleaner());
        let stop = || self.stop.subscribe();
        self.tasks.push(task::spawn(cleaner::run_touched(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(cleaner::backfill::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(maxmemory::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(stored_bytes::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(feeds::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(park::watch_leaders(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(indexer::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(search::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(scope::watch_leaderships(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(sweeper::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(keeper::run(Arc::clone(context), stop())));
        self.tasks.push(task::spawn(poller::run(Arc::clone(context), stop())));
        // So that the first write has a record.
        if context.store.config().stands_alone && context.services.feed().is_enabled() {
            context.services.feed().settle().await;
        }
        if context.proxy {
            startup::catch_up(context).await;
            self.tasks.push(task::spawn(sentinel::announce(Arc::clone(context), stop())));
        }
        let threads = Threads::start(config.threads)
            .map_err(|source| NodeError::Runtime { what: "the client I/O threads", source })?;
        let (checker, context) = (health::Checker::new(context), Arc::clone(context));
        let ports = Ports { plain: config.port, tls: config.redis_tls_port };
        let mut server = Server::listen(context, &config.bind, ports, tls.clone(), threads).await?;
        if let Err(error) = sentinel::listen(&mut server, &self.context, tls) {
            server.stop(GRACE).await;
            return Err(NodeError::SentinelPort(error));
        }
        if let Some(path) = self.context.settings.config.unixsocket.clone()
            && let Err(source) = server.listen_unix(&path).await
        {
            server.stop(GRACE).await;
            return Err(NodeError::UnixSocket { path, source });
        }
        let ports = server.ports();
        let port = ports.plain.or(ports.tls).unwrap_or_default();
        self.context.identity.set_ports(port, ports.tls.unwrap_or_default());
        self.server = Some(server);
        self.inspection().serve_locally();
        self.tasks.push(checker.start(self.stop.subscribe()));
        greeting::log_ready(&self.context.settings, ports);
        Ok(port)
    }

    /// What `neoctl` and `neotui` ask.
    #[must_use]
    pub fn inspection(&self) -> Inspection {
        let context = Arc::downgrade(&self.context);
        let described = Arc::downgrade(&self.context);
        let info = move || described.upgrade().map(|it| info::for_bundle(&*it)).unwrap_or_default();
        self.context.store.inspection(Some(context)).with_process(ThisProcess(info))
    }

    /// Where clients come to, while it serves.
    #[must_use]
    pub fn ports(&self) -> Option<Ports> {
        self.server.as_ref().map(Server::ports)
    }

    /// Starts the removal of expired keys.
    fn start_cleaner(&self) -> JoinHandle<()> {
        let context = Arc::clone(&self.context);
        let store = Arc::clone(&context.store);
        let pause = context.settings.config.expire_interval;
        let count = move |namespace, keys| context.count_expired(namespace, keys);
        // A purge during a restore would change rows and counts that are still arriving.
        let context = Some(Arc::clone(&self.context));
        task::spawn(cleaner::run_in(context, store, pause, self.stop.subscribe(), count))
    }

    /// What connections, INFO and metrics see of the node.
    #[must_use]
    pub fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Waits until a Region has failed, and returns why: its log or data are damaged, or the
    /// program has a defect. A server that stands alone ends then, because it no longer serves a
    /// part of its keyspace. A Region that was removed from this store has not failed.
    pub async fn failed(&self) -> NodeError {
        loop {
            for region in self.context.store.regions() {
                if let Some(why) = failure(&region) {
                    return NodeError::RegionStopped { region: region.id(), why };
                }
            }
            tokio::time::sleep(WATCH).await;
        }
    }

    /// Waits until the directory of a store of a cluster is found stale, and returns why.
    pub async fn found_stale(&self) -> String {
        match &self.context.store.config().fence {
            Some(fence) => fence.found_stale().await,
            None => std::future::pending().await,
        }
    }

    /// Stops: no new connections, requests under way finish, then everything closes.
    pub async fn stop(self) {
        let services = Arc::clone(&self.context.services);
        services.scripts.kill_slow_during(self.close()).await;
    }

    async fn close(mut self) {
        self.context.services.admin.saves.is_cancelled.store(true, Ordering::Relaxed);
        if let Some(server) = self.server.take() {
            let left = server.stop(GRACE).await;
            if left > 0 {
                tracing::warn!(
                    left,
                    "closing connections that did not finish within the shutdown grace period"
                );
            }
        }
        save::finish(&self.context).await;
        if let Some(sampler) = self.sampler.take() {
            sampler.abort();
            // It has the store too, until it is gone.
            let _ended = sampler.await;
        }
        // No connection writes any more; the cleaner still may, so it ends before the Raft store.
        self.stop.send_replace(true);
        for task in std::mem::take(&mut self.tasks) {
            // A task that panicked has stopped too.
            let _stopped = task.await;
        }
        drop(self.disk_watcher.take());
        if let Some(recorder) = self.recorder.take() {
            recorder.abort();
            last_run::record(self.context.engine.dir(), &self.context.store.config().clock).await;
        }
        self.context.store.shutdown().await;
        flush(self.context.engine.clone()).await;
        tracing::info!("stopped");
    }
}

/// The error for a state file of the directory that cannot be read.
fn unreadable(engine: &Engine, file: Option<&str>, error: &std::io::Error) -> NodeError {
    let (file, detail) = (file.map(|name| engine.dir().join(name)), error.to_string());
    let source = match error.kind() {
        std::io::ErrorKind::InvalidData => EngineError::Corruption { file, detail },
        std::io::ErrorKind::StorageFull => EngineError::NoSpace { detail },
        _ => EngineError::Io { detail },
    };
    NodeError::Directory { dir: engine.dir().to_path_buf(), source }
}

/// Why a Region has failed, if it has. A Region that was removed from this store has stopped too,
/// but it has not failed: it asks its callers to route again.
fn failure(region: &Region<RedisMachine>) -> Option<Arc<str>> {
    region.stopped()?;
    match region.read_now(region.descriptor().epoch) {
        Err(ReadError::Stopped { why, .. }) => Some(why),
        _ => None,
    }
}

/// Makes the Regions of a first start, or those that a first start which was killed has not made,
/// and waits until every Region serves whose only replica is here. Others need stores that may not
/// be running.
async fn start_regions(
    store: &Store<RedisMachine>,
    first_ranges: &[SlotRange],
) -> Result<(), NodeError> {
    // Those that cannot start are listed too: their slots are not free.
    let here: Vec<_> = store.regions().iter().map(|region| region.descriptor()).collect();
    for descriptor in missing_regions(store.id(), first_ranges, &here) {
        store.bootstrap(descriptor).await?;
    }
    for region in store.regions() {
        if region.descriptor().peers.len() != 1 {
            continue;
        }
        // A store with a wrong clock goes on: it votes, and serves when the clock is right.
        let monitor = store.config().monitor.as_ref();
        let is_suspended = || monitor.is_some_and(|it| it.ineligible().is_some());
        // The log of a neighbour may hold a merge that removes this Region.
        if let Err(error) = region.wait_serving().await
            && !matches!(error, ReadError::StaleEpoch { .. })
            && (region.stopped().is_some() || !is_suspended())
        {
            return Err(NodeError::Region { region: region.id(), why: error.to_string() });
        }
    }
    Ok(())
}

/// What a standalone server decides by itself, once it has replayed its log: the format level, and
/// whether its Regions' clocks go back.
async fn start_alone(store: &Store<RedisMachine>, config: &Config) -> Result<(), NodeError> {
    let asked = u32::try_from(config.format_level).ok().filter(|level| *level > 0);
    let level = asked.unwrap_or(level::MAX);
    neokv_engine::identity::raise_format_level(store.engine(), level)
        .map_err(|source| NodeError::Directory { dir: config.dir.clone(), source })?;
    // The directory's level holds even if it is higher. At a lower one, FLUSHALL would miss the
    // databases that the higher one has filled.
    let of_directory = neokv_engine::identity::format_level(store.engine());
    if of_directory > level.max(level::BASE) {
        tracing::warn!(
            "ignoring --format-level {level}: the directory already has level {of_directory}, \
             which cannot be lowered"
        );
    }
    store.config().level.activate(of_directory);
    for region in store.regions() {
        let ahead = region.clock_ahead();
        if config.trust_clock {
            match region.rewind_clock().await {
                Err(error @ StoreError::Refused { .. }) => {
                    tracing::warn!(%error, ?ahead, "failed to rewind the clock; keys expire early");
                }
                rewound => drop(rewound?),
            }
        } else if ahead >= Duration::from_millis(neokv_encoding::hlc::MIN_REWIND_MS) {
            let what = "the Region's clock is ahead, so keys expire early; restart with \
                --trust-clock to rewind it";
            tracing::warn!(region = region.id(), ?ahead, "{what}");
        }
    }
    last_run::record(&config.dir, &store.config().clock).await;
    Ok(())
}

/// Writes what is in memory to files, so that the next start has less to replay. Failing loses
/// nothing.
async fn flush(engine: Engine) {
    match neokv_raftstore::spawn_blocking(move || engine.flush()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "the final flush failed; the next start recovers from the log")
        }
        Err(error) => {
            tracing::warn!(%error, "the final flush crashed; the next start recovers from the log")
        }
    }
}

/// Samples again and again. The metrics leave the endpoint when it ends.
async fn keep_sampling(
    context: Arc<Context>,
    facts: watch::Sender<Facts>,
    _export: observe::Export,
) {
    loop {
        tokio::time::sleep(SAMPLE).await;
        sample(Arc::clone(&context), &facts).await;
    }
}

/// Collects the facts. That reads from the disk, so it does not run on a thread that serves
/// connections.
async fn sample(context: Arc<Context>, facts: &watch::Sender<Facts>) {
    match neokv_raftstore::spawn_blocking(move || report::facts(&context, None)).await {
        Ok(sample) => drop(facts.send_replace(sample)),
        Err(error) => tracing::warn!(%error, "failed to sample metrics"),
    }
}

fn config_file(settings: &Settings) -> String {
    let from_file = settings.list.iter().find_map(|setting| match &setting.source {
        Source::File { path, .. } => Some(path.display().to_string()),
        _ => None,
    });
    from_file.unwrap_or_default()
}

/// What one log entry may do, by the memory that is left beside caches, memtables and queues.
fn bounds(config: &Config, resources: &Resources) -> Bounds {
    let wide = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
    // Without a budget of its own, one large command may use the half that the default leaves.
    let limit = if config.memory == 0 { memory_limit() } else { wide(resources.memory) };
    let at_once = NonZeroU64::new(wide(resources.apply_threads)).unwrap_or(NonZeroU64::MIN);
    let bounds = Bounds::for_memory(limit, wide(resources.reserved()), at_once);
    if bounds != Bounds::default() {
        let mebibytes = bounds.command_bytes >> 20;
        tracing::info!("with this much memory, one command may write up to {mebibytes} MiB");
    }
    bounds
}
