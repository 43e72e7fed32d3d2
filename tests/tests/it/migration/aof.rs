//! Append-only files: whole ones, damaged ones, and an interrupted replay.

use std::fs::{self, File};

use neokv_resp::client::encode_command;
use neokv_tests::migration::Tool;
use neokv_tests::oracle::Oracle;

use super::follow::failure;
use super::*;

/// Writes whose replay is easy to get wrong. `brief` expires at once, but is kept before that.
const LATE: &[&str] = &[
    "INCR int8",
    "MULTI",
    "SET brief 1 PX 300",
    "LPUSH list first",
    "SELECT 3",
    "INCRBYFLOAT sum 0.1",
    "SELECT 0",
    "PERSIST brief",
    "EXEC",
    "SET gone 1 PX 1",
    "EVAL \"redis.call('spop', 'set') redis.call('xadd', 'stream', '*', 'f', 'v')\" 0",
    "XREADGROUP GROUP readers zoe COUNT 2 STREAMS stream >",
    "SET sentinel 1 PX 400",
];

/// A server whose append-only file has been rewritten after `early`.
fn logging(oracle: Oracle, extra: &[&str], early: &[&str], late: &[&str]) -> Server {
    let usual = "--appendonly yes --appendfsync always --aof-timestamp-enabled yes \
                 --enable-debug-command yes";
    let server = oracle.start(&[&usual.split_whitespace().collect::<Vec<_>>(), extra].concat());
    let server = server.unwrap();
    let mut source = server.connect().unwrap();
    until("the end of loading", || ask(&mut source, "PING") == "PONG");
    run_all(&mut source, &[early, &["BGREWRITEAOF"]].concat());
    until("the rewrite", || ask(&mut source, "INFO").contains("aof_rewrite_in_progress:0"));
    run_all(&mut source, late);
    server
}

fn part(source: &Server, name: &str) -> String {
    format!("{}/appendonlydir/appendonly.aof.{name}", source.data().display())
}

fn replays_every_layout(oracle: Oracle) {
    let early = [SMALL, DATABASE_3, &[LIBRARY]].concat();
    let digest = |server: &Server| {
        let mut connection = server.connect().unwrap();
        until("the end of loading", || ask(&mut connection, "PING") == "PONG");
        ["DEBUG DIGEST", "PEXPIRETIME expiring", "XPENDING stream readers", "FUNCTION LIST"]
            .map(|line| ask(&mut connection, line))
    };
    let server = neokv(&[]);
    for (preamble, base) in [("yes", "2.base.rdb"), ("no", "2.base.aof")] {
        let source = logging(oracle, &["--aof-use-rdb-preamble", preamble], &early, LATE);
        let mut connection = source.connect().unwrap();
        until("the expiry", || ask(&mut connection, "EXISTS gone sentinel") == "0");
        let [base, log, manifest] = [base, "2.incr.aof", "manifest"].map(|it| part(&source, it));
        let [dir, single] =
            ["appendonlydir", "single.aof"].map(|it| source.data().join(it).display().to_string());
        // The server writes one only before the first write of a new second.
        until("a timestamp annotation", || {
            ask(&mut connection, "INCR ticks");
            String::from_utf8_lossy(&fs::read(&log).unwrap()).contains("#TS:")
        });
        fs::write(&single, [base, log].map(|it| fs::read(it).unwrap()).concat()).unwrap();
        // A rewrite into commands drops the pending entries of deleted messages.
        run_all(&mut connection, &["DEBUG LOADAOF"]);
        let (checked, _) = succeed(&server, &["import", &manifest, "--dry-run"]);
        assert_eq!(checked["databases"], serde_json::json!([0, 3]));
        for file in [dir, single] {
            let (answer, notes) = succeed(&server, &["import", &file, "-w", "--full-copy"]);
            assert_eq!((&answer["writes"], notes.as_str()), (&checked["writes"], ""));
            let folder = tempfile::tempdir().unwrap();
            let folder = folder.path().to_str().unwrap();
            succeed(&server, &["export", &format!("{folder}/dump.rdb")]);
            let copy = oracle.start(&["--dir", folder, "--enable-debug-command", "yes"]).unwrap();
            assert_eq!(digest(&copy), digest(&source), "{file}");
        }
    }
    check(&mut server.connect().unwrap(), &[("GET brief", "\"1\""), ("IMPORTMODE", "0")]);
}

