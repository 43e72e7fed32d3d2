//! The definitions of search indexes. Only these move: the target indexes the keys itself.
//!
//! ```text
//! RDB data of RediSearch ──► rdb ───┐
//! FT.INFO of a server ────► info ───┼─► Index ──► server: FT.CREATE, FT.ALIASUPDATE
//! NeoKV's catalog or file ► catalog ┘
//! a replication stream ─► command ──────────────► server
//! ```
//!
//! | module | what it is |
//! | --- | --- |
//! | `schema` | what an index covers, in one form for all servers |
//! | `rdb`, `info`, `catalog` | the three descriptions of an index |
//! | `server` | listing, creating and dropping the indexes of a running server |
//! | `command` | the `FT.*` commands that a source replicates |

pub(crate) mod catalog;
pub(crate) mod command;
mod info;
pub(crate) mod rdb;
mod schema;
pub(crate) mod server;

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_inspect::show;

pub(crate) use self::info::Product;
use self::schema::Schema;

/// A search index of a source or a target.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Index {
    pub name: Bytes,
    /// The error says why no FT.CREATE can be derived from its description.
    pub schema: Result<Schema, String>,
    /// Empty if the description has none, as FT.INFO of Redis never does.
    pub aliases: BTreeSet<Bytes>,
    pub has_synonyms: bool,
}

impl Index {
    /// The arguments of FT.CREATE after the name, or why NeoKV cannot have this index.
    pub(crate) fn words_for_neokv(&self) -> Result<Vec<Bytes>, String> {
        let schema = self.schema.as_ref()?;
        if !schema.describes_vectors() {
            return Err("FT.INFO does not show the options of its vector fields".to_owned());
        }
        let words = schema.words();
        check_words(&words).map(|()| words)
    }

    /// Whether its description lacks something that the source's RDB data would have.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.schema.as_ref().is_ok_and(|schema| !schema.describes_vectors())
    }

    /// Whether `copy` is known to find the same documents. Aliases do not count.
    pub(crate) fn is_defined_like(&self, copy: &Index) -> bool {
        match (&self.schema, &copy.schema) {
            (Ok(original), Ok(copy)) => original.is_matched_by(copy),
            _ => false,
        }
    }

    pub(crate) fn in_words(&self) -> String {
        in_words(&self.name)
    }
}

/// Fails with the reason if NeoKV refuses these arguments of FT.CREATE.
fn check_words(words: &[Bytes]) -> Result<(), String> {
    neokv_search::Definition::parse(words).map(drop).map_err(|error| error.to_string())
}

/// An index with this name, for a message.
pub(crate) fn in_words(name: &[u8]) -> String {
    format!("search index {}", show::quoted(name))
}

#[cfg(test)]
mod tests;
