//! The process of another store is gone: the Regions that it led get new leaders at once.
//!
//! Raft alone finds out by silence. Followers wait until their promise to the leader is over, and
//! then for an election timeout: some seconds without writes. A process that was killed says more
//! than that. Its connections end at once, and where it listened new ones are refused.
//!
//! ```text
//!   store 1   killed: its connections to the others end, theirs to it are refused
//!   store 2   region 1: campaigns at once          region 2: waits a turn ─ led again? ─ done
//!   store 3   region 1: waits a turn ─ led again?  region 2: campaigns at once
//! ```
//!
//! A mere silence is no such sign, nor is a store that does not listen and still is connected to
//! this one: it may lead. Those are left to Raft's timers.
//!
//! # Turns
//!
//! Voters that campaign at the same time split the votes. So each has its turn, by peer id,
//! beginning with another one in every Region: no store gets all leaders. The first one may lack
//! entries that the next one has, and gets no vote then. It has raised the term, and so the next
//! one may need a second attempt. A Region that has no leader after all turns is left to Raft's
//! timers.
//!
//! # Why the promise to the old leader may be broken
//!
//! Followers promise their leader not to help elect another one for a while. Here the voter
//! campaigns as if the leader had asked it to take over, which the others grant all the same. Raft
//! does not need the promise to be correct: a new leader has every acknowledged write, and the old
//! one, should it live after all, commits nothing without its majority. Reads do not need it
//! either, because each of them is confirmed by the majority ([`crate::group::read`]). With one
//! exception: where reads rely on the promise (`Config::lease_reads`) it is kept, and the first
//! voter campaigns when it is over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::task::JoinHandle;

use crate::base::metrics;
use crate::base::random::place_of;
use crate::base::task;
use crate::group::Raft;
use crate::inspection::EventKind;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::types::Vote;
use crate::store::Inner;

/// How often it is looked which stores have replicas of the Regions here.
const LOOK: Duration = Duration::from_secs(1);

/// The watch over one store. Ends when it is dropped.
struct Watch(JoinHandle<()>);

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Watches every store that shares a Region with this one, until this one ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>) {
    let mut watched: BTreeMap<u64, Watch> = BTreeMap::new();
    while let Some(inner) = store.upgrade() {
        let others = neighbours(&inner);
        watched.retain(|other, _| others.contains(other));
        for other in others {
            let start = || Watch(task::spawn_on(&inner.handle, watch(Weak::clone(&store), other)));
            watched.entry(other).or_insert_with(start);
        }
        drop(inner);
        tokio::time::sleep(LOOK).await;
    }
}

/// The stores that have peers of the Regions here.
pub(super) fn neighbours<M: StateMachine>(inner: &Inner<M>) -> BTreeSet<u64> {
    let mut stores = inner.directory.stores();
    stores.remove(&inner.config.store_id);
    stores
}

/// Waits until a store is gone, again and again.
async fn watch<M: StateMachine>(store: Weak<Inner<M>>, other: u64) {
    let Some(inner) = store.upgrade() else { return };
    let (mut lost, callers) = (inner.transport.lost(other), Arc::clone(&inner.callers));
    drop(inner);
    // An error: the transport cannot tell, or has ended.
    while lost.wait_for(|lost| *lost).await.is_ok() {
        let is_gone = tokio::select! {
            () = callers.gone(other) => true,
            // It did not listen for a while, and lived.
            _ = lost.wait_for(|lost| !*lost) => false,
        };
        if !is_gone {
            continue;
        }
        let Some(inner) = store.upgrade() else { return };
        take_over(&inner, other);
        drop(inner);
        let _ = lost.wait_for(|lost| !*lost).await;
    }
}

