//! The cut-over of an export: the source's fence, the comparison and the pause.

use std::time::Duration;

use super::super::cutover::{DAMAGE, LARGE_SETS, named_differences};
use super::*;
use crate::support::info;

fn differences(source: &Server, target: &Server) -> Vec<String> {
    named_differences(source, &["export", "--cut-over", "-w", "--to", &url(target)])
}

#[test]
fn the_source_refuses_every_kind_of_write_until_they_are_resumed() {
    let (mut source, _) = source_with(&[], &[&["SET a 1", "RPUSH l x"]]);
    let target = redis_with(&[], &[]);
    drop(follow(&source, &target));
    finish(start(&source, &target, CUT_OVER));
    for _ in 0..2 {
        let mut client = source.connect().unwrap();
        let script = "EVAL \"return redis.call('incr', 'a')\" 0";
        run_all(&mut client, &["MULTI", "GET a", "SET a 2"]);
        for line in ["EXEC", "SET a 2", "BLPOP l 0", "FLUSHALL", "JSON.SET j $ 1", script, LIBRARY]
        {
            let reply = ask(&mut client, line);
            assert!(reply.contains("NOREPLICAS"), "{line}: {reply}");
        }
        assert!(ask(&mut client, "FT.CREATE i SCHEMA t TAG").starts_with("-NOREPLICAS"));
        check(&mut client, &[(&script.replace("incr", "get"), "\"1\""), ("DBSIZE", "2")]);
        run_all(&mut client, &["SELECT 5"]);
        assert!(ask(&mut client, "SET a 2").starts_with("-NOREPLICAS"));
        source.kill().unwrap();
        source.restart().unwrap();
    }
    let found = neoctl(&source, &["doctor"]).output().unwrap().stdout;
    assert!(String::from_utf8(found).unwrap().contains("namespace 0 refuses writes"));

    let dir = tempfile::tempdir().unwrap();
    let [backups, copy] = ["backups", "copy"].map(|it| dir.path().join(it).display().to_string());
    succeed(&source, &["backup", "create", &backups]);
    let mut restore = Command::new(built_binary("neoctl").unwrap());
    finish(Tool::start(restore.args(["restore", &backups, "--dir", &copy, "-w"])).unwrap());
    let restored = Server::neokv_in(Path::new(&copy), &[]).unwrap();
    check(&mut restored.connect().unwrap(), &[("INCR a", "2")]);

    fail(&source, &["export", "--resume-writes"], 4);
    for (mode, was_stopped) in [("--dry-run", true), ("-w", true), ("-w", false)] {
        let (answer, _) = succeed(&source, &["export", "--resume-writes", mode]);
        assert_eq!(answer["was_stopped"], was_stopped);
    }
    check(&mut source.connect().unwrap(), &[("INCR a", "2")]);
}

/// The script is nearly always running, so the fence must wait for it.
#[test]
fn the_target_has_every_acknowledged_write() {
    let slow = "EVAL \"for i = 1, 3e7 do end return redis.call('incr', 'n')\" 0";
    for line in ["INCR n", slow] {
        let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
        let _tool = follow(&source, &target);
        let mut acknowledged = number(&mut client, line);
        let application = std::thread::spawn(move || {
            loop {
                match send(&mut client, line) {
                    Value::Integer(count) => acknowledged = count,
                    refusal => return (acknowledged, show(&refusal)),
                }
            }
        });
        finish(start(&source, &target, &["--cut-over", "--max-wait=1s", "--timeout=60s"]));
        until("the refusal", || application.is_finished());
        let (acknowledged, refusal) = application.join().unwrap();
        assert!(refusal.contains("NOREPLICAS"), "{refusal}");
        assert_eq!(number(&mut target.connect().unwrap(), "INCRBY n 0"), acknowledged);
    }
}

#[test]
fn a_cut_over_can_leave_the_source_writable() {
    let (source, mut client) = source_with(&[], &[]);
    let target = redis_with(&[], &[]);
    drop(follow(&source, &target));
    run_all(&mut client, &["SET a 1"]);
    finish(start(&source, &target, &[CUT_OVER, &["--keep-source-writable"]].concat()));
    for side in [&source, &target] {
        check(&mut side.connect().unwrap(), &[("INCR a", "2")]);
    }
}

#[test]
fn every_kind_of_difference_is_named() {
    let (source, mut client) = source_with(&[], &[SMALL, LARGE, DATABASE_3, &[LARGE_SETS]]);
    let target = redis_with(&[], &[]);
    drop(follow(&source, &target));
    let (mut theirs, mut expected) = (target.connect().unwrap(), Vec::new());
    // An export replaces the libraries instead of comparing them.
    for (line, key, how) in DAMAGE.iter().filter(|(.., how)| *how != "library") {
        run_all(&mut theirs, &[line]);
        expected.extend((!key.is_empty()).then(|| format!("{key} {how}")));
    }
    expected.sort();
    assert_eq!(differences(&source, &target), expected);
    run_all(&mut client, &["SET a 1"]);
}

