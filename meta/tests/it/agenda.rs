//! What the leader does next: a cluster whose stores report and carry out what they are told, while
//! leaders of the meta servers come and go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use neokv_encoding::epoch::Epoch;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_meta::agenda::{Agenda, Errand};
use neokv_meta::cluster::Settings;
use neokv_meta::decide::{operators, regions, stores};
use neokv_meta::operator::{Cut, Operator, Step};
use neokv_meta::records::{Draft, Records};
use neokv_meta::reports::{RegionReport, Reports, StoreReport};

/// Records, what was reported, and the Regions as they really are.
struct Simulated {
    records: Records,
    reports: Reports,
    regions: BTreeMap<u64, Descriptor>,
    leaders: BTreeMap<u64, u64>,
    silent: BTreeSet<u64>,
    /// What stores say beside the size of their disks.
    said: BTreeMap<u64, StoreReport>,
    /// Peers that their leaders report as pending.
    pending: BTreeSet<u64>,
    /// Whether no leader does what it is told.
    is_stuck: bool,
    revision: u64,
    next_peer: u64,
    now: Duration,
}

impl Simulated {
    /// Four stores; two Regions on stores 1 to 3, led by store 1.
    fn new() -> Simulated {
        let now = Duration::from_secs(1000);
        let mut simulated = Simulated {
            records: Records::default(),
            reports: Reports::since(now),
            regions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            silent: BTreeSet::new(),
            said: BTreeMap::new(),
            pending: BTreeSet::new(),
            is_stuck: false,
            revision: 0,
            next_peer: 900,
            now,
        };
        for id in 1..=4 {
            let host = format!("host{id}");
            let store = proto::Store {
                client_address: format!("{host}:1"),
                store_address: format!("{host}:2"),
                ..Default::default()
            };
            simulated.edit(|draft| stores::announce(draft, id, store, &[])).unwrap();
        }
        for (id, start, end) in [(7, 0, 8192), (8, 8192, 16384)] {
            let peer = |store| Peer { id: id * 10 + store, store, role: PeerRole::Voter };
            let region = Descriptor {
                id,
                slots: SlotRange { start, end },
                epoch: Epoch { version: 1, conf_ver: 1 },
                peers: (1..=3).map(peer).collect(),
                state: RegionState::Normal,
            };
            simulated.leaders.insert(id, id * 10 + 1);
            simulated.regions.insert(id, region);
        }
        simulated
    }

