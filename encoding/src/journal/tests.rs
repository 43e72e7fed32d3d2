use bytes::Bytes;
use proptest::prelude::*;

use super::*;

const MS: u64 = 1_700_000_000_000;

fn rows(head: &mut Head, effects: &EffectWriter) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    head.append((5, MS), effects, |key, value| rows.push((key, value)));
    rows
}

fn page(lane: u16, timestamps: &[u64], end: u64) -> Page {
    let mut writer = EffectWriter::default();
    writer.begin(0, "del", b"k");
    let effect = Effect::take(&mut Bytes::copy_from_slice(writer.bytes())).unwrap();
    let positions = timestamps.iter().map(|&timestamp| Position { timestamp, lane, index: 1 });
    let changes = positions.map(|position| Change { position, effect: effect.clone() }).collect();
    Page { changes, ..Page::empty(Position::default(), Position::before(end)) }
}

#[test]
fn a_record_and_its_head_have_these_bytes() {
    let mut effects = EffectWriter::default();
    effects.begin(7, "del", b"k").set_expiry(true);
    effects.begin(7, "set", b"k").word("v").end_unit();
    let mut head = Head { generation: 3, is_on: true, ..Head::default() };
    let [(key, value)] = &rows(&mut head, &effects)[..] else { panic!() };
    let expect = |bytes: &[u8], text: &str| assert_eq!(hex::encode(bytes), text.replace(' ', ""));
    expect(key, "8005 018bcfe568000000 00000002 0000");
    expect(
        value,
        "0000000000000000 00000001 03 00000007 0000000c 00000003 64656c 00000001 6b \
         00 00000007 00000011 00000003 736574 00000001 6b 00000001 76",
    );
    expect(&Head::key(5), "4005");
    expect(
        &head.encode(),
        "01 03 01 018bcfe568000001 0000000000000000 0000 00000000 \
         018bcfe568000000 0005 00000002 000000000000004b",
    );
    assert_eq!(head.offset, (key.len() + value.len()) as u64);
    assert_eq!(Head::decode(&head.encode()), Ok(head));
    let id = Id { generation: 3, position: head.newest };
    assert_eq!(id.to_string(), "1700000000000-108086391224664066");
}

#[test]
fn only_an_effect_that_is_longer_than_a_piece_is_divided() {
    let mut effects = EffectWriter::default();
    for length in [30_000, 30_000, 30_000, 140_000, 1] {
        effects.begin(0, "set", b"k").word(vec![0; length]);
    }
    let found = rows(&mut Head::default(), &effects).into_iter().map(|(key, value)| {
        let Ok(RowKey::Record(last, piece)) = RowKey::decode(&key) else { panic!() };
        (Piece::decode(&value).unwrap().first..=last.index, piece)
    });
    let expected = [(1..=2, 0), (3..=3, 0), (4..=4, 0), (4..=4, 1), (4..=4, 2), (5..=5, 0)];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn merged_pages_end_with_the_shortest() {
    let mut merged = page(9, &[2, 4, 6], 9);
    merged.merge([page(1, &[1, 4], 6)]);
    let places = merged.changes.iter().map(|it| (it.position.timestamp, it.position.lane));
    assert_eq!(places.collect::<Vec<_>>(), [(1, 1), (2, 9), (4, 1), (4, 9)]);
    assert_eq!(merged.end, Position::before(6));
    merged.shorten(0);
    assert_eq!(merged.changes.len(), 1);
    assert_eq!(merged.end, Position { timestamp: 2, lane: 9, index: 0 });
}

proptest! {
    #[test]
    fn ids_sort_like_their_positions(ms in 0..1u64 << 43, a in 0..1u64 << 55, b in 0..1u64 << 55) {
        let [left, right] = [a, b].map(|low| Id::new(ms, 255 << 55 | low).unwrap());
        prop_assert_eq!(left.position.cmp(&right.position), a.cmp(&b));
        prop_assert_eq!(left.to_string().parse(), Ok(left));
    }

    #[test]
    fn a_corrupt_page_is_refused_or_round_trips(at in 0..98usize, byte: u8, cut in 0..200usize) {
        let mut bytes = page(1, &[1, 4], 6).encode();
        bytes[at] = byte;
        bytes.truncate(cut);
        if let Ok(page) = Page::decode(bytes.clone().into()) {
            prop_assert!(page.changes.iter().all(|it| it.effect.command().len() >= 2));
            prop_assert_eq!(page.encode(), bytes);
        }
    }
}
