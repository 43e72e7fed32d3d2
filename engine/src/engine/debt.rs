//! Work that the engine has postponed. Flow control reads it without taking a lock.

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rocksdb::properties;

use crate::base::error::Result;
use crate::engine::Engine;
use crate::rocks::families;
use crate::rocks::level0::{self, Level0};
use crate::rows::Deadlines;

/// The depth of level 0 beyond that at which it is compacted, at 0% and at 100% of debt.
const EXCESS_DEPTH: (u64, u64) = (8, 32);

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
    pub fn debt(&self) -> Debt {
        if self.0.health.has_failed() || self.0.health.has_stuck_rows() {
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
    pub fn deadline_counts(&self) -> (u64, u64) {
        let Deadlines { added, removed } = &self.0.rows.deadlines;
        (added.load(Ordering::Relaxed), removed.load(Ordering::Relaxed))
    }

    /// Updates [`Debt::compaction_percent`] and the compaction options that depend on the files,
    /// and returns the former. Takes RocksDB's mutex.
    pub(crate) fn update_compaction_debt(&self) -> u64 {
        let mut metadata = self.0.health.level0.lock();
        if let Err(error) = self.fit_level0(&mut metadata) {
            tracing::warn!(%error, "failed to change the compaction options");
        }
        let of_family = |family| {
            let excess = match family {
                Family::Metadata => metadata.depth.saturating_sub(metadata.max_depth()),
                _ => self.level0_files(family).saturating_sub(families::COLLECTIONS_TRIGGER.into()),
            };
            let bytes = self.property(family, properties::ESTIMATE_PENDING_COMPACTION_BYTES);
            percent(excess, EXCESS_DEPTH).max(percent(bytes, self.0.shared.pending_bytes))
        };
        // Writers must not wait for a compaction that has no space: their deletes may free it.
        let large = Family::DATA.into_iter().chain([Family::Default]);
        let working = large.filter(|it| !self.0.compactions.is_waiting(*it));
        let debt = working.map(of_family).fold(0, u64::max);
        self.0.health.compaction_debt.store(debt, Ordering::Relaxed);
        debt
    }

    /// Measures level 0 of `metadata` if its files have changed, and fits RocksDB's options to it.
    fn fit_level0(&self, shape: &mut Level0) -> Result<()> {
        let (family, dirty_limit) = (Family::Metadata, self.options().dirty_bytes as u64);
        let version = self.property(family, properties::CURRENT_SUPER_VERSION_NUMBER);
        if version == shape.version {
            return Ok(());
        }
        let files = self.sst_files()?;
        let level = |level| files.iter().filter(move |it| it.family == family && it.level == level);
        let measured = Level0 {
            version,
            is_large: level(6).map(|it| it.bytes).sum::<u64>() >= LARGE_STORE * dirty_limit,
            files: level(0).count() as u64,
            depth: level0::depth(level(0).map(|it| (&*it.first, &*it.last))),
        };
        if std::mem::replace(shape, measured).trigger() == shape.trigger() {
            return Ok(());
        }
        // RocksDB also compacts level 0 once it has this many bytes.
        let base = if shape.is_large { shape.max_depth() * dirty_limit } else { 0 };
        let options = [
            ("level0_file_num_compaction_trigger", &*shape.trigger().to_string()),
            ("max_bytes_for_level_base", &*base.max(families::BASE_LEVEL_BYTES).to_string()),
        ];
        Ok(self.0.db.raw().set_options_cf(self.0.db.handle(family), &options)?)
    }
}

/// Where a value lies between two bounds, from 0 to 100.
pub fn percent(value: u64, (low, high): (u64, u64)) -> u64 {
    (value.clamp(low, high) - low) * 100 / (high - low)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::level;

    use super::*;
    use crate::base::options::Options;

    /// A slot in each partition.
    const SLOTS: [u16; 4] = [4095, 4096, 12_287, 16_383];

    /// Writes `bytes` of rows in these slots to files, and waits for any compaction.
    fn add(engine: &Engine, slots: &[u16], bytes: usize) {
        let mut batch = engine.batch();
        for slot in slots {
            let mut value = vec![0; bytes / slots.len()];
            fastrand::fill(&mut value);
            batch.put(Family::Metadata, slot.to_be_bytes(), value);
        }
        engine.write_behind(vec![batch]).unwrap();
        engine.flush().unwrap();
        assert_eq!(engine.update_compaction_debt(), 0);
        engine.wait_for_background_work().unwrap();
    }

    /// Empties level 0, and leaves `bytes` in the last level, in a file for each partition.
    fn resize(engine: &Engine, bytes: usize) {
        for slot in SLOTS {
            add(engine, &[slot], bytes / SLOTS.len());
            let range = crate::KeyRange::prefix(&slot.to_be_bytes());
            engine.compact(Family::Metadata, &range).unwrap();
        }
        engine.update_compaction_debt();
    }

    fn large_store(level: u32) -> (tempfile::TempDir, Engine) {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { dirty_bytes: 1 << 20, ..Options::default() };
        let engine = Engine::open(dir.path(), &options).unwrap();
        crate::engine::identity::raise_format_level(&engine, level).unwrap();
        resize(&engine, 16 << 20);
        (dir, engine)
    }

    /// The files of level 0 after so many further write-behinds.
    fn files_after(engine: &Engine, rounds: u32, slots: &[u16], bytes: usize) -> u64 {
        (0..rounds).for_each(|_| add(engine, slots, bytes));
        engine.level0_files(Family::Metadata)
    }

    #[test]
    fn level_0_gathers_more_files_only_while_the_store_is_large() {
        let (_dir, engine) = large_store(level::MAX);
        assert_eq!(files_after(&engine, 20, &SLOTS, 4), 20);
        resize(&engine, 4);
        assert_eq!(files_after(&engine, 20, &SLOTS, 300 << 10), 4);
    }

    #[test]
    fn only_the_oldest_partition_is_compacted() {
        let (_dir, engine) = large_store(level::MAX);
        assert_eq!(files_after(&engine, 10, &SLOTS[2..3], 300 << 10), 10);
        assert_eq!(files_after(&engine, 21, &SLOTS, 300 << 10), 10 + 4 * 21);
        assert_eq!(files_after(&engine, 1, &SLOTS, 300 << 10), 3 * 22);
    }

    #[test]
    fn files_that_are_not_cut_are_compacted_at_the_same_depth() {
        let one_tag = (level::MAX, &SLOTS[..1], 300 << 10);
        let memtables = (level::MAX, &SLOTS[..], 100 << 10);
        let earlier_level = (level::PARTITIONED_FILES - 1, &SLOTS[..], 300 << 10);
        for (level, slots, bytes) in [one_tag, memtables, earlier_level] {
            let (_dir, engine) = large_store(level);
            assert_eq!(files_after(&engine, 31, slots, bytes), 31);
            assert_eq!(files_after(&engine, 1, slots, bytes), 0);
        }
    }

    #[test]
    fn the_bounds_of_pending_bytes_grow_with_the_files_of_write_behind() {
        let debt = |dirty_mib: usize| {
            let options = Options { dirty_bytes: dirty_mib << 20, ..Options::default() };
            // What RocksDB reports when level 0 of a large store is just due: that level, the
            // next one, and the merge of their overflow with ten times as much.
            let level0 = 32 * options.dirty_bytes as u64;
            percent(2 * level0 + 11 * level0, families::Shared::new(&options).pending_bytes)
        };
        assert_eq!([64, 512, 4096].map(debt), [31, 31, 31]);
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
            assert_eq!(engine.update_compaction_debt(), expected);
        }
        engine.compact(family, &crate::KeyRange::all()).unwrap();
        assert_eq!((engine.update_compaction_debt(), engine.debt().dirty_bytes), (0, 0));
    }
}
