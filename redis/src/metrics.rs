//! Prometheus metrics, declared once.
//!
//! Every metric is a row of [`METRICS`]: name, kind, help, and how to read it from [`Facts`]. A row
//! is what the endpoint describes, what the sampler publishes and what the documentation lists;
//! there is no second place.
//!
//! ```text
//! Facts ──(every second)──► METRICS rows ──► metrics recorder ──► http://METRICS-BIND/metrics
//! ```
//!
//! Names follow Prometheus' habits: `neokv_` first, the unit last, counters end in `_total`.
//! Metrics with a label (one series per command) are the rows of [`LABELLED`]. What happens too
//! often to be sampled (log writes, entries) is recorded by the Raft store itself and declared
//! there; [`declared`] joins the tables. What is measured at a scrape, because it must be current
//! or is a histogram, has its tables in [`scrape`] and `neokv_meta::measure`.

pub mod scrape;

use std::net::SocketAddr;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use neokv_meta::observe;
use neokv_raftstore::metrics::{self as raft, MetricKind};

use crate::facts::Facts;
use crate::stats::errors::PUBLIC_CODES;

/// The metric of error replies by code.
const ERRORS: &str = "neokv_errors_total";

/// One metric without labels.
pub struct Metric {
    /// Its name at the endpoint.
    pub name: &'static str,
    /// Whether it only grows.
    pub kind: MetricKind,
    /// One sentence.
    pub help: &'static str,
    /// Its value. Counters are whole numbers.
    pub read: fn(&Facts) -> u64,
}

/// One metric with one series per value of a label.
pub struct Labelled {
    /// Its name at the endpoint.
    pub name: &'static str,
    /// Whether it only grows.
    pub kind: MetricKind,
    /// The label's name.
    pub label: &'static str,
    /// One sentence.
    pub help: &'static str,
    /// Its series.
    pub read: fn(&Facts) -> Vec<(String, u64)>,
}

macro_rules! metrics_table {
    ($($name:literal, $kind:ident, $help:literal, $read:expr;)*) => {
        /// Every metric without labels.
        pub const METRICS: &[Metric] = &[$(Metric {
            name: $name,
            kind: MetricKind::$kind,
            help: $help,
            read: $read,
        }),*];
    };
}

