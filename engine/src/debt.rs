//! Work that the engine has postponed. Flow control reads it without taking a lock.

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rocksdb::properties;

use crate::engine::Engine;
use crate::families;
use crate::rows::Deadlines;

/// Files of level 0 beyond a family's compaction trigger, at 0% and at 100% of debt.
const LEVEL0_FILES: (u64, u64) = (8, 32);

/// A family's pending compaction bytes, likewise. RocksDB would delay the Raft log at 64 GiB.
const PENDING_BYTES: (u64, u64) = (16 << 30, 48 << 30);

/// How far the engine is behind its writers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Debt {
    /// Bytes of dirty rows.
    pub dirty_bytes: usize,
    /// The dirty bytes at which write-behind begins.
    pub dirty_trigger: usize,
    /// The dirty bytes above which apply waits.
    pub dirty_limit: usize,
    /// 0 while compaction keeps up. At 100, write-behind waits for it.
    pub compaction_percent: u64,
}

impl Engine {
    /// The current debt. A failed or full store has none, because waiting would not help.
    #[doc(hidden)]
    pub fn debt(&self) -> Debt {
        if self.0.health.has_failed() {
            return Debt::default();
        }
        Debt {
            dirty_bytes: self.0.rows.dirty_bytes(),
            dirty_trigger: self.0.rows.enough(),
            dirty_limit: self.options().dirty_bytes,
            compaction_percent: self.0.health.compaction_debt.load(Ordering::Relaxed),
        }
    }

    /// About how many deadlines of keys and fields were added and removed since the store opened.
    #[doc(hidden)]
    pub fn deadline_counts(&self) -> (u64, u64) {
        let Deadlines { added, removed } = &self.0.rows.deadlines;
        (added.load(Ordering::Relaxed), removed.load(Ordering::Relaxed))
    }

    /// Updates [`Debt::compaction_percent`], and returns it. Takes RocksDB's mutex.
    pub(crate) fn measure_compaction_debt(&self) -> u64 {
        let of_family = |family| {
            let trigger = families::level0_trigger(family).into();
            let files = self.level0_files(family).saturating_sub(trigger);
            let bytes = self.property(family, properties::ESTIMATE_PENDING_COMPACTION_BYTES);
            percent(files, LEVEL0_FILES).max(percent(bytes, PENDING_BYTES))
        };
        let debt = Family::DATA.into_iter().map(of_family).fold(0, u64::max);
        self.0.health.compaction_debt.store(debt, Ordering::Relaxed);
        debt
    }
}

fn percent(value: u64, (low, high): (u64, u64)) -> u64 {
    (value.clamp(low, high) - low) * 100 / (high - low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;

    #[test]
    fn debt_follows_dirty_rows_and_files_that_are_not_compacted() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let (db, family) = (&engine.0.db, Family::Metadata);
        let manual = [("disable_auto_compactions", "true")];
        db.raw().set_options_cf(db.handle(family), &manual).unwrap();
        for (files, expected) in [(24, 0), (12, 50), (12, 100)] {
            for _ in 0..files {
                let (mut batch, held) = (engine.batch(), engine.0.rows.hold_drain());
                batch.put(family, b"key", [0; 1000]);
                engine.write_behind(vec![batch]).unwrap();
                assert!(engine.debt().dirty_bytes > 1000);
                drop(held);
                engine.flush().unwrap();
            }
            assert_eq!(engine.measure_compaction_debt(), expected);
        }
        engine.compact(family, &crate::KeyRange::all()).unwrap();
        assert_eq!((engine.measure_compaction_debt(), engine.debt().dirty_bytes), (0, 0));
    }
}
