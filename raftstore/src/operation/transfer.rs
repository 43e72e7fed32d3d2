//! Leadership moves to another voter, without an election timeout.
//!
//! ```text
//!   leader   the voter answers?  ─▶ writes wait ─▶ what is in flight ends, the voter has all of it
//!            ─▶ tells the voter to campaign ─────▶ writes that waited are sent to the new leader
//!   voter    campaigns at once; the others vote for it although their old leader lives
//! ```
//!
//! Nothing is in the log then whose outcome could be lost: a write that comes meanwhile waits, and
//! is carried out here if the hand-over fails, or refused with the name of the new leader.
//!
//! # If the voter does not take over
//!
//! Raft gives no way back: a leader that has begun to hand over takes no writes until it is
//! deposed, and a follower would depose it only when its promise is over. So the leader deposes
//! itself. It gives the voter its vote for the next term, as if it had been asked for it, and
//! campaigns for the term behind that. [`super::takeover`] tells why it may win at once, and when
//! not: then the Region waits for an election. It steps down even then, because the heartbeats of
//! its reads would keep the followers from ever starting one.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use openraft::async_runtime::WatchReceiver;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::VoteRequest;
use openraft::type_config::TypeConfigExt;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::time::timeout;

use super::takeover::campaign_at_once;
use crate::base::error::StoreError;
use crate::base::random::place_of;
use crate::group::Raft;
use crate::machine::StateMachine;
use crate::region::{MAX_LAG, Region};
use crate::state::types::{TypeConfig, Vote};
use crate::store::Store;

/// How long each step may take: writes wait during the last two of three.
const STEP: Duration = Duration::from_secs(1);

/// Regions of one store that hand over at the same time.
const AT_ONCE: usize = 8;

type Metrics = RaftMetrics<TypeConfig>;

/// Whether a follower has all of the log but so many entries.
fn has_log(metrics: &Metrics, peer: u64, but: u64) -> bool {
    let matched = metrics.replication.as_ref().and_then(|peers| *peers.get(&peer)?);
    matched.map(|id| id.index.saturating_add(but)) >= metrics.last_log_index
}

impl<M: StateMachine> Region<M> {
    /// Hands leadership to another voter, by the id of its peer and not of its store; returns when
    /// that one leads. Writes that come meanwhile wait, or are refused: nothing happened to them.
    /// Tools show `reason` to whoever asks why the leader has changed.
    ///
    /// # Errors
    ///
    /// [`StoreError::NotLeader`] if another replica leads, [`StoreError::Refused`] if the peer is
    /// no voter, does not answer, lacks a part of the log or did not take over. Then this replica
    /// goes on to lead, if its majority lets it.
    pub async fn transfer_leadership(&self, to: u64, reason: &str) -> Result<(), StoreError> {
        let outcome = self.transfer_to(to, reason).await;
        let is_refused = matches!(outcome, Err(StoreError::Refused { .. }));
        *self.failed_transfer.lock() = is_refused.then(|| (to, Instant::now()));
        outcome
    }

    async fn transfer_to(&self, to: u64, reason: &str) -> Result<(), StoreError> {
        if !self.is_serving() {
            return Err(self.not_serving().into());
        }
        let refused = |why: String| Err(StoreError::Refused { region: self.id, why });
        let raft = self.group()?;
        self.wake_leader().await;
        let metrics = raft.metrics().borrow_watched().clone();
        if to == self.peer {
            return refused(format!("peer {to} is already the leader"));
        } else if !metrics.membership_config.voter_ids().any(|voter| voter == to) {
            return refused(format!("peer {to} is not a voter of the Region"));
        }
        if !has_log(&metrics, to, MAX_LAG) {
            return refused(format!(
                "peer {to} has not caught up with the leader's log; try again"
            ));
        }
        self.pace.hurry(to);
        if !self.answers(raft, to).await? {
            return refused(format!("peer {to} is not responding"));
        }
        let Some(held) = self.proposer.hold() else {
            return refused("a leader transfer is already in progress".to_owned());
        };
        let ready = async {
            held.drained().await;
            raft.wait(None).metrics(|now| has_log(now, to, 0), "log catch-up").await
        };
        if !matches!(timeout(STEP, ready).await, Ok(Ok(_))) {
            return refused(format!(
                "peer {to} has not caught up with the leader's log; try again"
            ));
        }
        self.published.events.hands_over(metrics.current_term, to, reason);
        let trigger = raft.trigger();
        trigger.transfer_leader(to).await.map_err(|fatal| self.group_error(&fatal))?;
        if self.is_led_elsewhere(raft).await {
            return Ok(());
        }
        // What holds the group up, a full disk for one, must not hold up the writes as well.
        let _ = timeout(STEP, self.take_back(raft, to, metrics.current_term)).await;
        refused(format!("leader transfer to peer {to} did not complete"))
    }

