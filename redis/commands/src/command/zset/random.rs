//! ZRANDMEMBER.

use neokv_encoding::double;
use neokv_resp::Reply;

use super::rows;
use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{View, sample};
use crate::number;

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub fn zrandmember(view: &View<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let [count, options @ ..] = args::rest(args, 2) else {
        let Some(zset) = view.open(key, rows::TYPE)? else { return Ok(Reply::Nil) };
        let drawn = sample::pick_one(view, &zset, &mut view.random())?;
        return Ok(drawn.map_or(Reply::Nil, |(member, _)| Reply::Bulk(member)));
    };
    let count = number::integer_between(count, -i64::MAX, i64::MAX)?;
    let with_scores = match options {
        [] => false,
        [option] if args::is(option, "WITHSCORES") => true,
        _ => return Err(CommandError::Syntax),
    };
    // The reply has two elements per member, and their number must fit an integer.
    if with_scores && count.abs() > i64::MAX / 2 {
        return Err(CommandError::OutOfRange);
    }
    let Some(zset) = view.open(key, rows::TYPE)? else { return Ok(Reply::Array(Vec::new())) };
    let members = sample::pick(view, &zset, count, &mut view.random())?
        .into_iter()
        .map(|(member, value)| Ok((double::decode_value(&value)?, member)))
        .collect::<Result<_, CommandError>>()?;
    Ok(rows::reply(members, with_scores))
}
