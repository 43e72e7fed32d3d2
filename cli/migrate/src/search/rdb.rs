//! Reading the data that RediSearch 2 and Redis 8 keep outside the keyspace.
//!
//! ```text
//! ft_index0   when · count · index*                         before the keys
//! index       name · flags · count · field* · rule · [stop words] · [synonyms] · timeout · aliases
//! field       name · [path] · type · flags · sort column · the options of its type
//! rule        key type · prefixes · [filter] · [three fields] · score · language · [INDEXALL]
//! scdtype00   when · count · (name · count · (word · score)*)*      after the keys
//! ```
//!
//! Each part is one tagged field of a module. Most strings end with a zero byte.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_inspect::show;
use neokv_rdb::{ModuleData, ModuleField};

use super::Index;
use super::schema::{Field, Kind, Schema, Vector, text};

/// The module type of the indexes.
pub(crate) const INDEXES: &str = "ft_index0";
/// That of the dictionaries for spell checks.
pub(crate) const DICTIONARIES: &str = "scdtype00";
/// That of valkey-search, whose data is not decoded.
pub(crate) const VALKEY_INDEXES: &str = "Vk-Search";

/// The versions of [`INDEXES`] that have changed its layout.
mod version {
    /// RediSearch 2.0.
    pub const OLDEST: u16 = 17;
    pub const PATHS: u16 = 18;
    pub const VECTOR_BYTES: u16 = 20;
    pub const SEVERAL_VECTORS: u16 = 21;
    pub const COORDINATES: u16 = 23;
    pub const INDEX_ALL: u16 = 24;
    /// It adds EPSILON and SVS-VAMANA, and drops the sizes to allocate.
    pub const EPSILON: u16 = 25;
    /// Redis 8.10 adds RERANK, which only its indexes on disk use.
    pub const RERANK: u16 = 27;
    pub const NEWEST: u16 = RERANK;
}

/// The flags of an index.
const HAS_STOP_WORDS: u64 = 0x8;
const HAS_WIDE_SCHEMA: u64 = 0x80;
const HAS_SYNONYMS: u64 = 0x100;
const IS_TEMPORARY: u64 = 0x200;

/// The flags that an option of FT.CREATE clears.
const CLEARED_BY: [(u64, &str); 4] =
    [(0x1, "NOOFFSETS"), (0x2, "NOFIELDS"), (0x10, "NOFREQS"), (0x40, "NOHL")];

/// The types of a field.
const TEXT: u64 = 0x1;
const NUMERIC: u64 = 0x2;
const GEO: u64 = 0x4;
const TAG: u64 = 0x8;
const VECTOR: u64 = 0x10;
const GEOSHAPE: u64 = 0x20;

/// The flags of a field.
const FIELD_FLAGS: [(u64, &str); 7] = [
    (0x1, "SORTABLE"),
    (0x2, "NOSTEM"),
    (0x4, "NOINDEX"),
    (0x20, "UNF"),
    (0x40, "WITHSUFFIXTRIE"),
    (0x100, "INDEXEMPTY"),
    (0x200, "INDEXMISSING"),
];
const IS_PHONETIC: u64 = 0x8;
/// A flag of a tag field.
const IS_CASE_SENSITIVE: u64 = 0x1;

/// The algorithms of a vector field. A tiered index wraps HNSW or SVS-VAMANA.
const FLAT: u64 = 0;
const HNSW: u64 = 1;
const TIERED: u64 = 2;
const VAMANA: u64 = 3;

/// These three are listed by their numbers.
const ELEMENTS: &str = "FLOAT32 FLOAT64 BFLOAT16 FLOAT16 INT8 UINT8 INT32 INT64";
const METRICS: &str = "L2 IP COSINE";
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german \
    greek hindi hungarian italian indonesian irish lithuanian nepali norwegian portuguese romanian \
    russian spanish swedish tamil turkish armenian serbian yiddish tagalog malay";

