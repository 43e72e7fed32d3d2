//! The reply to FT.INFO.
//!
//! It has the fields of Redis 8 in their order, because clients read them by position. No figure is
//! made up: what does not exist here is 0, and what exists but is not counted is [`UNCOUNTED`], or
//! NaN where Redis has a double.

use std::ops::Range;

use bytes::Bytes;
use frostem::Algorithm;
use neokv_encoding::search::IndexId;
use neokv_encoding::slot::SLOTS;
use neokv_resp::{Protocol, Reply};

use crate::definition::{Definition, FLAGS, Field, Flag, KEY_TYPES, Type};
use crate::error::shown;
use crate::figures::Figures;
use crate::part::Part;
use crate::reply::map;
use crate::search::Search;
use crate::vector::{ELEMENTS, METRICS, Space, TUNING};
use crate::words::name_of;

/// Stands for an integer that is not known.
const UNCOUNTED: Reply = Reply::Integer(-1);

/// The most progress that an altered index shows. Its last step is to replace the former schema.
const MAX_ALTERED_PROGRESS: f64 = 0.99;

const DIALECTS: [&str; 4] = ["dialect_1", "dialect_2", "dialect_3", "dialect_4"];

type Pairs = Vec<(&'static str, Reply)>;

/// What FT.INFO shows besides the definition and the rows.
#[derive(Default)]
pub struct Facts {
    /// The index's name.
    pub name: Bytes,
    /// Its other names.
    pub aliases: Vec<Bytes>,
    /// Its searches so far.
    pub usage: Usage,
    /// Its open cursors.
    pub cursors: u64,
    /// Those of all indexes of its namespace.
    pub all_cursors: u64,
    /// After FT.ALTER, the parts of the former schema while that still serves searches.
    pub former: Option<Vec<Part>>,
}

/// How an index has been searched.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    searches: u64,
    dialects: [bool; DIALECTS.len()],
}

impl Usage {
    /// Counts a search.
    pub fn add(&mut self, search: &Search) {
        self.searches = self.searches.saturating_add(1);
        for (dialect, is_used) in (1..).zip(&mut self.dialects) {
            *is_used |= dialect == search.dialect;
        }
    }
}

impl Part {
    /// Adds the sizes of an index to a part of [`Search::info`]. Other parts stay as they are.
    /// `measure` returns the bytes in a range of rows.
    #[must_use]
    pub fn with_sizes(
        mut self,
        (namespace, number): (u32, u64),
        measure: &dyn Fn(Range<Vec<u8>>) -> u64,
    ) -> Part {
        if let Some(figures) = &mut self.figures {
            figures.measure(IndexId { namespace, number }, measure);
        }
        self
    }

    /// Whether a part of [`Search::info`] has found none of its slots stale.
    pub fn is_backfilled(&self) -> bool {
        self.stale_slots == 0
    }
}

impl Definition {
    /// The reply to FT.INFO, from the parts of [`Search::info`].
    pub fn info(&self, facts: &Facts, parts: &[Part], protocol: Protocol) -> Reply {
        // The documents that searches find must not seem to vanish during FT.ALTER.
        let serving = facts.former.as_deref().unwrap_or(parts);
        let sum = Part::sum(serving);
        // Each replica counts the failures of its own keys, so a sum would count some twice.
        let failing = parts.iter().max_by_key(|part| part.failures).unwrap_or(&sum);
        let fields = self.fields.iter().map(|field| describe(field, sum.uses_graph, protocol));
        let mut info = vec![
            ("index_name", Reply::Bulk(facts.name.clone())),
            ("index_options", self.describe_options()),
            ("index_definition", self.describe_keys()),
            ("attributes", Reply::Array(fields.collect())),
            ("num_docs", Reply::count(sum.total)),
        ];
        info.extend(sizes(serving, sum.total));
        info.push(("hash_indexing_failures", Reply::count(failing.failures)));
        info.push(("total_indexing_time", Reply::Double(f64::NAN)));
        info.extend(progress(&Part::sum(parts), facts.former.is_some()));
        info.push(("number_of_uses", Reply::count(facts.usage.searches)));
        info.push(("cleaning", Reply::Integer(0)));
        info.push(("gc_stats", collector()));
        info.push(("cursor_stats", cursors(facts)));
        let listed = self.stop_words.as_ref().map(|words| words.iter().map(bulk).collect());
        info.extend(listed.map(|words| ("stopwords_list", Reply::Array(words))));
        let used = facts.usage.dialects.map(|is_used| Reply::Integer(is_used.into()));
        info.push(("dialect_stats", map(DIALECTS.into_iter().zip(used).collect())));
        let mut all_errors = errors(Reply::count(failing.failures), failing);
        all_errors.push(("background indexing status", bulk("OK")));
        info.push(("Index Errors", map(all_errors)));
        let statistics = self.fields.iter().map(|field| field_statistics(field, failing));
        info.push(("field statistics", Reply::Array(statistics.collect())));
        // Redis lacks this field. A migration reads it with the rest of the definition.
        info.push(("aliases", Reply::Array(facts.aliases.iter().map(bulk).collect())));
        map(info)
    }

