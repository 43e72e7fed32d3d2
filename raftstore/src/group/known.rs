//! Keeps a new leader from sending entries that a follower already has.
//!
//! openraft finds the end of a follower's log by bisection, and each step carries the entries from
//! the middle on. So before an append with many entries of earlier terms, an empty one asks whether
//! the follower has them. If it has one entry, it has all before it (the Log Matching Property).

use std::sync::atomic::{AtomicU64, Ordering};

use openraft::raft::AppendEntriesRequest;

use crate::state::types::{LogId, TypeConfig, entry_weight};

/// Fewer bytes cost less than the round trip of the question.
const MIN_BYTES: usize = 64 << 10;

type Append = AppendEntriesRequest<TypeConfig>;

/// What a follower has said about the entries of earlier terms.
#[derive(Debug)]
pub(super) struct Known {
    /// It has the entries before this index.
    has_before: AtomicU64,
    /// It lacked those from this index on, or did not answer.
    lacks_from: AtomicU64,
}

impl Known {
    pub(super) fn new() -> Known {
        Known { has_before: AtomicU64::new(0), lacks_from: AtomicU64::new(u64::MAX) }
    }

    /// Whether an append starts with an entry of an earlier term.
    pub(super) fn concerns(append: &Append) -> bool {
        append.entries.first().is_some_and(|entry| is_old(append, &entry.log_id))
    }

    /// The entry to ask about before this append, if any.
    pub(super) fn question(&self, append: &Append) -> Option<LogId> {
        let open = self.has_before.load(Ordering::Relaxed)..self.lacks_from.load(Ordering::Relaxed);
        let old = append.entries.iter().take_while(|entry| is_old(append, &entry.log_id));
        let unknown = old.skip_while(|entry| entry.log_id.index < open.start);
        let bytes: usize = unknown.clone().map(entry_weight).sum();
        let last = unknown.last().filter(|_| bytes >= MIN_BYTES)?.log_id;
        // A follower usually has all that is committed, which answers the later steps too.
        let committed = append.leader_commit.filter(|id| is_old(append, id) && *id > last);
        committed.into_iter().chain([last]).find(|id| open.contains(&id.index))
    }

    /// Notes the answer about an entry.
    pub(super) fn note(&self, id: LogId, has_it: bool) {
        match has_it {
            true => self.has_before.store(id.index + 1, Ordering::Relaxed),
            false => self.lacks_from.store(id.index, Ordering::Relaxed),
        }
    }

    /// Removes the entries that the follower has. It still checks the last of them.
    pub(super) fn strip(&self, append: &mut Append) {
        let has_before = self.has_before.load(Ordering::Relaxed);
        let count = append.entries.partition_point(|entry| entry.log_id.index < has_before);
        let last = append.entries.drain(..count).next_back();
        append.prev_log_id = last.map(|entry| entry.log_id).or(append.prev_log_id);
    }

    /// The follower has lost entries.
    pub(super) fn forget(&self) {
        self.has_before.store(0, Ordering::Relaxed);
    }
}

fn is_old(append: &Append, id: &LogId) -> bool {
    id.leader_id.term < append.vote.leader_id.term
}
