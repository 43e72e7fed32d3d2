//! Metadata records of the first six types. A record of a later type is refused as unknown.

use bytes::Bytes;

use crate::error::DecodeError;
use crate::explain::{self, Explained};
use crate::field_expiry::Summary;
use crate::layout::{Off, Reader};
use crate::metadata::{
    Header, KeyRecord, KeyType, LIST_MIDDLE, RowState, encode_string, read_header,
};
use crate::stream::Id;

/// Set in the `tail` of a hash if it holds the time of the last field, and not a count.
const IS_TIME: u64 = 1 << 63;

/// What a user key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[deprecated(note = "use `KeyType`")]
pub enum DataType {
    /// A string.
    String = 1,
    /// Fields with values.
    Hash = 2,
    /// Elements in order.
    List = 3,
    /// Members.
    Set = 4,
    /// Members with scores.
    Zset = 5,
    /// Entries in the order of their ids, and consumer groups: see [`crate::stream`].
    Stream = 8,
}

impl DataType {
    /// The six types.
    pub const VARIANTS: &[DataType] = &[
        DataType::String,
        DataType::Hash,
        DataType::List,
        DataType::Set,
        DataType::Zset,
        DataType::Stream,
    ];

    /// The five types of format 2, without streams.
    #[deprecated(note = "use `KeyType::ALL`")]
    pub const ALL: [DataType; 5] =
        [DataType::String, DataType::Hash, DataType::List, DataType::Set, DataType::Zset];

    /// Name as the command TYPE prints it.
    pub const fn name(self) -> &'static str {
        self.key_type().name()
    }

    /// The type with this name, in any case.
    pub fn from_name(name: &[u8]) -> Option<DataType> {
        KeyType::from_name(name).and_then(DataType::of)
    }

    /// The released name of a type, if it has one.
    pub const fn of(kind: KeyType) -> Option<DataType> {
        Some(match kind {
            KeyType::String => DataType::String,
            KeyType::Hash => DataType::Hash,
            KeyType::List => DataType::List,
            KeyType::Set => DataType::Set,
            KeyType::Zset => DataType::Zset,
            KeyType::Stream => DataType::Stream,
            _ => return None,
        })
    }

    /// Its successor.
    pub const fn key_type(self) -> KeyType {
        match self {
            DataType::String => KeyType::String,
            DataType::Hash => KeyType::Hash,
            DataType::List => KeyType::List,
            DataType::Set => KeyType::Set,
            DataType::Zset => KeyType::Zset,
            DataType::Stream => KeyType::Stream,
        }
    }
}

/// Everything about a collection, or about a string in chunks, except its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[deprecated(note = "use `Header`")]
pub struct Collection {
    /// The type. [`DataType::String`]: a string in chunks.
    pub kind: DataType,
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expire_ms: u64,
    /// The version that its parts carry.
    pub version: u64,
    /// Number of elements; of a string its length in bytes.
    pub size: u64,
    /// Of a list, the position of the first element; of a stream, the milliseconds of its last id.
    /// Otherwise 0, unless the collection has side rows.
    pub head: u64,
    /// Of a list, one past the position of the last element; of a stream, the sequence number of
    /// its last id. Otherwise 0, unless it is a hash with expiring fields.
    pub tail: u64,
}

impl Collection {
    /// An empty collection; a list starts in the middle.
    pub fn new(kind: DataType, version: u64) -> Collection {
        let middle = if kind == DataType::List { LIST_MIDDLE } else { 0 };
        Collection { kind, expire_ms: 0, version, size: 0, head: middle, tail: middle }
    }

    /// The released form of a header, if its type has one.
    pub fn of(header: &Header) -> Option<Collection> {
        let Header { kind, expire_ms, version, size, state, is_ranked } = *header;
        let (head, tail) = match state {
            RowState::Plain => (u64::from(is_ranked && kind != KeyType::Hash), 0),
            RowState::Expiring(it) if it.last_ms == 0 => (it.first_ms, it.count),
            RowState::Expiring(it) => (it.first_ms, it.last_ms | IS_TIME),
            RowState::List { head, tail } => (head, tail),
            RowState::Stream(id) => (id.ms, id.seq),
        };
        Some(Collection { kind: DataType::of(kind)?, expire_ms, version, size, head, tail })
    }

    /// Its successor.
    pub fn header(&self) -> Header {
        let Collection { kind, expire_ms, version, size, head, tail } = *self;
        let expiring =
            |count, last_ms| RowState::Expiring(Summary { count, first_ms: head, last_ms });
        let state = match (kind, head) {
            (DataType::List, _) => RowState::List { head, tail },
            (DataType::Stream, _) => RowState::Stream(Id::last_of(self)),
            (DataType::String | DataType::Set | DataType::Zset, _) | (_, 0) => RowState::Plain,
            (DataType::Hash, _) if tail & IS_TIME == 0 => expiring(tail, 0),
            (DataType::Hash, _) => expiring(size, tail & !IS_TIME),
        };
        let is_ranked = matches!(kind, DataType::Set | DataType::Zset) && head != 0;
        Header { kind: kind.key_type(), expire_ms, version, size, state, is_ranked }
    }

