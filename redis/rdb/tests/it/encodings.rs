//! Exact bytes of every encoding. Those named after a server are what it made of our own data.

use neokv_rdb::{
    Dump, DumpBuilder, Element, Error, Id, KeyHead, Reader, StreamInfo, ValueType, Writer,
};

use crate::support::{LIMIT, bytes, file, read};

/// The node of a stream with the entries 1-1 and 3-0, and a deleted one between them.
pub const NODE: &str = "01 10 00000000000000010000000000000001 39 39000000 1600 0201 0101 0101 \
    816602 0001 0201 0001 0001 817602 0401 0301 0101 dfff02 817702 0401 0001 0201 dfff02 0101 \
    816702 0701 0601 ff";
const PENDING: &str = "01 00000000000000010000000000000001 0500000000000000 02 01 0163";
const OWNED: &str = "01 00000000000000010000000000000001";
const SEEN: &str = "64da35b3a2010000";

/// The record of a key `k` in each encoding, and what it holds.
pub fn records() -> Vec<(String, &'static str)> {
    let list = "List a 5 -300 70000 -9000000 5000000000";
    let stream = "Stream 1-1:f,v 3-0:g,7 last=3 deleted=2 added=3 g>1 read=Some(1) c:1@5x2";
    let counters = "02 0300 0101 0200 03 01 0167 0101 01";
    let rows = [
        ("00", "02 6869", "String hi"),
        ("00", "00", "String "),
        ("00", "c0 fe", "String -2"),
        ("00", "c1 d4fe", "String -300"),
        ("00", "c2 70110100", "String 70000"),
        ("00", "c3 06 0c 016162 e00101", "String abababababab"),
        ("00", "81 0000000000000001 78", "String x"),
        ("01", "02 0161 c001", "List a 1"),
        ("02", "80 00000001 4001 61", "Set a"),
        ("03", "03 0161 03312e35 0162 fe 0163 ff", "Zset a=1.5 b=inf c=-inf"),
        ("04", "01 0166 0176", "Hash f=v"),
        ("05", "01 0161 000000000000f83f", "Zset a=1.5"),
        ("09", "0d 01 0166 fe01000000 02760000 ff", "Hash f=v"),
        ("0a", "17 17000000 0d000000 ffff 00fe80 fe03000000 40026869 ff", "List -128 hi"),
        // Redis 6.2
        ("0b", "0c 02000000 02000000 feff 0100", "Set -2 1"),
        ("0c", "20200000001d000000060000016203042d696e660601610303312e3505f802f4ff", ZSET),
        ("0d", "161600000012000000040000016603f2020167030176ff", "Hash f=1 g=v"),
        (
            "0e",
            "0129290000001e000000060000016103f602c0d4fe04f070110105d0c0ab76ff \
             06e000f2052a01000000ff",
            list,
        ),
        (
            "0f",
            &format!("{NODE} 02 0300 01 0167 0101 {PENDING} {SEEN} {OWNED}"),
            "Stream 1-1:f,v 3-0:g,7 last=3 deleted=0 added=2 g>1 read=Some(1) c:1@5x2",
        ),
        // Redis 7.0
        ("10", "121200000004008166020101816702817602ff", "Hash f=1 g=v"),
        ("11", "1c1c0000000600816202842d696e660581610283312e350407010301ff", ZSET),
        (
            "12",
            "0102242400000006008161020501ded402f270110104f3c0ab76ff05f400f2052a0100000009ff",
            list,
        ),
        ("12", "01 01 026869", "List hi"),
        ("13", &format!("{NODE} {counters} {PENDING} {SEEN} {OWNED}"), stream),
        // Redis 7.4
        ("14", "0c0c00000002008161020101ff", "Set a 1"),
        ("15", &format!("{NODE} {counters} {PENDING} {SEEN} {SEEN} {OWNED}"), stream),
        ("18", "b7b92bb9a2010000 01 01 0166 0176", EXPIRING),
        ("16", "01 00 0166 0176", "Hash f=v"),
        ("19", TRIPLES, EXPIRING),
        ("19", "b7b92bb9a20100000f0f00000003008166028176020001ff", "Hash f=v"),
        (
            "07",
            "81 49e25238df912c03 0105 0206 0300000000 040000000000000000 050178 00",
            "a value of module type SeJSON-RL",
        ),
    ];
    rows.into_iter().map(|(kind, value, shown)| (format!("{kind} 016b {value}"), shown)).collect()
}

