//! LCS: the longest common subsequence of two strings.
//!
//! The classic table has a length for every pair of prefixes. Tracing the subsequence back needs
//! only to know which neighbour of a cell is the greater, so one bit per cell is kept, and two rows
//! of lengths. Ties are broken as in Redis, which decides among subsequences of equal length.

use bytes::Bytes;
use neokv_resp::Reply;

use super::declare::commands;
use super::string::MAX_STRING;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Blob, View};
use crate::number;

/// The largest table, which bounds time and memory (16 MiB). Redis refuses at the same size, where
/// its cells of four bytes exceed the longest string.
const MAX_CELLS: u64 = MAX_STRING / 4;

/// This many cells count as one step of work.
const CELLS_PER_STEP: u64 = 64;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { String;
    "lcs", -3, Read(lcs, Blocking), [ReadOnly], "7.0.0", "O(N*M) for strings of N and M bytes",
        "Return the longest common subsequence of two strings, its length or its positions.",
        keys: &[two(&[Ro, Access])],
        arguments: &[
            key("key1", 0), key("key2", 0), token("LEN").optional(), token("IDX").optional(),
            integer("len").after("MINMATCHLEN").optional(), token("WITHMATCHLEN").optional()
        ];
};

#[derive(Default)]
struct Options {
    only_length: bool,
    positions: bool,
    with_match_length: bool,
    min_match_length: usize,
}

