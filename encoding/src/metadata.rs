//! Values of family `metadata`: what a user key is, when it expires, and where its parts are.
//!
//! ```text
//! string           flags 1 · expire_ms 8 · value …
//! string in chunks flags 1 · expire_ms 8 · version 8 · length 8
//! hash, set, zset  flags 1 · expire_ms 8 · version 8 · size 8
//! expiring fields  the same · first_ms 8 · expiring 8 · last_ms 8 if all fields expire
//! list             flags 1 · expire_ms 8 · version 8 · size 8 · head 8 · tail 8
//! stream           flags 1 · expire_ms 8 · version 8 · entries 8 · last id 16
//! packed           that of a hash, set, zset or list · elements …
//! from level 10    that of a collection in rows · bytes 8
//! ```
//!
//! `flags` is 0x80 (times and sizes are 64 bits wide) plus the type, plus 0x40 for a string in
//! chunks ([`crate::chunk`]). Side rows ([`crate::side`]) are marked too: 0x20 is the rank index of
//! a set or sorted set, or the expiring fields of a hash, and 0x40 is the rank index of a hash.
//!
//! `expire_ms` is 0 for a key that never expires. `version` is new whenever the key is created, and
//! when most of it is deleted at once: its parts in `subkey` and `zset_score` carry it, so dropping
//! this one record drops a million of them at once. `size` makes HLEN, LLEN, SCARD and ZCARD one
//! look-up, and `length` STRLEN. `bytes` is a [`Count`] of the [`Weight`] of the elements.
//!
//! A JSON document has the records of a string, with its own type.
//!
//! 0x10 marks a small collection whose elements are [`Packed`] into its record.
//!
//! A list's elements sit at absolute positions `head..tail`, which start at [`LIST_MIDDLE`] and
//! grow both ways: a push touches one element, and positions never shift.
//!
//! A decoded [`KeyRecord`] borrows, so that GET reads a value straight out of RocksDB's block.

mod header;
mod key_type;
mod packed;
mod weight;

use bytes::Bytes;

pub use self::header::Header;
pub(crate) use self::header::RowState;
pub use self::key_type::KeyType;
pub use self::packed::PackedScan;
pub use self::packed::{Element, PackLimit, Packed};
pub use self::weight::Weight;
use crate::{
    chunk,
    count::{Count, read_signed, show_signed, write_signed},
    error::DecodeError,
    field_expiry::{Deadlines, Summary},
    layout::{self, Field, Reader, Result, Trace, evidence, show},
    stream::Id,
};

/// Position between the two halves of a list: where head and tail start.
pub const LIST_MIDDLE: u64 = u64::MAX / 2;

/// Set in `flags` of every record: the format with 64-bit times and sizes.
const WIDE: u8 = 0x80;

/// Set in `flags` of a blob in chunks.
const CHUNKED: u8 = 0x40;

/// Set in `flags` of a set or sorted set with a rank index, and of a hash with expiring fields.
const SIDE_ROWS: u8 = 0x20;

/// Set in `flags` of a hash with a rank index. No hash is chunked, so that bit is free.
const RANKED_HASH: u8 = CHUNKED;

/// Set in `flags` of a collection whose elements are in its record.
const PACKED: u8 = 0x10;

const FLAGS: &Field = &Field::new(
    "flags",
    "0x80 (64-bit format) plus the type; 0x10 marks packed elements, 0x20 side rows, and 0x40 \
     chunks or a hash's rank index",
)
.show(show_flags)
.evidence(evidence::tag);
const EXPIRE_MS: &Field =
    &Field::new("expire_ms", "expiry time (0 = no expiry); an expired key is treated as missing")
        .show(show::expiry)
        .evidence(evidence::expiry);
const VALUE: &Field = &Field::new("value", "stored inline, so reading a string takes one lookup");
const VERSION: &Field =
    &Field::new("version", "only subkeys with this version are visible, so DEL is O(1)")
        .show(show::hlc)
        .evidence(evidence::hlc);
const SIZE: &Field = &Field::new("size", "number of elements; an empty collection is deleted")
    .evidence(evidence::small);
