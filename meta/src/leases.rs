//! When a change of the catalog or of a namespace binds every store.
//!
//! A store serves keys only under a **lease** on its copies of both. It renews the lease with a
//! heartbeat, or without the meta servers by asking a majority of the stores. So a change binds a
//! store once that has it, or once its lease has ended and every renewal would bring it:
//!
//! ```text
//! stored ─▶ a quorum of the stores has synced it ─▶ the leases of the others have ended ─▶ binding
//! ```
//!
//! Times are those of the monotonic clock, because a jump of the wall clock must not end a wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use neokv_encoding::raft::PeerRole;
use tokio::time::Instant;

use crate::api;
use crate::records::Records;

/// How long a lease lasts for the store that holds it.
pub const LEASE: Duration = Duration::from_secs(10);

/// How long it lasts for everyone else, whose clocks may run 5% faster.
pub const LEASE_WITH_DRIFT: Duration = Duration::from_millis(10_500);

/// What the meta leader knows of the leases. It is only in memory.
#[derive(Debug)]
pub(crate) struct Leases {
    /// The end of the leases that earlier leaders have granted.
    inherited_end: Instant,
    holders: BTreeMap<u64, Holder>,
}

/// What a store has reported last.
#[derive(Clone, Copy, Debug)]
struct Holder {
    in_effect: u64,
    synced: u64,
    /// The end of the lease that its last heartbeat got.
    end: Instant,
    /// The end of the leases that it has helped other stores to renew.
    vouched_end: Instant,
}

impl Leases {
    /// Of a leader whose term began before `now`.
    pub(crate) fn since(now: Instant) -> Leases {
        Leases { inherited_end: now + LEASE_WITH_DRIFT, holders: BTreeMap::new() }
    }

    /// Records a heartbeat, whose reply renews the store's lease.
    pub(crate) fn renew(&mut self, store: u64, copies: api::Copies, now: Instant) {
        let synced_before = self.holders.get(&store).map_or(0, |holder| holder.synced);
        let holder = Holder {
            in_effect: copies.in_effect,
            synced: copies.synced.max(synced_before),
            end: now + LEASE_WITH_DRIFT,
            vouched_end: now + Duration::from_millis(copies.vouched_ms).min(LEASE_WITH_DRIFT),
        };
        self.holders.insert(store, holder);
    }

    /// How far a version of the catalog has come. `confirmed` are stores that have synced it, even
    /// if they have not reported that yet.
    pub(crate) fn propagation(
        &self,
        records: &Records,
        version: u64,
        confirmed: &[u64],
        now: Instant,
    ) -> api::PropagationReply {
        let holder = |store| self.holders.get(&store);
        let lease_end = |store| holder(store).map_or(self.inherited_end, |it| it.end);
        let has_reported = |store| holder(store).is_some_and(|it| it.synced >= version);
        let has_synced = |store| has_reported(store) || confirmed.contains(&store);
        let obeys =
            |store| has_synced(store) || holder(store).is_some_and(|it| it.in_effect >= version);
        let quorums = Quorums::of(records);
        let missing = quorums.members.iter().copied().filter(|store| !has_synced(*store));
        let mut reply =
            api::PropagationReply { version, missing: missing.collect(), ..Default::default() };
        if !quorums.are_met(has_synced) {
            reply.is_stuck = !quorums.are_met(|store| has_synced(store) || lease_end(store) > now);
            return reply;
        }
        // A store that has just left the cluster may still be running.
        let has_lease = self.holders.iter().filter(|(_, it)| it.end > now).map(|(store, _)| store);
        let behind = quorums.members.iter().chain(has_lease).filter(|store| !obeys(**store));
        let end = behind.map(|store| lease_end(*store)).max().map_or(now, |granted_end| {
            // Any renewal by other stores has involved one of a quorum.
            if !quorums.are_met(has_reported) {
                return now + LEASE_WITH_DRIFT;
            }
            let reporters = self.holders.values().filter(|it| it.synced >= version);
            reporters.map(|it| it.vouched_end).fold(granted_end, Instant::max)
        });
        let left_ms = end.saturating_duration_since(now).as_micros().div_ceil(1000);
        reply.binding_in_ms = Some(left_ms.try_into().unwrap_or(u64::MAX));
        reply
    }
}

