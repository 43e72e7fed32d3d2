//! A store that must not lead gives up its Regions ([`crate::health::monitor`] says when).
//!
//! Its replicas are *suspended*: they serve nothing as leaders, and send neither heartbeats nor
//! vote requests. That alone gets each Region a new leader after an election timeout. To spare that
//! wait, a suspended leader also asks its best follower to campaign. It does so past its own Raft
//! group, which may be waiting for the disk, and it changes nothing there: if nobody takes over and
//! the store recovers, it goes on leading.
//!
//! Where the others are no quorum, a replica with a wrong clock is a *relay*: it still serves
//! nothing, but may win an election and replicate its log, and then hands over.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use super::takeover::neighbours;
use crate::base::task;
use crate::health::monitor::{Ineligible, Monitor};
use crate::machine::StateMachine;
use crate::region::Region;
use crate::state::types::TypeConfig;
use crate::store::Inner;
use crate::transport::probe::probe;
use crate::transport::{MessageKind, wire};

type Metrics = openraft::RaftMetrics<TypeConfig>;

/// How often eligibility is checked.
const TICK: Duration = Duration::from_millis(250);

/// Ticks between two probes of a store.
const TICKS_PER_PROBE: u64 = 4;

/// Ticks between two checks of the hibernating replicas of an eligible store.
const TICKS_PER_SCAN: u64 = 40;

/// Probes the other stores and suspends this one's replicas, until the store ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>, monitor: Arc<Monitor>) {
    let mut was_ineligible = false;
    for tick in 0u64.. {
        let Some(inner) = store.upgrade() else { return };
        if tick % TICKS_PER_PROBE == 0 {
            probe_all(&inner, &monitor);
        }
        let reads = inner.loader.pool.stats();
        if inner.writer.overdue().max(reads.stalled) > inner.config.stall_timeout {
            monitor.disk_stalled();
        }
        // While the store stays eligible there is nothing to change, so a rare look is enough.
        let is_ineligible = monitor.ineligible().is_some();
        let regions = if is_ineligible || was_ineligible || tick % TICKS_PER_SCAN == 0 {
            inner.directory.all_living()
        } else if tick % TICKS_PER_PROBE == 0 {
            inner.directory.all_awake()
        } else {
            Vec::new()
        };
        was_ineligible = is_ineligible;
        for region in regions {
            let was_suspended = region.published.suspended().is_some();
            region.update_suspension();
            let Some(why) = region.published.suspended() else { continue };
            if !was_suspended {
                region.proposer.give_up(why);
            }
            if !was_suspended || region.published.is_relay.load(Ordering::Acquire) {
                let monitor = Arc::clone(&monitor);
                task::spawn_on(&inner.handle, async move {
                    region.ask_to_take_over(&monitor, why).await
                });
            }
        }
        drop(inner);
        tokio::time::sleep(TICK).await;
    }
}

fn probe_all<M: StateMachine>(inner: &Inner<M>, monitor: &Arc<Monitor>) {
    let mut stores = monitor.watched();
    stores.extend(neighbours(inner));
    let own = inner.config.store_id;
    stores.remove(&own);
    for store in stores {
        let (transport, monitor) = (Arc::clone(&inner.transport), Arc::clone(monitor));
        task::spawn_on(
            &inner.handle,
            async move { probe(&*transport, &monitor, own, store).await },
        );
    }
}

/// Another voter of a Region that is led here.
pub(super) struct Successor {
    peer: u64,
    store: u64,
    /// The last entry that it is known to have.
    matched: Option<u64>,
}

impl<M: StateMachine> Region<M> {
    /// If this replica leads, asks the healthy voter with the longest log to campaign now.
    async fn ask_to_take_over(&self, monitor: &Monitor, why: Ineligible) {
        let Some((metrics, voters)) = self.successors() else { return };
        let is_healthy = |store| monitor.status(store).is_some_and(|status| status.is_eligible);
        let Some(to) = voters.iter().find(|voter| is_healthy(voter.store)) else { return };
        // A follower that lacks entries would lose without a third voter.
        let is_behind = to.matched < metrics.last_log_index;
        if !(is_behind && self.published.is_relay.load(Ordering::Acquire)) {
            self.ask_to_campaign(&metrics, to, why.why()).await;
        }
    }

    /// The other voters, the longest log first. `None` unless this replica leads and may ask them
    /// to campaign: reads by lease rely on nobody being elected early, should it recover.
    pub(super) fn successors(&self) -> Option<(Metrics, Vec<Successor>)> {
        let raft = self.raft.get().filter(|_| self.published.leads() && self.lease.is_none())?;
        let metrics = raft.metrics().borrow_watched().clone();
        let members = &metrics.membership_config;
        let others = members.voter_ids().filter(|peer| *peer != self.peer).filter_map(|peer| {
            let matched = metrics.replication.as_ref().and_then(|peers| *peers.get(&peer)?);
            let store = members.get_node(&peer)?.store;
            Some(Successor { peer, store, matched: matched.map(|id| id.index) })
        });
        let mut voters: Vec<Successor> = others.collect();
        voters.sort_by_key(|voter| Reverse(voter.matched));
        Some((metrics, voters))
    }

    /// Asks a voter to campaign now, past this replica's own Raft group.
    pub(super) async fn ask_to_campaign(&self, metrics: &Metrics, to: &Successor, why: &str) {
        self.published.events.hands_over(metrics.current_term, to.peer, why);
        let request = wire::transfer_out(&TransferLeaderRequest::new(metrics.vote, to.peer, None));
        let link = self.sender.link(to.peer, to.store);
        if let Err(error) = link.ask(MessageKind::TransferLeader, request).await {
            tracing::debug!(region = self.id, %error, "the leader transfer request was not \
                acknowledged");
        }
    }
}
