//! The write-ahead log file that RocksDB writes to: finding it, and padding it.

use neokv_encoding::level;

use super::Engine;
use crate::{padding, wal};

impl Engine {
    /// The number of the log that holds a write.
    pub(super) fn log_of(&self, write: u64) -> u64 {
        self.0.log_finder.log_of(write, self.0.health.logs_begun(), || self.current_log())
    }

    fn current_log(&self) -> Option<u64> {
        self.0.db.raw().get_current_wal_file().ok().map(|log| log.log_number())
    }

    /// Appends zeros to the current log if they make the next syncs cheaper ([`crate::padding`]).
    pub(super) fn pad_log(&self) {
        if self.0.lock.as_ref().is_some_and(|lock| lock.level() >= level::PADDED_WAL)
            && self.0.padding.is_due(self.0.health.logs_begun())
            && let Some(number) = self.current_log()
            && let Err(error) = padding::append(&self.0.dir.join(wal::file_name(number)))
        {
            // The log works without them, and its next write reports a full or failed disk.
            tracing::debug!(%error, "failed to pad the write-ahead log");
        }
    }
}
