//! When Regions split and merge, and how size and load move them.

use std::time::Duration;

use neokv_encoding::region::RegionState;
use neokv_encoding::slot::SlotRange;
use neokv_meta::api::{MergeRegions, SplitRegion};
use neokv_meta::cluster::{Cluster, Cpu, Usage, Wish};
use neokv_meta::operator::Progress;
use neokv_meta::plan::plan;
use neokv_meta::rules::{asked, split};

use crate::support::{self, NOW, show};

const MIB: u64 = 1 << 20;

/// Stores 1 to 4, and Regions 1, 2, … of 100 slots each with these peers, MiB and reads per second.
/// They split above 64 MiB.
fn cluster(regions: &[(&str, u64, u64)]) -> Cluster {
    let mut text = "store 1\nstore 2\nstore 3\nstore 4\n".to_owned();
    for (id, (peers, ..)) in (1..).zip(regions) {
        text += &format!("region {id}: {peers}\n");
    }
    let mut cluster = support::cluster(&text);
    cluster.settings.tolerance = 1;
    let wanted = &mut cluster.settings.reshaping;
    (wanted.is_supported, wanted.split_size) = (true, 64 * MIB);
    for (id, &(_, size, reads)) in (1..).zip(regions) {
        let start = u16::try_from(id - 1).unwrap() * 100;
        cluster.regions.get_mut(&id).unwrap().descriptor.slots =
            SlotRange { start, end: start + 100 };
        cluster.usage.insert(id, Usage { size: size * MIB, keys: size, reads, ..Usage::default() });
    }
    cluster
}

fn planned(cluster: &Cluster) -> String {
    plan(cluster, &[], NOW).proposals.iter().map(show).collect()
}

fn changed(mut cluster: Cluster, change: impl FnOnce(&mut Cluster)) -> String {
    change(&mut cluster);
    planned(&cluster)
}

fn usage(cluster: &mut Cluster, region: u64) -> &mut Usage {
    cluster.usage.get_mut(&region).unwrap()
}

#[test]
fn a_region_splits_above_the_split_size() {
    let big = || cluster(&[("1* 2 3", 65, 0)]);
    assert_eq!(
        planned(&big()),
        "region 1: size 65 MiB exceeds the split size of 64 MiB; split the Region\n> split by \
         size\n"
    );
    assert_eq!(planned(&cluster(&[("1* 2 3", 64, 0)])), "");
    assert_eq!(changed(big(), |it| it.settings.reshaping.splits = false), "");
    assert_eq!(changed(big(), |it| it.settings.reshaping.is_supported = false), "");

    let mut one_slot = big();
    one_slot.regions.get_mut(&1).unwrap().descriptor.slots.end = 1;
    assert_eq!(planned(&one_slot), "");
    let why = split::unsplittable(&one_slot, &one_slot.regions[&1], NOW).unwrap();
    assert_eq!(
        why,
        "slot 0 is too big, and a slot cannot be split: size 65 MiB exceeds the split size of \
         64 MiB"
    );
}