metrics_table! {
    "neokv_uptime_seconds", Gauge, "Time since the server started.", |f| f.uptime_seconds;
    "neokv_clients", Gauge, "Open client connections.", |f| f.server.clients;
    "neokv_connections_total", Counter,
        "Client connections accepted, including those then rejected by maxclients.",
        |f| f.server.connections;
    "neokv_connections_rejected_total", Counter, "Client connections rejected by the maxclients \
        limit.",
        |f| f.server.rejected_connections;
    "neokv_commands_total", Counter, "Commands processed.", |f| f.server.commands;
    "neokv_input_bytes_total", Counter, "Bytes received from clients.", |f| f.server.input_bytes;
    "neokv_output_bytes_total", Counter, "Bytes sent to clients.", |f| f.server.output_bytes;
    "neokv_error_replies_total", Counter, "Error replies sent to \
        clients.", |f| f.server.error_replies;
    "neokv_expired_keys_total", Counter, "Expired keys deleted.",
        |f| f.server.expired_keys;
    "neokv_keys", Gauge,
        "Keys in this store's Regions, including expired keys not yet deleted.", |f| f.keys;
    "neokv_keys_with_expiry", Gauge, "Keys with a TTL; estimated when there are many.",
        |f| f.expires.count;
    "neokv_memory_allocated_bytes", Gauge,
        "Memory allocated by the process, including RocksDB.",
        |f| f.memory.allocated;
    "neokv_memory_resident_bytes", Gauge, "Resident memory of the process.", |f| f.memory.rss;
    "neokv_disk_free_bytes", Gauge, "Free space on the file system that holds the data directory.",
        |f| f.disk.free;
    "neokv_disk_used_bytes", Gauge,
        "Size of the data files; the write-ahead log and snapshots are not included.",
        |f| f.disk.used;
    "neokv_disk_writes_refused", Gauge,
        "1 while writes are rejected because the disk is nearly full.",
        |f| u64::from(f.disk.refusing);
    "neokv_raft_regions_leading", Gauge, "Regions whose leader is on this store.",
        |f| f.raft.leading;
    "neokv_raft_ineligible", Gauge,
        "1 while this store is ineligible for leadership because of clock skew or a stalled disk.",
        |f| u64::from(f.raft.ineligible);
    "neokv_format_level", Gauge, "Active format level (version of the disk and wire \
        formats).", |f| f.raft.format_level;
    "neokv_raft_term", Gauge, "Highest Raft term among this store's Regions.", |f| f.raft.term;
    "neokv_raft_last_index", Gauge, "Last appended Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.last;
    "neokv_raft_committed_index", Gauge,
        "Last committed Raft log index, summed over this store's Regions.",
        |f| f.raft.committed;
    "neokv_raft_applied_index", Gauge, "Last applied Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.applied;
    "neokv_raft_purged_index", Gauge, "Last purged Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.purged;
    "neokv_raft_log_entries", Gauge, "Raft log entries retained by this store's Regions.",
        |f| f.raft.log_entries;
    "neokv_row_table_rows", Gauge, "Rows in the row cache.", |f| f.engine.rows.rows;
    "neokv_row_table_bytes", Gauge, "Memory used by the row cache.", |f| f.engine.rows.bytes;
    "neokv_row_table_limit_bytes", Gauge, "Current size limit of the row cache; rows are evicted \
        above it.",
        |f| f.engine.rows.bytes_limit;
    "neokv_row_table_max_bytes", Gauge, "Upper bound on the row cache's adaptive size limit.",
        |f| f.engine.rows.bytes_max;
    "neokv_row_table_dirty_bytes", Gauge, "Size of dirty rows (applied but not yet written to \
        RocksDB).",
        |f| f.engine.rows.dirty_bytes;
    "neokv_row_table_dirty_limit_bytes", Gauge, "Limit on the total size of dirty rows; Raft apply \
     stalls when it is exceeded.",
        |f| f.engine.rows.dirty_limit;
    "neokv_row_table_dirty_age_milliseconds", Gauge,
        "Age of the oldest write not yet in RocksDB; 0 if there is none.",
        |f| millis(f.engine.rows.oldest_dirty);
    "neokv_row_table_hits_total", Counter,
        "Row cache hits, including prefetched rows.",
        |f| f.engine.rows.hits;
    "neokv_row_table_misses_total", Counter, "Row cache misses that needed a RocksDB point lookup.",
        |f| f.engine.rows.misses;
    "neokv_row_table_evicted_total", Counter, "Rows evicted from the row cache.",
        |f| f.engine.rows.evicted;
    "neokv_write_behind_runs_total", Counter, "Number of times the row cache wrote dirty rows back \
     to RocksDB.",
        |f| f.engine.rows.drains;
    "neokv_write_behind_failures_total", Counter,
        "Failed write-back runs; the rows stay in memory and are retried.",
        |f| f.engine.rows.failed_drains;
    "neokv_write_behind_rows_total", Counter,
        "Rows written back to RocksDB; repeated updates to a row count once per run.",
        |f| f.engine.rows.drained_rows;
    "neokv_write_behind_bytes_total", Counter, "Key and value bytes written back to RocksDB.",
        |f| f.engine.rows.drained_bytes;
    "neokv_write_behind_microseconds_total", Counter, "Time spent writing dirty rows back to \
        RocksDB.",
        |f| micros(f.engine.rows.drain_time);
    "neokv_write_behind_last_microseconds", Gauge, "Duration of the last write-back run.",
        |f| micros(f.engine.rows.last_drain);
    "neokv_write_behind_waits_total", Counter,
        "Raft apply stalls caused by too many dirty rows.",
        |f| f.engine.rows.waits;
    "neokv_write_behind_wait_microseconds_total", Counter, "Time Raft apply spent stalled by too \
        many dirty rows.",
        |f| micros(f.engine.rows.wait_time);
    "neokv_rocksdb_memtable_bytes", Gauge, "Memory used by RocksDB memtables.",
        |f| f.engine.memtable_bytes;
    "neokv_rocksdb_block_cache_bytes", Gauge, "Memory used by the RocksDB block cache.",
        |f| f.engine.block_cache_bytes;
    "neokv_rocksdb_block_cache_pinned_bytes", Gauge, "Size of pinned blocks in the block cache.",
        |f| f.engine.block_cache_pinned_bytes;
    "neokv_rocksdb_table_reader_bytes", Gauge, "Memory used by SST indexes and filters outside the \
        block cache.",
        |f| f.engine.table_reader_bytes;
    "neokv_rocksdb_block_cache_hits_total", Counter, "Block cache hits.",
        |f| f.engine.block_cache_hits;
    "neokv_rocksdb_block_cache_misses_total", Counter, "Block cache misses.",
        |f| f.engine.block_cache_misses;
    "neokv_rocksdb_bloom_useful_total", Counter,
        "SST file reads avoided by bloom filters.", |f| f.engine.bloom_useful;
    "neokv_rocksdb_wal_bytes_total", Counter, "Bytes appended to the write-ahead log.",
        |f| f.engine.wal_bytes;
    "neokv_rocksdb_wal_syncs_total", Counter, "Syncs of the write-ahead log.",
        |f| f.engine.wal_syncs;
    "neokv_rocksdb_flush_bytes_total", Counter, "Bytes written by memtable flushes.",
        |f| f.engine.flush_bytes;
    "neokv_rocksdb_compaction_read_bytes_total", Counter, "Bytes read by compactions.",
        |f| f.engine.compaction_read_bytes;
    "neokv_rocksdb_compaction_write_bytes_total", Counter, "Bytes written by compactions.",
        |f| f.engine.compaction_write_bytes;
    "neokv_rocksdb_stall_microseconds_total", Counter,
        "Time writers spent stalled on flushes and compactions.", |f| f.engine.stall_micros;
    "neokv_rocksdb_stalls_total", Counter, "RocksDB write stalls (slowdowns and stops).",
        |f| f.engine.stalls;
    "neokv_rocksdb_running_flushes", Gauge, "Memtable flushes in \
        progress.", |f| f.engine.running_flushes;
    "neokv_rocksdb_running_compactions", Gauge, "Compactions in progress.",
        |f| f.engine.running_compactions;
    "neokv_rocksdb_open_snapshots", Gauge, "Open RocksDB snapshots.", |f| f.engine.open_snapshots;
}

