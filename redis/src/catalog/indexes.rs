//! The definitions of search indexes in the catalog.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::catalog::{Catalog, INDEXES};
use neokv_search::{Definition, Search};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::error::CommandError;
use crate::process::budget::is_within_share;

/// The most indexes of a deployment. Every store follows all of them.
const MAX_INDEXES: usize = 4096;

/// The first byte of an index's number is the version of its tokenizer.
const VERSION_SHIFT: u32 = 56;

/// How many decoded definitions are kept.
const MAX_RECENT: usize = 16;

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
    pub(crate) index: Arc<Listed>,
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

/// The indexes that were decoded last, which spares small searches a noticeable part of their work.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<Arc<Listed>>>);

impl Recent {
    /// The index of a namespace that a client names.
    pub(crate) fn find(
        &self,
        catalog: &Catalog,
        namespace: u32,
        name: &[u8],
    ) -> Result<Arc<Listed>, CommandError> {
        let name = str::from_utf8(name).map_err(|_| unknown())?;
        let bytes = catalog.get(namespace, INDEXES, name).ok_or_else(unknown)?;
        let is_same = |it: &&Arc<Listed>| it.name == name && *it.definition.encoded() == **bytes;
        if let Some(found) = self.0.lock().iter().find(is_same) {
            return Ok(Arc::clone(found));
        }
        let definition = Definition::decode(bytes).map_err(refusal)?;
        let index = Arc::new(Listed { name: name.into(), number: number(name, bytes), definition });
        let mut recent = self.0.lock();
        recent.truncate(MAX_RECENT - 1);
        recent.push_front(Arc::clone(&index));
        Ok(index)
    }
}

/// Names the rows of an index on every store. Equal definitions may share their rows over time,
/// and another version of the tokenizer gets new ones.
pub(crate) fn number(name: &str, definition: &[u8]) -> u64 {
    let mut hash = Sha256::new();
    hash.update((name.len() as u64).to_be_bytes());
    hash.update(name);
    hash.update(definition);
    let digest = hash.finalize().first_chunk().copied().map_or(0, u64::from_be_bytes);
    u64::from(neokv_search::VERSION) << VERSION_SHIFT | digest >> (u64::BITS - VERSION_SHIFT)
}

/// Whether the rows of an index were made by this version of the tokenizer.
pub(crate) fn is_of_this_version(number: u64) -> bool {
    number >> VERSION_SHIFT == u64::from(neokv_search::VERSION)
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
    let held = catalog.entries(namespace, INDEXES).count() + 1;
    let free = MAX_INDEXES - 1 - all(catalog).count();
    if !is_within_share(namespace, held, free) {
        return Err(CommandError::custom(format!(
            "ERR the namespace has its share of the {MAX_INDEXES} indexes; drop one first"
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
