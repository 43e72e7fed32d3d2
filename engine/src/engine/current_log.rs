//! The write-ahead log file that RocksDB writes to: finding it, padding it and syncing it.

use std::fs::File;
use std::io;

use neokv_encoding::level;

use super::Engine;
use crate::base::error::{Result, says_log_failed_before};
use crate::{recovery, recovery::padding, recovery::wal};

impl Engine {
    /// The number of the log that holds a write.
    pub(super) fn log_of(&self, write: u64) -> u64 {
        self.0.log_finder.log_of(write, self.0.health.logs_begun(), || self.current_log())
    }

    fn current_log(&self) -> Option<u64> {
        self.0.db.raw().get_current_wal_file().ok().map(|log| log.log_number())
    }

    /// Appends zeros to the current log if they make the next syncs cheaper
    /// ([`crate::recovery::padding`]).
    pub(super) fn pad_log(&self) {
        if self.0.lock.as_ref().is_some_and(|lock| lock.level() >= level::PADDED_WAL)
            && !self.0.health.has_failed()
            && self.0.padding.is_due(self.0.health.logs_begun())
            && let Some(number) = self.current_log()
            && let Err(error) = padding::append(&self.0.dir.join(wal::file_name(number)))
        {
            // The log works without them, and its next write reports a full or failed disk.
            tracing::debug!(%error, "failed to pad the write-ahead log");
        }
    }

    /// Makes the writes that have succeeded durable. Any failure is fatal: the kernel may have
    /// dropped the pages that it could not write, and a second fsync would succeed without them.
    pub(super) fn sync_log(&self) -> Result<()> {
        let synced = match self.0.db.raw().flush_wal(true) {
            // Another thread's append has failed, which does not concern the writes before it.
            Err(error) if says_log_failed_before(&error) => {
                self.sync_log_files().map_err(|error| error.to_string())
            }
            synced => synced.map_err(rocksdb::Error::into_string),
        };
        synced.map_err(|detail| self.0.health.fail_fatally(detail))?;
        // The earlier failure may have been another thread's fsync.
        self.0.health.check_fatal()
    }

    /// Syncs the logs without RocksDB, which has handed every write to the operating system.
    fn sync_log_files(&self) -> io::Result<()> {
        for (_, log) in recovery::logs(&self.0.dir).map_err(io::Error::other)? {
            match File::open(log) {
                // RocksDB deletes a log only after its writes are in synced files.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => file?.sync_data()?,
            }
        }
        File::open(&self.0.dir)?.sync_all()
    }
}
