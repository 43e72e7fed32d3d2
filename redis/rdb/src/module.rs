//! The data that a module keeps outside the keyspace, as its tagged fields.

use std::io::BufRead;

use crate::decode::unsupported::module_name;
use crate::error::{Error, Result};
use crate::format::module::VERSION_MASK;
use crate::input::Input;

/// What a field counts as against the limit, besides the bytes of a string.
const FIELD_BYTES: usize = size_of::<ModuleField>();

/// One record of a module's auxiliary data. Only the module knows what its fields mean.
#[derive(Clone, Debug, PartialEq)]
pub struct ModuleData {
    /// The version of the module's encoding.
    pub version: u16,
    /// The first says whether the record comes before or after the keys.
    pub fields: Vec<ModuleField>,
}

/// One value that a module has saved.
#[derive(Clone, Debug, PartialEq)]
pub enum ModuleField {
    /// Signed or unsigned.
    Integer(u64),
    /// Of single or double precision.
    Double(f64),
    /// Any bytes.
    String(Vec<u8>),
}

/// Reads a record. Returns the name of its module type, and its data unless that exceeds the limit.
pub(crate) fn read(input: &mut Input<impl BufRead>) -> Result<(String, Option<ModuleData>)> {
    let id = input.length()?;
    let version = u16::try_from(id & VERSION_MASK).unwrap_or(u16::MAX);
    let mut fields = Vec::new();
    // `None` once the limit is exceeded.
    let mut bytes_left = Some(input.limit);
    loop {
        let field = match input.length()? {
            0 => return Ok((module_name(id), bytes_left.map(|_| ModuleData { version, fields }))),
            1 | 2 => ModuleField::Integer(input.length()?),
            3 => ModuleField::Double(f32::from_le_bytes(input.array()?).into()),
            4 => ModuleField::Double(f64::from_le_bytes(input.array()?)),
            5 => {
                let mut string = Vec::new();
                input.string_parts(|part| {
                    bytes_left = bytes_left.and_then(|left| left.checked_sub(part.len()));
                    if bytes_left.is_some() {
                        string.extend_from_slice(part);
                    }
                    Ok::<(), Error>(())
                })?;
                ModuleField::String(string)
            }
            _ => return Err(Error::Corrupt("unknown field in the data of a module")),
        };
        bytes_left = bytes_left.and_then(|left| left.checked_sub(FIELD_BYTES));
        fields.extend(bytes_left.map(|_| field));
    }
}
