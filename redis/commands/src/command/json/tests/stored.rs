//! What is stored and logged, and how other commands treat a document.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_rdb::{DumpBuilder, Element, ValueType};
use neokv_resp::Reply;

use super::{check, words};
use crate::command::{import, table};
use crate::machine::{LogCommand, Statement, Transaction};
use crate::testing::{Bench, show};

fn statement(args: Vec<Bytes>) -> Statement {
    Statement { namespace: 0, command: table::find(&args).unwrap().1, args }
}

/// Runs a write, and returns what the log holds.
fn logged(bench: &mut Bench, args: Vec<Bytes>) -> String {
    let (_, log) = bench.evaluate(&statement(args));
    let words = log.iter().flat_map(LogCommand::calls).flat_map(|(_, words)| words);
    Vec::from_iter(words.map(|word| String::from_utf8_lossy(word))).join(" ")
}

fn restore(text: &str) -> Vec<Bytes> {
    let mut builder = DumpBuilder::of(ValueType::Json);
    builder.push(Element::Bytes(text.as_bytes())).unwrap();
    [words("RESTORE k 0"), vec![builder.finish().unwrap().into()], words("REPLACE")].concat()
}

#[test]
fn the_log_holds_only_bytes() {
    let mut bench = Bench::new();
    for (command, expected) in [
        (r#"JSON.SET k $ {"n":9}"#, r#"jsonsplice k 0 0 all {"n":9}"#),
        ("JSON.MSET k n 10 j . 1", "jsonsplice k 0 5 1 10 j 0 0 all 1"),
        ("JSON.SET k n 1 NX", ""),
        ("JSON.DEL j", "jsonsplice j 0 0 all "),
    ] {
        assert_eq!(logged(&mut bench, words(command)), expected);
    }
    assert_eq!(logged(&mut bench, restore("[ 1 ]")), "jsonsplice k 0 0 all [1]");
    let records = Vec::from_iter(bench.rows(Family::Metadata).into_values());
    assert_eq!(records, [b"\x8a\0\0\0\0\0\0\0\0[1]"]);
    let statements = vec![statement(words("JSON.DEL k"))];
    assert!(!Transaction { statements, watches: Vec::new() }.is_write_only());
}

#[test]
fn an_import_logs_splices_but_a_client_cannot_send_one() {
    let mut bench = Bench::new();
    let sent = "IMPORTAPPLY p  a 0 0 4 JSON.SET k $ 1 0 2 JSON.DEL no 0 3 SADD s 1";
    let expected = "importapply p  a 0 0 6 jsonsplice k 0 0 all 1 0 1 jsonsplice 0 3 SADD s 1";
    assert_eq!(logged(&mut bench, words(sent)), expected);
    assert!(import::inner_commands(&words(expected)).is_err());
    // The flush stops early, so the command after it has not run.
    let sent = "IMPORTAPPLY p a a 0 0 4 FLUSHDB 0 16384 1 0 4 JSON.SET k $ 2";
    assert_eq!(logged(&mut bench, words(sent)), "importapply p a a 0 0 4 FLUSHDB 0 16384 1");
    // Replicas of the release of level 5 run none of it.
    bench.level = 5;
    check(&mut bench, &format!("{sent} => ERR 'JSON.SET' is not a write that an import can run"));
}

#[test]
fn a_payload_is_checked_on_the_leader_and_never_parsed_in_apply() {
    const UNSUPPORTED: &str = "ERR Bad data format: a value of module type ReJSON-RL is not";
    let mut bench = Bench::new();
    assert!(show(&bench.call(restore("[1"))).starts_with("ERR invalid JSON"));
    bench.level = 5;
    assert!(show(&bench.call(restore("1"))).starts_with(UNSUPPORTED));
    check(&mut bench, "JSON.SET k $ 1 => ERR 'json.set' needs format level 6…\nDBSIZE => 0");
    bench.level = 6;
    bench.call(restore("[1]"));
    let Reply::Bulk(payload) = bench.call(words("DUMP k")) else { panic!() };
    assert!(
        payload.starts_with(b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x03[1]\x00\x0a\x00")
    );
}

#[test]
fn a_document_is_a_key_like_any_other_inline_and_in_chunks() {
    for length in [1, 16_378, 40_000] {
        let mut bench = Bench::new();
        let text = "x".repeat(length);
        let script = format!(
            r#"
            JSON.SET k $ [1,"{text}"] => OK
            EXPIRE k 100 => 1
            JSON.NUMINCRBY k [0] 1 => "2"
            JSON.NUMINCRBY k [0] 10 => "12"
            COPY k c => 1
            RENAME c r => OK
            JSON.DEL r [0] => 1
            JSON.GET r => "["{text}"]"
            TYPE r => ReJSON-RL
            OBJECT ENCODING r => "raw"
            GET r => WRONGTYPE…
            STRLEN r => WRONGTYPE…
            APPEND r x => WRONGTYPE…
            SETBIT r 0 1 => WRONGTYPE…
            SET r 1 GET => WRONGTYPE…
            PFCOUNT r => WRONGTYPE…
            LLEN r => WRONGTYPE…
            MGET r => [nil]
            JSON.SET r $ 1 => OK
            TTL r => 100
            SET r 1 => OK
            JSON.SET r $ 1 => WRONGTYPE…
            SCAN 0 TYPE rejson-rl => ["0", ["k"]]
        "#
        );
        check(&mut bench, &script);
        assert_eq!(bench.events("JSON.ARRPOP k $ 0"), "json.arrpop k");
        bench.advance(100_000);
        assert_eq!(bench.events("JSON.SET k $ 1"), "expired k, new k, json.set k");
        check(&mut bench, "TTL k => -1");
    }
}
