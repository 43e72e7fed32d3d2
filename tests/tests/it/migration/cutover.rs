//! The cut-over, and the whole live migration under faults.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use neokv_tests::migration::{Plan, Tool, run};
use neokv_tests::oracle::Oracle;

use super::*;
use crate::support::info;

/// With [`LARGE`], a value of every type that is compared in pages.
pub(super) const LARGE_SETS: &str = "EVAL \"for i = 1, 200 do local v = i .. ('x'):rep(25000) \
    redis.call('sadd', 'large:set', v) redis.call('zadd', 'large:zset', i / 7, v) end \
    redis.call('copy', 'large:stream', 'large:counted') \
    redis.call('copy', 'large:stream', 'large:claimed')\" 0";

/// A change of the target, and the key and the difference that it causes.
pub(super) const DAMAGE: &[(&str, &str, &str)] = &[
    ("DEL int8", "int8", "only_in_source"),
    ("SET extra 1", "extra", "only_in_target"),
    ("SUNIONSTORE int16 set", "int16", "type"),
    ("APPEND text !", "text", "value"),
    ("PERSIST expiring", "expiring", "expiry"),
    ("PFADD sketch z", "sketch", "value"),
    ("LMOVE list list LEFT RIGHT", "list", "value"),
    ("SREM intset 1", "intset", "value"),
    ("HSET table 7 w", "table", "value"),
    ("ZINCRBY skiplist 1 7", "skiplist", "value"),
    ("XACK stream readers 2-598", "stream", "value"),
    ("SETRANGE large:string 4999999 y", "large:string", "value"),
    ("LSET large:list 49 y", "large:list", "value"),
    ("HSET large:}hash 50 y", "large:}hash", "value"),
    (
        "EVAL \"redis.call('spop', KEYS[1]) redis.call('sadd', KEYS[1], 1)\" 1 large:set",
        "large:set",
        "value",
    ),
    (
        "EVAL \"redis.call('zincrby', KEYS[1], 1, 7 .. ('x'):rep(25000))\" 1 large:zset",
        "large:zset",
        "value",
    ),
    ("XACK large:stream readers 2", "large:stream", "value"),
    ("XCLAIM large:claimed readers eve 0 2 JUSTID", "large:claimed", "value"),
    ("XSETID vacant 0-0 ENTRIESADDED 7", "vacant", "value"),
    ("XSETID large:counted 50-0 ENTRIESADDED 77", "large:counted", "value"),
    ("FUNCTION DELETE shop", "shop", "library"),
    ("SELECT 3", "", ""),
    ("SADD members b", "members", "value"),
];

/// Starts an import, and waits until the target has a write that came after the snapshot.
fn follow(server: &Server, source: &Server, from: &str) -> Tool {
    let mut import = Tool::start(&mut neoctl(server, &["import", "--follow", from, "-w"])).unwrap();
    let (mut source, mut target) = (source.connect().unwrap(), server.connect().unwrap());
    for value in ["1", "2"] {
        run_all(&mut source, &[&format!("SET b {value}")]);
        until("the import", || {
            assert!(!import.has_succeeded().unwrap());
            ask(&mut target, "GET b") == format!("\"{value}\"")
        });
    }
    import
}

