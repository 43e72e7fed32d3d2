//! The one table of options.
//!
//! A row gives an option everything: its typed field of [`Config`], the flag, and
//! by rule the environment variable (`NEOKV_` and the flag's name) and the place in the TOML file
//! (the group's section and the flag's name). The reader, `--help`, `--print-config`,
//! `conf/neokv.toml` and CONFIG GET all walk this table, so an option cannot exist in one of them
//! and be missing from another.
//!
//! A new option is a new row. Tests check that defaults are within range, names are unique, and the
//! shipped file is current.

pub use super::group::OptionGroup;
use super::value::OptionKind::{
    Address, Addresses, Bytes, Count, Endpoint, Endpoints, File, Flag, Labels, Listen, Path, Port,
    Secret, Text, Time, Word,
};
use super::value::Unit::{Milliseconds, Seconds};
use super::value::{Choice, OptionKind, OptionValue};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// The start of every variable.
pub(super) const PREFIX: &str = "NEOKV_";

/// One option.
#[derive(Clone, Copy, Debug)]
pub struct ConfigOption {
    /// The flag without its dashes; also the TOML key below the group's section.
    pub name: &'static str,
    /// The section it belongs to.
    pub group: OptionGroup,
    /// What it may hold.
    pub kind: OptionKind,
    /// The default, as text that `kind` reads.
    pub default: &'static str,
    /// The name under which CONFIG GET answers: Redis's own where Redis has this option.
    pub config_get: &'static str,
    /// One sentence or two for `--help`.
    pub help: &'static str,
}

impl ConfigOption {
    /// `NEOKV_MAX_ARGS` for `max-args`.
    #[must_use]
    pub fn env(&self) -> String {
        neokv_options::table::variable(PREFIX, self.name)
    }

    /// `limits.max-args` for `max-args`.
    #[must_use]
    pub fn toml(&self) -> String {
        format!("{}.{}", self.group.section(), self.name)
    }
}

/// When an acknowledged write is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// Before its OK: an OK means fsynced.
    Always,
    /// At most a second after its OK.
    EverySec,
    /// When the operating system writes it; survives a crash of the process, not of the machine.
    No,
}

/// Action at startup if a synced part of the write-ahead log is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedLog {
    /// Exit.
    Refuse,
    /// Start without the writes after the corruption.
    Accept,
}

/// How a log line looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

/// Turns a read [`OptionValue`] into the type of a [`Config`] field; `None` if the table pairs a
/// kind with a wrong type.
trait FromValue: Sized {
    fn from_value(value: &OptionValue) -> Option<Self>;
}

/// A value, or else the default, as the type of its field.
fn typed<T: FromValue>(value: Option<&OptionValue>, kind: OptionKind, default: &str) -> Option<T> {
    value.and_then(T::from_value).or_else(|| T::from_value(&kind.parse(default)?))
}

macro_rules! from_value {
    ($($ty:ty: $pattern:pat => $result:expr;)*) => {
        $(impl FromValue for $ty {
            fn from_value(value: &OptionValue) -> Option<Self> {
                match value {
                    $pattern => $result,
                    _ => None,
                }
            }
        })*
    };
}

from_value! {
    bool: OptionValue::Flag(flag) => Some(*flag);
    u64: OptionValue::Number(number) => Some(*number);
    u16: OptionValue::Number(number) => u16::try_from(*number).ok();
    usize: OptionValue::Number(number) => usize::try_from(*number).ok();
    Duration: OptionValue::Time(time) => Some(*time);
    String: OptionValue::Secret(text) | OptionValue::Text(text) => Some(text.clone());
    PathBuf: OptionValue::Path(path) => Some(path.clone());
    Vec<IpAddr>: OptionValue::Addresses(addresses) => Some(addresses.clone());
    Option<SocketAddr>: OptionValue::Listen(address) => Some(*address);
    IpAddr: OptionValue::Addresses(addresses) => addresses.first().copied();
    Vec<String>: OptionValue::Endpoints(endpoints) => Some(endpoints.clone());
    Option<String>: OptionValue::Endpoints(endpoints) => Some(endpoints.first().cloned());
    Vec<(String, String)>: OptionValue::Labels(labels) => Some(labels.clone());
    Option<u16>: OptionValue::Port(port) => Some(*port);
    Option<PathBuf>: OptionValue::File(path) => Some(path.clone());
    &'static str: OptionValue::Word(word) => Some(word);
    Sync: OptionValue::Word(word) => Some(match *word {
        "always" => Sync::Always,
        "everysec" => Sync::EverySec,
        _ => Sync::No,
    });
    DamagedLog: OptionValue::Word(word) => Some(match *word {
        "accept" => DamagedLog::Accept,
        _ => DamagedLog::Refuse,
    });
    LogFormat: OptionValue::Word(word) => Some(match *word {
        "json" => LogFormat::Json,
        _ => LogFormat::Text,
    });
}

