//! What all connections of a server share.
//!
//! One [`Context`] is built when the node opens and lives as long as the process serves. Its fields
//! are either immutable, atomic, or used so rarely that their lock does not matter; see
//! [`crate::server`] for the rule.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use neokv_encoding::catalog::Catalog;
use neokv_engine::Engine;
use neokv_raftstore::Store;
use neokv_raftstore::transport::Transport;
use tokio::sync::Semaphore;

use crate::access::password::Password;
use crate::access::schema::Schema;
use crate::access::tenants::Tenants;
use crate::catalog::Keeper;
use crate::clients::Clients;
use crate::clients::pubsub::PubSub;
use crate::command::acl::check::apply_users;
use crate::command::info::config::apply_settings;
use crate::command::table;
use crate::config::{Config, EventClasses, ParameterStore, Settings, Source};
use crate::evaluate::RedisEvaluator;
use crate::keyspace::cursor_table::CursorTable;
use crate::keyspace::lock_index::LockIndex;
use crate::machine::{Bounds, RedisMachine};
use crate::peers::Peers;
use crate::peers::topology::Topology;
use crate::process::budget::{self, Shares};
use crate::process::disk::DiskGuard;
use crate::process::identity::NodeIdentity;
use crate::process::memory_limit::memory_limit;
use crate::server::avg_ttl::AvgTtls;
use crate::session::tracking::Tracking;
use crate::state::admin::Admin;
use crate::state::changed_keys::ChangedKeys;
use crate::state::feed::Feed;
use crate::state::key_watches::KeyWatches;
use crate::state::maxmemory::Maxmemory;
use crate::state::observers::Observers;
use crate::state::reports::Reports;
use crate::state::scripts::Scripts;
use crate::state::search::{self, Indexes};
use crate::state::services::Services;
use crate::state::stats::ServerStats;

/// What all connections share.
pub struct Context {
    /// The Regions of this store.
    pub store: Arc<Store<RedisMachine>>,
    /// The engine, for reads.
    pub engine: Engine,
    /// The locks and records of transactions across Regions.
    pub(crate) locks: Arc<LockIndex>,
    /// The keys that wait for the search indexer.
    pub(crate) changed_keys: Arc<ChangedKeys>,
    /// The keys that reads across Regions watch.
    pub(crate) key_watches: Arc<KeyWatches>,
    /// Which Regions and nodes there are.
    pub topology: Arc<dyn Topology>,
    /// The way to other stores, for commands whose Regions they lead.
    pub transport: Arc<dyn Transport>,
    /// Whether commands for keys of other nodes are run there for the client, which then need not
    /// know of a cluster. Otherwise it is told where to go.
    pub proxy: bool,
    /// Refuses writes when the disk is nearly full.
    pub disk: Arc<DiskGuard>,
    /// The effective options, for CONFIG GET and INFO.
    pub settings: Arc<Settings>,
    /// What CONFIG SET has set.
    pub parameters: ParameterStore,
    /// What the node is called, in INFO and CLUSTER.
    pub identity: NodeIdentity,
    /// Positions of SCAN cursors.
    pub cursors: CursorTable,
    /// Bounds on connections and buffers.
    pub limits: ServerLimits,
    /// Who may come in, and to which namespace. A node of a cluster must have learned the
    /// namespaces before it serves: see [`Schema::learn`].
    pub schema: Schema,
    /// Whether keys of one command must share a slot, as in Redis Cluster.
    pub cluster_mode: bool,
    /// For INFO and the metrics.
    pub(crate) reports: Reports,
    pub(super) avg_ttls: AvgTtls,
    /// The connections.
    pub clients: Clients,
    /// The counters.
    pub stats: ServerStats,
    /// How many reads may run on the blocking pool at once.
    pub blocking_reads: Semaphore,
    /// Bytes in the buffers of those connections that hold more than
    /// [`ServerLimits::high_water`].
    pub buffered: AtomicUsize,
    /// When the server was started.
    pub started: Instant,
    /// Databases, scripts and pub/sub.
    pub services: Arc<Services>,
    /// Evaluates scripts, watches and blocking commands where this store leads.
    pub evaluator: Arc<RedisEvaluator>,
}

/// What a [`Context`] is made from.
pub struct ContextSource {
    /// An open store.
    pub store: Arc<Store<RedisMachine>>,
    /// Its engine.
    pub engine: Engine,
    /// Which Regions and nodes there are.
    pub topology: Arc<dyn Topology>,
    /// The way to other stores.
    pub transport: Arc<dyn Transport>,
    /// Whether commands for keys of other nodes are run there for the client.
    pub proxy: bool,
    /// The guard of the disk that the engine is on.
    pub disk: Arc<DiskGuard>,
    /// The effective options.
    pub settings: Arc<Settings>,
    /// What the node is called.
    pub identity: NodeIdentity,
}