    fn describe_options(&self) -> Reply {
        let is_given = |name: &&str| self.hints.iter().any(|hint| hint == name);
        Reply::Array(["NOHL", "MAXTEXTFIELDS"].into_iter().filter(is_given).map(bulk).collect())
    }

    fn describe_keys(&self) -> Reply {
        let mut pairs = vec![
            ("key_type", bulk(name_of(&KEY_TYPES, self.on))),
            ("prefixes", Reply::Array(self.listed_prefixes.iter().map(bulk).collect())),
        ];
        pairs.extend(self.filter.as_ref().map(|filter| ("filter", bulk(&filter.text))));
        if self.language != Algorithm::English {
            pairs.push(("default_language", bulk(self.language.name())));
        }
        pairs.push(("default_score", Reply::Double(self.score)));
        pairs.extend(self.score_field.as_ref().map(|path| ("score_field", bulk(path))));
        pairs.push(("indexes_all", bulk("false")));
        map(pairs)
    }
}

/// The sizes are those of rows on disk, where Redis has memory.
fn sizes(parts: &[Part], documents: u64) -> Pairs {
    let of_stores = parts.iter().map(|part| part.figures.clone().unwrap_or_default());
    let figures = of_stores.reduce(Figures::plus).unwrap_or_default();
    let counts = figures.counts.as_ref();
    let counted = |count: Option<u64>| count.map_or(UNCOUNTED, Reply::count);
    let megabytes = |bytes: u64| Reply::Double(bytes as f64 / f64::from(1 << 20));
    let records = counts.map(|it| it.records as f64).unwrap_or(f64::NAN);
    let per_record = |total: u64| if records > 0.0 { total as f64 / records } else { f64::NAN };
    vec![
        ("max_doc_id", Reply::count(figures.max_id)),
        ("num_terms", counted(counts.map(|it| it.terms.len() as u64))),
        ("num_records", counted(counts.map(|it| it.records))),
        ("inverted_sz_mb", megabytes(figures.inverted_bytes)),
        ("vector_index_sz_mb", megabytes(figures.vector_bytes)),
        ("total_inverted_index_blocks", counted(counts.map(|it| it.blocks))),
        // Postings hold no positions.
        ("offset_vectors_sz_mb", megabytes(0)),
        ("doc_table_size_mb", megabytes(figures.document_bytes)),
        // Sort values are part of the document table.
        ("sortable_values_size_mb", megabytes(0)),
        ("key_table_size_mb", megabytes(figures.key_bytes)),
        // Terms have no dictionary besides their rows.
        ("tag_overhead_sz_mb", megabytes(0)),
        ("text_overhead_sz_mb", megabytes(0)),
        ("total_index_memory_sz_mb", megabytes(figures.total_bytes)),
        ("geoshapes_sz_mb", megabytes(0)),
        ("records_per_doc_avg", Reply::Double(records / documents as f64)),
        ("bytes_per_record_avg", Reply::Double(per_record(figures.inverted_bytes))),
        ("offsets_per_term_avg", Reply::Double(0.0)),
        ("offset_bits_per_record_avg", Reply::Double(0.0)),
    ]
}

fn progress(sum: &Part, is_altered: bool) -> Pairs {
    let waiting = sum.backlog as f64 / sum.backlog.saturating_add(sum.total).max(1) as f64;
    let done = (1.0 - f64::from(sum.stale_slots) / f64::from(SLOTS)) * (1.0 - waiting);
    let done = if is_altered { done.min(MAX_ALTERED_PROGRESS) } else { done };
    let is_indexing = sum.stale_slots > 0 || sum.backlog > 0 || is_altered;
    vec![("indexing", Reply::Integer(is_indexing.into())), ("percent_indexed", Reply::Double(done))]
}

