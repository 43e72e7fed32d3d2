//! Keeps a cut from dividing a transaction across Regions.
//!
//! Between its Commit and its last Resolve, only some of a transaction's keys have changed, and its
//! record says so. A cut must have no such record. Holding commits back makes that likely.

use std::collections::BTreeMap;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{is_committed, record_bounds};
use neokv_encoding::tools::ToolRequest;
use neokv_engine::KeyRange;
use neokv_inspect::online::Session;
use neokv_inspect::{InspectError, Source, scan};

use super::on_all;

/// Runs `work` while these stores hold back commits, for at most `limit`.
pub(super) fn without_commits<T>(
    sessions: &BTreeMap<u64, Session>,
    limit: Duration,
    work: impl FnOnce() -> T,
) -> T {
    let tell = |request: ToolRequest| drop(on_all(sessions, |it| it.call::<()>(request.clone())));
    tell(ToolRequest::HoldCommits(limit.as_millis().try_into().unwrap_or(u64::MAX)));
    let result = work();
    tell(ToolRequest::ResumeCommits(()));
    result
}

/// Whether a transaction may have changed only some of its keys in this state.
pub(super) fn has_committed_record(source: &Source) -> Result<bool, InspectError> {
    let ((start, end), mut is_found) = (record_bounds(SlotRange::ALL), false);
    scan::rows(source, Family::Expire, KeyRange::new(start, end), &mut |_, record| {
        is_found = is_committed(record);
        !is_found
    })?;
    Ok(is_found)
}
