//! `region list` and `region show` of a live cluster: who has the slots, who leads, what is
//! awaited.

use std::collections::BTreeSet;

use neokv_encoding::raft::Peer;
use neokv_encoding::region::Descriptor;
use neokv_meta::api::{DescribeReply, DescribedRegion, Usage};
use neokv_meta::operator::without_name;
use serde::{Serialize, Serializer};

use super::missing;
use crate::command::or_dash;
use crate::command::region::{SlotsView, peer_at};
use crate::command::slot::Serving;
use crate::error::CliError;
use crate::health::meta::SILENT_MS;
use crate::output::Answer;
use crate::output::amount::Size;
use crate::output::json::{EpochView, Number};
use crate::output::table::{Overflow, Page, Row, Table};

/// A Region, as its leader has reported it last.
#[derive(Debug)]
pub(super) struct Region {
    pub(super) descriptor: Descriptor,
    /// The leading peer; `None` if nobody has said that it leads.
    leader: Option<u64>,
    /// Whether the store of that peer has missed heartbeats, so that it may no longer lead.
    is_leader_unreachable: bool,
    bytes: u64,
    pub(super) usage: Option<Usage>,
    is_hibernating: bool,
    /// Why it would have to split and cannot; empty if that is not so.
    pub(super) unsplittable: String,
    /// Peers that have not caught up.
    pub(super) pending: BTreeSet<u64>,
    /// How far its clock is ahead of its leader's.
    pub(super) clock_ahead_ms: u64,
    /// Why it is being changed.
    pub(super) changing: Option<String>,
    /// Why a change has to wait.
    pub(super) waiting: Option<String>,
}

impl Region {
    fn new(known: &DescribeReply, region: &DescribedRegion) -> Result<Region, String> {
        let descriptor = Descriptor::decode(&region.descriptor)
            .map_err(|why| format!("failed to decode a Region descriptor: {why}"))?;
        let operator = known.operators.iter().find(|operator| operator.region == descriptor.id);
        let reason = operator.and_then(|operator| operator.operator.as_ref());
        let leader = descriptor.peers.iter().find(|peer| peer.id == region.leader);
        let store = leader.and_then(|peer| known.stores.iter().find(|it| it.id == peer.store));
        Ok(Region {
            is_leader_unreachable: store.is_some_and(|store| {
                store.silent_ms >= SILENT_MS
                    || matches!(store.state.as_str(), "disconnected" | "down")
            }),
            clock_ahead_ms: region.clock_ahead_ms,
            leader: (region.leader != 0).then_some(region.leader),
            bytes: region.bytes,
            usage: region.usage,
            is_hibernating: region.is_hibernating,
            unsplittable: region.unsplittable.clone(),
            pending: region.pending.iter().copied().collect(),
            changing: reason.map(|operator| without_name(&operator.reason, descriptor.id)),
            waiting: (!region.waiting.is_empty())
                .then(|| without_name(&region.waiting, descriptor.id)),
            descriptor,
        })
    }

    /// The store of its leader.
    pub(super) fn leader_store(&self) -> Option<u64> {
        let leads = |peer: &&Peer| Some(peer.id) == self.leader;
        self.descriptor.peers.iter().find(leads).map(|peer| peer.store)
    }

    /// `5@1` or `5@1(unreachable)`: the leading peer and its store.
    fn leader(&self) -> String {
        let mark = if self.is_leader_unreachable { "(unreachable)" } else { "" };
        let leader = self.leader.zip(self.leader_store());
        or_dash(leader.map(|(peer, store)| format!("{peer}@{store}{mark}")))
    }

