//! Waits while the read pool brings the rows of commands into memory.
//!
//! A read tries memory first. After a miss it is loaded together with the commands that follow it,
//! and tries again. Writes, scripts and large reads cannot try, so they are loaded in advance while
//! such commands miss. Either way, the commands then run in their usual place and order.

use std::time::Duration;

use bytes::BytesMut;
use neokv_commands::machine::loads::{AHEAD, NOW, add_call, add_request};
use neokv_engine::read_pool::Purpose;
use neokv_raftstore::Caller;
use neokv_raftstore::loads::{LoadRequest, Loads};
use neokv_resp::{Parser, Reply};
use tokio::time::Instant;

use crate::command::{Args, Command, Handler, table};
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::request::{Failed, Request};
use crate::server::routing::refusals::{self, NoRoute};
use crate::tenants::ReadTurn;

/// Maximum commands of a pipeline that are loaded with one that has missed.
pub(crate) const LOOK_AHEAD: usize = 128;

/// Bytes of input that are searched for them.
const LOOK_AHEAD_BYTES: usize = 4 << 10;

const TOO_SLOW: &str =
    "BUSY the disk is saturated or does not answer; the command was not executed, retry later";

/// What a batch of commands remembers.
#[derive(Default)]
pub(crate) struct Loaded {
    /// The commands below this number were loaded ahead.
    until: u64,
    /// After one timeout the batch waits no more, or a pipeline would wait once for each command.
    has_timed_out: bool,
    /// The same after a wait for busy cores, but the commands then run without loads.
    skips_loads: bool,
}

impl Loaded {
    /// How many commands are loaded, from the one with this number on.
    pub(crate) fn window(&mut self, number: usize) -> usize {
        if (number as u64) < self.until {
            return 1;
        }
        self.until = (number + LOOK_AHEAD) as u64;
        LOOK_AHEAD
    }

