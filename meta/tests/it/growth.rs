//! The automatic split size, on a seeded model of a cluster whose data, load and stores change: it
//! comes to rest with few Regions, and no border comes and goes although the measurements waver.
//!
//! An operator takes one round. A store is fully busy when it leads 100,000 commands per second,
//! and an apply thread at 25,000 writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use neokv_encoding::level::{AUTOMATIC_SPLIT_SIZE, FLOOR};
use neokv_encoding::meta::proto;
use neokv_encoding::slot::SlotRange;
use neokv_meta::cluster::{Cluster, Cpu, Settings, Usage, Wish};
use neokv_meta::operator::{Cut, Step};
use neokv_meta::plan::plan;
use neokv_meta::rules::sizing::MAX_SIZE;

use crate::length::short_or_long;
use crate::support::{self, NOW};

const GIB: u64 = 1 << 30;
const SLOTS: u16 = 4096;

/// How data or load is spread: for each slot, the weight of all slots below it.
struct Spread(Vec<u64>);

impl Spread {
    /// The slots in `heavy` weigh `factor` times as much as the others.
    fn new(heavy: Range<u16>, factor: u64) -> Spread {
        let mut sums = vec![0];
        for slot in 0..SLOTS {
            sums.push(sums[usize::from(slot)] + if heavy.contains(&slot) { factor } else { 1 });
        }
        Spread(sums)
    }

    fn weight(&self, start: u16, end: u16) -> u64 {
        self.0[usize::from(end)] - self.0[usize::from(start)]
    }

    fn part(&self, total: u64, slots: SlotRange) -> u64 {
        total * self.weight(slots.start, slots.end) / self.weight(0, SLOTS)
    }

    fn middle(&self, SlotRange { start, end }: SlotRange) -> u16 {
        let is_half = |cut: &u16| self.weight(start, *cut) * 2 >= self.weight(start, end);
        (start + 1..end).find(is_half).unwrap_or(end - 1)
    }
}

struct Model {
    cluster: Cluster,
    size: u64,
    data: Spread,
    load: u64,
    heat: Spread,
    write_percent: u64,
    split_at: BTreeMap<u64, Duration>,
    /// The slots at which Regions have split or merged.
    borders: Vec<u16>,
    now: Duration,
    next_id: u64,
    random: Rng,
}

impl Model {
    /// Three stores with one empty Region, under an even load.
    fn new(seed: u64, load: u64, write_percent: u64) -> Model {
        // Shown if the test fails.
        println!("seed {seed}");
        let mut cluster = support::cluster("store 1\nstore 2\nstore 3\nregion 1: 1* 2 3");
        cluster.regions.get_mut(&1).unwrap().descriptor.slots.end = SLOTS;
        cluster.settings = settings(FLOOR, 0);
        Model {
            cluster,
            size: 0,
            data: Spread::new(0..0, 1),
            load,
            heat: Spread::new(0..0, 1),
            write_percent,
            split_at: BTreeMap::from([(1, NOW)]),
            borders: Vec::new(),
            now: NOW,
            next_id: 1000,
            random: Rng::with_seed(seed),
        }
    }

    fn measure(&mut self, noise_percent: u64) {
        let mut led: BTreeMap<u64, u64> = BTreeMap::new();
        self.cluster.usage.clear();
        for (id, region) in &self.cluster.regions {
            let slots = region.descriptor.slots;
            let [size, load] = [self.data.part(self.size, slots), self.heat.part(self.load, slots)]
                .map(|it| it * self.random.u64(100 - noise_percent..=100 + noise_percent) / 100);
            let writes = load * self.write_percent / 100;
            let (reads, apply_busy) = (load - writes, (writes / 250).min(100));
            let (hot_slot, stable_since) = (None, self.split_at[id]);
            let usage = Usage { size, keys: 1, reads, writes, apply_busy, hot_slot, stable_since };
            self.cluster.usage.insert(*id, usage);
            *led.entry(region.leader_store().unwrap()).or_default() += load;
        }
        for (id, store) in &mut self.cluster.stores {
            store.heartbeat = self.now;
            let busy = led.get(id).map_or(0, |load| (load / 1000).min(100));
            self.cluster.cpu.insert(*id, Cpu { busy, idle: 100 - busy });
        }
    }

