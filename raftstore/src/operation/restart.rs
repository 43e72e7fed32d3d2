//! A replica whose group has panicked starts again, from what is on its disk.
//!
//! ```text
//!   janitor     finds that the group has panicked ─▶ is it time? (`store::restarts`)
//!   the old     waits until Raft has let go of the state machine, and the log is written
//!   the new     as at the start of a store: records, log, entries that were not applied; other
//!               voters are not helped to elect anybody for a while
//! ```
//!
//! Nothing is lost or done twice: a panic leaves no half of a write behind, and a start goes on
//! behind the last one ([`mod@crate::apply`]). Who holds the old [`Region`] finds it stopped, and
//! finds the new one in the store.
//!
//! Only panics are answered this way. An entry that cannot be decoded or a damaged record would
//! stop the group again, and a failed sync ends the process. A store that stands alone does not
//! start a group again either: its server ends, and everything starts from the beginning.

use std::sync::Arc;

use neokv_encoding::region::ReplicaState;
use tokio::time::Instant;

use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::base::metrics;
use crate::base::task;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::records::{self, Recorded};
use crate::store::Inner;

/// Starts the replica of a Region again if its group has panicked and it is time.
pub(super) fn restart_soon<M: StateMachine>(store: &Arc<Inner<M>>, region: u64) {
    if store.config.stands_alone {
        return;
    }
    let Some(tries) = store.restarts.begin(region, Instant::now()) else { return };
    let restarting = Arc::clone(store);
    task::spawn_on(&store.handle, async move {
        metrics::RESTARTS.add(1);
        match restarting.restart(region).await {
            Ok(()) => tracing::warn!(region, tries, "Region restarted after a panic"),
            Err(error) => {
                tracing::error!(region, tries, %error, "failed to restart Region");
            }
        }
        restarting.restarts.started(region, Instant::now());
    });
}

impl<M: StateMachine> Inner<M> {
    async fn restart(self: &Arc<Self>, region: u64) -> Result<(), StoreError> {
        let _one_at_a_time = self.lifecycle.lock().await;
        // It may have been removed meanwhile.
        let has_failed = |found: &Arc<Region<M>>| found.published.has_panicked();
        let Some(failed) = self.directory.living(region).filter(has_failed) else { return Ok(()) };
        failed.end("the Raft group panicked").await;
        // Of a group that has panicked while it started.
        let gone = failed.gone.lock().take();
        if let Some(gone) = gone {
            let _ = gone.await;
        }
        // The new group takes what is in the log for durable.
        let written = self.writer.synced_barrier().await;
        written.map_err(|error| failed.group_error(&error))?;
        let store = Arc::clone(self);
        let recorded = blocking(move || store.recorded(region)).await;
        let Some(recorded) = recorded.map_err(|error| failed.group_error(&error))?? else {
            return Ok(());
        };
        let started = self.start_region(recorded, true).await;
        // The cause may pass, so the janitor has it tried again.
        if let (Err(_), Some(stopped)) = (&started, self.directory.living(region)) {
            stopped.published.restart_failed();
        }
        started.map(drop)
    }

    /// A replica that lives here and can start, as it is recorded. Blocks on disk.
    fn recorded(&self, region: u64) -> Result<Option<Recorded>, StoreError> {
        if self.engine.unfinished_ingests()?.iter().any(|install| install.region == region) {
            let why = "a snapshot install was interrupted; restart the store to complete it".into();
            return Err(StoreError::Snapshot { region, why });
        }
        let snapshot = self.engine.snapshot();
        let replica = records::replica(&snapshot, region)?;
        let Some(replica) = replica.filter(|found| found.state != ReplicaState::Tombstone) else {
            return Ok(None);
        };
        let descriptor = records::descriptor(&snapshot, region)?;
        Ok(Some(Recorded { region, replica, descriptor }))
    }
}
