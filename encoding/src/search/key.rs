//! The keys of index rows.

use super::vector::VectorId;
use crate::double;
use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};

/// What the rows of all indexes start with.
pub const ROWS: &[u8] = b"search/";

/// The row that lists the prefixes whose keys the store queues: each a namespace and some bytes.
pub const PREFIXES: &[u8] = b"search-prefixes";

/// The row that holds the [`Queue`](super::Queue).
pub const QUEUE: &[u8] = b"search-queue";

/// What the rows start with that hold keys which have left the queue, and are not indexed yet.
pub const BACKLOG: &[u8] = b"search-backlog";

/// In place of a field, says that a deadline is that of the whole key.
pub const WHOLE_KEY: u16 = u16::MAX;

/// The field of a document that is left out until some of its fields expire. It is listed as
/// missing, and each of its deadlines shows or hides it in turn.
pub const HIDDEN: u16 = WHOLE_KEY - 1;

/// In place of a field, marks the value of SCORE_FIELD in a summary, and its deadline.
pub const SCORE: u16 = HIDDEN - 1;

const NAME: &Field = &Field::new("name", "the row belongs to the search indexes of this store");
const NAMESPACE: &Field =
    &Field::new("namespace", "the namespace of the indexed keys").evidence(evidence::small);
const INDEX: &Field = &Field::new("index", "a hash of the index's name and definition");
const PART: &Field = &Field::new("part", "its position in the backlog of the namespace");
const KIND: &Field =
    &Field::new("kind", "what the row holds").show(show_kind).evidence(evidence::tag);
const FIELD: &Field = &Field::new(
    "field",
    "its position in the schema; 65535 is the whole key, 65534 hides a document, and 65533 is its \
     score",
);
const USER_KEY: &Field = &Field::new("key", "the key of the document");
const TERM: &Field = &Field::new("term", "a tag, a word or the stem of a word");
const END: &Field = &Field::new("end", "zero, so that a term sorts before its extensions");
const BLOCK: &Field = &Field::new("block", "which run of document IDs the row covers");
const RUN: &Field = &Field::new("block", "which run of the document's vectors the row covers");
const NUMBER: &Field = &Field::new("number", "encoded so that rows sort by it").show(double::show);
const LATITUDE: &Field =
    &Field::new("latitude", "a radius is searched as a band of latitudes").show(double::show);
const LONGITUDE: &Field = &Field::new("longitude", "in degrees").show(double::show);
const DEADLINE: &Field =
    &Field::new("deadline", "a search leaves out what has expired").show(show::time);
pub(super) const SLOT: &Field = &Field::new("slot", "a search covers the slots of its Regions");
pub(super) const ID: &Field = &Field::new("document", "its ID in this index on this store");

/// What an index row holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// The slots and text lengths of documents.
    Sizes = b'b',
    /// The words that define the index.
    Definition = b'c',
    /// A document's key and sort values.
    Summary = b'd',
    /// Where a search enters the graph of a vector field.
    Start = b'e',
    /// A document's position.
    Place = b'g',
    /// Totals, and how far the backfill has come.
    Header = b'h',
    /// All that is indexed of a key.
    Key = b'k',
    /// A vector's neighbours.
    Links = b'l',
    /// The documents that lack a field.
    Missing = b'm',
    /// A document's number.
    Number = b'n',
    /// The documents that have a word with this stem, other than the stem itself.
    Stem = b's',
    /// The documents that have a tag or a word.
    Term = b't',
    /// Quantised vectors: the first of each document.
    Codes = b'v',
    /// The others of one document.
    FurtherCodes = b'w',
    /// When a document or one of its fields expires.
    Deadline = b'x',
}

const KINDS: [(Kind, &str); 15] = [
    (Kind::Sizes, "sizes"),
    (Kind::Definition, "definition"),
    (Kind::Summary, "summary"),
    (Kind::Start, "start"),
    (Kind::Place, "place"),
    (Kind::Header, "header"),
    (Kind::Key, "key"),
    (Kind::Links, "links"),
    (Kind::Missing, "missing"),
    (Kind::Number, "number"),
    (Kind::Stem, "stem"),
    (Kind::Term, "term"),
    (Kind::Codes, "codes"),
    (Kind::FurtherCodes, "further codes"),
    (Kind::Deadline, "deadline"),
];

impl Kind {
    /// The kind with this byte.
    pub fn from_code(code: u8) -> Option<Kind> {
        KINDS.iter().map(|it| it.0).find(|kind| *kind as u8 == code)
    }
}

