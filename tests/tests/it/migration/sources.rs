//! Sources that lack data, files of newer servers, and compressed files.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use neokv_tests::migration::Tool;
use neokv_tests::process::Server;

use super::{SMALL, exported, fail, neoctl, redis_with, run_all, saved, state, stderr, succeed};
use crate::support::{ask, check, neokv, until};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../redis/rdb/tests/samples");

#[test]
fn a_replica_is_copied_only_while_it_follows_its_master() {
    let (mut master, replica) = (redis_with(&[], &[&["SET a 1"]]), redis_with(&[], &[]));
    let (server, from) = (neokv(&[]), format!("redis://127.0.0.1:{}", replica.port()));
    let (mut source, mut target) = (replica.connect().unwrap(), server.connect().unwrap());
    run_all(&mut source, &[&format!("REPLICAOF 127.0.0.1 {}", master.port())]);
    until("the link", || ask(&mut source, "INFO replication").contains("link_status:up"));
    let import = ["import", "--from", &from, "-w"];
    succeed(&server, &import);
    check(&mut target, &[("DEL a", "1")]);

    master.kill().unwrap();
    until("its loss", || ask(&mut source, "INFO replication").contains("link_status:down"));
    for method in [&[][..], &["--scan"]] {
        let said = fail(&server, &[&import, method].concat(), 3);
        assert!(said.contains("link to its master is down"), "{said}");
    }
    check(&mut target, &[("DBSIZE", "0")]);
    let (_, notes) = succeed(&server, &[&import[..], &["--allow-stale"]].concat());
    assert!(notes.contains("link to its master is down"), "{notes}");
    check(&mut target, &[("DEL a", "1")]);
}

#[test]
fn a_server_that_is_loading_is_refused() {
    let fill = "EVAL \"for i = 1, 2000 do redis.call('set', i, ('x'):rep(2000)) end\" 0";
    let first = redis_with(&["--rdbcompression", "no"], &[&["SELECT 3", fill]]);
    let slow = "--key-load-delay 100000 --loading-process-events-interval-bytes 1024";
    let mut arguments = vec!["--dir", first.data().to_str().unwrap(), "--requirepass", "sesame"];
    arguments.extend(slow.split(' '));
    let (loading, server) = (Server::redis(&arguments).unwrap(), neokv(&[]));
    let from = format!("redis://sesame@127.0.0.1:{}", loading.port());
    let said = fail(&server, &["import", "--from", &from, "-w", "--allow-stale"], 3);
    assert!(said.contains("still loading") && said.contains("loading:0"), "{said}");
}

/// As by Ctrl-Z and `fg`, while it waits for a reply.
#[test]
fn an_import_that_is_suspended_goes_on() {
    let (source, server) = (redis_with(&[], &[&["SET a 1"]]), neokv(&[]));
    let from = format!("redis://127.0.0.1:{}", source.port());
    source.pause().unwrap();
    let mut import = neoctl(&server, &["--timeout=120s", "import", "--from", &from, "-w"]);
    let mut tool = Tool::start(&mut import).unwrap();
    for _ in 0..50 {
        assert!(!tool.has_succeeded().unwrap());
        tool.pause().unwrap();
        tool.resume().unwrap();
        std::thread::sleep(Duration::from_millis(20));
    }
    source.resume().unwrap();
    until("the end of the import", || tool.has_succeeded().unwrap());
    check(&mut server.connect().unwrap(), &[("GET a", "\"1\"")]);
}

