//! An idle Region stops its heartbeats and election timers. The probes between stores, two a second
//! for all Regions together, stand in for them.
//!
//! ```text
//!   sleep   1 · vote · last index u64      the leader, to a follower that has applied everything
//!   wake    0                              a replica that has stopped or woken, to the others
//! ```
//!
//! | what wakes | whom |
//! | --- | --- |
//! | a write, a change of the Region | the leader, and its entry the followers |
//! | a vote or pre-vote, as from a restarted replica | whoever gets it |
//! | the leader's store is gone, silent, cannot call out, or must not lead | the followers, which campaign in turn |
//! | a majority of the voters is unreachable | the leader, and it the others |
//! | a replica has stopped | all others |
//! | half an hour | a follower, in case it was forgotten, and it the others |
//!
//! A read wakes nobody: its confirmation needs no timer.
//!
//! Only timers stop, and every message is still answered. So hibernation can delay an election, but
//! it cannot make Raft unsafe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_encoding::raft::{Peer, PeerRole};
use openraft::async_runtime::WatchReceiver;

use super::takeover::place;
use crate::base::metrics;
use crate::base::task;
use crate::config::Config;
use crate::group::run_timers;
use crate::health::monitor::Monitor;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::sleep::Nap;
use crate::store::Inner;
use crate::transport::probe::probe;
use crate::transport::wire::{Reader, Writer};
use crate::transport::{Message, MessageKind, TransportError};

/// How often sleeping followers check their leaders' stores.
const TICK: Duration = Duration::from_millis(250);

/// Ticks between two looks at every replica, while all leaders' stores are fit.
const TICKS_PER_ROUND: u64 = 4;

/// A leader's store is probed out of turn when its last answer is this old.
const PROBE_AFTER: Duration = Duration::from_millis(375);

/// Pre-votes that a follower starts before it leaves the election to Raft's timer.
const ATTEMPTS: u32 = 3;

/// A store that has answered no probe for this long is silent. Less [`PROBE_AFTER`] and a [`TICK`],
/// that still is more than the shortest election timeout.
const SILENCE: Duration = Duration::from_millis(2250);

/// A follower wakes after this long, and up to a third more so that they do not all at once.
const LONGEST_SLEEP_SECS: u64 = 1800;

/// Lets idle Regions sleep and watches over those that do, until the store ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>, monitor: Arc<Monitor>) {
    // The other stores that lead Regions which sleep here.
    let mut leaders = BTreeSet::new();
    for tick in 0u64.. {
        tokio::time::sleep(TICK).await;
        let Some(inner) = store.upgrade() else { return };
        let (own, silence) = (inner.config.store_id, silence(&inner.config));
        for &leader in leaders.iter().filter(|it| !monitor.is_fit_to_lead(**it, PROBE_AFTER)) {
            let (transport, monitor) = (Arc::clone(&inner.transport), Arc::clone(&monitor));
            task::spawn_on(&inner.handle, async move {
                probe(&*transport, &monitor, own, leader).await
            });
        }
        let is_round = tick % TICKS_PER_ROUND == 0;
        let mut fit: BTreeMap<u64, bool> =
            leaders.iter().map(|it| (*it, monitor.is_fit_to_lead(*it, silence))).collect();
        let lost: Vec<u64> = fit.iter().filter(|(_, fit)| !**fit).map(|(it, _)| *it).collect();
        if !is_round && lost.is_empty() {
            continue;
        }
        let mut asleep = 0;
        leaders.clear();
        for region in inner.directory.all_living() {
            if let Some(nap) = region.published.sleep.nap() {
                asleep += 1;
                let leader = nap.leader_store;
                let ask = || monitor.is_fit_to_lead(leader, silence);
                let is_fit = *fit.entry(leader).or_insert_with(ask);
                leaders.extend((is_fit && leader != own).then_some(leader));
                region.check_nap(&nap, is_fit);
            } else if !lost.is_empty() {
                region.check_awake(&lost);
            }
            if is_round {
                round(&inner, region);
            }
        }
        metrics::hibernating(asleep);
    }
}

/// How long a leader's store may be silent before its sleeping followers campaign.
fn silence(config: &Config) -> Duration {
    SILENCE.max(config.election_max)
}

/// Has a leader try to sleep if it has been idle, and a stopped replica wake its peers.
fn round<M: StateMachine>(inner: &Inner<M>, region: Arc<Region<M>>) {
    let is_idle = |after| region.published.sleep.is_due(region.last_index(), after);
    if region.stopped().is_some() {
        // Its store answers probes, so nothing else would wake them.
        region.wake_peers();
    } else if region.is_serving()
        && !region.is_hibernating()
        && inner.config.hibernate_after.is_some_and(is_idle)
    {
        task::spawn_on(&inner.handle, async move { region.hibernate().await });
    }
}

/// Handles a message of another replica.
pub(super) fn receive<M: StateMachine>(
    region: &Region<M>,
    message: &Message,
) -> Result<Bytes, TransportError> {
    let mut from = Reader::new(message.body.clone())?;
    if !from.flag()? {
        region.wake();
        return Ok(Writer::new().finish());
    }
    let (vote, last_index) = (from.vote()?, from.u64()?);
    let descriptor = region.descriptor();
    let leader = descriptor.peers.iter().find(|peer| peer.id == message.from);
    // Without a monitor nothing would notice that the leader is gone.
    let is_ready = region.config.monitor.is_some()
        && region.stopped().is_none()
        && region.log.vote() == Some(vote)
        && region.published.applied_index() == last_index;
    let Some(leader) = leader.filter(|_| is_ready) else {
        let (store, why) =
            (region.config.store_id, "the replica has not caught up with its leader".to_owned());
        return Err(TransportError::Refused { store, why });
    };
    region.fall_asleep(leader.store, last_index);
    Ok(Writer::new().finish())
}

