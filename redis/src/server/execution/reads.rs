//! Reads of a connection: when they happen, and over which Regions.
//!
//! [`leader::read`](crate::server::leader::read) has the way of a read in one Region.
//!
//! A Region with several voters asks its majority before it permits a read. The connection waits
//! for the permission before it waits for a place on the blocking pool, so a Region without its
//! majority takes no place from other reads. All Regions of a read are asked at the same time.
//!
//! Reads of one pipeline wait for such a permission together (`pipeline::waiting`).
//!
//! A Region without its majority refuses the read at its deadline, and the client gets TRYAGAIN.
//! CLIENT KILL ends the wait at once, and so does a connection that breaks.
//!
//! A Region that another node leads is asked for the reply instead of the permission: that node
//! does all of this ([`remote`](crate::server::remote)).
//!
//! A read of keys in several Regions is [spanning](crate::server::spanning).
//!
//! A read without keys runs on the blocking pool, one Region after the other, and its
//! replies become one. Each part sees its own Region at one instant, as in a cluster of Redis. Only
//! KEYS sees all at the same one, wherever requests may span Regions.

mod random_key;
#[cfg(test)]
pub(crate) mod tests;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, join_all};
use neokv_engine::simulation;
use neokv_raftstore::{ReadError, SplitMix64};
use neokv_resp::Reply;
use tokio::task::JoinError;
use tokio::time::Instant;

use super::scan_cursors::confine;
use super::state::ReadState;
use crate::command::declare::{Merge, ReadHandler, ReadMode, Role};
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::LogCommand;
use crate::peers::rpc::MOST_BYTES;
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::{Failed, RouteWait, Routes, Task, drive};
use crate::server::leader::Leader;
use crate::server::leader::loads::{self, Loaded};
use crate::server::leader::read::{LocalRead, Part, Reads, Tried, Turns};
use crate::server::remote::Origin;
use crate::server::request::Request;
use crate::server::responder::{Outcome, error_reply};
use crate::server::routing::destination::Destination;
use crate::server::routing::scope;
use crate::server::routing::{NoRoute, Place, Target, forwards, read_refused};
use crate::server::spanning::coordinator;
use crate::state::host::Host;
use crate::state::slots::SlotSet;

/// Why a Region does not permit a read, with the slot of the read, for MOVED.
pub(crate) type NotPermitted = (u16, ReadError);

/// One read, and the parts of its connection that it uses.
pub(crate) struct Reader<'a> {
    pub(crate) request: Request<'a>,
    pub(crate) handler: ReadHandler,
    pub(crate) mode: ReadMode,
    /// Of a SCAN that does not cover the whole keyspace: its slots.
    pub(crate) scan_slots: Option<&'a SlotSet>,
    /// Whether its caller needs the reply itself, so that it is not encoded at once.
    pub(crate) keeps_reply: bool,
    pub(crate) link: &'a mut Link,
    pub(crate) routes: &'a mut Routes,
    pub(crate) state: &'a mut ReadState,
    pub(crate) loaded: &'a mut Loaded,
}

/// A read, and where its first attempt goes if that is known.
struct Attempts<'r, 'a> {
    reader: &'r mut Reader<'a>,
    route: Option<Result<Routed, NoRoute>>,
}

impl Task for Attempts<'_, '_> {
    type Output = Outcome;

    async fn attempt(&mut self) -> Result<Outcome, Failed> {
        let Attempts { reader, route } = self;
        let outcome = match route.take().unwrap_or_else(|| reader.route())? {
            Routed::One(part) => reader.read_one(part).await?,
            Routed::Every(regions, merge) if reader.needs_one_instant() => {
                Box::pin(reader.list_keys(regions, merge)).await?
            }
            Routed::Every(regions, merge) if reader.request.call.command.is(Role::DrawsKey) => {
                Box::pin(reader.draw_key(regions, merge)).await?
            }
            Routed::Every(regions, merge) => reader.read_every(regions, merge).await?,
            Routed::Spanning => Box::pin(reader.read_spanning()).await?,
        };
        if !matches!(outcome, Outcome::Rejected(_)) {
            reader.routes.wait.renew();
        }
        Ok(outcome)
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (self.reader.routes, Some(self.reader.link))
    }
}

