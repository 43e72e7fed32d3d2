//! Field expiry on a bench, whose clock the tests move. The whole-system tests compare the replies
//! with those of Valkey.

mod model;

use std::collections::BTreeMap;

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{self, Row};
use neokv_encoding::key::{self, ExpireKey, RegionKind, SubkeyRef};
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::region::Applied;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::{level, side};
use neokv_engine::KeyRange;
use neokv_rdb::{DumpBuilder, Element, Reader, ValueType};

use super::*;
use crate::keyspace::export::{Export, ExportError};
use crate::machine::{Bounds, Draft, ExpiredKey, LogCommand, PurgeCounts};
use crate::testing::{Bench, REGION, START_MS, show, words};

fn expired(bench: &Bench) -> Vec<ExpiredKey> {
    let rows = bench.rows(Family::Expire).into_keys().map(|row| ExpireKey::decode(&row).unwrap());
    let due = rows.filter(|row| row.expire_ms <= bench.now_ms);
    due.map(|ExpireKey { key, expire_ms, .. }| ExpiredKey { key, expire_ms }).collect()
}

/// One round of the cleaner.
fn clean(bench: &mut Bench) -> PurgeCounts {
    let purge = LogCommand::Purge { namespace: 0, keys: expired(bench) };
    PurgeCounts::default().plus(&bench.apply(vec![purge]).unwrap()[0])
}

fn dump(bench: &mut Bench, key: &str) -> Bytes {
    let Reply::Bulk(payload) = bench.call(words(&format!("DUMP {key}"))) else { panic!("{key}") };
    payload
}

/// Runs RESTORE with these words, of which `P` stands for the payload.
fn restore(bench: &mut Bench, line: &str, payload: &[u8]) -> String {
    let fill = |word: Bytes| if word == "P" { Bytes::copy_from_slice(payload) } else { word };
    show(&bench.call(words(&format!("RESTORE {line}")).into_iter().map(fill).collect()))
}

/// Checks that the record, the side rows and the `expire` row of a hash agree exactly.
fn check_rows(bench: &Bench, key: &'static str) {
    let (user, read) = (bench.view().user_key(&key.into()), bench.view().read());
    let Some(record) = read.get(Family::Metadata, &user.metadata()).unwrap() else { return };
    let meta = KeyRecord::decode(&record).unwrap().header().unwrap();
    let range = KeyRange::prefix(&user.subkey_prefix(side::version_of(meta.version)));
    let mut rows = read.cursor(Family::Subkey, range, neokv_engine::Direction::Forward).unwrap();
    let (mut by_field, mut by_time) = (Vec::new(), Vec::new());
    while let Some((row, value)) = rows.next().unwrap() {
        match Row::decode(SubkeyRef::decode(row).unwrap().subkey).unwrap() {
            Row::ByField(it) => {
                by_field.push((field_expiry::decode_time(value).unwrap(), it.to_vec()))
            }
            Row::ByTime(ms, field) => by_time.push((ms, field.to_vec())),
        }
    }
    by_field.sort();
    assert_eq!(by_field, by_time);
    let (count, time) = (by_time.len() as u64, |it: Option<&(u64, _)>| it.map_or(0, |it| it.0));
    let last_ms = time(by_time.last().filter(|_| count == meta.size));
    let summary = field_expiry::Summary { count, first_ms: time(by_time.first()), last_ms };
    assert_eq!(meta.field_expiry(), summary);
    let deadlines = meta.deadlines();
    let row = read.get(Family::Expire, &user.expire(deadlines.purge_ms())).unwrap();
    assert_eq!(row.as_deref(), (deadlines.purge_ms() != 0).then(|| deadlines.cause().encode()));
}

/// Stores `count` fields that expire in 10 ms.
fn fill(bench: &mut Bench, key: &str, count: u32) {
    let pairs: String = (0..count).map(|n| format!(" f{n} v")).collect();
    assert_eq!(bench.run(&format!("HSETEX {key} PX 10 FIELDS {count}{pairs}")), "1");
}

