//! How long clients wait for the [loader](neokv_raftstore::loader), and what they are told.

use std::sync::Arc;
use std::time::Duration;

use neokv_commands::machine::loads::{AHEAD, NOW, add_call, add_read, add_request};
use neokv_engine::read_pool::Purpose;
use neokv_raftstore::loader::{Charge, LoadRequest, Plan};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::region_read::RegionRead;
use crate::access::tenants::ReadTurn;
use crate::command::{Args, Command, CommandResult, Handler};
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::server::Context;

/// Maximum commands of a pipeline that are loaded with one that has missed.
pub(crate) const LOOK_AHEAD: usize = 128;

const TOO_SLOW: &str =
    "BUSY the disk is saturated or does not answer; the command was not executed, retry later";

/// The waits of one batch of commands.
#[derive(Default)]
pub(crate) struct Loaded {
    /// How long each may take, if not as long as for a client of this store.
    timeout: Option<Duration>,
    /// After a wait for busy cores that took all its time, commands run without loads.
    skips_loads: bool,
}

impl Loaded {
    /// For a proxy's reads. It must hear of a refusal before its own timeout.
    pub(crate) fn of_forwarded_reads(context: &Context) -> Loaded {
        Loaded { timeout: Some(timeout(context) / 2), ..Loaded::default() }
    }

    /// For a proxy's other requests, which it gives the write timeout however short that is.
    pub(crate) fn of_forwarded_writes(context: &Context) -> Loaded {
        Loaded { timeout: Some(context.settings.config.write_timeout / 2), ..Loaded::default() }
    }

    /// Loads a read, and those that are `following` it. Returns the read's outcome if it has
    /// finished on the pool. Otherwise the caller runs it.
    pub(crate) async fn read(
        &mut self,
        context: &Arc<Context>,
        (read, command, args): (&RegionRead, &'static Command, &Args),
        purpose: Purpose,
        following: &[(&'static Command, &Args)],
    ) -> Result<Option<CommandResult>, CommandError> {
        let (namespace, mut finished) = (read.namespace, None);
        let add = |plan: &mut Plan<'_>| {
            if let (Purpose::Miss, Handler::Read(handler, _)) = (purpose, command.handler) {
                let (sender, receiver) = oneshot::channel();
                let (context, read) = (Arc::clone(context), read.clone());
                finished = Some(receiver);
                add_read(plan, (namespace, command, args), move |args| {
                    if let Some(finished) = read.run_on_pool(&context, handler, args) {
                        let _has_given_up = sender.send(finished);
                    }
                });
            } else {
                add_call(plan, (namespace, command, args), NOW);
            }
            for (command, args) in following {
                add_call(plan, (namespace, command, args), AHEAD);
            }
        };
        let waited = self.wait(context, (namespace, purpose), add).await;
        // It may have finished although a command after it waits for the disk in vain.
        match finished.and_then(|mut it| read.accept(context, args, it.try_recv().ok()?)) {
            Some(outcome) => Ok(Some(outcome)),
            None => waited.map(|()| None),
        }
    }

    /// Loads requests that cannot try memory first, if such requests miss at present.
    ///
    /// The wait does not shorten a write's own timeout, whose end would leave the outcome unknown.
    pub(crate) async fn requests(
        &mut self,
        context: &Context,
        namespace: u32,
        requests: &[LogCommand],
    ) -> Result<(), CommandError> {
        if !in_advance(context) {
            return Ok(());
        }
        let add = |plan: &mut Plan<'_>| requests.iter().for_each(|it| add_request(plan, it));
        Box::pin(self.wait(context, (namespace, Purpose::Advance), add)).await
    }

    /// Waits for the loader, in the turn of a stored namespace.
    pub(crate) async fn wait(
        &mut self,
        context: &Context,
        (namespace, purpose): (u32, Purpose),
        add: impl FnMut(&mut Plan<'_>),
    ) -> Result<(), CommandError> {
        if self.skips_loads {
            return Ok(());
        }
        let timeout = self.timeout.unwrap_or_else(|| timeout(context));
        let deadline = Instant::now() + timeout;
        let request = load_request(context, namespace, purpose, deadline);
        if context.store.loader().load(request, add).await.is_err() {
            // Otherwise a pipeline would wait once for each command.
            self.timeout = Some(Duration::ZERO);
            return Err(refusal(context));
        }
        self.skips_loads = !timeout.is_zero() && Instant::now() >= deadline;
        Ok(())
    }
}

/// Whether a request would have to wait for the loader.
pub(super) async fn needs_load(context: &Context, namespace: u32, request: &LogCommand) -> bool {
    let at_once = load_request(context, namespace, Purpose::Advance, Instant::now());
    context.store.loader().load(at_once, |plan| add_request(plan, request)).await.is_err()
}

fn load_request(
    context: &Context,
    namespace: u32,
    purpose: Purpose,
    deadline: Instant,
) -> LoadRequest {
    let charge = context.services.tenants().quota(namespace).map(|quota| -> Charge {
        Arc::new(move |time| quota.ran(std::time::Instant::now(), time))
    });
    let tenant = context.services.databases.owner(namespace);
    let now_ms = crate::process::clock::now_us() / 1000;
    LoadRequest { tenant, purpose, now_ms, deadline, charge }
}

/// Whether commands that cannot try memory first are loaded before they run.
#[inline]
pub(crate) fn in_advance(context: &Context) -> bool {
    context.store.read_pool().loads_in_advance()
}

/// How long a command waits for the disk.
fn timeout(context: &Context) -> Duration {
    context.settings.config.write_timeout.max(Duration::from_secs(2))
}

fn refusal(context: &Context) -> CommandError {
    context.store.read_pool().count_refusal();
    too_slow()
}

pub(super) fn too_slow() -> CommandError {
    CommandError::custom(TOO_SLOW)
}

/// Waits for a place on the blocking pool, unless the disk has stalled.
pub(crate) async fn read_turn(
    context: &Context,
    namespace: u32,
) -> Result<ReadTurn<'_>, CommandError> {
    let turn = context.services.tenants().read_turn(namespace, &context.blocking_reads);
    unless_stalled(context, turn).await?
}

/// Waits for something, unless the disk has stalled.
pub(crate) async fn unless_stalled<T>(
    context: &Context,
    wait: impl Future<Output = T>,
) -> Result<T, CommandError> {
    let stalled = async {
        loop {
            tokio::time::sleep(timeout(context) / 2).await;
            if context.is_disk_stalled() {
                return refusal(context);
            }
        }
    };
    tokio::select! {
        biased;
        ended = wait => Ok(ended),
        error = stalled => Err(error),
    }
}
