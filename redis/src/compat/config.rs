//! The released `Config`, which cannot grow, and deprecated names of earlier releases.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::config::{DamagedLog, LogFormat, Options, Sync, option_help};

former_names! {
    Group = crate::config::OptionGroup;
    Opt = crate::config::ConfigOption;
    Kind = crate::config::OptionKind;
    Value = crate::config::OptionValue;
}

macro_rules! config {
    ($($field:ident: $ty:ty,)*) => {
        /// The effective values of the options of release 0.1.2, typed.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $(#[doc = option_help!($field)] pub $field: $ty,)*
        }

        impl Config {
            pub(crate) fn of(options: Options) -> Config {
                Config { $($field: options.$field,)* }
            }

            pub(crate) fn copy_to(&self, options: &mut Options) {
                $(options.$field.clone_from(&self.$field);)*
            }
        }
    };
}

config! {
    port: Option<u16>,
    bind: Vec<IpAddr>,
    requirepass: String,
    requirepass_file: Option<PathBuf>,
    maxclients: usize,
    timeout: Duration,
    cluster_mode: bool,
    redis_tls_port: Option<u16>,
    redis_tls_cert: Option<PathBuf>,
    redis_tls_key: Option<PathBuf>,
    redis_tls_ca: Option<PathBuf>,
    meta: Vec<String>,
    store_port: u16,
    store_bind: IpAddr,
    advertise: Option<String>,
    store_advertise: Option<String>,
    labels: Vec<(String, String)>,
    proxy: bool,
    whole_keyspace: bool,
    max_clock_offset: Duration,
    trust_directory: bool,
    raft_log_retention: Duration,
    hibernate_after: Duration,
    follower_pause: Duration,
    snapshot_io_limit: u64,
    consistency_interval: Duration,
    cluster_secret: String,
    cluster_secret_file: Option<PathBuf>,
    cluster_secret_optional: bool,
    tls_ca: Option<PathBuf>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_name: String,
    memory: u64,
    write_timeout: Duration,
    proto_max_bulk_len: usize,
    max_args: usize,
    client_output_buffer_limit: usize,
    dir: PathBuf,
    sync: Sync,
    damaged_log: DamagedLog,
    trust_clock: bool,
    format_level: usize,
    disk_reserve: u64,
    block_cache: usize,
    row_table: usize,
    write_behind: usize,
    write_buffer: usize,
    wal_limit: u64,
    background_io_limit: u64,
    initial_regions: u16,
    raft_log_bytes: u64,
    raft_log_entries: u64,
    proposer_bytes: usize,
    proposer_commands: usize,
    proposer_window: usize,
    lease_reads: bool,
    threads: usize,
    raft_threads: usize,
    apply_threads: usize,
    background_jobs: u16,
    expire_interval: Duration,
    notify_keyspace_events: String,
    metrics_bind: Option<SocketAddr>,
    log_format: LogFormat,
    log_level: &'static str,
}
