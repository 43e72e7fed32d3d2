//! Clusters, and what is proposed for them with which reasons.

use neokv_meta::{plan::plan, rules};

use crate::support::{NOW, cluster, show};

/// Without indentation and empty lines.
fn trimmed(text: &str) -> String {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(|line| format!("{line}\n")).collect()
}

/// Compares a whole plan.
#[track_caller]
fn planned(text: &str, expected: &str) {
    let plan = plan(&cluster(text), &[], NOW);
    let mut actual: String = plan.proposals.iter().map(show).collect();
    for (region, why) in plan.left_out {
        actual += &format!("left out {region}: {why}\n");
    }
    assert_eq!(actual, trimmed(expected));
}

/// Compares what one rule found.
#[track_caller]
fn found(name: &str, text: &str, expected: &str) {
    let (_, rule, _) = rules::ALL.iter().find(|(known, ..)| *known == name).unwrap();
    let found = rule(&cluster(text), NOW);
    let mut actual: String = found.proposals.iter().map(show).collect();
    for (region, why) in found.left_out {
        actual += &format!("left out {region}: {why}\n");
    }
    assert_eq!(actual, trimmed(expected));
}

#[test]
fn a_lost_replica_is_replaced() {
    planned(
        "settings labels=zone
         store 1 zone=a
         store 2 zone=c
         store 3 zone=d silent=31
         store 4 zone=a
         store 5 zone=b
         region 7: 1* 2 3",
        "region 7: store 3 has been down for 31 s; move its replica to store 5, the only store \
           with label zone=b
         > add 5, promote 5, remove 3",
    );
}

#[test]
fn a_voter_that_never_catches_up_stays_until_its_replacement_votes() {
    let steps = |stores: &str| {
        let mut cluster = cluster(&format!("{stores}\nregion 7: 1* 2 3!"));
        cluster.lagging.insert(703);
        rules::repair::propose(&cluster, NOW).proposals.iter().map(show).collect::<String>()
    };
    assert_eq!(steps("store 1\nstore 2\nstore 3"), "");
    let replaced = steps("store 1\nstore 2\nstore 3\nstore 4");
    assert!(replaced.ends_with("> add 4, promote 4, remove 3\n"), "{replaced}");
}

#[test]
fn the_lowest_id_decides_between_equals() {
    planned(
        "store 1
         store 2
         store 3 silent=31
         store 5
         store 4
         region 7: 1* 2 3",
        "region 7: store 3 has been down for 31 s; move its replica to store 4, with the lowest id \
         among equally ranked stores
         > add 4, promote 4, remove 3",
    );
}

#[test]
fn a_lost_zone_mate_is_named() {
    planned(
        "settings labels=zone
         store 1 zone=a
         store 2 zone=c
         store 3 zone=b silent=31
         store 4 zone=a
         store 5 zone=b
         region 7: 1* 2 3",
        "region 7: store 3 has been down for 31 s; move its replica to store 5, the only \
           eligible store with label zone=b
         > add 5, promote 5, remove 3",
    );
}

#[test]
fn a_lost_leader_is_reported_and_left_until_there_is_another() {
    planned(
        "store 1 silent=31
         store 2
         store 3
         store 4
         region 7: 1* 2 3
         region 8: 1 2 3",
        "left out 7: the leader is unavailable: store 1 has been down for 31 s
         left out 8: the Region cannot be scheduled because it has no known leader",
    );
}

#[test]
fn a_silent_store_keeps_its_replicas_for_a_while() {
    planned(
        "store 1
         store 2
         store 3 silent=29
         store 4
         region 7: 1* 2 3",
        "",
    );
}

#[test]
fn an_unknown_store_counts_as_lost() {
    planned(
        "store 1
         store 2
         store 4
         region 7: 1* 2 9",
        "region 7: store 9 is unknown; move its replica to store 4, the only eligible store
         > add 4, promote 4, remove 9",
    );
}

#[test]
fn no_store_fits_and_each_says_why() {
    planned(
        "store 1
         store 2
         store 3 silent=40
         store 4 used=85
         store 5 silent=12
         store 6 drain
         store 7 silent=30
         region 7: 1* 2 3
         region 8: 1* 2 6",
        "left out 7: store 3 has been down for 40 s, and no store is eligible for a new replica: \
         store 1 already has a replica, store 2 already has a replica, store 3 already has a \
         replica, store 4 would be more than 85% full, store 5 has been disconnected for 12 s, \
         store 6 is draining, store 7 has been down for 30 s
         left out 8: store 6 is draining, and no store is eligible for a new replica: store 1 \
         already has a replica, store 2 already has a replica, store 3 has been down for 40 s, \
         store 4 would be more than 85% full, store 5 has been disconnected for 12 s, store 6 \
         already has a replica, store 7 has been down for 30 s",
    );
}

