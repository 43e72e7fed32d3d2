//! Who has what, for stores.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::meta::Name;

use crate::api;
use crate::cluster::Settings;
use crate::decide::levels;
use crate::records::Records;
use crate::reports::Reports;

/// For so many versions of the routes a store gets only what has changed since.
const KEPT: usize = 256;

/// The newest routes, and which Regions changed from each of the last versions to the next.
#[derive(Debug, Default)]
pub(super) struct RouteLog {
    /// Without the Regions.
    head: api::Routes,
    regions: BTreeMap<u64, api::Route>,
    changes: VecDeque<(String, Vec<u64>)>,
}

impl RouteLog {
    /// Brings the routes up to date.
    pub(super) fn update(&mut self, records: &Records, reports: &Reports, term: u64, up: &[u64]) {
        let version = version(records, reports, term, up);
        if version != self.head.version {
            let mut new = routes(records, reports, version, up);
            let ids = records.regions().map(|region| region.id);
            let regions = ids.zip(std::mem::take(&mut new.regions)).collect();
            self.replace(new, regions);
        }
    }

    fn replace(&mut self, head: api::Routes, regions: BTreeMap<u64, api::Route>) {
        let old = std::mem::replace(&mut self.regions, regions);
        let changed = self.regions.iter().filter(|(id, route)| old.get(id) != Some(route));
        let removed = old.keys().filter(|id| !self.regions.contains_key(id));
        let ids = changed.map(|(id, _)| id).chain(removed).copied().collect();
        self.changes.push_back((std::mem::replace(&mut self.head, head).version, ids));
        self.changes.drain(..self.changes.len().saturating_sub(KEPT));
    }

    /// What a store lacks that has the routes of version `known`.
    pub(super) fn news(&self, known: &str) -> Option<api::Routes> {
        if known == self.head.version {
            return None;
        }
        let since = self.changes.iter().position(|(version, _)| version == known);
        let Some(since) = since.filter(|_| !known.is_empty()) else {
            let regions = self.regions.values().cloned().collect();
            return Some(api::Routes { regions, ..self.head.clone() });
        };
        let mut news = api::Routes { changes_since: known.to_owned(), ..self.head.clone() };
        let changed: BTreeSet<&u64> =
            self.changes.range(since..).flat_map(|(_, ids)| ids).collect();
        for id in changed {
            match self.regions.get(id) {
                Some(route) => news.regions.push(route.clone()),
                None => news.removed.push(*id),
            }
        }
        Some(news)
    }
}

/// What tells routes apart: the term, the newest record of a Region or of the cluster, the number
/// of changes of leaders, the stores' addresses, and which stores are up.
fn version(records: &Records, reports: &Reports, term: u64, up: &[u64]) -> String {
    let is_of_routes = |name: &Name| matches!(name, Name::Region(1..) | Name::Cluster);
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
fn routes(records: &Records, reports: &Reports, version: String, up: &[u64]) -> api::Routes {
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
    api::Routes {
        version,
        regions: regions.collect(),
        stores: stores.collect(),
        level,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_gets_what_has_changed_since_its_routes() {
        let mut log = RouteLog::default();
        for (version, leaders) in [("a", &[1, 2, 3][..]), ("b", &[1, 9, 3]), ("c", &[1, 9])] {
            let route = |leader: &u64| api::Route { leader: *leader, ..Default::default() };
            let head = api::Routes { version: version.into(), ..Default::default() };
            log.replace(head, (1..).zip(leaders.iter().map(route)).collect());
        }
        let news = |known| {
            let news = log.news(known)?;
            let leaders: Vec<u64> = news.regions.iter().map(|route| route.leader).collect();
            Some((news.changes_since, leaders, news.removed))
        };
        assert_eq!(news("c"), None);
        assert_eq!(news("b"), Some(("b".into(), vec![], vec![3])));
        assert_eq!(news("a"), Some(("a".into(), vec![9], vec![3])));
        for known in ["", "unknown"] {
            assert_eq!(news(known), Some((String::new(), vec![1, 9], vec![])));
        }
    }
}
