//! Field expiry on its way in from Valkey 9 and out again, and through a backup.

use neokv_tests::oracle::Oracle;

use super::*;
use crate::backup::run;

/// The times are far ahead. `large` is imported in pieces.
const HASHES: &[&str] = &[
    "HSET mixed a 1 b 2 c 3",
    "HPEXPIREAT mixed 4102444800001 FIELDS 2 a c",
    "PEXPIREAT mixed 4102444800002",
    "HSETEX all PXAT 4102444800003 FIELDS 2 a 1 '' ''",
    "HSET plain a 1",
    "XADD stream 1 f v",
    "EVAL \"for i = 1, 90 do redis.call('hset', 'large', i, i .. ('x'):rep(100000)) end\" 0",
    "HPEXPIREAT large 4102444800004 FIELDS 1 90",
];

fn valkey(extra: &[&str]) -> Server {
    let usual = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
    let server = Oracle::Valkey.start(&[usual.as_slice(), extra].concat()).unwrap();
    let mut connection = server.connect().unwrap();
    until("the end of loading", || ask(&mut connection, "PING") == "PONG");
    server
}

/// What both kinds of server can tell of the hashes.
fn fields(server: &Server) -> Vec<String> {
    let mut connection = server.connect().unwrap();
    let lines =
        ["HLEN #", "PEXPIRETIME #", "HMGET # a b c ''", "HPEXPIRETIME # FIELDS 6 a b c '' 1 90"];
    let keys = ["mixed", "all", "plain", "large"].into_iter();
    let lines = keys.flat_map(|key| lines.map(|line| line.replace('#', key)));
    lines.map(|line| ask(&mut connection, &line)).collect()
}

#[test]
fn field_expiry_comes_back_through_files_payloads_and_backups() {
    let (source, folder) = (valkey(&[]), tempfile::tempdir().unwrap());
    let mut theirs = source.connect().unwrap();
    run_all(&mut theirs, HASHES);
    let (expected, digest) = (fields(&source), ask(&mut theirs, "DEBUG DIGEST"));
    // Valkey saves the fields that it has not purged yet.
    let expiring = ["HSETEX gone PX 1 FIELDS 1 a 1", "HSETEX plain PX 1 FIELDS 1 b 1"];
    run_all(&mut theirs, &[&["DEBUG SET-ACTIVE-EXPIRE 0"], &expiring[..]].concat());
    until("the expiry", || ask(&mut theirs, "HEXISTS plain b") == "0");
    run_all(&mut theirs, &["SAVE"]);

    let server = neokv(&["--initial-regions=3"]);
    let mut ours = server.connect().unwrap();
    let from = format!("redis://127.0.0.1:{}", source.port());
    for words in [&["import", &saved(&source), "-w"][..], &["import", "--from", &from, "-w"]] {
        run_all(&mut ours, &["FLUSHALL"]);
        succeed(&server, words);
        assert_eq!((fields(&server), ask(&mut ours, "DBSIZE")), (expected.clone(), "5".into()));
    }
    succeed(&server, &["verify"]);
    let dir = server.data().display().to_string();
    let mut shown = Command::new(built_binary("neoctl").unwrap());
    let shown = shown.args(["--dir", &dir, "dump-key", "mixed"]).output().unwrap();
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(
        shown.contains("field expiry") && shown.contains("2100-01-01T00:00:00.001Z"),
        "{shown}"
    );

    let path = |name: &str| folder.path().join(name).display().to_string();
    succeed(&server, &["export", &path("export.rdb")]);
    let mut fetch = Command::new("redis-cli");
    fetch.args(["-p", &server.port().to_string(), "--rdb", &path("sync.rdb")]);
    assert!(fetch.output().unwrap().status.success());
    for file in ["export.rdb", "sync.rdb"] {
        let loaded = valkey(&["--dir", &path(""), "--dbfilename", file]);
        assert_eq!(fields(&loaded), expected);
        assert_eq!(ask(&mut loaded.connect().unwrap(), "DEBUG DIGEST"), digest);
    }

    run_all(&mut theirs, &["DEL plain", "HSET plain a 1"]);
    for key in ["mixed", "all"] {
        let ttl: &[u8] = if key == "mixed" { b"4102444800002" } else { b"0" };
        for (from, to) in [(&server, &source), (&source, &server)] {
            let Value::Bulk(payload) = send(&mut from.connect().unwrap(), &format!("DUMP {key}"))
            else {
                panic!("{key}")
            };
            let words: [&[u8]; 6] =
                [b"RESTORE", key.as_bytes(), ttl, &payload, b"REPLACE", b"ABSTTL"];
            assert_eq!(show(&to.connect().unwrap().call(&words).unwrap()), "OK");
            assert_eq!(fields(to), expected);
        }
    }

    run(&format!("--dir {dir} backup create {}", path("backups")));
    run(&format!("--dir {} restore {} -w", path("restored"), path("backups")));
    let restored = Server::neokv_in(path("restored").as_ref(), &["--sync", "no"]).unwrap();
    assert_eq!(fields(&restored), expected);
    succeed(&restored, &["verify"]);
}
