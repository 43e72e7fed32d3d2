//! SAVE and BGSAVE, as backup scripts for Redis use them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use neokv_encoding::marker;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, neokv_binary};

use super::mirror::redis_release;
use super::{
    DATABASE_3, LARGE, LIBRARY, SMALL, neoctl, redis_with, run_all, saved, state, state_of_file,
    stderr, succeed,
};
use crate::permissions::exposed;
use crate::small_disk::small_disk;
use crate::support::{
    array, ask, ballast_bytes, check, info, neokv, noise, number, send, text, until,
};

const STARTED: &str = "Background saving started";

/// The file that the server names.
fn named_file(client: &mut Connection) -> PathBuf {
    let mut get = |name| text(&array(client, &format!("CONFIG GET {name}"))[1]).to_owned();
    Path::new(&get("dir")).join(get("dbfilename"))
}

/// Does what a script does, and `meanwhile` after BGSAVE has replied.
fn bgsave(client: &mut Connection, meanwhile: &[&str]) -> PathBuf {
    let before = number(client, "LASTSAVE");
    check(client, &[("BGSAVE", STARTED)]);
    run_all(client, meanwhile);
    until("the save", || number(client, "LASTSAVE") > before);
    named_file(client)
}

/// Asks a Redis that has loaded a copy of a file.
fn loaded(file: &Path, line: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    fs::copy(file, dir.path().join("dump.rdb")).unwrap();
    let redis = redis_with(&["--dir", dir.path().to_str().unwrap()], &[]);
    ask(&mut redis.connect().unwrap(), line)
}

fn rdb_files(server: &Server) -> Vec<String> {
    let names = fs::read_dir(server.data()).unwrap().map(|it| it.unwrap().file_name());
    names.map(|name| name.into_string().unwrap()).filter(|name| name.contains("rdb")).collect()
}

fn has_status(client: &mut Connection, status: &str) -> bool {
    text(&send(client, "INFO persistence")).contains(&format!("rdb_last_bgsave_status:{status}\r"))
}

#[test]
fn redis_loads_the_state_in_which_bgsave_replied() {
    let redis = redis_with(&[], &[SMALL, LARGE, DATABASE_3, &[LIBRARY]]);
    let server = neokv(&["--initial-regions", "4"]);
    succeed(&server, &["import", &saved(&redis), "-w"]);
    let client = &mut server.connect().unwrap();
    run_all(client, &["SWAPDB 3 5"]);
    run_all(&mut redis.connect().unwrap(), &["SWAPDB 3 5"]);
    let file = bgsave(client, &["SWAPDB 0 1", "FLUSHALL"]);
    assert_eq!(state_of_file(|copy| drop(fs::copy(&file, copy))), state(&redis));
    assert!(loaded(&file, "FUNCTION LIST").contains("shop"));
    assert_eq!((rdb_files(&server), exposed(server.data())), (vec!["dump.rdb".into()], vec![]));
    succeed(&server, &["import", file.to_str().unwrap(), "-w", "--replace"]);
    assert_eq!(ask(client, "GET text"), "\"hello\"");
}

