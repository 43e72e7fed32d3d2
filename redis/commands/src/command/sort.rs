//! SORT and SORT_RO: the elements of a list, set or sorted set in another order.
//!
//! Sorting holds all elements and their weights in memory, so they count against the limit of a
//! reply, whatever LIMIT says. A BY pattern without `*` keeps the stored order, and holds only the
//! elements within LIMIT.
//!
//! ALPHA compares bytes, never by a locale: SORT runs in apply, and replicas must agree. Elements
//! whose ALPHA weights are equal keep their stored order.
//!
//! The keys of BY and GET follow from the data, so routing cannot know them. One that belongs to
//! another Region makes the request a spanning one, or else fails it with CROSSSLOT.

mod pattern;

use std::cmp::Ordering;

use bytes::Bytes;
use neokv_encoding::key::list_subkey;
use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction;
use neokv_resp::Reply;

use self::pattern::{Pattern, before_zero};
use super::declare::argument::words as grammar;
use super::declare::{Argument, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, ReplyLimit, ScoreSpan, Tx, View};
use crate::number;

const COST: &str = "O(N+M*log(M)) for N elements, of which M are sorted";
const CATEGORIES: &[&str] = &["@set", "@sortedset", "@list", "@dangerous"];
const PATTERN_KEYS: &str = "BY and GET build names from the elements; they must be in this Region";
const NOT_A_SCORE: &str = "ERR One or more scores can't be converted into double";

const PATTERN: Argument = Argument { key_spec: Some(1), ..grammar::pattern("pattern") };
const BY: Argument = PATTERN.after("BY").optional();
const GET: Argument = PATTERN.after("GET").optional().multiple().multiple_token();
const LIMIT: Argument =
    grammar::block("offset_count", &[grammar::integer("offset"), grammar::integer("count")])
        .after("LIMIT")
        .optional();
const ORDER: Argument =
    grammar::one_of("order", &[grammar::token("ASC"), grammar::token("DESC")]).optional();
const ALPHA: Argument = grammar::named_token("sorting", "ALPHA").optional();

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "sort", -2, Write(sort), [Write DenyOom], "1.0.0", COST,
        "Order a collection by its elements or by other keys, and return or store the result.",
        answers: Stored,
        keys: &[
            one(&[Ro, Access]),
            unknown(&[Ro, Access]).note(PATTERN_KEYS),
            option("STORE", 2, &[Ow, Update]),
        ],
        arguments: &[
            KEY, BY, LIMIT, GET, ORDER, ALPHA, key("destination", 2).after("STORE").optional(),
        ],
        categories: CATEGORIES,
        events: Some(|it| it.each_stored('l', "sortstore")),
        unnamed_keys: Some(pattern_denial);
    "sort_ro", -2, Read(sort_ro, Blocking), [ReadOnly], "7.0.0", COST,
        "Order a collection like SORT, without STORE and without a log entry.",
        keys: &[one(&[Ro, Access]), unknown(&[Ro, Access]).note(PATTERN_KEYS)],
        arguments: &[KEY, BY, LIMIT, GET, ORDER, ALPHA],
        categories: CATEGORIES,
        unnamed_keys: Some(pattern_denial);
};

