//! Backups of a cluster under load and faults, and restores into a cluster.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::backup::proto::Manifest;
use neokv_encoding::hlc;
use neokv_encoding::meta::proto::Restore;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::client::key_in;
use neokv_tests::cluster::{Cluster, PATIENCE, sandbox};
use neokv_tests::process::Server;

use super::{digest, fails, fill, insist, kill, neoctl, path, run, say, spawn};
use crate::scenario::{Scenario, repeating};
use crate::support::{ask, neokv, noise, number, show, until};

/// Any store serves any key of any database.
pub(super) const ONE_ENDPOINT: [&str; 2] = ["--proxy", "--cluster-mode=no"];

/// Servers on a busy machine are slow to drain their writes.
pub(super) const PATIENT: &str = "--max-pause 2s --timeout 30s";

pub(super) fn connect(cluster: &Cluster) -> Connection {
    Connection::open_at(cluster.address(0).unwrap(), PATIENCE).unwrap()
}

pub(super) fn on(cluster: &Cluster, words: &str) -> String {
    format!("--meta {} {words}", cluster.meta_addresses())
}

pub(super) fn restore_record(cluster: &Cluster) -> Option<Restore> {
    cluster.meta().describe().unwrap().cluster.unwrap().restore
}

/// The newest manifest of a directory, with its path.
fn newest(location: &str) -> (std::path::PathBuf, Manifest) {
    let id = run(&format!("backup verify {location}"))["backup"]["id"].take();
    let file = Path::new(location).join("manifests").join(id.as_str().unwrap());
    let manifest = Manifest::from_file(&std::fs::read(&file).unwrap()).unwrap();
    (file, manifest)
}

/// With `NEOKV_TEST_S3=s3://BUCKET/PREFIX` and the `AWS_*` variables, it goes through that bucket.
#[test]
fn from_three_stores_to_five_to_a_standalone_server() {
    let folder = tempfile::tempdir().unwrap();
    let location =
        std::env::var("NEOKV_TEST_S3").unwrap_or_else(|_| path(folder.path(), "backups"));
    let three = Scenario::start(3, &ONE_ENDPOINT);
    three.put_namespace(7, "shop", "blue").unwrap();
    three.neoctl("meta settings --split on --split-size 2mb").unwrap();
    let (mut client, mut shop) = (connect(&three), connect(&three));
    fill(&mut client, 3);
    // One row that is larger than a data file, a log entry and gRPC's default limit.
    insist(&mut client, &[b"HSET", b"wide", b"field", &noise(7, 4_500_000)]);
    say(&mut shop, "AUTH blue");
    say(&mut shop, "SET string blue");
    say(&mut client, "CONFIG SET slowlog-max-len 7");
    let has_setting = |mut client| ask(&mut client, "CONFIG GET slowlog-max-len").contains("\"7\"");
    let expected = digest(&mut client);
    run(&on(&three, &format!("backup create {location} {PATIENT}")));
    let export = on(&three, &format!("export {}", path(folder.path(), "dump.rdb")));
    let with_token = neoctl(&export).env("NEOKV_PASSWORD", "blue").output().unwrap();
    assert_eq!(with_token.status.code(), Some(2), "a token does not select the namespace");
    let dir = three.server(0).unwrap().data().display();
    fails(&format!("--dir {dir} backup create {location}"), 2, "not a standalone server");
    fails(&on(&three, &format!("restore {location} -w")), 4, "the cluster is not empty");
    drop(three);

    let mut five = Scenario::start(1, &ONE_ENDPOINT);
    for _ in 0..2 {
        five.add_store(&[]).unwrap();
    }
    run(&on(&five, &format!("restore {location} -w --timeout 30s")));
    assert_eq!(digest(&mut connect(&five)), expected);
    until("the setting is restored", || has_setting(connect(&five)));
    let mut shop = connect(&five);
    assert_eq!([ask(&mut shop, "AUTH blue"), ask(&mut shop, "DBSIZE")], ["OK", "1"]);
    five.wait_until("the data splits", || Ok(five.descriptors()?.len() > 1)).unwrap();
    run(&on(&five, &format!("backup create {location} {PATIENT}")));
    drop(five);

    let dir = path(folder.path(), "restored");
    let output = neoctl(&format!("--dir {dir} restore {location} --backup 2 -w")).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("namespace 7 (shop)"), "{output:?}");
    let alone = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    assert_eq!(digest(&mut alone.connect().unwrap()), expected);
    assert!(has_setting(alone.connect().unwrap()));
    run(&format!("--dir {dir} verify"));
    assert_eq!(run(&format!("--dir {dir} export - --dry-run --namespace 7"))["keys"], 1);
    fails(&format!("--dir {dir} export - --dry-run --namespace 8"), 1, "no namespace 8");
    run(&format!("backup prune {location} --backup 1 -w --yes"));
    run(&format!("backup verify {location}"));
}

