//! Replicas that the routes give to this store, or take from it.
//!
//! | the routes say | here is | then |
//! | --- | --- | --- |
//! | a peer of a Region is here, both parts of its epoch are 1 | nothing | the Region begins here |
//! | a peer of any other Region is here | nothing | an empty replica, which the leader fills |
//! | the Region has no peer here, at a greater conf_ver | a replica | it is removed |
//! | a newer Region has its first slot | a replica | it is removed, once no merge here needs it |
//! | nothing of a Region | an empty replica | it is removed: the Region was merged |
//!
//! The third row is a fallback. A peer that was removed learns of it from the others
//! (`raftstore`), unless all who know are gone from its configuration. Peer ids are never used
//! again, so whoever is not listed at a greater conf_ver was removed for good.

use neokv_encoding::region::{Descriptor, Epoch};
use neokv_encoding::slot::SLOTS;
use neokv_meta::decide::regions::{is_merged, owners};
use neokv_raftstore::{Store, StoreError};

use super::routes::Routes;
use crate::machine::RedisMachine;

/// Both parts of a Region's epoch before anybody has changed it.
const FIRST: Epoch = Epoch { version: 1, conf_ver: 1 };

/// What is to be done for one Region.
#[derive(Debug, PartialEq, Eq)]
enum Change<'r> {
    /// It begins here as everywhere else.
    Begin(&'r Descriptor),
    /// This peer joins it.
    Join { region: u64, peer: u64 },
    /// The replica here goes.
    Remove { region: u64 },
}

/// Makes the replicas that are missing, and removes those that nobody counts any more. To be
/// called again and again: what does not succeed is left for the next time.
pub async fn follow(store: &Store<RedisMachine>, routes: &Routes) {
    let routed: Vec<Descriptor> = routes.regions.values().map(|it| it.descriptor.clone()).collect();
    let owners = owners(&routed);
    note(store.destroy_merged(|region| is_merged(&owners, region)).await);
    let is_complete = owners.iter().map(|(slots, _)| slots.len()).sum::<u16>() == SLOTS;
    for region in store.regions() {
        let is_routed = routes.regions.contains_key(&region.id());
        if is_complete && !is_routed && region.descriptor().slots.is_empty() {
            note(store.destroy(region.id()).await);
        }
    }
    for descriptor in routed.iter().filter(|region| !is_merged(&owners, region)) {
        let here = store.region(descriptor.id).map(|region| {
            let conf_ver = region.descriptor().epoch.conf_ver;
            (region.peer(), conf_ver)
        });
        note(match change(descriptor, store.id(), here) {
            Some(Change::Begin(descriptor)) => begin(store, descriptor).await,
            Some(Change::Join { region, peer }) if !has_older_owner(store, descriptor) => {
                store.create_empty(region, peer).await.map(drop)
            }
            Some(Change::Remove { region }) => store.destroy(region).await,
            Some(Change::Join { .. }) | None => continue,
        });
    }
}

/// Creates a replica of an initial Region, whose first peer gets a head start in the election. The
/// stores take turns in that place, so leaders begin balanced. Otherwise the store that creates its
/// replicas first wins most elections, and the scheduler undoes that one transfer at a time.
async fn begin(store: &Store<RedisMachine>, descriptor: &Descriptor) -> Result<(), StoreError> {
    let region = store.bootstrap(descriptor.clone()).await?;
    if descriptor.peers.first().is_some_and(|first| first.id != region.peer()) {
        region.defer_campaign();
    }
    Ok(())
}

/// Whether a replica here still has slots of this Region. Its log may hold the split that makes the
/// Region with all its rows, and no snapshot would fit before that anyway.
fn has_older_owner(store: &Store<RedisMachine>, region: &Descriptor) -> bool {
    store.regions().iter().map(|other| other.descriptor()).any(|other| {
        let shares = other.slots.start < region.slots.end && region.slots.start < other.slots.end;
        shares && other.epoch.version < region.epoch.version
    })
}

fn note(outcome: Result<(), StoreError>) {
    match outcome {
        Ok(()) => {}
        // It was here and was removed; the routes have not heard of it yet. Or a split has just
        // made it.
        Err(error @ StoreError::Create { .. }) => {
            tracing::debug!(%error, "skipped creating a replica")
        }
        Err(error) => tracing::warn!(%error, "failed to create or remove a replica"),
    }
}

/// What is to be done for a Region; `here` is the peer that is on this store, with the conf_ver
/// that it knows.
fn change(region: &Descriptor, store: u64, here: Option<(u64, u64)>) -> Option<Change<'_>> {
    let mine = region.peers.iter().find(|peer| peer.store == store);
    match (mine, here) {
        (Some(_), None) if region.epoch == FIRST => Some(Change::Begin(region)),
        (Some(peer), None) => Some(Change::Join { region: region.id, peer: peer.id }),
        (_, Some((peer, conf_ver))) => {
            let is_listed = region.peers.iter().any(|listed| listed.id == peer);
            let is_gone = !is_listed && region.epoch.conf_ver > conf_ver;
            is_gone.then_some(Change::Remove { region: region.id })
        }
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::RegionState;
    use neokv_encoding::slot::SlotRange;

    use super::*;
    use crate::testing::cluster::{Cluster, Wires};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_others_wait_for_the_first_peer_and_then_elect_without_it() {
        let cluster = Cluster::open(2, Wires::Local, false).await;
        let peer = |store| Peer { id: 70 + store, store, role: PeerRole::Voter };
        let (peers, state) = ([3, 1, 2].map(peer).into(), RegionState::Normal);
        let region = Descriptor { id: 7, slots: SlotRange::ALL, epoch: FIRST, peers, state };
        let began = std::time::Instant::now();
        for store in [1, 2] {
            begin(cluster.store(store), &region).await.unwrap();
        }
        cluster.leader(7).await;
        assert!(began.elapsed() >= cluster.store(1).config().election_max * 2);
    }

    #[test]
    fn replicas_come_and_go_with_the_routes() {
        let region = |conf_ver, peers: &[(u64, u64)]| {
            let peer =
                |(id, store): &(u64, u64)| Peer { id: *id, store: *store, role: PeerRole::Voter };
            Descriptor {
                id: 7,
                slots: SlotRange::ALL,
                epoch: Epoch { version: 1, conf_ver },
                peers: peers.iter().map(peer).collect(),
                state: RegionState::Normal,
            }
        };
        let first = region(1, &[(71, 1), (72, 2)]);
        assert_eq!(change(&first, 1, None), Some(Change::Begin(&first)));
        assert_eq!(change(&first, 3, None), None);
        assert_eq!(change(&first, 1, Some((71, 1))), None);
        let grown = region(3, &[(71, 1), (73, 3)]);
        assert_eq!(change(&grown, 3, None), Some(Change::Join { region: 7, peer: 73 }));
        // Peer 72 was replaced, and has not heard of it.
        assert_eq!(change(&grown, 2, Some((72, 1))), Some(Change::Remove { region: 7 }));
        // One that the routes have not heard of yet.
        assert_eq!(change(&grown, 4, Some((74, 4))), None);
        // A later peer takes the place of an earlier one on the same store: first that goes.
        let back = region(5, &[(71, 1), (75, 2)]);
        assert_eq!(change(&back, 2, Some((72, 1))), Some(Change::Remove { region: 7 }));
    }
}
