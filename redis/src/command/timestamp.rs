//! TIMESTAMP, which Redis does not have: see [`crate::catalog::timestamps`].

use neokv_resp::Reply;

use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::access::schema::LOADING;
use crate::catalog::timestamps::MAX_COUNT;
use crate::error::CommandError;
use crate::number;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "timestamp", -1, session!(timestamp), [NoScript Stale], "7.2.0", "O(N) for N timestamps",
        "Return unique timestamps that increase across the whole cluster.",
        arguments: &[integer("count").optional()],
        tips: &["nondeterministic_output"];
};

fn timestamp(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let count = match args::rest(args, 1) {
        [] => None,
        [count] => Some(parse_count(count)?),
        _ => return Err(CommandError::WrongArity("timestamp")),
    };
    // The backup's mark may not be restored yet.
    if cx.host.schema().is_loading() {
        return Err(CommandError::custom(LOADING));
    }
    let taken = cx.host.schema().timestamps().take(count.unwrap_or(1));
    cx.session.defer(async move {
        let failed = |why| CommandError::custom(format!("TRYAGAIN no timestamp: {why}"));
        let first = taken.await.map_err(failed)?;
        // As text, because JavaScript and Lua would round these integers, and so make duplicates.
        let text = |at: u16| Reply::bulk(first.saturating_add(at.into()).to_string());
        Ok(count.map_or_else(|| text(0), |count| Reply::Array((0..count).map(text).collect())))
    })
}

fn parse_count(word: &[u8]) -> Result<u16, CommandError> {
    let count = u16::try_from(number::integer(word)?).ok();
    let out_of_range = || CommandError::custom(format!("ERR count must be 1 to {MAX_COUNT}"));
    count.filter(|count| (1..=MAX_COUNT).contains(count)).ok_or_else(out_of_range)
}
