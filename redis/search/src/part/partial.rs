//! What a store has made of its rows with the first steps of FT.AGGREGATE.

use std::cmp::Ordering;

use bytes::Bytes;
use prost::Message;

use super::{Cell, REPLY_BYTES};
use crate::memory::Measured;

/// The groups or the first rows of one store. Those of all stores are merged.
#[derive(PartialEq, Message)]
pub(crate) struct Partial {
    /// In no order.
    #[prost(message, repeated, tag = "1")]
    pub(crate) rows: Vec<Row>,
    /// How many more rows there were.
    #[prost(uint64, tag = "2")]
    pub(crate) skipped: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) groups: Vec<Group>,
}

/// A row on its way through the steps.
#[derive(PartialEq, Message)]
pub(crate) struct Row {
    /// Its place among the nearest vectors, or in the result of earlier steps.
    #[prost(uint64, tag = "1")]
    pub(crate) rank: u64,
    /// The key of its document. It orders the rows that have no rank.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub(crate) cells: Vec<Cell>,
}

impl Row {
    /// Which of two rows is first, in whichever order they have arrived.
    pub(crate) fn order(&self, other: &Row) -> Ordering {
        self.rank.cmp(&other.rank).then_with(|| self.key.cmp(&other.key))
    }
}

/// The rows that agree in the properties of a GROUPBY.
#[derive(PartialEq, Message)]
pub(crate) struct Group {
    /// One for each property.
    #[prost(message, repeated, tag = "1")]
    pub(crate) values: Vec<Cell>,
    /// One for each reducer.
    #[prost(message, repeated, tag = "2")]
    pub(crate) accumulators: Vec<Accumulator>,
}

/// What a reducer remembers of a group's rows. Each uses only some of the fields.
#[derive(PartialEq, Message)]
pub(crate) struct Accumulator {
    /// Rows for COUNT, and otherwise numbers.
    #[prost(uint64, tag = "1")]
    pub(crate) count: u64,
    /// The terms of the exact sum of the numbers.
    #[prost(double, repeated, tag = "2")]
    pub(crate) sum: Vec<f64>,
    /// The same for their squares.
    #[prost(double, repeated, tag = "3")]
    pub(crate) squares: Vec<f64>,
    /// For MIN and MAX.
    #[prost(double, optional, tag = "4")]
    pub(crate) extreme: Option<f64>,
    /// For TOLIST and COUNT_DISTINCT. Some may be equal.
    #[prost(message, repeated, tag = "5")]
    pub(crate) values: Vec<Cell>,
    /// For FIRST_VALUE: the first row, with only the value and what it is ordered by.
    #[prost(message, optional, tag = "6")]
    pub(crate) first: Option<Row>,
}

impl Measured for Partial {
    fn heap_bytes(&self) -> usize {
        self.rows.heap_bytes() + self.groups.heap_bytes()
    }
}

impl Measured for Row {
    fn heap_bytes(&self) -> usize {
        REPLY_BYTES + self.key.heap_bytes() + self.cells.heap_bytes()
    }
}

impl Measured for Group {
    fn heap_bytes(&self) -> usize {
        self.values.heap_bytes() + self.accumulators.heap_bytes()
    }
}

impl Measured for Accumulator {
    fn heap_bytes(&self) -> usize {
        let sums = self.sum.heap_bytes() + self.squares.heap_bytes();
        sums + self.values.heap_bytes() + self.first.heap_bytes()
    }
}
