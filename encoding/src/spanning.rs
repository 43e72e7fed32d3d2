//! The locks and records of transactions that span Regions, from format level 7 on.
//!
//! Both are rows of family `expire`, after those of the journal. They are stored by slot, so
//! snapshots, splits and merges carry them like keys.
//!
//! ```text
//! lock      c0 · slot 2 · namespace 4 · key     version 1 · transaction
//! record    c1 · transaction                    version 1 · 0                      pending
//!                                               version 1 · 1 · clock 8 · change … committed
//!
//! transaction   home 2 · age 8 · coordinator 8 · number 8
//! change        length 4 · key of `metadata` · breaks watches 1 · rows 4 · row …
//! row           family 1 · length 4 · key · has value 1 [· length 4 · value]
//! ```
//!
//! From level 8 on, a **Region lock** covers all databases of a namespace in one Region, also the
//! keys that do not exist. It is the lock of a key that no client can name, in the Region's first
//! slot. A split copies it and a merge moves it, so a Region may have several.
//!
//! ```text
//! its key       slot 2 · ff ff ff ff · namespace 4 · transaction
//! ```

use std::fmt;

use bytes::{BufMut, Bytes};

use crate::error::DecodeError;
use crate::family::Family;
use crate::key::{self, UserKey};
use crate::layout::{self, Field, Reader, Result, Trace, show};
use crate::raft;
use crate::slot::SlotRange;

const LOCKS: u8 = 0xc0;
const RECORDS: u8 = 0xc1;

/// The families in which a key has rows, by their codes.
const FAMILIES: [Family; 4] = [Family::Metadata, Family::Subkey, Family::ZsetScore, Family::Expire];

const PREFIX: &Field = &Field::new("transaction prefix", "sorts after the slots and the journal")
    .show(|prefix| if prefix == LOCKS.into() { "lock".into() } else { "record".into() });
const HOME: &Field = &Field::new("home", "the slot whose Region decides it").show(show::slot);
const AGE: &Field = &Field::new("age", "when the request began; the older one wins a conflict")
    .show(|micros| show::time(micros / 1000));
const COORDINATOR: &Field = &Field::new("coordinator", "the store that has the client");
const NUMBER: &Field = &Field::new("number", "tells the attempts of that store apart");
const COMMITTED: &Field =
    &Field::new("committed", "until then, anyone may abort it").show(show::boolean);
const CLOCK: &Field = &Field::new("clock", "above every version in its rows").show(show::hlc);
const CHANGE: &Field = &Field::new("change", "what replaces the lock of one key");
const LENGTH: &Field = &Field::new("length", "number of bytes that follow");
const LOCKED: &Field = &Field::new("locked key", "slot, namespace and name");
const BREAKS: &Field =
    &Field::new("breaks watches", "whether WATCH sees a change").show(show::boolean);
const ROWS: &Field = &Field::new("rows", "none if the key was only read");
const FAMILY: &Field = &Field::new("column family", "where the row is written")
    .show(|code| family_of(code).map_or("unknown", Family::name).into());
const ROW_KEY: &Field = &Field::new("row key", "as it is stored in that column family");
const HAS_VALUE: &Field = &Field::new("has value", "if not, it is deleted").show(show::boolean);
const ROW_VALUE: &Field = &Field::new("row value", "as it is stored");

/// Names one attempt of a transaction. Older ones sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    /// When the first attempt began, in microseconds since 1970.
    pub age_us: u64,
    /// The store that runs it.
    pub coordinator: u64,
    /// Never used twice by that store.
    pub number: u64,
    /// The slot of its record.
    pub home: u16,
}

impl TransactionId {
    /// The value of its locks.
    pub fn encode(self) -> Vec<u8> {
        self.appended_to(raft::versioned(27))
    }

    /// Reads the value of a lock.
    pub fn decode(bytes: &[u8]) -> Result<TransactionId> {
        layout::decode(bytes, "lock", read_lock)
    }

    /// Whether it only holds Region locks for a flush. Those have age 0.
    pub fn is_flush(self) -> bool {
        self.age_us == 0
    }

    /// Whether it aborts a holder that is in its way. A flush is spared, as it may be half done.
    pub fn wounds(self, holder: TransactionId) -> bool {
        self < holder && !holder.is_flush()
    }

    /// The key of its record.
    pub fn record_key(self) -> Vec<u8> {
        self.appended_to(vec![RECORDS])
    }

    fn appended_to(self, mut out: Vec<u8>) -> Vec<u8> {
        out.put_u16(self.home);
        [self.age_us, self.coordinator, self.number].into_iter().for_each(|it| out.put_u64(it));
        out
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:x}", self.coordinator, self.number)
    }
}

/// The key of a lock, given the locked key's row in `metadata`.
pub fn lock_key(key: &[u8]) -> Vec<u8> {
    [&[LOCKS], key].concat()
}

/// The reverse of [`lock_key`]; `None` for any other row of family `expire`.
pub fn locked_key(row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[LOCKS])
}

/// Stands for the namespace in the key of a Region lock.
pub const REGION_LOCK: u32 = u32::MAX;