#[test]
fn expiring_fields_load_with_redis_8() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    run_all(client, &["HSET h a 1 b 2", "HPEXPIREAT h 4102444800001 FIELDS 1 a"]);
    run_all(client, &["XADD x 1-1 f v", "HSET plain a 1", "SAVE"]);
    let (dir, other) = (tempfile::tempdir().unwrap(), neokv(&[]));
    fs::copy(saved(&server), dir.path().join("dump.rdb")).unwrap();
    succeed(&other, &["import", &saved(&server), "-w"]);
    for copy in [redis_release("redis8", &["--dir", dir.path().to_str().unwrap()]), other] {
        let client = &mut copy.connect().unwrap();
        until("the end of loading", || ask(client, "PING") == "PONG");
        check(client, &[("HPEXPIRETIME h FIELDS 2 a b", "[4102444800001 -1]"), ("DBSIZE", "3")]);
        check(client, &[("HMGET h a b", r#"["1" "2"]"#)]);
    }
}

#[test]
fn a_transaction_across_regions_is_saved_whole() {
    let (server, is_done) = (neokv(&["--initial-regions", "4"]), AtomicBool::new(false));
    let client = &mut server.connect().unwrap();
    run_all(client, &["MSET a 0 b 0"]);
    let files = std::thread::scope(|scope| {
        scope.spawn(|| {
            let writer = &mut server.connect().unwrap();
            for n in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                run_all(writer, &[&format!("MSET a {n} b {n}")]);
            }
        });
        let save = |_| (ask(client, "SAVE"), fs::read(saved(&server)));
        let files = Vec::from_iter((0..10).map(save));
        is_done.store(true, Ordering::Relaxed);
        files
    });
    let copy = tempfile::NamedTempFile::new().unwrap();
    for (reply, file) in files {
        assert_eq!(reply, "OK");
        fs::write(&copy, file.unwrap()).unwrap();
        let equal = r#"EVAL "return redis.call('get', 'a') - redis.call('get', 'b')" 0"#;
        assert_eq!(loaded(copy.path(), equal), "0");
    }
}

#[test]
fn info_and_lastsave_follow_each_save() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let field = |client: &mut Connection, name| info(client, "persistence", name);
    run_all(client, &["SET a 1", "GET a", r#"EVAL "redis.call('set', 'b', 1)" 0"#]);
    assert_eq!(field(client, "rdb_changes_since_last_save"), 2);
    // These come within one second, and a script must still see each of them.
    bgsave(client, &[]);
    bgsave(client, &["SET c 1"]);
    let fields = ["rdb_changes_since_last_save", "rdb_saves", "rdb_bgsave_in_progress"];
    assert_eq!(fields.map(|name| field(client, name)), [1, 2, 0]);
    assert_eq!(ask(client, "LASTSAVE"), field(client, "rdb_last_save_time").to_string());
    check(client, &[("BGSAVE now", "-ERR syntax error"), ("CONFIG RESETSTAT", "OK")]);
    assert_eq!(fields.map(|name| field(client, name)), [1, 0, 0]);
    check(client, &[("MULTI", "OK"), ("BGSAVE SCHEDULE", "QUEUED"), ("SET d 1", "QUEUED")]);
    check(client, &[("EXEC", "[Background saving scheduled OK]")]);
    until("the save", || field(client, "rdb_bgsave_in_progress") == 0);
    assert_eq!(loaded(&named_file(client), "DBSIZE"), "4");
}

#[test]
fn the_path_is_absolute_and_no_client_changes_it() {
    let folder = tempfile::tempdir().unwrap();
    let script = format!(r#"cd {} && exec "$0" "$@""#, folder.path().display());
    let command = vec!["sh".into(), "-c".into(), script.into(), neokv_binary().unwrap().into()];
    let server = Server::member(command, &[], &["--port=0"], Some(Path::new("./data"))).unwrap();
    let client = &mut server.connect().unwrap();
    let dir = folder.path().canonicalize().unwrap().join("data");
    assert_eq!(named_file(client), dir.join("dump.rdb"));
    for line in ["dir ..", "dbfilename other.rdb", "dbfilename ../dump.rdb"] {
        assert!(send(client, &format!("CONFIG SET {line}")).is_error(), "{line}");
    }
    run_all(client, &[&format!("CONFIG SET dir {}", dir.display()), "CONFIG SET dir ./data"]);
    let other = folder.path().join("other");
    fs::write(&other, "kept").unwrap();
    for name in ["dump.rdb.new", "dump.rdb"] {
        let _first_time = fs::remove_file(dir.join("dump.rdb"));
        std::os::unix::fs::symlink(&other, dir.join(name)).unwrap();
        assert_eq!(send(client, "SAVE").is_error(), name == "dump.rdb");
    }
    assert_eq!(fs::read(&other).unwrap(), b"kept");
    run_all(client, &["ACL SETUSER app on nopass ~* +@all -@dangerous", "AUTH app any"]);
    for line in ["SAVE", "BGSAVE", "LASTSAVE"] {
        assert!(ask(client, line).starts_with("-NOPERM"), "{line}");
    }
}

#[test]
fn a_kill_or_a_stop_leaves_a_whole_file_and_its_time() {
    let mut server = neokv(&[]);
    run_all(&mut server.connect().unwrap(), &["SET a 1", "SAVE"]);
    let file = PathBuf::from(saved(&server));
    for (is_killed, time) in [(true, 1_000_000_000), (false, 1_100_000_000)] {
        run_all(&mut server.connect().unwrap(), &["SETRANGE long 50000000 x", "BGSAVE"]);
        if is_killed {
            server.kill().unwrap();
            // In case the kill came too early or too late to leave one.
            fs::write(file.with_extension("rdb.new"), "REDIS").unwrap();
        } else {
            assert!(server.terminate().unwrap().success());
            assert_eq!(rdb_files(&server), ["dump.rdb"]);
        }
        let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(time);
        // As in a copy of the whole directory.
        for file in [&file, &server.data().join(marker::FILE_NAME)] {
            fs::File::open(file).unwrap().set_modified(old).unwrap();
        }
        server.restart().unwrap();
        check(&mut server.connect().unwrap(), &[("LASTSAVE", &time.to_string())]);
        assert_eq!(rdb_files(&server), ["dump.rdb"]);
        assert_eq!(loaded(&file, "GET a"), "\"1\"");
    }
}

#[test]
fn shutdown_saves_only_if_it_is_told_to() {
    let mut server = neokv(&[]);
    for (line, files) in [("SHUTDOWN", 0), ("SHUTDOWN SAVE", 1)] {
        let client = &mut server.connect().unwrap();
        run_all(client, &["INCR a"]);
        assert!(client.call(&Vec::from_iter(line.split(' '))).is_err(), "the connection closes");
        assert!(server.wait().unwrap().success());
        assert_eq!(rdb_files(&server).len(), files, "{line}");
        server.restart().unwrap();
    }
    assert_eq!(loaded(saved(&server).as_ref(), "GET a"), "\"2\"");
}

#[test]
fn a_failed_save_at_shutdown_shows_in_the_exit_status() {
    let mut server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    run_all(client, &["SET a 1"]);
    // No file can be renamed over a directory.
    fs::create_dir(saved(&server)).unwrap();
    assert!(client.call(&["SHUTDOWN", "SAVE", "FORCE"]).is_err(), "the connection closes");
    assert!(!server.wait().unwrap().success());
    assert!(server.log().contains("failed to save dump.rdb at shutdown"), "{}", server.log());
}

#[test]
fn a_save_that_does_not_fit_leaves_the_reserve_and_the_old_file() {
    let test = "migration::save::a_save_that_does_not_fit_leaves_the_reserve_and_the_old_file";
    let Some(disk) = small_disk(test, 200) else { return };
    let server = Server::neokv_in(&disk.join("data"), &["--disk-reserve", "40mb"]).unwrap();
    let client = &mut server.connect().unwrap();
    run_all(client, &["SET a 1", "SAVE"]);
    let (old, time) = (fs::read(saved(&server)).unwrap(), ask(client, "LASTSAVE"));
    // The zeros take no space in the store, so only writing the file shows that it does not fit.
    check(client, &[("SETRANGE long 170000000 x", "170000001"), ("BGSAVE", STARTED)]);
    until("the failure", || has_status(client, "err"));
    assert!(ask(client, "SHUTDOWN SAVE").contains("not enough disk space"));
    check(client, &[("DEL long", "1"), ("LASTSAVE", &time)]);

    // Stored data that does not fit is refused at once.
    assert!(!client.call(&[b"SET", &b"noise"[..], &noise(1, 20 << 20)]).unwrap().is_error());
    succeed(&server, &["compact", "--write"]);
    let stat = rustix::fs::statvfs(&disk).unwrap();
    let free = stat.f_bavail * stat.f_frsize + ballast_bytes(&server);
    let spare = usize::try_from(free).unwrap() - (60 << 20);
    fs::write(disk.join("filler"), vec![1; spare]).unwrap();
    assert!(ask(client, "BGSAVE").contains("not enough disk space"));
    assert_eq!(info(client, "persistence", "rdb_saves_consecutive_failures"), 3);
    assert_eq!(fs::read(saved(&server)).unwrap(), old);
    assert_eq!(rdb_files(&server), ["dump.rdb"]);
    assert!(!server.log().contains("rejecting writes"), "{}", server.log());
    fs::write(disk.join("more"), vec![1; 10 << 20]).unwrap();
    until("a measurement", || info(client, "everything", "disk_free") < 51 << 20);
    assert!(ask(client, "SHUTDOWN SAVE").contains("not enough disk space"));

    fs::remove_file(disk.join("filler")).unwrap();
    assert_eq!(loaded(&bgsave(client, &[]), "DBSIZE"), "2");
    assert!(has_status(client, "ok"));
}

#[test]
fn tools_do_not_copy_the_file_with_a_stopped_store() {
    let test = "migration::save::tools_do_not_copy_the_file_with_a_stopped_store";
    let Some(disk) = small_disk(test, 200) else { return };
    let mut server = Server::neokv_in(&disk.join("data"), &["--disk-reserve", "1mb"]).unwrap();
    run_all(&mut server.connect().unwrap(), &["SET a 1"]);
    server.kill().unwrap();
    // The disk has no space for a second one.
    fs::write(saved(&server), vec![1; 110 << 20]).unwrap();
    let file = disk.join("export.rdb");
    let mut export = neoctl(&server, &["export", file.to_str().unwrap()]);
    let output = export.env("TMPDIR", &disk).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(loaded(&file, "GET a"), "\"1\"");
}

#[test]
fn a_directory_with_only_the_file_is_told_how_to_load_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("dump.rdb"), "REDIS").unwrap();
    let mut start = Command::new(neokv_binary().unwrap());
    let output = start.args(["--port", "0", "--dir"]).arg(dir.path()).output().unwrap();
    assert!(stderr(&output).contains("load it with neoctl import"), "{}", stderr(&output));
}

/// Runs a command of the shell in the data directory.
fn shell(server: &Server, line: &str) {
    let output = Command::new("sh").args(["-ec", line]).current_dir(server.data()).output();
    assert!(output.as_ref().unwrap().status.success(), "{line}: {output:?}");
}

#[test]
fn a_file_that_is_put_back_stops_the_start() {
    let redis = redis_with(&[], &[&["SET a 1"]]);
    let of_redis = format!("cp {} dump.rdb", saved(&redis));
    let mut server = Server::neokv(&[]).unwrap();
    for (saves, put_back, is_killed) in [
        (0, of_redis.as_str(), false),
        (1, "cp ../copy.rdb dump.rdb", false),
        (1, "cp ../copy.rdb dump.rdb", true),
        (1, "cp -p ../copy.rdb dump.rdb", false),
        (1, "cp -p ../copy.rdb dump.rdb", true),
        (1, "rm dump.rdb; cp -p ../copy.rdb dump.rdb", true),
        (1, "mv ../copy.rdb dump.rdb", true),
        (2, "cp -p ../copy.rdb dump.rdb", true),
    ] {
        let client = &mut server.connect().unwrap();
        if saves > 0 {
            run_all(client, &["SET a 1", "SAVE"]);
            shell(&server, "cp -p dump.rdb ../copy.rdb");
        }
        run_all(client, &["FLUSHALL", "SAVE"][..saves.max(1)]);
        if is_killed {
            server.kill().unwrap();
        } else {
            server.terminate().unwrap();
        }
        shell(&server, put_back);
        let refused = server.restart().expect_err(put_back).to_string();
        assert!(refused.contains("load it with neoctl import"), "{refused}");

        shell(&server, "mv dump.rdb ../moved.rdb");
        server.restart().unwrap();
        succeed(&server, &["import", server.data().join("../moved.rdb").to_str().unwrap(), "-w"]);
        check(&mut server.connect().unwrap(), &[("GET a", "\"1\"")]);
    }
}

#[test]
fn a_file_that_is_put_back_before_the_server_ends_stops_the_start() {
    let mut server = Server::neokv(&[]).unwrap();
    for put_back in ["cp -p ../copy.rdb dump.rdb", "mv ../copy.rdb dump.rdb"] {
        for is_killed in [true, false] {
            run_all(&mut server.connect().unwrap(), &["SET a 1", "SAVE", "FLUSHALL"]);
            shell(&server, &format!("cp -p dump.rdb ../copy.rdb; {put_back}"));
            if is_killed {
                server.kill().unwrap();
            } else {
                server.terminate().unwrap();
            }
            let refused = server.restart().expect_err(put_back).to_string();
            assert!(refused.contains("load it with neoctl import"), "{refused}");
            shell(&server, "rm dump.rdb");
            server.restart().unwrap();
        }
    }
}

#[test]
fn a_change_of_the_marker_while_the_server_runs_does_not_hide_a_file_that_is_put_back() {
    let mut server = Server::neokv(&[]).unwrap();
    run_all(&mut server.connect().unwrap(), &["SET a 1", "SAVE", "FLUSHALL"]);
    shell(&server, &format!("cp -p dump.rdb ../copy.rdb; chmod 640 {}", marker::FILE_NAME));
    server.terminate().unwrap();
    shell(&server, "cp -p ../copy.rdb dump.rdb");
    let refused = server.restart().unwrap_err().to_string();
    assert!(refused.contains("load it with neoctl import"), "{refused}");
}

#[test]
fn a_save_does_not_overwrite_a_file_that_is_put_back() {
    let redis = redis_with(&[], &[&["SET a 1"]]);
    let mut server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    run_all(client, &["SAVE"]);
    fs::copy(saved(&redis), saved(&server)).unwrap();
    for line in ["SAVE", "BGSAVE", "SHUTDOWN SAVE"] {
        let reply = ask(client, line);
        assert!(reply.contains("neoctl import"), "{line}: {reply}");
    }
    assert_eq!(fs::read(saved(&server)).unwrap(), fs::read(saved(&redis)).unwrap());
    server.terminate().unwrap();
    assert!(server.restart().is_err());
}

#[test]
fn an_export_leaves_no_file_that_stops_the_start() {
    let mut server = Server::neokv(&[]).unwrap();
    let refusal = super::fail(&server, &["export", &saved(&server)], 2);
    assert!(refusal.contains("choose another name or directory"), "{refusal}");
    server.restart().unwrap();
}

#[test]
fn a_file_that_an_upgrade_finds_outlives_the_next_save() {
    let redis = redis_with(&[], &[&["SET a 1"]]);
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/release/samples");
    let folder = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(samples.join("format-8-8b3cbfa-standalone.tar.gz"));
    assert!(tar.arg("--no-same-owner").current_dir(&folder).status().unwrap().success());
    let dir = folder.path().join("data");
    fs::copy(saved(&redis), dir.join("dump.rdb")).unwrap();
    let server = Server::neokv_in(&dir, &["--trust-clock"]).unwrap();
    run_all(&mut server.connect().unwrap(), &["SAVE"]);
    let kept = rdb_files(&server).into_iter().find(|name| name != "dump.rdb").expect("it is kept");
    assert_eq!(fs::read(server.data().join(kept)).unwrap(), fs::read(saved(&redis)).unwrap());
}

/// Whether the server has noticed the latest change of its file's attributes.
fn has_recorded_ctime(server: &Server) -> bool {
    let file = fs::metadata(saved(server)).unwrap();
    let nanoseconds = file.ctime() * 1_000_000_000 + file.ctime_nsec();
    let record = fs::read(server.data().join("last-save")).unwrap();
    record.windows(8).any(|bytes| bytes == nanoseconds.to_le_bytes())
}

#[test]
fn the_servers_own_file_does_not_stop_the_start() {
    let mut server = Server::neokv(&["--format-level=9"]).unwrap();
    run_all(&mut server.connect().unwrap(), &["SET a 1", "SAVE"]);
    server.set_arguments(&[]);
    for (while_running, while_stopped) in [
        // This start raises the format level.
        ("true", "true"),
        ("chmod 640 dump.rdb; ln dump.rdb ../link; rm ../link", "true"),
        ("ln dump.rdb ../link; mv ../link ../final; rm ../final", "true"),
        ("touch -a dump.rdb", "true"),
        ("true", "chmod -R u+r ."),
        ("true", "cd ..; cp -r data copy; rm -r data; mv copy data"),
        ("true", "cd ..; cp -a data copy; rm -r data; mv copy data"),
        ("true", "rm dump.rdb"),
    ] {
        shell(&server, while_running);
        server.terminate().unwrap();
        shell(&server, while_stopped);
        server.restart().unwrap();
        run_all(&mut server.connect().unwrap(), &["INCR a", "SAVE"]);
        shell(&server, while_running);
        until("the record of the change", || has_recorded_ctime(&server));
        server.kill().unwrap();
        server.restart().unwrap();
    }
}
