//! The `neokv` binary: how it starts, what it refuses, how it stops.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, free_port, neokv_binary};
use rustix::process::Signal;
use tempfile::tempdir;

use super::{run, wait_for_log};
use crate::support::{DEADLINE, http, info, text, until};

fn simple(text: &str) -> Value {
    Value::Simple(text.into())
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.to_owned().into())
}

#[test]
fn serves_stops_on_sigterm_and_finds_everything_again() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.words("SET greeting hello").unwrap(), simple("OK"));
    assert_eq!(client.words("GET greeting").unwrap(), bulk("hello"));
    assert_eq!(client.words("RPUSH list a b c").unwrap(), Value::Integer(3));
    assert_eq!(server.terminate().unwrap().code(), Some(0));

    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.words("GET greeting").unwrap(), bulk("hello"));
    assert_eq!(
        client.words("LRANGE list 0 -1").unwrap(),
        Value::Array(vec![bulk("a"), bulk("b"), bulk("c")])
    );
    server.signal(Signal::INT).unwrap();
    assert_eq!(server.wait().unwrap().code(), Some(0));
}

#[test]
fn a_kill_loses_nothing_that_was_acknowledged() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    for _ in 0..100 {
        client.words("INCR counter").unwrap();
    }
    server.signal(Signal::KILL).unwrap();
    assert_eq!(server.wait().unwrap().code(), None, "ended by a signal");
    let server = Server::neokv_in(dir.path(), &[]).unwrap();
    assert_eq!(server.connect().unwrap().words("GET counter").unwrap(), bulk("100"));
}

/// Recovery may take minutes, and the operator may want to stop it.
#[test]
fn sigterm_ends_a_server_that_is_still_opening() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    assert_eq!(server.terminate().unwrap().code(), Some(0));
    // Recovery waits for ever for a log file that is a pipe without a writer.
    let fifo = dir.path().join("999999.log");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let command = vec![neokv_binary().unwrap().into()];
    let mut opening = Server::spawn_member(command, &["--port", "0"], dir.path()).unwrap();
    // The pipe can be opened for writing once recovery has opened it for reading.
    const NONBLOCK: i32 = 0o4000;
    let give_up = Instant::now() + DEADLINE;
    let _end = loop {
        match OpenOptions::new().write(true).custom_flags(NONBLOCK).open(&fifo) {
            Ok(end) => break end,
            Err(_) => assert!(Instant::now() < give_up, "recovery does not read the log"),
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    assert_eq!(
        opening.terminate().unwrap().code(),
        Some(0),
        "by its own handler, which PID 1 needs"
    );
}

#[test]
fn a_server_cuts_its_keyspace_into_regions_once() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &["--initial-regions", "64"]).unwrap();
    let mut client = server.connect().unwrap();
    let regions = |client: &mut Connection| match client.words("CLUSTER SLOTS").unwrap() {
        Value::Array(ranges) => ranges.len(),
        other => panic!("expected an array, got {other:?}"),
    };
    assert!(text(&client.words("INFO raft").unwrap()).contains("raft_regions:64"));
    assert_eq!(regions(&mut client), 1, "one node has all slots");
    assert_eq!(client.words("SET a 1").unwrap(), simple("OK"));
    assert_eq!(server.terminate().unwrap().code(), Some(0));
    let server = Server::neokv_in(dir.path(), &["--initial-regions", "5"]).unwrap();
    let mut client = server.connect().unwrap();
    assert!(text(&client.words("INFO raft").unwrap()).contains("raft_regions:64"));
    assert_eq!(client.words("GET a").unwrap(), bulk("1"));
}

#[test]
fn a_directory_in_use_is_refused_with_advice() {
    let dir = tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let _first = Server::neokv_in(dir.path(), &[]).unwrap();
    let (code, stdout, stderr) = run(&["--port", "0", "--dir", path, "--log-level", "error"], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert_eq!(stdout, "");
    assert!(stderr.contains("in use by another process"), "{stderr}");
    assert!(stderr.contains(path), "{stderr}");
    assert!(stderr.contains("try: "), "{stderr}");
}

#[test]
fn a_directory_of_another_format_is_refused_with_advice() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    assert_eq!(server.terminate().unwrap().code(), Some(0));
    let marker = dir.path().join("NEOKV");
    let text = std::fs::read_to_string(&marker).unwrap();
    let ours = format!("format {}", neokv_encoding::level::MAX);
    assert!(text.contains(&ours), "{text}");
    std::fs::write(&marker, text.replace(&ours, "format 99")).unwrap();
    let path = dir.path().to_str().unwrap();
    let (code, stdout, stderr) = run(&["--port", "0", "--dir", path, "--log-level", "error"], &[]);
    assert_eq!((code, stdout.as_str()), (Some(3), ""), "{stderr}");
    let why = format!("data in format 99, but this release supports up to {ours}");
    assert!(stderr.contains(&why), "{stderr}");
    assert!(stderr.contains("try: run the release that wrote this directory"), "{stderr}");
}

