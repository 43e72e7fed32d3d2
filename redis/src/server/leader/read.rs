//! Asking a leader for reads, and the way of a read on the store that runs it.
//!
//! ```text
//!              ┌─ Latest ── one look-up? ── yes ──────────────────► this thread
//!              │              no: a string in chunks, as Budgeted
//! locks ─ mode ┼─ Budgeted ── within the budget? ─ yes ───────────► this thread
//!              │                    no: discarded, again ───┐
//!              └─ Blocking ─────────────────────────────────┴────► blocking pool, a few at a time
//! ```
//!
//! A read that misses memory waits for [`loads`]. Unless it finishes there, it tries again.

use std::sync::Arc;
use std::vec;

use futures_util::future::Either;
use neokv_engine::read_pool::Purpose;
use neokv_raftstore::ReadError;
use neokv_resp::Reply;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Leader;
use super::loads::{self, Loaded};
use super::region_read::RegionRead;
use crate::access::tenants::ReadTurn;
use crate::command::declare::{ReadHandler, ReadMode};
use crate::command::{Args, Command, CommandResult};
use crate::error::CommandError;
use crate::evaluate::contention::Claims;
use crate::keyspace::reply_limit::reply_bytes;
use crate::peers::rpc::Head;
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::destination::{Destination, Replica};

/// The reads of one client for one Region.
pub(crate) struct Reads<'a> {
    pub(crate) origin: Origin,
    pub(crate) commands: &'a [&'a Args],
    /// For their random choices in another store.
    pub(crate) seed: u64,
    /// The most that another store sends for them at once.
    pub(crate) reply_bytes: u64,
}

/// What a leader has answered to reads.
pub(crate) enum Granted {
    /// Any number may happen here now.
    Permission(RegionRead),
    /// The replies to the first ones, in order.
    Replies(vec::IntoIter<Reply>),
}

/// The part of that for one read.
pub(crate) enum Part {
    Permitted(RegionRead),
    Replied(Reply),
}

impl Leader<'_> {
    /// Gets the permission to read here, or the replies of another store.
    pub(crate) fn read(
        self,
        reads: &Reads<'_>,
    ) -> impl Future<Output = Result<Granted, ReadError>> + use<> {
        let Reads { origin, commands, seed, reply_bytes } = *reads;
        let Destination { replica, descriptor } = self.to;
        match replica {
            Replica::Here(region) => {
                let permitted = RegionRead::permitted(region, descriptor.epoch, origin);
                Either::Left(async move { permitted.await.map(Granted::Permission) })
            }
            Replica::There(leader) => {
                let head = Head { seed, reply_bytes, ..Head::new(&descriptor, origin) };
                let replies = leader.read(&descriptor, head, commands);
                Either::Right(async move { Ok(Granted::Replies(replies.await?.into_iter())) })
            }
        }
    }

    /// Checks that it serves now. A replica here does not ask its quorum for that.
    pub(crate) async fn check_serves(&self, origin: Origin) -> Result<(), ReadError> {
        let Destination { replica, descriptor } = &self.to;
        match replica {
            Replica::Here(region) => region.read_now(descriptor.epoch).map(drop),
            Replica::There(leader) => leader.check(descriptor, origin).await,
        }
    }
}

/// Replies of other stores that may be large, to one command: they come one after the other, until
/// they are together as large as one reply may be.
pub(crate) struct Turns {
    limit: u64,
    /// What has come so far.
    bytes: Mutex<u64>,
}

impl Turns {
    pub(crate) fn new(limit: u64) -> Turns {
        Turns { limit, bytes: Mutex::new(0) }
    }

    /// Whether the answer to such a read may be large. A permission never is.
    pub(crate) fn are_needed(to: &Destination, mode: ReadMode) -> bool {
        mode == ReadMode::Blocking && to.is_elsewhere()
    }

    /// Asks once the earlier replies have come.
    pub(crate) async fn take<E>(
        &self,
        asking: impl Future<Output = Result<Part, E>>,
    ) -> Result<Part, E> {
        let mut bytes = self.bytes.lock().await;
        if *bytes > self.limit {
            return Ok(Part::Replied(CommandError::LimitExceeded.reply()));
        }
        let part = asking.await?;
        if let Part::Replied(reply) = &part {
            *bytes += reply_bytes(reply);
        }
        Ok(part)
    }
}

