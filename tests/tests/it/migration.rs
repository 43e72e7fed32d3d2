//! Moving data in from `redis-server` and out again: import, export, `redis-cli --rdb`, DUMP and
//! RESTORE. Redis itself decides whether two data sets are equal.

mod aof;
mod bloom;
mod boundaries;
mod cutover;
mod defaults;
mod existing;
mod fields;
mod follow;
mod json;
mod kvrocks;
mod mirror;
mod save;
mod search;
mod sources;
mod tls;
mod users;

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Cluster, Options};
use neokv_tests::process::{Server, built_binary, free_port};
use serde_json::Value as Json;

use crate::support::{Both, array, ask, check, neokv, send, show, text, until};

/// Every type in every encoding of Redis 7.0, and numbers of every width.
const SMALL: &[&str] = &[
    "MSET text hello empty '' int8 -5 int16 300 int32 70000 int64 5000000000 \"\\x00{}\\xff\" key",
    "SET expiring soon EX 9999",
    "SETRANGE sparse 100000 end",
    "PFADD sketch a b c",
    "RPUSH list a '' 5 -300 70000 -9000000 5000000000",
    "SADD intset 1 -2 5000000000",
    "SADD set a 1 ''",
    "HSET hash f 1 g v",
    "PEXPIRE hash 9999999",
    "ZADD zset 1.5 a -inf b inf c 3 7 1e-300 d",
    "EVAL \"for i = 1, 600 do redis.call('hset', 'table', i, 'v' .. i) \
        redis.call('zadd', 'skiplist', i / 7, i) redis.call('rpush', 'nodes', ('ab'):rep(i % 50)) \
        redis.call('xadd', 'stream', i .. '-' .. 600 - i, 'f' .. math.floor(i / 70), i) \
        redis.call('hset', 'small:' .. i, 'f', i) end\" 0",
    "XGROUP CREATE stream readers 0",
    "XGROUP CREATE stream late $",
    "XGROUP CREATECONSUMER stream late idle",
    "XREADGROUP GROUP readers zoe COUNT 5 STREAMS stream >",
    "XREADGROUP GROUP readers ada COUNT 2 STREAMS stream >",
    "XCLAIM stream readers ada 0 3-597",
    "XDEL stream 1-599 300-300",
    "XGROUP CREATE vacant readers $ MKSTREAM",
];

/// Keys of 5 MB, which an import sends in two pieces.
const LARGE: &[&str] = &[
    "EVAL \"for i = 1, 50 do local v = i .. ('x'):rep(100000) \
        redis.call('append', 'large:string', v) redis.call('rpush', 'large:list', v) \
        redis.call('hset', 'large:}hash', i, v) redis.call('xadd', 'large:stream', i, 'f', v) \
        end\" 0",
    "EXPIRE large:list 9999",
    "XGROUP CREATE large:stream readers 0",
    "XREADGROUP GROUP readers ada COUNT 2 STREAMS large:stream >",
    "XDEL large:stream 1",
];

const DATABASE_3: &[&str] = &["SELECT 3", "SET text other", "SADD members a", "SELECT 0"];

const LIBRARY: &str =
    "FUNCTION LOAD \"#!lua name=shop\\nredis.register_function('f', function() end)\"";

fn run_all(connection: &mut Connection, lines: &[&str]) {
    for line in lines {
        let reply = send(connection, line);
        assert!(!reply.is_error(), "{line}: {reply:?}");
    }
}

/// A Redis that has run these lines, and has saved its data.
fn redis_with(extra: &[&str], lines: &[&[&str]]) -> Server {
    let usual = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
    let server = Server::redis(&[usual.as_slice(), extra].concat()).unwrap();
    let mut connection = server.connect().unwrap();
    until("the end of loading", || ask(&mut connection, "PING") == "PONG");
    run_all(&mut connection, &lines.concat());
    run_all(&mut connection, &["SAVE"]);
    server
}

fn saved(redis: &Server) -> String {
    redis.data().join("dump.rdb").display().to_string()
}

