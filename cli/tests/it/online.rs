//! One running server, asked through its inspection service.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use neoctl::playground::until;
use neokv_encoding::slot::SlotRange;
use neokv_inspect::key_list::Part;
use neokv_inspect::online::Session;
use neokv_inspect::storage::keys_by_slot;
use neokv_inspect::{Source, value};
use serde_json::Value;

use crate::length::short_or_long;
use crate::real::{Real, TIMEOUT, column};
use crate::stores::user;

/// What `redis-cli` would print, put together from the rows of a dump.
fn value_in(key: &str, dump: &Value) -> String {
    let of = |group: usize, pointer| column(&dump["groups"][group]["rows"], pointer);
    let bytes = |group| of(group, "/value/hex").into_iter().map(|it| hex::decode(it).unwrap());
    let values = |group| bytes(group).map(|it| String::from_utf8(it).unwrap());
    let lines: Vec<String> = match key {
        // Behind the flags and the expiry.
        "string" => bytes(0).map(|it| it[9..].escape_ascii().to_string()).collect(),
        // A chunk that is all zeros has no row.
        "long" => {
            let mut whole = "\0".repeat(dump["size"].as_u64().unwrap().try_into().unwrap());
            for (number, chunk) in of(1, "/key/decoded/subkey/hex").iter().zip(values(1)) {
                let start = usize::from_str_radix(number, 16).unwrap() * 8192;
                whole.replace_range(start..start + chunk.len(), &chunk);
            }
            vec![whole]
        }
        "list" => values(1).collect(),
        "set" => of(1, "/key/decoded/subkey/decoded"),
        "hash" => pairs(of(1, "/key/decoded/subkey/decoded"), values(1).collect()),
        _ => pairs(of(2, "/key/decoded/member/decoded"), of(2, "/key/decoded/score")),
    };
    lines.join("\n")
}

fn pairs(first: Vec<String>, second: Vec<String>) -> Vec<String> {
    first.into_iter().zip(second).flat_map(<[String; 2]>::from).collect()
}

#[test]
fn what_was_acknowledged_is_shown_at_once_and_whole_while_others_write() {
    let mut real = Real::alone(&["--write-behind=1mb", "--packed-bytes=0"]);
    let mut other = real.connect();
    real.redis("ZADD busy 0 0");
    // Until the server is gone.
    let writer = thread::spawn(move || {
        (0_u64..)
            .take_while(|n| {
                other.call(&["ZADD", "busy", &n.to_string(), &(n % 300).to_string()]).is_ok()
            })
            .count()
    });
    let commands = [
        ("APPEND string #", "GET string"),
        ("SETRANGE long 2#000 #", "GET long"),
        ("HSET hash # v#", "HGETALL hash"),
        ("LPUSH list #", "LRANGE list 0 -1"),
        ("SADD set #", "SMEMBERS set"),
        ("ZADD zset -#.5 #", "ZRANGE zset 0 -1 WITHSCORES"),
    ];
    for (round, (write, read)) in
        (0..short_or_long(2, 5)).flat_map(|round| commands.map(|it| (round, it)))
    {
        real.redis(&write.replace('#', &round.to_string()));
        let (key, expected) = (read.split(' ').nth(1).unwrap(), real.redis(read));
        assert_eq!(real.run(&format!("get {key} -o raw")).1.trim_end(), expected, "{read}");
        let dump = real.json(&format!("dump-key {key}"));
        assert_eq!(dump["type"], real.redis(&format!("TYPE {key}")));
        assert!(value_in(key, &dump) == expected, "{read}: {dump:#}");
        // Both indexes and the record are of one state, or these find a problem.
        real.json("dump-key busy --limit 0");
        real.json("verify");
    }
    real.0.process("store-1").unwrap().kill();
    assert!(writer.join().unwrap() > 0);
}

