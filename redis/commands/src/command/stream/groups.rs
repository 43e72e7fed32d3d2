//! XGROUP: creating, moving and deleting consumer groups and their consumers.

use neokv_encoding::stream::{Group, Subkey};
use neokv_resp::Reply;

use super::open_group::{OpenGroup, step};
use super::open_stream::OpenStream;
use super::parse::{self, refusal};
use crate::command::args::{self, is};
use crate::command::declare::words::{integer, named_token, one_of, string};
use crate::command::declare::{Argument, commands};
use crate::command::{Args, Command, CommandResult};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::number;

const POSITION: Argument = one_of("id", &[string("id"), named_token("new_id", "$")]);
const ENTRIES_READ: Argument = integer("entries_read").after("ENTRIESREAD").optional();

const NO_KEY: CommandError = refusal(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
     the MKSTREAM option to create an empty stream automatically.",
);

pub(super) const SUBCOMMANDS: &[Command] = commands! { Stream;
    "xgroup|create", -5, Write(create), [Write DenyOom], "5.0.0", "O(1)",
        "Add a consumer group that reads the entries after an id.",
        keys: &[at(2, &[Rw, Insert])],
        arguments: &[
            KEY, string("groupname"), POSITION, token("MKSTREAM").optional(), ENTRIES_READ
        ],
        history: &[("7.0.0", "Accepts `ENTRIESREAD`.")],
        help: &[
            "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]",
            "    Adds a group that reads after the id. MKSTREAM creates a missing stream.",
        ],
        events: Some(|it| it.always('t', "xgroup-create"));
    "xgroup|setid", -5, Write(setid), [Write], "5.0.0", "O(1)",
        "Move a consumer group to another position in its stream.",
        keys: &[at(2, &[Rw, Update])],
        arguments: &[KEY, string("groupname"), POSITION, ENTRIES_READ],
        history: &[("7.0.0", "Accepts `ENTRIESREAD`.")],
        help: &["SETID key group id|$ [ENTRIESREAD count]", "    Moves the group to the id."],
        events: Some(|it| it.always('t', "xgroup-setid"));
    "xgroup|destroy", 4, Write(destroy), [Write], "5.0.0",
        "O(N) for N pending entries and consumers",
        "Delete a consumer group with its consumers and pending entries.",
        keys: &[at(2, &[Rw, Delete])],
        arguments: &[KEY, string("groupname")],
        help: &["DESTROY key group", "    Deletes the group, its consumers and pending entries."],
        events: Some(|it| it.if_counted('t', "xgroup-destroy"));
    "xgroup|createconsumer", 5, Write(create_consumer), [Write DenyOom], "6.2.0", "O(1)",
        "Add a consumer to a group; returns 0 if it is already there.",
        keys: &[at(2, &[Rw, Insert])],
        arguments: &[KEY, string("groupname"), string("consumername")],
        help: &["CREATECONSUMER key group consumer", "    Adds a consumer to the group."],
        events: Some(|it| it.if_counted('t', "xgroup-createconsumer"));
    "xgroup|delconsumer", 5, Write(delete_consumer), [Write], "5.0.0",
        "O(1) per pending entry of the consumer",
        "Remove a consumer from a group; returns how many pending entries it had.",
        keys: &[at(2, &[Rw, Delete])],
        arguments: &[KEY, string("groupname"), string("consumername")],
        help: &["DELCONSUMER key group consumer", "    Deletes a consumer and what it owns."],
        events: Some(|it| it.when(it.has_signals, 't', "xgroup-delconsumer"));
    "xgroup|help", 2, Read(super::help, Latest), [Loading Stale], "5.0.0", "O(1)",
        "List the subcommands of XGROUP.",
        scope: Some(Slot(|_| None));
};

