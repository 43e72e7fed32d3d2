//! Deprecated names of earlier releases. Each deprecation note names the replacement.

use crate::{BudgetedRead, Engine, ReadBudget};

/// Former name of `neokv_engine::ReadBudget`.
#[deprecated(note = "use `neokv_engine::ReadBudget`")]
pub type Budget = ReadBudget;

/// Former name of `neokv_engine::BudgetedRead`.
#[deprecated(note = "use `neokv_engine::BudgetedRead`")]
pub type Glance<'a> = BudgetedRead<'a>;

impl Engine {
    /// Former name of [`Self::budgeted_read`].
    #[deprecated(note = "use `budgeted_read`")]
    pub fn glance(&self, budget: ReadBudget) -> BudgetedRead<'_> {
        self.budgeted_read(budget)
    }
}

#[cfg(test)]
mod tests {
    #![expect(deprecated, reason = "the deprecated names are under test")]

    use neokv_encoding::family::Family;

    use crate::transfer::{SlotFile, verify};
    use crate::{Budget, Engine, Glance, Options, Read};

    #[test]
    fn the_former_names_read_within_a_budget() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let glance: Glance<'_> = engine.glance(Budget { rows: 100, bytes: 1024 });
        assert!(glance.get(Family::Region, b"missing").unwrap().is_none());
    }

    #[test]
    fn a_slot_file_can_be_verified() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing.sst");
        let file = SlotFile { family: Family::Metadata, path, rows: 1, bytes: 1, checksum: 0 };
        assert!(verify(&file).is_err());
    }
}