/// Every metric with a label.
pub const LABELLED: &[Labelled] = &[
    Labelled {
        name: "neokv_command_calls_total",
        kind: MetricKind::Counter,
        label: "command",
        help: "Number of calls, by command.",
        read: |f| {
            f.server.command_stats.iter().map(|stat| (stat.name.to_owned(), stat.calls)).collect()
        },
    },
    Labelled {
        name: "neokv_command_microseconds_total",
        kind: MetricKind::Counter,
        label: "command",
        help: "Time from dispatch to reply, by command; the time of a write batch is divided \
            equally among its commands.",
        read: |f| {
            f.server
                .command_stats
                .iter()
                .map(|stat| (stat.name.to_owned(), stat.microseconds))
                .collect()
        },
    },
    Labelled {
        name: ERRORS,
        kind: MetricKind::Counter,
        label: "code",
        help: "Error replies by code; the codes that scripts make up count as OTHER.",
        read: |f| f.server.error_stats.clone(),
    },
    Labelled {
        name: "neokv_rocksdb_family_bytes",
        kind: MetricKind::Gauge,
        label: "family",
        help: "Size of the live files by column family.",
        read: |f| {
            f.engine
                .families
                .iter()
                .map(|stats| (stats.family.name().to_owned(), stats.live_file_bytes))
                .collect()
        },
    },
    Labelled {
        name: "neokv_rocksdb_family_keys",
        kind: MetricKind::Gauge,
        label: "family",
        help: "Estimated keys by column family.",
        read: |f| {
            f.engine
                .families
                .iter()
                .map(|stats| (stats.family.name().to_owned(), stats.keys))
                .collect()
        },
    },
];

