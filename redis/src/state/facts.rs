//! What the node can tell about itself at one instant: the source of INFO and of the metrics.
//!
//! [`Facts`] is plain data. Gathering it touches the engine, the Regions, the allocator and the
//! kernel once; after that the sections of INFO and the rows of the metrics table are pure
//! functions of it, which is how they are tested. A fact that nobody measured is absent from the
//! structs here, rather than a zero that looks like a measurement.

use std::collections::{BTreeMap, BTreeSet};

use neokv_encoding::eviction::Policy;
use neokv_engine::EngineStats;

use crate::peers::rpc::TenantCounts;
use crate::process::disk::DiskFacts;
use crate::process::usage::{Cpu, Memory};
use crate::state::stats::CommandCount;

/// Everything, read at one instant.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Seconds since the node was opened.
    pub uptime_seconds: u64,
    /// Wall clock, microseconds since 1970.
    pub time_usec: u64,
    /// Memory of the process.
    pub memory: Memory,
    /// Processor time of the process.
    pub cpu: Cpu,
    /// The disk under the data directory.
    pub disk: DiskFacts,
    /// Clients and commands.
    pub server: ServerFacts,
    /// Raft, summed over the Regions of this store.
    pub raft: RaftFacts,
    /// The storage engine.
    pub engine: EngineStats,
    /// Keys, expired ones that are not yet removed included.
    pub keys: u64,
    /// Keys with an expiry.
    pub expires: ExpiryFacts,
    /// Bytes of keys and values: for INFO of one namespace, for the metrics of this store.
    pub stored: StoredFacts,
    /// For the metrics, every namespace in the whole cluster.
    pub namespaces: Vec<NamespaceFacts>,
}

/// One namespace in the whole cluster.
#[derive(Clone, Copy, Debug)]
pub struct NamespaceFacts {
    /// Its id.
    pub id: u32,
    /// Its stored bytes and their limit.
    pub stored: StoredFacts,
}

/// The stored bytes of one namespace in the whole cluster, or those of all replicas here.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredFacts {
    /// How many.
    pub bytes: u64,
    /// False if some keys are not counted yet, or another store's report is old.
    pub is_complete: bool,
    /// The namespace's limit; 0 for none.
    pub limit: u64,
    /// What happens at that limit.
    pub policy: Policy,
    /// Of the namespaces with a limit and without eviction: how full the fullest one is.
    pub fullest_percent: u64,
}

