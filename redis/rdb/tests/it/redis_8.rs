//! Files that Redis 8.6.2 and 8.8.0 saved after these commands. The first lacks XNACK and arrays.
//! The key `tagged` has metadata from a small module.
//!
//! ```text
//! SET string hi; RPUSH list a 5; SADD set a; SADD intset 1; HSET hash f v; ZADD zset 1.5 a
//! XADD stream 1-1 f v; XADD stream 2-0 f w; XGROUP CREATE stream g 0
//! XREADGROUP GROUP g c STREAMS stream >; XCLAIM stream g c 0 1-1 2-0 TIME 5 JUSTID
//! XNACK stream g FAIL IDS 1 2-0
//! XADD idmp 4102444800000-0 f v; XADD idmp IDMP p a * f w
//! XADD tuned 1-1 f v; XCFGSET tuned IDMP-MAXSIZE 7
//! ARSET array 0 hello 1 3.5 "a longer value"; ARSET array 1000 far; ARINSERT cursor x
//! ```

use neokv_rdb::{Error, Item, Reader};

use crate::support::{LIMIT, read};

const REDIS_8_6: &[u8] = include_bytes!("../samples/redis-8.6.2.rdb");
pub const REDIS_8_8: &[u8] = include_bytes!("../samples/redis-8.8.0.rdb");

const STREAM: &str = "0/stream Stream 1-1:f,v 2-0:f,w last=2 deleted=0 added=2 g>2 read=Some(2)";

fn assert_holds(file: &[u8], more: &[&str]) {
    let idmp = "(the idempotent producer state (IDMP) of a stream is left out)";
    let ms = 4_102_444_800_000_u64;
    let common: &[&str] = &[
        "0/string String hi",
        "0/list List a 5",
        "0/set Set a",
        "0/intset Set 1",
        "0/hash Hash f=v",
        "0/zset Zset a=1.5",
        &format!("0/tagged@{ms} String hi (key metadata of module class Ta_1 is left out)"),
        &format!("0/idmp Stream {ms}-0:f,v {ms}-1:f,w last={ms} deleted=0 added=2 {idmp}"),
        &format!("0/tuned Stream 1-1:f,v last=1 deleted=0 added=1 {idmp}"),
    ];
    let (mut found, mut expected) = (read(file).unwrap(), [common, more].concat());
    found.sort();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn version_13_is_read() {
    assert_holds(REDIS_8_6, &[&format!("{STREAM} c:1@5x1 c:2@5x1")]);
}

#[test]
fn version_14_is_read() {
    let released = "pending entries released by XNACK (1) now belong to the consumer \"\"";
    let stream = format!("{STREAM} c:1@5x1 :2@0x1 ({released})");
    let arrays = ["0/array a value of type array", "0/cursor a value of type array"];
    assert_holds(REDIS_8_8, &[&stream, arrays[0], arrays[1]]);
}

#[test]
fn a_part_is_left_out_only_on_request() {
    for name in ["tagged", "idmp"] {
        let mut reader = Reader::new(REDIS_8_8, LIMIT).unwrap();
        let is_wanted = |record| matches!(record, Item::Key(key) if key.name == name.as_bytes());
        while !is_wanted(reader.next_item().unwrap().unwrap()) {}
        assert!(matches!(reader.elements(|_| Ok(())), Err(Error::Unsupported(_))), "{name}");
    }
}
