//! What `neokv` and `neostore` measure at a scrape. Nothing here adds work to a command.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use neokv_encoding::journal::feed::Report;
use neokv_meta::measure::certificates::{Certificates, Files};
use neokv_meta::measure::{cluster, server};
use neokv_meta::observe::Export;
use neokv_raftstore::metrics::table::{self, Description, Histogram, Metric, Read, Series};
use tokio::sync::watch;

use super::sampled;
use crate::config::Config;
use crate::server::Context;
use crate::state::facts::Facts;
use crate::state::stats::ServerStats;

/// The exported buckets of a command's durations, in microseconds: from 16 µs to 17 s.
const BOUNDS: std::ops::RangeInclusive<u64> = 1 << 4..=1 << 24;

/// The metrics of commands.
const COMMAND_METRICS: &[Metric<ServerStats>] = &[Metric {
    name: "neokv_command_duration_seconds",
    help: "Time from dispatch to reply, in buckets that double from 16 microseconds to 17 seconds. \
        Pipelined calls of one command count with their mean. A command has series once it was \
        called.",
    read: Read::Histograms("command", durations),
}];

/// The metrics of reads whose keys are in several Regions.
const SPANNING_METRICS: &[Metric<Context>] = &[
    Metric {
        name: "neokv_spanning_reads_total",
        help: "Reads across Regions that this server has answered.",
        read: Read::Counter(|it| it.services.spanning_reads.load(Ordering::Relaxed)),
    },
    Metric {
        name: "neokv_spanning_conflicts_total",
        help: "Attempts of reads across Regions that failed because a key had changed.",
        read: Read::Counter(|it| it.services.spanning_conflicts.load(Ordering::Relaxed)),
    },
    Metric {
        name: "neokv_spanning_commits_total",
        help: "Transactions across Regions that this server has coordinated and committed.",
        read: Read::Counter(|it| it.evaluator.contention.committed.load(Ordering::Relaxed)),
    },
    Metric {
        name: "neokv_spanning_aborts_total",
        help: "Attempts of such transactions that took locks and did not commit.",
        read: Read::Counter(|it| it.evaluator.contention.aborted.load(Ordering::Relaxed)),
    },
    Metric {
        name: "neokv_spanning_waits_total",
        help: "Waits on this server for a key that a transaction across Regions has.",
        read: Read::Counter(|it| it.evaluator.contention.waits.load(Ordering::Relaxed)),
    },
    Metric {
        name: "neokv_spanning_lock_age_seconds",
        help: "Age of the oldest lock or record in the Regions that this server leads.",
        read: Read::Gauge(|it| {
            it.evaluator.contention.oldest_ms.load(Ordering::Relaxed) as f64 / 1e3
        }),
    },
    Metric {
        name: "neokv_spanning_watches",
        help: "Watches that reads across Regions hold on this server, one per read and Region.",
        read: Read::WholeGauge(|it| it.evaluator.read_watch_count() as u64),
    },
];

/// The metrics of search indexes.
const SEARCH_METRICS: &[Metric<Context>] = &[
    Metric {
        name: "neokv_search_indexes",
        help: "Search indexes on this server.",
        read: Read::WholeGauge(|it| it.index_status().indexes),
    },
    Metric {
        name: "neokv_search_documents",
        help: "Documents in this server's search indexes.",
        read: Read::WholeGauge(|it| it.index_status().documents),
    },
    Metric {
        name: "neokv_search_invalid_documents",
        help: "Times that one of these indexes has left a document out; FT.INFO has the cause.",
        read: Read::WholeGauge(|it| it.index_status().failures),
    },
    Metric {
        name: "neokv_search_memory_bytes",
        help: "Memory that searches in progress and open cursors hold.",
        read: Read::WholeGauge(|it| it.services.indexes.budget.used() as u64),
    },
    Metric {
        name: "neokv_search_queued_keys",
        help: "Changed keys that wait for the indexer.",
        read: Read::WholeGauge(|it| it.unindexed_keys()),
    },
    Metric {
        name: "neokv_search_lag_seconds",
        help: "Upper bound on how long a queued key has waited; 0 if none is queued.",
        read: Read::Gauge(|it| it.index_lag().as_secs_f64()),
    },
    Metric {
        name: "neokv_search_stale_slots",
        help: "Slots that a backfill has not reached yet, summed over the indexes.",
        read: Read::WholeGauge(|it| it.index_status().stale_slots),
    },
    Metric {
        name: "neokv_search_throttled_writes_total",
        help: "Batches of writes that have waited for the indexer.",
        read: Read::Counter(|it| it.services.indexes.throttled.load(Ordering::Relaxed)),
    },
];

