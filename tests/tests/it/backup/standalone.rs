//! Backups of a standalone server, and restores into a directory.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use neokv_encoding::explain;
use neokv_tests::process::Server;

use super::{digest, fails, fill, insist, kill, path, run, say, spawn};
use crate::small_disk::small_disk;
use crate::support::{ask, neokv, noise, until};

fn create(server: &Server, location: &str) -> String {
    format!("--dir {} backup create {location}", server.data().display())
}

fn serve(dir: &str) -> Server {
    Server::neokv_in(dir.as_ref(), &["--sync", "no"]).unwrap()
}

/// The complete files of a folder of a location.
fn files(location: &str, folder: &str) -> Vec<String> {
    let entries = fs::read_dir(Path::new(location).join(folder)).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path().to_str().unwrap().to_owned());
    paths.filter(|path| !path.contains('#')).collect()
}

/// A server with data, and a location with one backup of it.
fn backed_up(folder: &Path, megabytes: u64) -> (Server, String) {
    let (server, location) = (neokv(&[]), path(folder, "backups"));
    fill(&mut server.connect().unwrap(), megabytes);
    run(&create(&server, &location));
    (server, location)
}

#[test]
fn every_key_comes_back_in_its_database_and_deleted_ones_stay_out() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&["--initial-regions=3"]));
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    let mut client = server.connect().unwrap();
    fill(&mut client, 0);
    client.call(&[b"HSET", &b"deleted"[..], b"field", &noise(1, 500_000)]).unwrap();
    // A cycle, which differs from its inverse.
    for line in ["DEL deleted", "SWAPDB 0 3", "SWAPDB 3 5", "SELECT 3", "SET was-five 1"] {
        say(&mut client, line);
    }
    say(&mut client, "CONFIG SET slowlog-max-len 7");
    let created = run(&create(&server, &location));
    assert!(created["backup"]["bytes"].as_u64().unwrap() < 10_000, "{created}");
    assert_eq!(created["backup"]["keys"], 15);

    fails(&format!("--dir {dir} restore {location}"), 4, "requires --write");
    run(&format!("--dir {dir} restore {location} -w"));
    let restored = serve(&dir);
    let mut other = restored.connect().unwrap();
    assert_eq!(digest(&mut other), digest(&mut client));
    assert!(ask(&mut other, "CONFIG GET slowlog-max-len").contains("\"7\""));
    assert_eq!([ask(&mut other, "SELECT 5"), ask(&mut other, "GET only-in-0")], ["OK", "\"1\""]);
    run(&format!("--dir {dir} verify"));
    let id = |dir: &Path| run(&format!("--dir {} backup create {location}", dir.display()));
    let source =
        |dir| id(dir)["backup"]["id"].as_str().unwrap().rsplit('-').next().map(String::from);
    assert_ne!(source(dir.as_ref()), source(server.data()), "it has a new identity");
    fails(&format!("--dir {dir} restore {location} --backup 1 -w"), 4, "directory is not empty");
}

#[test]
fn backups_of_two_servers_in_one_location_are_kept_apart() {
    let folder = tempfile::tempdir().unwrap();
    let ((first, location), second) = (backed_up(folder.path(), 0), neokv(&[]));
    let only_of_first = files(&location, "data");
    say(&mut second.connect().unwrap(), "SET other 1");
    let ids = [&first, &second, &second]
        .map(|server| run(&create(server, &location))["backup"]["id"].as_str().unwrap().to_owned());
    let dir = path(folder.path(), "restored");
    let restore = format!("--dir {dir} restore {location}");
    for mode in ["--dry-run", "-w"] {
        let origin = second.data().canonicalize().unwrap();
        let newest = format!("newest are {} (from ", ids[2]);
        for words in [newest, format!("{}), {} (from ", origin.display(), ids[0])] {
            fails(&format!("{restore} {mode}"), 2, &words);
        }
    }
    run(&format!("backup prune {location} --keep 1 -w --yes"));
    let verified = run(&format!("backup verify {location}"));
    assert_eq!(
        [&verified["backup"]["id"], &verified["others"][0]["backup"]["id"]],
        [&ids[2], &ids[0]]
    );
    run(&format!("{restore} --backup {} -w", ids[0]));
    assert_eq!(digest(&mut serve(&dir).connect().unwrap()), digest(&mut first.connect().unwrap()));

    fs::remove_file(&only_of_first[0]).unwrap();
    fails(&format!("backup verify {location}"), 5, &format!("{} cannot be restored", ids[0]));
    run(&format!("backup verify {location} --backup {}", ids[2]));
    run(&format!("{} --verify", create(&second, &location)));
}

