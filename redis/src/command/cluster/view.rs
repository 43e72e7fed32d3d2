//! The cluster as it appears to one client: who serves which slots.
//!
//! Made from what the [`Topology`](crate::peers::topology::Topology) knows at one instant, in one
//! pass over its Regions:
//!
//! ```text
//! Region 1  [0, 100)    led by store 2, followed by 1 and 3  ─┐   nodes    2: leads 0-99 200-299
//! Region 2  [100, 200)  led by store 1, followed by 2 and 3   ├─▶          1: leads 100-199
//! Region 3  [200, 300)  led by store 2, followed by 1 and 3  ─┘            3: leads nothing
//!                                                                 served   the Regions that are
//!                                                                          led, in this order
//! ```

use std::collections::BTreeMap;

use neokv_encoding::slot::{SLOTS, SlotRange};

use crate::command::declare::SessionCx;
use crate::peers::topology::{NodeInfo, RegionInfo};

/// The cluster as it appears to one client.
pub(super) struct ClusterView {
    /// Every known node.
    pub nodes: Vec<NodeView>,
    /// Every Region that has a node to send clients to, in the order of the slots.
    pub served: Vec<Served>,
    /// Largest descriptor version: it grows with every change of the slots.
    pub epoch: u64,
    /// Slots that some Region has, led or not.
    pub assigned: u32,
    /// Slots whose leader is known and up.
    slots_ok: u32,
    /// Whether the node that answers is ready.
    is_ready: bool,
}

/// One node, with what it serves.
pub(super) struct NodeView {
    pub id: String,
    pub ip: String,
    pub port: u16,
    /// The node that answers.
    pub is_here: bool,
    pub is_up: bool,
    pub applied: u64,
    /// Slots that it leads, in order, neighbours joined.
    pub slots: Vec<SlotRange>,
    /// Whether it follows another node in some Region.
    pub follows: bool,
}

/// The slots of a Region, and who has them. Nodes are positions in [`ClusterView::nodes`].
pub(super) struct Served {
    pub slots: SlotRange,
    pub leader: usize,
    pub followers: Vec<usize>,
}

/// The nodes as a client may see them. A log index would count the writes of all for a tenant.
pub(crate) fn visible_nodes(cx: &SessionCx<'_>) -> Vec<NodeInfo> {
    let mut nodes = cx.host.topology().nodes();
    if cx.session.is_tenant() {
        nodes.iter_mut().for_each(|node| node.applied = 0);
    }
    nodes
}

impl ClusterView {
    pub fn of(cx: &SessionCx<'_>) -> ClusterView {
        let (topology, local) = (cx.host.topology(), cx.session.client.local);
        let regions = topology.regions();
        let nodes = visible_nodes(cx);
        let readiness = &cx.host.services().admin.readiness;
        // A leader that has lost its quorum is still up, and still shown as the leader.
        let unserved = readiness.unserved();
        let is_up = |store| nodes.iter().any(|node| node.store == store && node.is_up);
        let lost = regions.iter().filter(|it| unserved.contains(&it.id));
        let lost = lost.filter(|region| region.leader.is_some_and(is_up));
        let lost: u32 = lost.map(|region| u32::from(region.slots.len())).sum();
        let here = (local.ip().to_canonical().to_string(), local.port());
        let view = ClusterView::new(regions, nodes, &cx.host.identity().node, here);
        let is_ready = readiness.outages(cx.host.schema()).is_empty();
        ClusterView { slots_ok: view.slots_ok.saturating_sub(lost), is_ready, ..view }
    }

    /// The view of a client that came to the node `me` at the address `here`, which is therefore
    /// one that it can reach.
    pub fn new(
        mut regions: Vec<RegionInfo>,
        nodes: Vec<NodeInfo>,
        me: &str,
        here: (String, u16),
    ) -> ClusterView {
        regions.retain(|region| !region.slots.is_empty());
        regions.sort_by_key(|region| region.slots.start);
        let positions: BTreeMap<u64, usize> =
            nodes.iter().map(|node| node.store).zip(0..).collect();
        let mut nodes: Vec<NodeView> = nodes
            .into_iter()
            .map(|NodeInfo { id, address, is_up, applied, .. }| {
                let is_here = id == me;
                let (ip, port) = address.unwrap_or_else(|| here.clone());
                NodeView { id, ip, port, is_here, is_up, applied, slots: vec![], follows: false }
            })
            .collect();
        let (mut served, mut slots_ok) = (Vec::with_capacity(regions.len()), 0);
        for RegionInfo { id, slots, leader, followers, .. } in &regions {
            let known = followers.iter().filter_map(|store| positions.get(store).copied());
            let mut followers: Vec<usize> = known.collect();
            let leader = leader.and_then(|store| positions.get(&store).copied());
            if leader.and_then(|at| nodes.get(at)).is_some_and(|node| node.is_up) {
                slots_ok += u32::from(slots.len());
            }
            let leader = leader.or_else(|| substitute(*id, &followers, &nodes));
            followers.retain(|follower| Some(*follower) != leader);
            for follower in &followers {
                if let Some(node) = nodes.get_mut(*follower) {
                    node.follows = true;
                }
            }
            let leading = leader.and_then(|leader| Some((leader, nodes.get_mut(leader)?)));
            if let Some((leader, node)) = leading {
                append(&mut node.slots, *slots);
                served.push(Served { slots: *slots, leader, followers });
            }
        }
        ClusterView {
            nodes,
            served,
            slots_ok,
            is_ready: true,
            epoch: regions.iter().map(|region| region.epoch.version).max().unwrap_or(0),
            assigned: regions.iter().map(|region| u32::from(region.slots.len())).sum(),
        }
    }

    /// The nodes that lead any slot.
    pub fn leading(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.iter().filter(|node| !node.slots.is_empty())
    }

    /// Slots whose leader is there.
    pub fn slots_ok(&self) -> u32 {
        self.slots_ok
    }

    /// Whether this node is ready, and every slot has a leader that is there.
    pub fn is_ok(&self) -> bool {
        self.is_ready && self.slots_ok() == u32::from(SLOTS)
    }
}

/// The voter that is shown as the master of a Region whose leader is not known. Some clients reject
/// a slot map with a hole, and every voter can wait for the leader and redirect to it.
///
/// It is another node if one is up. A node that is cut off knows no leader at all: if it named
/// itself for every slot, its clients would forget the other nodes.
fn substitute(region: u64, voters: &[usize], nodes: &[NodeView]) -> Option<usize> {
    let rank = |at: &usize| nodes.get(*at).map(|node| (node.is_up, !node.is_here));
    let best = voters.iter().map(rank).max()?;
    let candidates: Vec<usize> = voters.iter().copied().filter(|at| rank(at) == best).collect();
    // Spread over the candidates, in case one of them is down and not known to be.
    let turn = usize::try_from(region).unwrap_or(0).checked_rem(candidates.len())?;
    candidates.get(turn).copied()
}

/// Appends a range that lies behind the others; one that touches the last becomes a part of it.
pub(super) fn append(ranges: &mut Vec<SlotRange>, range: SlotRange) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}
