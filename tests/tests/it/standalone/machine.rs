//! `neokv` on a real machine: few open files, signals, a wrong clock, limited memory and disk.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_raftstore::state_file::StateFile;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, neokv_binary};
use rustix::process::Signal;
use tempfile::tempdir;

use super::{limited, run, wait_for_log};
use crate::length::short_or_long;
use crate::support::{DEADLINE, memory, socket, text};

/// Writes `count` incompressible values of `bytes` each.
fn load(client: &mut Connection, count: usize, bytes: usize) {
    let mut random = fastrand::Rng::with_seed(1);
    let noise: String = (0..bytes + (1 << 22)).map(|_| random.alphanumeric()).collect();
    for batch in (0..count).collect::<Vec<_>>().chunks(200) {
        for key in batch {
            let value = &noise[random.usize(..1 << 22)..][..bytes];
            client.send(&["SET", &format!("key:{key}"), value]).unwrap();
        }
        batch.iter().for_each(|_| assert_eq!(text(&client.receive().unwrap()), "OK"));
    }
}

#[test]
fn idle_clients_cannot_take_the_files_that_storage_needs() {
    let dir = tempdir().unwrap();
    let mut refused = Command::new("timeout");
    refused.args(["60", "prlimit", "--nofile=128:128"]).arg(neokv_binary().unwrap());
    let refused = refused.args(["--port=0", "--dir"]).arg(dir.path()).output().unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(3), "{said}");
    let (_, rest) = said.split_once("the open file limit is 128, and at least ").expect(&said);
    let (needed, _) = rest.split_once(' ').unwrap();

    let small = ["--write-buffer", "1mb", "--write-behind", "1mb"];
    let server = limited(&format!("--nofile={needed}:{needed}"), &small);
    wait_for_log(&server, "maxclients", 1);
    let mut writer = server.connect().unwrap();
    let _idle: Vec<_> = (0..550).map(|_| socket(server.port())).collect();
    assert!(text(&server.connect().unwrap().receive().unwrap()).contains("max number of clients"));
    // Each megabyte takes a new log file and a new table file.
    load(&mut writer, 12_000, 8 << 10);
    assert_eq!(writer.words("DBSIZE").unwrap(), Value::Integer(12_000));
}

#[test]
fn the_soft_limit_of_open_files_is_raised() {
    let server = limited("--nofile=256:1024", &[]);
    let mut clients: Vec<Connection> = (0..300).map(|_| server.connect().unwrap()).collect();
    assert_eq!(text(&clients[299].words("PING").unwrap()), "PONG");
}

#[test]
fn sighup_does_not_stop_a_server() {
    let mut server = Server::neokv(&[]).unwrap();
    server.signal(Signal::HUP).unwrap();
    assert_eq!(text(&server.connect().unwrap().words("SET a 1").unwrap()), "OK");
    assert_eq!(server.terminate().unwrap().code(), Some(0));
}

#[test]
fn a_format_level_that_this_release_lacks_is_a_usage_error() {
    let (code, _, stderr) = run(&["--format-level", "99"], &[]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("from 0 to 10"), "{stderr}");
}

#[test]
fn a_format_level_below_the_directorys_is_ignored_with_a_warning() {
    let dir = tempdir().unwrap();
    let server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    client.words("SELECT 1").unwrap();
    client.words("SET a 1").unwrap();
    drop(server);
    let server = Server::neokv_in(dir.path(), &["--format-level", "2"]).unwrap();
    assert_eq!(text(&server.connect().unwrap().words("FLUSHALL").unwrap()), "OK");
    drop(server);
    let server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    client.words("SELECT 1").unwrap();
    assert_eq!(client.words("EXISTS a").unwrap(), Value::Integer(0));
    drop(server);
    let server = Server::neokv_in(dir.path(), &["--format-level", "2"]).unwrap();
    wait_for_log(&server, "ignoring --format-level 2", 1);
}

/// The file `last-run`, declared again so that a change of its tags fails here.
#[derive(Clone, PartialEq, prost::Message)]
struct LastRun {
    #[prost(uint64, tag = "1")]
    clock_ms: u64,
    #[prost(string, tag = "2")]
    boot: String,
    #[prost(uint64, tag = "3")]
    uptime_ms: u64,
}

#[test]
fn a_clock_that_has_jumped_since_the_last_run_is_refused_unless_trusted() {
    let dir = tempdir().unwrap();
    let server = Server::neokv_in(dir.path(), &[]).unwrap();
    server.connect().unwrap().words("SET session 1 EX 2592000").unwrap();
    drop(server);
    // The last run was a year ago by the clock, and a moment ago by the machine's uptime.
    let file = StateFile::new(dir.path(), "last-run");
    let last: LastRun = file.read().unwrap().unwrap();
    file.write(&LastRun { clock_ms: last.clock_ms - 365 * 86_400_000, ..last }).unwrap();

    let (code, _, stderr) = run(&["--port", "0", "--dir", dir.path().to_str().unwrap()], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("days ahead") && stderr.contains("--trust-clock"), "{stderr}");
    drop(Server::neokv_in(dir.path(), &["--trust-clock"]).unwrap());
    assert_eq!(
        text(
            &Server::neokv_in(dir.path(), &[])
                .unwrap()
                .connect()
                .unwrap()
                .words("GET session")
                .unwrap()
        ),
        "1"
    );
}

#[test]
fn memory_stays_within_the_budget_however_much_is_loaded() {
    const BUDGET_MIB: u64 = 160;
    let server = Server::neokv(&["--memory", &format!("{BUDGET_MIB}mb")]).unwrap();
    let mut client = server.connect().unwrap();
    let keys = short_or_long(150_000, 2_000_000);
    load(&mut client, keys, 2000);
    for key in (0..keys).step_by(7) {
        assert_eq!(client.words(&format!("STRLEN key:{key}")).unwrap(), Value::Integer(2000));
    }
    // The program's own code is file-backed, and large in a test build.
    let used = memory(&server, "RssAnon:") >> 20;
    assert!(used <= BUDGET_MIB, "{used} MiB are in use");
}

#[test]
fn disk_space_returns_after_flushall() {
    let bytes = |dir: &Path| -> u64 {
        let files = std::fs::read_dir(dir).unwrap().filter_map(|it| it.ok()?.metadata().ok());
        files.map(|file| file.len()).sum()
    };
    let dir = tempdir().unwrap();
    let server = Server::neokv_in(dir.path(), &["--memory", "128mb"]).unwrap();
    let mut client = server.connect().unwrap();
    load(&mut client, 12_000, 8 << 10);
    assert!(bytes(dir.path()) > 64 << 20);
    assert_eq!(text(&client.words("FLUSHALL").unwrap()), "OK");
    let give_up = Instant::now() + 2 * DEADLINE;
    while bytes(dir.path()) > 24 << 20 {
        assert!(Instant::now() < give_up, "{} bytes are left", bytes(dir.path()));
        std::thread::sleep(Duration::from_millis(200));
    }
}
