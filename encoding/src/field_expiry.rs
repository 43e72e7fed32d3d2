//! The expiry of hash fields, from format level 5 on.
//!
//! A field that expires keeps its ordinary row and gets two side rows ([`crate::side`]):
//!
//! ```text
//! 3 · field              → expire_ms 8      when this field expires
//! 4 · expire_ms 8 · field → (empty)         the fields in the order in which they expire
//! ```
//!
//! The record of the hash ends in a [`Summary`] of them. So a command sees from the record alone
//! whether any field has expired, and whether all have. The key has one row in family `expire`, at
//! the earliest of its [`Deadlines`].

use std::fmt;

use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};

const BY_FIELD: u8 = 3;
/// The tag of [`Row::ByTime`].
pub const BY_TIME: u8 = 4;

/// Times are below this.
const TIME_LIMIT: u64 = 1 << 63;

const TAG: &Field = &Field::new("side row tag", "the kind of row");
const NAME: &Field = &Field::new("field", "the name of the field");
const EXPIRE_MS: &Field = &Field::new("expire_ms", "an expired field is treated as missing")
    .show(show::expiry)
    .evidence(evidence::expiry);
const FIRST_MS: &Field = &Field::new("first_ms", "when the first field of a hash expires")
    .show(show::expiry)
    .evidence(evidence::expiry);
const EXPIRING: &Field =
    &Field::new("expiring", "number of fields that expire").evidence(evidence::small);
const LAST_MS: &Field =
    &Field::new("last_ms", "if all fields expire, when the last one does and the key is gone")
        .show(show::expiry)
        .evidence(evidence::expiry);
const CAUSE: &Field =
    &Field::new("cause", "1 if only fields of the key expire, 2 if the key does too");

/// What the record of a hash says about its expiring fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of fields that expire. If it is 0, so are the times.
    pub count: u64,
    /// The earliest of their times.
    pub first_ms: u64,
    /// The latest of their times if all fields of the hash expire; otherwise 0.
    pub last_ms: u64,
}

impl Summary {
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.first_ms.to_be_bytes());
        out.extend_from_slice(&self.count.to_be_bytes());
        if self.last_ms != 0 {
            out.extend_from_slice(&self.last_ms.to_be_bytes());
        }
    }

    /// Reads the end of the record of a hash of `size` fields.
    pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>, size: u64) -> Result<Summary> {
        let (first_ms, count) = (read_time(r, FIRST_MS)?, r.counter(EXPIRING)?);
        if !(1..=size).contains(&count) {
            let why = "the count must be between 1 and the number of fields";
            return Err(DecodeError::Invalid { what: EXPIRING.name, why });
        }
        let last_ms = if count == size { read_time(r, LAST_MS)? } else { 0 };
        if (1..first_ms).contains(&last_ms) {
            let why = "the last field must not expire before the first";
            return Err(DecodeError::Invalid { what: LAST_MS.name, why });
        }
        Ok(Summary { count, first_ms, last_ms })
    }
}

/// The times at which a key changes by itself, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deadlines {
    /// When the key expires; 0 for never.
    pub expire_ms: u64,
    /// When its fields do.
    pub fields: Summary,
}

impl Deadlines {
    /// Those of a key without expiring fields.
    #[inline]
    pub fn of_key(expire_ms: u64) -> Deadlines {
        Deadlines { expire_ms, fields: Summary::default() }
    }

    /// When clients stop seeing the key; 0 for never.
    #[inline]
    pub fn gone_ms(&self) -> u64 {
        earlier(self.expire_ms, self.fields.last_ms)
    }

    /// The time of the key's row in family `expire`; 0 if it has none.
    #[inline]
    pub fn purge_ms(&self) -> u64 {
        earlier(self.expire_ms, self.fields.first_ms)
    }

    /// Whether the key ends with its last field, before its own expiry.
    pub fn ends_with_fields(&self) -> bool {
        self.gone_ms() != self.expire_ms
    }

    /// The value of the key's row in family `expire`.
    #[inline]
    pub fn cause(&self) -> Cause {
        match (self.fields.count, self.expire_ms) {
            (0, _) => Cause::Key,
            (_, 0) => Cause::Fields,
            _ => Cause::Both,
        }
    }
}

/// The earlier of two times, where 0 is never.
#[inline]
pub fn earlier(left: u64, right: u64) -> u64 {
    left.wrapping_sub(1).min(right.wrapping_sub(1)).wrapping_add(1)
}

/// Why a key has a row in family `expire`. With it, INFO and exports need not read the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The key expires, and no field does.
    #[default]
    Key,
    /// Only fields expire.
    Fields,
    /// The key and fields expire.
    Both,
}

impl Cause {
    /// The value of the row.
    #[inline]
    pub fn encode(self) -> &'static [u8] {
        match self {
            Cause::Key => &[],
            Cause::Fields => &[1],
            Cause::Both => &[2],
        }
    }

    /// The inverse of [`Cause::encode`].
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<Cause> {
        if bytes.is_empty() { Ok(Cause::Key) } else { layout::decode(bytes, "expiry", read_cause) }
    }
}

/// Reads a value of family `expire` that is not empty.
pub(crate) fn read_cause<T: Trace>(r: &mut Reader<'_, T>) -> Result<Cause> {
    r.tag(CAUSE, |tag| [Cause::Fields, Cause::Both].into_iter().find(|it| it.encode() == [tag]))
}

/// One of the two side rows of an expiring field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row<'a> {
    /// Holds the time of this field.
    ByField(&'a [u8]),
    /// Orders this field by its time.
    ByTime(u64, &'a [u8]),
}

impl<'a> Row<'a> {
    /// What follows the version in the row's key.
    pub fn encode(self) -> Vec<u8> {
        match self {
            Row::ByField(field) => [&[BY_FIELD][..], field].concat(),
            Row::ByTime(ms, field) => [&[BY_TIME][..], &ms.to_be_bytes(), field].concat(),
        }
    }

    /// The inverse of [`Row::encode`].
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &'a [u8]) -> Result<Row<'a>> {
        layout::decode(bytes, "field expiry subkey", |r| {
            Ok(match r.tag(TAG, |tag| matches!(tag, BY_FIELD | BY_TIME).then_some(tag))? {
                BY_FIELD => Row::ByField(r.rest(NAME)),
                _ => Row::ByTime(read_expiry(r)?, r.rest(NAME)),
            })
        })
    }
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Row::ByField(field) => write!(f, "expiry of field \"{}\"", field.escape_ascii()),
            Row::ByTime(ms, field) => {
                write!(f, "field \"{}\" expires at {}", field.escape_ascii(), show::expiry(*ms))
            }
        }
    }
}

/// The value of a [`Row::ByField`].
pub fn encode_time(expire_ms: u64) -> Vec<u8> {
    expire_ms.to_be_bytes().to_vec()
}

/// The inverse of [`encode_time`].
///
/// # Errors
/// Bytes that no encoder writes.
pub fn decode_time(bytes: &[u8]) -> Result<u64> {
    layout::decode(bytes, "field expiry", read_expiry)
}

pub(crate) fn read_expiry<T: Trace>(r: &mut Reader<'_, T>) -> Result<u64> {
    read_time(r, EXPIRE_MS)
}

fn read_time<T: Trace>(r: &mut Reader<'_, T>, field: &'static Field) -> Result<u64> {
    match r.u64(field)? {
        time @ 1..TIME_LIMIT => Ok(time),
        _ => Err(DecodeError::Invalid {
            what: field.name,
            why: "the time must be between 1 and 2^63 - 1",
        }),
    }
}