#[test]
fn a_small_store_takes_replicas_on_a_disk_that_other_data_fills() {
    let why_not = |free_gib: u64, replicas: u64, bytes: u64| {
        let held: String = (10..10 + replicas).map(|id| format!("region {id}: 2*\n")).collect();
        let mut cluster = cluster(&format!("store 1\nstore 2\nregion 7: 1*\n{held}"));
        cluster.regions.range_mut(10..).for_each(|(_, region)| region.bytes = bytes);
        let store = cluster.stores.get_mut(&2).unwrap();
        (store.capacity, store.used) = (500 << 30, (500 - free_gib) << 30);
        neokv_meta::placement::why_not(&cluster, &cluster.regions[&7], 2, NOW)
    };
    let full = Some("store 2 would be more than 85% full".to_owned());
    assert_eq!(why_not(5, 64, 1 << 20), None);
    assert_eq!(why_not(30, 25, 1 << 30), None);
    assert_eq!(why_not(4, 0, 0), full, "too little space");
    assert_eq!(why_not(30, 26, 1 << 30), full, "too much data");
    assert_eq!(why_not(30, 65, 1), full, "too many replicas");
}

#[test]
fn the_fewest_voters_come_first() {
    planned(
        "settings total=2
         store 1
         store 2
         store 3
         store 4
         region 1: 1* 2
         region 2: 2* 3
         region 3: 3*",
        "region 3: 1 voter (target: 3); add a replica on store 4, with the fewest Regions (0)
         > add 4, promote 4
         region 1: 2 voters (target: 3); add a replica on store 4, with the fewest Regions (1)
         > add 4, promote 4
         left out 2: the cluster has reached its concurrency limit of 2 operators",
    );
}

#[test]
fn too_many_voters_lose_the_worst() {
    planned(
        "settings labels=zone
         store 1 zone=a
         store 2 zone=b
         store 3 zone=a
         store 4 zone=c
         region 1: 1 2 3* 4",
        "region 1: 4 voters (target: 3); remove the replica on store 3: this replica is the best \
         candidate for removal
         > lead 1, remove 3",
    );
}

#[test]
fn a_silent_voter_is_the_worst() {
    planned(
        "store 1
         store 2 silent=15
         store 3
         store 4
         region 1: 1* 2 3 4",
        "region 1: 4 voters (target: 3); remove the replica on store 2: store 2 has been \
           disconnected for 15 s
         > remove 2",
    );
}

#[test]
fn a_lost_voter_goes_when_enough_others_vote() {
    planned(
        "store 1
         store 2 silent=31
         store 3
         store 4
         region 1: 1* 2 3 4",
        "region 1: store 2 has been down for 31 s; remove its replica (enough voters remain)
         > remove 2",
    );
}

#[test]
fn a_learner_is_used_before_another_is_made() {
    planned(
        "store 1
         store 2
         store 3 silent=31
         store 4
         store 5
         region 1: 1* 2 3 5l",
        "region 1: store 3 has been down for 31 s; move its replica to store 5, which already \
           has a learner
         > promote 5, remove 3",
    );
}

#[test]
fn a_learner_that_nobody_needs_goes() {
    planned(
        "store 1
         store 2
         store 3
         store 4
         region 1: 1* 2 3 4l",
        "region 1: the learner on store 4 is not needed
         > remove 4",
    );
}

#[test]
fn a_drained_store_is_emptied() {
    planned(
        "store 1
         store 2
         store 3 drain
         store 4
         region 1: 1 2 3*
         region 2: 1* 2 3
         region 3: 1 2* 3l 4",
        "region 3: the learner on store 3 is not needed
         > remove 3
         region 1: store 3 is draining; move its replica to store 4, the only eligible store
         > add 4, lead 1, promote 4, remove 3
         region 2: store 3 is draining; move its replica to store 4, the only eligible store
         > add 4, promote 4, remove 3",
    );
}

#[test]
fn a_drained_store_hands_over_its_leaders_even_if_no_store_fits() {
    planned(
        "store 1
         store 2
         store 3 drain
         region 1: 1 2 3*",
        "region 1: store 3 is draining; transfer leadership to store 1; no store is eligible for a \
         new replica: store 1 already has a replica, store 2 already has a replica, store 3 \
         already has a replica
         > lead 1",
    );
}