    /// Thirty seconds. Returns whether an operator ran.
    fn round(&mut self, noise_percent: u64) -> bool {
        self.now += Duration::from_secs(30);
        self.measure(noise_percent);
        let proposals = plan(&self.cluster, &[], self.now).proposals;
        for proposal in &proposals {
            proposal.steps.iter().for_each(|step| self.carry_out(proposal.region, *step));
        }
        !proposals.is_empty()
    }

    fn carry_out(&mut self, id: u64, step: Step) {
        let mut region = self.cluster.regions.remove(&id).unwrap();
        let slots = region.descriptor.slots;
        self.next_id += 1;
        step.apply(&mut region.descriptor.peers).unwrap();
        if let Some(new) = region.descriptor.peers.iter_mut().find(|peer| peer.id == 0) {
            new.id = self.next_id;
        }
        match step {
            Step::TransferLeader { store } => region.leader = region.on(store).map(|peer| peer.id),
            Step::Split { cut } => {
                let spread = if cut == Cut::ByLoad { &self.heat } else { &self.data };
                let (border, mut child) = (spread.middle(slots), region.clone());
                (region.descriptor.slots.end, child.descriptor.slots.start) = (border, border);
                child.descriptor.id = self.next_id;
                self.split_at.extend([(id, self.now), (child.id(), self.now)]);
                self.cluster.regions.insert(child.id(), child);
                self.borders.push(border);
            }
            Step::Merge { target } => {
                let target = self.cluster.regions.get_mut(&target).unwrap();
                assert!(region.stores().all(|store| target.on(store).is_some()));
                assert_eq!(target.descriptor.slots.end, slots.start);
                target.descriptor.slots.end = slots.end;
                return self.borders.push(slots.start);
            }
            _ => {}
        }
        self.cluster.regions.insert(id, region);
    }

    fn grow_to(&mut self, size: u64) {
        for percent in 1..=100 {
            self.size = size * percent / 100;
            self.round(2);
        }
    }

    /// Rounds until nothing happens for longer than the merge delay.
    fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..1000 {
            quiet = if self.round(0) { 0 } else { quiet + 1 };
            if quiet > 5 {
                return;
            }
        }
        panic!("no rest; the borders were {:?}", self.borders);
    }

    /// Settles, and stays settled through half an hour of noise. Returns the number of Regions.
    fn rest(&mut self) -> u64 {
        self.settle();
        let before = self.borders.len();
        for _ in 0..60 {
            self.round(5);
        }
        self.settle();
        // What was close to a limit may change, but not change back.
        let changed = &self.borders[before..];
        assert_eq!(BTreeSet::from_iter(changed).len(), changed.len(), "flapping: {changed:?}");
        assert!(self.cluster.usage.values().all(|usage| usage.size <= MAX_SIZE));
        self.cluster.regions.len() as u64
    }

    fn add_two_stores(&mut self) {
        let store = self.cluster.stores[&1].clone();
        self.cluster.stores.extend([(4, store.clone()), (5, store)]);
    }

    fn drain_two_stores(&mut self) {
        self.cluster.stores.range_mut(4..).for_each(|(_, store)| store.wish = Wish::Drain);
    }

    /// The data of the emptiest of five stores, in percent of the mean.
    fn least_share(&self) -> u64 {
        let held = |store: u64| -> u64 {
            let regions = self.cluster.regions.values().filter(|it| it.on(store).is_some());
            regions.map(|region| self.cluster.usage_of(region).size).sum()
        };
        (1..=5).map(held).min().unwrap() * 100 / (self.size * 3 / 5)
    }
}

fn settings(level: u32, split_size: u64) -> Settings {
    let (replicas, initial_regions) = (3, 1);
    let record =
        proto::Cluster { replicas, initial_regions, level, split_size, ..Default::default() };
    Settings::default().of(&record)
}

#[test]
fn the_split_size_is_automatic_only_if_it_is_not_set_and_every_server_knows_that() {
    let size = |level, set| settings(level, set).reshaping.split_size;
    assert_eq!([size(AUTOMATIC_SPLIT_SIZE - 1, 0), size(AUTOMATIC_SPLIT_SIZE, 0)], [GIB, 0]);
    assert_eq!([size(FLOOR, 0), size(FLOOR, GIB)], [0, GIB]);
}

