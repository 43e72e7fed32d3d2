//! The values of index rows.

use std::collections::BTreeMap;

use super::key::{BACKLOG, ID, IndexId, Kind, QUEUE, SLOT};
use super::vector::{VectorId, read_links};
use crate::double;
use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace};
use crate::slot::SlotRange;

/// The IDs that one row of postings covers.
pub const POSTINGS_PER_BLOCK: u32 = 1024;

/// The IDs that one row of sizes covers.
pub const SIZES_PER_BLOCK: u32 = 256;

const LENGTH: &Field = &Field::new("length", "of the bytes that follow");
pub(super) const COUNT: &Field = &Field::new("count", "of the items that follow");
const STRING: &Field = &Field::new("string", "a word of the definition, or a namespace and prefix");
const QUEUED: &Field = &Field::new("queued key", "slot, namespace and name of a changed key");
const NAMESPACE: &Field = &Field::new("namespace", "whose slots were replaced or deleted");
const START: &Field = &Field::new("start", "the first stale slot");
const END: &Field = &Field::new("end", "the slot after the last");
const WORDS: &Field = &Field::new("words", "of text, for BM25");
const FAILURES: &Field = &Field::new("failures", "documents that were left out as invalid");
const CHECKED: &Field = &Field::new("checked", "the backfill has checked the IDs below this one");
const RESUME: &Field = &Field::new("resume", "the next key to backfill in the first stale slot");
const ERROR: &Field = &Field::new("last error", "why the last invalid document was left out");
const KEY: &Field = &Field::new("key", "the key of a document");
const ENTRY: &Field = &Field::new("entry", "kind and body of a row that lists the document");
const FREQUENCY: &Field = &Field::new("frequency", "how often a term occurs, up to 255");
const OFFSET: &Field = &Field::new("offset", "the document's ID, counted from its block's first");
const FIELD: &Field = &Field::new("field", "its position in the schema");
const FORM: &Field = &Field::new("form", "0 number, 1 text, 2 too long to be kept here");
const TEXT: &Field = &Field::new("text", "what SORTBY compares");
const FURTHER: &Field = &Field::new("further vectors", "those after the first of each document");
const CODES: &Field = &Field::new(
    "codes",
    "for each vector: scale, norm and rounding error as doubles, and a byte per dimension",
);

/// What an index knows about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The words of all documents' text.
    pub words: u64,
    /// How often a document was left out as invalid.
    pub failures: u64,
    /// The slots whose keys may not be indexed as they are stored, in order.
    pub stale: Vec<SlotRange>,
    /// The backfill has checked the documents of stale slots below this ID.
    pub checked: u32,
    /// The key at which it goes on in the first stale slot.
    pub resume: Vec<u8>,
    /// Why the last invalid document was left out.
    pub last_error: Vec<u8>,
    /// That document's key.
    pub last_error_key: Vec<u8>,
    /// By field: how many vectors the documents have besides their first.
    pub further_vectors: BTreeMap<u16, u64>,
}

impl Header {
    /// Its encoding.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.words, self.failures].map(u64::to_be_bytes).concat();
        put_count(&mut out, self.stale.len());
        self.stale.iter().for_each(|slots| put_slots(&mut out, *slots));
        out.extend(self.checked.to_be_bytes());
        for string in [&self.resume, &self.last_error, &self.last_error_key] {
            put_string(&mut out, string);
        }
        for (field, count) in &self.further_vectors {
            out.extend(field.to_be_bytes());
            out.extend(count.to_be_bytes());
        }
        out
    }

    /// Decodes a header.
    pub fn decode(bytes: &[u8]) -> Result<Header> {
        layout::decode(bytes, "index header", Header::read)
    }

    fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Header> {
        Ok(Header {
            words: r.u64(WORDS)?,
            failures: r.u64(FAILURES)?,
            stale: counted(r, slots)?,
            checked: r.u32(CHECKED)?,
            resume: string(r, RESUME)?.to_vec(),
            last_error: string(r, ERROR)?.to_vec(),
            last_error_key: string(r, KEY)?.to_vec(),
            further_vectors: BTreeMap::from_iter(to_end(r, |r| {
                Ok((r.u16(FIELD)?, r.u64(FURTHER)?))
            })?),
        })
    }
}

