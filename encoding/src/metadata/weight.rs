//! How many bytes of users' data a record stands for.
//!
//! Apply stores sums of these numbers, so a change of them needs a format level.

use super::{KeyRecord, SIZE, VERSION, WIDE, read_header};
use crate::count::{Signed, signed};
use crate::error::DecodeError;
use crate::layout::{self, Reader};
use crate::metadata::KeyType;

/// The flags of a string that is stored in its record.
const INLINE_STRING: u8 = WIDE | 1;
/// Bytes of the flags and the expiry.
const PREFIX_BYTES: u64 = 9;
/// Bytes of those, the version and the size.
const HEADER_BYTES: u64 = PREFIX_BYTES + 16;
/// Bytes of a list's head and tail.
const ENDS_BYTES: u64 = 16;
/// Bytes of the length before each packed string.
const LENGTH_BYTES: u64 = 2;

/// What a record tells of the size of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// The value has this many bytes, without lengths and headers.
    Bytes(u64),
    /// A collection that is not counted yet. Only its rows in family `subkey` can tell.
    Rows {
        /// Its type.
        kind: KeyType,
        /// The version that its rows carry.
        version: u64,
        /// The number of its elements.
        elements: u64,
    },
}

impl Weight {
    /// Reads it from a record, in constant time.
    ///
    /// # Errors
    /// That part of the record is corrupt.
    #[inline(always)]
    pub fn of(record: &[u8]) -> Result<Weight, DecodeError> {
        let mut reader = Reader::new(record, layout::Off);
        let (form, _) = read_header(&mut reader)?;
        let length = record.len() as u64;
        if form.kind.is_blob() && !form.chunked {
            return Ok(Weight::Bytes(length.saturating_sub(PREFIX_BYTES)));
        }
        let version = reader.u64(VERSION)?;
        let size = reader.u64(SIZE)?;
        if form.chunked {
            return Ok(Weight::Bytes(size));
        }
        if !form.is_packed {
            return Ok(match counted_bytes(record)? {
                Some(bytes) => Weight::Bytes(bytes),
                None => Weight::Rows { kind: form.kind, version, elements: size },
            });
        }
        let strings = if form.kind == KeyType::Hash { size.saturating_mul(2) } else { size };
        let ends = if form.kind == KeyType::List { ENDS_BYTES } else { 0 };
        let elements = length.saturating_sub(HEADER_BYTES + ends);
        Ok(Weight::Bytes(elements.saturating_sub(strings.saturating_mul(LENGTH_BYTES))))
    }

    /// The bytes of a value, if its record tells them. A corrupt one does not, so that its key can
    /// still be deleted or replaced.
    #[inline]
    pub fn bytes_of(record: &[u8]) -> Option<u64> {
        // Every SET asks twice, and reading the flags in full would add 1% to it.
        if let [INLINE_STRING, _, _, _, _, _, _, _, _, value @ ..] = record {
            return Some(value.len() as u64);
        }
        other_bytes(record)
    }

    /// The bytes of one row of a collection, whose value has this length.
    #[inline]
    pub fn of_element(kind: KeyType, subkey: &[u8], value_length: usize) -> Signed {
        // The subkey of a list's element is its position, which is not the user's data.
        let name = if kind == KeyType::List { 0 } else { subkey.len() };
        signed(name) + signed(value_length)
    }
}

/// [`Weight::bytes_of`] any other record. Inlined, it would keep the callers from being inlined.
#[inline(never)]
fn other_bytes(record: &[u8]) -> Option<u64> {
    if let Ok(Weight::Bytes(bytes)) = Weight::of(record) { Some(bytes) } else { None }
}

/// The count in the record of a collection in rows.
#[inline(never)]
fn counted_bytes(record: &[u8]) -> Result<Option<u64>, DecodeError> {
    let count = KeyRecord::decode(record)?.header().and_then(|header| header.bytes.exact());
    Ok(count.map(|bytes| bytes.0.max(0).cast_unsigned()))
}