/// What INFO tells a client besides the [`Facts`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Activity {
    /// Connections that wait in a blocking command, or for the end of a pause.
    pub blocked_clients: usize,
    /// What is left of a CLIENT PAUSE, and whether it also holds reads back.
    pub(crate) pause: Option<(std::time::Duration, bool)>,
    /// Keys that have waiters in the Regions led here, and those with waiters of a consumer group.
    pub blocking_keys: [usize; 2],
    pub(crate) read_pool: neokv_engine::read_pool::ReadPoolStats,
    pub(crate) flow: neokv_raftstore::flow::FlowStats,
    /// What the clients of the namespace track.
    pub(crate) tracking: crate::session::tracking::Counts,
    /// Requests refused because they need several Regions, and the age of the last one.
    pub(crate) cross_region: Option<(u64, std::time::Duration)>,
    /// Locks and records of transactions across Regions, in all replicas of the store.
    pub(crate) locks: usize,
    /// Whether the keys of a request may be in several Regions.
    pub(crate) may_span: bool,
    /// The master, if this store presents itself as a replica. Its port is 0 if it is not known.
    pub(crate) replica_of: Option<(String, u16)>,
    /// Connections with a subscription.
    pub pubsub_clients: usize,
    /// Channels of the client's namespace that have subscribers.
    pub channels: usize,
    /// Patterns of the client's namespace that have subscribers.
    pub patterns: usize,
    /// Keys that reads have found, and that they have missed.
    pub lookups: [u64; 2],
    /// Per second: commands, bytes received and bytes sent.
    pub rates: [u64; 3],
    /// Whether a restore is under way.
    pub is_loading: bool,
    /// The codes of the reasons why the node is not ready.
    pub(crate) not_ready: Vec<&'static str>,
    /// Logins, commands, keys and channels that were refused in the client's namespace.
    pub denials: [u64; 4],
    /// Cached scripts of the client's namespace.
    pub scripts: usize,
    /// Whether some keys could not be counted.
    pub(crate) is_keyspace_incomplete: bool,
    /// The databases with keys that other stores have counted, without saying how many expire.
    pub(crate) partial_expires: BTreeSet<u8>,
    /// By the index of each database but 0: its keys, and how many of them expire.
    pub databases: BTreeMap<u8, (u64, u64)>,
    /// By the index of each database: its hashes that have expiring fields.
    pub expiring_hashes: BTreeMap<u8, u64>,
    /// By the index of each database: the mean TTL of a sample of its keys.
    pub(crate) avg_ttls_ms: BTreeMap<u8, u64>,
    /// Whether keys of an earlier release await their count, in any database.
    pub(crate) has_uncounted_keys: bool,
    pub(crate) children_cpu: Cpu,
    pub(crate) is_under_systemd: bool,
    /// Connections that watch a key.
    pub(crate) watching_clients: usize,
    /// Bytes in the buffers of all connections.
    pub(crate) client_bytes: u64,
    /// Shard channels of the client's namespace that have subscribers.
    pub(crate) shard_channels: usize,
    /// The functions and the libraries of the client's namespace.
    pub(crate) functions: usize,
    pub(crate) libraries: usize,
    pub(crate) saves: crate::state::admin::SaveStatus,
    /// Write commands that have succeeded since the start.
    pub(crate) writes: u64,
    /// Hash fields that expiry has removed from the replicas of this store.
    pub expired_fields: u64,
    /// Set if the client is a tenant. INFO then shows it in place of the store's totals.
    pub(crate) tenant: Option<TenantActivity>,
}

/// What one tenant does.
#[derive(Clone, Debug)]
pub(crate) struct TenantActivity {
    /// Its connections to this node.
    pub(crate) clients: u64,
    /// Those of this node, or on a proxy of all stores.
    pub(crate) counts: TenantCounts,
    /// Whether the counts of some store are missing.
    pub(crate) is_incomplete: bool,
}

/// A number of keys with an expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryFacts {
    /// How many.
    pub count: u64,
    /// False while keys of an earlier release await their count.
    pub exact: bool,
}

/// Clients and commands.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    /// Connections now.
    pub clients: u64,
    /// Connections ever accepted.
    pub connections: u64,
    /// Connections refused because of the limit.
    pub rejected_connections: u64,
    /// Commands run.
    pub commands: u64,
    /// Bytes received.
    pub input_bytes: u64,
    /// Bytes sent.
    pub output_bytes: u64,
    /// Replies that were errors.
    pub error_replies: u64,
    /// Expired keys that the cleaner removed.
    pub expired_keys: u64,
    /// Keys that were evicted.
    pub evicted_keys: u64,
    /// Calls per command. INFO leaves out those that were never called.
    pub command_stats: Vec<CommandCount>,
    /// Error replies by code.
    pub error_stats: Vec<(String, u64)>,
}

/// Raft, summed over the Regions of this store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftFacts {
    /// Regions with a replica here.
    pub regions: u64,
    /// Those that are led from here.
    pub leading: u64,
    /// Those that have stopped after a failure.
    pub stopped: u64,
    /// The largest term.
    pub term: u64,
    /// Last appended index.
    pub last: u64,
    /// Last committed index.
    pub committed: u64,
    /// Last applied index.
    pub applied: u64,
    /// Last purged index.
    pub purged: u64,
    /// Bytes of log held.
    pub log_bytes: u64,
    /// Entries of log held.
    pub log_entries: u64,
    /// The active format level.
    pub format_level: u64,
    /// Whether this store must not lead: its clock is wrong, or its disk has stalled.
    pub ineligible: bool,
}
