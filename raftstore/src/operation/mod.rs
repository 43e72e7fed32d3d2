//! Operations that change a Region itself, one file for each.
//!
//! Each file follows one operation through its phases, in this order:
//!
//! ```text
//!   propose      on the leader: who may ask, for which epoch, what the entry says
//!   apply        on every replica, in the log's order: what the entry does to descriptor and
//!                batch; a pure function of the Region as of the entry, and of the entry
//!   on applied   on this store, after the write is published: start, stop or remove a group
//! ```
//!
//! | file | operation | entry |
//! | --- | --- | --- |
//! | [`membership`] | other peers: learners, voters, removal | Raft's membership entry |
//! | [`split`] | one Region becomes two | admin command |
//! | [`merge`] | two neighbours become one | admin commands in both logs |
//! | [`flush`] | the stores get ready for a split or a merge | none |
//! | [`hibernate`] | an idle Region stops its timers | none |
//! | [`transfer`] | another voter leads | none |
//! | [`takeover`] | another voter leads, because the leader's process is gone | none |
//! | [`step_down`] | another voter leads, because this store must not | none |
//! | [`check_quorum`] | another voter leads, because this one has no quorum or hangs | none |
//! | [`rewind`] | the clock goes back to the right time | admin command |
//! | [`consistency`] | all replicas are compared | admin command |
//! | [`cut`] | writes pause for a backup | none |
//! | [`lifecycle`] | a replica is created, removed, remembered | none: this store's own records |
//! | [`own_fence`] | an emptied or stale directory is kept from voting | none |
//! | [`restart`] | a replica whose group has panicked starts again | none |
//!
//! A new operation is a new file, its line in [`Dispatch`], and its row in [`rule`]. None may
//! break the [`invariants`].
//!
//! # Which part of the epoch must fit
//!
//! A command is made for a Region that its caller has seen. Whether it still fits is decided twice:
//! at propose, to refuse at once, and at apply, where the log's order decides:
//!
//! | operation | version must fit | conf_ver must fit | moves |
//! | --- | --- | --- | --- |
//! | reads and writes of keys | yes | no | nothing |
//! | membership | no | yes | conf_ver |
//! | split; prepare and commit of a merge | yes | yes | version |
//! | abort of a merge | no | no | version |
//! | rollback of a merge | yes | no | version |
//! | comparison of the replicas, rewind | no | no | nothing |

pub(crate) mod check_quorum;
pub(crate) mod consistency;
pub(crate) mod cut;
mod flush;
pub(crate) mod hibernate;
mod invariants;
pub(crate) mod lifecycle;
pub(crate) mod membership;
mod merge;
pub(crate) mod open;
mod own_fence;
pub(crate) mod reconcile;
pub(crate) mod replay;
mod restart;
mod rewind;
pub(crate) mod split;
pub(crate) mod step_down;
pub(crate) mod takeover;
mod transfer;

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::proto::AdminCommand;
use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::region::{Descriptor, Epoch};
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use tokio::sync::oneshot;

use crate::apply::{AdminOutcome, AdminRefusal, Change, OperationContext, Operations};
use crate::base::error::StoreError;
use crate::machine::{ApplyError, StateMachine};
use crate::region::Region;
use crate::state::published::{Merging, Published};
use crate::state::types::{Completion, Data, Responder, TypeConfig, WriteResult};
use crate::store::Inner;
use crate::transport::reshape::Request;
use crate::transport::{Message, MessageKind, TransportError};

/// Which parts of the epoch must be those that the command was made for.
#[derive(Debug, Clone, Copy)]
struct Rule {
    version: bool,
    conf_ver: bool,
}

/// The rule of an admin command; `None` for one that this version does not carry out.
fn rule(command: &AdminCommand) -> Option<Rule> {
    match command.kind.as_ref()? {
        Kind::Split(_) | Kind::PrepareMerge(_) | Kind::CommitMerge(_) => {
            Some(Rule { version: true, conf_ver: true })
        }
        Kind::RollbackMerge(_) => Some(Rule { version: true, conf_ver: false }),
        Kind::AbortMerge(_) | Kind::CheckConsistency(_) | Kind::RewindClock(_) => {
            Some(Rule { version: false, conf_ver: false })
        }
        _ => None,
    }
}

impl Rule {
    fn fits(self, made_for: Epoch, now: Epoch) -> bool {
        (!self.version || made_for.version == now.version)
            && (!self.conf_ver || made_for.conf_ver == now.conf_ver)
    }
}

/// Applies changes and starts no work after them, for tools that have no store.
pub(crate) struct ApplyOnly;

