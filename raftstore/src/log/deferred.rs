//! Keeps large commands in the log until there is memory for them.
//!
//! openraft bounds its reads by entries, not by bytes, and for each group alone. It reads all that
//! is committed ahead of apply, 64 entries at a time at a start, and an append for every follower
//! that lags. So it gets entries whose large commands are *deferred*: only their length is there.
//! The two places that need the bytes load them:
//!
//! ```text
//!   log ── ids and lengths ──▶ openraft ──▶ apply     ─┐ wait for a share of a budget,
//!    ▲                                  ──▶ an append ─┘ then load
//!    └───────────────────────────────────────────────────────┘
//! ```
//!
//! Each apply thread and each other store has a budget that all Regions share. So a slow follower
//! or a long apply delays only what would have waited for it anyway.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::group::{GroupLog, READ_BYTES};
use crate::state::types::{Data, Entry, entry_weight};

/// A command up to this length is not deferred: it takes little more memory than its entry.
pub(super) const INLINE_BYTES: usize = 256;

/// A load up to this size takes no share, so small writes do not wait for Regions that catch up.
const SMALL_LOAD_BYTES: usize = 64 << 10;

/// Replaces a large command by its length.
pub(super) fn defer(entry: &mut Entry) {
    if let EntryPayload::Normal(Data::Command { command, .. }) = &entry.payload
        && command.len() > INLINE_BYTES
    {
        entry.payload = EntryPayload::Normal(Data::Deferred { bytes: command.len() });
    }
}

fn is_deferred(entry: &Entry) -> bool {
    matches!(entry.payload, EntryPayload::Normal(Data::Deferred { .. }))
}

/// What commands are loaded for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Consumer {
    /// The apply thread with this number.
    ApplyThread(usize),
    /// The followers on the store with this id.
    Store(u64),
}

/// The budgets of a store, one for each consumer.
pub(crate) struct LoadBudgets {
    /// The size of each.
    bytes: u32,
    budgets: Mutex<BTreeMap<Consumer, Arc<Semaphore>>>,
}

impl LoadBudgets {
    /// Budgets of about this size. Each has room to load while an earlier load is in use.
    pub(crate) fn new(bytes: usize) -> Arc<LoadBudgets> {
        let bytes = u32::try_from(bytes.max(3 * READ_BYTES)).unwrap_or(u32::MAX);
        Arc::new(LoadBudgets { bytes, budgets: Mutex::default() })
    }

    /// What loads the commands of this log for a consumer.
    pub(crate) fn loader(&self, log: &Arc<GroupLog>, consumer: Consumer) -> CommandLoader {
        let new = || Arc::new(Semaphore::new(self.bytes as usize));
        let budget = Arc::clone(self.budgets.lock().entry(consumer).or_insert_with(new));
        CommandLoader { log: Arc::clone(log), budget, budget_bytes: self.bytes }
    }
}

/// Loads the deferred commands of one log within one budget.
pub(crate) struct CommandLoader {
    log: Arc<GroupLog>,
    budget: Arc<Semaphore>,
    budget_bytes: u32,
}

/// A share of a budget. Keep it for as long as the commands are in use.
#[derive(Default)]
pub(crate) struct Share {
    _permit: Option<OwnedSemaphorePermit>,
}

impl CommandLoader {
    /// Puts the deferred commands back into consecutive entries. A load that exceeds the budget
    /// waits until it has all of it.
    ///
    /// # Errors
    ///
    /// The log cannot be read, or no longer has these entries.
    pub(crate) async fn load(&self, entries: &mut [Entry]) -> io::Result<Share> {
        let first = entries.iter().position(is_deferred);
        let Some(entries) = first.and_then(|first| entries.get_mut(first..)) else {
            return Ok(Share::default());
        };
        let bytes: usize = entries.iter().map(entry_weight).sum();
        let share = self.reserve(bytes).await;
        let end = entries.last().map_or(0, |last| last.log_id.index + 1);
        let mut rest = entries;
        while let Some(start) = rest.first().map(|next| next.log_id.index) {
            let loaded = self.log.read(start, end, bytes).await?;
            let places = rest.split_off_mut(..loaded.len()).unwrap_or_default();
            // The log may have been truncated or purged meanwhile.
            let are_same = places.iter().map(|it| it.log_id).eq(loaded.iter().map(|it| it.log_id));
            if loaded.is_empty() || !are_same {
                let region = self.log.region();
                let why = format!("Region {region}: log entry {start} is no longer in the log");
                return Err(io::Error::new(io::ErrorKind::NotFound, why));
            }
            places.iter_mut().zip(loaded).for_each(|(place, entry)| *place = entry);
        }
        Ok(share)
    }

    async fn reserve(&self, bytes: usize) -> Share {
        if bytes <= SMALL_LOAD_BYTES {
            return Share::default();
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.budget_bytes);
        // A budget is never closed.
        Share { _permit: Arc::clone(&self.budget).acquire_many_owned(bytes).await.ok() }
    }
}

#[cfg(test)]
mod tests;
