//! Golden bytes of side rows and of the rank index.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Summary;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType};
use neokv_encoding::rank::{Entry, Node, Root, Separator, Shape};
use neokv_encoding::side::{self, Subkey};
use neokv_encoding::{explain, hlc};
use proptest::prelude::*;

use crate::applications::golden;

fn row(subkey: Subkey) -> Vec<u8> {
    UserKey::new(0, "z".into()).subkey(side::version_of(7), &subkey.encode())
}

#[test]
fn the_flag_in_the_record() {
    let plain = Header::new(KeyType::Zset, 7).with_size(3);
    let hash = Header::new(KeyType::Hash, 7).with_size(3).with_rank_index(true);
    let expiring = Summary { count: 1, first_ms: 9, last_ms: 0 };
    for (record, bytes) in [
        (plain, "85 #0 #7 #3"),
        (plain.with_rank_index(true), "a5 #0 #7 #3"),
        (Header::new(KeyType::Set, 7).with_size(3).with_rank_index(true), "a4 #0 #7 #3"),
        (hash, "c2 #0 #7 #3"),
        (hash.with_field_expiry(expiring), "e2 #0 #7 #3 #9 #1"),
    ] {
        assert_eq!(record.encode(), golden(bytes));
        assert_eq!(KeyRecord::decode(&golden(bytes)), Ok(KeyRecord::Parts(record)));
    }
    for refused in ["a1 #0", "c4 #0 #7 #3", "d2 #0 #7 #3", "a3 #0 #7 #0 #1 #1", "a8 #0 #7 #0 #1 #1"]
    {
        assert!(KeyRecord::decode(&golden(refused)).is_err(), "{refused}");
    }
}

#[test]
fn the_keys_of_side_rows() {
    let subkeys = [
        (Subkey::RankRoot, "00"),
        (Subkey::RankNode(2), "01 #2"),
        (Subkey::RankOverflow(3), "02 #3"),
    ];
    for (subkey, bytes) in subkeys {
        let expected = golden(&format!("1fdd 00000000 00000001 7a 8000000000000007 {bytes}"));
        assert_eq!((row(subkey), Subkey::decode(&golden(bytes))), (expected, Ok(subkey)));
        let explained = explain::key(Family::Subkey, &row(subkey));
        assert_eq!(explained.find("version").unwrap().value, "side row of 7");
        assert_eq!(explained.find("subkey").unwrap().value, subkey.to_string());
    }
    assert!(!side::is_side(hlc::in_era_of(hlc::MAX_ERA << 59, u64::MAX)), "no clock gets there");
}

#[test]
fn the_nodes_of_an_index() {
    let first = Entry::new(Separator::default(), 5, 1);
    let mut root = Root::new(Shape::new(64, 48).unwrap(), 0);
    root.node = Node::new(1, vec![first, Entry::new(Separator::new(b"\xc0m", None), 6, 2)]);
    root.next_id = 4;
    let bytes = golden("0040 0030 #4 01 #5 #1 00 #6 #2 02 c06d");
    assert_eq!((root.encode(), Root::decode(&bytes.clone().into())), (bytes.clone(), Ok(root)));
    assert!(explain::value(Family::Subkey, &row(Subkey::RankRoot), &bytes).is_clean());

    let long = Entry::new(Separator::new(&[0xaa; 48], Some(3)), 4, 0);
    let node = Node::new(0, vec![Entry::new(Separator::default(), 2, 0), long]);
    let bytes = golden(&format!("00 #2 00 #4 ff {} #3", "aa".repeat(48)));
    assert_eq!((node.encode(), Node::decode(&bytes.clone().into())), (bytes.clone(), Ok(node)));
    let explained = explain::value(Family::Subkey, &row(Subkey::RankNode(2)), &bytes);
    assert_eq!(explained.find("overflow").unwrap().value, "3");

    for refused in ["", "00", "41 #1 #1 00", "00 #1 01 61", "00 #1 00 #1 00", "00 #1 00 #1 31"] {
        assert!(Node::decode(&golden(refused).into()).is_err(), "{refused}");
    }
    assert!(Root::decode(&golden("0001 0030 #1 00 #1 00").into()).is_err());
}

proptest! {
    #[test]
    fn any_node_is_explained_as_it_is_decoded(value in prop::collection::vec(0..2_u8, 0..40)) {
        let explained = explain::value(Family::Subkey, &row(Subkey::RankNode(1)), &value);
        let covered: usize = explained.leaves().map(|leaf| leaf.range.len()).sum();
        prop_assert_eq!(covered, value.len());
        let encoded = Node::decode(&Bytes::from(value.clone())).ok().map(|node| node.encode());
        prop_assert_eq!(encoded, explained.is_clean().then_some(value));
    }
}