#[test]
fn a_backup_never_holds_a_write_without_those_acknowledged_before_it() {
    let (folder, mut cluster) = (tempfile::tempdir().unwrap(), Scenario::start(4, &[]));
    let location = path(folder.path(), "backups");
    let regions = cluster.regions().unwrap();
    let keys: Vec<String> = regions.iter().map(|slots| key_in(*slots).unwrap()).collect();
    // Round n adds n to each set in turn, so a set's size is the last round that reached it.
    let (mut client, rounds) = (cluster.client(), AtomicU64::new(0));
    let write_round = || {
        let round = (rounds.load(Ordering::SeqCst) + 1).to_string();
        keys.iter().for_each(|key| drop(client.insist(&["SADD", key, &round]).unwrap()));
        rounds.fetch_add(1, Ordering::SeqCst);
    };
    let (create, mut taken) = (on(&cluster, &format!("backup create {location}")), Vec::new());
    repeating(write_round, || {
        let mut back_up = |options: &str| {
            let before = rounds.load(Ordering::SeqCst);
            let exit = neoctl(&format!("{create} {options}")).output().unwrap().status.code();
            assert!(exit == Some(0) || (exit == Some(6) && options != PATIENT), "{exit:?}");
            taken.extend((exit == Some(0)).then_some(before));
        };
        until("clients write", || rounds.load(Ordering::SeqCst) > 0);
        back_up(PATIENT);
        // A pause that is too short must fail the attempt, and never spoil it.
        (0..2).for_each(|_| back_up("--max-pause 1ms --timeout 500ms"));
        for region in cluster.descriptors().unwrap().iter().take(2) {
            // It is refused while another operator runs, which disturbs the backup as well.
            let _refused = cluster.meta().split(region.id, Some(region.slots.start + 9));
            back_up(PATIENT);
        }
        let leader = cluster.busiest().unwrap();
        cluster.kill(leader).unwrap();
        back_up(PATIENT);
    });
    for (before, number_of_backup) in taken.into_iter().zip(1..) {
        let dir = path(folder.path(), &format!("restored-{number_of_backup}"));
        run(&format!("--dir {dir} restore {location} --backup {number_of_backup} -w"));
        let server = Server::neokv_in(dir.as_ref(), &["--sync", "no"]).unwrap();
        let mut client = server.connect().unwrap();
        let sizes: Vec<_> =
            keys.iter().map(|it| number(&mut client, &format!("SCARD {it}"))).collect();
        let (first, last) = (sizes[0], sizes[sizes.len() - 1]);
        assert!(sizes.is_sorted_by(|a, b| a >= b) && first - last <= 1, "{sizes:?}");
        assert!(last.cast_unsigned() >= before, "{sizes:?} lacks round {before}");
    }
}

#[test]
fn a_backup_starts_over_when_the_store_that_it_reads_is_killed() {
    let (folder, mut cluster) = (tempfile::tempdir().unwrap(), Scenario::start(1, &ONE_ENDPOINT));
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    fill(&mut connect(&cluster), 7);
    let expected = digest(&mut connect(&cluster));
    let mut slow = spawn(&on(&cluster, &format!("backup create {location} --rate-limit 2mb")));
    let data = Path::new(&location).join("data");
    until("a file is written", || data.read_dir().is_ok_and(|mut files| files.next().is_some()));
    let leader = cluster.busiest().unwrap();
    cluster.kill(leader).unwrap();
    assert!(slow.wait().unwrap().success());
    run(&format!("--dir {dir} restore {location} -w"));
    let restored = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    assert_eq!(digest(&mut restored.connect().unwrap()), expected);
}

