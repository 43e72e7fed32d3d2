//! What RocksDB reports about itself between two calls: background errors and write stalls.
//!
//! A flush or compaction that fails has no caller to tell. RocksDB remembers the error and refuses
//! later writes with it; the listener here learns of it at once, and so do the metrics and the
//! operator.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rocksdb::event_listener::{
    BackgroundErrorRecoveryInfo, BackgroundErrorStatus, DBBackgroundErrorReason,
    DBWriteStallCondition, EventListener, MemTableInfo, MutableStatus, StatusSeverity,
    WriteStallInfo,
};

use crate::base::error::{EngineError, Result, says_log_failed_before, says_sync_failed};
use crate::rocks::level0::Level0;

/// Whether the store takes writes, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Reads and writes work.
    Good,
    /// The disk is full or was when last written: reads work, writes are refused until
    /// [`crate::Engine::resume`] succeeds.
    Full {
        /// What RocksDB said.
        detail: String,
    },
    /// A background job failed: reads work as far as their files are readable, writes are refused.
    Failed {
        /// What RocksDB said, with the file where known.
        detail: String,
    },
}

/// Failures of write-behind in a row from which the store counts as failed: ten seconds' worth.
pub(crate) const MAX_WRITE_BEHIND_FAILURES: u32 = 50;

/// Why write-behind fails. RocksDB has not failed, so the Raft log goes on.
#[derive(Clone, Debug)]
pub(crate) struct WriteBehindFailure {
    pub(crate) is_full: bool,
    pub(crate) detail: String,
    /// Attempts that have failed in a row.
    attempts: u32,
    /// Bytes of dirty rows at the first of them.
    pub(crate) dirty_bytes: usize,
}

/// Written by RocksDB's threads, read by everyone.
#[derive(Default)]
pub(crate) struct HealthState {
    error: Mutex<Option<(bool, String)>>,
    /// Mirrors `error.is_some()`: what each write asks.
    failed: AtomicBool,
    /// Why nothing is written or synced any more. Unlike `error`, it is never cleared.
    fatal: OnceLock<String>,
    /// Whether RocksDB has taken a full disk for an error from which it cannot resume.
    pub(crate) needs_reopen: AtomicBool,
    write_behind: Mutex<Option<WriteBehindFailure>>,
    /// Whether that failure is a full disk, or has lasted.
    has_stuck_rows: AtomicBool,
    compactions_without_space: AtomicU64,
    /// The last [`crate::disk::reserve::Shortage`] that was measured.
    pub(crate) shortage: AtomicU8,
    stalls: AtomicU64,
    stopped: AtomicBool,
    /// How often RocksDB may have begun a new write-ahead log.
    logs_begun: AtomicU64,
    /// See [`crate::engine::debt::Debt::compaction_percent`].
    pub(crate) compaction_debt: AtomicU64,
    /// The shape of `metadata`, for which RocksDB's options are set.
    pub(crate) level0: Mutex<Level0>,
    /// See [`crate::Engine::has_large_rows`].
    pub(crate) has_large_rows: AtomicBool,
    /// Held during an attempt to resume. The free bytes with which the last one failed, or 0.
    pub(crate) resuming: Mutex<u64>,
}

impl HealthState {
    /// The state of RocksDB, and if that is good, of write-behind.
    pub(crate) fn current(&self) -> Health {
        match (self.of_rocksdb(), self.stuck_rows()) {
            (Health::Good, Some(it)) if it.is_full => Health::Full { detail: it.detail },
            (Health::Good, Some(it)) => Health::Failed { detail: it.detail },
            (health, _) => health,
        }
    }

    pub(crate) fn of_rocksdb(&self) -> Health {
        if let Some(detail) = self.fatal.get() {
            return Health::Failed { detail: detail.clone() };
        }
        match &*self.error.lock() {
            None => Health::Good,
            Some((true, detail)) => Health::Full { detail: detail.clone() },
            Some((false, detail)) => Health::Failed { detail: detail.clone() },
        }
    }

    /// Notes a failure seen by a background job or by a write.
    pub(crate) fn fail(&self, error: &EngineError) {
        let full = matches!(error, EngineError::NoSpace { .. });
        let mut current = self.error.lock();
        // A full disk takes precedence: whatever fails because of it recovers with it.
        if !matches!(*current, Some((true, _))) || full {
            *current = Some((full, error.to_string()));
        }
        self.failed.store(true, Ordering::Release);
    }

    /// Notes a failure after which the process must stop. Returns the first of these.
    pub(crate) fn fail_fatally(&self, detail: String) -> EngineError {
        EngineError::Io { detail: self.fatal.get_or_init(|| detail).clone() }
    }

    /// Fails if there has been such a failure.
    pub(crate) fn check_fatal(&self) -> Result<()> {
        self.fatal.get().map_or(Ok(()), |detail| Err(EngineError::Io { detail: detail.clone() }))
    }

    pub(crate) fn clear(&self) {
        *self.error.lock() = None;
        self.failed.store(false, Ordering::Release);
    }

    /// Notes how an attempt of write-behind has ended, with this many bytes of dirty rows.
    pub(crate) fn wrote_behind(&self, error: Option<&EngineError>, dirty_bytes: usize) {
        let mut failure = self.write_behind.lock();
        let before = failure.take();
        *failure = error.map(|error| WriteBehindFailure {
            is_full: matches!(error, EngineError::NoSpace { .. }),
            detail: error.to_string(),
            attempts: before.as_ref().filter(|it| !it.is_full).map_or(1, |it| it.attempts + 1),
            dirty_bytes: before.map_or(dirty_bytes, |it| it.dirty_bytes),
        });
        let is_stuck =
            |it: &WriteBehindFailure| it.is_full || it.attempts >= MAX_WRITE_BEHIND_FAILURES;
        self.has_stuck_rows.store(failure.as_ref().is_some_and(is_stuck), Ordering::Release);
    }