/// The endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve metrics on {address}: {why}")]
pub struct MetricsError {
    /// Where.
    pub address: SocketAddr,
    /// The operating system's reason.
    pub why: String,
}

/// Opens the endpoint and describes every metric. Once per process, for as long as that lives.
///
/// # Errors
/// The address is taken or not ours, or a recorder is installed already.
pub async fn serve(address: SocketAddr) -> Result<(), MetricsError> {
    open(address)?;
    observe::expose_metrics(|| {});
    Ok(())
}

/// As [`serve`], but only probes are answered until [`observe::expose_metrics`].
pub(crate) fn open(address: SocketAddr) -> Result<(), MetricsError> {
    observe::serve(address, PrometheusBuilder::new())
        .map_err(|why| MetricsError { address, why })?;
    register();
    Ok(())
}

/// A metric as the endpoint and the documentation list it.
#[derive(Clone, Copy, Debug)]
pub struct Declared {
    /// Its name at the endpoint.
    pub name: &'static str,
    /// How its values move.
    pub kind: MetricKind,
    /// One sentence.
    pub help: &'static str,
}

/// Every metric of the process, of all tables.
#[must_use]
pub fn declared() -> Vec<Declared> {
    let plain = METRICS.iter().map(|metric| Declared {
        name: metric.name,
        kind: metric.kind,
        help: metric.help,
    });
    let labelled = LABELLED.iter().map(|metric| Declared {
        name: metric.name,
        kind: metric.kind,
        help: metric.help,
    });
    let raft = raft::METRICS.iter().map(|metric| Declared {
        name: metric.name,
        kind: metric.kind,
        help: metric.help,
    });
    plain.chain(labelled).chain(raft).collect()
}

/// Describes every metric, and creates at zero the series that [`publish`] does not. An alert on an
/// increase misses the first event of a series that begins with it.
fn register() {
    declared().into_iter().for_each(describe);
    neokv_meta::measure::register_raft_metrics();
    for code in PUBLIC_CODES {
        drop(metrics::counter!(ERRORS, "code" => *code));
    }
}

fn describe(metric: Declared) {
    match metric.kind {
        MetricKind::Counter => metrics::describe_counter!(metric.name, metric.help),
        MetricKind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
        MetricKind::Distribution => metrics::describe_histogram!(metric.name, metric.help),
    }
}

