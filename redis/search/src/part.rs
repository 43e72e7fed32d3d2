//! What one store has found, as it travels to the store that answers the client.

use std::cmp::Ordering;

use bytes::Bytes;
use neokv_resp::Reply;
use prost::Message;

use crate::error::{Result, corrupt};
use crate::figures::Figures;

/// What a result takes in memory besides its bytes.
const OVERHEAD: usize = 96;

/// The result of a [`Search`](crate::Search) over some slots.
#[derive(Clone, PartialEq, Message)]
pub struct Part {
    /// How many documents match.
    #[prost(uint64, tag = "1")]
    pub(crate) total: u64,
    /// The first of them.
    #[prost(message, repeated, tag = "2")]
    pub(crate) hits: Vec<Hit>,
    /// For BM25: all documents, their words, and how many have each word of the query.
    #[prost(uint64, tag = "3")]
    pub(crate) documents: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) words: u64,
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) counts: Vec<u64>,
    /// For FT.INFO.
    #[prost(uint32, tag = "6")]
    pub(crate) stale_slots: u32,
    #[prost(uint64, tag = "7")]
    pub(crate) failures: u64,
    #[prost(bytes = "vec", tag = "8")]
    pub(crate) last_error: Vec<u8>,
    #[prost(bytes = "vec", tag = "9")]
    pub(crate) last_error_key: Vec<u8>,
    #[prost(bool, tag = "10")]
    pub(crate) uses_graph: bool,
    #[prost(uint64, tag = "11")]
    pub(crate) backlog: u64,
    #[prost(message, optional, tag = "20")]
    pub(crate) figures: Option<Figures>,
}

impl Part {
    /// Its encoding.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes what [`Part::to_bytes`] has written.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn from_bytes(bytes: Bytes) -> Result<Part> {
        Part::decode(bytes).map_err(|_| corrupt("another store's result cannot be decoded"))
    }

    /// Lets FT.INFO show that this many changed keys are not indexed yet.
    #[must_use]
    pub fn with_backlog(self, keys: u64) -> Part {
        Part { backlog: keys, ..self }
    }

    /// Adds up the statistics of several parts.
    pub fn sum(parts: &[Part]) -> Part {
        let mut sum = Part::default();
        for part in parts {
            sum.total = sum.total.saturating_add(part.total);
            sum.documents = sum.documents.saturating_add(part.documents);
            sum.words = sum.words.saturating_add(part.words);
            sum.stale_slots = sum.stale_slots.saturating_add(part.stale_slots);
            sum.backlog = sum.backlog.saturating_add(part.backlog);
            sum.uses_graph |= part.uses_graph;
            sum.counts.resize(sum.counts.len().max(part.counts.len()), 0);
            sum.counts
                .iter_mut()
                .zip(&part.counts)
                .for_each(|(all, it)| *all = all.saturating_add(*it));
        }
        sum
    }

    /// The keys of its hits.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.hits.iter().map(|hit| &hit.key)
    }
}

/// A document that matches.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Hit {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(double, tag = "2")]
    pub(crate) score: f64,
    /// From the vector of KNN.
    #[prost(double, tag = "3")]
    pub(crate) distance: f64,
    /// What SORTBY compares.
    #[prost(message, optional, tag = "4")]
    pub(crate) sort: Option<Cell>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) cells: Vec<Cell>,
    /// Its ID on the store that has found it. It means nothing elsewhere.
    #[prost(uint32, tag = "6")]
    pub(crate) id: u32,
}

impl Hit {
    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD
            + self.key.len()
            + self.cells.iter().chain(&self.sort).map(Cell::bytes).sum::<usize>()
    }
}

/// A named value. A number may keep the text from which it was read.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cell {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) text: Option<Bytes>,
    #[prost(double, optional, tag = "3")]
    pub(crate) number: Option<f64>,
    /// What steps read in its place: the values at a JSON path, or the result of TOLIST.
    #[prost(message, optional, tag = "5")]
    pub(crate) list: Option<List>,
}

/// Values that are neither null nor lists.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct List {
    #[prost(message, repeated, tag = "1")]
    pub(crate) items: Vec<Cell>,
}

impl Cell {
    pub(crate) fn of_text(text: impl Into<Bytes>) -> Cell {
        Cell { text: Some(text.into()), ..Cell::default() }
    }

    pub(crate) fn of_number(number: f64) -> Cell {
        Cell { number: Some(number), ..Cell::default() }
    }

    pub(crate) fn named(self, name: impl Into<Bytes>) -> Cell {
        Cell { name: name.into(), ..self }
    }

    pub(crate) fn is_null(&self) -> bool {
        self.values().is_empty()
    }

    /// The items of its list, or else itself unless it is null.
    pub(crate) fn values(&self) -> &[Cell] {
        match &self.list {
            Some(list) => &list.items,
            None if self.text.is_none() && self.number.is_none() => &[],
            None => std::slice::from_ref(self),
        }
    }

    /// Its text, or its number as text.
    pub(crate) fn to_text(&self) -> Option<Bytes> {
        self.text.clone().or_else(|| self.number.map(|number| format_number(number).into()))
    }

    pub(crate) fn to_reply(&self) -> Reply {
        match self.to_text() {
            Some(text) => Reply::Bulk(text),
            None if self.is_null() => Reply::Nil,
            None => Reply::Array(self.values().iter().map(Cell::to_reply).collect()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let text = self.text.as_ref().map_or(0, |text| size_of::<Bytes>() + text.len());
        let items = self.list.iter().flat_map(|list| &list.items);
        OVERHEAD + self.name.len() + text + items.map(Cell::bytes).sum::<usize>()
    }

    /// By their first values. Numbers come before texts. What has none is last, in either
    /// direction.
    pub(crate) fn order(
        left: Option<&Cell>,
        right: Option<&Cell>,
        is_descending: bool,
    ) -> Ordering {
        match [left, right].map(|cell| cell?.values().first()) {
            [Some(left), Some(right)] => {
                let order = match (left.number, right.number) {
                    (Some(left), Some(right)) => (left + 0.0).total_cmp(&(right + 0.0)),
                    (None, None) => left.text.cmp(&right.text),
                    (left, right) => right.is_some().cmp(&left.is_some()),
                };
                if is_descending { order.reverse() } else { order }
            }
            [left, right] => left.is_none().cmp(&right.is_none()),
        }
    }
}

/// A number with 12 significant digits. An integer keeps all of its own.
pub(crate) fn format_number(number: f64) -> String {
    let rounded = format!("{number:.11e}").parse().unwrap_or(number);
    match number.abs() {
        _ if number.is_nan() => "nan".into(),
        size if size < 1e18 && size.fract() == 0.0 => (number + 0.0).to_string(),
        size if (1e-5..1e18).contains(&size) => rounded.to_string(),
        _ => format!("{rounded:e}"),
    }
}
