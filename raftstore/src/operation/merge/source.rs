//! What is left to do on this store when an entry of a merge is applied, above all with the source.

use std::sync::Arc;

use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::region::{Descriptor, ReplicaState};

use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::base::task;
use crate::inspection::EventKind;
use crate::machine::StateMachine;
use crate::store::{Inner, Store};
use crate::{base::metrics, state::records};

/// An admin command has given a Region the shape `new`.
pub(crate) fn applied<M: StateMachine>(store: &Arc<Inner<M>>, new: &Descriptor, kind: &Kind) {
    let record = |event, other| {
        if let Some(region) = store.directory.get(new.id) {
            region.published.events.record(event, new.epoch.version, other);
        }
    };
    match kind {
        Kind::PrepareMerge(prepare) => record(EventKind::Frozen, Some(prepare.target)),
        Kind::RollbackMerge(_) => {
            record(EventKind::Thawed, None);
            metrics::MERGES_ABORTED.add(1);
        }
        Kind::CommitMerge(commit) => {
            record(EventKind::Merged, Some(commit.source));
            metrics::MERGES.add(1);
            tracing::info!(region = new.id, source = commit.source, slots = %new.slots, "merged");
            if let Some(source) = store.directory.retire(commit.source) {
                source.shape.merged();
            }
            remove_source_soon(store, commit.source);
        }
        _ => {}
    }
}

/// Ends the group of a source and clears its log away, if its record is a tombstone. If that fails,
/// the janitor or the next start finishes it.
pub(crate) fn remove_source_soon<M: StateMachine>(store: &Arc<Inner<M>>, region: u64) {
    let removing = Arc::clone(store);
    task::spawn_on(&store.handle, async move {
        if let Err(error) = removing.remove_source(region).await {
            tracing::error!(region, %error, "failed to remove a merged replica");
        }
    });
}

impl<M: StateMachine> Inner<M> {
    async fn remove_source(self: &Arc<Self>, region: u64) -> Result<(), StoreError> {
        let _one_at_a_time = self.lifecycle.lock().await;
        let Some(source) = self.directory.get(region) else { return Ok(()) };
        let engine = self.engine.clone();
        let replica = blocking(move || records::replica(&engine, region)).await;
        let replica = replica.map_err(|error| source.group_error(&error))??;
        if replica.is_none_or(|replica| replica.state != ReplicaState::Tombstone) {
            return Ok(());
        }
        source.shape.merged();
        self.directory.retire(region);
        // While a store starts, the source may get its slots after the target has applied the
        // merge.
        let slots = source.descriptor().slots;
        for owner in self.directory.all_living() {
            let own = owner.descriptor().slots;
            if own.start < slots.end && slots.start < own.end {
                self.directory.refresh(&owner);
            }
        }
        self.remove(region).await
    }
}

impl<M: StateMachine> Store<M> {
    /// Removes the replicas of Regions that no longer exist, except those that the left neighbour
    /// here may still have to take over. `is_merged` must know that for certain: see
    /// [`Descriptor::supersedes`].
    ///
    /// # Errors
    ///
    /// Those of [`destroy`](Self::destroy).
    pub async fn destroy_merged(
        &self,
        is_merged: impl Fn(&Descriptor) -> bool,
    ) -> Result<(), StoreError> {
        for region in self.0.directory.all() {
            let old = region.descriptor();
            if !is_merged(&old) || region.shape.replica().state == ReplicaState::Tombstone {
                continue;
            }
            let left = self.0.directory.left_of(&old);
            let lags = left.is_some_and(|left| left.descriptor().epoch.version < old.epoch.version);
            if !(region.is_frozen() && lags) {
                self.destroy(region.id).await?;
            }
        }
        Ok(())
    }
}
