//! The internal commands by which a leader counts data of earlier releases, and what it must read
//! for them. [`neokv_encoding::count`] has the steps.
//!
//! Without a stamp a command begins the counting, and with one it finishes that. It answers 1 if it
//! had an effect.

use std::num::Wrapping;

use bytes::Bytes;
use neokv_encoding::count::{Count, Signed};
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::level::EXACT_COUNTS;
use neokv_encoding::metadata::{KeyRecord, Weight};
use neokv_encoding::slot_stats::{SlotRecord, Usage};
use neokv_engine::{KeyRange, Read, Snapshot};
use neokv_resp::Reply;

use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::number;

/// The commands that only the server proposes.
pub(crate) const COMMANDS: &[Command] = commands! { Server, level: EXACT_COUNTS;
    "countkey", -2, Write(count_key), [Write], "7.2.0", "O(1)",
        "Begin or finish the count of a collection's bytes.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("stamp").optional(), integer("correction").optional()],
        roles: &[BuildsIndex];
    "countslot", -2, Write(count_slot), [Write], "7.2.0", "O(1)",
        "Begin or finish the count of a slot's bytes and deadlines.",
        arguments: &[
            integer("slot"),
            integer("stamp").optional(),
            integer("correction").optional().multiple(),
        ],
        scope: Some(Slot(|_| None)),
        roles: &[BuildsIndex];
};

/// The most collections that scans of slots collect, and the bytes of a name that count as one.
const MAX_UNCOUNTED: usize = 1 << 16;
const NAME_BYTES: usize = 64;

/// The command that begins the count of a collection.
pub fn begin_key(key: &UserKey) -> Vec<Bytes> {
    vec!["countkey".into(), key.key.clone()]
}

/// The command that begins the count of a slot.
pub fn begin_slot(slot: u16) -> Vec<Bytes> {
    vec!["countslot".into(), slot.to_string().into()]
}

/// Turns the command that begins a count into the one that finishes it.
fn finish(mut words: Vec<Bytes>, stamp: u32, correction: &[Signed]) -> Vec<Bytes> {
    words.push(stamp.to_string().into());
    words.extend(correction.iter().map(|number| number.to_string().into()));
    words
}

/// Adds up the rows of a collection, and returns the command that finishes its count. `None` if
/// that is not in progress, or the scan `must_stop`.
///
/// # Errors
/// The rows cannot be read.
pub fn scan_key(
    snapshot: &Snapshot<'_>,
    user: &UserKey,
    must_stop: &dyn Fn() -> bool,
) -> Result<Option<Vec<Bytes>>, CommandError> {
    let Some(record) = snapshot.get(Family::Metadata, &user.metadata())? else { return Ok(None) };
    let Ok(KeyRecord::Parts(header)) = KeyRecord::decode(&record) else { return Ok(None) };
    let Count::Partial { stamp, change } = header.bytes else { return Ok(None) };
    let prefix = user.subkey_prefix(header.version);
    let mut bytes = Signed::default();
    let mut rows = snapshot.scan(Family::Subkey, KeyRange::prefix(&prefix))?;
    while let Some((row, value)) = rows.next()? {
        if must_stop() {
            return Ok(None);
        }
        let subkey = row.get(prefix.len()..).unwrap_or_default();
        bytes += Weight::of_element(header.kind, subkey, value.len());
    }
    Ok(Some(finish(begin_key(user), stamp, &[bytes - change])))
}

/// Adds up the records of a slot in a stored namespace, and returns the command that finishes its
/// count. `None` if that is not in progress, or the scan `must_stop`. It adds the collections that
/// are not counted to `uncounted`, as far as there is room.
///
/// # Errors
/// The records cannot be read.
pub fn scan_slot(
    snapshot: &Snapshot<'_>,
    slot: u16,
    namespace: u32,
    uncounted: &mut Vec<UserKey>,
    must_stop: &dyn Fn() -> bool,
) -> Result<Option<Vec<Bytes>>, CommandError> {
    let size = |user: &UserKey| 1 + user.key.len() / NAME_BYTES;
    let mut collected: usize = uncounted.iter().map(size).sum();
    let mut sum = Usage::default();
    let range = KeyRange::prefix(&key::metadata_slot_prefix(slot, namespace));
    let mut records = snapshot.scan(Family::Metadata, range)?;
    while let Some((row, record)) = records.next()? {
        if must_stop() {
            return Ok(None);
        }
        // No command can change or delete a key whose record cannot be read.
        let Ok(user) = UserKey::decode_metadata(row) else { continue };
        let usage = Usage::of_record(&user.key, record).unwrap_or_default();
        sum += usage;
        if usage.uncounted.0 != 0 && collected < MAX_UNCOUNTED {
            collected += size(&user);
            uncounted.push(user);
        }
    }
    let record = snapshot.get(Family::SlotStats, &key::slot_stats(slot, namespace))?;
    let usage = record.map(|record| SlotRecord::decode(&record)).transpose()?.map(|it| it.usage);
    let Some(Count::Partial { stamp, change }) = usage else { return Ok(None) };
    Ok(Some(finish(begin_slot(slot), stamp, &(sum - change).numbers())))
}

/// A number in a command.
fn number<T: TryFrom<i64>>(args: &Args, at: usize) -> Result<T, CommandError> {
    T::try_from(number::integer(args::get(args, at)?)?).map_err(|_| CommandError::OutOfRange)
}

fn new_stamp(tx: &mut Tx<'_>) -> u32 {
    (tx.random().next_u64() >> 32) as u32
}

fn count_key(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let user = tx.view().user_key(args::get(args, 1)?);
    // The holder of a lock will write the record that it has read. The leader tries again later.
    if tx.view().is_locked(&user)? {
        return Ok(Reply::Integer(0));
    }
    let has_effect = if args.len() == 2 {
        let stamp = new_stamp(tx);
        tx.update_count(&user, |header| header.bytes.begin(stamp))?
    } else {
        let stamp = number(args, 2)?;
        let correction = Wrapping(number(args, 3)?);
        tx.update_count(&user, |header| header.bytes.finish(stamp, correction))?
    };
    Ok(Reply::Integer(has_effect.into()))
}

fn count_slot(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let slot = number(args, 1)?;
    let has_effect = if args.len() == 2 {
        let stamp = new_stamp(tx);
        tx.update_usage(slot, |usage| usage.begin(stamp))?
    } else {
        let stamp = number(args, 2)?;
        let correction = Usage {
            bytes: Wrapping(number(args, 3)?),
            expiring: Wrapping(number(args, 4)?),
            expiring_hashes: Wrapping(number(args, 5)?),
            uncounted: Wrapping(number(args, 6)?),
        };
        tx.update_usage(slot, |usage| usage.finish(stamp, correction))?
    };
    Ok(Reply::Integer(has_effect.into()))
}

#[cfg(test)]
mod tests;
