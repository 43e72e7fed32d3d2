//! Deleting the documents of an index, for FT.DROPINDEX with DD.
//!
//! Taking a document out of an index costs several times more than deleting its key. So the keys
//! are listed first, and deleted once the index is dropped. Only those that do not fit into memory
//! go before that.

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
use crate::command::table;
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::peers::rpc::SearchPart;
use crate::peers::rpc::search_part::Kind;
use crate::process::budget::Reservation;
use crate::server::Context;
use crate::server::leader::unattended::Unattended;
use crate::server::remote::Origin;
use crate::state::search::IndexId;

/// The memory that listed keys may take.
const MAX_LISTED_BYTES: usize = 256 << 20;

/// The keys of an index that are still to be deleted.
pub(super) struct Documents {
    context: Arc<Context>,
    /// The stored namespace.
    namespace: u32,
    keys: Vec<Bytes>,
    memory: Reservation,
}

impl Documents {
    /// Lists them, and deletes those that do not fit. After an error the index has the others.
    pub(super) async fn list(
        context: &Arc<Context>,
        index: IndexId,
    ) -> Result<Documents, CommandError> {
        let (namespace, _) = index;
        let owner = context.services.databases.owner(namespace);
        let memory = context.clients.budget.reservation(owner);
        let mut listed =
            Documents { context: Arc::clone(context), namespace, keys: vec![], memory };
        let mut bytes = 0;
        let mut after = None;
        loop {
            let page = page(context, index, after).await?;
            let is_last = page.len() < KEYS_PER_PAGE;
            after = page.last().cloned();
            bytes += page.iter().map(|key| 2 * size_of::<Bytes>() + key.len()).sum::<usize>();
            listed.keys.extend(page);
            if is_last {
                return Ok(listed);
            }
            if bytes > MAX_LISTED_BYTES || listed.memory.try_resize(bytes).is_err() {
                listed.delete().await?;
                bytes = 0;
            }
        }
    }

    /// Deletes the listed keys.
    pub(super) async fn delete(&mut self) -> Result<(), CommandError> {
        let keys = std::mem::take(&mut self.keys);
        for page in keys.chunks(KEYS_PER_PAGE) {
            for reply in join_all(page.iter().map(|key| self.delete_key(key))).await {
                if let Reply::Error(text) = reply {
                    return Err(CommandError::Custom(text));
                }
            }
        }
        Ok(())
    }

    async fn delete_key(&self, key: &Bytes) -> Reply {
        let namespace = self.namespace;
        let args = vec!["del".into(), key.clone()];
        let Some(command) = table::find_logged(&args) else { return CommandError::Syntax.reply() };
        let write = Unattended {
            context: &self.context,
            origin: Origin::direct(namespace, Protocol::Resp2),
            slot: slot_of(key),
            command: LogCommand::Client { namespace, command, args },
            is_essential: false,
        };
        write.run().await
    }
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
