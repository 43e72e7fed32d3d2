//! `verify`: whether all rows of a directory agree with each other.

use neokv_encoding::family::Family;
use neokv_encoding::search::PREFIXES;
use neokv_inspect::scan::Report;
use neokv_inspect::{Source, verify};
use neokv_redis::server::tools::{IndexReport, verify_indexes};
use serde::Serialize;

use crate::output::Answer;
use crate::output::columns::Columns;
use crate::output::json::Number;
use crate::output::region::SlotsView;
use crate::output::table::Page;

/// What was read.
#[derive(Debug, Serialize)]
pub struct Verified {
    counts: Vec<Count>,
    /// Slots that no Region of this store has.
    gaps: Vec<SlotsView>,
    /// What was left unchecked of the search indexes.
    #[serde(skip_serializing_if = "Option::is_none")]
    search_remark: Option<&'static str>,
    #[serde(skip)]
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Count {
    kind: &'static str,
    rows: Number,
    #[serde(skip)]
    remark: &'static str,
}

/// Checks a whole store.
pub fn verify(source: &Source, report: Report<'_>) -> Verified {
    let (found, journal_rows) = verify::verify_and_count(source, report);
    let counts = [
        ("entries", found.entries, "Raft log entries of all Regions"),
        ("keys", found.keys, "metadata rows, one per key"),
        ("parts", found.parts, "fields, members, elements and chunks"),
        ("scores", found.scores, "sorted set score index rows"),
        ("expiries", found.expiries, "expiry index rows"),
        ("older strings", found.older_strings, "strings in the legacy v1 format"),
        ("orphans", found.orphans, "leftover rows of deleted keys; removed by compaction"),
        (
            "stale expiries",
            found.stale_expiries,
            "outdated expiry index rows; removed in the background",
        ),
    ];
    let journal = ("journal", journal_rows, "heads and records of the change journal");
    let (indexes, search_remark) = check_indexes(source);
    let indexed = ("indexed", indexes.documents, "documents of search indexes");
    Verified {
        search_remark,
        counts: counts
            .into_iter()
            .chain((journal_rows > 0).then_some(journal))
            .chain((indexes.documents > 0).then_some(indexed))
            .map(|(kind, rows, remark)| Count { kind, rows: Number(rows), remark })
            .collect(),
        gaps: found.gaps.into_iter().map(SlotsView::from).collect(),
        problems: [found.problems, indexes.problems].concat(),
    }
}

/// Compares the search indexes with the keys, and says what it has left out.
fn check_indexes(source: &Source) -> (IndexReport, Option<&'static str>) {
    let Some(engine) = source.engine() else {
        let has_any = matches!(source.get(Family::Default, PREFIXES), Ok(Some(_)));
        let remark = "Search indexes were not checked; that needs --dir.";
        return (IndexReport::default(), has_any.then_some(remark));
    };
    let is_behind = |id| source.progress.get(id).is_some_and(|progress| progress.lag() > 0);
    let behind = source.regions.iter().filter(|region| is_behind(&region.id));
    let unapplied = Vec::from_iter(behind.filter_map(|region| Some(region.descriptor()?.slots)));
    let report = verify_indexes(engine, &unapplied);
    let remark = "Some keys were not compared with their search indexes, because a backfill or \
        recent writes are pending.";
    let is_partial = report.is_partial;
    (report, is_partial.then_some(remark))
}

impl Answer for Verified {
    const SCHEMA: &'static str = "verify";
    const ROWS: Option<&'static str> = Some("counts");

    fn page(&self, page: &mut Page) {
        Columns::of(&self.counts)
            .column(">rows", |it| it.rows)
            .column("kind", |it| it.kind)
            .column("description", |it| it.remark)
            .write(page);
        page.blank();
        if !self.gaps.is_empty() {
            page.text("Some slots have no Region in this store; see neoctl slot map.");
        }
        self.search_remark.iter().for_each(|remark| page.text(remark));
        if self.problems.is_empty() {
            page.text("All rows are consistent.");
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