#[test]
fn load_splits_a_region_only_where_that_helps() {
    let loaded = |own: Cpu, others: Cpu| {
        let mut cluster = cluster(&[("1* 2 3", 1, 50_000)]);
        cluster.cpu = (1..=4).map(|id| (id, if id == 1 { own } else { others })).collect();
        cluster
    };
    let cpu = |busy, idle| Cpu { busy, idle };
    let uneven = || loaded(cpu(90, 5), cpu(20, 75));
    assert_eq!(
        planned(&uneven()),
        "region 1: the Region serves 50000 commands/s and store 1 is 90% busy, while store 2 is \
         20% busy; split the Region\n> split by load\n"
    );
    assert_eq!(planned(&loaded(cpu(90, 5), cpu(80, 15))), "", "the others are as busy");
    assert_eq!(planned(&loaded(cpu(70, 0), cpu(10, 0))), "", "they share a full machine");
    assert_eq!(planned(&loaded(cpu(30, 60), cpu(5, 90))), "", "nobody is busy");
    assert_eq!(changed(uneven(), |it| usage(it, 1).stable_since = NOW), "", "it has just split");

    let saturate = |it: &mut Cluster| usage(it, 1).apply_busy = 95;
    assert!(changed(loaded(cpu(30, 60), cpu(30, 60)), saturate).contains("apply thread is 95%"));
    let few_heavy = |it: &mut Cluster| (usage(it, 1).apply_busy, usage(it, 1).reads) = (95, 400);
    assert!(changed(loaded(cpu(30, 60), cpu(30, 60)), few_heavy).contains("split the Region"));
    assert_eq!(changed(loaded(cpu(30, 0), cpu(30, 0)), saturate), "", "no processor is free");

    let mut one_key = uneven();
    usage(&mut one_key, 1).hot_slot = Some(42);
    assert_eq!(planned(&one_key), "");
    let why = split::unsplittable(&one_key, &one_key.regions[&1], NOW).unwrap();
    assert!(why.starts_with("slot 42 is too hot"), "{why}");
}

#[test]
fn small_cold_neighbours_merge_on_the_stores_of_the_left_one() {
    let small = || cluster(&[("1* 2 3", 6, 0), ("2 3 4*", 10, 0)]);
    assert_eq!(
        planned(&small()),
        "region 2: this Region and Region 1 have low load and a combined size of 16 MiB; merge \
         them\n> add 1, lead 2, promote 1, remove 4, merge into Region 1\n"
    );
    let merges = |change: fn(&mut Cluster)| changed(small(), change).contains("merge");
    assert!(!merges(|it| usage(it, 1).size += 1), "over a quarter of the split size");
    assert!(!merges(|it| usage(it, 1).reads = 1000), "not cold");
    assert!(!merges(|it| usage(it, 1).apply_busy = 50), "few commands, but heavy ones");
    assert!(!merges(|it| usage(it, 2).stable_since = NOW - Duration::from_secs(119)));
    assert!(!merges(|it| it.usage.retain(|id, _| *id != 1)), "not measured");
    assert!(!merges(|it| it.settings.reshaping.merges = false));
    assert!(!merges(|it| it.settings.reshaping.min_regions = 2));
    assert!(!merges(|it| it.regions.get_mut(&1).unwrap().pending.extend([103])));
    assert!(planned(&cluster(&[("1* 2 3", 48, 0), ("1 2* 3", 0, 0)])).contains("merge"));
    assert!(planned(&cluster(&[("1* 2 3", 0, 0), ("1 2* 3", 48, 5000)])).contains("merge"));
}

#[test]
fn the_target_of_a_frozen_region_keeps_its_version() {
    let mut cluster = cluster(&[("1* 2 3", 65, 0), ("1 2* 3", 1, 0)]);
    cluster.regions.get_mut(&2).unwrap().descriptor.state = RegionState::Merging;
    assert!(!planned(&cluster).contains("split"));
}

#[test]
fn nothing_moves_to_or_from_a_store_whose_region_is_not_measured_yet() {
    let uneven = || cluster(&[("1* 2 3", 40, 0), ("1* 2 3", 40, 0), ("1* 2 3", 40, 0)]);
    assert!(planned(&uneven()).contains("add 4"));
    assert_eq!(changed(uneven(), |it| it.usage.retain(|id, _| *id != 3)), "");
}

#[test]
fn merges_of_one_round_share_no_region_and_keep_the_floor() {
    let merges = |floor| {
        let mut cluster = cluster(&[("1* 2 3", 0, 0); 7]);
        cluster.settings.reshaping.min_regions = floor;
        let all = plan(&cluster, &[], NOW).proposals.into_iter();
        all.filter(|it| it.reason.contains("merge")).map(|it| it.region).collect::<Vec<_>>()
    };
    assert_eq!((merges(1), merges(5)), (vec![2, 4, 6], vec![2, 4]));
}