const ZSET: &str = "Zset b=-inf a=1.5 7=3";
const EXPIRING: &str = "Hash f=v (a hash with field expiry is left out)";
const TRIPLES: &str = "b7b92bb9a201000017170000000300816602817602f4b7b92bb9a201000009ff";

#[test]
fn every_encoding_is_read() {
    for (record, shown) in records() {
        assert_eq!(read(&file(&record)).expect(&record), [format!("0/k {shown}")]);
    }
}

#[test]
fn libraries_of_a_payload_share_one_limit() {
    let sources: [&[u8]; 2] = [b"#!lua name=a\nx", b"#!lua name=b\ny"];
    let payload = neokv_rdb::dump_libraries(sources);
    assert_eq!(neokv_rdb::parse_libraries(&payload, 92).unwrap(), sources);
    assert!(matches!(
        neokv_rdb::parse_libraries(&payload, 91),
        Err(neokv_rdb::Error::TooLarge(91))
    ));
}

#[test]
fn opcodes_apply_to_the_following_key_or_are_reported() {
    let library = hex::encode("#!lua name=lib\nx");
    let records = format!(
        "fa 0161 c001 fe 03 fb 0201 f4 010203 fc 0500000000000000 f8 4100 f9 ff 00 0161 00 \
         00 0162 00 fd 02000000 00 0163 00 fc ffffffffffffffff 00 0164 00 \
         f5 10 {library} f7 81 45e25238df912c03 02 02 00"
    );
    let keys = ["3/a@5 String ", "3/b String ", "3/c@2000 String ", "3/d@0 String "];
    let others = ["function library lib", "auxiliary data of module type ReJSON-RL"];
    assert_eq!(read(&file(&records)).unwrap(), [&keys[..], &others].concat());
}

#[test]
fn a_stream_with_a_wrong_length_is_recounted() {
    for stored in [0, 9] {
        let expected = format!(
            "0/k Stream 1-1:f,v 3-0:g,7 last=3 deleted=0 added=2 \
             (the stored stream length is {stored}; corrected to 2)"
        );
        assert_eq!(read(&file(&format!("0f 016b {NODE} 0{stored} 0300 00"))).unwrap(), [expected]);
    }
}

#[test]
fn the_base_of_an_append_only_file_is_recognised() {
    for (name, value, expected) in [
        ("aof-base", "c001", true),
        ("aof-preamble", "c001", true),
        ("aof-base", "c000", false),
        ("repl-stream-db", "c001", false),
    ] {
        let file = file(&format!("fa {:02x} {} {value}", name.len(), hex::encode(name)));
        let mut reader = Reader::new(&file[..], LIMIT).unwrap();
        assert_eq!((reader.next_item().unwrap(), reader.is_aof_base()), (None, expected));
    }
}

/// The expiry of each field of the first key.
fn times(file: &[u8]) -> Result<Vec<Option<u64>>, neokv_rdb::Error> {
    let (mut reader, mut times) = (Reader::new(file, LIMIT)?, Vec::new());
    reader.next_item()?;
    let push = |_: neokv_rdb::Element<'_>, time| {
        times.push(time);
        Ok(())
    };
    reader.elements_with_expiry(push).map(|_| times)
}

