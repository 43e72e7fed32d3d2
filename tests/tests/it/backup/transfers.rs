//! Backups and restores to a time, while transactions move money across Regions.

use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use super::archive::{JOURNAL_ON, Place, between, source};
use super::cluster::{ONE_ENDPOINT, PATIENT, connect};
use super::{path, run, say};
use crate::length::short_or_long;
use crate::scenario::{Scenario, repeating};
use crate::support::{array, text};

/// Account 0 pays 1 to each of the others.
const TRANSFER: &str =
    "for i = 2, 4 do redis.call('decr', KEYS[1]) redis.call('incr', KEYS[i]) end";

/// The number of transfers, each of which must be whole.
fn transfers(server: &Server) -> i64 {
    let balances = array(&mut server.connect().unwrap(), "MGET 0 1 2 3");
    let balances = Vec::from_iter(balances.iter().map(|it| text(it).parse::<i64>().unwrap()));
    assert_eq!(balances, [-3, 1, 1, 1].map(|share| share * balances[1]));
    balances[1]
}

fn every_restore_has_whole_transfers(source: &str, mut client: Connection) {
    let (place, folder) = (Place::new(), tempfile::tempdir().unwrap());
    say(&mut client, JOURNAL_ON);
    say(&mut client, "MSET 0 0 1 0 2 0 3 0");
    let (follower, mut points) = (place.follow(source), Vec::new());
    let transfer = || drop(client.call(&["EVAL", TRANSFER, "4", "0", "1", "2", "3"]).unwrap());
    repeating(transfer, || {
        for number in 0..short_or_long(6, 40) {
            let location = path(folder.path(), &number.to_string());
            run(&format!("{source} backup create {location} {PATIENT}"));
            points.push((location, between()));
        }
    });
    place.catch_up();
    follower.stop();
    let mut counts = Vec::new();
    for (location, time) in points {
        let dir = format!("{location}-restored");
        run(&format!("--dir {dir} restore {location} -w"));
        counts.push(transfers(&Server::neokv_in(dir.as_ref(), &[]).unwrap()));
        counts.push(transfers(&place.restore(time)));
    }
    assert!(counts.first() < counts.last(), "{counts:?}");
}

#[test]
fn a_cluster_is_restored_with_whole_transfers() {
    let cluster = Scenario::start(4, &ONE_ENDPOINT);
    let source = format!("--meta {}", cluster.meta_addresses());
    every_restore_has_whole_transfers(&source, connect(&cluster));
}

#[test]
fn a_server_is_restored_with_whole_transfers() {
    let (_server, client, dir) = source(&["--initial-regions=4"]);
    every_restore_has_whole_transfers(&dir, client);
}
