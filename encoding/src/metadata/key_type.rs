//! The types of user keys, each declared once.

/// What a user key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum KeyType {
    /// A string.
    String,
    /// Fields with values.
    Hash,
    /// Elements in order.
    List,
    /// Members.
    Set,
    /// Members with scores.
    Zset,
    /// Entries in the order of their ids, and consumer groups: see [`crate::stream`].
    Stream,
    /// A JSON document, as compact text.
    Json,
    /// A Bloom filter: see [`crate::bloom`].
    Bloom,
}

/// How the value of a type is stored.
#[derive(Clone, Copy)]
enum Layout {
    /// As bytes: in the record, or in chunks if they are many.
    Blob,
    /// As a row for each element.
    Rows,
}

struct TypeInfo {
    tag: u8,
    name: &'static str,
    unit: &'static str,
    layout: Layout,
}

impl KeyType {
    /// Every type.
    pub const ALL: &[KeyType] = &[
        KeyType::String,
        KeyType::Hash,
        KeyType::List,
        KeyType::Set,
        KeyType::Zset,
        KeyType::Stream,
        KeyType::Json,
        KeyType::Bloom,
    ];

    #[inline]
    const fn info(self) -> TypeInfo {
        let (tag, name, unit, layout) = match self {
            KeyType::String => (1, "string", "bytes", Layout::Blob),
            KeyType::Hash => (2, "hash", "fields", Layout::Rows),
            KeyType::List => (3, "list", "elements", Layout::Rows),
            KeyType::Set => (4, "set", "members", Layout::Rows),
            KeyType::Zset => (5, "zset", "members", Layout::Rows),
            KeyType::Stream => (8, "stream", "entries", Layout::Rows),
            KeyType::Bloom => (9, "MBbloom--", "rows", Layout::Rows),
            KeyType::Json => (10, "ReJSON-RL", "bytes", Layout::Blob),
        };
        TypeInfo { tag, name, unit, layout }
    }

    /// Its name, as TYPE replies.
    pub const fn name(self) -> &'static str {
        self.info().name
    }

    /// Its name in lists and options, in at most six letters.
    pub const fn short_name(self) -> &'static str {
        match self {
            KeyType::Json => "json",
            KeyType::Bloom => "bloom",
            _ => self.name(),
        }
    }

    /// The type with this name, in any case.
    pub fn from_name(name: &[u8]) -> Option<KeyType> {
        KeyType::ALL.iter().copied().find(|kind| kind.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// What the size of a value counts, in the plural.
    pub const fn unit(self) -> &'static str {
        self.info().unit
    }

    /// Whether a value is one run of bytes, stored in its record or in [chunks](crate::chunk).
    #[inline]
    pub const fn is_blob(self) -> bool {
        matches!(self.info().layout, Layout::Blob)
    }

    /// Its number in the flags of a record.
    #[inline]
    pub(super) const fn tag(self) -> u8 {
        self.info().tag
    }

    #[inline]
    pub(super) fn from_tag(tag: u8) -> Option<KeyType> {
        KeyType::ALL.iter().copied().find(|kind| kind.tag() == tag)
    }
}
