//! DUMP and RESTORE. The whole-system tests compare them with those of Redis.

use neokv_rdb::{Id, ValueType};

use super::*;
use crate::testing::{Bench, START_MS, show, words};

fn payload(kind: ValueType, elements: &[Element<'_>]) -> Vec<u8> {
    let mut builder = DumpBuilder::of(kind);
    elements.iter().for_each(|element| builder.push(*element).unwrap());
    builder.finish().unwrap()
}

/// Runs a line in which `P` stands for the payload.
fn run(bench: &mut Bench, line: &str, payload: &[u8]) -> String {
    let fill = |word: Bytes| if word == "P" { Bytes::copy_from_slice(payload) } else { word };
    show(&bench.call(words(line).into_iter().map(fill).collect()))
}

#[test]
fn every_type_comes_back() {
    let stream = "XADD k 1 a b; XADD k 2 c d e f; XADD k 3 a b; XGROUP CREATE k g 0; \
        XGROUP CREATE k long $; XREADGROUP GROUP g z COUNT 2 STREAMS k >; \
        XREADGROUP GROUP g ab STREAMS k >; XDEL k 1";
    for (writes, read) in [
        ("SET k v", "GET k"),
        ("SETRANGE k 600000 end", "GETRANGE k 599999 -1"),
        ("RPUSH k b a b; LPUSH k c", "LRANGE k 0 -1"),
        ("SADD k a b", "SMEMBERS k"),
        ("HSET k f v g w", "HGETALL k"),
        ("ZADD k 2 a -inf b", "ZRANGE k 0 -1 WITHSCORES"),
        ("XGROUP CREATE k g $ MKSTREAM", "XINFO STREAM k FULL"),
        (stream, "XINFO STREAM k FULL"),
    ] {
        let mut bench = Bench::new();
        for line in writes.split("; ") {
            assert!(!bench.run(line).starts_with("ERR"), "{line}");
        }
        let before = bench.run(read);
        let Reply::Bulk(dumped) = bench.call(words("DUMP k")) else { panic!("{writes}") };
        assert_eq!(run(&mut bench, "RESTORE k 0 P", &dumped), BUSY_KEY);
        bench.run("SET k other");
        assert_eq!(run(&mut bench, "RESTORE k 50 P REPLACE", &dumped), "OK");
        assert_eq!((bench.run(read), bench.run("PTTL k")), (before, "50".to_owned()));
    }
}

#[test]
fn a_refused_payload_changes_nothing() {
    let mut bench = Bench::new();
    bench.check(&[("SET k old", "OK"), ("DUMP none", "nil")]);
    let twice = payload(ValueType::Set, &[Element::Member(b"a"), Element::Member(b"a")]);
    assert_eq!(run(&mut bench, "RESTORE k 0 P REPLACE", &twice), "ERR Bad data format");
    let cut = run(&mut bench, "RESTORE k 0 P REPLACE", &twice[1..]);
    assert_eq!(cut, "ERR DUMP payload version or checksum are wrong");
    bench.check(&[("GET k", "\"old\"")]);
    let good = payload(ValueType::Set, &[Element::Member(b"a")]);
    assert_eq!(run(&mut bench, &format!("RESTORE k {START_MS} P REPLACE ABSTTL"), &good), "OK");
    bench.check(&[("DBSIZE", "0")]);
}

#[test]
fn a_piece_is_appended_once_and_only_in_its_place() {
    let mut bench = Bench::new();
    let list = payload(ValueType::List, &[Element::Member(b"a"), Element::Member(b"b")]);
    let string = payload(ValueType::String, &[Element::Bytes(b"ab")]);
    for (line, piece, reply) in [
        ("RESTORE l 0 P APPEND 0", &list, MISSING_PIECE),
        ("RESTORE l 9 P", &list, "OK"),
        ("RESTORE l 0 P APPEND 4", &list, MISSING_PIECE),
        ("RESTORE l 0 P APPEND 2 REPLACE", &list, "ERR syntax error"),
        ("RESTORE l 0 P APPEND 2", &list, "OK"),
        ("RESTORE l 0 P APPEND 2", &list, "OK"),
        ("RESTORE s 0 P", &string, "OK"),
        ("RESTORE s 7 P APPEND 2", &string, "OK"),
    ] {
        assert_eq!(run(&mut bench, line, piece), reply, "{line}");
    }
    assert!(run(&mut bench, "RESTORE s 0 P APPEND 4", &list).starts_with("WRONGTYPE"));
    bench.check(&[("LRANGE l 0 -1", r#"["a", "b", "a", "b"]"#), ("PTTL l", "-1")]);
    bench.check(&[("GET s", "\"abab\""), ("PTTL s", "7")]);

    let (mut stream, fields) = (DumpBuilder::of(ValueType::Stream), [b"f".as_slice(); 2]);
    for (ms, line) in [(1, "RESTORE x 0 P"), (2, "RESTORE x 0 P APPEND 1")] {
        stream.push(Element::Entry(Id { ms, seq: 0 }, &fields)).unwrap();
        assert_eq!(run(&mut bench, line, &stream.cut().unwrap()), "OK");
    }
    bench.check(&[("XLEN x", "2"), ("XADD x 2-* f v", "\"2-1\"")]);
}

/// Payloads of Redis 8.6.2 and 8.8.0.
const STRING_13: &str = "000268690d000dc2165b89846cd4";
const STRING_14: &str = "000268690e00dd304797dd020f65";
const TAGGED: &str = "f30118b5af4d020500000268690e0040c2814d8f86ede2";
const ARRAY: &str = "1c02010100030178010301790e0021b8c0770b60db3e";
const IDMP: &str = "1a0110000001a2b6f8f3d400000000000000001d1d0000000a00010100010101816602000102010\
    00100018176020401ff0181000001a2b6f8f3d40081000001a2b6f8f3d40000000100406440640101700101618100\
    0001a2b6f8f3d40001010d00404948b85919d77a";
/// After `XNACK k g FATAL` for 1-1, and `XNACK k g FAIL` for 2-0.
const RELEASED: &str = "\
    1b01100000000000000001000000000000000129290000000f000201000101018166020001020100010001817602\
    040102010101dfff028177020401ff02020001010000020101670200020200000000000000010000000000000001\
    0000000000000000817fffffffffffffff0000000000000002000000000000000000000000000000000101016320\
    f4f8b6a201000020f4f8b6a201000000020000000000000002000000000000000000000000000000010000000000\
    000001406440640000000e008365c2ae6a031b7b";
/// A stream of one entry with a stored length of 3, which Redis 7.0 restores and dumps.
const MISCOUNTED: &str = "\
    130110000000000000000100000000000000011d1d0000000a000101000101018166020001020100010001817602\
    0401ff0301010101000001000a00330f9d312875e699";

fn restore_hex(bench: &mut Bench, digits: &str) -> String {
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    run(bench, "RESTORE k 0 P REPLACE", &(0..digits.len()).step_by(2).map(byte).collect::<Vec<_>>())
}

#[test]
fn payloads_of_redis_8_are_restored_or_refused_by_name() {
    let mut bench = Bench::new();
    for string in [STRING_13, STRING_14] {
        assert_eq!(restore_hex(&mut bench, string), "OK");
    }
    for (payload, name) in [(TAGGED, "class Ta_1"), (ARRAY, "type array"), (IDMP, "IDMP")] {
        let refused = restore_hex(&mut bench, payload);
        assert!(refused.starts_with("ERR Bad data format") && refused.contains(name), "{refused}");
    }
    bench.check(&[("GET k", "\"hi\"")]);
    assert_eq!(restore_hex(&mut bench, MISCOUNTED), "OK");
    bench.check(&[("XLEN k", "1")]);
}

#[test]
fn released_entries_can_be_claimed_at_once() {
    let mut bench = Bench::new();
    assert_eq!(restore_hex(&mut bench, RELEASED), "OK");
    bench.run("XAUTOCLAIM k g d 3600000 0");
    let claimed = r#"[["1-1", "d", 0, 9223372036854775807], ["2-0", "d", 0, 2]]"#;
    bench.check(&[("XPENDING k g - + 9", claimed)]);
    bench.run("XREADGROUP GROUP g d STREAMS k 0");
    bench.check(&[("XPENDING k g - + 1", r#"[["1-1", "d", 0, 9223372036854775807]]"#)]);

    bench.level = neokv_encoding::level::APPLICATIONS;
    bench.run("XCLAIM k g d 0 1-1");
    bench.check(&[("XPENDING k g - + 1", r#"[["1-1", "d", 0, -9223372036854775808]]"#)]);
}

#[test]
fn level_4_refuses_what_its_release_refuses() {
    let mut bench = Bench::new();
    bench.level = neokv_encoding::level::APPLICATIONS;
    for payload in [STRING_13, STRING_14, TAGGED, ARRAY, IDMP, RELEASED] {
        let refused = restore_hex(&mut bench, payload);
        assert_eq!(refused, "ERR DUMP payload version or checksum are wrong");
    }
    assert_eq!(restore_hex(&mut bench, MISCOUNTED), "ERR Bad data format");
    bench.check(&[("DBSIZE", "0")]);
}

#[test]
fn a_payload_of_redis_8_10_needs_its_format_level() {
    let string = b"\x00\x02hi\x0f\x00\0\0\0\0\0\0\0\0";
    let mut bench = Bench::new();
    bench.level = neokv_encoding::level::REDIS_8_10_PAYLOADS - 1;
    let refusal = run(&mut bench, "RESTORE k 0 P", string);
    assert_eq!(refusal, "ERR DUMP payload version or checksum are wrong");
    bench.level += 1;
    assert_eq!(run(&mut bench, "RESTORE k 0 P", string), "OK");
    bench.check(&[("GET k", "\"hi\"")]);
}