#[test]
fn every_layout_of_an_append_only_file_is_replayed() {
    replays_every_layout(Oracle::Redis);
}

#[test]
fn every_layout_of_an_append_only_file_is_replayed_with_valkey() {
    replays_every_layout(Oracle::Valkey);
}

#[test]
fn no_part_of_an_append_only_file_passes_for_the_whole() {
    let redis = logging(Oracle::Redis, &[], &["SET early 1"], &["SET late 1", "SAVE"]);
    let server = neokv(&[]);
    let path = |name: &str| redis.data().join(name).display().to_string();
    let [base, log, manifest] = ["2.base.rdb", "2.incr.aof", "manifest"].map(|it| part(&redis, it));
    let [renamed, preamble, reused] = ["copy.rdb", "appendonly.aof", "a.aof.7.base.rdb"].map(path);
    fs::copy(&base, &renamed).unwrap();
    fs::copy(&base, &preamble).unwrap();
    fs::copy(saved(&redis), &reused).unwrap();
    for (file, cause) in [
        (&base, "base of an append-only file"),
        (&renamed, "base of an append-only file"),
        (&preamble, "base of an append-only file"),
        (&reused, "base of an append-only file"),
        (&log, "one part of an append-only file"),
    ] {
        let said = fail(&server, &["import", file, "-w"], 5);
        assert!(said.contains(cause) && said.contains("name the appendonlydir"), "{said}");
    }
    assert!(fail(&server, &["import", &path(""), "-w"], 2).contains("is a directory"));
    for file in [&base, &log, &manifest] {
        let mut piped = neoctl(&server, &["import", "-", "-w"]);
        let piped = piped.stdin(File::open(file).unwrap()).output().unwrap();
        assert_eq!(piped.status.code(), Some(5));
        assert!(stderr(&piped).contains("not through a pipe"), "{}", stderr(&piped));
    }
    let mut target = server.connect().unwrap();
    check(&mut target, &[("DBSIZE", "0")]);

    for (file, key) in [(&base, "early"), (&preamble, "early"), (&log, "late")] {
        let (_, notes) = succeed(&server, &["import", file, "-w", "--allow-stale"]);
        assert_eq!(notes.matches("lacks the writes").count(), 1, "{notes}");
        check(&mut target, &[("KEYS *", &format!("[\"{key}\"]")), (&format!("DEL {key}"), "1")]);
    }
}

