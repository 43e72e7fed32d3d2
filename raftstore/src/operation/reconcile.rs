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
//! The third row is a fallback. A peer that was removed learns of it from the others, unless all
//! who know are gone from its configuration. Peer ids are never used again, so whoever is not
//! listed at a greater conf_ver was removed for good.

use std::collections::BTreeSet;

use neokv_encoding::region::{Descriptor, Epoch};
use neokv_encoding::slot::SLOTS;

use crate::base::error::StoreError;
use crate::machine::StateMachine;
use crate::store::Store;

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

/// Creates the replicas that the `routed` descriptors give to a store, and removes those that they
/// no longer count. `is_merged` is as for [`Store::destroy_merged`]. To be called again and again:
/// what does not succeed is left for the next time.
pub async fn reconcile<M: StateMachine>(
    store: &Store<M>,
    routed: &[Descriptor],
    is_merged: impl Fn(&Descriptor) -> bool,
) {
    note(store.destroy_merged(&is_merged).await);
    let ids: BTreeSet<u64> = routed.iter().map(|region| region.id).collect();
    let is_complete = covers_all_slots(routed);
    for region in store.regions() {
        let is_routed = ids.contains(&region.id());
        if is_complete && !is_routed && region.descriptor().slots.is_empty() {
            note(store.destroy(region.id()).await);
        }
    }
    for descriptor in routed.iter().filter(|region| !is_merged(region)) {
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

fn covers_all_slots(regions: &[Descriptor]) -> bool {
    let mut ranges: Vec<_> = regions.iter().map(|it| (it.slots.start, it.slots.end)).collect();
    ranges.sort_unstable();
    let extend = |covered: u16, (start, end)| (start <= covered).then_some(covered.max(end));
    ranges.into_iter().try_fold(0, extend) == Some(SLOTS)
}

/// Creates a replica of an initial Region, whose first peer gets a head start in the election. The
/// stores take turns in that place, so leaders begin balanced. Otherwise the store that creates its
/// replicas first wins most elections, and the scheduler undoes that one transfer at a time.
async fn begin<M: StateMachine>(
    store: &Store<M>,
    descriptor: &Descriptor,
) -> Result<(), StoreError> {
    let region = store.bootstrap(descriptor.clone()).await?;
    if descriptor.peers.first().is_some_and(|first| first.id != region.peer()) {
        region.defer_campaign();
    }
    Ok(())
}

/// Whether a replica here still has slots of this Region. Its log may hold the split that makes the
/// Region with all its rows, and no snapshot would fit before that anyway.
fn has_older_owner<M: StateMachine>(store: &Store<M>, region: &Descriptor) -> bool {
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

    #[test]
    fn routes_may_overlap_but_a_gap_makes_them_incomplete() {
        let covers = |ranges: &[(u16, u16)]| {
            let region = |&(start, end): &(u16, u16)| {
                let (slots, state) = (SlotRange { start, end }, RegionState::Normal);
                Descriptor { id: 7, slots, epoch: FIRST, peers: Vec::new(), state }
            };
            covers_all_slots(&ranges.iter().map(region).collect::<Vec<_>>())
        };
        assert!(covers(&[(9, SLOTS), (0, 9)]) && covers(&[(0, SLOTS), (5, 9)]));
        assert!(!covers(&[]) && !covers(&[(0, 9)]) && !covers(&[(0, 8), (9, SLOTS)]));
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
