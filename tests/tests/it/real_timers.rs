//! The replicas of lost stores are replaced, whatever else happens meanwhile.
//!
//! These tests wait until stores count as lost, so only `make test-long` runs them. CI has
//! the same faults in simulated time: the plots `RestlessMeta` and `LostQuorum`.

use std::time::Duration;

use neokv_meta::api::store_wish::Wish;
use neokv_tests::cluster::{Cluster, Node, Options};

use crate::scenario::Scenario;
use crate::support::show;

/// The stores that have a replica of the only Region, in order.
fn holders(cluster: &Cluster) -> std::io::Result<Vec<u64>> {
    let mut stores = Vec::from_iter(cluster.descriptors()?[0].peers.iter().map(|it| it.store));
    stores.sort_unstable();
    Ok(stores)
}

#[test]
fn a_dead_store_is_replaced_although_the_meta_leader_keeps_changing() {
    // The Region is idle, so only their heartbeats tell the live stores from the dead one.
    let mut cluster = Scenario::with_meta(&["--disconnected-after=15", "--down-after=16"], &[]);
    cluster.add_store(&[]).unwrap();
    let live = [1, 2, 3].map(|store| cluster.id(store).unwrap());
    cluster.kill(0).unwrap();
    for _ in 0..12 {
        let leader = cluster.kill_leading_meta().unwrap();
        cluster.restart_meta(leader).unwrap();
        std::thread::sleep(Duration::from_secs(6));
        if holders(&cluster).unwrap() == live {
            break;
        }
    }
    assert_eq!(holders(&cluster).unwrap(), live);
}

#[test]
fn a_region_is_repaired_after_recover_has_passed_over_its_hibernating_leader() {
    let options = Options {
        stores: 5,
        meta_arguments: vec!["--replicas=5".into()],
        store_arguments: vec!["--hibernate-after=1s".into(), "--disk-reserve=20mb".into()],
        ..Options::default()
    };
    let mut cluster = Cluster::start(options).unwrap();
    cluster.client().insist(&["SET", "k", "v"]).unwrap();
    // Of two equal logs, `recover` takes the one on the store with the higher id.
    let chosen = 4;
    cluster.meta().wish(cluster.id(chosen).unwrap(), Wish::EvictLeaders).unwrap();
    cluster.wait_until_deposed(chosen).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.meta().wish(cluster.id(chosen).unwrap(), Wish::Serve).unwrap();
    cluster.wait_until_hibernating().unwrap();
    let leader = cluster.busiest().unwrap();
    let left = [leader, chosen].map(|store| cluster.id(store).unwrap());
    let lost = (0..chosen).filter(|store| *store != leader);
    let ids = Vec::from_iter(lost.clone().map(|it| cluster.id(it).unwrap().to_string())).join(",");
    cluster.kill_together(&Vec::from_iter(lost.map(Node::Store))).unwrap();

    let has_plan = || Ok(cluster.neoctl(&format!("recover plan --lost {ids}")).is_ok());
    cluster.wait_until("the stores count as lost", has_plan).unwrap();
    cluster.stop(Node::Store(chosen)).unwrap();
    let data = cluster.server(chosen).unwrap().data();
    cluster.neoctl(&format!("recover apply {} --lost {ids}", data.display())).unwrap();
    cluster.restart(chosen).unwrap();
    cluster.wait_until("both survivors have a replica", || Ok(holders(&cluster)? == left)).unwrap();
    cluster.compare_replicas().unwrap();
    assert_eq!(show(&cluster.client().insist(&["GET", "k"]).unwrap()), "\"v\"");
}
