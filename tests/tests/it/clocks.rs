//! A wrong clock deletes no keys, and a cluster whose clocks were all wrong finds back.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use neokv_tests::client::Connection;
use neokv_tests::cluster::client::key_in;
use neokv_tests::cluster::sandbox;

use crate::length::short_or_long;
use crate::scenario::{Scenario, repeating};
use crate::support::show;

const DAY: u64 = 86_400;
const YEAR_MS: i64 = 365 * 86_400_000;

/// One key in each Region.
fn keys_of_regions(cluster: &Scenario) -> Vec<String> {
    cluster.regions().unwrap().into_iter().map(|slots| key_in(slots).unwrap()).collect()
}

/// Whether keys that expire tomorrow are there today, in every Region.
fn keeps_keys_until_tomorrow(cluster: &Scenario) -> bool {
    let tomorrow = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + DAY;
    keys_of_regions(cluster).iter().all(|key| {
        assert_eq!(cluster.call(&format!("SET {key} v EXAT {tomorrow}")), "OK");
        cluster.call(&format!("GET {key}")) == "\"v\""
    })
}

#[test]
fn a_store_that_restarts_a_year_ahead_leads_nothing_until_its_clock_is_fixed() {
    if !sandbox::test(
        "clocks::a_store_that_restarts_a_year_ahead_leads_nothing_until_its_clock_is_fixed",
    ) {
        return;
    }
    let mut cluster = Scenario::start(6, &[]);
    let keys: Vec<String> =
        (0..short_or_long(40, 200)).map(|number| format!("key-{number}")).collect();
    let (mut client, month) = (cluster.client(), (30 * DAY).to_string());
    keys.iter().for_each(|key| drop(client.insist(&["SET", key, "v", "EX", &month]).unwrap()));
    let (wrong, probes) = (cluster.busiest().unwrap(), keys_of_regions(&cluster));
    cluster.kill(wrong).unwrap();
    cluster.machine(wrong).unwrap().set_clock(YEAR_MS).unwrap();
    cluster.restart(wrong).unwrap();

    let address = cluster.address(wrong).unwrap();
    let mut direct = Connection::open_at(address, neokv_tests::cluster::PATIENCE).unwrap();
    assert_eq!(show(&direct.words("READONLY").unwrap()), "OK");
    let mut next = keys.iter().cycle().zip(probes.iter().cycle());
    let ask_it = || {
        let (key, probe) = next.next().unwrap();
        assert!(direct.call(&["SET", probe, "x"]).unwrap().is_error(), "it has taken a write");
        assert_ne!(show(&direct.call(&["GET", key]).unwrap()), "nil", "it hides {key}");
        std::thread::sleep(Duration::from_millis(100));
    };
    repeating(ask_it, || {
        cluster.wait_for_finding("clock").unwrap();
        // Every Region holds an election in which it could stand, and needs its vote.
        for other in cluster.others(wrong) {
            cluster.wait_until_whole().unwrap();
            cluster.kill(other).unwrap();
            assert!(keeps_keys_until_tomorrow(&cluster));
            cluster.restart(other).unwrap();
        }
    });

    cluster.machine(wrong).unwrap().set_clock(0).unwrap();
    cluster.wait_until("it leads again", || Ok(!cluster.led_by(wrong)?.is_empty())).unwrap();
    for key in &keys {
        assert_eq!(show(&client.insist(&["GET", key]).unwrap()), "\"v\"", "{key}");
    }
    assert!(keeps_keys_until_tomorrow(&cluster));
    cluster.wait_until_well().unwrap();
    cluster.compare_replicas().unwrap();
}

#[test]
fn regions_of_a_cluster_that_ran_a_year_ahead_are_rewound() {
    if !sandbox::test("clocks::regions_of_a_cluster_that_ran_a_year_ahead_are_rewound") {
        return;
    }
    let mut cluster = Scenario::start(3, &[]);
    let restart_at = |cluster: &mut Scenario, ahead_ms| {
        let restarted = cluster.restart_all(|cluster, nodes| {
            nodes.iter().try_for_each(|node| cluster.machine_of(*node)?.set_clock(ahead_ms))
        });
        restarted.unwrap();
        cluster.wait_until_ok().unwrap();
    };
    restart_at(&mut cluster, YEAR_MS);
    assert_eq!(cluster.call("HSET hash old 1"), "1");
    for key in keys_of_regions(&cluster) {
        assert_eq!(cluster.call(&format!("SET {key} v")), "OK");
    }
    restart_at(&mut cluster, 0);
    assert!(!keeps_keys_until_tomorrow(&cluster), "the Regions are not ahead");
    cluster.wait_for_finding("clock").unwrap();

    cluster.wait_until_whole().unwrap();
    cluster.neoctl("region rewind-clock").unwrap();
    let is_rewound = || Ok(keeps_keys_until_tomorrow(&cluster));
    cluster.wait_until("every Region is rewound", is_rewound).unwrap();
    // The version of a collection comes from the clock, and is not used twice.
    assert_eq!(cluster.call("HGET hash old"), "\"1\"");
    cluster.call("DEL hash");
    cluster.call("HSET hash new 2");
    assert_eq!(cluster.call("HGETALL hash"), "[\"new\" \"2\"]");
    cluster.wait_until_well().unwrap();

    restart_at(&mut cluster, 0);
    assert!(keeps_keys_until_tomorrow(&cluster), "a restart has undone the rewind");
    cluster.compare_replicas().unwrap();
}
