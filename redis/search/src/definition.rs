//! What an index covers: the arguments of FT.CREATE.

use std::collections::BTreeSet;

use bytes::Bytes;
use frostem::{Algorithm, Stemmer};
use neokv_encoding::search::{decode_strings, encode_strings};

use crate::error::{Result, invalid, shown, unsupported};
use crate::source::{Document, KeyType};
use crate::text::{STOP_WORDS, lower};
use crate::vector::Space;
use crate::words::{Words, named, upper};

const MAX_FIELDS: usize = 1024;

/// The limit on all words of a definition together.
const MAX_BYTES: usize = 256 << 10;

pub(crate) const KEY_TYPES: [(&str, KeyType); 2] =
    [("HASH", KeyType::Hash), ("JSON", KeyType::Json)];

/// An option of a field that takes no argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    Unnormalised,
    NoStem,
    NoIndex,
    /// Asks Redis for faster suffix queries. It changes nothing here.
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// In the order of FT.INFO.
pub(crate) const FLAGS: [(&str, Flag); 8] = [
    ("CASESENSITIVE", Flag::CaseSensitive),
    ("SORTABLE", Flag::Sortable),
    ("UNF", Flag::Unnormalised),
    ("NOSTEM", Flag::NoStem),
    ("NOINDEX", Flag::NoIndex),
    ("WITHSUFFIXTRIE", Flag::SuffixTrie),
    ("INDEXEMPTY", Flag::IndexEmpty),
    ("INDEXMISSING", Flag::IndexMissing),
];

/// The type of a field, with its options.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Type {
    Tag { separator: Option<u8> },
    Text { weight: f64 },
    Numeric,
    Geo,
    Vector(Space),
}

impl Type {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Type::Tag { .. } => "TAG",
            Type::Text { .. } => "TEXT",
            Type::Numeric => "NUMERIC",
            Type::Geo => "GEO",
            Type::Vector(_) => "VECTOR",
        }
    }
}

/// A field of a schema.
#[derive(Debug)]
pub(crate) struct Field {
    /// Its position in the schema.
    pub(crate) number: u16,
    pub(crate) path: String,
    pub(crate) name: String,
    pub(crate) kind: Type,
    flags: BTreeSet<Flag>,
}

impl Field {
    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.kind, Type::Text { .. })
    }

    fn parse(words: &mut Words<'_>, number: u16, on: KeyType) -> Result<Field> {
        let path = words.text("SCHEMA")?;
        let name = if words.eat("AS") { words.text("AS")? } else { path };
        let mut kind = match upper(words.word(&format!("the field {}", shown(name)))?).as_str() {
            "TAG" => Type::Tag { separator: (on == KeyType::Hash).then_some(b',') },
            "TEXT" => Type::Text { weight: 1.0 },
            "NUMERIC" => Type::Numeric,
            "GEO" => Type::Geo,
            "VECTOR" => Type::Vector(Space::parse(words)?),
            "GEOSHAPE" => return unsupported("GEOSHAPE"),
            other => {
                return invalid(format!("Invalid field type {} for {}", shown(other), shown(name)));
            }
        };
        let mut flags = BTreeSet::new();
        while let Some(option) = words.0.first().map(|word| upper(word)) {
            match &mut kind {
                Type::Text { weight } if words.eat("WEIGHT") => *weight = factor(words, "WEIGHT")?,
                Type::Text { .. } if words.eat("PHONETIC") => return unsupported("PHONETIC"),
                Type::Tag { separator } if words.eat("SEPARATOR") => {
                    let [byte] = words.word("SEPARATOR")?[..] else {
                        return invalid("SEPARATOR must be one ASCII character");
                    };
                    *separator = Some(byte);
                }
                // Any other word is the path of the next field.
                _ => match named(&FLAGS, &option).filter(|flag| applies(*flag, &kind)) {
                    Some(flag) if words.eat(&option) => drop(flags.insert(flag)),
                    _ => break,
                },
            }
        }
        Ok(Field { number, path: path.into(), name: name.into(), kind, flags })
    }
}

