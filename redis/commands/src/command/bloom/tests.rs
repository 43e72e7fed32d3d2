//! What the commands of Bloom filters answer and store.

use bytes::Bytes;
use neokv_encoding::bloom::{Block, FILTER_ROW, Filter};
use neokv_encoding::family::Family;
use neokv_encoding::opaque::Opaque;
use neokv_rdb::{DumpBuilder, Element, ValueType};
use neokv_resp::Reply;

use crate::command::table;
use crate::machine::LogCommand;
use crate::testing::{Bench, show, words};

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn add_and_ask() {
    Bench::new().check(&[
        ("BF.EXISTS f a", "false"),
        ("BF.MEXISTS f a b", "[false, false]"),
        ("BF.CARD f", "0"),
        ("BF.INFO f", "ERR not found"),
        ("BF.INSERT f NOCREATE ITEMS a", "ERR not found"),
        ("BF.ADD f a", "true"),
        ("EXPIRE f 100", "1"),
        ("BF.ADD f a", "false"),
        ("BF.MADD f b a '' b", "[true, false, true, false]"),
        ("BF.INSERT f CAPACITY 5 ITEMS c ITEMS", "[true, true]"),
        ("BF.MEXISTS f a z '' ITEMS", "[true, false, true, true]"),
        ("BF.CARD f", "5"),
        ("BF.INFO f capacity", "[100]"),
        ("BF.INFO f size", "[256]"),
        ("BF.INFO f expansion", "[2]"),
        ("BF.RESERVE f 0.1 10", "ERR item exists"),
        ("TYPE f", "MBbloom--"),
        ("TTL f", "100"),
        ("GET f", WRONG_TYPE),
        ("HGETALL f", WRONG_TYPE),
        ("COPY f g", "1"),
        ("DEL f", "1"),
        ("BF.ADD f z", "true"),
        ("BF.MEXISTS f a z", "[false, true]"),
        ("BF.MEXISTS g a z", "[true, false]"),
        ("SET s v", "OK"),
        ("BF.ADD s a", WRONG_TYPE),
        ("BF.EXISTS s a", WRONG_TYPE),
        ("BF.RESERVE s 0.1 10", WRONG_TYPE),
    ]);
}

#[test]
fn a_full_filter_scales_or_refuses() {
    let mut bench = Bench::new();
    bench.check(&[
        ("BF.RESERVE fixed 0.001 2 NONSCALING", "OK"),
        ("BF.MADD fixed a b a c d", "[true, true, false, ERR non scaling filter is full]"),
        ("BF.ADD fixed c", "ERR non scaling filter is full"),
        ("BF.ADD fixed b", "false"),
        ("BF.CARD fixed", "2"),
        ("BF.INSERT f CAPACITY 2 EXPANSION 3 ITEMS a b", "[true, true]"),
        ("BF.INFO f FILTERS", "[1]"),
        ("BF.MADD f c a", "[true, false]"),
        ("BF.INFO f FILTERS", "[2]"),
        ("BF.INFO f CAPACITY", "[8]"),
        ("BF.RESERVE long 1e-18 1 EXPANSION 1", "OK"),
    ]);
    (0..255).for_each(|item| assert_eq!(bench.run(&format!("BF.ADD long {item}")), "true"));
    assert!(bench.run("BF.ADD long 255").contains("limit of 255 sub-filters"));
    let slow = format!("BF.MADD long{}", " 254".repeat(17_000));
    assert!(bench.run(&slow).contains("send fewer items"));
    // An old entry counts the blocks that it asks for, and the first sub-filter has this item.
    let quick = format!("BF.MADD long{}", " 0".repeat(17_000));
    assert!(bench.run(&quick).contains("send fewer items"));
    bench.level = neokv_encoding::level::WORK_LIMIT - 1;
    assert!(bench.run(&slow).contains("send fewer items"));
    assert!(bench.run(&quick).starts_with("[false, false"));
    (0..255).for_each(|item| assert_eq!(bench.run(&format!("BF.EXISTS long {item}")), "true"));
}

