//! How each type leaves and enters the store: one row for each.
//!
//! DUMP, exports, RESTORE, imports, OBJECT ENCODING and the change journal look a type up here.
//! `load` and `effects` run in apply, so changing what they write needs a format level.

mod blob;
mod list;
mod members;
mod opaque;
mod stream;

use bytes::Bytes;
use neokv_encoding::double;
use neokv_encoding::journal::EffectWriter;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType};
use neokv_encoding::opaque::Opaque;
use neokv_rdb::{Element, ValueType};

use super::elements::{RowDecoder, Rows};
use super::journal::change::Change;
use super::load::{Payload, bad_format};
use super::{Tx, View};
use crate::error::CommandError;

/// What differs between types, apart from their commands.
pub(crate) struct TypeOps {
    kind: KeyType,
    /// Its type in RDB files and DUMP payloads.
    pub(crate) rdb_type: ValueType,
    /// How its rows become RDB elements.
    dump: Rows,
    /// Stores a DUMP payload.
    pub(crate) load: fn(&mut Tx<'_>, Payload<'_>) -> Result<(), CommandError>,
    /// Names the encoding that Redis 7.0 with its default settings would choose for a value.
    pub(crate) encoding: fn(&View<'_>, &Bytes, &KeyRecord) -> Result<&'static str, CommandError>,
    /// Adds the commands that repeat a change. The journal then adds a changed deadline.
    pub(super) effects: fn(&mut Change<'_>, &mut EffectWriter) -> Result<(), CommandError>,
    /// Whether `effects` needs the value that a subkey had before the command. It costs a read.
    pub(super) needs_old: fn(&[u8]) -> Result<bool, CommandError>,
}

/// The length makes a type without a row a compile error.
static TYPES: [TypeOps; KeyType::ALL.len()] = [
    TypeOps {
        kind: KeyType::String,
        rdb_type: ValueType::String,
        dump: Rows::Chunks,
        load: blob::load_string,
        encoding: |_, _, record| Ok(blob::string_encoding(record)),
        effects: blob::string_effects,
        needs_old: |_| Ok(false),
    },
    TypeOps {
        kind: KeyType::Hash,
        rdb_type: ValueType::Hash,
        dump: Rows::Elements(|field, value| Ok(Element::Field(field, value))),
        load: members::load_hash,
        encoding: members::hash_encoding,
        effects: members::hash_effects,
        needs_old: |_| Ok(false),
    },
    TypeOps {
        kind: KeyType::List,
        rdb_type: ValueType::List,
        dump: Rows::Elements(|_, element| Ok(Element::Member(element))),
        load: list::load,
        encoding: |_, _, _| Ok("quicklist"),
        effects: list::effects,
        needs_old: |_| Ok(false),
    },
    TypeOps {
        kind: KeyType::Set,
        rdb_type: ValueType::Set,
        dump: Rows::Elements(|member, _| Ok(Element::Member(member))),
        load: members::load_set,
        encoding: |view, key, _| members::set_encoding(view, key),
        effects: members::set_effects,
        needs_old: |_| Ok(false),
    },
    TypeOps {
        kind: KeyType::Zset,
        rdb_type: ValueType::Zset,
        dump: Rows::Elements(|name, score| Ok(Element::Scored(name, double::decode_value(score)?))),
        load: members::load_zset,
        encoding: |view, key, _| members::zset_encoding(view, key),
        effects: members::zset_effects,
        needs_old: |_| Ok(false),
    },
    TypeOps {
        kind: KeyType::Stream,
        rdb_type: ValueType::Stream,
        dump: Rows::Stream,
        load: stream::load,
        encoding: |_, _, _| Ok("stream"),
        effects: stream::effects,
        needs_old: stream::needs_old,
    },
    TypeOps {
        kind: KeyType::Json,
        rdb_type: ValueType::Json,
        dump: Rows::Chunks,
        // Apply never parses JSON. The leader evaluates RESTORE, and logs a splice in its place.
        load: |_, _| Err(bad_format()),
        encoding: |_, _, _| Ok("raw"),
        effects: blob::json_effects,
        needs_old: |_| Ok(false),
    },
    TypeOps::opaque(&Opaque::BLOOM),
];

impl TypeOps {
    /// The row of a type that leaves and enters the store as its rows.
    const fn opaque(declared: &Opaque) -> TypeOps {
        TypeOps {
            kind: declared.kind,
            rdb_type: ValueType::Opaque(declared.module_id),
            dump: Rows::Elements(|subkey, value| Ok(Element::Field(subkey, value))),
            load: opaque::load,
            encoding: |_, _, _| Ok("raw"),
            effects: opaque::effects,
            needs_old: |_| Ok(false),
        }
    }

    /// The row of a stored type.
    #[inline]
    pub(crate) fn of(kind: KeyType) -> &'static TypeOps {
        let row = TYPES.iter().find(|row| row.kind == kind);
        row.unwrap_or_else(|| unreachable!("every type has a row"))
    }

    /// The row of the type of a DUMP payload.
    pub(crate) fn of_payload(rdb_type: ValueType) -> Result<&'static TypeOps, CommandError> {
        TYPES.iter().find(|row| row.rdb_type == rdb_type).ok_or_else(bad_format)
    }

    /// Begins to dump the rows of a value.
    pub(crate) fn decoder(header: Header) -> RowDecoder {
        RowDecoder::new(header, TypeOps::of(header.kind).dump)
    }
}

#[cfg(test)]
mod tests {
    use neokv_rdb::{Dump, DumpBuilder};

    use super::*;

    #[test]
    fn every_type_has_its_own_row_and_rdb_type() {
        for kind in KeyType::ALL {
            assert_eq!(TypeOps::of_payload(TypeOps::of(*kind).rdb_type).unwrap().kind, *kind);
        }
    }

    #[test]
    fn the_codec_knows_the_opaque_types_and_no_others() {
        let payload = |id| {
            let mut builder = DumpBuilder::of(ValueType::Opaque(id));
            builder.push(Element::Field(b"", b"settings")).unwrap();
            builder.finish().unwrap()
        };
        for opaque in Opaque::ALL {
            assert_eq!(Dump::opaque_id(&payload(opaque.module_id)), Some(opaque.module_id));
        }
        // Another letter in the name, as a later release may have.
        let unknown = payload(Opaque::BLOOM.module_id + (1 << 22));
        let refusal = Dump::open(&unknown, usize::MAX).err().unwrap().to_string();
        assert!(refusal.contains("NeoKV-CF-"), "{refusal}");
    }
}