fn applies(flag: Flag, kind: &Type) -> bool {
    match (flag, kind) {
        (Flag::IndexMissing, _) => true,
        (_, Type::Vector(_)) => false,
        (Flag::Sortable | Flag::Unnormalised | Flag::NoIndex, _) => true,
        (Flag::CaseSensitive, Type::Tag { .. }) | (Flag::NoStem, Type::Text { .. }) => true,
        (Flag::SuffixTrie | Flag::IndexEmpty, Type::Tag { .. } | Type::Text { .. }) => true,
        _ => false,
    }
}

fn factor(words: &mut Words<'_>, of: &str) -> Result<f64> {
    match words.number::<f64>(of)? {
        number if number.is_finite() && number >= 0.0 => Ok(number),
        _ => invalid(format!("{of} must be a finite number, and not negative")),
    }
}

/// Says whether a key belongs in an index.
pub(crate) type Condition = dyn Fn(&[u8], &Document) -> bool + Send + Sync;

/// The option FILTER. The module `filter` builds it.
pub(crate) struct Filter {
    /// The expression, as it was given.
    pub(crate) text: String,
    /// What it reads of a document.
    pub(crate) paths: Vec<String>,
    pub(crate) accepts: Box<Condition>,
}

impl std::fmt::Debug for Filter {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.text.fmt(formatter)
    }
}

/// Which keys an index covers, and which of their fields.
#[derive(Debug)]
pub struct Definition {
    encoded: Vec<u8>,
    pub(crate) on: KeyType,
    /// As they were given.
    pub(crate) listed_prefixes: Vec<Bytes>,
    prefixes: Vec<Bytes>,
    pub(crate) filter: Option<Filter>,
    /// The score of a document that has none of its own.
    pub(crate) score: f64,
    /// The path of a document's own score.
    pub(crate) score_field: Option<String>,
    skips_initial_scan: bool,
    pub(crate) language: Algorithm,
    /// `None` stands for [`STOP_WORDS`].
    pub(crate) stop_words: Option<BTreeSet<Vec<u8>>>,
    /// Options that save memory in Redis, and change no result.
    pub(crate) hints: Vec<String>,
    pub(crate) fields: Vec<Field>,
}

impl Definition {
    /// Parses the arguments of FT.CREATE that follow the index's name.
    ///
    /// # Errors
    /// An argument is wrong or unsupported.
    pub fn parse(words: &[Bytes]) -> Result<Definition> {
        if words.iter().map(|word| word.len() + 4).sum::<usize>() > MAX_BYTES {
            return invalid(format!("the definition is longer than {MAX_BYTES} bytes"));
        }
        let mut definition = Definition {
            encoded: encode_strings(words),
            on: KeyType::Hash,
            listed_prefixes: Vec::new(),
            prefixes: Vec::new(),
            filter: None,
            score: 1.0,
            score_field: None,
            skips_initial_scan: false,
            language: Algorithm::English,
            stop_words: None,
            hints: Vec::new(),
            fields: Vec::new(),
        };
        let words = &mut Words(words);
        // It is compiled when the fields are known.
        let mut filter = None;
        while !words.eat("SCHEMA") {
            let Some(option) = words.keyword() else { return invalid("No schema found") };
            match option.as_str() {
                "FILTER" => filter = Some(words.text(&option)?),
                _ => definition.parse_option(&option, words)?,
            }
        }
        definition.parse_fields(words)?;
        definition.filter = filter.map(|text| definition.compile_filter(text)).transpose()?;
        if definition.listed_prefixes.is_empty() {
            definition.listed_prefixes.push(Bytes::new());
        }
        definition.prefixes = definition.listed_prefixes.clone();
        definition.prefixes.sort_unstable();
        definition.prefixes.dedup_by(|next, kept| next.starts_with(kept));
        Ok(definition)
    }

