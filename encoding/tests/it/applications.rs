//! Golden bytes of streams, transactions and evaluated entries.

use neokv_encoding::explain;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType};
use neokv_encoding::proto::{self, write_command::Kind};
use neokv_encoding::stream::{self, Consumer, Group, Id, Pending, State, Subkey};
use proptest::prelude::*;
use prost::Message as _;

const ID: Id = Id { ms: 1, seq: 2 };

/// Hex in which `#n` stands for the digit `n` as a number of 8 bytes.
pub(crate) fn golden(text: &str) -> Vec<u8> {
    hex::decode(text.replace('#', "000000000000000").replace(' ', "")).unwrap()
}

#[test]
fn the_record_of_a_stream() {
    let mut record = Header::new(KeyType::Stream, 7).with_size(3);
    record.set_last_id(ID);
    assert_eq!(record.encode(), golden("88 #0 #7 #3 #1 #2"));
    assert_eq!(KeyRecord::decode(&record.encode()), Ok(KeyRecord::Parts(record)));
}

#[test]
fn the_rows_of_a_stream() {
    let group = Group { last_delivered: ID, consumers: 3, pending: 4, ..Group::default() };
    let consumer = Consumer { seen_ms: 5, pending: 4 };
    let pending = Pending { delivered_ms: 5, deliveries: 6, consumer: b"c".to_vec() };
    let state = State { first: ID, max_deleted: Id { ms: 3, seq: 4 }, removed: 5, groups: 6 };
    let fields = stream::encode_fields(&["f", ""]);
    let rows = [
        (Subkey::Entry(ID), "00 #1 #2", fields, "00000001 66 00000000"),
        (Subkey::Group(b"g"), "01 67", group.encode(), "#1 #2 ffffffffffffffff #3 #4 #0 #0"),
        (Subkey::Consumer(b"g", b"c"), "02 00000001 67 63", consumer.encode(), "#5 #4"),
        (Subkey::Pending(b"g", ID), "03 00000001 67 #1 #2", pending.encode(), "#5 #6 63"),
        (Subkey::Owned(b"g", b"c", ID), "04 00000001 67 00000001 63 #1 #2", Vec::new(), ""),
        (Subkey::State, "05", state.encode(), "#1 #2 #3 #4 #5 #6"),
    ];
    for (subkey, key, value, expected) in rows {
        assert_eq!((subkey.encode(), &value), (golden(key), &golden(expected)), "{subkey}");
        assert_eq!(Subkey::decode(&golden(key)), Ok(subkey));
        assert!(explain::stream_value(&golden(key), &value).is_clean(), "{subkey}");
    }
}

#[test]
fn an_evaluated_transaction() {
    let statement = proto::Statement { namespace: 3, args: vec!["del".into(), "k".into()] };
    let kind = Some(Kind::Transaction(proto::Transaction { statements: vec![statement] }));
    let commands = vec![proto::WriteCommand { namespace: 0, kind }];
    let request =
        proto::RedisWriteRequest { commands, evaluated_at: Some(0), ..Default::default() };
    let bytes = request.encode_to_vec();
    assert_eq!(bytes, golden("1a0e 220c 0a0a 0803 120364656c 12016b 39 #0"));
    let explained = explain::write_request(&bytes);
    assert!(explained.is_clean() && explained.find("evaluated_at").is_some());
    assert_eq!(explained.find("statements").unwrap().value, r#""del" "k""#);
}

proptest! {
    #[test]
    fn any_stream_row_is_explained(kind in 0..7_u8, value in any::<Vec<u8>>()) {
        for length in [0, 4, 16, 20, 24] {
            let subkey = [vec![kind], vec![0; length]].concat();
            let explained = explain::stream_value(&subkey, &value);
            let covered: usize = explained.leaves().map(|leaf| leaf.range.len()).sum();
            prop_assert_eq!(covered, value.len());
        }
    }
}
