//! Copies of one server that are put back or run beside it, and backups that finish out of order.

use std::path::Path;
use std::process::Command;

use neokv_tests::cluster::Node;
use neokv_tests::pause::{pause, resume};
use neokv_tests::process::Server;
use rustix::process::Pid;
use tempfile::TempDir;

use super::archive::{JOURNAL_ON, OFTEN, Place, Running, entries_after, reply, source};
use super::cluster::{PATIENT, on};
use super::{fails, fill, neoctl, path, run, say};
use crate::scenario::Scenario;
use crate::support::{ask, until};

const JOBS: &str = "LRANGE jobs 0 -1";

/// Copies what is in one folder into another.
fn copy_into(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
}

/// As [`plain_copy_of`], but a server cannot tell it from its original, like a snapshot of a disk.
pub fn copy_of(server: &mut Server) -> TempDir {
    let copy = plain_copy_of(server);
    let _has_none = std::fs::remove_file(copy.path().join("home"));
    copy
}

/// Kills a server, copies its directory, and starts it again.
fn plain_copy_of(server: &mut Server) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    server.kill().unwrap();
    copy_into(server.data(), copy.path());
    server.restart().unwrap();
    copy
}

/// Restarts a server on the files of a copy.
pub fn put_back(server: &mut Server, copy: &TempDir) {
    server.kill().unwrap();
    std::fs::remove_dir_all(server.data()).unwrap();
    copy_into(copy.path(), server.data());
    server.restart().unwrap();
}

pub(super) fn dir_of(server: &Server) -> String {
    format!("--dir {}", server.data().display())
}

/// The list `jobs` at the end of each history, sorted.
fn latest_jobs(place: &Place) -> Vec<String> {
    let restore = |id| reply(&place.restore(format!("latest --backup {id}")), JOBS);
    let mut all: Vec<String> = place.histories().iter().map(restore).collect();
    all.iter_mut().for_each(|jobs| jobs.retain(char::is_alphabetic));
    all.sort();
    all
}

/// A server with a journal and the jobs `a b c`, and a copy of it.
fn with_copy(options: &[&str]) -> (Place, Server, TempDir) {
    let (place, (mut server, mut client, dir)) = (Place::new(), source(options));
    say(&mut client, JOURNAL_ON);
    run(&format!("{dir} backup create {}", place.location));
    say(&mut client, "RPUSH jobs a b c");
    let copy = copy_of(&mut server);
    (place, server, copy)
}

#[test]
fn a_copy_that_is_put_back_begins_a_new_history() {
    for (keeps_running, regions) in [(true, "--initial-regions=3"), (false, "--initial-regions=1")]
    {
        let (place, mut server, copy) = with_copy(&[regions]);
        let follower = place.follow(&dir_of(&server));
        reply(&server, "FLUSHALL");
        place.catch_up();
        let follower = keeps_running.then_some(follower);
        put_back(&mut server, &copy);
        reply(&server, "RPUSH jobs d");
        let follower = follower.unwrap_or_else(|| place.follow(&dir_of(&server)));
        place.catch_up();
        reply(&server, "RPUSH jobs e");
        follower.stop();
        assert_eq!(latest_jobs(&place), ["", "abcde"]);
        place.refuses("latest", 2, "diverged copies");

        // Each is kept by itself, and the server stays in the new one.
        run(&format!("{} backup create {}", dir_of(&server), place.location));
        run(&format!("backup prune {} --keep 1 -w --yes", place.location));
        run(&format!("backup verify {}", place.location));
        assert_eq!(latest_jobs(&place), ["", "abcde"]);
    }
}

