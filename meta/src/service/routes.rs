//! Who has what, for stores.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::meta::Name;

use crate::api;
use crate::cluster::Settings;
use crate::decide::levels;
use crate::records::Records;
use crate::reports::Reports;

/// What tells routes apart: the term, the newest record of a Region or of the cluster, the number
/// of changes of leaders, the stores' addresses, and which stores are up.
pub(super) fn version(records: &Records, reports: &Reports, term: u64, up: &[u64]) -> String {
    let is_of_routes = |name: &Name| matches!(name, Name::Region(_) | Name::Cluster);
    let of_routes = records.records().filter(|(name, _)| is_of_routes(name));
    let (count, newest) = of_routes
        .fold((0u64, 0), |(count, newest), (_, stored)| (count + 1, stored.revision.max(newest)));
    // Not the revisions of the stores' records: those change with every mark.
    let mut stores = DefaultHasher::new();
    for (id, store) in records.stores() {
        (id, &store.client_address, &store.store_address, store.left).hash(&mut stores);
    }
    up.hash(&mut stores);
    format!("{term}-{count}-{newest}-{}-{:x}", reports.version(), stores.finish())
}

/// The stores that are up, by id.
pub(super) fn up(
    records: &Records,
    reports: &Reports,
    settings: Settings,
    now: Duration,
) -> Vec<u64> {
    let silent = |id| now.saturating_sub(reports.heard(id)) >= settings.disconnected_after;
    let present = records.stores().filter(|(_, store)| !store.left);
    present.map(|(id, _)| id).filter(|id| !silent(*id) && reports.stale(*id).is_none()).collect()
}

/// All routes.
pub(super) fn routes(
    records: &Records,
    reports: &Reports,
    version: String,
    up: &[u64],
) -> api::Routes {
    let regions = records.regions().map(|region| {
        let leader = reports.leader(region.id);
        let leader = leader.filter(|id| region.peers.iter().any(|peer| peer.id == *id));
        api::Route { descriptor: region.encode().into(), leader: leader.unwrap_or(0) }
    });
    let present = records.stores().filter(|(_, store)| !store.left);
    let stores = present.map(|(id, store)| api::StoreAddress {
        id,
        client_address: store.client_address.clone(),
        store_address: store.store_address.clone(),
        is_up: up.contains(&id),
    });
    let level = level::to_field(levels::active(records));
    api::Routes { version, regions: regions.collect(), stores: stores.collect(), level }
}
