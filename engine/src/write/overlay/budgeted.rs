//! Reading an overlay as a [`BudgetedRead`](crate::BudgetedRead) reads a snapshot.

use std::borrow::Borrow;
use std::marker::PhantomData;

use neokv_encoding::family::Family;
use rocksdb::{ReadOptions, ReadTier};

use super::Overlay;
use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::budget::{ReadBudget, Remaining, Tier};
use crate::read::cursor::Cursor;
use crate::read::source::Caching;
use crate::read::{Read, Slice};

/// An [`Overlay`], borrowed or owned, that refuses to read more than a [`ReadBudget`].
pub struct BudgetedOverlay<'a, O = &'a Overlay<'a>> {
    overlay: O,
    remaining: Remaining,
    _store: PhantomData<&'a ()>,
}

impl<'a> Overlay<'a> {
    /// Begins a read that neither waits for the disk nor reads more than `budget`.
    #[must_use]
    pub fn budgeted(&self, budget: ReadBudget) -> BudgetedOverlay<'_> {
        BudgetedOverlay::new(self, budget, Tier::Memory)
    }

    /// Gives all its further reads one budget.
    #[must_use]
    pub fn into_budgeted(self, budget: ReadBudget, tier: Tier) -> BudgetedOverlay<'a, Self> {
        BudgetedOverlay::new(self, budget, tier)
    }

    fn read_options(&self, tier: Tier) -> &ReadOptions {
        if tier == Tier::Disk {
            return &self.base.options;
        }
        self.cached_reads.get_or_init(|| {
            let mut options = ReadOptions::default();
            self.base.bind(&mut options);
            options.set_read_tier(ReadTier::BlockCache);
            options
        })
    }
}

impl<O> BudgetedOverlay<'_, O> {
    fn new(overlay: O, budget: ReadBudget, tier: Tier) -> Self {
        BudgetedOverlay { overlay, remaining: Remaining::new(budget, tier), _store: PhantomData }
    }

    /// The overlay, without the budget.
    pub fn overlay(&self) -> &O {
        &self.overlay
    }

    /// The same, for writes.
    pub fn overlay_mut(&mut self) -> &mut O {
        &mut self.overlay
    }

    /// Whether something was refused. Then no answer built from this read counts.
    pub fn is_spent(&self) -> bool {
        self.remaining.is_spent()
    }

    /// How much of [`ReadBudget::rows`] has been used.
    pub fn rows_read(&self) -> u32 {
        self.remaining.rows_used()
    }
}

impl<'a, O: Borrow<Overlay<'a>>> Read for BudgetedOverlay<'a, O> {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.overlay.borrow().may_be_locked(slot)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        let overlay = self.overlay.borrow();
        let get = || overlay.base.get_with(family, key, overlay.read_options(self.remaining.tier));
        let stored = || self.remaining.in_store(get);
        self.remaining.look_up(key, || overlay.get_over(family, key, stored))
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.remaining.charge_seek()?;
        let caching = Caching::within(&self.remaining);
        Ok(self.overlay.borrow().cursor_with(family, range, direction, caching))
    }

    fn charge_element(&self, bytes: usize) -> Result<()> {
        self.remaining.charge(1, bytes)
    }

    fn expect_rows(&self, rows: u64) -> Result<()> {
        self.remaining.expect(rows)
    }
}