const SYNC: &[Choice] = &[
    ("always", "fsync before every acknowledgement"),
    ("everysec", "fsync once a second; a power failure can lose the last second of writes"),
    ("no", "let the operating system flush; a power failure can lose all unflushed writes"),
];
const DAMAGED_LOG: &[Choice] = &[
    ("refuse", "exit and leave the data untouched"),
    (
        "accept",
        "truncate the log at the corruption and start; the removed part is saved in *.log.cut",
    ),
];
const VERSIONS: &[Choice] = &[
    ("7.0.15", "as earlier releases did"),
    (crate::REDIS_VERSION, "the version whose commands are supported"),
    ("7.4.0", "for clients that demand it, such as redis-py for its cache"),
];
const SOCKET_MODES: &[Choice] = &[
    ("700", "only the server's user may connect"),
    ("770", "its group too"),
    ("777", "everybody"),
];
const POLICIES: &[Choice] = &[
    ("noeviction", "refuse writes that add data, with OOM"),
    ("allkeys-lru", "evict the least recently used keys"),
    ("allkeys-lfu", "evict the least frequently used keys"),
    ("allkeys-random", "evict any keys"),
    ("volatile-lru", "evict the least recently used keys that have a TTL"),
    ("volatile-lfu", "evict the least frequently used keys that have a TTL"),
    ("volatile-random", "evict any keys that have a TTL"),
    ("volatile-ttl", "evict the keys with the shortest TTL"),
];
const LOG_FORMAT: &[Choice] =
    &[("text", "human-readable lines"), ("json", "one JSON object per line")];
const LOG_LEVEL: &[Choice] =
    &[("error", ""), ("warn", ""), ("info", ""), ("debug", ""), ("trace", "")];

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

macro_rules! options {
    ($(
        $field:ident: $ty:ty = $name:literal, $group:ident, $kind:expr, $default:literal,
        $config_get:literal, $help:literal;
    )*) => {
        /// Every option, in the order in which help lists them.
        pub const OPTIONS: &[ConfigOption] = &[$(ConfigOption {
            name: $name,
            group: OptionGroup::$group,
            kind: $kind,
            default: $default,
            config_get: $config_get,
            help: $help,
        },)*];

        /// The effective value of every option, typed.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Config {
            $(#[doc = $help] pub $field: $ty,)*
        }

        impl Config {
            /// Takes each value from `find`, or else the default. `None` if the table pairs a kind
            /// with a wrong type or default.
            pub(super) fn read<'a>(find: impl Fn(&str) -> Option<&'a OptionValue>) -> Option<Self> {
                Some(Config { $($field: typed(find($name), $kind, $default)?,)* })
            }
        }
    };
}

