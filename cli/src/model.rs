//! The model of a cluster: the meta servers' description, decoded once into stores and Regions.
//!
//! ```text
//!   DescribeReply ──► ClusterModel ──► commands, health rules, web console, neotui
//! ```
//!
//! The reply has encoded descriptors, states in words, and 0 or an empty text for "none". Commands
//! leave those to this module. A survey adds what the stores say themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_encoding::meta::proto;
use neokv_encoding::region::Descriptor;
use neokv_meta::api::{DescribeReply, DescribedRegion, DescribedStore};
use neokv_meta::cluster::State;
use neokv_meta::operator::without_name;

use crate::error::{CliError, missing};

/// A store sends a heartbeat every second. Tools report it after this many milliseconds without
/// one, long before the meta servers act.
pub(crate) const SILENT_MS: u64 = 5000;

/// What the meta servers know at one moment.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ClusterModel {
    /// The stores by id, including those that have left.
    pub stores: BTreeMap<u64, Store>,
    /// The Regions by id.
    pub regions: BTreeMap<u64, Region>,
    /// The running operators by Region.
    pub operators: BTreeMap<u64, proto::Operator>,
    /// The namespaces by id, without their tokens.
    pub(crate) namespaces: BTreeMap<u32, proto::Namespace>,
    /// A sentence for each Region that cannot be decoded.
    pub(crate) problems: Vec<String>,
    /// The reply itself, for its plain fields and for the libraries that take it.
    pub(crate) reply: Arc<DescribeReply>,
}

/// A store, as of its last heartbeat.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Store {
    /// Its id.
    pub id: u64,
    /// Its addresses, its labels, and whether it should be drained or lead nothing.
    pub record: proto::Store,
    /// `None` if only its record was read, or if a newer release has named the state.
    pub(crate) state: Option<State>,
    /// Its counters and its health.
    pub(crate) report: DescribedStore,
}

/// A Region, as its leader has reported it last.
#[derive(Debug)]
#[non_exhaustive]
pub struct Region {
    /// Its slots, epoch and peers.
    pub descriptor: Descriptor,
    /// Its size and load, its clock, and the peers that lag.
    pub report: DescribedRegion,
    /// The leading peer; `None` if none has reported that it leads.
    pub(crate) leader: Option<u64>,
    /// Why an operator is changing it.
    pub(crate) changing: Option<String>,
    /// Why a change has to wait.
    pub(crate) waiting: Option<String>,
}

impl From<DescribeReply> for ClusterModel {
    fn from(reply: DescribeReply) -> ClusterModel {
        ClusterModel::with_leaders(reply, &BTreeMap::new())
    }
}

impl ClusterModel {
    /// Decodes a reply. `leaders` has the leading peers, by Region, that are newer than the reply.
    pub(crate) fn with_leaders(mut reply: DescribeReply, leaders: &BTreeMap<u64, u64>) -> Self {
        let mut model = ClusterModel::default();
        model.stores.extend(reply.stores.iter().map(|it| (it.id, Store::from(it.clone()))));
        for it in &reply.operators {
            model.operators.insert(it.region, it.operator.clone().unwrap_or_default());
        }
        for it in &reply.namespaces {
            model.namespaces.insert(it.id, it.namespace.clone().unwrap_or_default());
        }
        for report in &mut reply.regions {
            match Descriptor::decode(&report.descriptor) {
                Ok(descriptor) => {
                    report.leader = leaders.get(&descriptor.id).copied().unwrap_or(report.leader);
                    model.add_region(descriptor, report.clone());
                }
                // The other Regions are still shown.
                Err(why) => {
                    model.problems.push(format!("failed to decode a Region descriptor: {why}"));
                }
            }
        }
        ClusterModel { reply: Arc::new(reply), ..model }
    }

    fn add_region(&mut self, descriptor: Descriptor, report: DescribedRegion) {
        let id = descriptor.id;
        let region = Region {
            leader: (report.leader != 0).then_some(report.leader),
            changing: self.operators.get(&id).map(|operator| without_name(&operator.reason, id)),
            waiting: (!report.waiting.is_empty()).then(|| without_name(&report.waiting, id)),
            descriptor,
            report,
        };
        self.regions.insert(id, region);
    }

    /// The cluster's id and settings; `None` before it is bootstrapped.
    pub(crate) fn cluster(&self) -> Option<&proto::Cluster> {
        self.reply.cluster.as_ref()
    }

    /// The cluster's id; `None` before it is bootstrapped.
    pub(crate) fn id(&self) -> Option<u64> {
        self.cluster().map(|cluster| cluster.id)
    }

    /// The cluster's id, if it has reached this format level.
    pub(crate) fn id_from_level(&self, level: u32) -> Option<u64> {
        self.cluster().filter(|cluster| cluster.level >= level).map(|cluster| cluster.id)
    }

    /// How many voters each Region should have.
    pub(crate) fn wanted_replicas(&self) -> usize {
        self.cluster().map_or(0, |cluster| cluster.replicas as usize)
    }

    /// The store with this id.
    pub(crate) fn store(&self, id: u64) -> Result<&Store, CliError> {
        self.stores.get(&id).ok_or_else(|| no_store(id, self.stores.keys().copied()))
    }

    /// The stores that have not left.
    pub fn present_stores(&self) -> impl Iterator<Item = &Store> {
        self.stores.values().filter(|store| !store.record.left)
    }

