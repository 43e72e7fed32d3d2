//! Deleting the documents of an index, for FT.DROPINDEX with DD.
//!
//! Taking a document out of an index costs several times more than deleting its key. So the keys
//! are listed first, and this store does not update the index while they are deleted. It marks all
//! slots stale instead: after an error or a crash, a backfill finds the documents that are left.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_encoding::slot::slot_of;
use neokv_resp::{Protocol, Reply};
use neokv_search::Part;
use tokio::time::Instant;

use super::coordinator::collect;
use super::part::KEYS_PER_PAGE;
use crate::catalog::indexes::Listed;
use crate::command::table;
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::peers::rpc::SearchPart;
use crate::peers::rpc::search_part::Kind;
use crate::server::Context;
use crate::server::leader::unattended::Unattended;
use crate::server::remote::Origin;
use crate::state::search::IndexId;

/// The memory that listed keys may take.
const MAX_LISTED_BYTES: usize = 256 << 20;

/// Deletes them all. After an error the index has the others.
pub(super) async fn delete_all(
    context: &Arc<Context>,
    namespace: u32,
    listed: &Listed,
) -> Result<(), CommandError> {
    let index = (namespace, listed.number);
    let mut memory =
        context.clients.budget.reservation(context.services.databases.owner(namespace));
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut after = None;
    loop {
        let page = page(context, index, after).await?;
        let is_last = page.len() < KEYS_PER_PAGE;
        after = page.last().cloned();
        bytes += page.iter().map(|key| 2 * size_of::<Bytes>() + key.len()).sum::<usize>();
        keys.extend(page);
        if is_last {
            break;
        }
        // The index must list the later keys, so it stays current while these go.
        if bytes > MAX_LISTED_BYTES || memory.try_resize(bytes).is_err() {
            delete(context, namespace, std::mem::take(&mut keys)).await?;
            bytes = 0;
        }
    }
    // After a failure a neglected index is backfilled, and a retry would delete skipped keys too.
    let may_neglect = !listed.definition.skips_initial_scan();
    let _neglect = may_neglect.then(|| context.services.indexes.neglect(index));
    delete(context, namespace, keys).await
}

async fn delete(
    context: &Arc<Context>,
    namespace: u32,
    keys: Vec<Bytes>,
) -> Result<(), CommandError> {
    for page in keys.chunks(KEYS_PER_PAGE) {
        for reply in join_all(page.iter().map(|key| delete_key(context, namespace, key))).await {
            if let Reply::Error(text) = reply {
                return Err(CommandError::Custom(text));
            }
        }
    }
    Ok(())
}

async fn delete_key(context: &Arc<Context>, namespace: u32, key: &Bytes) -> Reply {
    let args = vec!["del".into(), key.clone()];
    let Some(command) = table::find_logged(&args) else { return CommandError::Syntax.reply() };
    let write = Unattended {
        context,
        origin: Origin::direct(namespace, Protocol::Resp2),
        slot: slot_of(key),
        command: LogCommand::Client { namespace, command, args },
    };
    write.run().await
}

/// The first keys of an index, or those `after` one, in order.
async fn page(
    context: &Arc<Context>,
    (namespace, index): IndexId,
    after: Option<Bytes>,
) -> Result<Vec<Bytes>, CommandError> {
    let words = Vec::from_iter(after);
    let kind = Kind::Keys.into();
    let request = SearchPart { namespace, index, kind, words, ..SearchPart::default() };
    let end = Instant::now() + context.settings.config.write_timeout;
    let parts = collect(context, request, false, end).await?;
    // Beyond one page, a store may have keys that it has not listed yet.
    let keys = BTreeSet::from_iter(parts.iter().flat_map(Part::keys));
    Ok(keys.into_iter().take(KEYS_PER_PAGE).cloned().collect())
}