impl Operations for ApplyOnly {
    fn apply(
        &self,
        cx: &mut OperationContext<'_, '_>,
        change: &Change,
    ) -> Result<AdminOutcome, ApplyError> {
        let old = Arc::clone(cx.descriptor);
        let outcome = apply(cx, change)?;
        invariants::assert_successor(&old, cx.descriptor, change, &outcome);
        Ok(outcome)
    }

    fn applied(&self, _: &Arc<Descriptor>, _: &Change) {}

    fn removed(&self, _: u64) {}

    fn panicked(&self, _: u64) {}

    fn half_changed(&self, _: u64) {}

    fn unlisted(&self, _: u64, _: u64, _: u64) {}
}

/// Sends every change to the file of its operation.
pub(crate) struct Dispatch<M: StateMachine> {
    store: Weak<Inner<M>>,
}

impl<M: StateMachine> Dispatch<M> {
    /// For the store that is being made.
    pub(crate) fn of(store: Weak<Inner<M>>) -> Arc<dyn Operations> {
        Arc::new(Dispatch { store })
    }
}

impl<M: StateMachine> Operations for Dispatch<M> {
    fn apply(
        &self,
        cx: &mut OperationContext<'_, '_>,
        change: &Change,
    ) -> Result<AdminOutcome, ApplyError> {
        ApplyOnly.apply(cx, change)
    }

    fn applied(&self, new: &Arc<Descriptor>, change: &Change) {
        // A store that is ending starts nothing new.
        let Some(store) = self.store.upgrade() else { return };
        match change {
            Change::Membership(_) => membership::applied(&store, new),
            Change::Admin { command, .. } => match &command.kind {
                Some(Kind::Split(split)) => split::applied(&store, new, split),
                Some(Kind::CheckConsistency(_)) => consistency::applied(&store, new),
                Some(other) => merge::applied(&store, new, other),
                None => {}
            },
        }
    }

    fn removed(&self, region: u64) {
        if let Some(store) = self.store.upgrade() {
            lifecycle::remove_soon(&store, region);
        }
    }

    fn panicked(&self, region: u64) {
        if let Some(store) = self.store.upgrade() {
            restart::restart_soon(&store, region);
        }
    }

    fn half_changed(&self, region: u64) {
        if let Some(store) = self.store.upgrade() {
            membership::finish_soon(&store, region);
        }
    }

    fn frozen(&self, region: u64) {
        if let Some(store) = self.store.upgrade() {
            merge::resolve_soon(&store, region);
        }
    }

    fn merged(&self, region: u64) {
        if let Some(store) = self.store.upgrade() {
            merge::remove_source_soon(&store, region);
        }
    }

    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let store = self.store.upgrade();
        Box::pin(async move {
            let id = store.as_ref().map_or(0, |store| store.config.store_id);
            let refused = |why: String| TransportError::Refused { store: id, why };
            let found =
                store.and_then(|store| Some((store.directory.living(message.region)?, store)));
            let (region, store) =
                found.ok_or_else(|| refused("the replica is no longer on this store".into()))?;
            if message.kind == MessageKind::Hibernate {
                return hibernate::receive(&region, &message);
            }
            let view = merge::answer(&store, &region, Request::decode(message.body)?).await;
            view.map(|view| view.encode()).map_err(|error| refused(error.to_string()))
        })
    }

    fn unlisted(&self, region: u64, peer: u64, conf_ver: u64) {
        if let Some(store) = self.store.upgrade() {
            membership::unlisted(&store, region, peer, conf_ver);
        }
    }
}

fn apply(cx: &mut OperationContext<'_, '_>, change: &Change) -> Result<AdminOutcome, ApplyError> {
    let (epoch, command) = match change {
        Change::Membership(membership) => {
            membership::apply(cx, membership);
            return Ok(Ok(()));
        }
        Change::Admin { epoch, command } => (*epoch, command),
    };
    let rule = rule(command).ok_or_else(unknown)?;
    if !rule.fits(epoch, cx.descriptor.epoch) {
        return Ok(Err(AdminRefusal::StaleEpoch(Arc::clone(cx.descriptor))));
    }
    match &command.kind {
        Some(Kind::Split(split)) => split::apply(cx, split),
        Some(Kind::PrepareMerge(prepare)) => Ok(merge::apply::prepare(cx, prepare)),
        Some(Kind::CommitMerge(commit)) => merge::apply::commit(cx, commit),
        Some(Kind::AbortMerge(abort)) => Ok(merge::apply::abort(cx, abort)),
        Some(Kind::RollbackMerge(_)) => Ok(merge::apply::rollback(cx)),
        Some(Kind::CheckConsistency(_)) => Ok(Ok(())),
        Some(Kind::RewindClock(rewind)) => Ok(rewind::apply(cx, rewind)),
        _ => Err(unknown()),
    }
}

