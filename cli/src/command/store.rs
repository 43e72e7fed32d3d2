//! `store`: whose directory this is, and what is in it.

use neokv_encoding::family::Family;
use neokv_inspect::Source;
use neokv_inspect::store::{FamilySize, summary};
use serde::Serialize;

use super::or_dash;
use crate::output::Answer;
use crate::output::columns::Columns;
use crate::output::header::StoreView;
use crate::output::json::Number;
use crate::output::table::Page;

/// A summary of a store.
#[derive(Debug, Serialize)]
pub struct Summary {
    identity: Option<StoreView>,
    /// Number of Regions with a record here.
    regions: usize,
    /// User keys of all Regions; null if one of the counts cannot be read.
    keys: Option<Number>,
    families: Vec<FamilyView>,
    #[serde(skip)]
    problems: Vec<String>,
}

/// One column family.
#[derive(Debug, Serialize)]
struct FamilyView {
    #[serde(rename = "family")]
    name: &'static str,
    /// Estimated by RocksDB.
    rows: Number,
    file_bytes: Number,
    #[serde(skip)]
    holds: &'static str,
}

impl From<&FamilySize> for FamilyView {
    fn from(size: &FamilySize) -> FamilyView {
        FamilyView {
            name: size.family.name(),
            rows: Number(size.rows),
            file_bytes: Number(size.file_bytes),
            holds: holds(size.family),
        }
    }
}

/// Summarises an open store.
#[must_use]
pub fn store(source: &Source) -> Summary {
    let summary = summary(source);
    Summary {
        identity: summary.identity.map(StoreView::from),
        regions: summary.regions,
        keys: summary.keys.map(Number),
        families: summary.families.iter().map(FamilyView::from).collect(),
        problems: summary.problems,
    }
}

fn holds(family: Family) -> &'static str {
    match family {
        Family::Default => "the store's identity, search indexes",
        Family::RaftLog => "log entries of all Regions",
        Family::RaftState => "votes and log positions",
        Family::Region => "replicas, descriptors, applied states",
        Family::Metadata => "one row per key",
        Family::Subkey => "fields, members, elements",
        Family::ZsetScore => "sorted set score index",
        Family::Expire => "expiry index, change journal",
        Family::SlotStats => "key counts by slot",
    }
}

impl Answer for Summary {
    const SCHEMA: &'static str = "store";
    const ROWS: Option<&'static str> = Some("families");

    fn page(&self, page: &mut Page) {
        match self.identity {
            Some(store) => {
                page.heading(&format!(
                    "store {} of cluster {:x}",
                    store.store_id, store.cluster_id.0
                ));
                page.facts(&[
                    (
                        "store id",
                        store.store_id.to_string(),
                        "must be unique; never start a copy of this directory",
                    ),
                    (
                        "cluster id",
                        format!("{:#x}", store.cluster_id.0),
                        "cluster that this store belongs to; never changes",
                    ),
                    ("format", store.format_version.to_string(), "on-disk format version"),
                    ("Regions", self.regions.to_string(), "see neoctl region list"),
                    (
                        "keys",
                        or_dash(self.keys),
                        "total for all Regions, including expired keys not yet removed",
                    ),
                ]);
            }
            None => page.text("The store has no identity yet: it has not joined a cluster."),
        }
        page.blank();
        Columns::of(&self.families)
            .column("family", |it| it.name)
            .column(">rows (estimate)", |it| it.rows)
            .column(">bytes in files", |it| it.file_bytes)
            .column("holds", |it| it.holds)
            .write(page);
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
