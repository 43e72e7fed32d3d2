//! Space on the disk: how much is left, who may use it, and what happens when it runs out.
//!
//! Freeing space takes space: a delete needs its log entry, and a compaction its outputs. The
//! **reserve** ([`crate::Options::low_space_bytes`]) is kept for those. Callers ask
//! [`Engine::space`] now and then, and refuse new work while [`Space::low`] holds. The engine does
//! its part:
//!
//! * Dirty rows count as used space.
//! * Write-behind writes no file that does not fit. The rows stay in memory, and the log goes on.
//! * A compaction takes at most a budget, which leaves the reserve alone while writes are served.
//! * On a small disk, buffers and files shrink with the reserve, so that it can hold them.
//!
//! Another program can still fill the disk. A write is then refused with [`EngineError::NoSpace`],
//! and RocksDB refuses all writes until it has flushed its memtables. Reads go on. Each write tries
//! to resume, with the space of the [ballast](crate::disk::ballast), so nothing has to be
//! restarted.

pub(crate) mod live_share;
pub mod reclaim;
pub(crate) mod size;
pub mod sst;

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rustix::fs::{StatVfs, statvfs};

use crate::base::error::{EngineError, Result};
use crate::base::range::KeyRange;
use crate::disk::ballast::{Ballast, Peak};
use crate::disk::reserve::{Shortage, compaction_budget, file_bytes};
use crate::engine::Engine;
use crate::rocks::health::Health;
use crate::rocks::read_probe::may_read_file;
use crate::simulation;

/// Free bytes that make another attempt to resume worthwhile.
const RESUME_STEP: u64 = 1 << 20;

/// Room on the file system that holds the store. Sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// What the store may still write, as an ordinary user.
    pub free: u64,
    /// Size of the file system.
    pub total: u64,
    /// Less than [`crate::Options::low_space_bytes`] is free once the dirty rows are written: stop
    /// taking new work.
    pub low: bool,
    /// A write found no space, and the store has not resumed since.
    pub full: bool,
}

impl Engine {
    /// Looks at the file system. One system call.
    ///
    /// # Errors
    /// The file system cannot be asked.
    pub fn space(&self) -> Result<Space> {
        let mut total = 0;
        let free = self.0.ballast.measure(|| {
            let stat = self.file_system()?;
            total = stat.f_blocks * stat.f_frsize;
            Ok::<_, EngineError>(available(&stat))
        })?;
        let room = free.saturating_sub(self.unwritten_bytes());
        let shortage = Shortage::of(room, self.0.options.low_space_bytes);
        self.0.health.shortage.store(shortage as u8, Ordering::Relaxed);
        let full = matches!(self.health(), Health::Full { .. });
        Ok(Space { free, total, low: shortage > Shortage::None, full })
    }

    fn file_system(&self) -> Result<StatVfs> {
        statvfs(&self.0.dir).map_err(|error| EngineError::from_io(&self.0.dir, error.into()))
    }

    /// Free bytes without the ballast.
    fn available_space(&self) -> Result<u64> {
        Ok(available(&self.file_system()?))
    }

    /// Makes the ballast follow the memtables and the dirty rows. It shrinks at once only while
    /// space is low, when deletes and compactions need the reserve.
    pub(crate) fn size_ballast(&self, peak: &mut Peak) {
        let Ok(space) = self.space() else { return };
        let memtables = self.0.shared.memtables.get_usage() as u64;
        let needed = memtables + 2 * self.unwritten_bytes() + RESUME_STEP;
        let wanted = needed.next_power_of_two().min(Ballast::limit(self.0.options.low_space_bytes));
        let recent = peak.with(wanted);
        let bytes = if space.low { wanted } else { recent };
        // It must not take back what was just released for a flush.
        if bytes < self.0.ballast.bytes() || space.free >= 2 * bytes {
            self.resize_ballast(bytes);
        }
    }

    /// Releases as much of the ballast as it takes to have this many bytes available.
    pub(crate) fn make_room(&self, bytes: u64) -> Result<()> {
        let missing = bytes.saturating_sub(self.available_space()?);
        if missing > 0 {
            let released = missing.next_multiple_of(RESUME_STEP);
            self.resize_ballast(self.0.ballast.bytes().saturating_sub(released));
        }
        Ok(())
    }

    fn resize_ballast(&self, bytes: u64) {
        if let Err(error) = self.0.ballast.resize(self.dir(), bytes) {
            // Not every file system can allocate in advance.
            tracing::debug!(%error, bytes, "failed to resize the ballast");
        }
    }

    /// Bytes of the dirty rows, which will take space soon.
    pub fn unwritten_bytes(&self) -> u64 {
        self.0.rows.dirty_bytes() as u64
    }

    /// What the last call of [`Engine::space`] found. No system call.
    pub fn shortage(&self) -> Shortage {
        self.0.health.shortage.load(Ordering::Relaxed).into()
    }

