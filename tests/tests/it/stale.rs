//! An old copy or a clone of a store's directory never votes.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_encoding::lineage;
use neokv_encoding::meta::proto::{LineageFile, StoreMark};
use neokv_raftstore::state_file::StateFile;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Exit, Node, Release, sandbox};
use tempfile::TempDir;

use crate::scenario::Scenario;
use crate::support::show;

/// Several election timeouts.
const ELECTIONS: Duration = Duration::from_secs(8);

/// Stores 0 and 2 acknowledge `SET k new`. Returns a copy of store 2 from before, which together
/// with store 1 would be a majority that has never seen the write. Store 1 is left stopped.
fn copy_before_a_write(cluster: &mut Scenario) -> TempDir {
    assert_eq!(cluster.call("SET k old"), "OK");
    cluster.wait_until_whole().unwrap();
    cluster.stop(Node::Store(1)).unwrap();
    let copy = cluster.copy_directory(2).unwrap();
    assert_eq!(cluster.call("SET k new"), "OK");
    cluster.wait_for_heartbeat(2).unwrap();
    copy
}

/// Neither store 1 nor the copy of store 2 answers a read or takes a write.
fn assert_no_majority(cluster: &Scenario, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        for (store, line) in [(1, "GET k"), (2, "GET k"), (1, "SET k lost"), (2, "SET k lost")] {
            let open = Connection::open_at(cluster.address(store).unwrap(), time / 8);
            let reply = open.and_then(|mut it| it.words(line)).ok();
            let served = reply.filter(|reply| !reply.is_error()).map(|reply| show(&reply));
            assert_eq!(served, None, "store {store}: {line}");
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn an_old_copy_is_refused_and_its_emptied_store_rejoins() {
    // A disk of its own: a machine's that is more than 85% full would take no new replica.
    if !sandbox::test("stale::an_old_copy_is_refused_and_its_emptied_store_rejoins") {
        return;
    }
    let mut cluster = Scenario::start(1, &[]);
    let copy = copy_before_a_write(&mut cluster);
    let id = cluster.id(2).unwrap();
    cluster.kill(2).unwrap();
    cluster.kill(0).unwrap();
    cluster.restart(1).unwrap();
    for _ in 0..2 {
        let mut restored = cluster.spawn_instead_of(2, copy.path()).unwrap();
        let exit = Exit::refused(&mut restored, &["is stale"]).unwrap();
        assert_eq!(exit.status.code(), Some(3), "{}", exit.log);
    }
    cluster.wait_for_finding("stale").unwrap();
    assert_no_majority(&cluster, ELECTIONS / 4);

    cluster.restart(0).unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");
    std::fs::remove_dir_all(cluster.server(2).unwrap().data()).unwrap();
    cluster.restart(2).unwrap();
    assert_ne!(cluster.id(2).unwrap(), id);
    let is_replaced = || {
        let stores = cluster.meta().describe()?.stores;
        Ok(stores.iter().all(|store| store.replicas == u64::from(store.id != id)))
    };
    cluster.wait_until("the new store has the replica of the stale one", is_replaced).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.compare_replicas().unwrap();
    cluster.kill(0).unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");
}

#[test]
fn an_old_copy_does_not_vote_while_the_meta_servers_are_down() {
    let mut cluster = Scenario::start(1, &[]);
    let copy = copy_before_a_write(&mut cluster);
    let metas = cluster.running_metas();
    metas.iter().for_each(|meta| cluster.kill_meta(*meta).unwrap());
    cluster.kill(2).unwrap();
    cluster.stop(Node::Store(0)).unwrap();
    let mut restored = cluster.spawn_instead_of(2, copy.path()).unwrap();
    cluster.restart(1).unwrap();
    assert_no_majority(&cluster, ELECTIONS);

    // Store 0 has witnessed what the copy lacks.
    cluster.restart(0).unwrap();
    Exit::refused(&mut restored, &["is stale"]).unwrap();
    // The right directory is welcome, and the three vouch for each other.
    cluster.restart(2).unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");
    metas.iter().for_each(|meta| cluster.restart_meta(*meta).unwrap());
    cluster.wait_until_well().unwrap();
    cluster.compare_replicas().unwrap();
}

#[test]
fn a_clone_of_a_running_store_is_refused() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    let store = cluster.busiest().unwrap();
    let id = cluster.id(store).unwrap();
    // Nothing is written afterwards, so the clone lacks nothing.
    let copy = cluster.copy_directory(store).unwrap();
    let mut clone = cluster.spawn_elsewhere(Release::Current, copy.path()).unwrap();
    Exit::refused(&mut clone, &["is already running", "is stale"]).unwrap();

    cluster.wait_for_heartbeat(store).unwrap();
    cluster.check_running().unwrap();
    assert_eq!(cluster.id(store).unwrap(), id);
    // The original is needed for a majority, also after a restart.
    cluster.stop(Node::Store(store)).unwrap();
    cluster.restart(store).unwrap();
    cluster.wait_until_well().unwrap();
    let other = cluster.others(store)[0];
    cluster.kill(other).unwrap();
    assert_eq!(cluster.call("SET k w"), "OK");
}

/// Kills the meta servers, and waits until store 2 has recorded that it works with store 0.
fn outlive_the_meta_servers(cluster: &mut Scenario) {
    let witness = StoreMark { store: cluster.id(0).unwrap(), mark: None };
    let file = StateFile::new(cluster.server(2).unwrap().data(), lineage::FILE_NAME);
    cluster.kill_together(&[0, 1, 2].map(Node::Meta)).unwrap();
    let is_recorded =
        || Ok(file.read::<LineageFile>()?.is_some_and(|it| it.witnessed.contains(&witness)));
    cluster.wait_until("the store has missed the meta servers", is_recorded).unwrap();
}

/// Everything on two of the three machines.
const SURVIVORS: [Node; 4] = [Node::Meta(1), Node::Meta(2), Node::Store(1), Node::Store(2)];

#[test]
fn two_machines_of_three_serve_after_a_staggered_power_failure() {
    let mut cluster = Scenario::start(1, &[]);
    outlive_the_meta_servers(&mut cluster);
    assert_eq!(cluster.call("SET k last"), "OK");
    cluster.kill_together(&[0, 1, 2].map(Node::Store)).unwrap();
    cluster.restart_each(&SURVIVORS).unwrap();
    assert_eq!(cluster.call("SET k next GET"), "\"last\"");
    let are_ready = || Ok([1, 2].iter().all(|it| cluster.says(*it, "INFO neokv", "ready:1")));
    cluster.wait_until("both stores are ready", are_ready).unwrap();
}

#[test]
fn a_copy_from_a_short_outage_of_the_meta_servers_waits_for_its_witness() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k old"), "OK");
    cluster.stop(Node::Store(1)).unwrap();
    outlive_the_meta_servers(&mut cluster);
    let copy = cluster.copy_directory(2).unwrap();
    assert_eq!(cluster.call("SET k new"), "OK");
    cluster.kill(2).unwrap();
    cluster.stop(Node::Store(0)).unwrap();
    cluster.restart_each(&SURVIVORS[..3]).unwrap();
    let mut restored = cluster.spawn_instead_of(2, copy.path()).unwrap();
    cluster.wait_for_finding("must be checked by").unwrap();
    assert_no_majority(&cluster, ELECTIONS);

    cluster.restart(0).unwrap();
    Exit::refused(&mut restored, &["is stale"]).unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");
}