#[test]
fn the_server_and_its_files_give_the_same_answers() {
    let mut real = Real::alone(&["--initial-regions=2", "--packed-bytes=0"]);
    let (mut client, value) = (real.connect(), "v".repeat(3000));
    for number in (0..200).map(|number| number.to_string()) {
        client.call(&["HSET", "hash", &number, &value]).unwrap();
        client.call(&["SET", &number, "x"]).unwrap();
    }
    // Orphans, over which a dump has to jump.
    let _ = ["SADD set a b c d e", "DEL set", "SADD set f g h i"].map(|line| real.redis(line));
    assert_eq!(
        column(&real.json("dump-key set --limit 2")["groups"], "/role"),
        ["live", "live", "orphan"]
    );
    real.says("compact", 4, "--write");
    real.says("compact --offline -w", 4, "in use");
    real.says("compact -w", 0, "queried the server");
    let files = column(&real.json("sst list --key hash --family subkey")["rows"], "/name");
    let [rows, properties] =
        ["keys --limit 0", "props"].map(|verb| format!("sst {verb} {}", files[0]));
    let lines = [
        &rows,
        &properties,
        "keys list --limit 0",
        "dump-key hash --limit 0",
        "raft log --region 1 --limit 0",
        "verify",
        "keys big",
    ];
    let online = lines.map(|line| real.json(line));
    // The timer of write-behind may have divided the rows among several files.
    let all = column(&real.json("sst list --family subkey")["rows"], "/name");
    let listed = all.iter().map(|file| real.json(&format!("sst keys --limit 0 {file}")));
    assert_eq!(listed.map(|it| it["rows"].as_array().unwrap().len()).sum::<usize>(), 204);
    real.0.process("store-1").unwrap().kill();
    for (line, online) in lines.iter().zip(online) {
        assert!(real.json(line) == online, "{line}");
    }
    real.says("compact -w", 0, "server not running");
    real.0.process("store-1").unwrap().start().unwrap();
    assert_eq!(real.redis("DBSIZE"), "202");
}

#[test]
fn the_server_and_its_files_list_the_same_tombstones() {
    let mut real = Real::alone(&[]);
    real.redis("MSET apple 1 banana 2 cherry 3 date 4");
    real.says("compact -w", 0, "queried the server");
    let line = "sst tombstones --family metadata";
    real.says(line, 1, "No tombstones");
    // Each flush makes a file, and the newest is listed first.
    for request in ["DEL banana", "DEL apple cherry"] {
        real.redis(request);
        real.says("flush -w", 0, "queried the server");
    }
    let online = real.json(line);
    let keys = column(&online["rows"], "/key/escaped");
    assert_eq!(keys.len(), 3, "{keys:?}");
    for (key, name) in keys.iter().zip(["cherry", "apple", "banana"]) {
        assert!(key.ends_with(name), "{keys:?}");
    }
    for limit in 1..=3 {
        let part = real.json(&format!("{line} --limit {limit}"));
        assert_eq!(column(&part["rows"], "/key/escaped"), keys[..limit]);
        assert_eq!(part["more"], limit < 3);
    }
    real.0.process("store-1").unwrap().kill();
    assert_eq!(real.json(line), online);
    real.says("compact -w", 0, "server not running");
    real.says(line, 1, "No tombstones");
}

#[test]
fn a_server_sends_tombstones_in_pages() {
    let real = Real::alone(&[]);
    let mut client = real.connect();
    // Together they are longer than two pages.
    let keys = Vec::from_iter((0..600).map(|number| format!("{number:01000}")));
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "v"]);
    client.call(&Vec::from_iter(["MSET"].into_iter().chain(pairs))).unwrap();
    real.says("compact -w", 0, "queried the server");
    let names = keys.iter().map(String::as_str);
    client.call(&Vec::from_iter(["DEL"].into_iter().chain(names))).unwrap();
    real.says("flush -w", 0, "queried the server");
    let listed = real.json("sst tombstones --family metadata --limit 0");
    let listed = column(&listed["rows"], "/key/escaped");
    let mut names = Vec::from_iter(listed.iter().map(|key| &key[key.len() - 1000..]));
    names.sort_unstable();
    assert!(names == keys);
}