#[test]
fn two_hot_regions_get_different_leaders() {
    let regions =
        [("1* 2 3", 20, 30_000), ("1* 2 3", 20, 30_000), ("1 2* 3", 20, 0), ("1 2 3*", 20, 0)];
    let mut cluster = cluster(&regions);
    cluster.stores.remove(&4);
    let planned = planned(&cluster);
    let why = "store 1 leads 2 Regions (60000 commands/s) and store 2 leads 1; transfer leadership";
    assert!(planned.contains(why), "{planned}");
}

#[test]
fn replicas_move_by_size_where_the_counts_are_even() {
    let regions = [("1* 2 3", 60, 0), ("1 2* 3", 60, 0), ("1 2 3*", 60, 0), ("1 2 4*", 1, 0)];
    let regions =
        [&regions[..], &[("1* 3 4", 60, 0), ("2* 3 4", 1, 0), ("1 3* 4", 1, 0), ("2 3 4*", 1, 0)]];
    let mut cluster = cluster(&regions.concat());
    cluster.settings.reshaping.merges = false;
    let planned = planned(&cluster);
    assert!(
        planned.contains("MiB) and store 4 has 5 (64 MiB); move a replica to store 4"),
        "{planned}"
    );
}

#[test]
fn people_are_told_why_a_split_or_a_merge_is_refused() {
    let cluster = cluster(&[("1* 2 3", 1, 0), ("1* 2 3!", 1, 0), ("1* 2 3", 1, 0)]);
    let split =
        |cluster: &Cluster, slot| asked::split(cluster, &SplitRegion { region: 1, slot }, NOW);
    let merge = |one, other| asked::merge(&cluster, &MergeRegions { one, other }, NOW).unwrap_err();
    assert!(split(&cluster, Some(99)).is_ok());
    for slot in [0, 100, 70_000] {
        assert!(split(&cluster, Some(slot)).unwrap_err().ends_with("must be between 1 and 99"));
    }
    assert_eq!(merge(3, 1), "Region 3: not adjacent to Region 1");
    assert_eq!(merge(1, 1), "Region 1: not adjacent to Region 1");
    assert_eq!(merge(1, 9), "Region 9 does not exist");
    assert!(merge(1, 2).ends_with("Region 2 must be up to date before a merge"));
}

#[test]
fn the_operator_of_a_merge_waits_while_its_region_is_frozen() {
    let cluster = cluster(&[("1* 2 3", 1, 0), ("1* 2 3", 1, 0)]);
    let operator = asked::merge(&cluster, &MergeRegions { one: 2, other: 1 }, NOW).unwrap();
    let mut source = cluster.regions[&2].clone();
    assert_eq!(operator.advance(&source, NOW), Progress::Continue(operator.steps[0]));
    (source.descriptor.epoch.version, source.descriptor.state) = (2, RegionState::Merging);
    assert!(matches!(operator.advance(&source, NOW), Progress::Wait(_)));
    (source.descriptor.epoch.version, source.descriptor.state) = (3, RegionState::Normal);
    assert_eq!(operator.advance(&source, NOW), Progress::Stale("the merge was aborted".into()));
}

/// What begins while a merge has used up the limits. Region 3 is too big.
fn beside_a_merge(change: impl FnOnce(&mut Cluster)) -> String {
    let mut cluster = cluster(&[("2* 3 4", 1, 0), ("1 2* 3", 1, 0), ("1* 2 3", 65, 0)]);
    let merge = asked::merge(&cluster, &MergeRegions { one: 1, other: 2 }, NOW).unwrap();
    (cluster.settings.limits.per_store, cluster.settings.limits.total) = (1, 1);
    change(&mut cluster);
    plan(&cluster, &[merge], NOW).proposals.iter().map(show).collect()
}

#[test]
fn evictions_and_draining_do_not_wait_for_a_merge() {
    assert_eq!(beside_a_merge(|_| ()), "");
    let evicted = beside_a_merge(|it| it.stores.get_mut(&1).unwrap().evict_leaders = true);
    assert!(evicted.starts_with("region 3: store 1 is evicting its leaders"), "{evicted}");
    let drained = beside_a_merge(|it| it.stores.get_mut(&1).unwrap().wish = Wish::Drain);
    assert!(drained.starts_with("region 3: store 1 is draining"), "{drained}");
}