    fn edit<T>(
        &mut self,
        decide: impl FnOnce(&mut Draft<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        let before = self.records.clone();
        let mut draft = Draft::new(&before);
        let decided = decide(&mut draft)?;
        self.revision += 1;
        for change in draft.into_write().changes {
            let name: Name = change.name.parse().unwrap();
            let stored = |record| Stored { revision: self.revision, record };
            self.records.set(name, change.record.map(stored));
        }
        Ok(decided)
    }

    /// Every store that is not silent reports, and so do the leaders on it.
    fn report(&mut self) {
        for store in (1..=4).filter(|id| !self.silent.contains(id)).collect::<Vec<_>>() {
            let said = self.said.get(&store).cloned().unwrap_or_default();
            let report = StoreReport { capacity: 1 << 40, used: said.used.max(1 << 20), ..said };
            self.reports.store(store, report, self.now);
        }
        for region in self.regions.clone().into_values() {
            let leader = self.leaders[&region.id];
            let store = region.peers.iter().find(|peer| peer.id == leader).unwrap().store;
            if !self.silent.contains(&store) {
                let pending = self.pending.clone();
                let report = RegionReport { term: 1, leader, bytes: 1 << 20, pending };
                self.reports.region(region.id, report);
                self.edit(|draft| regions::report(draft, &region)).unwrap();
            }
        }
    }

    /// One look, and what follows from it.
    fn tick(&mut self) -> Agenda {
        self.now += Duration::from_secs(1);
        self.report();
        let settings = Settings { tolerance: 2, ..Settings::default() };
        let agenda = Agenda::new(&self.records, &self.reports, &settings, self.now);
        for region in agenda.end.keys() {
            self.edit(|draft| operators::end(draft, *region)).unwrap();
        }
        for operator in &agenda.begin {
            self.edit(|draft| operators::begin(draft, operator)).unwrap();
        }
        for errand in &agenda.send {
            self.carry_out(errand);
        }
        agenda
    }

    /// A Region's leader does what it is told.
    fn carry_out(&mut self, errand: &Errand) {
        if self.is_stuck {
            return;
        }
        let region = self.regions.get_mut(&errand.region).unwrap();
        if let Step::TransferLeader { store } = errand.step {
            let next = region.peers.iter().find(|peer| peer.store == store).unwrap();
            self.leaders.insert(errand.region, next.id);
            return;
        }
        errand.step.apply(&mut region.peers).unwrap();
        for peer in region.peers.iter_mut().filter(|peer| peer.id == 0) {
            peer.id = self.next_peer;
            self.next_peer += 1;
        }
        region.epoch.conf_ver += 1;
    }

    /// The meta servers have another leader: it knows the records, and nothing else.
    fn fail_over(&mut self) {
        self.reports = Reports::since(self.now);
    }

    fn stores_of(&self, region: u64) -> BTreeSet<u64> {
        self.regions[&region].peers.iter().map(|peer| peer.store).collect()
    }
}

#[test]
fn a_store_that_is_lost_is_replaced_whoever_leads_meanwhile() {
    for fail_over_every in [0, 1, 2, 3, 5] {
        let mut simulated = Simulated::new();
        simulated.tick();
        simulated.silent.insert(3);
        // Half an hour later it is down. Replicas go to store 4, one step with each look.
        let (mut ticks, mut fail_overs) = (0, 0);
        while [7, 8].iter().any(|id| simulated.stores_of(*id).contains(&3)) {
            simulated.tick();
            ticks += 1;
            let is_under_way = simulated.records.operators().next().is_some();
            if fail_over_every > 0 && is_under_way && ticks % fail_over_every == 0 {
                simulated.fail_over();
                fail_overs += 1;
            }
            // A new leader would have to wait until the store counts as down again, but for the
            // operators that are recorded.
            assert!(ticks < 1900, "it ends: {:?}", simulated.regions);
        }
        assert_eq!(fail_overs > 0, fail_over_every > 0);
        for id in [7, 8] {
            assert_eq!(simulated.stores_of(id), BTreeSet::from([1, 2, 4]));
        }
        assert!(ticks > 1700, "not before it is down: {ticks}");
    }
}

#[test]
fn an_operator_is_recorded_before_its_first_step_is_sent() {
    let mut simulated = Simulated::new();
    simulated.tick();
    simulated.edit(|draft| stores::wish(draft, 2, stores::Wish::Drain)).unwrap();
    let begun = loop {
        let agenda = simulated.tick();
        if let Some(operator) = agenda.begin.first() {
            assert!(agenda.send.iter().all(|errand| errand.region != operator.region));
            break operator.clone();
        }
    };
    assert_eq!(operators::running(&simulated.records).first(), Some(&begun));
    let agenda = simulated.tick();
    assert!(agenda.send.iter().any(|errand| errand.region == begun.region), "{agenda:?}");
    // It goes on to its end, and the store is empty.
    while simulated.records.operators().next().is_some() || simulated.stores_of(7).contains(&2) {
        simulated.tick();
    }
    simulated.edit(|draft| stores::leave(draft, 2)).unwrap();
}

#[test]
fn a_region_is_held_up_no_longer_than_its_steps_need() {
    for (wish, seconds) in [
        (stores::Wish::EvictLeaders, 60),
        // Add, promote, lead, remove; a Region has a megabyte here.
        (stores::Wish::Drain, 600 + 3 * 60),
    ] {
        let mut simulated = Simulated::new();
        simulated.tick();
        simulated.is_stuck = true;
        simulated.edit(|draft| stores::wish(draft, 1, wish)).unwrap();
        let begun = simulated.tick();
        assert!(begun.begin.iter().any(|operator| operator.region == 7), "{begun:?}");
        let mut ticks = 1;
        let ended = loop {
            if let Some(why) = simulated.tick().end.remove(&7) {
                break why;
            }
            ticks += 1;
        };
        assert_eq!((ended.as_str(), ticks), ("timed out", seconds));
    }
}

#[test]
fn a_new_leader_plans_when_it_has_heard_of_all() {
    let mut simulated = Simulated::new();
    simulated.tick();
    let settings = Settings::default();
    let plans = |simulated: &Simulated| {
        simulated.reports.may_plan(&simulated.records, &settings, simulated.now)
    };
    assert!(plans(&simulated));
    simulated.fail_over();
    assert!(!plans(&simulated));
    simulated.silent.insert(2);
    simulated.report();
    assert!(!plans(&simulated), "store 2 is missing");
    simulated.now += settings.disconnected_after;
    assert!(plans(&simulated));
    simulated.fail_over();
    simulated.silent.clear();
    simulated.report();
    assert!(plans(&simulated));
}

#[test]
fn a_leader_that_was_replaced_reports_in_vain() {
    let mut reports = Reports::since(Duration::ZERO);
    let report = |term, leader| RegionReport { term, leader, ..Default::default() };
    assert!(reports.region(7, report(4, 71)));
    assert!(!reports.region(7, report(4, 71)));
    assert_eq!(reports.version(), 1);
    assert!(reports.region(7, report(5, 72)));
    assert!(!reports.region(7, report(4, 71)));
    assert_eq!((reports.leader(7), reports.version()), (Some(72), 2));
}

/// Steps of a newer release, or damage.
#[test]
fn an_operator_that_cannot_be_read_ends() {
    let mut simulated = Simulated::new();
    simulated.tick();
    let strange = proto::Operator { steps: vec![proto::Step { kind: None }], ..Default::default() };
    simulated
        .edit(|draft| {
            draft.put(Name::Operator(7), Kind::Operator(strange));
            Ok(())
        })
        .unwrap();
    let agenda = simulated.tick();
    assert_eq!(agenda.end[&7], "this release does not support this type of scheduling operator");
    assert!(simulated.records.operator(7).is_none());
}

#[test]
fn a_replica_that_has_failed_is_replaced_although_its_store_runs() {
    let mut simulated = Simulated::new();
    simulated.said.entry(3).or_default().failed.insert(73);
    let begun = simulated.tick().begin;
    assert_eq!(begun[0].reason, "region 7: the replica on store 3 has failed; remove it");
    (0..10).for_each(|_| drop(simulated.tick()));
    let peers = simulated.regions[&7].peers.iter().map(|peer| (peer.id, peer.role));
    assert_eq!(peers.collect::<Vec<_>>(), [71, 72, 900].map(|id| (id, PeerRole::Voter)));
}

#[test]
fn a_replica_that_has_failed_stays_while_no_store_can_take_a_new_one() {
    let mut simulated = Simulated::new();
    simulated.said.entry(3).or_default().failed.insert(73);
    for store in [3, 4] {
        simulated.said.entry(store).or_default().used = 1 << 40;
    }
    (0..10).for_each(|_| drop(simulated.tick()));
    assert!(simulated.regions[&7].peers.iter().any(|peer| peer.id == 73));
}

#[test]
fn full_stores_keep_their_leaders_if_they_are_a_majority() {
    let mut simulated = Simulated::new();
    for store in [1, 2] {
        simulated.said.entry(store).or_default().is_full = true;
    }
    simulated.report();
    let cluster = simulated.reports.cluster(&simulated.records, Default::default());
    assert!(cluster.stores.values().all(|store| !store.evict_leaders));
}

#[test]
fn a_store_whose_disk_is_full_leads_nothing() {
    let mut simulated = Simulated::new();
    simulated.said.entry(1).or_default().is_full = true;
    (0..5).for_each(|_| drop(simulated.tick()));
    assert!(simulated.leaders.values().all(|peer| peer % 10 != 1), "{:?}", simulated.leaders);
}

#[test]
fn an_operator_ends_when_the_store_that_it_needs_is_silent() {
    let mut simulated = Simulated::new();
    simulated.is_stuck = true;
    simulated.edit(|draft| stores::wish(draft, 2, stores::Wish::Drain)).unwrap();
    assert_eq!(simulated.tick().begin[0].steps[0], Step::AddLearner { store: 4 });
    simulated.silent.insert(4);
    let ended = (0..30).find_map(|_| simulated.tick().end.remove(&7));
    assert_eq!(ended.unwrap(), "store 4 has been disconnected for 20 s");
}

#[test]
fn a_leader_transfer_that_fails_goes_to_another_voter() {
    let mut simulated = Simulated::new();
    simulated.is_stuck = true;
    simulated.said.entry(1).or_default().is_full = true;
    assert_eq!(simulated.tick().begin[0].steps, [Step::TransferLeader { store: 2 }]);
    (simulated.pending, simulated.is_stuck) = (BTreeSet::from([72]), false);
    (0..3).for_each(|_| drop(simulated.tick()));
    assert_eq!(simulated.leaders[&7], 73);
}

#[test]
fn a_split_that_is_stuck_makes_way_for_an_eviction() {
    let mut simulated = Simulated::new();
    simulated.is_stuck = true;
    simulated.report();
    let Descriptor { epoch, peers, .. } = simulated.regions[&7].clone();
    let (steps, reason) = (vec![Step::Split { cut: Cut::BySize }], "a test".to_owned());
    let deadline = simulated.now + Duration::from_secs(15);
    let split = Operator { region: 7, epoch, peers, steps, deadline, reason };
    simulated.edit(|draft| operators::begin(draft, &split)).unwrap();
    simulated.said.entry(1).or_default().is_full = true;
    assert_eq!(simulated.tick().end[&7], "store 1 is evicting its leaders");
    let next = simulated.tick().begin.remove(0);
    assert!(next.region == 7 && matches!(next.steps[..], [Step::TransferLeader { .. }]));
}

#[test]
fn a_move_keeps_the_old_replica_until_the_new_one_has_its_indexes() {
    for ending in ["the backfill ends", "a voter falls silent", "the time is over"] {
        let mut simulated = Simulated::new();
        let indexed = |peers: Vec<u64>| {
            Some(neokv_meta::api::Health {
                has_indexes: true,
                indexed_peers: peers,
                ..Default::default()
            })
        };
        // The old replicas are backfilling one of their indexes too.
        simulated.reports.set_health(2, indexed(Vec::new()));
        simulated.tick();
        simulated.edit(|draft| stores::wish(draft, 2, stores::Wish::Drain)).unwrap();
        // Longer than a move without indexes may take.
        (0..1000).for_each(|_| drop(simulated.tick()));
        assert_eq!(simulated.stores_of(7), BTreeSet::from([1, 2, 3, 4]));
        let why = &simulated.tick().waiting[&7];
        assert_eq!(why, "the replica on store 4 is backfilling search indexes");

        let mut seconds = 30;
        match ending {
            "the backfill ends" => simulated.reports.set_health(4, indexed((900..910).collect())),
            "a voter falls silent" => drop(simulated.silent.insert(3)),
            _ => seconds = 400,
        }
        (0..seconds).for_each(|_| drop(simulated.tick()));
        assert_eq!(simulated.stores_of(7), BTreeSet::from([1, 3, 4]), "{ending}");
    }
}
