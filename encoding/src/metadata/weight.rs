//! How many bytes of users' data a record stands for.

use super::{SIZE, VERSION, read_header};
use crate::error::DecodeError;
use crate::layout::{self, Reader};
use crate::metadata::KeyType;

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
    /// Only the collection's rows in family `subkey` can tell.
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
    /// Reads it from the start of a record, in constant time.
    ///
    /// # Errors
    /// That part of the record is corrupt.
    #[inline]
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
            return Ok(Weight::Rows { kind: form.kind, version, elements: size });
        }
        let strings = if form.kind == KeyType::Hash { size.saturating_mul(2) } else { size };
        let ends = if form.kind == KeyType::List { ENDS_BYTES } else { 0 };
        let elements = length.saturating_sub(HEADER_BYTES + ends);
        Ok(Weight::Bytes(elements.saturating_sub(strings.saturating_mul(LENGTH_BYTES))))
    }
}
