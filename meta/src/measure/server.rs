//! The metrics of `neokv`, `neostore` and `neometa` alike.

use neokv_encoding::catalog::Catalog;
use neokv_engine::read_pool::ReadPoolStats;
use neokv_raftstore::flow::{Cause, FlowStats};
use neokv_raftstore::monitor::Ineligible;
use neokv_raftstore::{StateMachine, Store};

use super::certificates::Certificates;
use super::replicas::Replicas;
use super::table::Read::{Counter, FloatCounters, Gauge, Gauges, WholeGauge};
use super::table::{self, Metric, Series};
use crate::observe::health;

/// What a server measures of itself.
#[derive(Debug)]
pub struct ServerFacts {
    is_ready: bool,
    replicas: Replicas,
    clock_offset_ms: i64,
    is_disk_stalled: bool,
    reads: ReadPoolStats,
    flow: FlowStats,
    /// NaN if the file system does not answer.
    disk_used_ratio: f64,
    last_backup_ms: u64,
    archived_ms: u64,
    importing_namespaces: usize,
    certificates: Series<f64>,
}

/// The metrics of every server.
pub const METRICS: &[Metric<ServerFacts>] = &[
    Metric {
        name: "neokv_ready",
        help: "1 while /readyz answers 200.",
        read: Gauge(|f| f64::from(f.is_ready)),
    },
    Metric {
        name: "neokv_raft_regions_without_leader",
        help: "Regions with a replica here that has no contact with a leader, or no quorum.",
        read: Gauge(|f| f.replicas.without_leader as f64),
    },
    Metric {
        name: "neokv_raft_regions_without_quorum",
        help: "Regions with a replica here that cannot reach a majority of the voters.",
        read: Gauge(|f| f.replicas.without_quorum as f64),
    },
    Metric {
        name: "neokv_raft_regions_under_replicated",
        help: "Regions with a replica here and a voter that is unreachable or, if this server \
            leads, far behind.",
        read: Gauge(|f| f.replicas.under_replicated as f64),
    },
    Metric {
        name: "neokv_raft_replication_lag_entries",
        help: "Most log entries that a reachable voter lacks, among the Regions led here.",
        read: Gauge(|f| f.replicas.replication_lag as f64),
    },
    Metric {
        name: "neokv_raft_apply_lag_entries",
        help: "Most log entries that a replica here has committed and not yet applied.",
        read: Gauge(|f| f.replicas.apply_lag as f64),
    },
    Metric {
        name: "neokv_clock_offset_seconds",
        help: "Offset of the wall clock from the median of the other servers' clocks; positive if \
            it is ahead. On a standalone server, what remains of a jump of the wall clock.",
        read: Gauge(|f| f.clock_offset_ms as f64 / 1000.0),
    },
    Metric {
        name: "neokv_disk_stalled",
        help: "1 if a Raft log write has taken more than 3 s within the last 10 s, or the disk \
            has finished no read for 3 s. A standalone server watches only reads.",
        read: Gauge(|f| f64::from(f.is_disk_stalled)),
    },
    Metric {
        name: "neokv_disk_read_commands_total",
        help: "Commands that have waited while the read pool read a file.",
        read: Counter(|f| f.reads.missed_commands),
    },
    Metric {
        name: "neokv_disk_read_blocks_total",
        help: "Blocks that the read pool has read from files.",
        read: Counter(|f| f.reads.blocks),
    },
    Metric {
        name: "neokv_disk_read_wait_seconds",
        help: "Time that the read pool has recently taken per block.",
        read: Gauge(|f| f.reads.wait.as_secs_f64()),
    },
    Metric {
        name: "neokv_disk_read_running",
        help: "Loads in progress in the read pool.",
        read: Gauge(|f| f.reads.running as f64),
    },
    Metric {
        name: "neokv_disk_read_queued",
        help: "Loads that wait for a thread of the read pool.",
        read: Gauge(|f| f.reads.queued as f64),
    },
    Metric {
        name: "neokv_disk_read_refusals_total",
        help: "Requests refused with BUSY because the disk was too slow.",
        read: Counter(|f| f.reads.refusals),
    },
    Metric {
        name: "neokv_disk_used_ratio",
        help: "Used part of the file system that holds the data directory, from 0 to 1, as df \
            counts it.",
        read: Gauge(|f| f.disk_used_ratio),
    },
    Metric {
        name: "neokv_writes_throttled_seconds_total",
        help: "Time during which flow control made writes wait, by the backlog that set the \
            limit: write-behind, compaction, expiry or followers.",
        read: FloatCounters("cause", |f| {
            let times = Cause::ALL.into_iter().zip(f.flow.throttled);
            times.map(|(cause, time)| (cause.name(), time.as_secs_f64())).collect()
        }),
    },
    Metric {
        name: "neokv_writes_shed_total",
        help: "Commands refused with BUSY because they waited too long for admission.",
        read: Counter(|f| f.flow.refused),
    },
    Metric {
        name: "neokv_write_rate_limit_bytes",
        help: "Bytes per second that flow control admits; 0 without a limit, that is if no write \
            has waited within the last second. It is 1 while writes are stopped.",
        read: WholeGauge(|f| f.flow.limit.map_or(0, |limit| limit.rate.max(1))),
    },
    Metric {
        name: "neokv_expiry_lag_seconds",
        help: "Time since the oldest key or field that the latest scans found has expired, among \
            the Regions led here.",
        read: Gauge(|f| f.flow.expiry_lag.as_secs_f64()),
    },
    Metric {
        name: "neokv_backup_timestamp_seconds",
        help: "Unix time that the last backup is as of; 0 if none was recorded.",
        read: Gauge(|f| f.last_backup_ms as f64 / 1000.0),
    },
    Metric {
        name: "neokv_archive_timestamp_seconds",
        help: "Unix time up to which changes are archived, as recorded once a minute; 0 if they \
            are not archived.",
        read: Gauge(|f| f.archived_ms as f64 / 1000.0),
    },
    Metric {
        name: "neokv_import_mode_namespaces",
        help: "Namespaces in import mode, whose expired keys are not freed.",
        read: Gauge(|f| f.importing_namespaces as f64),
    },
    Metric {
        name: "neokv_certificate_expiry_timestamp_seconds",
        help: "Unix time at which the first certificate expires that was loaded from the file of \
            an option; 0 if the option is not in use.",
        read: Gauges("option", |f| f.certificates.clone()),
    },
];