#[test]
fn files_of_redis_8_are_imported() {
    for (release, keys, unsupported) in [("8.6.2", 10, 3), ("8.8.0", 10, 5)] {
        let server = neokv(&[]);
        let file = format!("{SAMPLES}/redis-{release}.rdb");
        let mut target = server.connect().unwrap();
        assert!(fail(&server, &["import", &file, "-w"], 5).contains("--skip-unsupported"));
        check(&mut target, &[("DBSIZE", "0")]);
        let (answer, notes) = succeed(&server, &["import", &file, "-w", "--skip-unsupported"]);
        assert_eq!((&answer["keys"], &answer["unsupported"]), (&keys.into(), &unsupported.into()));
        for left_out in [r#"(IDMP) of a stream, from key "idmp""#, r#"Ta_1, from key "tagged""#] {
            assert_eq!(notes.matches(left_out).count(), 1, "{notes}");
        }
        assert_eq!(notes.contains("released by XNACK"), release == "8.8.0", "{notes}");
        let claim = "XAUTOCLAIM stream g d 3600000 0 JUSTID";
        check(&mut target, &[("MGET string tagged", r#"["hi" "hi"]"#), ("XLEN idmp", "2")]);
        check(&mut target, &[(claim, r#"["0-0" ["1-1" "2-0"] []]"#)]);
        succeed(&server, &["verify"]);
    }
}

#[test]
fn a_stream_with_a_wrong_length_is_recounted() {
    let redis =
        redis_with(&["--rdbchecksum", "no", "--rdbcompression", "no"], &[&["XADD x 7-7 f v"]]);
    let mut bytes = fs::read(saved(&redis)).unwrap();
    // The end of the node, the length and the last id.
    let at = bytes.windows(4).rposition(|window| window == [0xff, 1, 7, 7]).unwrap();
    bytes[at + 1] = 3;
    fs::write(saved(&redis), bytes).unwrap();
    check(&mut redis.connect().unwrap(), &[("DEBUG RELOAD NOSAVE", "OK"), ("XLEN x", "3")]);
    let (file, from) = (saved(&redis), format!("--from=redis://127.0.0.1:{}", redis.port()));
    let server = neokv(&[]);
    for source in [&[file.as_str()][..], &[&from], &[&from, "--scan"]] {
        let (_, notes) = succeed(&server, &[&["import", "-w"], source].concat());
        let warning = r#"key "x" of database 0: the stored stream length is 3; corrected to 1"#;
        assert_eq!(notes.matches(warning).count(), 1, "{notes}");
        check(&mut server.connect().unwrap(), &[("XLEN x", "1"), ("DEL x", "1")]);
    }
}

#[test]
fn gzip_is_recognised_by_its_content() {
    let (redis, server) = (redis_with(&[], &[SMALL]), neokv(&[]));
    let good = Command::new("gzip").args(["-c", &saved(&redis)]).output().unwrap().stdout;
    let (path, mut changed) = (saved(&redis) + ".copy", good.clone());
    // In the CRC-32 of gzip.
    changed[good.len() - 6] ^= 1;
    for (bytes, cause) in [
        (&good[..4], "gzip data is truncated"),
        (&good[..good.len() / 2], "gzip data is truncated"),
        (&good[..good.len() - 1], "gzip data is truncated"),
        (&changed, "gzip data is corrupt"),
    ] {
        fs::write(&path, bytes).unwrap();
        let said = fail(&server, &["import", &path, "-w"], 5);
        assert!(said.contains(cause), "{said}");
    }
    check(&mut server.connect().unwrap(), &[("DBSIZE", "0")]);
    fs::write(&path, &good).unwrap();
    succeed(&server, &["import", &path, "-w"]);
    assert_eq!(exported(&server), state(&redis));

    check(&mut server.connect().unwrap(), &[("FLUSHALL", "OK")]);
    let piped = neoctl(&server, &["import", "-", "-w"]).stdin(File::open(&path).unwrap()).output();
    assert_eq!(stderr(&piped.unwrap()), "");
    assert_eq!(exported(&server), state(&redis));
}

#[test]
fn a_copy_that_may_lack_writes_is_no_success_unless_that_is_allowed() {
    let (redis, server) = (redis_with(&[], &[&["SET a 1"]]), neokv(&[]));
    let from = format!("redis://127.0.0.1:{}", redis.port());
    let words = ["import", "--from", &from, "-w", "--replace", "--allow-busy"];
    assert!(!succeed(&server, &words[..5]).1.contains("took writes"));
    let mut source = redis.connect().unwrap();
    for (words, exit) in [(&words[..5], 5), (&words[..], 0)] {
        run_all(&mut source, &["CONFIG SET repl-diskless-sync-delay 600"]);
        std::thread::scope(|scope| {
            let import = scope.spawn(|| neoctl(&server, words).output().unwrap());
            until("the request", || ask(&mut source, "INFO replication").contains("wait_bgsave"));
            run_all(&mut source, &["SET a 2", "CONFIG SET repl-diskless-sync-delay 0"]);
            let output = import.join().unwrap();
            let said = stderr(&output) + &String::from_utf8_lossy(&output.stdout);
            assert_eq!(output.status.code(), Some(exit), "{said}");
            assert!(said.contains("took writes during the copy"), "{said}");
        });
    }
}

#[test]
fn an_append_only_file_that_grows_fails_the_import() {
    let (server, mut file) = (neokv(&[]), tempfile::NamedTempFile::new().unwrap());
    let (path, write) = (file.path().display().to_string(), b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n");
    file.write_all(write).unwrap();
    let mut target = server.connect().unwrap();
    run_all(&mut target, &["CLIENT PAUSE 600000 WRITE"]);
    std::thread::scope(|scope| {
        let import = scope.spawn(|| neoctl(&server, &["import", &path, "-w"]).output().unwrap());
        until("the import", || ask(&mut target, "INFO clients").contains("blocked_clients:1"));
        file.write_all(write).unwrap();
        run_all(&mut target, &["CLIENT UNPAUSE"]);
        let output = import.join().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(5), "{said}");
        assert!(said.contains("has got writes after byte 21"), "{said}");
    });
}
