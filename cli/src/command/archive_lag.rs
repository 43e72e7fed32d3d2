//! An archive that has fallen behind, for `doctor`. Its record outlives a dead follower.

use neokv_encoding::catalog::Catalog;
use neokv_inspect::doctor::{Finding, Severity};

use crate::output::json::Timestamp;

/// A healthy record can be two minutes old: one for the tick, and one until it is recorded.
const MAX_LAG_MS: u64 = 5 * 60_000;

const NEXT: &str = "check that neoctl backup follow is running, and read its log; if archiving was \
                    given up, run neoctl backup unfollow -w";

pub(super) fn of(catalog: &Catalog, now_ms: u64) -> Option<Finding> {
    let (end, lag_ms) = (catalog.archived_ms, now_ms.saturating_sub(catalog.archived_ms));
    (end != 0 && lag_ms > MAX_LAG_MS).then(|| {
        let (end, minutes) = (Timestamp(end).second(), lag_ms / 60_000);
        let what = format!("the archive covers no time after {end}, {minutes} minutes ago");
        Severity::Warning.finding(what, NEXT)
    })
}
