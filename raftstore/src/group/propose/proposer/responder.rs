//! What Raft calls when an entry is committed, applied or refused.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use neokv_encoding::region::Epoch;
use openraft::errors::{ClientWriteError, ForwardReason};
use tokio::sync::oneshot;

use super::{InFlightOf, LEASE_RETRY, Proposer};
use crate::base::error::ProposeError;
use crate::group::Raft;
use crate::group::propose::in_flight::InFlight;
use crate::machine::{Outcome, StateMachine};
use crate::state::types::{Completion, WriteResult};

/// What it takes to offer an entry to Raft again.
pub(super) struct Offer {
    pub(super) epoch: Epoch,
    pub(super) command: Bytes,
    pub(super) retries: u32,
    pub(super) evaluated: Option<Evaluated>,
}

/// What an evaluated entry has besides.
pub(super) struct Evaluated {
    /// The term of the evaluation. In a later one the same clock may stand for another state.
    pub(super) term: u64,
    /// Is told whether the entry took effect.
    pub(super) verdict: oneshot::Sender<Result<bool, ProposeError>>,
}

impl Offer {
    fn fail<C, R>(self, entry: &InFlight<C, R>, error: &ProposeError) {
        match self.evaluated {
            Some(evaluated) => drop(evaluated.verdict.send(Err(error.clone()))),
            None => entry.fail(error),
        }
    }
}

/// Reports an entry's outcome to the proposer.
pub(super) struct EntryResponder<M: StateMachine> {
    pub(super) proposer: Arc<Proposer<M>>,
    pub(super) entry: Arc<InFlightOf<M>>,
    pub(super) offer: Offer,
    /// When it was offered, if it is in a round.
    pub(super) offered: Option<Instant>,
    pub(super) raft: Raft,
    pub(super) runtime: tokio::runtime::Handle,
}

impl<M: StateMachine> Completion<WriteResult> for EntryResponder<M> {
    fn committed(&mut self) {
        if let Some((round, offered)) = self.entry.round().zip(self.offered) {
            let now = Instant::now();
            round.committed(self.proposer.floor.queued(now - offered, now));
        }
        self.entry.settle();
    }

    /// Runs on the apply thread (success) or on Raft's (refusal).
    fn completed(self: Box<Self>, result: WriteResult) {
        let EntryResponder { proposer, entry, mut offer, raft, runtime, .. } = *self;
        match result {
            Ok(response) => {
                let outcomes: Vec<Outcome<M::Reply>> = response.data.take().unwrap_or_default();
                match offer.evaluated {
                    Some(evaluated) => {
                        let has_effect = matches!(outcomes.first(), Some(Outcome::Reply(_)));
                        // Whoever releases the replies also ends the entry.
                        drop(entry);
                        let _ = evaluated.verdict.send(Ok(has_effect));
                    }
                    None => proposer.distribute(&entry, outcomes, &offer.command),
                }
            }
            // A leader that was just elected and has not heard from its majority yet: once more, a
            // little later, as long as it leads.
            Err(ClientWriteError::ForwardToLeader(forward))
                if forward.reason == ForwardReason::LeaseExpired =>
            {
                if offer.retries == 0 || !proposer.parts.published.leads() {
                    let region = proposer.parts.region;
                    let why = "the leader cannot reach a quorum";
                    return offer.fail(&entry, &ProposeError::NotReady { region, why });
                }
                offer.retries -= 1;
                runtime.spawn(async move {
                    tokio::time::sleep(LEASE_RETRY).await;
                    proposer.offer_to_raft(raft, entry, offer).await;
                });
            }
            Err(error) => offer.fail(&entry, &proposer.error(error)),
        }
    }
}
