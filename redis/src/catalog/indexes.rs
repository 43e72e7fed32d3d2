//! The definitions of search indexes in the catalog.
//!
//! An index's rows are named by its definition, so FT.ALTER makes new ones. Until their backfill is
//! complete, the catalog also keeps the **former** definition, whose rows serve the searches that
//! name no new field.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::catalog::{ALIASES, Catalog, FORMER_INDEXES, INDEXES};
use neokv_encoding::search::encode_strings;
use neokv_search::{Definition, Search, Usage};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::aliases;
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
    /// Names its cursors. Unlike the number, it is the same after FT.ALTER.
    pub(crate) lineage: u64,
    pub(crate) definition: Definition,
}

impl Listed {
    pub(crate) fn new(name: String, definition: Definition) -> Listed {
        let lineage = number(&name, &encode_strings(definition.prefixes()));
        Listed { number: number(&name, definition.encoded()), name, lineage, definition }
    }

    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Listed, CommandError> {
        Ok(Listed::new(name.into(), Definition::decode(bytes).map_err(refusal)?))
    }

    /// Enters a new index, unless an index or an alias has its name.
    pub(crate) fn add_to(&self, catalog: &mut Catalog, namespace: u32) -> Result<(), CommandError> {
        aliases::check_unused(catalog, namespace, &self.name)?;
        add(catalog, (namespace, &self.name), &self.definition)
    }

    /// Whether the stores keep its rows by this catalog.
    pub(crate) fn is_in(&self, catalog: &Catalog, namespace: u32) -> bool {
        let current = catalog.get(namespace, INDEXES, &self.name);
        let mut kept = current.into_iter().chain(former(catalog, namespace, &self.name));
        kept.any(|bytes| **bytes == *self.definition.encoded())
    }

    /// Its definition in a later catalog, which may have more fields. Fails if it was dropped, even
    /// if another index has its name now: its client was not checked against that one.
    fn stored_in(&self, catalog: &Catalog, namespace: u32) -> Result<Bytes, CommandError> {
        let stored = catalog.get(namespace, INDEXES, &self.name);
        stored.filter(|it| it.starts_with(self.definition.encoded())).cloned().ok_or_else(unknown)
    }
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
    Tags(Search, Vec<Bytes>),
    /// With the former definition, if that is still in use.
    Info(Option<Arc<Listed>>),
    /// FT.CREATE with SKIPINITIALSCAN.
    CreateEmpty,
    Alter(Vec<Bytes>),
    /// FT.DROPINDEX with DD.
    DropWithKeys,
}

/// The indexes that were decoded last, which spares small searches a noticeable part of their work.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<Arc<Listed>>>);

impl Recent {
    /// The index of a namespace that a client names, perhaps by an alias.
    pub(crate) fn find(
        &self,
        catalog: &Catalog,
        namespace: u32,
        name: &[u8],
    ) -> Result<Arc<Listed>, CommandError> {
        let name = str::from_utf8(name).map_err(|_| unknown())?;
        let name = aliases::resolve(catalog, namespace, name);
        self.decoded(name, catalog.get(namespace, INDEXES, name).ok_or_else(unknown)?)
    }

    /// What an index was before FT.ALTER, until its backfill is complete.
    pub(crate) fn former(
        &self,
        catalog: &Catalog,
        namespace: u32,
        name: &str,
    ) -> Result<Option<Arc<Listed>>, CommandError> {
        former(catalog, namespace, name).map(|bytes| self.decoded(name, bytes)).transpose()
    }

    fn decoded(&self, name: &str, bytes: &[u8]) -> Result<Arc<Listed>, CommandError> {
        let is_same = |it: &&Arc<Listed>| it.name == name && it.definition.encoded() == bytes;
        if let Some(found) = self.0.lock().iter().find(is_same) {
            return Ok(Arc::clone(found));
        }
        let index = Arc::new(Listed::decode(name, bytes)?);
        let mut recent = self.0.lock();
        recent.truncate(MAX_RECENT - 1);
        recent.push_front(Arc::clone(&index));
        Ok(index)
    }
}

/// How the clients of this server have searched each index, by its namespace and name.
#[derive(Default)]
pub(crate) struct Uses(Mutex<BTreeMap<(u32, String), Usage>>);