#[test]
fn replies_and_errors() {
    let miscounted =
        "ERR numfields should be greater than 0 and match the provided number of fields";
    Bench::new().check(&[
        ("HEXPIRE h 10 FIELDS 1 a", "[-2]"),
        ("HSETEX h XX FIELDS 1 a 1", "0"),
        ("HSETEX h NX FNX EX 5 EX 10 FIELDS 2 a 1 b 2", "1"),
        ("HSETEX h FXX FIELDS 2 a 1 c 3", "0"),
        ("HSETEX h FNX FIELDS 1 c 3", "1"),
        ("HTTL h FIELDS 3 a c d", "[10, -1, -2]"),
        ("HPEXPIREAT h 1700000001500 XX LT FIELDS 2 a c", "[1, 0]"),
        ("HEXPIRETIME h FIELDS 1 a", "[1700000002]"),
        ("HPEXPIREAT h 9223372036854775807 FIELDS 1 c", "[1]"),
        ("HPEXPIRETIME h FIELDS 1 c", "[9223372036854775807]"),
        ("HGETEX h PERSIST FIELDS 2 c d", r#"["3", nil]"#),
        ("OBJECT ENCODING h", r#""hashtable""#),
        ("HEXPIRE h -1 FIELDS 1 a", "ERR invalid expire time in 'hexpire' command"),
        (
            "HGETEX h PX 9223372036854775807 FIELDS 1 a",
            "ERR invalid expire time in 'hgetex' command",
        ),
        ("HEXPIRE h 1 FIELDS 2 a", miscounted),
        ("HEXPIRE h 1 NX XX a", miscounted),
        ("HSETEX h FIELDS 4611686018427387904 a 1", miscounted),
        ("HTTL h FIELDS 2 a", "ERR syntax error"),
        ("HSETEX h EX 1 KEEPTTL FIELDS 1 a 1", "ERR syntax error"),
        ("HGETEX h KEEPTTL FIELDS 1 a", "ERR syntax error"),
        ("HEXPIREAT h 0 FIELDS 2 a a", "[2, -2]"),
        ("HGETDEL h FIELDS 3 b c b", r#"["2", "3", nil]"#),
        ("DBSIZE", "0"),
        ("HSETEX fields EX 1 FIELDS 1 fields fields", "1"),
    ]);
}

#[test]
fn a_hash_whose_fields_have_all_expired_is_gone() {
    let mut bench = Bench::new();
    for key in ["h", "set", "string"] {
        fill(&mut bench, key, 2);
    }
    bench.check(&[("EXPIRE h 100", "1"), ("TTL set", "-1"), ("PERSIST set", "0")]);
    bench.advance(10);
    bench.check(&[
        ("EXISTS h", "0"),
        ("TYPE h", "none"),
        ("KEYS *", "[]"),
        ("SCAN 0", r#"["0", []]"#),
        ("RANDOMKEY", "nil"),
        ("DUMP h", "nil"),
        ("EXPIRE h 5", "0"),
        ("RENAME h other", "ERR no such key"),
        ("SADD set a", "1"),
        ("APPEND string a", "1"),
        ("HSET h f0 new", "1"),
        ("TTL h", "-1"),
    ]);
    assert!(bench.rows(Family::Expire).is_empty());
}

#[test]
fn other_commands_hide_and_carry_expiring_fields() {
    let mut bench = Bench::new();
    fill(&mut bench, "h", 3000);
    bench.run("HSETEX h PX 50 FIELDS 1 f7 late");
    bench.check(&[("RPUSH l h", "1"), ("SORT l BY nosort GET *->f1", r#"["v"]"#)]);
    // So many would rewrite a hash without expiry.
    let most: String = (1000..3000).map(|n| format!(" f{n}")).collect();
    bench.check(&[(&format!("HDEL h{most}"), "2000"), ("COPY h copy", "1")]);
    bench.advance(10);
    bench.check(&[
        ("SORT l BY nosort GET *->f1 GET *->f7", r#"[nil, "late"]"#),
        ("HGETALL copy", r#"{"f7": "late"}"#),
        ("HRANDFIELD h", r#""f7""#),
        ("HRANDFIELD h -2", r#"["f7", "f7"]"#),
        ("HSTRLEN h f1", "0"),
        ("HEXISTS h f1", "0"),
        ("HSETNX h f1 again", "1"),
        ("HINCRBYFLOAT h f2 1.5", r#""1.5""#),
        ("MOVE h 1", "1"),
    ]);
    bench.namespace = 1 << 24;
    bench.check(&[("HPTTL h FIELDS 4 f1 f2 f3 f7", "[-1, -1, -2, 40]")]);
    check_rows(&bench, "h");
}

#[test]
fn a_large_hash_is_sampled_without_its_expired_fields() {
    let mut bench = Bench::new();
    fill(&mut bench, "h", 2000);
    let even: String = (0..1000).map(|n| format!(" f{}", 2 * n)).collect();
    bench.run(&format!("HPERSIST h FIELDS 1000{even}"));
    bench.advance(10);
    for _ in 0..20 {
        let field = bench.run("HRANDFIELD h");
        assert!(
            field.trim_matches(['"', 'f']).parse::<u32>().unwrap().is_multiple_of(2),
            "{field}"
        );
    }
}

#[test]
fn a_purge_is_bounded_and_leaves_what_has_changed() {
    let mut bench = Bench::new();
    fill(&mut bench, "h", 5000);
    fill(&mut bench, "whole", 5000);
    fill(&mut bench, "z", 2);
    bench.check(&[("HSET h stays v", "1"), ("HSET z stays v", "1"), ("SET s v PX 10", "OK")]);
    let early = ExpiredKey { key: "h".into(), expire_ms: START_MS + 10 };
    let early = bench.apply(vec![LogCommand::Purge { namespace: 0, keys: vec![early] }]);
    assert_eq!(early.unwrap(), [Reply::Integer(0)]);
    bench.advance(10);
    assert_eq!(clean(&mut bench), PurgeCounts { keys: 1, hashes: 3, is_cut: true });
    assert!(clean(&mut bench).is_cut);
    assert!(!clean(&mut bench).is_cut);
    assert!(bench.rows(Family::Expire).is_empty());
    for key in ["h", "z"] {
        assert_eq!(bench.collection(key, KeyType::Hash).unwrap().1.len(), 1);
        check_rows(&bench, key);
    }
}

#[test]
fn a_hash_without_expiry_has_the_rows_of_earlier_levels() {
    let [old, new] = [level::APPLICATIONS, level::FIELD_EXPIRY].map(|level| {
        let mut bench = Bench::new();
        bench.level = level;
        bench.run("HSET h a 1 b 2");
        bench.run("HINCRBY h c 1");
        if level == level::FIELD_EXPIRY {
            bench
                .check(&[("HEXPIRE h 9 FIELDS 2 a b", "[1, 1]"), ("HPERSIST h FIELDS 1 a", "[1]")]);
        }
        bench.run("HSET h b 3");
        Family::DATA.map(|family| bench.rows(family))
    });
    assert_eq!(old, new);
}

#[test]
fn compaction_keeps_side_rows_until_their_hash_is_gone() {
    let mut bench = Bench::new();
    fill(&mut bench, "kept", 3);
    fill(&mut bench, "deleted", 5);
    bench.run("DEL deleted");
    let applied = Applied { clock: bench.clock, ..Applied::default() }.encode();
    for (kind, value) in
        [(RegionKind::Descriptor, bench.descriptor.encode()), (RegionKind::Applied, applied)]
    {
        bench.put(Family::Region, &key::region(REGION, kind), value);
    }
    bench.engine.flush().unwrap();
    bench.engine.compact(Family::Subkey, &KeyRange::all()).unwrap();
    assert_eq!(bench.rows(Family::Subkey).len(), 9);
    check_rows(&bench, "kept");
}

#[test]
fn events_are_those_of_valkey() {
    let mut bench = Bench::new();
    for (line, events) in [
        ("HSETEX h PX 5 FIELDS 3 a 1 b 2 c 3", "new h, hset h, hexpire h"),
        ("HPERSIST h FIELDS 1 b", "hpersist h"),
        ("HPERSIST h FIELDS 1 b", ""),
        ("HGETEX h PERSIST FIELDS 1 c", "hpersist h"),
        ("HGETEX h FIELDS 1 c", ""),
        ("HPEXPIRE h 5 FIELDS 1 a", "hexpire h"),
        ("HSETEX w PX 5 FIELDS 1 a 1", "new w, hset w, hexpire w"),
        ("", ""),
        ("HINCRBY h a 1", "hexpired h, hincrby h"),
        ("HSET w a 1", "hexpired w, del w, new w, hset w"),
        ("HGETDEL w FIELDS 1 a", "hdel w, del w"),
        ("HEXPIRE h 0 FIELDS 2 a b", "hexpired h"),
        ("HSETEX h EX 0 FIELDS 1 c 1", "hset h, hexpire h, hexpired h, del h"),
    ] {
        match line {
            "" => bench.advance(5),
            _ => assert_eq!(bench.events(line), events, "{line}"),
        }
    }
    fill(&mut bench, "{k}part", 1);
    fill(&mut bench, "{k}whole", 1);
    bench.run("HSET {k}part stays v");
    bench.advance(10);
    let cx = bench.evaluation();
    let mut draft = Draft::new(&cx, Bounds::default(), &bench.cursors);
    let (mark, purged) = (draft.mark(), draft.purge_with_events(0, &expired(&bench)).unwrap());
    let events: Vec<_> = purged.events().map(|(class, name, _)| (class, name)).collect();
    assert_eq!(events, [('x', "hexpired"), ('x', "hexpired"), ('g', "del")]);
    assert_eq!((draft.changes_since(mark).len(), draft.signals_since(mark).len()), (0, 2));
}

#[test]
fn payloads_have_field_expiry_from_its_level_on() {
    let mut bench = Bench::new();
    bench.check(&[("HSET h a 1 b 2", "2"), ("HPEXPIRE h 1 FIELDS 1 b", "[1]")]);
    let payload = dump(&mut bench, "h");
    let time = (START_MS + 1).to_le_bytes();
    let expected = [&b"\x16\x02\x01a\x011"[..], &[0xff; 8], b"\x01b\x012", &time, b"\x50\0"];
    assert_eq!(payload[..payload.len() - 8], expected.concat());
    bench.level = level::APPLICATIONS;
    let refused = "ERR Bad data format: a hash with field expiry is not supported";
    assert_eq!(restore(&mut bench, "copy 0 P", &payload), refused);
    bench.level = level::FIELD_EXPIRY;
    bench.advance(1);
    assert_eq!(restore(&mut bench, "copy 0 P", &payload), "OK");
    assert_eq!(dump(&mut bench, "copy"), dump(&mut bench, "h"));
    assert_eq!(dump(&mut bench, "h")[0], 4, "nothing is left to expire");
    let mut twice = DumpBuilder::of(ValueType::Hash);
    (0..2).for_each(|_| twice.push_with_expiry(Element::Field(b"a", b""), Some(1 << 60)).unwrap());
    assert_eq!(restore(&mut bench, "twice 0 P", &twice.finish().unwrap()), "ERR Bad data format");
}

#[test]
fn pieces_fit_together_although_fields_expire_between_them() {
    let (mut bench, mut builder) = (Bench::new(), DumpBuilder::of(ValueType::Hash));
    let fields = [("a", Some(START_MS + 1)), ("b", None), ("c", Some(START_MS + 3)), ("d", None)];
    let pieces = fields.map(|(field, expire_ms)| {
        builder.push_with_expiry(Element::Field(field.as_bytes(), b"v"), expire_ms).unwrap();
        (format!("h 0 P APPEND {}", builder.offset()), builder.cut().unwrap())
    });
    assert!(restore(&mut bench, &pieces[3].0, &pieces[3].1).contains("shorter than the offset"));
    for (line, payload) in &pieces {
        assert_eq!([(); 2].map(|()| restore(&mut bench, line, payload)), ["OK"; 2]);
        bench.advance(1);
        clean(&mut bench);
    }
    bench.check(&[("HKEYS h", r#"["b", "d"]"#)]);
}

#[test]
fn a_piece_without_expiry_replaces_a_field_that_has_expired() {
    let (mut bench, mut builder) = (Bench::new(), DumpBuilder::of(ValueType::Hash));
    builder.push(Element::Field(b"a", b"new")).unwrap();
    let payload = builder.finish().unwrap();
    bench.check(&[("HSETEX h PX 1 FIELDS 1 a old", "1"), ("HSET h b 1", "1")]);
    assert_eq!(restore(&mut bench, "h 0 P APPEND 1", &payload), "ERR Bad data format");
    bench.advance(1);
    assert_eq!(restore(&mut bench, "h 0 P APPEND 1", &payload), "OK");
    clean(&mut bench);
    bench.check(&[("HGET h a", r#""new""#), ("HDEL h a b", "2"), ("EXISTS h", "0")]);
}

/// The expiry of each field.
type Times = BTreeMap<Vec<u8>, Option<u64>>;

/// The version of an export, and the times in it.
fn export(bench: &Bench) -> Result<(u16, Times), ExportError> {
    let (mut file, mut times) = (Vec::new(), BTreeMap::new());
    let mut export = Export::new(&mut file, [(0, 0)].into());
    export.add(&bench.engine.snapshot(), SlotRange::ALL, bench.now_ms)?;
    export.finish()?;
    let mut reader = Reader::new(&file[..], 1 << 24)?;
    while reader.next_item()?.is_some() {
        reader.elements_with_expiry(|element, expire_ms| {
            if let Element::Field(field, _) = element {
                times.insert(field.to_vec(), expire_ms);
            }
            Ok::<(), ExportError>(())
        })?;
    }
    Ok((reader.version(), times))
}

#[test]
fn an_export_has_the_version_of_valkey_only_if_it_needs_it() {
    let mut bench = Bench::new();
    fill(&mut bench, "gone", 1);
    bench.advance(10);
    fill(&mut bench, "elsewhere", 1);
    // More than the writer buffers, so the header has left before the hash comes.
    bench.check(&[("MOVE elsewhere 1", "1"), ("SETRANGE long 3000000 x", "3000001")]);
    assert_eq!(export(&bench).unwrap(), (10, BTreeMap::new()));
    // More than one page.
    let mut expected = BTreeMap::new();
    for (field, ms) in [("a", 5), ("b", 0), ("c", 7), ("d", 6), ("e", 0)] {
        bench.call([words(&format!("HSET h {field}")), vec![vec![b'x'; 6 << 20].into()]].concat());
        if ms != 0 {
            bench.run(&format!("HPEXPIRE h {ms} FIELDS 1 {field}"));
        }
        expected.insert(field.into(), (ms != 0).then_some(bench.now_ms + ms));
    }
    assert_eq!(export(&bench).unwrap(), (80, expected));
}