    /// Whether a follower answers a heartbeat that is sent now.
    async fn answers(&self, raft: &Raft, peer: u64) -> Result<bool, StoreError> {
        let asked = TypeConfig::now();
        self.heartbeat().await?;
        let answered = |now: &Metrics| {
            let last = now.heartbeat.as_ref().and_then(|peers| *peers.get(&peer)?);
            last.is_some_and(|last| *last >= asked)
        };
        Ok(raft.wait(Some(STEP)).metrics(answered, "heartbeat response").await.is_ok())
    }

    /// Waits, for a moment, until another replica leads.
    async fn is_led_elsewhere(&self, raft: &Raft) -> bool {
        let other = |now: &Metrics| now.current_leader.is_some_and(|leader| leader != self.peer);
        raft.wait(Some(STEP)).metrics(other, "another leader").await.is_ok()
    }

    /// The voter did not take over from the leader of `term`: see the module.
    async fn take_back(&self, raft: &Raft, to: u64, term: u64) {
        let metrics = raft.metrics().borrow_watched().clone();
        let mut vote = metrics.vote;
        if metrics.state == ServerState::Leader {
            if metrics.current_term != term {
                // It was elected again meanwhile.
                return;
            }
            let leader_id = LeaderId { term: term + 1, voted_for: to };
            vote = Vote { leader_id, committed: false };
            let (_, last) = self.log.ends();
            let mut request = VoteRequest::new(vote, last);
            request.leadership_transfer_from = Some(metrics.vote);
            let _ = raft.vote(request).await;
        }
        campaign_at_once(raft, self, vote).await;
        self.published.wait_serving().await;
    }

    /// Hands leadership to some other voter, if this replica leads.
    async fn hand_over(&self) {
        let Some(raft) = self.raft.get() else { return };
        let metrics = raft.metrics().borrow_watched().clone();
        let voters = metrics.membership_config.voter_ids().filter(|voter| *voter != self.peer);
        let mut voters: Vec<u64> = voters.collect();
        // Not all to the same store; and those last who have not answered for the longest time.
        let first = place_of(self.id, voters.len());
        voters.rotate_left(first);
        let answered = |voter: &u64| metrics.heartbeat.as_ref().and_then(|all| *all.get(voter)?);
        voters.sort_by_key(|voter| answered(voter).is_none_or(|last| last.elapsed() > STEP));
        for to in voters {
            if !self.published.leads() {
                return;
            }
            if let Err(error) = self.transfer_leadership(to, "the store was shutting down").await {
                tracing::info!(region = self.id, %error, "leader transfer failed");
            }
        }
    }
}

impl<M: StateMachine> Store<M> {
    /// Hands the leadership of every Region to another store, a few at a time: to be called before
    /// the store is shut down, so that nobody has to wait for an election. Returns after `limit` at
    /// the latest, with the number of Regions that are still led here although they have other
    /// voters.
    pub async fn hand_over_leaderships(&self, limit: Duration) -> usize {
        let regions = self.regions();
        let led = || regions.iter().filter(|region| region.published.leads_others());
        let handing = stream::iter(led()).for_each_concurrent(AT_ONCE, |region| region.hand_over());
        let _ = timeout(limit, handing).await;
        led().count()
    }
}