/// The text of [`METRICS`]. It may block, but never waits for a write to the data directory.
pub fn page<M: StateMachine>(
    store: &Store<M>,
    certificates: &Certificates,
    catalog: &Catalog,
) -> String {
    let (config, engine) = (store.config(), store.engine());
    let (monitor, reads) = (config.monitor.as_deref(), store.read_pool().stats());
    // Servers compare their steady clocks, which follow a jump of the wall clock only slowly.
    let steady_offset_ms = monitor.map_or(0, |monitor| monitor.median_offset_ms());
    let space = engine.used_space().ok().zip(engine.free_space().ok());
    let ratio = |(used, free): (u64, u64)| used as f64 / used.saturating_add(free) as f64;
    let facts = ServerFacts {
        is_ready: health::is_ready(),
        replicas: Replicas::of(store),
        clock_offset_ms: steady_offset_ms.saturating_add(config.clock.offset_ms()),
        is_disk_stalled: monitor.and_then(|it| it.ineligible()) == Some(Ineligible::StalledDisk)
            || reads.stalled > config.stall_timeout,
        reads,
        flow: store.flow().stats(),
        disk_used_ratio: space.map_or(f64::NAN, ratio),
        last_backup_ms: catalog.last_backup_ms,
        archived_ms: catalog.archived_ms,
        importing_namespaces: catalog.importing().len(),
        certificates: certificates.expiries(),
    };
    table::render(neokv_raftstore::metrics::METRICS, &()) + &table::render(METRICS, &facts)
}
