//! Importing from Kvrocks, whose DUMP refuses some types and alters some strings.

use super::follow::url;
use super::*;

/// Commands that both servers run, so that NeoKV's own results are what the import must match.
const WRITES: &[&str] = &[
    "MSET zeros 007 sign -0 empty '' \"\\x00\\xff\" binary",
    "SETRANGE long 5000000 end",
    "SETBIT bitmap 100 1",
    "HSET hash 007 -0 7 seven",
    "SADD set 007 7",
    "RPUSH list b '' a",
    "ZADD zset 0.1 007 -inf 7 13.600000000000001 c 1e-300 d",
    r#"JSON.SET document $ '{"a":[1,2.5,18446744073709551615],"b":"é"}'"#,
    "EVAL \"for i = 1, 600 do redis.call('xadd', KEYS[1], i .. '-1', 'f', i) end\" 1 stream",
    "XGROUP CREATE stream first 0",
    "XGROUP CREATE stream late $ ENTRIESREAD 600",
    "XGROUP CREATECONSUMER stream late idle",
    "XREADGROUP GROUP first zoe COUNT 300 STREAMS stream >",
    "XREADGROUP GROUP first ada COUNT 2 STREAMS stream >",
    "XCLAIM stream first ada 0 3-1",
    "XDEL stream 2-1",
    "XGROUP CREATE vacant readers $ MKSTREAM ENTRIESREAD 0",
    "PEXPIREAT stream 4102444800001",
    "PEXPIREAT document 4102444800002",
    LIBRARY,
];

const READS: &[&str] = &[
    "MGET zeros sign empty \"\\x00\\xff\" bitmap",
    "GETRANGE long 4999999 -1",
    "HGETALL hash",
    "SMEMBERS set",
    "LRANGE list 0 -1",
    "ZRANGE zset 0 -1 WITHSCORES",
    "JSON.GET document",
    "XRANGE stream - +",
    "XINFO STREAM stream",
    "XINFO GROUPS stream",
    "XINFO GROUPS vacant",
    "XPENDING stream first",
    "PEXPIRETIME stream",
    "PEXPIRETIME document",
    "FCALL f 0",
    "DBSIZE",
];

#[test]
fn every_type_is_imported_with_kvrocks() {
    let source = Server::kvrocks(&[], &[]).unwrap();
    let [target, model] = [(); 2].map(|()| Server::neokv(&[]).unwrap());
    let [mut theirs, mut ours, mut model] =
        [&source, &target, &model].map(|it| it.connect().unwrap());
    run_all(&mut theirs, WRITES);
    run_all(&mut model, WRITES);
    succeed(&target, &["import", "--from", &url(&source), "-w"]);
    for line in READS {
        assert_eq!(ask(&mut ours, line), ask(&mut model, line), "{line}");
    }
    let Value::Array(claimed) = &array(&mut ours, "XPENDING stream first 3-1 3-1 1")[0] else {
        panic!("no pending entry")
    };
    assert_eq!([&claimed[1], &claimed[3]].map(show), ["\"ada\"", "2"]);
    succeed(&target, &["verify"]);
}

#[test]
fn strings_that_look_like_numbers_are_kept_with_kvrocks() {
    let source = Server::kvrocks(&[], &[]).unwrap();
    let target = Server::neokv(&[]).unwrap();
    run_all(&mut source.connect().unwrap(), &["SET agent 007"]);
    succeed(&target, &["import", "--from", &url(&source), "-w"]);
    check(&mut target.connect().unwrap(), &[("GET agent", "\"007\"")]);
}

#[test]
fn keys_that_cannot_be_copied_are_named_with_kvrocks() {
    let source = Server::kvrocks(&[], &[]).unwrap();
    let target = Server::neokv(&[]).unwrap();
    let lines = ["BF.ADD bloom a", "PFADD sketch a", "SETBIT wide 200000000 1", "SET z 1"];
    run_all(&mut source.connect().unwrap(), &lines);
    let import = ["import", "--from", &url(&source), "-w", "--skip-unsupported"];
    let said = fail(&target, &import[..4], 5);
    assert!(said.contains("key \"bloom\"") && said.contains("--skip-unsupported"), "{said}");
    let (answer, notes) = succeed(&target, &import);
    assert_eq!(answer["unsupported"], 3);
    for key in ["bloom", "sketch", "wide"] {
        assert!(notes.contains(&format!("left out key \"{key}\"")), "{notes}");
    }
    check(&mut target.connect().unwrap(), &[("KEYS *", r#"["z"]"#)]);
}