const LENGTH: &Field = &Field::new(
    "length",
    "total length of the chunked string, stored so that STRLEN need not read the chunks",
)
.evidence(evidence::small);
const BYTES: &Field = &Field::new("bytes", "of all elements, so that DEL knows what it frees")
    .show(show_signed)
    .evidence(evidence::small);
const HEAD: &Field = &Field::new("head", "position of the first element")
    .show(show_position)
    .evidence(position_evidence);
const TAIL: &Field = &Field::new("tail", "one past the position of the last element")
    .show(show_position)
    .evidence(position_evidence);
const ENTRIES: &Field =
    &Field::new("entries", "number of entries; an empty stream is kept").evidence(evidence::small);
const LAST_MS: &Field = &Field::new("last id ms", "the next entry must have a greater id");
const LAST_SEQ: &Field = &Field::new("last id sequence", "orders the ids of one millisecond");

/// A list position, relative to the middle.
pub(crate) fn show_position(position: u64) -> String {
    if position >= LIST_MIDDLE {
        format!("{position} (middle + {})", position - LIST_MIDDLE)
    } else {
        format!("{position} (middle - {})", LIST_MIDDLE - position)
    }
}

/// How much a number speaks for being a list position: one near the middle does.
pub(crate) fn position_evidence(position: u64) -> i32 {
    if position.abs_diff(LIST_MIDDLE) < 1 << 40 { 20 } else { -8 }
}

/// What the flags of a record say.
#[derive(Clone, Copy)]
pub(crate) struct Form {
    pub(crate) kind: KeyType,
    /// The bytes of a blob are elsewhere.
    chunked: bool,
    is_ranked: bool,
    has_expiring_fields: bool,
    is_packed: bool,
}

impl Form {
    #[inline]
    fn from_flags(flags: u8) -> Option<Form> {
        let marks = flags & (CHUNKED | SIDE_ROWS | PACKED);
        let kind = KeyType::from_tag(flags ^ WIDE ^ marks)?;
        let plain = Form {
            kind,
            chunked: false,
            is_ranked: false,
            has_expiring_fields: false,
            is_packed: false,
        };
        match (kind, marks) {
            (_, 0) => Some(plain),
            (_, PACKED) if Packed::holds(kind) => Some(Form { is_packed: true, ..plain }),
            (_, CHUNKED) if kind.is_blob() => Some(Form { chunked: true, ..plain }),
            (KeyType::Set | KeyType::Zset, SIDE_ROWS) => Some(Form { is_ranked: true, ..plain }),
            (KeyType::Hash, _) if marks & PACKED == 0 => Some(Form {
                is_ranked: marks & RANKED_HASH != 0,
                has_expiring_fields: marks & SIDE_ROWS != 0,
                ..plain
            }),
            _ => None,
        }
    }
}

fn show_flags(flags: u64) -> String {
    match u8::try_from(flags).ok().and_then(Form::from_flags) {
        Some(Form { kind, chunked: true, .. }) => format!("chunked {}", kind.name()),
        Some(form) if form.is_ranked || form.has_expiring_fields => {
            format!("{} with side rows", form.kind.name())
        }
        Some(Form { kind, is_packed: true, .. }) => format!("packed {}", kind.name()),
        Some(Form { kind, .. }) => kind.name().to_string(),
        None => format!("{flags:#04x}"),
    }
}

/// A record of family `metadata`. `V` owns or borrows an inline value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyRecord<V = Bytes> {
    /// A blob that stands in its record.
    #[non_exhaustive]
    Inline {
        /// The type.
        kind: KeyType,
        /// When it expires, in milliseconds since 1970; 0 for never.
        expire_ms: u64,
        /// The value.
        value: V,
    },
    /// A collection in subkey rows, or a blob in chunks.
    Parts(Header),
    /// A small collection with its elements. From format level 8.
    Packed(Packed<V>),
}

impl KeyRecord {
    /// What the other crates report for a variant that they do not know.
    pub const UNKNOWN: DecodeError =
        DecodeError::Invalid { what: "record", why: "its layout is unknown to this release" };
}

