//! `changes`, and the other commands on real servers that keep a change journal.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::real::{Real, column};

fn journaled(real: Real, lines: &[&str]) -> Real {
    assert_eq!(real.redis("CONFIG SET journal-retention 1h"), "OK");
    lines.iter().for_each(|line| drop(real.redis(line)));
    real
}

/// The op and the key of each listed change.
fn listed(real: &Real, options: &str) -> String {
    let rows = &real.json(&format!("changes {options}"))["changes"];
    let pairs = column(rows, "/op").into_iter().zip(column(rows, "/key/decoded"));
    pairs.map(|(op, key)| format!("{op} {key}")).collect::<Vec<_>>().join(", ")
}

#[test]
fn filters_find_a_mistake_and_never_hide_a_flush() {
    let real = Real::alone(&[]);
    real.says("changes", 4, "CONFIG SET journal-retention");
    real.redis("SWAPDB 0 3");
    let real = journaled(real, &["INCR user:1", "-n 3 SADD tags a", "FLUSHDB", "SET user:2 b"]);
    assert_eq!(listed(&real, "user:*"), "set user:1, flush null, set user:2");
    assert_eq!(listed(&real, "--db 3"), "sadd tags");
    assert_eq!(listed(&real, "--op FLUSHDB,sadd --namespace 0"), "sadd tags, flush null");
    real.says("changes --namespace 7", 1, "no matching changes");

    let flush = &real.json("changes --op flush")["changes"][0];
    real.says("changes --op flush", 0, &format!("restore --to {}", flush["id"].as_str().unwrap()));
    let (at, before) = (&flush["time"]["utc"], flush["time"]["ms"].as_u64().unwrap() - 1);
    assert_eq!(listed(&real, &format!("--until {before}")), "set user:1, sadd tags");
    assert_eq!(listed(&real, &format!("--since {at} --until {at}")), "flush null");

    let first = real.json("changes --limit 3");
    assert_eq!(first["more"], true);
    assert_eq!(listed(&real, &format!("--after {}", first["cursor"])), "set user:2");
    assert_eq!(real.json("changes --limit 4")["more"], false);

    real.says("changes --since 2001-01-01T00:00:00Z", 0, "no changes from before");
    real.says("changes --after 1-0", 5, "the oldest valid ID is");
    real.says("changes --after yesterday", 2, "expected the ID of an entry");
    real.says("changes --since '2026-01-01 10:00'", 2, "time zone");
    real.says(&format!("changes --since {at} --until {before}"), 2, "later than");
    real.says("--watch 1s changes --follow", 2, "long-running");
    real.says("--offline changes", 2, "requires a running server");
}

