//! List commands that work at the ends: LPUSH, RPUSH, LPUSHX, RPUSHX, LPOP, RPOP, LMOVE, RPOPLPUSH,
//! LMPOP.

use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::key::list_subkey;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;

use super::End;
use super::elements;
use crate::command::declare::Events;
use crate::command::multi_pop::MultiPop;
use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, Tx};
use crate::number;

/// `LPUSH key element [element ...]`
pub fn lpush(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let list = tx.open_or_create(key, KeyType::List)?;
    push_all(tx, list, End::Left, args)
}

/// `RPUSH key element [element ...]`
pub fn rpush(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let list = tx.open_or_create(key, KeyType::List)?;
    push_all(tx, list, End::Right, args)
}

/// `LPUSHX key element [element ...]`
pub fn lpushx(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    push_existing(tx, End::Left, args)
}

/// `RPUSHX key element [element ...]`
pub fn rpushx(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    push_existing(tx, End::Right, args)
}

fn push_existing(tx: &mut Tx<'_>, end: End, args: &Args) -> CommandResult {
    match tx.open_existing(args::get(args, 1)?, KeyType::List)? {
        Some(list) => push_all(tx, list, end, args),
        None => Ok(Reply::Integer(0)),
    }
}

fn push_all(tx: &mut Tx<'_>, mut list: OpenKey, end: End, args: &Args) -> CommandResult {
    for element in args::rest(args, 2) {
        push(tx, &mut list, end, element)?;
    }
    let size = list.size();
    tx.store(list)?;
    Ok(Reply::count(size))
}

/// `LPOP key [count]`
pub fn lpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_command(tx, End::Left, "lpop", args)
}

/// `RPOP key [count]`
pub fn rpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_command(tx, End::Right, "rpop", args)
}

fn pop_command(tx: &mut Tx<'_>, end: End, name: &'static str, args: &Args) -> CommandResult {
    let count = match args {
        [_, _] => None,
        [_, _, count] => Some(number::positive_count(count)?),
        _ => return Err(CommandError::WrongArity(name)),
    };
    let list = tx.open_existing(args::get(args, 1)?, KeyType::List)?;
    match (list, count) {
        (None, None) => Ok(Reply::Nil),
        (None, Some(_)) => Ok(Reply::NilArray),
        (Some(list), None) => {
            Ok(pop(tx, list, end, 1)?.into_iter().next().map_or(Reply::Nil, Reply::Bulk))
        }
        (Some(list), Some(count)) => Ok(array(pop(tx, list, end, count)?)),
    }
}

/// `LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count]`
pub fn lmpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_first(tx, &MultiPop::parse(args::rest(args, 1), End::parse)?)
}

/// Pops from the first of the lists that exists, and answers as LMPOP does.
pub fn pop_first(tx: &mut Tx<'_>, request: &MultiPop<'_, End>) -> CommandResult {
    let MultiPop { keys, end, count } = *request;
    for key in keys {
        if let Some(list) = tx.open_existing(key, KeyType::List)? {
            let popped = pop(tx, list, end, count)?;
            return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), array(popped)]));
        }
    }
    Ok(Reply::NilArray)
}

/// The events of LMPOP and BLMPOP, whose count of keys has this index.
pub(crate) fn pop_first_events(it: &mut Events<'_>, at: usize) {
    let Ok(request) = MultiPop::parse(args::rest(it.args, at), End::parse) else { return };
    it.each_changed('l', if request.end == End::Left { "lpop" } else { "rpop" });
}