#[test]
fn wrong_settings_create_nothing() {
    const RATE: &str = "ERR error rate must be in the range [1e-18, 1)";
    const CAPACITY: &str = "ERR capacity must be in the range [1, 1073741824]";
    const EXPANSION: &str = "ERR expansion must be in the range [0, 32768]";
    const TOO_FEW: &str = "ERR wrong number of arguments for 'bf.insert' command";
    Bench::new().check(&[
        ("BF.RESERVE f x 1", "ERR bad error rate"),
        ("BF.RESERVE f nan 1", "ERR bad error rate"),
        ("BF.RESERVE f 0 1", RATE),
        ("BF.RESERVE f 1 1", RATE),
        ("BF.RESERVE f 1e-19 1", RATE),
        ("BF.RESERVE f 0.1 1.5", "ERR bad capacity"),
        ("BF.RESERVE f 0.1 0", CAPACITY),
        ("BF.RESERVE f 0.1 1073741825", CAPACITY),
        ("BF.RESERVE f 0.1 1 EXPANSION", "ERR no expansion"),
        ("BF.RESERVE f 0.1 1 EXPANSION -1", EXPANSION),
        ("BF.RESERVE f 0.1 1 EXPANSION 32769", EXPANSION),
        ("BF.RESERVE f 0.1 1 NONSCALING EXPANSION 2", "ERR Nonscaling filters cannot expand"),
        ("BF.RESERVE f 0.1 1 NONSCALE", "ERR unknown argument 'NONSCALE'"),
        ("BF.INSERT f ERROR 2 ITEMS a", RATE),
        ("BF.INSERT f NONSCALING ITEMS", TOO_FEW),
        ("BF.INSERT f CAPACITY 1", TOO_FEW),
        ("BF.INSERT f a b", "ERR unknown argument 'a'"),
        ("EXISTS f", "0"),
        ("BF.RESERVE f 0.99 1", "OK"),
    ]);
}

#[test]
fn an_item_writes_one_block_however_large_the_filter_is() {
    let mut bench = Bench::new();
    bench.check(&[("BF.RESERVE f 0.0001 1073741824", "OK"), ("BF.ADD f a", "true")]);
    let lengths = Vec::from_iter(bench.rows(Family::Subkey).values().map(Vec::len));
    assert_eq!(lengths, [26, 256]);
}

fn restore(bench: &mut Bench, key: &str, payload: Vec<u8>) -> String {
    let mut call = words(&format!("RESTORE {key} 0"));
    call.push(Bytes::from(payload));
    show(&bench.call(call))
}

fn payload(rows: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut builder = DumpBuilder::of(ValueType::Opaque(Opaque::BLOOM.module_id));
    rows.iter().for_each(|(subkey, value)| builder.push(Element::Field(subkey, value)).unwrap());
    builder.finish().unwrap()
}

#[test]
fn a_dump_restores_the_filter_from_level_9_on() {
    let mut bench = Bench::new();
    bench.run("BF.INSERT f CAPACITY 1 ITEMS a b c d");
    let Reply::Bulk(dump) = bench.call(words("DUMP f")) else { panic!("no payload") };
    assert_eq!(restore(&mut bench, "g", dump.to_vec()), "OK");
    assert_eq!(bench.run("DUMP g"), bench.run("DUMP f"));
    bench.check(&[("BF.MEXISTS g a d e", "[true, true, false]"), ("BF.INFO g FILTERS", "[3]")]);
    bench.level = 8;
    assert_eq!(
        restore(&mut bench, "h", dump.to_vec()),
        "ERR Bad data format: a value of module type NeoKV-BF- is not supported"
    );
}

#[test]
fn a_payload_whose_rows_make_no_filter_is_refused() {
    let filter = Filter::new(0.01, 100, 2).unwrap().encode();
    let settings = (FILTER_ROW, &filter[..]);
    let block = (&[0; 9][..], Block::EMPTY.as_bytes());
    let mut bench = Bench::new();
    for rows in [
        &[block][..],
        &[block, settings],
        &[settings, settings],
        &[settings, block, block],
        &[settings, (&[1; 9], block.1)],
        &[settings, (block.0, b"short")],
        &[(FILTER_ROW, &filter[1..])],
    ] {
        assert_eq!(restore(&mut bench, "f", payload(rows)), "ERR Bad data format");
    }
    assert_eq!(restore(&mut bench, "f", payload(&[settings, block])), "OK");
}

#[test]
fn apply_stops_if_a_later_piece_meets_damaged_settings() {
    let mut bench = Bench::new();
    bench.run("BF.RESERVE f 0.01 100");
    let (settings_row, _) = bench.rows(Family::Subkey).pop_first().unwrap();
    bench.put(Family::Subkey, &settings_row, b"damaged".to_vec());
    let mut args = words("RESTORE f 0");
    args.push(payload(&[(&[0; 9], Block::EMPTY.as_bytes())]).into());
    args.extend(words("APPEND 1"));
    let Ok((_, command)) = table::find(&args) else { panic!("no RESTORE") };
    assert!(bench.apply(vec![LogCommand::Client { namespace: 0, command, args }]).is_err());
}
