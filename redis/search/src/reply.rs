//! From the parts of all stores to the reply that a Redis client expects.

use std::time::Duration;

use neokv_resp::{Protocol, Reply};

use crate::aggregate::Output;
use crate::error::{Result, invalid};
use crate::limits::Limits;
use crate::memory::{Measured, Memory};
use crate::part::{Cell, Hit, Part, Row};
use crate::search::{Purpose, Search};

/// The rows of an aggregation that its client has not read yet.
pub struct Table {
    output: Output,
    total: u64,
    cursor: Option<(usize, Duration)>,
}

impl Search {
    /// Takes the hits of all parts, in the order of the reply. Returns their total too. The parts
    /// go on counting their memory.
    pub(crate) fn merge(&self, parts: &mut [Part]) -> (Vec<Hit>, u64) {
        let mut total = Part::sum(parts).total;
        let lists = parts.iter_mut().map(|part| std::mem::take(&mut part.hits));
        let join = |mut all: Vec<Hit>, hits: Vec<Hit>| {
            all.reserve_exact(hits.len());
            all.extend(hits);
            all
        };
        let mut hits = lists.reduce(join).unwrap_or_default();
        if let Some(nearest) = &self.query.nearest {
            hits.sort_unstable_by(|left, right| {
                left.distance.total_cmp(&right.distance).then(left.key.cmp(&right.key))
            });
            hits.truncate(nearest.count);
            total = hits.len() as u64;
        }
        hits.sort_unstable_by(|left, right| self.order(left, right));
        (hits, total)
    }

    /// The reply to FT.SEARCH. The parts together must cover each slot once.
    pub fn reply(&self, mut parts: Vec<Part>, protocol: Protocol) -> Reply {
        let (hits, total) = self.merge(&mut parts);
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

    /// Runs the steps of FT.AGGREGATE on the parts. The table is counted in `memory`.
    ///
    /// # Errors
    /// An expression has failed, a limit was reached, or the search `is_interrupted`.
    pub fn aggregate(
        &self,
        mut parts: Vec<Part>,
        memory: &Memory,
        is_interrupted: &dyn Fn() -> bool,
    ) -> Result<Table> {
        let Purpose::Aggregate(pipeline) = &self.purpose else {
            return invalid("only FT.AGGREGATE has steps");
        };
        let limits = Limits::new(memory, is_interrupted);
        let mut stage = pipeline.first_stage(&limits);
        for part in &mut parts {
            if let Some(partial) = part.partial.take() {
                stage.merge(partial, &mut part.held.take().unwrap_or_default())?;
            }
        }
        let (hits, _) = self.merge(&mut parts);
        for (place, mut hit) in (0..).zip(hits) {
            self.as_indexed(&mut hit.cells);
            let rank = if self.query.nearest.is_some() { place } else { 0 };
            stage.add(Row { rank, ..self.row(hit) })?;
        }
        drop(parts);
        let output = stage.finish()?;
        let total = output.skipped.saturating_add(output.rows.len() as u64);
        Ok(Table { output, total, cursor: pipeline.cursor })
    }
}

impl Table {
    /// With WITHCURSOR, how long the table is kept while nobody reads it.
    pub fn max_idle(&self) -> Option<Duration> {
        self.cursor.map(|(_, idle)| idle)
    }

    /// Whether all rows were read.
    pub fn is_empty(&self) -> bool {
        self.output.rows.is_empty()
    }

    /// About how much memory its rows take.
    pub fn bytes(&self) -> usize {
        self.output.rows.heap_bytes()
    }

    /// Takes the next rows as a reply: this many, those of one page of its cursor, or all.
    pub fn read(&mut self, count: Option<usize>, protocol: Protocol) -> Reply {
        let count = count.or(self.cursor.map(|(count, _)| count)).unwrap_or(usize::MAX);
        let Output { rows, held, .. } = &mut self.output;
        let mut freed = 0;
        let page = rows.drain(rows.len().saturating_sub(count)..).rev().map(|row| {
            freed += row.heap_bytes();
            attributes(&row.cells)
        });
        let reply = if protocol == Protocol::Resp3 {
            let result =
                |row| map(vec![("extra_attributes", row), ("values", Reply::Array(Vec::new()))]);
            results(page.map(result).collect(), self.total)
        } else {
            Reply::Array(std::iter::once(Reply::count(self.total)).chain(page).collect())
        };
        held.shrink(freed);
        reply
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