    /// `5@1 6@2(behind) 7@3(learner)`.
    fn peers(&self) -> String {
        let one = |peer: &Peer| match self.pending.contains(&peer.id) {
            true => format!("{}(behind)", peer_at(peer)),
            false => peer_at(peer),
        };
        self.descriptor.peers.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    /// One of its measured numbers, if they are known.
    fn measured(&self, number: impl Fn(Usage) -> u64) -> Option<u64> {
        self.usage.map(number)
    }

    fn commands_per_second(&self) -> Option<u64> {
        self.usage?.load.map(|load| load.reads.saturating_add(load.writes))
    }

    /// The change that is under way, or why none is.
    pub(super) fn news(&self) -> String {
        let news = [self.changing.as_deref(), self.waiting.as_deref()];
        news.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

/// All Regions by their slots, and what cannot be read.
pub(super) fn read(known: &DescribeReply) -> (Vec<Region>, Vec<String>) {
    let (mut regions, mut problems) = (Vec::new(), Vec::new());
    for region in &known.regions {
        match Region::new(known, region) {
            Ok(region) => regions.push(region),
            Err(problem) => problems.push(problem),
        }
    }
    regions.sort_by_key(|region| (region.descriptor.slots.start, region.descriptor.id));
    (regions, problems)
}

/// Who serves a slot. After a split two Regions may have it for a moment: the one with the greater
/// version is right.
pub(super) fn serving(known: &DescribeReply) -> impl Fn(u16) -> Option<Serving> {
    let (regions, _) = read(known);
    move |slot| {
        let has = |region: &&Region| region.descriptor.slots.contains(slot);
        let region =
            regions.iter().filter(has).max_by_key(|region| region.descriptor.epoch.version)?;
        let leader = region.leader_store();
        let store = known.stores.iter().find(|store| Some(store.id) == leader);
        let address = store.and_then(|store| store.store.as_ref());
        Some(Serving {
            id: Number(region.descriptor.id),
            leader_store: leader.map(Number),
            client_address: address.map(|store| store.client_address.clone()),
        })
    }
}

/// A Region in JSON.
#[derive(Serialize)]
struct RegionView {
    id: Number,
    slots: SlotsView,
    epoch: EpochView,
    state: &'static str,
    /// The leading peer; null if none is known.
    leader: Option<Number>,
    peers: Vec<PeerView>,
    bytes: Number,
    /// Of keys and values before compression; this and the next two are null if not known.
    data_bytes: Option<Number>,
    keys: Option<Number>,
    commands_per_second: Option<Number>,
    is_hibernating: bool,
    /// Why it is being changed; null if it is not.
    changing: Option<String>,
    /// Why a change has to wait; null if none does.
    waiting: Option<String>,
    /// Whether the store of `leader` has missed heartbeats.
    is_leader_unreachable: bool,
}

/// A peer of the Region.
#[derive(Serialize)]
struct PeerView {
    id: Number,
    store: Number,
    role: &'static str,
    /// Whether it lacks entries that the leader has.
    is_behind: bool,
}

impl From<&Region> for RegionView {
    fn from(region: &Region) -> RegionView {
        let Descriptor { id, slots, epoch, peers, state } = &region.descriptor;
        let peer = |peer: &Peer| PeerView {
            id: Number(peer.id),
            store: Number(peer.store),
            role: peer.role.name(),
            is_behind: region.pending.contains(&peer.id),
        };
        RegionView {
            id: Number(*id),
            slots: (*slots).into(),
            epoch: (*epoch).into(),
            state: state.name(),
            leader: region.leader.map(Number),
            peers: peers.iter().map(peer).collect(),
            bytes: Number(region.bytes),
            data_bytes: region.measured(|usage| usage.size).map(Number),
            keys: region.measured(|usage| usage.keys).map(Number),
            commands_per_second: region.commands_per_second().map(Number),
            is_hibernating: region.is_hibernating,
            changing: region.changing.clone(),
            waiting: region.waiting.clone(),
            is_leader_unreachable: region.is_leader_unreachable,
        }
    }
}

/// All Regions of a cluster.
#[derive(Debug)]
pub(super) struct Regions {
    regions: Vec<Region>,
    problems: Vec<String>,
    /// Stores that must have joined before the first Regions are made.
    wanted: u32,
}

impl Regions {
    pub(super) fn new(known: &DescribeReply) -> Regions {
        let (regions, problems) = read(known);
        let wanted = known.cluster.as_ref().map_or(0, |cluster| cluster.replicas);
        Regions { regions, problems, wanted }
    }
}

/// `{regions: […]}`.
impl Serialize for Regions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct View {
            regions: Vec<RegionView>,
        }
        View { regions: self.regions.iter().map(RegionView::from).collect() }.serialize(serializer)
    }
}

impl Answer for Regions {
    const SCHEMA: &'static str = "cluster-region-list";
    const ROWS: Option<&'static str> = Some("regions");

