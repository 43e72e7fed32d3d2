//! SWAPDB, which holds up all clients while it changes what their database numbers mean.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::slot::SlotRange;
use neokv_resp::Reply;

use crate::access::schema::OPEN_NAMESPACE;
use crate::command::{Args, CommandResult, admin};
use crate::error::CommandError;
use crate::server::connection::link::Link;
use crate::session::Session;

/// How long SWAPDB holds up all clients while it waits for the commands under way.
const SWAP_WAIT: Duration = Duration::from_secs(3);

const STILL_BUSY: &str = "TRYAGAIN SWAPDB timed out waiting for the commands of other clients";

const JOURNALED: &str = "ERR SWAPDB is not allowed while the change journal is on";

/// Runs the SWAPDB in `args`.
pub(crate) async fn swap_databases(link: &Link, session: &Session, args: &Args) -> CommandResult {
    let context = &link.context;
    if context.cluster_mode {
        return Err(CommandError::custom("ERR SWAPDB is not allowed in cluster mode"));
    }
    // There is one order for all namespaces, in a file of this node.
    if !context.store.config().stands_alone || session.namespace() != OPEN_NAMESPACE {
        return Err(CommandError::custom(admin::NOT_ALONE));
    }
    let indexes = admin::swapped(args)?;
    if matches!(indexes, [first, second] if first == second) {
        return Ok(Reply::Ok);
    }
    link.client.end_work();
    let outcome = match context.services.gate.close(&context.clients, SWAP_WAIT).await {
        None => Err(CommandError::custom(STILL_BUSY)),
        // It bypasses the log. CONFIG SET is a command too, so it has ended by now.
        Some(_) if context.services.feed().is_enabled() => Err(CommandError::custom(JOURNALED)),
        Some(_closed) => {
            let databases = Arc::clone(&context.services.databases);
            let dir = context.engine.dir().to_path_buf();
            let swapped = neokv_raftstore::spawn_blocking(move || databases.swap(&dir, indexes));
            let swapped = swapped.await.unwrap_or_else(|error| Err(error.into()));
            context.evaluator.interests().reset();
            context.services.indexes.wake.notify_one();
            context.services.tracking().lose(SlotRange::ALL);
            swapped.map(|()| Reply::Ok).map_err(|error| {
                tracing::error!(%error, "failed to save the order of the databases");
                CommandError::custom(format!("ERR outcome unknown: SWAPDB failed: {error}"))
            })
        }
    };
    link.begin_work().await;
    outcome
}
