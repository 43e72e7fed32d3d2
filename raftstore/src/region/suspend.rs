//! When a replica must not lead.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use neokv_encoding::raft::PeerRole;

use super::Region;
use crate::base::task;
use crate::group::allow_campaigns;
use crate::health::monitor::{Ineligible, Monitor};
use crate::machine::StateMachine;

impl<M: StateMachine> Region<M> {
    /// Suspends the replica if its store is ineligible, or lets it lead again.
    pub(crate) fn update_suspension(&self) {
        let Some(monitor) = &self.config.monitor else { return };
        // A wrong clock destroys data. A slow disk is better than no leader at all.
        let why = monitor.ineligible();
        let why = why.filter(|why| *why == Ineligible::WrongClock || self.can_be_spared(monitor));
        self.published.suspend(why);
        // It may have the only log that can win an election. So it passes that on, without serving,
        // and then hands over. Leases rule out that transfer.
        let is_relay = why == Some(Ineligible::WrongClock)
            && self.lease.is_none()
            && !self.can_be_spared(monitor);
        self.published.is_relay.store(is_relay, Ordering::Release);
    }

    /// Keeps a replica that was just bootstrapped from campaigning for two election timeouts, so
    /// that another one becomes the first leader if it can. It still votes.
    pub(crate) fn defer_campaign(&self) {
        let Some(raft) = self.raft.get().cloned() else { return };
        let delay = self.config.election_max * 2;
        let published = Arc::clone(&self.published);
        allow_campaigns(&raft, &published, false);
        task::spawn(async move {
            tokio::time::sleep(delay).await;
            allow_campaigns(&raft, &published, true);
        });
    }

    /// Whether the other voters that are healthy make a quorum.
    fn can_be_spared(&self, monitor: &Monitor) -> bool {
        let descriptor = self.descriptor();
        let voters = || descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let is_healthy = |store| monitor.status(store).is_some_and(|status| status.is_eligible);
        let others = voters().filter(|peer| peer.id != self.peer && is_healthy(peer.store));
        others.count() > voters().count() / 2
    }
}