fn show_kind(code: u64) -> String {
    let known = KINDS.iter().find(|(kind, _)| *kind as u64 == code);
    known.map_or_else(|| code.to_string(), |(_, name)| (*name).to_owned())
}

/// Names an index on a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexId {
    /// The stored namespace of its keys.
    pub namespace: u32,
    /// Differs between the indexes of a namespace.
    pub number: u64,
}

impl IndexId {
    /// What all its rows start with.
    pub fn prefix(self) -> Vec<u8> {
        [ROWS, &self.namespace.to_be_bytes(), &self.number.to_be_bytes()].concat()
    }

    /// The index that a row belongs to, and the rest of the row's key.
    pub fn of_row(row: &[u8]) -> Option<(IndexId, &[u8])> {
        let (namespace, rest) = row.strip_prefix(ROWS)?.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (namespace, number) = (u32::from_be_bytes(*namespace), u64::from_be_bytes(*number));
        Some((IndexId { namespace, number }, rest))
    }
}

/// The key of a row of the backlog, from its namespace and number.
pub fn backlog_key((namespace, number): (u32, u64)) -> Vec<u8> {
    [BACKLOG, &namespace.to_be_bytes(), &number.to_be_bytes()].concat()
}

/// Decodes what [`backlog_key`] has written.
pub fn decode_backlog_key(key: &[u8]) -> Result<(u32, u64)> {
    layout::decode(key, "search backlog key", read_backlog_key)
}

fn read_backlog_key<T: Trace>(r: &mut Reader<'_, T>) -> Result<(u32, u64)> {
    r.bytes(NAME, BACKLOG.len())?;
    Ok((r.u32(NAMESPACE)?, r.u64(PART)?))
}

/// Whether a key of family `default` belongs to search.
pub fn is_row(key: &[u8]) -> bool {
    key.starts_with(ROWS) || key.starts_with(BACKLOG) || key == PREFIXES || key == QUEUE
}

/// Reads a key for which [`is_row`] holds.
pub(crate) fn read_key<T: Trace>(r: &mut Reader<'_, T>) -> Result<()> {
    if r.peek().starts_with(BACKLOG) {
        return read_backlog_key(r).map(drop);
    } else if !r.peek().starts_with(ROWS) {
        r.rest(NAME);
        return Ok(());
    }
    r.bytes(NAME, ROWS.len())?;
    r.u32(NAMESPACE)?;
    r.u64(INDEX)?;
    let kind = r.tag(KIND, Kind::from_code)?;
    match kind {
        Kind::Definition | Kind::Header => Ok(()),
        Kind::Key => r.bytes(USER_KEY, r.left()).map(drop),
        Kind::Summary => r.u32(ID).map(drop),
        Kind::Sizes => r.u32(BLOCK).map(drop),
        Kind::Start => r.u16(FIELD).map(drop),
        Kind::Codes => r.u16(FIELD).and_then(|_| r.u32(BLOCK)).map(drop),
        Kind::FurtherCodes => {
            r.u16(FIELD).and_then(|_| r.u32(RUN)).and_then(|_| r.u32(ID)).map(drop)
        }
        Kind::Links => r.u16(FIELD).and_then(|_| VectorId::read(r)).map(drop),
        Kind::Term | Kind::Stem | Kind::Missing => read_term(r),
        Kind::Number | Kind::Place | Kind::Deadline => read_point(r, kind),
    }
}

fn read_term<T: Trace>(r: &mut Reader<'_, T>) -> Result<()> {
    r.u16(FIELD)?;
    r.bytes(TERM, r.left().saturating_sub(1 + size_of::<u32>()))?;
    if r.u8(END)? != 0 {
        return Err(DecodeError::Invalid { what: "end", why: "a term ends with a zero byte" });
    }
    r.u32(BLOCK).map(drop)
}

fn read_point<T: Trace>(r: &mut Reader<'_, T>, kind: Kind) -> Result<()> {
    if kind == Kind::Deadline {
        r.u64(DEADLINE)?;
        r.u16(FIELD)?;
        r.u16(SLOT)?;
    } else if kind == Kind::Place {
        r.u16(FIELD)?;
        r.u64(LATITUDE)?;
        r.u64(LONGITUDE)?;
    } else {
        r.u16(FIELD)?;
        r.u64(NUMBER)?;
    }
    r.u32(ID).map(drop)
}
