//! Reads: when they happen, on which threads, and over which Regions.
//!
//! ```text
//!             ┌─ Snapshot ───────────────────────────────────────► here
//!             ├─ Latest ── one look-up? ── yes ──────────────────► here
//!             │              no: a string in chunks, as Budgeted
//! route ─ read┼─ Budgeted ── within the budget, in memory? ─ yes ─► here
//!  point      │                    no: discarded, again ───┐
//!             └─ Blocking ─────────────────────────────────┴────► blocking pool, a few at a time
//! ```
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
//! does all of this ([`remote`](super::remote)).
//!
//! A read over several Regions runs on the blocking pool, one Region after the other, and its
//! replies become one. Each part sees its own Region at one instant; there is no instant that all
//! share, as there is none in a cluster of Redis.
//!
//! What happens in one Region is in [`region_read`](super::region_read).

#[cfg(test)]
pub(super) mod tests;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, join_all};
use neokv_raftstore::ReadError;
use neokv_resp::Reply;
use tokio::sync::{Mutex, SemaphorePermit};
use tokio::task::JoinError;
use tokio::time::Instant;

use super::destination::{Destination, Replica};
use super::dispatch::Call;
use super::exchange::{Exchange, Failed, error_reply};
use super::link::CloseReason;
use super::region_read::{Ran, RegionRead};
use super::remote::format::{Head, Kind};
use super::routing::{NoRoute, Place, Route, forwards, read_refused};
use super::{Context, scan};
use crate::command::declare::{Merge, ReadHandler, ReadMode};
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::host::Host;
use crate::keyspace::reply_limit::reply_bytes;

/// After reading so many rows, a connection yields its thread to the others.
const ROWS_PER_TURN: u32 = 4096;

/// Why a Region does not permit a read, with the slot of the read, for MOVED.
pub(super) type NotPermitted = (u16, ReadError);

impl Exchange {
    /// Runs a read where its mode says, and answers it. It goes first where `route` leads.
    pub(super) async fn read_alone(
        &mut self,
        call: Call,
        how: (ReadHandler, ReadMode),
        mut route: Result<Routed, NoRoute>,
    ) -> Result<(), CloseReason> {
        loop {
            let attempt = match route {
                Ok(routed) => self.try_read(call, how, routed).await,
                Err(no_route) => Err(no_route.into()),
            };
            let reply = match attempt {
                Ok(()) => return Ok(()),
                Err(Failed::Close(reason)) => return Err(reason),
                // Another node serves it, or none does. The client is told at once.
                Err(Failed::NoRoute(NoRoute::Refused(reply))) => {
                    self.router.forget();
                    self.redirect(call, &reply);
                    return Ok(());
                }
                Err(Failed::NoRoute(NoRoute::NotYet(reply))) => reply,
            };
            // Its Region was split, is about to serve, or has no majority: after a pause it is
            // looked up again.
            self.router.forget();
            if self.link.client.is_killed() {
                return Err(CloseReason::Killed);
            }
            if !self.wait.pause().await {
                // The batch has waited long enough.
                self.redirect(call, &reply);
                return Ok(());
            }
            route = self.route(call);
        }
    }

    /// One attempt: returns when the read has been answered.
    async fn try_read(
        &mut self,
        call: Call,
        how: (ReadHandler, ReadMode),
        routed: Routed,
    ) -> Result<(), Failed> {
        match routed {
            Routed::One(part) => {
                let part = self.permitted(call, part).await?;
                self.run_read(call, how, part).await
            }
            Routed::Every(regions, merge) => self.read_every(call, how, regions, merge).await,
        }
    }

    /// Runs a read that its Region has permitted, or hands on the reply of the node that has run
    /// it.
    pub(super) async fn run_read(
        &mut self,
        call: Call,
        (handler, mode): (ReadHandler, ReadMode),
        part: Part,
    ) -> Result<(), Failed> {
        let read = match part {
            Part::Here(read) => read,
            Part::There(reply) => {
                let reply = scan::confine(reply, self.scan_slots.as_ref(), self.context.level());
                self.answer(call, Ok(reply));
                return Ok(());
            }
        };
        if mode == ReadMode::Blocking {
            return self.read_blocking(call, handler, read).await;
        }
        let ran = read.run(mode, &self.context, handler, &self.args);
        let Ran { outcome, rows, .. } =
            ran.map_err(|error| self.no_read(call, read.slot, &error))?;
        self.rows_read += rows;
        match outcome {
            Some(outcome) => self.answer(call, outcome),
            // The budget was not enough.
            None => self.read_blocking(call, handler, read).await?,
        }
        self.take_turns().await;
        Ok(())
    }

