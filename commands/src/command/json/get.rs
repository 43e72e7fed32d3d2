//! JSON.GET and JSON.MGET, whose replies are JSON text.

use std::collections::HashSet;

use bytes::Bytes;
use neokv_resp::Reply;

use super::input::{close, quoted};
use super::path::Path;
use super::query::{Query, Work};
use super::read::no_match;
use super::text::string_end;
use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::View;

/// The whitespace that a client has asked for.
#[derive(Default, PartialEq)]
struct Style<'a> {
    indent: &'a [u8],
    newline: &'a [u8],
    space: &'a [u8],
}

pub(super) fn get(view: &View<'_>, args: &Args) -> CommandResult {
    let query = Query { view: *view, work: &Work::default() };
    let (style, paths) = options(args::rest(args, 2))?;
    let Some((text, _)) = query.load(args::get(args, 1)?)? else { return Ok(Reply::Nil) };
    let compact = match paths.len() {
        0 | 1 => matches(&query, &text, &Path::optional(&paths)?)?.ok_or_else(|| no_match(None))?,
        _ => by_path(&query, &text, &paths)?,
    };
    Ok(Reply::Bulk(if style == Style::default() {
        compact
    } else {
        style.apply(&query, &compact)?
    }))
}

pub(super) fn mget(view: &View<'_>, args: &Args) -> CommandResult {
    let [_, keys @ .., path] = args else { return Err(CommandError::Syntax) };
    let query = Query { view: *view, work: &Work::default() };
    let path = Path::parse(path)?;
    let mut limit = view.reply_limit();
    let replies = keys.iter().map(|key| {
        let found = match query.load(key) {
            Ok(Some((text, _))) => matches(&query, &text, &path)?,
            Ok(None) | Err(CommandError::WrongType) => None,
            Err(error) => return Err(error),
        };
        limit.add(found.as_ref().map_or(0, Bytes::len))?;
        Ok(found.map_or(Reply::Nil, Reply::Bulk))
    });
    replies.collect::<Result<_, _>>().map(Reply::Array)
}

/// Separates the options from the paths. They may come in any order.
fn options(words: &Args) -> Result<(Style<'_>, Vec<Bytes>), CommandError> {
    let mut style = Style::default();
    let mut paths = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(CommandError::Syntax);
        match word {
            _ if args::is(word, "INDENT") => style.indent = value()?,
            _ if args::is(word, "NEWLINE") => style.newline = value()?,
            _ if args::is(word, "SPACE") => style.space = value()?,
            // Older clients send it. Nothing beyond ASCII is ever escaped.
            _ if args::is(word, "NOESCAPE") => {}
            _ if args::is(word, "FORMAT") => {
                let text = "ERR FORMAT is not supported; for a member of that name, write .format";
                return Err(CommandError::custom(text));
            }
            path => paths.push(path.clone()),
        }
    }
    Ok((style, paths))
}

/// An array of all matches, or the first match of a legacy path.
fn matches(query: &Query<'_>, text: &[u8], path: &Path) -> Result<Option<Bytes>, CommandError> {
    let found = query.select(text, &path.segments)?;
    if path.is_legacy {
        return Ok(found.first().map(|node| Bytes::copy_from_slice(node.text)));
    }
    let mut out = vec![b'['];
    for node in found {
        push(query, &mut out, &[node.text, b","])?;
    }
    close(&mut out, b']');
    Ok(Some(out.into()))
}

/// An object with the matches of each path. They count as legacy paths only if all are.
fn by_path(query: &Query<'_>, text: &[u8], paths: &Args) -> Result<Bytes, CommandError> {
    let mut is_legacy = true;
    for word in paths {
        query.charge(word.len())?;
        is_legacy &= Path::parse(word)?.is_legacy;
    }
    let mut seen = HashSet::new();
    let mut out = vec![b'{'];
    for word in paths.iter().filter(|word| seen.insert(*word)) {
        let path = Path { is_legacy, ..Path::parse(word)? };
        let found = matches(query, text, &path)?.ok_or_else(|| no_match(None))?;
        push(query, &mut out, &[&quoted(&String::from_utf8_lossy(word)), b":", &found, b","])?;
    }
    close(&mut out, b'}');
    Ok(out.into())
}

/// Extends a reply, unless it would get too large.
fn push(query: &Query<'_>, out: &mut Vec<u8>, parts: &[&[u8]]) -> Result<(), CommandError> {
    let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
    query.view.check_reply(out.len() + bytes)?;
    query.charge(bytes.max(1))?;
    parts.iter().for_each(|part| out.extend_from_slice(part));
    Ok(())
}

impl Style<'_> {
    fn apply(&self, query: &Query<'_>, mut rest: &[u8]) -> Result<Bytes, CommandError> {
        let mut out = Vec::new();
        let mut depth = 0_usize;
        let new_line = |out: &mut Vec<u8>, depth| {
            push(query, out, &[self.newline])?;
            (0..depth).try_for_each(|_| push(query, out, &[self.indent]))
        };
        while let Some((token, after)) = next_token(rest) {
            rest = after;
            if matches!(token, b"]" | b"}") {
                depth = depth.saturating_sub(1);
                new_line(&mut out, depth)?;
            }
            push(query, &mut out, &[token, if token == b":" { self.space } else { b"" }])?;
            if matches!(token, b"[" | b"{" | b",") {
                depth += usize::from(token != b",");
                new_line(&mut out, depth)?;
            }
        }
        Ok(out.into())
    }
}

/// Splits off a string, an empty array or object, or else one byte.
fn next_token(text: &[u8]) -> Option<(&[u8], &[u8])> {
    text.split_at_checked(match text {
        [b'"', ..] => string_end(text, 0)?,
        [b'[', b']', ..] | [b'{', b'}', ..] => 2,
        _ => 1,
    })
}
