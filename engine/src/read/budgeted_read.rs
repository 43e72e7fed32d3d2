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
//!                   ┌─ enough ──────────────────────────────────────────► the answer
//! in memory ────────┼─ a block is on disk ──► again on the read pool ───► the answer
//!                   └─ many rows ───────────► again on a plain snapshot ► the answer
//! ```
//!
//! Each attempt sees one state. A later one may see a newer state, which makes no difference to a
//! client that has no answer yet.

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use rocksdb::ReadTier;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::budget::{ReadBudget, Remaining, Tier};
use crate::read::cursor::Cursor;
use crate::read::snapshot::Snapshot;
use crate::read::source::Caching;
use crate::read::{Read, Slice};

/// A snapshot that refuses to read more than a [`ReadBudget`]. From
/// [`crate::Engine::budgeted_read`] or [`crate::Engine::read_within`].
pub struct BudgetedRead<'a> {
    snapshot: Snapshot<'a>,
    remaining: Remaining,
}

impl<'a> BudgetedRead<'a> {
    pub(crate) fn new(mut snapshot: Snapshot<'a>, budget: ReadBudget, tier: Tier) -> Self {
        if tier == Tier::Memory {
            snapshot.options.set_read_tier(ReadTier::BlockCache);
        }
        BudgetedRead { snapshot, remaining: Remaining::new(budget, tier) }
    }

    /// For a read whose result is the answer, and no preparation for another attempt. A row that
    /// only it has asked for then displaces nothing from the row cache.
    #[must_use]
    pub fn for_last_use(mut self) -> Self {
        self.snapshot.is_last_use = true;
        self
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
        let get = || self.snapshot.get_with(family, key, &self.snapshot.options);
        self.remaining.look_up(key, || self.remaining.in_store(get))
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.remaining.charge_seek()?;
        Ok(self.snapshot.cursor_with(family, range, direction, Caching::within(&self.remaining)))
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
