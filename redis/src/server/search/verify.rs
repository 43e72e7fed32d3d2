//! Checks the indexes in the files of a store against its keys, for `neoctl verify`.

use std::cell::Cell;
use std::collections::BTreeSet;

use neokv_encoding::key::{UserKey, prefix_end};
use neokv_encoding::search::{BACKLOG, QUEUE, Queue};
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_engine::Engine;
use neokv_search::{Cache, Index, Result, Rows};

use super::source::{IndexRows, Keys};
use crate::catalog::indexes::is_of_this_version;

/// The most problems that are listed.
const MAX_PROBLEMS: usize = 100;

/// What a check of all indexes has found.
#[derive(Debug, Default)]
pub struct IndexReport {
    /// The documents of all indexes.
    pub documents: u64,
    /// Whether some keys could not be compared, because their indexing or their log is pending.
    pub is_partial: bool,
    /// What does not hold, one sentence each.
    pub problems: Vec<String>,
}

/// Checks every index. In the `unapplied` slots an index may be ahead of the keys, like the log.
pub fn verify_indexes(engine: &Engine, unapplied: &[SlotRange]) -> IndexReport {
    let mut report = IndexReport::default();
    if let Err(error) = check(engine, unapplied, &mut report) {
        report.problems.push(format!("failed to check the search indexes: {error}"));
    }
    report
}

fn check(engine: &Engine, unapplied: &[SlotRange], report: &mut IndexReport) -> Result<()> {
    let (rows, cache) = (IndexRows(engine), Cache::new(0));
    let Queue { stale, mut keys } =
        rows.get(QUEUE)?.map_or(Ok(Queue::default()), |it| Queue::decode(&it))?;
    rows.scan(BACKLOG, &prefix_end(BACKLOG), &mut |_, row| {
        keys.extend(Queue::decode(row)?.keys);
        Ok(true)
    })?;
    let (queued, has_skipped) = (BTreeSet::from_iter(keys), Cell::new(false));
    for id @ (namespace, number) in Index::list(&rows)? {
        // Its terms would differ from ours. This release's server replaces it by a backfill.
        if !is_of_this_version(number) {
            report.is_partial = true;
            continue;
        }
        let index = Index::open(id, &cache, &rows)?;
        let is_pending = |key: &[u8]| {
            let own = stale.iter().filter(|it| it.0 == namespace).map(|it| &it.1);
            let is_pending = own.chain(unapplied).any(|slots| slots.contains(slot_of(key)))
                || queued.contains(&UserKey::new(namespace, key.to_vec().into()).metadata());
            has_skipped.update(|before| before || is_pending);
            is_pending
        };
        let documents = Keys::for_index(engine, namespace);
        index.verify((&rows, &documents), &is_pending, &mut |problem| {
            if report.problems.len() < MAX_PROBLEMS {
                report
                    .problems
                    .push(format!("search index {number} of namespace {namespace}: {problem}"));
            }
        })?;
        report.documents += index.documents();
        report.is_partial |= has_skipped.get() || index.stale_slots(0..SLOTS) > 0;
    }
    Ok(())
}
