//! Builds the rank indexes that queries on this node have asked for.
//!
//! One step is in progress at a time, and the sets take turns, so clients' writes get their place
//! between any two steps. Any other store sends its steps to the leader, like any forwarded write.
//! A step that fails ends the build until the next slow query.

use std::sync::Arc;
use std::time::Duration;

use neokv_commands::command::zset::build_step;
use neokv_encoding::key::UserKey;
use neokv_resp::{Protocol, Reply};
use tokio::sync::watch;

use crate::command::table;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::leader::unattended::Unattended;
use crate::server::remote::Origin;

/// Longest wait for one step, so that a Region without a quorum does not delay the others.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        _ = stop.changed() => {}
        () = build(&context) => {}
    }
}

async fn build(context: &Arc<Context>) {
    let queue = context.evaluator.index_queue();
    loop {
        let key = queue.next().await;
        let reply = tokio::time::timeout(STEP_TIMEOUT, step(context, key)).await;
        queue.end_turn(matches!(reply, Ok(Some(Reply::Integer(1)))));
    }
}

/// Proposes one step, and returns its reply.
async fn step(context: &Arc<Context>, key: UserKey) -> Option<Reply> {
    let UserKey { slot, namespace, key } = key;
    let args = build_step(key);
    let command = table::find_logged(&args)?;
    let command = LogCommand::Client { namespace, command, args };
    let origin = Origin::direct(namespace, Protocol::Resp2);
    let reply = Unattended { context, origin, slot, command }.run().await;
    if let Reply::Error(error) = &reply {
        tracing::debug!(slot, %error, "failed to extend a rank index");
    }
    Some(reply)
}