#[test]
fn a_directory_of_something_else_is_refused_and_left_alone() {
    let dir = tempdir().unwrap();
    std::fs::write(dir.path().join("diary.txt"), "dear diary").unwrap();
    let path = dir.path().to_str().unwrap();
    let (code, _, stderr) = run(&["--port", "0", "--dir", path, "--log-level", "error"], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("diary.txt") && stderr.contains("try: "), "{stderr}");
    let names: Vec<_> =
        std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["diary.txt"]);
}

#[test]
fn expired_keys_are_removed_and_counted() {
    let server = Server::neokv(&["--expire-interval", "10ms"]).unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.words("SET a 1 PX 1").unwrap(), simple("OK"));
    until("the removal", || client.words("DBSIZE").unwrap() == Value::Integer(0));
    // The key is gone a moment before the cleaner hears of it and counts it.
    until("its count", || info(&mut client, "stats", "expired_keys") == 1);
    assert_eq!(client.words("CONFIG RESETSTAT").unwrap(), simple("OK"));
    assert!(text(&client.words("INFO stats").unwrap()).contains("\r\nexpired_keys:0\r\n"));
}

#[test]
fn the_node_tells_about_itself_in_terms_of_redis() {
    let server = Server::neokv(&[]).unwrap();
    let mut client = server.connect().unwrap();
    let slots = client.words("CLUSTER SLOTS").unwrap();
    let Value::Array(ranges) = slots else { panic!("expected an array, got {slots:?}") };
    let [Value::Array(range)] = &ranges[..] else { panic!("expected one range, got {ranges:?}") };
    assert_eq!(range[..2], [Value::Integer(0), Value::Integer(16383)]);
    let Value::Array(place) = &range[2] else { panic!("expected a place, got {range:?}") };
    assert_eq!(place[..2], [bulk("127.0.0.1"), Value::Integer(i64::from(server.port()))]);
    assert_eq!(place[2], client.words("CLUSTER MYID").unwrap());
    assert!(text(&client.words("CLUSTER INFO").unwrap()).starts_with("cluster_state:ok\r\n"));
    for key in ["{x}1", "{x}2", "{x}3", "y"] {
        client.words(&format!("SET {key} 1")).unwrap();
    }
    let Value::Integer(slot) = client.words("CLUSTER KEYSLOT x").unwrap() else {
        panic!("expected a slot")
    };
    assert_eq!(
        client.words(&format!("CLUSTER COUNTKEYSINSLOT {slot}")).unwrap(),
        Value::Integer(3)
    );
    assert_eq!(
        client.words(&format!("CLUSTER GETKEYSINSLOT {slot} 2")).unwrap(),
        Value::Array(vec![bulk("{x}1"), bulk("{x}2")])
    );
    assert!(
        text(&client.words("INFO keyspace").unwrap())
            .ends_with("db0:keys=4,expires=0,avg_ttl=0\r\n")
    );
    assert_eq!(text(&client.words("CONFIG SET port 1").unwrap()).split(' ').next(), Some("ERR"));
}

#[test]
fn a_port_in_use_is_refused_with_advice() {
    let (first, second_dir) = (Server::neokv(&[]).unwrap(), tempdir().unwrap());
    let port = first.port().to_string();
    let path = second_dir.path().to_str().unwrap();
    let (code, _, stderr) = run(&["--port", &port, "--dir", path, "--log-level", "error"], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains(&format!("127.0.0.1:{port}")), "{stderr}");
}

#[test]
fn a_directory_that_cannot_be_made_is_refused_with_advice() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "not a directory").unwrap();
    let inside = file.join("data");
    let (code, _, stderr) =
        run(&["--port", "0", "--dir", inside.to_str().unwrap(), "--log-level", "error"], &[]);
    assert_eq!(code, Some(3), "{stderr}");
    assert!(stderr.contains("try: "), "{stderr}");
}

