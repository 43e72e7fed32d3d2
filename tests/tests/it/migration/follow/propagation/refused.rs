//! Writes that the target refuses as they are: too large, or unknown.

use super::*;

/// A server that lets one command write 16 MiB.
fn small_target() -> Server {
    neokv(&["--memory=128mb", "--initial-regions=2"])
}

/// Runs lines in which `OR?` is an option that only Redis takes, because it reads a word up to its
/// first NUL. An import copies the result of such a command.
fn run_with_unknown_option(client: &mut Connection, lines: &[&str]) {
    for line in lines {
        run_all(client, &[&line.replace("OR?", r#""OR\x00""#)]);
    }
}

/// A script that writes 18 MB.
const FILL: &str = "EVAL \"for i = 1, 180 do redis.call('incr', 'b') \
    redis.call('rpush', '{a}list', i .. ('x'):rep(1e5)) end\" 0";

#[test]
fn a_transaction_above_a_limit_is_applied_in_parts() {
    for limit in ["--max-element-size=32mb", "--max-element-size=1mb"] {
        let (source, target) = (redis_with(BACKLOG, &[]), small_target());
        let mut tool = following(&target, &source, &[limit]);
        run_all(&mut source.connect().unwrap(), &[FILL]);
        let mut ours = target.connect().unwrap();
        until("a part", || !tool.has_succeeded().unwrap() && number(&mut ours, "LLEN {a}list") > 0);
        drop(tool);
        let _tool = following(&target, &source, &[limit]);
        assert_equal(&target, &source);
    }
}

#[test]
fn the_result_of_a_command_above_the_write_limit_is_copied() {
    let (source, target) = (redis_with(BACKLOG, &[&[FILL]]), small_target());
    let mut tool = following(&target, &source, &[]);
    let set = "EVAL \"redis.call('set', 'text', ('x'):rep(18e6), 'ex', 9999)\" 0";
    let lines = ["RENAME {a}list {a}new", "RPUSH {a}new y", "RPUSH {a}list z", set];
    run_all(&mut source.connect().unwrap(), &lines);
    catch_up(&mut tool, &source);
    assert_equal(&target, &source);
    assert!(number(&mut target.connect().unwrap(), "TTL text") > 0);
    for command in ["RENAME \"{a}list\"", "SET \"text\""] {
        assert!(tool.output().contains(&format!("copying the result of {command}")));
    }
}

#[test]
fn a_deletion_of_more_keys_than_a_request_holds_is_followed() {
    let (source, target) = (redis_with(BACKLOG, &[&["MSET a 1 b 2 7 3"]]), small_target());
    let mut tool = following(&target, &source, &[]);
    // Each key of a DEL across slots becomes a command of its own.
    let keys: Vec<String> = (0..200_001).map(|key| (key % 5000).to_string()).collect();
    run_all(&mut source.connect().unwrap(), &[&format!("DEL a {}", keys.join(" ")), "INCR 7"]);
    catch_up(&mut tool, &source);
    assert_same(&target, &source);
}

#[test]
fn a_copy_that_is_ahead_of_the_stream_gets_no_write_twice_with_redis_8() {
    let source = redis_8(&[]);
    let target = small_target();
    let (mut client, mut ours) = (source.connect().unwrap(), target.connect().unwrap());
    drop(following(&target, &source, &[]));
    // Each copy has the effects of all later lines. The first run stops at SWAPDB.
    let lines = "SET {a}t 1; BITOP OR? {a}n {a}t; INCR {a}n; SET {a}seen 0; COPY {a}seen {a}zero; \
        COPY {a}n {a}seen REPLACE; SWAPDB 8 9; INCR {a}n; RPUSH {a}l n; \
        SORT {a}l ALPHA GET {a}* STORE {a}sorted; INCR {a}n; MOVE {a}n 1; INCR {a}n; SELECT 1; \
        INCR {a}n; SELECT 2; SET b 1; BITOP OR? b b; FLUSHDB; INCRBY b 7; SELECT 0";
    run_with_unknown_option(&mut client, &lines.split("; ").collect::<Vec<_>>());
    assert!(failure(start(&target, &source, &[])).contains("SWAPDB"));
    let mut tool = following(&target, &source, &["--skip-unsupported"]);
    assert_same(&target, &source);

    under_load(&source, &["a", "b"], || {
        for _ in 0..5 {
            run_with_unknown_option(&mut client, &["BITOP OR? {a}n {a}n", "BITOP OR? {b}n {b}n"]);
            tool = following(&target, &source, &[]);
        }
    });
    catch_up(&mut tool, &source);
    assert_same(&target, &source);
    check(&mut ours, &[("KEYS neoctl:*:copies", "[]"), ("SELECT 1", "OK"), ("GET {a}n", "\"5\"")]);
    check(&mut ours, &[("SELECT 2", "OK"), ("GET b", "\"7\"")]);
}

#[test]
fn keys_of_several_slots_are_copied_from_a_cluster_with_redis_8() {
    let bus = free_port().unwrap().to_string();
    let source = redis_8(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    let target = small_target();
    let mut client = source.connect().unwrap();
    run_all(&mut client, &["CLUSTER ADDSLOTSRANGE 0 16383"]);
    until("the cluster", || ask(&mut client, "SET a 1") == "OK");
    let options = ["--database=0", "--into-database=2"];
    drop(following(&target, &source, &options));
    // After the flush, both keys are copied at once.
    run_with_unknown_option(
        &mut client,
        &["SET b 1", "BITOP OR? a a", "BITOP OR? b b", "FLUSHALL"],
    );
    run_all(&mut client, &["INCRBY a 5", "INCRBY b 6"]);
    let _tool = following(&target, &source, &options);
    check(
        &mut target.connect().unwrap(),
        &[("SELECT 2", "OK"), ("GET a", "\"5\""), ("GET b", "\"6\"")],
    );
}

/// Five commands that cannot be applied, among three increments.
const UNSUPPORTED: &[&str] = &[
    "INCR n",
    "ARSET array 1 a",
    "ARSET array 2 a",
    "MULTI",
    "VADD vectors VALUES 2 1 1 a",
    "RENAME array renamed",
    "INCR n",
    "EXEC",
    "SWAPDB 8 9",
    "XADD s MAXLEN ~ 5 LIMIT 9 1 f v",
    "XDELEX s ACKED IDS 1 1",
    "INCR n",
];

fn assert_listed(target: &Server, notes: &str) {
    let listed = notes.lines().filter_map(|line| line.strip_prefix("note: left out "));
    let mut listed: Vec<_> = listed.filter_map(|it| it.split(" in database 0: ").next()).collect();
    listed.sort_unstable();
    assert_eq!(listed, ["ARSET \"array\"", "RENAME \"array\"", "SWAPDB", "VADD \"vectors\""]);
    check(&mut target.connect().unwrap(), &[("GET n", "\"3\""), ("XLEN s", "0")]);
}

#[test]
fn what_cannot_be_applied_is_skipped_and_listed_with_redis_8() {
    let (source, target) = (redis_8(&[]), neokv(&[]));
    let tool = following(&target, &source, &[]);
    run_all(&mut source.connect().unwrap(), UNSUPPORTED);
    let said = failure(tool);
    let mut tool = following(&target, &source, &["--skip-unsupported"]);
    assert!(said.contains("ARSET") && said.contains("--skip-unsupported"), "{said}");
    cut_over(&target, &source, &["--skip-unsupported"]);
    until("the end", || tool.has_succeeded().unwrap());
    assert_listed(&target, &tool.output());
}

#[test]
fn an_append_only_file_is_translated_and_skipped_alike_with_redis_8() {
    let source = redis_8(&["--appendonly", "yes", "--appendfsync", "always"]);
    run_all(&mut source.connect().unwrap(), UNSUPPORTED);
    let (target, log) = (neokv(&[]), source.data().join("appendonlydir").display().to_string());
    let (answer, notes) = succeed(&target, &["import", &log, "--skip-unsupported", "-w"]);
    assert_listed(&target, &notes);
    assert_eq!(answer["unsupported"], 5);
}

#[test]
fn a_refusal_that_is_not_about_the_command_is_never_skipped() {
    let (source, target) = (redis_with(&["--databases", "32"], &[]), neokv(&[]));
    let tool = following(&target, &source, &["--skip-unsupported"]);
    run_all(&mut source.connect().unwrap(), &["SELECT 20", "SET a 1"]);
    assert!(failure(tool).contains("out of range"));
}
