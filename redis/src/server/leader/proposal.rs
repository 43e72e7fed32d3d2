//! Writes on their way to the log of one Region, and what becomes of them.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt, TryFutureExt};
use neokv_raftstore::{Attachments, Caller, Done, Progress, ProposeError, Region};
use neokv_resp::Reply;
use tokio::time::Instant;

use super::Leader;
use crate::evaluate::joined::only_joins;
use crate::machine::{LogCommand, RedisMachine};
use crate::server::remote::{Origin, refusal};
use crate::server::routing::destination::{Destination, Replica, WriteOutcome};
use crate::server::routing::refusals::write_refused;
use crate::server::spanning::waits;

/// Writes get a millisecond more for this many bytes, as in the proposer.
const BYTES_PER_MILLISECOND: usize = 8 << 10;

/// Writes that go to one leader.
pub(crate) struct Proposal<'c> {
    pub(crate) leader: Leader<'c>,
    /// The place of each command in its batch.
    pub(crate) places: Vec<usize>,
    pub(crate) commands: Vec<LogCommand>,
    pub(crate) terms: Terms,
    /// Whether the commands only read, and run on a [snapshot](super::snapshot) instead.
    pub(crate) is_for_snapshot: bool,
}

/// For whom writes are proposed, and how long they may take.
#[derive(Clone)]
pub(crate) struct Terms {
    /// What the leader must know of the client.
    pub(crate) origin: Origin,
    /// The client, which may leave, with the requesters of the commands. A leader in another store
    /// does not learn that it has left.
    pub(crate) caller: Option<Caller>,
    /// How much of `--write-timeout` was spent in earlier attempts.
    pub(crate) spent: Duration,
}

/// What has become of a proposal: of its first commands, and which have not begun.
pub(crate) type Proposed = Result<Progress<LogCommand, Reply>, WriteError>;

/// Why no command of a proposal has a reply.
pub(crate) enum WriteError {
    /// The first one has waited for a lock in vain, and nothing has happened. With the reply.
    Locked(Reply),
    /// The Region has refused them, or their outcome is unknown.
    Region(ProposeError),
}

/// What has become of one command.
pub(crate) enum Fate {
    Replied(Reply),
    /// Nothing has happened, because its Region has changed or it has met a lock.
    Misrouted(LogCommand),
    /// Nothing has happened, because it needs this slot of another Region.
    Needs(u16),
}

impl From<Done<LogCommand, Reply>> for Fate {
    #[inline]
    fn from(done: Done<LogCommand, Reply>) -> Fate {
        match done {
            Done::Needs { slot } => Fate::Needs(slot),
            Done::Reply(reply) => Fate::Replied(reply),
            Done::Misrouted { command, .. } => Fate::Misrouted(command),
        }
    }
}

impl Fate {
    /// That of the only command of a proposal. It must be no script, which could forge any reply.
    pub(crate) fn of_only(proposed: Proposed) -> Result<Fate, WriteError> {
        let none = || ProposeError::Unknown { why: "the Region returned no reply".into() };
        match proposed?.done.pop().ok_or_else(|| WriteError::Region(none()))? {
            Done::Reply(reply) if refusal::is_locked(&reply) => Err(WriteError::Locked(reply)),
            done => Ok(done.into()),
        }
    }
}

impl Terms {
    /// Those of a first attempt that goes on whether or not a client is there.
    pub(crate) fn unattended(origin: Origin) -> Terms {
        Terms { origin, caller: None, spent: Duration::ZERO }
    }
}

impl<'c> Proposal<'c> {
    /// Commands that make up a whole batch.
    pub(crate) fn new(leader: Leader<'c>, commands: Vec<LogCommand>, terms: Terms) -> Proposal<'c> {
        let places = (0..commands.len()).collect();
        Proposal { leader, places, commands, terms, is_for_snapshot: false }
    }

    /// Hands the commands to the leader. Unless they [wait for locks](Self::waits_for_locks) or are
    /// for a snapshot, they are on their way when this returns.
    #[inline]
    pub(crate) fn propose(&mut self) -> impl Future<Output = Proposed> {
        match self.waits_for_locks() {
            true => Either::Right(self.propose_unlocked().boxed()),
            false => Either::Left(self.propose_now()),
        }
    }

    /// The same, whatever is locked. A command that meets a lock comes back.
    #[inline]
    pub(crate) fn propose_now(&mut self) -> impl Future<Output = Proposed> {
        if self.is_for_snapshot || self.needs_timer() {
            return Either::Right(self.propose_boxed());
        }
        Either::Left(self.submit().map_err(WriteError::Region))
    }

    /// Whether this store's locks may be in the way. A flush must hold back the transactions that
    /// are about to take some, even if there are none now.
    #[inline]
    pub(crate) fn waits_for_locks(&self) -> bool {
        let is_flush = matches!(self.commands.first(),
            Some(LogCommand::Client { command, .. }) if command.is_alone());
        // A snapshot's reader and another store each wait by themselves.
        let is_for_this_log = !self.is_for_snapshot && !self.leader.to.is_elsewhere();
        is_for_this_log && (is_flush || waits::has_locks(self.leader.context))
    }

    /// Whether this store may send messages for them that their client must wait for. Another store
    /// waits for its own before it answers.
    #[inline]
    pub(crate) fn may_publish(&self) -> bool {
        !self.leader.to.is_elsewhere() && self.leader.context.services.may_publish(&self.commands)
    }

    /// Whether it has no write, but only reads and messages that were meant to join some.
    #[inline]
    pub(crate) fn lacks_writes(&self) -> bool {
        !self.is_for_snapshot && self.commands.iter().all(only_joins)
    }

    /// Says who has sent each command.
    pub(crate) fn attach(&mut self, requesters: Attachments) {
        self.terms.caller.get_or_insert_default().attach(requesters);
    }

    /// The rarer cases, in a box so that they take no memory from the usual one.
    fn propose_boxed(&mut self) -> BoxFuture<'_, Proposed> {
        if self.is_for_snapshot {
            // No outcome can be unknown, so the time limit of the transaction or script suffices.
            let (requests, requesters) = (mem::take(&mut self.commands), self.requesters());
            let running = self.leader.run_on_snapshot(self.terms.origin, requests, requesters);
            running.map_err(WriteError::Region).boxed()
        } else {
            self.propose_in_time().boxed()
        }
    }

