//! The pops that wait for an element: BLPOP, BRPOP, BLMOVE, BRPOPLPUSH, BLMPOP, BZPOPMIN, BZPOPMAX,
//! BZMPOP.
//!
//! No handler here waits. Each checks its timeout and then does what the command does in a
//! transaction or script: it pops, or answers nil. The server waits, as [`Blocks`] describes.

#[cfg(test)]
mod tests;
mod undo;

use std::time::Duration;

use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::declare::argument::words::{KEYS, double};
use super::declare::{Argument, Blocks, Change, Undo, commands};
use super::list::{End, SIDES, ends};
use super::multi_pop::MultiPop;
use super::zset::{ENDS, MULTI_POP_COST, remove};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::keyspace::float::LongDouble;

const TIMEOUT: Argument = double("timeout");
const KEYS_AND_TIMEOUT: &[Argument] = &[KEYS, TIMEOUT];
const FRACTIONS: &[Change] = &[("6.0.0", "The timeout may have a fraction.")];
const SORTED_POP_COST: &str = "O(log(N)) for a sorted set of N members";

/// The blocking pops.
pub(crate) const COMMANDS: &[Command] = commands! { List;
    "blpop", -3, Write(blpop), [Write Blocking], "2.0.0", "O(N) for N keys given",
        "Pop the head of the first non-empty list, waiting up to the timeout for one.",
        keys: &[but_last(&[Rw, Access, Delete])],
        answers: Stored,
        blocks: waits(KeyType::List, last_timeout, Some(undo::blpop)),
        arguments: KEYS_AND_TIMEOUT,
        history: FRACTIONS,
        events: Some(|it| it.each_changed('l', "lpop"));
    "brpop", -3, Write(brpop), [Write Blocking], "2.0.0", "O(N) for N keys given",
        "Pop the tail of the first non-empty list, waiting up to the timeout for one.",
        keys: &[but_last(&[Rw, Access, Delete])],
        answers: Stored,
        blocks: waits(KeyType::List, last_timeout, Some(undo::brpop)),
        arguments: KEYS_AND_TIMEOUT,
        history: FRACTIONS,
        events: Some(|it| it.each_changed('l', "rpop"));
    "blmove", 6, Write(blmove), [Write DenyOom Blocking], "6.2.0", "O(1)",
        "Like LMOVE, but wait up to the timeout for the source to have an element.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Rw, Insert])],
        answers: Stored,
        blocks: waits(KeyType::List, |args| Some(parse_blmove(args).ok()?.1), None),
        arguments: &[
            key("source", 0), key("destination", 1),
            one_of("wherefrom", SIDES), one_of("whereto", SIDES), TIMEOUT
        ],
        events: Some(ends::move_events);
    "brpoplpush", 4, Write(brpoplpush), [Write DenyOom Blocking], "2.2.0", "O(1)",
        "Like RPOPLPUSH, but wait up to the timeout for the source to have an element.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Rw, Insert])],
        answers: Stored,
        blocks: waits(KeyType::List, last_timeout, None),
        arguments: &[key("source", 0), key("destination", 1), TIMEOUT],
        history: FRACTIONS,
        deprecated: Some(("6.2.0", "`BLMOVE source destination RIGHT LEFT timeout`")),
        events: Some(ends::move_events);
    "blmpop", -5, Write(blmpop), [Write Blocking], "7.0.0",
        "O(N+M) for N keys given and M elements popped",
        "Like LMPOP, but wait up to the timeout for one of the lists to have an element.",
        keys: &[counted_at(2, &[Rw, Access, Delete])],
        answers: Stored,
        blocks: waits(KeyType::List, blmpop_timeout, Some(undo::blmpop)),
        arguments: &[
            TIMEOUT, integer("numkeys"), KEYS, one_of("where", SIDES),
            integer("count").after("COUNT").optional()
        ],
        events: Some(|it| ends::pop_first_events(it, 2));
    "bzpopmin", -3, Write(bzpopmin), [Write Blocking Fast], "5.0.0", SORTED_POP_COST,
        "Pop the lowest member of the first non-empty sorted set, waiting up to the timeout.",
        keys: &[but_last(&[Rw, Access, Delete])],
        answers: Stored,
        group: CommandGroup::SortedSet,
        blocks: waits(KeyType::Zset, last_timeout, Some(undo::bzpop)),
        arguments: KEYS_AND_TIMEOUT,
        history: FRACTIONS,
        events: Some(|it| it.each_changed('z', "zpopmin"));
    "bzpopmax", -3, Write(bzpopmax), [Write Blocking Fast], "5.0.0", SORTED_POP_COST,
        "Pop the highest member of the first non-empty sorted set, waiting up to the timeout.",
        keys: &[but_last(&[Rw, Access, Delete])],
        answers: Stored,
        group: CommandGroup::SortedSet,
        blocks: waits(KeyType::Zset, last_timeout, Some(undo::bzpop)),
        arguments: KEYS_AND_TIMEOUT,
        history: FRACTIONS,
        events: Some(|it| it.each_changed('z', "zpopmax"));
    "bzmpop", -5, Write(bzmpop), [Write Blocking], "7.0.0", MULTI_POP_COST,
        "Like ZMPOP, but wait up to the timeout for one of the sorted sets to have a member.",
        keys: &[counted_at(2, &[Rw, Access, Delete])],
        answers: Stored,
        group: CommandGroup::SortedSet,
        blocks: waits(KeyType::Zset, bzmpop_timeout, Some(undo::bzmpop)),
        arguments: &[
            TIMEOUT, integer("numkeys"), KEYS, one_of("where", ENDS),
            integer("count").after("COUNT").optional()
        ],
        events: Some(|it| remove::pop_first_events(it, 2));
};