/// The options of CREATE and SETID: whether MKSTREAM is among them, and ENTRIESREAD.
fn options(args: &Args, is_create: bool) -> Result<(bool, Option<u64>), CommandError> {
    let (mut words, mut makes_stream, mut entries_read) = (args::rest(args, 5), false, None);
    loop {
        words = match words {
            [] => return Ok((makes_stream, entries_read)),
            [name, rest @ ..] if is_create && is(name, "MKSTREAM") => {
                makes_stream = true;
                rest
            }
            [name, read, rest @ ..] if is(name, "ENTRIESREAD") => {
                entries_read = match number::integer(read)? {
                    ..-1 => {
                        return Err(refusal("ERR value for ENTRIESREAD must be positive or -1"));
                    }
                    read => u64::try_from(read).ok(),
                };
                rest
            }
            _ => return Err(parse::subcommand_syntax("XGROUP", args)),
        }
    }
}

fn create(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let [_, _, key, name, id, rest @ ..] = args else { return Err(CommandError::Syntax) };
    let (makes_stream, entries_read) = options(args, true)?;
    let mut stream = match OpenStream::find(&tx.view(), key)? {
        Some(stream) => {
            tx.spare_watches();
            stream
        }
        None if makes_stream => OpenStream::create(tx, key)?,
        None => return Err(NO_KEY),
    };
    if rest.len() > 3 {
        return Err(parse::subcommand_syntax("XGROUP", args));
    }
    let last_delivered = if id == "$" { stream.last_id() } else { parse::id(id)? };
    if OpenGroup::find(&tx.view(), &stream, name)?.is_some() {
        return Err(refusal("BUSYGROUP Consumer Group name already exists"));
    }
    let group = Group { last_delivered, entries_read, ..Group::default() };
    tx.put_part(&stream.rows, &Subkey::Group(name).encode(), &group.encode())?;
    step(&mut stream.state.groups, 1)?;
    stream.save(tx)?;
    Ok(Reply::Ok)
}

/// Runs `change` on the group that the arguments name, and saves it.
fn with_group(
    tx: &mut Tx<'_>,
    args: &Args,
    change: impl FnOnce(&mut Tx<'_>, &OpenStream, &mut OpenGroup<'_>) -> CommandResult,
) -> CommandResult {
    tx.spare_watches();
    let (key, name) = (args::get(args, 2)?, args::get(args, 3)?);
    let stream = OpenStream::find(&tx.view(), key)?.ok_or(NO_KEY)?;
    let group = OpenGroup::find(&tx.view(), &stream, name)?;
    let mut group = group.ok_or_else(|| parse::no_group(key, name))?;
    let reply = change(tx, &stream, &mut group)?;
    group.save(tx)?;
    Ok(reply)
}

fn setid(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (id, (_, entries_read)) = (args::get(args, 4)?, options(args, false)?);
    with_group(tx, args, |_, stream, group| {
        if args.len() > 7 {
            return Err(parse::subcommand_syntax("XGROUP", args));
        }
        group.row.last_delivered = if id == "$" { stream.last_id() } else { parse::bound(id, 0)? };
        group.row.entries_read = entries_read;
        Ok(Reply::Ok)
    })
}

fn destroy(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    tx.spare_watches();
    let mut stream = OpenStream::find(&tx.view(), args::get(args, 2)?)?.ok_or(NO_KEY)?;
    let Some(group) = OpenGroup::find(&tx.view(), &stream, args::get(args, 3)?)? else {
        return Ok(Reply::Integer(0));
    };
    group.destroy(tx)?;
    step(&mut stream.state.groups, -1)?;
    stream.save(tx)?;
    Ok(Reply::Integer(1))
}

fn create_consumer(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let name = args::get(args, 4)?;
    with_group(tx, args, |tx, _, group| {
        let is_new = group.consumer(&tx.view(), name)?.is_none();
        if is_new {
            group.touch(&tx.view(), name, false)?;
        }
        Ok(Reply::Integer(is_new.into()))
    })
}

fn delete_consumer(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let name = args::get(args, 4)?;
    with_group(tx, args, |tx, _, group| {
        let Some(consumer) = group.consumer(&tx.view(), name)? else {
            return Ok(Reply::Integer(0));
        };
        group.dismiss(tx, name)?;
        Ok(Reply::count(consumer.pending))
    })
}
