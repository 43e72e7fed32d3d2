//! Sending a batch, and what becomes of the writes that the target refuses.
//!
//! | refused | remedy |
//! | --- | --- |
//! | a batch | its halves are sent |
//! | a transaction | its commands are sent one by one, if one of the next rows applies |
//! | a command that is too large, or has an unknown option | its keys are copied again |
//! | a JSON write whose result depends on the source's module | its keys are copied again |
//! | any command, with `--skip-unsupported` | it is left out and listed |

use neokv_redis::command::import::{NOT_RUN, UNKNOWN_RESULT};
use neokv_redis::error::CommandError;

use super::super::record::Mark;
use super::super::target::{ACROSS_REGIONS, Write, unusable};
use super::super::unapplied;
use super::{Applier, MAX_WORDS, journal};
use crate::error::MigrateError;

/// A server closes the connection at a request above 1/16 of its memory, so larger commands than
/// this are not even tried if their keys can be copied.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// Why the target has refused writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Size,
    Syntax,
    /// The command may have had another result on the source.
    UnknownResult,
    /// Anything else about one of the commands.
    Command,
    /// Something that says nothing about them, such as a full disk or a missing permission.
    Target,
}

impl Cause {
    pub(super) fn of(why: &str) -> Cause {
        let failure = why.strip_prefix("ERR '").and_then(|rest| rest.split_once("' failed: "));
        match failure {
            Some((_, error)) if error == CommandError::Syntax.to_string() => Cause::Syntax,
            Some((_, error)) if error.starts_with(UNKNOWN_RESULT) => Cause::UnknownResult,
            Some(_) => Cause::Command,
            None if why == CommandError::LimitExceeded.to_string() => Cause::Size,
            None if why.contains(ACROSS_REGIONS) || why.ends_with(NOT_RUN) => Cause::Command,
            None => Cause::Target,
        }
    }
}

impl Applier<'_> {
    /// Applies writes, and moves all positions to `goal`. If one fails, all before it are applied.
    pub(super) fn apply(
        &mut self,
        writes: &mut [Write],
        buffer: &[u8],
        goal: Mark,
    ) -> Result<(), MigrateError> {
        let Some(why) = self.attempt(writes, buffer, goal)? else { return Ok(()) };
        // Halving isolates the write that fails, or finds a size that the target takes.
        let middle = writes.get(writes.len() / 2).map_or(goal.offset, |it| it.mark.offset);
        let at = match writes.partition_point(|write| write.mark.offset < middle) {
            0 => writes.partition_point(|write| write.mark.offset <= middle),
            at => at,
        };
        let (before, after) = writes.split_at_mut(at);
        let Some(mark) = before.last().filter(|_| !after.is_empty()).map(|it| it.mark) else {
            return self.remedy((writes, buffer, goal), &why);
        };
        self.apply(before, buffer, mark)?;
        self.apply(after, buffer, goal)
    }

    /// Sends the writes at once. Returns why they were refused, if they were.
    fn attempt(
        &mut self,
        writes: &[Write],
        buffer: &[u8],
        goal: Mark,
    ) -> Result<Option<String>, MigrateError> {
        let writes = self.without_copied(writes)?;
        let words: usize = writes.iter().map(|write| write.words).sum();
        let bytes: usize = writes.iter().map(|write| write.bytes.len()).sum();
        if words > MAX_WORDS || (bytes > MAX_REQUEST_BYTES && self.copies.has_source()) {
            return Ok(Some(CommandError::LimitExceeded.to_string()));
        }
        self.target.apply(&writes, buffer, goal)
    }

    /// Deals with one refused command or transaction.
    fn remedy(
        &mut self,
        (writes, buffer, goal): (&mut [Write], &[u8], Mark),
        why: &str,
    ) -> Result<(), MigrateError> {
        let Some(first) = writes.first() else { return Err(unusable(why)) };
        let (cause, database) = (Cause::of(why), self.source_database(first.database));
        let is_transaction = writes.iter().any(|write| write.end != first.end);
        let copies = !matches!(cause, Cause::Command | Cause::Target) && self.copies.has_source();
        let skips = cause != Cause::Target && self.options.skip_unsupported;
        let what = journal::in_words(&first.call, database);
        if is_transaction && (copies || skips || cause == Cause::Size) {
            self.journal.note(format!("applying the transaction of {what} in parts: {why}"));
            writes.iter_mut().for_each(|write| write.mark = write.end);
            return self.apply(writes, buffer, goal);
        } else if copies {
            let warning = match cause {
                Cause::UnknownResult => "",
                _ => "; NeoKV refuses that command from clients",
            };
            self.journal.note(format!("copying the result of {what}{warning}: {why}"));
            self.copy_results(writes)?;
        } else if skips {
            writes.iter().for_each(|write| self.journal.skip(&write.call, database, why));
        } else {
            let others = if writes.len() > 1 { " and the writes with it" } else { "" };
            return Err(unapplied(&self.place, &(first.name.to_uppercase() + others), why));
        }
        self.apply(&mut [], buffer, goal)
    }

    /// The database of the source that goes to this one of the target.
    pub(super) fn source_database(&self, database: u64) -> u64 {
        self.options.database.unwrap_or(database)
    }
}
