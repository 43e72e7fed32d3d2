//! Sums of stored bytes, and what one write does to them.
//!
//! The engine shows each written row with its former value if that was cached, and no row is read
//! for the sake of these sums. So a write changes them exactly, except in two cases. These are
//! estimated, and add to the **doubt** that makes the census measure the keys again:
//!
//! * A record over 4 KiB is not cached. The slot's key count shows that it existed.
//! * The record of a large collection tells the number of its elements, but not their bytes.

use std::ops::{AddAssign, SubAssign};

use neokv_encoding::family::Family;
use neokv_encoding::key::SubkeyRef;
use neokv_encoding::metadata::Weight;
use neokv_encoding::side;
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::{Before, RowChange};

/// Bytes of a record's key before the user's key: slot and namespace.
pub(crate) const PREFIX_BYTES: usize = 6;

/// The row cache keeps no longer rows.
const LONG_BYTES: usize = 4 << 10;

/// No key stands for more than this, so that a corrupt record cannot overflow a sum.
const MAX_AMOUNT: u64 = 1 << 40;

/// A number of things, and their bytes. As a difference, it may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) count: i64,
    pub(crate) bytes: i64,
}

impl Amount {
    /// One thing of this size.
    fn one(bytes: u64) -> Amount {
        Amount { count: 1, bytes: signed(bytes) }
    }

    /// This many things of its mean size.
    fn take(self, count: i64) -> Amount {
        let total = i128::from(self.bytes.max(0)) * i128::from(count);
        let bytes = total.checked_div(self.count.max(0).into()).unwrap_or(0);
        Amount { count, bytes: signed(u64::try_from(bytes).unwrap_or(u64::MAX)) }
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Amount) {
        self.count = self.count.saturating_add(other.count);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

impl SubAssign for Amount {
    fn sub_assign(&mut self, other: Amount) {
        self.count = self.count.saturating_sub(other.count);
        self.bytes = self.bytes.saturating_sub(other.bytes);
    }
}

fn signed(number: u64) -> i64 {
    number.min(MAX_AMOUNT).cast_signed()
}

/// The stored bytes of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// The keys, with their names and the values whose size their records tell.
    pub(crate) keys: Amount,
    /// Those of them whose records are too long for the row cache.
    long: Amount,
    /// The elements of the other values.
    pub(crate) elements: Amount,
}

impl Tally {
    /// That of one row of family `metadata`, without the bytes of its elements.
    pub(crate) fn of_record(row: &[u8], record: &[u8]) -> Tally {
        let name = row.len().saturating_sub(PREFIX_BYTES) as u64;
        let mut tally = Tally { keys: Amount::one(name), ..Tally::default() };
        match Weight::of(record) {
            Ok(Weight::Bytes(value)) => tally.keys.bytes += signed(value),
            Ok(Weight::Rows { elements, .. }) => tally.elements.count = signed(elements),
            // The commands that read it report that it is corrupt.
            Err(_) => {}
        }
        if row.len() + record.len() > LONG_BYTES {
            tally.long = tally.keys;
        }
        tally
    }

    /// Its bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let elements = if self.elements.count > 0 { self.elements.bytes.max(0) } else { 0 };
        let keys = self.keys.bytes.max(0);
        keys.unsigned_abs() + elements.unsigned_abs()
    }

    /// About how many bytes one of its keys has.
    pub(crate) fn weigh(&self, row: &[u8], record: &[u8]) -> u64 {
        let mut own = Tally::of_record(row, record);
        own.elements = self.elements.take(own.elements.count);
        own.bytes()
    }

