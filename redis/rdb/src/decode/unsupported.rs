//! Naming and skipping what has no elements.

use std::io::BufRead;
use std::ops::Range;

use crate::error::{Error, Result};
use crate::input::Input;
use crate::value::{Difference, Unsupported};

const NAME_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The last two characters differ from those of module types.
const CLASS_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-";
/// Redis has this many classes of key metadata for modules.
const MAX_CLASSES: u64 = 7;

/// Skips the tagged fields that a module wrote, and returns the name of its type.
pub(crate) fn module(input: &mut Input<impl BufRead>) -> Result<String> {
    let id = input.length()?;
    module_fields(input).map(|()| module_name(id))
}

/// Nine characters of six bits each, above ten bits of version.
pub(crate) fn module_name(id: u64) -> String {
    name(id, 10..64, NAME_ALPHABET)
}

/// Skips what modules have attached to a key, and names each class.
pub(crate) fn key_metadata(input: &mut Input<impl BufRead>) -> Result<Vec<Difference>> {
    let count = input.length()?;
    if count > MAX_CLASSES {
        return Err(Error::Corrupt("a key has too many classes of metadata"));
    }
    let class = |_| {
        // Four characters, above eight bits of version and flags.
        let name = name(u32::from_le_bytes(input.array()?).into(), 8..32, CLASS_ALPHABET);
        module_fields(input).map(|()| Difference::LeftOut(Unsupported::KeyMetadata(name)))
    };
    (0..count).map(class).collect()
}

/// The name in these bits of an id, at six bits for each character.
fn name(id: u64, bits: Range<u32>, alphabet: &[u8]) -> String {
    let letter = |shift: u32| alphabet.get(usize::try_from(id >> shift & 63).ok()?);
    bits.step_by(6).rev().filter_map(letter).map(|it| char::from(*it)).collect()
}

pub(super) fn module_fields(input: &mut Input<impl BufRead>) -> Result<()> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.length().map(drop),
            3 => input.array::<4>().map(drop),
            4 => input.array::<8>().map(drop),
            5 => input.skip_string(),
            _ => Err(Error::Corrupt("unknown field in the data of a module")),
        }?;
    }
}

/// Names a function library, whose first line is `#!lua name=NAME`. Also returns its source, unless
/// that exceeds the limit.
pub(crate) fn functions(input: &mut Input<impl BufRead>) -> Result<(Unsupported, Option<Vec<u8>>)> {
    let (mut name, mut source, limit) = (None, Some(Vec::new()), input.limit);
    input.string_parts(|part| {
        source.take_if(|source| source.len().saturating_add(part.len()) > limit);
        source.iter_mut().for_each(|source| source.extend_from_slice(part));
        name.get_or_insert_with(|| {
            let mut words = part.split(u8::is_ascii_whitespace);
            let name = words.find_map(|word| word.strip_prefix(b"name=")).unwrap_or(b"?");
            name.get(..128).unwrap_or(name).escape_ascii().to_string()
        });
        Ok::<(), Error>(())
    })?;
    Ok((Unsupported::Functions(name.unwrap_or_default()), source))
}

/// Skips an array: count · has cursor · \[cursor\] · (index · tag · value)*.
pub(super) fn array(input: &mut Input<impl BufRead>) -> Result<Unsupported> {
    const MALFORMED: Error = Error::Corrupt("malformed array");
    let count = input.length()?;
    match input.length()? {
        0 => Ok(()),
        1 => input.length().map(drop),
        _ => Err(MALFORMED),
    }?;
    for _ in 0..count {
        let _index = input.length()?;
        match input.length()? {
            // A long or a short string; an integer or a double.
            0 | 3 => input.skip_string(),
            1 | 2 => input.array::<8>().map(drop),
            _ => Err(MALFORMED),
        }?;
    }
    Ok(Unsupported::Array)
}
