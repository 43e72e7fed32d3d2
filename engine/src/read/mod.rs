//! The one way to read, whatever is read from: the live store, a snapshot, or a batch that is not
//! written yet.
//!
//! Code that only reads takes `&dyn Read` and works on all three:
//!
//! * [`crate::Engine`]: the newest committed state. Two calls may see two states.
//! * [`crate::Snapshot`]: one state, for answers built from several reads.
//! * [`crate::Batch`]: the newest committed state with the batch's own writes over it. Apply reads
//!   through it, so the second command of a log entry sees what the first one did.
//!
//! Values come back as [`Slice`]s that point to where they are held, in a block of RocksDB or in
//! the row table; rows of up to a kibibyte are copied out of the table. Range reads go through a
//! [`crate::Cursor`].

pub(crate) mod budget;
pub(crate) mod budgeted_read;
pub(crate) mod cursor;
pub(crate) mod deleted;
pub(crate) mod fetch;
pub(crate) mod foreign;
pub(crate) mod scan;
pub(crate) mod snapshot;
pub(crate) mod source;
pub(crate) mod stored;

use std::ops::Deref;

use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use rocksdb::DBPinnableSlice;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::cursor::{Cursor, Iter};
use crate::rows::{RowTable, Value};

/// A value, where RocksDB or the row table holds it. Keep it short: it may hold a cache block in
/// memory.
pub struct Slice<'a>(Held<'a>);

enum Held<'a> {
    Pinned(DBPinnableSlice<'a>),
    Row(Value),
    Borrowed(&'a [u8]),
}

impl<'a> Slice<'a> {
    /// A value that RocksDB holds.
    pub(crate) fn pinned(value: DBPinnableSlice<'a>) -> Slice<'a> {
        Slice(Held::Pinned(value))
    }

    /// Whether the row cache lacked it, although it is short enough to be kept there.
    pub fn was_missed(&self) -> bool {
        matches!(&self.0, Held::Pinned(value) if RowTable::fits(value.len()))
    }

    /// A value that an overlay holds.
    pub(crate) fn borrowed(value: &'a [u8]) -> Slice<'a> {
        Slice(Held::Borrowed(value))
    }

    /// A value that the row table holds.
    pub(crate) fn of_row(value: Value) -> Slice<'a> {
        Slice(Held::Row(value))
    }
}

impl Deref for Slice<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Held::Pinned(value) => value,
            Held::Row(value) => value,
            Held::Borrowed(value) => value,
        }
    }
}

impl AsRef<[u8]> for Slice<'_> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl std::fmt::Debug for Slice<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Slice({} bytes)", self.len())
    }
}

/// Reads of an [`Engine`](crate::Engine), a [`Snapshot`](crate::Snapshot) or a
/// [`Batch`](crate::Batch). Two reads of an engine may see two states.
pub trait Read {
    /// The value of `key`, or `None`.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>>;

    /// Walks the keys of `range`. The cursor sees the state of the moment it was opened.
    ///
    /// # Errors
    /// A damaged or unreadable file. Most surface only when the cursor moves.
    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>>;

    /// The rows of a range in ascending order. For the other direction, use a [`Read::cursor`].
    ///
    /// # Errors
    /// As [`Read::cursor`].
    fn range(&self, family: Family, range: KeyRange) -> Result<Iter<'_>> {
        self.cursor(family, range, Direction::Forward).map(Cursor::into_iter)
    }

    /// The rows whose keys begin with `prefix`, in ascending order.
    ///
    /// # Errors
    /// As [`Read::cursor`].
    fn prefix(&self, family: Family, prefix: &[u8]) -> Result<Iter<'_>> {
        self.range(family, KeyRange::prefix(prefix))
    }

    /// False if an [`Observer`](crate::Observer) knows that this state has no lock in a slot, which
    /// spares a look-up.
    fn may_be_locked(&self, _slot: u16) -> bool {
        true
    }

    /// The number of keys of a namespace in these slots, if it is known without reading their rows.
    /// It is that of the store's latest state, which may be newer than this one.
    fn latest_key_count(&self, _namespace: u32, _slots: SlotRange) -> Option<u64> {
        None
    }

    /// Counts the look-up of an element, with this many bytes, inside a row that was read.
    ///
    /// # Errors
    /// As [`Read::expect_rows`].
    fn charge_element(&self, _bytes: usize) -> Result<()> {
        Ok(())
    }

    /// Tells how many rows are going to be read, where that is known, so that a reader that may not
    /// read as many refuses before the work and not in the middle of it.
    ///
    /// # Errors
    /// [`crate::EngineError::BudgetExceeded`] from a [`crate::BudgetedRead`]; others never refuse.
    fn expect_rows(&self, _rows: u64) -> Result<()> {
        Ok(())
    }
}