/// A write removes the rows that it replaces, so no garbage collector ever runs.
fn collector() -> Reply {
    let names = [
        "bytes_collected",
        "total_ms_run",
        "total_cycles",
        "average_cycle_time_ms",
        "last_run_time_ms",
        "gc_numeric_trees_missed",
        "gc_blocks_denied",
    ];
    map(names.map(|name| (name, Reply::Double(0.0))).into())
}

fn cursors(facts: &Facts) -> Reply {
    map(vec![
        // A cursor is busy only while its next page is copied.
        ("global_idle", Reply::count(facts.all_cursors)),
        ("global_total", Reply::count(facts.all_cursors)),
        // Their memory is limited, and not their number.
        ("index_capacity", Reply::Integer(0)),
        ("index_total", Reply::count(facts.cursors)),
    ])
}

fn errors(count: Reply, last: &Part) -> Pairs {
    let or_none = |text: &[u8]| bulk(if text.is_empty() { b"N/A" } else { text });
    vec![
        ("indexing failures", count),
        ("last indexing error", or_none(&last.last_error)),
        ("last indexing error key", or_none(&last.last_error_key)),
    ]
}

/// An index counts its failures together, and keeps the last one, which starts with its field.
fn field_statistics(field: &Field, failing: &Part) -> Reply {
    let is_last = failing.last_error.starts_with(format!("{}:", shown(&field.name)).as_bytes());
    let own_errors = match (failing.failures, is_last) {
        (0, _) | (1, false) => errors(Reply::Integer(0), &Part::default()),
        (1, true) => errors(Reply::Integer(1), failing),
        (_, true) => errors(UNCOUNTED, failing),
        (_, false) => errors(UNCOUNTED, &Part::default()),
    };
    let mut pairs = vec![
        ("identifier", bulk(&field.path)),
        ("attribute", bulk(&field.name)),
        ("Index Errors", map(own_errors)),
    ];
    if let Type::Vector(space) = &field.kind {
        let insertions = if space.has_graph { UNCOUNTED } else { Reply::Integer(0) };
        pairs.push(("memory", UNCOUNTED));
        pairs.push(("marked_deleted", Reply::Integer(0)));
        pairs.push(("direct_hnsw_insertions", insertions));
        pairs.push(("flat_buffer_size", Reply::Integer(0)));
    }
    map(pairs)
}

fn describe(field: &Field, is_large: bool, protocol: Protocol) -> Reply {
    let mut pairs = vec![
        ("identifier", bulk(&field.path)),
        ("attribute", bulk(&field.name)),
        ("type", bulk(field.kind.name())),
    ];
    match field.kind {
        Type::Tag { separator } => pairs.push(("SEPARATOR", bulk(separator.as_slice()))),
        Type::Text { weight } => pairs.push(("WEIGHT", Reply::Double(weight))),
        Type::Vector(space) => pairs.extend(describe_space(&space, is_large)),
        Type::Numeric | Type::Geo => {}
    }
    // These are sorted as they are, which Redis reports too.
    let is_raw = field.kind == Type::Numeric || field.has(Flag::CaseSensitive);
    let is_implied = |flag| flag == Flag::Unnormalised && is_raw && field.has(Flag::Sortable);
    let flags = FLAGS.iter().filter(|it| field.has(it.1) || is_implied(it.1));
    let flags = flags.map(|(name, _)| bulk(name));
    if protocol == Protocol::Resp3 {
        pairs.push(("flags", Reply::Array(flags.collect())));
        return map(pairs);
    }
    Reply::Array(
        pairs.into_iter().flat_map(|(name, value)| [bulk(name), value]).chain(flags).collect(),
    )
}

/// What Redis does not show comes last.
fn describe_space(space: &Space, is_large: bool) -> Pairs {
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
    for (name, value) in TUNING.into_iter().zip(space.tuning) {
        pairs.extend(value.map(|value| (name, bulk(value.to_string()))));
    }
    pairs.push(("method", bulk(if space.has_graph && is_large { "graph" } else { "scan" })));
    pairs
}

fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(bytes.as_ref()))
}
