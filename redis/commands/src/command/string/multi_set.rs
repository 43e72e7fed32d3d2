//! MSETEX of Valkey 9.1: several strings with one condition and one expiry.

use std::ops::Range;

use neokv_resp::{Reply, parse_integer};

use super::{SetOptions, store};
use crate::command::declare::{Events, commands};
use crate::command::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;

/// MSETEX.
pub(crate) const COMMANDS: &[Command] = commands! { String;
    "msetex", -4, Write(msetex), [Write DenyOom], "9.1.0", "O(N) for N keys",
        "Write several strings with one expiry, optionally only if none or all of the keys exist.",
        keys: &[unknown(&[Ow, Update]).note("`numkeys` counts the pairs of a key and a value.")],
        arguments: &[
            integer("numkeys"), block("key_value", &[KEY, string("value")]).multiple(),
            one_of("condition", &[token("NX"), token("XX")]).optional(),
            one_of("expiration", &[
                integer("seconds").after("EX"), integer("milliseconds").after("PX"),
                unix_time("unix-time-seconds").after("EXAT"),
                unix_time("unix-time-milliseconds").after("PXAT"), token("KEEPTTL")
            ]).optional()
        ],
        events: Some(events),
        find_keys: Some(|args| Some((pair_indexes(args).ok()?, 2)));
};

/// Where the keys and values are, according to `numkeys`.
fn pair_indexes(args: &Args) -> Result<Range<usize>, CommandError> {
    let count = parse_integer(args::get(args, 1)?).filter(|it| (1..=i32::MAX.into()).contains(it));
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count =
        count.ok_or_else(|| CommandError::custom("ERR invalid numkeys value or out of range"))?;
    Ok(2..count.saturating_add(1).saturating_mul(2))
}

/// The keys and values in turn, and the options.
fn parse(args: &Args) -> Result<(&Args, SetOptions<'_>), CommandError> {
    let indexes = pair_indexes(args)?;
    let pairs = args.get(indexes.clone()).ok_or(CommandError::Syntax)?;
    let options = SetOptions::parse(args::rest(args, indexes.end), true)?;
    if options.get || options.comparison.is_some() {
        return Err(CommandError::Syntax);
    }
    Ok((pairs, options))
}

fn msetex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (pairs, options) = parse(args)?;
    let expire_ms = options.instant(tx, "msetex")?;
    if options.only_absent || options.only_present {
        for (key, _) in args::pairs(pairs, 0) {
            if tx.view().exists(key)? != options.only_present {
                return Ok(Reply::Integer(0));
            }
        }
    }
    for (key, value) in args::pairs(pairs, 0) {
        let kept =
            if options.keep { tx.view().type_and_expiry(key)?.map(|(_, ms)| ms) } else { None };
        store(tx, key, value, expire_ms.or(kept).unwrap_or(0))?;
    }
    Ok(Reply::Integer(1))
}

fn events(it: &mut Events<'_>) {
    let expires = parse(it.args).is_ok_and(|(_, options)| options.expiry.is_some());
    for key in it.changed.clone() {
        it.add_stored('$', "set", key);
        if expires && it.exists(key) {
            it.push('g', "expire", key);
        }
    }
}
