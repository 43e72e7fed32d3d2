//! What a participant reads from one state of its Region: locks, records and pages.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, decode_metadata_prefix};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{
    TransactionId, lock_bounds, lock_key, locked_key, owner_of, region_lock, region_lock_prefix,
};
use neokv_engine::{Direction, KeyRange, Read};

use super::waits::slot_of_row;
use crate::error::CommandError;
use crate::keyspace::lock_index::region_locks;
use crate::namespace::in_database;
use crate::peers::rpc::{ReadRange, Records, RowPage};

/// A page ends with the row that reaches this size.
const PAGE_BYTES: usize = 256 << 10;

/// The slots of a Region, and a stored namespace.
type Place = (SlotRange, u32);

/// Fails unless a key has exactly this lock, or none. A deposed leader that has the lock has the
/// key's current rows.
fn check_holder(read: &dyn Read, key: &[u8], holder: Option<&[u8]>) -> Result<(), CommandError> {
    let may_be_locked = read.may_be_locked(slot_of_row(key));
    let lock = if may_be_locked { read.get(Family::Expire, &lock_key(key))? } else { None };
    if lock.as_deref() == holder { Ok(()) } else { Err(CommandError::Locked(Bytes::new())) }
}

/// Fails if a namespace has a Region lock. Its holder may have flushed other Regions already.
pub(super) fn check_region_unlocked(
    read: &dyn Read,
    (slots, namespace): Place,
) -> Result<(), CommandError> {
    let mut locks = region_locks(read, &region_lock_prefix(slots.start, namespace))?;
    locks.pop().map_or(Ok(()), |key| Err(CommandError::Locked(key)))
}

/// A key in any database of a namespace that another transaction has locked, and that transaction.
pub(super) fn other_lock(
    read: &dyn Read,
    (slots, namespace): Place,
    own: TransactionId,
) -> Result<Option<(Bytes, TransactionId)>, CommandError> {
    first_lock(read, slots, |stored, id| {
        id != own && in_database(stored, 0) == in_database(namespace, 0)
    })
}

/// The first lock that is chosen by its key's stored namespace and by its holder.
fn first_lock(
    read: &dyn Read,
    slots: SlotRange,
    is_chosen: impl Fn(u32, TransactionId) -> bool,
) -> Result<Option<(Bytes, TransactionId)>, CommandError> {
    let (start, end) = lock_bounds(slots);
    let mut rows = read.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward)?;
    while let Some((row, value)) = rows.next()? {
        let (key, id) = (locked_key(row).unwrap_or_default(), TransactionId::decode(value)?);
        if is_chosen(decode_metadata_prefix(key)?.1, id) {
            return Ok(Some((Bytes::copy_from_slice(key), id)));
        }
    }
    Ok(None)
}

/// Fails unless a namespace has the Region lock of this transaction, or none, and no other lock.
pub(super) fn check_all_keys(
    read: &dyn Read,
    place @ (slots, namespace): Place,
    holder: Option<&[u8]>,
) -> Result<(), CommandError> {
    let locked = || Err(CommandError::Locked(Bytes::new()));
    let Some(id) = holder.map(TransactionId::decode).transpose()? else {
        let has_lock = first_lock(read, slots, |stored, _| stored == namespace)?.is_some();
        return if has_lock { locked() } else { check_region_unlocked(read, place) };
    };
    // A deposed leader may have the Region lock, but not the writes that it has waited for.
    if other_lock(read, place, id)?.is_some() {
        return locked();
    }
    check_holder(read, &region_lock(slots.start, namespace, id), holder)
}

/// The records of the first keys, up to the one that reaches `max_bytes`.
pub(super) fn records(
    read: &dyn Read,
    (keys, holder): (&[Bytes], Option<&[u8]>),
    max_bytes: u64,
) -> Result<Records, CommandError> {
    let (mut records, mut bytes) = (Records::default(), 0);
    for key in keys {
        check_holder(read, key, holder)?;
        let record = read.get(Family::Metadata, key)?;
        let legacy = match record {
            Some(_) => None,
            None => read.get(Family::Subkey, &UserKey::decode_metadata(key)?.v1_string())?,
        };
        for (row, list) in [(record, &mut records.values), (legacy, &mut records.legacy_values)] {
            let value = row.as_deref().unwrap_or_default();
            bytes += (value.len() + size_of::<Bytes>()) as u64;
            list.push(Bytes::copy_from_slice(value));
        }
        if bytes >= max_bytes {
            break;
        }
    }
    Ok(records)
}

/// The first rows of a range.
pub(super) fn page(
    read: &dyn Read,
    call: &ReadRange,
    place: Place,
) -> Result<RowPage, CommandError> {
    let family = match call {
        ReadRange { is_of_records: true, .. } => Family::Metadata,
        ReadRange { is_of_counts: true, .. } => Family::SlotStats,
        ReadRange { is_by_score: true, .. } => Family::ZsetScore,
        _ => Family::Subkey,
    };
    let holder = call.holder.as_deref();
    if matches!(family, Family::Metadata | Family::SlotStats) {
        check_all_keys(read, place, Some(holder.ok_or(CommandError::Syntax)?))?;
    } else {
        let (prefix, name) = owner_of(family, &call.start).ok_or(CommandError::Syntax)?;
        check_holder(read, &[prefix, name].concat(), holder)?;
    }
    let direction = if call.is_reverse { Direction::Reverse } else { Direction::Forward };
    let mut rows = read.cursor(family, KeyRange::new(&*call.start, &*call.end), direction)?;
    let (mut page, mut bytes) = (RowPage::default(), 0);
    while let Some((key, value)) = rows.next()? {
        page.keys.push(Bytes::copy_from_slice(key));
        page.values.push(Bytes::copy_from_slice(value));
        bytes += key.len() + value.len();
        if bytes >= PAGE_BYTES || page.keys.len() as u64 >= call.max_rows {
            return Ok(page);
        }
    }
    Ok(RowPage { is_last: true, ..page })
}