#[test]
fn a_leader_hands_over_before_a_promotion_even_to_a_suspect_store() {
    planned(
        "store 1 silent=4
         store 2 silent=4
         store 3 drain
         store 4
         region 1: 1 2 3*",
        "region 1: store 3 is draining; move its replica to store 4, the only eligible store
         > add 4, lead 1, promote 4, remove 3",
    );
}

#[test]
fn an_only_replica_hands_over_to_its_replacement() {
    planned(
        "settings replicas=1
         store 1 drain
         store 2
         region 1: 1*",
        "region 1: store 1 is draining; move its replica to store 2, the only eligible store
         > add 2, promote 2, lead 2, remove 1",
    );
}

#[test]
fn replicas_move_apart_when_a_zone_is_added() {
    planned(
        "settings labels=zone,rack
         store 1 zone=a rack=1
         store 2 zone=a rack=1
         store 3 zone=b rack=1
         store 4 zone=c rack=1
         region 1: 1* 2 3",
        "region 1: move the replica on store 2 to store 4, so that fewer replicas share a zone
         > add 4, promote 4, remove 2",
    );
}

#[test]
fn racks_matter_within_a_zone() {
    planned(
        "settings labels=zone,rack
         store 1 zone=a rack=1
         store 2 zone=a rack=1
         store 3 zone=b rack=1
         store 4 zone=a rack=2
         region 1: 1* 2 3",
        "region 1: move the replica on store 2 to store 4, so that fewer replicas share a rack
         > add 4, promote 4, remove 2",
    );
}

#[test]
fn leaders_are_levelled_down_to_the_tolerance() {
    planned(
        "store 1
         store 2
         store 3
         region 1: 1* 2 3
         region 2: 1* 2 3
         region 3: 1* 2 3
         region 4: 1* 2! 3
         region 5: 1* 2 3",
        "region 1: store 1 leads 5 Regions and store 2 leads 0; transfer leadership to store 2
         > lead 2
         region 2: store 1 leads 4 Regions and store 3 leads 0; transfer leadership to store 3
         > lead 3",
    );
}

#[test]
fn stores_that_shall_not_lead_hand_over() {
    planned(
        "store 1 evict
         store 2
         store 3
         region 1: 1* 2 3
         region 2: 1* 2! 3
         region 3: 1* 2! 3!",
        "region 1: store 1 is evicting its leaders; transfer leadership to store 2
         > lead 2
         region 2: store 1 is evicting its leaders; transfer leadership to store 3
         > lead 3
         left out 3: store 1 is evicting its leaders, but no other replica can become leader",
    );
}

#[test]
fn a_new_store_gets_regions() {
    planned(
        "store 1
         store 2
         store 3
         store 4
         region 1: 1* 2 3
         region 2: 2* 1 3
         region 3: 3* 1 2
         region 4: 1* 2 3",
        "region 2: store 1 has 4 Regions and store 4 has 0; move a replica to store 4
         > add 4, promote 4, remove 1
         region 1: store 2 has 4 Regions and store 4 has 1; move a replica to store 4
         > add 4, promote 4, remove 2",
    );
}

#[test]
fn balance_does_not_put_two_replicas_into_one_zone() {
    planned(
        "settings labels=zone tolerance=1
         store 1 zone=a
         store 2 zone=b
         store 3 zone=c
         store 4 zone=c
         region 1: 1* 2 3
         region 2: 2* 1 3
         region 3: 3* 1 2",
        "region 1: store 3 has 3 Regions and store 4 has 0; move a replica to store 4
         > add 4, promote 4, remove 3",
    );
}

#[test]
fn limits_hold_and_are_named() {
    planned(
        "settings per_store=1 total=2
         store 1
         store 2
         store 3 silent=31
         store 4
         region 1: 1* 2 3
         region 2: 2* 1 3
         region 3: 2* 1 3",
        "region 1: store 3 has been down for 31 s; move its replica to store 4, the only \
           eligible store
         > add 4, promote 4, remove 3
         left out 2: store 4 has reached its concurrency limit of 1 operator
         left out 3: store 4 has reached its concurrency limit of 1 operator",
    );
}

#[test]
fn a_merging_region_and_one_without_leader_wait() {
    planned(
        "store 1
         store 2
         store 3 silent=31
         store 4
         region 1: 1* 2 3 merging
         region 2: 1 2 3",
        "left out 1: a merge is in progress
         left out 2: the Region cannot be scheduled because it has no known leader",
    );
}