impl Granted {
    /// The part of the next read, if there is one. `slot` is for MOVED.
    pub(crate) fn next(&mut self, slot: u16, seed: u64) -> Option<Part> {
        match self {
            Granted::Permission(permitted) => {
                let mut read = permitted.clone().of(slot, seed);
                // The client may have taken its time since.
                read.renew();
                Some(Part::Permitted(read))
            }
            Granted::Replies(replies) => replies.next().map(Part::Replied),
        }
    }

    /// Whether the next read must ask again.
    pub(crate) fn is_used_up(&self) -> bool {
        matches!(self, Granted::Replies(replies) if replies.len() == 0)
    }
}

/// A permitted read on the store that runs it, and what it shares with the others of its batch.
pub(crate) struct LocalRead<'a, 'c> {
    pub(crate) context: &'c Arc<Context>,
    pub(crate) command: &'static Command,
    pub(crate) args: &'a Args,
    pub(crate) handler: ReadHandler,
    pub(crate) mode: ReadMode,
    pub(crate) loaded: &'a mut Loaded,
    /// Set once a read has waited for a lock in vain.
    pub(crate) lock_deadline: &'a mut Option<Instant>,
    /// Counts the rows that are read on this thread.
    pub(crate) rows: &'a mut u32,
}

/// How far a read has come without the blocking pool.
pub(crate) enum Tried<'c> {
    Ran(CommandResult),
    /// A lock, the disk or a tenant's limit has kept it from running.
    Refused(CommandError),
    /// It may run on the blocking pool while these are kept.
    NeedsThread {
        _claims: Claims<'c>,
        _turn: ReadTurn<'c>,
    },
}

impl<'c> LocalRead<'_, 'c> {
    /// Runs it, or prepares it for the blocking pool. If it needs a load, `following` names the
    /// reads that are loaded with it.
    pub(crate) async fn run<'f>(
        mut self,
        read: &mut RegionRead,
        following: impl FnOnce() -> Vec<(&'static Command, &'f Args)>,
    ) -> Result<Tried<'c>, ReadError> {
        let (context, call) = (self.context, (self.command, self.args));
        let claims = match read.wait_for_locks(context, call, self.lock_deadline).await {
            Ok(claims) => claims,
            Err(error) => return Ok(Tried::Refused(error)),
        };
        // The first load takes them along.
        let mut following = Some(following);
        let mut ahead = || following.take().map(|list| list()).unwrap_or_default();
        if self.mode != ReadMode::Blocking {
            let mut ran = read.run(self.mode, context, self.handler, self.args)?;
            if ran.needs_disk {
                if let Some(end) = Box::pin(self.load(read, Purpose::Miss, &ahead())).await {
                    return Ok(end);
                }
                ran = read.run(self.mode, context, self.handler, self.args)?;
            }
            *self.rows = self.rows.saturating_add(ran.rows);
            // Otherwise the budget was not enough.
            if let Some(outcome) = ran.outcome {
                return Ok(Tried::Ran(outcome));
            }
        }
        // The few threads of the blocking pool should not wait for the disk.
        if loads::in_advance(context)
            && let Some(end) = Box::pin(self.load(read, Purpose::Advance, &ahead())).await
        {
            return Ok(end);
        }
        let turn = Box::pin(loads::read_turn(context, read.namespace)).await;
        // After these waits it sees newer rows, so it decides expiry by a later instant too. If the
        // Region has changed meanwhile, it says so afterwards.
        read.renew();
        Ok(turn.map_or_else(Tried::Refused, |_turn| Tried::NeedsThread { _claims: claims, _turn }))
    }

    /// Waits for its rows. `None` if it has neither finished on the read pool nor failed.
    async fn load(
        &mut self,
        read: &RegionRead,
        purpose: Purpose,
        following: &[(&'static Command, &Args)],
    ) -> Option<Tried<'c>> {
        let call = (read, self.command, self.args);
        let loading = self.loaded.read(self.context, call, purpose, following);
        loading.await.map_or_else(|error| Some(Tried::Refused(error)), |it| it.map(Tried::Ran))
    }
}
