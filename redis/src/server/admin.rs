//! What [`crate::admin`] asks of a connection: to record, to wait, and to swap databases.
//!
//! The slow log and MONITOR show only the default namespace, whose clients read them. The keys and
//! values of other namespaces are not theirs to see.

use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_resp::Reply;

use super::exchange::Exchange;
use super::link::{CloseReason, Interrupt};
use crate::admin::words::{Excerpt, monitor_line};
use crate::command::declare::Flag;
use crate::command::{Command, CommandResult, admin, table};
use crate::error::CommandError;
use crate::schema::OPEN_NAMESPACE;

/// How long SWAPDB holds up all clients while it waits for the commands under way.
const SWAP_WAIT: Duration = Duration::from_secs(3);

const STILL_BUSY: &str = "TRYAGAIN SWAPDB timed out waiting for the commands of other clients";

impl Exchange {
    /// Waits for a SWAPDB that is under way, and keeps the next one from starting.
    #[inline]
    pub(super) async fn begin_work(&mut self) {
        self.context.services.admin.gate.enter(&self.link.client).await;
    }

    /// Adds the command in `args` to the slow log.
    #[cold]
    pub(super) fn record_slow(&self, time: Duration) {
        if table::find(&self.args).is_ok_and(|(_, command)| !command.has(Flag::SkipSlowlog)) {
            let mut excerpt = Excerpt::default();
            excerpt.keep(&self.args);
            self.record_excerpt(&excerpt, time);
        }
    }

    /// Adds an entry to the slow log.
    #[cold]
    pub(super) fn record_excerpt(&self, excerpt: &Excerpt, time: Duration) {
        if self.session.namespace() == OPEN_NAMESPACE {
            self.context.services.admin.slow_log.record(&self.link.client, time, excerpt.words());
        }
    }

    /// Shows the command in `args` to the clients that have sent MONITOR.
    #[cold]
    pub(super) fn show_to_monitors(&self, command: &Command) {
        if !command.has(Flag::Admin) && self.session.namespace() == OPEN_NAMESPACE {
            let client = &self.link.client;
            let line = monitor_line(self.session.database(), client.peer, &self.args);
            self.context.services.pubsub.show_to_monitors(client.id, line);
        }
    }

    /// Whether CLIENT PAUSE WRITE holds a command back.
    pub(super) fn counts_as_write(&self, command: &Command) -> bool {
        match &self.session.queue {
            Some(queue) if command.name == "exec" => queue.has(may_write),
            _ => may_write(command),
        }
    }

    /// Waits, as a blocked client, until CLIENT PAUSE lets a command run.
    pub(super) async fn sit_out_pause(&mut self, is_write: bool) -> Result<(), CloseReason> {
        let services = Arc::clone(&self.context.services);
        while services.admin.pause.holds(is_write).is_some() {
            let interrupt = tokio::select! {
                () = services.admin.pause.over(is_write) => None,
                interrupt = self.link.interrupted() => Some(interrupt),
            };
            self.link.client.resume();
            if let Some(Interrupt::Close(reason)) = interrupt {
                return Err(reason);
            }
            self.begin_work().await;
        }
        self.link.clock = Instant::now();
        Ok(())
    }

    /// Runs the SWAPDB in `args`.
    pub(super) async fn swap_databases(&mut self) -> CommandResult {
        let context = Arc::clone(&self.context);
        if context.cluster_mode {
            return Err(CommandError::custom("ERR SWAPDB is not allowed in cluster mode"));
        }
        // There is one order for all namespaces, in a file of this node.
        if !context.store.config().stands_alone || self.session.namespace() != OPEN_NAMESPACE {
            return Err(CommandError::custom(admin::NOT_ALONE));
        }
        let indexes = admin::swapped(&self.args)?;
        if matches!(indexes, [first, second] if first == second) {
            return Ok(Reply::Ok);
        }
        self.link.client.end_work();
        let outcome = match context.services.admin.gate.close(&context.clients, SWAP_WAIT).await {
            None => Err(CommandError::custom(STILL_BUSY)),
            Some(_closed) => {
                let databases = Arc::clone(&context.services.databases);
                let dir = context.engine.dir().to_path_buf();
                let swapped =
                    neokv_raftstore::spawn_blocking(move || databases.swap(&dir, indexes));
                let swapped = swapped.await.unwrap_or_else(|error| Err(error.into()));
                context.evaluator.interests().reset();
                swapped.map(|()| Reply::Ok).map_err(|error| {
                    tracing::error!(%error, "failed to save the order of the databases");
                    CommandError::custom(format!("ERR outcome unknown: SWAPDB failed: {error}"))
                })
            }
        };
        self.begin_work().await;
        outcome
    }
}

/// The commands that Redis holds back during a pause of writes.
fn may_write(command: &Command) -> bool {
    command.has(Flag::Write)
        || matches!(command.name, "eval" | "evalsha" | "publish" | "spublish" | "pfcount")
}