    /// Yields the thread if the connection has read its share of rows.
    pub(super) async fn take_turns(&mut self) {
        if self.rows_read >= ROWS_PER_TURN {
            self.rows_read = 0;
            tokio::task::yield_now().await;
        }
    }

    /// Where the read in `args` goes.
    pub(super) fn route(&mut self, call: Call) -> Result<Routed, NoRoute> {
        let access = self.access();
        Ok(match self.router.route(&self.context, call.command, &self.args, access)? {
            Route::One(place) => Routed::One(RoutedRead::new(&place)),
            Route::Every(regions, merge) => Routed::Every(regions, merge),
        })
    }

    /// Permission to read a Region as of now: at once where its replica is the only voter, else
    /// confirmed by a majority. From a Region that another node leads, the reply.
    async fn permitted(&mut self, call: Call, part: RoutedRead) -> Result<Part, Failed> {
        let asking = self.ask(part);
        let asked = self.wait_for_permission(asking).await?;
        Ok(asked.map_err(|(slot, error)| self.no_read(call, slot, &error))?)
    }

    /// Asks a Region for permission to read it, or its leader elsewhere for the reply, unless it is
    /// not asked again in this batch.
    fn ask(
        &mut self,
        part: RoutedRead,
    ) -> impl Future<Output = Result<Part, NotPermitted>> + use<> {
        let RoutedRead { destination: Destination { replica, descriptor }, slot } = part;
        let refused = self.wait.unready(descriptor.id).cloned();
        let (seed, origin) = (self.session.seed(), self.origin());
        let asking = match replica {
            Replica::Here(region) => Either::Left(async move {
                let permitted = RegionRead::permitted(region, descriptor.epoch, origin).await?;
                Ok(Part::Here(permitted.of(slot, seed)))
            }),
            Replica::There(leader) => {
                let head = Head { seed, ..Head::new(Kind::Read, &descriptor, origin) };
                let replies = leader.read(&descriptor, head, &[&self.args]);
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
    pub(super) async fn wait_for_permission<T>(
        &mut self,
        asking: impl Future<Output = Result<T, NotPermitted>>,
    ) -> Result<Result<T, NotPermitted>, CloseReason> {
        let began = Instant::now();
        let asked = self.link.while_open(asking).await?;
        if let Err((_, error)) = &asked {
            self.wait.refused(began.elapsed(), error);
        }
        Ok(asked)
    }

    /// What follows from a read that is not possible, or whose result does not count.
    pub(super) fn no_read(&self, call: Call, slot: u16, error: &ReadError) -> NoRoute {
        let reply = read_refused(&*self.context.topology, slot, error);
        match error {
            // That may be over soon. A replica that was merged during the read knows no leader.
            ReadError::StaleEpoch { .. }
            | ReadError::NotReady { .. }
            | ReadError::NotLeader { leader: None, .. } => NoRoute::NotYet(reply),
            // The other node is looked up, and asked instead of the client.
            ReadError::NotLeader { .. } if forwards(&self.context, call.command) => {
                NoRoute::NotYet(reply)
            }
            // Another node leads the Region, or it has stopped.
            _ => NoRoute::Refused(reply),
        }
    }

    /// Runs a read of one Region on the blocking pool.
    async fn read_blocking(
        &mut self,
        call: Call,
        handler: ReadHandler,
        mut read: RegionRead,
    ) -> Result<(), Failed> {
        let context = self.context.clone();
        let _permit = self.permit(&context).await?;
        // Time has passed since the Region permitted the read, so the read sees newer rows, and
        // decides expiry by a later instant. If the Region has changed meanwhile, it says so
        // afterwards.
        read.renew();
        let (slot, scan_slots) = (read.slot, self.scan_slots.clone());
        let work = move |context: &Context, args: &Args| {
            let outcome = read.run_on_snapshot(context, handler, args)?;
            Ok(outcome.map(|reply| scan::confine(reply, scan_slots.as_ref(), context.level())))
        };
        self.on_blocking_pool(call, slot, work).await
    }

    /// Runs a read over several Regions: on the blocking pool, or where they are led.
    async fn read_every(
        &mut self,
        call: Call,
        (handler, mode): (ReadHandler, ReadMode),
        regions: Vec<Destination>,
        merge: Merge,
    ) -> Result<(), Failed> {
        // All Regions are asked before the first answer is waited for.
        let turns = Turns { limit: self.context.max_reply_bytes(), bytes: Mutex::new(0) };
        let asking = regions.into_iter().map(|destination| {
            let is_large = mode == ReadMode::Blocking && destination.is_elsewhere();
            let asking = self.ask(RoutedRead::whole(destination));
            if is_large { Either::Left(turns.take(asking)) } else { Either::Right(asking) }
        });
        let asking = join_all(asking);
        let asking = async { asking.await.into_iter().collect() };
        let parts = self.wait_for_permission(asking).await?;
        // A Region whose leader has just changed is looked up again.
        let mut parts: Vec<Part> =
            parts.map_err(|(slot, error)| self.no_read(call, slot, &error).again())?;
        let context = self.context.clone();
        let _permit = self.permit(&context).await?;
        parts.iter_mut().for_each(Part::renew);
        let seed = self.session.seed();
        self.on_blocking_pool(call, 0, move |context, args| {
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
        &mut self,
        call: Call,
        slot: u16,
        work: impl FnOnce(&Context, &Args) -> Result<CommandResult, ReadError> + Send + 'static,
    ) -> Result<(), Failed> {
        let protocol = self.session.protocol;
        let context = self.context.clone();
        let (args, mut buffer) = (std::mem::take(&mut self.args), self.link.output.lend());
        let before = buffer.len();
        // Arguments and output buffer go to the other thread and come back with the outcome.
        let task = move || -> (Vec<Bytes>, BytesMut, Result<Option<String>, ReadError>) {
            let failure = work(&context, &args).map(|outcome| {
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
        let (args, mut buffer, failure) =
            neokv_raftstore::spawn_blocking(task).await.map_err(lost)?;
        self.args = args;
        // After CLIENT REPLY OFF or SKIP the client wants no reply. A read that has to run again
        // has written none.
        if failure.is_ok() && !self.session.end_command() {
            buffer.truncate(before);
        }
        self.link.output.restore(buffer);
        let failure = failure.map_err(|error| self.no_read(call, slot, &error))?;
        self.count(call.position, 1);
        if let Some(text) = failure {
            self.link.stats.count_failure(&self.context.stats, call.position, &text);
        }
        Ok(())
    }

    /// Waits for a place on the blocking pool, behind those that asked for one before.
    async fn permit<'c>(&self, context: &'c Context) -> Result<SemaphorePermit<'c>, CloseReason> {
        let permit = self.link.while_open(context.blocking_reads.acquire()).await?;
        permit.map_err(|_closed| CloseReason::Stopping)
    }
}

/// Where a read goes.
pub(super) enum Routed {
    One(RoutedRead),
    Every(Vec<Destination>, Merge),
}

/// The part of a read that concerns one Region.
pub(super) struct RoutedRead {
    pub(super) destination: Destination,
    /// For MOVED.
    pub(super) slot: u16,
}

impl RoutedRead {
    pub(super) fn new(place: &Place<'_>) -> RoutedRead {
        RoutedRead { destination: place.destination.clone(), slot: place.slot }
    }

    /// Whether the answer takes its time: the Region has other replicas, or its leader is
    /// elsewhere.
    pub(super) fn has_to_wait(&self) -> bool {
        self.destination.has_to_wait()
    }

    /// All of a Region.
    fn whole(destination: Destination) -> RoutedRead {
        let slot = destination.descriptor.slots.start;
        RoutedRead { destination, slot }
    }
}

/// What a Region has answered.
pub(super) enum Part {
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
