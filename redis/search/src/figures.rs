//! What one store has counted and measured of an index, for FT.INFO.

use std::collections::BTreeSet;
use std::ops::Range;

use neokv_encoding::key::prefix_end;
use neokv_encoding::search::{IndexId, Kind};
use prost::Message;

use crate::keys::Keys;

/// The figures of one store, or their sum.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Figures {
    /// The highest document ID, counted from 1.
    #[prost(uint64, tag = "1")]
    pub(crate) max_id: u64,
    /// Absent if the index is too large to be counted.
    #[prost(message, optional, tag = "2")]
    pub(crate) counts: Option<Counts>,
    /// The bytes of the rows that lead from values to documents.
    #[prost(uint64, tag = "3")]
    pub(crate) inverted_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) vector_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) document_bytes: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) key_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) total_bytes: u64,
}

/// What only a scan of the rows can tell.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Counts {
    /// A hash of each word and stem, so that one that is on several stores counts once.
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) terms: Vec<u64>,
    /// How often a document is listed under a word, a stem, a tag, a number or a position.
    #[prost(uint64, tag = "2")]
    pub(crate) records: u64,
    /// The rows of postings.
    #[prost(uint64, tag = "3")]
    pub(crate) blocks: u64,
}

impl Figures {
    /// Fills in the sizes of an index. `measure` returns the bytes in a range of rows.
    pub(crate) fn measure(&mut self, index: IndexId, measure: &dyn Fn(Range<Vec<u8>>) -> u64) {
        let keys = Keys::new(index);
        let under = |prefix: Vec<u8>| measure(prefix.clone()..prefix_end(&prefix));
        let of = |kinds: &[Kind]| kinds.iter().map(|kind| under(keys.of(*kind, &[]))).sum();
        self.inverted_bytes =
            of(&[Kind::Term, Kind::Stem, Kind::Missing, Kind::Number, Kind::Place]);
        self.vector_bytes = of(&[Kind::Codes, Kind::Links]);
        self.document_bytes = of(&[Kind::Summary, Kind::Sizes]);
        self.key_bytes = of(&[Kind::Key]);
        self.total_bytes = under(index.prefix());
    }

    /// Adds the figures of another store.
    pub(crate) fn plus(self, other: Figures) -> Figures {
        Figures {
            max_id: self.max_id.max(other.max_id),
            counts: self.counts.zip(other.counts).map(|(own, other)| own.plus(other)),
            inverted_bytes: self.inverted_bytes.saturating_add(other.inverted_bytes),
            vector_bytes: self.vector_bytes.saturating_add(other.vector_bytes),
            document_bytes: self.document_bytes.saturating_add(other.document_bytes),
            key_bytes: self.key_bytes.saturating_add(other.key_bytes),
            total_bytes: self.total_bytes.saturating_add(other.total_bytes),
        }
    }
}

impl Counts {
    fn plus(self, other: Counts) -> Counts {
        let terms = BTreeSet::from_iter(self.terms.into_iter().chain(other.terms));
        Counts {
            terms: terms.into_iter().collect(),
            records: self.records.saturating_add(other.records),
            blocks: self.blocks.saturating_add(other.blocks),
        }
    }
}
