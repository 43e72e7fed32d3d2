//! The metrics that are measured at each scrape. Each is one row of a table, from which both the
//! page and the documentation follow.
//!
//! | file | what it is |
//! | --- | --- |
//! | [`table`] | rows, and their text for Prometheus |
//! | [`certificates`] | when the certificates in use expire |
//! | `replicas` | the state of the Regions that have a replica in this process |
//! | [`server`] | the table of every server |
//! | [`cluster`] | the tables of a meta server |

pub mod certificates;
pub mod cluster;
mod replicas;
pub mod server;
pub mod table;

use std::sync::Arc;

use neokv_raftstore::metrics::{self as raft, MetricKind};
use parking_lot::Mutex;

use crate::observe;

type Page = Box<dyn Fn() -> String + Send>;

/// Adds text to every scrape until it is dropped. The endpoint outlives a server, and must not keep
/// its store open.
pub struct Export(Arc<Mutex<Option<Page>>>);

impl Export {
    /// Starts to call `page` at each scrape, on a thread that may block.
    pub fn start(page: impl Fn() -> String + Send + 'static) -> Export {
        let shared = Arc::new(Mutex::new(Some(Box::new(page) as Page)));
        let export = Export(Arc::clone(&shared));
        observe::append_to_metrics(move |text| {
            if let Some(page) = &*shared.lock() {
                *text = join(text, &page());
            }
        });
        export
    }
}

/// The recorder's metrics, and then those of the tables. A program that embeds a server may have
/// published some of these to the recorder too, and Prometheus takes each only once.
fn join(recorded: &str, tables: &str) -> String {
    let is_type = |line: &&str| line.starts_with("# TYPE ");
    let types = std::collections::BTreeSet::from_iter(tables.lines().filter(is_type));
    let is_unique = |metric: &&str| !metric.lines().any(|line| types.contains(line));
    recorded.split_inclusive("\n\n").filter(is_unique).chain([tables]).collect()
}

impl Drop for Export {
    /// Waits for a scrape in progress.
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

/// Describes the metrics that the Raft store records, and creates them at zero. An alert on an
/// increase misses the first event of a series that begins with it.
pub fn register_raft_metrics() {
    for &raft::Metric { name, kind, help } in raft::METRICS {
        match kind {
            MetricKind::Counter => {
                metrics::describe_counter!(name, help);
                drop(metrics::counter!(name));
            }
            MetricKind::Gauge => {
                metrics::describe_gauge!(name, help);
                drop(metrics::gauge!(name));
            }
            MetricKind::Distribution => {
                metrics::describe_histogram!(name, help);
                drop(metrics::histogram!(name));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn a_row_of_a_table_replaces_the_recorded_metric() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            ["a", "b"].into_iter().for_each(|name| metrics::counter!(name).absolute(1));
        });
        let page = super::join(&recorder.handle().render(), "# TYPE a counter\na 2\n\n");
        assert_eq!(page, "# TYPE b counter\nb 1\n\n# TYPE a counter\na 2\n\n");
    }
}
