//! SORTBY and LIMIT. They keep only the rows that may still be on their page.

use std::cmp::Ordering;

use super::{MAX_KEY_WORDS, Output, SortKey, cell_of, first_difference};
use crate::error::{Result, invalid};
use crate::limits::Limits;
use crate::memory::{Held, Measured};
use crate::part::{Cell, Partial, Row};
use crate::words::Words;

/// The rows that SORTBY keeps without MAX or LIMIT, as in Redis.
const DEFAULT_SORTED_ROWS: usize = 10;

/// The SORTBY and the LIMIT between two GROUPBYs. As in Redis they are one step, which runs where
/// the first of them is written. So `LIMIT 0 3 SORTBY …` sorts all rows.
pub(super) struct Paging {
    keys: Vec<SortKey>,
    offset: usize,
    /// From the last MAX or LIMIT.
    count: Option<usize>,
}

impl Paging {
    /// All rows, in the order that they have.
    pub(super) const ALL: Paging = Paging { keys: Vec::new(), offset: 0, count: None };

    pub(super) fn parse_limit(&mut self, words: &mut Words<'_>) -> Result<()> {
        self.offset = words.number("LIMIT")?;
        self.count = Some(words.number("LIMIT")?);
        Ok(())
    }

    pub(super) fn parse_sort(&mut self, words: &mut Words<'_>) -> Result<()> {
        if !self.keys.is_empty() {
            return invalid("Multiple SORTBY steps are not allowed; list all properties in one");
        }
        let mut listed = words.counted_up_to("SORTBY", MAX_KEY_WORDS)?;
        while !listed.is_empty() {
            self.keys.push(SortKey::parse(&mut listed, "SORTBY")?);
        }
        if words.eat("MAX") {
            self.count = Some(words.number("MAX")?).filter(|count| *count > 0);
        }
        Ok(())
    }

    /// The properties that it reads.
    pub(super) fn properties(&self) -> Vec<&str> {
        self.keys.iter().map(|key| key.property.as_str()).collect()
    }

    /// The number of rows up to the end of the page.
    fn end(&self) -> usize {
        let default = if self.keys.is_empty() { usize::MAX } else { DEFAULT_SORTED_ROWS };
        self.offset.saturating_add(self.count.unwrap_or(default))
    }

    fn order(&self, left: &Row, right: &Row) -> Ordering {
        let by_key = |SortKey { property, is_descending }: &SortKey| {
            let [left, right] = [left, right].map(|row| cell_of(&row.cells, property));
            Cell::order(left, right, *is_descending)
        };
        first_difference(self.keys.iter().map(by_key)).then_with(|| left.order(right))
    }
}

/// The first of the rows so far.
pub(super) struct Page<'a> {
    paging: &'a Paging,
    limits: &'a Limits<'a>,
    /// In no order, and at most twice as many as are wanted.
    rows: Vec<Row>,
    /// How many were dropped.
    skipped: u64,
    held: Held,
}

impl<'a> Page<'a> {
    pub(super) fn new(paging: &'a Paging, limits: &'a Limits<'a>) -> Page<'a> {
        Page { paging, limits, rows: Vec::new(), skipped: 0, held: limits.memory.empty() }
    }

    pub(super) fn add(&mut self, mut row: Row) -> Result<()> {
        self.limits.spend(1 + self.paging.keys.len() * row.cells.len())?;
        row.cells.shrink_to_fit();
        self.held.push(&mut self.rows, row)?;
        if self.rows.len() > self.paging.end().saturating_mul(2) {
            self.trim();
        }
        Ok(())
    }

    /// Adds the first rows of a store, which `held` counts.
    pub(super) fn merge(&mut self, mut partial: Partial, held: &mut Held) -> Result<()> {
        self.count_skipped(partial.skipped);
        while let Some(row) = held.pop(&mut partial.rows) {
            self.add(row)?;
        }
        Ok(())
    }

    /// Counts rows for the total that are on other pages.
    pub(super) fn count_skipped(&mut self, count: u64) {
        self.skipped = self.skipped.saturating_add(count);
    }

    /// Drops the rows after the end of the page.
    fn trim(&mut self) {
        let end = self.paging.end();
        if self.rows.len() > end {
            self.rows.select_nth_unstable_by(end, |left, right| self.paging.order(left, right));
            self.truncate(end);
        }
    }

    fn truncate(&mut self, length: usize) {
        self.count_skipped(self.rows.len().saturating_sub(length) as u64);
        self.held.truncate(&mut self.rows, length);
    }

    pub(super) fn into_partial(mut self) -> (Partial, Held) {
        self.trim();
        (Partial { rows: self.rows, skipped: self.skipped, groups: Vec::new() }, self.held)
    }

    /// The rows of the page.
    pub(super) fn finish(mut self) -> Result<Output> {
        self.trim();
        self.rows.sort_unstable_by(|left, right| self.paging.order(right, left));
        self.truncate(self.rows.len().saturating_sub(self.paging.offset));
        // A cursor may keep these for minutes.
        self.rows.shrink_to_fit();
        self.held.resize(self.rows.heap_bytes())?;
        Ok(Output { rows: self.rows, skipped: self.skipped, held: self.held })
    }
}