#[test]
fn a_busy_key_that_differs_is_named_and_the_source_goes_on() {
    let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
    drop(follow(&source, &target));
    run_all(&mut target.connect().unwrap(), &["APPEND busy wrong"]);
    run_all(&mut client, &["APPEND busy x"]);
    let write = || drop(send(&mut client, "APPEND busy x"));
    crate::scenario::repeating(write, || assert_eq!(differences(&source, &target), ["busy value"]));
    run_all(&mut client, &["SET a 1"]);
}

#[test]
fn a_failure_behind_the_fence_lifts_it() {
    let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
    drop(follow(&source, &target));
    run_all(&mut target.connect().unwrap(), &["ACL SETUSER default -function"]);
    assert_fails(start(&source, &target, CUT_OVER), "the source takes writes again");
    run_all(&mut client, &["SET a 1"]);
}

#[test]
fn a_last_round_that_exceeds_the_pause_lifts_the_fence() {
    let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
    drop(follow(&source, &target));
    let mut theirs = target.connect().unwrap();
    run_all(&mut theirs, &["CLIENT PAUSE 600000 WRITE"]);
    let mut tool = start(&source, &target, &["--cut-over", "--max-pause=3s", "--timeout=60s"]);
    wait_for(&mut tool, "the fence", |tool| tool.output().contains("stopping the source's"));
    std::thread::sleep(Duration::from_secs(3));
    run_all(&mut theirs, &["CLIENT UNPAUSE"]);
    assert_fails(tool, "--max-pause has passed");
    run_all(&mut client, &["SET a 1"]);
    finish(start(&source, &target, CUT_OVER));
}

