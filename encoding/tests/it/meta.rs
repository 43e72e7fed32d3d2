//! The records of the meta servers, byte by byte.

use neokv_encoding::explain;
use neokv_encoding::family::Family;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::metadata::encode_string;
use prost::Message;

/// One of each kind, its name, and the bytes of its value.
fn records() -> Vec<(Name, Kind, &'static str)> {
    let cluster = proto::Cluster {
        id: 0xc1,
        replicas: 3,
        initial_regions: 64,
        labels: vec!["zone".into()],
        ..Default::default()
    };
    let store = proto::Store {
        client_address: "h:1".into(),
        store_address: "h:2".into(),
        labels: vec![proto::Label { name: "zone".into(), value: "b".into() }],
        drain: true,
        evict_leaders: true,
        left: true,
        directory: vec![5, 6].into(),
        is_labelled: false,
        ..Default::default()
    };
    let remove = proto::Remove { peer: 73, store: 3 };
    let steps = [
        proto::step::Kind::AddLearner(5),
        proto::step::Kind::Promote(5),
        proto::step::Kind::TransferLeader(1),
        proto::step::Kind::Remove(remove),
    ];
    let operator = proto::Operator {
        descriptor: vec![1, 2].into(),
        steps: steps.into_iter().map(|kind| proto::Step { kind: Some(kind) }).collect(),
        deadline_ms: 300,
        reason: "why".into(),
    };
    let namespace = proto::Namespace {
        name: "n".into(),
        token_sha256: vec![9; 4].into(),
        commands_per_second: 7,
        bytes_per_second: 8,
        ..Default::default()
    };
    let server = proto::Server { address: "h:3".into(), replaces: 3 };
    vec![
        (Name::Cluster, Kind::Cluster(cluster), "0a1309c1000000000000001003184022047a6f6e65"),
        (Name::Ids, Kind::Ids(proto::Ids { next: 1000 }), "120308e807"),
        (Name::Time, Kind::Time(proto::Time { until_ms: 300 }), "1a0308ac02"),
        (
            Name::Store(3),
            Kind::Store(store),
            "221f0a03683a311203683a321a090a047a6f6e651201622001280130013a020506",
        ),
        (
            Name::Region(7),
            Kind::Region(proto::Region { descriptor: vec![1, 2].into() }),
            "2a040a020102",
        ),
        (
            Name::Operator(7),
            Kind::Operator(operator),
            "32200a020102120208051202100512021801120622040849100318ac022203776879",
        ),
        (Name::Namespace(1), Kind::Namespace(namespace), "3a0d0a016e12040909090918072008"),
        (Name::Server(4), Kind::Server(server), "42070a03683a331003"),
    ]
}

#[test]
fn records_have_these_bytes() {
    for (name, kind, expected) in records() {
        let stored = Stored { revision: 0x0102_0304, record: proto::Record { kind: Some(kind) } };
        let bytes = stored.encode();
        assert_eq!(hex::encode(&bytes), format!("010000000001020304{expected}"), "{name}");
        assert_eq!(Stored::decode(&bytes), Ok(stored), "{name}");
    }
}

#[test]
fn names_are_keys_of_one_slot_in_the_order_of_their_numbers() {
    let slot = hex::encode(Name::slot().to_be_bytes());
    for (name, ..) in records() {
        let key = name.key();
        assert_eq!(Name::of_key(&key), Ok(name));
        let expected = format!("{slot}00000000{}", hex::encode(name.to_string()));
        assert_eq!(hex::encode(key), expected);
    }
    assert!(Name::Store(9).key() < Name::Store(10).key());
    assert!(Name::Region(0xff).key() < Name::Region(0x100).key());
}

#[test]
fn other_names_are_refused() {
    for text in [
        "cluster",
        "{meta}",
        "{meta}cluster/1",
        "{meta}store",
        "{meta}store/3",
        "{meta}store/000000000000000A",
        "{meta}store/+000000000000003",
        "{meta}namespace/0000000000000001",
        "{meta}namespace/100000000",
        "{meta}shop/0000000000000001",
    ] {
        assert!(text.parse::<Name>().is_err(), "{text}");
    }
}

#[test]
fn damaged_records_are_refused() {
    for bytes in ["", "02", "01", "0100000000010203", "010000000001020304", "010000000001020304ff"]
    {
        assert!(Stored::decode(&hex::decode(bytes).unwrap()).is_err(), "{bytes}");
    }
}

#[test]
fn an_entry_has_these_bytes() {
    let expects = vec![proto::Expect { name: "a".into(), revision: 5 }];
    let record = Some(proto::Record { kind: Some(Kind::Ids(proto::Ids { next: 2 })) });
    let changes = vec![
        proto::Change { name: "b".into(), record },
        proto::Change { name: "c".into(), record: None },
    ];
    let request = proto::WriteRequest { hlc: 7, writes: vec![proto::Write { expects, changes }] };
    let bytes = request.encode_to_vec();
    assert_eq!(
        hex::encode(&bytes),
        "090700000000000000121e0a0c0a016111050000000000000012090a0162120412020802\
         12030a0163"
    );
    assert_eq!(proto::WriteRequest::decode(&*bytes).unwrap(), request);
}

#[test]
fn records_and_their_entries_are_explained_also_when_a_bit_is_wrong() {
    for (name, kind, _) in records() {
        let record = proto::Record { kind: Some(kind) };
        let value = Stored { revision: 1_700_000_000_000 << 16, record: record.clone() }.encode();
        let changes = vec![proto::Change { name: name.to_string(), record: Some(record) }];
        let writes = vec![proto::Write { expects: Vec::new(), changes }];
        let command = proto::WriteRequest { hlc: 7, writes }.encode_to_vec();
        for (bytes, what) in [(&value, "meta record"), (&command, "WriteRequest")] {
            let best = &explain::guess(bytes)[0];
            assert_eq!((&*best.what, best.is_clean()), (what, true), "{name}");
            crate::properties::check(best, bytes);
        }
        for bit in 8..8 * value.len() {
            let mut value = value.clone();
            value[bit / 8] ^= 1 << (bit % 8);
            let explained = explain::value(Family::Metadata, &name.key(), &value);
            crate::properties::check(&explained, &value);
            assert!(Stored::decode(&value).is_ok() || !explained.is_clean(), "{name}, bit {bit}");
        }
    }
}

#[test]
fn a_user_key_may_have_the_name_of_a_record() {
    let explained = explain::value(Family::Metadata, &Name::Ids.key(), &encode_string(0, b"a"));
    assert_eq!((&*explained.what, explained.is_clean()), ("metadata value", true));
}
