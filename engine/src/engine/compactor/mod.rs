//! The thread that keeps compactions within the free space.
//!
//! RocksDB starts a compaction whether or not its outputs will fit, and repeats a failed one every
//! second. So while the largest one that it could choose exceeds the
//! [budget](Engine::compaction_budget), its compactions of that column family are **held back**,
//! and this thread compacts the family in [steps](crate::disk::steps).
//!
//! In between, it builds the row cache's [filters](Engine::build_filters), and sizes the
//! [ballast](crate::disk::ballast).

mod manual;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use neokv_encoding::family::Family;
use parking_lot::Mutex;
use rocksdb::{CompactionOptions, DBCompressionType, properties};

use super::Engine;
use crate::base::error::{EngineError, Result};
use crate::base::per_family::PerFamily;
use crate::disk::ballast::Peak;
use crate::disk::steps::{File, LAST, Levels, Limits, Step};
use crate::rocks::families;

/// How often the free space is measured while no step is due.
const INTERVAL: Duration = Duration::from_millis(250);

/// A step reads at most this many files' worth of bytes, unless one file is larger. The family's
/// other steps wait for it.
const STEP_FILES: u64 = 8;

/// What the thread shares with manual compactions and flow control.
#[derive(Default)]
pub(crate) struct Compactions {
    /// Locked for the length of a step.
    families: PerFamily<Mutex<FamilyState>>,
    /// Whether a family is held back and has no step that fits.
    is_waiting: PerFamily<AtomicBool>,
    /// Manual compactions take turns, because cancelling one cancels all.
    manual: Mutex<()>,
    /// Set for good when the store is about to close.
    pub(crate) are_cancelled: AtomicBool,
}

#[derive(Default)]
struct FamilyState {
    /// Whether RocksDB's option differs from what it was when the store opened.
    is_switched: bool,
    /// Whether the last change of that option has failed. It may have taken effect all the same.
    is_unsure: bool,
    /// RocksDB's number for a set of files, and the bytes of its largest compaction.
    measured: Option<(u64, u64)>,
    /// See [`Limits::indivisible`].
    indivisible: HashSet<String>,
}

impl Compactions {
    /// Whether slowing the writers down would not reduce a family's compaction debt.
    pub(crate) fn is_waiting(&self, family: Family) -> bool {
        self.is_waiting.get(family).load(Ordering::Relaxed)
    }
}

