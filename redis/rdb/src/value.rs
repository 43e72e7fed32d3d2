//! Keys and the elements of their values, independent of any encoding.

use std::fmt;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// One or more [`Element::Bytes`].
    String,
    /// [`Element::Member`]s, from head to tail.
    List,
    /// [`Element::Member`]s.
    Set,
    /// [`Element::Scored`] members, in any order.
    Zset,
    /// [`Element::Field`]s.
    Hash,
    /// [`Element::Entry`]s by ascending id, one [`Element::Stream`], then its [`Element::Group`]s.
    Stream,
    /// [`Element::Bytes`] with the text of a document, which is not checked. A reader gives one.
    Json,
    /// [`Element::Field`]s with the rows of a type that only NeoKV reads, such as its Bloom
    /// filters. They are not checked. The number is the id of its module type.
    Opaque(u64),
}

/// A key of a file, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyHead {
    /// The index of its database.
    pub database: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in milliseconds since 1970. An earlier time reads as 0.
    pub expire_ms: Option<u64>,
    /// The type of its value.
    pub kind: ValueType,
}

impl KeyHead {
    /// A key of this database.
    pub fn new(database: u64, name: Vec<u8>, expire_ms: Option<u64>, kind: ValueType) -> KeyHead {
        KeyHead { database, name, expire_ms, kind }
    }
}

/// A part of a value. [`ValueType`] says which elements a type has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Element<'a> {
    /// The next bytes of a string.
    Bytes(&'a [u8]),
    /// An element of a list, or a member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set and its score, which is never NaN.
    Scored(&'a [u8], f64),
    /// A field of a hash and its value.
    Field(&'a [u8], &'a [u8]),
    /// A stream entry: its id, and at least one field and value, in turn.
    Entry(Id, &'a [&'a [u8]]),
    /// The counters of a stream.
    Stream(StreamInfo),
    /// A consumer group.
    Group(&'a Group),
}

impl Element<'_> {
    /// What it adds to the size of its value, as STRLEN, LLEN, XLEN and their like report it.
    #[must_use]
    pub fn size(&self) -> u64 {
        match self {
            Element::Bytes(bytes) => bytes.len() as u64,
            Element::Stream(_) | Element::Group(_) => 0,
            _ => 1,
        }
    }
}

/// The id of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Usually milliseconds since 1970.
    pub ms: u64,
    /// Orders the ids of one millisecond.
    pub seq: u64,
}

impl Id {
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Id {
        let [m0, m1, m2, m3, m4, m5, m6, m7, seq @ ..] = bytes;
        let ms = u64::from_be_bytes([m0, m1, m2, m3, m4, m5, m6, m7]);
        Id { ms, seq: u64::from_be_bytes(seq) }
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }
}

/// What a stream records besides its entries and groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamInfo {
    /// The last id that it generated. No entry has a greater one.
    pub last_id: Id,
    /// The greatest id that XDEL removed.
    pub max_deleted: Id,
    /// How many entries were ever added.
    pub entries_added: u64,
    /// How many groups follow.
    pub groups: u64,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The group reads on after this id.
    pub last_delivered: Id,
    /// Its position among all entries ever added, if known. Below `u64::MAX`.
    pub entries_read: Option<u64>,
    /// Its consumers.
    pub consumers: Vec<Consumer>,
    /// Its pending entries, by ascending id.
    pub pending: Vec<Pending>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last read or claimed, in milliseconds since 1970.
    pub seen_ms: u64,
}

/// An entry that was delivered and not yet acknowledged. The entry itself may have been deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// The id of the entry.
    pub id: Id,
    /// When it was last delivered, in milliseconds since 1970.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
    /// Its owner, as an index into [`Group::consumers`].
    pub consumer: usize,
}

/// Well-formed data that has no [`Element`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unsupported {
    /// A value of the module type with this name.
    ModuleValue(String),
    /// Data outside the keyspace, of the module type with this name.
    ModuleData(String),
    /// The function library with this name.
    Functions(String),
    /// The expiry of hash fields, where the caller has not asked for it.
    FieldExpiry,
    /// A value of the array type of Redis 8.8.
    Array,
    /// The part of a stream that detects repeated `XADD … IDMP`: the ids that it remembers, or
    /// settings other than the defaults of Redis.
    IdempotentProducers,
    /// What a module has attached to a key, under the class with this name.
    KeyMetadata(String),
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unsupported::ModuleValue(name) => write!(f, "a value of module type {name}"),
            Unsupported::ModuleData(name) => write!(f, "auxiliary data of module type {name}"),
            Unsupported::Functions(name) => write!(f, "function library {name}"),
            Unsupported::FieldExpiry => f.write_str("a hash with field expiry"),
            Unsupported::Array => f.write_str("a value of type array"),
            Unsupported::IdempotentProducers => {
                f.write_str("the idempotent producer state (IDMP) of a stream")
            }
            Unsupported::KeyMetadata(name) => write!(f, "key metadata of module class {name}"),
        }
    }
}

/// A way in which the elements of a value differ from what was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Difference {
    /// This part of the value has no elements.
    LeftOut(Unsupported),
    /// The stored length of a stream is not the number of its entries.
    Recounted {
        /// The length that was stored.
        stored: u64,
        /// The number of entries.
        counted: u64,
    },
    /// This many pending entries had no owner, because XNACK had released them. They belong to a
    /// consumer with an empty name, which is how Redis lists them, and can be claimed at once.
    Released(u64),
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Difference::LeftOut(what) => write!(f, "{what} is left out"),
            Difference::Recounted { stored, counted } => {
                write!(f, "the stored stream length is {stored}; corrected to {counted}")
            }
            Difference::Released(count) => write!(
                f,
                "pending entries released by XNACK ({count}) now belong to the consumer \"\""
            ),
        }
    }
}
