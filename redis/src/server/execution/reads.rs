//! Reads: when they happen, on which threads, and over which Regions.
//!
//! ```text
//!             ┌─ Latest ── one look-up? ── yes ──────────────────► here
//!             │              no: a string in chunks, as Budgeted
//! route ─ read┼─ Snapshot, Budgeted ── within the budget? ─ yes ─► here
//!  point      │                    no: discarded, again ───┐
//!             └─ Blocking ─────────────────────────────────┴────► blocking pool, a few at a time
//! ```
//!
//! A read that misses memory here waits for [`loads`], and tries once more.
//!
//! A Region with several voters asks its majority before it permits a read. The connection waits
//! for the permission before it waits for a place on the blocking pool, so a Region without its
//! majority takes no place from other reads. All Regions of a read are asked at the same time.
//!
//! Reads of one pipeline wait for such a permission together ([`waiting`](super::waiting)).
//!
//! A Region without its majority refuses the read at its deadline, and the client gets TRYAGAIN.
//! CLIENT KILL ends the wait at once, and so does a connection that breaks.
//!
//! A Region that another node leads is asked for the reply instead of the permission: that node
//! does all of this ([`remote`](crate::server::remote)).
//!
//! A read over several Regions runs on the blocking pool, one Region after the other, and its
//! replies become one. Each part sees its own Region at one instant; there is no instant that all
//! share, as there is none in a cluster of Redis.
//!
//! What happens in one Region is in [`region_read`](super::region_read).

#[cfg(test)]
pub(crate) mod tests;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, join_all};
use neokv_engine::read_pool::Purpose;
use neokv_engine::simulation;
use neokv_raftstore::ReadError;
use neokv_resp::Reply;
use tokio::sync::Mutex;
use tokio::task::JoinError;
use tokio::time::Instant;

use super::region_read::{Ran, RegionRead};
use super::{loads, scan};
use crate::command::declare::{Merge, ReadHandler, ReadMode};
use crate::command::{Args, Command, CommandResult};
use crate::error::CommandError;
use crate::host::Host;
use crate::keyspace::reply_limit::reply_bytes;
use crate::server::Context;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::{Exchange, Failed, error_reply};
use crate::server::remote::format::{Head, Kind};
use crate::server::routing::destination::{Destination, Replica};
use crate::server::routing::{NoRoute, Place, Route, forwards, read_refused};
use crate::tenants::ReadTurn;

/// After reading so many rows, a connection yields its thread to the others.
const ROWS_PER_TURN: u32 = 4096;

/// Why a Region does not permit a read, with the slot of the read, for MOVED.
pub(crate) type NotPermitted = (u16, ReadError);

/// Runs a read where its mode says, and answers it. It goes first where `route` leads.
pub(crate) async fn read_alone(
    exchange: &mut Exchange,
    call: Call,
    how: (ReadHandler, ReadMode),
    mut route: Result<Routed, NoRoute>,
) -> Result<(), CloseReason> {
    loop {
        let attempt = match route {
            Ok(routed) => try_read(exchange, call, how, routed).await,
            Err(no_route) => Err(no_route.into()),
        };
        let reply = match attempt {
            Ok(()) => return Ok(()),
            Err(Failed::Close(reason)) => return Err(reason),
            // Another node serves it, or none does. The client is told at once.
            Err(Failed::NoRoute(NoRoute::Refused(reply))) => {
                exchange.router.forget();
                exchange.redirect(call, &reply);
                return Ok(());
            }
            Err(Failed::NoRoute(NoRoute::NotYet(reply))) => reply,
        };
        // Its Region was split, is about to serve, or has no majority: after a pause it is
        // looked up again.
        exchange.router.forget();
        if exchange.link.client.is_killed() {
            return Err(CloseReason::Killed);
        }
        if !exchange.wait.pause().await {
            // The batch has waited long enough.
            exchange.redirect(call, &reply);
            return Ok(());
        }
        route = self::route(exchange, call);
    }
}

/// One attempt: returns when the read has been answered.
async fn try_read(
    exchange: &mut Exchange,
    call: Call,
    how: (ReadHandler, ReadMode),
    routed: Routed,
) -> Result<(), Failed> {
    match routed {
        Routed::One(part) => {
            let part = permitted(exchange, call, part).await?;
            run_read(exchange, call, how, part, Vec::new).await
        }
        Routed::Every(regions, merge) => read_every(exchange, call, how, regions, merge).await,
    }
}