#[test]
fn values_in_json_and_message_pack_are_indented_too() {
    let real = Real::alone(&[]);
    real.redis(r#"MSET whole {"a":["\u009b"]} cut {"a":"#);
    real.says("get whole", 0, "Read as JSON\n{\n  \"a\": [\n    \"\\u009b\"\n  ]\n}\n");
    assert!(!real.run("get cut").1.contains("JSON"));
    real.connect().call(&[&b"HSET"[..], b"a", b"field", b"\x81\xa1n\x07"]).unwrap();
    real.says("get a", 0, "2) Read as MessagePack\n{\n  \"n\": 7\n}\n");
}

#[test]
fn time_tells_each_value_that_a_client_has_seen() {
    let real = Real::alone(&["--packed-bytes=0"]);
    let writes = [
        "SADD s a b c d e f",
        "SPOP s 2",
        "SADD t x",
        "SMOVE t s x",
        "INCR s",
        "FLUSHALL",
        "SADD s z",
    ];
    let seen = writes.map(|write| (real.redis(write), real.redis("SMEMBERS s")).1);
    for (index, seen) in (7..).zip(seen) {
        assert_eq!(real.run(&format!("time s --at {index} -o raw")).1.trim_end(), seen, "{index}");
    }
    assert_eq!(
        column(&real.json("time s")["entries"], "/index"),
        ["7", "8", "10", "11", "12", "13"]
    );
    assert_eq!(
        column(&real.json("time s --at 8")["at"]["rows"], "/change"),
        ["put", "deleted", "deleted"]
    );
    real.says("time s --at 99", 1, "holds entries 6 to 13");
}

#[test]
fn time_shows_no_value_that_depends_on_purged_entries() {
    let real = Real::alone(&["--raft-log-entries=200"]);
    let mut client = real.connect();
    real.redis("MSET n 100 m 100");
    (0..200).for_each(|_| drop(client.call(&["INCR", "other"]).unwrap()));
    real.until("time n", "None found.");
    let _ =
        ["INCR n", "SET n 1 NX", "SET n 1 EX 0", "SET n 5", "INCR n", "INCR n", "INCR m", "INCR m"]
            .map(|it| real.redis(it));
    let values = |key| {
        column(&real.json(&format!("time {key}"))["entries"], "/value/elements/0/value/decoded")
    };
    assert_eq!(values("n"), ["null", "null", "null", "5", "6", "7"]);
    assert_eq!(values("m"), ["null", "102"]);
}

#[test]
fn a_trace_sends_a_write_once_and_only_if_it_may() {
    let real = Real::alone(&[]);
    real.says("trace INCR n", 4, "it would send INCR n");
    real.says("trace --dry-run -w INCR n", 0, "nothing was sent");
    real.says("trace -w FLUSHALL", 2, "not a known command that takes a key");
    real.says("bench", 4, "neoctl:bench:N");
    let write = real.json("trace -w --flush INCR n")["write"].take();
    assert_eq!((real.redis("GET n"), real.redis("DBSIZE")), ("1".into(), "1".into()));
    assert_eq!(column(&write["steps"], "/kind"), ["appended", "stored", "committed", "applied"]);
    assert_eq!(column(&write["rows"], "/family"), ["metadata", "slot_stats"]);
    assert!(column(&write["places"], "/file").iter().all(|file| file.contains(".sst")), "{write}");
    assert_eq!(write["entry"], real.json(&format!("raft entry {}", write["index"]))["bytes"]);
    real.says("trace -w SADD n x", 1, "No rows changed");
    real.says("trace GET n", 0, "Reads need no log entry");
}

#[test]
fn a_trace_shows_the_steps_of_a_write_across_regions() {
    let real = Real::alone(&["--initial-regions=2"]);
    let transaction = real.json("trace -w MSET a 1 b 2")["transaction"].take();
    let steps = ["TXNBEGIN", "TXNLOCK", "TXNCOMMIT", "TXNRESOLVE", "TXNFORGET"];
    assert_eq!(column(&transaction["entries"], "/name"), steps);
    assert_eq!(column(&transaction["entries"], "/region"), ["1", "2", "1", "2", "1"]);
    let families = ["metadata", "metadata", "slot_stats", "slot_stats"];
    assert_eq!(column(&transaction["rows"], "/family"), families);
    real.says("trace -w --flush RENAME a b", 0, "TXNCOMMIT decides");
    real.says("trace -w LMOVE b a LEFT LEFT", 1, "runs as a transaction");
    // Only its pattern leads to the other Region.
    real.redis("RPUSH {a}ids b");
    real.says("trace -w SORT {a}ids BY nosort GET * STORE {a}out", 0, "runs as a transaction");
}

#[test]
fn a_followed_log_prints_each_entry_once() {
    let real = Real::alone(&[]);
    let mut follower = real
        .command("raft log -f -o jsonl")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let lines = BufReader::new(follower.stdout.take().unwrap()).lines().map_while(Result::ok);
    let lines: Vec<_> = lines.take(4).inspect(|_| drop(real.redis("INCR n"))).collect();
    follower.kill().and_then(|()| follower.wait()).unwrap();
    assert_eq!(
        column(&serde_json::from_str(&format!("[{}]", lines.join(","))).unwrap(), "/index"),
        ["6", "7", "8", "9"]
    );
}

#[test]
fn sessions_are_few_keep_their_state_and_do_not_hold_up_a_stop() {
    let real = Real::alone(&[]);
    let dir = real.0.target().dir;
    let sessions: Vec<_> = (0..40).filter_map(|_| Session::local(&dir, TIMEOUT).ok()).collect();
    assert_eq!(sessions.len(), 32);
    real.says("region list", 0, "server running");
    let before = Source::online(&sessions[0], 0).unwrap();
    real.redis("SET a 1");
    let has_it =
        |source: &Source| value::read(source, user("a"), 1).map(|found| found.value.is_some());
    assert!(
        !has_it(&before).unwrap() && has_it(&Source::online(&sessions[1], 0).unwrap()).unwrap()
    );
    let pid = rustix::process::Pid::from_raw(before.server.pid.unwrap().cast_signed());
    rustix::process::kill_process(pid.unwrap(), rustix::process::Signal::TERM).unwrap();
    until("the session ends", || Ok(has_it(&before).err())).unwrap();
    real.until("get a", "server not running");
    real.says("get a", 0, "\"1\"");
}

#[test]
fn the_local_socket_takes_no_other_user() {
    assert!(rustix::process::geteuid().is_root(), "needs root; `make` skips this otherwise");
    let real = Real::alone(&[]);
    let marker = real.0.target().dir.join("NEOKV").metadata().unwrap();
    let name = neokv_encoding::marker::socket_name(marker.dev(), marker.ino());
    // A server of HTTP/2 speaks first.
    let script = "import socket, sys; s = socket.socket(socket.AF_UNIX); \
        s.connect('\\0' + sys.argv[1]); print(len(s.recv(1)))";
    let heard = [0, 65534].map(|user| {
        let mut python = Command::new("python3");
        python
            .args(["-c", script, &name[1..]])
            .env("PATH", "/usr/bin:/usr/local/bin")
            .current_dir("/");
        String::from_utf8(python.uid(user).output().unwrap().stdout).unwrap()
    });
    assert_eq!(heard, ["1\n", "0\n"]);
}

#[test]
fn a_silent_session_ends_unless_a_scan_of_other_stores_is_under_way() {
    let real = Real::alone(&[]);
    real.redis("SET before 1");
    let open = || real.0.target().keyspace(SlotRange::ALL, 0).unwrap();
    let count = |parts: &[Part<'_>]| keys_by_slot(parts).map(|keys| keys.iter().sum::<u64>());
    let (scanning, finished) = (open(), open());
    assert_eq!(finished.read(count).unwrap(), 1);
    real.redis("SET after 1");
    let counted = scanning.read(|parts| {
        // Longer than a server waits. Asking whether it still does would make it wait anew.
        thread::sleep(Duration::from_secs(70));
        count(parts)
    });
    assert_eq!(counted.unwrap(), 1, "as of the beginning of the scan");
    finished.read(count).unwrap_err();
}

#[test]
fn each_command_counts_once_for_the_slot_of_its_first_key() {
    let mut real = Real::alone(&["--initial-regions=2"]);
    for line in ["-r 3 GET a", "MGET b {b}c", "-r 2 INCR b", "DBSIZE", "SCAN 0", "FLUSHALL", "GET"]
    {
        real.redis(line);
    }
    let session = Session::local(&real.0.target().dir, TIMEOUT).unwrap();
    // A connection adds what it has counted after its reply.
    let counted = until("the counts", || {
        let (_, counts) = session.slot_counts()?;
        let found = [counts.reads, counts.writes]
            .map(|all| (0..).zip(all).filter(|(_, count)| *count > 0).collect::<Vec<_>>());
        Ok((found.iter().flatten().map(|(_, count)| count).sum::<u64>() >= 6).then_some(found))
    });
    assert_eq!(counted.unwrap(), [vec![(3300, 1), (15495, 3)], vec![(3300, 2)]]);
    real.says("slot heat --time 10ms", 1, "No matching commands");

    let clients = [["GET", "a"], ["INCR", "b"]].map(|command| {
        let mut client = real.connect();
        thread::spawn(move || while client.call(&command).is_ok() {})
    });
    let starts = |line| {
        until(line, || {
            Ok(Some(column(&real.json(line)["rows"], "/start")).filter(|it| !it.is_empty()))
        })
        .unwrap()
    };
    assert_eq!(starts("slot heat --by reads"), ["15495"]);
    assert_eq!(starts("slot heat --by writes"), ["3300"]);
    assert_eq!(starts("region top --by reads"), ["8192"]);
    real.0.process("store-1").unwrap().kill();
    clients.into_iter().for_each(|client| client.join().unwrap());
    real.says("slot heat", 1, "requires a running server");
}

#[test]
fn a_replayed_entry_shows_the_rows_of_all_its_keys() {
    let real = Real::alone(&[]);
    let _ = ["SET a old EX 9999", "MSET a 1 b 2"].map(|line| real.redis(line));
    let index = column(&real.json("time b")["entries"], "/index").concat();
    let keys = real.json(&format!("raft replay {index}"))["keys"].take();
    assert_eq!(column(&keys, "/value/elements/0/value/decoded"), ["2", "1"]);
    assert_eq!(column(&keys[0]["rows"], "/change"), ["put"]);
    assert_eq!(column(&keys[1]["rows"], "/change"), ["put", "deleted"]);
}

#[test]
fn calls_are_told_in_words_and_nobody_need_read_them() {
    let real = Real::alone(&[]);
    real.redis("SET a 1");
    real.says("-v get a", 0, ": get metadata \"");
    let (_, closed) = std::io::pipe().unwrap();
    assert!(real.command("-v get a").stderr(closed).output().unwrap().status.success());
}
