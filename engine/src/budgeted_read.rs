//! A snapshot for answers that must come at once: it reads only what is in memory, and no more than
//! a budget.
//!
//! A thread that serves many clients may not wait for a disk, and may not walk over a million rows
//! for one of them. Most ranges that clients ask for are short and in the cache, though, and
//! handing those to another thread costs more than reading them. Nobody can tell beforehand which
//! kind a range is. So the thread reads within a budget, and if that is not enough, the answer is
//! built again elsewhere, from an ordinary [`Snapshot`].
//!
//! ```text
//!                           ┌─ enough ──────────────────────► the answer
//! budgeted read ─ handler ──┤
//!                           └─ a block is on disk, many deleted rows, the budget used up:
//!                              BudgetExceeded ──► thrown away, and built again on a snapshot
//! ```
//!
//! A budgeted read sees one state, as every snapshot does. The second attempt may see a newer
//! state, which makes no difference to a client that has no answer yet.

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use rocksdb::ReadTier;

use crate::budget::{ReadBudget, Remaining};
use crate::cursor::Cursor;
use crate::error::Result;
use crate::range::{Direction, KeyRange};
use crate::read::{Read, Slice};
use crate::simulation::{self, Place};
use crate::snapshot::Snapshot;
use crate::source::Caching;

/// A snapshot that reads only what is in memory, within a [`ReadBudget`]. From
/// [`crate::Engine::budgeted_read`].
pub struct BudgetedRead<'a> {
    snapshot: Snapshot<'a>,
    remaining: Remaining,
}

impl<'a> BudgetedRead<'a> {
    pub(crate) fn take(mut snapshot: Snapshot<'a>, budget: ReadBudget) -> BudgetedRead<'a> {
        snapshot.options.set_read_tier(ReadTier::BlockCache);
        BudgetedRead { snapshot, remaining: Remaining::new(budget) }
    }

    /// Whether something was refused with [`crate::EngineError::BudgetExceeded`]. Then no answer
    /// built from this read counts.
    pub fn is_spent(&self) -> bool {
        self.remaining.is_spent()
    }

    /// Whether it was refused for a block on the disk, or else for a long run of tombstones.
    pub fn needs_disk(&self) -> bool {
        self.remaining.is_incomplete()
    }

    /// How much of [`ReadBudget::rows`] has been used.
    pub fn rows_read(&self) -> u32 {
        self.remaining.rows_used()
    }
}

impl Read for BudgetedRead<'_> {
    fn latest_key_count(&self, namespace: u32, slots: SlotRange) -> Option<u64> {
        self.snapshot.loaded_key_count(namespace, slots)
    }

    fn may_be_locked(&self, slot: u16) -> bool {
        self.snapshot.may_be_locked(slot)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        self.remaining.charge_look_up(key.len())?;
        if simulation::chooses(Place::Prefetch) {
            return Err(self.remaining.miss());
        }
        let found = self
            .snapshot
            .get_with(family, key, &self.snapshot.options)
            .map_err(|error| self.remaining.refusal(error))?;
        self.remaining.charge(0, found.as_ref().map_or(0, |value| value.len()))?;
        Ok(found)
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.remaining.charge_seek()?;
        Ok(self.snapshot.cursor_with(family, range, direction, Caching::Only(&self.remaining)))
    }

    fn charge_element(&self, bytes: usize) -> Result<()> {
        self.remaining.charge(1, bytes)
    }

    fn expect_rows(&self, rows: u64) -> Result<()> {
        self.remaining.expect(rows)
    }
}

impl std::fmt::Debug for BudgetedRead<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BudgetedRead({:?}, {:?})", self.snapshot, self.remaining)
    }
}
