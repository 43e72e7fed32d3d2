//! Reading an index from a reply to FT.INFO, in RESP2.
//!
//! Entries are found by name. Four servers have the command:
//!
//! | server | fields | options of a field | never shown |
//! | --- | --- | --- | --- |
//! | RediSearch | `attributes` | pairs, then flags | aliases, PHONETIC, TEMPORARY, EF_RUNTIME |
//! | NeoKV | the same | the same | |
//! | valkey-search | `attributes` | pairs, nested for vectors | |
//! | Kvrocks | `fields` | pairs under `properties` | NOINDEX |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use neokv_inspect::show;
use neokv_resp::client::Value;

use super::Index;
use super::schema::{FLAGS, Field, Kind, Schema, Vector, text};
use crate::redis::items;

/// The entries of `index_definition` that are an option with one argument.
const OPTIONS: [(&str, &str); 4] = [
    ("filter", "FILTER"),
    ("language_field", "LANGUAGE_FIELD"),
    ("score_field", "SCORE_FIELD"),
    ("payload_field", "PAYLOAD_FIELD"),
];

/// Its other entries. An unknown one may change which documents are found.
const KNOWN: [&str; 5] =
    ["key_type", "prefixes", "default_language", "default_score", "indexes_all"];

/// The names under which servers show each of [`Vector::OPTIONS`].
const VECTOR_NAMES: [&[&str]; 6] = [
    &["data_type", "vector_type"],
    &["dim", "dimensions"],
    &["distance_metric"],
    &["m"],
    &["ef_construction"],
    &["ef_runtime"],
];

/// Who has written a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    /// Or NeoKV, whose replies have the same form.
    RediSearch,
    ValkeySearch,
    Kvrocks,
}

/// The entries of a list of names and values, by their names in lower case.
struct Entries<'v>(BTreeMap<String, &'v Value>);

impl<'v> Entries<'v> {
    fn of(list: &'v Value) -> Entries<'v> {
        let named = |[name, value]: &'v [Value; 2]| Some((name.as_text()?.to_lowercase(), value));
        Entries(items(list).as_chunks().0.iter().filter_map(named).collect())
    }

    fn get(&self, name: &str) -> Option<&'v Value> {
        self.0.get(name).copied()
    }

    fn word(&self, name: &str) -> Option<Bytes> {
        word(self.get(name)?)
    }

    fn upper(&self, name: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&self.word(name)?).to_uppercase())
    }

    fn words(&self, name: &str) -> Option<Vec<Bytes>> {
        Some(items(self.get(name)?).iter().filter_map(word).collect())
    }

    fn number(&self, name: &str) -> Option<f64> {
        self.upper(name)?.parse().ok()
    }
}

pub(super) fn word(value: &Value) -> Option<Bytes> {
    match value {
        Value::Bulk(bytes) => Some(bytes.clone()),
        Value::Simple(line) => Some(neokv_resp::text::to_bytes(line).into_owned().into()),
        Value::Integer(number) => Some(text(number)),
        _ => None,
    }
}

/// The name of the index that a reply describes, which may have been asked for by an alias.
pub(super) fn name(reply: &Value) -> Option<Bytes> {
    Entries::of(reply).word("index_name")
}

/// Whether the index is still taking in the keys that it found.
pub(super) fn is_indexing(reply: &Value) -> bool {
    Entries::of(reply).number("indexing").is_some_and(|flag| flag != 0.0)
}

pub(super) fn product(reply: &Value) -> Product {
    let info = Entries::of(reply);
    if info.get("backfill_in_progress").is_some() {
        Product::ValkeySearch
    } else if info.get("attributes").is_none() && info.get("fields").is_some() {
        Product::Kvrocks
    } else {
        Product::RediSearch
    }
}

pub(super) fn index(name: Bytes, reply: &Value) -> Index {
    let info = Entries::of(reply);
    Index {
        name,
        schema: schema(&info, product(reply)),
        aliases: info.words("aliases").into_iter().flatten().collect(),
        has_synonyms: false,
    }
}

fn not_shown(what: &str) -> String {
    format!("FT.INFO does not show {what}")
}

fn schema(info: &Entries<'_>, product: Product) -> Result<Schema, String> {
    let definition = info.get("index_definition").ok_or_else(|| not_shown("its definition"))?;
    let mut schema = definition_without_fields(&Entries::of(definition), product)?;
    let flags = info.words("index_options").unwrap_or_default();
    schema.flags = flags.iter().map(|flag| String::from_utf8_lossy(flag).into()).collect();
    schema.stop_words = info.words("stopwords_list");
    let fields = info.get(if product == Product::Kvrocks { "fields" } else { "attributes" });
    for described in items(fields.ok_or_else(|| not_shown("its fields"))?) {
        let mut field = field(described, product)?;
        // Kvrocks completes such a path, and queries use the short form.
        if product == Product::Kvrocks && schema.is_json && !field.path.starts_with(b"$") {
            field.path = [b"$.", &field.path[..]].concat().into();
        }
        schema.fields.push(field);
    }
    Ok(schema)
}

