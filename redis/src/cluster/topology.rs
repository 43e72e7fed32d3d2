//! Which Regions and nodes a cluster has: by the routes, and by what this store knows better.
//!
//! Routes are a second old. Of the Regions that have a replica here this store knows the leader and
//! the shape at once, so for those it asks the replica, as long as that is informed. When a Region
//! has just been split the two may overlap: each slot is the newer one's. Who owns which slots is
//! worked out once for each version of the routes and of the shapes here; leaders are always asked.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::SlotRange;
use neokv_meta::decide::regions::{owner_of, owners};
use neokv_raftstore::transport::Connected;
use neokv_raftstore::{Region, Store};

use super::routes::{RouteTable, Routes};
use crate::machine::RedisMachine;
use crate::peers::topology::{NodeInfo, RegionInfo, Topology, split_address};
use crate::process::identity::node_name;

/// See the module.
pub struct ClusterTopology {
    store: Arc<Store<RedisMachine>>,
    routes: RouteTable,
    cluster: u64,
    owners: ArcSwap<Owners>,
    /// The same by the routes alone, for slots without a replica here.
    routed: ArcSwap<Owners>,
}

/// Which Region has which slots, and what that was worked out from.
#[derive(Default)]
struct Owners {
    routes: Arc<Routes>,
    here: Vec<Arc<Descriptor>>,
    slots: Vec<(SlotRange, Descriptor)>,
}

impl ClusterTopology {
    /// The topology that this store of the cluster sees.
    #[must_use]
    pub fn new(
        store: Arc<Store<RedisMachine>>,
        routes: RouteTable,
        cluster: u64,
    ) -> ClusterTopology {
        ClusterTopology {
            store,
            routes,
            cluster,
            owners: ArcSwap::default(),
            routed: ArcSwap::default(),
        }
    }

    /// The owners of the slots as of now.
    fn owners(&self) -> Arc<Owners> {
        let here = self.store.regions().into_iter().filter(|region| region.is_informed());
        self.cached(&self.owners, here.map(|region| region.descriptor()).collect())
    }

    /// The owners by the routes and these shapes: from the cache, or into it.
    fn cached(&self, cache: &ArcSwap<Owners>, here: Vec<Arc<Descriptor>>) -> Arc<Owners> {
        let (routes, known) = (self.routes.load(), cache.load_full());
        if Arc::ptr_eq(&known.routes, &routes) && known.here == here {
            return known;
        }
        let regions = newest(&routes, &here);
        let slots = owners(&regions).into_iter().map(|(slots, region)| (slots, region.clone()));
        let new = Arc::new(Owners { routes, here, slots: slots.collect() });
        cache.store(Arc::clone(&new));
        new
    }

    /// A Region that has these slots.
    fn info(&self, slots: SlotRange, region: &Descriptor, routes: &Routes) -> RegionInfo {
        // A replica that joins has no slots, and knows nothing yet.
        let here = self.store.region(region.id).filter(|region| region.is_informed());
        let here = here.filter(|here| !here.descriptor().slots.is_empty());
        let leader = match &here {
            Some(here) => self.leader_of(here),
            None => self.routed_leader(region, routes),
        };
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let stores = voters.map(|peer| peer.store);
        RegionInfo {
            id: region.id,
            slots,
            epoch: region.epoch,
            leader,
            followers: stores.filter(|store| Some(*store) != leader).collect(),
            is_led_here: leader == Some(self.store.id()),
            is_here: here.is_some(),
        }
    }

    /// The store that leads a Region without a replica here. In place of one that is unreachable
    /// this names a voter that is not, until a successor is known: it can wait for the election.
    fn routed_leader(&self, region: &Descriptor, routes: &Routes) -> Option<u64> {
        let routed = || routes.regions.get(&region.id)?.leader;
        let leader = self.routes.claimant(region.id).or_else(routed)?;
        let monitor = self.store.config().monitor.as_ref();
        let Some(monitor) = monitor.filter(|monitor| monitor.is_unreachable(leader)) else {
            return Some(leader);
        };
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let mut stores = voters.map(|peer| peer.store);
        stores.find(|store| monitor.status(*store).is_some()).or(Some(leader))
    }

    /// The store that leads a Region, as its replica here knows it.
    fn leader_of(&self, region: &Region<RedisMachine>) -> Option<u64> {
        if region.is_serving() { Some(self.store.id()) } else { region.leader_store() }
    }
}

/// Of every Region the newest descriptor: that of the routes, or that of the replica here.
fn newest(routes: &Routes, here: &[Arc<Descriptor>]) -> Vec<Descriptor> {
    let mut known: BTreeMap<u64, &Descriptor> =
        routes.regions.iter().map(|(id, route)| (*id, &route.descriptor)).collect();
    let mut parents = Vec::new();
    for region in here {
        let is_newer = |routed: &&Descriptor| {
            let (here, routed) = (region.epoch, routed.epoch);
            (here.version, here.conf_ver) >= (routed.version, routed.conf_ver)
        };
        if known.get(&region.id).is_none_or(is_newer) {
            let routed = known.insert(region.id, region);
            // Until the child of a split has started, its slots go by the parent's route.
            parents.extend(routed.filter(|routed| routed.slots.end > region.slots.end));
        }
    }
    known.into_values().chain(parents).cloned().collect()
}

