//! The exact bytes of counts, in each of their three states.

use std::num::Wrapping;

use neokv_encoding::count::Count;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, Weight};
use neokv_encoding::slot_stats::{SlotRecord, SlotStats, Usage};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_slot_has_its_usage_after_its_keys() {
    let usage = Usage {
        bytes: Wrapping(-2),
        expiring: Wrapping(3),
        expiring_hashes: Wrapping(4),
        uncounted: Wrapping(5),
    };
    let numbers = "fffffffffffffffe000000000000000300000000000000040000000000000005";
    let cases = [
        (Count::Missing, String::new()),
        (Count::Exact(usage), numbers.to_owned()),
        (Count::Partial { stamp: 0xabcd, change: usage }, format!("{numbers}0000abcd")),
    ];
    for (usage, ending) in cases {
        let record = SlotRecord { keys: 7, usage };
        let bytes = record.encode();
        assert_eq!(hex(&bytes), format!("010000000000000007{ending}"));
        assert_eq!(SlotRecord::decode(&bytes).unwrap(), record);
        assert_eq!(SlotStats::decode(&bytes).unwrap().keys, 7);
        assert!(SlotRecord::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}

#[test]
fn a_collection_has_its_bytes_after_its_size() {
    let cases = [
        (Count::Missing, "", None),
        (Count::Exact(Wrapping(300)), "000000000000012c", Some(300)),
        (Count::Partial { stamp: 0xabcd, change: Wrapping(-1) }, "ffffffffffffffff0000abcd", None),
    ];
    for (count, ending, weight) in cases {
        let mut header = Header::new(KeyType::Hash, 9).with_size(2);
        header.bytes = count;
        let bytes = header.encode();
        let start = "82000000000000000000000000000000090000000000000002";
        assert_eq!(hex(&bytes), format!("{start}{ending}"));
        assert_eq!(KeyRecord::decode(&bytes).unwrap(), KeyRecord::Parts(header));
        assert_eq!(Weight::bytes_of(&bytes), weight);
        assert!(KeyRecord::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}
