//! What one store has found, as it travels to the store that answers the client.

mod partial;

use std::cmp::Ordering;

use bytes::{Buf, BufMut, Bytes};
use neokv_resp::Reply;
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};

pub(crate) use self::partial::{Accumulator, Group, Partial, Row};
use crate::error::{Result, corrupt};
use crate::figures::Figures;
use crate::memory::{Held, Measured, Memory};
use crate::words::parse_double;

/// What the reply will add to a hit or a row, in which their cells take no more than now.
const REPLY_BYTES: usize = 192;

/// The result of a [`Search`](crate::Search) over some slots.
#[derive(PartialEq, Message)]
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
    /// For FT.AGGREGATE, in place of the hits.
    #[prost(message, optional, tag = "30")]
    pub(crate) partial: Option<Partial>,
    /// Its memory on this store.
    #[prost(message, optional, tag = "31")]
    pub(crate) held: Option<Held>,
}

/// Every field of a message must be one. This one has no content, so nothing of it travels.
impl Message for Held {
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        0
    }

    fn clear(&mut self) {}
}

/// Parts with the same content are equal, wherever they are counted.
impl PartialEq for Held {
    fn eq(&self, _: &Held) -> bool {
        true
    }
}

/// An encoded part that is counted until the transport drops it.
struct Encoded {
    bytes: Vec<u8>,
    _held: Held,
}

impl AsRef<[u8]> for Encoded {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Part {
    /// Its encoding, which nothing counts. That suits statistics, which are small.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Its encoding, which takes its place in the memory of its search.
    ///
    /// # Errors
    /// The memory has no room for both.
    pub fn into_bytes(mut self) -> Result<Bytes> {
        let mut held = self.held.take().unwrap_or_default();
        held.grow(self.encoded_len())?;
        let bytes = self.encode_to_vec();
        drop(self);
        held.resize(bytes.len())?;
        Ok(Bytes::from_owner(Encoded { bytes, _held: held }))
    }

    /// Decodes a part, and counts it in the memory of a search.
    ///
    /// # Errors
    /// The bytes are corrupt, or the memory has no room.
    pub fn from_bytes(bytes: &[u8], memory: &Memory) -> Result<Part> {
        // Values are copied. As slices, a few rows in a cursor would keep the whole message.
        let held = memory.hold(bytes.len().saturating_mul(2))?;
        let part = Part::decode(bytes);
        part.map_err(|_| corrupt("another store's result cannot be decoded"))?.counted_in(held)
    }

    /// Makes `held` count exactly this part, for as long as it exists.
    pub(crate) fn counted_in(self, mut held: Held) -> Result<Part> {
        held.resize(self.hits.heap_bytes() + self.partial.heap_bytes())?;
        Ok(Part { held: Some(held), ..self })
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
    /// All its memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Hit>() + self.heap_bytes()
    }
}

impl Measured for Hit {
    fn heap_bytes(&self) -> usize {
        REPLY_BYTES + self.key.heap_bytes() + self.sort.heap_bytes() + self.cells.heap_bytes()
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

impl Measured for Cell {
    fn heap_bytes(&self) -> usize {
        let list = self.list.as_ref().map_or(0, |list| list.items.heap_bytes());
        self.name.heap_bytes() + self.text.heap_bytes() + list
    }
}

impl Cell {
    pub(crate) fn of_text(text: impl Into<Bytes>) -> Cell {
        Cell { text: Some(text.into()), ..Cell::default() }
    }

    pub(crate) fn of_number(number: f64) -> Cell {
        Cell { number: Some(number), ..Cell::default() }
    }

    pub(crate) fn of_list(items: Vec<Cell>) -> Cell {
        Cell { list: Some(List { items }), ..Cell::default() }
    }

    /// No value at all. Unlike a plain null, it cannot be compared.
    pub(crate) fn missing() -> Cell {
        Cell::of_list(Vec::new())
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.list.is_some() && self.is_null()
    }

    /// A single value in the form that all equal ones share: without a name, and a number without
    /// its text.
    pub(crate) fn plain(&self) -> Cell {
        let number = self.ordered_number();
        Cell { number, text: self.text.clone().filter(|_| number.is_none()), ..Cell::default() }
    }

    /// Its number, with one form of zero and of NaN.
    pub(crate) fn ordered_number(&self) -> Option<f64> {
        self.number.map(|number| if number.is_nan() { f64::NAN } else { number + 0.0 })
    }

    /// Its number, or its text read as one.
    pub(crate) fn to_number(&self) -> Option<f64> {
        self.number.or_else(|| parse_double(self.text.as_ref()?))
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

    /// All its memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Cell>() + self.heap_bytes()
    }

    /// The order of two single values. Numbers come before texts.
    pub(crate) fn order_values(&self, other: &Cell) -> Ordering {
        match (self.ordered_number(), other.ordered_number()) {
            (Some(left), Some(right)) => left.total_cmp(&right),
            (None, None) => self.text.cmp(&other.text),
            (left, right) => right.is_some().cmp(&left.is_some()),
        }
    }

    /// By their first values. What has none is last, in either direction.
    pub(crate) fn order(
        left: Option<&Cell>,
        right: Option<&Cell>,
        is_descending: bool,
    ) -> Ordering {
        match [left, right].map(|cell| cell?.values().first()) {
            [Some(left), Some(right)] if is_descending => right.order_values(left),
            [Some(left), Some(right)] => left.order_values(right),
            [left, right] => left.is_none().cmp(&right.is_none()),
        }
    }
}

/// A number as C's `%.12g` writes it. An integer of 64 bits keeps all its digits.
pub(crate) fn format_number(number: f64) -> String {
    if number.abs() < i64::MAX as f64 && number.fract() == 0.0 {
        return format!("{:.0}", number + 0.0);
    }
    let rounded = format!("{number:.11e}");
    let Some((digits, exponent)) = rounded.split_once('e') else { return rounded.to_lowercase() };
    match exponent.parse().unwrap_or(0) {
        -4..12 => rounded.parse().unwrap_or(number).to_string(),
        exponent => {
            format!("{}e{exponent:+03}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
    }
}
