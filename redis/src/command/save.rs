//! SAVE, BGSAVE and LASTSAVE. A handler cannot wait, so the server runs the first two itself.

use neokv_resp::Reply;

use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult};
use crate::error::CommandError;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "bgsave", -1, session!(refuse), [Admin NoScript], "1.0.0", "O(1)",
        "Start to write a snapshot of a standalone server to dump.rdb in its data directory.",
        arguments: &[token("SCHEDULE").optional().since("3.2.2")],
        history: &[("3.2.2", "Accepts `SCHEDULE`.")],
        roles: &[SavesRdb, InBackground];
    "lastsave", 1, session!(last_save), [Loading Stale Fast], "1.0.0", "O(1)",
        "Return the Unix time at which dump.rdb was written, or else at which this node started.",
        tips: &["nondeterministic_output"],
        categories: &["@admin", "@dangerous"];
    "save", 1, session!(refuse), [Admin NoScript NoMulti], "1.0.0", "O(N) for N stored rows",
        "Write a snapshot of a standalone server to dump.rdb in its data directory.",
        roles: &[SavesRdb];
};

/// The reply on a store of a cluster.
pub(crate) const NOT_WHOLE: &str = "ERR only a standalone server can save an RDB file; for a \
    cluster, use neoctl backup create or neoctl export";

/// SAVE and BGSAVE without a server around them.
fn refuse(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom(NOT_WHOLE))
}

fn last_save(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::count(cx.host.services().admin.saves.status().saved_at))
}
