//! The locks and records of transactions that span Regions.

use bytes::Bytes;

use super::Explained;
use super::record::{Format, record};
use crate::spanning;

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