#[test]
fn placement_prefers_labels_then_regions_then_bytes_then_ids() {
    found(
        "repair",
        "settings labels=zone
         store 1 zone=a
         store 2 zone=a used=5
         store 3 zone=b used=5
         store 4 zone=b used=4
         store 5 zone=c
         store 6 zone=c
         region 1: 1* 3
         region 2: 1* 5
         region 3: 1* 3 5
         region 4: 2*
         region 5: 1* 3",
        "region 4: 1 voter (target: 3); add a replica on store 6, whose label zone=c is not used \
         by any other replica, with the least disk usage
         > add 6, promote 6
         region 1: 2 voters (target: 3); add a replica on store 6, whose label zone=c is not used \
         by any other replica, with the fewest Regions (0)
         > add 6, promote 6
         region 2: 2 voters (target: 3); add a replica on store 4, whose label zone=b is not used \
         by any other replica, with the fewest Regions (0)
         > add 4, promote 4
         region 5: 2 voters (target: 3); add a replica on store 6, whose label zone=c is not used \
         by any other replica, with the fewest Regions (0)
         > add 6, promote 6",
    );
}

#[test]
fn of_two_voters_that_are_drained_the_leader_stays_for_now() {
    found("drain", "settings replicas=1\nstore 1 drain\nstore 2\nstore 4\nregion 1: 4* 1", "");
    planned(
        "settings replicas=1
         store 1 drain
         store 4 drain
         region 1: 4* 1",
        "region 1: 2 voters (target: 1); remove the replica on store 1: store 1 is draining
         > remove 1",
    );
}

#[test]
fn what_people_ask_for_is_done_unless_it_costs_the_majority() {
    let no_majority = "removing store 2 would leave no quorum of live, up-to-date voters";
    for (peers, [add, lead, remove], expected) in [
        ("1* 2 3", [0, 2, 0], "lead 2"),
        ("1* 2 3", [0, 4, 0], "store 4 has no replica of this Region"),
        ("1* 2! 3", [0, 2, 0], "store 2 is not up, or its replica is a learner or is lagging"),
        ("1* 2 3", [4, 0, 0], "add 4, promote 4"),
        ("1* 2 3", [4, 0, 1], "add 4, lead 2, promote 4, remove 1"),
        ("1* 2 3", [2, 0, 0], "store 2 already has a replica of this Region"),
        ("1* 2 3", [5, 0, 0], "store 5 has been down for 31 s"),
        ("1* 2 3", [0, 0, 1], "lead 2, remove 1"),
        ("1* 2 5", [0, 0, 5], "remove 5"),
        ("1* 2 5", [0, 0, 2], no_majority),
        ("2*", [0, 0, 2], no_majority),
        ("1 2 3", [0, 2, 0], "the Region cannot be scheduled because it has no known leader"),
    ] {
        let stores = "store 1\nstore 2\nstore 3\nstore 4\nstore 5 silent=31";
        let [add, lead, remove] =
            [add, lead, remove].map(|store| Some(store).filter(|it| *it != 0));
        let asked = neokv_meta::api::ChangeRegion { region: 7, add, lead, remove };
        let found = match rules::asked::operator(
            &cluster(&format!("{stores}\nregion 7: {peers}")),
            &asked,
            NOW,
        ) {
            Ok(operator) => {
                operator.steps.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            }
            Err(why) => why.replace("Region 7: ", ""),
        };
        assert_eq!(found, expected, "{peers}: {asked:?}");
    }
}

#[test]
fn a_drain_gives_no_work_to_a_store_that_has_fallen_silent() {
    found(
        "drain",
        "store 1 drain silent=5
         store 2 drain
         store 3 drain
         store 4 silent=5
         store 5
         region 1: 3* 1 2",
        "region 1: store 1 is draining; move its replica to store 5, the only eligible store
         > add 5, promote 5, remove 1",
    );
}

#[test]
fn a_learner_in_the_zone_of_another_voter_is_not_promoted() {
    found(
        "repair",
        "settings labels=zone
         store 1 zone=a
         store 2 zone=b
         store 3 zone=c silent=31
         store 4 zone=a
         store 5 zone=c
         region 1: 1* 2 3 4l",
        "region 1: store 3 has been down for 31 s; move its replica to store 5, the only eligible \
           store
         > add 5, promote 5, remove 3",
    );
}
