//! Comparing the search indexes of both sides.

use super::Import;
use crate::compare::Comparison;
use crate::compare::sides::Difference;
use crate::error::MigrateError;
use crate::search::Index;
use crate::search::server::Server as _;

impl Comparison<Import<'_, '_>> {
    /// Finds the source's indexes that the target lacks, or has in another form. The target is
    /// asked only about those that have changed since the last call, which keeps the pause short.
    pub(super) fn compare_indexes(&mut self) -> Result<(), MigrateError> {
        if !self.sides.options.takes_indexes() {
            return Ok(());
        }
        let mut changed = Vec::<Index>::new();
        for master in &mut self.sides.source.masters {
            for index in master.indexes()? {
                if !self.sides.indexes.contains(&index) && !changed.contains(&index) {
                    changed.push(index);
                }
            }
        }
        if !changed.is_empty() {
            // The target may not yet have applied the latest change.
            self.round()?;
        }
        for index in changed {
            if !self.sides.target.has_index(&index)? {
                self.found.differences.insert((0, index.name.to_vec()), Difference::Index);
            }
            self.sides.indexes.push(index);
        }
        Ok(())
    }
}