#[test]
fn many_pages_are_one_text_in_every_format() {
    let real = journaled(Real::alone(&[]), &[]);
    let (mut client, value) = (real.connect(), "v".repeat(100_000));
    for number in 0..15 {
        client.call(&["SET", &format!("=é\x1b[{number}"), &value]).unwrap();
    }
    let print = |options: &str| real.run(&format!("changes {options}")).1;
    let table = print("");
    assert!(table.contains(r#"set "=é\x1b[14" vvv"#) && table.len() < 10_000, "{table}");
    assert_eq!(table.matches("(99744 bytes not shown)").count(), 15);
    assert!(print("--full --limit 1").contains(&value));
    let csv = print("-o csv");
    assert!(csv.starts_with("id,time,namespace,db,op,key,arguments,expired,more\n"));
    assert_eq!((csv.lines().count(), csv.matches(",set,\\x3d").count()), (16, 15));
    let json = real.json("changes");
    assert!(column(&json["changes"], "/arguments/0/decoded") == [value.as_str(); 15]);
    let yaml: Value = yaml_serde::from_str(&print("-o yaml --limit 1")).unwrap();
    assert!(yaml["answer"]["changes"][0] == json["changes"][0]);
}

#[test]
fn following_survives_a_restart() {
    let mut real = journaled(Real::alone(&[]), &["SET earlier 0"]);
    let mut command = real.command("changes --follow --limit 2");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    lines.find(|line| line.starts_with("time")).unwrap();
    real.redis("SET a 1");
    let first = lines.next().unwrap();
    let server = real.0.process("store-1").unwrap();
    server.kill();
    server.start().unwrap();
    real.redis("DEL a");
    let rest: String = lines.collect();
    assert!(child.wait().unwrap().success());
    assert!(first.ends_with("set a 1") && rest.ends_with("del a"), "{first}\n{rest}");
}

#[test]
fn tools_read_journal_rows_and_replay_journal_commands() {
    let mut real = journaled(Real::alone(&["--initial-regions=2"]), &["SET b 1 EX 999", "SET a 1"]);
    // Reading makes the Region of `b` log a tick.
    assert_eq!(listed(&real, ""), "set b, set a");
    let script = "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[1])";
    real.connect().call(&["EVAL", script, "1", "b"]).unwrap();
    for command in ["JOURNALSTART", "JOURNALTICK", "JOURNALUNIT"] {
        real.says("raft log --region 1", 0, command);
    }
    assert_eq!(real.json("time b")["entries"].as_array().unwrap().len(), 2);
    let log = real.json("raft log --region 1");
    let entries = log["entries"].as_array().unwrap().iter();
    for entry in entries.filter(|it| it.to_string().to_lowercase().contains("journal")) {
        real.json(&format!("raft entry {} --region 1", entry["index"]));
        let replayed = real.json(&format!("raft replay {} --region 1", entry["index"]));
        assert_eq!(replayed["emptied"], serde_json::json!([]));
    }
    real.says("trace --write --flush SET b 4", 0, "Applying the entry");
    real.says("verify", 0, "heads and records of the change journal");
    real.says("doctor", 0, "No problems found");
    let files = real.json("sst list --family expire");
    let kinds = column(&files["rows"], "/name").into_iter().flat_map(|name| {
        column(&real.json(&format!("sst keys {name}"))["rows"], "/key/decoded/kind")
    });
    let kinds: Vec<String> = kinds.filter(|kind| kind != "expire").collect();
    assert!(kinds.len() >= 6 && kinds.iter().all(|it| it.starts_with("journal_")), "{kinds:?}");

    real.redis("SET a 2");
    let online = real.json("verify");
    real.0.process("store-1").unwrap().kill();
    assert_eq!(real.json("--replay verify"), online);
}

#[test]
fn info_does_not_take_records_for_expiring_keys() {
    let real = journaled(Real::alone(&[]), &[]);
    let mut client = real.connect();
    let fill = "for i = 1, 1100 do redis.call('SETEX', i, 999, 1) redis.call('SET', -i, 1) end";
    client.call(&["EVAL", fill, "0"]).unwrap();
    (0..1000).for_each(|_| drop(client.call(&["INCR", "hot"]).unwrap()));
    real.json("flush --write");
    let info = real.redis("INFO keyspace");
    let expires = info.split(',').find_map(|it| it.strip_prefix("expires=")?.parse().ok());
    assert_eq!(expires, Some(1100), "{info}");
}

#[test]
fn doctor_names_differing_stores_and_the_region_that_stalls_the_feed() {
    let mut real = journaled(Real::cluster(2), &["SET a 1", "SET b 2"]);
    assert_eq!(listed(&real, ""), "set a, set b");
    let store = real.0.process("store-3").unwrap();
    store.kill();
    store.options_mut().push("--journal-size=1mb".into());
    store.start().unwrap();
    real.until("doctor", "1h and 1.0 MiB on store 3; 1h and 4.0 GiB on store 1, store 2");
    real.transfer(2);
    real.kill(3);
    real.kill(2);
    real.until("doctor", "the change feed is stalled: Region 4");
    real.says("changes", 6, "Region 4");
}
