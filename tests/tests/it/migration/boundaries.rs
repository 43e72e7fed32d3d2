//! Stream entries at the lengths where the encoding of a listpack item changes. Every server must
//! read what NeoKV writes, or refuse to load it.

use std::fs;

use super::defaults::{REDIS_7, installed};
use super::*;

/// The bounds of the string encodings and of the back pointers, and their neighbours.
const COMMON: &[usize] =
    &[0, 63, 64, 125, 126, 127, 4095, 4096, 16_377, 16_379, 2_097_145, 2_097_147];

/// The lengths that Redis 8.8 and Valkey 9.1 encode differently from earlier releases.
const DISPUTED: [usize; 2] = [16_378, 2_097_146];

const READS: [&str; 2] = ["XRANGE x - +", "XREVRANGE x + -"];

fn add_entry(client: &mut Connection, field: usize, value: usize) {
    let reply = client.call(&["XADD", "x", "*", &"f".repeat(field), &"v".repeat(value)]);
    assert!(!reply.unwrap().is_error());
}

/// The files of SAVE, `neoctl export` and `redis-cli --rdb`.
fn files(server: &Server) -> [Vec<u8>; 3] {
    let copy = server.data().with_file_name("copy.rdb").display().to_string();
    run_all(&mut server.connect().unwrap(), &["SAVE"]);
    succeed(server, &["export", &copy]);
    let exported = fs::read(&copy).unwrap();
    let mut fetch = Command::new("redis-cli");
    fetch.args(["-p", &server.port().to_string(), "--rdb", &copy]);
    assert!(fetch.output().unwrap().status.success());
    [fs::read(saved(server)).unwrap(), exported, fs::read(&copy).unwrap()]
}

/// Checks that `program` reads the stream from every file and from DUMP, or else refuses them all.
fn check_reader(program: &Path, server: &Server, accepts: bool) {
    let ours = &mut server.connect().unwrap();
    let expected = READS.map(|line| send(ours, line));
    let is_equal = |theirs: &mut Connection| READS.map(|line| send(theirs, line)) == expected;
    let mut reader = Server::stock(program, &[]).unwrap();
    let theirs = &mut reader.connect().unwrap();
    let Value::Bulk(payload) = send(ours, "DUMP x") else { panic!("no payload") };
    let restored = theirs.call(&[&b"RESTORE"[..], b"x", b"0", &payload]).unwrap();
    assert!(restored.is_error() || is_equal(theirs));
    assert_eq!(!restored.is_error(), accepts, "{restored:?}");
    for file in files(server) {
        fs::write(saved(&reader), file).unwrap();
        let started = reader.restart();
        if accepts {
            started.unwrap();
            let theirs = &mut reader.connect().unwrap();
            until("the end of loading", || ask(theirs, "PING") == "PONG");
            assert!(is_equal(theirs));
        } else {
            assert_eq!(reader.wait().unwrap().code(), Some(1));
            assert!(reader.log().contains("RDB format version 14"), "{}", reader.log());
        }
    }
}

fn check_lengths(program: &Path, is_redis_8_8: bool) {
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    for &length in COMMON {
        add_entry(client, length, length);
    }
    // Other types have no listpacks, so these lengths are no problem for them.
    for length in DISPUTED {
        for line in ["RPUSH l #", "SADD s #", "ZADD z 1 #", "HSET h f #"] {
            run_all(client, &[&line.replace('#', &"v".repeat(length))]);
        }
    }
    check_reader(program, &server, true);

    // By the time of the stream, the version at the start of the file has long been sent.
    run_all(client, &["FLUSHALL", "SETRANGE early 1000000 x", "HSET h f 1", "XADD w 1-1 f v"]);
    run_all(client, &["HPEXPIREAT h 4102444800000 FIELDS 1 f"]);
    for (field, value) in DISPUTED.into_iter().flat_map(|length| [(1, length), (length, 1)]) {
        run_all(client, &["DEL x", "XADD x 1-1 first entry"]);
        add_entry(client, field, value);
        add_entry(client, 1, 1);
        check_reader(program, &server, is_redis_8_8);
    }
}

#[test]
fn redis_7_reads_a_stream_or_refuses_it() {
    check_lengths(REDIS_7.as_ref(), false);
}

#[test]
fn a_stream_is_read_with_redis_8() {
    check_lengths(&installed("redis8"), true);
}

#[test]
fn a_stream_is_read_or_refused_with_valkey() {
    check_lengths(&installed("valkey"), false);
}

#[test]
fn neokv_reads_every_length_back() {
    let server = Server::neokv(&["--initial-regions=4"]).unwrap();
    let client = &mut server.connect().unwrap();
    // Of the Regions, an earlier one asks for the version of Valkey.
    run_all(client, &["HSET b f 1", "HPEXPIREAT b 4102444800000 FIELDS 1 f"]);
    for &length in COMMON.iter().chain(&DISPUTED) {
        add_entry(client, length, length);
    }
    let expected = send(client, READS[0]);
    let copy = tempfile::NamedTempFile::new().unwrap();
    for file in files(&server) {
        fs::write(&copy, file).unwrap();
        run_all(client, &["FLUSHALL"]);
        succeed(&server, &["import", copy.path().to_str().unwrap(), "-w"]);
        assert!(send(client, READS[0]) == expected);
        check(client, &[("HPEXPIRETIME b FIELDS 1 f", "[4102444800000]")]);
    }
}