    /// Runs loads as [`run`] does, and remembers a wait that took all its time.
    async fn run(
        &mut self,
        context: &Context,
        turn: (u32, Purpose),
        timeout: Duration,
        plan: impl FnMut(&mut Loads<'_>),
    ) -> Result<(), CommandError> {
        if self.skips_loads {
            return Ok(());
        }
        let began = Instant::now();
        let outcome = run(context, turn, timeout, plan).await;
        self.has_timed_out |= outcome.is_err();
        self.skips_loads = !self.has_timed_out && began.elapsed() >= timeout;
        outcome
    }

    fn timeout(&self, context: &Context) -> Duration {
        if self.has_timed_out { Duration::ZERO } else { timeout(context) }
    }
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
    CommandError::custom(TOO_SLOW)
}

/// Runs the loads that `plan` adds, in the turn of a stored namespace.
async fn run(
    context: &Context,
    (namespace, purpose): (u32, Purpose),
    timeout: Duration,
    plan: impl FnMut(&mut Loads<'_>),
) -> Result<(), CommandError> {
    let request = LoadRequest {
        pool: context.store.read_pool(),
        tenant: context.services.databases.owner(namespace),
        purpose,
        now_ms: crate::clock::now_us() / 1000,
        level: context.level(),
        deadline: Instant::now() + timeout,
    };
    request.run(plan).await.map_err(|_| refusal(context))
}

/// Loads requests that have no connection here. Another store may wait for them, and must hear of
/// a refusal before its own timeout.
pub(crate) async fn of_requests(
    context: &Context,
    namespace: u32,
    requests: &[LogCommand],
) -> Result<(), CommandError> {
    if !in_advance(context) {
        return Ok(());
    }
    let plan = |loads: &mut Loads<'_>| requests.iter().for_each(|it| add_request(loads, it));
    let timeout = context.settings.config.write_timeout / 2;
    Box::pin(run(context, (namespace, Purpose::Advance), timeout, plan)).await
}

/// Loads the first of these forwarded reads, and the others ahead.
pub(crate) async fn of_forwarded(
    context: &Context,
    (namespace, purpose): (u32, Purpose),
    calls: &[(&'static Command, &Args)],
    loaded: &mut Loaded,
) -> Result<(), CommandError> {
    let plan = |loads: &mut Loads<'_>| {
        for (at, (command, args)) in calls.iter().enumerate() {
            add_call(loads, (namespace, command, args), if at == 0 { NOW } else { AHEAD });
        }
    };
    loaded.run(context, (namespace, purpose), loaded.timeout(context) / 2, plan).await
}

/// Runs loads for a connection. The inner error is its reply.
async fn of_client(
    link: &Link,
    loaded: &mut Loaded,
    turn: (u32, Purpose),
    plan: impl FnMut(&mut Loads<'_>),
) -> Result<Result<(), Reply>, CloseReason> {
    let context = &link.context;
    let outcome = link.while_open(loaded.run(context, turn, loaded.timeout(context), plan)).await?;
    Ok(outcome.map_err(|error| error.reply()))
}

/// Loads a read, and ahead those that have been parsed after it.
pub(crate) async fn of_read(
    link: &Link,
    loaded: &mut Loaded,
    request: &Request<'_>,
    purpose: Purpose,
    following: &[(&'static Command, &Args)],
) -> Result<(), Failed> {
    let namespace = request.origin.namespace;
    let loading = of_client(link, loaded, (namespace, purpose), |loads| {
        add_call(loads, (namespace, request.call.command, request.args), NOW);
        following.iter().for_each(|(it, args)| add_call(loads, (namespace, it, args), AHEAD));
    });
    Ok(loading.await?.map_err(NoRoute::Refused)?)
}

/// Loads a read, and ahead the commands in the input. The inner error is its reply.
pub(crate) async fn of_pipeline(
    link: &Link,
    loaded: &mut Loaded,
    request: &Request<'_>,
) -> Result<Result<(), Reply>, CloseReason> {
    let namespace = request.origin.namespace;
    let loaded_until = loaded.until;
    let mut last = link.commands;
    let loading = of_client(link, loaded, (namespace, Purpose::Miss), |loads| {
        add_call(loads, (namespace, request.call.command, request.args), NOW);
        last = link.commands;
        if last >= loaded_until {
            look_ahead(link, |command, args| {
                add_call(loads, (namespace, command, args), AHEAD);
                last += 1;
            });
        }
    });
    let outcome = loading.await;
    loaded.until = loaded_until.max(last + 1);
    outcome
}

/// Shows the data commands that follow in the input, up to one that may change their namespace.
pub(crate) fn look_ahead(link: &Link, mut show: impl FnMut(&'static Command, &Args)) {
    let input = &link.input;
    let mut copy = BytesMut::from(input.get(..LOOK_AHEAD_BYTES).unwrap_or(input));
    let (mut parser, mut args) = (Parser::new(link.context.limits.parser), Vec::new());
    let mut left = LOOK_AHEAD;
    while left > 0
        && parser.parse(&mut copy, &mut args) == Ok(true)
        && let Ok((_, command)) = table::find(&args)
        && matches!(command.handler, Handler::Read(..) | Handler::Write(_))
        && command.check_arity(&args).is_ok()
    {
        show(command, &args);
        left -= 1;
    }
}

/// Loads the writes that this store will run. The inner error is the reply to all writes.
///
/// The wait does not shorten their own timeout, whose end would leave the outcome unknown.
pub(crate) async fn of_writes(
    link: &Link,
    loaded: &mut Loaded,
    namespace: u32,
    writes: &[&[LogCommand]],
) -> Result<Result<(), Reply>, CloseReason> {
    let began = Instant::now();
    let loading = of_client(link, loaded, (namespace, Purpose::Advance), |loads| {
        writes.iter().copied().flatten().for_each(|request| add_request(loads, request));
    });
    let loaded = loading.await?;
    let is_abandoned = began.elapsed() >= Caller::GRACE && link.has_closed();
    Ok(if is_abandoned { Err(refusals::abandoned()) } else { loaded })
}

/// Waits for a place on the blocking pool, unless the disk has stalled.
pub(crate) async fn read_turn(
    context: &Context,
    namespace: u32,
) -> Result<ReadTurn<'_>, CommandError> {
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
        turn = context.services.tenants().read_turn(namespace, &context.blocking_reads) => turn,
        error = stalled => Err(error),
    }
}