/// The options of a call.
#[derive(Default)]
struct Options<'a> {
    by: Option<Pattern<'a>>,
    /// Some BY has no `*`. A later one that has does not take this back.
    keeps_order: bool,
    get: Vec<Pattern<'a>>,
    offset: usize,
    /// `None`: all behind the offset.
    count: Option<usize>,
    descending: bool,
    alpha: bool,
    store: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(args: &'a Args, may_store: bool) -> Result<Options<'a>, CommandError> {
        let mut options = Options::default();
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(CommandError::Syntax);
            if args::is(word, "ASC") || args::is(word, "DESC") {
                options.descending = args::is(word, "DESC");
            } else if args::is(word, "ALPHA") {
                options.alpha = true;
            } else if args::is(word, "LIMIT") {
                let (offset, count) = (value()?, value()?);
                options.offset = usize::try_from(number::integer(offset)?).unwrap_or(0);
                options.count = usize::try_from(number::integer(count)?).ok();
            } else if args::is(word, "BY") {
                let pattern = Pattern::parse(value()?);
                options.keeps_order |= !matches!(pattern, Pattern::Key { .. });
                options.by = Some(pattern);
            } else if args::is(word, "GET") {
                options.get.push(Pattern::parse(value()?));
            } else if may_store && args::is(word, "STORE") {
                options.store = Some(value()?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    fn count(&self) -> usize {
        self.count.unwrap_or(usize::MAX)
    }
}

/// The error for a user who may not read every key, if a pattern of this call leads to keys.
fn pattern_denial(args: &Args) -> Option<&'static str> {
    let options = Options::parse(args, true).ok()?;
    let reads_keys = |pattern: &Pattern<'_>| matches!(pattern, Pattern::Key { .. });
    if options.by.iter().any(reads_keys) {
        return Some("BY option of SORT denied due to insufficient ACL permissions.");
    }
    let gets_keys = options.get.iter().any(reads_keys);
    gets_keys.then_some("GET option of SORT denied due to insufficient ACL permissions.")
}

fn sort_ro(view: &View<'_>, args: &Args) -> CommandResult {
    let options = Options::parse(args, false)?;
    Ok(reply(results(view, args::get(args, 1)?, &options)?))
}

fn sort(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let options = Options::parse(args, true)?;
    let values = results(&tx.view(), args::get(args, 1)?, &options)?;
    let Some(destination) = options.store else { return Ok(reply(values)) };
    let mut list = tx.create(destination, KeyType::List)?;
    for value in values {
        let position = list.grow_tail()?;
        tx.put_part(&list, &list_subkey(position), &value.unwrap_or_default())?;
    }
    let size = list.size();
    tx.store(list)?;
    Ok(Reply::count(size))
}

fn reply(values: Vec<Option<Bytes>>) -> Reply {
    Reply::Array(values.into_iter().map(|value| value.map_or(Reply::Nil, Reply::Bulk)).collect())
}

/// The elements in order and within LIMIT, or what GET finds for them.
fn results(
    view: &View<'_>,
    key: &Bytes,
    options: &Options<'_>,
) -> Result<Vec<Option<Bytes>>, CommandError> {
    let Some((kind, _)) = view.type_and_expiry(key)? else { return Ok(Vec::new()) };
    if !matches!(kind, KeyType::List | KeyType::Set | KeyType::Zset) {
        return Err(CommandError::WrongType);
    }
    let Some(source) = view.uncounted().open(key, kind)? else { return Ok(Vec::new()) };
    let mut limit = view.reply_limit();
    let elements = if options.keeps_order {
        let direction = if options.descending { Direction::Reverse } else { Direction::Forward };
        elements(view, &source, direction, (options.offset, options.count()), &mut limit)?
    } else {
        sorted(view, &source, options, &mut limit)?
    };
    if options.get.is_empty() {
        return Ok(elements.into_iter().map(Some).collect());
    }
    let mut values = Vec::new();
    for element in &elements {
        for pattern in &options.get {
            values.push(pattern.look_up(view, element, &mut limit)?);
        }
    }
    Ok(values)
}

/// At most `count` elements in their stored order, behind the first `offset`.
fn elements(
    view: &View<'_>,
    source: &OpenKey,
    direction: Direction,
    (mut offset, count): (usize, usize),
    limit: &mut ReplyLimit,
) -> Result<Vec<Bytes>, CommandError> {
    let mut found = Vec::new();
    // Returns whether more are wanted.
    let mut add = |element: &[u8]| -> Result<bool, CommandError> {
        if let Some(rest) = offset.checked_sub(1) {
            offset = rest;
        } else if found.len() < count {
            limit.add(element.len())?;
            found.push(Bytes::copy_from_slice(element));
        }
        Ok(found.len() < count)
    };
    match source.meta.kind {
        KeyType::Zset => {
            let mut rows = view.by_score(source, &ScoreSpan::all(), direction)?;
            while let Some((_, member)) = rows.next_ref()?
                && add(member)?
            {}
        }
        KeyType::List => {
            // Bounded by its ends, the walk meets no tombstones of popped elements.
            let (head, tail) = (
                list_subkey(source.meta.positions().start),
                list_subkey(source.meta.positions().end),
            );
            let mut rows = view.parts_between(source, &head, &tail, direction)?;
            while let Some((_, element)) = rows.next_ref()?
                && add(element)?
            {}
        }
        _ => {
            let mut rows = view.parts(source, direction)?;
            while let Some((member, _)) = rows.next_ref()?
                && add(member)?
            {}
        }
    }
    Ok(found)
}

/// What an element is sorted by: first the number, then the bytes. Missing bytes come first.
#[derive(PartialEq, PartialOrd)]
struct Weight(f64, Option<Bytes>);

/// The elements within LIMIT, by their weights.
fn sorted(
    view: &View<'_>,
    source: &OpenKey,
    options: &Options<'_>,
    limit: &mut ReplyLimit,
) -> Result<Vec<Bytes>, CommandError> {
    let mut weighed = Vec::new();
    for element in elements(view, source, Direction::Forward, (0, usize::MAX), limit)? {
        let value = options.by.unwrap_or(Pattern::Element).look_up(view, &element, limit)?;
        let weight = if options.alpha {
            Weight(0.0, value)
        } else {
            let score = value.map_or(Some(0.0), |value| score(&value));
            Weight(score.ok_or_else(|| CommandError::custom(NOT_A_SCORE))?, Some(element.clone()))
        };
        weighed.push((weight, element));
    }
    weighed.sort_by(|(left, _), (right, _)| {
        // No score is NaN.
        let order = left.partial_cmp(right).unwrap_or(Ordering::Equal);
        if options.descending { order.reverse() } else { order }
    });
    let within = weighed.into_iter().skip(options.offset).take(options.count());
    Ok(within.map(|(_, element)| element).collect())
}

/// A weight as Redis reads it: white space may lead, no text is 0, and it must neither overflow
/// nor underflow.
fn score(value: &[u8]) -> Option<f64> {
    let text = before_zero(value);
    if text.is_empty() {
        return Some(0.0);
    }
    let start = text.iter().position(|byte| !matches!(byte, b' ' | 9..=13))?;
    number::strtod(text.get(start..)?).filter(|score| !score.is_subnormal())
}

#[cfg(test)]
mod tests;