/// Publishes the state that `facts` describes.
pub fn publish(facts: &Facts) {
    for metric in METRICS {
        let value = (metric.read)(facts);
        match metric.kind {
            MetricKind::Counter => metrics::counter!(metric.name).absolute(value),
            MetricKind::Gauge | MetricKind::Distribution => {
                metrics::gauge!(metric.name).set(float(value))
            }
        }
    }
    for metric in LABELLED {
        for (series, value) in (metric.read)(facts) {
            match metric.kind {
                MetricKind::Counter => {
                    metrics::counter!(metric.name, metric.label => series).absolute(value)
                }
                MetricKind::Gauge | MetricKind::Distribution => {
                    metrics::gauge!(metric.name, metric.label => series).set(float(value));
                }
            }
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Gauges are floats. Above 2^53 the last digits are rounded, which no graph shows.
#[expect(clippy::cast_precision_loss, reason = "a gauge cannot hold more digits")]
fn float(value: u64) -> f64 {
    value as f64
}

/// Former name of `neokv_raftstore::metrics::MetricKind`.
#[deprecated(note = "use `neokv_raftstore::metrics::MetricKind`")]
pub type Kind = MetricKind;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use neokv_meta::measure::table::Description;

    use super::*;

    const INTRODUCTION: &str = "# Metrics

`neokv --metrics-bind 127.0.0.1:9121` serves these under `http://127.0.0.1:9121/metrics`, and so do
`neostore` and `neometa` with the same option. [Alerts](alerts.md) describes the shipped rules and
dashboard.

* Every metric exists from the first scrape, with two exceptions. A command has a latency histogram
  once it was called. The metrics of the meta leader appear once the stores have reported to it.
* `CONFIG RESETSTAT` changes none of them.
* No label names a Region, store, namespace or key, so the number of series does not grow with them.
* On a meta server, the only Region is the one that holds the metadata.
";

    #[test]
    fn names_follow_the_rules_and_are_unique() {
        let mut seen = BTreeSet::new();
        let sampled = declared().into_iter();
        let sampled = sampled.map(|it| (it.name, it.kind == MetricKind::Counter, it.help));
        let scraped = scrape::tables().into_iter().flat_map(|(_, table)| table);
        let scraped = scraped.map(|it| (it.name, it.kind == "counter", it.help));
        for (name, is_counter, help) in sampled.chain(scraped) {
            assert!(seen.insert(name), "{name} is declared twice");
            assert!(name.starts_with("neokv_"), "{name}");
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
            assert_eq!(name.ends_with("_total"), is_counter, "{name}");
            assert!(help.ends_with('.'), "{name}: {help}");
        }
    }

    #[test]
    fn every_row_is_published_with_its_help() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let page = recorder.handle();
        let mut facts = Facts { keys: 42, ..Facts::default() };
        facts.server.commands = 7;
        facts.server.error_stats = vec![("WRONGTYPE".to_owned(), 3)];
        metrics::with_local_recorder(&recorder, || {
            register();
            publish(&facts);
        });
        let page = page.render();
        for metric in METRICS {
            assert!(
                page.contains(&format!("# HELP {} {}\n", metric.name, metric.help)),
                "{}",
                metric.name
            );
        }
        assert!(page.contains("\nneokv_keys 42\n"), "{page}");
        assert!(page.contains("\nneokv_commands_total 7\n"), "{page}");
        assert!(page.contains("\nneokv_errors_total{code=\"WRONGTYPE\"} 3\n"), "{page}");
    }

    /// `docs/metrics.md` lists what is declared; UPDATE_GOLDENFILES=1 rewrites it.
    #[test]
    fn the_documentation_lists_every_metric() {
        let mut page = String::from(INTRODUCTION);
        let heading =
            |title| format!("\n## {title}\n\n| name | kind | meaning |\n| --- | --- | --- |\n");
        for (title, table) in scrape::tables() {
            page.push_str(&heading(title));
            for Description { name, kind, label, help } in table {
                let label = label.map(|label| format!("{{{label}}}")).unwrap_or_default();
                page.push_str(&format!("| `{name}{label}` | {kind} | {help} |\n"));
            }
        }
        let is_raft = |metric: &Declared| raft::METRICS.iter().any(|it| it.name == metric.name);
        let (raft, own): (Vec<_>, Vec<_>) = declared().into_iter().partition(is_raft);
        for (title, table) in
            [("Standalone servers and stores", own), ("Raft on every server", raft)]
        {
            page.push_str(&heading(title));
            for Declared { name, kind, help } in table {
                let kind = format!("{kind:?}").to_lowercase();
                page.push_str(&format!("| `{name}` | {kind} | {help} |\n"));
            }
        }
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/metrics.md");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(&path, &page).expect("write the page");
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(
            page, written,
            "docs/metrics.md is out of date; UPDATE_GOLDENFILES=1 rewrites it"
        );
    }
}
