//! The writer of a simulation: a task that waits for a simulated disk before each batch. A crash
//! meanwhile loses the batch, and none of it was acknowledged.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use neokv_engine::simulation;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::blocking::blocking;

use super::{Batcher, LogWriter, Op, RunMode, Shared, WriterParts};

/// What waits for the disk.
pub(super) struct SimulatedDisk {
    batcher: Mutex<Batcher>,
    queue: Mutex<Vec<Op>>,
    queued: Notify,
}

impl LogWriter {
    /// Starts the task, which lasts as long as the runtime.
    pub(crate) fn simulated(parts: WriterParts) -> LogWriter {
        let stopping = Arc::new(AtomicBool::new(false));
        let batcher = Batcher::new(Box::new(parts.engine.clone()), parts, Arc::clone(&stopping));
        let (in_progress, batcher) = (Arc::clone(&batcher.in_progress), Mutex::new(batcher));
        let disk =
            Arc::new(SimulatedDisk { batcher, queue: Mutex::default(), queued: Notify::new() });
        let (own, progress) = (Arc::clone(&disk), Arc::clone(&in_progress));
        tokio::spawn(async move {
            loop {
                own.queued.notified().await;
                progress.begin(0);
                let delay = simulation::simulator().map(|it| it.disk_delay());
                tokio::time::sleep(delay.unwrap_or_default()).await;
                // On a thread, because it waits while the disk is full.
                let disk = Arc::clone(&own);
                let _never_fails = blocking(move || disk.write()).await;
                progress.end();
            }
        });
        LogWriter(Arc::new(Shared { mode: RunMode::Simulated(disk), stopping, in_progress }))
    }
}

impl SimulatedDisk {
    pub(super) fn submit(&self, op: Op) {
        self.queue.lock().push(op);
        self.queued.notify_one();
    }

    /// Writes and syncs what waits.
    pub(super) fn end(&self) {
        // A write that waits for space gives up at its next attempt.
        while self.batcher.is_locked() {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        self.write();
        self.batcher.lock().end();
    }

    fn write(&self) {
        let mut ops = std::mem::take(&mut *self.queue.lock());
        if !ops.is_empty() {
            self.batcher.lock().write_all(&mut ops);
        }
    }
}
