//! The requests of one transaction, and the thread and memory that they wait for.
//!
//! They run one after the other, as in a Region's entry, each with its own reply and limits.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::timeout;

use super::calls::{CALL_TIMEOUT, CRASHED, Failure, Outcome, error};
use super::waits::declared_keys;
use crate::access::schema::OPEN_NAMESPACE;
use crate::access::tenants::ReadTurn;
use crate::evaluate::groups::Requests;
use crate::evaluate::{RunNotes, has_script};
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::{needs_all_keys, unnamed_slots};

pub(super) const CONTENDED: &str = "TRYAGAIN timed out waiting for keys that other transactions \
    across Regions have locked; nothing was changed. Retry, or give the keys one hash tag";
const NO_THREAD: &str = "BUSY too many requests across Regions are in progress; retry later";

/// Requests whose keys span Regions, and which run together.
#[derive(Clone)]
pub(crate) struct Group {
    pub(crate) context: Arc<Context>,
    pub(crate) origin: Origin,
    pub(crate) requests: Requests,
    /// Its home, if it declares no key.
    pub(crate) slot: u16,
    pub(super) notes: Arc<RunNotes>,
}

impl Group {
    pub(crate) fn new(context: &Arc<Context>, origin: Origin, requests: Requests) -> Group {
        let (context, (slot, notes)) = (Arc::clone(context), Default::default());
        Group { context, origin, requests, slot, notes }
    }

    /// The keys that its requests declare, in their order.
    pub(super) fn declared_keys(&self) -> Vec<Bytes> {
        self.requests.commands.iter().flat_map(declared_keys).collect()
    }

    /// Fails if a run was killed or out of time. Another run would undo that.
    pub(super) fn check_may_run(&self) -> Outcome<()> {
        let stopped = self.requests.stopped.iter().find_map(|it| it.get());
        stopped.map_or(Ok(()), |error| Err(Failure::Error(error.clone())))
    }

    /// The outcome of an attempt. A stopped script's error replaces a failure that changed nothing,
    /// which might invite another run.
    pub(super) fn conclude<T>(&self, outcome: Outcome<T>) -> Outcome<T> {
        if !matches!(outcome, Ok(_) | Err(Failure::Unknown)) {
            self.check_may_run()?;
        }
        outcome
    }

    /// Waits for what it needs before its first lock, besides its latches.
    pub(super) async fn first_turn(&self) -> Outcome<Option<ReadTurn<'_>>> {
        // A script must not hold locks while it waits for one that needs them.
        let turn = if self.finds_keys() { Some(self.turn().await?) } else { None };
        if self.has_script() && !self.context.services.scripts.has_room() {
            self.wait_for_script_memory().await?;
        }
        Ok(turn)
    }

    fn has_script(&self) -> bool {
        self.requests.commands.iter().any(has_script)
    }

    /// Whether it may name further keys while it runs. It then has its turn for all attempts.
    pub(super) fn finds_keys(&self) -> bool {
        let mut calls = self.requests.commands.iter().flat_map(|it| it.calls());
        self.has_script()
            || calls
                .any(|(it, args)| needs_all_keys(it) || unnamed_slots(it, args).next().is_some())
    }

    /// Waits for the scripts of single Regions, which take no turn and may have all the memory.
    async fn wait_for_script_memory(&self) -> Outcome<()> {
        let services = Arc::clone(&self.context.services);
        let admit = move || services.scripts.admit(OPEN_NAMESPACE, &[]).map(drop);
        let admitted = neokv_raftstore::spawn_blocking(admit).await.map_err(|_| error(CRASHED))?;
        admitted.map_err(|refusal| Failure::Error(refusal.reply()))
    }

    /// Waits for a thread, and for a script's memory.
    pub(super) async fn turn(&self) -> Outcome<ReadTurn<'_>> {
        // Not the places of other reads: participants need those, and two stores would deadlock.
        let (tenants, evaluator) = (self.context.services.tenants(), &self.context.evaluator);
        let namespace = self.origin.namespace;
        let turn = async {
            if self.has_script() {
                tenants.script_turn(namespace, &evaluator.read_only_scripts).await
            } else if self.finds_keys() {
                tenants.sort_turn(namespace, &evaluator.spanning_sorts).await
            } else {
                tenants.spanning_turn(namespace, &evaluator.spanning_reads).await
            }
        };
        let turn = timeout(CALL_TIMEOUT, turn).await.map_err(|_| error(NO_THREAD))?;
        turn.map_err(|refusal| Failure::Error(refusal.reply()))
    }
}