#[test]
fn a_region_that_waits_for_an_eviction_or_a_drain_is_not_split() {
    let big = || cluster(&[("1* 2 3", 65, 0), ("1* 2 3", 65, 0), ("1* 2 3", 65, 0)]);
    for drains in [false, true] {
        let planned = changed(big(), |it| {
            it.settings.limits.per_store = 1;
            let store = it.stores.get_mut(&1).unwrap();
            if drains { store.wish = Wish::Drain } else { store.evict_leaders = true }
        });
        assert!(planned.contains("store 1 is") && !planned.contains("split"), "{planned}");
    }
}

#[test]
fn a_large_region_splits_while_a_minority_is_down() {
    let without = |stores: &[u64]| {
        changed(cluster(&[("1* 2 3", 65, 0)]), |it| {
            it.stores.remove(&4);
            stores.iter().for_each(|id| it.stores.get_mut(id).unwrap().heartbeat = Duration::ZERO);
        })
    };
    assert!(without(&[3]).ends_with("> split by size\n"), "{}", without(&[3]));
    assert_eq!(without(&[2, 3]), "");
}

#[test]
fn a_trickle_of_commands_moves_no_leader() {
    let loaded = |times: u64| {
        let regions = [("1* 2 3", 2), ("1* 2 3", 3), ("1* 2 3", 2), ("1 2* 3", 1), ("1 2* 3", 3)];
        let mut cluster = cluster(&regions.map(|(peers, reads)| (peers, 0, reads * times)));
        cluster.stores.retain(|id, _| *id <= 2);
        neokv_meta::rules::leaders::propose(&cluster, NOW).proposals.len()
    };
    assert_eq!([loaded(1), loaded(1000)], [0, 1]);
}

#[test]
fn a_store_that_has_just_fallen_silent_gets_no_leader() {
    let silent = |seconds| {
        let mut cluster = cluster(&[("1* 2 3", 0, 0), ("1* 2 3", 0, 0), ("1 2* 3", 0, 0)]);
        cluster.stores.get_mut(&3).unwrap().heartbeat = NOW - Duration::from_secs(seconds);
        neokv_meta::rules::leaders::propose(&cluster, NOW).proposals.len()
    };
    assert_eq!([silent(1), silent(3)], [1, 0]);
}

#[test]
fn noise_does_not_move_the_odd_leader() {
    let with_reads = |reads: u64| {
        let (busy, other) = (("1* 2 3", 0, reads), ("1 2* 3", 0, 1000));
        let mut cluster = cluster(&[busy, busy, busy, other, other]);
        cluster.stores.retain(|id, _| *id <= 2);
        neokv_meta::rules::leaders::propose(&cluster, NOW).proposals.len()
    };
    assert_eq!([with_reads(1100), with_reads(1500)], [0, 1]);
}

#[test]
fn a_merge_keeps_the_replicas_in_three_zones_at_every_step() {
    let mut cluster = cluster(&[("1* 2 3", 1, 0), ("4* 5 6", 1, 0)]);
    cluster.settings.labels = vec!["zone".into()];
    for (id, zone) in (1..).zip(["a", "b", "c", "a", "b", "c"]) {
        let labels = [("zone".into(), zone.into())].into();
        let store = neokv_meta::cluster::Store { labels, ..cluster.stores[&1].clone() };
        cluster.stores.insert(id, store);
    }
    let steps = "> add 2, promote 2, remove 5, add 3, promote 3, remove 6, add 1, lead 2, \
                 promote 1, remove 4, merge into Region 1\n";
    let proposed = show(&neokv_meta::rules::merge::propose(&cluster, NOW).proposals[0]);
    assert!(proposed.ends_with(steps), "{proposed}");
}
