//! The keyspace as a whole: its size, and emptying it.
//!
//! FLUSHDB and FLUSHALL delete ranges, however many keys there are: one per data family, or, where
//! other namespaces have keys in the Region, one per slot ([`Tx::clear`]). They are a log entry of
//! their own in each Region: reads through the batch that deletes a range still see what was in it.
//! ASYNC and SYNC make no difference: either way the space is reclaimed by compaction.
//!
//! In the log, FLUSHDB and a plain FLUSHALL both clear one stored namespace, which is one database.
//! From format level [`APPLICATIONS`] on, the server proposes a client's FLUSHALL as `FLUSHALL
//! DATABASES <mask>`, where bit n of the decimal mask stands for database n. Only the server knows
//! which databases are the namespace's own, so [`check_flush`] refuses that form to clients.

use neokv_encoding::level::APPLICATIONS;
use neokv_resp::Reply;

use super::declare::argument::words::{one_of, token};
use super::declare::{Argument, Change, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Tx, View};
use crate::namespace::{DATABASES, in_database};
use crate::number;

/// The option of FLUSHDB and FLUSHALL.
const FLUSH_MODE: Argument =
    one_of("async", &[token("ASYNC").since("4.0.0"), token("SYNC").since("6.2.0")]).optional();
const FLUSH_MODES_ADDED: &[Change] = &[("4.0.0", "Takes `ASYNC`."), ("6.2.0", "Takes `SYNC`.")];

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "dbsize", 1, Read(dbsize, Budgeted), [ReadOnly Fast], "1.0.0", "O(1)",
        "Count the selected database's keys, including expired ones not yet cleaned up.",
        scope: Some(EveryRegion(sum)),
        tips: &["request_policy:all_shards", "response_policy:agg_sum"],
        categories: &["@keyspace"];
    "flushdb", -1, WriteAlone(flush), [Write], "1.0.0", "O(1)",
        "Delete all keys in the selected database; ASYNC and SYNC behave the same.",
        scope: Some(EveryRegion(all_ok)),
        arguments: &[FLUSH_MODE],
        history: FLUSH_MODES_ADDED,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        categories: &["@dangerous", "@keyspace"];
    "flushall", -1, WriteAlone(flush_all), [Write], "1.0.0", "O(1)",
        "Delete all keys in every database of this namespace; other namespaces are unaffected.",
        scope: Some(EveryRegion(all_ok)),
        arguments: &[FLUSH_MODE],
        history: FLUSH_MODES_ADDED,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        categories: &["@dangerous", "@keyspace"],
        roles: &[AllDatabases];
};

/// DBSIZE of one Region.
pub fn dbsize(view: &View<'_>, _: &Args) -> CommandResult {
    view.keys_in_memory(view.slots()).map_or_else(|| view.key_count(), Ok).map(Reply::count)
}

/// DBSIZE of several Regions. Each number is at most the largest integer, and so is their sum.
fn sum(replies: Vec<Reply>, _: u64) -> Reply {
    let number = |reply| if let Reply::Integer(number) = reply { number } else { 0 };
    Reply::Integer(replies.into_iter().map(number).fold(0, i64::saturating_add))
}

/// FLUSHALL of several Regions, none of which has failed.
fn all_ok(_: Vec<Reply>, _: u64) -> Reply {
    Reply::Ok
}

/// Checks the option of FLUSHDB and FLUSHALL, as a client may send them.
pub fn check_flush(args: &Args) -> Result<(), CommandError> {
    match args::rest(args, 1) {
        [] => Ok(()),
        [mode] if args::is(mode, "SYNC") || args::is(mode, "ASYNC") => Ok(()),
        _ => Err(CommandError::Syntax),
    }
}

fn flush(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    check_flush(args)?;
    tx.clear()?;
    Ok(Reply::Ok)
}

fn flush_all(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let mask = match args::rest(args, 1) {
        [word, mask] if tx.level() >= APPLICATIONS && args::is(word, "DATABASES") => mask,
        _ => return flush(tx, args),
    };
    let mask = u16::try_from(number::integer(mask)?).map_err(|_| CommandError::OutOfRange)?;
    let own = tx.view().namespace();
    let databases = (0..DATABASES).filter(|database| (mask >> database) & 1 == 1);
    let namespaces: Vec<u32> = databases.map(|database| in_database(own, database)).collect();
    tx.clear_namespaces(&namespaces)?;
    Ok(Reply::Ok)
}

#[cfg(test)]
mod tests;
