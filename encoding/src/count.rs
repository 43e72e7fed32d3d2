//! A number that apply keeps exact, and that data of earlier releases lacks.
//!
//! Counting a large collection in apply would hold up its Region. So the leader counts it on a
//! snapshot, between two log entries:
//!
//! ```text
//! Missing ──begin──► Partial ──finish(stamp, correction)──► Exact
//!                       │ apply adds each later change
//!                       └ a snapshot shows: correction = what is there − the changes so far
//! ```
//!
//! A later write changes both terms alike, so the correction still holds when it is applied.
//!
//! A count ends its record, whose length tells which of the three it is:
//!
//! ```text
//! missing  (nothing)
//! exact    value
//! partial  value · stamp 4
//! ```

use std::ops::Add;

use crate::layout::{Field, Reader, Result, Trace};

const STAMP: &Field = &Field::new(
    "stamp",
    "the leader is still counting; until then the numbers before this hold only the changes",
);

/// A count, or how far the counting has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Count<T> {
    /// The data is from before [`EXACT_COUNTS`](crate::level::EXACT_COUNTS).
    #[default]
    Missing,
    /// Counting has begun.
    Partial {
        /// Tells this counting from an earlier one, such as before a restore.
        stamp: u32,
        /// The sum of the changes since it began.
        change: T,
    },
    /// The number is known.
    Exact(T),
}

impl<T: Copy + Default + Add<Output = T>> Count<T> {
    /// The number, if it is known.
    #[inline]
    pub fn exact(self) -> Option<T> {
        if let Count::Exact(value) = self { Some(value) } else { None }
    }

    /// The count after a change.
    #[must_use]
    #[inline]
    pub fn plus(self, more: T) -> Count<T> {
        match self {
            Count::Missing => Count::Missing,
            Count::Partial { stamp, change } => Count::Partial { stamp, change: change + more },
            Count::Exact(value) => Count::Exact(value + more),
        }
    }

    /// Begins to count. `None` if that has happened before.
    pub fn begin(self, stamp: u32) -> Option<Count<T>> {
        matches!(self, Count::Missing).then(|| Count::Partial { stamp, change: T::default() })
    }

    /// Ends the counting that has this stamp. `None` if that one is not in progress.
    pub fn finish(self, of: u32, correction: T) -> Option<Count<T>> {
        match self {
            Count::Partial { stamp, change } if stamp == of => {
                Some(Count::Exact(change + correction))
            }
            _ => None,
        }
    }

    /// Appends it to its record.
    #[inline]
    pub(crate) fn write(self, out: &mut Vec<u8>, write_value: impl FnOnce(T, &mut Vec<u8>)) {
        match self {
            Count::Missing => {}
            Count::Partial { stamp, change } => {
                write_value(change, out);
                out.extend_from_slice(&stamp.to_be_bytes());
            }
            Count::Exact(value) => write_value(value, out),
        }
    }

    /// Reads the end of a record, where a value takes `size` bytes.
    #[inline]
    pub(crate) fn read<'a, R: Trace>(
        r: &mut Reader<'a, R>,
        size: usize,
        read_value: impl FnOnce(&mut Reader<'a, R>) -> Result<T>,
    ) -> Result<Count<T>> {
        if r.left() < size {
            return Ok(Count::Missing);
        }
        let value = read_value(r)?;
        if r.left() < size_of::<u32>() {
            return Ok(Count::Exact(value));
        }
        Ok(Count::Partial { stamp: r.u32(STAMP)?, change: value })
    }
}

/// A number that may be negative, as a change is. It wraps, so a corrupt one cannot stop apply.
pub type Signed = std::num::Wrapping<i64>;

/// The same for a length.
#[inline]
pub fn signed(length: usize) -> Signed {
    std::num::Wrapping((length as u64).cast_signed())
}

pub(crate) fn write_signed(value: Signed, out: &mut Vec<u8>) {
    out.extend_from_slice(&value.0.to_be_bytes());
}

#[inline]
pub(crate) fn read_signed<T: Trace>(
    r: &mut Reader<'_, T>,
    field: &'static Field,
) -> Result<Signed> {
    Ok(std::num::Wrapping(r.u64(field)?.cast_signed()))
}

pub(crate) fn show_signed(value: u64) -> String {
    value.cast_signed().to_string()
}
