//! The other names of search indexes in the catalog.
//!
//! An alias names an index, never another alias. No index has the name of an alias.

use neokv_encoding::catalog::{ALIASES, Catalog, INDEXES};

use crate::error::CommandError;

/// The name of the index that a name or an alias stands for.
pub(crate) fn resolve<'a>(catalog: &'a Catalog, namespace: u32, name: &'a str) -> &'a str {
    // A restore into a cluster that has aliases may bring an index with the name of one.
    if catalog.get(namespace, INDEXES, name).is_some() {
        return name;
    }
    target(catalog, namespace, name).unwrap_or(name)
}

/// The name of the index that has this alias.
pub(crate) fn target<'c>(catalog: &'c Catalog, namespace: u32, alias: &str) -> Option<&'c str> {
    str::from_utf8(catalog.get(namespace, ALIASES, alias)?).ok()
}

/// The aliases of an index, in order.
pub(crate) fn of(catalog: &Catalog, namespace: u32, index: &str) -> Vec<String> {
    let own = catalog.entries(namespace, ALIASES).filter(|(_, target)| **target == index);
    own.map(|(alias, _)| alias.to_owned()).collect()
}

/// Refuses a name for a new index that would hide an alias.
pub(crate) fn check_unused(
    catalog: &Catalog,
    namespace: u32,
    name: &str,
) -> Result<(), CommandError> {
    match target(catalog, namespace, name) {
        Some(_) => Err(CommandError::custom("ERR an alias has this name; see FT.ALIASDEL")),
        None => Ok(()),
    }
}

pub(crate) fn add(
    catalog: &mut Catalog,
    namespace: u32,
    alias: &str,
    index: &str,
) -> Result<(), CommandError> {
    if catalog.get(namespace, INDEXES, index).is_none() {
        return Err(CommandError::custom("Unknown index name (or name is an alias itself)"));
    } else if catalog.get(namespace, INDEXES, alias).is_some() {
        return Err(CommandError::custom("Alias conflicts with an existing index name"));
    } else if target(catalog, namespace, alias).is_some() {
        return Err(CommandError::custom("Alias already exists"));
    }
    catalog.insert(namespace, ALIASES, alias, index.to_owned());
    Ok(())
}

/// Removes an alias. Returns the name of its index, if there was such an alias.
pub(crate) fn remove(catalog: &mut Catalog, namespace: u32, alias: &str) -> Option<String> {
    let index = target(catalog, namespace, alias)?.to_owned();
    catalog.remove(namespace, ALIASES, alias);
    Some(index)
}