/// The metrics of the change journal and its readers.
const FEED_METRICS: &[Metric<Report>] = &[
    Metric {
        name: "neokv_journal_retention_seconds",
        help: "This server's journal-retention; 0 if the journal is off.",
        read: Read::Gauge(|it| it.retention_ms as f64 / 1e3),
    },
    Metric {
        name: "neokv_journal_bytes",
        help: "Size of the journals of the Regions that are led here, before compression.",
        read: Read::WholeGauge(|it| it.bytes),
    },
    Metric {
        name: "neokv_feed_reader_lag_seconds",
        help: "How far the slowest reader of the last 30 seconds was behind the newest change.",
        read: Read::Gauge(|it| it.reader_lag_ms as f64 / 1e3),
    },
    Metric {
        name: "neokv_feed_stalled_seconds",
        help: "How long a Region has held up this server's readers; 0 without readers.",
        read: Read::Gauge(|it| it.stalled_ms as f64 / 1e3),
    },
    Metric {
        name: "neokv_feed_lost_reads_total",
        help: "Reads by clients and tools that were refused with CHANGESLOST.",
        read: Read::Counter(|it| it.lost_reads),
    },
];

/// The metrics that are measured at a scrape, by the servers that export them.
#[must_use]
pub fn tables() -> [(&'static str, Vec<Description>); 4] {
    let of_commands = COMMAND_METRICS.iter().map(Metric::describe);
    let of_commands = of_commands.chain(SPANNING_METRICS.iter().map(Metric::describe));
    let of_commands = of_commands.chain(SEARCH_METRICS.iter().map(Metric::describe));
    let of_feed = FEED_METRICS.iter().map(Metric::describe);
    [
        ("Every server", server::METRICS.iter().map(Metric::describe).collect()),
        ("Meta servers", cluster::META_METRICS.iter().map(Metric::describe).collect()),
        ("The meta leader", cluster::LEADER_METRICS.iter().map(Metric::describe).collect()),
        ("Command latency and the change feed", of_commands.chain(of_feed).collect()),
    ]
}

/// Adds these metrics, and those of the last sample, to every scrape.
pub(crate) fn export(context: &Arc<Context>, sample: watch::Receiver<Facts>) -> Export {
    let (certificates, context) = (certificates(&context.settings.config), Arc::clone(context));
    Export::start(move || {
        let sampled = table::render(sampled::METRICS, &sample.borrow());
        sampled + &page(&context, &certificates)
    })
}

fn certificates(config: &Config) -> Certificates {
    let identity = config.redis_tls_cert.clone().zip(config.redis_tls_key.clone());
    let of_clients = Files {
        options: ["redis-tls-cert", "redis-tls-ca"],
        identity: identity.filter(|_| config.redis_tls_port.is_some()),
        authority: config.redis_tls_ca.clone(),
    };
    let of_cluster = Files {
        identity: config.tls_cert.clone().zip(config.tls_key.clone()),
        authority: config.tls_ca.clone(),
        ..Files::of_cluster(None)
    };
    Certificates::new(vec![of_cluster, of_clients])
}

fn page(context: &Context, certificates: &Certificates) -> String {
    server::page(&context.store, certificates, &context.schema.catalog().current())
        + &table::render(COMMAND_METRICS, &context.stats)
        + &table::render(SPANNING_METRICS, context)
        + &table::render(SEARCH_METRICS, context)
        + &table::render(FEED_METRICS, &context.services.feed().report())
}

fn durations(stats: &ServerStats) -> Series<Histogram> {
    let seconds = |microseconds: u64| microseconds as f64 / 1e6;
    let counts = stats.command_counts(&stats.since_start());
    let called = stats.latencies().zip(counts).filter(|(_, counted)| counted.calls != 0);
    let histograms = called.map(|((name, latencies), counted)| {
        let all = latencies.since_start();
        let count = all.last().map_or(0, |(_, calls)| *calls);
        let exported = all.into_iter().filter(|(bound, _)| BOUNDS.contains(bound));
        let buckets = exported.map(|(bound, calls)| (seconds(bound), calls)).collect();
        (name, Histogram { buckets, count, sum: seconds(counted.microseconds) })
    });
    histograms.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_histogram_is_cumulative_and_survives_a_reset() {
        let stats = ServerStats::new(["get", "set"]);
        for microseconds in [1, 16, 17] {
            stats.count_call(None, 1, Duration::from_micros(microseconds), false);
        }
        stats.reset();
        stats.count_call(None, 1, Duration::from_secs(20), false);
        let page = table::render(COMMAND_METRICS, &stats);
        let series =
            page.lines().filter_map(|it| it.strip_prefix("neokv_command_duration_seconds"));
        let series: Vec<String> = series.map(|it| it.replace("command=\"set\"", "")).collect();
        assert_eq!(series[..2], ["_bucket{,le=\"0.000016\"} 2", "_bucket{,le=\"0.000032\"} 3"]);
        assert_eq!(
            series[20..],
            [
                "_bucket{,le=\"16.777216\"} 3",
                "_bucket{,le=\"+Inf\"} 4",
                "_sum{} 20.000034",
                "_count{} 4"
            ]
        );
    }
}
