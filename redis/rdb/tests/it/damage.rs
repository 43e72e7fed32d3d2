//! Truncated and corrupt input is refused, quickly and without a large allocation.

use neokv_rdb::Error;

use crate::encodings::{NODE, records};
use crate::redis_8::{REDIS_8_8, REDIS_8_10};
use crate::round_trip::random_file;
use crate::support::{file, read};

fn every_encoding() -> Vec<u8> {
    file(&records().into_iter().map(|(record, _)| record).collect::<String>())
}

#[test]
fn truncation_at_every_offset_is_refused() {
    for whole in [&every_encoding(), REDIS_8_8, REDIS_8_10] {
        for length in 0..whole.len() {
            assert!(matches!(read(&whole[..length]), Err(Error::Truncated)), "{length}");
        }
    }
}

#[test]
fn every_changed_byte_is_refused() {
    let (whole, _) = random_file(1, 4);
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed).is_err(), "{at}");
    }
}

#[test]
fn random_damage_without_a_checksum_never_panics() {
    let files = [every_encoding(), REDIS_8_8.to_vec(), REDIS_8_10.to_vec()];
    let mut random = fastrand::Rng::with_seed(1);
    for whole in files.iter().cycle().take(30_000) {
        let mut changed = whole.clone();
        for _ in 0..random.usize(1..4) {
            let byte = random.u8(..);
            changed[random.usize(9..whole.len())] = random.choice([0, 0x81, 0xff, byte]).unwrap();
        }
        let _either = read(&changed);
    }
}

#[test]
fn false_lengths_and_broken_rules_are_named() {
    let huge = "81 7fffffffffffffff";
    let id = "00000000000000010000000000000001";
    let pending = format!("01 {id} 0000000000000000 01");
    let group = "13 016b 00 00 0000 0000 0000 00 01 0167 0000 00";
    for (records, expected) in [
        (format!("00 016b {huge}"), "truncated"),
        (format!("00 {huge}"), "exceeds the limit"),
        ("00 80 000fffff".into(), "truncated"),
        (format!("01 016b {huge} 00"), "unknown string encoding"),
        (format!("10 016b {huge}"), "exceeds the limit"),
        (format!("00 016b c3 02 {huge} 0061"), "LZF"),
        (format!("01 016b 01 c3 {huge} {huge}"), "exceeds the limit"),
        ("00 016b c3 02 03 2000".into(), "LZF"),
        ("00 016b c3 03 01 0061 00".into(), "LZF"),
        ("10 016b 07 07000000 0100 ff".into(), "listpack"),
        ("10 016b 09 09000000 0100 0101 ff".into(), "listpack"),
        ("14 016b 0c 0c000000 0100 f0ffffffff ff".into(), "listpack"),
        ("0b 016b 08 02000000 ffffffff".into(), "intset"),
        ("0b 016b 08 00000000 01000000".into(), "intset"),
        ("05 016b 01 0161 000000000000f87f".into(), "not a number"),
        (format!("13 016b {NODE} 02 0200"), "length or last id"),
        ("1a 016b".into(), "unknown type or opcode 26"),
        (format!("{group} {huge}"), "exceeds the limit"),
        (format!("{group} {pending} 00"), "disagree"),
        (format!("{group} 00 01 0163 0000000000000000 01 {id}"), "disagree"),
        (format!("{group} 00 02 {0} {0}", "0163 0000000000000000 00"), "disagree"),
        ("06 016b".into(), "unknown type or opcode 6"),
        ("f3".into(), "unknown type or opcode 243"),
        ("ff 0100000000000000".into(), "checksum does not match"),
        ("ff 0000000000000000".into(), "append-only"),
    ] {
        let error = read(&file(&records)).expect_err(&records).to_string();
        assert!(error.contains(expected), "{records}: {error}");
    }
}

#[test]
fn the_header_and_the_end_are_checked() {
    for header in ["REDIS00x9", "VALKEY012", "REDIS0080", "*1\r\n$4\r\nPING"] {
        assert!(matches!(read(header.as_bytes()), Err(Error::NotRdb)), "{header}");
    }
    assert!(matches!(read(b"REDIS0016"), Err(Error::Version(16))));
    assert!(read(b"REDIS0004\xff").is_ok());
    assert!(read(&[file(""), vec![b'e'; 40]].concat()).is_ok());
}
