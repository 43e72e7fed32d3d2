//! `neokv` on a real machine: few open files, signals, a wrong clock, limited memory and disk.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_raftstore::state_file::StateFile;
use neokv_resp::client::Value;

use crate::harness::{Client, DEADLINE, Server, run, text};
use crate::length::short_or_long;

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Writes `count` incompressible values of `bytes` each.
fn load(client: &mut Client, count: usize, bytes: usize) {
    let mut random = fastrand::Rng::with_seed(1);
    let noise: String = (0..bytes + (1 << 22)).map(|_| random.alphanumeric()).collect();
    for batch in (0..count).collect::<Vec<_>>().chunks(200) {
        for key in batch {
            let value = &noise[random.usize(..1 << 22)..][..bytes];
            client.send_words(&["SET", &format!("key:{key}"), value]);
        }
        batch.iter().for_each(|_| assert_eq!(text(&client.reply().expect("a reply")), "OK"));
    }
}

/// A server whose soft and hard limits of open files are these.
fn with_open_files(dir: &Path, limits: &str, options: &[&str]) -> Server {
    let mut command = Command::new("prlimit");
    command.arg(format!("--nofile={limits}")).arg(env!("CARGO_BIN_EXE_neokv"));
    Server::start_as(command, dir, options)
}

#[test]
fn idle_clients_cannot_take_the_files_that_storage_needs() {
    let dir = directory();
    let server = with_open_files(dir.path(), "512:512", &["--write-buffer", "1mb"]);
    server.wait_for_log("maxclients");
    let mut writer = server.connect();
    let connect = |_| TcpStream::connect(("127.0.0.1", server.port)).expect("connect");
    let _idle: Vec<TcpStream> = (0..550).map(connect).collect();
    assert!(text(&server.connect().reply().expect("a refusal")).contains("max number of clients"));
    // Each megabyte takes a new log file and a new table file.
    load(&mut writer, 2000, 8 << 10);
    assert_eq!(writer.call("DBSIZE"), Value::Integer(2000));
}

#[test]
fn the_soft_limit_of_open_files_is_raised() {
    let dir = directory();
    let server = with_open_files(dir.path(), "256:1024", &[]);
    let mut clients: Vec<Client> = (0..300).map(|_| server.connect()).collect();
    assert_eq!(text(&clients[299].call("PING")), "PONG");
}

#[test]
fn sighup_does_not_stop_a_server() {
    let dir = directory();
    let server = Server::start(dir.path(), &[]);
    server.signal("HUP");
    assert_eq!(text(&server.connect().call("SET a 1")), "OK");
    server.signal("TERM");
    assert_eq!(server.wait().code(), Some(0));
}

#[test]
fn a_format_level_that_this_release_lacks_is_a_usage_error() {
    let (code, _, stderr) = run(&["--format-level", "9"], &[]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("from 0 to 5"), "{stderr}");
}

#[test]
fn a_format_level_below_the_directorys_is_ignored_with_a_warning() {
    let dir = directory();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    client.call("SELECT 1");
    client.call("SET a 1");
    drop(server);
    let server = Server::start(dir.path(), &["--format-level", "2"]);
    assert_eq!(text(&server.connect().call("FLUSHALL")), "OK");
    drop(server);
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    client.call("SELECT 1");
    assert_eq!(client.call("EXISTS a"), Value::Integer(0));
    drop(server);
    Server::start(dir.path(), &["--format-level", "2"]).wait_for_log("ignoring --format-level 2");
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
    let dir = directory();
    let server = Server::start(dir.path(), &[]);
    server.connect().call("SET session 1 EX 2592000");
    drop(server);
    // The last run was a year ago by the clock, and a moment ago by the machine's uptime.
    let file = StateFile::new(dir.path(), "last-run");
    let last: LastRun = file.read().expect("read").expect("the file");
    file.write(&LastRun { clock_ms: last.clock_ms - 365 * 86_400_000, ..last }).expect("write");

    let (code, _, stderr) =
        run(&["--port", "0", "--dir", dir.path().to_str().expect("UTF-8")], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("days ahead") && stderr.contains("--trust-clock"), "{stderr}");
    drop(Server::start(dir.path(), &["--trust-clock"]));
    assert_eq!(text(&Server::start(dir.path(), &[]).connect().call("GET session")), "1");
}

#[test]
fn memory_stays_within_the_budget_however_much_is_loaded() {
    const BUDGET_MIB: usize = 160;
    let dir = directory();
    let server = Server::start(dir.path(), &["--memory", &format!("{BUDGET_MIB}mb")]);
    let mut client = server.connect();
    let keys = short_or_long(150_000, 2_000_000);
    load(&mut client, keys, 2000);
    for key in (0..keys).step_by(7) {
        assert_eq!(client.call(&format!("STRLEN key:{key}")), Value::Integer(2000));
    }
    // The program's own code is file-backed, and large in a test build.
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("read");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("RssAnon");
    let kib: usize = line.trim().trim_end_matches(" kB").parse().expect("a number");
    assert!(kib >> 10 <= BUDGET_MIB, "{} MiB are in use", kib >> 10);
}

#[test]
fn disk_space_returns_after_flushall() {
    let bytes = |dir: &Path| -> u64 {
        let files = std::fs::read_dir(dir).expect("list").filter_map(|it| it.ok()?.metadata().ok());
        files.map(|file| file.len()).sum()
    };
    let dir = directory();
    let server = Server::start(dir.path(), &["--memory", "128mb"]);
    let mut client = server.connect();
    load(&mut client, 12_000, 8 << 10);
    assert!(bytes(dir.path()) > 64 << 20);
    assert_eq!(text(&client.call("FLUSHALL")), "OK");
    let give_up = Instant::now() + 2 * DEADLINE;
    while bytes(dir.path()) > 24 << 20 {
        assert!(Instant::now() < give_up, "{} bytes are left", bytes(dir.path()));
        std::thread::sleep(Duration::from_millis(200));
    }
}
