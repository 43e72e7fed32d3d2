//! The compact hashes of Redis 8.10, which keep the names of their fields apart, in a template.
//!
//! ```text
//! template record   id · count · name*
//! hash of a file    listpack of (id · value*)  |  id · value*
//! hash of a payload names · (listpack of (id · value*)  |  value*)
//! names             0 · listpack of name*  |  1 · count · name*
//! ```

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::Arc;

use super::Visit;
use crate::error::Error;
use crate::format::types;
use crate::input::Input;
use crate::packed::{Item, Items, Layout};
use crate::value::Element;

/// Memory that each name and each template counts as, besides its bytes.
const OVERHEAD_BYTES: u64 = 32;

const MALFORMED: Error = Error::Corrupt("malformed hash template");

/// The templates that a file has defined so far.
#[derive(Default)]
pub(crate) struct Templates {
    by_id: BTreeMap<u64, Arc<Names>>,
    bytes: u64,
}

/// The names of one template.
#[derive(Default)]
struct Names {
    names: Vec<Vec<u8>>,
    bytes: u64,
}

/// A hash whose names are known.
pub(super) struct Hash {
    template: Arc<Names>,
    /// The listpack of its values. Without one, they follow in the input.
    packed: Option<Vec<u8>>,
}

impl Templates {
    /// Reads the record of a template.
    pub(crate) fn read(&mut self, input: &mut Input<impl BufRead>) -> Result<(), Error> {
        let id = input.length()?;
        let names = Names::counted(input)?;
        self.bytes = self.bytes.saturating_add(names.bytes).saturating_add(OVERHEAD_BYTES);
        input.check(self.bytes)?;
        match self.by_id.insert(id, Arc::new(names)) {
            None => Ok(()),
            Some(_) => Err(Error::Corrupt("two hash templates have the same id")),
        }
    }

    fn get(&self, id: u64) -> Result<Arc<Names>, Error> {
        self.by_id.get(&id).cloned().ok_or(Error::Corrupt("a hash has an unknown template"))
    }
}

impl Names {
    /// Reads the names in a payload.
    fn inline(input: &mut Input<impl BufRead>) -> Result<Names, Error> {
        match input.length()? {
            0 => Names::packed(input),
            1 => Names::counted(input),
            _ => Err(MALFORMED),
        }
    }

    fn packed(input: &mut Input<impl BufRead>) -> Result<Names, Error> {
        let listpack = input.string()?;
        let mut items = Items::new(Layout::Listpack, &listpack)?;
        let mut names = Names::default();
        while let Some(name) = items.next()? {
            names.push(name.bytes().into_owned());
            input.check(names.bytes)?;
        }
        Ok(names)
    }

    fn counted(input: &mut Input<impl BufRead>) -> Result<Names, Error> {
        let mut names = Names::default();
        for _ in 0..input.length()? {
            names.push(input.string()?);
            input.check(names.bytes)?;
        }
        Ok(names)
    }

    fn push(&mut self, name: Vec<u8>) {
        self.bytes = self.bytes.saturating_add(OVERHEAD_BYTES).saturating_add(name.len() as u64);
        self.names.push(name);
    }
}

impl Hash {
    /// Reads as much of a hash with this type byte as tells its names.
    pub(super) fn begin(
        input: &mut Input<impl BufRead>,
        type_byte: u8,
        templates: &Templates,
    ) -> Result<Hash, Error> {
        Ok(match type_byte {
            types::TEMPLATE_LISTPACK => {
                let template = Arc::new(Names::inline(input)?);
                Hash { template, packed: Some(input.string()?) }
            }
            types::TEMPLATE_LISTPACK_BY_ID => {
                let listpack = input.string()?;
                let id = template_id(&mut Items::new(Layout::Listpack, &listpack)?)?;
                Hash { template: templates.get(id)?, packed: Some(listpack) }
            }
            types::TEMPLATE_PLAIN => {
                Hash { template: Arc::new(Names::inline(input)?), packed: None }
            }
            types::TEMPLATE_PLAIN_BY_ID => {
                Hash { template: templates.get(input.length()?)?, packed: None }
            }
            _ => return Err(Error::UnknownType(type_byte)),
        })
    }

    pub(super) fn elements<E: From<Error>>(
        &self,
        input: &mut Input<impl BufRead>,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        let Some(listpack) = &self.packed else {
            let mut value = Vec::new();
            for name in &self.template.names {
                visit(Element::Field(name, input.string_in(&mut value)?))?;
            }
            return Ok(());
        };
        let mut items = Items::new(Layout::Listpack, listpack)?;
        template_id(&mut items)?;
        for name in &self.template.names {
            visit(Element::Field(name, &items.required()?.bytes()))?;
        }
        match items.next()? {
            None => Ok(()),
            Some(_) => Err(Error::Corrupt("a hash has more values than its template").into()),
        }
    }
}

/// Reads the first item in the listpack of a hash.
fn template_id(items: &mut Items<'_>) -> Result<u64, Error> {
    match items.required()? {
        Item::Integer(id) => u64::try_from(id).map_err(|_| MALFORMED),
        Item::Bytes(_) => Err(MALFORMED),
    }
}