/// The thread. It exits when this is dropped.
pub(crate) struct Compactor {
    engine: Engine,
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Compactor {
    /// Starts the thread. `engine` is a handle of its own, which does not end it.
    pub(crate) fn start(engine: Engine) -> Result<Compactor> {
        let stopping = Arc::new(AtomicBool::new(false));
        let (own, is_over) = (engine.clone(), Arc::clone(&stopping));
        let thread = thread::Builder::new()
            .name("compactor".into())
            .spawn(move || run(&own, &is_over))
            .map_err(|error| EngineError::Io {
                detail: format!("failed to start the compaction thread: {error}"),
            })?;
        Ok(Compactor { engine, stopping, thread: Some(thread) })
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        // Nothing else interrupts a step.
        self.engine.0.db.raw().cancel_all_background_work(false);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

fn run(engine: &Engine, stopping: &AtomicBool) {
    let mut peak = Peak::default();
    while !stopping.load(Ordering::Acquire) {
        engine.size_ballast(&mut peak);
        let mut has_worked = engine.build_filters();
        for family in families::LARGE {
            match engine.keep_within_budget(family) {
                Ok(has_stepped) => has_worked |= has_stepped,
                // A conflict with another compaction, or a full disk. RocksDB's listener has
                // reported anything worse.
                Err(error) => tracing::debug!(%family, %error, "failed to compact in steps"),
            }
        }
        if !has_worked {
            thread::park_timeout(INTERVAL);
        }
    }
}

impl Engine {
    /// Holds RocksDB's compactions of a family back or lets them go, and runs a step if one is
    /// due. Returns whether it did.
    fn keep_within_budget(&self, family: Family) -> Result<bool> {
        let compactions = &self.0.compactions;
        let mut state = compactions.families.get(family).lock();
        let budget = self.compaction_budget()?;
        let must_hold = self.largest_compaction(family, &mut state, budget)? > budget;
        let must_switch = must_hold != self.0.shared.starts_held_back;
        if must_switch != state.is_switched || state.is_unsure {
            // RocksDB sets the option, and then fails to save it on a full disk.
            state.is_unsure = self.hold_back(family, must_hold).is_err();
            state.is_switched = must_switch;
        }
        let mut step = None;
        if must_hold && !self.0.health.has_failed() {
            let (levels, indivisible) = (self.levels(family)?, &state.indivisible);
            let within = |budget| levels.next_step(Limits { budget, indivisible });
            step = within(self.step_bytes(budget)).or_else(|| within(budget));
        }
        compactions.is_waiting.get(family).store(must_hold && step.is_none(), Ordering::Relaxed);
        step.map_or(Ok(false), |step| self.run_step(family, &step, &mut state).map(|()| true))
    }

    /// The most bytes that one of RocksDB's compactions may read; or a bound within `budget`.
    fn largest_compaction(
        &self,
        family: Family,
        state: &mut FamilyState,
        budget: u64,
    ) -> Result<u64> {
        let all = self.property(family, properties::LIVE_SST_FILES_SIZE);
        if all <= budget {
            return Ok(all);
        }
        // Listing the files of a large store is slow, so it waits for a change.
        let version = self.property(family, properties::CURRENT_SUPER_VERSION_NUMBER);
        if let Some((_, bytes)) = state.measured.filter(|(measured, _)| *measured == version) {
            return Ok(bytes);
        }
        let bytes = self.levels(family)?.largest_compaction(self.0.shared.max_compaction_bytes());
        state.measured = Some((version, bytes));
        Ok(bytes)
    }

    fn hold_back(&self, family: Family, is_held: bool) -> Result<()> {
        let option = [("disable_auto_compactions", if is_held { "true" } else { "false" })];
        self.0.db.raw().set_options_cf(self.0.db.handle(family), &option)?;
        if is_held {
            tracing::info!(%family, "little disk space is free; compacting in small steps");
        }
        Ok(())
    }

    /// The bytes that a step reads, unless it cannot be made that small.
    fn step_bytes(&self, budget: u64) -> u64 {
        budget.min(STEP_FILES * self.0.shared.file_bytes)
    }

    fn levels(&self, family: Family) -> Result<Levels> {
        let mut levels = Levels::default();
        for file in self.0.db.raw().live_files()? {
            let level = usize::try_from(file.level).ok().and_then(|it| levels.0.get_mut(it));
            if let Some(level) = level.filter(|_| file.column_family_name == family.name()) {
                level.push(File {
                    name: file_name(&file.name),
                    bytes: file.size as u64,
                    first: file.start_key.unwrap_or_default(),
                    last: file.end_key.unwrap_or_default(),
                    oldest: file.smallest_seqno,
                });
            }
        }
        // RocksDB lists the newest first.
        levels.0[0].reverse();
        Ok(levels)
    }

    fn run_step(&self, family: Family, step: &Step, state: &mut FamilyState) -> Result<()> {
        let mut options = CompactionOptions::default();
        // Half the usual size, so that a step can take a few of them.
        options
            .set_output_file_size_limit(step.piece_bytes.unwrap_or(self.0.shared.file_bytes / 2));
        if step.output_level < LAST {
            // RocksDB would leave the upper levels uncompressed, and outputs could outgrow inputs.
            options.set_compression(DBCompressionType::Lz4);
        }
        let (db, handle) = (self.0.db.raw(), self.0.db.handle(family));
        let level = i32::try_from(step.output_level).unwrap_or(i32::MAX);
        let inputs = step.inputs.iter().map(String::as_str);
        let outputs = db.compact_files_cf(handle, &options, inputs, level)?.output_files;
        if let ([only], Some(_)) = (&outputs[..], step.piece_bytes) {
            state.indivisible.insert(file_name(only));
        }
        Ok(())
    }
}

/// The last part of a path.
fn file_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or(path).to_owned()
}
