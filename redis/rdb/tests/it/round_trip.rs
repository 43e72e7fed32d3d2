//! What is written reads back the same, for seeded random values.

use std::io::{self, Read};

use fastrand::Rng;
use neokv_rdb::{
    Consumer, Dump, DumpBuilder, Element, Error, Group, Id, KeyHead, Pending, Reader, StreamInfo,
    ValueType, Writer,
};

use crate::support::{LIMIT, file, read, show};

const KINDS: [ValueType; 6] = [
    ValueType::String,
    ValueType::List,
    ValueType::Set,
    ValueType::Zset,
    ValueType::Hash,
    ValueType::Stream,
];

/// Random bytes. Large values also get lengths at the bounds of the length encodings.
fn word(random: &mut Rng, size: u64) -> Vec<u8> {
    let length = match random.u8(..) {
        0..8 if size > 4 => random.choice([63, 64, 126, 4095, 4096, 16_378, 16_384]).unwrap(),
        _ => random.usize(..3),
    };
    (0..length).map(|_| random.u8(b'a'..b'c')).collect()
}

/// Visits the same elements for the same seed.
fn generate(seed: u64, kind: ValueType, size: u64, visit: &mut dyn FnMut(Element<'_>)) {
    let (mut random, mut id) = (Rng::with_seed(seed), Id::default());
    for _ in 0..if kind == ValueType::String { 1 } else { size } {
        let words = [(); 4].map(|()| word(&mut random, size));
        let words = words.each_ref().map(Vec::as_slice);
        id = Id { ms: id.ms + 1 + (random.u64(..) >> random.u32(10..64)), seq: random.u64(..) };
        visit(match kind {
            ValueType::String => Element::Bytes(words[0]),
            ValueType::List | ValueType::Set => Element::Member(words[0]),
            ValueType::Zset => Element::Scored(words[0], random.f64() - 0.5),
            ValueType::Hash | ValueType::Opaque(_) => Element::Field(words[0], words[1]),
            ValueType::Json => unreachable!("its tests are in json.rs"),
            ValueType::Stream => Element::Entry(id, &words[..random.choice([2, 4]).unwrap()]),
        });
    }
    if kind == ValueType::Stream {
        let info = StreamInfo { last_id: id, max_deleted: id, entries_added: size + 1, groups: 1 };
        visit(Element::Stream(info));
        let consumer = |name: u8| Consumer { name: vec![name], seen_ms: 7 };
        let pending = (0..size).map(|ms| Pending {
            id: Id { ms, seq: 1 },
            delivered_ms: ms + 1,
            deliveries: random.u64(..),
            consumer: random.usize(..2),
        });
        visit(Element::Group(&Group {
            name: b"g".to_vec(),
            last_delivered: id,
            entries_read: seed.is_multiple_of(2).then_some(3),
            consumers: b"ab".map(consumer).into(),
            pending: pending.collect(),
        }));
    }
}

/// A file with a key of each type, of up to `most` elements, and the lines that it reads as.
pub fn random_file(seed: u64, most: u64) -> (Vec<u8>, Vec<String>) {
    let (mut random, mut writer) = (Rng::with_seed(seed), Writer::new(Vec::new()));
    if most > 4 {
        writer.require_redis_8_8().unwrap();
    }
    let lines = KINDS.map(|kind| {
        let count = random.u64(u64::from(kind != ValueType::Stream)..=most);
        let (database, expire_ms) = (random.u64(..2), random.u64(..1 << 50));
        let key = KeyHead::new(database, b"k".to_vec(), Some(expire_ms), kind);
        let (mut size, mut line) = (0, format!("{database}/k@{expire_ms} {kind:?}"));
        generate(seed, kind, count, &mut |element| {
            size += element.size();
            line = format!("{line} {}", show(element));
        });
        writer.begin_key(&key, size).unwrap();
        generate(seed, kind, count, &mut |element| writer.push(element).unwrap());
        line
    });
    (writer.finish().unwrap(), lines.into())
}

#[test]
fn files_read_back() {
    for seed in 0..40 {
        let (file, lines) = random_file(seed, if seed < 20 { 3 } else { 250 });
        assert!(read(&file).unwrap() == lines, "seed {seed}");
    }
}

#[test]
fn an_entry_that_needs_redis_8_8_never_gets_into_a_file_of_another_version() {
    let value = vec![b'v'; 16_378];
    let add_entry = |writer: &mut Writer<Vec<u8>>| {
        let key = KeyHead::new(0, b"x".to_vec(), None, ValueType::Stream);
        writer.begin_key(&key, 1).unwrap();
        writer.push(Element::Entry(Id { ms: 1, seq: 1 }, &[b"f", &value]))
    };
    for (length, expected) in [(1, Some(14)), (100_000, None)] {
        let mut writer = Writer::new(Vec::new());
        let key = KeyHead::new(0, b"s".to_vec(), None, ValueType::String);
        writer.begin_key(&key, length as u64).unwrap();
        writer.push(Element::Bytes(&vec![0; length])).unwrap();
        assert_eq!(add_entry(&mut writer).ok().map(|()| writer.version()), expected);
    }
    let mut for_valkey = Writer::new(Vec::new());
    for_valkey.allow_field_expiry().unwrap();
    assert!(add_entry(&mut for_valkey).is_err());
}

#[test]
fn pieces_add_up_to_their_value() {
    for (seed, kind) in (0..30).zip(KINDS.into_iter().cycle()) {
        let mut builder = DumpBuilder::of(kind);
        let mut pieces = Vec::new();
        let mut written = Vec::new();
        generate(seed, kind, 250, &mut |element| {
            if element.size() > 0 && builder.size() > seed * 5 {
                pieces.push((builder.offset(), builder.cut().unwrap()));
            }
            written.push(show(element));
            builder.push(element).unwrap();
        });
        pieces.push((builder.offset(), builder.finish().unwrap()));
        let (mut found, mut size) = (Vec::new(), 0);
        for (offset, payload) in pieces {
            assert_eq!(offset, size, "seed {seed}");
            let visit = |element: Element<'_>| {
                size += element.size();
                match element {
                    Element::Stream(info) if info.groups == 0 => {
                        assert_eq!(info.entries_added, size);
                    }
                    _ => found.push(show(element)),
                }
                Ok::<(), Error>(())
            };
            Dump::open(&payload, LIMIT).unwrap().elements(visit).unwrap();
        }
        assert!(found == written, "seed {seed}");
    }
}