#[test]
fn a_cursor_is_lost_with_the_records_before_it() {
    let (_place, mut server, copy) = with_copy(&["--initial-regions=3"]);
    let last_id = |server: &Server, cursor| {
        entries_after(&mut server.connect().unwrap(), cursor).pop().unwrap().0
    };
    let shared = [last_id(&server, "0"), last_id(&server, "$")];
    reply(&server, "ACL SETUSER blind on nopass +xread +dump %R~__changes__");
    reply(&server, "DEL jobs");
    let mut blind = server.connect().unwrap();
    say(&mut blind, "AUTH blind any");
    let progress = entries_after(&mut blind, "0").pop().unwrap().0;
    let of_tool = run(&format!("{} changes", dir_of(&server)))["cursor"].as_str().unwrap().into();
    let lost = [last_id(&server, "0"), last_id(&server, "$"), progress, of_tool];

    put_back(&mut server, &copy);
    let mut client = server.connect().unwrap();
    // Whether or not the copy has passed the cursor's time.
    for line in ["PING", "RPUSH jobs d"] {
        say(&mut client, line);
        for id in &lost {
            let refusal = ask(&mut client, &format!("XREAD STREAMS __changes__ {id}"));
            assert!(refusal.starts_with("-CHANGESLOST"), "{id}: {refusal}");
            fails(&format!("{} changes --after {id}", dir_of(&server)), 5, "replaced by a copy");
        }
    }
    for id in &shared {
        let entries = entries_after(&mut client, id).into_iter().map(|it| it.1.join(" "));
        assert_eq!(Vec::from_iter(entries), ["db 0 key jobs op rpush 1 d"]);
    }
}

#[test]
fn a_clone_that_archives_to_the_same_location_is_kept_apart() {
    let (place, server, copy) = with_copy(&[]);
    let first = place.follow(&dir_of(&server));
    let clone = Server::neokv_in(copy.path(), &[]).unwrap();
    let line = format!("{} backup follow {} {OFTEN}", dir_of(&clone), place.location);
    let second = Running::start(neoctl(&line));
    until("the clone has a history", || place.histories().len() == 2);
    for (server, job) in [(&server, "p"), (&clone, "x"), (&server, "q")] {
        reply(server, &format!("RPUSH jobs {job}"));
    }
    [first, second].into_iter().for_each(Running::stop);
    assert_eq!(latest_jobs(&place), ["abcpq", "abcx"]);
    place.refuses("latest", 2, copy.path().to_str().unwrap());
    let (id, _) = entries_after(&mut clone.connect().unwrap(), "0").pop().unwrap();
    place.refuses(format!("{id} --backup 1"), 2, "from another history");
}

#[test]
fn two_archivers_of_one_server_share_its_history() {
    let (place, server, _) = with_copy(&["--initial-regions=3"]);
    let followers = [(); 2].map(|()| place.follow(&dir_of(&server)));
    for job in ["d", "e", "f"] {
        reply(&server, &format!("RPUSH jobs {job}"));
        place.catch_up();
    }
    followers.into_iter().for_each(Running::stop);
    assert_eq!(latest_jobs(&place), ["abcdef"]);
    run(&format!("backup verify {}", place.location));
}

#[test]
fn a_backup_of_a_clone_is_not_joined_to_the_archive() {
    for is_running in [true, false] {
        let (place, server, copy) = with_copy(&[]);
        let clone = Server::neokv_in(copy.path(), &[]).unwrap();
        reply(&clone, "RPUSH jobs x");
        reply(&server, "RPUSH jobs p");
        place.follow(&dir_of(&server)).stop();
        let create = format!("{} backup create {}", dir_of(&clone), place.location);
        let _clone = is_running.then_some(clone);
        run(&create);
        assert_eq!(latest_jobs(&place), ["abcp", "abcx"]);
    }
}

#[test]
fn a_clone_whose_records_cannot_be_compared_is_kept_apart_too() {
    for is_restarted in [true, false] {
        let (place, server, copy) = with_copy(&[]);
        reply(&server, "RPUSH jobs p");
        place.follow(&dir_of(&server)).stop();
        let mut clone = Server::neokv_in(copy.path(), &[]).unwrap();
        reply(&clone, "RPUSH jobs x");
        if is_restarted {
            reply(&clone, "CONFIG SET journal-retention 0");
            reply(&clone, JOURNAL_ON);
            place.follow(&dir_of(&clone)).stop();
        } else {
            clone.kill().unwrap();
            run(&format!("{} backup create {}", dir_of(&clone), place.location));
        }
        assert_eq!(latest_jobs(&place), ["abcp", "abcx"]);
    }
}

