//! Where a reader of the change feed may start: after a snapshot, and in a reused namespace.

use std::sync::atomic::{AtomicU64, Ordering};

use neokv_tests::client::Connection;

use super::archive::{JOURNAL_ON, Place, entries_after, reply, source};
use super::cluster::{ONE_ENDPOINT, connect};
use super::{path, run, say};
use crate::scenario::{Scenario, repeating};
use crate::support::{ask, until};

/// Every write adds a key, so a snapshot and the feed after its ID must add up to all writes.
fn check_snapshots(target: &str, connect: impl Fn() -> Connection) {
    let (place, mut client, written) = (Place::new(), connect(), &AtomicU64::new(0));
    say(&mut client, JOURNAL_ON);
    let writer = |mut connection: Connection| {
        move || {
            let first = written.fetch_add(6, Ordering::Relaxed);
            (first..first + 6).for_each(|key| connection.queue(&["SET", &key.to_string(), "v"]));
            connection.flush().unwrap();
            (0..6).for_each(|_| assert!(!connection.receive().unwrap().is_error()));
        }
    };
    let create = format!("{target} backup create {} --max-pause 2s", place.location);
    let mut snapshots = Vec::new();
    repeating(writer(connect()), || {
        repeating(writer(connect()), || {
            snapshots.extend((0..3).map(|_| run(&create)["backup"].take()))
        });
    });
    snapshots.push(run(&format!("{target} export {}", path(place.folder.path(), "dump.rdb"))));
    writer(connect())();
    for snapshot in snapshots {
        let later = entries_after(&mut client, snapshot["feed_id"].as_str().unwrap()).len() as u64;
        assert_eq!(snapshot["keys"].as_u64().unwrap() + later, written.load(Ordering::Relaxed));
    }
}

#[test]
fn the_feed_id_of_a_busy_server_neither_repeats_nor_skips_a_change() {
    let (server, _, dir) = source(&["--initial-regions=8"]);
    check_snapshots(&dir, || server.connect().unwrap());
}

#[test]
fn the_feed_id_of_a_busy_cluster_neither_repeats_nor_skips_a_change() {
    let cluster = Scenario::start(4, &ONE_ENDPOINT);
    let target = format!("--timeout 30s --meta {}", cluster.meta_addresses());
    check_snapshots(&target, || connect(&cluster));
}

#[test]
fn a_restore_to_a_marker_includes_the_write_before_it() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    let follower = place.follow(&dir);
    say(&mut client, "RPUSH jobs a");
    let (marker, _) = entries_after(&mut client, "$").remove(0);
    say(&mut client, "RPUSH jobs b");
    follower.stop();
    assert_eq!(reply(&place.restore(marker), "LLEN jobs"), "1");
}

#[test]
fn a_user_who_may_not_dump_is_told_so() {
    let (_server, mut client, _) = source(&["--journal-retention=1h"]);
    for line in ["SET k v", "ACL SETUSER ada on >green %R~* +xread", "AUTH ada green"] {
        say(&mut client, line);
    }
    let refusal = ask(&mut client, "XREAD STREAMS __changes__ 0");
    assert!(refusal.starts_with("-NOPERM") && refusal.contains("+dump"), "{refusal}");
}

#[test]
fn a_new_tenant_of_a_cluster_does_not_read_the_changes_of_the_old_one() {
    let cluster = Scenario::start(2, &ONE_ENDPOINT);
    let mut client = connect(&cluster);
    say(&mut client, JOURNAL_ON);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    for line in ["AUTH blue", "SET first 1", "SET card secret", "FLUSHALL"] {
        say(&mut client, line);
    }
    let (old, _) = entries_after(&mut client, "0").remove(0);
    cluster.neoctl("namespace remove 7").unwrap();
    cluster.put_namespace(7, "blog", "red").unwrap();
    say(&mut client, "AUTH red");
    say(&mut client, "SET post hello");
    let entries = entries_after(&mut client, "0").into_iter().map(|it| it.1.join(" "));
    assert_eq!(Vec::from_iter(entries), ["db 0 key post op set 1 hello"]);
    for cursor in [&old, old.split('-').next().unwrap()] {
        let refusal = ask(&mut client, &format!("XREAD STREAMS __changes__ {cursor}"));
        assert!(refusal.starts_with("-CHANGESLOST"), "{refusal}");
    }
}

#[test]
fn a_store_that_trusts_its_directory_restarts_the_journal_of_its_cluster() {
    let mut cluster = Scenario::start(2, &ONE_ENDPOINT);
    let mut client = connect(&cluster);
    say(&mut client, JOURNAL_ON);
    let read = format!("XREAD STREAMS __changes__ {}", entries_after(&mut client, "$")[0].0);
    cluster.add_store(&["--trust-directory", "--journal-retention=1h"]).unwrap();
    until("the cursor is lost", || ask(&mut client, &read).starts_with("-CHANGESLOST"));
}

#[test]
fn an_export_with_a_feed_id_keeps_what_the_feed_has_not_deleted() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    // Nothing is purged in import mode, as nothing is while a running script still uses the key.
    for line in ["IMPORTMODE ON", "RPUSH jobs a", "PEXPIRE jobs 1"] {
        say(&mut client, line);
    }
    until("the deadline", || ask(&mut client, "EXISTS jobs") == "0");
    let export = format!("{dir} export {}", path(place.folder.path(), "dump.rdb"));
    let counts = |it: serde_json::Value| ["keys", "expired"].map(|name| it[name].as_u64().unwrap());
    assert_eq!(counts(run(&export)), [0, 1]);

    say(&mut client, JOURNAL_ON);
    let exported = run(&export);
    let id = exported["feed_id"].as_str().unwrap().to_owned();
    assert_eq!(counts(exported), [1, 0]);
    say(&mut client, "IMPORTMODE OFF");
    until("the purge", || ask(&mut client, "DBSIZE") == "0");
    let entries = entries_after(&mut client, &id).into_iter().map(|it| it.1.join(" "));
    assert_eq!(Vec::from_iter(entries), ["db 0 key jobs op del expired 1"]);
}