#[test]
fn wrong_usage_leaves_with_code_2() {
    for (args, environment) in [
        (&["--prot", "1"][..], &[][..]),
        (&["--port", "70000"], &[]),
        (&["--config", "/nonexistent.toml"], &[]),
        (&[], &[("NEOKV_SYNC", "sometimes")]),
        (&["surprise"], &[]),
    ] {
        let (code, stdout, stderr) = run(args, environment);
        assert_eq!(code, Some(2), "{args:?}: {stderr}");
        assert!(stdout.is_empty() && !stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn printed_configuration_starts_a_server() {
    let dir = tempdir().unwrap();
    let (code, printed, _) = run(&["--print-config", "--maxclients", "77"], &[("NEOKV_PORT", "0")]);
    assert_eq!(code, Some(0));
    let file = dir.path().join("neokv.toml");
    std::fs::write(&file, printed).unwrap();
    let server =
        Server::neokv_in(&dir.path().join("data"), &["--config", file.to_str().unwrap()]).unwrap();
    let reply = server.connect().unwrap().words("CONFIG GET maxclients").unwrap();
    assert_eq!(reply, Value::Array(vec![bulk("maxclients"), bulk("77")]));
}

#[test]
fn a_password_is_asked_for() {
    let server = Server::neokv(&["--requirepass", "open sesame"]).unwrap();
    let mut client = server.connect().unwrap();
    assert!(text(&client.words("GET a").unwrap()).starts_with("NOAUTH "));
    assert!(text(&client.words("AUTH wrong").unwrap()).starts_with("WRONGPASS "));
    assert!(text(&client.words("GET a").unwrap()).starts_with("NOAUTH "));
    client.send(&["AUTH", "open sesame"]).unwrap();
    assert_eq!(client.receive().unwrap(), simple("OK"));
    assert_eq!(client.words("GET a").unwrap(), Value::Nil);
}

#[test]
fn logs_can_be_json() {
    let server = Server::neokv(&["--log-format", "json"]).unwrap();
    let line = wait_for_log(&server, "ready", 1);
    assert!(line.starts_with('{') && line.contains("\"level\":\"INFO\""), "{line}");
}

#[test]
fn pipelined_commands_answer_in_order() {
    let server = Server::neokv(&["--sync", "no"]).unwrap();
    let mut client = server.connect().unwrap();
    client
        .send_lines(&["INCR a", "GET a", "INCR a", "GET a", "PING", "LPUSH a x", "INCR a"])
        .unwrap();
    let replies: Vec<Value> = (0..7).map(|_| client.receive().unwrap()).collect();
    assert_eq!(
        replies[..5],
        [Value::Integer(1), bulk("1"), Value::Integer(2), bulk("2"), simple("PONG")]
    );
    assert!(text(&replies[5]).starts_with("WRONGTYPE "));
    assert_eq!(replies[6], Value::Integer(3));
}

#[test]
fn cluster_mode_refuses_keys_of_different_slots() {
    let server = Server::neokv(&["--cluster-mode"]).unwrap();
    let mut client = server.connect().unwrap();
    assert!(text(&client.words("MSET a 1 b 2").unwrap()).starts_with("CROSSSLOT "));
    assert_eq!(client.words("MSET {x}a 1 {x}b 2").unwrap(), simple("OK"));
    assert!(text(&client.words("INFO cluster").unwrap()).contains("cluster_enabled:1"));
}

#[test]
fn a_full_disk_refuses_growth_but_reads_and_deletes() {
    let dir = tempdir().unwrap();
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.words("SET a 1").unwrap(), simple("OK"));
    assert_eq!(server.terminate().unwrap().code(), Some(0));

    // No disk has this much free space, so every write that needs space is refused.
    let server = Server::neokv_in(dir.path(), &["--disk-reserve", "1024gb"]).unwrap();
    let mut client = server.connect().unwrap();
    assert!(text(&client.words("SET a 2").unwrap()).starts_with("OOM "), "growth is refused");
    assert_eq!(client.words("GET a").unwrap(), bulk("1"));
    assert!(text(&client.words("INFO neokv").unwrap()).contains("disk_writes_refused:1"));
    assert_eq!(client.words("DEL a").unwrap(), Value::Integer(1));
}

#[test]
fn metrics_are_served_where_they_are_asked_for() {
    let port = free_port().unwrap();
    let address = format!("127.0.0.1:{port}");
    let server = Server::neokv(&["--metrics-bind", &address]).unwrap();
    assert_eq!(server.connect().unwrap().words("SET a 1").unwrap(), simple("OK"));
    let page = http(port, "/metrics");
    for name in ["neokv_uptime_seconds", "neokv_disk_free_bytes", "neokv_raft_applied_index"] {
        assert!(
            page.contains(&format!("# HELP {name} ")) && page.contains(&format!("\n{name} ")),
            "{name}\n{page}"
        );
    }
}

#[test]
fn every_metric_exists_from_the_start_and_survives_a_reset() {
    let port = free_port().unwrap();
    let address = format!("127.0.0.1:{port}");
    let server = Server::neokv(&["--metrics-bind", &address]).unwrap();
    let page = http(port, "/metrics");
    for metric in neokv_redis::node::metrics::tables().into_iter().flat_map(|(_, table)| table) {
        let has = |after: char| page.contains(&format!("\n{}{after}", metric.name));
        assert!(has(' ') || has('{'), "{} is missing", metric.name);
    }
    let pings = |count| format!("\nneokv_command_calls_total{{command=\"ping\"}} {count}\n");
    assert!(page.contains(&pings(0)), "{page}");
    let mut client = server.connect().unwrap();
    for line in ["PING", "PING", "PING", "CONFIG RESETSTAT", "PING"] {
        client.words(line).unwrap();
    }
    assert!(text(&client.words("INFO commandstats").unwrap()).contains("cmdstat_ping:calls=1,"));
    until("the count of all calls", || http(port, "/metrics").contains(&pings(4)));
}