/// What the keys of a namespace's Region locks begin with, given any of its stored namespaces.
pub fn region_lock_prefix(first_slot: u16, namespace: u32) -> Vec<u8> {
    let [_database, owner @ ..] = namespace.to_be_bytes();
    [&key::metadata_slot_prefix(first_slot, REGION_LOCK)[..], &[0], &owner].concat()
}

/// The key of a transaction's Region lock, in the form of a row in `metadata`.
pub fn region_lock(first_slot: u16, namespace: u32, id: TransactionId) -> Vec<u8> {
    id.appended_to(region_lock_prefix(first_slot, namespace))
}

/// The namespace that a Region lock covers; `None` for any other key.
pub fn region_lock_namespace(key: &[u8]) -> Option<u32> {
    let [_, _, 0xff, 0xff, 0xff, 0xff, name @ ..] = key else { return None };
    let (namespace, id) = name.split_first_chunk()?;
    (id.len() == 26).then(|| u32::from_be_bytes(*namespace))
}

/// The first key of the locks of these slots, and the end of their range.
pub fn lock_bounds(slots: SlotRange) -> (Vec<u8>, Vec<u8>) {
    bounds(LOCKS, slots)
}

/// The same for the records whose homes they are.
pub fn record_bounds(slots: SlotRange) -> (Vec<u8>, Vec<u8>) {
    bounds(RECORDS, slots)
}

fn bounds(prefix: u8, slots: SlotRange) -> (Vec<u8>, Vec<u8>) {
    [slots.start, slots.end].map(|slot| [&[prefix][..], &slot.to_be_bytes()].concat()).into()
}

/// Whether a key of family `expire` is that of a lock or a record.
#[inline]
pub fn is_row(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(LOCKS | RECORDS)))
}

/// The slot and namespace, and the name, of the key that a row or a lock belongs to.
pub fn owner_of(family: Family, row: &[u8]) -> Option<(&[u8; 6], &[u8])> {
    let (prefix, rest) = row.split_first_chunk()?;
    match family {
        Family::Expire => locked_key(row)?.split_first_chunk(),
        Family::Metadata => Some((prefix, rest)),
        Family::Subkey | Family::ZsetScore => {
            let (length, rest) = rest.split_first_chunk()?;
            Some((prefix, rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?))
        }
        _ => None,
    }
}

/// Whether the value of a record is that of a committed transaction.
pub fn is_committed(record: &[u8]) -> bool {
    record.get(1) == Some(&1)
}

/// The value of a pending record.
pub fn pending_record() -> Vec<u8> {
    [raft::versioned(1), vec![0]].concat()
}

/// The key of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowKey {
    /// The lock of a key.
    Lock(UserKey),
    /// The record of a transaction.
    Record(TransactionId),
}

impl RowKey {
    /// Reads a key.
    pub fn decode(bytes: &[u8]) -> Result<RowKey> {
        layout::decode(bytes, "transaction key", read_key)
    }

    /// The slot under which it is stored.
    pub fn slot(&self) -> u16 {
        match self {
            RowKey::Lock(key) => key.slot,
            RowKey::Record(id) => id.home,
        }
    }
}

/// What a transaction writes: the value of its committed record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writes {
    /// A Region's clock must have reached this before it takes any of the changes.
    pub clock: u64,
    /// One for each locked key.
    pub changes: Vec<Change>,
}

/// What a transaction does to one locked key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The key's row in `metadata`.
    pub key: Bytes,
    /// Whether it is a change for WATCH.
    pub breaks_watches: bool,
    /// The keys and values of its rows. One without a value is deleted.
    pub rows: Vec<(Family, Bytes, Option<Bytes>)>,
}

impl Writes {
    /// The value of the record.
    ///
    /// # Panics
    /// A row is of a family without keys, or has 4 GiB.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = raft::versioned(256);
        out.put_u8(1);
        out.put_u64(self.clock);
        for Change { key, breaks_watches, rows } in &self.changes {
            put_sized(key, &mut out);
            out.put_u8((*breaks_watches).into());
            put_length(rows.len(), &mut out);
            for (family, key, value) in rows {
                let code = (0..).zip(FAMILIES).find(|(_, it)| it == family);
                let Some((code, _)) = code else { unreachable!("a key has a row in {family:?}") };
                out.put_u8(code);
                put_sized(key, &mut out);
                out.put_u8(value.is_some().into());
                value.iter().for_each(|value| put_sized(value, &mut out));
            }
        }
        out
    }

    /// Reads the value of a record; `None` if it is pending.
    pub fn decode(bytes: &Bytes) -> Result<Option<Writes>> {
        layout::decode(bytes, "transaction record", |r| read_record(r, &|it| bytes.slice_ref(it)))
    }
}

fn put_length(length: usize, out: &mut Vec<u8>) {
    let Ok(length) = u32::try_from(length) else { unreachable!("a row of {length} bytes") };
    out.put_u32(length);
}

fn put_sized(bytes: &[u8], out: &mut Vec<u8>) {
    put_length(bytes.len(), out);
    out.put_slice(bytes);
}

