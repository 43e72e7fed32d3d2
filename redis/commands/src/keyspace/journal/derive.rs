//! From the rows that a command has written for one key to the commands that repeat the change.
//!
//! A key that has kept its version was *edited*, and gets its changed elements. Any other gets an
//! *image*: DEL, all elements, and the deadline. Elements are added before others are removed, so
//! that a key never disappears on the way and loses its deadline. Each
//! [type](crate::keyspace::types) spells its own elements.

use neokv_encoding::journal::EffectWriter;
use neokv_encoding::metadata::KeyRecord;

use super::change::{Change, Key};
use crate::error::CommandError;
use crate::keyspace::types::TypeOps;
use crate::keyspace::write_batch::{Rule, Written};

/// Adds the effects of a command on one key.
pub(super) fn effects(
    key: &Key<'_>,
    command: &Written<'_>,
    out: &mut EffectWriter,
) -> Result<(), CommandError> {
    let row = if key.record.is_some() { None } else { key.read_record()? };
    let record = key.record.or(row.as_deref()).map(KeyRecord::decode).transpose()?;
    let has_expired =
        key.before.is_some_and(|it| (1..=command.now_ms).contains(&it.deadlines.gone_ms()));
    if has_expired || key.before.is_some() && record.is_none() {
        key.effect(out, "del").set_expiry(has_expired);
    }
    let Some(record) = record else { return Ok(()) };
    let before = key.before.filter(|_| !has_expired);
    let target_expire_ms = before.map_or(0, |before| before.deadlines.expire_ms);
    let mut change = Change { key, rule: command.rule, record, before, target_expire_ms };
    match command.rule {
        Rule::Command => {
            command.args.iter().skip(2).fold(key.effect(out, command.name), EffectWriter::word);
        }
        Rule::Items { after } => items(key, command, after, out),
        // The elements are as they were.
        Rule::Deadline => {}
        Rule::Rows | Rule::Purge => (TypeOps::of(change.record.kind()).effects)(&mut change, out)?,
    }
    match change.record.expire_ms() {
        ms if ms == change.target_expire_ms => out,
        0 => key.effect(out, "persist"),
        ms => key.effect(out, "pexpireat").text(ms),
    };
    Ok(())
}

/// Repeats a command in parts, so that a target with a lower write limit can apply each.
fn items(key: &Key<'_>, command: &Written<'_>, after: Option<&str>, out: &mut EffectWriter) {
    let words = Vec::from_iter(command.args.iter().skip(2).map(|word| &word[..]));
    let is_keyword =
        |word: &&[u8]| after.is_some_and(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    let first_item = words.iter().position(is_keyword).map_or(0, |keyword| keyword + 1);
    let (options, items) = words.split_at(first_item);
    let mut effects = key.elements(command.name, options);
    for item in items {
        effects.add(out).word(item);
    }
}