#[test]
fn a_damaged_append_only_file_is_refused_before_anything_is_written() {
    let late = ["INCR n", "MULTI", "INCR n", "INCR n", "EXEC"];
    let mut redis = logging(Oracle::Redis, &[], &["SET n 10"], &late);
    redis.kill().unwrap();
    let [log, manifest] = ["2.incr.aof", "manifest"].map(|it| part(&redis, it));
    let (server, good) = (neokv(&[]), fs::read(&log).unwrap());
    let (import, mut target) = (["import", &manifest, "-w"], server.connect().unwrap());
    let stale = [&import[..], &["--allow-stale", "--full-copy"]].concat();
    let with = |tail: &[u8]| [&good, tail].concat();
    for (bytes, cause) in [
        (with(b"\0\0\0\0"), "expected a command"),
        (with(b"*2\r\n$3\r\nDEL\r\n$99999999999\r\n"), "--max-element-size"),
        (with(b"*2\r\n$6\r\nCF.DEL\r\n$1\r\nn\r\n"), "CF.DEL"),
    ] {
        fs::write(&log, bytes).unwrap();
        for words in [&stale[..], &["import", &manifest, "--dry-run"]] {
            let output = neoctl(&server, words).output().unwrap();
            let said = stderr(&output);
            assert!(!output.status.success() && said.contains(cause), "{said}");
            assert!(said.contains(&format!("after byte {}", good.len())), "{said}");
        }
    }
    check(&mut target, &[("DBSIZE", "0")]);
    for (bytes, cause, count) in [
        (with(b"*2\r\n$4\r\nINCR\r\n$1\r\nn"), "inside a command", "\"13\""),
        (good[..good.len() - 3].to_vec(), "inside a transaction", "\"11\""),
        (good.strip_suffix(b"*1\r\n$4\r\nEXEC\r\n").unwrap().to_vec(), "a transaction", "\"11\""),
    ] {
        fs::write(&log, bytes).unwrap();
        assert!(fail(&server, &import, 5).contains(cause));
        assert_eq!(succeed(&server, &stale).1.matches(cause).count(), 1);
        check(&mut target, &[("GET n", count), ("DBSIZE", "1")]);
    }
    let listed = fs::read_to_string(&manifest).unwrap() + "file next.aof seq 3 type i\n";
    fs::write(&manifest, listed).unwrap();
    assert!(fail(&server, &stale, 5).contains("next.aof, which is missing"));
    fs::write(Path::new(&manifest).with_file_name("next.aof"), "").unwrap();
    assert!(fail(&server, &stale, 5).contains("more files follow"));
    fs::write(&log, good).unwrap();
    assert!(fail(&server, &import, 3).contains("not empty"));
    check(&mut target, &[("GET n", "\"11\"")]);
}

#[test]
fn a_killed_replay_resumes_without_applying_a_write_twice() {
    const ROUNDS: usize = 30_000;
    let script = "EVAL \"for i = 1, 100 do redis.call('incr', 'a') redis.call('incr', 'b') end\" 0";
    let late = [&["SELECT 3"], &vec![script; ROUNDS / 100][..]].concat();
    let redis = logging(Oracle::Redis, &[], &["SELECT 3", "SET a 1000000"], &late);
    let (server, manifest) = (neokv(&["--initial-regions", "2"]), part(&redis, "manifest"));
    let (import, mut target) = (["import", &manifest, "-w"], server.connect().unwrap());
    run_all(&mut target, &["SELECT 3"]);
    // A fast replay may be over before the kill.
    until("a kill during the replay", || {
        run_all(&mut target, &["FLUSHALL"]);
        let mut tool = Tool::start(&mut neoctl(&server, &import)).unwrap();
        until("a write", || tool.has_succeeded().unwrap() || ask(&mut target, "EXISTS b") == "1");
        drop(tool);
        let count = text(&send(&mut target, "GET b")).parse::<usize>().unwrap();
        count < ROUNDS / 2
    });
    let other = redis.data().join("other.aof").display().to_string();
    fs::write(&other, "*2\r\n$4\r\nINCR\r\n$1\r\na\r\n").unwrap();
    assert!(fail(&server, &["import", &other, "-w"], 3).contains("other data"));
    assert!(succeed(&server, &import).1.contains("resuming after command"));
    check(&mut target, &[("GET a", "\"1030000\""), ("GET b", "\"30000\"")]);
    check(&mut target, &[("SELECT 0", "OK"), ("DBSIZE", "0")]);
}

/// Starts an import, and runs `meanwhile` once the target holds back its first write.
fn import_during(server: &Server, words: &[&str], meanwhile: impl FnOnce()) -> Tool {
    let mut target = server.connect().unwrap();
    run_all(&mut target, &["CLIENT PAUSE 600000 WRITE"]);
    let tool = Tool::start(neoctl(server, words).arg("--timeout=60s")).unwrap();
    until("its first write", || ask(&mut target, "CLIENT LIST").contains("cmd=importapply"));
    meanwhile();
    run_all(&mut target, &["CLIENT UNPAUSE"]);
    tool
}