impl Reader<'_> {
    /// Looks up where it goes.
    pub(crate) fn route(&mut self) -> Result<Routed, NoRoute> {
        let Request { context, call, args, access, .. } = &self.request;
        self.routes.router.target(context, call.command, args, *access).map(Routed::from)
    }

    /// Runs it where its mode says. It goes first where `route` leads, if there is one.
    pub(crate) async fn run(
        &mut self,
        route: Option<Result<Routed, NoRoute>>,
    ) -> Result<Outcome, CloseReason> {
        Ok(drive(&mut Attempts { reader: self, route }).await?.unwrap_or_else(Outcome::Rejected))
    }

    /// The read, as a request across Regions.
    fn spanning(&self) -> (Origin, LogCommand) {
        let Request { call, args, origin, .. } = &self.request;
        let (namespace, command, args) = (origin.namespace, call.command, args.to_vec());
        (*origin, LogCommand::Client { namespace, command, args })
    }

    async fn read_spanning(&mut self) -> Result<Outcome, Failed> {
        let request = self.spanning();
        let reply = coordinator::run_one(self.link, request, &mut self.routes.wait).await??;
        Ok(Outcome::Reply(Ok(reply)))
    }

    fn needs_one_instant(&self) -> bool {
        let Request { context, call, .. } = &self.request;
        call.command.is(Role::ListsKeys) && context.services.may_span() && scope::is_whole(context)
    }

    async fn list_keys(
        &mut self,
        regions: Vec<Destination>,
        merge: Merge,
    ) -> Result<Outcome, Failed> {
        let (request, seed) = (self.spanning(), self.request.seed);
        let parts =
            coordinator::list_keys(self.link, request, regions, &mut self.routes.wait).await??;
        self.on_blocking_pool(0, move |_, _| Ok(Ok(merge(parts, seed)))).await
    }

    /// Gets the permission of one Region, and reads it.
    async fn read_one(&mut self, part: RoutedRead) -> Result<Outcome, Failed> {
        let asking = ask(&self.request, &self.routes.wait, part, self.request.seed);
        let part = self.wait_for_permission(asking).await??;
        self.run_permitted(part).await
    }

    /// Reads a Region that has permitted it, or hands on the reply of the node that has.
    pub(crate) async fn run_permitted(&mut self, part: Part) -> Result<Outcome, Failed> {
        let (context, handler) = (self.request.context, self.handler);
        let mut read = match part {
            Part::Permitted(read) => read,
            Part::Replied(reply) => {
                return Ok(Outcome::Reply(Ok(confine(reply, self.scan_slots))));
            }
        };
        let local = LocalRead {
            context,
            command: self.request.call.command,
            args: self.request.args,
            handler,
            mode: self.mode,
            loaded: self.loaded,
            lock_deadline: &mut self.routes.wait.lock_deadline,
            rows: &mut self.state.rows,
        };
        let tried = self.link.while_open(local.run(&mut read, Vec::new)).await?;
        let _turn = match tried.map_err(|error| no_read(&self.request, read.slot, &error))? {
            Tried::Ran(result) => return Ok(Outcome::Reply(result)),
            Tried::Refused(error) => return Ok(Outcome::Rejected(error.reply())),
            turn @ Tried::NeedsThread { .. } => turn,
        };
        let scan_slots = self.scan_slots.cloned();
        self.on_blocking_pool(read.slot, move |context, args| {
            let outcome = read.run_on_snapshot(context, handler, args)?;
            Ok(outcome.map(|reply| confine(reply, scan_slots.as_ref())))
        })
        .await
    }

    /// Waits until Regions have answered, and notes how long they took if they refused.
    async fn wait_for_permission<T>(
        &mut self,
        asking: impl Future<Output = Result<T, NotPermitted>>,
    ) -> Result<Result<T, NoRoute>, CloseReason> {
        let began = Instant::now();
        Ok(self.link.while_open(asking).await?.map_err(|(slot, error)| {
            self.routes.wait.refused(began.elapsed(), &error);
            no_read(&self.request, slot, &error)
        }))
    }

    /// Reads several Regions: on the blocking pool, or where they are led.
    async fn read_every(
        &mut self,
        regions: Vec<Destination>,
        merge: Merge,
    ) -> Result<Outcome, Failed> {
        // With one seed for all, the choice within a Region would depend on the choice among them.
        let mut seeds = SplitMix64::new(self.request.seed);
        // All Regions are asked before the first answer is waited for.
        let turns = Turns::new(self.request.context.max_reply_bytes());
        let asking = join_all(regions.into_iter().map(|destination| {
            let is_large = Turns::are_needed(&destination, self.mode);
            let part = RoutedRead::whole(destination);
            let asking = ask(&self.request, &self.routes.wait, part, seeds.next_u64());
            if is_large { Either::Left(turns.take(asking)) } else { Either::Right(asking) }
        }));
        let parts = self.wait_for_permission(async { asking.await.into_iter().collect() }).await?;
        // A Region whose leader has just changed is looked up again.
        let mut parts: Vec<Part> = parts.map_err(NoRoute::again)?;
        let Request { context, call, args, origin, .. } = &self.request;
        let refused = |error: CommandError| NoRoute::Refused(error.reply());
        for part in &mut parts {
            if let Part::Permitted(read) = part {
                let passed = &mut self.routes.wait.lock_deadline;
                read.wait_for_locks(context, (call.command, args), passed)
                    .await
                    .map_err(refused)?;
            }
        }
        let turn = Box::pin(loads::read_turn(context, origin.namespace));
        let _turn = self.link.while_open(turn).await?.map_err(refused)?;
        for part in &mut parts {
            if let Part::Permitted(read) = part {
                read.renew();
            }
        }
        let handler = self.handler;
        let seed = seeds.next_u64();
        self.on_blocking_pool(0, move |context, args| {
            // All replies together may be as large as one reply may be.
            let (mut replies, mut bytes) = (Vec::with_capacity(parts.len()), 0);
            for part in parts {
                let reply = match part {
                    Part::Permitted(read) => match read.run_on_snapshot(context, handler, args)? {
                        Ok(reply) => reply,
                        Err(error) => return Ok(Err(error)),
                    },
                    Part::Replied(reply) if reply.is_error() => return Ok(Ok(reply)),
                    Part::Replied(reply) => reply,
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

    /// Runs `work` on the blocking pool. The reply is encoded there too, into the output buffer,
    /// after the replies that wait to be sent. `slot` is for MOVED.
    async fn on_blocking_pool(
        &mut self,
        slot: u16,
        work: impl FnOnce(&Context, &Args) -> Result<CommandResult, ReadError> + Send + 'static,
    ) -> Result<Outcome, Failed> {
        let protocol = self.request.origin.protocol;
        let (command, keeps_reply) = (self.request.call.command, self.keeps_reply);
        let context = self.request.context.clone();
        // Arguments and output buffer go to the other thread and come back with the outcome.
        let (args, mut buffer) = (std::mem::take(self.request.args), self.link.output.lend());
        let task = move || -> (Vec<Bytes>, BytesMut, Result<Outcome, ReadError>) {
            let outcome = simulation::with_stalls(|| work(&context, &args)).map(|result| {
                if keeps_reply {
                    return Outcome::Reply(result);
                }
                let reply = result.unwrap_or_else(|error| error_reply(&error));
                let reply = command.reshape(&reply, protocol).unwrap_or(reply);
                let before = buffer.len();
                reply.write(protocol, &mut buffer);
                let error = if let Reply::Error(text) = reply { Some(text.into()) } else { None };
                Outcome::Encoded { bytes: buffer.len() - before, error }
            });
            (args, buffer, outcome)
        };
        // A panic took the buffer with it, so the order of replies is lost: the connection ends.
        let lost = |error: JoinError| {
            if error.is_panic() { CloseReason::Panicked } else { CloseReason::Stopping }
        };
        let (args, buffer, outcome) = neokv_raftstore::spawn_blocking(task).await.map_err(lost)?;
        *self.request.args = args;
        self.link.output.restore(buffer);
        Ok(outcome.map_err(|error| no_read(&self.request, slot, &error))?)
    }
}

/// Asks a Region for permission to read it, or its leader elsewhere for the reply, unless it is
/// not asked again in this batch.
fn ask(
    request: &Request<'_>,
    wait: &RouteWait,
    part: RoutedRead,
    seed: u64,
) -> impl Future<Output = Result<Part, NotPermitted>> + use<> {
    let RoutedRead { destination, slot } = part;
    let region = destination.descriptor.id;
    let refused = wait.unready(region).cloned();
    let commands = &[&request.args[..]];
    let reads = Reads { origin: request.origin, commands, seed, reply_bytes: MOST_BYTES };
    let asking = Leader::new(request.context, destination).read(&reads);
    async move {
        if let Some(error) = refused {
            return Err((slot, error));
        }
        let part = asking.await.map_err(|error| (slot, error))?.next(slot, seed);
        part.ok_or((slot, ReadError::NotReady { region, why: "the leader sent no reply" }))
    }
}

/// What follows from a read that is not possible, or whose result does not count.
fn no_read(request: &Request<'_>, slot: u16, error: &ReadError) -> NoRoute {
    let reply = read_refused(&*request.context.topology, slot, error);
    match error {
        // That may be over soon. A replica that was merged during the read knows no leader.
        ReadError::StaleEpoch { .. }
        | ReadError::NotReady { .. }
        | ReadError::NotLeader { leader: None, .. } => NoRoute::NotYet(reply),
        // The other node is looked up, and asked instead of the client.
        ReadError::NotLeader { .. } if forwards(request.context, request.call.command) => {
            NoRoute::NotYet(reply)
        }
        // Another node leads the Region, or it has stopped.
        _ => NoRoute::Refused(reply),
    }
}

/// Where a read goes: a [`Target`] that no longer borrows its router.
pub(crate) enum Routed {
    One(RoutedRead),
    Every(Vec<Destination>, Merge),
    Spanning,
}

impl From<Target<'_>> for Routed {
    fn from(target: Target<'_>) -> Routed {
        match target {
            Target::One(place) => Routed::One(RoutedRead::new(&place)),
            Target::Every(regions, merge) => Routed::Every(regions, merge),
            Target::Spanning => Routed::Spanning,
        }
    }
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

    /// All of a Region.
    fn whole(destination: Destination) -> RoutedRead {
        let slot = destination.descriptor.slots.start;
        RoutedRead { destination, slot }
    }
}