/// Runs a read that its Region has permitted, or hands on the reply of the node that has run
/// it. If it misses, `following` names the reads that are loaded with it.
pub(crate) async fn run_read<'a>(
    exchange: &mut Exchange,
    call: Call,
    (handler, mode): (ReadHandler, ReadMode),
    part: Part,
    following: impl FnOnce() -> Vec<(&'static Command, &'a Args)>,
) -> Result<(), Failed> {
    let read = match part {
        Part::Here(read) => read,
        Part::There(reply) => {
            let reply = scan::confine(
                reply,
                exchange.execution.scan_slots.as_ref(),
                exchange.context.level(),
            );
            exchange.answer(call, Ok(reply));
            return Ok(());
        }
    };
    if mode == ReadMode::Blocking {
        return read_blocking(exchange, call, handler, read).await;
    }
    let mut ran = read.run(mode, &exchange.context, handler, &exchange.args);
    if ran.as_ref().is_ok_and(|ran| ran.needs_disk) {
        Box::pin(loads::of_read(exchange, (call, Purpose::Miss), &following())).await?;
        ran = read.run(mode, &exchange.context, handler, &exchange.args);
    }
    let Ran { outcome, rows, .. } =
        ran.map_err(|error| no_read(exchange, call, read.slot, &error))?;
    exchange.execution.rows_read += rows;
    match outcome {
        Some(outcome) => exchange.answer(call, outcome),
        // The budget was not enough.
        None => read_blocking(exchange, call, handler, read).await?,
    }
    take_turns(exchange).await;
    Ok(())
}

/// Yields the thread if the connection has read its share of rows.
pub(crate) async fn take_turns(exchange: &mut Exchange) {
    if exchange.execution.rows_read >= ROWS_PER_TURN {
        exchange.execution.rows_read = 0;
        tokio::task::yield_now().await;
    }
}

/// Where the read in `args` goes.
pub(crate) fn route(exchange: &mut Exchange, call: Call) -> Result<Routed, NoRoute> {
    let access = exchange.access();
    Ok(match exchange.router.route(&exchange.context, call.command, &exchange.args, access)? {
        Route::One(place) => Routed::One(RoutedRead::new(&place)),
        Route::Every(regions, merge) => Routed::Every(regions, merge),
    })
}

/// Permission to read a Region as of now: at once where its replica is the only voter, else
/// confirmed by a majority. From a Region that another node leads, the reply.
async fn permitted(exchange: &mut Exchange, call: Call, part: RoutedRead) -> Result<Part, Failed> {
    let asking = ask(exchange, part);
    let asked = wait_for_permission(exchange, asking).await?;
    Ok(asked.map_err(|(slot, error)| no_read(exchange, call, slot, &error))?)
}

/// Asks a Region for permission to read it, or its leader elsewhere for the reply, unless it is
/// not asked again in this batch.
fn ask(
    exchange: &mut Exchange,
    part: RoutedRead,
) -> impl Future<Output = Result<Part, NotPermitted>> + use<> {
    let RoutedRead { destination: Destination { replica, descriptor }, slot } = part;
    let refused = exchange.wait.unready(descriptor.id).cloned();
    let (seed, origin) = (exchange.session.seed(), exchange.origin());
    let asking = match replica {
        Replica::Here(region) => Either::Left(async move {
            let permitted = RegionRead::permitted(region, descriptor.epoch, origin).await?;
            Ok(Part::Here(permitted.of(slot, seed)))
        }),
        Replica::There(leader) => {
            let head = Head { seed, ..Head::new(Kind::Read, &descriptor, origin) };
            let replies = leader.read(&descriptor, head, &[&exchange.args]);
            let none =
                ReadError::NotReady { region: descriptor.id, why: "the leader sent no reply" };
            Either::Right(async move { replies.await?.pop().map(Part::There).ok_or(none) })
        }
    };
    async move {
        match refused {
            Some(error) => Err((slot, error)),
            None => asking.await.map_err(|error| (slot, error)),
        }
    }
}

