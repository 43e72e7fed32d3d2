//! FT.ALTER: the former schema serves searches until the new one is backfilled.
//!
//! 1. [`start`] stores the new definition beside the former one. Every store keeps rows for both.
//! 2. Once every reachable replica has its backfill, the former definition leaves the catalog, and
//!    the stores drop its rows.
//!
//! The command takes the second step itself if the index is small. Otherwise the store that leads
//! the first slot does, in [`run`]. The catalog is all the state, so a restart loses nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::audit::Actor;
use neokv_encoding::catalog::{Catalog, FORMER_INDEXES, INDEXES};
use neokv_resp::Reply;
use neokv_search::Part;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::coordinator::ask_every_replica;
use crate::catalog::Until;
use crate::catalog::indexes::{self, Listed};
use crate::command::{CommandResult, catalog};
use crate::peers::rpc::SearchPart;
use crate::peers::rpc::search_part::Kind;
use crate::server::Context;

/// How often the command checks the backfill while it waits.
const COMMAND_INTERVAL: Duration = Duration::from_millis(20);

/// How often the backfills are checked afterwards.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs FT.ALTER.
pub(super) async fn start(
    context: &Arc<Context>,
    actor: Actor,
    index: Arc<Listed>,
    words: Vec<Bytes>,
) -> CommandResult {
    let owner = actor.namespace.unwrap_or_default();
    let patience = context.settings.config.write_timeout / 4;
    let can_serve = is_backfilled(context, owner, &index, Instant::now() + patience).await;
    let edit = move |it: &mut Catalog| indexes::alter(it, owner, &index, &words, can_serve);
    let altered = Arc::new(catalog::audited(&**context, actor, edit).await?);
    let end = Instant::now() + patience;
    while Instant::now() < end && is_pending(context, owner, &altered) {
        if is_backfilled(context, owner, &altered, end).await {
            retire_former(context, owner, altered).await;
            break;
        }
        sleep(COMMAND_INTERVAL).await;
    }
    Ok(Reply::Ok)
}

fn is_pending(context: &Context, owner: u32, index: &Listed) -> bool {
    let catalog = context.schema.catalog().current();
    index.is_in(&catalog, owner) && catalog.get(owner, FORMER_INDEXES, &index.name).is_some()
}

/// Completes alterations until `stop` changes or its sender is gone.
pub(super) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    while timeout(INTERVAL, stop.changed()).await.is_err() {
        tokio::select! {
            biased;
            _ = stop.changed() => return,
            () = complete_all(&context) => {}
        }
    }
}

async fn complete_all(context: &Arc<Context>) {
    let catalog = context.schema.catalog().current();
    let is_responsible = || context.topology.region_of_slot(0).is_some_and(|it| it.is_led_here);
    for owner in Vec::from_iter(catalog.namespaces()) {
        for (name, _) in Vec::from_iter(catalog.entries(owner, FORMER_INDEXES)) {
            let stored = catalog.get(owner, INDEXES, name).filter(|_| is_responsible());
            let Some(Ok(index)) = stored.map(|bytes| Listed::decode(name, bytes)) else { continue };
            let end = Instant::now() + context.settings.config.write_timeout;
            if is_backfilled(context, owner, &index, end).await {
                retire_former(context, owner, Arc::new(index)).await;
            }
        }
    }
}

/// Whether every reachable replica can serve an index. False if that is not known by the `end`.
async fn is_backfilled(context: &Arc<Context>, owner: u32, index: &Listed, end: Instant) -> bool {
    let request = SearchPart {
        namespace: context.services.databases.stored(owner, 0),
        index: index.number,
        kind: Kind::Info.into(),
        ..SearchPart::default()
    };
    let parts = ask_every_replica(context, request, end).await;
    parts.is_some_and(|parts| parts.iter().all(Part::is_backfilled))
}

async fn retire_former(context: &Context, owner: u32, index: Arc<Listed>) {
    let edit = move |it: &mut Catalog| {
        indexes::retire_former(it, owner, &index);
        Ok(())
    };
    if let Err(error) = catalog::changing(context, Until::Binding, edit).await {
        tracing::warn!(%error, "failed to drop the former schema of an altered index; will retry");
    }
}