#[test]
fn the_expiry_of_fields_is_read_from_every_encoding() {
    let (ms, pair) = (0x01a2_b92b_b9b7, "0166 0176");
    let relative = format!("18 016b b7b92bb9a2010000 03 01 {pair} 00 {pair} 06 {pair}");
    assert_eq!(times(&file(&relative)).unwrap(), [Some(ms), None, Some(ms + 5)]);
    assert_eq!(times(&file(&format!("16 016b 01 07 {pair}"))).unwrap(), [Some(7)]);
    assert_eq!(times(&file(&format!("19 016b {TRIPLES}"))).unwrap(), [Some(ms)]);
    assert_eq!(times(&file(&format!("17 016b {}", &TRIPLES[16..]))).unwrap(), [Some(ms)]);
    assert!(times(&file(&format!("18 016b ffffffffffffff7f 01 02 {pair}"))).is_err());
    let valkey = |time: &str| {
        let mut valkey = file(&format!("16 016b 01 {pair} {time}"));
        valkey[..9].copy_from_slice(b"VALKEY080");
        times(&valkey).ok()
    };
    let found = ["b7b92bb9a2010000", "ffffffffffffffff", "feffffffffffffff"].map(valkey);
    assert_eq!(found, [Some(vec![Some(ms)]), Some(vec![None]), None]);
}

#[test]
fn valkey_has_a_hash_type_of_its_own() {
    let mut valkey = file("16 016b 01 0166 0176 39bc2bb9a2010000 00 0161 00");
    valkey[..9].copy_from_slice(b"VALKEY080");
    assert_eq!(read(&valkey).unwrap(), [&format!("0/k {EXPIRING}"), "0/a String "]);
}

#[test]
fn both_back_pointers_of_an_item_of_16383_bytes_are_read() {
    for (total, back_pointer) in [("4009 09400000", "00ffff"), ("4008 08400000", "7fff")] {
        let item = "71".repeat(16_378);
        let record = format!("14 016b 80 0000{total} 0100 f0fa3f0000 {item} {back_pointer} ff");
        assert_eq!(read(&file(&record)).unwrap(), [format!("0/k Set {}", "q".repeat(16_378))]);
    }
}

#[test]
fn payloads_of_redis_and_valkey_pass_the_checksum() {
    for footer in ["0900c99c268c00c7dae2", "0a00196e77405441b953", "5000d644bed1ca13dea7"] {
        let mut payload = bytes(&format!("0b0c0200000002000000feff0100 {footer}"));
        assert_eq!(Dump::open(&payload, LIMIT).unwrap().value_type(), ValueType::Set);
        payload[5] ^= 1;
        assert!(matches!(Dump::open(&payload, LIMIT), Err(Error::Checksum)));
    }
}

#[test]
fn these_bytes_are_written() {
    let mut hash = DumpBuilder::of(ValueType::Hash);
    hash.push(Element::Field(b"f", b"v")).unwrap();
    assert_eq!(hex::encode(hash.finish().unwrap()), "0401016601760a00adf24356b1860efc");

    let (mut writer, id) = (Writer::new(Vec::new()), Id { ms: 1, seq: 2 });
    let key = KeyHead::new(3, b"k".to_vec(), Some(5), ValueType::Stream);
    writer.begin_key(&key, 1).unwrap();
    writer.push(Element::Entry(id, &[b"f", b"v"])).unwrap();
    let info = StreamInfo { last_id: id, entries_added: 4, ..StreamInfo::default() };
    writer.push(Element::Stream(info)).unwrap();
    let expected = "524544495330303130 fe03 fc0500000000000000 13 016b \
        01 10 00000000000000010000000000000002 1d 1d000000 0a00 0101 0001 0101 816602 0001 \
        0201 0001 0001 817602 0401 ff 01 0102 0102 0000 04 00 ff 97f542f379c9c002";
    assert_eq!(hex::encode(writer.finish().unwrap()), expected.replace(' ', ""));
}
