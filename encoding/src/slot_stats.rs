//! Values of family `slot_stats`: numbers about the keys of one slot, kept exact by apply.
//!
//! ```text
//! slot stats     version 1 · keys 8
//! from level 10  the same · bytes 8 · expiring 8 · expiring hashes 8 · uncounted 8
//! ```
//!
//! The second part is a [`Count`]: the sum of the [`Usage`] of the slot's records.
//!
//! The counts are per slot and not per Region, because a Region is a range of slots: a split or a
//! merge of Regions leaves these records where they are, and no count has to be divided. A slot
//! without keys has no record.

use std::num::Wrapping;
use std::ops::{Add, AddAssign, Sub};

use crate::{
    count::{Count, Signed, read_signed, show_signed, write_signed},
    error::DecodeError,
    field_expiry::Cause,
    layout::{self, Field, Reader, Result, Trace, evidence},
    metadata::{Weight, decode_deadlines},
    raft,
};

const KEYS: &Field =
    &Field::new("keys", "number of user keys, for DBSIZE").evidence(evidence::small);
const BYTES: &Field = &number("bytes", "of the keys' names and values, for maxmemory");
const EXPIRING: &Field = &number("expiring", "number of keys with a deadline");
const HASHES: &Field = &number("expiring hashes", "number of hashes whose fields expire");
const UNCOUNTED: &Field =
    &number("uncounted", "number of collections of an earlier release that await their count");

const fn number(name: &'static str, why: &'static str) -> Field {
    Field::new(name, why).show(show_signed).evidence(evidence::small)
}

/// Bytes of an encoded [`Usage`].
const USAGE_BYTES: usize = 32;

/// The number of keys of one slot and namespace, with which its [`SlotRecord`] begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SlotStats {
    /// Number of user keys.
    pub keys: u64,
}

impl SlotStats {
    /// A record whose usage is missing. A server counts that once it leads the slot.
    pub fn encode(&self) -> Vec<u8> {
        SlotRecord { keys: self.keys, usage: Count::Missing }.encode()
    }

    /// Reads the number of keys out of a record.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<SlotStats> {
        Ok(SlotStats { keys: SlotRecord::decode(bytes)?.keys })
    }
}

/// All numbers about the keys of one slot and namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SlotRecord {
    /// Number of user keys.
    pub keys: u64,
    /// What they store.
    pub usage: Count<Usage>,
}

impl SlotRecord {
    /// The record of family `slot_stats`.
    #[inline]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = raft::versioned(13 + USAGE_BYTES);
        out.extend_from_slice(&self.keys.to_be_bytes());
        self.usage.write(&mut out, |usage, out| {
            usage.numbers().into_iter().for_each(|number| write_signed(number, out));
        });
        out
    }

    /// The inverse of [`SlotRecord::encode`].
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Result<SlotRecord> {
        layout::decode(bytes, "slot stats", read)
    }

    /// The usage that is certain. Until the slot is counted, all its keys are uncounted.
    pub fn known_usage(&self) -> Usage {
        let uncounted = Usage { uncounted: Wrapping(self.keys.cast_signed()), ..Usage::default() };
        self.usage.exact().unwrap_or(uncounted)
    }
}

/// What some keys store, or a change of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Usage {
    /// The bytes of their names and values. See [`Weight`].
    pub bytes: Signed,
    /// The keys that have a deadline.
    pub expiring: Signed,
    /// The hashes whose fields have one.
    pub expiring_hashes: Signed,
    /// The keys whose bytes are not known yet, and are left out.
    pub uncounted: Signed,
}

impl Usage {
    /// That of one key, given the bytes of its value if those are known, and the value of its row
    /// in family `expire` if it has one.
    #[inline]
    pub fn of_key(name: &[u8], value_bytes: Option<u64>, expiry: Option<Cause>) -> Usage {
        let bytes = value_bytes.map_or(0, |value| value.wrapping_add(name.len() as u64));
        let one_if = |is_so: bool| Wrapping(i64::from(is_so));
        Usage {
            bytes: Wrapping(bytes.cast_signed()),
            expiring: one_if(matches!(expiry, Some(Cause::Key | Cause::Both))),
            expiring_hashes: one_if(matches!(expiry, Some(Cause::Fields | Cause::Both))),
            uncounted: one_if(value_bytes.is_none()),
        }
    }

    /// That of the key with this name and this record of family `metadata`.
    ///
    /// # Errors
    /// The record is corrupt.
    pub fn of_record(name: &[u8], record: &[u8]) -> std::result::Result<Usage, DecodeError> {
        let (_, deadlines) = decode_deadlines(record)?;
        let expiry = (deadlines.purge_ms() != 0).then(|| deadlines.cause());
        Ok(Usage::of_key(name, Weight::bytes_of(record), expiry))
    }

    /// Its numbers, in the order in which they are stored.
    #[inline]
    pub fn numbers(self) -> [Signed; 4] {
        [self.bytes, self.expiring, self.expiring_hashes, self.uncounted]
    }
}

impl Add for Usage {
    type Output = Usage;

    #[inline]
    fn add(self, other: Usage) -> Usage {
        Usage {
            bytes: self.bytes + other.bytes,
            expiring: self.expiring + other.expiring,
            expiring_hashes: self.expiring_hashes + other.expiring_hashes,
            uncounted: self.uncounted + other.uncounted,
        }
    }
}

impl AddAssign for Usage {
    #[inline]
    fn add_assign(&mut self, other: Usage) {
        *self = *self + other;
    }
}

impl Sub for Usage {
    type Output = Usage;

    #[inline]
    fn sub(self, other: Usage) -> Usage {
        Usage {
            bytes: self.bytes - other.bytes,
            expiring: self.expiring - other.expiring,
            expiring_hashes: self.expiring_hashes - other.expiring_hashes,
            uncounted: self.uncounted - other.uncounted,
        }
    }
}

#[inline]
pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<SlotRecord> {
    raft::read_version(r)?;
    let keys = r.u64(KEYS)?;
    let usage = Count::read(r, USAGE_BYTES, |r| {
        Ok(Usage {
            bytes: read_signed(r, BYTES)?,
            expiring: read_signed(r, EXPIRING)?,
            expiring_hashes: read_signed(r, HASHES)?,
            uncounted: read_signed(r, UNCOUNTED)?,
        })
    })?;
    Ok(SlotRecord { keys, usage })
}
