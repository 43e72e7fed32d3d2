//! IMPORTMODE, which Redis does not have: it keeps the expired keys of a namespace from being
//! removed.
//!
//! An import that follows another server may be behind, or not running. That server may meanwhile
//! have extended a key, so only its deletions count. The mode is in the catalog, so that it holds
//! through restarts, splits and moves.

pub use neokv_commands::command::import::{CONFLICT, KEY_PREFIX, MORE, NOT_RUN, SPLIT};
pub use neokv_commands::command::import::{DELETE_EMPTY, KEEP_EMPTY, UNKNOWN_RESULT};
use neokv_resp::Reply;

use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args, catalog};
use crate::access::schema::Schema;
use crate::error::CommandError;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "importmode", -1, session!(importmode), [NoScript], "7.2.0", "O(1)",
        "Stop or resume the removal of this namespace's expired keys, or tell if it is stopped.",
        categories: &["@admin", "@dangerous"],
        arguments: &[one_of("mode", &[token("ON"), token("OFF")]).optional()];
};

/// Whether a namespace is in import mode.
pub(crate) fn is_on(schema: &Schema, namespace: u32) -> bool {
    schema.catalog().current().is_importing(namespace)
}

fn importmode(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let namespace = cx.session.namespace();
    let turns_on = match args::rest(args, 1) {
        [] => return Ok(Reply::Integer(is_on(cx.host.schema(), namespace).into())),
        [mode] if args::is(mode, "ON") => true,
        [mode] if args::is(mode, "OFF") => false,
        _ => return Err(CommandError::Syntax),
    };
    catalog::change(cx, move |catalog| {
        catalog.set_importing(namespace, turns_on);
        Ok(Reply::Ok)
    })
}
