//! Lists: a subkey for each position.

use std::ops::Range;

use neokv_encoding::DecodeError;
use neokv_encoding::journal::EffectWriter;
use neokv_encoding::key::{list_position, list_subkey};
use neokv_encoding::metadata::KeyType;
use neokv_rdb::Element;

use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::keyspace::journal::change::Change;
use crate::keyspace::load::{Payload, bad_format};

type Outcome = Result<(), CommandError>;

const MISSING: DecodeError = DecodeError::Invalid { what: "list", why: "an element is missing" };

pub(super) fn load(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    tx.load_elements(KeyType::List, payload, |tx, list, element| {
        let Element::Member(value) = element else { return Err(bad_format()) };
        let position = list.grow_tail().map_err(|_| bad_format())?;
        tx.replace_part(list, &list_subkey(position), value, None)
    })
}

pub(super) fn effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    let key = change.key;
    let list = change.header()?;
    let old = change.edit_or_delete(out);
    let new = list.positions();
    let old = old.map_or(new.start..new.start, |old| old.positions());
    let change = &*change;
    let element =
        |position| change.element(&list_subkey(position))?.ok_or(CommandError::from(MISSING));
    let [before, after] = outside(&new, &old);
    let mut pushed = key.elements("lpush", &[]);
    for position in before.rev() {
        pushed.add(out).word(element(position)?);
    }
    let mut pushed = key.elements("rpush", &[]);
    for position in after {
        pushed.add(out).word(element(position)?);
    }
    for (op, popped) in ["lpop", "rpop"].into_iter().zip(outside(&old, &new)) {
        if !popped.is_empty() {
            key.effect(out, op).text(popped.end - popped.start);
        }
    }
    let written = key.written(list.version).filter_map(list_position);
    for position in written.filter(|it| old.contains(it) && new.contains(it)) {
        key.effect(out, "lset").text(position - new.start).word(element(position)?);
    }
    Ok(())
}

/// The parts of a range before and after another one.
fn outside(range: &Range<u64>, other: &Range<u64>) -> [Range<u64>; 2] {
    [range.start..range.end.min(other.start), range.start.max(other.end)..range.end]
}
