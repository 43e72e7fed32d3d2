//! IMPORTAPPLY, with which `neoctl import --follow` applies the writes of another server.
//!
//! ```text
//! IMPORTAPPLY key expected new end-slot [database count word …] …
//! ```
//!
//! If the string `key` is `expected`, it becomes `new`, and the commands run: all of them or none.
//! An empty string stands for a missing key. So a position is stored with the writes that lead to
//! it, and a request that is sent twice, or by a tool that has been replaced, has no effect.
//!
//! As on a Redis replica, the commands see no key or field as expired. Their source was ahead in
//! time when it ran them, and sends a deletion for whatever has expired there.
//!
//! | reply | meaning |
//! | --- | --- |
//! | `OK` | the key is `new`, by this request or an earlier one |
//! | `conflict`, 0 or 1 | the key is missing (0), or is something else (1) |
//! | `split`, slot | the Region ends at this slot, before `end-slot` |
//! | `more`, slot | a flush has stopped at this slot; the key is unchanged |
//!
//! A flush is written `FLUSHDB first-slot end-slot limit`, because a master of a cluster flushes
//! only its own slots. It deletes at most `limit` keys, and spares those of positions.

use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use neokv_encoding::key::{UserKey, slot_bounds};
use neokv_encoding::level;
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_engine::KeyRange;
use neokv_resp::Reply;

use super::declare::keys::keys;
use super::declare::{CommandTable, Role, commands};
use super::json::splice;
use super::table::{self, Index};
use super::{Args, Command, CommandResult, Handler, args};
use crate::error::{CommandError, shown};
use crate::keyspace::Tx;
use crate::keyspace::journal::Rule;
use crate::namespace::{in_database, parse_database};
use crate::number;

/// How the names of position keys begin.
pub const KEY_PREFIX: &str = crate::keyspace::journal::POSITION_PREFIX;

/// The first word of the reply if the key is not as expected.
pub const CONFLICT: &str = "conflict";
/// The first word of the reply if the Region ends before `end-slot`.
pub const SPLIT: &str = "split";
/// The first word of the reply if a flush has left keys.
pub const MORE: &str = "more";

/// How the error ends for a command that the server cannot import.
pub const NOT_RUN: &str = "is not a write that an import can run";

/// How the error begins for a JSON write that may have had another result on its source.
pub const UNKNOWN_RESULT: &str = "ERR the result depends on the source's JSON module";

/// The word after the path of an imported JSON.DEL whose source keeps an emptied document.
pub const KEEP_EMPTY: &str = "KEEPEMPTY";
/// The same for a source that deletes its key.
pub const DELETE_EMPTY: &str = "DELEMPTY";

/// Words before the first command.
const HEAD_WORDS: usize = 5;

/// A flush stops once the names of its keys have this many bytes.
const FLUSH_BYTES: usize = 1 << 20;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "importapply", -5, Write(importapply), [Write DenyOom NoScript], "7.2.0",
        "Depends on the commands",
        "Run the writes of another server atomically, if a position key has the expected value.",
        keys: &[one(&[Rw, Update]).note("The commands may write any key of its Region")],
        categories: &["@admin", "@dangerous"],
        arguments: &[
            KEY,
            string("expected"),
            string("new"),
            integer("end-slot"),
            string("word").optional().multiple(),
        ],
        // It names many, which the server finds by its role.
        database: Some(|_| None),
        roles: &[Imports, NotQueued],
        is_leader_only: Some(has_leader_only),
        events: Some(|_| ());
};

/// The data commands that a client may send.
static ALLOWED: LazyLock<Index> = LazyLock::new(|| Index::of(table::for_clients()));

/// Those, and what the leader logs in their place.
static LOGGED: LazyLock<Index> =
    LazyLock::new(|| Index::of(table::for_clients().chain(splice::COMMANDS)));

impl Command {
    /// Whether it runs other commands for an import. Cheap for plain reads and writes.
    #[inline]
    pub fn is_import(&self) -> bool {
        self.database.is_some() && self.is(Role::Imports)
    }

    /// How many positions of its entry, and so versions, a call of this many words takes.
    #[inline]
    pub(crate) fn positions(&self, words: usize) -> u64 {
        // Each command of an import takes at least three words.
        if self.is_import() { (words as u64 / 3).max(1) } else { 1 }
    }
}

/// One command inside an IMPORTAPPLY.
pub struct Inner {
    /// The index of the word that names its database.
    pub database: usize,
    /// What it is.
    pub command: &'static Command,
    /// The indexes of its words.
    pub words: Range<usize>,
}

/// Finds the commands of an IMPORTAPPLY.
///
/// # Errors
/// A count is wrong, or a command is not a write that an import may run.
pub fn inner_commands(args: &Args) -> Result<Vec<Inner>, CommandError> {
    find_commands(&ALLOWED, args, level::MAX)
}

/// The same for an IMPORTAPPLY that may be out of the log.
pub(crate) fn logged_commands(args: &Args) -> Result<Vec<Inner>, CommandError> {
    find_commands(&LOGGED, args, level::MAX)
}

fn has_leader_only(args: &Args) -> bool {
    let is_it = |it: Inner| args.get(it.words).is_some_and(|call| it.command.is_leader_only(call));
    logged_commands(args).unwrap_or_default().into_iter().any(is_it)
}