/// Every Region here that was led by a store gets another leader.
fn take_over<M: StateMachine>(inner: &Inner<M>, lost: u64) {
    let mut regions = 0;
    for region in inner.directory.all_living() {
        let Some(succession) = Succession::of(&region, lost) else { continue };
        regions += 1;
        region.wake();
        region.published.events.record(EventKind::LeaderGone, 0, Some(succession.old));
        task::spawn_on(&inner.handle, async move { succession.run(&region).await });
    }
    metrics::taken_over(regions);
    tracing::warn!(store = lost, regions, "store is down; electing new leaders for its Regions");
}

/// What this replica does about the loss of its leader.
struct Succession {
    raft: Raft,
    /// The lost leader.
    old: u64,
    /// How many voters campaign before this one.
    place: u32,
}

impl Succession {
    /// `None` if the Region was not led by that store, or this replica has no vote.
    fn of<M: StateMachine>(region: &Region<M>, lost: u64) -> Option<Succession> {
        let raft = region.raft.get()?.clone();
        let metrics = raft.metrics().borrow_watched().clone();
        let members = &metrics.membership_config;
        let old = metrics.current_leader?;
        if members.get_node(&old)?.store != lost {
            return None;
        }
        let voters: BTreeSet<u64> = members.voter_ids().filter(|voter| *voter != old).collect();
        let own = voters.iter().position(|voter| *voter == region.peer)?;
        let place = place(own, voters.len(), region.id);
        Some(Succession { raft, old, place })
    }

    /// Campaigns when it is this replica's turn, unless there is a leader by then.
    async fn run<M: StateMachine>(self, region: &Region<M>) {
        let turn = region.config.takeover_turn;
        // The first one alone finds the term as it was.
        let (mut attempts, delay) = match self.place {
            0 => (1, Duration::ZERO),
            place => (2, turn * (2 * place - 1)),
        };
        let mut pause = region.lease.unwrap_or_default() + delay;
        let mut supported = None;
        while attempts > 0 {
            let wait = self.raft.wait(Some(pause));
            let has_leader = |leader: Option<u64>| leader.is_some_and(|leader| leader != self.old);
            let led = wait.metrics(|now| has_leader(now.current_leader), "a new leader").await;
            if led.is_ok() {
                return;
            }
            pause = turn;
            let vote = self.raft.metrics().borrow_watched().vote;
            // Who was given our vote gets a turn more: it may have won by it.
            if !vote.committed && vote.leader_id.voted_for != region.peer && supported != Some(vote)
            {
                supported = Some(vote);
                continue;
            }
            attempts -= 1;
            campaign_at_once(&self.raft, region, vote).await;
        }
    }
}

/// Campaigns as if a leader had handed its leadership over, unless reads rely on the promise to the
/// old one: see the module. `vote` is what this replica has voted last.
pub(super) async fn campaign_at_once<M: StateMachine>(raft: &Raft, region: &Region<M>, vote: Vote) {
    if region.lease.is_some() {
        let _ = region.campaign().await;
        return;
    }
    let request = TransferLeaderRequest::new(vote, region.peer, None);
    let why = match raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(fatal) => fatal.to_string(),
    };
    tracing::debug!(region = region.id, why, "skipping the failover election for this Region");
}

/// The place in the succession of the `own`th of so many voters.
pub(super) fn place(own: usize, voters: usize, region: u64) -> u32 {
    u32::try_from((own + place_of(region, voters)) % voters.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_voter_has_a_place_of_its_own_and_comes_first_somewhere() {
        for voters in 1..=5 {
            let mut first = BTreeSet::new();
            // Ids as a cluster gives them out: one for the Region, then one for each of its peers.
            for region in (4..200).step_by(voters + 2) {
                let places: Vec<u32> = (0..voters).map(|own| place(own, voters, region)).collect();
                first.insert(places.iter().position(|place| *place == 0).unwrap());
                let places: BTreeSet<u32> = places.into_iter().collect();
                assert!(places.into_iter().eq(0..u32::try_from(voters).unwrap()));
            }
            assert_eq!(first.len(), voters);
        }
    }
}
