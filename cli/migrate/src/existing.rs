//! What the target already has. An import replaces none of it without being asked.
//!
//! A regular file is read twice, so each of its names is looked up before anything is written.
//! Other sources are read once, and need a target without keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use neokv_inspect::show;
use neokv_resp::client::Value;

use crate::error::{ErrorKind, MigrateError};
use crate::search;
use crate::search::server::Server as _;
use crate::sender::{Batch, Sender, Stores};

const CHOOSE: &str = "add --replace to overwrite what has the same name, as when you repeat an \
    interrupted import, or --keep-existing to keep it; nothing was written";

const CHOOSE_FOR_LIBRARY: &str = "add --replace to overwrite libraries of the same names, or \
    remove them from the target with FUNCTION DELETE; nothing was written";

const CHOOSE_FOR_INDEX: &str = "add --replace to overwrite indexes and aliases of the same names, \
    or remove them from the target; no key was written";

/// The command that lists function libraries.
pub(crate) const LIST_LIBRARIES: [&str; 3] = ["FUNCTION", "LIST", "WITHCODE"];

/// The source code of function libraries, by their names.
pub(crate) type Libraries = BTreeMap<String, Bytes>;

/// Checks the names of a source against the target.
pub(crate) struct Existing<'a> {
    sender: Sender<'a>,
    libraries: Libraries,
    /// False if the target is known to have no keys.
    may_have_keys: bool,
    /// Keys of one database that are still to be looked up.
    batch: Batch,
}

impl<'a> Existing<'a> {
    pub(crate) fn new(stores: &'a Stores, may_have_keys: bool) -> Result<Self, MigrateError> {
        // A user who may not list libraries can hardly load one, and never does so with REPLACE.
        let listed = stores.connect_to_any()?.1.call(&LIST_LIBRARIES)?;
        let libraries = libraries_in(&listed).unwrap_or_default();
        Ok(Existing { sender: Sender::new(stores), libraries, may_have_keys, batch: Batch::new(0) })
    }

    /// Fails if the target has this key. The error may come with a later key, or from `flush`.
    pub(crate) fn check_key(&mut self, database: u64, name: &[u8]) -> Result<(), MigrateError> {
        if !self.may_have_keys {
            return Ok(());
        }
        if self.batch.is_full() || self.batch.database() != database {
            self.flush()?;
            self.batch = Batch::new(database);
        }
        self.batch.push(name, &[b"EXISTS", name]);
        Ok(())
    }

    /// Looks up the keys that are waiting.
    pub(crate) fn flush(&mut self) -> Result<(), MigrateError> {
        let replies = self.sender.read(&self.batch).map_err(of_lookup)?;
        let found = self.batch.keys().zip(replies).find(|(_, reply)| *reply != Value::Integer(0));
        let Some((name, _)) = found else { return Ok(()) };
        let why = format!("database {} has the key {}", self.batch.database(), show::quoted(name));
        Err(refused("the target already has a key of the source", why, CHOOSE))
    }

    /// Fails if the target has another library of this name.
    pub(crate) fn check_library(&self, name: &str, source: &[u8]) -> Result<(), MigrateError> {
        if self.libraries.get(name).is_none_or(|existing| existing == source) {
            return Ok(());
        }
        let why = format!("its library {name} differs from that of the source");
        Err(refused("the target already has a function library", why, CHOOSE_FOR_LIBRARY))
    }

    /// Checks all libraries of a source. If they are unknown, any library of the target is at risk.
    pub(crate) fn check_libraries(&self, source: Option<Libraries>) -> Result<(), MigrateError> {
        if let Some(source) = source {
            return source.iter().try_for_each(|(name, code)| self.check_library(name, code));
        }
        let Some(name) = self.libraries.keys().next() else { return Ok(()) };
        let why = format!("it has the library {name}, and those of the source are not known yet");
        Err(refused("the target already has a function library", why, CHOOSE_FOR_LIBRARY))
    }
}

/// The libraries in a reply to [`LIST_LIBRARIES`]; `None` if that is a refusal.
pub(crate) fn libraries_in(reply: &Value) -> Option<Libraries> {
    let Value::Array(libraries) = reply else { return None };
    let library = |fields: &Value| match fields {
        Value::Array(fields) => match fields.as_slice() {
            [_, name, .., Value::Bulk(code)] => Some((name.as_text()?.to_owned(), code.clone())),
            _ => None,
        },
        _ => None,
    };
    libraries.iter().map(library).collect()
}

/// The error for a source that is read once, if this database of the target has keys.
pub(crate) fn occupied(database: u64) -> MigrateError {
    let why = format!("database {database} has keys, and the source may have the same names");
    refused("the target is not empty", why, CHOOSE)
}

/// Fails if the target has an index with one of these names.
pub(crate) fn check_index_names(
    target: &mut Sender<'_>,
    names: &BTreeSet<Bytes>,
) -> Result<(), MigrateError> {
    if names.is_empty() {
        return Ok(());
    }
    let existing = target.index_names()?.unwrap_or_default();
    existing.iter().find(|name| names.contains(*name)).map_or(Ok(()), |name| Err(other_index(name)))
}

/// The error for a name that the target uses for another search index than the source.
pub(crate) fn other_index(name: &[u8]) -> MigrateError {
    let why = format!("its {} may differ from that of the source", search::in_words(name));
    refused("the target already has a search index", why, CHOOSE_FOR_INDEX)
}

/// Tells a user who may not look up keys how to import without that.
pub(crate) fn of_lookup(error: MigrateError) -> MigrateError {
    let why = error.why();
    if why.contains("NOPERM") {
        return refused("failed to check which keys the target has", why, CHOOSE);
    }
    error
}

fn refused(what: &'static str, why: String, hint: &'static str) -> MigrateError {
    let place = "the target".to_owned();
    MigrateError::Failed { code: ErrorKind::NotEmpty, what, place, why, hint }
}