const fn waits(
    waits_for: KeyType,
    timeout: fn(&Args) -> Option<Duration>,
    undo: Option<Undo>,
) -> Option<Blocks> {
    Some(Blocks { undo, ..Blocks::new(waits_for, timeout) })
}

/// Reads a timeout in seconds. It is rounded up to milliseconds, so that a short one does not
/// become 0, which is forever.
fn parse_timeout(arg: &[u8]) -> Result<Duration, CommandError> {
    let seconds = LongDouble::parse(arg)
        .ok_or_else(|| CommandError::custom("ERR timeout is not a float or out of range"))?;
    match seconds.thousandths() {
        Some(ms @ 0..) => Ok(Duration::from_millis(ms.unsigned_abs())),
        None if !arg.starts_with(b"-") => Err(CommandError::custom("ERR timeout is out of range")),
        _ => Err(CommandError::custom("ERR timeout is negative")),
    }
}

fn last_timeout(args: &Args) -> Option<Duration> {
    parse_timeout(args.last()?).ok()
}

fn blmpop_timeout(args: &Args) -> Option<Duration> {
    Some(parse_multi_pop(args, End::parse).ok()?.1)
}

fn bzmpop_timeout(args: &Args) -> Option<Duration> {
    Some(parse_multi_pop(args, remove::parse_end).ok()?.1)
}

/// The keys of `name key [key ...] timeout`, if the timeout is valid.
fn keys_before_timeout(args: &Args) -> Result<&Args, CommandError> {
    let [_, keys @ .., timeout] = args else { return Err(CommandError::Syntax) };
    parse_timeout(timeout).map(|_| keys)
}

/// The two ends of BLMOVE, and its timeout.
fn parse_blmove(args: &Args) -> Result<((End, End), Duration), CommandError> {
    let [_, _, _, from, to, timeout] = args else { return Err(CommandError::Syntax) };
    Ok(((End::parse(from)?, End::parse(to)?), parse_timeout(timeout)?))
}

/// The arguments of BLMPOP or BZMPOP. The timeout stands first and is checked last.
fn parse_multi_pop<E>(
    args: &Args,
    parse_end: fn(&[u8]) -> Result<E, CommandError>,
) -> Result<(MultiPop<'_, E>, Duration), CommandError> {
    Ok((MultiPop::parse(args::rest(args, 2), parse_end)?, parse_timeout(args::get(args, 1)?)?))
}

fn blpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_element(tx, args, End::Left)
}

fn brpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_element(tx, args, End::Right)
}

fn pop_element(tx: &mut Tx<'_>, args: &Args, end: End) -> CommandResult {
    for key in keys_before_timeout(args)? {
        if let Some(list) = tx.open_existing(key, KeyType::List)? {
            let words = [key.clone()].into_iter().chain(ends::pop(tx, list, end, 1)?);
            return Ok(Reply::Array(words.map(Reply::Bulk).collect()));
        }
    }
    Ok(Reply::NilArray)
}

fn blmove(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let ((from, to), _) = parse_blmove(args)?;
    ends::move_element(tx, args, from, to)
}

fn brpoplpush(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    parse_timeout(args::get(args, 3)?)?;
    ends::rpoplpush(tx, args)
}

fn blmpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    ends::pop_first(tx, &parse_multi_pop(args, End::parse)?.0)
}

fn bzpopmin(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_member(tx, args, Direction::Forward)
}

fn bzpopmax(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    pop_member(tx, args, Direction::Reverse)
}

fn pop_member(tx: &mut Tx<'_>, args: &Args, direction: Direction) -> CommandResult {
    for key in keys_before_timeout(args)? {
        if let Some(zset) = tx.open_existing(key, KeyType::Zset)? {
            let mut reply = vec![Reply::Bulk(key.clone())];
            for (score, member) in remove::take(tx, zset, direction, 1)? {
                reply.extend([Reply::Bulk(member), Reply::Double(score)]);
            }
            return Ok(Reply::Array(reply));
        }
    }
    Ok(Reply::NilArray)
}

fn bzmpop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    remove::pop_first(tx, &parse_multi_pop(args, remove::parse_end)?.0)
}
