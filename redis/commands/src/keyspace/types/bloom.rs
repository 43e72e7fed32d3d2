//! Bloom filters. They leave and enter the store as their rows, because the items are not known.

use neokv_encoding::bloom::{BLOCK_BYTES, FILTER_ROW, Filter};
use neokv_encoding::journal::EffectWriter;
use neokv_encoding::metadata::KeyType;
use neokv_rdb::{Dump, DumpBuilder, Element, ValueType};

use crate::error::CommandError;
use crate::keyspace::elements::INCONSISTENT;
use crate::keyspace::journal::change::{Change, EFFECT_BYTES};
use crate::keyspace::load::{Payload, bad_format};
use crate::keyspace::{OpenKey, Tx};

type Outcome = Result<(), CommandError>;

pub(super) fn load(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    tx.load_rows(KeyType::Bloom, payload, load_rows)
}

fn load_rows(tx: &mut Tx<'_>, rows: &mut OpenKey, dump: Dump<'_>) -> Outcome {
    // A later piece finds the settings stored. The first one begins with them.
    let stored = tx.view().part(rows, FILTER_ROW)?;
    let mut filter = stored.map(|value| Filter::decode(&value)).transpose()?;
    dump.elements(|element| -> Outcome {
        let Element::Field(subkey, value) = element else { return Err(bad_format()) };
        match filter {
            Some(filter) => filter.check_block(subkey, value).map_err(|_| bad_format())?,
            None if subkey == FILTER_ROW => {
                filter = Some(Filter::decode(value).map_err(|_| bad_format())?);
            }
            None => return Err(bad_format()),
        }
        tx.put_new(rows, subkey, value)?;
        rows.grow()
    })?;
    if rows.is_empty() { Err(bad_format()) } else { Ok(()) }
}

/// Restores the written rows, in pieces. The commands of filters are recorded as they were sent,
/// so only a whole filter or a further piece of one gets here, and all of its rows are new.
pub(super) fn effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    let key = change.key;
    let header = change.header()?;
    let mut offset = change.edit_or_delete(out).map_or(0, |old| old.size);
    let written = Vec::from_iter(key.written(header.version));
    for subkeys in written.chunks(EFFECT_BYTES / BLOCK_BYTES) {
        let mut piece = DumpBuilder::of(ValueType::Bloom);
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