#[test]
fn a_burst_of_backups_does_not_displace_those_of_the_last_days() {
    let folder = tempfile::tempdir().unwrap();
    let (_, location) = backed_up(folder.path(), 0);
    let first = files(&location, "manifests").remove(0);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    // The number, the age in hours, and the source.
    let week = [(2, 900, 1), (3, 169, 2), (4, 167, 2), (5, 25, 2), (6, 0, 2), (7, 0, 2), (8, 0, 2)];
    for (number, hours, source) in week {
        let time = explain::utc((now - hours * 3600) * 1000).unwrap()[..19].replace(['-', ':'], "");
        fs::copy(&first, format!("{location}/manifests/{number}-{time}Z-{source:08}")).unwrap();
    }
    let deleted = |rules: &str| -> String {
        let pruned = run(&format!("backup prune {location} {rules} -w --yes"));
        pruned["deleted"].as_array().unwrap().iter().map(|id| &id.as_str().unwrap()[..1]).collect()
    };
    assert_eq!(deleted("--keep-days 4294967295"), "");
    assert_eq!(deleted("--keep 2 --keep-days 7"), "3");
    assert_eq!(deleted("--keep 4 --keep-days 1"), "4");
    assert_eq!(deleted("--keep-days 1"), "5");
    assert_eq!(deleted("--keep 2 --keep-days 0"), "6");
    for wrong in ["--keep 1 --backup 7", "--keep-days 1 --backup 7"] {
        fails(&format!("backup prune {location} {wrong} -w --yes"), 2, "cannot be used with");
    }
}

#[test]
fn a_killed_server_is_backed_up_with_the_writes_that_are_only_in_its_log() {
    let (folder, mut server) = (tempfile::tempdir().unwrap(), Server::neokv(&[]).unwrap());
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    let mut client = server.connect().unwrap();
    fill(&mut client, 0);
    say(&mut client, "SWAPDB 0 3");
    let before = digest(&mut client);
    server.kill().unwrap();
    run(&create(&server, &location));
    run(&format!("--dir {dir} restore {location} -w"));
    assert_eq!(digest(&mut serve(&dir).connect().unwrap()), before);
}

#[test]
fn only_changed_regions_are_copied_and_prune_keeps_what_the_others_need() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&["--initial-regions=4"]));
    let (location, mut client) = (path(folder.path(), "backups"), server.connect().unwrap());
    fill(&mut client, 2);
    let first = run(&create(&server, &location));
    say(&mut client, "SET long-0 short");
    let second = run(&create(&server, &location));
    let third = run(&create(&server, &location));
    let unchanged = [&first, &second, &third].map(|it| it["unchanged_regions"].as_u64().unwrap());
    assert_eq!((unchanged, &third["written_bytes"]), ([0, 3, 4], &0.into()));

    let prune = format!("backup prune {location} --keep 1 -w");
    fails(&prune, 4, "not confirmed");
    let pruned = run(&format!("{prune} --yes"));
    assert_eq!(pruned["deleted"][1], second["backup"]["id"]);
    assert!(pruned["freed_bytes"].as_u64().unwrap() > 100_000, "{pruned}");
    let verified = run(&format!("backup verify {location}"));
    assert_eq!(verified["backup"], third["backup"]);
    assert_eq!(verified["files"], files(&location, "data").len());
    fails(&format!("backup verify {location} --backup 1"), 1, "there is no such backup");
}

#[test]
fn a_new_key_leaves_the_files_behind_it_as_they_were() {
    let folder = tempfile::tempdir().unwrap();
    let (server, location) = backed_up(folder.path(), 30);
    // In slot 0, so all other rows follow it.
    insist(&mut server.connect().unwrap(), &[b"SET", b"{3560}", &noise(1000, 50_000)]);
    let created = run(&create(&server, &location));
    let [size, written] =
        [&created["backup"]["bytes"], &created["written_bytes"]].map(|it| it.as_u64().unwrap());
    assert!(written < size / 4, "{created}");
}

#[test]
fn a_corrupt_or_missing_file_is_named_before_anything_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let ((server, location), dir) = (backed_up(folder.path(), 1), path(folder.path(), "restored"));
    let restore = format!("--dir {dir} restore {location} -w");
    let all = [files(&location, "data"), files(&location, "manifests")].concat();
    for (file, number) in all.iter().zip(0..) {
        let whole = fs::read(file).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() - 1 - number] ^= 1;
        for bytes in [&flipped[..], &whole[..whole.len() / 2], &[&whole[..], b"x"].concat()] {
            fs::write(file, bytes).unwrap();
            fails(&restore, 5, file);
        }
        fs::write(file, whole).unwrap();
    }
    fs::remove_file(&all[0]).unwrap();
    fs::write(&all[1], vec![0; fs::read(&all[1]).unwrap().len()]).unwrap();
    fails(&restore, 5, "corrupt or incomplete");
    assert!(!Path::new(&dir).exists());
    all[..2].iter().for_each(|file| fails(&format!("backup verify {location}"), 5, file));

    run(&format!("{} --full", create(&server, &location)));
    run(&restore);
    // Nobody knows which files a backup with a corrupt manifest needs.
    fs::write(all.last().unwrap(), "").unwrap();
    fails(&format!("backup list {location}"), 5, all.last().unwrap());
    fails(&format!("backup prune {location} --keep 2 -w"), 5, "--backup ID");
    run(&format!("backup prune {location} --backup 1 -w --yes"));
    run(&format!("backup verify {location}"));
}