#[test]
fn a_cluster_serves_nothing_until_its_restore_has_finished_and_keeps_the_clock() {
    let (folder, source) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let location = path(folder.path(), "backups");
    fill(&mut source.connect().unwrap(), 9);
    let create = format!("--dir {} backup create {location}", source.data().display());
    let _ = [run(&create), run(&create)];
    // As after a rewind: every stamp of the new cluster would be below these versions.
    let (file, mut rewound) = newest(&location);
    let clock = hlc::rewind(0, hlc::ms(rewound.regions[0].clock)).unwrap();
    rewound.regions[0].clock = clock;
    std::fs::write(file, rewound.to_file()).unwrap();

    let mut cluster = Scenario::start(2, &ONE_ENDPOINT);
    let restore = on(&cluster, &format!("restore {location} -w --timeout 30s"));
    let [mut queued, mut blocked] = [1, 2].map(|it| cluster.server(it).unwrap().connect().unwrap());
    assert_eq!([ask(&mut queued, "MULTI"), ask(&mut queued, "GET string")], ["OK", "QUEUED"]);
    blocked.send(&["BLPOP", "list", "0"]).unwrap();
    until("the client blocks", || cluster.says(2, "INFO clients", "blocked_clients:1"));
    for is_loading in [false, true] {
        let child = spawn(&restore);
        let has_begun = |record: Restore| record.is_loading >= is_loading;
        until("the restore reaches the phase", || restore_record(&cluster).is_some_and(has_begun));
        kill(child);
    }
    assert!(ask(&mut queued, "EXEC").contains("LOADING"));
    assert!(show(&blocked.receive().unwrap()).starts_with("-LOADING"));
    // The refusal outlasts a restart without meta servers.
    let metas = cluster.running_metas();
    metas.iter().for_each(|meta| cluster.kill_meta(*meta).unwrap());
    cluster.kill(0).unwrap();
    cluster.restart(0).unwrap();
    for (store, line) in [(0, "GET string"), (1, "SET a b"), (2, "DBSIZE"), (2, "EVAL return 0")] {
        assert!(cluster.reply(store, line).starts_with("-LOADING"), "{line}");
    }
    metas.iter().for_each(|meta| cluster.restart_meta(*meta).unwrap());
    cluster.wait_for_finding("has not finished").unwrap();
    fails(&format!("{restore} --backup 1"), 4, "it holds part of backup 2-");
    fails(&on(&cluster, &format!("backup create {location} {PATIENT}")), 6, "has not finished");

    let mut child = spawn(&restore);
    cluster.kill(1).unwrap();
    assert!(child.wait().unwrap().success());
    cluster.restart(1).unwrap();
    assert_eq!(digest(&mut connect(&cluster)), digest(&mut source.connect().unwrap()));
    assert_eq!(say(&mut connect(&cluster), "SADD set d"), Value::Integer(1));
    cluster.compare_replicas().unwrap();
    cluster.wait_until_well().unwrap();

    // Cluster and directory alike continue from the clock of the backup.
    let dir = path(folder.path(), "restored");
    run(&format!("--dir {dir} restore {location} -w"));
    for line in [on(&cluster, "backup create"), format!("--dir {dir} backup create")] {
        run(&format!("{line} {location} {PATIENT}"));
        assert!(newest(&location).1.regions.iter().all(|region| region.clock >= clock), "{line}");
    }
}

#[test]
fn a_restore_onto_full_disks_fails_and_finishes_once_there_is_space() {
    let name = "backup::cluster::a_restore_onto_full_disks_fails_and_finishes_once_there_is_space";
    if !sandbox::test(name) {
        return;
    }
    let (folder, source) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let location = path(folder.path(), "backups");
    fill(&mut source.connect().unwrap(), 9);
    run(&format!("--dir {} backup create {location}", source.data().display()));

    let cluster = Scenario::start(1, &ONE_ENDPOINT);
    let restore = on(&cluster, &format!("restore {location} -w"));
    // Interrupted first, so that the disks fill up under a partly restored keyspace.
    let child = spawn(&format!("{restore} --timeout 30s"));
    until("rows are loaded", || restore_record(&cluster).is_some_and(|it| it.is_loading));
    kill(child);
    let machines = [0, 1, 2].map(|store| cluster.machine(store).unwrap());
    machines.iter().for_each(|machine| machine.fill_disk().unwrap());
    for store in 0..3 {
        until("the disk is full", || cluster.says(store, "INFO neokv", "disk_writes_refused:1"));
    }
    fails(&format!("{restore} --timeout 2s"), 6, "disk");
    for store in 0..3 {
        assert!(cluster.reply(store, "GET string").starts_with("-LOADING"));
    }

    machines.iter().for_each(|machine| machine.free_disk().unwrap());
    run(&format!("{restore} --timeout 60s"));
    assert_eq!(digest(&mut connect(&cluster)), digest(&mut source.connect().unwrap()));
    cluster.compare_replicas().unwrap();
}