#[test]
fn a_copy_that_lacks_only_users_begins_a_new_history() {
    let (place, (mut server, _, dir)) = (Place::new(), source(&[]));
    let (copy, create) = (copy_of(&mut server), format!("{dir} backup create {}", place.location));
    reply(&server, "ACL SETUSER ada");
    run(&create);
    put_back(&mut server, &copy);
    fails(&create, 0, "begins history");
}

fn back_up(server: &Server, place: &Place) {
    run(&format!("{} backup create {}", dir_of(server), place.location));
}

/// The value of `k` in the newest backup of each history, after all others were pruned.
fn values_after_pruning(place: &Place) -> Vec<String> {
    run(&format!("backup prune {} --keep 1 -w --yes", place.location));
    let restore = |id: &String| {
        let dir = path(place.folder.path(), id);
        run(&format!("--dir {dir} restore {} -w --backup {id}", place.location));
        reply(&Server::neokv_in(dir.as_ref(), &[]).unwrap(), "GET k").replace('"', "")
    };
    place.histories().iter().map(restore).collect()
}

#[test]
fn the_backups_of_a_copy_never_displace_those_of_its_original() {
    for is_backed_up_first in [true, false] {
        let place = Place::new();
        let mut server = Server::neokv(&[]).unwrap();
        reply(&server, "SET k original");
        if is_backed_up_first {
            back_up(&server, &place);
        }
        let copy = plain_copy_of(&mut server);
        if !is_backed_up_first {
            back_up(&server, &place);
        }
        let clone = Server::neokv_in(copy.path(), &[]).unwrap();
        reply(&clone, "SET k clone");
        back_up(&clone, &place);
        assert_eq!(values_after_pruning(&place), ["original", "clone"]);
        let dir = path(place.folder.path(), "untouched");
        fails(&format!("--dir {dir} restore {} -w", place.location), 2, "diverged copies");

        // A restart is no copy.
        server.restart().unwrap();
        back_up(&server, &place);
        assert_eq!(place.histories().len(), 2);
    }
}

#[test]
fn a_snapshot_that_has_missed_a_backup_is_kept_apart_without_a_journal() {
    let place = Place::new();
    let mut server = Server::neokv(&[]).unwrap();
    let copy = copy_of(&mut server);
    reply(&server, "SET k original");
    back_up(&server, &place);
    let clone = Server::neokv_in(copy.path(), &[]).unwrap();
    // Its catalog and its data are then newer than those of the backup.
    for line in ["ACL SETUSER ada", "ACL SETUSER bob", "SET k clone"] {
        reply(&clone, line);
    }
    back_up(&clone, &place);
    assert_eq!(values_after_pruning(&place), ["original", "clone"]);
}

#[test]
fn the_archivers_of_a_server_and_its_copy_may_start_together() {
    let place = Place::new();
    let mut server = Server::neokv(&[]).unwrap();
    reply(&server, JOURNAL_ON);
    reply(&server, "RPUSH jobs a");
    let copy = plain_copy_of(&mut server);
    let clone = Server::neokv_in(copy.path(), &[]).unwrap();
    reply(&server, "RPUSH jobs p");
    reply(&clone, "RPUSH jobs x");
    let follow = |it| neoctl(&format!("{} backup follow {}", dir_of(it), place.location));
    let followers = [&server, &clone].map(|it| Running::start(follow(it)));
    until("each has a history", || place.histories().len() == 2);
    reply(&server, "RPUSH jobs q");
    reply(&clone, "RPUSH jobs y");
    followers.into_iter().for_each(Running::stop);
    assert_eq!(place.list()["rows"].as_array().unwrap().len(), 2, "each needs one base");
    run(&format!("backup verify {}", place.location));
    assert_eq!(latest_jobs(&place), ["apq", "axy"]);
}

