//! Reads and messages that have **joined** the writes of their pipeline, and so share their commit.
//!
//! ```text
//! submitted   INCR n    TTL n    PUBLISH c m    HGETALL large    SET k v
//! outcome     1         -1       sent           comes back       comes back
//! entry       INCR n
//! ```
//!
//! The leader runs each at its place, and its reply or message leaves when the entry is applied.
//! Other writes wait meanwhile, so a read has a budget and never waits for the disk. One that needs
//! more comes back with the rest of its submission, and its connection runs it as any other read.

use neokv_engine::ReadBudget;
use neokv_engine::simulation::{self, Place};
use neokv_resp::Reply;

use super::run::{Deferral, Run};
use crate::command::declare::keys::keys;
use crate::command::declare::{ReadMode, Role, Scope};
use crate::command::{Args, Command, CommandResult, Handler};
use crate::machine::{LogCommand, Statement};

/// The most that one request may read.
const BUDGET: ReadBudget = ReadBudget { rows: 1024, bytes: 256 << 10 };

/// The most rows that all joined reads of one entry may read. A look-up counts as eight.
pub(super) const ENTRY_ROWS: u32 = 64 << 10;

/// Once a client's requests have answered this many bytes, its further ones come back. Its
/// connection sends them again when the client has read enough. Without this, every client that
/// does not read could leave a whole entry's replies behind.
pub(crate) const SUBMISSION_REPLY_BYTES: u64 = 512 << 10;

/// Whether a command is a read of keys whose work a budget can bound.
pub(crate) fn is_short_read(command: &Command, args: &Args) -> bool {
    matches!(command.handler, Handler::Read(_, mode) if mode != ReadMode::Blocking)
        && matches!(command.scope(), Scope::Keys)
        && keys(command.keys, args).next().is_some()
        // The next page would not find the cursor that an evaluation has issued.
        && !command.is(Role::IssuesCursors)
}

/// Whether a command sends a message that any store may send for its client.
pub(crate) fn is_message(command: &Command) -> bool {
    command.is(Role::Publishes) && !command.is(Role::Sharded)
}

/// Whether a request is a single read or message. It goes to a leader only beside writes.
#[inline]
pub(crate) fn is_joined(request: &LogCommand) -> bool {
    matches!(request, LogCommand::Client { command, .. }
        if matches!(command.handler, Handler::Read(..) | Handler::Session(_)))
}

/// Whether a request is a short read, or a transaction of nothing else.
pub(crate) fn has_only_short_reads(request: &LogCommand) -> bool {
    match request {
        LogCommand::Client { command, args, .. } => is_short_read(command, args),
        LogCommand::Transaction(transaction) => {
            transaction.watches.is_empty()
                && transaction.statements.iter().all(|it| is_short_read(it.command, &it.args))
        }
        _ => false,
    }
}

/// Whether a request for a Region's log is there only for the sake of the writes around it.
#[inline]
pub(crate) fn only_joins(request: &LogCommand) -> bool {
    match request {
        LogCommand::Transaction(_) => has_only_short_reads(request),
        _ => is_joined(request),
    }
}

impl Run<'_> {
    /// The budget of the request at `index`, if it has joined writes.
    pub(super) fn budget_of(&self, index: usize, request: &LogCommand) -> Option<ReadBudget> {
        let has_budget = match self.holds_writes {
            // Otherwise such a request would have run on a snapshot.
            true => has_only_short_reads(request),
            false => self.budgeted.get(index) == Some(&true),
        };
        if !has_budget {
            return None;
        }
        let rows = if simulation::chooses(Place::SmallBudget) { 20 } else { BUDGET.rows };
        Some(ReadBudget { rows: rows.min(self.joined_rows_left), ..BUDGET })
    }

    /// Runs a read of such a request, or has the request deferred.
    pub(super) fn read_within(&mut self, read: &Statement, budget: ReadBudget) -> CommandResult {
        let mut left = budget;
        let result = self.draft.read_within(read, &mut left);
        self.joined_rows_left = self.joined_rows_left.saturating_sub(budget.rows - left.rows);
        self.budget = Some(left);
        result.unwrap_or_else(|| {
            self.deferral = Some(Deferral::OverBudget);
            Ok(Reply::Nil)
        })
    }
}
