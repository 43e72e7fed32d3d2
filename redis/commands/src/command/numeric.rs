//! Strings as numbers: INCR and its relatives.
//!
//! Integers are 64-bit and stored in canonical decimal form; what is not in that form (`010`, ` 1`,
//! an empty string) is not an integer. INCRBYFLOAT computes in long doubles, see
//! [`crate::keyspace::float`]. The expiry of the key stays.

use neokv_resp::Reply;

use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::float::LongDouble;
use crate::keyspace::{Blob, Tx};
use crate::number;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { String;
    "incr", 2, Write(incr), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Add 1 to a counter; a missing key counts as 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY],
        events: Some(|it| it.always('$', "incrby"));
    "decr", 2, Write(decr), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Subtract 1 from a counter; a missing key counts as 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY],
        events: Some(|it| it.always('$', "incrby"));
    "incrby", 3, Write(incrby), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Add a signed integer to a counter; a missing key counts as 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, integer("increment")],
        events: Some(|it| it.always('$', "incrby"));
    "decrby", 3, Write(decrby), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Subtract a signed integer from a counter; a missing key counts as 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, integer("decrement")],
        events: Some(|it| it.always('$', "incrby"));
    "incrbyfloat", 3, Write(incrbyfloat), [Write DenyOom Fast], "2.6.0", "O(1)",
        "Add a decimal number to a counter; a missing key counts as 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, double("increment")],
        events: Some(|it| it.always('$', "incrbyfloat"));
};

fn incr(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    change(tx, args, 1)
}

fn decr(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    change(tx, args, -1)
}

fn incrby(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let by = number::integer(args::get(args, 2)?)?;
    change(tx, args, by)
}

fn decrby(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let by = number::integer(args::get(args, 2)?)?;
    change(tx, args, by.checked_neg().ok_or(CommandError::DecrementOverflow)?)
}

fn change(tx: &mut Tx<'_>, args: &Args, by: i64) -> CommandResult {
    let entry = tx.edit_string(args::get(args, 1)?)?;
    let old = match &entry.current {
        Some((Blob::Whole(value), _)) => number::integer(value)?,
        // It is longer than any number.
        Some((Blob::Chunked(_), _)) => return Err(CommandError::NotInteger),
        None => 0,
    };
    let new = old.checked_add(by).ok_or(CommandError::Overflow)?;
    tx.put_blob(&entry, new.to_string().as_bytes(), entry.expire_ms())?;
    Ok(Reply::Integer(new))
}

fn incrbyfloat(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let entry = tx.edit_string(args::get(args, 1)?)?;
    let old = match &entry.current {
        Some((Blob::Whole(value), _)) => LongDouble::parse(value).ok_or(CommandError::NotFloat)?,
        Some((Blob::Chunked(_), _)) => return Err(CommandError::NotFloat),
        None => LongDouble::ZERO,
    };
    let by = LongDouble::parse(args::get(args, 2)?).ok_or(CommandError::NotFloat)?;
    let new = old.plus(by).ok_or(CommandError::NotFinite)?.to_string();
    tx.put_blob(&entry, new.as_bytes(), entry.expire_ms())?;
    Ok(Reply::bulk(new))
}

#[cfg(test)]
mod tests;
