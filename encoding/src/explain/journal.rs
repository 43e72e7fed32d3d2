//! The rows of the change journal.

use super::Explained;
use super::record::{Format, record};
use crate::journal::{self, PIECE_BYTES, RowKey};
use crate::layout::Field;

const EFFECT: &Field = &Field::new("effect", "a command that repeats the change of one key");
const PART: &Field = &Field::new("effect piece", "the rows of one index hold a long effect");

pub(super) fn key(bytes: &[u8]) -> Explained {
    let format = Format { name: "journal key", why: "a head or a record of the change journal" };
    record(&format, bytes, journal::read_key).0
}

pub(super) fn value(key: RowKey, bytes: &[u8]) -> Explained {
    let RowKey::Record(last, number) = key else {
        let format = Format { name: "journal head", why: "the state of one Region's journal" };
        return record(&format, bytes, journal::read_head).0;
    };
    let format = Format { name: "journal record", why: "what one log entry has done to keys" };
    let explained = record(&format, bytes, |r| {
        let piece = journal::read_piece(r)?;
        if number > 0 || piece.first == last.index && piece.bytes.len() == PIECE_BYTES {
            r.rest(PART);
            return Ok(());
        }
        (piece.first..=last.index).try_for_each(|_| r.group(EFFECT, journal::read_effect))
    });
    explained.0
}
