//! Commands that change numbers, strings and booleans.

use neokv_resp::Reply;
use serde_json::Number;

use super::edit::edit_each;
use super::input::{Input, close};
use super::path::Path;
use super::read::number_reply;
use super::text::{Kind, Node};
use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;

pub(super) fn numincrby(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    compute(tx, args, i128::checked_add, |left, right| left + right)
}

pub(super) fn nummultby(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    compute(tx, args, i128::checked_mul, |left, right| left * right)
}

/// Computes in integers if both numbers are, and replies with JSON text.
fn compute(
    tx: &mut Tx<'_>,
    args: &Args,
    exact: fn(i128, i128) -> Option<i128>,
    rounded: fn(f64, f64) -> f64,
) -> CommandResult {
    let [_, key, path, operand] = args else { return Err(CommandError::Syntax) };
    let operand = Input::parse(operand)?.node().number();
    let operand = operand.ok_or_else(|| CommandError::custom("ERR the value is not a number"))?;
    let reply = edit_each(tx, (key, &Path::parse(path)?), Kind::Number, |editor, node| {
        let old = node.number();
        let result = match old.as_ref().and_then(Number::as_i128).zip(operand.as_i128()) {
            Some((left, right)) => {
                let result = exact(left, right).and_then(|it| i64::try_from(it).ok());
                editor.query.refuse_import("an integer overflows", || {
                    Ok(result.is_none() || left.max(right) > i128::from(i64::MAX))
                })?;
                result.map(Number::from).ok_or("ERR the result is not a signed 64-bit integer")
            }
            None => old
                .and_then(|old| Number::from_f64(rounded(old.as_f64()?, operand.as_f64()?)))
                .ok_or("ERR the result is not a finite number"),
        };
        let text = result.map_err(CommandError::custom)?.to_string();
        editor.replace(node.span(), text.as_bytes())?;
        Ok(Reply::bulk(text))
    })?;
    let Reply::Array(results) = reply else { return Ok(reply) };
    let mut text = vec![b'['];
    for result in &results {
        text.extend_from_slice(if let Reply::Bulk(number) = result { number } else { b"null" });
        text.push(b',');
    }
    close(&mut text, b']');
    Ok(Reply::bulk(text))
}

/// In RESP3 the results are an array of numbers, also for a legacy path.
pub(super) fn results_in_resp3(reply: &Reply) -> Reply {
    let Reply::Bulk(text) = reply else { return reply.clone() };
    Reply::Array(match Node::root(text) {
        array if array.is_container() => array.children().map(number_reply).collect(),
        number => vec![number_reply(number)],
    })
}

pub(super) fn strappend(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let [_, key, path @ .., suffix] = args else { return Err(CommandError::Syntax) };
    let suffix = Input::parse(suffix)?;
    let no_string = || CommandError::custom("ERR the value must be a JSON string, in quotes");
    let added = suffix.node().string().ok_or_else(no_string)?.len();
    edit_each(tx, (key, &Path::optional(path)?), Kind::String, |editor, node| {
        editor.insert(node.inside_span().end, suffix.node().inside())?;
        Ok(Reply::count((node.string().unwrap_or_default().len() + added) as u64))
    })
}

pub(super) fn toggle(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let path = Path::optional(args::rest(args, 2))?;
    edit_each(tx, (args::get(args, 1)?, &path), Kind::Boolean, |editor, node| {
        let new = node.text == b"false";
        editor.replace(node.span(), new.to_string().as_bytes())?;
        Ok(if path.is_legacy { Reply::bulk(new.to_string()) } else { Reply::Integer(new.into()) })
    })
}
