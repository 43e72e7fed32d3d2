//! Whether everything in a store agrees with everything else. It reads every row.
//!
//! | what | must hold |
//! | --- | --- |
//! | Regions | their records can be read; no slot is in two of them |
//! | records of a meta server | they can be read; each slot is in exactly one of their Regions |
//! | logs | entries can be read and follow each other; none is gone before it was applied |
//! | keys | each is in the slot of its name, and in a Region of this store |
//! | collections | as many rows as the record says; a list has no hole, a string no chunk behind its end |
//! | sorted sets | each member is in the index of scores, with its score, and nothing else is |
//! | rank indexes | every count is right, the tree is balanced, and no side row is left over |
//! | streams | recorded first ids and counts of groups, consumers and pending entries are right |
//! | expiries | each key that expires is in the index of the cleaner |
//! | counts | each slot has as many keys as its count says |
//! | the change journal | effects can be read; each lane has no gap, and ends as its head says |
//! | locks and records of transactions | they can be read |
//!
//! Orphans and stale expiries are counted and are no problem: deleting leaves them behind on
//! purpose. RocksDB compares the checksum of each block that is read.

mod fields;
mod journal;
mod keys;
mod locks;
mod ranks;
mod regions;

use neokv_encoding::slot::SlotRange;

pub(crate) use self::regions::{check_records, gaps};
use crate::scan::{Problems, Report};
use crate::source::Source;

/// What was read, and what does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Slots that no Region of this store has. In a cluster other stores have them.
    pub gaps: Vec<SlotRange>,
    /// Entries of all logs.
    pub entries: u64,
    /// User keys; of a meta server its records.
    pub keys: u64,
    /// Fields, members, elements, chunks and side rows that belong to a key.
    pub parts: u64,
    /// Rows of the index of scores that belong to a key.
    pub scores: u64,
    /// Rows of the index of expiries that belong to a key.
    pub expiries: u64,
    /// Strings of the older format.
    pub older_strings: u64,
    /// Parts and scores of keys that are gone. Compaction drops them.
    pub orphans: u64,
    /// Expiries that no key has any more. The cleaner drops them.
    pub stale_expiries: u64,
    /// What does not hold, one sentence each.
    pub problems: Vec<String>,
}

/// Checks a whole store.
pub fn verify(source: &Source, report: Report<'_>) -> Verified {
    verify_and_count(source, report).0
}

/// As [`verify`], with the number of journal rows, for which [`Verified`] has no field.
pub fn verify_and_count(source: &Source, report: Report<'_>) -> (Verified, u64) {
    let mut problems = Problems::default();
    check_records(source, &mut problems);
    let entries = regions::check_logs(source, report, &mut problems);
    let counted = keys::check(source, report, &mut problems);
    let rows = journal::check(source, report, &mut problems);
    locks::check(source, report, &mut problems);
    (Verified { gaps: gaps(source), entries, problems: problems.sentences(), ..counted }, rows)
}
