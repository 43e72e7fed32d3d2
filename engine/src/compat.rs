//! What only earlier releases use. Each deprecation note names the replacement.

use crate::read_pool::ReadPool;
use crate::{BudgetedRead, Engine, ReadBudget, RowKeys};

/// Former name of `neokv_engine::ReadBudget`.
#[deprecated(note = "use `neokv_engine::ReadBudget`")]
pub type Budget = ReadBudget;

/// Former name of `neokv_engine::BudgetedRead`.
#[deprecated(note = "use `neokv_engine::BudgetedRead`")]
pub type Glance<'a> = BudgetedRead<'a>;

impl Engine {
    /// Former name of [`Self::budgeted_read`].
    #[deprecated(note = "use `budgeted_read`")]
    pub fn glance(&self, budget: ReadBudget) -> BudgetedRead<'_> {
        self.budgeted_read(budget)
    }
}

/// A pool of prefetch threads, which start when they are first needed and end with it.
pub struct Prefetcher(ReadPool);

impl Prefetcher {
    /// A pool of up to this many threads. With none it does nothing.
    pub fn new(engine: &Engine, max_threads: usize) -> Prefetcher {
        Prefetcher(ReadPool::new(engine, max_threads))
    }

    /// Whether enough look-ups miss the row cache for prefetching to pay.
    pub fn is_worthwhile(&self) -> bool {
        self.0.hints_pay()
    }

    /// Queues rows.
    pub fn submit(&self, keys: RowKeys) {
        self.0.hint(usize::MAX, |rows| *rows = keys);
    }

    /// Queues the rows that `source` names, which runs on one of the threads. `rows` estimates
    /// their number.
    pub fn submit_with(&self, rows: usize, source: impl FnOnce(&mut RowKeys) + Send + 'static) {
        self.0.hint(rows, source);
    }

    /// Drops what is queued, and waits for the threads to exit.
    pub fn stop(&self) {
        self.0.stop();
    }
}

// The implementation is part of the released interface. The pool stops when it is dropped.
impl Drop for Prefetcher {
    fn drop(&mut self) {}
}

impl std::fmt::Debug for Prefetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Prefetcher").field(&self.0.stats()).finish()
    }
}

#[cfg(test)]
mod tests {
    #![expect(deprecated, reason = "the deprecated names are under test")]

    use neokv_encoding::family::Family;

    use crate::transfer::{SlotFile, verify};
    use crate::{Budget, Engine, Glance, Options, Read};

    #[test]
    fn the_former_names_read_within_a_budget() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let glance: Glance<'_> = engine.glance(Budget { rows: 100, bytes: 1024 });
        assert!(glance.get(Family::Region, b"missing").unwrap().is_none());
    }

    #[test]
    fn a_slot_file_can_be_verified() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing.sst");
        let file = SlotFile { family: Family::Metadata, path, rows: 1, bytes: 1, checksum: 0 };
        assert!(verify(&file).is_err());
    }
}
