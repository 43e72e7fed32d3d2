//! BITCOUNT and BITPOS: one pass over the stored parts of a range of bits.
//!
//! As in Redis 7.2, the range is parsed before the key is read, and both of its ends are moved to
//! the start of the string before they are compared.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use neokv_resp::Reply;

use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Blob, View};
use crate::number;

/// The number of bits that an index stands for.
fn unit(word: Option<&Bytes>) -> Result<u64, CommandError> {
    match word {
        None => Ok(8),
        Some(word) if args::is(word, "BYTE") => Ok(8),
        Some(word) if args::is(word, "BIT") => Ok(1),
        Some(_) => Err(CommandError::Syntax),
    }
}

/// Reads `[start [end [BYTE | BIT]]]`: the start, the end if there is one, and the bits per index.
fn parse_range(words: &Args) -> Result<(i64, Option<i64>, u64), CommandError> {
    if words.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let index = |at: usize| words.get(at).map(|word| number::integer(word)).transpose();
    let (start, unit, end) = (index(0)?, unit(words.get(2))?, index(1)?);
    Ok((start.unwrap_or(0), end, unit))
}

/// The bits from index `start` to index `end`, both included; negative ones count from the end.
fn bit_range(value: &Blob, start: i64, end: i64, unit: u64) -> Range<u64> {
    let total = value.length().saturating_mul(8) / unit;
    let place = |index: i64| {
        u64::try_from(index).unwrap_or_else(|_| total.saturating_sub(index.unsigned_abs()))
    };
    place(start).min(total) * unit..(place(end) + 1).min(total) * unit
}

/// The bytes that hold a range of bits.
fn byte_range(bits: &Range<u64>) -> Range<u64> {
    bits.start / 8..bits.end.div_ceil(8)
}

/// Selects those bits of the byte at `at` that are in `bits`.
fn within(bits: &Range<u64>, at: u64) -> u8 {
    let from = |bit: u64| match bit.saturating_sub(at * 8) {
        skipped @ 0..8 => u8::MAX >> skipped,
        _ => 0,
    };
    from(bits.start) & !from(bits.end)
}

pub(super) fn bitcount(view: &View<'_>, args: &Args) -> CommandResult {
    let (start, end, unit) = parse_range(args::rest(args, 2))?;
    let (found, end) = (view.find_string(args::get(args, 1)?)?, end.unwrap_or(-1));
    let Some((value, _)) = found.filter(|_| start >= 0 || end >= start) else {
        return Ok(Reply::Integer(0));
    };
    let bits = bit_range(&value, start, end, unit);
    let mut count = 0u64;
    view.blob_parts(&value, byte_range(&bits), |at, part| {
        // Only the bytes at the ends of a part can have bits outside the range.
        let edge = |at: u64, byte: u8| u64::from((byte & within(&bits, at)).count_ones());
        count += match part {
            [] => 0,
            [only] => edge(at, *only),
            [first, middle @ .., last] => {
                edge(at, *first) + ones(middle) + edge(at + middle.len() as u64 + 1, *last)
            }
        };
        ControlFlow::Continue(())
    })?;
    Ok(Reply::count(count))
}

fn ones(bytes: &[u8]) -> u64 {
    let words = bytes.chunks_exact(8);
    let rest = words.remainder().iter().map(|byte| byte.count_ones());
    let words = words.map(|word| u64::from_be_bytes(word.try_into().unwrap_or_default()));
    words.map(u64::count_ones).chain(rest).map(u64::from).sum()
}

pub(super) fn bitpos(view: &View<'_>, args: &Args) -> CommandResult {
    let wanted = match number::integer(args::get(args, 2)?)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::custom("ERR The bit argument must be 1 or 0.")),
    };
    let (start, end, unit) = parse_range(args::rest(args, 3))?;
    let Some((value, _)) = view.find_string(args::get(args, 1)?)? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    let bits = bit_range(&value, start, end.unwrap_or(-1), unit);
    if bits.is_empty() {
        return Ok(Reply::Integer(-1));
    }
    // Without an explicit end, the string counts as followed by zeros.
    let behind = (!wanted && end.is_none()).then_some(bits.end);
    Ok(find(view, &value, &bits, wanted)?.or(behind).map_or(Reply::Integer(-1), Reply::count))
}

/// The offset of the first of `bits` that is `wanted`.
fn find(
    view: &View<'_>,
    value: &Blob,
    bits: &Range<u64>,
    wanted: bool,
) -> Result<Option<u64>, CommandError> {
    let other = if wanted { 0 } else { u8::MAX };
    let (mut found, mut searched) = (None, bits.start);
    view.blob_parts(value, byte_range(bits), |at, part| {
        if !wanted && at * 8 > searched {
            return ControlFlow::Break(());
        }
        searched = (at + part.len() as u64) * 8;
        // Whole blocks are compared many times faster than their bytes.
        let blocks = part.as_chunks::<64>().0;
        let skipped = 64 * blocks.iter().take_while(|block| **block == [other; 64]).count();
        found = (at + skipped as u64..).zip(part.iter().skip(skipped)).find_map(|(at, byte)| {
            let hits = (byte ^ other) & within(bits, at);
            (hits != 0).then(|| at * 8 + u64::from(hits.leading_zeros()))
        });
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    // Where the stored bytes break off, there are zeros.
    Ok(found.or((!wanted && searched < bits.end).then_some(searched)))
}
