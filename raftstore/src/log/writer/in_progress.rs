//! The write that the log writer waits for, so that another thread can notice a stalled disk.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The slowest disk that is not stalled: a large batch gets this much longer.
const MIN_BYTES_PER_MILLISECOND: usize = 16 << 10;

/// When the write in progress should have ended on such a disk; `None` between writes.
#[derive(Default)]
pub(super) struct InProgress(Mutex<Option<Instant>>);

impl InProgress {
    /// Runs a write of this many bytes.
    pub(super) fn time<T>(&self, bytes: usize, write: impl FnOnce() -> T) -> T {
        self.begin(bytes);
        let outcome = write();
        self.end();
        outcome
    }

    pub(super) fn begin(&self, bytes: usize) {
        let allowance = u64::try_from(bytes / MIN_BYTES_PER_MILLISECOND).unwrap_or(0);
        *self.0.lock() = Some(Instant::now() + Duration::from_millis(allowance));
    }

    pub(super) fn end(&self) {
        *self.0.lock() = None;
    }

    /// How long the write in progress is overdue.
    pub(super) fn overdue(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |due| due.elapsed())
    }
}

#[cfg(test)]
impl super::LogWriter {
    /// Keeps the thread from writing until the result is dropped, as a slow disk does.
    pub(crate) fn stall(&self) -> impl Sized {
        match &self.0.mode {
            super::RunMode::Thread { batcher, .. } => batcher.lock(),
            _ => panic!("the writer has no thread"),
        }
    }
}
