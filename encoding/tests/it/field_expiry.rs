//! Golden bytes of the expiry of hash fields.

use neokv_encoding::explain;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{self, Cause, Row, Summary};
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, decode_deadlines};
use neokv_encoding::side;

use crate::applications::golden;

#[test]
fn the_summary_in_the_record() {
    for (expire_ms, (count, first_ms, last_ms), bytes, deadlines) in [
        (0, (0, 0, 0), "82 #0 #7 #3", (0, 0, "")),
        (0, (2, 5, 0), "a2 #0 #7 #3 #5 #2", (5, 0, "01")),
        (0, (3, 5, 8), "a2 #0 #7 #3 #5 #3 #8", (5, 8, "01")),
        (6, (3, 5, 8), "a2 #6 #7 #3 #5 #3 #8", (5, 6, "02")),
        (4, (1, 5, 0), "a2 #4 #7 #3 #5 #1", (4, 4, "02")),
    ] {
        let summary = Summary { count, first_ms, last_ms };
        let plain = Header::new(KeyType::Hash, 7).with_size(3).with_expiry(expire_ms);
        let (record, bytes) = (plain.with_field_expiry(summary), golden(bytes));
        assert_eq!((record.encode(), record.field_expiry()), (bytes.clone(), summary));
        assert_eq!(KeyRecord::decode(&bytes), Ok(KeyRecord::Parts(record)));
        assert!(explain::value(Family::Metadata, &[], &bytes).is_clean());
        let (_, it) = decode_deadlines(&bytes).unwrap();
        let cause = golden(deadlines.2);
        assert_eq!((it.purge_ms(), it.gone_ms()), (deadlines.0, deadlines.1));
        assert_eq!((it.cause().encode(), Cause::decode(&cause)), (&cause[..], Ok(it.cause())));
        assert!(explain::value(Family::Expire, &[], &cause).is_clean());
    }
    let late = "8000000000000000 #1";
    for end in ["", "#0 #1", "#5 #0", "#5 #4", "#5 #3", "#5 #3 #4", "#5 #2 #8 #9", late] {
        assert!(KeyRecord::decode(&golden(&format!("a2 #0 #7 #3 {end}"))).is_err(), "{end}");
    }
    for refused in ["00", "03", "0101"] {
        assert!(Cause::decode(&golden(refused)).is_err(), "{refused}");
    }
}

#[test]
fn the_side_rows_of_a_field() {
    let time = field_expiry::encode_time(5);
    assert_eq!((&time, field_expiry::decode_time(&golden("#5"))), (&golden("#5"), Ok(5)));
    for (row, bytes, value) in
        [(Row::ByField(b"f"), "03 66", &time[..]), (Row::ByTime(5, b"f"), "04 #5 66", &[])]
    {
        let key = UserKey::new(0, "z".into()).subkey(side::version_of(7), &row.encode());
        assert_eq!(key, golden(&format!("1fdd 00000000 00000001 7a 8000000000000007 {bytes}")));
        assert_eq!(Row::decode(&golden(bytes)), Ok(row));
        let explained = explain::key(Family::Subkey, &key);
        assert_eq!(explained.find("subkey").unwrap().value, row.to_string());
        assert!(explain::value(Family::Subkey, &key, value).is_clean());
        assert!(!explain::value(Family::Subkey, &key, b"x").is_clean());
    }
    for refused in ["", "00", "04 05", "04 #0 66", "05 66"] {
        assert!(Row::decode(&golden(refused)).is_err(), "{refused}");
    }
}