    /// The stores that are meant to run: not those that have left, or are drained.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Store> {
        self.present_stores().filter(|store| !store.is_drained())
    }

    /// The Region with this id.
    pub(crate) fn region(&self, id: u64) -> Result<&Region, CliError> {
        let ids = self.regions.keys().copied();
        self.regions.get(&id).ok_or_else(|| missing("Region", id, ids, "neoctl region list"))
    }

    /// The Region of a slot. After a split two may claim it, and the higher version owns it.
    pub(crate) fn region_of(&self, slot: u16) -> Option<&Region> {
        let found = self.regions.values().filter(|region| region.descriptor.slots.contains(slot));
        found.max_by_key(|region| region.descriptor.epoch.version)
    }

    /// The Regions in the order of their slots.
    pub(crate) fn regions_by_slot(&self) -> Vec<&Region> {
        let mut regions = Vec::from_iter(self.regions.values());
        regions.sort_by_key(|region| region.descriptor.slots.start);
        regions
    }

    /// The store that leads a Region.
    pub(crate) fn leader_of(&self, region: &Region) -> Option<&Store> {
        self.stores.get(&region.leader_store()?)
    }
}

/// The error for a store id that is not among the `known` ones.
pub(crate) fn no_store(id: u64, known: impl Iterator<Item = u64>) -> CliError {
    missing("store", id, known, "neoctl store list")
}

impl From<DescribedStore> for Store {
    fn from(mut report: DescribedStore) -> Store {
        use State::{Disconnected, Down, Draining, Tombstone, Up};
        // The meta servers send a state as it is displayed.
        let mut states = [Up, Disconnected, Draining, Down, Tombstone].into_iter();
        let state = states.find(|state| state.to_string() == report.state);
        Store { id: report.id, record: report.store.take().unwrap_or_default(), state, report }
    }
}

impl Store {
    /// Whether its drain has finished.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.record.drain && self.report.replicas == 0
    }

    /// Whether a meta leader has described it. Records alone have no state, leaders or disk usage.
    pub(crate) fn is_reported(&self) -> bool {
        !self.report.state.is_empty()
    }

    /// Whether its last heartbeat is at least [`SILENT_MS`] old.
    pub(crate) fn is_silent(&self) -> bool {
        self.report.silent_ms >= SILENT_MS
    }

    /// Whether the meta servers have marked it for missing heartbeats.
    pub(crate) fn is_disconnected(&self) -> bool {
        matches!(self.state, Some(State::Disconnected | State::Down))
    }

    /// Its labels by name.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        self.record.labels.iter().map(|it| (it.name.clone(), it.value.clone())).collect()
    }
}

impl Region {
    /// The store of its leader.
    pub(crate) fn leader_store(&self) -> Option<u64> {
        let leader = self.leader?;
        self.descriptor.peers.iter().find(|peer| peer.id == leader).map(|peer| peer.store)
    }

    /// The change that is in progress, and why it waits; empty if there is none.
    pub(crate) fn changes(&self) -> String {
        let reasons = self.changing.iter().chain(&self.waiting);
        reasons.map(String::as_str).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::{Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;
    use neokv_meta::api::DescribedOperator;

    use super::*;

    /// A Region that peer `id + 1` on store 1 leads, with peer `id + 2` on store 2.
    fn region(id: u64, slots: SlotRange, version: u64) -> DescribedRegion {
        let peers = [1, 2].map(|store| Peer { id: id + store, store, role: PeerRole::Voter });
        let (epoch, state) = (Epoch { version, conf_ver: 1 }, RegionState::Normal);
        let descriptor = Descriptor { id, slots, epoch, peers: peers.into(), state };
        let descriptor = descriptor.encode().into();
        DescribedRegion { descriptor, leader: id + 1, ..Default::default() }
    }

    #[test]
    fn every_state_on_the_wire_is_decoded() {
        for (word, state, is_reported) in [
            ("up", Some(State::Up), true),
            ("disconnected", Some(State::Disconnected), true),
            ("draining", Some(State::Draining), true),
            ("down", Some(State::Down), true),
            ("a tombstone", Some(State::Tombstone), true),
            ("from a newer release", None, true),
            ("", None, false),
        ] {
            let store = Store::from(DescribedStore { state: word.into(), ..Default::default() });
            assert_eq!((store.state, store.is_reported()), (state, is_reported), "{word}");
        }
    }

    #[test]
    fn regions_are_decoded_with_their_leaders_and_changes() {
        let parent = DescribedRegion {
            waiting: "region 4: no store has space".into(),
            ..region(4, SlotRange { start: 10, end: 100 }, 1)
        };
        let child = region(8, SlotRange { start: 0, end: 50 }, 2);
        let reason = "region 4: store 2 is down".to_owned();
        let operator = Some(proto::Operator { reason, ..Default::default() });
        let reply = DescribeReply {
            regions: vec![parent, child, DescribedRegion::default()],
            operators: vec![DescribedOperator { region: 4, operator }],
            ..Default::default()
        };
        let model = ClusterModel::with_leaders(reply, &[(8, 10)].into());

        let row = |it: &Region| (it.descriptor.id, it.leader_store(), it.changes());
        let changes = "store 2 is down; no store has space".to_owned();
        let rows = Vec::from_iter(model.regions_by_slot().into_iter().map(row));
        assert_eq!(rows, [(8, Some(2), String::new()), (4, Some(1), changes)]);
        let owner = |slot| model.region_of(slot).map(|it| it.descriptor.id);
        assert_eq!([49, 50, 100].map(owner), [Some(8), Some(4), None]);
        assert_eq!((model.problems.len(), model.reply.regions[1].leader), (1, 10));
    }
}
