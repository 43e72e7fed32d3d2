//! `verify`: whether all rows of a directory agree with each other.

use neokv_inspect::scan::Report;
use neokv_inspect::{Source, verify};
use serde::Serialize;

use super::region::SlotsView;
use crate::output::Answer;
use crate::output::json::Number;
use crate::output::table::{Overflow, Page, Row, Table};

/// What was read.
#[derive(Debug, Serialize)]
pub struct Verified {
    counts: Vec<Count>,
    /// Slots that no Region of this store has.
    gaps: Vec<SlotsView>,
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
    let found = verify::verify(source, report);
    let counts = [
        ("entries", found.entries, "of all Raft logs"),
        ("keys", found.keys, "one record each"),
        ("parts", found.parts, "fields, members, elements and chunks"),
        ("scores", found.scores, "in the index of sorted sets"),
        ("expiries", found.expiries, "in the index of the cleaner"),
        ("older strings", found.older_strings, "of the format before"),
        ("orphans", found.orphans, "of keys that are gone; compaction drops them"),
        ("stale expiries", found.stale_expiries, "that no key has; the cleaner drops them"),
    ];
    Verified {
        counts: counts
            .map(|(kind, rows, remark)| Count { kind, rows: Number(rows), remark })
            .into(),
        gaps: found.gaps.into_iter().map(SlotsView::from).collect(),
        problems: found.problems,
    }
}

impl Answer for Verified {
    const SCHEMA: &'static str = "verify";
    const ROWS: Option<&'static str> = Some("counts");

    fn page(&self, page: &mut Page) {
        let row = |count: &Count| {
            Row::new(vec![count.rows.to_string(), count.kind.into(), count.remark.into()])
        };
        let rows = self.counts.iter().map(row).collect();
        page.table(&Table {
            titles: vec![">rows", "kind", "what they are"],
            rows,
            overflow: Overflow::Wrap,
        });
        page.blank();
        if !self.gaps.is_empty() {
            page.text("Some slots have no Region in this store; neoctl slot map shows them.");
        }
        if self.problems.is_empty() {
            page.text("All rows agree with each other.");
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
