//! What a write runs on when only the rows that it reads matter.

use neokv_encoding::family::Family;
use neokv_engine::{
    BudgetedOverlay, Cursor, Direction, Engine, KeyRange, Overlay, Read, ReadBudget, Result, Slice,
    Tier,
};

use crate::error::CommandError;
use crate::keyspace::WriteBatch;

/// The version of the collections that a trial run creates. No Region's clock gets that far.
pub(super) const VERSION: u64 = (1 << 63) - (1 << 32);

/// A batch that is never committed. It shows its writes to its reads, so that a handler takes the
/// same path as in apply.
pub(super) struct Trial<'e>(BudgetedOverlay<'e, Overlay<'e>>);

impl<'e> Trial<'e> {
    pub(super) fn new(engine: &'e Engine, budget: ReadBudget, tier: Tier) -> Trial<'e> {
        let mut overlay = Overlay::new(engine.snapshot());
        overlay.set_new_versions(VERSION..u64::MAX);
        Trial(overlay.into_budgeted(budget, tier))
    }

    /// Whether a read was refused.
    pub(super) fn is_spent(&self) -> bool {
        self.0.is_spent()
    }
}

impl WriteBatch for Trial<'_> {
    fn put(&mut self, family: Family, key: &[u8], value: Vec<u8>) {
        self.0.overlay_mut().write(family, key, Some(value));
    }

    fn delete(&mut self, family: Family, key: &[u8]) {
        self.0.overlay_mut().write(family, key, None);
    }

    /// Reads do not see it in apply either.
    fn delete_range(&mut self, _: Family, _: &[u8], _: &[u8]) {}

    /// A command that fails reads no more, so nothing needs to be undone.
    fn savepoint(&mut self) {}

    fn rollback(&mut self) -> std::result::Result<(), CommandError> {
        Ok(())
    }

    fn metered(&self) -> u64 {
        self.0.overlay().metered() as u64
    }

    fn as_read(&self) -> &dyn Read {
        &self.0
    }
}

impl Read for Trial<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        self.0.get(family, key)
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.0.cursor(family, range, direction)
    }
}
