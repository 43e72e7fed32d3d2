//! A Region, the *source*, becomes a part of its left neighbour, the *target*. No data moves: both
//! have their replicas on the same stores.
//!
//! ```text
//!   source's leader                               target's log
//!   1 notes the target's epoch, version t
//!   2 PrepareMerge: frozen at version m > t
//!   3 every store confirms: frozen, durably,
//!     and its target is at version t
//!   4 asks the target's leader ────────────────▶  CommitMerge, for that epoch: version m + 1,
//!                                                 and the source is gone in the same write
//!   if anything fails ─────────────────────────▶  AbortMerge: version m
//!   RollbackMerge: serves again at m + 1
//! ```
//!
//! The target's log decides: the first of commit and abort wins. [`resolve`] tells how any later
//! leader of the source finds out which it was.
//!
//! # A store that lags
//!
//! Its target applies the commit later, and needs the frozen source for that. So a frozen replica
//! is removed only when the target here is past the decision, or gone ([`Store::destroy_merged`]).
//! If the target gets a snapshot instead, the install retires the source in the write that clears
//! its rows.

pub(super) mod apply;
mod resolve;
mod source;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use neokv_encoding::level;
use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::proto::{AdminCommand, CommitMerge, PrepareMerge, RegionEpoch, Slots};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, Epoch, RegionState};

pub(super) use self::resolve::resolve_soon;
pub(super) use self::source::{applied, remove_source_soon};
use super::flush;
use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::published::Published;
use crate::state::records;
use crate::store::{Inner, Store};
use crate::transport::reshape::{Request, View};

/// How long a step may take while the source is frozen. Clients wait for two seconds.
const STEP: Duration = Duration::from_secs(1);

impl<M: StateMachine> Store<M> {
    /// Merges a Region that is led here into its left neighbour `target`. Both must have their
    /// replicas on the same stores. `epoch` is that of the source's descriptor that the caller saw.
    /// It runs to its end if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`StoreError::StaleEpoch`] if the source has changed since, [`StoreError::NotLeader`] if it
    /// is led elsewhere, [`StoreError::Refused`] if the two do not fit or a store does not answer.
    /// After any error the source either serves again or is merged after all.
    pub async fn merge(&self, source: u64, epoch: Epoch, target: u64) -> Result<(), StoreError> {
        let region = self.region(source).ok_or(StoreError::UnknownRegion { region: source })?;
        let store = Arc::clone(&self.0);
        self.detached(source, async move {
            let merging = Published::merge(&region.published);
            let _merging = merging
                .ok_or_else(|| refused(source, "another change to the Region is in progress"))?;
            let outcome = store.merge(&region, epoch, target).await;
            if outcome.is_err() && region.is_frozen() {
                // The janitor goes on if this fails.
                let _ = store.resolve(&region).await;
            }
            outcome
        })
        .await
    }
}

impl<M: StateMachine> Inner<M> {
    async fn merge(&self, source: &Region<M>, epoch: Epoch, target: u64) -> Result<(), StoreError> {
        let target = self.directory.living(target);
        let target = target
            .ok_or_else(|| refused(source.id, "the merge target has no replica on this store"))?;
        // Read before the freeze. So an abort, which comes after that, is always past this epoch.
        let (old, into) = (source.descriptor(), target.descriptor());
        self.check_merge(source, epoch, &old, &into)?;
        let ready = View { frozen_at: 0, left: into.id, left_version: into.epoch.version };
        self.ask_all(source, &Request::Flush, flush::TIMEOUT, ready).await?;

        let merge = old.epoch.version.max(into.epoch.version) + 1;
        // Followers must hear of the commit at once.
        source.pace.hurry_all();
        let prepare = PrepareMerge { merge, target: into.id, target_epoch: stored(into.epoch) };
        let index = source.propose_admin(epoch, admin(Kind::PrepareMerge(prepare))).await?;
        let frozen = View { frozen_at: merge, ..ready };
        self.ask_all(source, &Request::Confirm { index }, STEP, frozen).await?;

        let commit = CommitMerge {
            merge,
            source: source.id,
            source_epoch: stored(Epoch { version: merge, ..epoch }),
            source_slots: Some(Slots { start: old.slots.start.into(), end: old.slots.end.into() }),
            source_clock: source.published.clock(),
        };
        target.propose_on_leader(into.epoch, admin(Kind::CommitMerge(commit))).await
    }

    fn check_merge(
        &self,
        source: &Region<M>,
        epoch: Epoch,
        old: &Arc<Descriptor>,
        into: &Descriptor,
    ) -> Result<(), StoreError> {
        if old.epoch != epoch {
            return Err(StoreError::StaleEpoch { descriptor: Arc::clone(old) });
        } else if !source.is_serving() {
            return Err(source.not_serving().into());
        }
        let why = if self.config.level.get() < level::SPLIT_AND_MERGE {
            &format!("merging requires format level {}", level::SPLIT_AND_MERGE)
        } else if into.slots.is_empty() || into.slots.end != old.slots.start {
            "the target Region does not immediately precede the source Region"
        } else if old.state != RegionState::Normal || into.state != RegionState::Normal {
            "the source or target Region is already being merged"
        } else if old.peers.iter().chain(&into.peers).any(|peer| peer.role != PeerRole::Voter) {
            "the source or target Region has a learner"
        } else if source.is_joint() {
            "a membership change is still in progress"
        } else if stores(old) != stores(into) {
            "the source and target Regions have replicas on different stores"
        } else {
            return Ok(());
        };
        Err(refused(source.id, why))
    }