#[test]
fn numbers_must_be_exact_unless_redisjson_has_parsed_them() {
    let (source, _) = source_with(&[], &[&[r#"JSON.SET j $ '{"score":13.600000000000001}'"#]]);
    let target = neokv(&[]);
    drop(follow(&source, &target));
    let mut theirs = target.connect().unwrap();
    run_all(&mut theirs, &["JSON.SET j $.score 13.6"]);
    assert_eq!(differences(&source, &target), ["j value"]);
}

#[test]
fn the_pause_touches_only_keys_with_deadlines() {
    const LATER: u64 = 4_102_444_800_000;
    let fill = "EVAL \"for i = 1, 2000 do redis.call('set', 'plain' .. i, i) end\" 0";
    let (source, mut client) = source_with(&[], &[&[fill], &LARGE[..1]]);
    let mut count = 0;
    let mut write = || {
        let set = format!("SET key{count} 1 PXAT {LATER}");
        run_all(
            &mut client,
            &["MULTI", &set, &format!("HSETEX hash{count} PXAT {LATER} FIELDS 1 f v")],
        );
        run_all(&mut client, &[&format!("HPEXPIREAT large:}}hash {LATER} NX FIELDS 1 7")]);
        count += u64::from(!send(&mut client, "EXEC").is_error());
        std::thread::sleep(Duration::from_millis(20));
    };
    write();
    let log = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "1000000"];
    let target = redis_release("redis8", &log);
    drop(follow(&source, &target));
    crate::scenario::repeating(write, || drop(finish(start(&source, &target, CUT_OVER))));

    let mut theirs = target.connect().unwrap();
    // The log has the newest command first, and the libraries are loaded behind the fence.
    let commands: Vec<String> = array(&mut theirs, "SLOWLOG GET -1").iter().map(show).collect();
    for command in commands.iter().take_while(|it| !it.contains("FUNCTION")) {
        assert!(!command.contains("plain") && !command.contains("\"SCAN"), "{command}");
    }
    let (key, field) = (LATER.to_string(), format!("[{LATER}]"));
    check(&mut theirs, &[("HPEXPIRETIME large:}hash FIELDS 1 7", &field)]);
    for index in 0..count {
        check(&mut theirs, &[(&format!("PEXPIRETIME key{index}"), &key)]);
        check(&mut theirs, &[(&format!("HPEXPIRETIME hash{index} FIELDS 1 f"), &field)]);
    }
}

#[test]
fn a_dry_run_finds_what_the_target_would_refuse() {
    let (source, mut client) = source_with(&[], &[SMALL]);
    let fresh = || redis_with(&["--databases", "2"], &[]);
    let (empty, dry_run) = (fresh(), ["--follow", "--dry-run"]);
    for target in [&empty, &neokv(&[])] {
        finish(start(&source, target, &dry_run));
        check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
    }
    for (lines, cause) in [
        (&["JSON.SET j $ 1"][..], "JSON.SET on key \"j\""),
        (&["HSETEX h EX 9999 FIELDS 1 f v"], "HPEXPIREAT on key \"h\""),
        (&["SELECT 3", "SET h 1"], "database 3"),
    ] {
        run_all(&mut client, &["FLUSHALL"]);
        let behind = fresh();
        drop(follow(&source, &behind));
        run_all(&mut client, lines);
        assert_fails(start(&source, &empty, &dry_run), cause);
        assert_fails(start(&source, &behind, &dry_run), cause);
        assert_fails(start(&source, &behind, &["--cut-over", "--dry-run"]), cause);
    }
    assert_eq!(
        info(&mut empty.connect().unwrap(), "persistence", "rdb_changes_since_last_save"),
        0
    );
}

#[test]
fn the_lag_grows_while_the_target_does_not_answer() {
    let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
    let (mut tool, mut theirs) = (follow(&source, &target), target.connect().unwrap());
    run_all(&mut theirs, &["CLIENT PAUSE 600000 WRITE"]);
    run_all(&mut client, &["SET a 1"]);
    wait_for(&mut tool, "the stall", |tool| {
        tool.output().lines().any(|it| it.contains("stalled: 0 effects") && !it.contains("lag 0."))
    });
    run_all(&mut theirs, &["CLIENT UNPAUSE"]);
    wait_for(&mut tool, "its end", |tool| tool.output().contains("following: 1 effects"));
}

#[test]
fn a_cut_over_that_another_has_overtaken_leaves_the_fence() {
    let ((source, mut client), target) = (source_with(&[], &[]), redis_with(&[], &[]));
    drop(follow(&source, &target));
    let mut theirs = target.connect().unwrap();
    // The first run gets as far as the libraries, and fails there once the second has succeeded.
    run_all(&mut theirs, &["CLIENT PAUSE 600000 WRITE"]);
    let mut first = start(&source, &target, CUT_OVER);
    wait_for(&mut first, "the fence", |_| info(&mut theirs, "clients", "blocked_clients") == 1);
    first.pause().unwrap();
    run_all(&mut theirs, &["CLIENT KILL TYPE normal", "CLIENT UNPAUSE"]);
    finish(start(&source, &target, CUT_OVER));
    first.resume().unwrap();
    let said = failure(first);
    assert!(ask(&mut client, "SET a 1").starts_with("-NOREPLICAS"), "{said}");
    assert!(said.contains("stopping the source's") && said.contains("REFUSES writes"), "{said}");
}

#[test]
fn a_value_that_is_larger_than_its_samples_is_compared() {
    let fill = "EVAL \"for i = 1, 9000 do redis.call('rpush', 'l', ('x'):rep(1000)) end\" 0";
    let limit = ["--client-output-buffer-limit=8mb"];
    let (source, mut client) = source_with(&limit, &[&["RPUSH l 1 2 3 4 5 6", fill]]);
    assert!(send(&mut client, "DUMP l").is_error());
    let target = redis_with(&[], &[]);
    drop(follow(&source, &target));
    finish(start(&source, &target, &["--cut-over", "--dry-run"]));
    run_all(&mut target.connect().unwrap(), &["LSET l 8000 y"]);
    assert_eq!(differences(&source, &target), ["l value"]);
}

#[test]
fn a_filter_that_is_larger_than_a_reply_is_compared() {
    let limit = ["--client-output-buffer-limit=8mb"];
    let many = Vec::from_iter((0..60_000).map(|it| it.to_string())).join(" ");
    let fill = format!("BF.INSERT f CAPACITY 40000000 ITEMS {many}");
    let (source, _) = source_with(&limit, &[&[&fill]]);
    let target = neokv(&limit);
    drop(follow(&source, &target));
    let mut theirs = target.connect().unwrap();
    assert!(send(&mut theirs, "DUMP f").is_error());
    finish(start(&source, &target, &["--cut-over", "--dry-run"]));
    check(&mut theirs, &[("BF.ADD f other", "1")]);
    assert_eq!(differences(&source, &target), ["f value"]);
}

#[test]
fn a_cut_over_does_not_end_the_keyspace_events() {
    let (source, mut client) = source_with(&["--notify-keyspace-events=Ex"], &[]);
    let target = redis_with(&[], &[]);
    drop(follow(&source, &target));
    assert_fails(start(&source, &target, CUT_OVER), "notify-keyspace-events is Ex");
    run_all(&mut target.connect().unwrap(), &["CONFIG SET notify-keyspace-events Ex"]);
    finish(start(&source, &target, &["--cut-over", "--dry-run"]));
    run_all(&mut client, &["SET a 1", "CONFIG SET notify-keyspace-events KEA"]);
    assert_fails(start(&source, &target, CUT_OVER), "notify-keyspace-events is AKE");
    finish(start(&source, &target, &["--cut-over", "--allow-other-settings"]));
}
