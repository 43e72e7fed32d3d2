//! Bitmaps: strings that are read and written by the bit. Bit 0 is the highest bit of byte 0.
//!
//! No command here holds a long string in memory. SETBIT rewrites one chunk, and the commands that
//! cover a range skip the chunks that are not stored.
//!
//! * `search`: BITCOUNT and BITPOS.
//! * `combine`: BITOP.
//! * `field`: BITFIELD and BITFIELD_RO.

mod combine;
mod field;
mod search;

use neokv_resp::{Reply, parse_integer};

pub use self::field::only_reads;
use super::declare::argument::words::{named_token, one_of};
use super::declare::{Argument, commands};
use super::string::MAX_STRING;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Blob, Tx, View};

const UNIT: Argument =
    one_of("index_unit", &[named_token("byte", "BYTE"), named_token("bit", "BIT")])
        .optional()
        .since("7.0.0");

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Bitmap;
    "setbit", 4, Write(setbit), [Write DenyOom], "2.2.0", "O(1)",
        "Write one bit of a string, growing it if necessary; returns the previous bit.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, integer("offset"), integer("value")],
        events: Some(|it| it.each_changed('$', "setbit")),
        effects: Some(Rule::Command);
    "getbit", 3, Read(getbit, Latest), [ReadOnly Fast], "2.2.0", "O(1)",
        "Read one bit of a string; 0 if it lies beyond the end.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("offset")];
    "bitcount", -2, Read(search::bitcount, Budgeted), [ReadOnly], "2.6.0",
        "O(N) for N stored bytes in the range",
        "Return how many bits are 1 in a string or in a range of it.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, block("index", &[
            integer("start"), block("end_index", &[integer("end"), UNIT]).optional()
        ]).optional()],
        history: &[
            ("7.0.0", "The range can be given in bits."),
            ("8.0.0", "The end of the range is optional, as in Valkey."),
        ];
    "bitpos", -3, Read(search::bitpos, Budgeted), [ReadOnly], "2.8.7",
        "O(N) for N stored bytes in the range",
        "Return the offset of the first 0 or 1 in a string or in a range of it.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, integer("bit"),
            block("index", &[
                integer("start"), block("end_index", &[integer("end"), UNIT]).optional()
            ]).optional()
        ],
        history: &[("7.0.0", "The range can be given in bits.")];
    "bitop", -4, Write(combine::bitop), [Write DenyOom], "2.6.0", "O(N) for N bytes in the sources",
        "Combine several strings bit by bit, or invert one, and store the result.",
        keys: &[at(2, &[Ow, Update]), from(3, &[Ro, Access])],
        arguments: &[
            one_of("operation", &[
                token("AND"), token("OR"), token("XOR"), token("NOT"),
                token("DIFF").since("8.2.0"), token("DIFF1").since("8.2.0"),
                token("ANDOR").since("8.2.0"), token("ONE").since("8.2.0")
            ]),
            key("destkey", 0), key("key", 1).multiple()
        ],
        events: Some(|it| it.each_stored('$', "set"));
    "bitfield", -2, Write(field::bitfield), [Write DenyOom], "3.2.0", "O(1) per operation",
        "Read, write and increment integers of any width at bit offsets of a string.",
        keys: &[one(&[Rw, Access, Update, Variable]).note("Only `SET` and `INCRBY` write.")],
        arguments: &[
            KEY,
            one_of("operation", &[
                block("encoding_offset", &[string("encoding"), integer("offset")]).after("GET"),
                block("write", &[
                    one_of("wrap_sat_fail", &[token("WRAP"), token("SAT"), token("FAIL")])
                        .after("OVERFLOW").optional(),
                    one_of("write_operation", &[
                        block("encoding_offset_value", &[
                            string("encoding"), integer("offset"), integer("value")
                        ]).after("SET"),
                        block("encoding_offset_increment", &[
                            string("encoding"), integer("offset"), integer("increment")
                        ]).after("INCRBY")
                    ])
                ])
            ]).optional().multiple()
        ],
        events: Some(|it| it.each_changed('$', "setbit")),
        key_flags: Some(|args| {
            if only_reads(args) { &[Ro, Access] } else { &[Rw, Access, Update] }
        }),
        effects: Some(Rule::Command);
    "bitfield_ro", -2, Read(field::bitfield_ro, Budgeted), [ReadOnly Fast], "6.0.0",
        "O(1) per operation",
        "Read integers of any width at bit offsets of a string.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY,
            block("encoding_offset", &[string("encoding"), integer("offset")])
                .after("GET").optional().multiple().multiple_token()
        ];
};

/// Checks that a bit offset is a number, and lies within the longest string.
fn bit_offset(offset: Option<i64>) -> Result<u64, CommandError> {
    offset
        .and_then(|offset| u64::try_from(offset).ok())
        .filter(|offset| offset / 8 < MAX_STRING)
        .ok_or_else(|| CommandError::custom("ERR bit offset is not an integer or out of range"))
}

/// Selects the bit at `offset` within its byte.
fn mask(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// The byte at `at`; zero beyond the end.
fn byte_at(view: &View<'_>, value: Option<&Blob>, at: u64) -> Result<u8, CommandError> {
    let Some(value) = value.filter(|value| at < value.length()) else { return Ok(0) };
    Ok(view.blob_bytes(value, at..at + 1)?.first().copied().unwrap_or(0))
}

fn getbit(view: &View<'_>, args: &Args) -> CommandResult {
    let offset = bit_offset(parse_integer(args::get(args, 2)?))?;
    let value = view.find_string(args::get(args, 1)?)?.map(|(value, _)| value);
    let byte = byte_at(view, value.as_ref(), offset / 8)?;
    Ok(Reply::Integer(i64::from(byte & mask(offset) != 0)))
}

fn setbit(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let offset = bit_offset(parse_integer(args::get(args, 2)?))?;
    let is_set = match parse_integer(args::get(args, 3)?) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(CommandError::custom("ERR bit is not an integer or out of range")),
    };
    let (entry, at) = (tx.edit_string(args::get(args, 1)?)?, offset / 8);
    let old = byte_at(&tx.view(), entry.current.as_ref().map(|(value, _)| value), at)?;
    let new = if is_set { old | mask(offset) } else { old & !mask(offset) };
    if new != old || at >= entry.length() {
        tx.write_into_blob(entry, at, &[new])?;
    }
    Ok(Reply::Integer(i64::from(old & mask(offset) != 0)))
}

#[cfg(test)]
mod tests;
