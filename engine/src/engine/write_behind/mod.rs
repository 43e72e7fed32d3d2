//! Write-behind: the thread that writes dirty rows to RocksDB.
//!
//! A few rows go through the WAL, as one batch. Many become [files], written at a limited [pace].

pub(crate) mod files;
mod pace;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use rocksdb::{WriteBatch, properties};

use super::{Durability, Engine, Inner};
use crate::base::error::{EngineError, Result};
use crate::base::range::{FamilyRanges, KeyRange};
use crate::rows::Behind;
use crate::simulation::{self, Place};

/// How long a dirty row waits for others, in a small store and in a large one.
const INTERVAL: Duration = Duration::from_secs(3);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Between those, it waits a second for each this many bytes in files.
const BYTES_PER_SECOND_OF_INTERVAL: u64 = 32 << 20;
/// How often the compaction debt is measured while there is some.
const DEBT_INTERVAL: Duration = Duration::from_millis(50);
/// How often, and at which interval, the thread tries to release the rows that it has written.
const RELEASE_ATTEMPTS: u32 = 20;
const RELEASE_INTERVAL: Duration = Duration::from_millis(5);
/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The largest batch. The Raft log shares the WAL, and waits while a batch is written.
const MAX_BATCH_BYTES: usize = 256 << 10;
const MAX_BATCH_ROWS: usize = 1 << 11;

impl Engine {
    /// Writes all dirty rows to RocksDB, at full speed.
    ///
    /// # Errors
    /// The write failed, and the rows stay dirty.
    pub fn drain(&self) -> Result<()> {
        let _waits = self.hurry();
        self.drain_at_pace()
    }

    /// Sets what the thread calls after each write-behind. It must not block, nor hold the engine.
    pub fn on_write_back(&self, call: impl Fn() + Send + 'static) {
        *self.0.on_write_back.lock() = Some(Box::new(call));
    }

    /// Writes all dirty rows to RocksDB at a limited rate, unless another caller waits for them.
    ///
    /// # Errors
    /// The write failed, and the rows stay dirty.
    pub fn drain_at_pace(&self) -> Result<()> {
        let write = |rows: &Behind<'_>| {
            simulation::stall(Place::WriteBehind);
            self.write_rows(rows).inspect(|()| simulation::stall(Place::WriteBehind))
        };
        self.0.rows.drain(&self.0.readers, write)
    }

    /// How long dirty rows wait. Each few files cost a rewrite of the next level, however small
    /// they are, so a large store makes fewer of them.
    fn write_behind_interval(&self) -> Duration {
        let bytes = Family::DATA.map(|it| self.property(it, properties::LIVE_SST_FILES_SIZE));
        let seconds = bytes.iter().sum::<u64>() / BYTES_PER_SECOND_OF_INTERVAL;
        Duration::from_secs(seconds).clamp(INTERVAL, MAX_INTERVAL)
    }

    /// Writes a checkpoint to RocksDB, atomically, and notes the outcome for [`Engine::health`].
    pub(crate) fn write_rows(&self, rows: &Behind<'_>) -> Result<()> {
        let written = self.try_write_rows(rows);
        self.0.health.wrote_behind(written.as_ref().err(), self.0.rows.dirty_bytes());
        written
    }

    fn try_write_rows(&self, rows: &Behind<'_>) -> Result<()> {
        self.finish_earlier_files()?;
        self.save_observers()?;
        let is_large = rows.bytes() > MAX_BATCH_BYTES || rows.len() > MAX_BATCH_ROWS;
        if is_large || simulation::chooses(Place::Files) {
            self.check_space_for(rows.bytes())?;
            // Files that will never be ingested must not keep the disk full.
            files::write(self, rows).inspect_err(|_| _ = files::finish(self))?;
            return self.delete_discarded(rows.at);
        }
        let mut batch = self.log_batch();
        self.add_rows(&mut batch.raw, rows, &FamilyRanges::new(&[]))?;
        self.write_log(batch, Durability::Buffered)?;
        self.delete_discarded(rows.at)
    }

    /// Files that a failure has left behind are older than any dirty row, so they go first.
    fn finish_earlier_files(&self) -> Result<()> {
        if self.0.health.is_full() {
            self.resume()?;
        }
        files::finish(self)
    }

    /// One batch with the rows of a checkpoint, and then `records`, which delete `ranges`.
    pub(super) fn after_rows(
        &self,
        rows: &Behind<'_>,
        ranges: &[(Family, KeyRange)],
        records: &WriteBatch,
    ) -> Result<WriteBatch> {
        self.finish_earlier_files()?;
        let mut first = WriteBatch::default();
        self.add_rows(&mut first, rows, &FamilyRanges::new(ranges))?;
        self.check_space_for(first.size_in_bytes())?;
        self.add_discarded(&mut first, u64::MAX);
        Ok(joined(&first, records))
    }

    /// Adds the rows of a checkpoint to a batch, except those in `deleted`.
    fn add_rows(
        &self,
        to: &mut WriteBatch,
        rows: &Behind<'_>,
        deleted: &FamilyRanges,
    ) -> Result<()> {
        rows.families().try_for_each(|family| {
            let handle = self.0.db.handle(family);
            rows.each_of(family, |key, value| {
                match value {
                    _ if deleted.contain(family, key) => {}
                    Some(value) => to.put_cf(handle, key, value),
                    None => to.delete_cf(handle, key),
                }
                Ok(())
            })
        })
    }

    /// Deletes the ranges that the writes up to this one have discarded. RocksDB must have those.
    pub(super) fn delete_discarded(&self, written: u64) -> Result<()> {
        let mut batch = self.log_batch();
        self.add_discarded(&mut batch.raw, written);
        if batch.is_empty() { Ok(()) } else { self.write_log(batch, Durability::Buffered) }
    }

    fn add_discarded(&self, to: &mut WriteBatch, written: u64) {
        for (_, (family, range)) in self.0.discarded.lock().extract_if(.., |it| it.0 <= written) {
            // Past the row table, whose copies of these rows do no harm.
            to.delete_range_cf(self.0.db.handle(family), &range.start[..], range.closed_end());
        }
    }
}

