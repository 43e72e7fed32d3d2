//! Reading an overlay as a [`BudgetedRead`](crate::BudgetedRead) reads a snapshot.

use neokv_encoding::family::Family;
use rocksdb::{ReadOptions, ReadTier};

use super::Overlay;
use crate::budget::{ReadBudget, Remaining};
use crate::cursor::Cursor;
use crate::error::Result;
use crate::range::{Direction, KeyRange};
use crate::read::{Read, Slice};
use crate::simulation::{self, Place};
use crate::source::Caching;

/// A read of an [`Overlay`] that touches only what is in memory, within a [`ReadBudget`].
pub struct BudgetedOverlay<'a> {
    overlay: &'a Overlay<'a>,
    remaining: Remaining,
}

impl Overlay<'_> {
    /// Begins a read that neither waits for the disk nor reads more than `budget`.
    #[must_use]
    pub fn budgeted(&self, budget: ReadBudget) -> BudgetedOverlay<'_> {
        BudgetedOverlay { overlay: self, remaining: Remaining::new(budget) }
    }

    fn cached_reads(&self) -> &ReadOptions {
        self.cached_reads.get_or_init(|| {
            let mut options = ReadOptions::default();
            self.base.bind(&mut options);
            options.set_read_tier(ReadTier::BlockCache);
            options
        })
    }
}

impl BudgetedOverlay<'_> {
    /// Whether something was refused. Then no answer built from this read counts.
    pub fn is_spent(&self) -> bool {
        self.remaining.is_spent()
    }

    /// How much of [`ReadBudget::rows`] has been used.
    pub fn rows_read(&self) -> u32 {
        self.remaining.rows_used()
    }
}

impl Read for BudgetedOverlay<'_> {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.overlay.may_be_locked(slot)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        self.remaining.charge_look_up(key.len())?;
        let found = self.overlay.get_over(family, key, || {
            if simulation::chooses(Place::Prefetch) {
                return Err(self.remaining.miss());
            }
            let stored = self.overlay.base.get_with(family, key, self.overlay.cached_reads());
            stored.map_err(|error| self.remaining.refusal(error))
        })?;
        self.remaining.charge(0, found.as_ref().map_or(0, |value| value.len()))?;
        Ok(found)
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.remaining.charge_seek()?;
        Ok(self.overlay.cursor_with(family, range, direction, Caching::Only(&self.remaining)))
    }

    fn charge_element(&self, bytes: usize) -> Result<()> {
        self.remaining.charge(1, bytes)
    }

    fn expect_rows(&self, rows: u64) -> Result<()> {
        self.remaining.expect(rows)
    }
}
