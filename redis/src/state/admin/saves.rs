//! The state of SAVE and BGSAVE, which LASTSAVE and INFO report.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::process::file_watch::FileWatch;

/// The saves of this node.
#[derive(Default)]
pub(crate) struct Saves {
    status: watch::Sender<SaveStatus>,
    /// Set when the node stops. A save in progress then fails.
    pub(crate) is_cancelled: AtomicBool,
    /// Set by SHUTDOWN SAVE, until the last save has succeeded.
    pub(crate) is_due_at_stop: AtomicBool,
    /// Follows the file of the last save, if there is one.
    pub(crate) file_watch: Mutex<Option<FileWatch>>,
}

/// The saves at one instant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SaveStatus {
    /// The Unix time of the file; without one, that of the start.
    pub(crate) saved_at: u64,
    /// The node's count of writes when the contents of the file were taken.
    pub(crate) saved_writes: u64,
    /// Saves begun since the start or CONFIG RESETSTAT.
    pub(crate) begun: u64,
    /// Saves that have failed since the last one that succeeded.
    pub(crate) failures: u64,
    pub(crate) running_since: Option<Instant>,
    pub(crate) last_duration: Option<Duration>,
}

/// One save. It has failed unless [`SaveAttempt::succeed`] is called.
pub(crate) struct SaveAttempt {
    status: watch::Sender<SaveStatus>,
    saved: Option<(u64, u64)>,
}

impl Saves {
    pub(crate) fn status(&self) -> SaveStatus {
        *self.status.borrow()
    }

    pub(crate) fn set_saved_at(&self, unix_time: u64) {
        self.status.send_modify(|status| status.saved_at = unix_time);
    }

    pub(crate) fn reset_stats(&self) {
        self.status.send_modify(|status| status.begun = 0);
    }

    /// `None` while another save is in progress.
    pub(crate) fn begin(&self) -> Option<SaveAttempt> {
        let has_begun = self.status.send_if_modified(|status| {
            let is_idle = status.running_since.is_none();
            status.running_since.get_or_insert_with(Instant::now);
            status.begun += u64::from(is_idle);
            is_idle
        });
        has_begun.then(|| SaveAttempt { status: self.status.clone(), saved: None })
    }

    /// Waits until no save is in progress.
    pub(crate) async fn idle(&self) {
        drop(self.status.subscribe().wait_for(|status| status.running_since.is_none()).await);
    }
}

impl SaveAttempt {
    /// Ends it with the time of the new file, and the count of the writes in it.
    pub(crate) fn succeed(mut self, unix_time: u64, writes: u64) {
        self.saved = Some((unix_time, writes));
    }
}

impl Drop for SaveAttempt {
    fn drop(&mut self) {
        self.status.send_modify(|status| {
            status.last_duration = status.running_since.take().map(|began| began.elapsed());
            status.failures += 1;
            if let Some(saved) = self.saved {
                ((status.saved_at, status.saved_writes), status.failures) = (saved, 0);
            }
        });
    }
}
