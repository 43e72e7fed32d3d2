//! Stores and tools follow meta servers that are replaced, and manage while all are down.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::scenario::Scenario;
use crate::support::until;

#[test]
fn running_stores_find_a_replacement_meta_server_at_a_new_address() {
    let mut cluster = Scenario::start(1, &[]);
    let stores = cluster.running();
    let accept_token = |cluster: &Scenario| {
        stores.iter().filter(|store| cluster.reply(**store, "AUTH blue") == "OK").count()
    };
    cluster.put_namespace(7, "shop", "blue").unwrap();
    until("every store knows the token", || accept_token(&cluster) == stores.len());

    cluster.kill_meta(0).unwrap();
    let new = cluster.replace_meta(0).unwrap();
    cluster.elect_meta(new).unwrap();
    stores.iter().for_each(|store| cluster.wait_for_heartbeat(*store).unwrap());
    cluster.neoctl("namespace remove 7").unwrap();
    until("no store accepts the revoked token", || accept_token(&cluster) == 0);
    cluster.wait_until_well().unwrap();

    // One address is enough, also that of a follower.
    for meta in cluster.running_metas() {
        let found = cluster.doctor_at(&cluster.meta_address(meta).unwrap().to_string()).unwrap();
        assert!(found.is_well, "meta server {meta}: {found:?}");
    }
}

#[test]
fn a_store_without_a_replica_stops_naming_a_dead_leader_while_meta_is_down() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    let (leader, outsider) = (cluster.busiest().unwrap(), cluster.add_store(&[]).unwrap());
    let names = |cluster: &Scenario, store| {
        let reply = cluster.reply(outsider, "GET k");
        reply.starts_with("-MOVED") && reply.ends_with(&cluster.address(store).unwrap().to_string())
    };
    until("the new store names the leader", || names(&cluster, leader));
    for meta in cluster.running_metas() {
        cluster.kill_meta(meta).unwrap();
    }
    cluster.kill(leader).unwrap();

    let survivors = cluster.others(outsider);
    until("the new store names the new leader", || {
        survivors.iter().any(|it| names(&cluster, *it) && cluster.reply(*it, "GET k") == "\"v\"")
    });
    let found = cluster.doctor_at(&cluster.meta_addresses()).unwrap();
    assert!(!found.is_well && found.mention("meta server"), "{found:?}");
}

#[test]
fn every_store_has_the_real_leader_in_its_slot_map_while_meta_is_down() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    cluster.add_store(&[]).unwrap();
    cluster.add_store(&[]).unwrap();
    let all_name_the_leader = |cluster: &Scenario| {
        let stores = cluster.running();
        let leader = stores.iter().find(|store| cluster.reply(**store, "GET k") == "\"v\"");
        leader.map(|store| cluster.address(*store).unwrap()).is_some_and(|leader| {
            let map = format!("[[0 16383 [\"{}\" {} ", leader.ip(), leader.port());
            stores.iter().all(|store| cluster.reply(*store, "CLUSTER SLOTS").starts_with(&map))
        })
    };
    until("agreement on the first leader", || all_name_the_leader(&cluster));
    let leader = cluster.busiest().unwrap();
    for meta in cluster.running_metas() {
        cluster.kill_meta(meta).unwrap();
    }
    cluster.kill(leader).unwrap();
    until("agreement on its successor", || all_name_the_leader(&cluster));

    // The routes still name this store, and after two rounds of probes all know that it runs.
    cluster.restart(leader).unwrap();
    std::thread::sleep(std::time::Duration::from_secs(2));
    until("agreement after its return", || all_name_the_leader(&cluster));
}

#[test]
fn a_store_that_has_lost_its_routes_serves_only_once_it_knows_the_format_level() {
    let mut cluster = Scenario::start(1, &[]);
    cluster.kill(0).unwrap();
    std::fs::remove_file(cluster.server(0).unwrap().data().join("routes")).unwrap();
    cluster.running_metas().into_iter().for_each(|meta| cluster.pause_meta(meta).unwrap());
    let pids =
        Vec::from_iter(cluster.processes().filter_map(|it| Pid::from_raw(it.pid()?.cast_signed())));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Longer than a store with routes waits for the meta servers.
            std::thread::sleep(Duration::from_secs(5));
            pids.iter().for_each(|pid| kill_process(*pid, Signal::CONT).unwrap());
        });
        cluster.restart(0).unwrap();
        assert_eq!(cluster.reply(0, "MULTI"), "OK");
    });
}