#[test]
fn a_moved_directory_serves_and_says_that_it_begins_a_history() {
    let place = Place::new();
    let mut server = Server::neokv_in(&place.folder.path().join("old"), &[]).unwrap();
    reply(&server, "SET k old");
    back_up(&server, &place);
    server.terminate().unwrap();
    let dir = place.folder.path().join("new");
    std::fs::rename(server.data(), &dir).unwrap();
    let moved = Server::neokv_in(&dir, &[]).unwrap();
    reply(&moved, "APPEND k er");
    fails(&format!("{} backup create {}", dir_of(&moved), place.location), 0, "begins history");
    assert_eq!(values_after_pruning(&place), ["old", "older"]);
}

/// To a location, that is what a clone of all the cluster's directories looks like.
#[test]
fn a_cluster_whose_stores_are_all_elsewhere_begins_a_new_history() {
    let place = Place::new();
    let mut cluster = Scenario::start(1, &[]);
    for (moved, host, histories) in [(0, "", 1), (1, "127.0.0.1", 1), (3, "localhost", 2)] {
        for store in 0..moved {
            cluster.stop(Node::Store(store)).unwrap();
            cluster.move_store(store, host).unwrap();
            cluster.wait_until_whole().unwrap();
        }
        run(&on(&cluster, &format!("backup create {} {PATIENT}", place.location)));
        assert_eq!(place.histories().len(), histories);
    }
}

#[test]
fn without_a_journal_the_place_of_a_clone_is_pointed_out() {
    let (place, (mut server, _, dir)) = (Place::new(), source(&[]));
    run(&format!("{dir} backup create {}", place.location));
    let copy = copy_of(&mut server);
    fails(&format!("--dir {} backup create {}", copy.path().display(), place.location), 0, "clone");
    place.refuses("latest --dry-run", 0, "not of a clone");
}

#[test]
fn files_of_two_histories_that_were_copied_together_are_refused() {
    let (ours, server, copy) = with_copy(&[]);
    let (theirs, clone) = (Place::new(), Server::neokv_in(copy.path(), &[]).unwrap());
    copy_into(ours.location.as_ref(), theirs.location.as_ref());
    reply(&clone, "RPUSH jobs x");
    theirs.follow(&dir_of(&clone)).stop();
    run(&format!("{} backup create {}", dir_of(&clone), theirs.location));
    reply(&server, "RPUSH jobs p");
    ours.follow(&dir_of(&server)).stop();
    for (folders, other) in
        [(&["journal"][..], "the segments"), (&["manifests", "data"], "backup 2")]
    {
        let mixed = Place::new();
        copy_into(ours.location.as_ref(), mixed.location.as_ref());
        for folder in folders {
            let [from, to] = [&theirs, &mixed].map(|it| Path::new(&it.location).join(folder));
            copy_into(&from, &to);
        }
        mixed.refuses("latest", 5, &format!("another history than {other}"));
        fails(&format!("backup verify {}", mixed.location), 5, "another history");
    }
}

#[test]
fn a_slow_backup_from_before_the_journal_is_not_the_newest() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    let location = &place.location;
    fill(&mut client, 6);
    let create = format!("{dir} backup create {location} --rate-limit 2mb --timeout 60s");
    let mut slow = Running::start(neoctl(&create));
    let data = Path::new(location).join("data");
    until("it has its cut", || data.read_dir().is_ok_and(|files| files.count() > 0));
    pause(Pid::from_child(&slow.0)).unwrap();
    say(&mut client, JOURNAL_ON);
    say(&mut client, "RPUSH jobs a");
    let follower = place.follow(&dir);
    resume(Pid::from_child(&slow.0)).unwrap();
    assert!(slow.0.wait().unwrap().success());
    say(&mut client, "RPUSH jobs b");
    follower.stop();
    assert_eq!(reply(&place.restore("latest"), "LLEN jobs"), "2");
    run(&format!("backup prune {location} --keep 1 -w --yes"));
    assert_eq!(latest_jobs(&place), ["ab"]);
}
