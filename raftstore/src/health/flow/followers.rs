//! The backlogs that followers report to their leader.
//!
//! A follower acknowledges an entry long before it has applied it. If all of them fell far behind,
//! none could take over. So the leader goes at the pace of its fastest quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A follower that has not answered for this long is not part of the quorum.
const VALID_FOR: Duration = Duration::from_secs(1);

/// Bytes of a follower's log that are not applied, at 0% and at 100% of debt.
pub(crate) const UNAPPLIED_BYTES: (u64, u64) = (32 << 20, 256 << 20);

/// The debts of one Region's followers, in percent.
#[derive(Debug, Default)]
pub(crate) struct FollowerDebts {
    /// While no follower has a debt, nothing is recorded.
    has_any: AtomicBool,
    by_peer: Mutex<BTreeMap<u64, (u8, Instant)>>,
}

impl FollowerDebts {
    /// Records a follower's answer.
    #[inline]
    pub(crate) fn report(&self, peer: u64, percent: u8) {
        if percent > 0 || self.has_any.load(Ordering::Relaxed) {
            let (mut by_peer, now) = (self.by_peer.lock(), Instant::now());
            by_peer.insert(peer, (percent, now));
            by_peer.retain(|_, (_, at)| now - *at < VALID_FOR);
            self.has_any.store(by_peer.values().any(|it| it.0 > 0), Ordering::Relaxed);
        }
    }

    /// The largest debt in the fastest quorum.
    #[inline]
    pub(crate) fn of_quorum(&self, descriptor: impl FnOnce() -> Arc<Descriptor>) -> u8 {
        if !self.has_any.load(Ordering::Relaxed) {
            return 0;
        }
        let (descriptor, by_peer) = (descriptor(), self.by_peer.lock());
        let voters = descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let needed = voters.clone().count() / 2;
        let reports = voters.filter_map(|peer| by_peer.get(&peer.id));
        let current = reports.filter(|(_, at)| at.elapsed() < VALID_FOR);
        let mut debts: Vec<u8> = current.map(|(percent, _)| *percent).collect();
        debts.sort_unstable();
        debts.into_iter().take(needed).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::Peer;
    use neokv_encoding::slot::SlotRange;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_follower_sets_the_pace_only_if_the_quorum_needs_it() {
        let role = |id| if id == 4 { PeerRole::Learner } else { PeerRole::Voter };
        let peers = (1..=4).map(|id| Peer { id, store: id, role: role(id) }).collect();
        let region =
            Arc::new(Descriptor { peers, ..crate::testing::descriptor(1, SlotRange::ALL) });
        let debts = FollowerDebts::default();
        let after = |reports: &[(u64, u8)]| {
            reports.iter().for_each(|(peer, percent)| debts.report(*peer, *percent));
            debts.of_quorum(|| Arc::clone(&region))
        };
        assert_eq!(after(&[(2, 80), (3, 0)]), 0);
        assert_eq!(after(&[(3, 30), (4, 0)]), 30);
        tokio::time::advance(VALID_FOR).await;
        assert_eq!(after(&[]), 0);
        assert_eq!(after(&[(2, 80)]), 80, "the other one is down");
    }
}
