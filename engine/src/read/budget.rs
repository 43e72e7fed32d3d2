//! How much a read may read, and how much of that is left.
//!
//! A [`Remaining`] goes with the reads of one answer ([`crate::BudgetedRead`]) and with every
//! cursor that they open.

use std::cell::Cell;

use rocksdb::ErrorKind;

use crate::base::error::{EngineError, Result};
use crate::simulation::{self, Place};

/// What a look-up and a seek count as, in rows: about as long as each takes compared with a step to
/// the next row.
const LOOK_UP_ROWS: u32 = 8;

/// How much a budgeted read may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBudget {
    /// Rows. A look-up of a single record and the start of a walk count as several.
    pub rows: u32,
    /// Bytes of keys and values.
    pub bytes: usize,
}

/// Where a budgeted read may look for rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// For a thread that must not wait.
    Memory,
    /// For a thread of the read pool.
    Disk,
}

/// What is left of a budget, and whether it was enough.
#[derive(Debug)]
pub(crate) struct Remaining {
    pub(crate) tier: Tier,
    whole: u32,
    rows: Cell<u32>,
    bytes: Cell<usize>,
    spent: Cell<bool>,
    is_incomplete: Cell<bool>,
}

impl Remaining {
    pub(crate) fn new(budget: ReadBudget, tier: Tier) -> Remaining {
        Remaining {
            tier,
            whole: budget.rows,
            rows: Cell::new(budget.rows),
            bytes: Cell::new(budget.bytes),
            spent: Cell::new(false),
            is_incomplete: Cell::new(false),
        }
    }

    /// Takes rows and bytes off the budget.
    #[inline]
    pub(crate) fn charge(&self, rows: u32, bytes: usize) -> Result<()> {
        let left = self.rows.get().checked_sub(rows).zip(self.bytes.get().checked_sub(bytes));
        let Some((rows, bytes)) = left else { return Err(self.exceeded()) };
        self.rows.set(rows);
        self.bytes.set(bytes);
        Ok(())
    }

    /// Runs a look-up within the budget.
    #[inline]
    pub(crate) fn look_up<V: AsRef<[u8]>>(
        &self,
        key: &[u8],
        get: impl FnOnce() -> Result<Option<V>>,
    ) -> Result<Option<V>> {
        self.charge(LOOK_UP_ROWS, key.len())?;
        let found = get()?;
        let bytes = found.as_ref().map_or(0, |value| value.as_ref().len());
        match self.tier {
            Tier::Memory => self.charge(0, bytes)?,
            // A large row has been read by now. Refusing it would only have it read again.
            Tier::Disk => self.bytes.update(|left| left.saturating_sub(bytes)),
        }
        Ok(found)
    }

    /// Runs a look-up in the store. A simulation makes some of them miss memory.
    #[inline]
    pub(crate) fn in_store<V>(
        &self,
        get: impl FnOnce() -> std::result::Result<V, rocksdb::Error>,
    ) -> Result<V> {
        if self.tier == Tier::Memory && simulation::chooses(Place::Prefetch) {
            return Err(self.miss());
        }
        get().map_err(|error| self.refusal(error))
    }

    /// The start of a walk, or a jump within it.
    pub(crate) fn charge_seek(&self) -> Result<()> {
        self.charge(LOOK_UP_ROWS, 0)
    }

    /// Refuses if fewer rows are left.
    pub(crate) fn expect(&self, rows: u64) -> Result<()> {
        if rows > u64::from(self.rows.get()) { Err(self.exceeded()) } else { Ok(()) }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.spent.get()
    }

    /// Whether it was RocksDB that refused.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete.get()
    }

    pub(crate) fn rows_used(&self) -> u32 {
        // What is left was taken off the whole.
        self.whole - self.rows.get()
    }

    /// RocksDB says *incomplete* when it would have to read a file, or has passed too many dead
    /// records.
    pub(crate) fn refusal(&self, error: rocksdb::Error) -> EngineError {
        if error.kind() == ErrorKind::Incomplete {
            self.miss()
        } else {
            EngineError::from_rocksdb(error)
        }
    }

    /// The refusal of a row that is not in memory.
    pub(crate) fn miss(&self) -> EngineError {
        self.is_incomplete.set(true);
        self.exceeded()
    }

    #[cold]
    fn exceeded(&self) -> EngineError {
        self.spent.set(true);
        EngineError::BudgetExceeded
    }
}
