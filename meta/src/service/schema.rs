//! The namespaces, for stores, and whether a restore keeps clients out of them.

use neokv_encoding::catalog;
use neokv_encoding::meta::Name;

use crate::api;
use crate::decide::restore;
use crate::records::Records;

/// All namespaces, unless a store has them as they are.
pub(super) fn news(records: &Records, known: &str) -> Option<api::Namespaces> {
    let restoring = restore::current(records).map(|it| it.backup.clone()).unwrap_or_default();
    let version = version(records) + &restoring;
    if version == known {
        return None;
    }
    let namespaces = records.namespaces();
    let namespaces = namespaces
        .map(|(id, namespace)| api::KnownNamespace { id, namespace: Some(namespace.clone()) });
    let catalog_version = records.catalog().map_or(0, |catalog| catalog.version);
    Some(api::Namespaces { version, namespaces: namespaces.collect(), restoring, catalog_version })
}

/// What tells the namespaces of two instants apart: how many there are, and the newest revision.
/// Who removes one makes them fewer, and any other change is newer. The catalog counts as one of
/// them, which tells a store when to read it again.
fn version(records: &Records) -> String {
    let counts = |name: &Name| matches!(*name, Name::Namespace(_) | catalog::RECORD);
    let namespaces = records.records().filter(|(name, _)| counts(name));
    let (count, newest) = namespaces
        .fold((0u64, 0), |(count, newest), (_, stored)| (count + 1, stored.revision.max(newest)));
    format!("{count}-{newest}")
}
