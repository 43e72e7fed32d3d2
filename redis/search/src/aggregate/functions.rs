//! The functions of expressions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use chrono::Datelike;
use memchr::memmem::Finder;

use super::dates::{self, DAY, HOUR, MINUTE, part_of, start_of};
use super::expression::{boolean, number};
use crate::error::{Error, Result};
use crate::geo::Place;
use crate::limits::Limits;
use crate::part::Cell;
use crate::text;

#[derive(Debug)]
pub(crate) struct Function {
    pub(super) name: &'static str,
    /// How many it takes.
    pub(super) arguments: RangeInclusive<usize>,
    pub(super) run: Run,
}

type Run = fn(&Arguments<'_>) -> Result<Cell>;

const fn function(name: &'static str, arguments: RangeInclusive<usize>, run: Run) -> Function {
    Function { name, arguments, run }
}

pub(super) static FUNCTIONS: [Function; 29] = [
    function("exists", 1..=1, |args| Ok(boolean(!args.cells.iter().all(Cell::is_null)))),
    function("abs", 1..=1, |args| math(args, f64::abs)),
    function("ceil", 1..=1, |args| math(args, f64::ceil)),
    function("floor", 1..=1, |args| math(args, f64::floor)),
    function("sqrt", 1..=1, |args| math(args, f64::sqrt)),
    function("exp", 1..=1, |args| math(args, f64::exp)),
    function("log", 1..=1, |args| math(args, f64::ln)),
    function("log2", 1..=1, |args| math(args, f64::log2)),
    function("to_number", 1..=1, |args| args.number(0).map(Cell::of_number)),
    function("to_str", 1..=1, |args| args.text(0).map(Cell::of_text)),
    function("lower", 1..=1, |args| change_case(args, |it| text::lower(it.to_vec()))),
    function("upper", 1..=1, |args| change_case(args, upper)),
    function("strlen", 1..=1, |args| Ok(Cell::of_number(args.text(0)?.len() as f64))),
    function("startswith", 2..=2, |args| Ok(boolean(args.text(0)?.starts_with(&args.text(1)?)))),
    function("contains", 2..=2, contains),
    function("substr", 3..=3, substring),
    function("split", 1..=3, split),
    function("geodistance", 2..=2, distance),
    function("timefmt", 1..=2, dates::format),
    function("parsetime", 2..=2, dates::parse),
    function("minute", 1..=1, |args| part_of(args, |time| start_of(time, MINUTE))),
    function("hour", 1..=1, |args| part_of(args, |time| start_of(time, HOUR))),
    function("day", 1..=1, |args| part_of(args, |time| start_of(time, DAY))),
    function("month", 1..=1, |args| part_of(args, dates::start_of_month)),
    function("year", 1..=1, |args| part_of(args, |time| time.year().into())),
    function("monthofyear", 1..=1, |args| part_of(args, |time| time.month0().into())),
    function("dayofyear", 1..=1, |args| part_of(args, |time| time.ordinal0().into())),
    function("dayofmonth", 1..=1, |args| part_of(args, |time| time.day().into())),
    function("dayofweek", 1..=1, |args| part_of(args, dates::days_since_sunday)),
];

/// The arguments of one call. None is a list, and only that of `exists` may be null.
pub(super) struct Arguments<'a> {
    pub(super) function: &'static str,
    pub(super) cells: &'a [Cell],
    pub(super) limits: &'a Limits<'a>,
}

impl Arguments<'_> {
    pub(super) fn text(&self, at: usize) -> Result<Bytes> {
        self.cells.get(at).and_then(Cell::to_text).ok_or_else(|| self.invalid())
    }

    /// An argument that may be left out.
    pub(super) fn text_or(&self, at: usize, default: &'static str) -> Bytes {
        self.cells.get(at).and_then(Cell::to_text).unwrap_or(Bytes::from_static(default.as_bytes()))
    }

    fn number(&self, at: usize) -> Result<f64> {
        self.cells.get(at).and_then(number).ok_or_else(|| self.invalid())
    }

    /// The first argument, if it can be read as a number.
    pub(super) fn first_number(&self) -> Option<f64> {
        self.cells.first().and_then(number)
    }

    fn invalid(&self) -> Error {
        Error::Invalid(format!("invalid argument of {}", self.function))
    }
}