#[test]
fn long_strings_arrive_in_parts_whatever_the_limit() {
    // 8192 literal bytes, then references that each repeat 264 bytes from as far back as possible.
    let window: Vec<u8> = (0..8192_u32).map(|n| (n % 251).to_le_bytes()[0]).collect();
    let literals: String = window.chunks(32).map(|run| format!("1f{}", hex::encode(run))).collect();
    let (data, length) = (literals + &"ffffff".repeat(4000), 8192 + 264 * 4000);
    let expected: Vec<u8> = window.into_iter().cycle().take(length).collect();
    let compressed = format!("c3 80{:08x} 80{length:08x} {data}", data.len() / 2);
    for value in [compressed, format!("80{length:08x} {}", hex::encode(&expected))] {
        let file = file(&format!("00 016b {value}"));
        let (mut reader, mut parts) = (Reader::new(&file[..], 1).unwrap(), Vec::new());
        reader.next_item().unwrap();
        let keep = |element: Element<'_>| {
            let Element::Bytes(part) = element else { panic!("{element:?}") };
            parts.push(part.to_vec());
            Ok::<(), Error>(())
        };
        reader.elements(keep).unwrap();
        assert!(parts.len() > 3 && parts.concat() == expected);
    }
}

/// A connection that delivers single bytes, and would block after the last one.
struct Slow<'a>(&'a [u8]);

impl Read for Slow<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        assert!(!self.0.is_empty(), "read past the checksum");
        self.0.read(&mut out[..1])
    }
}

#[test]
fn nothing_is_read_after_the_checksum() {
    let (file, _) = random_file(3, 50);
    let mut reader = Reader::new(Slow(&file), LIMIT).unwrap();
    assert_eq!(std::iter::from_fn(|| reader.next_item().unwrap()).count(), KINDS.len());
    assert_eq!(reader.offset(), file.len() as u64);
}

#[test]
fn a_writer_refuses_what_redis_would() {
    let finish = |kind, size, elements: &[Element<'_>]| {
        let mut writer = Writer::new(Vec::new());
        writer.begin_key(&KeyHead::new(0, Vec::new(), None, kind), size)?;
        elements.iter().try_for_each(|element| writer.push(*element))?;
        writer.finish()
    };
    let entry = Element::Entry(Id { ms: 1, seq: 0 }, &[b"f", b"v"]);
    for outcome in [
        finish(ValueType::Set, 2, &[Element::Member(b"a")]),
        finish(ValueType::Set, 0, &[]),
        finish(ValueType::Hash, 1, &[Element::Member(b"a")]),
        finish(ValueType::Stream, 1, &[entry]),
        finish(ValueType::Stream, 2, &[entry, entry]),
    ] {
        assert!(matches!(outcome, Err(Error::Invalid(_))), "{outcome:?}");
    }
    assert_eq!(read(&finish(ValueType::String, 0, &[]).unwrap()).unwrap(), ["0/ String "]);
}
