//! What stores have reported lately: in the memory of the leader, for nobody to keep.
//!
//! ```text
//!   store 3    heard of 0.4 s ago · 40 of 100 GiB
//!   region 7   led by peer 73 in term 12 · 1.2 GiB · peer 74 has not caught up
//! ```
//!
//! Shapes of Regions and wishes for stores are recorded; what is here changes every second and
//! comes again with the next heartbeat. So a new leader knows nothing of it at first. It counts
//! a store's silence from where the records leave off, and begins no operator before all stores
//! have reported or the silent ones count as disconnected ([`Reports::may_plan`]): else it would
//! see Regions without leaders and stores without data everywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use neokv_encoding::meta::{Name, proto};
use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;

use crate::api;
use crate::cluster::{Cluster, Region, SUSPECT_AFTER, Settings, Store, Wish};
use crate::lag::{Lag, Pending};
use crate::marks::Marks;
use crate::meters::Meters;
use crate::records::Records;

/// What a store says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct StoreReport {
    /// Size of its disk in bytes.
    pub capacity: u64,
    /// Bytes of it that are used.
    pub used: u64,
    /// Whether it refuses writes for want of space.
    pub is_full: bool,
    /// Its peers that have stopped for good.
    pub failed: BTreeSet<u64>,
}

/// What a Region's leader says of it, beside its descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RegionReport {
    /// The term in which it leads.
    pub term: u64,
    /// Its peer id.
    pub leader: u64,
    /// Bytes of data.
    pub bytes: u64,
    /// Peers that have not caught up.
    pub pending: BTreeSet<u64>,
}

/// All reports since this server leads.
#[derive(Clone, Debug, PartialEq)]
pub struct Reports {
    since: Duration,
    /// By store: for how long it had been silent when the lead began.
    pub(crate) silent_before: BTreeMap<u64, Duration>,
    stores: BTreeMap<u64, (Duration, StoreReport)>,
    regions: BTreeMap<u64, RegionReport>,
    version: u64,
    /// Absent for stores of a release before format level 3.
    health: BTreeMap<u64, api::Health>,
    /// Stores whose last start was refused, and why.
    stale: BTreeMap<u64, String>,
    /// By Region.
    clocks_ahead_ms: BTreeMap<u64, u64>,
    pub(crate) marks: Marks,
    pub(crate) lag: Lag,
    pub(crate) meters: Meters,
}

impl Eq for Reports {}

impl Reports {
    /// None yet; the lead begins now.
    pub fn since(now: Duration) -> Reports {
        Reports {
            since: now,
            silent_before: BTreeMap::new(),
            stores: BTreeMap::new(),
            regions: BTreeMap::new(),
            version: 0,
            health: BTreeMap::new(),
            stale: BTreeMap::new(),
            clocks_ahead_ms: BTreeMap::new(),
            marks: Marks::default(),
            lag: Lag::default(),
            meters: Meters::default(),
        }
    }

    /// A store was heard of.
    pub fn store(&mut self, id: u64, report: StoreReport, now: Duration) {
        self.stores.insert(id, (now, report));
        self.stale.remove(&id);
    }

    /// A store has reported its condition, or its release does not.
    pub fn set_health(&mut self, id: u64, health: Option<api::Health>) {
        let Some(mut health) = health else { return drop(self.health.remove(&id)) };
        // The entries that stay name the witnesses that the store waits for.
        let witnessed = health.witnessed.extract_if(.., |seen| seen.mark.is_some());
        let others = witnessed.filter_map(|seen| Some((seen.store, seen.mark?)));
        for (store, mark) in others.chain(health.mark.take().map(|mark| (id, mark))) {
            self.marks.report(store, id, mark);
        }
        health.active_peers.sort_unstable();
        self.health.insert(id, health);
    }

    /// The last condition that a store has reported, without the marks.
    pub fn health(&self, id: u64) -> Option<&api::Health> {
        self.health.get(&id)
    }

    /// A store's start was refused. It counts as down until it reports again.
    pub fn set_stale(&mut self, id: u64, why: String) {
        self.stale.insert(id, why);
    }

    /// Why a store's last start was refused, if it was.
    pub fn stale(&self, id: u64) -> Option<&str> {
        self.stale.get(&id).map(String::as_str)
    }

    /// The leader of a Region has reported how its replicas, its clock and its load are.
    pub fn progress(
        &mut self,
        region: &Descriptor,
        led: &api::LedRegion,
        settings: &Settings,
        now: Duration,
    ) {
        if self.regions.get(&region.id).is_some_and(|known| known.term > led.term) {
            return;
        }
        self.clocks_ahead_ms.insert(region.id, led.clock_ahead_ms);
        self.meters.region(region, led, now);
        // A store that is silent is dealt with as a whole.
        let heard = |store| self.stores.get(&store).map(|(heard, _)| now.saturating_sub(*heard));
        let reports = |store| heard(store).is_some_and(|ago| ago < settings.disconnected_after);
        let peers = region.peers.iter();
        let pending = peers.filter(|peer| led.pending.contains(&peer.id) && reports(peer.store));
        let pending = pending
            .map(|peer| Pending { peer, is_unreachable: led.unreachable.contains(&peer.id) });
        self.lag.report((region.id, led.bytes), pending, settings, now);
    }

    /// How far the clock of a Region is ahead of its leader's.
    pub fn clock_ahead_ms(&self, region: u64) -> u64 {
        self.clocks_ahead_ms.get(&region).copied().unwrap_or(0)
    }

    /// A leader has reported its Region. One of an earlier term than is known counts for nothing:
    /// it was replaced. True if another peer leads than before.
    pub fn region(&mut self, id: u64, report: RegionReport) -> bool {
        let known = self.regions.get(&id);
        if known.is_some_and(|known| known.term > report.term) {
            return false;
        }
        let is_news = known.is_none_or(|known| known.leader != report.leader);
        self.regions.insert(id, report);
        self.version += u64::from(is_news);
        is_news
    }

