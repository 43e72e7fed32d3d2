//! Compacting a range of keys without filling the disk.
//!
//! How much a compaction will write is unknown: after FLUSHALL it reads everything and writes
//! nothing. So RocksDB tries the whole range first, and is cancelled if it takes too much space.
//! Then the range is compacted in [steps](crate::disk::steps).

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use neokv_encoding::family::Family;
use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::Engine;
use crate::base::error::{EngineError, Result};
use crate::base::range::KeyRange;
use crate::disk::steps::{File, LAST, Limits, MIN_DIVISIBLE_BYTES};
use crate::simulation;

/// How often the free space is measured during a compaction. A file grows by a megabyte meanwhile.
const WATCH_INTERVAL: Duration = Duration::from_millis(5);

/// The time that RocksDB's threads get to finish a compaction, or to delete its files.
const PAUSE: Duration = Duration::from_millis(50);

/// Files beyond the budget that are tried in vain before a compaction gives up.
const MAX_FAILED_ATTEMPTS: u32 = 4;

impl Engine {
    /// Rewrites every file of `range` in `family`, and waits for that or for
    /// [`Engine::cancel_compactions`].
    ///
    /// # Errors
    /// There is no room to rewrite some file, or the store has failed.
    pub fn compact_files(&self, family: Family, range: &KeyRange) -> Result<()> {
        let _one_at_a_time = simulation::lock(&self.0.compactions.manual);
        self.resume()?;
        if simulation::is_active() {
            self.compact_range(family, range);
        } else if !self.compact_if_it_fits(family, range)? {
            self.compact_in_steps(family, range)?;
        }
        // RocksDB reports a failure only to the listener.
        self.resume()
    }

    fn compact_range(&self, family: Family, range: &KeyRange) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        options.set_exclusive_manual_compaction(false);
        let start = (!range.start.is_empty()).then_some(&range.start);
        let end = (!range.end.is_empty()).then_some(&range.end);
        self.0.db.raw().compact_range_cf_opt(self.0.db.handle(family), start, end, &options);
    }

    /// Lets RocksDB compact a range, and cancels that when it has clearly exceeded the budget.
    /// Returns whether it had enough space.
    fn compact_if_it_fits(&self, family: Family, range: &KeyRange) -> Result<bool> {
        let (db, failures) = (self.0.db.raw(), self.0.health.compactions_without_space());
        let floor = self.room()?.saturating_sub(self.compaction_budget()? / 2 * 3);
        let (running, ended) = channel::<()>();
        let watch = move || {
            while ended.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if self.room().is_ok_and(|room| room < floor) {
                    db.disable_manual_compaction();
                    return true;
                }
            }
            false
        };
        let is_cancelled = thread::scope(|scope| {
            let watcher =
                thread::Builder::new().name("compactor".into()).spawn_scoped(scope, watch);
            let watcher = watcher.map_err(|error| EngineError::from_io(self.dir(), error))?;
            self.compact_range(family, range);
            drop(running);
            Ok::<_, EngineError>(watcher.join().unwrap_or(false))
        })?;
        if is_cancelled {
            db.enable_manual_compaction();
            // The next budget should include the space of the discarded outputs.
            thread::sleep(PAUSE);
        }
        Ok(!is_cancelled && failures == self.0.health.compactions_without_space())
    }

    fn compact_in_steps(&self, family: Family, range: &KeyRange) -> Result<()> {
        // Writers go on, so only what is there now is wanted. The last level forgets sequence
        // numbers, but its rewritten files have new names.
        let now = self.0.db.raw().latest_sequence_number();
        let old_files: HashSet<String> =
            self.levels(family)?.level(LAST).iter().map(|it| it.name.clone()).collect();
        let is_wanted = |level: usize, file: &File| {
            let is_old =
                if level == LAST { old_files.contains(&file.name) } else { file.oldest <= now };
            is_old && file.overlaps(range)
        };
        let (mut tried, mut failures) = (HashSet::new(), 0);
        while !self.0.compactions.are_cancelled.load(Ordering::Relaxed) {
            if self.run_forced_step(family, is_wanted)? {
                continue;
            }
            // What is left exceeds the budget, but fits all the same if most of it is dead.
            let levels = self.levels(family)?;
            let left = levels.wanted(is_wanted);
            let untried = left.iter().find(|file| tried.insert(file.name.clone()));
            if let Some(file) = untried.filter(|_| failures < MAX_FAILED_ATTEMPTS) {
                failures += u32::from(!self.compact_if_it_fits(family, &file.range())?);
                continue;
            }
            // A single block may overlap more than the budget. It hides too few rows to matter.
            let large = left.iter().find(|file| file.bytes >= MIN_DIVISIBLE_BYTES);
            return large.map_or(Ok(()), |file| Err(self.too_large(family, file)));
        }
        Ok(())
    }

    /// Returns `false` if no step fits.
    fn run_forced_step(
        &self,
        family: Family,
        is_wanted: impl Fn(usize, &File) -> bool + Copy,
    ) -> Result<bool> {
        self.resume()?;
        let mut state = self.0.compactions.families.get(family).lock();
        let (levels, budget) = (self.levels(family)?, self.compaction_budget()?);
        let indivisible = &state.indivisible;
        let within = |budget| levels.next_forced_step(is_wanted, Limits { budget, indivisible });
        let Some(step) = within(self.step_bytes(budget)).or_else(|| within(budget)) else {
            return Ok(false);
        };
        let Err(error) = self.run_step(family, &step, &mut state) else { return Ok(true) };
        drop(state);
        // One of RocksDB's own compactions has an input, or has just replaced it.
        let levels = self.levels(family)?;
        let exists = |name: &String| levels.0.iter().flatten().any(|file| file.name == *name);
        if matches!(error, EngineError::Busy { .. }) || !step.inputs.iter().all(exists) {
            thread::sleep(PAUSE);
            return Ok(true);
        }
        Err(error)
    }

    fn too_large(&self, family: Family, file: &File) -> EngineError {
        let (name, free) = (&file.name, self.free_space().unwrap_or(0));
        let detail = format!("{free} bytes free are too few to compact {name} of {family}");
        EngineError::NoSpace { detail }
    }
}