/// A record that an operation needs cannot be read.
fn damaged(error: StoreError) -> ApplyError {
    match error {
        StoreError::Engine(error) => ApplyError::Engine(error),
        other => ApplyError::Undecodable(other.to_string()),
    }
}

fn unknown() -> ApplyError {
    ApplyError::Undecodable("this admin command is not supported in this release".into())
}

impl<M: StateMachine> Region<M> {
    /// Has an admin command carried out through the log. Returns the index of its entry when it is
    /// applied here.
    pub(crate) async fn propose_admin(
        &self,
        epoch: Epoch,
        command: AdminCommand,
    ) -> Result<u64, StoreError> {
        self.propose_admin_holding(epoch, command, None).await
    }

    /// The same, and `merging` lasts until the entry is applied or discarded, even if the caller
    /// stops waiting before that.
    async fn propose_admin_holding(
        &self,
        epoch: Epoch,
        command: AdminCommand,
        merging: Option<Merging>,
    ) -> Result<u64, StoreError> {
        let region = self.id;
        let now = self.descriptor();
        let fits = rule(&command).is_some_and(|rule| rule.fits(epoch, now.epoch));
        if !fits {
            return Err(StoreError::StaleEpoch { descriptor: now });
        }
        if !self.is_serving() {
            return Err(self.not_serving().into());
        }
        self.wake_leader().await;
        let (told, wait) = oneshot::channel();
        let responder = Responder::new(AdminResponder { region, told, merging });
        let data = Data::Admin { epoch, command: Box::new(command) };
        let raft = self.group()?;
        let _change = Published::change(&self.published);
        let proposed = async {
            let proposed = raft.client_write_ff(data, Some(responder)).await;
            proposed.map_err(|fatal| unknown_outcome(region, &fatal))?;
            let why = "the Region stopped while the operation was in progress";
            wait.await.unwrap_or_else(|_| Err(unknown_outcome(region, &why)))
        };
        self.in_time(proposed).await
    }

    /// Waits for an operation that Raft was given. A leader without a majority does not answer
    /// before it hears from one: what becomes of the operation is unknown then.
    async fn in_time<T>(
        &self,
        operation: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let limit = self.timeouts.operation;
        let done = tokio::time::timeout(limit, operation).await;
        let why = || format!("the operation was not committed and applied within {limit:?}");
        done.unwrap_or_else(|_| Err(unknown_outcome(self.id, &why())))
    }
}

/// Brings the outcome of an admin command back to who asked for it.
struct AdminResponder {
    region: u64,
    told: oneshot::Sender<Result<u64, StoreError>>,
    merging: Option<Merging>,
}

impl Completion<WriteResult> for AdminResponder {
    fn committed(&mut self) {}

    fn completed(self: Box<Self>, result: WriteResult) {
        let region = self.region;
        let outcome = match result {
            Ok(response) => match response.data.take::<AdminOutcome>() {
                Some(Ok(())) => Ok(response.log_id.index),
                Some(Err(AdminRefusal::StaleEpoch(descriptor))) => {
                    Err(StoreError::StaleEpoch { descriptor })
                }
                Some(Err(AdminRefusal::Unfit(why))) => Err(StoreError::Refused { region, why }),
                None => Err(unknown_outcome(
                    region,
                    &"the operation was applied but returned no result",
                )),
            },
            // Refused before it was in the log: nothing happened.
            Err(ClientWriteError::ForwardToLeader(forward)) => Err(elsewhere(region, &forward)),
            Err(error) => Err(unknown_outcome(region, &error)),
        };
        // Before the caller can ask for the next change.
        drop(self.merging);
        let _ = self.told.send(outcome);
    }
}

/// Raft did not take an operation.
fn elsewhere(region: u64, forward: &ForwardToLeader<TypeConfig>) -> StoreError {
    match forward.reason {
        ForwardReason::LeaseExpired => {
            StoreError::NotReady { region, why: "the leader cannot reach a quorum" }
        }
        ForwardReason::LeadershipTransfer => {
            StoreError::NotReady { region, why: "a leader transfer is in progress" }
        }
        ForwardReason::NotLeader => {
            let leader = forward.leader_node.as_ref().map(|node| node.store);
            StoreError::NotLeader { region, leader }
        }
    }
}

fn unknown_outcome(region: u64, why: &dyn ToString) -> StoreError {
    StoreError::Unknown { region, why: why.to_string() }
}