    /// The record of family `metadata`.
    ///
    /// # Panics
    /// In debug builds, if it is a string that is not long enough for chunks.
    pub fn encode(&self) -> Vec<u8> {
        self.header().encode()
    }
}

/// A string's expiry and value, borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[deprecated(note = "use `KeyRecord`")]
pub struct StringRef<'a> {
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expire_ms: u64,
    /// The value.
    pub value: &'a [u8],
}

/// A record of family `metadata`, borrowed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `KeyRecord`")]
pub enum MetadataRef<'a> {
    /// A string that stands in its record.
    String(StringRef<'a>),
    /// A hash, list, set or sorted set, or a string in chunks.
    Collection(Collection),
}

impl<'a> MetadataRef<'a> {
    /// Reads a record without copying a string's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<MetadataRef<'a>, DecodeError> {
        decode_header(bytes)?;
        match KeyRecord::decode(bytes)? {
            KeyRecord::Inline { expire_ms, value, .. } => {
                Ok(MetadataRef::String(StringRef { expire_ms, value }))
            }
            KeyRecord::Parts(header) => {
                Collection::of(&header).map(MetadataRef::Collection).ok_or_else(|| unknown(bytes))
            }
            // As a `Collection` it would seem to have rows, and none would be found.
            KeyRecord::Packed(_) => Err(unknown(bytes)),
        }
    }

    /// The type.
    pub fn kind(&self) -> DataType {
        match self {
            MetadataRef::String(_) => DataType::String,
            MetadataRef::Collection(collection) => collection.kind,
        }
    }

    /// When the key expires, in milliseconds since 1970; 0 for never.
    pub fn expire_ms(&self) -> u64 {
        match self {
            MetadataRef::String(string) => string.expire_ms,
            MetadataRef::Collection(collection) => collection.expire_ms,
        }
    }

    /// The same, with a string's value copied.
    pub fn to_owned(&self) -> Metadata {
        match self {
            MetadataRef::String(StringRef { expire_ms, value }) => {
                Metadata::String { expire_ms: *expire_ms, value: Bytes::copy_from_slice(value) }
            }
            MetadataRef::Collection(collection) => Metadata::Collection(*collection),
        }
    }
}

/// A record of family `metadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `KeyRecord`")]
pub enum Metadata {
    /// A string that stands in its record.
    String {
        /// When it expires, in milliseconds since 1970; 0 for never.
        expire_ms: u64,
        /// The value.
        value: Bytes,
    },
    /// A hash, list, set or sorted set, or a string in chunks.
    Collection(Collection),
}

impl Metadata {
    /// The record's bytes.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Metadata::String { expire_ms, value } => encode_string(*expire_ms, value),
            Metadata::Collection(collection) => collection.encode(),
        }
    }

    /// Reads a record.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<Metadata, DecodeError> {
        Ok(MetadataRef::decode(bytes)?.to_owned())
    }

    /// The type.
    pub fn kind(&self) -> DataType {
        match self {
            Metadata::String { .. } => DataType::String,
            Metadata::Collection(collection) => collection.kind,
        }
    }

    /// When the key expires, in milliseconds since 1970; 0 for never.
    pub fn expire_ms(&self) -> u64 {
        match self {
            Metadata::String { expire_ms, .. } => *expire_ms,
            Metadata::Collection(collection) => collection.expire_ms,
        }
    }
}

impl Id {
    /// The last id that a stream has generated.
    #[deprecated(note = "use `Header::last_id`")]
    pub fn last_of(record: &Collection) -> Id {
        Id { ms: record.head, seq: record.tail }
    }

    /// Makes this the last id of a stream.
    #[deprecated(note = "use `Header::set_last_id`")]
    pub fn store_as_last(self, record: &mut Collection) {
        (record.head, record.tail) = (self.ms, self.seq);
    }
}

/// Type and expiry of a record. What follows is not looked at, so this does not tell whether all
/// fields of a hash have expired.
///
/// # Errors
/// A record shorter than nine bytes, or of an unknown type.
#[deprecated(note = "use `KeyRecord::decode`")]
pub fn decode_header(bytes: &[u8]) -> Result<(DataType, u64), DecodeError> {
    let (form, expire_ms) = read_header(&mut Reader::new(bytes, Off))?;
    Ok((DataType::of(form.kind).ok_or_else(|| unknown(bytes))?, expire_ms))
}

/// Explains a value of family `subkey` where the type of what it is part of is known.
#[deprecated(note = "use `part_of`")]
pub fn part(kind: DataType, value: &[u8]) -> Explained {
    explain::part_of(kind.key_type(), value)
}

fn unknown(record: &[u8]) -> DecodeError {
    DecodeError::Unknown { what: "flags", value: record.first().copied().map_or(0, u64::from) }
}