    fn parse_option(&mut self, option: &str, words: &mut Words<'_>) -> Result<()> {
        match option {
            "ON" => {
                let name = words.text(option)?;
                self.on = named(&KEY_TYPES, name).map_or_else(|| unsupported(name), Ok)?;
            }
            "PREFIX" => {
                let prefixes = words.counted(option)?.0.iter();
                self.listed_prefixes.extend(prefixes.map(|it| Bytes::copy_from_slice(it)));
            }
            "SCORE" => self.score = factor(words, option)?,
            "SCORE_FIELD" => self.score_field = Some(words.text(option)?.into()),
            "SKIPINITIALSCAN" => self.skips_initial_scan = true,
            "LANGUAGE" => self.language = language(words)?,
            "STOPWORDS" => {
                let listed = words.counted(option)?.0.iter();
                self.stop_words = Some(listed.map(|word| lower(word.to_vec())).collect());
            }
            "MAXTEXTFIELDS" | "NOHL" => self.hints.push(option.into()),
            other => return unsupported(other),
        }
        Ok(())
    }

    fn parse_fields(&mut self, words: &mut Words<'_>) -> Result<()> {
        for number in 0.. {
            let field = Field::parse(words, number, self.on)?;
            if self.field(&field.name).is_some() {
                return invalid(format!("Duplicate field in schema - {}", shown(&field.name)));
            } else if self.fields.len() == MAX_FIELDS {
                return invalid(format!("a schema may have at most {MAX_FIELDS} fields"));
            }
            self.fields.push(field);
            if words.is_empty() {
                break;
            }
            // `Definition::altered` puts these words before the fields that it adds.
            words.eat_schema_add();
        }
        Ok(())
    }

    /// The bytes from which [`Definition::decode`] makes an equal definition.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Reads a stored definition.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Definition> {
        let words = decode_strings(bytes)?.into_iter().map(Bytes::copy_from_slice);
        Definition::parse(&Vec::from_iter(words))
    }

    /// Whether the index may lack the keys that were last written before it was created.
    pub fn skips_initial_scan(&self) -> bool {
        self.skips_initial_scan
    }

    /// The type of its keys.
    pub fn key_type(&self) -> KeyType {
        self.on
    }

    /// What its keys start with. They are sorted, and none extends another.
    pub fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    /// Whether a key has one of the prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        let after = self.prefixes.partition_point(|prefix| prefix[..] <= *key);
        after
            .checked_sub(1)
            .and_then(|at| self.prefixes.get(at))
            .is_some_and(|it| key.starts_with(it))
    }

    /// The paths that it reads of a document, each once.
    pub fn paths(&self) -> Vec<&str> {
        let of_fields = self.fields.iter().map(|field| field.path.as_str());
        Vec::from_iter(BTreeSet::from_iter(of_fields.chain(self.option_paths())))
    }

    /// The paths that FILTER and SCORE_FIELD read.
    pub(crate) fn option_paths(&self) -> impl Iterator<Item = &str> {
        let of_filter = self.filter.iter().flat_map(|filter| &filter.paths);
        of_filter.chain(&self.score_field).map(String::as_str)
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// The field with a number that was stored or parsed.
    pub(crate) fn numbered(&self, number: u16) -> Result<&Field> {
        self.fields.get(usize::from(number)).ok_or(crate::error::corrupt("a field is unknown"))
    }

    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        match &self.stop_words {
            Some(listed) => listed.contains(word),
            None => STOP_WORDS.binary_search_by(|it| it.as_bytes().cmp(word)).is_ok(),
        }
    }

    pub(crate) fn stemmer(&self) -> Stemmer {
        Stemmer::new(self.language)
    }
}

/// Parses the argument of LANGUAGE.
pub(crate) fn language(words: &mut Words<'_>) -> Result<Algorithm> {
    let name = words.text("LANGUAGE")?;
    Algorithm::from_name(name).or_else(|_| unsupported(&format!("LANGUAGE {name}")))
}
