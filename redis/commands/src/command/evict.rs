//! The internal command by which a leader evicts a key: `EVICT key fingerprint`.
//!
//! To watches, caches, indexes and the journal it is a delete like any other.

use bytes::Bytes;
use neokv_encoding::eviction::fingerprint;
use neokv_encoding::family::Family;
use neokv_encoding::level::EVICTION;
use neokv_resp::Reply;

use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::keyspace::Tx;

/// The command.
pub const EVICT: &Command = COMMANDS.first().expect("the table has one row");

/// The commands that only the server proposes.
pub(crate) const COMMANDS: &[Command] = commands! { Generic, level: EVICTION;
    "evict", 3, Write(evict), [Write Fast], "7.0.0", "O(1)",
        "Delete a key if its record is unchanged and not locked; returns 1 if it was deleted.",
        keys: &[one(&[Rm, Delete])],
        arguments: &[KEY, string("fingerprint")],
        events: Some(|it| {
            if *it.reply == Reply::Integer(1) {
                it.push('e', "evicted", &it.last_key());
            }
        });
};

/// The words that evict a key, unless its record is no longer this one.
pub fn words(key: Bytes, record: &[u8]) -> Vec<Bytes> {
    vec![Bytes::from_static(EVICT.name.as_bytes()), key, spelled(record).into()]
}

/// A record's fingerprint, as the log shows it.
fn spelled(record: &[u8]) -> String {
    format!("{:016x}", fingerprint(record))
}

fn evict(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let expected = args::get(args, 2)?;
    let view = tx.view();
    let user = view.user_key(key);
    // A client's write would wait for the lock. Here another key will do as well.
    if view.is_locked(&user)? {
        return Ok(Reply::Integer(0));
    }
    let record = view.read().get(Family::Metadata, &user.metadata())?;
    let is_unchanged = record.is_some_and(|record| spelled(&record) == *expected);
    if !is_unchanged {
        return Ok(Reply::Integer(0));
    }
    Ok(Reply::Integer(tx.delete(key)?.into()))
}

#[cfg(test)]
mod tests;
