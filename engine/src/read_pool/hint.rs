//! Loads that nobody waits for.
//!
//! A look-up in RocksDB takes microseconds even if it needs no disk, and apply has one thread per
//! Region. A hint makes the look-ups on other cores, while their entry is being synced.
//!
//! Hints gain 20% for pipelined SETs over 2,000,000 keys after a restart, on two cores.

use super::{Load, Purpose, ReadPool};
use crate::read::fetch::RowKeys;
use crate::simulation;

/// Nanoseconds per row below which a hint costs more than it saves.
const MIN_ROW_NANOS: u64 = 250;

/// Nanoseconds of work for which a thread is woken, and which it takes at once.
const LOAD_NANOS: u64 = 100_000;

/// Behind this many loads, a hint would come after apply.
const MAX_QUEUED: usize = 64;

/// Maximum loads of one hint.
const MAX_PARTS: usize = 16;

impl ReadPool {
    /// Whether enough look-ups miss the row cache for hints to pay.
    #[inline]
    pub fn hints_pay(&self) -> bool {
        self.engine().0.rows.fetch_cost.nanos() >= MIN_ROW_NANOS
    }

    /// Loads the rows that `name` adds, which runs on one of the threads. `rows` estimates their
    /// number. Too few are left to apply.
    pub fn hint(&self, rows: usize, name: impl FnOnce(&mut RowKeys) + Send + 'static) {
        let row_nanos = self.engine().0.rows.fetch_cost.nanos().max(MIN_ROW_NANOS);
        // A simulation has few rows, and must not depend on the machine.
        let per_load = if simulation::is_active() { 1 } else { LOAD_NANOS.div_ceil(row_nanos) };
        let per_load = usize::try_from(per_load).unwrap_or(1);
        if rows < per_load || self.0.state.lock().class(Self::STORE).queue.len > MAX_QUEUED {
            return;
        }
        let split = Load::new(move |_| {
            let mut keys = RowKeys::default();
            name(&mut keys);
            let per_load = per_load.max(keys.len().div_ceil(MAX_PARTS));
            // Apply fetches from the first row on, so the two rarely repeat each other's work.
            std::iter::from_fn(|| last_rows(&mut keys, per_load)).collect()
        });
        self.submit((Self::STORE, Purpose::Hint), vec![split], ());
    }
}

/// Takes up to `count` of the last keys, and returns their load.
fn last_rows(keys: &mut RowKeys, count: usize) -> Option<Load> {
    let mut last = RowKeys::default();
    keys.move_last(count, &mut last);
    (!last.is_empty()).then(|| Load::last(move |engine| engine.fetch_all(&last)))
}