#[test]
fn a_copy_from_before_an_outage_of_the_meta_servers_never_undoes_a_write() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k old"), "OK");
    cluster.wait_until_whole().unwrap();
    cluster.stop(Node::Store(1)).unwrap();
    assert_eq!(cluster.call("SET k old"), "OK");
    // Killed first, so that they cannot hear of anything that the copy lacks.
    cluster.kill_together(&[0, 1, 2].map(Node::Meta)).unwrap();
    let copy = cluster.copy_directory(2).unwrap();
    assert_eq!(cluster.call("SET k new"), "OK");
    cluster.kill_together(&[0, 2].map(Node::Store)).unwrap();
    cluster.restart_each(&SURVIVORS[..3]).unwrap();
    let mut restored = cluster.spawn_instead_of(2, copy.path()).unwrap();
    assert_no_majority(&cluster, ELECTIONS);
    cluster.wait_for_finding("must be checked by").unwrap();

    // The only witness was killed, as a rule before it had saved what it saw.
    cluster.restart(0).unwrap();
    Exit::refused(&mut restored, &["is stale", "counts as stale"]).unwrap();
    assert_eq!(cluster.call("GET k"), "\"new\"");
}

/// Replaces every file of a directory by a copy, as a move to another disk does.
fn move_to_another_disk(dir: &Path) {
    let copy = dir.with_extension("moved");
    assert!(Command::new("cp").arg("-aT").arg(dir).arg(&copy).status().unwrap().success());
    std::fs::remove_dir_all(dir).unwrap();
    std::fs::rename(copy, dir).unwrap();
}

#[test]
fn moved_directories_serve_once_they_have_checked_each_other() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k first"), "OK");
    let nodes = cluster.nodes();
    nodes.iter().rev().for_each(|node| cluster.stop(*node).unwrap());
    cluster.processes().for_each(|server| move_to_another_disk(server.data()));
    cluster.restart_each(&nodes).unwrap();
    assert_eq!(cluster.call("SET k second GET"), "\"first\"");
    cluster.wait_until_well().unwrap();

    // From then on they are no copies, and two of three suffice.
    nodes.iter().rev().for_each(|node| cluster.stop(*node).unwrap());
    cluster.restart_each(&SURVIVORS).unwrap();
    assert_eq!(cluster.call("GET k"), "\"second\"");
}