impl Context {
    /// A context over an open store, with everything else taken from the options.
    #[must_use]
    pub fn new(source: ContextSource, observers: Observers) -> Context {
        let names = || table::all().map(|command| command.name);
        let schema = Schema::new(password(&source.settings.config));
        let available = memory_limit();
        let bounds = source.store.machine().bounds();
        let limits = ServerLimits::within(&source.settings, available, bounds);
        let mut shares = Shares::of(budget::memory(&source.settings.config, available));
        (shares.buffers, shares.connections) = (limits.buffered, limits.clients);
        let services = Arc::new(services(&source, &schema, &shares));
        let ContextSource { store, engine, topology, transport, proxy, disk, settings, identity } =
            source;
        let clients = Clients::with_shares(names(), &shares);
        if proxy {
            services.peers.share(&services.pubsub);
            clients.number_for(store.id());
        }
        let evaluator = Arc::new(RedisEvaluator::with_shares(
            Arc::clone(&services),
            Arc::clone(&disk),
            (bounds, settings.pack_limit()),
            &shares,
            2 * store.config().apply_threads.max(1),
        ));
        let Observers { locks, changed_keys, key_watches } = observers;
        evaluator.contention.locks.get_or_init(|| Arc::clone(&locks));
        store.set_evaluator(Arc::clone(&evaluator) as _);
        Context {
            services,
            evaluator,
            store,
            engine,
            locks,
            changed_keys,
            key_watches,
            topology,
            transport,
            proxy,
            disk,
            parameters: ParameterStore::default(),
            identity,
            cursors: CursorTable::new(),
            limits,
            schema,
            cluster_mode: settings.config.cluster_mode,
            reports: Reports::default(),
            avg_ttls: AvgTtls::default(),
            clients,
            stats: ServerStats::new(names()),
            blocking_reads: Semaphore::new(shares.blocking_reads),
            buffered: AtomicUsize::new(0),
            started: Instant::now(),
            settings,
        }
    }

    /// The active format level.
    pub(crate) fn level(&self) -> u32 {
        self.store.config().level.get()
    }

    /// Whether the disk has had reads for seconds, and finished none.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.store.read_pool().stats().stalled > self.store.config().stall_timeout
    }

    /// Whether expired keys may be removed: not during a restore, nor while writes are paused.
    pub(crate) fn may_purge(&self) -> bool {
        !self.schema.is_loading() && self.services.admin.pause.holds(true).is_none()
    }

    /// Counts expired keys that were removed from a stored namespace.
    pub(crate) fn count_expired(&self, stored: u32, keys: u64) {
        self.stats.expired_keys.fetch_add(keys, Ordering::Relaxed);
        if let Some(tenant) = self.services.tenants().tenant(stored) {
            self.stats.tenants.update(tenant, |counts| counts.expired_keys += keys);
        }
    }

    /// Counts keys that were evicted from a namespace.
    pub(crate) fn count_evicted(&self, namespace: u32, keys: u64) {
        self.stats.evicted_keys.fetch_add(keys, Ordering::Relaxed);
        if let Some(tenant) = self.services.tenants().tenant(namespace) {
            self.stats.tenants.update(tenant, |counts| counts.evicted_keys += keys);
        }
    }

    /// How the search indexes stood after the last pass.
    pub(crate) fn index_status(&self) -> search::Status {
        *self.services.indexes.status.lock()
    }

    /// At most how long a queued key has waited for the indexer.
    pub(crate) fn index_lag(&self) -> Duration {
        let since = self.index_status().current_at.map_or(self.started, |it| it.into_std());
        if self.unindexed_keys() == 0 { Duration::ZERO } else { since.elapsed() }
    }

    /// The changed keys in the queue and in the backlog.
    pub(crate) fn unindexed_keys(&self) -> u64 {
        let changed = &self.changed_keys;
        (changed.len() + changed.backlog().parts().map(|(_, keys)| keys).sum::<usize>()) as u64
    }

    /// Bytes that one command or transaction may write.
    pub(crate) fn command_bytes(&self) -> u64 {
        self.store.machine().bounds().command_bytes
    }

    /// Starts to follow the catalog, from what the last run has kept of it.
    pub(crate) fn open_catalog(
        self: &Arc<Self>,
        keeper: impl Keeper + 'static,
        kept: Option<Catalog>,
    ) {
        let context = Arc::downgrade(self);
        self.schema.catalog().open(keeper, kept, move |catalog| {
            let Some(context) = context.upgrade() else { return };
            apply_settings(&*context, catalog);
            apply_users(&*context, catalog);
            context.services.fenced.store(crate::catalog::fence::namespaces(catalog).into());
            context.services.scripts.learn_libraries(catalog);
            context.services.indexes.uses.follow(catalog);
            context.services.indexes.wake.notify_one();
        });
    }

    /// Moves a connection's share of [`Context::buffered`] from `before` to `after`; returns the
    /// new total.
    pub fn account(&self, before: usize, after: usize) -> usize {
        if after >= before {
            let more = after - before;
            self.buffered.fetch_add(more, Ordering::Relaxed) + more
        } else {
            let less = before - after;
            self.buffered.fetch_sub(less, Ordering::Relaxed) - less
        }
    }
}