/// The indexes in data of [`INDEXES`]. `None` unless all of it is understood.
pub(crate) fn indexes(data: &ModuleData) -> Option<Vec<Index>> {
    if !(version::OLDEST..=version::NEWEST).contains(&data.version) {
        return None;
    }
    let mut input = Input::new(data)?;
    let indexes = input.counted(Input::index)?;
    input.fields.is_empty().then_some(indexes)
}

/// The names of the dictionaries in data of [`DICTIONARIES`] that have a word. `None` unless all of
/// it is understood.
pub(crate) fn dictionaries(data: &ModuleData) -> Option<Vec<Bytes>> {
    let mut input = Input::new(data)?;
    // Old releases also write a record before the keys, with nothing in it.
    if input.fields.is_empty() {
        return Some(Vec::new());
    }
    let names = input.counted(|input| {
        let name = input.string()?;
        let words = input.counted(|input| input.skip(2))?;
        Some((!words.is_empty()).then_some(name))
    })?;
    input.fields.is_empty().then(|| names.into_iter().flatten().collect())
}

/// The fields that are still to be read.
struct Input<'d> {
    fields: &'d [ModuleField],
    version: u16,
}

impl<'d> Input<'d> {
    fn new(data: &'d ModuleData) -> Option<Input<'d>> {
        // The first field says whether the data comes before or after the keys.
        Some(Input { fields: data.fields.get(1..)?, version: data.version })
    }

    fn skip(&mut self, count: usize) -> Option<()> {
        self.fields.split_off(..count).map(drop)
    }

    fn number(&mut self) -> Option<u64> {
        let ModuleField::Integer(number) = self.fields.split_off_first()? else { return None };
        Some(*number)
    }

    fn double(&mut self) -> Option<f64> {
        let ModuleField::Double(number) = self.fields.split_off_first()? else { return None };
        Some(*number)
    }

    fn bytes(&mut self) -> Option<&'d [u8]> {
        let ModuleField::String(bytes) = self.fields.split_off_first()? else { return None };
        Some(bytes)
    }

    /// A string without the zero byte that ends it.
    fn string(&mut self) -> Option<Bytes> {
        self.bytes()?.strip_suffix(b"\0").map(Bytes::copy_from_slice)
    }

    /// A string behind a number that says whether there is one.
    fn optional(&mut self) -> Option<Option<Bytes>> {
        if self.number()? == 0 { Some(None) } else { self.string().map(Some) }
    }