/// Waits until Regions have answered, and notes how long they took if they refused.
pub(crate) async fn wait_for_permission<T>(
    exchange: &mut Exchange,
    asking: impl Future<Output = Result<T, NotPermitted>>,
) -> Result<Result<T, NotPermitted>, CloseReason> {
    let began = Instant::now();
    let asked = exchange.link.while_open(asking).await?;
    if let Err((_, error)) = &asked {
        exchange.wait.refused(began.elapsed(), error);
    }
    Ok(asked)
}

/// What follows from a read that is not possible, or whose result does not count.
pub(crate) fn no_read(exchange: &Exchange, call: Call, slot: u16, error: &ReadError) -> NoRoute {
    let reply = read_refused(&*exchange.context.topology, slot, error);
    match error {
        // That may be over soon. A replica that was merged during the read knows no leader.
        ReadError::StaleEpoch { .. }
        | ReadError::NotReady { .. }
        | ReadError::NotLeader { leader: None, .. } => NoRoute::NotYet(reply),
        // The other node is looked up, and asked instead of the client.
        ReadError::NotLeader { .. } if forwards(&exchange.context, call.command) => {
            NoRoute::NotYet(reply)
        }
        // Another node leads the Region, or it has stopped.
        _ => NoRoute::Refused(reply),
    }
}

/// Runs a read of one Region on the blocking pool.
async fn read_blocking(
    exchange: &mut Exchange,
    call: Call,
    handler: ReadHandler,
    mut read: RegionRead,
) -> Result<(), Failed> {
    let context = exchange.context.clone();
    if loads::in_advance(&context) {
        Box::pin(loads::of_read(exchange, (call, Purpose::Advance), &[])).await?;
    }
    let _permit = permit(exchange, &context).await?;
    // Time has passed since the Region permitted the read, so the read sees newer rows, and
    // decides expiry by a later instant. If the Region has changed meanwhile, it says so
    // afterwards.
    read.renew();
    let (slot, scan_slots) = (read.slot, exchange.execution.scan_slots.clone());
    let work = move |context: &Context, args: &Args| {
        let outcome = read.run_on_snapshot(context, handler, args)?;
        Ok(outcome.map(|reply| scan::confine(reply, scan_slots.as_ref(), context.level())))
    };
    on_blocking_pool(exchange, call, slot, work).await
}

/// Runs a read over several Regions: on the blocking pool, or where they are led.
async fn read_every(
    exchange: &mut Exchange,
    call: Call,
    (handler, mode): (ReadHandler, ReadMode),
    regions: Vec<Destination>,
    merge: Merge,
) -> Result<(), Failed> {
    // All Regions are asked before the first answer is waited for.
    let turns = Turns { limit: exchange.context.max_reply_bytes(), bytes: Mutex::new(0) };
    let asking = regions.into_iter().map(|destination| {
        let is_large = mode == ReadMode::Blocking && destination.is_elsewhere();
        let asking = ask(exchange, RoutedRead::whole(destination));
        if is_large { Either::Left(turns.take(asking)) } else { Either::Right(asking) }
    });
    let asking = join_all(asking);
    let asking = async { asking.await.into_iter().collect() };
    let parts = wait_for_permission(exchange, asking).await?;
    // A Region whose leader has just changed is looked up again.
    let mut parts: Vec<Part> =
        parts.map_err(|(slot, error)| no_read(exchange, call, slot, &error).again())?;
    let context = exchange.context.clone();
    let _permit = permit(exchange, &context).await?;
    parts.iter_mut().for_each(Part::renew);
    let seed = exchange.session.seed();
    on_blocking_pool(exchange, call, 0, move |context, args| {
        // All replies together may be as large as one reply may be.
        let (mut replies, mut bytes) = (Vec::with_capacity(parts.len()), 0);
        for part in parts {
            let reply = match part {
                Part::Here(read) => match read.run_on_snapshot(context, handler, args)? {
                    Ok(reply) => reply,
                    Err(error) => return Ok(Err(error)),
                },
                Part::There(reply) if reply.is_error() => return Ok(Ok(reply)),
                Part::There(reply) => reply,
            };
            bytes += reply_bytes(&reply);
            if bytes > context.max_reply_bytes() {
                return Ok(Err(CommandError::LimitExceeded));
            }
            replies.push(reply);
        }
        Ok(Ok(merge(replies, seed)))
    })
    .await
}

