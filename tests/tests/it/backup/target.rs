//! Restores into a cluster that was in use, or that the backup does not fit.

use neokv_encoding::backup::rows;
use neokv_encoding::key::UserKey;
use neokv_encoding::meta::proto;
use neokv_encoding::tools::{ClearRegion, ToolRequest};
use neokv_inspect::Source;
use neokv_inspect::online::{Restore, Session};
use neokv_meta::api::change_request::Change;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Cluster, PATIENCE};

use super::bucket::{self, Bucket, LOCATION};
use super::cluster::{ONE_ENDPOINT, PATIENT, connect, on, restore_record};
use super::{digest, exits, fails, fill, neoctl, path, run, say};
use crate::scenario::Scenario;
use crate::support::{neokv, until};

/// What is written before the backup, and what after it, to the same version of each key.
const WRITES: [(&str, &str); 6] = [
    ("HSET h good 1", "HSET h bad 1"),
    ("ZADD z 1 member", "ZADD z 2 member"),
    ("SADD s good", "SADD s bad"),
    ("RPUSH l good", "RPUSH l bad"),
    ("SETRANGE sparse 50000 good", "SETRANGE sparse 0 bad"),
    ("SET t good PXAT 4000000000000", "PEXPIREAT t 4000000000001"),
];

fn log_in(cluster: &Cluster, token: &str) -> Connection {
    let mut client = connect(cluster);
    say(&mut client, &format!("AUTH {token}"));
    client
}

fn deleted_rows_stay_deleted(level: &str, pack_limit: &str) {
    let options = [&ONE_ENDPOINT[..], &[pack_limit]].concat();
    let cluster = Scenario::with_meta(&["--initial-regions=2", level], &options);
    let folder = tempfile::tempdir().unwrap();
    let location = path(folder.path(), "backups");
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut clients = [connect(&cluster), connect(&cluster), log_in(&cluster, "blue")];
    say(&mut clients[1], "SELECT 3");
    for client in &mut clients {
        WRITES.iter().for_each(|(line, _)| drop(say(client, line)));
    }
    let digests = || [digest(&mut connect(&cluster)), digest(&mut log_in(&cluster, "blue"))];
    let expected = digests();
    run(&on(&cluster, &format!("backup create {location} {PATIENT}")));
    for client in &mut clients {
        WRITES.iter().for_each(|(_, line)| drop(say(client, line)));
    }

    // Each way to delete leaves rows behind, FLUSHALL because another namespace shares the Regions.
    let keys = WRITES.map(|(line, _)| line.split(' ').nth(1).unwrap());
    keys.iter().for_each(|key| drop(say(&mut clients[0], &format!("DEL {key}"))));
    say(&mut clients[0], "FLUSHALL");
    keys.iter().for_each(|key| drop(say(&mut clients[2], &format!("PEXPIRE {key} 1"))));
    until("the keys expire", || say(&mut clients[2], "DBSIZE") == Value::Integer(0));
    cluster.neoctl("namespace remove 7").unwrap();

    run(&on(&cluster, &format!("restore {location} -w --timeout 30s")));
    assert_eq!(say(&mut connect(&cluster), "HGET h bad"), Value::Nil);
    assert_eq!(digests(), expected);
    cluster.compare_replicas().unwrap();
    for store in 0..3 {
        let verified =
            run(&on(&cluster, &format!("verify --store {}", cluster.id(store).unwrap())));
        let counts = verified["counts"].as_array().unwrap().iter();
        let left = counts.filter(|it| it["kind"] == "orphans" || it["kind"] == "stale expiries");
        assert_eq!(left.map(|it| &it["rows"]).collect::<Vec<_>>(), [0, 0]);
    }
}

#[test]
fn a_restore_does_not_bring_back_what_was_written_after_the_backup() {
    let level = format!("--format-level={}", neokv_encoding::level::MAX);
    deleted_rows_stay_deleted(&level, "--packed-bytes=0");
    // One element is packed, so the second moves a collection to rows of the same version.
    deleted_rows_stay_deleted(&level, "--packed-bytes=16");
}

/// Checks that a dry run and a real one are refused alike, and that the cluster goes on serving.
#[track_caller]
fn is_refused(cluster: &Cluster, location: &str, words: &str) {
    for mode in ["--dry-run", "-w"] {
        fails(&on(cluster, &format!("restore {location} {mode} --timeout 30s")), 4, words);
        assert_eq!(restore_record(cluster), None);
    }
}

