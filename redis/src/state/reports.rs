//! What other stores have reported of the stored bytes in Regions that have no replica here.
//!
//! Only INFO, metrics and tools show these figures. No limit acts on them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::slots::SlotSet;

/// Other stores are asked for this long after the last question.
const INTEREST: Duration = Duration::from_secs(600);

/// The bytes in the slots that a store leads.
pub(crate) struct Report {
    pub(crate) slots: SlotSet,
    pub(crate) by_owner: BTreeMap<u32, u64>,
    /// Whether all keys in the slots are counted.
    pub(crate) is_complete: bool,
    pub(crate) at: Instant,
}

/// The last report of each store.
#[derive(Default)]
pub(crate) struct Reports {
    /// No two of them overlap.
    pub(crate) by_store: Mutex<BTreeMap<u64, Report>>,
    /// Signals that they are wanted again.
    pub(crate) wanted: Notify,
    asked: Mutex<Option<Instant>>,
}

impl Reports {
    /// Notes that the stored bytes are asked for. Returns whether the reports were left to age.
    pub(crate) fn ask(&self) -> bool {
        let was_wanted = self.is_wanted();
        *self.asked.lock() = Some(Instant::now());
        if !was_wanted {
            self.wanted.notify_one();
        }
        !was_wanted
    }

    /// Whether they should be kept current.
    pub(crate) fn is_wanted(&self) -> bool {
        self.asked.lock().is_some_and(|at| at.elapsed() < INTEREST)
    }

    /// Takes a store's report. That of a failed leader stays until its successor reports.
    pub(crate) fn adopt(&self, store: u64, report: Report) {
        let mut by_store = self.by_store.lock();
        by_store.retain(|_, older| !older.slots.intersects(&report.slots));
        by_store.insert(store, report);
    }
}
