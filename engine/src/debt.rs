//! Work that the engine has postponed. Flow control reads it without taking a lock.

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rocksdb::properties;

use crate::engine::Engine;
use crate::error::Result;
use crate::families;
use crate::rows::Deadlines;

/// Files of level 0 beyond a family's compaction trigger, at 0% and at 100% of debt.
const LEVEL0_FILES: (u64, u64) = (8, 32);

/// A family's pending compaction bytes, likewise. RocksDB would delay the Raft log at 64 GiB.
const PENDING_BYTES: (u64, u64) = (16 << 30, 48 << 30);

/// A store is large if its last level has this many times the limit of dirty rows.
const LARGE_STORE: u64 = 8;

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
            dirty_trigger: self.0.rows.dirty_trigger(),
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

    fn level0_trigger(&self, family: Family) -> u64 {
        let is_large = family == Family::Metadata && self.0.health.is_large.load(Ordering::Relaxed);
        u64::from(families::level0_trigger(family)) << u8::from(is_large)
    }

    /// Fits the levels of `metadata` to its size.
    ///
    /// Each compaction of level 0 rewrites the next level, so a large store gathers twice the files
    /// for one. A small store does not: its old versions would take many times the live data.
    pub(crate) fn fit_levels(&self) -> Result<()> {
        let (family, dirty_limit) = (Family::Metadata, self.options().dirty_bytes as u64);
        let last_level = self.text_property(family, &properties::num_files_at_level(6));
        let files = last_level.and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
        let bytes = self.property(family, properties::LIVE_SST_FILES_SIZE);
        let is_large = bytes.min(files * families::FILE_BYTES) >= LARGE_STORE * dirty_limit;
        if self.0.health.is_large.swap(is_large, Ordering::Relaxed) == is_large {
            return Ok(());
        }
        let trigger = self.level0_trigger(family);
        let base = families::BASE_LEVEL_BYTES.max(if is_large { trigger * dirty_limit } else { 0 });
        let options = [
            ("level0_file_num_compaction_trigger", &*trigger.to_string()),
            ("max_bytes_for_level_base", &*base.to_string()),
        ];
        Ok(self.0.db.raw().set_options_cf(self.0.db.handle(family), &options)?)
    }

    /// Updates [`Debt::compaction_percent`], and returns it. Takes RocksDB's mutex.
    pub(crate) fn measure_compaction_debt(&self) -> u64 {
        let of_family = |family| {
            let trigger = self.level0_trigger(family);
            let files = self.level0_files(family).saturating_sub(trigger);
            let bytes = self.property(family, properties::ESTIMATE_PENDING_COMPACTION_BYTES);
            percent(files, LEVEL0_FILES).max(percent(bytes, PENDING_BYTES))
        };
        let debt = Family::DATA.into_iter().map(of_family).fold(0, u64::max);
        self.0.health.compaction_debt.store(debt, Ordering::Relaxed);
        debt
    }
}

/// Where a value lies between two bounds, from 0 to 100.
pub fn percent(value: u64, (low, high): (u64, u64)) -> u64 {
    (value.clamp(low, high) - low) * 100 / (high - low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;

    #[test]
    fn level_0_gathers_more_files_only_while_the_store_is_large() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { dirty_bytes: 1 << 20, ..Options::default() };
        let (engine, family) = (Engine::open(dir.path(), &options).unwrap(), Family::Metadata);
        let add_file = |key: u8, bytes: usize| {
            let (mut batch, mut value) = (engine.batch(), vec![0; bytes]);
            fastrand::fill(&mut value);
            batch.put(family, [key], value);
            engine.write_behind(vec![batch]).unwrap();
            engine.flush().unwrap();
            engine.wait_for_background_work().unwrap();
        };
        for (bytes, left) in [(9 << 20, 20), (1, 4)] {
            add_file(0, bytes);
            engine.compact(family, &crate::KeyRange::all()).unwrap();
            engine.fit_levels().unwrap();
            (0..20).for_each(|_| add_file(1, 1));
            assert_eq!(engine.level0_files(family), left);
        }
    }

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