#[test]
fn ten_gigabytes_have_one_region_per_store_from_three_stores_to_five_and_back() {
    for seed in 0..short_or_long(8, 100) {
        let mut model = Model::new(seed, 10_000, 50);
        model.grow_to(10 * GIB);
        assert_eq!((model.rest(), model.borders.len()), (3, 2));
        model.add_two_stores();
        assert_eq!(model.rest(), 5);
        assert!(model.least_share() >= 33, "{}%", model.least_share());
        assert!(model.cluster.leaders_on(4) + model.cluster.leaders_on(5) > 0);
        model.drain_two_stores();
        assert_eq!(model.rest(), 3);
        model.size = GIB / 2;
        assert_eq!(model.rest(), 1);
    }
}

#[test]
fn skewed_clusters_come_to_rest_with_few_regions() {
    for seed in 0..short_or_long::<u64>(24, 600) {
        let size = if seed.is_multiple_of(2) { 10 * GIB } else { 1024 * GIB };
        let load = if seed.is_multiple_of(3) { 10_000 } else { 150_000 };
        let mut model = Model::new(seed, load, if seed % 4 < 2 { 5 } else { 50 });
        let skew = |random: &mut Rng, slots: u16, most: u64| {
            let start = random.u16(..SLOTS - slots);
            Spread::new(start..start + slots, random.u64(1..=most))
        };
        let check = |model: &mut Model, stores: u64| {
            // Of any two neighbours, size or load rules out the merge.
            let for_load = if load > 10_000 { 24 } else { 0 };
            let most = (2 * stores).max(3 * size / MAX_SIZE + 2) + for_load;
            let regions = model.rest();
            assert!((stores..=most).contains(&regions), "{regions} Regions on {stores} stores");
        };
        model.data = skew(&mut model.random, 512, 4);
        model.heat = skew(&mut model.random, 64, 500);
        model.grow_to(size);
        check(&mut model, 3);
        model.add_two_stores();
        check(&mut model, 5);
        let least = if size > 10 * GIB { 50 } else { 0 };
        assert!(model.least_share() >= least, "{}%", model.least_share());
        assert!((4..=5).all(|store| model.cluster.regions_on(store) > 0));
        // The load moves to other keys.
        model.heat = skew(&mut model.random, 64, 500);
        check(&mut model, 5);
        model.drain_two_stores();
        check(&mut model, 3);
        assert!((4..=5).all(|store| model.cluster.regions_on(store) == 0));
    }
}

#[test]
fn busy_regions_merge_unless_their_size_or_number_is_set() {
    let mut model = Model::new(0, 150_000, 5);
    model.cluster.settings = settings(FLOOR, GIB);
    model.grow_to(10 * GIB);
    assert_eq!(model.rest(), 16);
    model.cluster.settings = settings(FLOOR, 0);
    model.cluster.settings.reshaping.min_regions = 8;
    assert_eq!(model.rest(), 8);
    model.cluster.settings.reshaping.min_regions = 1;
    assert!((3..=5).contains(&model.rest()));
}

#[test]
fn a_split_for_load_lasts_as_long_as_that_load() {
    // The first saturates the store, the second the apply thread.
    for (load, write_percent) in [(90_000, 5), (30_000, 100)] {
        let mut model = Model::new(0, load, write_percent);
        model.size = GIB / 2;
        assert_eq!((model.rest(), model.borders.len()), (2, 1));
        model.load = load * 6 / 10;
        assert_eq!((model.rest(), model.borders.len()), (2, 1));
        model.load = load / 4;
        assert_eq!((model.rest(), model.borders.len()), (1, 2));
    }
}

#[test]
fn only_the_missing_regions_are_split_off() {
    let mut model = Model::new(0, 0, 0);
    model.size = 10 * GIB;
    model.round(0);
    model.measure(0);
    let splits = |change: fn(&mut Cluster)| {
        let mut cluster = model.cluster.clone();
        change(&mut cluster);
        neokv_meta::rules::split::propose(&cluster, model.now).proposals.len()
    };
    assert_eq!(splits(|_| ()), 1, "both halves are too large, but only one Region is missing");
    assert_eq!(splits(|it| it.busy.extend(it.regions.keys().next_back())), 0);
    assert_eq!(splits(|it| it.usage.retain(|id, _| *id == 1)), 0, "one half is not measured");
    // A store that restarts still counts.
    assert_eq!(splits(|it| it.stores.get_mut(&3).unwrap().heartbeat = NOW), 1);
}