options! {
    port: Option<u16> = "port", Network, Port, "16379", "port",
        "TCP port for Redis clients. 0 picks a free port, which the NEOKV_READY line reports; off \
         disables the port, so that clients must use --redis-tls-port.";
    bind: Vec<IpAddr> = "bind", Network, Addresses, "127.0.0.1", "bind",
        "IP addresses to listen on for Redis clients. Other machines also need a password; see \
         --protected-mode.";
    requirepass: String = "requirepass", Network, Secret, "", "requirepass",
        "Password that clients must send with AUTH or HELLO. Empty disables authentication. Prefer \
         --requirepass-file: flags are visible in ps.";
    requirepass_file: Option<PathBuf> = "requirepass-file", Network, File, "", "requirepass-file",
        "File that contains the client password, on one line.";
    protected_mode: bool = "protected-mode", Network, Flag, "yes", "protected-mode",
        "Refuse clients that are not on loopback, unless they show a password, a token or a \
         certificate. With no, anyone who reaches a server without a password can read and write.";
    maxclients: usize = "maxclients", Network,
        Count { min: 1, max: 1_000_000 }, "10000", "maxclients",
        "Maximum number of client connections. Further clients get an error and are disconnected.";
    timeout: Duration = "timeout", Network,
        Time { unit: Seconds, min: 0, max: 31_536_000 }, "0", "timeout",
        "Idle time after which a client connection is closed, in seconds. 0 disables the timeout.";
    cluster_mode: bool = "cluster-mode", Network, Flag, "no", "cluster-enabled",
        "Use the Redis Cluster protocol. A command whose keys are in different slots fails with \
         CROSSSLOT.";
    redis_tls_port: Option<u16> = "redis-tls-port", Network, Port, "off", "tls-port",
        "TLS port for Redis clients, on the --bind addresses. 0 picks a free port. Requires \
         --redis-tls-cert and --redis-tls-key.";
    redis_tls_cert: Option<PathBuf> = "redis-tls-cert", Network, File, "", "tls-cert-file",
        "Certificate chain for --redis-tls-port, in PEM format.";
    redis_tls_key: Option<PathBuf> = "redis-tls-key", Network, File, "", "tls-key-file",
        "Private key for --redis-tls-cert, in PEM format.";
    redis_tls_ca: Option<PathBuf> = "redis-tls-ca", Network, File, "", "tls-ca-cert-file",
        "CA certificates for verifying Redis clients, in PEM format. If set, TLS clients must \
         present a certificate.";

    meta: Vec<String> = "meta", Cluster, Endpoints, "127.0.0.1:8010", "meta",
        "API addresses of the meta servers (their --bind). List all of them, so that the store can \
         fail over when one is down.";
    store_port: u16 = "store-port", Cluster, Count { min: 0, max: 65535 }, "8110", "store-port",
        "TCP port for traffic between stores. 0 picks a free port.";
    store_bind: IpAddr = "store-bind", Cluster, Address, "127.0.0.1", "store-bind",
        "IP address to listen on for other stores.";
    advertise: Option<String> = "advertise", Cluster, Endpoint, "", "advertise",
        "Address advertised to clients, for use behind NAT or in a container. Defaults to the \
         first --bind address.";
    store_advertise: Option<String> = "store-advertise", Cluster, Endpoint, "", "store-advertise",
        "Address advertised to other stores. Defaults to --store-bind and --store-port.";
    labels: Vec<(String, String)> = "labels", Cluster, Labels, "", "labels",
        "Location labels of this store. Replicas of a Region are spread across the labels named in \
         neometa --labels.";
    proxy: bool = "proxy", Cluster, Flag, "no", "proxy",
        "Forward commands to the store that leads the key's Region, for clients without cluster \
         support. By default clients are redirected, which is faster.";
    whole_keyspace: bool = "whole-keyspace", Cluster, Flag, "no", "whole-keyspace",
        "Make DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHALL and INFO cover the whole cluster, as --proxy \
         does. By default they cover the slots that this store leads, as in Redis Cluster.";
    max_clock_offset: Duration = "max-clock-offset", Cluster,
        Time { unit: Milliseconds, min: 0, max: 86_400_000 }, "5000ms", "max-clock-offset",
        "Maximum offset between this machine's clock and the cluster's, in milliseconds. A store \
         that exceeds this offset cannot be a Region leader. 0 disables the check.";
    trust_directory: bool = "trust-directory", Cluster, Flag, "no", "trust-directory",
        "Start even if the data directory is stale (an old copy, or one with a corrupt log). Use \
         it once, and only if no up-to-date replica is left: acknowledged writes can be lost.";
    raft_log_retention: Duration = "raft-log-retention", Cluster,
        Time { unit: Seconds, min: 0, max: 604_800 }, "900", "raft-log-retention",
        "How long to retain Raft log entries for an unreachable store, in seconds, even beyond \
         --raft-log-bytes, so that the store can catch up without a snapshot. Uses up to 25% of \
         the free disk space. 0 disables retention.";
    hibernate_after: Duration = "hibernate-after", Cluster,
        Time { unit: Seconds, min: 0, max: 86_400 }, "10", "hibernate-after",
        "Idle time after which a Region hibernates (stops sending heartbeats until its next \
         write), in seconds. 0 disables hibernation.";
    follower_pause: Duration = "follower-pause", Cluster,
        Time { unit: Milliseconds, min: 0, max: 250 }, "25ms", "follower-pause",
        "Batching interval for followers outside the write quorum, in milliseconds. If a quorum \
         follower stalls, writes are delayed once by this interval. 0 disables batching.";
    snapshot_io_limit: u64 = "snapshot-io-limit", Cluster,
        Bytes { min: 0, max: 64 * GIB }, "64mb", "snapshot-io-limit",
        "Read rate limit for snapshots and consistency checks, in bytes per second. 0 is \
         unlimited.";
    consistency_interval: Duration = "consistency-interval", Cluster,
        Time { unit: Seconds, min: 0, max: 31_536_000 }, "3600", "consistency-interval",
        "Interval between replica consistency checks of each Region that this store leads, in \
         seconds. It is stretched if checks take over 10% of the time. 0 disables the checks.";
    cluster_secret: String = "cluster-secret", Cluster, Secret, "", "cluster-secret",
        "Shared secret that authenticates stores, meta servers and tools to each other. Prefer \
         --cluster-secret-file: flags are visible in ps.";
    cluster_secret_file: Option<PathBuf> = "cluster-secret-file", Cluster, File, "",
        "cluster-secret-file",
        "File with the cluster secret. A second line is accepted too. SIGHUP reloads it.";
    cluster_secret_optional: bool = "cluster-secret-optional", Cluster, Flag, "no",
        "cluster-secret-optional",
        "Accept servers and tools without the cluster secret: anyone who reaches an internal port \
         can then read every key. Use it on a trusted network, or for the first of the two rolling \
         restarts that add a secret to a cluster.";
    tls_ca: Option<PathBuf> = "tls-ca", Cluster, File, "", "tls-ca",
        "CA certificate for traffic within the cluster, in PEM format. If set, connections between \
         stores and meta servers use mutual TLS.";
    tls_cert: Option<PathBuf> = "tls-cert", Cluster, File, "", "tls-cert",
        "Certificate of this store, in PEM format.";
    tls_key: Option<PathBuf> = "tls-key", Cluster, File, "", "tls-key",
        "Private key for --tls-cert, in PEM format.";
    tls_name: String = "tls-name", Cluster, Text, "", "tls-name",
        "Server name expected in the certificates of peers. Defaults to the host in each peer's \
         address.";

    memory: u64 = "memory", Limits, Bytes { min: 0, max: 65_536 * GIB }, "0", "memory",
        "Memory budget for caches, write buffers and queues, excluding client buffers. Memory \
         options left at 0 are sized from it. 0 uses 50% of the memory available to the process.";
    maxmemory: u64 = "maxmemory", Limits, Bytes { min: 0, max: 1 << 60 }, "0", "maxmemory",
        "Maximum size of the default namespace's keys and values on disk, in the whole cluster. It \
         does not limit the process; see --memory. 0 is unlimited. A value from CONFIG SET \
         overrides it, until a start with another value. In a cluster, that start fails.";
    maxmemory_policy: &'static str = "maxmemory-policy", Limits, Word(POLICIES), "noeviction",
        "maxmemory-policy",
        "Action at --maxmemory. CONFIG SET overrides it in the same way.";
    write_timeout: Duration = "write-timeout", Limits,
        Time { unit: Milliseconds, min: 100, max: 3_600_000 }, "4000ms", "write-timeout",
        "Maximum time that a write waits for a quorum, in milliseconds, plus 1s per 8 MiB \
         written. A write that times out fails with TRYAGAIN or an 'outcome unknown' error. Set \
         this lower than your clients' timeout.";
    proto_max_bulk_len: usize = "proto-max-bulk-len", Limits,
        Bytes { min: MIB, max: 1000 * MIB }, "512mb", "proto-max-bulk-len",
        "Maximum size of one command argument.";
    max_args: usize = "max-args", Limits, Count { min: 16, max: 16_777_216 }, "1048576", "max-args",
        "Maximum number of arguments in one command.";
    client_output_buffer_limit: usize = "client-output-buffer-limit", Limits,
        Bytes { min: MIB, max: 64 * GIB }, "1gb", "client-output-buffer-limit",
        "Maximum size of a client's output buffer. A client that exceeds it is \
         disconnected, and a command with a larger reply fails.";

    dir: PathBuf = "dir", Storage, Path, "./neokv-data", "dir",
        "Data directory, created if missing. Only one server can use it at a time.";
    sync: Sync = "sync", Storage, Word(SYNC), "always", "appendfsync",
        "Fsync policy for acknowledged writes, like appendfsync in Redis.";
    damaged_log: DamagedLog = "damaged-log", Storage, Word(DAMAGED_LOG), "refuse", "damaged-log",
        "Action at startup if a synced part of the write-ahead log is corrupt, regardless of \
         --sync. An unsynced tail is always dropped with a warning.";
    trust_clock: bool = "trust-clock", Storage, Flag, "no", "trust-clock",
        "Start even if the clock has jumped since the last run, and rewind any Region clocks that \
         an incorrect system time pushed into the future. Use it once, after checking the system \
         date.";
    format_level: usize = "format-level", Storage,
        Count { min: 0, max: neokv_encoding::level::MAX as u64 }, "0", "format-level",
        "Highest on-disk format level to upgrade the data directory to. 9 keeps it readable by the \
         previous release; 0 uses the highest level that this release supports.";
    disk_reserve: u64 = "disk-reserve", Storage,
        Bytes { min: 0, max: 1024 * GIB }, "256mb", "disk-reserve",
        "Minimum free disk space. Below it, writes that need space are rejected; reads and deletes \
         still work. 0 disables the check.";
    journal_retention: Duration = "journal-retention", Storage,
        Time { unit: Seconds, min: 0, max: 31_536_000 }, "0", "journal-retention",
        "How long the change journal keeps changes, in seconds. 0 disables it and deletes it. \
         Use the same value on all stores. A value from CONFIG SET \
         overrides it, until a start with another value.";
    journal_size: u64 = "journal-size", Storage,
        Bytes { min: 1024, max: 1024 * GIB }, "4gb", "journal-size",
        "Maximum size of each Region's change journal, before compression. The oldest changes are \
         deleted first. A value from CONFIG SET overrides it, until a start with another value.";
    block_cache: usize = "block-cache", Storage,
        Bytes { min: 0, max: 1024 * GIB }, "0", "block-cache",
        "Size of the RocksDB block cache for data, index and filter blocks. 0 uses 25% of \
         --memory.";
    row_table: usize = "row-table", Storage,
        Bytes { min: 0, max: 1024 * GIB }, "0", "row-table",
        "Maximum size of the row cache, including dirty rows. 0 uses 35% of --memory.";
    packed_bytes: u64 = "packed-bytes", Storage,
        Bytes { min: 0, max: 4096 }, "1024", "packed-bytes",
        "Maximum bytes of a hash, set, sorted set or list that is packed into one record. It may \
         have one element for every 16 of them. 0 stores each element in its own row. The leader's \
         value applies.";
    write_behind: usize = "write-behind", Storage,
        Bytes { min: 0, max: 64 * GIB }, "0", "write-behind",
        "Maximum size of the dirty rows in the row cache; at the limit, writes wait. A larger \
         value reduces disk writes but lengthens log replay after a crash. 0 uses 10% of --memory, \
         up to 64 MiB.";
    write_buffer: usize = "write-buffer", Storage,
        Bytes { min: 0, max: 64 * GIB }, "0", "write-buffer",
        "Total size of the memtables of all column families. Above it the largest memtable is \
         flushed, without stalling writes. 0 uses 11% of --memory, up to 128 MiB.";
    wal_limit: u64 = "wal-limit", Storage,
        Bytes { min: 4 * MIB, max: 64 * GIB }, "128mb", "wal-limit",
        "Maximum size of the write-ahead log that a restart has to replay. Above it the oldest \
         memtables are flushed.";
    background_io_limit: u64 = "background-io-limit", Storage,
        Bytes { min: 0, max: 64 * GIB }, "3gb", "background-io-limit",
        "Write rate limit for flushes and compactions, in bytes per second. Background write-back \
         of dirty rows has a separate limit of the same size. From 2gb on, both use 5% of it until \
         they need more. 0 is unlimited.";

    initial_regions: u16 = "initial-regions", Raft,
        Count { min: 1, max: 16_384 }, "1", "initial-regions",
        "Number of Regions to create at the first start; ignored afterwards. With more than one, a \
         write whose keys are in different Regions takes three commits.";
    raft_log_bytes: u64 = "raft-log-bytes", Raft,
        Bytes { min: 0, max: 1024 * GIB }, "0", "raft-log-bytes",
        "Maximum total size of the Raft logs of all Regions. Above it, the oldest applied entries \
         of the largest logs are purged, down to 50% of the limit (1/16 if no Region has \
         followers). Entries that a follower still needs are kept while disk space allows, and \
         those of dirty rows up to 4 times the limit. 0 uses 25% of --write-buffer.";
    raft_log_entries: u64 = "raft-log-entries", Raft,
        Count { min: 100, max: 100_000_000 }, "100000", "raft-log-entries",
        "Maximum number of Raft log entries per Region. The log is purged when either this limit \
         or --raft-log-bytes is reached.";
    proposer_bytes: usize = "proposer-bytes", Raft,
        Bytes { min: 4 * KIB, max: 16 * MIB }, "1mb", "proposer-bytes",
        "Maximum size of a batch of commands in one Raft log entry.";
    proposer_commands: usize = "proposer-commands", Raft,
        Count { min: 1, max: 65_536 }, "4096", "proposer-commands",
        "Maximum number of commands batched into one Raft log entry.";
    proposer_window: usize = "proposer-window", Raft,
        Count { min: 1, max: 1024 }, "3", "proposer-window",
        "Maximum number of entries per Region that wait to be applied. The entries in flight may \
         hold this many times proposer-bytes.";
    lease_reads: bool = "lease-reads", Raft, Flag, "no", "lease-reads",
        "Serve reads under a leader lease instead of confirming leadership with a quorum \
         (ReadIndex), which saves a round trip. Enable it on all stores or none, and only if clock \
         drift is below 10%; otherwise reads can be stale. Failover after a leader's process exits \
         then takes 2 seconds instead of being immediate.";

    threads: usize = "threads", Runtime, Count { min: 0, max: 1024 }, "0", "io-threads",
        "Number of threads that serve clients. 0 uses one per core.";
    raft_threads: usize = "raft-threads", Runtime, Count { min: 0, max: 256 }, "0", "raft-threads",
        "Number of Raft threads. They are separate from the client threads, so that replies never \
         delay heartbeats. 0 uses one per 4 cores (up to 8) in a cluster, and 1 in a standalone \
         server.";
    apply_threads: usize = "apply-threads", Runtime,
        Count { min: 0, max: 256 }, "0", "apply-threads",
        "Number of threads that apply committed entries. Each Region is assigned to one of them. 0 \
         uses one per 2 cores, from 2 to 16.";
    background_jobs: u16 = "background-jobs", Runtime,
        Count { min: 0, max: 64 }, "0", "background-jobs",
        "Number of threads for flushes and compactions. 0 uses one per 2 cores, from 2 to 16.";
    expire_interval: Duration = "expire-interval", Runtime,
        Time { unit: Milliseconds, min: 10, max: 3_600_000 }, "500ms", "expire-interval",
        "Interval between background scans for expired keys, in milliseconds. Reads never return \
         an expired key, regardless of this setting.";
    notify_keyspace_events: String = "notify-keyspace-events", Runtime, Text, "",
        "notify-keyspace-events",
        "Keyspace notifications to publish, as the letters of Redis, such as Ex or KEA. Empty \
         disables them. They slow down writes. Use the same value on \
         all stores. A value from CONFIG SET overrides it, until a start with another value.";

    metrics_bind: Option<SocketAddr> = "metrics-bind", Observe, Listen, "off", "metrics-bind",
        "Address of the HTTP endpoint for /metrics, /livez and /readyz. off disables it.";
    log_format: LogFormat = "log-format", Observe, Word(LOG_FORMAT), "text", "log-format",
        "Format of the log, which is written to stderr.";
    log_level: &'static str = "log-level", Observe, Word(LOG_LEVEL), "info", "loglevel",
        "Minimum severity of log messages.";

    unlock_default_user: bool = "unlock-default-user", Network, Flag, "no",
        "unlock-default-user",
        "Ignore the ACL rules of the user default on this node, to recover from a lockout.";
    unixsocket: Option<PathBuf> = "unixsocket", Network, File, "", "unixsocket",
        "Path of a Unix socket for Redis clients, in addition to the TCP port.";
    unixsocketperm: &'static str = "unixsocketperm", Network, Word(SOCKET_MODES), "700",
        "unixsocketperm", "Permissions of --unixsocket.";
    redis_version: &'static str = "redis-version", Network, Word(VERSIONS), "7.2.4",
        "redis-version", "Version of Redis that HELLO and INFO report. It changes nothing else.";
    sentinel_name: String = "sentinel-name", Network, Text, "mymaster", "sentinel-name",
        "Name by which Sentinel clients ask for the master. Use the same value on all stores.";
    sentinel_port: Option<u16> = "sentinel-port", Network, Port, "off", "sentinel-port",
        "TCP port that acts as a Redis Sentinel, on the --bind addresses. 0 picks a free port. \
         With it, a proxy that does not lead reports role:slave in INFO.";
    disconnect_on_unknown: bool = "disconnect-on-unknown", Network, Flag, "no",
        "disconnect-on-unknown",
        "Close a client's connection when the outcome of its write is unknown, instead of replying \
         with an error. Most clients then resend their pending commands, which may run twice.";
}
