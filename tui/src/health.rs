//! The health that the header shows: the verdict of `neoctl status`, if the poll is recent.

pub(crate) use neoctl::health::Level;
use neoctl::health::{Finding, Verdict};

use crate::history::Snapshot;
use crate::model::Model;

/// The finding while polls are overdue.
pub(crate) const STALE: &str = "the data is stale: a poll is overdue";

/// The level and its main reason. While paused it is the worse of the poll that is shown and the
/// latest one, so that a pause hides no failure.
pub(crate) fn summary(model: &Model) -> (Level, String) {
    let Some(latest) = model.surveys.last() else { return (Level::Unknown, String::new()) };
    let verdict = Verdict::of(latest, &latest.sample.signs);
    let mut all = verdict.findings;
    all.extend(verdict.notes);
    if let Some(shown) = model.snapshot().filter(|_| model.paused.is_some()) {
        all.extend(findings(shown));
    }
    if model.is_stale() {
        all.push(Level::Unknown.finding(STALE, ""));
    }
    // Of equal ones, the first.
    let worst = all.into_iter().rev().max_by_key(|it| it.level).unwrap_or_default();
    (worst.level, worst.what)
}

/// Everything that is wrong in one poll, the worst first.
pub(crate) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    Verdict::of(snapshot, &snapshot.sample.signs).findings
}