/// What has changed, and may not be indexed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    /// Stored namespaces, each with slots in which any key may have changed.
    pub stale: Vec<(u32, SlotRange)>,
    /// Keys of family `metadata`.
    pub keys: Vec<Vec<u8>>,
}

impl Queue {
    /// Its encoding.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_count(&mut out, self.stale.len());
        for (namespace, slots) in &self.stale {
            out.extend(namespace.to_be_bytes());
            put_slots(&mut out, *slots);
        }
        self.keys.iter().for_each(|key| put_string(&mut out, key));
        out
    }

    /// Decodes a queue.
    pub fn decode(bytes: &[u8]) -> Result<Queue> {
        layout::decode(bytes, "search queue", Queue::read)
    }

    fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Queue> {
        let stale = counted(r, |r| Ok((r.u32(NAMESPACE)?, slots(r)?)))?;
        Ok(Queue { stale, keys: to_end(r, |r| Ok(string(r, QUEUED)?.to_vec()))? })
    }
}

/// All that is indexed of one key. The next write of the key is compared with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entries<'a> {
    /// The document's ID.
    pub id: u32,
    /// In order: each row's key from its kind on, without the block or ID, and a frequency. The
    /// entry of a vector ends with its position and a hash of it.
    pub entries: Vec<(&'a [u8], u8)>,
}

impl<'a> Entries<'a> {
    /// Its encoding.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.id.to_be_bytes().to_vec();
        for (entry, frequency) in &self.entries {
            put_string(&mut out, entry);
            out.push(*frequency);
        }
        out
    }

    /// Decodes the value of a key's row.
    pub fn decode(bytes: &'a [u8]) -> Result<Entries<'a>> {
        layout::decode(bytes, "index entries", Entries::read)
    }

    fn read<T: Trace>(r: &mut Reader<'a, T>) -> Result<Entries<'a>> {
        let id = r.u32(ID)?;
        Ok(Entries { id, entries: to_end(r, |r| Ok((string(r, ENTRY)?, r.u8(FREQUENCY)?)))? })
    }
}

/// What a document is sorted by in one field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SortValue<'a> {
    /// Never NaN.
    Number(f64),
    /// Compared byte by byte.
    Text(&'a [u8]),
    /// The document itself must be read.
    TooLong,
}

/// What a search needs to rank a document.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// By field.
    pub values: Vec<(u16, SortValue<'a>)>,
}

impl<'a> Summary<'a> {
    /// Its encoding.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_string(&mut out, self.key);
        for (field, value) in &self.values {
            out.extend(field.to_be_bytes());
            match value {
                SortValue::Number(number) => {
                    out.push(0);
                    out.extend(double::encode_value(*number));
                }
                SortValue::Text(text) => {
                    out.push(1);
                    put_string(&mut out, text);
                }
                SortValue::TooLong => out.push(2),
            }
        }
        out
    }

    /// Decodes a summary.
    pub fn decode(bytes: &'a [u8]) -> Result<Summary<'a>> {
        layout::decode(bytes, "document summary", Summary::read)
    }

    fn read<T: Trace>(r: &mut Reader<'a, T>) -> Result<Summary<'a>> {
        let value = |r: &mut Reader<'a, T>| match r.tag(FORM, |form| (form < 3).then_some(form))? {
            0 => double::read_value(r).map(SortValue::Number),
            1 => string(r, TEXT).map(SortValue::Text),
            _ => Ok(SortValue::TooLong),
        };
        let key = string(r, KEY)?;
        Ok(Summary { key, values: to_end(r, |r| Ok((r.u16(FIELD)?, value(r)?)))? })
    }
}

/// One document in a row of postings. A row holds them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Posting {
    /// Its ID, counted from the first of the block.
    pub offset: u16,
    /// How often it has the term.
    pub frequency: u8,
}

