//! Whether a replica takes part in a working group, for health checks.

use neokv_encoding::raft::PeerRole;

use super::{MAX_LAG, Region};
use crate::machine::StateMachine;

/// Why a replica does not take part in a working group. Elections cause these for a moment too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// It has stopped after a failure.
    Stopped,
    /// It may not vote: its directory has not passed the staleness check.
    Fenced,
    /// It reaches no majority of the voters.
    NoQuorum,
    /// It does not serve as leader, and hears from none.
    NoLeader,
    /// Much of its log is not applied.
    Replaying,
}

impl<M: StateMachine> Region<M> {
    /// The worst trouble of this replica now. It sends no message, and wakes no replica.
    pub fn trouble(&self) -> Option<Trouble> {
        let descriptor = self.descriptor();
        let voters = || descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let others = || voters().filter(|peer| peer.id != self.peer).map(|peer| peer.store);
        let monitor = self.config.monitor.as_ref();
        // A hibernating group has no heartbeats to miss, so the probes of the stores count too.
        let lost = others().filter(|store| monitor.is_some_and(|it| it.is_unreachable(*store)));
        let lost = lost.count();
        let has_leader =
            if self.published.leads() { self.is_serving() } else { self.is_in_contact() };
        Some(if self.stopped().is_some() {
            Trouble::Stopped
        } else if self.config.fence.as_ref().is_some_and(|fence| !fence.is_confirmed(others())) {
            Trouble::Fenced
        } else if (lost > 0 && lost * 2 >= voters().count()) || self.has_lost_quorum() {
            Trouble::NoQuorum
        } else if !has_leader {
            Trouble::NoLeader
        } else if self.last_index().saturating_sub(self.published.applied_index()) > MAX_LAG {
            Trouble::Replaying
        } else {
            return None;
        })
    }
}