    fn page(&self, page: &mut Page) {
        if self.regions.is_empty() && self.problems.is_empty() {
            page.text(&format!(
                "The cluster has no Regions yet. They are created once {} stores have joined.",
                self.wanted
            ));
            return;
        }
        let row = |region: &Region| {
            let descriptor = &region.descriptor;
            Row::new(vec![
                descriptor.id.to_string(),
                descriptor.slots.to_string(),
                descriptor.epoch.to_string(),
                region.leader(),
                region.peers(),
                Size(region.measured(|usage| usage.size).unwrap_or(region.bytes)).to_string(),
                region.news(),
            ])
        };
        let rows = self.regions.iter().map(row).collect();
        let titles = vec![">Region", "slots", "epoch", "leader", "peers", ">size", "changes"];
        page.table(&Table { titles, rows, overflow: Overflow::Wrap });
        page.blank();
        match self.regions.iter().filter(|region| region.leader.is_none()).count() {
            0 => {}
            1 => page.text("1 Region has no leader; its slots are unavailable."),
            more => {
                page.text(&format!("{more} Regions have no leader; their slots are unavailable."))
            }
        }
        if self.regions.iter().any(|region| region.is_leader_unreachable) {
            page.text(
                "unreachable: the last known leader's store has missed heartbeats. Run neoctl \
                 doctor for details.",
            );
        }
        page.dim("epoch: version-conf_ver · leader, peers: peer@store · behind: lagging replica");
        page.dim("size: uncompressed estimate, excluding the last few seconds of writes");
        for problem in &self.problems {
            page.problem(problem);
        }
    }

    fn is_negative(&self) -> bool {
        self.regions.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}

/// One Region.
#[derive(Debug)]
pub(super) struct OneRegion(Region);

impl OneRegion {
    /// The Region with this id.
    pub(super) fn find(known: &DescribeReply, id: u64) -> Result<OneRegion, CliError> {
        let (regions, _) = read(known);
        let ids: Vec<u64> = regions.iter().map(|region| region.descriptor.id).collect();
        let found = regions.into_iter().find(|region| region.descriptor.id == id);
        found
            .map(OneRegion)
            .ok_or_else(|| missing("Region", id, ids.into_iter(), "neoctl region list"))
    }
}

/// As an element of the list.
impl Serialize for OneRegion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RegionView::from(&self.0).serialize(serializer)
    }
}

impl Answer for OneRegion {
    const SCHEMA: &'static str = "cluster-region-show";

    fn page(&self, page: &mut Page) {
        let region = &self.0;
        let Descriptor { id, slots, epoch, state, .. } = &region.descriptor;
        page.heading(&format!("Region {id}"));
        page.facts(&[
            ("slots", format!("{slots} ({})", slots.len()), "one contiguous range of keys"),
            (
                "epoch",
                epoch.to_string(),
                "version: splits and merges; conf_ver: membership changes",
            ),
            ("state", state.name().into(), "a Region is unavailable while it merges"),
            ("leader", region.leader(), "peer@store; serves reads and writes"),
            ("peers", region.peers(), "replicas; writes commit on a quorum"),
            ("size", or_dash(region.measured(|it| it.size).map(Size)), "uncompressed estimate"),
            ("files", Size(region.bytes).to_string(), "estimated size on the leader's disk"),
            ("keys", or_dash(region.measured(|it| it.keys)), "across all namespaces"),
            ("load", or_dash(region.commands_per_second()), "recent commands per second"),
            (
                "idle",
                if region.is_hibernating { "yes" } else { "no" }.into(),
                "an idle Region hibernates until the next write",
            ),
            ("changes", or_dash(Some(region.news()).filter(|news| !news.is_empty())), ""),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::PeerRole;
    use neokv_encoding::region::{Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;
    use neokv_meta::api::DescribedStore;

    use super::*;
    use crate::output::paint::Paint;

    #[test]
    fn a_leader_on_a_dead_store_is_marked() {
        let descriptor = Descriptor {
            id: 4,
            slots: SlotRange::ALL,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: vec![Peer { id: 5, store: 1, role: PeerRole::Voter }],
            state: RegionState::Normal,
        };
        for (state, silent_ms, is_dead) in
            [("up", 900, false), ("up", SILENT_MS, true), ("disconnected", 2000, true)]
        {
            let store =
                DescribedStore { id: 1, state: state.into(), silent_ms, ..Default::default() };
            let region = DescribedRegion {
                descriptor: descriptor.encode().into(),
                leader: 5,
                ..Default::default()
            };
            let known =
                DescribeReply { stores: vec![store], regions: vec![region], ..Default::default() };
            let (regions, mut page) =
                (Regions::new(&known), Page::new(usize::MAX, Paint::new(false)));
            regions.page(&mut page);
            assert_eq!(page.finish().contains("5@1(unreachable)"), is_dead);
            let json = serde_json::to_value(&regions).unwrap();
            assert_eq!(json["regions"][0]["is_leader_unreachable"], is_dead);
        }
    }
}
