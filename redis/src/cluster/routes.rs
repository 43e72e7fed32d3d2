//! Who has what, as the meta servers have said it last.
//!
//! [`Routes`] never change; new ones take their place in the [`RouteTable`], which every reader
//! loads without a lock. They are kept for the next start ([`KeptFile`]), so that a store that
//! starts while no meta server answers finds the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use neokv_encoding::DecodeError;
use neokv_encoding::level;
use neokv_encoding::region::Descriptor;
use neokv_meta::api;
use neokv_raftstore::transport::grpc::Addresses;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::kept::KeptFile;

/// Name of the file in the data directory.
pub const FILE: &str = neokv_meta::owner::ROUTES_FILE;

/// How long routes count as current after a heartbeat. There is one every second.
const CURRENT: Duration = Duration::from_secs(2);

/// Every Region and every store of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// Another one for other routes; empty for none.
    pub version: String,
    /// The Regions by their ids.
    pub regions: BTreeMap<u64, Route>,
    /// The stores by their ids.
    pub stores: BTreeMap<u64, StoreRoute>,
}

/// One Region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// As its leader has reported it last.
    pub descriptor: Descriptor,
    /// The store that leads it, if that is known.
    pub leader: Option<u64>,
}

/// One store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreRoute {
    /// Where Redis clients reach it, as `host:port`.
    pub client_address: String,
    /// Where other stores reach it, as `host:port`.
    pub store_address: String,
    /// Whether it was heard of lately.
    pub is_up: bool,
}

impl Routes {
    /// The routes of a message.
    ///
    /// # Errors
    /// A descriptor cannot be read.
    pub fn read(message: &api::Routes) -> Result<Routes, DecodeError> {
        let region = |route: &api::Route| {
            let descriptor = Descriptor::decode(&route.descriptor)?;
            let leader = descriptor.peers.iter().find(|peer| peer.id == route.leader);
            let leader = leader.map(|peer| peer.store);
            Ok((descriptor.id, Route { descriptor, leader }))
        };
        let store = |address: &api::StoreAddress| {
            let store = StoreRoute {
                client_address: address.client_address.clone(),
                store_address: address.store_address.clone(),
                is_up: address.is_up,
            };
            (address.id, store)
        };
        Ok(Routes {
            version: message.version.clone(),
            regions: message.regions.iter().map(region).collect::<Result<_, DecodeError>>()?,
            stores: message.stores.iter().map(store).collect(),
        })
    }
}

/// A store's own word that it leads a Region. The later term compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) term: u64,
    pub(super) store: u64,
}

/// The newest routes. Clones share them.
#[derive(Clone, Debug)]
pub struct RouteTable {
    routes: Arc<ArcSwap<Routes>>,
    /// The same as they are kept, to apply changes to.
    message: Arc<Mutex<api::Routes>>,
    level: Arc<AtomicU32>,
    is_stale: Arc<AtomicBool>,
    /// When the meta servers last answered a heartbeat.
    confirmed: Arc<Mutex<Option<Instant>>>,
    /// By Region, for those whose routed leader is in doubt.
    claims: Arc<ArcSwap<BTreeMap<u64, Claim>>>,
    file: KeptFile,
}

impl RouteTable {
    /// The routes that were kept in this data directory, or none. Reads a file.
    #[must_use]
    pub fn open(dir: &Path) -> RouteTable {
        let file = KeptFile::new(dir, FILE);
        let kept = file.load::<api::Routes>();
        let level = Arc::new(AtomicU32::new(kept.as_ref().map_or(0, |kept| kept.level)));
        let kept = kept.and_then(|message| Routes::read(&message).ok());
        // They may be old: the first heartbeat brings the newest, whatever their version.
        let routes = kept.map(|routes| Routes { version: String::new(), ..routes });
        let routes = Arc::new(ArcSwap::from_pointee(routes.unwrap_or_default()));
        let (message, is_stale, confirmed, claims) = Default::default();
        RouteTable { routes, message, level, is_stale, confirmed, claims, file }
    }

    /// Notes that the meta servers have no newer routes.
    pub(super) fn confirm(&self) {
        *self.confirmed.lock() = Some(Instant::now());
    }

    /// Whether they have not said so lately.
    pub(super) fn is_outdated(&self) -> bool {
        self.confirmed.lock().is_none_or(|at| at.elapsed() > CURRENT)
    }

    /// The store that claims to lead a Region whose route is in doubt.
    pub(super) fn claimant(&self, region: u64) -> Option<u64> {
        self.claims.load().get(&region).map(|claim| claim.store)
    }

    /// Keeps the latest claim to each of the `doubtful` Regions, and forgets all others.
    pub(super) fn update_claims(
        &self,
        doubtful: &BTreeSet<u64>,
        new: impl IntoIterator<Item = (u64, Claim)>,
    ) {
        let mut claims = BTreeMap::clone(&self.claims.load());
        for (region, claim) in new {
            claims.entry(region).and_modify(|known| *known = claim.max(*known)).or_insert(claim);
        }
        claims.retain(|region, _| doubtful.contains(region));
        self.claims.store(Arc::new(claims));
    }

