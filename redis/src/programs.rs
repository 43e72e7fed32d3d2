//! The two programs, from their command line to their exit code.
//!
//! They are here and not in `bin` because a future is compiled in the crate that polls it: each
//! program would compile the whole server again. [`launch`] tells how a process starts and exits.

pub(crate) mod launch;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use neokv_meta::observe::{health, systemd};
use neokv_meta::owner::Owner;

use crate::cluster::{Membership, protection};
use crate::config::{DamagedLog, Program, Settings};
use crate::node::flags::Flags;
use crate::node::{Deployment, Directory, Node, NodeError};
use crate::process::memory_limit::restart_to_spare_address_space;

/// How long a stop may wait until other stores lead the Regions that this one leads.
const HAND_OVER: Duration = Duration::from_secs(10);

/// Runs `neokv`, the standalone server.
#[must_use]
pub fn neokv() -> ExitCode {
    restart_to_spare_address_space();
    launch::run(Program::Neokv, serve_standalone)
}

/// Runs `neostore`, one store of a cluster.
///
/// ```text
/// directory ─▶ join the cluster ─▶ node, without clients ─▶ store port, heartbeats to meta
///           ─▶ namespaces are known ─▶ client port ─▶ NEOKV_READY
/// signal    ─▶ leader transfer ─▶ heartbeats stop ─▶ clients are closed ─▶ exit
/// ```
#[must_use]
pub fn neostore() -> ExitCode {
    restart_to_spare_address_space();
    launch::run(Program::Neostore, serve_in_cluster)
}

/// Serves until a signal asks for a clean stop, or a Region cannot go on: a part of the keyspace
/// would be missing.
async fn serve_standalone(settings: Settings) -> Result<(), NodeError> {
    let deployment = Deployment::standalone(settings.config.initial_regions);
    let mut node = Node::open(settings, deployment).await?;
    let outcome = launch::serve_until_stopped(&mut node, Node::failed).await;
    let services = Arc::clone(&node.context().services);
    node.stop().await;
    outcome?;
    match services.admin.saves.is_due_at_stop.load(Ordering::Relaxed) {
        true => Err(NodeError::NotSaved),
        false => Ok(()),
    }
}

/// [`serve_in_cluster`], compiled in this crate and not in the caller's.
#[inline(never)]
pub fn serve_in_cluster_boxed(settings: Settings) -> BoxFuture<'static, Result<(), NodeError>> {
    Box::pin(serve_in_cluster(settings))
}

/// Serves until a signal asks for a clean stop, or the directory is found stale. A Region that has
/// failed is no reason to end: the others have replicas of it.
pub(crate) async fn serve_in_cluster(mut settings: Settings) -> Result<(), NodeError> {
    // A store that has lost synced writes is stale by definition, so that needs both options.
    if !settings.config.trust_directory {
        settings.config.damaged_log = DamagedLog::Refuse;
    }
    protection::check(&settings.config)?;
    Directory::check_owner(&settings.config, Owner::Store).await?;
    let directory = Directory::open(&settings.config).await?;
    let flags = Flags::of_store(directory.engine(), &settings, directory.identity().is_none())?;
    health::starting("joining the cluster through the meta servers");
    let membership = Membership::join(&mut settings.config, &directory).await?;
    let mut node = Node::open_in(directory, settings, membership.deployment()).await?;
    let link = match membership.begin(&node).await {
        Ok(link) => link,
        Err(error) => {
            node.stop().await;
            return Err(error);
        }
    };
    let ready = async {
        systemd::waiting_for_cluster(link.ready()).await;
        flags.settle(node.context()).await
    };
    let outcome = tokio::select! {
        outcome = ready => outcome,
        why = node.found_stale() => Err(NodeError::Stale { why }),
    };
    let stale = async |node: &Node| NodeError::FoundStale { why: node.found_stale().await };
    let outcome = match outcome {
        Ok(()) => launch::serve_until_stopped(&mut node, stale).await,
        refused => refused,
    };
    // While clients are still served: they are told who leads now.
    let regions = node.context().store.hand_over_leaderships(HAND_OVER).await;
    if regions > 0 {
        tracing::warn!(
            regions,
            "leader transfer incomplete at shutdown; the remaining Regions will hold elections"
        );
    }
    let connections = link.stop().await;
    node.stop().await;
    connections.close().await;
    outcome
}
