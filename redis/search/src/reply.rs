//! From the parts of all stores to the reply that a Redis client expects.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::slot::SLOTS;
use neokv_resp::{Protocol, Reply};

use crate::aggregate::Row;
use crate::definition::{Definition, FLAGS, Field, Flag, KEY_TYPES, Type};
use crate::error::Result;
use crate::part::{Cell, Hit, Part, format_number};
use crate::search::{Purpose, Search};
use crate::vector::{ELEMENTS, METRICS, Space};
use crate::words::name_of;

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

impl Definition {
    /// The reply to FT.INFO, from the parts of [`Search::info`]. Clients read it by position.
    pub fn info(&self, name: Bytes, parts: &[Part], protocol: Protocol) -> Reply {
        let sum = Part::sum(parts);
        // Each replica counts the failures of its own keys, so a sum would count some twice.
        let failing = parts.iter().max_by_key(|part| part.failures).unwrap_or(&sum);
        let or_none = |text: &[u8]| bulk(if text.is_empty() { b"N/A" } else { text });
        let waiting = sum.backlog as f64 / sum.backlog.saturating_add(sum.total).max(1) as f64;
        let done = (1.0 - f64::from(sum.stale_slots) / f64::from(SLOTS)) * (1.0 - waiting);
        let mut definition = vec![
            ("key_type", bulk(name_of(&KEY_TYPES, self.on))),
            ("prefixes", Reply::Array(self.listed_prefixes.iter().map(bulk).collect())),
            ("default_score", Reply::Double(self.score)),
        ];
        definition.push(("default_language", bulk(self.language.name())));
        let fields = self.fields.iter().map(|field| describe(field, sum.uses_graph, protocol));
        let mut info = vec![
            ("index_name", Reply::Bulk(name)),
            ("index_options", Reply::Array(self.hints.iter().map(bulk).collect())),
            ("index_definition", map(definition)),
            ("attributes", Reply::Array(fields.collect())),
            ("num_docs", Reply::count(sum.total)),
            ("indexing", Reply::Integer((sum.stale_slots > 0 || sum.backlog > 0).into())),
            ("percent_indexed", Reply::Double(done)),
            ("hash_indexing_failures", Reply::count(failing.failures)),
        ];
        let listed = self.stop_words.as_ref().map(|words| words.iter().map(bulk).collect());
        info.extend(listed.map(|words| ("stopwords_list", Reply::Array(words))));
        let errors = vec![
            ("indexing failures", Reply::count(failing.failures)),
            ("last indexing error", or_none(&failing.last_error)),
            ("last indexing error key", or_none(&failing.last_error_key)),
        ];
        info.push(("Index Errors", map(errors)));
        map(info)
    }
}

fn describe(field: &Field, is_large: bool, protocol: Protocol) -> Reply {
    let mut pairs = vec![
        ("identifier", bulk(&field.path)),
        ("attribute", bulk(&field.name)),
        ("type", bulk(field.kind.name())),
    ];
    match field.kind {
        Type::Tag { separator } => pairs.push(("SEPARATOR", bulk(separator.as_slice()))),
        Type::Text { weight } => pairs.push(("WEIGHT", bulk(format_number(weight)))),
        Type::Vector(space) => pairs.extend(describe_space(&space, is_large)),
        Type::Numeric | Type::Geo => {}
    }
    // A number is sorted as it is, which Redis reports too.
    let is_raw_number = field.kind == Type::Numeric && field.has(Flag::Sortable);
    let flags =
        FLAGS.iter().filter(|it| field.has(it.1) || it.1 == Flag::Unnormalised && is_raw_number);
    let flags = flags.map(|(name, _)| bulk(name));
    if protocol == Protocol::Resp3 {
        pairs.push(("flags", Reply::Array(flags.collect())));
        return map(pairs);
    }
    Reply::Array(
        pairs.into_iter().flat_map(|(name, value)| [bulk(name), value]).chain(flags).collect(),
    )
}

fn describe_space(space: &Space, is_large: bool) -> Vec<(&'static str, Reply)> {
    let count = |number: usize| Reply::count(number as u64);
    let mut pairs = vec![
        ("algorithm", bulk(if space.has_graph { "HNSW" } else { "FLAT" })),
        ("data_type", bulk(name_of(&ELEMENTS, space.element))),
        ("dim", count(space.dimensions)),
        ("distance_metric", bulk(name_of(&METRICS, space.metric))),
    ];
    if space.has_graph {
        pairs.push(("M", count(space.degree)));
        pairs.push(("ef_construction", count(space.ef_construction)));
        pairs.push(("ef_runtime", count(space.ef_runtime)));
    }
    pairs.push(("method", bulk(if space.has_graph && is_large { "graph" } else { "scan" })));
    pairs
}

fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(bytes.as_ref()))
}

fn map(pairs: Vec<(&'static str, Reply)>) -> Reply {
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