    /// Whether waiting for write-behind would not help.
    pub(crate) fn has_stuck_rows(&self) -> bool {
        self.has_stuck_rows.load(Ordering::Acquire)
    }

    /// Why that is so.
    pub(crate) fn stuck_rows(&self) -> Option<WriteBehindFailure> {
        self.has_stuck_rows().then(|| self.write_behind.lock().clone()).flatten()
    }

    /// How many compactions have met a full disk.
    pub(crate) fn compactions_without_space(&self) -> u64 {
        self.compactions_without_space.load(Ordering::Acquire)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire) || self.fatal.get().is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.failed.load(Ordering::Acquire) && matches!(*self.error.lock(), Some((true, _)))
    }

    /// How often writes began to be slowed down or stopped.
    pub(crate) fn stalls(&self) -> u64 {
        self.stalls.load(Ordering::Relaxed)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Grows before RocksDB writes to a new write-ahead log: whoever has written to that log sees
    /// it grown.
    pub(crate) fn logs_begun(&self) -> u64 {
        self.logs_begun.load(Ordering::Acquire)
    }
}

/// Reports RocksDB's events to [`HealthState`].
pub(crate) struct Listener(pub(crate) Arc<HealthState>);

impl EventListener for Listener {
    /// A new log begins only together with a new memtable, and RocksDB tells of the one that is
    /// full before it lets the next write through.
    fn on_memtable_sealed(&self, _: &MemTableInfo) {
        self.0.logs_begun.fetch_add(1, Ordering::Release);
    }

    fn on_background_error(&self, reason: DBBackgroundErrorReason, status: MutableStatus) {
        let Err(error) = status.result() else { return };
        if matches!(reason, DBBackgroundErrorReason::KMemTable) && says_log_failed_before(error) {
            // A flush has tried to close a log whose last append had failed. RocksDB would take
            // this echo for fatal. Without it, the flush fails with the error of that append.
            status.reset();
            return;
        }
        if matches!(reason, DBBackgroundErrorReason::KWriteCallback) && says_sync_failed(error) {
            // Also for lack of space, and whichever thread has asked for the sync.
            tracing::error!(%error, "failed to sync the write-ahead log");
            self.0.fail_fatally(error.to_string());
            return;
        }
        let error = EngineError::from_rocksdb(error.clone());
        let is_full = matches!(error, EngineError::NoSpace { .. });
        if is_full && matches!(reason, DBBackgroundErrorReason::KCompaction) {
            // Its inputs are unchanged, and writes go on. RocksDB would keep the error until the
            // store is opened again.
            tracing::warn!(%error, "a compaction ran out of disk space");
            self.0.compactions_without_space.fetch_add(1, Ordering::Release);
            status.reset();
            return;
        }
        if is_full && matches!(status.severity(), StatusSeverity::KFatalError) {
            self.0.needs_reopen.store(true, Ordering::Release);
        }
        tracing::error!(%error, ?reason, "RocksDB background flush or compaction failed");
        self.0.fail(&error);
    }

    /// RocksDB may retry a flush or a compaction by itself. It must not touch a failed write of the
    /// log: what the disk holds then is unknown, and the process decides. Nor may it wait for
    /// space: it looks every few seconds, while [`crate::Engine::resume`] goes on with the first
    /// write that has room, and the two exclude each other.
    fn on_error_recovery_begin(
        &self,
        reason: DBBackgroundErrorReason,
        status: &BackgroundErrorStatus,
        automatic: &mut bool,
    ) {
        let full = status.result().as_ref().err().is_some_and(|error| {
            matches!(EngineError::from_rocksdb(error.clone()), EngineError::NoSpace { .. })
        });
        let background = matches!(
            reason,
            DBBackgroundErrorReason::KFlush | DBBackgroundErrorReason::KCompaction
        );
        *automatic = background && !full;
    }

    fn on_error_recovery_end(&self, info: &BackgroundErrorRecoveryInfo) {
        if info.new_bg_error().result().is_ok() {
            tracing::info!("RocksDB recovered from its background error");
            self.0.clear();
        }
    }

    fn on_stall_conditions_changed(&self, info: &WriteStallInfo) {
        let family = info
            .cf_name()
            .map(|name| String::from_utf8_lossy(&name).into_owned())
            .unwrap_or_default();
        let now = info.cur();
        if now != DBWriteStallCondition::KNormal {
            self.0.stalls.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                family,
                condition = ?now,
                "write stall: writes are waiting for flushes or compactions"
            );
        }
        self.0.stopped.store(now == DBWriteStallCondition::KStopped, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_stays_the_named_cause() {
        let state = HealthState::default();
        assert_eq!(state.current(), Health::Good);
        state.fail(&EngineError::Io { detail: "sync failed".into() });
        assert!(matches!(state.current(), Health::Failed { .. }));
        assert!(!state.is_full());
        state.fail(&EngineError::NoSpace { detail: "full".into() });
        state.fail(&EngineError::Io { detail: "flush failed".into() });
        assert!(matches!(state.current(), Health::Full { .. }));
        assert!(state.is_full());
        state.clear();
        assert_eq!(state.current(), Health::Good);
    }

    #[test]
    fn neither_a_full_disk_nor_a_resume_hides_a_failed_sync() {
        let state = HealthState::default();
        state.fail_fatally("sync failed".into());
        state.fail(&EngineError::NoSpace { detail: "full".into() });
        assert_eq!(state.current(), Health::Failed { detail: "sync failed".into() });
        state.clear();
        assert!(state.has_failed() && state.check_fatal().is_err());
    }
}