impl Options {
    fn parse(words: &Args) -> Result<Options, CommandError> {
        let (mut options, mut words) = (Options::default(), words.iter());
        while let Some(word) = words.next() {
            if args::is(word, "LEN") {
                options.only_length = true;
            } else if args::is(word, "IDX") {
                options.positions = true;
            } else if args::is(word, "WITHMATCHLEN") {
                options.with_match_length = true;
            } else if args::is(word, "MINMATCHLEN") {
                let least = number::integer(words.next().ok_or(CommandError::Syntax)?)?;
                options.min_match_length = usize::try_from(least.max(0)).unwrap_or(usize::MAX);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if options.only_length && options.positions {
            return Err(CommandError::custom(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }
}

/// A stretch of the subsequence that is contiguous in both strings.
struct Match {
    in_a: usize,
    in_b: usize,
    length: usize,
}

/// For each pair of prefixes of `a` and `b`: whether dropping the last byte of `a` leaves a longer
/// subsequence than dropping that of `b`.
struct Table {
    bits: Vec<u64>,
    /// How far apart the cells of neighbouring bytes of `a` are, and those of `b`.
    strides: (usize, usize),
}

impl Table {
    fn new(a: &[u8], b: &[u8]) -> Table {
        // The rows run along the shorter string: the other may have millions of bytes.
        let is_swapped = a.len() < b.len();
        let (long, short) = if is_swapped { (b, a) } else { (a, b) };
        let mut bits = vec![0u64; (a.len() * b.len()).div_ceil(64)];
        let (mut row, mut cell) = (vec![0u32; short.len()], 0usize);
        for outer in long {
            let (mut left, mut diagonal) = (0, 0);
            for (inner, length) in short.iter().zip(&mut row) {
                let above = *length;
                let drops_a = if is_swapped { left > above } else { above > left };
                if let Some(word) = bits.get_mut(cell / 64) {
                    *word |= u64::from(drops_a) << (cell % 64);
                }
                *length = if outer == inner { diagonal + 1 } else { above.max(left) };
                (left, diagonal, cell) = (*length, above, cell + 1);
            }
        }
        Table { bits, strides: if is_swapped { (1, short.len()) } else { (short.len(), 1) } }
    }

    fn drops_a(&self, in_a: usize, in_b: usize) -> bool {
        let cell = in_a * self.strides.0 + in_b * self.strides.1;
        self.bits.get(cell / 64).is_some_and(|word| (word >> (cell % 64)) & 1 == 1)
    }
}

/// The stretches of the subsequence, from the last to the first.
fn matches(mut a: &[u8], mut b: &[u8]) -> Vec<Match> {
    let (table, mut found) = (Table::new(a, b), Vec::<Match>::new());
    while let (Some((last_a, rest_a)), Some((last_b, rest_b))) = (a.split_last(), b.split_last()) {
        let (in_a, in_b) = (rest_a.len(), rest_b.len());
        if last_a == last_b {
            match found.last_mut() {
                Some(open) if (open.in_a, open.in_b) == (a.len(), b.len()) => {
                    *open = Match { in_a, in_b, length: open.length + 1 };
                }
                _ => found.push(Match { in_a, in_b, length: 1 }),
            }
            (a, b) = (rest_a, rest_b);
        } else if table.drops_a(in_a, in_b) {
            a = rest_a;
        } else {
            b = rest_b;
        }
    }
    found
}

/// The length of the subsequence, by Hyyrö's bit-parallel method. It needs no table.
///
/// A word holds 64 cells of a row: a bit is 0 where the length is greater than in the cell before.
/// The words of a column are computed together, and pass their carries to the next column.
fn common_length(a: &[u8], b: &[u8]) -> usize {
    let (long, short) = if a.len() < b.len() { (b, a) } else { (a, b) };
    let mut carries = vec![false; short.len()];
    let mut length = 0;
    for chunk in long.chunks(64) {
        let mut places_of = [0u64; 256];
        for (place, byte) in chunk.iter().enumerate() {
            if let Some(places) = places_of.get_mut(usize::from(*byte)) {
                *places |= 1 << place;
            }
        }
        let mut row = u64::MAX;
        for (byte, carry) in short.iter().zip(&mut carries) {
            let equal = places_of.get(usize::from(*byte)).copied().unwrap_or(0);
            let (sum, carry_out) = row.carrying_add(row & equal, *carry);
            row = sum | (row & !equal);
            *carry = carry_out;
        }
        length += row.count_zeros() as usize;
    }
    length
}

/// A missing key counts as an empty string.
fn open(view: &View<'_>, key: &Bytes) -> Result<Blob, CommandError> {
    match view.find_string(key) {
        Err(CommandError::WrongType) => {
            Err(CommandError::custom("ERR The specified keys must contain string values"))
        }
        found => Ok(found?.map_or(Blob::Whole(Bytes::new()), |(value, _)| value)),
    }
}

fn lcs(view: &View<'_>, args: &Args) -> CommandResult {
    let (a, b) = (open(view, args::get(args, 1)?)?, open(view, args::get(args, 2)?)?);
    let options = Options::parse(args::rest(args, 3))?;
    let cells = a.length().saturating_add(1).saturating_mul(b.length().saturating_add(1));
    if cells > MAX_CELLS {
        return Err(CommandError::custom(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        ));
    }
    view.charge(cells / CELLS_PER_STEP)?;
    let (a, b) = (view.blob_bytes(&a, 0..a.length())?, view.blob_bytes(&b, 0..b.length())?);
    if options.only_length {
        return Ok(integer(common_length(&a, &b)));
    }
    let found = matches(&a, &b);
    let length = integer(found.iter().map(|stretch| stretch.length).sum());
    if !options.positions {
        let stretches = found.iter().rev().filter_map(|m| a.get(m.in_a..m.in_a + m.length));
        return Ok(Reply::Bulk(stretches.flatten().copied().collect()));
    }
    let long_enough = found.iter().filter(|stretch| stretch.length >= options.min_match_length);
    let positions = long_enough.map(|stretch| describe(stretch, options.with_match_length));
    let name = |name: &'static str| Reply::Bulk(Bytes::from(name));
    Ok(Reply::Map(vec![
        (name("matches"), Reply::Array(positions.collect())),
        (name("len"), length),
    ]))
}

fn describe(stretch: &Match, with_length: bool) -> Reply {
    let span = |start| Reply::Array(vec![integer(start), integer(start + stretch.length - 1)]);
    let mut parts = vec![span(stretch.in_a), span(stretch.in_b)];
    parts.extend(with_length.then(|| integer(stretch.length)));
    Reply::Array(parts)
}

fn integer(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
