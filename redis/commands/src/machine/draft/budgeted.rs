//! Reads that must not hold up the writes around them.

use neokv_engine::ReadBudget;

use super::Draft;
use crate::command::{CommandResult, Handler};
use crate::error::CommandError;
use crate::keyspace::Lookups;
use crate::machine::Statement;

/// A reply may be this many times as large as the bytes read, because each row adds an overhead.
const REPLY_FACTOR: u64 = 4;

impl Draft<'_> {
    /// Runs a read on rows that are in memory, and takes those rows off `budget`. `None` if it
    /// needs more, or the disk, or if the command is no read.
    pub fn read_within(
        &mut self,
        statement: &Statement,
        budget: &mut ReadBudget,
    ) -> Option<CommandResult> {
        let Handler::Read(handler, _) = statement.command.handler else { return None };
        if let Err(error) = statement.command.check_level(self.head.level) {
            return Some(Err(error));
        }
        let seed = self.seed();
        let read = self.scratch.overlay.budgeted(*budget);
        let max_reply_bytes = (budget.bytes as u64).saturating_mul(REPLY_FACTOR);
        // A read that runs again elsewhere counts its hits and misses there.
        let lookups = Lookups::default();
        let view = self.view_of(&read, statement.namespace, seed, max_reply_bytes);
        let view = view.counting(&lookups);
        let view = self.rank_demand.map_or(view, |demand| view.reporting(demand));
        let result = handler(&view, &statement.args);
        budget.rows = budget.rows.saturating_sub(read.rows_read());
        if read.is_spent() || matches!(result, Err(CommandError::LimitExceeded)) {
            return None;
        }
        self.lookups.add(&lookups);
        Some(result)
    }
}
