//! Where batches are written.

use neokv_engine::{Durability, Engine, EngineError, LogBatch};

/// The engine, or in tests a disk that fails when it is told to.
pub(super) trait Disk: Send {
    /// Writes a batch, without syncing it.
    fn write(&self, batch: LogBatch) -> Result<(), EngineError>;

    /// Makes durable what was written.
    fn sync(&self) -> Result<(), EngineError>;
}

impl Disk for Engine {
    fn write(&self, batch: LogBatch) -> Result<(), EngineError> {
        self.write_log(batch, Durability::Buffered)
    }

    fn sync(&self) -> Result<(), EngineError> {
        Engine::sync(self)
    }
}
