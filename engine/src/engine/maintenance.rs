//! Work that is not a read or a write of a client: flushing, compacting, clearing ranges, checking.

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use rocksdb::{FlushOptions, WaitForCompactOptions, properties};

use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::engine::{Durability, Engine};
use crate::rocks::families;

/// Free bytes with which a file system still creates a file.
const NEW_FILE_BYTES: usize = 256 << 10;

impl Engine {
    /// Writes everything that is only in memory to files and waits for it.
    ///
    /// # Errors
    /// A file could not be written.
    pub fn flush(&self) -> Result<()> {
        self.drain()?;
        Family::ALL.into_iter().try_for_each(|family| self.flush_family(family))
    }

    /// Writes the memtables of one family to a file and waits for it.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn flush_family(&self, family: Family) -> Result<()> {
        if self.0.health.is_full() {
            self.resume()?;
        }
        // A flush begins a new write-ahead log. RocksDB never resumes if it cannot create that.
        self.check_space_for(NEW_FILE_BYTES)?;
        let mut options = FlushOptions::default();
        options.set_wait(true);
        Ok(self.0.db.raw().flush_cf_opt(self.0.db.handle(family), &options)?)
    }

    /// Writes the memtable of the Raft log to a file and waits for it, if it has a quarter of the
    /// bytes at which it would be flushed anyway. To be called behind a purge: then most of what it
    /// holds is gone already, and what is gone is not written. A memtable that waits until it is
    /// full takes more memory, and most likely meets a log of which more is left.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn flush_purged_log(&self) -> Result<()> {
        let held = self.property(Family::RaftLog, properties::CUR_SIZE_ACTIVE_MEM_TABLE);
        let most = families::memtable_bytes(Family::RaftLog, self.options().memtable_bytes);
        if held > u64::try_from(most / 4).unwrap_or(u64::MAX) {
            self.flush_family(Family::RaftLog)?;
        }
        Ok(())
    }

    /// Writes rows behind, rewrites every file of `range` in `family`, the last level too, and
    /// waits for it. Orphans go, if nobody looks at them.
    ///
    /// # Errors
    /// There is no room to rewrite some file, or a background job failed.
    pub fn compact(&self, family: Family, range: &KeyRange) -> Result<()> {
        // Rows that do not fit yet may fit afterwards.
        let drained = self.drain();
        self.compact_files(family, range)?;
        drained.or_else(|_| self.drain())?;
        self.wait_for_jobs()
    }

    /// Ends what [`Engine::compact`] has begun, now and from now on, and lifts the rate limit of
    /// write-behind: for a store about to close.
    pub fn cancel_compactions(&self) {
        self.0.compactions.are_cancelled.store(true, Ordering::Relaxed);
        self.0.db.raw().disable_manual_compaction();
    }

    /// Waits until no flush or compaction is running or due, and the files they replaced are
    /// deleted. If no snapshot is open, no read starts a compaction until RocksDB is written to.
    ///
    /// # Errors
    /// A background job failed.
    pub fn wait_for_background_work(&self) -> Result<()> {
        self.wait_for_jobs()?;
        // RocksDB finds that a bottommost file is due only when a snapshot is released.
        drop(self.0.db.raw().snapshot());
        self.wait_for_jobs()
    }

    fn wait_for_jobs(&self) -> Result<()> {
        let mut options = WaitForCompactOptions::default();
        options.set_wait_for_purge(true);
        Ok(self.0.db.raw().wait_for_compact(&options)?)
    }

    /// Removes the keys of `range` from `family` with one record, however many there are.
    ///
    /// # Errors
    /// The write failed.
    pub fn delete_range(
        &self,
        family: Family,
        range: &KeyRange,
        durability: Durability,
    ) -> Result<()> {
        let mut batch = self.log_batch();
        batch.delete_range(family, &range.start, &range.end);
        self.write_log(batch, durability)
    }

    /// Reads every block of every file and checks its checksum.
    ///
    /// # Errors
    /// A damaged file, by name.
    pub fn verify(&self) -> Result<()> {
        Ok(self.0.db.raw().verify_checksum()?)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Engine, EngineError, Options};

    #[test]
    fn a_flush_resumes_a_full_store_first() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        engine.note_failure(&EngineError::NoSpace { detail: "test".into() });
        engine.flush_family(super::Family::Default).unwrap();
        assert!(!engine.0.health.is_full());
    }
}