/// The records of two batches in one. A batch starts with a sequence number, which the write sets,
/// and the count of its records.
fn joined(first: &WriteBatch, second: &WriteBatch) -> WriteBatch {
    const HEADER: usize = 8 + 4;
    let Ok(count) = u32::try_from(first.len() + second.len()) else {
        unreachable!("a batch has 2^32 records")
    };
    let (first, second) = (first.data().split_at(HEADER).1, second.data().split_at(HEADER).1);
    WriteBatch::from_data(&[&[0; 8][..], &count.to_le_bytes(), first, second].concat())
}

/// The thread. When this is dropped, it writes the remaining dirty rows and exits.
pub(crate) struct WriteBehind {
    engine: Engine,
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl WriteBehind {
    /// Starts the thread. `engine` is a handle of its own, which does not end it.
    pub(crate) fn start(engine: Engine) -> Result<WriteBehind> {
        let stopping = Arc::new(AtomicBool::new(false));
        let (own, is_over) = (engine.clone(), Arc::clone(&stopping));
        let thread = thread::Builder::new()
            .name("write-behind".into())
            .spawn(move || guarded(&own, || run(&own, &is_over)))
            .map_err(|error| EngineError::Io {
                detail: format!("failed to start the write-back thread: {error}"),
            })?;
        Ok(WriteBehind { engine, stopping, thread: Some(thread) })
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        let _waits = self.engine.hurry();
        self.engine.0.rows.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Turns a panic into a failure of the store. Otherwise writers would wait for room for ever.
fn guarded(engine: &Engine, work: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(work)).is_err() {
        let detail = "internal error: the row cache write-back thread has exited".into();
        engine.note_failure(&EngineError::Io { detail });
    }
}

/// Writes behind whenever the trigger is reached or the interval has passed.
fn run(engine: &Engine, stopping: &AtomicBool) {
    let is_over = || stopping.load(Ordering::Acquire);
    let (mut due, mut has_failed) = (Instant::now(), false);
    while !is_over() {
        let Inner { rows, readers, .. } = &**engine.0;
        // A simulation drains and compacts by its own clock.
        let debt = if simulation::is_active() { 0 } else { engine.update_compaction_debt() };
        if debt >= 100 {
            // Flow control cannot prevent this on a follower, whose writes another store admits.
            thread::sleep(DEBT_INTERVAL);
            continue;
        }
        let wait = match debt {
            _ if simulation::is_active() => INTERVAL * 100_000,
            0 if !has_failed && !engine.0.health.has_stuck_rows() => INTERVAL,
            _ => DEBT_INTERVAL,
        };
        let is_dirty = rows.wait_for_work(wait, is_over);
        if !is_dirty {
            // A flush or a snapshot has taken the rows that could not be written.
            engine.0.health.wrote_behind(None, 0);
            has_failed = false;
        }
        if !is_dirty || (Instant::now() < due && !rows.is_triggered()) {
            // A long read may have ended meanwhile.
            rows.release_clean(readers);
            continue;
        }
        if let Err(error) = engine.drain_at_pace() {
            // Writers learn of it by the state of the store, and wait or are refused.
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(%error, "failed to write back dirty rows; keeping them in memory");
            }
            thread::sleep(RETRY_INTERVAL);
            continue;
        }
        (due, has_failed) = (Instant::now() + engine.write_behind_interval(), false);
        if let Some(call) = &*engine.0.on_write_back.lock() {
            call();
        }
        // Most reads that still need the rows end within milliseconds.
        for _ in 0..RELEASE_ATTEMPTS {
            if rows.release_clean(readers) || rows.is_triggered() || is_over() {
                break;
            }
            thread::sleep(RELEASE_INTERVAL);
        }
    }
    if let Err(error) = engine.drain() {
        tracing::warn!(
            %error,
            "failed to write back dirty rows; they will be replayed from the Raft log on restart"
        );
    }
}

#[cfg(test)]
mod tests {
    mod power_loss;

