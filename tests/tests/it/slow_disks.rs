//! Disks that hang or are slow cause no outage while a majority has healthy ones.

use std::time::{Duration, Instant};

use neokv_tests::chaos::watchdog::LIMIT;
use neokv_tests::cluster::sandbox;

use crate::scenario::{Scenario, repeating};
use crate::support::until;

/// Longer than a read waits for its quorum.
const SLOW_SYNC: Duration = Duration::from_secs(3);

#[test]
fn a_leader_whose_disk_hangs_steps_down() {
    if !sandbox::test("slow_disks::a_leader_whose_disk_hangs_steps_down") {
        return;
    }
    let cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k old"), "OK");
    let leader = cluster.busiest().unwrap();
    let (others, mut client) = (cluster.others(leader), cluster.client());
    cluster.machine(leader).unwrap().delay_syncs(Duration::MAX).unwrap();
    let began = Instant::now();
    // A disk is seen to hang only when something is written.
    repeating(
        || drop(client.call("w", &["SET", "w", "v"])),
        || {
            until("another store takes a write", || {
                others.iter().any(|store| cluster.reply(*store, "SET k new") == "OK")
            });
            assert!(began.elapsed() < LIMIT, "no write for {:?}", began.elapsed());
        },
    );
    cluster.wait_for_finding("disk has stalled").unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");

    cluster.machine(leader).unwrap().delay_syncs(Duration::ZERO).unwrap();
    cluster.wait_until_well().unwrap();
    cluster.compare_replicas().unwrap();
}

#[test]
fn a_trace_that_waits_for_the_leaders_log_shows_no_later_write_as_its_own() {
    if !sandbox::test(
        "slow_disks::a_trace_that_waits_for_the_leaders_log_shows_no_later_write_as_its_own",
    ) {
        return;
    }
    let cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k old"), "OK");
    let leader = cluster.busiest().unwrap();
    cluster.machine(leader).unwrap().delay_syncs(Duration::from_secs(1)).unwrap();
    // Its writes keep the leader's log behind, and it overwrites the traced value a moment later.
    let rival = || {
        cluster.call("SET other v");
        if cluster.call("GET k") == "\"mine\"" {
            std::thread::sleep(Duration::from_millis(200));
            cluster.call("SET k theirs");
        }
    };
    repeating(rival, || {
        let write = cluster.neoctl("trace SET k mine").unwrap()["answer"]["write"].take();
        let summary = write["rows"][0]["summary"].to_string();
        assert!(summary.contains("mine") || write["note"].is_string(), "{write}");
    });
}

#[test]
fn reads_do_not_wait_for_the_disks_of_followers() {
    if !sandbox::test("slow_disks::reads_do_not_wait_for_the_disks_of_followers") {
        return;
    }
    let cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    let (leader, mut client) = (cluster.busiest().unwrap(), cluster.client());
    for follower in cluster.others(leader) {
        cluster.machine(follower).unwrap().delay_syncs(SLOW_SYNC).unwrap();
    }
    let (mut writes, mut reads) = (0, 0);
    let write = || {
        client.call("w", &["SET", "w", "v"]);
        writes += 1;
    };
    repeating(write, || {
        let end = Instant::now() + 3 * SLOW_SYNC;
        while Instant::now() < end {
            assert_eq!(cluster.reply(leader, "GET k"), "\"v\"");
            reads += 1;
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    assert!(writes <= 5, "the syncs were not slow: {writes} writes");
    assert!(reads >= 30, "reads have waited for the syncs: {reads} reads");
}
