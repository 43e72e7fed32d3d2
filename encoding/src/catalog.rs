//! The catalog: what applications configure with commands, and every store must know.
//!
//! It is one protobuf message, a map from `section/name` to bytes. The only section is `setting`,
//! for `CONFIG SET`. Readers keep the entries of sections that they do not know, so a new section
//! changes nothing that stores, distributes or backs up the catalog.
//!
//! The same bytes are in a record of the meta servers ([`RECORD`]), in a file of every data
//! directory ([`FILE`]), and in the manifest of a backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::error::DecodeError;
use crate::level;
use crate::meta::Name;
use crate::meta::proto::{self, record::Kind};

/// The format level from which there is a catalog.
pub const LEVEL: u32 = level::CORRECTIONS;

/// The name of the file in a data directory.
pub const FILE: &str = "catalog";

/// The name of its meta record. The kinds of records are a closed set, so the catalog takes the
/// place of the descriptor of Region 0, an id that no Region has.
pub const RECORD: Name = Name::Region(0);

/// Maximum encoded size. The catalog travels whole, in one gRPC message.
pub const MAX_BYTES: usize = 2 << 20;

/// The section of `CONFIG SET`: values as text, by the parameter's name in Redis.
pub const SETTINGS: &str = "setting";

/// All entries, or some that are to be put.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Catalog {
    #[prost(btree_map = "string, bytes", tag = "1")]
    entries: BTreeMap<String, Vec<u8>>,
}

impl Catalog {
    /// Decodes a catalog.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn from_bytes(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let why = "the protobuf message is corrupt";
        Catalog::decode(bytes).map_err(|_| DecodeError::Invalid { what: "catalog", why })
    }

    /// Its encoding.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// The catalog in the record named [`RECORD`]; empty if there is no record.
    ///
    /// # Errors
    /// The record is corrupt.
    pub fn from_record(record: Option<&Kind>) -> Result<Catalog, DecodeError> {
        match record {
            None => Ok(Catalog::default()),
            Some(Kind::Region(record)) => Catalog::from_bytes(&record.descriptor),
            Some(_) => Err(DecodeError::Invalid { what: "catalog", why: "wrong kind of record" }),
        }
    }

    /// The record to be named [`RECORD`].
    pub fn to_record(&self) -> Kind {
        Kind::Region(proto::Region { descriptor: self.to_bytes() })
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds or replaces an entry.
    pub fn put(&mut self, section: &str, name: &str, value: impl Into<Vec<u8>>) {
        self.entries.insert(format!("{section}/{name}"), value.into());
    }

    /// The names and values of a section.
    pub fn section<'c>(&'c self, section: &'c str) -> impl Iterator<Item = (&'c str, &'c [u8])> {
        self.entries.iter().filter_map(move |(key, value)| {
            Some((key.strip_prefix(section)?.strip_prefix('/')?, value.as_slice()))
        })
    }

    /// This catalog after the entries of `changes` were put.
    ///
    /// # Errors
    /// It would exceed [`MAX_BYTES`].
    pub fn updated(&self, changes: &Catalog) -> Result<Catalog, String> {
        let mut updated = self.clone();
        updated.entries.extend(changes.entries.clone());
        if updated.encoded_len() > MAX_BYTES {
            return Err(format!("the catalog may take at most {} MiB", MAX_BYTES >> 20));
        }
        Ok(updated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_has_these_bytes() {
        let mut catalog = Catalog::default();
        catalog.put(SETTINGS, "hz", "5");
        assert_eq!(catalog.to_bytes(), &b"\x0a\x0f\x0a\x0asetting/hz\x12\x015"[..]);
        assert_eq!(Catalog::from_record(Some(&catalog.to_record())), Ok(catalog));
        assert!(Catalog::from_bytes(b"\x0a\x0f").is_err());
    }

    #[test]
    fn an_update_keeps_other_entries_and_has_a_limit() {
        let (mut catalog, mut changes) = (Catalog::default(), Catalog::default());
        catalog.put(SETTINGS, "hz", "5");
        catalog.put("settings", "hz", "other");
        changes.put(SETTINGS, "hz", "6");
        let updated = catalog.updated(&changes).unwrap();
        assert_eq!(Vec::from_iter(updated.section(SETTINGS)), [("hz", &b"6"[..])]);
        assert_eq!(updated.section("settings").count(), 1);
        changes.put(SETTINGS, "large", vec![0; MAX_BYTES]);
        assert!(catalog.updated(&changes).is_err());
    }
}
