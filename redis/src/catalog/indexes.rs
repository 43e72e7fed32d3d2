//! The definitions of search indexes in the catalog.

use bytes::Bytes;
use neokv_encoding::catalog::{Catalog, INDEXES};
use neokv_search::{Definition, Search};
use sha2::{Digest, Sha256};

use crate::error::CommandError;

/// The most indexes of a deployment. Every store follows all of them.
const MAX_INDEXES: usize = 4096;

/// Clients compare these two texts whole.
const EXISTS: &str = "Index already exists";
const UNKNOWN: &str = "Unknown index name";

/// An index of the catalog.
pub(crate) struct Listed {
    pub(crate) name: String,
    /// See [`number`].
    pub(crate) number: u64,
    pub(crate) definition: Definition,
}

/// What a command leaves to its connection, because it must ask the stores.
pub(crate) struct Job {
    pub(crate) index: Listed,
    pub(crate) task: Task,
}

/// With the words that follow the index's name.
pub(crate) enum Task {
    Search(Search, Vec<Bytes>),
    Aggregate(Search, Vec<Bytes>),
    Info,
    /// FT.DROPINDEX with DD.
    DropWithKeys,
}

impl Listed {
    /// The index of a namespace that a client names.
    pub(crate) fn find(
        catalog: &Catalog,
        namespace: u32,
        name: &[u8],
    ) -> Result<Listed, CommandError> {
        let name = str::from_utf8(name).map_err(|_| unknown())?;
        let bytes = catalog.get(namespace, INDEXES, name).ok_or_else(unknown)?;
        let definition = Definition::decode(bytes).map_err(refusal)?;
        Ok(Listed { name: name.into(), number: number(name, bytes), definition })
    }
}

/// Names the rows of an index on every store. Equal definitions may share their rows over time,
/// and another version of the tokenizer gets new ones.
pub(crate) fn number(name: &str, definition: &[u8]) -> u64 {
    let mut hash = Sha256::new();
    hash.update(neokv_search::VERSION.to_be_bytes());
    hash.update((name.len() as u64).to_be_bytes());
    hash.update(name);
    hash.update(definition);
    hash.finalize().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The namespace, name and definition of every index.
pub(crate) fn all(catalog: &Catalog) -> impl Iterator<Item = (u32, &str, &Bytes)> {
    let of = |namespace| {
        catalog.entries(namespace, INDEXES).map(move |(name, it)| (namespace, name, it))
    };
    catalog.namespaces().flat_map(of)
}

pub(crate) fn add(
    catalog: &mut Catalog,
    (namespace, name): (u32, &str),
    definition: &Definition,
) -> Result<(), CommandError> {
    if catalog.get(namespace, INDEXES, name).is_some() {
        return Err(CommandError::custom(EXISTS));
    } else if all(catalog).count() >= MAX_INDEXES {
        return Err(CommandError::custom(format!(
            "ERR there may be at most {MAX_INDEXES} indexes"
        )));
    }
    catalog.insert(namespace, INDEXES, name, definition.encoded().to_vec());
    Ok(())
}

/// Removes an index, unless another has taken its name since its client was checked against it.
pub(crate) fn remove(
    catalog: &mut Catalog,
    namespace: u32,
    index: &Listed,
) -> Result<(), CommandError> {
    let stored = catalog.get(namespace, INDEXES, &index.name);
    if stored.is_none_or(|stored| **stored != *index.definition.encoded()) {
        return Err(unknown());
    }
    catalog.remove(namespace, INDEXES, &index.name);
    Ok(())
}

pub(crate) fn unknown() -> CommandError {
    CommandError::custom(UNKNOWN)
}

/// The reply to an error of the search crate.
pub(crate) fn refusal(error: neokv_search::Error) -> CommandError {
    CommandError::custom(error.to_string())
}