    /// The name that a number stands for in a list of words.
    fn named(&mut self, names: &'static str) -> Option<&'static str> {
        names.split(' ').nth(usize::try_from(self.number()?).ok()?)
    }

    /// A count, and that many items. Each uses up a field, so a false count reserves nothing.
    fn counted<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number()?).map(|_| item(self)).collect()
    }

    fn index(&mut self) -> Option<Index> {
        let name = self.string()?;
        let flags = self.number()?;
        let fields = self.counted(Input::field)?;
        let mut schema = self.rule()?;
        let cleared = CLEARED_BY.iter().filter(|(flag, _)| flags & flag == 0);
        schema.flags.extend(cleared.map(|(_, option)| (*option).to_owned()));
        if flags & HAS_WIDE_SCHEMA != 0 {
            schema.flags.insert("MAXTEXTFIELDS".to_owned());
        }
        if flags & HAS_STOP_WORDS != 0 {
            schema.stop_words = Some(self.counted(|it| it.bytes().map(Bytes::copy_from_slice))?);
        }
        let has_synonyms = flags & HAS_SYNONYMS != 0 && !self.counted(Input::synonym)?.is_empty();
        let timeout_ms = self.number()?;
        if flags & IS_TEMPORARY != 0 {
            schema.options.push(("TEMPORARY", text(timeout_ms / 1000)));
        }
        let aliases = self.counted(Input::string)?.into_iter().collect();
        let fields: Result<Vec<Field>, String> = fields.into_iter().collect();
        let schema = fields.map(|fields| Schema { fields, ..schema });
        Some(Index { name, schema, aliases, has_synonyms })
    }

    /// Skips a word and the names of its groups.
    fn synonym(&mut self) -> Option<()> {
        self.bytes()?;
        self.counted(|input| input.skip(1)).map(drop)
    }

    fn rule(&mut self) -> Option<Schema> {
        let mut schema = Schema::new();
        schema.is_json = self.string()?.eq_ignore_ascii_case(b"JSON");
        schema.prefixes = self.counted(Input::string)?;
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            schema.options.extend(self.optional()?.map(|value| (option, value)));
        }
        schema.score = self.double()?;
        schema.language = self.named(LANGUAGES)?.to_owned();
        if self.version >= version::INDEX_ALL && self.number()? != 0 {
            schema.options.push(("INDEXALL", text("ENABLE")));
        }
        Some(schema)
    }

    /// The error says what NeoKV lacks of a well-formed field.
    fn field(&mut self) -> Option<Result<Field, String>> {
        let name = self.string()?;
        let path = if self.version >= version::PATHS { self.optional()? } else { None };
        let type_bit = self.number()?;
        let flag_bits = self.number()?;
        let _sort_column = self.number()?;
        let set = FIELD_FLAGS.iter().filter(|(bit, _)| flag_bits & bit != 0);
        let mut flags: BTreeSet<&'static str> = set.map(|(_, flag)| *flag).collect();
        let kind = match type_bit {
            TEXT => {
                let _id = self.number()?;
                let weight = self.double()?;
                if flag_bits & IS_PHONETIC == 0 {
                    Ok(Kind::Text { weight })
                } else {
                    Err("PHONETIC")
                }
            }
            TAG => {
                flags.extend((self.number()? & IS_CASE_SENSITIVE != 0).then_some("CASESENSITIVE"));
                let separator = self.bytes()?.first().copied().filter(|byte| *byte != 0);
                Ok(Kind::Tag { separator })
            }
            NUMERIC => Ok(Kind::Numeric),
            GEO => Ok(Kind::Geo),
            VECTOR => self.vector()?.map(|vector| Kind::Vector(Some(vector))),
            GEOSHAPE => {
                self.skip((self.version >= version::COORDINATES).into())?;
                Err("GEOSHAPE")
            }
            _ => return None,
        };
        Some(match kind {
            Ok(kind) => Ok(Field { path: path.unwrap_or_else(|| name.clone()), name, kind, flags }),
            Err(what) => Err(format!("NeoKV lacks {what}, in its field {}", show::quoted(&name))),
        })
    }

    fn vector(&mut self) -> Option<Result<Vector, &'static str>> {
        self.skip((self.version >= version::VECTOR_BYTES).into())?;
        let mut algorithm = self.number()?;
        let is_tiered = algorithm == TIERED;
        if is_tiered {
            algorithm = self.number()?;
            let _threshold = self.number()?;
        }
        let mut values = vec![self.named(ELEMENTS)?.to_owned()];
        values.push(self.number()?.to_string());
        values.push(self.named(METRICS)?.to_owned());
        // Whether a document has several vectors follows from the path.
        self.skip((self.version >= version::SEVERAL_VECTORS).into())?;
        let has_sizes = self.version < version::EPSILON;
        let algorithm = match algorithm {
            FLAT => self.skip(if has_sizes { 2 } else { 0 }).map(|()| "FLAT")?,
            HNSW => {
                self.skip(has_sizes.into())?;
                for _ in Vector::FLAT_OPTIONS..Vector::OPTIONS.len() {
                    values.push(self.number()?.to_string());
                }
                self.skip((!has_sizes).into())?;
                self.skip((is_tiered && self.version >= version::RERANK).into())?;
                "HNSW"
            }
            VAMANA => return self.skip(6).map(|()| Err("SVS-VAMANA")),
            _ => return None,
        };
        let options = Vector::OPTIONS.into_iter().zip(values).collect();
        Some(Ok(Vector { algorithm: algorithm.to_owned(), options }))
    }
}