fn family_of(code: u64) -> Option<Family> {
    FAMILIES.get(usize::try_from(code).ok()?).copied()
}

pub(crate) fn read_key<T: Trace>(r: &mut Reader<'_, T>) -> Result<RowKey> {
    match r.u8(PREFIX)? {
        LOCKS => key::read_metadata(r).map(RowKey::Lock),
        RECORDS => read_id(r).map(RowKey::Record),
        other => Err(DecodeError::Unknown { what: PREFIX.name, value: other.into() }),
    }
}

pub(crate) fn read_lock<T: Trace>(r: &mut Reader<'_, T>) -> Result<TransactionId> {
    raft::read_version(r)?;
    read_id(r)
}

fn read_id<T: Trace>(r: &mut Reader<'_, T>) -> Result<TransactionId> {
    Ok(TransactionId {
        home: key::read_slot(r, HOME)?,
        age_us: r.u64(AGE)?,
        coordinator: r.u64(COORDINATOR)?,
        number: r.u64(NUMBER)?,
    })
}

/// Makes an owned value of some of the bytes that are being read.
type Keep<'a> = &'a dyn Fn(&[u8]) -> Bytes;

pub(crate) fn read_record<T: Trace>(
    r: &mut Reader<'_, T>,
    keep: Keep<'_>,
) -> Result<Option<Writes>> {
    raft::read_version(r)?;
    if !read_flag(r, COMMITTED)? {
        return Ok(None);
    }
    let mut writes = Writes { clock: r.counter(CLOCK)?, changes: Vec::new() };
    while r.left() > 0 {
        writes.changes.push(r.group(CHANGE, |r| read_change(r, keep))?);
    }
    Ok(Some(writes))
}

fn read_change<T: Trace>(r: &mut Reader<'_, T>, keep: Keep<'_>) -> Result<Change> {
    let key = keep(read_sized(r, LOCKED)?);
    let mut change = Change { key, breaks_watches: read_flag(r, BREAKS)?, rows: Vec::new() };
    for _ in 0..r.u32(ROWS)? {
        let family = r.tag(FAMILY, |code| family_of(code.into()))?;
        let key = keep(read_sized(r, ROW_KEY)?);
        let value = read_flag(r, HAS_VALUE)?.then(|| read_sized(r, ROW_VALUE)).transpose()?;
        change.rows.push((family, key, value.map(keep)));
    }
    Ok(change)
}

fn read_flag<T: Trace>(r: &mut Reader<'_, T>, field: &'static Field) -> Result<bool> {
    r.tag(field, |flag| (flag <= 1).then_some(flag == 1))
}

fn read_sized<'a, T: Trace>(r: &mut Reader<'a, T>, field: &'static Field) -> Result<&'a [u8]> {
    let length = r.u32(LENGTH)?;
    r.bytes(field, length as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TransactionId = TransactionId { age_us: 1, coordinator: 2, number: 3, home: 16383 };
    const ID_BYTES: &[u8] = b"\x3f\xff\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";

    #[test]
    fn a_lock_has_these_bytes() {
        let key = UserKey::new(1, "a".into());
        assert_eq!(lock_key(&key.metadata()), b"\xc0\x3c\x87\0\0\0\x01a");
        let id = TransactionId { age_us: 1, coordinator: 2, number: 3, home: 4 };
        let whole = region_lock(0x1000, 0x0300_0007, id);
        assert_eq!(whole, [&b"\x10\0\xff\xff\xff\xff\0\0\0\x07"[..], &id.encode()[1..]].concat());
        let namespaces = [&whole, &key.metadata()].map(|it| region_lock_namespace(it));
        assert_eq!(namespaces, [Some(7), None]);
        assert_eq!(RowKey::decode(&lock_key(&key.metadata())), Ok(RowKey::Lock(key)));
        assert_eq!(ID.encode(), [b"\x01", ID_BYTES].concat());
        assert_eq!(TransactionId::decode(&ID.encode()), Ok(ID));
    }

    #[test]
    fn a_record_has_these_bytes() {
        assert_eq!(ID.record_key(), [b"\xc1", ID_BYTES].concat());
        assert!(ID.record_key() < record_bounds(SlotRange::ALL).1);
        assert_eq!(pending_record(), [1, 0]);
        assert_eq!(Writes::decode(&pending_record().into()), Ok(None));

        let rows = vec![
            (Family::Subkey, "s".into(), Some("v".into())),
            (Family::Expire, "e".into(), None),
        ];
        let changes = vec![Change { key: "k".into(), breaks_watches: true, rows }];
        let writes = Writes { clock: 9, changes };
        let bytes = Bytes::from_static(
            b"\x01\x01\0\0\0\0\0\0\0\x09\0\0\0\x01k\x01\0\0\0\x02\
              \x01\0\0\0\x01s\x01\0\0\0\x01v\x03\0\0\0\x01e\0",
        );
        assert_eq!(writes.encode(), bytes);
        assert_eq!(Writes::decode(&bytes), Ok(Some(writes)));
        assert!((11..bytes.len()).all(|end| Writes::decode(&bytes.slice(..end)).is_err()));
    }
}
