//! Builds the rank indexes that queries on this node have asked for.
//!
//! One step is in progress at a time, and the sets take turns, so clients' writes get their place
//! between any two steps. Any other store sends its steps to the leader, like any forwarded write.
//! A step that fails ends the build until the next slow query.

use std::sync::Arc;
use std::time::Duration;

use neokv_commands::command::zset::build_step;
use neokv_encoding::key::UserKey;
use neokv_raftstore::Done;
use neokv_resp::{Protocol, Reply};
use tokio::sync::watch;

use crate::command::table;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::destination::Replica;
use crate::server::routing::{RouteWait, leader_of_slot};
use crate::server::spanning::waits;

/// Longest wait for one step, so that a Region without a quorum does not delay the others.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        _ = stop.changed() => {}
        () = build(&context) => {}
    }
}

async fn build(context: &Context) {
    let queue = context.evaluator.index_queue();
    loop {
        let key = queue.next().await;
        let reply = tokio::time::timeout(STEP_TIMEOUT, step(context, key)).await;
        queue.end_turn(matches!(reply, Ok(Some(Reply::Integer(1)))));
    }
}

/// Proposes one step, and returns its reply.
async fn step(context: &Context, key: UserKey) -> Option<Reply> {
    let UserKey { slot, namespace, key } = key;
    let args = build_step(key);
    let command = table::find_logged(&args).filter(|it| it.check_level(context.level()).is_ok())?;
    let write = LogCommand::Client { namespace, command, args };
    let mut wait = RouteWait::default();
    loop {
        match propose(context, (slot, namespace), write.clone()).await? {
            Done::Reply(reply) => return Some(reply),
            // It has met a lock, or its Region has changed.
            Done::Misrouted { .. } => wait.pause().await.then_some(())?,
        }
    }
}

async fn propose(
    context: &Context,
    (slot, namespace): (u16, u32),
    write: LogCommand,
) -> Option<Done<LogCommand, Reply>> {
    let destination = leader_of_slot(context, slot).ok()?;
    let _claims = match &destination.replica {
        Replica::Here(region) => {
            context.admit(region.id(), &write).ok()?;
            Some(waits::before_request(context, region, Some(&write)).await.ok()?)
        }
        // That store does both itself.
        Replica::There(_) => None,
    };
    let origin =
        Origin { namespace, protocol: Protocol::Resp2, is_proxied: false, is_readonly: false };
    let outcome = destination.propose_some(vec![write], origin).await;
    let mut progress = outcome
        .inspect_err(|error| tracing::debug!(slot, %error, "failed to extend a rank index"))
        .ok()?;
    progress.done.pop()
}