    /// Asks for a heartbeat soon, which brings newer routes.
    pub(super) fn mark_stale(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Whether that was asked for since the last call.
    pub(super) fn take_stale(&self) -> bool {
        self.is_stale.swap(false, Ordering::Relaxed)
    }

    /// The format level that was active when the newest routes were made.
    #[must_use]
    pub fn level(&self) -> u32 {
        level::of_field(self.level.load(Ordering::Acquire))
    }

    /// The newest routes.
    #[must_use]
    pub fn load(&self) -> Arc<Routes> {
        self.routes.load_full()
    }

    /// New routes take the place of the old ones, or change them.
    ///
    /// # Errors
    /// They cannot be read, and the old ones stay.
    pub async fn replace(&self, message: &api::Routes) -> Result<(), DecodeError> {
        let whole = match message.changes_since.is_empty() {
            true => message.clone(),
            false => with_changes(&self.message.lock(), message)?,
        };
        self.routes.store(Arc::new(Routes::read(&whole)?));
        self.level.store(whole.level, Ordering::Release);
        self.message.lock().clone_from(&whole);
        self.file.keep(&whole).await;
        Ok(())
    }
}

/// The routes `old` after `changes`.
fn with_changes(old: &api::Routes, changes: &api::Routes) -> Result<api::Routes, DecodeError> {
    if old.version != changes.changes_since {
        return Err(DecodeError::Invalid {
            what: "routes",
            why: "the update is based on a different routing table version",
        });
    }
    let mut regions = BTreeMap::new();
    for route in old.regions.iter().chain(&changes.regions) {
        regions.insert(Descriptor::decode(&route.descriptor)?.id, route.clone());
    }
    changes.removed.iter().for_each(|id| drop(regions.remove(id)));
    let regions = regions.into_values().collect();
    Ok(api::Routes {
        regions,
        changes_since: String::new(),
        removed: Vec::new(),
        ..changes.clone()
    })
}

/// Where the transport finds the other stores.
impl Addresses for RouteTable {
    fn address(&self, store: u64) -> Option<String> {
        let routes = self.routes.load();
        routes.stores.get(&store).map(|route| route.store_address.clone())
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::epoch::Epoch;
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::RegionState;
    use neokv_encoding::slot::SlotRange;

    use super::*;

    fn message() -> api::Routes {
        let peer = |id, store| Peer { id, store, role: PeerRole::Voter };
        let descriptor = Descriptor {
            id: 7,
            slots: SlotRange::ALL,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: vec![peer(71, 1), peer(72, 2)],
            state: RegionState::Normal,
        };
        let route = api::Route { descriptor: descriptor.encode().into(), leader: 72 };
        let store = api::StoreAddress {
            id: 2,
            client_address: "c:1".into(),
            store_address: "s:2".into(),
            is_up: true,
        };
        api::Routes {
            version: "v".into(),
            regions: vec![route],
            stores: vec![store],
            ..Default::default()
        }
    }

    #[test]
    fn a_leader_is_known_by_its_store() {
        let routes = Routes::read(&message()).unwrap();
        assert_eq!(routes.regions[&7].leader, Some(2));
        let mut message = message();
        message.regions[0].leader = 0;
        assert_eq!(Routes::read(&message).unwrap().regions[&7].leader, None);
        message.regions[0].descriptor = vec![1].into();
        assert!(Routes::read(&message).is_err());
    }

    #[tokio::test]
    async fn routes_are_kept_for_the_next_start_and_asked_for_again() {
        let dir = tempfile::tempdir().unwrap();
        let table = RouteTable::open(dir.path());
        assert_eq!(*table.load(), Routes::default());
        table.replace(&message()).await.unwrap();
        assert_eq!(table.address(2).as_deref(), Some("s:2"));
        let again = RouteTable::open(dir.path());
        assert_eq!((again.address(2).as_deref(), again.address(3)), (Some("s:2"), None));
        assert_eq!(again.load().version, "", "the first heartbeat asks for the newest");
        std::fs::write(dir.path().join(FILE), b"damage").unwrap();
        assert_eq!(*RouteTable::open(dir.path()).load(), Routes::default());
    }

    #[test]
    fn the_claim_of_the_latest_term_holds_while_the_route_is_in_doubt() {
        let dir = tempfile::tempdir().unwrap();
        let table = RouteTable::open(dir.path());
        for (term, store, leader) in [(5, 2, 2), (4, 3, 2), (6, 1, 1)] {
            table.update_claims(&[7].into(), [(7, Claim { term, store })]);
            assert_eq!(table.claimant(7), Some(leader));
        }
        table.update_claims(&[].into(), []);
        assert_eq!(table.claimant(7), None);
    }

    #[tokio::test]
    async fn changes_apply_to_the_routes_that_they_name() {
        let dir = tempfile::tempdir().unwrap();
        let table = RouteTable::open(dir.path());
        table.replace(&message()).await.unwrap();
        let changes = |since: &str, version: &str, removed| api::Routes {
            version: version.into(),
            changes_since: since.into(),
            regions: Vec::new(),
            removed,
            ..message()
        };
        table.replace(&changes("v", "w", vec![])).await.unwrap();
        assert_eq!(RouteTable::open(dir.path()).load().regions[&7].leader, Some(2));
        assert!(table.replace(&changes("v", "x", vec![7])).await.is_err());
        table.replace(&changes("w", "x", vec![7])).await.unwrap();
        assert!(table.load().regions.is_empty());
    }
}