    /// The most bytes of a temporary file, or of all Raft logs, for which a small reserve has room.
    pub fn max_file_bytes(&self) -> u64 {
        self.0.small_disk.map_or(u64::MAX, |it| it.file_bytes)
    }

    /// Bytes that are free once the dirty rows are written.
    pub(crate) fn room(&self) -> Result<u64> {
        Ok(self.free_space()?.saturating_sub(self.unwritten_bytes()))
    }

    /// The bytes that one compaction may write now.
    pub(crate) fn compaction_budget(&self) -> Result<u64> {
        // Dirty rows that do not fit must not keep a compaction from making room for them.
        let room = if self.0.health.has_stuck_rows() { self.free_space() } else { self.room() };
        let budget = compaction_budget(room?, self.0.options.low_space_bytes);
        Ok(budget.min(self.available_space()? / 2))
    }

    /// Fails unless a write of this size leaves as much for the Raft log.
    pub(crate) fn check_space_for(&self, bytes: usize) -> Result<()> {
        let needed = 2 * bytes as u64;
        self.make_room(needed)?;
        let free = self.free_space()?;
        if free < needed && !simulation::is_active() {
            let detail = format!("{free} bytes free, {needed} needed");
            return Err(EngineError::NoSpace { detail });
        }
        Ok(())
    }

    /// Bytes in the files of the write-ahead log.
    pub fn wal_file_bytes(&self) -> u64 {
        file_bytes(self.dir(), "log")
    }

    /// Bytes that can still be written to the file system of the store.
    ///
    /// # Errors
    /// The file system cannot be asked.
    pub fn free_space(&self) -> Result<u64> {
        Ok(self.space()?.free)
    }

    /// Bytes in use on the file system of the store, as `df` counts them, without the ballast.
    /// Blocks that are reserved for root are neither used nor free, so this can be far less than
    /// `total - free`.
    ///
    /// # Errors
    /// The file system cannot be asked.
    pub fn used_space(&self) -> Result<u64> {
        let stat = self.file_system()?;
        let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
        Ok(used.saturating_sub(self.0.ballast.bytes()))
    }

    /// About how many bytes the files have that hold these ranges, as compressed. What is only in
    /// memory does not count. It reads indexes, not data.
    ///
    /// # Errors
    /// An index cannot be read.
    pub fn file_bytes(&self, ranges: &[(Family, KeyRange)]) -> Result<u64> {
        let sizes = ranges.iter().map(|(family, range)| {
            let part = rocksdb::Range::new(&range.start, range.closed_end());
            let (db, handle) = (self.0.db.raw(), self.0.db.handle(*family));
            let sizes = may_read_file(|| db.get_approximate_sizes_cf(handle, &[part]))?;
            Ok(sizes.iter().sum::<u64>())
        });
        sizes.sum()
    }

    /// Takes writes again after the disk was full. Does nothing if the store is in good health.
    /// Called by every write while the store is full, so calling it is only needed where nothing
    /// writes.
    ///
    /// # Errors
    /// There still is too little space, or the store failed for another reason and must be
    /// restarted.
    pub fn resume(&self) -> Result<()> {
        let mut failed_with = self.0.health.resuming.lock();
        let detail = match self.0.health.of_rocksdb() {
            Health::Good => return Ok(()),
            Health::Full { detail } => detail,
            Health::Failed { detail } => return Err(EngineError::Io { detail }),
        };
        self.resize_ballast(0);
        // RocksDB flushes its memtables, and only an attempt shows how much space that takes. A
        // failed one fills the disk for a moment, so the next waits for more space.
        let free = self.free_space()?;
        let memtables = self.0.shared.memtables.get_usage() as u64;
        let needed = (*failed_with).min(memtables) + RESUME_STEP;
        if free < needed {
            let detail = format!("No space left on device: {free} bytes free, {needed} needed");
            return Err(EngineError::NoSpace { detail });
        }
        if self.0.health.needs_reopen.load(Ordering::Acquire) {
            let detail = format!("only a restart lets RocksDB write again after: {detail}");
            return Err(self.0.health.fail_fatally(detail));
        }
        // Cleared first, so that an error that comes up meanwhile is not forgotten.
        self.0.health.clear();
        if let Err(error) = self.0.db.raw().resume() {
            self.0.health.fail(&EngineError::NoSpace { detail });
            *failed_with = free;
            return Err(error.into());
        }
        *failed_with = 0;
        tracing::info!(free, cause = detail, "disk space is available again; resuming writes");
        Ok(())
    }
}

/// The bytes that an ordinary user may still allocate.
fn available(stat: &StatVfs) -> u64 {
    simulation::simulator().map_or(stat.f_bavail * stat.f_frsize, |it| it.free_space())
}