impl<'a> KeyRecord<&'a [u8]> {
    /// Reads a record without copying an inline value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> std::result::Result<Self, DecodeError> {
        layout::decode(bytes, "metadata", read)
    }

    /// The same, with an inline value copied.
    #[inline]
    pub fn into_owned(self) -> KeyRecord {
        match self {
            KeyRecord::Inline { kind, expire_ms, value } => {
                KeyRecord::Inline { kind, expire_ms, value: Bytes::copy_from_slice(value) }
            }
            KeyRecord::Parts(header) => KeyRecord::Parts(header),
            KeyRecord::Packed(packed) => KeyRecord::Packed(packed.into_owned()),
        }
    }
}

impl<V: AsRef<[u8]>> KeyRecord<V> {
    /// The record of a short blob.
    ///
    /// # Panics
    /// If the type is a collection.
    #[inline]
    pub fn inline(kind: KeyType, expire_ms: u64, value: V) -> Self {
        assert!(kind.is_blob(), "a collection has no inline value");
        KeyRecord::Inline { kind, expire_ms, value }
    }

    /// The record's bytes.
    #[inline]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            KeyRecord::Inline { kind, expire_ms, value } => {
                encode_inline(*kind, *expire_ms, value.as_ref())
            }
            KeyRecord::Parts(header) => header.encode(),
            KeyRecord::Packed(packed) => packed.encode(),
        }
    }

    /// The type.
    pub fn kind(&self) -> KeyType {
        match self {
            KeyRecord::Inline { kind, .. } | KeyRecord::Parts(Header { kind, .. }) => *kind,
            KeyRecord::Packed(packed) => packed.header().kind,
        }
    }

    /// The header of a collection in either layout, or of a blob in chunks.
    #[inline]
    pub fn header(&self) -> Option<Header> {
        match self {
            KeyRecord::Inline { .. } => None,
            KeyRecord::Parts(header) => Some(*header),
            KeyRecord::Packed(packed) => Some(*packed.header()),
        }
    }

    /// Number of elements; of a blob, its length in bytes.
    pub fn size(&self) -> u64 {
        match self {
            KeyRecord::Inline { value, .. } => value.as_ref().len() as u64,
            KeyRecord::Parts(header) => header.size,
            KeyRecord::Packed(packed) => packed.header().size,
        }
    }

    /// When the key expires, in milliseconds since 1970; 0 for never.
    pub fn expire_ms(&self) -> u64 {
        self.deadlines().expire_ms
    }

    /// When the key and its fields expire.
    pub fn deadlines(&self) -> Deadlines {
        match self {
            KeyRecord::Inline { expire_ms, .. } => Deadlines::of_key(*expire_ms),
            KeyRecord::Parts(header) => header.deadlines(),
            KeyRecord::Packed(packed) => packed.header().deadlines(),
        }
    }
}

impl Header {
    /// The record of family `metadata`.
    ///
    /// # Panics
    /// In debug builds, if it is a blob that is not long enough for chunks.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.encode_with(0, 20);
        self.bytes.write(&mut out, write_signed);
        out
    }

    /// The flags that mark its side rows.
    fn side_row_flags(&self) -> u8 {
        let expiring = if self.field_expiry().count > 0 { SIDE_ROWS } else { 0 };
        match self.kind {
            _ if !self.is_ranked => expiring,
            KeyType::Hash => expiring | RANKED_HASH,
            _ => SIDE_ROWS,
        }
    }

    /// The same with further flags, and with room for this many more bytes.
    fn encode_with(&self, flags: u8, room: usize) -> Vec<u8> {
        let chunked = self.kind.is_blob();
        debug_assert!(
            !chunked || self.size > chunk::LONGEST_WHOLE,
            "a short string must be stored inline"
        );
        let mut out = Vec::with_capacity(41 + room);
        let side_rows = self.side_row_flags();
        out.push(WIDE | self.kind.tag() | flags | side_rows | if chunked { CHUNKED } else { 0 });
        out.extend_from_slice(&self.expire_ms.to_be_bytes());
        out.extend_from_slice(&self.version.to_be_bytes());
        out.extend_from_slice(&self.size.to_be_bytes());
        match self.state {
            RowState::Plain => {}
            RowState::Expiring(summary) => summary.write(&mut out),
            RowState::List { head: first, tail: second }
            | RowState::Stream(Id { ms: first, seq: second }) => {
                out.extend_from_slice(&first.to_be_bytes());
                out.extend_from_slice(&second.to_be_bytes());
            }
        }
        out
    }
}

