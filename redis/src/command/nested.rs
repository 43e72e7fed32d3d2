//! Commands that arrive inside something else: a transaction, a script or a proxy's request.

use neokv_search::Definition;

use crate::command::declare::{Flag, Role};
use crate::command::{Args, Command, Handler, args, table};
use crate::error::CommandError;

/// The reply to a command that scripts may not call.
pub(crate) const NOT_IN_SCRIPT: &str = "ERR This Redis command is not allowed from script";

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// How the reply begins to a command that cannot follow MULTI.
pub(crate) fn not_in_transaction(name: &str) -> String {
    format!("ERR Command '{name}' not allowed inside a transaction")
}

/// Checks that a command may be queued after MULTI.
pub(crate) fn in_transaction(command: &Command) -> Result<(), CommandError> {
    if command.has(Flag::NoMulti) || command.is(Role::NotQueued) {
        return Err(CommandError::custom(not_in_transaction(command.name)));
    }
    Ok(())
}

/// Checks that a call keeps its place in a transaction. The commands on search indexes run after
/// the others have committed, so a search would see a write that follows it.
pub(crate) fn in_order(
    command: &Command,
    args: &Args,
    follows_search: bool,
) -> Result<(), CommandError> {
    let is_writing_script =
        matches!(command.handler, Handler::Evaluated) && !command.has(Flag::ReadOnly);
    let deletes_documents =
        command.is(Role::DropsIndex) && args.get(2).is_some_and(|word| args::is(word, "DD"));
    let skips_keys = command.is(Role::UsesIndexes)
        && command.has(Flag::Write)
        && Definition::parse(args::rest(args, 2)).is_ok_and(|it| it.skips_initial_scan());
    let why = if deletes_documents {
        "DD is not atomic"
    } else if skips_keys {
        "SKIPINITIALSCAN would also skip the later writes of the transaction"
    } else if follows_search && (command.is_write() || is_writing_script) {
        "the search before it would see this write; queue searches last"
    } else {
        return Ok(());
    };
    Err(CommandError::custom(format!("{}: {why}", not_in_transaction(command.name))))
}

/// Finds the command that a script calls and its position in the table, and checks that it may.
pub(crate) fn in_script(
    args: &Args,
    is_read_only: bool,
) -> Result<(usize, &'static Command), CommandError> {
    let unknown = |_| CommandError::custom("ERR Unknown Redis command called from script");
    let (position, command) = table::find(args).map_err(unknown)?;
    command.check_arity(args).map_err(|_| {
        CommandError::custom("ERR Wrong number of args calling Redis command from script")
    })?;
    if command.has(Flag::NoScript) {
        return Err(CommandError::custom(NOT_IN_SCRIPT));
    }
    if is_read_only && (command.is_write() || command.is(Role::Publishes)) {
        return Err(CommandError::custom(READ_ONLY));
    }
    Ok((position, command))
}

/// Finds a command that another store has forwarded. `None` if this release cannot run it.
pub(crate) fn from_proxy(args: &Args) -> Option<&'static Command> {
    table::find_logged(args).filter(|it| it.check_arity(args).is_ok())
}