/// The digest of a Redis, and what that leaves out: expiry times and consumer groups.
fn state(redis: &Server) -> Vec<String> {
    let mut connection = redis.connect().unwrap();
    let lines = ["DEBUG DIGEST", "PEXPIRETIME expiring", "PEXPIRETIME large:list"];
    let mut state: Vec<String> = lines.map(|line| ask(&mut connection, line)).into();
    for key in ["stream", "vacant", "large:stream"] {
        if let Value::Array(info) = send(&mut connection, &format!("XINFO STREAM {key} FULL")) {
            // The sizes of the radix tree come second and third.
            let shown = info[..2].iter().chain(&info[6..]).map(show);
            state.push(shown.collect::<String>().replace(&"x".repeat(100_000), "x…"));
        }
    }
    state
}

/// The state of a Redis that has loaded the file which `write` creates.
fn state_of_file(write: impl FnOnce(&str)) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path().join("dump.rdb").to_str().unwrap());
    assert_eq!(dir.path().read_dir().unwrap().count(), 1, "a temporary file is left");
    state(&redis_with(
        &["--dir", dir.path().to_str().unwrap(), "--sanitize-dump-payload", "yes"],
        &[],
    ))
}

fn neoctl(server: &Server, words: &[&str]) -> Command {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    command.arg("--dir").arg(server.data()).args(["-o", "json"]).args(words);
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The answer of a `neoctl` that must succeed, and its notes.
fn succeed(server: &Server, words: &[&str]) -> (Json, String) {
    let output = neoctl(server, words).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", stderr(&output));
    let printed: Json = serde_json::from_slice(&output.stdout).unwrap();
    (printed["answer"].clone(), stderr(&output))
}

/// The message of a `neoctl` that must exit with this code.
fn fail(server: &Server, words: &[&str], code: i32) -> String {
    let output = neoctl(server, words).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{words:?}: {}", stderr(&output));
    stderr(&output)
}

fn exported(server: &Server) -> Vec<String> {
    state_of_file(|file| drop(succeed(server, &["export", file])))
}

#[test]
fn every_type_comes_back_through_a_file() {
    let (redis, server) = (redis_with(&[], &[SMALL, LARGE, DATABASE_3]), neokv(&[]));
    succeed(&server, &["import", &saved(&redis), "-w"]);
    assert_eq!(exported(&server), state(&redis));

    for swapped in [&redis, &server] {
        run_all(&mut swapped.connect().unwrap(), &["SWAPDB 3 5"]);
    }
    assert_eq!(exported(&server), state(&redis));
    let fetched = state_of_file(|file| {
        let port = server.port().to_string();
        let output = Command::new("redis-cli").args(["-p", &port, "--rdb", file]).output().unwrap();
        assert!(output.status.success(), "{}", stderr(&output));
    });
    assert_eq!(fetched, state(&redis));
    succeed(&server, &["verify"]);
}

#[test]
fn an_export_can_be_piped_into_an_import() {
    let (redis, first, second) = (redis_with(&[], &[SMALL, LARGE]), neokv(&[]), neokv(&[]));
    succeed(&first, &["import", &saved(&redis), "-w", "--in-place"]);
    let mut export = neoctl(&first, &["export", "-"]).stdout(Stdio::piped()).spawn().unwrap();
    let pipe = export.stdout.take().unwrap();
    let import = neoctl(&second, &["import", "-", "-w"]).stdin(pipe).output().unwrap();
    assert!(export.wait().unwrap().success() && import.status.success(), "{}", stderr(&import));
    assert_eq!(exported(&second), state(&redis));
}

#[test]
fn a_running_server_is_copied_with_or_without_a_snapshot() {
    let users = [
        "ACL SETUSER full on >ses@me ~* +@all",
        "ACL SETUSER less on >ses@me ~* +@all -sync",
        "ACL SETUSER least on >ses@me ~* +@all -sync -pexpiretime",
    ];
    let redis = redis_with(&[], &[SMALL, DATABASE_3, &users]);
    let url = |login: &str| format!("redis://{login}@127.0.0.1:{}", redis.port());
    for (user, is_scanned) in [("full", false), ("less", true), ("least", true)] {
        let server = neokv(&[]);
        let from = url(&format!("{user}:ses%40me"));
        let (answer, notes) = succeed(&server, &["import", "--from", &from, "-w"]);
        assert_eq!(notes.contains("SCAN and DUMP"), is_scanned, "{notes}");
        assert!(!format!("{answer}{notes}").contains("ses%40me"));
        let (mut copied, mut original) = (exported(&server), state(&redis));
        if user == "least" {
            // This scan learns expiry times from PTTL, so they are a little off.
            assert_ne!(copied.remove(1), "-1");
            original.remove(1);
        }
        assert_eq!(copied, original);
        let refused = fail(&server, &["import", "--from", &url("full:guess"), "-w"], 3);
        assert!(refused.contains("WRONGPASS") && !refused.contains("guess"), "{refused}");
    }
}

/// Two masters. The first has the key `b`, and the second `a`.
fn two_masters() -> [Server; 2] {
    let buses = [(); 2].map(|()| free_port().unwrap().to_string());
    let [first, second] = [(&buses[0], "0 7999"), (&buses[1], "8000 16383")].map(|(bus, slots)| {
        let extra = ["--cluster-enabled", "yes", "--cluster-port", bus.as_str()];
        redis_with(&extra, &[&[format!("CLUSTER ADDSLOTSRANGE {slots}").as_str()]])
    });
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", second.port(), buses[1]);
    run_all(&mut first.connect().unwrap(), &[&meet]);
    for (master, line) in [(&first, "SET b 1"), (&second, "SET a 2")] {
        let mut connection = master.connect().unwrap();
        until("the cluster", || ask(&mut connection, line) == "OK");
    }
    [first, second]
}

#[test]
fn every_master_of_a_redis_cluster_is_copied() {
    let [first, _second] = two_masters();
    let (server, from) = (neokv(&[]), format!("redis://127.0.0.1:{}", first.port()));
    succeed(&server, &["import", "--from", &from, "-w"]);
    check(&mut server.connect().unwrap(), &[("MGET b a", r#"["1" "2"]"#)]);
}

#[test]
fn a_cluster_takes_one_database_and_gives_it_back() {
    let redis = redis_with(&[], &[SMALL, LARGE, DATABASE_3]);
    let meta_arguments = vec!["--initial-regions=4".to_owned()];
    let cluster = Cluster::start(Options { meta_arguments, ..Options::default() }).unwrap();
    cluster.wait_until_ok().unwrap();
    let import = format!("import {} --timeout 60s", saved(&redis));
    let refused = cluster.neoctl(&import).unwrap_err().to_string();
    assert!(refused.contains("database 3") && refused.contains("--into-database"), "{refused}");
    cluster.neoctl(&format!("{import} --database 0")).unwrap();
    run_all(&mut redis.connect().unwrap(), &["SELECT 3", "FLUSHDB"]);
    // An export fails while a Region changes its leader.
    let export =
        |file: &str| until("an export", || cluster.neoctl(&format!("export {file}")).is_ok());
    assert_eq!(state_of_file(export), state(&redis));
    for line in ["SYNC", "SAVE", "BGSAVE"] {
        assert!(show(&cluster.ask(0, line).unwrap()).contains("neoctl export"), "{line}");
    }
}

#[test]
fn an_interrupted_import_shows_no_partial_key_and_can_be_repeated() {
    let fill = "EVAL \"for i = 1, 100 do redis.call('rpush', 'big', ('x'):rep(100000)) end\" 0";
    let redis = redis_with(&["--rdbcompression", "no"], &[&[fill]]);
    let (bytes, mut server) = (std::fs::read(saved(&redis)).unwrap(), Server::neokv(&[]).unwrap());
    let (head, tail) = bytes.split_at(bytes.len() / 2);
    for kills_server in [false, true] {
        let mut command = neoctl(&server, &["import", "-", "-w", "--timeout", "5s"]);
        let mut import = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = import.stdin.take().unwrap();
        stdin.write_all(head).unwrap();
        let mut connection = server.connect().unwrap();
        until("the first piece", || array(&mut connection, "KEYS neoctl:import:*").len() == 2);
        if kills_server {
            server.kill().unwrap();
            let _closed = stdin.write_all(tail);
        } else {
            import.kill().unwrap();
        }
        drop(stdin);
        let output = import.wait_with_output().unwrap();
        if kills_server {
            assert!(stderr(&output).contains("run the same import again"), "{}", stderr(&output));
            server.restart().unwrap();
        }
        let mut connection = server.connect().unwrap();
        check(&mut connection, &[("EXISTS big", "0"), ("DBSIZE", "2")]);
        succeed(&server, &["import", &saved(&redis), "-w"]);
        check(&mut connection, &[("KEYS *", r#"["big"]"#), ("LLEN big", "100"), ("TTL big", "-1")]);
        check(&mut connection, &[("DEL big", "1")]);
    }
}

#[test]
fn two_imports_of_one_large_key_do_not_mix_their_pieces() {
    race_two_imports(&[], "neoctl:import:*");
}

#[test]
fn two_in_place_imports_of_one_large_key_do_not_mix_their_pieces() {
    race_two_imports(&["--in-place", "--replace"], "big");
}

#[test]
fn an_in_place_import_needs_no_access_to_other_keys() {
    let (redis, server) = (redis_with(&[], &[LARGE]), neokv(&[]));
    let mut connection = server.connect().unwrap();
    run_all(&mut connection, &["ACL SETUSER default resetkeys ~large:*"]);
    let (_, notes) = succeed(&server, &["import", &saved(&redis), "-w", "--in-place"]);
    assert_eq!(notes.matches("could go unnoticed").count(), 1, "{notes}");
    check(&mut connection, &[("DBSIZE", "4"), ("LLEN large:list", "50")]);
}

/// Starts a second import once the first has a piece in a key that matches `pattern`.
fn race_two_imports(flags: &[&str], pattern: &str) {
    let server = neokv(&[]);
    let mut connection = server.connect().unwrap();
    let imports = ["a", "b"].map(|letter| {
        let fill = "EVAL \"for i = 1, 100 do redis.call('append', 'big', ARGV[1]:rep(1e5)) end\" 0";
        let fill = format!("{fill} {letter}");
        let redis = redis_with(&["--rdbcompression", "no"], &[&[fill.as_str()]]);
        let mut head = std::fs::read(saved(&redis)).unwrap();
        let tail = head.split_off(7_000_000);
        let mut command = neoctl(&server, &["import", "-", "-w", "--timeout=60s"]);
        command.args(flags);
        let mut import = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        import.stdin.as_mut().unwrap().write_all(&head).unwrap();
        until("the first piece", || {
            array(&mut connection, &format!("KEYS {pattern}")).iter().any(|key| {
                ask(&mut connection, &format!("GETRANGE {} 0 0", show(key))).contains(letter)
            })
        });
        (import, tail)
    });
    // The first import goes on first, so its next piece fits the other one's value.
    let [first, second] = imports.map(|(mut import, tail)| {
        let _closed = import.stdin.take().unwrap().write_all(&tail);
        import.wait_with_output().unwrap()
    });
    assert!(!first.status.success() && stderr(&first).contains("another import"), "{first:?}");
    assert!(second.status.success(), "{second:?}");
    check(&mut connection, &[("DBSIZE", "1"), ("STRLEN big", "10000000")]);
    assert!(!ask(&mut connection, "GET big").contains('a'));
}

#[test]
fn a_full_disk_stops_an_import() {
    let redis = redis_with(&[], &[&["SET a 1"]]);
    let space = rustix::fs::statvfs(redis.data()).unwrap();
    let is_small = space.f_bavail * space.f_frsize < 1_000_000_000_000;
    assert!(is_small, "the disk has more free space than any reserve; `make` skips this here");
    let server = neokv(&["--disk-reserve", "1024gb"]);
    let mut connection = server.connect().unwrap();
    until("a refusal", || ask(&mut connection, "SET b 1").starts_with("-OOM"));
    let refused = fail(&server, &["import", &saved(&redis), "-w"], 3);
    assert!(refused.contains("key \"a\": OOM"), "{refused}");
}

#[test]
fn a_bad_file_is_refused_before_anything_is_written() {
    let (redis, server) = (redis_with(&[], &[SMALL]), neokv(&[]));
    let (good, path) = (std::fs::read(saved(&redis)).unwrap(), saved(&redis) + ".bad");
    let mut changed = good.clone();
    *changed.last_mut().unwrap() ^= 1;
    for (bytes, expected) in [
        (good[..good.len() - 9].to_vec(), "truncated"),
        (changed, "checksum"),
        ([good.as_slice(), b"*1\r\n$4\r\nPING\r\n".as_slice()].concat(), "append-only"),
        (b"REDIS0010\0\x81\x7f\xff\xff\xff\xff\xff\xff\xff".to_vec(), "--max-element-size"),
        (b"SET a 1\n".to_vec(), "neither RDB nor append-only data"),
        (b"a line of text".to_vec(), "not an RDB file"),
    ] {
        std::fs::write(Path::new(&path), bytes).unwrap();
        for mode in ["--dry-run", "-w"] {
            let refused = fail(&server, &["import", &path, mode], 5);
            assert!(refused.contains(expected), "{refused}");
        }
    }
    fail(&server, &["import", &saved(&redis)], 4);
    succeed(&server, &["import", &saved(&redis), "--dry-run"]);
    check(&mut server.connect().unwrap(), &[("DBSIZE", "0")]);
}

#[test]
fn libraries_come_in_and_go_out() {
    const LIST: &str = "FUNCTION LIST WITHCODE";
    let redis = redis_with(&[], &[&[LIBRARY, "SET k v"]]);
    let listed = |server: &Server| ask(&mut server.connect().unwrap(), LIST);
    let (file, url) = (saved(&redis), format!("redis://127.0.0.1:{}", redis.port()));
    let server = neokv(&[]);
    let mut connection = server.connect().unwrap();
    for source in [&[file.as_str()][..], &["--from", &url], &["--from", &url, "--scan"]] {
        let import = [&["import", "-w"], source].concat();
        run_all(&mut connection, &["FUNCTION FLUSH", &LIBRARY.replace("'f'", "'old'")]);
        succeed(&server, &[&import[..], &["--keep-existing"]].concat());
        check(&mut connection, &[("FCALL old 0", "nil")]);
        assert_eq!(succeed(&server, &[&import[..], &["--replace"]].concat()).0["libraries"], 1);
        assert_eq!(listed(&server), listed(&redis));
    }
    let (dir, port) = (tempfile::tempdir().unwrap(), server.port().to_string());
    let file = dir.path().join("dump.rdb").display().to_string();
    let mut fetch = Command::new("redis-cli");
    fetch.args(["-p", &port, "--rdb", &file]);
    for mut command in [neoctl(&server, &["export", &file]), fetch] {
        assert!(command.output().unwrap().status.success());
        let loaded = redis_with(&["--dir", dir.path().to_str().unwrap()], &[]);
        assert_eq!(listed(&loaded), listed(&redis));
        std::fs::remove_file(&file).unwrap();
    }
}

#[test]
fn options_decide_about_unsupported_data_and_existing_keys() {
    // No library is unsupported in Redis 7.0, but one that exceeds the limit for an element is.
    let library = LIBRARY.replace(" end", &format!("{} end", " ".repeat(100_000)));
    let lines = [&library, "MSET a new b new", "SADD c new", "SETRANGE d 5000000 new"];
    let (redis, server) = (redis_with(&[], &[&lines, DATABASE_3]), neokv(&[]));
    let (file, mut connection) = (saved(&redis), server.connect().unwrap());
    let import = ["import", file.as_str(), "-w", "--max-element-size=64kb", "--skip-unsupported"];
    assert!(fail(&server, &import[..4], 5).contains("function library shop"));
    check(&mut connection, &[("DBSIZE", "0"), ("MSET a old c old d old", "OK")]);

    let with = |more: &[&str]| succeed(&server, &[import.as_slice(), more].concat());
    let (answer, notes) = with(&["--keep-existing", "--database", "0"]);
    assert_eq!(notes.matches("left out function library shop").count(), 1, "{notes}");
    let counts = ["keys", "kept", "unsupported", "other_databases"].map(|it| answer[it].as_u64());
    assert_eq!(counts, [1, 3, 1, 2].map(Some));
    check(&mut connection, &[("MGET a b c d", r#"["old" "new" "old" "old"]"#), ("DBSIZE", "4")]);
    with(&["--replace"]);
    check(&mut connection, &[("GET a", "\"new\""), ("TYPE c", "set"), ("STRLEN d", "5000003")]);
    with(&["--database", "3", "--into-database", "0", "--replace"]);
    check(&mut connection, &[("GET text", "\"other\"")]);
}

#[test]
fn a_misplaced_url_is_not_shown() {
    let said = fail(&neokv(&[]), &["import", "dump.rdb", "redis://:sesame@127.0.0.1:1"], 2);
    assert!(said.contains("--from URL") && !said.contains("sesame"), "{said}");
}

#[test]
fn payloads_go_both_ways() {
    let (redis, server) = (redis_with(&[], &[SMALL]), neokv(&[]));
    let copy = redis_with(&["--sanitize-dump-payload", "yes"], &[]);
    for (from, to) in [(&redis, &server), (&server, &copy)] {
        let (mut from, mut to) = (from.connect().unwrap(), to.connect().unwrap());
        for key in array(&mut from, "KEYS *") {
            let Value::Bulk(key) = key else { panic!("{key:?}") };
            let mut call = |name: &str| from.call(&[name.as_bytes(), &key[..]]).unwrap();
            let (Value::Bulk(payload), Value::Integer(at)) = (call("DUMP"), call("PEXPIRETIME"))
            else {
                panic!("{key:?} is gone")
            };
            let at = at.max(0).to_string();
            let words = [&b"RESTORE"[..], &key[..], at.as_bytes(), &payload[..], &b"ABSTTL"[..]];
            assert_eq!(show(&to.call(&words).unwrap()), "OK", "{key:?}");
        }
    }
    assert_eq!(state(&copy), state(&redis));
}

#[test]
fn restore_refuses_what_redis_refuses() {
    let mut both = Both::start();
    both.ask("SET k v");
    both.ask("DUMP none");
    let payload = show(&send(&mut both.redis, "DUMP k"));
    for line in [
        "RESTORE k 0 P",
        "RESTORE k x short",
        "RESTORE n x P",
        "RESTORE n -1 P",
        "RESTORE n 0 short",
        "RESTORE n 0 a-payload-without-a-checksum",
        "RESTORE k 0 P NOSUCH",
        "RESTORE n 0 P IDLETIME",
        "RESTORE n 0 P IDLETIME -1",
        "RESTORE n 0 P FREQ 256",
        "RESTORE n 0 P FREQ x",
        "RESTORE n 0 P FREQ 1 IDLETIME 1",
        "RESTORE n 0 P idletime 1 replace",
        "RESTORE k 1 P REPLACE ABSTTL FREQ 1",
        "MGET k n",
    ] {
        let words = line.split(' ').map(|word| if word == "P" { payload.as_str() } else { word });
        both.ask(&words.collect::<Vec<_>>().join(" "));
    }
}

#[test]
fn replicas_and_rewrites_are_told_what_to_use() {
    let server = neokv(&[]);
    let mut connection = server.connect().unwrap();
    for (line, advice) in [
        ("REPLCONF listening-port 6380", "replicas are not supported"),
        ("PSYNC ? -1", "neoctl export"),
        // What a replica falls back to.
        ("SYNC", "replicas are not supported"),
        ("REPLICAOF NO ONE", "neoctl import"),
        ("BGREWRITEAOF", "neoctl backup"),
    ] {
        let reply = send(&mut connection, line);
        assert!(reply.is_error() && text(&reply).contains(advice), "{line}: {reply:?}");
    }
}
