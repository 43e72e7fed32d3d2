//! The rows of the change journal.

use super::Explained;
use super::record::{Format, record};
use crate::journal::{self, PIECE_BYTES, RowKey};
use crate::layout::Field;

const EFFECT: &Field = &Field::new("effect", "a command that repeats the change of one key");
const PART: &Field = &Field::new("effect piece", "the rows of one index hold a long effect");

const HEAD: Format = Format { name: "journal head", why: "the state of one Region's journal" };
const RECORD: Format =
    Format { name: "journal record", why: "what one log entry has done to keys" };

pub(super) fn key(bytes: &[u8]) -> Explained {
    let format = Format { name: "journal key", why: "a head or a record of the change journal" };
    record(&format, bytes, journal::read_key).0
}

pub(super) fn value(key: RowKey, bytes: &[u8]) -> Explained {
    let RowKey::Record(last, number) = key else {
        return record(&HEAD, bytes, journal::read_head).0;
    };
    let explained = record(&RECORD, bytes, |r| {
        let piece = journal::read_piece(r)?;
        if number > 0 || piece.first == last.index && piece.bytes.len() == PIECE_BYTES {
            r.rest(PART);
            return Ok(());
        }
        (piece.first..=last.index).try_for_each(|_| r.group(EFFECT, journal::read_effect))
    });
    explained.0
}

/// A value whose key is unknown, if it is exactly a head or a row of whole effects.
pub(super) fn keyless(bytes: &[u8]) -> Option<Explained> {
    let effects = record(&RECORD, bytes, |r| {
        journal::read_piece(r)?;
        loop {
            r.group(EFFECT, journal::read_effect)?;
            if r.left() == 0 {
                return Ok(());
            }
        }
    });
    let mut found =
        [value(RowKey::Head(0), bytes), effects.0].into_iter().find(Explained::is_clean)?;
    // Other bytes hardly ever have lengths that add up, or two positions that are in range.
    found.evidence += 24;
    Some(found)
}