impl<M: StateMachine> Region<M> {
    pub(crate) fn last_index(&self) -> u64 {
        self.log.ends().1.map_or(0, |id| id.index)
    }

    fn fall_asleep(&self, leader_store: u64, last_index: u64) {
        let Some(raft) = self.raft.get() else { return };
        let nap = Nap { leader_store, last_index, since: Instant::now() };
        self.published.sleep.begin(nap, || run_timers(raft, &self.published, false));
    }

    /// As the leader: lets the followers sleep, and sleeps too if all do whose stores are there.
    async fn hibernate(&self) {
        let (descriptor, last_index) = (self.descriptor(), self.last_index());
        let (Some(monitor), Some(vote)) = (&self.config.monitor, self.log.vote()) else { return };
        let present = descriptor.peers.iter().filter(|peer| !monitor.is_unreachable(peer.store));
        let is_voter = |peer: &&Peer| peer.role == PeerRole::Voter;
        let voters = descriptor.peers.iter().filter(is_voter).count();
        let is_settled = self.published.applied_index() == last_index
            && !(self.is_frozen() || self.published.is_changing() || self.is_half_changed());
        // A lone peer has no timer anyway.
        let has_quorum = present.clone().filter(is_voter).count() > voters / 2;
        if !is_settled || !has_quorum || descriptor.peers.len() == 1 {
            return;
        }
        let body = Writer::new().u8(1).vote(&vote).u64(last_index).finish();
        let others = present.filter(|peer| peer.id != self.peer);
        let links: Vec<_> = others.map(|peer| self.sender.link(peer.id, peer.store)).collect();
        let asked = links.iter().map(|link| link.ask(MessageKind::Hibernate, body.clone()));
        let answers = join_all(asked).await;
        if answers.iter().all(Result::is_ok) && self.is_serving() {
            // An entry that came meanwhile is noticed in the next round.
            self.fall_asleep(self.config.store_id, last_index);
        }
    }

    /// Campaigns `delay` after the promise to the leader has ended. Raft's timer would wait for an
    /// election timeout on top of the promise, but the probes have done that waiting already. It is
    /// an ordinary pre-vote, which a quorum that hears the leader refuses.
    async fn replace_leader(&self, leader_store: u64, delay: Duration) {
        let (Some(raft), Some(monitor)) = (self.raft.get(), &self.config.monitor) else { return };
        let vote = || raft.metrics().borrow_watched().vote;
        let (old, turn) = (vote(), self.config.takeover_turn);
        // The other followers may have got the last heartbeat a little later.
        let promise = self.config.election_max + turn / 2;
        let left = self.heartbeat_age().map_or(Duration::ZERO, |age| promise.saturating_sub(age));
        tokio::time::sleep(left + delay).await;
        for _ in 0..ATTEMPTS {
            if vote() != old || self.is_hibernating() {
                return;
            } else if monitor.is_fit_to_lead(leader_store, silence(&self.config)) {
                // The leader is back, and has to send heartbeats now that this timer runs.
                return self.wake_peers();
            } else if raft.trigger().elect(true).await.is_err() {
                return;
            }
            tokio::time::sleep(turn * 3).await;
        }
    }

    /// Starts to replace the leader on that store. Followers take turns, or they would split votes.
    fn campaign_in_turn(self: &Arc<Self>, leader_store: u64) {
        let descriptor = self.descriptor();
        let others = || descriptor.peers.iter().filter(|peer| peer.store != leader_store);
        let own = others().position(|peer| peer.id == self.peer).unwrap_or(0);
        let delay = self.config.takeover_turn * 4 * place(own, others().count(), self.id);
        self.wake_within(delay + self.config.election_min);
        let region = Arc::clone(self);
        task::spawn(async move { region.replace_leader(leader_store, delay).await });
    }

    /// Lets a follower that happens to be awake campaign with the sleeping ones, if its leader is
    /// on a store that was just found `lost`. Raft's timer would take over a second longer.
    fn check_awake(self: &Arc<Self>, lost: &[u64]) {
        let is_silent = self.heartbeat_age().is_some_and(|age| age > self.config.election_min);
        if is_silent && let Some(store) = self.leader_store().filter(|it| lost.contains(it)) {
            self.campaign_in_turn(store);
        }
    }

    /// Whether too few voters for a quorum have answered the last probes. One failed probe means
    /// nothing: this process may have been paused.
    fn is_cut_off(&self) -> bool {
        let Some(monitor) = &self.config.monitor else { return false };
        let descriptor = self.descriptor();
        let voters = descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let lost = voters.clone().filter(|peer| {
            monitor.is_unreachable(peer.store) && !monitor.is_briefly_absent(peer.store, SILENCE)
        });
        lost.count() * 2 >= voters.count()
    }

    /// Wakes a sleeping replica if what it went to sleep on no longer holds.
    fn check_nap(self: &Arc<Self>, nap: &Nap, is_leader_fit: bool) {
        let longest = Duration::from_secs(LONGEST_SLEEP_SECS + self.id % (LONGEST_SLEEP_SECS / 3));
        if nap.leader_store == self.config.store_id {
            if !self.is_serving() || self.last_index() != nap.last_index {
                self.wake();
            } else if self.is_cut_off() {
                // Only a heartbeat tells a leader that it was replaced, as by `neoctl recover`.
                self.wake();
                self.wake_peers();
            }
        } else if !is_leader_fit {
            self.campaign_in_turn(nap.leader_store);
        } else if nap.since.elapsed() > longest {
            // The leader too: without its heartbeats the followers would depose it.
            self.wake();
            self.wake_peers();
        }
    }
}
