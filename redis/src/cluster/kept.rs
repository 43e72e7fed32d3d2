//! What the meta servers said last, in a file of the data directory, for the next start.
//!
//! A store that starts while no meta server answers goes on by it. The file is a convenience:
//! without it, or with a corrupt one, the store waits for the meta servers.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_raftstore::state_file::StateFile;
use neokv_raftstore::task;
use parking_lot::Mutex;
use prost::Message;

/// How long a caller waits for the write. Heartbeats must go on while the disk is stalled.
pub(super) const WAIT: Duration = Duration::from_millis(200);

/// The pause before a write that has failed is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// One such file.
#[derive(Clone, Debug)]
pub struct KeptFile {
    file: StateFile,
    pending: Arc<Mutex<Pending>>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The newest message, until a thread takes it.
    bytes: Option<Vec<u8>>,
    has_writer: bool,
    /// Whether the last write has failed.
    has_failed: bool,
}

impl KeptFile {
    /// The file of this name in a data directory.
    #[must_use]
    pub fn new(dir: &Path, name: &str) -> KeptFile {
        KeptFile { file: StateFile::new(dir, name), pending: Arc::default() }
    }

    /// What was kept, if it is whole. Reads the file.
    #[must_use]
    pub fn load<M: Message + Default>(&self) -> Option<M> {
        self.file.read().unwrap_or_else(|error| {
            let file = self.file.path().display();
            tracing::warn!(%error, %file, "ignoring the cached cluster metadata");
            None
        })
    }

    /// Keeps a message durably, on a thread that may wait for the disk. A failure is logged.
    pub async fn keep(&self, message: &impl Message) {
        let has_writer = {
            let mut pending = self.pending.lock();
            pending.bytes = Some(message.encode_to_vec());
            std::mem::replace(&mut pending.has_writer, true)
        };
        if !has_writer {
            let writer = task::spawn(write(self.file.clone(), Arc::downgrade(&self.pending)));
            let _goes_on = tokio::time::timeout(WAIT, writer).await;
        }
    }

    /// Whether the newest message is on disk.
    pub(super) fn is_synced(&self) -> bool {
        !self.pending.lock().has_writer
    }

    /// False if a write has failed. Its bytes then stay pending, unless there are newer ones.
    fn write_pending(&self) -> bool {
        let next = || {
            let mut pending = self.pending.lock();
            pending.has_writer = pending.bytes.is_some();
            pending.bytes.take()
        };
        while let Some(bytes) = next() {
            let written = self.file.write_encoded(bytes.clone());
            let had_failed =
                std::mem::replace(&mut self.pending.lock().has_failed, written.is_err());
            let Err(error) = written else { continue };
            // An old file would bring revoked tokens back at the next start.
            let _may_fail_too = std::fs::remove_file(self.file.path());
            if !had_failed {
                let file = self.file.path().display();
                tracing::warn!(%error, %file, "failed to write the cluster metadata cache");
            }
            self.pending.lock().bytes.get_or_insert(bytes);
            return false;
        }
        true
    }
}

/// Writes until it succeeds or the store ends. The meta servers send a message only once, so a full
/// disk would otherwise leave the store without its file.
async fn write(file: StateFile, pending: Weak<Mutex<Pending>>) {
    while let Some(pending) = pending.upgrade() {
        let kept = KeptFile { file: file.clone(), pending };
        match neokv_raftstore::spawn_blocking(move || kept.write_pending()).await {
            Ok(false) => tokio::time::sleep(RETRY).await,
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_write_that_has_failed_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        let file = KeptFile::new(&missing, "file");
        file.keep(&7u64).await;
        std::fs::create_dir(missing).unwrap();
        let written = async {
            while file.load() != Some(7u64) {
                tokio::time::sleep(WAIT).await;
            }
        };
        tokio::time::timeout(RETRY * 60, written).await.unwrap();
    }
}
