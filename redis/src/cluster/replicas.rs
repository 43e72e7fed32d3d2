//! Replicas that the routes give to this store, or take from it. The rules are in
//! `neokv_raftstore`'s `reconcile`.

use neokv_encoding::region::Descriptor;
use neokv_meta::decide::regions::{is_merged, owners};
use neokv_raftstore::{Store, reconcile};

use super::routes::Routes;
use crate::machine::RedisMachine;

/// Makes the replicas that are missing, and removes those that nobody counts any more. To be
/// called again and again: what does not succeed is left for the next time.
pub async fn follow(store: &Store<RedisMachine>, routes: &Routes) {
    let routed: Vec<Descriptor> = routes.regions.values().map(|it| it.descriptor.clone()).collect();
    let owners = owners(&routed);
    reconcile(store, &routed, |region| is_merged(&owners, region)).await;
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::{Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;

    use super::*;
    use crate::testing::cluster::{Cluster, Wires};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_others_wait_for_the_first_peer_and_then_elect_without_it() {
        // No meta server vouches for these directories, so they would also wait for store 3 to.
        let cluster = Cluster::open_with(2, Wires::Local, false, &["--trust-directory"]).await;
        let peer = |store| Peer { id: 70 + store, store, role: PeerRole::Voter };
        let (peers, state) = ([3, 1, 2].map(peer).into(), RegionState::Normal);
        let epoch = Epoch { version: 1, conf_ver: 1 };
        let region = Descriptor { id: 7, slots: SlotRange::ALL, epoch, peers, state };
        let began = std::time::Instant::now();
        for store in [1, 2] {
            reconcile(cluster.store(store), std::slice::from_ref(&region), |_| false).await;
        }
        cluster.leader(7).await;
        assert!(began.elapsed() >= cluster.store(1).config().election_max * 2);
    }
}