impl Uses {
    pub(crate) fn add(&self, namespace: u32, index: &Listed, search: &Search) {
        let key = (namespace, index.name.clone());
        self.0.lock().entry(key).or_default().add(search);
    }

    pub(crate) fn of(&self, namespace: u32, index: &Listed) -> Usage {
        self.0.lock().get(&(namespace, index.name.clone())).copied().unwrap_or_default()
    }

    /// Forgets the indexes that were dropped.
    pub(crate) fn follow(&self, catalog: &Catalog) {
        self.0
            .lock()
            .retain(|(namespace, name), _| catalog.get(*namespace, INDEXES, name).is_some());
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

/// The namespace, name and definition of every index. One that is being altered comes twice.
pub(crate) fn all(catalog: &Catalog) -> impl Iterator<Item = (u32, &str, &Bytes)> {
    let of = move |namespace| {
        catalog.entries(namespace, INDEXES).flat_map(move |(name, current)| {
            let kept = former(catalog, namespace, name).into_iter().chain([current]);
            kept.map(move |definition| (namespace, name, definition))
        })
    };
    catalog.namespaces().flat_map(of)
}

/// The former definition of an index. A restore may have replaced the index by an unrelated one.
fn former<'c>(catalog: &'c Catalog, namespace: u32, name: &str) -> Option<&'c Bytes> {
    let former = catalog.get(namespace, FORMER_INDEXES, name)?;
    let current = catalog.get(namespace, INDEXES, name)?;
    (current.starts_with(former) && current != former).then_some(former)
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

/// Adds the fields of FT.ALTER to an index, and returns what it is now. If an earlier change is
/// still in progress, its former definition goes on serving, unless this one `is_backfilled`.
pub(crate) fn alter(
    catalog: &mut Catalog,
    namespace: u32,
    index: &Listed,
    words: &[Bytes],
    is_backfilled: bool,
) -> Result<Listed, CommandError> {
    let stored = index.stored_in(catalog, namespace)?;
    let altered = Definition::decode(&stored).and_then(|it| it.altered(words)).map_err(refusal)?;
    let can_serve = is_backfilled && stored == index.definition.encoded();
    if can_serve || former(catalog, namespace, &index.name).is_none() {
        catalog.insert(namespace, FORMER_INDEXES, &index.name, stored);
    }
    catalog.insert(namespace, INDEXES, &index.name, altered.encoded().to_vec());
    Listed::decode(&index.name, altered.encoded())
}

/// Drops the former definition of an index that is backfilled, unless it was altered again.
pub(crate) fn retire_former(catalog: &mut Catalog, namespace: u32, index: &Listed) {
    let stored = catalog.get(namespace, INDEXES, &index.name);
    if stored.is_some_and(|stored| **stored == *index.definition.encoded()) {
        catalog.remove(namespace, FORMER_INDEXES, &index.name);
    }
}

/// Removes an index with its aliases.
pub(crate) fn remove(
    catalog: &mut Catalog,
    namespace: u32,
    index: &Listed,
) -> Result<(), CommandError> {
    index.stored_in(catalog, namespace)?;
    for alias in aliases::of(catalog, namespace, &index.name) {
        catalog.remove(namespace, ALIASES, &alias);
    }
    catalog.remove(namespace, FORMER_INDEXES, &index.name);
    catalog.remove(namespace, INDEXES, &index.name);
    Ok(())
}

/// Removes all indexes of a namespace, with their aliases.
pub(crate) fn clear(catalog: &mut Catalog, namespace: u32) {
    for section in [INDEXES, FORMER_INDEXES, ALIASES] {
        catalog.clear(namespace, section);
    }
}

pub(crate) fn unknown() -> CommandError {
    CommandError::custom(UNKNOWN)
}

/// The reply to an error of the search crate.
pub(crate) fn refusal(error: neokv_search::Error) -> CommandError {
    CommandError::custom(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_leaves_as_many_indexes_as_it_takes() {
        let definition = Definition::parse(&["SCHEMA", "t", "TAG"].map(Bytes::from)).unwrap();
        let mut catalog = Catalog::default();
        let mut fill = |namespace| {
            let fits = |number: &usize| {
                add(&mut catalog, (namespace, &number.to_string()), &definition).is_ok()
            };
            (0..).take_while(fits).count()
        };
        assert_eq!([7, 8, 0].map(&mut fill), [2048, 1024, 1024]);
    }
}