/// What the connections share with the evaluator.
fn services(source: &ContextSource, schema: &Schema, shares: &Shares) -> Services {
    let ContextSource { store, topology, transport, proxy, settings, .. } = source;
    let tenants = Arc::new(Tenants::new(Arc::clone(&schema.quotas), schema.databases(), shares));
    let (known, ways) = (Arc::downgrade(topology), Arc::clone(transport));
    let has_peers = !store.config().stands_alone;
    let services = Services {
        databases: schema.databases(),
        level: store.config().level.clone(),
        cluster_mode: settings.config.cluster_mode,
        peers: Peers::with_shares(store.config(), known, ways, shares),
        scripts: Scripts::of_tenants(shares, Arc::clone(&tenants)),
        pubsub: Arc::new(PubSub::new(shares)),
        admin: Admin::new(shares, settings.config.protected_mode),
        serves_all: *proxy || store.config().stands_alone,
        tenants,
        tracking: Tracking::new(store.changes(), schema.databases(), shares.tracking),
        feed: Arc::new(Feed::new(shares.feed)),
        indexes: Indexes::new(shares),
        maxmemory: Arc::new(Maxmemory::new(schema.databases(), shares.accesses, has_peers)),
        ..Services::default()
    };
    services.feed.configure_from(&settings.config);
    services.maxmemory.configure_from(&settings.config);
    // Loading the options has checked the letters.
    let events = EventClasses::parse(&settings.config.notify_keyspace_events);
    services.events.set(events.unwrap_or_default());
    services
}

fn password(config: &Config) -> Option<Password> {
    match config.requirepass_file {
        Some(_) => Password::from_line(&config.requirepass),
        None => Password::new(&config.requirepass),
    }
}

/// Bounds on connections and their buffers.
#[derive(Debug, Clone, Copy)]
pub struct ServerLimits {
    /// Connections served at the same time.
    pub clients: usize,
    /// A connection idle for this long is closed; zero never.
    pub idle: Duration,
    /// Bounds on one command.
    pub parser: neokv_resp::ParserLimits,
    /// Unsent bytes from which on a connection runs nothing more until its client reads.
    pub high_water: usize,
    /// Unsent bytes, and bytes received meanwhile, at which a connection is closed.
    pub output: usize,
    /// Buffered bytes of all connections together at which one that needs more is closed.
    pub buffered: usize,
    /// Bytes of commands that one connection may have on their way through the log.
    pub pipeline_bytes: usize,
    /// Commands that one connection may have on their way through the log.
    pub pipeline_commands: usize,
    /// Bytes of replies that may be held for one connection until those before them are known.
    pub held_replies: u64,
}

impl ServerLimits {
    /// The configured limits, lowered to what a process with `available` bytes of memory survives.
    /// A command or a reply is copied several times on its way, and buffers grow by doubling.
    fn within(settings: &Settings, available: u64, bounds: Bounds) -> ServerLimits {
        let mut limits = ServerLimits::from(&settings.config);
        let eighth = usize::try_from(available / 8).unwrap_or(usize::MAX);
        // The largest write that apply accepts must still arrive.
        let write = usize::try_from(bounds.command_bytes).unwrap_or(usize::MAX);
        let command = (eighth / 2).max(write.saturating_add(1 << 20));
        limits.parser.max_command = limits.parser.max_command.min(command);
        let mut set = settings.list.iter().filter(|setting| setting.source != Source::Default);
        if !set.any(|setting| setting.option.name == "client-output-buffer-limit") {
            limits.output = limits.output.min(eighth);
            limits.held_replies = limits.held_replies.min(available / 8);
            limits.buffered = limits.buffered.min(eighth.saturating_mul(2));
        }
        limits
    }
}

impl From<&Config> for ServerLimits {
    fn from(config: &Config) -> ServerLimits {
        ServerLimits {
            clients: config.maxclients,
            idle: config.timeout,
            parser: neokv_resp::ParserLimits {
                max_bulk: config.proto_max_bulk_len,
                max_args: config.max_args,
                ..neokv_resp::ParserLimits::default()
            },
            high_water: 256 << 10,
            output: config.client_output_buffer_limit,
            buffered: config.client_output_buffer_limit * 4,
            pipeline_bytes: 4 << 20,
            pipeline_commands: 4096,
            held_replies: u64::try_from(config.client_output_buffer_limit).unwrap_or(u64::MAX),
        }
    }
}