impl Topology for ClusterTopology {
    fn refresh(&self) {
        self.routes.mark_stale();
    }

    fn regions(&self) -> Vec<RegionInfo> {
        let Owners { routes, slots, .. } = &*self.owners();
        slots.iter().map(|(slots, region)| self.info(*slots, region, routes)).collect()
    }

    fn region_of_slot(&self, slot: u16) -> Option<RegionInfo> {
        if let Some(region) = self.store.region_of_slot(slot).filter(|region| region.is_informed())
        {
            let descriptor = region.descriptor();
            return Some(self.info(descriptor.slots, &descriptor, &self.routes.load()));
        }
        let Owners { routes, slots, .. } = &*self.cached(&self.routed, Vec::new());
        let owner = owner_of(slots, slot)?;
        Some(self.info(owner.slots, owner, routes))
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        let routes = self.routes.load();
        let applied = || self.store.regions().iter().map(|region| region.applied_index()).sum();
        // Routes that stand still do not tell that a store has come back.
        let monitor = self.store.config().monitor.as_ref().filter(|_| self.routes.is_outdated());
        let is_back = |store| monitor.is_some_and(|monitor| monitor.status(store).is_some());
        let nodes = routes.stores.iter().map(|(id, store)| {
            let is_here = *id == self.store.id();
            NodeInfo {
                store: *id,
                id: node_name(self.cluster, *id),
                address: split_address(&store.client_address),
                is_up: is_here || store.is_up || is_back(*id),
                applied: if is_here { applied() } else { 0 },
            }
        });
        nodes.collect()
    }

    fn address(&self, store: u64) -> Option<String> {
        self.routes.load().stores.get(&store).map(|route| route.client_address.clone())
    }

    fn store_address(&self, client_address: &str) -> Option<String> {
        let routes = self.routes.load();
        // A new store may have the address of one that is lost. It has the greater id.
        let found = routes.stores.values().rfind(|store| store.client_address == client_address);
        found.map(|store| store.store_address.clone())
    }

    fn connections(&self) -> Vec<Connected> {
        self.store.connections()
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::epoch::Epoch;
    use neokv_encoding::raft::Peer;
    use neokv_encoding::region::RegionState;
    use neokv_meta::api;

    use super::super::routes::Route;
    use super::*;
    use crate::node::{Deployment, Node};
    use crate::testing::stores::{settings, stop_region};

    fn region(id: u64, start: u16, end: u16, version: u64) -> Descriptor {
        let (slots, epoch) = (SlotRange { start, end }, Epoch { version, conf_ver: 1 });
        Descriptor { id, slots, epoch, peers: Vec::new(), state: RegionState::Normal }
    }

    fn routes(regions: &[Descriptor]) -> Routes {
        let route =
            |region: &Descriptor| (region.id, Route { descriptor: region.clone(), leader: None });
        Routes { regions: regions.iter().map(route).collect(), ..Routes::default() }
    }

    #[test]
    fn of_each_region_the_newest_shape_counts() {
        let routes = routes(&[region(1, 0, 100, 1), region(2, 100, 200, 5)]);
        // Region 1 was split here a moment ago; the replica of Region 2 lags behind.
        let here = [region(1, 0, 50, 2), region(3, 50, 100, 2), region(2, 100, 300, 4)];
        let found = newest(&routes, &here.map(Arc::new));
        let slots: Vec<_> = owners(&found)
            .into_iter()
            .map(|(slots, region)| (slots.start, slots.end, region.id))
            .collect();
        assert_eq!(slots, [(0, 50, 1), (50, 100, 3), (100, 200, 2)]);
    }

    #[tokio::test]
    async fn of_a_region_whose_replica_here_has_stopped_the_routes_tell() {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::open(settings(&dir, &[]), Deployment::standalone(1)).await.unwrap();
        let store = &node.context().store;
        let peer = |id| Peer { id, store: id, role: PeerRole::Voter };
        let descriptor = Descriptor { peers: vec![peer(1), peer(2)], ..region(1, 0, 16384, 1) };
        let route = api::Route { descriptor: descriptor.encode().into(), leader: 2 };
        let routes = RouteTable::open(dir.path());
        let message = api::Routes { regions: vec![route], ..api::Routes::default() };
        routes.replace(&message).await.unwrap();

        let topology = ClusterTopology::new(Arc::clone(store), routes, 1);
        let seen = || {
            let (of_slot, all) = (topology.region_of_slot(7).unwrap(), topology.regions());
            assert_eq!(all.first(), Some(&of_slot));
            (of_slot.leader, of_slot.is_here)
        };
        assert_eq!(seen(), (Some(1), true));
        assert!(Arc::ptr_eq(&topology.owners(), &topology.owners()), "worked out once");
        stop_region(store, "a").await;
        assert_eq!(seen(), (Some(2), false));
        drop(topology);
        node.stop().await;
    }

    #[test]
    fn addresses_are_taken_apart() {
        assert_eq!(split_address("db.example:7000"), Some(("db.example".to_owned(), 7000)));
        assert_eq!(split_address("[::1]:7000"), Some(("::1".to_owned(), 7000)));
        assert_eq!(split_address("nowhere"), None);
    }
}
