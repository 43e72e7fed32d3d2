//! MULTI, EXEC, DISCARD, WATCH and UNWATCH. `server::transaction` queues and runs the commands.

use neokv_resp::Reply;

use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, nested};
use crate::error::CommandError;
use crate::session::queue::Queue;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Transactions;
    "multi", 1, session!(multi), [NoScript Loading Stale Fast AllowBusy], "1.2.0", "O(1)",
        "Queue the following commands until EXEC or DISCARD.",
        roles: &[BeginsTransaction, IgnoresWrites];
    "exec", 1, session!(exec), [NoScript Loading Stale SkipSlowlog], "1.2.0",
        "Depends on what was queued",
        "Run the queued commands atomically; nil if a watched key has changed.",
        roles: &[RunsTransaction];
    "discard", 1, session!(discard), [NoScript Loading Stale Fast AllowBusy], "2.0.0",
        "O(N) for N queued commands",
        "Drop the queued commands and all watches.",
        roles: &[DiscardsTransaction];
    "watch", -2, Evaluated, [NoScript Loading Stale Fast AllowBusy], "2.2.0", "O(1) per key",
        "Make the next EXEC fail if one of these keys changes before it.",
        keys: &[all(&[Ro])],
        arguments: &[KEYS],
        roles: &[Watches];
    "unwatch", 1, session!(unwatch), [NoScript Loading Stale Fast AllowBusy], "2.2.0", "O(1)",
        "Drop all watches of this connection.";
};

fn multi(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    if cx.session.queue.is_some() {
        let text = nested::not_in_transaction("multi") + ": MULTI calls can not be nested";
        return Err(CommandError::custom(text));
    }
    cx.session.queue = Some(Queue::new(cx.session.client.reservation()));
    Ok(Reply::Ok)
}

/// The connection runs an open transaction itself, so there is none.
fn exec(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom("ERR EXEC without MULTI"))
}

fn discard(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    cx.session.queue.take().ok_or_else(|| CommandError::custom("ERR DISCARD without MULTI"))?;
    unwatch(cx, args)
}

fn unwatch(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.unwatch();
    Ok(Reply::Ok)
}