    use super::*;
    use crate::base::options::Options;
    use crate::rocks::health::{Health, MAX_WRITE_BEHIND_FAILURES};

    #[test]
    fn a_discarded_range_is_deleted_before_it_is_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let write = |fill: &dyn Fn(&mut crate::Batch<'_>)| {
            let mut batch = engine.batch();
            fill(&mut batch);
            engine.write_behind(vec![batch]).unwrap();
            engine.drain().unwrap();
        };
        // Without a dirty row there is no write-behind, so the deletion stays pending.
        write(&|batch| batch.discard(Family::Expire, crate::KeyRange::new(b"a", b"z")));
        write(&|batch| batch.delete_range(Family::Expire, b"a", b"z"));
        write(&|batch| batch.put(Family::Expire, b"key", b"new"));
        assert!(engine.get_behind(Family::Expire, b"key").unwrap().is_some());
    }

    #[test]
    fn flow_control_outlives_a_failed_write_behind() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let write = || {
            let mut batch = engine.batch();
            batch.put(Family::Metadata, b"key", vec![0; 2 * MAX_BATCH_BYTES]);
            engine.write_behind(vec![batch]).unwrap();
        };
        // A file is in the way of the directory.
        let obstacle = dir.path().join(crate::rocks::families::BEHIND_DIR);
        std::fs::write(&obstacle, "").unwrap();
        write();
        (0..MAX_WRITE_BEHIND_FAILURES).for_each(|_| _ = engine.drain().unwrap_err());
        assert!(matches!(engine.health(), Health::Failed { .. }), "{:?}", engine.health());
        std::fs::remove_file(&obstacle).unwrap();
        engine.drain().unwrap();
        assert_eq!(engine.health(), Health::Good);
        let _nobody_drains = engine.0.rows.hold_drain();
        write();
        assert!(engine.debt().dirty_bytes > MAX_BATCH_BYTES, "{:?}", engine.debt());
    }

    #[test]
    fn a_panic_of_the_thread_fails_writers_instead_of_letting_them_wait() {
        let dir = tempfile::tempdir().unwrap();
        // A single row is more than may wait, and nothing takes it away.
        let options = Options { dirty_bytes: 64, ..Options::default() };
        let engine = Engine::open(dir.path(), &options).unwrap();
        guarded(&engine, || panic!("told to"));
        let _nobody_drains = engine.0.rows.hold_drain();
        for attempt in 0..2 {
            let mut batch = engine.batch();
            batch.put(Family::Metadata, b"key", b"value");
            assert_eq!(engine.write_behind(vec![batch]).is_err(), attempt == 1);
        }
    }
}