/// Runs `work` on the blocking pool and answers with its outcome. The reply is encoded there
/// too, into the output buffer, behind the replies that wait to be sent. `slot` is for MOVED.
async fn on_blocking_pool(
    exchange: &mut Exchange,
    call: Call,
    slot: u16,
    work: impl FnOnce(&Context, &Args) -> Result<CommandResult, ReadError> + Send + 'static,
) -> Result<(), Failed> {
    let protocol = exchange.session.protocol;
    let context = exchange.context.clone();
    let (args, mut buffer) = (std::mem::take(&mut exchange.args), exchange.link.output.lend());
    let before = buffer.len();
    // Arguments and output buffer go to the other thread and come back with the outcome.
    let task = move || -> (Vec<Bytes>, BytesMut, Result<Option<String>, ReadError>) {
        let failure = simulation::with_stalls(|| work(&context, &args)).map(|outcome| {
            let reply = outcome.unwrap_or_else(|error| error_reply(&error));
            reply.write(protocol, &mut buffer);
            if let Reply::Error(text) = reply { Some(text.into_owned()) } else { None }
        });
        (args, buffer, failure)
    };
    // A panic took the buffer with it, so the order of replies is lost: the connection ends.
    let lost = |error: JoinError| {
        if error.is_panic() { CloseReason::Panicked } else { CloseReason::Stopping }
    };
    let (args, mut buffer, failure) = neokv_raftstore::spawn_blocking(task).await.map_err(lost)?;
    exchange.args = args;
    // After CLIENT REPLY OFF or SKIP the client wants no reply. A read that has to run again
    // has written none.
    if failure.is_ok() && !exchange.session.end_command() {
        buffer.truncate(before);
    }
    exchange.link.output.restore(buffer);
    let failure = failure.map_err(|error| no_read(exchange, call, slot, &error))?;
    exchange.count(call.position, 1);
    exchange.note_reply(before, None);
    if let Some(text) = failure {
        exchange.link.stats.count_failure(&exchange.context.stats, call.position, &text);
    }
    Ok(())
}

/// Waits for a place on the blocking pool, behind those that asked for one before.
async fn permit<'c>(exchange: &Exchange, context: &'c Context) -> Result<ReadTurn<'c>, Failed> {
    let turn = Box::pin(loads::read_turn(context, exchange.keyspace()));
    let turn = exchange.link.while_open(turn).await?;
    Ok(turn.map_err(|error| NoRoute::Refused(error.reply()))?)
}

/// Where a read goes.
pub(crate) enum Routed {
    One(RoutedRead),
    Every(Vec<Destination>, Merge),
}

/// The part of a read that concerns one Region.
pub(crate) struct RoutedRead {
    pub(crate) destination: Destination,
    /// For MOVED.
    pub(crate) slot: u16,
}

impl RoutedRead {
    pub(crate) fn new(place: &Place<'_>) -> RoutedRead {
        RoutedRead { destination: place.destination.clone(), slot: place.slot }
    }

    /// Whether the answer takes its time: the Region has other replicas, or its leader is
    /// elsewhere.
    pub(crate) fn has_to_wait(&self) -> bool {
        self.destination.has_to_wait()
    }

    /// All of a Region.
    fn whole(destination: Destination) -> RoutedRead {
        let slot = destination.descriptor.slots.start;
        RoutedRead { destination, slot }
    }
}

/// What a Region has answered.
pub(crate) enum Part {
    /// It may be read here now.
    Here(RegionRead),
    /// It was read by the node that leads it.
    There(Reply),
}

impl Part {
    /// Brings the instant of a read up to date, after a wait.
    fn renew(&mut self) {
        if let Part::Here(read) = self {
            read.renew();
        }
    }
}

/// Replies of other nodes that may be large, to one command: they come one after the other, until
/// they are together as large as one reply may be.
struct Turns {
    limit: u64,
    /// What has come so far.
    bytes: Mutex<u64>,
}

impl Turns {
    async fn take(
        &self,
        asking: impl Future<Output = Result<Part, NotPermitted>>,
    ) -> Result<Part, NotPermitted> {
        let mut bytes = self.bytes.lock().await;
        if *bytes > self.limit {
            return Ok(Part::There(CommandError::LimitExceeded.reply()));
        }
        let part = asking.await?;
        if let Part::There(reply) = &part {
            *bytes += reply_bytes(reply);
        }
        Ok(part)
    }
}
