//! Opaque types, each declared once: those whose rows hold no elements that a client can read.
//!
//! A Bloom filter does not know its items, and another server would set other bits for them. So
//! such a value leaves and enters the store as its rows, and only NeoKV can take it. RESTORE, the
//! journal, exports, imports and the inspectors find what they need in [`Opaque::ALL`].
//!
//! The first row of a value has an empty subkey, and holds its settings.

use crate::error::DecodeError;
use crate::layout::Result;
use crate::metadata::KeyType;
use crate::{bloom, level};

/// Checks a row after the first one.
type CheckRow = fn(settings: &[u8], subkey: &[u8], value: &[u8]) -> Result<()>;

/// What differs between opaque types, apart from their commands.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opaque {
    /// Its type in the record of a key.
    pub kind: KeyType,
    /// Its name in a sentence.
    pub title: &'static str,
    /// The format level from which it can be stored.
    pub level: u32,
    /// The id of its module type in RDB files, whose name begins with `NeoKV-`.
    pub module_id: u64,
    /// How the names of its commands begin, in lower case.
    pub command_prefix: &'static str,
    /// The command that replies with the settings and counts of a value.
    pub info_command: &'static str,
    /// The length of its longest row.
    pub max_row_bytes: usize,
    /// What its rows hold, as a heading.
    pub rows: &'static str,
    /// A row in words, from its subkey and value: its name, and its content.
    pub describe: fn(&[u8], &[u8]) -> Result<[String; 2]>,
    check_settings: fn(&[u8]) -> Result<()>,
    check_row: CheckRow,
}

impl Opaque {
    /// The subkey of the row that holds the settings.
    pub const SETTINGS_ROW: &[u8] = bloom::FILTER_ROW;

    /// A [Bloom filter](bloom).
    pub const BLOOM: Opaque = Opaque {
        kind: KeyType::Bloom,
        title: "Bloom filter",
        level: level::BLOOM,
        // `NeoKV-BF-`
        module_id: 0x35ea_0a57_e045_f800,
        command_prefix: "bf.",
        info_command: "BF.INFO",
        max_row_bytes: bloom::BLOCK_BYTES,
        rows: "settings and blocks of bits; missing blocks read as zeros",
        describe: bloom::describe,
        check_settings: |settings| bloom::Filter::decode(settings).map(drop),
        check_row: |settings, subkey, value| {
            bloom::Filter::decode(settings)?.check_block(subkey, value)
        },
    };

    /// Every opaque type.
    pub const ALL: &[Opaque] = &[Opaque::BLOOM];

    /// The declaration of a type, if it is opaque.
    pub fn of(kind: KeyType) -> Option<&'static Opaque> {
        Opaque::ALL.iter().find(|opaque| opaque.kind == kind)
    }

    /// The type that has this id in RDB files.
    pub fn of_module(id: u64) -> Option<&'static Opaque> {
        Opaque::ALL.iter().find(|opaque| opaque.module_id == id)
    }

    /// The type that a command belongs to. The name may be in any case.
    pub fn of_command(name: &[u8]) -> Option<&'static Opaque> {
        Opaque::ALL.iter().find(|opaque| {
            let prefix = opaque.command_prefix.as_bytes();
            name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        })
    }

    /// Begins to check the rows of a value.
    pub fn row_check(&'static self) -> RowCheck {
        RowCheck { opaque: self, settings: None }
    }
}

/// Checks the rows of one value, in their order.
#[derive(Debug)]
pub struct RowCheck {
    opaque: &'static Opaque,
    settings: Option<Vec<u8>>,
}

impl RowCheck {
    /// Checks the next row.
    ///
    /// # Errors
    /// The row is malformed, does not fit the settings, or comes before them.
    pub fn check(&mut self, subkey: &[u8], value: &[u8]) -> Result<()> {
        if let Some(settings) = &self.settings {
            return (self.opaque.check_row)(settings, subkey, value);
        }
        if subkey != Opaque::SETTINGS_ROW {
            let why = "its settings are missing";
            return Err(DecodeError::Invalid { what: self.opaque.title, why });
        }
        (self.opaque.check_settings)(value)?;
        self.settings = Some(value.to_vec());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_is_found_by_its_kind_its_module_and_its_commands() {
        for opaque in Opaque::ALL {
            let found = [
                Opaque::of(opaque.kind),
                Opaque::of_module(opaque.module_id),
                Opaque::of_command(opaque.info_command.as_bytes()),
            ];
            assert_eq!(found.map(|it| it.unwrap().kind), [opaque.kind; 3]);
        }
        assert!(Opaque::of(KeyType::Hash).is_none());
        assert!(Opaque::of_command(b"bf").is_none());
    }

    #[test]
    fn a_row_before_the_settings_is_refused() {
        let mut rows = Opaque::of(KeyType::Bloom).unwrap().row_check();
        let error = rows.check(&[0; 9], &[0; bloom::BLOCK_BYTES]).unwrap_err();
        assert!(error.to_string().contains("its settings are missing"), "{error}");
    }
}