fn math(args: &Arguments<'_>, function: fn(f64) -> f64) -> Result<Cell> {
    Ok(Cell::of_number(args.first_number().map_or(f64::NAN, function)))
}

/// A number has no case, and gives null.
fn change_case(args: &Arguments<'_>, change: fn(&[u8]) -> Vec<u8>) -> Result<Cell> {
    if args.cells.iter().any(|cell| cell.number.is_some()) {
        return Ok(Cell::default());
    }
    Ok(Cell::of_text(change(&args.text(0)?)))
}

fn upper(text: &[u8]) -> Vec<u8> {
    str::from_utf8(text).map_or_else(|_| text.to_ascii_uppercase(), |it| it.to_uppercase().into())
}

/// At how many places the second string starts in the first. They may overlap.
fn contains(args: &Arguments<'_>) -> Result<Cell> {
    let text = args.text(0)?;
    let part = args.text(1)?;
    let finder = Finder::new(&part);
    let mut count = 0.0;
    let mut start = 0;
    while let Some(found) = text.get(start..).and_then(|rest| finder.find(rest)) {
        args.limits.spend(1 + part.len() / 64)?;
        count += 1.0;
        start += found + 1;
    }
    Ok(Cell::of_number(count))
}

/// From an offset, which may count from the end. A negative length leaves out that many bytes at
/// the end.
#[expect(clippy::cast_possible_truncation, reason = "both are clamped to the text")]
fn substring(args: &Arguments<'_>) -> Result<Cell> {
    let text = args.text(0)?;
    let offset = args.number(1)?.trunc();
    let count = args.number(2)?.trunc();
    let length = text.len() as f64;
    let start = if offset < 0.0 { length + offset } else { offset };
    // As in Redis, an offset outside the text gives nothing, on either side.
    let start = if (0.0..length).contains(&start) { start } else { length };
    let end = (if count < 0.0 { length + count } else { start + count }).max(start).min(length);
    // A slice would keep the whole text, which nothing counts any more.
    Ok(Cell::of_text(text.get(start as usize..end as usize).unwrap_or_default().to_vec()))
}

/// The pieces between any of the second argument's bytes, without those of the third at their ends.
fn split(args: &Arguments<'_>) -> Result<Cell> {
    let text = args.text(0)?;
    let is_separator = byte_set(&args.text_or(1, ","));
    let is_stripped = byte_set(&args.text_or(2, " "));
    let mut held = args.limits.memory.empty();
    let mut pieces = Vec::new();
    for piece in text.split(is_separator) {
        let first = piece.iter().position(|byte| !is_stripped(byte));
        let last = piece.iter().rposition(|byte| !is_stripped(byte));
        if let Some(piece) = first.zip(last).and_then(|(first, last)| piece.get(first..=last)) {
            held.push(&mut pieces, Cell::of_text(piece.to_vec()))?;
        }
    }
    Ok(Cell::of_list(pieces))
}

/// Tells in constant time whether a byte is one of these.
fn byte_set(bytes: &[u8]) -> impl Fn(&u8) -> bool + use<> {
    let mut set = BTreeSet::<u8>::new();
    set.extend(bytes);
    move |byte| set.contains(byte)
}

/// In metres.
fn distance(args: &Arguments<'_>) -> Result<Cell> {
    let place = |at| Place::parse(&args.text(at)?).ok_or_else(|| args.invalid());
    Ok(Cell::of_number((place(0)?.distance(place(1)?) * 100.0).round() / 100.0))
}
