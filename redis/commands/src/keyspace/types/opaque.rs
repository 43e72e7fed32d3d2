//! [Opaque types](neokv_encoding::opaque), which leave and enter the store as their rows.

use neokv_encoding::journal::EffectWriter;
use neokv_encoding::opaque::Opaque;
use neokv_rdb::{Dump, DumpBuilder, Element, ValueType};

use crate::error::CommandError;
use crate::keyspace::elements::INCONSISTENT;
use crate::keyspace::journal::change::{Change, EFFECT_BYTES};
use crate::keyspace::load::{Payload, bad_format};
use crate::keyspace::{OpenKey, Tx};

type Outcome = Result<(), CommandError>;

pub(super) fn load(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    tx.load_rows(type_of(&payload.dump)?.kind, payload, load_rows)
}

fn type_of(dump: &Dump<'_>) -> Result<&'static Opaque, CommandError> {
    let ValueType::Opaque(id) = dump.value_type() else { return Err(bad_format()) };
    Opaque::of_module(id).ok_or_else(bad_format)
}

fn load_rows(tx: &mut Tx<'_>, rows: &mut OpenKey, dump: Dump<'_>) -> Outcome {
    let mut row_check = type_of(&dump)?.row_check();
    // A later piece finds the settings stored. The first one begins with them.
    if let Some(settings) = tx.view().part(rows, Opaque::SETTINGS_ROW)? {
        // Bad settings here are damage on this replica, not a fault of the payload.
        row_check.check(Opaque::SETTINGS_ROW, &settings)?;
    }
    dump.elements(|element| -> Outcome {
        let Element::Field(subkey, value) = element else { return Err(bad_format()) };
        row_check.check(subkey, value).map_err(|_| bad_format())?;
        tx.put_new(rows, subkey, value)?;
        rows.grow()
    })?;
    if rows.is_empty() { Err(bad_format()) } else { Ok(()) }
}

/// Restores the written rows, in pieces. The type's own commands are recorded as they were sent,
/// so only a whole value or a further piece of one gets here, and all of its rows are new.
pub(super) fn effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    let key = change.key;
    let header = change.header()?;
    let Some(opaque) = Opaque::of(header.kind) else { unreachable!("the row is an opaque type's") };
    let mut offset = change.edit_or_delete(out).map_or(0, |old| old.size);
    let written = Vec::from_iter(key.written(header.version));
    for subkeys in written.chunks(EFFECT_BYTES / opaque.max_row_bytes) {
        let mut piece = DumpBuilder::of(ValueType::Opaque(opaque.module_id));
        for subkey in subkeys {
            let value = key.value(header.version, subkey)?;
            piece.push(Element::Field(subkey, &value.ok_or(INCONSISTENT)?))?;
        }
        key.effect(out, "restore").word("0").word(piece.finish()?);
        if offset > 0 {
            out.word("append").text(offset);
        }
        offset += subkeys.len() as u64;
        // Each piece removes the deadline.
        change.target_expire_ms = 0;
    }
    if offset == header.size { Ok(()) } else { Err(INCONSISTENT.into()) }
}