/// The groups of stores of which no majority may lack a change.
struct Quorums {
    /// A majority of these renews its leases without the meta servers.
    members: BTreeSet<u64>,
    /// The voters of each Region. Stores that were cut off before others joined count fewer
    /// members, and may take themselves for a majority. So they also need that of a Region.
    voters: BTreeSet<BTreeSet<u64>>,
}

impl Quorums {
    fn of(records: &Records) -> Quorums {
        let members = records.stores().filter(|(_, store)| !store.left).map(|(id, _)| id);
        let voters = records.regions().map(|region| {
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            voters.map(|peer| peer.store).collect()
        });
        Quorums { members: members.collect(), voters: voters.collect() }
    }

    /// Whether at least half of each group passes a test.
    fn are_met(&self, test: impl Fn(u64) -> bool) -> bool {
        let mut groups = self.voters.iter().chain([&self.members]);
        groups.all(|group| 2 * group.iter().filter(|store| test(**store)).count() >= group.len())
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::proto::{self, record::Kind};
    use neokv_encoding::meta::{Name, Stored};
    use neokv_encoding::raft::Peer;
    use neokv_encoding::region::{Descriptor, Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;

    use super::*;

    const VERSION: u64 = 7;
    const MINUTE: Duration = Duration::from_secs(60);

    /// This many stores, and a Region on the first three.
    fn cluster(stores: u64) -> Records {
        let stored =
            |kind| Some(Stored { revision: 1, record: proto::Record { kind: Some(kind) } });
        let mut records = Records::default();
        for id in 1..=stores {
            records.set(Name::Store(id), stored(Kind::Store(proto::Store::default())));
        }
        let region = Descriptor {
            id: 1,
            slots: SlotRange::ALL,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: (1..=3).map(|id| Peer { id, store: id, role: PeerRole::Voter }).collect(),
            state: RegionState::Normal,
        };
        let descriptor = region.encode().into();
        records.set(Name::Region(1), stored(Kind::Region(proto::Region { descriptor })));
        records
    }

    fn synced(vouched_ms: u64) -> api::Copies {
        api::Copies { in_effect: VERSION, synced: VERSION, vouched_ms }
    }

    #[test]
    fn a_change_waits_for_every_lease_that_a_silent_store_may_hold() {
        let start = Instant::now();
        let mut leases = Leases::since(start);
        let wait = |leases: &Leases, confirmed: &[u64], now| {
            leases.propagation(&cluster(3), VERSION, confirmed, now).binding_in_ms
        };
        assert_eq!(wait(&leases, &[1, 2, 3], start), Some(0));
        assert_eq!(wait(&leases, &[1], start), None);

        (1..=2).for_each(|store| leases.renew(store, synced(0), start));
        assert_eq!(wait(&leases, &[], start + LEASE), Some(500), "from an earlier leader");
        let now = start + MINUTE;
        assert_eq!(wait(&leases, &[], now), Some(0), "it has been dead for long");
        leases.renew(2, synced(4000), now);
        assert_eq!(wait(&leases, &[], now), Some(4000), "from the other stores");
        leases.renew(3, api::Copies::default(), now);
        assert_eq!(wait(&leases, &[], now), Some(10_500), "from this leader");
        leases.renew(3, api::Copies { synced: 0, ..synced(0) }, now);
        assert_eq!(wait(&leases, &[], now), Some(0), "only its disk is behind");
    }

    #[test]
    fn stores_that_have_not_reported_may_have_renewed_a_lease() {
        let start = Instant::now();
        let reply = Leases::since(start).propagation(&cluster(3), VERSION, &[1, 2], start + MINUTE);
        assert_eq!(reply.binding_in_ms, Some(10_500));
    }

    #[test]
    fn new_stores_do_not_outvote_the_replicas_of_a_region() {
        let start = Instant::now();
        let leases = Leases::since(start);
        for (now, is_stuck) in [(start, false), (start + MINUTE, true)] {
            let reply = leases.propagation(&cluster(5), VERSION, &[3, 4, 5], now);
            let missing = vec![1, 2];
            let expected =
                api::PropagationReply { version: VERSION, missing, binding_in_ms: None, is_stuck };
            assert_eq!(reply, expected);
        }
    }
}