fn definition_without_fields(entries: &Entries<'_>, product: Product) -> Result<Schema, String> {
    let is_known = |name: &str| KNOWN.contains(&name) || OPTIONS.iter().any(|it| it.0 == name);
    if let Some(name) = entries.0.keys().find(|name| !is_known(name)) {
        return Err(format!("FT.INFO shows the unknown option {}", show::quoted(name.as_ref())));
    }
    let mut schema = Schema::new();
    schema.is_json = match entries.upper("key_type").as_deref() {
        Some("HASH") => false,
        Some("JSON" | "REJSON-RL") => true,
        _ => return Err(not_shown("the type of its keys")),
    };
    schema.prefixes = entries.words("prefixes").ok_or_else(|| not_shown("its prefixes"))?;
    if product == Product::Kvrocks && schema.prefixes.is_empty() {
        return Err("it has no prefix, so it covers no key in Kvrocks".to_owned());
    }
    let mut shown =
        entries.get("prefixes").into_iter().flat_map(items).chain(entries.get("filter"));
    if product == Product::RediSearch && shown.any(may_be_escaped) {
        return Err(not_shown("whether its prefixes or its filter have a line break"));
    }
    if let Some(language) = entries.upper("default_language") {
        schema.language = language.to_lowercase();
    }
    // RediSearch leaves out a score of 0, and Kvrocks has no scores.
    let unshown_score = if product == Product::RediSearch { 0.0 } else { 1.0 };
    schema.score = entries.number("default_score").unwrap_or(unshown_score);
    for (entry, option) in OPTIONS {
        let value = entries.word(entry).filter(|value| !value.is_empty());
        schema.options.extend(value.map(|value| (option, value)));
    }
    if entries.upper("indexes_all").as_deref() == Some("TRUE") {
        schema.options.push(("INDEXALL", text("ENABLE")));
    }
    Ok(schema)
}

/// RediSearch writes a line break as `\n` or `\r`, and does not escape the backslash itself.
fn may_be_escaped(value: &Value) -> bool {
    matches!(value, Value::Simple(line) if line.contains("\\n") || line.contains("\\r"))
}

fn field(described: &Value, product: Product) -> Result<Field, String> {
    let (entries, mut flags) = entries_and_flags(described);
    let path = entries.word("identifier").ok_or_else(|| not_shown("the path of a field"))?;
    let name = entries.word("attribute").unwrap_or_else(|| path.clone());
    let of_field = |what: &str| format!("{what} of its field {}", show::quoted(&name));
    let kind = match entries.upper("type").unwrap_or_default().as_str() {
        "TEXT" if product == Product::RediSearch => {
            let weight = entries.number("weight");
            Kind::Text { weight: weight.ok_or_else(|| not_shown(&of_field("the weight")))? }
        }
        "TEXT" => return Err(format!("NeoKV lacks {}", of_field("the tokenizer"))),
        "TAG" => match entries.word("separator").as_deref() {
            Some([]) => Kind::Tag { separator: None },
            Some([byte]) => Kind::Tag { separator: Some(*byte) },
            Some(b"\\n") => Kind::Tag { separator: Some(b'\n') },
            Some(b"\\r") => Kind::Tag { separator: Some(b'\r') },
            _ => return Err(not_shown(&of_field("the separator"))),
        },
        "NUMERIC" => Kind::Numeric,
        "GEO" => Kind::Geo,
        "VECTOR" => Kind::Vector(vector(&entries)),
        other => return Err(format!("NeoKV lacks {}", of_field(&format!("the type {other}")))),
    };
    if entries.number("case_sensitive") == Some(1.0) {
        flags.insert("CASESENSITIVE");
    }
    Ok(Field { path, name, kind, flags })
}

/// Separates the flags of a field from its pairs, to which those of nested lists are added.
fn entries_and_flags(described: &Value) -> (Entries<'_>, BTreeSet<&'static str>) {
    let mut entries = Entries(BTreeMap::new());
    let mut flags = BTreeSet::new();
    collect(items(described), &mut entries, &mut flags);
    (entries, flags)
}

fn collect<'v>(
    mut list: &'v [Value],
    entries: &mut Entries<'v>,
    flags: &mut BTreeSet<&'static str>,
) {
    while let Some((name, rest)) = list.split_first() {
        let name = name.as_text().unwrap_or_default();
        let flag = FLAGS.into_iter().find(|flag| *flag == name);
        let next = rest.first();
        // Newer releases of valkey-search give a flag a value.
        let state = next.and_then(Value::as_text).filter(|state| ["0", "1"].contains(state));
        flags.extend(flag.filter(|_| state != Some("0")));
        if flag.is_some() && state.is_none() {
            list = rest;
            continue;
        }
        match next {
            Some(Value::Array(nested)) => collect(nested, entries, flags),
            Some(value) => drop(entries.0.insert(name.to_lowercase(), value)),
            None => {}
        }
        list = rest.get(1..).unwrap_or_default();
    }
}

/// `None` if an option that changes results is not shown, as before RediSearch 2.8.
fn vector(entries: &Entries<'_>) -> Option<Vector> {
    // In valkey-search, `algorithm` is a list that begins with `name`.
    let algorithm = entries.upper("algorithm").or_else(|| entries.upper("name"))?;
    let count = if algorithm == "HNSW" { Vector::OPTIONS.len() } else { Vector::FLAT_OPTIONS };
    let mut options = Vec::new();
    for (option, names) in Vector::OPTIONS.into_iter().zip(VECTOR_NAMES).take(count) {
        match names.iter().find_map(|name| entries.upper(name)) {
            Some(value) => options.push((option, value)),
            None if option == "EF_RUNTIME" => {}
            None => return None,
        }
    }
    Some(Vector { algorithm, options })
}
