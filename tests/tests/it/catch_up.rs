//! A replica that is away or being filled catches up, however much is written meanwhile.

use neokv_resp::client::Value;
use neokv_tests::cluster::client::{Client, Outcome};
use neokv_tests::cluster::meta::Wish;
use neokv_tests::cluster::{Node, sandbox};

use crate::scenario::{Scenario, repeating};
use crate::support::{memory, noise};

/// Size of a value.
const VALUE: usize = 100_000;

/// Writes incompressible values of this many bytes in all.
fn load(client: &mut Client, bytes: usize) {
    for number in 0..(bytes / VALUE) as u64 {
        let (key, value) = (format!("large-{number}"), noise(number, VALUE));
        let mut outcomes = (0..5).map(|_| client.call(&key, &[b"SET", key.as_bytes(), &value]));
        assert!(outcomes.any(|it| matches!(it, Outcome::Answered(Value::Simple(_)))), "{key}");
    }
}

#[test]
fn a_store_that_restarts_while_30_mb_are_written_needs_no_snapshot() {
    // The log can be purged only as far as the rows are written behind.
    let mut cluster = Scenario::start(16, &["--write-behind=2mb"]);
    cluster.stop(Node::Store(2)).unwrap();
    load(&mut cluster.client(), 30_000_000);
    // Time for the others to purge, if they would.
    cluster.wait_for_heartbeat(0).unwrap();
    cluster.restart(2).unwrap();
    cluster.compare_replicas().unwrap();
    assert_eq!(cluster.snapshots(2).unwrap(), 0);
    cluster.wait_until_well().unwrap();
}

#[test]
fn a_slow_snapshot_catches_up_under_sustained_writes() {
    // A disk of its own: a machine's that is more than 85% full would take no new replica.
    if !sandbox::test("catch_up::a_slow_snapshot_catches_up_under_sustained_writes") {
        return;
    }
    let small = ["--raft-log-bytes=1mb", "--raft-log-entries=100", "--write-behind=1mb"];
    let cluster = &mut Scenario::start(1, &[&small[..], &["--snapshot-io-limit=1mb"]].concat());
    let mut client = cluster.client();
    // A snapshot takes 6 s, and the writer fills a log several times a second.
    load(&mut client, 6_000_000);
    let leader = cluster.busiest().unwrap();
    let (old, new) = (cluster.others(leader)[0], cluster.add_store(&[]).unwrap());
    let value = "x".repeat(4_000);
    repeating(
        || drop(client.insist(&["SET", "sustained", &value]).unwrap()),
        || {
            cluster.meta().wish(cluster.id(old).unwrap(), Wish::Drain).unwrap();
            let address = cluster.address(old).unwrap().to_string();
            let has_moved = || Ok(cluster.meta().store(&address)?.replicas == 0);
            cluster.wait_until("the new replica votes in the place of the old", has_moved).unwrap();
        },
    );
    assert_eq!(cluster.snapshots(new).unwrap(), 1);
    cluster.wait_until_well().unwrap();
}

#[test]
fn catching_up_on_700_mib_stays_within_the_memory_of_every_store() {
    // With the fixed costs that docs/sizing.md allows for.
    const MEMORY: u64 = (256 + 128) << 20;
    let mut cluster = Scenario::start(1, &["--memory=256mb"]);
    cluster.stop(Node::Store(2)).unwrap();
    let mut client = cluster.client();
    for number in 0..700 {
        let key = format!("large-{number}");
        let value = noise(number, 1 << 20);
        let mut outcomes = (0..5).map(|_| client.call(&key, &[b"SET", key.as_bytes(), &value]));
        assert!(outcomes.any(|it| matches!(it, Outcome::Answered(Value::Simple(_)))), "{key}");
    }
    cluster.restart(2).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.compare_replicas().unwrap();
    for store in 0..3 {
        let peak = memory(cluster.server(store).unwrap(), "VmHWM:");
        assert!(peak <= MEMORY, "store {store} has reached {} MiB", peak >> 20);
    }
}
