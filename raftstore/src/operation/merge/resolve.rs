//! A source is frozen at version *m*, and nobody goes on with its merge.
//!
//! Its leader may thaw it only if the merge is not committed and never will be. It needs no record
//! of the attempt for that. The version of whichever Region has the slot before the source's first
//! one never decreases, and any store's replica is evidence, however stale:
//!
//! | version on the left | means | so |
//! | --- | --- | --- |
//! | below *m* | undecided, or this store lags | ask for the abort |
//! | *m* | aborted: a commit skips this version | roll back |
//! | above *m* | decided, and changed again since | roll back if every replica is still frozen |
//!
//! The last row holds because some store has applied a commit from the log, which removed its
//! replica of the source, durably before any snapshot told others. It needs every store, but arises
//! only if the target changes again while the source is frozen, which the meta servers avoid.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::proto::{AbortMerge, RollbackMerge};

use super::{STEP, admin, refused};
use crate::base::error::StoreError;
use crate::base::task;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::published::Published;
use crate::store::Inner;
use crate::transport::reshape::{Request, View};

/// How long a store may take to have a merge aborted and to apply that.
const ABORT: Duration = STEP.saturating_mul(3);

/// Resolves the merge of a frozen Region that is led here, in a task of its own.
pub(crate) fn resolve_soon<M: StateMachine>(store: &Arc<Inner<M>>, region: u64) {
    let Some(found) = store.directory.living(region) else { return };
    let Some(merging) = Published::merge(&found.published) else { return };
    let resolving = Arc::clone(store);
    task::spawn_on(&store.handle, async move {
        let _merging = merging;
        if let Err(error) = resolving.resolve(&found).await {
            tracing::info!(region, %error, "failed to resolve the pending merge; will retry");
        }
    });
}

impl<M: StateMachine> Inner<M> {
    /// Aborts the merge of a frozen source and rolls it back, unless it is committed.
    pub(super) async fn resolve(&self, source: &Region<M>) -> Result<(), StoreError> {
        let epoch = source.descriptor().epoch;
        let merge = epoch.version;
        if !source.is_frozen() {
            return Ok(());
        }
        // This store first: the merge may have failed because another one does not answer.
        self.abort(source, merge).await;
        let own = self.view(source).await?;
        if own.frozen_at != merge {
            return Ok(());
        } else if own.left_version != merge && !self.is_aborted(source, merge).await {
            return Err(refused(
                source.id,
                "failed to confirm with any store that the merge was aborted",
            ));
        }
        let rollback = admin(Kind::RollbackMerge(RollbackMerge { merge }));
        source.propose_admin(epoch, rollback).await.map(drop)
    }

    /// Whether the stores of the source prove that its merge will never be committed.
    async fn is_aborted(&self, source: &Region<M>, merge: u64) -> bool {
        let (descriptor, request) = (source.descriptor(), Request::Resolve { merge });
        let views = async || -> Vec<Option<View>> {
            let asked = descriptor.peers.iter().map(|peer| self.ask(source, peer, &request, ABORT));
            join_all(asked).await.into_iter().map(Result::ok).collect()
        };
        let is_frozen = |view: &Option<View>| view.is_some_and(|view| view.frozen_at == merge);
        let first = views().await;
        let versions = || first.iter().flatten().map(|view| view.left_version);
        // Both rounds count. A store that shows a commit in the first may lose it in a crash, and
        // the replicas must still be frozen after the decision was seen.
        versions().any(|left| left == merge)
            || (versions().any(|left| left > merge)
                && first.iter().all(is_frozen)
                && views().await.iter().all(is_frozen))
    }

    /// Has the merge of a source aborted if the left neighbour here knows of no decision, and waits
    /// a moment for that replica to apply one.
    pub(super) async fn abort(&self, source: &Region<M>, merge: u64) {
        let Some(left) = self.directory.left_of(&source.descriptor()) else { return };
        let is_decided = || left.descriptor().epoch.version >= merge;
        let Some(raft) = left.raft.get().filter(|_| !is_decided()) else { return };
        let abort = admin(Kind::AbortMerge(AbortMerge { merge, source: source.id }));
        let limit = STEP.max(self.config.message_timeout);
        let proposed = left.propose_on_leader(left.descriptor().epoch, abort);
        if let Ok(Ok(())) = tokio::time::timeout(limit, proposed).await {
            let _ = raft.wait(Some(limit)).metrics(|_| is_decided(), "merge abort").await;
        }
    }
}