impl Posting {
    /// The length of its encoding.
    pub const BYTES: usize = 3;

    /// Its encoding.
    pub fn encode(self) -> [u8; Posting::BYTES] {
        let [high, low] = self.offset.to_be_bytes();
        [high, low, self.frequency]
    }

    /// Decodes a posting.
    #[inline]
    pub fn decode([high, low, frequency]: [u8; Posting::BYTES]) -> Posting {
        Posting { offset: u16::from_be_bytes([high, low]), frequency }
    }
}

/// One ID in a row of sizes. A row ends with its last document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The slot of the document's key.
    pub slot: u16,
    /// The words of its text.
    pub words: u32,
    /// The frequency of its most frequent word.
    pub top_frequency: u8,
}

impl Size {
    /// The length of its encoding.
    pub const BYTES: usize = 7;

    /// The encoding of an ID without a document.
    pub const FREE: [u8; Size::BYTES] = [0xff; Size::BYTES];

    /// Its encoding.
    pub fn encode(self) -> [u8; Size::BYTES] {
        let ([a, b], [c, d, e, f]) = (self.slot.to_be_bytes(), self.words.to_be_bytes());
        [a, b, c, d, e, f, self.top_frequency]
    }

    /// Decodes a size; `None` if the ID is free.
    #[inline]
    pub fn decode(bytes: [u8; Size::BYTES]) -> Option<Size> {
        let [a, b, c, d, e, f, top_frequency] = bytes;
        let (slot, words) = (u16::from_be_bytes([a, b]), u32::from_be_bytes([c, d, e, f]));
        (bytes != Size::FREE).then_some(Size { slot, words, top_frequency })
    }
}

/// Encodes the words of a definition, or the prefixes of a store.
pub fn encode_strings(strings: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::new();
    strings.iter().for_each(|string| put_string(&mut out, string.as_ref()));
    out
}

/// Decodes what [`encode_strings`] has written.
pub fn decode_strings(bytes: &[u8]) -> Result<Vec<&[u8]>> {
    layout::decode(bytes, "strings", |r| to_end(r, |r| string(r, STRING)))
}

/// Decodes the ID with which the value of a key begins.
pub fn decode_id(bytes: &[u8]) -> Result<u32> {
    Reader::new(bytes, layout::Off).u32(ID)
}

/// Reads the value of the row with this key.
pub(crate) fn read_value<T: Trace>(r: &mut Reader<'_, T>, key: &[u8]) -> Result<()> {
    let kind = match IndexId::of_row(key) {
        None if key == QUEUE || key.starts_with(BACKLOG) => return Queue::read(r).map(drop),
        None => Kind::Definition,
        Some((_, rest)) => {
            let unknown = DecodeError::Invalid { what: "kind", why: "no index row has this key" };
            rest.first().and_then(|code| Kind::from_code(*code)).ok_or(unknown)?
        }
    };
    match kind {
        Kind::Definition => to_end(r, |r| string(r, STRING)).map(drop),
        Kind::Header => Header::read(r).map(drop),
        Kind::Key => Entries::read(r).map(drop),
        Kind::Summary => Summary::read(r).map(drop),
        Kind::Sizes => to_end(r, |r| Ok((r.u16(SLOT)?, r.u32(WORDS)?, r.u8(FREQUENCY)?))).map(drop),
        Kind::Term | Kind::Stem | Kind::Missing => {
            to_end(r, |r| Ok((r.u16(OFFSET)?, r.u8(FREQUENCY)?))).map(drop)
        }
        Kind::Number | Kind::Place | Kind::Deadline => Ok(()),
        Kind::Codes | Kind::FurtherCodes => r.bytes(CODES, r.left()).map(drop),
        Kind::Links => read_links(r).map(drop),
        Kind::Start => VectorId::read(r).map(drop),
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let Ok(count) = u32::try_from(count) else { unreachable!("an index row has 2^32 items") };
    out.extend(count.to_be_bytes());
}

fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_count(out, string.len());
    out.extend_from_slice(string);
}

