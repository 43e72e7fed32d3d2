//! The record of a key whose value is in other rows.

use std::ops::Range;

use super::{KeyType, LIST_MIDDLE};
use crate::count::{Count, Signed};
use crate::family::Family;
use crate::field_expiry::{Deadlines, Summary};
use crate::stream::Id;

/// Everything about a collection, or about a blob in chunks, except its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The type.
    pub kind: KeyType,
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expire_ms: u64,
    /// The version that its parts carry.
    pub version: u64,
    /// Number of elements; of a blob, its length in bytes.
    pub size: u64,
    /// The bytes of the elements of a collection in rows. No other record stores them.
    pub bytes: Count<Signed>,
    pub(crate) state: RowState,
    /// Side rows hold a rank index.
    pub(crate) is_ranked: bool,
}

/// What only some types keep in their header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowState {
    Plain,
    /// Side rows hold the times of these fields.
    Expiring(Summary),
    List {
        head: u64,
        tail: u64,
    },
    /// The last id that a stream has generated.
    Stream(Id),
}

impl Header {
    /// The header of an empty value; a list starts in the middle.
    #[inline]
    pub fn new(kind: KeyType, version: u64) -> Header {
        let state = match kind {
            KeyType::List => RowState::List { head: LIST_MIDDLE, tail: LIST_MIDDLE },
            KeyType::Stream => RowState::Stream(Id::ZERO),
            _ => RowState::Plain,
        };
        Header {
            kind,
            expire_ms: 0,
            version,
            size: 0,
            bytes: Count::Missing,
            state,
            is_ranked: false,
        }
    }

    /// The same header with another size. A list needs [`Header::set_positions`].
    #[must_use]
    pub fn with_size(self, size: u64) -> Header {
        Header { size, ..self }
    }

    /// The same header with another expiry.
    #[must_use]
    pub fn with_expiry(self, expire_ms: u64) -> Header {
        Header { expire_ms, ..self }
    }

    /// The same header with another version.
    #[must_use]
    pub fn with_version(self, version: u64) -> Header {
        Header { version, ..self }
    }

    /// The positions of a list's elements. Other types have none.
    #[inline]
    pub fn positions(&self) -> Range<u64> {
        if let RowState::List { head, tail } = self.state { head..tail } else { 0..0 }
    }

    /// Moves the ends of a list, and sets its size.
    ///
    /// # Panics
    /// If it is no list, or the range runs backwards.
    #[inline]
    pub fn set_positions(&mut self, positions: Range<u64>) {
        let Range { start: head, end: tail } = positions;
        assert!(self.kind == KeyType::List && head <= tail, "{head}..{tail} for {self:?}");
        self.state = RowState::List { head, tail };
        self.size = tail - head;
    }

    /// The last id that a stream has generated; zero for other types.
    pub fn last_id(&self) -> Id {
        if let RowState::Stream(id) = self.state { id } else { Id::ZERO }
    }

    /// Sets the last id of a stream.
    ///
    /// # Panics
    /// If it is no stream.
    pub fn set_last_id(&mut self, id: Id) {
        assert_eq!(self.kind, KeyType::Stream);
        self.state = RowState::Stream(id);
    }

    /// Whether there are side rows ([`crate::side`]).
    #[inline]
    pub fn has_side_rows(&self) -> bool {
        self.is_ranked || matches!(self.state, RowState::Expiring(_))
    }

    /// Whether side rows hold a [rank index](crate::rank).
    #[inline]
    pub fn has_rank_index(&self) -> bool {
        self.is_ranked
    }

    /// The family whose rows a rank index counts. Their keys end in the members' positions.
    pub fn ranked_family(&self) -> Family {
        if self.kind == KeyType::Zset { Family::ZsetScore } else { Family::Subkey }
    }

    /// The same header with or without a rank index. Only hashes, sets and sorted sets can have
    /// one.
    #[must_use]
    pub fn with_rank_index(self, is_ranked: bool) -> Header {
        let may_be_ranked = matches!(self.kind, KeyType::Hash | KeyType::Set | KeyType::Zset);
        Header { is_ranked: is_ranked && may_be_ranked, ..self }
    }

    /// What the record says about the expiring fields of a hash.
    #[inline]
    pub fn field_expiry(&self) -> Summary {
        if let RowState::Expiring(summary) = self.state { summary } else { Summary::default() }
    }

    /// The header of the same hash with these expiring fields.
    #[must_use]
    #[inline]
    pub fn with_field_expiry(self, summary: Summary) -> Header {
        assert_eq!(self.kind, KeyType::Hash);
        let state = if summary.count == 0 { RowState::Plain } else { RowState::Expiring(summary) };
        Header { state, ..self }
    }

    /// When the key and its fields expire.
    #[inline]
    pub fn deadlines(&self) -> Deadlines {
        Deadlines { expire_ms: self.expire_ms, fields: self.field_expiry() }
    }
}