#[test]
fn writes_during_the_replay_fail_the_import() {
    let redis = logging(Oracle::Redis, &[], &["SET early 1"], &["INCR n"]);
    let mut source = redis.connect().unwrap();
    let server = Server::neokv(&[]).unwrap();
    let manifest = part(&redis, "manifest");
    let import = ["import", &manifest, "-w", "--full-copy", "--allow-busy"];
    for (lines, cause) in [
        (&["INCR n"][..], "has got writes after byte"),
        (&["BGREWRITEAOF", "INCR n"], "has been rewritten"),
    ] {
        let said = failure(import_during(&server, &import[..4], || run_all(&mut source, lines)));
        assert!(said.contains(cause) && said.contains("again with --full-copy"), "{said}");
    }
    until("the rewrite", || ask(&mut source, "INFO").contains("aof_rewrite_in_progress:0"));
    let mut tool = import_during(&server, &import, || run_all(&mut source, &["INCR n"]));
    until("the end", || tool.has_succeeded().unwrap());
    check(&mut server.connect().unwrap(), &[("GET n", "\"3\"")]);
    succeed(&server, &import[..4]);
    check(&mut server.connect().unwrap(), &[("GET n", "\"4\"")]);
}

/// A file with this command between two writes.
fn file_around(command: &[&[u8]]) -> tempfile::NamedTempFile {
    let mut bytes = bytes::BytesMut::new();
    encode_command(&["SET", "before", "1"], &mut bytes);
    encode_command(command, &mut bytes);
    encode_command(&["SET", "after", "1"], &mut bytes);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&bytes).unwrap();
    file
}

/// The payloads are those that Redis 8.10.5 has logged for FUNCTION RESTORE and HIMPORT SET.
#[test]
fn the_payloads_of_redis_8_10_are_replayed() {
    let libraries = b"\xf5@E#!lua name=shop\nredis.register_function('f', function() return 1 end)\
        \x0f\x00\x23\x90\x06\x9a\x2b\xa3\x7f\x51";
    let hash = b"\x1d\x00\x0f\x0f\0\0\0\x02\x00\x07\x01\x84name\x05\xff\
        \x10\x10\0\0\0\x03\x00\x00\x01\x05\x01\x83ada\x04\xff\x0f\x00\0\0\0\0\0\0\0\0";
    // RESTORE itself takes such a payload only from the next level on.
    let server = Server::neokv(&["--format-level=9"]).unwrap();
    let cases: [(&[&[u8]], &str, &str); 2] = [
        (&[b"FUNCTION", b"RESTORE", libraries], "FCALL f 0", "1"),
        (&[b"RESTORE", b"h", b"0", hash, b"REPLACE"], "HMGET h name 7", r#"["ada" "5"]"#),
    ];
    for (command, read, expected) in cases {
        let file = file_around(command);
        succeed(&server, &["import", file.path().to_str().unwrap(), "-w", "--full-copy"]);
        check(&mut server.connect().unwrap(), &[(read, expected), ("GET after", "\"1\"")]);
    }
}

#[test]
fn a_payload_that_neokv_refuses_is_found_before_anything_is_written() {
    let server = Server::neokv(&[]).unwrap();
    let mut target = server.connect().unwrap();
    let cases: [(&[&[u8]], &str); 3] = [
        (&[b"FUNCTION", b"RESTORE", b"\x0a\x00checksum"], "the checksum does not match"),
        (&[b"FUNCTION", b"LOAD", b"#!js name=shop\n"], "Engine 'js' not found"),
        (&[b"RESTORE", b"k", b"0", b"\x1c\x00\x00\x0f\x00\0\0\0\0\0\0\0\0"], "type array"),
    ];
    for (command, cause) in cases {
        let file = file_around(command);
        let path = file.path().to_str().unwrap();
        for mode in ["--dry-run", "-w"] {
            let said = fail(&server, &["import", path, mode], 3);
            assert!(said.contains(cause), "{said}");
            check(&mut target, &[("DBSIZE", "0")]);
        }
        for mode in ["--dry-run", "-w"] {
            let (answer, notes) = succeed(&server, &["import", path, mode, "--skip-unsupported"]);
            assert!(answer["unsupported"] == 1 && notes.contains(cause), "{answer} {notes}");
        }
        check(&mut target, &[("DEL before after", "2"), ("DBSIZE", "0")]);
    }
}
