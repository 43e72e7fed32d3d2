//! The locks and records of transactions that span Regions.

use bytes::Bytes;

use super::Explained;
use super::record::{Format, record};
use crate::layout::evidence;
use crate::{hlc, spanning};

const KEY: Format =
    Format { name: "transaction key", why: "a lock or a record of a transaction across Regions" };
const LOCK: Format = Format { name: "lock", why: "the transaction that holds a key" };
const RECORD: Format =
    Format { name: "transaction record", why: "whether a transaction has committed, and what" };

pub(super) fn key(bytes: &[u8]) -> Explained {
    record(&KEY, bytes, spanning::read_key).0
}

pub(super) fn value(key: &[u8], bytes: &[u8]) -> Explained {
    match spanning::locked_key(key) {
        Some(_) => record(&LOCK, bytes, spanning::read_lock).0,
        None => record(&RECORD, bytes, |r| spanning::read_record(r, &|_| Bytes::new())).0,
    }
}

/// A value whose key is unknown, if it is exactly a lock or a committed record with a likely date.
/// A pending record is too short to be recognised.
pub(super) fn keyless(bytes: &[u8]) -> Option<Explained> {
    let (mut found, date) = match record(&LOCK, bytes, spanning::read_lock) {
        (lock, Some(id)) => (lock, evidence::time(id.age_us / 1000)),
        _ => {
            let (found, writes) =
                record(&RECORD, bytes, |r| spanning::read_record(r, &|_| Bytes::new()));
            (found, evidence::time(hlc::ms(writes??.clock)))
        }
    };
    found.evidence += date;
    (date > 0).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::guess;
    use crate::spanning::{Change, TransactionId, Writes};

    const NOW_MS: u64 = 1_798_900_000_123;

    #[test]
    fn values_are_recognised_without_their_keys() {
        let id = TransactionId { age_us: NOW_MS * 1000, coordinator: 2, number: 3, home: 3300 };
        assert_eq!(guess(&id.encode())[0].what, "lock");
        assert!(keyless(&TransactionId { age_us: 5000, ..id }.encode()).is_none());

        let changes = vec![Change { key: "k".into(), ..Change::default() }];
        let writes = Writes { clock: hlc::from_ms(NOW_MS), changes };
        assert_eq!(guess(&writes.encode())[0].what, "transaction record");
    }
}
