//! The reply to FT.INFO.

use bytes::Bytes;
use neokv_encoding::slot::SLOTS;
use neokv_resp::{Protocol, Reply};

use crate::definition::{Definition, FLAGS, Field, Flag, KEY_TYPES, Type};
use crate::part::{Part, format_number};
use crate::reply::map;
use crate::vector::{ELEMENTS, METRICS, Space};
use crate::words::name_of;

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