#[test]
fn namespaces_that_clash_are_refused_before_anything_changes() {
    let (folder, cluster) = (tempfile::tempdir().unwrap(), Scenario::start(1, &ONE_ENDPOINT));
    let location = path(folder.path(), "backups");
    let remove = |id: u32| drop(cluster.neoctl(&format!("namespace remove {id}")).unwrap());
    cluster.put_namespace(7, "shop", "blue").unwrap();
    cluster.put_namespace(9, "closed", "grey").unwrap();
    say(&mut log_in(&cluster, "grey"), "SET secret 1");
    remove(9);
    run(&on(&cluster, &format!("backup create {location} {PATIENT}")));
    remove(7);

    cluster.put_limited_namespace(9, "blog", "red", &["--reuse-keys"]).unwrap();
    say(&mut log_in(&cluster, "red"), "FLUSHALL");
    remove(9);
    for (id, name, token, words) in [
        (8, "shop", "red", "namespace 8 is already named \"shop\""),
        (8, "blog", "blue", "namespace 8 already uses this token"),
        (9, "blog", "red", "keys of a removed namespace 9"),
    ] {
        cluster.put_namespace(id, name, token).unwrap();
        is_refused(&cluster, &location, words);
        remove(id);
    }

    // The keys of a removed namespace come back with its id, so they are not cleared.
    cluster.put_namespace(5, "old", "green").unwrap();
    say(&mut log_in(&cluster, "green"), "SET kept 1");
    remove(5);
    is_refused(&cluster, &location, "keys in database 0 of the removed namespace 5");

    // A run that was killed after its first step must not keep clients from these keys for good.
    let started = proto::Restore { backup: "killed".into(), is_loading: false };
    cluster.meta().change(Change::Restore(started)).unwrap();
    fails(&on(&cluster, &format!("restore {location} -w --timeout 30s")), 4, "is not empty");
    assert_eq!(restore_record(&cluster), None);
}

#[test]
fn cluster_mode_refuses_a_backup_with_other_databases() {
    let (folder, source) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let (location, mut client) = (path(folder.path(), "backups"), source.connect().unwrap());
    let create = format!("--dir {} backup create {location}", source.data().display());
    let cluster = Scenario::start(1, &[]);
    // Clients know the database that is stored as 0 under another index.
    for line in ["SET a 1", "SWAPDB 0 5", "SELECT 15", "SET b 2"] {
        say(&mut client, line);
    }
    run(&create);
    is_refused(&cluster, &location, "keys in databases 5, 15, but store 1 runs in cluster mode");
    let dir = path(folder.path(), "restored");
    exits(
        &mut neoctl(&format!("--dir {dir} restore {location} -w")),
        0,
        "do not use --cluster-mode",
    );

    for line in ["MOVE b 0", "SELECT 5", "MOVE a 0"] {
        say(&mut client, line);
    }
    run(&create);
    run(&on(&cluster, &format!("restore {location} -w --timeout 30s")));
    assert_eq!([cluster.call("GET a"), cluster.call("GET b")], ["\"1\"", "\"2\""]);
}

#[test]
fn a_restore_that_fails_midway_says_so_and_a_late_clear_deletes_nothing() {
    let (cluster, source) = (Scenario::start(1, &ONE_ENDPOINT), neokv(&[]));
    fill(&mut source.connect().unwrap(), 0);
    let meta = cluster.connect_meta().unwrap();
    let refusal = move |_: &str, _: &str| {
        meta.describe().unwrap().cluster.unwrap().restore.map(|_| (403, "AccessDenied"))
    };
    let bucket = Bucket::start(bucket::Options {
        refusal: Some(Box::new(refusal)),
        ..bucket::Options::default()
    });
    let create = format!("--dir {} backup create {LOCATION}", source.data().display());
    exits(&mut bucket.neoctl(&create), 0, "Created backup");
    let restore = on(&cluster, &format!("restore {LOCATION} -w --timeout 30s"));
    exits(&mut bucket.neoctl(&restore), 6, "clients get LOADING");

    let backup = restore_record(&cluster).unwrap().backup;
    let leader = cluster.address(cluster.busiest().unwrap()).unwrap().to_string();
    let leader = cluster.meta().store(&leader).unwrap().store.unwrap().store_address;
    let session = || Session::remote(&leader, None, PATIENCE).unwrap();
    let before = Source::online(&session(), 0).unwrap();
    let region = before.region_of(0).unwrap();
    let clock = region.applied().unwrap().clock;
    let mut row = Vec::new();
    rows::push(&mut row, &UserKey::new(0, "h".into()).subkey(1, b"field"), b"value");
    let rows = Restore { backup: backup.clone(), family: "subkey".into(), rows: row.into(), clock };
    session().restore(rows).unwrap();
    let descriptor = region.descriptor().unwrap().encode().into();
    let clear = ToolRequest::ClearRegion(ClearRegion { backup, descriptor, clock });
    let refused = session().call::<()>(clear).unwrap_err();
    assert!(refused.why().contains("has changed since it was found empty"), "{refused:?}");
}
