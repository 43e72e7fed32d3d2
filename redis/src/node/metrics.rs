//! Prometheus metrics, declared once.
//!
//! A metric of state is one row of a table: name, kind, help, and how to read it. The endpoint and
//! the documentation follow from the rows.
//!
//! ```text
//! Facts ──(every second)──► rows of `sampled` ───┐
//! the server ──(at a scrape)──► rows of `scrape` ┼──► http://METRICS-BIND/metrics
//! events of the Raft store ──► its own rows ────┘
//! ```
//!
//! Names follow Prometheus' habits: `neokv_` first, the unit last, counters end in `_total`.

pub(crate) mod sampled;
pub mod scrape;

use std::net::SocketAddr;

use neokv_meta::observe;
use neokv_raftstore::metrics::table::{Description, Metric};
use neokv_raftstore::metrics::{self as raft};

/// The endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve metrics on {address}: {why}")]
pub struct MetricsError {
    /// Where.
    pub address: SocketAddr,
    /// The operating system's reason.
    pub why: String,
}

/// Opens the endpoint. It answers only probes until [`observe::Export::start`].
pub(crate) fn open(address: SocketAddr) -> Result<(), MetricsError> {
    observe::serve(address).map_err(|why| MetricsError { address, why })
}

/// The metrics that every server has from its start, with a title for each table.
pub fn tables() -> [(&'static str, Vec<Description>); 2] {
    let of_raft = raft::METRICS.iter().map(Metric::describe);
    [
        ("Standalone servers and stores", sampled::METRICS.iter().map(Metric::describe).collect()),
        ("Raft on every server", of_raft.collect()),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const INTRODUCTION: &str = "# Metrics

`neokv --metrics-bind 127.0.0.1:9121` serves these under `http://127.0.0.1:9121/metrics`, and so do
`neostore` and `neometa` with the same option. [Alerts](alerts.md) describes the shipped rules and
dashboard.

* Every metric exists from the first scrape, with two exceptions. A command has a latency histogram
  once it was called. The metrics of the meta leader appear once the stores have reported to it.
* `CONFIG RESETSTAT` changes none of them.
* No label names a Region, store or key, so the number of series does not grow with them. Each
  namespace adds two series, which have its ID as their label.
* On a meta server, the only Region is the one that holds the metadata.
";

    #[test]
    fn names_follow_the_rules_and_are_unique() {
        let mut seen = BTreeSet::new();
        let all = scrape::tables().into_iter().chain(tables()).flat_map(|(_, table)| table);
        for Description { name, kind, help, .. } in all {
            assert!(seen.insert(name), "{name} is declared twice");
            assert!(name.starts_with("neokv_"), "{name}");
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
            assert!(help.ends_with('.'), "{name}: {help}");
        }
    }

    /// `docs/metrics.md` lists what is declared; UPDATE_GOLDENFILES=1 rewrites it.
    #[test]
    fn the_documentation_lists_every_metric() {
        let mut page = String::from(INTRODUCTION);
        let heading =
            |title| format!("\n## {title}\n\n| name | kind | meaning |\n| --- | --- | --- |\n");
        for (title, table) in scrape::tables().into_iter().chain(tables()) {
            page.push_str(&heading(title));
            for Description { name, kind, label, help } in table {
                let label = label.map(|label| format!("{{{label}}}")).unwrap_or_default();
                page.push_str(&format!("| `{name}{label}` | {kind} | {help} |\n"));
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