#[test]
fn mistaken_locations_and_newer_backups_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (server, location) = backed_up(folder.path(), 0);
    fails(&create(&server, &path(server.data(), "backups")), 3, "would be lost with it");
    for wrong in ["s3:/bucket", "s3://key:secret@host", "gs://bucket"] {
        fails(&format!("{} --dry-run", create(&server, wrong)), 2, "invalid backup location");
    }
    let file = files(&location, "manifests").remove(0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[8] = 2;
    fs::write(file, bytes).unwrap();
    fails(&format!("backup prune {location} --keep 1 -w"), 5, "the release that wrote it");
}

#[test]
fn a_redis_port_is_not_taken_for_a_meta_server() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let (port, location) = (server.port(), path(folder.path(), "backups"));
    fails(&format!("--meta 127.0.0.1:{port} backup create {location}"), 3, "is that a Redis port?");
}

#[test]
fn a_killed_backup_is_not_listed_and_the_next_one_continues_it() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let location = path(folder.path(), "backups");
    fill(&mut server.connect().unwrap(), 9);
    let slow = spawn(&format!("{} --rate-limit 2mb", create(&server, &location)));
    until("a file is written", || !files(&location, "data").is_empty());
    kill(slow);
    let kept: u64 = files(&location, "data").iter().map(|it| fs::metadata(it).unwrap().len()).sum();
    fails(&format!("backup list {location}"), 1, "no complete backup");
    fails(&format!("--dir {location}-restored restore {location} -w"), 1, "no complete backup");
    let prune = format!("backup prune {location} --keep 1 -w");
    fails(&prune, 1, "no complete backup");

    let created = run(&create(&server, &location));
    let [size, written] =
        [&created["backup"]["bytes"], &created["written_bytes"]].map(|it| it.as_u64().unwrap());
    assert_eq!(written + kept, size, "{created}");
    fails(&prune, 3, "a backup is being written");
    let foreign = Path::new(&location).join("data/invoice#12");
    fs::write(&foreign, "not ours").unwrap();
    for lock in files(&location, "locks") {
        let expired = SystemTime::now() - Duration::from_secs(61);
        fs::File::open(lock).unwrap().set_modified(expired).unwrap();
    }
    run(&prune);
    assert!(files(&location, "locks").is_empty() && foreign.exists());
    run(&format!("backup verify {location}"));
}

#[test]
fn a_killed_restore_is_never_served_and_running_it_again_finishes() {
    let folder = tempfile::tempdir().unwrap();
    let ((server, location), dir) = (backed_up(folder.path(), 5), path(folder.path(), "restored"));
    let (restore, staging) =
        (format!("--dir {dir} restore {location} -w"), Path::new(&dir).join("neokv-restoring"));
    let mut interrupted = 0;
    // Each of these appears in a later phase: RocksDB opens, rows arrive, files are linked.
    let has = |dir: &Path, end: &str| {
        let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
        entries.any(|entry| entry.path().to_string_lossy().ends_with(end))
    };
    for (place, end) in [(&*staging, "NEOKV"), (&staging, ".sst"), (dir.as_ref(), ".sst")] {
        let mut child = spawn(&restore);
        while !has(place, end) && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        kill(child);
        if !staging.exists() {
            break;
        }
        interrupted += 1;
        let refused = Server::neokv_in(dir.as_ref(), &[]).err().unwrap();
        assert!(refused.to_string().contains("unfinished restore"), "{refused}");
        fails(&format!("--dir {dir} doctor"), 1, "unfinished restore");
    }
    assert!(interrupted > 0);
    if staging.exists() {
        run(&restore);
    }
    assert_eq!(digest(&mut serve(&dir).connect().unwrap()), digest(&mut server.connect().unwrap()));
}

#[test]
fn a_full_disk_fails_backup_and_restore_until_there_is_room() {
    let test = "backup::standalone::a_full_disk_fails_backup_and_restore_until_there_is_room";
    let Some(disk) = small_disk(test, 300) else { return };
    let (server, filler) = (neokv(&[]), disk.join("filler"));
    let (location, dir) = (path(&disk, "backups"), path(&disk, "restored"));
    fill(&mut server.connect().unwrap(), 5);
    for line in [create(&server, &location), format!("--dir {dir} restore {location} -w")] {
        let file = fs::File::create(&filler).unwrap();
        let space = rustix::fs::statvfs(&disk).unwrap();
        let all_but_little = space.f_bavail * space.f_frsize - (2 << 20);
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, all_but_little)
            .unwrap();
        fails(&line, 3, "No space left on device");
        file.set_len(0).unwrap();
        run(&line);
    }
    assert_eq!(run(&format!("backup list {location}"))["rows"].as_array().unwrap().len(), 1);
    assert_eq!(digest(&mut serve(&dir).connect().unwrap()), digest(&mut server.connect().unwrap()));
}