#[test]
fn a_cut_over_does_not_end_the_keyspace_events() {
    let redis = redis_with(&["--notify-keyspace-events", "Ex"], &[]);
    let server = Server::neokv(&[]).unwrap();
    let from = format!("--from=redis://127.0.0.1:{}", redis.port());
    let _import = follow(&server, &redis, &from);
    let cut_over = ["import", "--cut-over", &from, "-w", "--max-pause=60s", "--timeout=60s"];
    assert!(fail(&server, &cut_over, 6).contains("notify-keyspace-events is xE"));
    run_all(&mut redis.connect().unwrap(), &["SET a 1"]);
    run_all(&mut server.connect().unwrap(), &["CONFIG SET notify-keyspace-events KEA"]);
    assert_eq!(succeed(&server, &cut_over).0["is_cut_over"], true);
    let kept = ask(&mut redis.connect().unwrap(), "CONFIG GET notify-keyspace-events");
    assert_eq!(kept, r#"["notify-keyspace-events" "xE"]"#);
}

#[test]
fn a_value_that_is_larger_than_a_reply_of_the_target_is_compared() {
    // MEMORY USAGE samples only the first nodes of a list.
    let fill = "EVAL \"for i = 1, 9000 do redis.call('rpush', 'l', 'a') end \
        for i = 1, 10 do redis.call('rpush', 'l', ('x'):rep(1000000)) end\" 0";
    let redis = redis_with(&["--list-max-listpack-size", "1000"], &[&[fill]]);
    let server = neokv(&["--client-output-buffer-limit=8mb"]);
    let from = format!("--from=redis://127.0.0.1:{}", redis.port());
    let _import = follow(&server, &redis, &from);
    let mut target = server.connect().unwrap();
    assert!(send(&mut target, "DUMP l").is_error());
    succeed(&server, &["import", "--cut-over", &from, "--dry-run", "--timeout=60s"]);
    run_all(&mut target, &["LSET l 8000 y"]);
    assert_eq!(differences(&server, &from), ["l value"]);
}

/// The keys that a cut-over names, each with its difference.
fn differences(server: &Server, from: &str) -> Vec<String> {
    named_differences(server, &["import", "--cut-over", from, "-w", "--timeout=60s"])
}

/// The same for the cut-over with these arguments.
pub(super) fn named_differences(server: &Server, words: &[&str]) -> Vec<String> {
    let output = neoctl(server, words).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    let printed: Json = serde_json::from_slice(&output.stdout).unwrap();
    let found = printed["answer"]["differences"].as_array().unwrap().iter();
    let text = |field: &Json| field.as_str().unwrap().to_owned();
    let mut found: Vec<String> =
        found.map(|it| text(&it["key"]["decoded"]) + " " + &text(&it["difference"])).collect();
    found.sort();
    found
}

/// Arguments under which a slow machine does not fail the cut-over.
fn patient(from: &str) -> [&str; 6] {
    ["import", "--cut-over", from, "-w", "--max-pause=60s", "--timeout=60s"]
}

#[test]
fn a_cut_over_names_every_kind_of_difference() {
    // Its HyperLogLogs are dense, and those of the target are sparse.
    let settings = ["--hll-sparse-max-bytes", "0"];
    let redis = redis_with(&settings, &[SMALL, LARGE, DATABASE_3, &[LARGE_SETS, LIBRARY]]);
    let (server, from) = (neokv(&[]), format!("--from=redis://127.0.0.1:{}", redis.port()));
    assert!(fail(&server, &patient(&from), 6).contains("no import follows"));
    let _import = follow(&server, &redis, &from);
    let (mut source, mut target) = (redis.connect().unwrap(), server.connect().unwrap());
    run_all(&mut source, &["PFADD later a b", "PFCOUNT later", "ZADD zero -0 a"]);
    let (answer, _) = succeed(&server, &[&patient(&from)[..], &["--dry-run"]].concat());
    assert_eq!((&answer["is_cut_over"], &answer["pause_ms"]), (&false.into(), &Json::Null));
    assert!(answer["keys"].as_u64().unwrap() > 600, "{answer}");

    let one_database = format!("{from}/5");
    assert!(fail(&server, &patient(&one_database), 2).contains("follows other databases"));
    run_all(&mut source, &["ACL SETUSER default -function"]);
    assert!(fail(&server, &patient(&from), 3).contains("FUNCTION: NOPERM"));
    run_all(&mut source, &["ACL SETUSER default +function"]);

    DAMAGE.iter().for_each(|(line, ..)| run_all(&mut target, &[line]));
    let expected = DAMAGE.iter().filter(|(_, key, _)| !key.is_empty());
    let mut expected: Vec<String> = expected.map(|(_, key, how)| format!("{key} {how}")).collect();
    expected.sort();
    assert_eq!(differences(&server, &from), expected);
    run_all(&mut source, &["SET b 3", "SET c 3"]);
    run_all(&mut target, &["SELECT 0"]);
    until("the import to go on", || ask(&mut target, "EXISTS c") == "1");
}

#[test]
fn a_cut_over_loses_no_acknowledged_write() {
    let redis = redis_with(&[], &[&["SELECT 3", "SETRANGE large 5000000 x", "SELECT 0"]]);
    let (server, from) = (neokv(&[]), format!("--from=redis://127.0.0.1:{}", redis.port()));
    let mut import = follow(&server, &redis, &from);
    let mut source = redis.connect().unwrap();
    run_all(&mut source, &["SELECT 3"]);
    let application = std::thread::spawn(move || {
        for count in 0_u64.. {
            let script = "EVAL \"redis.call('append', 'large', 'x') redis.call('incr', 'n')\" 0";
            match ask(&mut source, script).as_str() {
                "nil" => std::thread::sleep(Duration::from_millis(2)),
                refusal => return (count, refusal.to_owned()),
            }
        }
        unreachable!()
    });
    let hasty = ["import", "--cut-over", &from, "-w", "--max-pause=1ms", "--timeout=60s"];
    assert!(fail(&server, &hasty, 6).contains("--max-pause"));
    assert!(!application.is_finished());
    assert!(fail(&server, &hasty[..3], 4).contains("refuse all writes"));

    let (answer, _) = succeed(&server, &patient(&from));
    assert_eq!(
        (&answer["is_cut_over"], &answer["source_refuses_writes"]),
        (&true.into(), &true.into())
    );
    let (count, refusal) = application.join().unwrap();
    assert!(refusal.contains("NOREPLICAS"), "{refusal}");
    let mut target = server.connect().unwrap();
    check(&mut target, &[("KEYS *", r#"["b"]"#), ("SELECT 3", "OK"), ("DBSIZE", "2")]);
    check(&mut target, &[("GET n", &format!("\"{count}\""))]);
    until("the end of the import", || import.has_succeeded().unwrap());
}

#[test]
fn a_cut_over_that_fails_at_its_end_is_completed_and_never_undone() {
    let redis = redis_with(&[], &[]);
    let (server, from) = (neokv(&[]), format!("--from=redis://127.0.0.1:{}", redis.port()));
    let import = follow(&server, &redis, &from);
    let (mut source, mut target) = (redis.connect().unwrap(), server.connect().unwrap());
    run_all(&mut target, &["ACL SETUSER default -importmode"]);
    assert!(fail(&server, &patient(&from), 3).contains("NOPERM"));
    import.pause().unwrap();
    check(&mut source, &[("SET c 1", "OK")]);

    // This time the right is lost after the preflight, while the cut-over waits for that write.
    run_all(&mut target, &["ACL SETUSER default +importmode"]);
    std::thread::scope(|scope| {
        let cut_over = scope.spawn(|| fail(&server, &patient(&from), 3));
        until("the comparison", || info(&mut source, "replication", "connected_slaves") == 2);
        run_all(&mut target, &["ACL SETUSER default -importmode"]);
        import.resume().unwrap();
        assert!(cut_over.join().unwrap().contains("both sides are equal"));
    });
    assert!(ask(&mut source, "SET b 3").starts_with("-NOREPLICAS"));

    run_all(&mut target, &["ACL SETUSER default +importmode", "SET b newer"]);
    for words in [&patient(&from)[..], &["import", "--follow", "--full-copy", &from, "-w"]] {
        assert!(fail(&server, words, 6).contains("already been cut over"));
        check(&mut target, &[("IMPORTMODE", "0"), ("GET b", "\"newer\"")]);
    }
}

#[test]
fn a_fence_that_is_lost_while_the_import_ends_is_reported() {
    let (redis, server) = (redis_with(&[], &[]), neokv(&[]));
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let from = format!("--from=redis://{}", relay.local_addr().unwrap());
    let (port, mut source) = (redis.port(), redis.connect().unwrap());
    let _import = follow(&server, &redis, &format!("--from=redis://127.0.0.1:{port}"));
    // Each new connection finds the setting as a restart leaves it.
    std::thread::spawn(move || {
        for near in relay.incoming().map(Result::unwrap) {
            run_all(&mut source, &["CONFIG SET min-replicas-to-write 0"]);
            let far = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let back = (far.try_clone().unwrap(), near.try_clone().unwrap());
            for (mut input, mut output) in [(near, far), back] {
                std::thread::spawn(move || {
                    let _ended = std::io::copy(&mut input, &mut output);
                    let _closed = output.shutdown(Shutdown::Both);
                });
            }
        }
    });
    assert!(fail(&server, &patient(&from), 3).contains("the source may take writes again"));
}

#[test]
fn a_cut_over_says_what_keeps_the_fence() {
    let redis = redis_with(&[], &[]);
    let (server, from) = (neokv(&[]), format!("--from=redis://127.0.0.1:{}", redis.port()));
    let _import = follow(&server, &redis, &from);
    let mut command = Command::new(built_binary("neoctl").unwrap());
    let output = command.arg("--dir").arg(server.data()).args(patient(&from)).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("REWRITE"), "{output:?}");
}

#[test]
fn the_fence_outlasts_a_restart_and_a_failover() {
    // Redis takes its configuration file only as the first argument.
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("redis");
    std::fs::write(
        &program,
        "#!/bin/sh\ntouch \"$0.conf\"\nexec redis-server \"$0.conf\" \"$@\"\n",
    )
    .unwrap();
    assert!(Command::new("chmod").arg("+x").arg(&program).status().unwrap().success());
    let mut master = Server::stock(&program, &[]).unwrap();
    let port = master.port().to_string();
    let replica = Server::redis(&["--replicaof", "127.0.0.1", &port]).unwrap();
    let server = neokv(&[]);
    let from = format!("--from=redis://127.0.0.1:{port}");
    let _import = follow(&server, &master, &from);
    let mut promoted = replica.connect().unwrap();
    until("the replica", || ask(&mut promoted, "GET b") == "\"2\"");
    // The address that a replica announces may be that of any server.
    let stranger = redis_with(&[], &[]);
    let announced = stranger.port().to_string();
    let arguments = ["--replicaof", "127.0.0.1", &port, "--replica-announce-port", &announced];
    let hidden = Server::redis(&arguments).unwrap();
    until("the other replica", || ask(&mut hidden.connect().unwrap(), "GET b") == "\"2\"");
    let (_, notes) = succeed(&server, &patient(&from));
    assert!(notes.contains(&format!("a failover to 127.0.0.1:{announced} lifts")), "{notes}");
    check(&mut stranger.connect().unwrap(), &[("SET b 3", "OK")]);
    assert!(notes.contains(&format!("a restart of 127.0.0.1:{}", replica.port())), "{notes}");
    assert!(!notes.contains(&format!("a restart of 127.0.0.1:{port}")), "{notes}");
    master.kill().unwrap();
    master.restart().unwrap();
    run_all(&mut promoted, &["REPLICAOF NO ONE"]);
    for source in [&master, &replica] {
        let mut client = source.connect().unwrap();
        until("the end of loading", || ask(&mut client, "PING") == "PONG");
        assert!(ask(&mut client, "SET b 3").starts_with("-NOREPLICAS"));
    }
}

#[test]
fn a_cut_over_covers_every_master_of_a_cluster() {
    let [first, second] = two_masters();
    let (server, from) = (neokv(&[]), format!("--from=redis://127.0.0.1:{}", first.port()));
    let import = follow(&server, &first, &from);
    let following = format!("following 127.0.0.1:{} ", second.port());
    until("the second snapshot", || import.output().contains(&following));
    let (mut source, mut target) = (second.connect().unwrap(), server.connect().unwrap());
    until("the second master", || {
        run_all(&mut source, &["INCR {a}n"]);
        ask(&mut target, "EXISTS a {a}n") == "2" && ask(&mut target, "GET {a}n") != "\"1\""
    });
    run_all(&mut target, &["MSET a 0 b 0"]);
    assert_eq!(differences(&server, &from), ["a value", "b value"]);
    run_all(&mut target, &["MSET a 2 b 2"]);
    succeed(&server, &patient(&from));
    for (master, line) in [(&first, "SET b 3"), (&second, "SET a 3")] {
        assert!(ask(&mut master.connect().unwrap(), line).starts_with("-NOREPLICAS"));
    }
    check(&mut target, &[("DBSIZE", "3")]);
}

fn migrate(source: Oracle) {
    let (steady, max_pause) = (Duration::from_secs(1), Duration::from_secs(60));
    let plan = Plan { source, keys: 2000, rate: 300, seed: 2_026, steady, max_pause };
    let summary = run(&plan, |step| eprintln!("{step}")).unwrap();
    println!("{summary}");
    assert!(summary.keys > 2000 && summary.writes > 0 && summary.import_rss > 0, "{summary}");
}

#[test]
fn a_migration_survives_kills() {
    migrate(Oracle::Redis);
}

#[test]
fn a_migration_survives_kills_with_valkey() {
    migrate(Oracle::Valkey);
}
