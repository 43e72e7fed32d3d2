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
//!
//! Redis 8.10.5 saved its file after these, where `LONG` stands for 70 times `x`:
//!
//! ```text
//! HIMPORT PREPARE short name 7; HIMPORT SET packed short ada 5; HIMPORT SET plain short LONG 5
//! HIMPORT PREPARE long a LONG; HIMPORT SET wide long 1 2; HIMPORT SET both long LONG 2
//! HSET hash f v; SET string hi
//! ```

use neokv_rdb::{Dump, Error, Item, Reader};

use crate::support::{LIMIT, bytes, read, show};

const REDIS_8_6: &[u8] = include_bytes!("../samples/redis-8.6.2.rdb");
pub const REDIS_8_8: &[u8] = include_bytes!("../samples/redis-8.8.0.rdb");
pub const REDIS_8_10: &[u8] = include_bytes!("../samples/redis-8.10.5.rdb");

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

fn shortened(line: &str) -> String {
    line.replace(&"x".repeat(70), "LONG")
}

#[test]
fn version_15_is_read() {
    let mut found = Vec::from_iter(read(REDIS_8_10).unwrap().iter().map(|line| shortened(line)));
    found.sort();
    let expected = [
        "0/both Hash a=LONG LONG=2",
        "0/hash Hash f=v",
        "0/packed Hash 7=5 name=ada",
        "0/plain Hash 7=5 name=LONG",
        "0/string String hi",
        "0/wide Hash a=1 LONG=2",
    ];
    assert_eq!(found, expected);
}

fn fields(payload: &[u8]) -> Result<String, Error> {
    let mut fields = Vec::new();
    Dump::open(payload, LIMIT)?.elements(|element| {
        fields.push(shortened(&show(element)));
        Ok::<(), Error>(())
    })?;
    Ok(fields.join(" "))
}

/// These are what DUMP has returned for the four compact hashes.
#[test]
fn payloads_of_version_15_are_read_with_or_without_a_checksum() {
    let names = "00 0f 0f00000002000701846e616d6505ff";
    let long = "c3094046017878e03900017878";
    let values = "10 100000000300000105018361646104ff";
    let numbers = "0d 0d0000000300010101010201ff";
    for (body, checksum, expected) in [
        (format!("1d {names} {values}"), "51946b67f16a4c66", "7=5 name=ada"),
        (format!("1f {names} c005 {long}"), "25dd835c271fcd12", "7=5 name=LONG"),
        (format!("1d 01 02 0161 {long} {numbers}"), "739ab2d86b6c49ab", "a=1 LONG=2"),
        (format!("1f 01 02 0161 {long} {long} c002"), "be338f6da6306741", "a=LONG LONG=2"),
    ] {
        let with = |footer: &str| fields(&bytes(&format!("{body} {footer}")));
        assert_eq!(with(&format!("0f00 {checksum}")).unwrap(), expected);
        assert_eq!(with("0f00 0000000000000000").unwrap(), expected);
        assert!(matches!(with("0f00 0000000000000001"), Err(Error::Checksum)));
        assert!(matches!(with("0e00 0000000000000000"), Err(Error::Checksum)));
    }
}

#[test]
fn a_hash_must_fit_its_template() {
    let template = "f2 00 01 0161";
    for (records, cause) in [
        ("20 016b 00 0176".to_owned(), "unknown template"),
        (format!("{template} {template}"), "the same id"),
        (format!("{template} 1e 016b 0d 0d0000000300000101010201ff"), "more values"),
        (format!("{template} 1e 016b 09 0900000001000001ff"), "malformed listpack"),
        (format!("f2 00 81 7fffffffffffffff {}", "00".repeat(40_000)), "exceeds the limit"),
    ] {
        let file = [&b"REDIS0015"[..], &bytes(&records), &[0xff], &[0; 8]].concat();
        let error = read(&file).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}
