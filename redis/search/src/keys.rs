//! Builds and takes apart the keys of one index's rows. [`neokv_encoding::search`] has the format.

use std::borrow::Cow;
use std::sync::Arc;

use neokv_encoding::search::{IndexId, Kind, WHOLE_KEY};
use roaring::RoaringBitmap;
use xxhash_rust::xxh3::xxh3_128;

use crate::error::{Result, corrupt};
use crate::source::Rows;

/// A scan passes this many rows in the time of one lookup.
const ROWS_PER_LOOKUP: u64 = 8;

/// A pattern sees only this much of a word or a tag, which bounds the time that it takes for one.
const MAX_TERM_BYTES: usize = 64 << 10;

/// What all rows of an index start with.
#[derive(Clone, Debug)]
pub(crate) struct Keys(Arc<[u8]>);

impl Keys {
    pub(crate) fn new(id: IndexId) -> Keys {
        Keys(id.prefix().into())
    }

    pub(crate) fn of(&self, kind: Kind, rest: &[u8]) -> Vec<u8> {
        [&self.0[..], &[kind as u8], rest].concat()
    }

    /// The key, or the prefix, that an [`entry`] and these bytes make.
    pub(crate) fn of_entry(&self, entry: &[u8], rest: &[u8]) -> Vec<u8> {
        [&self.0, entry, rest].concat()
    }

    /// The key of a row that is named by a field and a number.
    pub(crate) fn of_field(&self, kind: Kind, field: u16, number: u32) -> Vec<u8> {
        self.of_entry(&entry(kind, field, &[]), &number.to_be_bytes())
    }

    /// The entry of a row's key, and the block or ID with which it ends.
    pub(crate) fn split<'k>(&self, key: &'k [u8]) -> Result<(&'k [u8], u32)> {
        let parts = key.get(self.0.len()..).and_then(<[u8]>::split_last_chunk);
        let (entry, number) = parts.ok_or(corrupt("the key of a row is too short"))?;
        Ok((entry, u32::from_be_bytes(*number)))
    }
}

/// The part of a row's key after the index.
pub(crate) fn entry(kind: Kind, field: u16, body: &[u8]) -> Vec<u8> {
    [&[kind as u8][..], &field.to_be_bytes(), body].concat()
}

/// The entry of a term's postings.
pub(crate) fn term_entry(kind: Kind, field: u16, term: &[u8]) -> Vec<u8> {
    [&[kind as u8][..], &field.to_be_bytes(), &shortened(term), &[0]].concat()
}

/// The entry of the documents in which a field is oversized: not indexed whole.
pub(crate) fn oversized_entry(field: u16) -> Vec<u8> {
    term_entry(Kind::Missing, WHOLE_KEY, &field.to_be_bytes())
}

/// What all of those entries start with.
pub(crate) fn oversized_prefix() -> Vec<u8> {
    entry(Kind::Missing, WHOLE_KEY, &[])
}

/// The field of such an entry.
pub(crate) fn oversized_field(entry: &[u8]) -> Result<u16> {
    let field = parts(entry)?.2.first_chunk().ok_or(corrupt("an oversized field has no number"))?;
    Ok(u16::from_be_bytes(*field))
}

/// A term as rows hold it and patterns see it. A long one is cut, and a hash stands for its rest.
pub(crate) fn shortened(term: &[u8]) -> Cow<'_, [u8]> {
    let Some((start, rest @ [_, ..])) = term.split_at_checked(MAX_TERM_BYTES) else {
        return term.into();
    };
    let hash = xxh3_128(rest);
    // UTF-8 never has these bytes, so no pattern takes them for letters.
    let digest = (0..u128::BITS).step_by(3).map(|shift| 0xf8 | ((hash >> shift) & 0b111) as u8);
    start.iter().copied().chain(digest).collect()
}

/// The entry of a vector. It changes with the vector's code.
pub(crate) fn vector_entry(field: u16, position: u16, code: &[u8]) -> Vec<u8> {
    let body = [&position.to_be_bytes()[..], &xxh3_128(code).to_be_bytes()].concat();
    entry(Kind::Codes, field, &body)
}

/// The position in the body of a vector's entry.
pub(crate) fn vector_position(body: &[u8]) -> Result<u16> {
    let position = body.first_chunk().ok_or(corrupt("a vector has no position"))?;
    Ok(u16::from_be_bytes(*position))
}

/// The kind, field and body of an entry.
pub(crate) fn parts(entry: &[u8]) -> Result<(Kind, u16, &[u8])> {
    match entry {
        [code, high, low, body @ ..] if let Some(kind) = Kind::from_code(*code) => {
            Ok((kind, u16::from_be_bytes([*high, *low]), body))
        }
        _ => Err(corrupt("an entry has no kind")),
    }
}

/// The time, field and slot of a deadline's entry.
pub(crate) fn deadline(entry: &[u8]) -> Result<(u64, u16, u16)> {
    let [_, time @ .., field_high, field_low, slot_high, slot_low] = entry else {
        return Err(corrupt("a deadline is too short"));
    };
    let time = time.try_into().map_err(|_| corrupt("a deadline has no time"))?;
    let [field, slot] =
        [[*field_high, *field_low], [*slot_high, *slot_low]].map(u16::from_be_bytes);
    Ok((u64::from_be_bytes(time), field, slot))
}

/// The position of an ID in its block.
pub(crate) fn offset(id: u32, per_block: u32) -> usize {
    (id % per_block) as usize
}

/// The blocks that have any of these IDs.
pub(crate) fn blocks_of(ids: &RoaringBitmap, per_block: u32) -> RoaringBitmap {
    let (mut blocks, mut rest) = (RoaringBitmap::new(), ids.iter());
    while let Some(id) = rest.next() {
        blocks.insert(id / per_block);
        let Some(next) = (id / per_block + 1).checked_mul(per_block) else { break };
        rest.advance_to(next);
    }
    blocks
}

/// Visits the rows whose key is a prefix and one of these numbers.
pub(crate) fn each_numbered(
    rows: &dyn Rows,
    prefix: &[u8],
    numbers: &RoaringBitmap,
    visit: &mut dyn FnMut(u32, &[u8]) -> Result<()>,
) -> Result<()> {
    let (Some(first), Some(last)) = (numbers.min(), numbers.max()) else { return Ok(()) };
    let key = |number: u32| [prefix, &number.to_be_bytes()].concat();
    if numbers.len() <= 2 || numbers.len() * ROWS_PER_LOOKUP < u64::from(last - first) {
        for number in numbers {
            rows.get(&key(number))?.map_or(Ok(()), |value| visit(number, &value))?;
        }
        return Ok(());
    }
    rows.scan(&key(first), &[key(last), vec![0]].concat(), &mut |key, value| {
        // A longer key belongs to a term that extends the prefix with a zero byte.
        let number = key.get(prefix.len()..).and_then(|rest| rest.try_into().ok());
        if let Some(number) = number.map(u32::from_be_bytes).filter(|it| numbers.contains(*it)) {
            visit(number, value)?;
        }
        Ok(true)
    })
}
