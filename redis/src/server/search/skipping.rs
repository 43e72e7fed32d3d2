//! FT.CREATE with SKIPINITIALSCAN: an index that starts empty.
//!
//! The index gets its rows before it enters the catalog, and no pass runs in between. So it has
//! every write of a client that knows of it. If the command fails, the next pass drops rows that
//! the catalog does not name.
//!
//! No key says when it was last written, so whatever builds the index again takes all keys. A
//! replica may do that at any time, and replicas must agree: only a standalone server skips keys.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use neokv_encoding::audit::Actor;
use neokv_encoding::catalog::Catalog;
use neokv_resp::Reply;
use neokv_search::{Batch, Definition, Index, Result};

use super::source::IndexRows;
use super::{definitions, indexer};
use crate::catalog::indexes::{Listed, refusal};
use crate::command::{CommandResult, catalog};
use crate::error::CommandError;
use crate::server::Context;
use crate::state::search::Open;

const NOT_ALONE: &str = "ERR SKIPINITIALSCAN is supported only on a standalone server, because \
    every new replica indexes all keys; leave it out, or give new documents a prefix of their own";

/// Runs the command.
pub(super) async fn create(
    context: &Arc<Context>,
    actor: Actor,
    index: Arc<Listed>,
) -> CommandResult {
    if !context.store.config().stands_alone {
        return Err(CommandError::custom(NOT_ALONE));
    }
    let owner = actor.namespace.unwrap_or_default();
    // Earlier writes leave the queue, and the rows of a dropped namesake go.
    indexer::view(context, None).await.map_err(refusal)?;
    let shared = &context.services.indexes;
    let mut indexer = shared.indexer.lock().await;
    // Put back only at the end, so that the next pass reads the rows again after a failure.
    let open = Open::follow_catalog(context, indexer.open.take()).map_err(refusal)?;
    let open = with_empty_index(context, open, owner, &index).map_err(refusal)?;
    let edit = move |it: &mut Catalog| index.add_to(it, owner);
    let created = catalog::audited(&**context, actor, edit).await;
    indexer.open = created.is_ok().then_some(open);
    shared.wake.notify_one();
    created?;
    Ok(Reply::Ok)
}

fn with_empty_index(context: &Context, open: Open, owner: u32, index: &Listed) -> Result<Open> {
    let id = (context.services.databases.stored(owner, 0), index.number);
    let rows = IndexRows(&context.engine);
    let batch = Batch::new(&rows);
    let mut indexes = BTreeMap::clone(&open.indexes);
    // If the index exists, it keeps its documents, and the catalog refuses the command.
    if let Entry::Vacant(place) = indexes.entry(id) {
        let definition = Definition::decode(index.definition.encoded())?;
        let cache = &context.services.indexes.cache;
        place.insert(Arc::new(Index::create_empty(id, definition, cache, &batch)));
    }
    definitions::store(context, &indexes, &batch)?;
    Ok(Open { indexes: Arc::new(indexes), ..open })
}
