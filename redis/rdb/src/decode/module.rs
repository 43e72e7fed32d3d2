//! The values of module types that have elements: JSON documents, and NeoKV's opaque types.
//!
//! Version 3 of `ReJSON-RL` is one string of text. Version 2 has the names of a search index after
//! that. Versions 0 and 4 are binary, and are not read.
//!
//! An opaque value is a number of rows, and then two strings for each: its subkey and its value.

use std::io::BufRead;

use super::Visit;
use super::unsupported::{module_fields, module_name};
use crate::error::Error;
use crate::format::module;
use crate::input::Input;
use crate::value::{Element, Unsupported, ValueType};

/// Reads the id of a module's value. One of another type is skipped, and named.
pub(super) fn begin(
    input: &mut Input<impl BufRead>,
) -> Result<Result<ValueType, Unsupported>, Error> {
    let id = input.length()?;
    let name = match (id & !module::VERSION_MASK, id & module::VERSION_MASK) {
        (module::JSON, 2 | 3) => return Ok(Ok(ValueType::Json)),
        _ if module::OPAQUE.contains(&id) => return Ok(Ok(ValueType::Opaque(id))),
        (module::JSON, version) => format!("{} in encoding version {version}", module_name(id)),
        _ => module_name(id),
    };
    module_fields(input).map(|()| Err(Unsupported::ModuleValue(name)))
}

pub(super) fn json_text(input: &mut Input<impl BufRead>) -> Result<Vec<u8>, Error> {
    if input.byte()? != module::STRING {
        return Err(Error::Corrupt("a JSON document is not a string"));
    }
    let text = input.string()?;
    module_fields(input).map(|()| text)
}

pub(super) fn opaque_rows<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let expect = |found: u8, wanted: u8| match found == wanted {
        true => Ok(()),
        false => Err(Error::Corrupt("the rows of a value of NeoKV are malformed")),
    };
    expect(input.byte()?, module::UNSIGNED)?;
    for _ in 0..input.length()? {
        expect(input.byte()?, module::STRING)?;
        let subkey = input.string()?;
        expect(input.byte()?, module::STRING)?;
        visit(Element::Field(&subkey, &input.string()?))?;
    }
    Ok(expect(input.byte()?, module::END)?)
}