    /// Forgets the Regions that are not recorded.
    pub(crate) fn forget_merged(&mut self, records: &Records) {
        let exists = |id: u64| records.revision(Name::Region(id)) != 0;
        self.regions.retain(|id, _| exists(*id));
        self.clocks_ahead_ms.retain(|id, _| exists(*id));
        self.meters.retain(exists);
        self.lag.retain(exists);
    }

    /// Grows whenever another peer leads a Region.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The peer that leads a Region, if it has reported.
    pub fn leader(&self, region: u64) -> Option<u64> {
        self.regions.get(&region).map(|report| report.leader)
    }

    /// Whether a store has reported since this server leads.
    pub fn has_heard(&self, store: u64) -> bool {
        self.stores.contains_key(&store)
    }

    /// When a store was last heard of.
    pub fn heard(&self, store: u64) -> Duration {
        let before = self.silent_before.get(&store).copied().unwrap_or_default();
        self.stores.get(&store).map_or(self.since.saturating_sub(before), |(heard, _)| *heard)
    }

    /// The last time at which a store may have run. One that earlier leaders found silent may have
    /// returned during the election.
    pub(crate) fn maybe_alive_at(&self, store: u64) -> Duration {
        self.heard(store).max(self.since)
    }

    /// Whether enough is known to begin operators.
    pub fn may_plan(&self, records: &Records, settings: &Settings, now: Duration) -> bool {
        if now.saturating_sub(self.since) >= settings.disconnected_after {
            return true;
        }
        let mut present = records.stores().filter(|(_, store)| !store.left);
        let has_led = |id| self.regions.contains_key(&id);
        let is_disconnected = |id| {
            now.saturating_sub(self.maybe_alive_at(id)) >= SUSPECT_AFTER
                && now.saturating_sub(self.heard(id)) >= settings.disconnected_after
        };
        present.all(|(id, _)| self.has_heard(id) || is_disconnected(id))
            && records.regions().all(|region| has_led(region.id))
    }

    /// The cluster as of now: what is recorded, what was reported, and what is wanted.
    pub fn cluster(&self, records: &Records, settings: Settings) -> Cluster {
        let present = records.stores().filter(|(_, store)| !store.left);
        let stores = present.map(|(id, store)| (id, self.store_of(id, store, records, &settings)));
        let stores = stores.collect();
        let regions = records.regions().map(|descriptor| {
            let report = self.regions.get(&descriptor.id).cloned().unwrap_or_default();
            // The peer may have gone since it reported.
            let is_peer = descriptor.peers.iter().any(|peer| peer.id == report.leader);
            let leader = is_peer.then_some(report.leader);
            let RegionReport { bytes, pending, .. } = report;
            (descriptor.id, Region { descriptor, leader, bytes, pending })
        });
        let stopped = self.stores.values().flat_map(|(_, report)| &report.failed).copied();
        let regions: BTreeMap<u64, Region> = regions.collect();
        let usage =
            regions.iter().filter_map(|(id, it)| Some((*id, self.meters.usage(&it.descriptor)?)));
        Cluster {
            stores,
            usage: usage.collect(),
            cpu: self.meters.cpu(),
            regions,
            busy: records.busy_regions().collect(),
            failed: stopped.chain(self.lag.failed(false)).collect(),
            lagging: self.lag.failed(true).collect(),
            has_indexes: self.health.values().any(|it| it.has_indexes),
            indexed: self.health.values().flat_map(|it| &it.indexed_peers).copied().collect(),
            avoided: self.lag.avoided(),
            settings,
        }
    }

    /// How many Regions have been reported.
    pub(crate) fn region_count(&self) -> usize {
        self.regions.len()
    }

    /// Whether a store reports something that the rules must see to at once.
    pub(crate) fn has_trouble(&self) -> bool {
        self.stores.iter().any(|(id, (_, report))| {
            let is_ineligible = self.health(*id).is_some_and(|it| !it.ineligible.is_empty());
            report.is_full || !report.failed.is_empty() || is_ineligible
        })
    }

    /// Whether each Region of a store has a majority with space. Otherwise a full store keeps its
    /// leaders, which refuse writes: other leaders would use up what a majority has in reserve.
    fn can_spare(&self, store: u64, records: &Records) -> bool {
        let is_full = |store| self.stores.get(&store).is_some_and(|(_, report)| report.is_full);
        records.regions().all(|region| {
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            let stores: Vec<u64> = voters.map(|peer| peer.store).collect();
            let full = stores.iter().filter(|store| is_full(**store)).count();
            !stores.contains(&store) || full * 2 < stores.len()
        })
    }

    fn store_of(
        &self,
        id: u64,
        recorded: &proto::Store,
        records: &Records,
        settings: &Settings,
    ) -> Store {
        // Nothing is gained by waiting for a stale directory.
        let head_start = self.stale(id).map_or(Duration::ZERO, |_| settings.down_after);
        let report = self.stores.get(&id).map(|(_, report)| report.clone()).unwrap_or_default();
        let labels = recorded.labels.iter();
        Store {
            labels: labels.map(|label| (label.name.clone(), label.value.clone())).collect(),
            capacity: report.capacity,
            used: report.used,
            heartbeat: self.heard(id).saturating_sub(head_start),
            wish: if recorded.drain { Wish::Drain } else { Wish::Serve },
            evict_leaders: recorded.evict_leaders
                || self.health(id).is_some_and(|health| !health.ineligible.is_empty())
                || (report.is_full && self.can_spare(id, records)),
        }
    }
}