    /// Sends a request to every replica of the source; all must answer with the `expected` view.
    async fn ask_all(
        &self,
        source: &Region<M>,
        request: &Request,
        limit: Duration,
        expected: View,
    ) -> Result<(), StoreError> {
        let descriptor = source.descriptor();
        let checked = descriptor.peers.iter().map(async |peer| {
            match self.ask(source, peer, request, limit).await? == expected {
                true => Ok(()),
                false => Err(refused(
                    source.id,
                    &format!("the replica on store {} is lagging", peer.store),
                )),
            }
        });
        try_join_all(checked).await.map(drop)
    }

    /// Sends a request to one replica of the source, which may be this one.
    async fn ask(
        &self,
        source: &Region<M>,
        peer: &Peer,
        request: &Request,
        limit: Duration,
    ) -> Result<View, StoreError> {
        if peer.id != source.peer {
            return source.ask_peer(peer, request, limit).await;
        }
        let limit = limit.max(self.config.message_timeout);
        let own = tokio::time::timeout(limit, answer(self, source, request.clone())).await;
        own.unwrap_or_else(|_| Err(refused(source.id, "the merge request timed out on this store")))
    }

    /// What this store has of a Region and of its left neighbour.
    async fn view(&self, region: &Region<M>) -> Result<View, StoreError> {
        let left = self.directory.left_of(&region.descriptor()).map(|left| left.descriptor());
        let (left, left_version) = left.map_or((0, 0), |left| (left.id, left.epoch.version));
        // From the record, which a commit removes in its own write.
        let (engine, id) = (self.engine.clone(), region.id);
        let recorded = blocking(move || records::descriptor(&engine, id)).await;
        let recorded = recorded.map_err(|error| region.group_error(&error))??;
        let frozen = recorded.filter(|found| found.state == RegionState::Merging);
        Ok(View { frozen_at: frozen.map_or(0, |found| found.epoch.version), left, left_version })
    }
}

/// Carries out a request on the replica here.
pub(super) async fn answer<M: StateMachine>(
    store: &Inner<M>,
    region: &Region<M>,
    request: Request,
) -> Result<View, StoreError> {
    match request {
        Request::Flush => region.flush().await?,
        Request::Confirm { index } => region.make_durable(index).await?,
        Request::Resolve { merge } => store.abort(region, merge).await,
        Request::Propose { epoch, command } => {
            return region.propose_decision(epoch, command).await.map(|()| View::default());
        }
    }
    store.view(region).await
}

impl<M: StateMachine> Region<M> {
    /// Returns when the log is applied up to this index, and no crash can undo that.
    async fn make_durable(&self, index: u64) -> Result<(), StoreError> {
        let wait = self.group()?.wait(Some(STEP.max(self.config.message_timeout)));
        let applied = wait.applied_index_at_least(Some(index), "a merge").await;
        // An install that is under way would replace rows that the target has taken over.
        if applied.is_err() || self.installs.load(Ordering::Acquire) > 0 {
            return Err(refused(self.id, "this replica is lagging"));
        }
        let engine = self.engine.clone();
        let synced = blocking(move || engine.drain().and_then(|()| engine.sync())).await;
        Ok(synced.map_err(|error| self.group_error(&error))??)
    }

    /// Has the leader of this Region, the target, propose a commit or an abort.
    async fn propose_on_leader(
        &self,
        epoch: Epoch,
        command: AdminCommand,
    ) -> Result<(), StoreError> {
        if self.is_serving() {
            return self.propose_decision(epoch, command).await;
        }
        let status = self.status();
        let leader = status.leader.filter(|id| *id != self.peer).zip(status.leader_store);
        let (id, store) =
            leader.ok_or_else(|| refused(self.id, "the Region has no known leader"))?;
        let leader = Peer { id, store, role: PeerRole::Voter };
        self.ask_peer(&leader, &Request::Propose { epoch, command }, STEP).await.map(drop)
    }

    /// Proposes a commit or an abort here.
    async fn propose_decision(
        &self,
        epoch: Epoch,
        command: AdminCommand,
    ) -> Result<(), StoreError> {
        // A peer that is added behind the commit may start from a state before it, and has no
        // source. The epoch does not catch that, because it changes only after the commit.
        let merging = match command.kind {
            Some(Kind::CommitMerge(_)) => {
                let merging = Published::merge(&self.published);
                Some(merging.ok_or_else(|| {
                    refused(self.id, "another change to the Region is in progress")
                })?)
            }
            Some(Kind::AbortMerge(_)) => None,
            _ => {
                return Err(refused(
                    self.id,
                    "the command is neither a merge commit nor a merge abort",
                ));
            }
        };
        // The source's slots are served nowhere until the store of its leader has applied this.
        self.pace.hurry_all();
        self.propose_admin_holding(epoch, command, merging).await.map(drop)
    }
}

fn stores(region: &Descriptor) -> BTreeSet<u64> {
    region.peers.iter().map(|peer| peer.store).collect()
}

fn admin(kind: Kind) -> AdminCommand {
    AdminCommand { kind: Some(kind) }
}

fn stored(Epoch { version, conf_ver }: Epoch) -> Option<RegionEpoch> {
    Some(RegionEpoch { version, conf_ver })
}

fn refused(region: u64, why: &str) -> StoreError {
    StoreError::Refused { region, why: why.to_owned() }
}
