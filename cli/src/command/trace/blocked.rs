//! Tells a command that waits for data from a store that does not answer.

use bytes::Bytes;
use neokv_inspect::Source;
use neokv_redis::command::declare::Flag;
use neokv_redis::command::table;

use crate::error::CliError;

/// Replaces the timeout of a blocking command with its cause, if the store still answers tools.
pub(super) fn explain(error: CliError, words: &[Bytes], source: &Source) -> CliError {
    let may_block = table::find(words).is_ok_and(|(_, command)| command.has(Flag::Blocking));
    let answers = || source.session.as_ref().is_some_and(|it| it.status(u64::MAX).is_ok());
    if !(may_block && error.why().contains("timed out") && answers()) {
        return error;
    }
    CliError::Missing {
        what: "the command was still waiting for data".into(),
        why: "it blocks until another client writes to its key; the trace has given it up".into(),
        hint: "write to the key first, or give the command a short timeout",
    }
}