fn put_slots(out: &mut Vec<u8>, slots: SlotRange) {
    out.extend([slots.start, slots.end].into_iter().flat_map(u16::to_be_bytes));
}

fn string<'a, T: Trace>(r: &mut Reader<'a, T>, field: &'static Field) -> Result<&'a [u8]> {
    let length = r.u32(LENGTH)?;
    r.bytes(field, length as usize)
}

fn slots<T: Trace>(r: &mut Reader<'_, T>) -> Result<SlotRange> {
    let invalid = DecodeError::Invalid { what: "slots", why: "they are no range of slots" };
    SlotRange::new(r.u16(START)?, r.u16(END)?).ok_or(invalid)
}

fn counted<'a, T: Trace, X>(
    r: &mut Reader<'a, T>,
    item: impl Fn(&mut Reader<'a, T>) -> Result<X>,
) -> Result<Vec<X>> {
    (0..r.u32(COUNT)?).map(|_| item(r)).collect()
}

pub(super) fn to_end<'a, T: Trace, X>(
    r: &mut Reader<'a, T>,
    item: impl Fn(&mut Reader<'a, T>) -> Result<X>,
) -> Result<Vec<X>> {
    std::iter::from_fn(|| (r.left() > 0).then(|| item(r))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::search::{decode_links, encode_links};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn values_have_these_bytes() {
        let slots = SlotRange::new(1, 3).unwrap();
        let header =
            Header { words: 7, stale: vec![slots], resume: "k".into(), ..Header::default() };
        let expected = "0000000000000007 0000000000000000 00000001 00010003 00000000 000000016b \
            00000000 00000000";
        assert_eq!(hex(&header.encode()), expected.replace(' ', ""));
        assert_eq!(Header::decode(&header.encode()), Ok(header.clone()));
        let header = Header { further_vectors: [(2, 9)].into(), ..header };
        assert_eq!(hex(&header.encode()), expected.replace(' ', "") + "00020000000000000009");
        assert_eq!(Header::decode(&header.encode()), Ok(header));

        let queue = Queue { stale: vec![(9, slots)], keys: vec!["k".into()] };
        assert_eq!(hex(&queue.encode()), "000000010000000900010003000000016b");
        assert_eq!(Queue::decode(&queue.encode()), Ok(queue));

        let entries = Entries { id: 5, entries: vec![(b"t\0\x01a", 2)] };
        assert_eq!(hex(&entries.encode()), "00000005000000047400016102");
        assert_eq!(Entries::decode(&entries.encode()), Ok(entries));

        let values = [SortValue::Number(1.0), SortValue::Text(b"a"), SortValue::TooLong];
        let summary = Summary { key: b"k", values: (0..).zip(values).collect() };
        let expected = "000000016b 0000003ff0000000000000 0001010000000161 000202";
        assert_eq!(hex(&summary.encode()), expected.replace(' ', ""));
        assert_eq!(Summary::decode(&summary.encode()), Ok(summary));

        assert_eq!(hex(&Posting { offset: 258, frequency: 3 }.encode()), "010203");
        assert_eq!(hex(&Size { slot: 1, words: 2, top_frequency: 3 }.encode()), "00010000000203");
        let first = VectorId { document: 4, position: 0 };
        let further = VectorId { document: 5, position: 6 };
        for (id, expected) in [(first, "00000004"), (further, "000000050006")] {
            assert_eq!(hex(&id.encode()), expected);
            assert_eq!(VectorId::decode(&id.encode()), Ok(id));
        }
        let links = [vec![first, further], vec![first], vec![]];
        let expected = "80000002 000000040000 000000050006 00000001 00000004 00000000";
        assert_eq!(hex(&encode_links(&links)), expected.replace(' ', ""));
        assert_eq!(decode_links(&encode_links(&links)), Ok(links.into()));
    }

    #[test]
    fn a_count_is_not_trusted() {
        assert!(decode_links(&[0xff; 8]).is_err());
        assert!(decode_strings(&[0xff; 8]).is_err());
        assert!(Queue::decode(&[0xff; 12]).is_err());
    }
}