    /// Proposes the commands once the keys of the first are not locked.
    async fn propose_unlocked(&mut self) -> Proposed {
        let (context, began) = (self.leader.context, Instant::now());
        // A replica that does not serve refuses at once.
        let region = match &self.leader.to.replica {
            Replica::Here(region) if region.is_serving() => region,
            _ => return self.propose_in_time().await,
        };
        let claims = waits::before_request(context, region, self.commands.first()).await;
        // A client that has left may have sent its writes again by now.
        let has_left = self.terms.caller.as_ref().is_some_and(Caller::has_left);
        if claims.is_err() || has_left && began.elapsed() >= Caller::GRACE {
            let error = ProposeError::NotReady { region: region.id(), why: waits::LOCKED };
            return Err(WriteError::Locked(write_refused(&*context.topology, 0, &error)));
        }
        self.propose_in_time().await
    }

    fn propose_in_time(&mut self) -> impl Future<Output = Proposed> {
        let deadline = self.needs_timer().then(|| Instant::now() + self.time_limit());
        let proposed = self.submit();
        async move {
            let why = "the leader did not answer within the write timeout";
            let outcome = match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline, proposed)
                    .await
                    .unwrap_or_else(|_| Err(ProposeError::Unknown { why: why.into() })),
                None => proposed.await,
            };
            outcome.map_err(WriteError::Region)
        }
    }

    #[inline]
    fn submit(&mut self) -> impl Future<Output = WriteOutcome> {
        let (commands, Terms { origin, caller, .. }) = (mem::take(&mut self.commands), &self.terms);
        submit(&self.leader.to, caller.as_ref(), commands, *origin)
    }

    fn requesters(&self) -> Attachments {
        self.terms.caller.as_ref().map(Caller::attachments).cloned().unwrap_or_default()
    }

    /// For a first attempt in this store, the proposer keeps the deadline. Without a client, a late
    /// answer is better than an unknown outcome.
    #[inline]
    fn needs_timer(&self) -> bool {
        self.terms.caller.is_some()
            && (!self.terms.spent.is_zero() || self.leader.to.is_elsewhere())
    }

    /// How long to wait for the answer.
    fn time_limit(&self) -> Duration {
        let timeout = self.leader.context.settings.config.write_timeout;
        let words = self.commands.iter().flat_map(LogCommand::calls).flat_map(|(_, args)| args);
        let millis = words.map(Bytes::len).sum::<usize>() / BYTES_PER_MILLISECOND;
        let for_size = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
        // A little longer than the leader waits: it may know that nothing has happened.
        timeout.saturating_sub(self.terms.spent) + timeout / 8 + for_size
    }
}

/// Hands writes to a Region without any check, as [`Region::propose_for`] does.
pub(crate) fn submit<'d>(
    to: &'d Destination,
    caller: Option<&Caller>,
    commands: Vec<LogCommand>,
    origin: Origin,
) -> impl Future<Output = WriteOutcome> + use<'d> {
    let Destination { replica, descriptor } = to;
    match replica {
        // Such a client could not follow a redirection.
        Replica::Here(region) if origin.is_proxied => {
            Either::Right(propose_or_give_back(region, caller, to, commands))
        }
        Replica::Here(region) => {
            Either::Left(region.propose_for(caller, descriptor.epoch, commands))
        }
        Replica::There(leader) => {
            let requesters = caller.map(Caller::attachments).cloned().unwrap_or_default();
            Either::Right(leader.propose_for(descriptor, origin, commands, &requesters))
        }
    }
}

/// Hands writes to a Region and keeps a copy of them: it comes back if another store leads the
/// Region by now, or is about to.
fn propose_or_give_back<'r>(
    region: &'r Region<RedisMachine>,
    caller: Option<&Caller>,
    to: &'r Destination,
    commands: Vec<LogCommand>,
) -> BoxFuture<'r, WriteOutcome> {
    let kept = commands.clone();
    let proposed = region.propose_for(caller, to.descriptor.epoch, commands);
    Box::pin(async move {
        match proposed.await {
            // Another attempt would wait as long, and hide the cause from the client.
            Err(error @ ProposeError::NotReady { .. }) if region.held_up_by().is_some() => {
                Err(error)
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::NotReady { .. }) => {
                Ok(to.give_back(kept))
            }
            outcome => outcome,
        }
    })
}