/// The events of LMOVE and its relatives. Those that name no ends move from right to left.
pub(crate) fn move_events(it: &mut Events<'_>) {
    let end = |at: usize| End::parse(it.args.get(at)?).ok();
    let (from, to) = end(3).zip(end(4)).unwrap_or((End::Right, End::Left));
    if matches!(it.reply, Reply::Bulk(_)) {
        it.add('l', if to == End::Left { "lpush" } else { "rpush" }, &it.last_key());
        it.always('l', if from == End::Left { "lpop" } else { "rpop" });
    }
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`
pub fn lmove(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (from, to) = (End::parse(args::get(args, 3)?)?, End::parse(args::get(args, 4)?)?);
    move_element(tx, args, from, to)
}

/// `RPOPLPUSH source destination`
pub fn rpoplpush(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    move_element(tx, args, End::Right, End::Left)
}

/// Moves an element from the list that `args[1]` names to that of `args[2]`.
pub fn move_element(tx: &mut Tx<'_>, args: &Args, from: End, to: End) -> CommandResult {
    let (source, destination) = (args::get(args, 1)?, args::get(args, 2)?);
    let Some(mut list) = tx.open_existing(source, KeyType::List)? else { return Ok(Reply::Nil) };
    if source == destination {
        // Popping first could empty the list, which would delete the key and its expiry.
        return rotate(tx, list, from, to);
    }
    let mut target = tx.open_or_create(destination, KeyType::List)?;
    let element = pop_one(tx, &mut list, from)?;
    tx.store(list)?;
    push(tx, &mut target, to, &element)?;
    tx.store(target)?;
    Ok(Reply::Bulk(element))
}

/// Moves an element within a list: nothing changes unless it goes to the other end.
fn rotate(tx: &mut Tx<'_>, mut list: OpenKey, from: End, to: End) -> CommandResult {
    if from == to || list.size() == 1 {
        return Ok(Reply::Bulk(elements::get(tx.view(), &list, outermost(&list, from)?)?));
    }
    let element = pop_one(tx, &mut list, from)?;
    push(tx, &mut list, to, &element)?;
    tx.store(list)?;
    Ok(Reply::Bulk(element))
}

/// The position of the element at one end of a list that has any.
fn outermost(list: &OpenKey, end: End) -> Result<u64, CommandError> {
    match end {
        End::Left => Ok(list.meta.positions().start),
        End::Right => elements::next_toward(End::Left, list.meta.positions().end),
    }
}

/// Adds one element. The caller saves the list.
fn push(tx: &mut Tx<'_>, list: &mut OpenKey, end: End, element: &[u8]) -> Result<(), CommandError> {
    let Range { start: head, end: tail } = list.meta.positions();
    match end {
        End::Left => {
            let head = elements::next_toward(End::Left, head)?;
            tx.replace_part(list, &list_subkey(head), element, None)?;
            elements::place(list, head, tail);
        }
        End::Right => {
            tx.replace_part(list, &list_subkey(tail), element, None)?;
            elements::place(list, head, elements::next_toward(End::Right, tail)?);
        }
    }
    Ok(())
}

/// Removes one element of a list that has any. The caller saves the list.
fn pop_one(tx: &mut Tx<'_>, list: &mut OpenKey, end: End) -> Result<Bytes, CommandError> {
    let position = outermost(list, end)?;
    let element = elements::get_end(tx.view(), list, position)?;
    tx.remove_part(list, &list_subkey(position), element.len())?;
    let Range { start: head, end: tail } = list.meta.positions();
    match end {
        End::Left => elements::place(list, position + 1, tail),
        End::Right => elements::place(list, head, position),
    }
    Ok(element)
}

/// Removes up to `count` elements and saves the list; they come out in the order in which they were
/// popped.
pub fn pop(
    tx: &mut Tx<'_>,
    mut list: OpenKey,
    end: End,
    count: u64,
) -> Result<Vec<Bytes>, CommandError> {
    let count = count.min(list.size());
    if count == 0 {
        return Ok(Vec::new());
    }
    if count == 1 {
        let element = pop_one(tx, &mut list, end)?;
        tx.store(list)?;
        return Ok(vec![element]);
    }
    let Range { start: head, end: tail } = list.meta.positions();
    let (taken, kept) = match end {
        End::Left => (head..head + count, head + count..tail),
        End::Right => (tail - count..tail, head..tail - count),
    };
    let popped = elements::read(tx.view(), &list, taken, end)?;
    elements::keep(tx, &mut list, kept)?;
    tx.store(list)?;
    Ok(popped)
}

fn array(elements: Vec<Bytes>) -> Reply {
    Reply::Array(elements.into_iter().map(Reply::Bulk).collect())
}
