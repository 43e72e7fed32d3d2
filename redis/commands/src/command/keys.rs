//! Keys of any type: existence, type, deletion, and one at random.
//!
//! DEL and UNLINK are the same here: both drop the key's record, in constant time whatever the key
//! holds, and compaction collects the rest.

mod random;

use neokv_resp::Reply;

pub use self::random::draw_by_weight;
use self::random::{each_reply, randomkey};
use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::keyspace::{Tx, View};

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "del", -2, Write(del), [Write], "1.0.0", "O(N) for N keys, regardless of their size",
        "Delete the given keys; returns the number deleted. Compaction frees the space.",
        keys: &[all(&[Rm, Delete])],
        arguments: &[KEYS],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        events: Some(|it| it.each_stored('g', "del")),
        overwrites: Some(|_| true);
    "unlink", -2, Write(del), [Write Fast], "4.0.0", "O(1) per key, regardless of its size",
        "Delete the given keys, exactly as DEL does.",
        keys: &[all(&[Rm, Delete])],
        arguments: &[KEYS],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        events: Some(|it| it.each_stored('g', "del")),
        overwrites: Some(|_| true);
    "exists", -2, Read(exists, Budgeted), [ReadOnly Fast], "1.0.0", "O(N) for N keys",
        "Count how many of the given keys exist; a repeated key counts each time.",
        keys: &[all(&[Ro])],
        arguments: &[KEYS],
        history: &[("3.0.3", "Accepts multiple keys.")],
        roles: &[NoTouch],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"];
    "touch", -2, Read(exists, Budgeted), [ReadOnly Fast], "3.2.1", "O(N) for N keys",
        "Count how many of the given keys exist, and mark them as used for eviction.",
        keys: &[all(&[Ro])],
        arguments: &[KEYS],
        roles: &[Touches],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"];
    "type", 2, Read(kind, Latest), [ReadOnly Fast], "1.0.0", "O(1)",
        "Return a key's data type, or 'none' if the key is missing.",
        keys: &[one(&[Ro])],
        arguments: &[KEY],
        roles: &[NoTouch];
    "randomkey", 1, Read(randomkey, Budgeted), [ReadOnly], "1.0.0",
        "O(N) for N keys in the chosen slot",
        "Pick a key name at random; nil if there is no key.",
        scope: Some(EveryRegion(each_reply)),
        tips: &["request_policy:all_shards", "nondeterministic_output"],
        roles: &[DrawsKey];
};

fn del(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let mut deleted = 0;
    for key in args::rest(args, 1) {
        deleted += u64::from(tx.delete(key)?);
    }
    Ok(Reply::count(deleted))
}

fn exists(view: &View<'_>, args: &Args) -> CommandResult {
    let mut found = 0;
    for key in args::rest(args, 1) {
        found += u64::from(view.exists(key)?);
    }
    Ok(Reply::count(found))
}

fn kind(view: &View<'_>, args: &Args) -> CommandResult {
    let header = view.type_and_expiry(args::get(args, 1)?)?;
    Ok(Reply::Simple(header.map_or("none", |(kind, _)| kind.name()).into()))
}

#[cfg(test)]
mod tests;