/// The record of a string that stands in it.
pub fn encode_string(expire_ms: u64, value: &[u8]) -> Vec<u8> {
    encode_inline(KeyType::String, expire_ms, value)
}

fn encode_inline(kind: KeyType, expire_ms: u64, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(9 + value.len());
    out.push(WIDE | kind.tag());
    out.extend_from_slice(&expire_ms.to_be_bytes());
    out.extend_from_slice(value);
    out
}

/// Type and deadlines of a record: enough for TYPE, TTL, EXISTS and the cleaner.
///
/// # Errors
/// The part of the record that holds them is corrupt.
#[inline]
pub fn decode_deadlines(bytes: &[u8]) -> std::result::Result<(KeyType, Deadlines), DecodeError> {
    let (form, expire_ms) = read_header(&mut Reader::new(bytes, layout::Off))?;
    if form.has_expiring_fields {
        return Ok((form.kind, KeyRecord::decode(bytes)?.deadlines()));
    }
    Ok((form.kind, Deadlines::of_key(expire_ms)))
}

#[inline(always)]
pub(crate) fn read_header<T: Trace>(r: &mut Reader<'_, T>) -> Result<(Form, u64)> {
    Ok((r.tag(FLAGS, Form::from_flags)?, r.u64(EXPIRE_MS)?))
}

#[inline]
pub(crate) fn read<'a, T: Trace>(r: &mut Reader<'a, T>) -> Result<KeyRecord<&'a [u8]>> {
    let (form, expire_ms) = read_header(r)?;
    let Form { kind, chunked, is_ranked, has_expiring_fields, is_packed } = form;
    if kind.is_blob() && !chunked {
        return Ok(KeyRecord::Inline { kind, expire_ms, value: r.rest(VALUE) });
    }
    let version = r.u64(VERSION)?;
    let size = match kind {
        _ if chunked => r.counter(LENGTH)?,
        KeyType::Stream => r.u64(ENTRIES)?,
        _ => r.u64(SIZE)?,
    };
    if chunked && size <= chunk::LONGEST_WHOLE {
        return Err(DecodeError::Invalid {
            what: "length",
            why: "the string is too short to be stored in chunks; it must be stored inline",
        });
    }
    let state = match kind {
        KeyType::List => RowState::List { head: r.u64(HEAD)?, tail: r.u64(TAIL)? },
        KeyType::Stream => RowState::Stream(Id { ms: r.u64(LAST_MS)?, seq: r.u64(LAST_SEQ)? }),
        _ if has_expiring_fields => RowState::Expiring(Summary::read(r, size)?),
        _ => RowState::Plain,
    };
    // Every position between head and tail holds an element; if not, LRANGE would count what is
    // not there.
    if let RowState::List { head, tail } = state
        && tail.checked_sub(head) != Some(size)
    {
        return Err(DecodeError::Invalid {
            what: "list",
            why: "the tail position minus the head position must equal the number of elements",
        });
    }
    let mut header =
        Header { kind, expire_ms, version, size, bytes: Count::Missing, state, is_ranked };
    if is_packed {
        return packed::read(r, header).map(KeyRecord::Packed);
    }
    if !chunked {
        header.bytes = Count::read(r, size_of::<u64>(), |r| read_signed(r, BYTES))?;
    }
    Ok(KeyRecord::Parts(header))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_shown_from_the_middle() {
        assert_eq!(show_position(LIST_MIDDLE - 3), "9223372036854775804 (middle - 3)");
        assert_eq!(show_position(LIST_MIDDLE), "9223372036854775807 (middle + 0)");
    }
}
