//! Makes the indexes of this store those of the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_encoding::family::Family;
use neokv_engine::{Durability, Engine};
use neokv_search::{Batch, Definition, Error, Index, Result};

use super::source::{self, IndexRows, storage};
use crate::catalog::indexes;
use crate::server::Context;
use crate::state::search::{IndexId, IndexMap, Open};

impl Open {
    /// Whether neither the catalog nor the order of the databases has changed since.
    pub(super) fn is_current(&self, context: &Context) -> bool {
        Arc::ptr_eq(&self.catalog, &context.schema.catalog().current())
            && self.order == context.services.databases.swapped_order()
    }

    /// Opens, creates and drops indexes. `before` has those that are open already.
    pub(super) fn follow_catalog(context: &Context, before: Option<Open>) -> Result<Open> {
        let (engine, databases) = (&context.engine, &context.services.databases);
        // An empty catalog in its place would drop every index.
        let unknown = || Error::Storage("this store has not received the catalog yet".into());
        let catalog = context.schema.catalog().known().ok_or_else(unknown)?;
        let (order, mut wanted) = (databases.swapped_order(), BTreeMap::new());
        for (namespace, name, bytes) in indexes::all(&catalog) {
            wanted.insert((databases.stored(namespace, 0), indexes::number(name, bytes)), bytes);
        }
        let old = match before {
            Some(before) => before.indexes,
            None => open_stored(context)?,
        };
        let indexes = match old.keys().eq(wanted.keys()) && !old.is_empty() {
            true => old,
            false => replace(context, &old, &wanted)?,
        };
        if indexes.is_empty() {
            context.changed_keys.forget_changes(engine, &engine.snapshot()).map_err(storage)?;
        }
        Ok(Open { indexes, catalog: Arc::clone(&catalog), order })
    }
}

/// The order matters after a crash: an index that has rows must have its keys followed.
fn replace(
    context: &Context,
    old: &IndexMap,
    wanted: &BTreeMap<IndexId, &bytes::Bytes>,
) -> Result<IndexMap> {
    let (engine, mut indexes) = (&context.engine, BTreeMap::new());
    for (id, index) in old.iter() {
        match wanted.contains_key(id) {
            true => drop(indexes.insert(*id, Arc::clone(index))),
            false => drop_rows(engine, *id)?,
        }
    }
    let rows = IndexRows(engine);
    let batch = Batch::new(&rows);
    for (id, bytes) in wanted.iter().filter(|(id, _)| !old.contains_key(id)) {
        // A later release may have created it. Its searches get the same error.
        let Ok(definition) = Definition::decode(bytes) else { continue };
        let cache = &context.services.indexes.cache;
        indexes.insert(*id, Arc::new(Index::create(*id, definition, cache, &batch)));
    }
    store(context, &indexes, &batch)?;
    Ok(Arc::new(indexes))
}

/// Follows the keys of these indexes, and then writes the first rows of the new ones.
pub(super) fn store(
    context: &Context,
    indexes: &BTreeMap<IndexId, Arc<Index>>,
    batch: &Batch<'_>,
) -> Result<()> {
    let prefixes = indexes.iter().flat_map(|((namespace, _), index)| {
        index.definition().prefixes().iter().map(|prefix| (*namespace, prefix.to_vec()))
    });
    context.changed_keys.follow(&context.engine, prefixes.collect()).map_err(storage)?;
    source::write(&context.engine, batch)
}

fn open_stored(context: &Context) -> Result<IndexMap> {
    let (rows, mut indexes) = (IndexRows(&context.engine), BTreeMap::new());
    for id in Index::list(&rows)? {
        match Index::open(id, &context.services.indexes.cache, &rows) {
            Ok(index) => drop(indexes.insert(id, Arc::new(index))),
            Err(error @ Error::Storage(_)) => return Err(error),
            Err(error) => discard(&context.engine, id, &error)?,
        }
    }
    Ok(Arc::new(indexes))
}

/// Deletes the rows of a corrupt index. The next pass creates it again.
pub(super) fn discard(engine: &Engine, id: IndexId, error: &Error) -> Result<()> {
    tracing::error!(namespace = id.0, index = id.1, %error, "rebuilding a corrupt search index");
    drop_rows(engine, id)
}

fn drop_rows(engine: &Engine, id: IndexId) -> Result<()> {
    let (mut batch, rows) = (engine.log_batch(), Index::row_range(id));
    batch.delete_range(Family::Default, rows.start, rows.end);
    engine.write_log(batch, Durability::Buffered).map_err(storage)
}
