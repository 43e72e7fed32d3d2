//! From the parts of all stores to the reply that a Redis client expects.

use std::collections::VecDeque;
use std::time::Duration;

use neokv_resp::{Protocol, Reply};

use crate::aggregate::Row;
use crate::error::Result;
use crate::part::{Cell, Hit, Part};
use crate::search::{Purpose, Search};

/// The rows of an aggregation that its client has not read yet.
pub struct Table {
    rows: VecDeque<Row>,
    total: usize,
    cursor: Option<(usize, Duration)>,
}

impl Search {
    /// The hits of all parts, in the order of the reply, and their total.
    fn merge(&self, parts: Vec<Part>) -> (Vec<Hit>, u64) {
        let mut total = Part::sum(&parts).total;
        let mut hits = Vec::from_iter(parts.into_iter().flat_map(|part| part.hits));
        if let Some(nearest) = &self.query.nearest {
            hits.sort_by(|left, right| {
                left.distance.total_cmp(&right.distance).then(left.key.cmp(&right.key))
            });
            hits.truncate(nearest.count);
            total = hits.len() as u64;
        }
        hits.sort_by(|left, right| self.order(left, right));
        (hits, total)
    }

    /// The reply to FT.SEARCH. The parts together must cover each slot once.
    pub fn reply(&self, parts: Vec<Part>, protocol: Protocol) -> Reply {
        let (hits, total) = self.merge(parts);
        let page = hits.into_iter().skip(self.offset).take(self.count);
        let has_content = self.shows_all || !self.columns.is_empty();
        if protocol == Protocol::Resp3 {
            let result = |hit: Hit| {
                let mut fields = vec![("id", Reply::Bulk(hit.key))];
                fields.extend(self.shows_scores.then_some(("score", Reply::Double(hit.score))));
                fields.extend(has_content.then(|| ("extra_attributes", attributes(&hit.cells))));
                fields.push(("values", Reply::Array(Vec::new())));
                map(fields)
            };
            return results(page.map(result).collect(), total);
        }
        let mut items = vec![Reply::count(total)];
        for hit in page {
            items.push(Reply::Bulk(hit.key));
            items.extend(self.shows_scores.then(|| Reply::bulk(hit.score.to_string())));
            items.extend(has_content.then(|| attributes(&hit.cells)));
        }
        Reply::Array(items)
    }

    /// Runs the steps of FT.AGGREGATE on the parts, within a number of bytes.
    ///
    /// # Errors
    /// An expression has failed, a limit was reached, or the search `is_interrupted`.
    pub fn aggregate(
        &self,
        parts: Vec<Part>,
        max_bytes: usize,
        is_interrupted: &dyn Fn() -> bool,
    ) -> Result<Table> {
        let row = |Hit { mut cells, score, .. }| {
            cells.extend(self.shows_scores.then(|| Cell::of_number(score).named("__score")));
            cells
        };
        let rows = Vec::from_iter(self.merge(parts).0.into_iter().map(row));
        let Purpose::Aggregate(pipeline) = &self.purpose else {
            return Ok(Table { total: rows.len(), rows: rows.into(), cursor: None });
        };
        let (rows, total) = pipeline.run(rows, (max_bytes, is_interrupted))?;
        Ok(Table { rows: rows.into(), total, cursor: pipeline.cursor })
    }
}

impl Table {
    /// With WITHCURSOR, how long the table is kept while nobody reads it.
    pub fn max_idle(&self) -> Option<Duration> {
        self.cursor.map(|(_, idle)| idle)
    }

    /// Whether all rows were read.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// About how much memory its rows take.
    pub fn bytes(&self) -> usize {
        self.rows
            .iter()
            .map(|row| size_of::<Row>() + row.iter().map(Cell::bytes).sum::<usize>())
            .sum()
    }

    /// Takes the next rows as a reply: this many, those of one page of its cursor, or all.
    pub fn read(&mut self, count: Option<usize>, protocol: Protocol) -> Reply {
        let count = count.or(self.cursor.map(|(count, _)| count)).unwrap_or(usize::MAX);
        let rows = self.rows.drain(..count.min(self.rows.len())).map(|row| attributes(&row));
        if protocol == Protocol::Resp3 {
            let result =
                |row| map(vec![("extra_attributes", row), ("values", Reply::Array(Vec::new()))]);
            return results(rows.map(result).collect(), self.total as u64);
        }
        Reply::Array(std::iter::once(Reply::count(self.total as u64)).chain(rows).collect())
    }
}

pub(crate) fn map(pairs: Vec<(&'static str, Reply)>) -> Reply {
    Reply::Map(pairs.into_iter().map(|(name, value)| (Reply::simple(name), value)).collect())
}

fn attributes(cells: &[Cell]) -> Reply {
    Reply::Map(cells.iter().map(|cell| (Reply::Bulk(cell.name.clone()), cell.to_reply())).collect())
}

/// The map that RESP3 has around results.
fn results(results: Vec<Reply>, total: u64) -> Reply {
    map(vec![
        ("attributes", Reply::Array(Vec::new())),
        ("format", Reply::simple("STRING")),
        ("results", Reply::Array(results)),
        ("total_results", Reply::count(total)),
        ("warning", Reply::Array(Vec::new())),
    ])
}
