//! A format of one's own, written down once. The same function decodes it and explains it.
//!
//! `cargo run -p neokv-encoding --example own_format`

use neokv_encoding::explain::{self, render};
use neokv_encoding::layout::{self, Field, Reader, Result, Trace};

const VERSION: &Field = &Field::new("version", "lets the format change");
const HEAT: &Field = &Field::new("heat", "in tenths of a kelvin, so that it needs no sign")
    .show(|tenths| format!("{}.{} K", tenths / 10, tenths % 10));
const PLACE: &Field = &Field::new("place", "comes last, so that it needs no length");

#[derive(Debug, PartialEq)]
struct Measurement<'a> {
    heat: u16,
    place: &'a [u8],
}

fn read<'a, T: Trace>(r: &mut Reader<'a, T>) -> Result<Measurement<'a>> {
    r.tag(VERSION, |version| (version == 1).then_some(()))?;
    let heat = r.u16(HEAT)?;
    let place = r.rest(PLACE);
    Ok(Measurement { heat, place })
}

fn main() -> Result<()> {
    let whole = b"\x01\x0b\x73roof";
    let decoded = layout::decode(whole, "measurement", read)?;
    assert_eq!(decoded, Measurement { heat: 2931, place: b"roof" });

    // Bytes that the decoder refuses are explained too, with their problem.
    for bytes in [&whole[..], b"\x01\x0b"] {
        println!("{}", render::text(&explain::layout(bytes, "measurement", read), bytes));
    }
    Ok(())
}
