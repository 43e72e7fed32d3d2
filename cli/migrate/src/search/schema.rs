//! What an index covers, and the arguments of FT.CREATE that say so.

use std::collections::BTreeSet;

use bytes::Bytes;

/// The flags of a field, in an order that Redis accepts: those of its type come first.
pub(super) const FLAGS: [&str; 8] = [
    "CASESENSITIVE",
    "NOSTEM",
    "WITHSUFFIXTRIE",
    "INDEXEMPTY",
    "INDEXMISSING",
    "SORTABLE",
    "UNF",
    "NOINDEX",
];

/// Options that change no match, and that a server may add by itself or not show.
const TUNING: [&str; 4] = ["MAXTEXTFIELDS", "NOHL", "WITHSUFFIXTRIE", "EF_RUNTIME"];

pub(super) const DEFAULT_LANGUAGE: &str = "english";

/// A definition without its name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schema {
    pub(super) is_json: bool,
    pub(super) prefixes: Vec<Bytes>,
    /// In lower case.
    pub(super) language: String,
    pub(super) score: f64,
    /// The other options that take one argument, such as FILTER.
    pub(super) options: Vec<(&'static str, Bytes)>,
    /// The options that take none.
    pub(super) flags: BTreeSet<String>,
    /// `None` stands for the server's own list.
    pub(super) stop_words: Option<Vec<Bytes>>,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Field {
    pub path: Bytes,
    pub name: Bytes,
    pub kind: Kind,
    /// Some of [`FLAGS`].
    pub flags: BTreeSet<&'static str>,
}

/// The type of a field, with its options.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
    Text {
        weight: f64,
    },
    Tag {
        separator: Option<u8>,
    },
    Numeric,
    Geo,
    /// `None` if the description leaves out its options.
    Vector(Option<Vector>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Vector {
    pub algorithm: String,
    /// In the order of [`Vector::OPTIONS`].
    pub options: Vec<(&'static str, String)>,
}

impl Vector {
    pub(super) const OPTIONS: [&str; 6] =
        ["TYPE", "DIM", "DISTANCE_METRIC", "M", "EF_CONSTRUCTION", "EF_RUNTIME"];
    /// How many of those FLAT has.
    pub(super) const FLAT_OPTIONS: usize = 3;
}

impl Schema {
    /// One without fields, whose options are those of a plain FT.CREATE.
    pub(super) fn new() -> Schema {
        Schema {
            is_json: false,
            prefixes: Vec::new(),
            language: DEFAULT_LANGUAGE.to_owned(),
            score: 1.0,
            options: Vec::new(),
            flags: BTreeSet::new(),
            stop_words: None,
            fields: Vec::new(),
        }
    }

    pub(super) fn describes_vectors(&self) -> bool {
        self.fields.iter().all(|field| field.kind != Kind::Vector(None))
    }

    /// The arguments of FT.CREATE after the name. Defaults are left out, because not every server
    /// has every option.
    pub(crate) fn words(&self) -> Vec<Bytes> {
        let mut words = vec![text("ON"), text(if self.is_json { "JSON" } else { "HASH" })];
        if !self.prefixes.is_empty() && !self.prefixes.contains(&Bytes::new()) {
            push_counted(&mut words, "PREFIX", &self.prefixes);
        }
        if self.language != DEFAULT_LANGUAGE {
            words.extend([text("LANGUAGE"), text(&self.language)]);
        }
        if self.score != 1.0 {
            words.extend([text("SCORE"), text(self.score)]);
        }
        for (name, value) in &self.options {
            words.extend([text(name), value.clone()]);
        }
        words.extend(self.flags.iter().map(text));
        if let Some(stop_words) = &self.stop_words {
            push_counted(&mut words, "STOPWORDS", stop_words);
        }
        words.push(text("SCHEMA"));
        self.fields.iter().for_each(|field| field.push_words(self.is_json, &mut words));
        words
    }

    /// Whether `copy` is the same, as far as this one is described.
    pub(super) fn is_matched_by(&self, copy: &Schema) -> bool {
        let original = self.normalised();
        let mut copy = copy.normalised();
        for (field, copied) in original.fields.iter().zip(&mut copy.fields) {
            if let (Kind::Vector(None), Kind::Vector(options)) = (&field.kind, &mut copied.kind) {
                *options = None;
            }
        }
        original == copy
    }

    /// Without the ways in which two servers may differ about one definition.
    fn normalised(&self) -> Schema {
        let mut schema = self.clone();
        if schema.prefixes.contains(&Bytes::new()) {
            schema.prefixes.clear();
        }
        schema.prefixes.sort();
        schema.prefixes.dedup();
        schema.score = rounded(schema.score);
        schema.options.sort();
        schema.flags.retain(|flag| !TUNING.contains(&flag.as_str()));
        if let Some(words) = &mut schema.stop_words {
            let lower = |word: &Bytes| text(String::from_utf8_lossy(word).to_lowercase());
            *words = Vec::from_iter(BTreeSet::from_iter(words.iter().map(lower)));
        }
        schema.fields.sort_by(|left, right| left.name.cmp(&right.name));
        schema.fields.iter_mut().for_each(|field| field.normalise(self.is_json));
        schema
    }
}

impl Field {
    fn push_words(&self, is_json: bool, words: &mut Vec<Bytes>) {
        words.push(self.path.clone());
        if self.name != self.path {
            words.extend([text("AS"), self.name.clone()]);
        }
        match &self.kind {
            Kind::Text { weight } => {
                words.push(text("TEXT"));
                if *weight != 1.0 {
                    words.extend([text("WEIGHT"), text(weight)]);
                }
            }
            Kind::Tag { separator } => {
                words.push(text("TAG"));
                if let Some(separator) = separator.filter(|byte| is_json || *byte != b',') {
                    words.extend([text("SEPARATOR"), vec![separator].into()]);
                }
            }
            Kind::Numeric => words.push(text("NUMERIC")),
            Kind::Geo => words.push(text("GEO")),
            Kind::Vector(vector) => {
                words.push(text("VECTOR"));
                if let Some(Vector { algorithm, options }) = vector {
                    let pairs = options.iter().flat_map(|(name, value)| [text(name), text(value)]);
                    push_counted(words, algorithm, &Vec::from_iter(pairs));
                }
            }
        }
        let is_written = |flag: &&str| *flag != "UNF" || self.flags.contains("SORTABLE");
        let flags = FLAGS.into_iter().filter(|flag| self.flags.contains(flag));
        words.extend(flags.filter(is_written).map(text));
    }

    fn normalise(&mut self, is_json: bool) {
        self.flags.retain(|flag| !TUNING.contains(flag));
        // Redis adds UNF wherever it would not change a value for sorting.
        let is_folded = matches!(self.kind, Kind::Text { .. } | Kind::Tag { .. })
            && self.flags.contains("SORTABLE")
            && !self.flags.contains("CASESENSITIVE")
            && !is_json;
        if !is_folded {
            self.flags.remove("UNF");
        }
        match &mut self.kind {
            Kind::Text { weight } => *weight = rounded(*weight),
            Kind::Vector(Some(vector)) => vector.options.retain(|it| !TUNING.contains(&it.0)),
            _ => {}
        }
    }
}

/// To six digits, because servers print and store numbers with different precision.
fn rounded(number: f64) -> f64 {
    format!("{number:.5e}").parse().unwrap_or(number)
}

fn push_counted(words: &mut Vec<Bytes>, name: &str, items: &[Bytes]) {
    words.extend([text(name), text(items.len())]);
    words.extend_from_slice(items);
}

pub(super) fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}
