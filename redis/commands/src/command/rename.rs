//! Giving a value another name or database: RENAME, RENAMENX, COPY and MOVE.
//!
//! All four write the value again ([`Tx::copy`]), so they cost as much as it is large, and refuse
//! one that is more than a command may write. The expiry goes with the value. A key has the same
//! slot in every database, so MOVE never leaves its Region.

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_resp::Reply;

use super::declare::{Events, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::namespace::{in_database, parse_database};

const COST: &str = "O(N) for a value of N elements or chunks";
const SAME_KEY: &str = "ERR source and destination objects are the same";

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "rename", 3, Write(rename), [Write], "1.0.0", COST,
        "Give a key another name, replacing whatever has that name.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Ow, Update])],
        arguments: &[KEY, key("newkey", 1)],
        roles: &[MayGrow],
        events: Some(|it| transfer_events(it, Some("rename_from"), "rename_to"));
    "renamenx", 3, Write(renamenx), [Write Fast], "1.0.0", COST,
        "Give a key another name, unless that name is taken.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Ow, Insert])],
        arguments: &[KEY, key("newkey", 1)],
        history: &[("3.2.0", "Answers 0 if both names are equal.")],
        roles: &[MayGrow],
        events: Some(|it| transfer_events(it, Some("rename_from"), "rename_to"));
    "copy", -3, Write(copy), [Write DenyOom], "6.2.0", COST,
        "Duplicate a value and its expiry under another name or in another database.",
        keys: &[one(&[Ro, Access]), at(2, &[Ow, Update])],
        database: Some(copy_database),
        arguments: &[
            key("source", 0),
            key("destination", 1),
            integer("destination-db").after("DB").optional(),
            token("REPLACE").optional(),
        ],
        events: Some(|it| transfer_events(it, None, "copy_to"));
    "move", 3, Write(move_key), [Write Fast], "1.0.0", COST,
        "Transfer a key to a database that has no key of this name.",
        keys: &[one(&[Rw, Access, Update])],
        database: Some(|_| Some(2)),
        arguments: &[KEY, integer("db")],
        events: Some(|it| transfer_events(it, Some("move_from"), "move_to")),
        roles: &[MayGrow, NotInCluster];
};

fn rename(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (source, target) = names(tx, args)?;
    if *source != target.key {
        transfer(tx, source, &target)?;
    }
    Ok(Reply::Ok)
}

fn renamenx(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (source, target) = names(tx, args)?;
    let renamed = is_free(tx, &target)? && transfer(tx, source, &target)?;
    Ok(Reply::Integer(renamed.into()))
}

/// The old name, which must exist, and the new one.
fn names<'a>(tx: &Tx<'_>, args: &'a Args) -> Result<(&'a Bytes, UserKey), CommandError> {
    let (view, source) = (tx.view(), args::get(args, 1)?);
    if !view.exists(source)? {
        return Err(CommandError::NoSuchKey);
    }
    Ok((source, view.user_key(args::get(args, 2)?)))
}

fn move_key(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (key, database) = (args::get(args, 1)?, parse_database(args::get(args, 2)?)?);
    let target = other_key(tx, key, key, Some(database))?;
    let moved = is_free(tx, &target)? && transfer(tx, key, &target)?;
    Ok(Reply::Integer(moved.into()))
}

/// A value has gone to another key or database. Its target is new even if it replaces a key.
fn transfer_events(it: &mut Events<'_>, from: Option<&'static str>, to: &'static str) {
    let Some(target) = it.changed.iter().copied().find(|key| **key != it.key) else { return };
    it.push('n', "new", target);
    from.inspect(|from| it.push('g', from, &it.key.clone()));
    it.push('g', to, target);
}

/// The options of COPY.
#[derive(Default)]
struct CopyOptions {
    /// The last database that is named, and the index of that argument.
    database: Option<(u8, usize)>,
    replace: bool,
}

impl CopyOptions {
    fn parse(args: &Args) -> Result<CopyOptions, CommandError> {
        let mut options = CopyOptions::default();
        let mut words = args.iter().enumerate().skip(3);
        while let Some((_, word)) = words.next() {
            if args::is(word, "REPLACE") {
                options.replace = true;
            } else if args::is(word, "DB") {
                let (at, database) = words.next().ok_or(CommandError::Syntax)?;
                options.database = Some((parse_database(database)?, at));
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

/// Invalid options name no database: the handler reports the first mistake among them.
fn copy_database(args: &Args) -> Option<usize> {
    CopyOptions::parse(args).ok()?.database.map(|(_, at)| at)
}

fn copy(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let CopyOptions { database, replace } = CopyOptions::parse(args)?;
    let (source, name) = (args::get(args, 1)?, args::get(args, 2)?);
    let target = other_key(tx, source, name, database.map(|(database, _)| database))?;
    let copied = (replace || is_free(tx, &target)?) && tx.copy(source, &target)?;
    Ok(Reply::Integer(copied.into()))
}

/// The key `name` of a database, by default the command's own. It must not be `source`.
fn other_key(
    tx: &Tx<'_>,
    source: &Bytes,
    name: &Bytes,
    database: Option<u8>,
) -> Result<UserKey, CommandError> {
    let own = tx.view().namespace();
    let namespace = database.map_or(own, |database| in_database(own, database));
    if namespace == own && name == source {
        return Err(CommandError::custom(SAME_KEY));
    }
    Ok(UserKey::new(namespace, name.clone()))
}

fn is_free(tx: &Tx<'_>, key: &UserKey) -> Result<bool, CommandError> {
    Ok(!tx.view().in_namespace(key.namespace).exists(&key.key)?)
}

/// Copies a key and deletes it. False if there is none.
fn transfer(tx: &mut Tx<'_>, source: &Bytes, target: &UserKey) -> Result<bool, CommandError> {
    Ok(tx.copy(source, target)? && tx.delete(source)?)
}

#[cfg(test)]
mod tests;