    /// Follows a write. Returns by about how many bytes it may be wrong about that write.
    pub(super) fn follow(&mut self, change: &Change) -> u64 {
        // Each uncached record was counted as a new key. The true count tells how many were not.
        let surplus = change.keys.count.saturating_sub(change.counted_keys);
        let deleted = surplus.clamp(0, change.uncached_deletes);
        let replaced = (surplus - deleted).clamp(0, change.uncached.keys.count);

        let gone = if self.long.count > 0 { self.long } else { self.keys }.take(deleted);
        self.keys -= gone;
        if self.long.count > 0 {
            self.long -= gone;
        }
        self.keys += change.keys;
        self.long += change.long;
        // A value is most likely replaced by one of its own size.
        self.keys -= change.uncached.keys.take(replaced);
        self.long -= change.uncached.long.take(replaced.min(change.uncached.long.count));

        let removed = self.elements.take(change.removed_elements);
        let mut added = change.element_rows.take(change.added_elements);
        added.bytes = added.bytes.min(change.element_rows.bytes);
        self.elements -= removed;
        self.elements += added;

        let uncached_doubt = surplus.unsigned_abs().saturating_mul(LONG_BYTES as u64);
        // A collection that is gone may have had nearly all the bytes, in a few large elements.
        let dropped = if change.has_dropped_rows { self.elements.bytes.max(0) } else { 0 };
        let written = change.element_rows.bytes + change.replaced_bytes;
        let element_doubts = [removed.bytes, removed.count, dropped, written];
        element_doubts.map(i64::unsigned_abs).into_iter().fold(uncached_doubt, u64::saturating_add)
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.keys += other.keys;
        self.long += other.long;
        self.elements += other.elements;
    }
}

impl SubAssign for Tally {
    fn sub_assign(&mut self, other: Tally) {
        self.keys -= other.keys;
        self.long -= other.long;
        self.elements -= other.elements;
    }
}

/// What the rows of one write show about some keys.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// The new records, less the cached ones that they replace. As in [`Tally`].
    keys: Amount,
    long: Amount,
    /// The new records whose former state is unknown.
    uncached: Tally,
    uncached_deletes: i64,
    /// The change of the number of keys that apply has counted.
    counted_keys: i64,
    added_elements: i64,
    removed_elements: i64,
    /// The rows that were put into family `subkey`, with their subkeys and values.
    element_rows: Amount,
    /// Bytes of the cached values that those have replaced.
    replaced_bytes: i64,
    /// Whether a collection in rows was deleted or replaced as a whole.
    has_dropped_rows: bool,
}

impl Change {
    /// Whether a row may change a tally. Most overwrites do not.
    #[inline]
    pub(super) fn matters(row: &RowChange<'_>) -> bool {
        match (row.family, row.before, row.after) {
            (Family::Metadata, Before::Value(old), Some(new)) => Weight::of(old) != Weight::of(new),
            (Family::Subkey, Before::Value(old), Some(new)) => old.len() != new.len(),
            (Family::Subkey, _, after) => after.is_some(),
            (family, ..) => matches!(family, Family::Metadata | Family::SlotStats),
        }
    }

    /// Adds a row that [`Change::matters`].
    pub(super) fn add(&mut self, row: &RowChange<'_>) {
        let before = if let Before::Value(old) = row.before { Some(old) } else { None };
        match row.family {
            Family::Metadata => self.add_record(row, before),
            Family::SlotStats => {
                let keys = |stats: Option<&[u8]>| {
                    let stats = stats.and_then(|it| SlotStats::decode(it).ok());
                    stats.map_or(0, |it| signed(it.keys))
                };
                self.counted_keys += keys(row.after) - keys(before);
            }
            _ => {
                let part = SubkeyRef::decode(row.key).ok().filter(|it| !side::is_side(it.version));
                if let Some((part, value)) = part.zip(row.after) {
                    self.element_rows += Amount::one((part.subkey.len() + value.len()) as u64);
                    self.replaced_bytes += signed(before.map_or(0, <[u8]>::len) as u64);
                }
            }
        }
    }

    fn add_record(&mut self, row: &RowChange<'_>, before: Option<&[u8]>) {
        let tally = |record: Option<&[u8]>| {
            record.map_or(Tally::default(), |record| Tally::of_record(row.key, record))
        };
        let old = tally(before);
        let new = tally(row.after);
        self.keys += new.keys;
        self.keys -= old.keys;
        self.long += new.long;
        self.long -= old.long;
        if row.before == Before::Unknown {
            self.uncached += new;
            self.uncached_deletes += i64::from(row.after.is_none());
        }
        // A collection with another version has none of the former elements.
        let is_edited = version(before) == version(row.after);
        let kept = if is_edited { old.elements.count.min(new.elements.count) } else { 0 };
        self.has_dropped_rows |= !is_edited && version(before).is_some();
        self.added_elements += new.elements.count - kept;
        self.removed_elements += old.elements.count - kept;
    }
}

/// The version of a collection in rows.
fn version(record: Option<&[u8]>) -> Option<u64> {
    match Weight::of(record?) {
        Ok(Weight::Rows { version, .. }) => Some(version),
        _ => None,
    }
}
