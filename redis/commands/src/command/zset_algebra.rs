//! Union, intersection and difference of sorted sets: ZUNION, ZINTER, ZDIFF, their STORE forms and
//! ZINTERCARD. A set is an input too, with the score 1 for every member.
//!
//! A result is gathered in memory, within the command's reply limit, before any of it is stored, so
//! the destination may be one of the inputs. ZINTERCARD gathers nothing.
//!
//! | file | job |
//! | --- | --- |
//! | `query` | reading the arguments and opening the inputs |
//! | `combine` | computing members and scores |

mod combine;
mod query;
#[cfg(test)]
mod tests;

use neokv_resp::Reply;

use self::query::{Operation, Output, Query};
use super::declare::argument::words::{integer, key, one_of, token};
use super::declare::{Argument, commands};
use super::zset::rows;
use super::{Args, Command, CommandResult, args};
use crate::keyspace::{Tx, View};

const NUMKEYS: Argument = integer("numkeys");
const DESTINATION: Argument = key("destination", 0);
const SOURCES: Argument = key("key", 1).multiple();
const WEIGHTS: Argument = integer("weight").after("WEIGHTS").optional().multiple();
const AGGREGATE: Argument =
    one_of("aggregate", &[token("SUM"), token("MIN"), token("MAX")]).after("AGGREGATE").optional();
const WITHSCORES: Argument = token("WITHSCORES").optional();

const INTER_COST: &str =
    "O(N*K)+O(M*log(M)) for K inputs, the smallest with N members, and a result of M";
const DIFF_COST: &str =
    "O(N*K)+O(M*log(M)) for K inputs, the first with N members, and a result of M";

/// The commands that combine sorted sets.
pub(crate) const COMMANDS: &[Command] = commands! { SortedSet;
    "zunion", -3, Read(zunion, Budgeted), [ReadOnly], "6.2.0",
        "O(N)+O(M*log(M)) for N members across all inputs and a result of M",
        "List the members found in any of the inputs, ordered by their combined scores.",
        keys: &[counted(&[Ro, Access])],
        arguments: &[NUMKEYS, KEYS, WEIGHTS, AGGREGATE, WITHSCORES];
    "zinter", -3, Read(zinter, Budgeted), [ReadOnly], "6.2.0", INTER_COST,
        "List the members common to all inputs, ordered by their combined scores.",
        keys: &[counted(&[Ro, Access])],
        arguments: &[NUMKEYS, KEYS, WEIGHTS, AGGREGATE, WITHSCORES];
    "zdiff", -3, Read(zdiff, Budgeted), [ReadOnly], "6.2.0", DIFF_COST,
        "List the members of the first input that are in none of the others.",
        keys: &[counted(&[Ro, Access])],
        arguments: &[NUMKEYS, KEYS, WITHSCORES];
    "zintercard", -3, Read(zintercard, Budgeted), [ReadOnly], "7.0.0",
        "O(N*K) at most, for K inputs of which the smallest has N members",
        "Count the members common to all inputs, stopping at LIMIT.",
        keys: &[counted(&[Ro, Access])],
        arguments: &[NUMKEYS, KEYS, integer("limit").after("LIMIT").optional()];
    "zunionstore", -4, Write(zunionstore), [Write DenyOom], "2.0.0",
        "O(N)+O(M log(M)) for N members across all inputs and a result of M",
        "Store the result of ZUNION in the destination key; returns its size.",
        keys: &[one(&[Ow, Update]), counted_at(2, &[Ro, Access])],
        arguments: &[DESTINATION, NUMKEYS, SOURCES, WEIGHTS, AGGREGATE],
        events: Some(|it| it.each_stored('z', "zunionstore"));
    "zinterstore", -4, Write(zinterstore), [Write DenyOom], "2.0.0", INTER_COST,
        "Store the result of ZINTER in the destination key; returns its size.",
        keys: &[one(&[Ow, Update]), counted_at(2, &[Ro, Access])],
        arguments: &[DESTINATION, NUMKEYS, SOURCES, WEIGHTS, AGGREGATE],
        events: Some(|it| it.each_stored('z', "zinterstore"));
    "zdiffstore", -4, Write(zdiffstore), [Write DenyOom], "6.2.0", DIFF_COST,
        "Store the result of ZDIFF in the destination key; returns its size.",
        keys: &[one(&[Ow, Update]), counted_at(2, &[Ro, Access])],
        arguments: &[DESTINATION, NUMKEYS, SOURCES],
        events: Some(|it| it.each_stored('z', "zdiffstore"));
};

fn zunion(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, args, "zunion", Operation::Union)
}

fn zinter(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, args, "zinter", Operation::Inter)
}

fn zdiff(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, args, "zdiff", Operation::Diff)
}

fn zintercard(view: &View<'_>, args: &Args) -> CommandResult {
    let words = args::rest(args, 1);
    let query = Query::parse(view, words, "zintercard", Operation::Inter, Output::Count)?;
    Ok(Reply::count(combine::count_common(view, &query)?))
}

fn zunionstore(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    store(tx, args, "zunionstore", Operation::Union)
}

fn zinterstore(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    store(tx, args, "zinterstore", Operation::Inter)
}

fn zdiffstore(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    store(tx, args, "zdiffstore", Operation::Diff)
}

fn list(view: &View<'_>, args: &Args, name: &str, operation: Operation) -> CommandResult {
    let query = Query::parse(view, args::rest(args, 1), name, operation, Output::List)?;
    let mut members = combine::members(view, &query)?;
    // The sort is stable, so equal scores stay ordered by name. Adding 0 makes -0 equal to 0.
    members.sort_by(|(left, _), (right, _)| (left + 0.0).total_cmp(&(right + 0.0)));
    Ok(rows::reply(members, query.with_scores))
}

fn store(tx: &mut Tx<'_>, args: &Args, name: &str, operation: Operation) -> CommandResult {
    let view = tx.view();
    let query = Query::parse(&view, args::rest(args, 2), name, operation, Output::Store)?;
    let members = combine::members(&view, &query)?;
    Ok(Reply::count(rows::store(tx, args::get(args, 1)?, members)?))
}