fn find_commands(table: &Index, args: &Args, active: u32) -> Result<Vec<Inner>, CommandError> {
    let (mut found, mut database) = (Vec::new(), HEAD_WORDS);
    while database < args.len() {
        let count = number::positive_count(args::get(args, database + 1)?)?;
        let first = database + 2;
        let end = usize::try_from(count).ok().and_then(|count| first.checked_add(count));
        let words = first..end.ok_or(CommandError::Syntax)?;
        let call = args.get(words.clone()).ok_or(CommandError::Syntax)?;
        let name = call.first().ok_or(CommandError::Syntax)?;
        let command = table.find(call).ok().map(|(_, command)| command);
        let command = command.filter(|it| it.is_write() && !it.is_import());
        // An earlier release lacks a later command, and refuses the import before any of it runs.
        let command = command.filter(|it| it.level <= active);
        let refused = || format!("ERR '{}' {NOT_RUN}", shown(name));
        let command = command.ok_or_else(|| CommandError::custom(refused()))?;
        found.push(Inner { database, command, words: words.clone() });
        database = words.end;
    }
    Ok(found)
}

fn importapply(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let [_, key, expected, new, end, ..] = args else { return Err(CommandError::Syntax) };
    let (end, commands) = (slot(end)?, find_commands(&LOGGED, args, tx.level())?);
    let (own, slots) = (tx.view().namespace(), tx.view().slots());
    let stored = tx.view().string(key)?.map(|(value, _)| value).unwrap_or_default();
    if stored != *expected {
        let conflict = || declined(CONFLICT, u16::from(!stored.is_empty()));
        return Ok(if stored == *new { Reply::Ok } else { conflict() });
    }
    if slots.end < end {
        return Ok(declined(SPLIT, slots.end));
    }
    tx.log_instead("importapply", args.iter().take(HEAD_WORDS).skip(1).cloned());
    for Inner { database, command, words } in commands {
        let database = args::get(args, database)?;
        tx.begin_imported(in_database(own, parse_database(database)?));
        let words = args.get(words).unwrap_or_default();
        match run_and_log(tx, database, command, words) {
            Ok(None) => {}
            Ok(Some(next)) => return Ok(declined(MORE, next)),
            Err(error @ (CommandError::LimitExceeded | CommandError::Locked(_))) => {
                return Err(error);
            }
            Err(error) if error.is_fault() => return Err(error),
            Err(error) => {
                return Err(CommandError::custom(format!(
                    "ERR '{}' failed: {error}",
                    command.name
                )));
            }
        }
    }
    tx.end_imported(own);
    if new.is_empty() {
        tx.delete(key)?;
    } else if new != expected {
        tx.set_string(key, new, 0)?;
    }
    Ok(Reply::Ok)
}

/// Like [`run`]. On the leader, it adds the command or its replacement to the import's own.
fn run_and_log(
    tx: &mut Tx<'_>,
    database: &Bytes,
    command: &Command,
    words: &Args,
) -> Result<Option<u16>, CommandError> {
    let slots = tx.view().slots();
    let Some(mut import) = tx.replacement.take() else { return run(tx, command, words, slots) };
    tx.replacement = command.is_leader_only(words).then(Vec::new);
    let result = run(tx, command, words, slots);
    // One that has written nothing keeps its place, so that those after it keep their versions.
    tx.log_instead(splice::NAME, []);
    let logged = tx.replacement.take().unwrap_or_else(|| words.to_vec());
    import.extend([database.clone(), logged.len().to_string().into()]);
    import.extend(logged);
    tx.replacement = Some(import);
    result
}

/// Runs one command. Returns the slot at which a flush has stopped early.
fn run(
    tx: &mut Tx<'_>,
    command: &Command,
    words: &Args,
    slots: SlotRange,
) -> Result<Option<u16>, CommandError> {
    command.check_level(tx.level())?;
    command.check_arity(words)?;
    let Handler::Write(handler) = command.handler else { return flush(tx, words, slots) };
    if slots != SlotRange::ALL && !keys(command.keys, words).all(|it| slots.contains(slot_of(it))) {
        return Err(other_region());
    }
    let result = tx.run(|tx| handler(tx, words));
    command.record(tx, words, result).map(|_| None)
}

fn flush(tx: &mut Tx<'_>, words: &Args, slots: SlotRange) -> Result<Option<u16>, CommandError> {
    let [_, first, end, limit] = words else { return Err(CommandError::Syntax) };
    let range = SlotRange { start: slot(first)?, end: slot(end)? };
    if range.start < slots.start || range.end > slots.end || range.start >= range.end {
        return Err(other_region());
    }
    let (limit, (start, end)) = (number::positive_count(limit)?, slot_bounds(range));
    let (mut names, mut bytes, mut next) = (Vec::<Bytes>::new(), 0, None);
    tx.view().each_record(KeyRange::new(start, end), |row, _| {
        let found = UserKey::decode_metadata(row)?;
        if found.key.starts_with(KEY_PREFIX.as_bytes()) {
            return Ok(true);
        }
        if names.len() as u64 >= limit || bytes >= FLUSH_BYTES {
            next = Some(found.slot);
            return Ok(false);
        }
        bytes += row.len();
        names.push(found.key);
        Ok(true)
    })?;
    names.iter().try_for_each(|name| tx.delete(name).map(drop))?;
    tx.record(Rule::Rows, "flushdb", words).map(|()| next)
}

/// A slot, or the end of the last one.
fn slot(word: &[u8]) -> Result<u16, CommandError> {
    let slot = number::integer_between(word, 0, SLOTS.into())?;
    u16::try_from(slot).map_err(|_| CommandError::OutOfRange)
}

fn declined(why: &'static str, number: u16) -> Reply {
    Reply::Array(vec![Reply::simple(why), Reply::Integer(number.into())])
}

fn other_region() -> CommandError {
    CommandError::custom("CROSSSLOT its keys are not all in the Region of the position key")
}

#[cfg(test)]
mod tests;
