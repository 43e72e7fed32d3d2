//! Writes without keys: FLUSHALL and FLUSHDB.
//!
//! Such a write is not gathered. Its slots are fixed when it begins
//! ([`scope`]). It goes to all of their Regions at the same time,
//! and to none if one of them does not serve: then nothing happened.
//!
//! A Region may still refuse, for example because its leader has just changed. Only its slots are
//! tried again. A second flush of the others would erase writes that were acknowledged after a
//! client had seen them empty.
//!
//! Where requests may span Regions, it first locks them all. Otherwise an element that moves from a
//! Region that is still to be flushed to one that has been would survive.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use neokv_raftstore::{ProposeError, ReadError};
use neokv_resp::Reply;

use super::state::Writer;
use super::writes::{self, is_refusal, propose_all};
use crate::access::quota::LONGEST_RUN;
use crate::command::Args;
use crate::command::declare::{Merge, Role};
use crate::command::server::check_flush;
use crate::machine::LogCommand;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::{Failed, Routes, Task, drive};
use crate::server::leader::Leader;
use crate::server::leader::proposal::{Fate, Proposal, WriteError};
use crate::server::responder::Outcome;
use crate::server::routing::scope;
use crate::server::routing::{NoRoute, changing, check_replica, regions_of, write_refused};
use crate::server::search::commands as search;
use crate::server::spanning::coordinator::{self, Keyspace};
use crate::state::slots::SlotSet;

/// How far a flush has come.
struct Flush<'a> {
    writer: Writer<'a>,
    command: LogCommand,
    /// The slots that are not flushed yet, once they are known.
    left: Option<SlotSet>,
    /// The replies of the Regions that are.
    replies: Vec<Reply>,
    locks: Option<Keyspace>,
    began: Instant,
}

/// Runs the write in `args` once in every Region that it covers.
pub(crate) async fn write_every(
    writer: &mut Writer<'_>,
    (call, args): (Call, &Args),
    merge: Merge,
) -> Result<Outcome, CloseReason> {
    // Regions check this too, but a node may lead none.
    if let Err(error) = check_flush(args) {
        return Ok(Outcome::Reply(Err(error)));
    }
    let (namespace, mut args) = (writer.context.keyspace(writer.session), args.to_vec());
    if call.command.is(Role::AllDatabases)
        && let Some(databases) = writer.context.services.all_databases(namespace)
    {
        args.truncate(1);
        args.extend(["DATABASES".into(), databases.to_string().into()]);
    }
    let command = LogCommand::Client { namespace, command: call.command, args };
    let ((left, replies, locks), began) = (Default::default(), Instant::now());
    let mut flush = Flush { writer: writer.reborrow(), command, left, replies, locks, began };
    let ended = drive(&mut flush).await?;
    let Flush { replies, locks, .. } = flush;
    let is_atomic = match locks.filter(|_| matches!(ended, Ok(None))) {
        Some(locks) => writer.link.while_open(locks.unlock()).await?,
        None => true,
    };
    // A node without any replica is an empty master, and the indexes are of other nodes' keys.
    let has_flushed = !replies.is_empty();
    let topology = &*writer.context.topology;
    let unknown =
        |why: &str| write_refused(topology, 0, &ProposeError::Unknown { why: why.into() });
    let reply = match ended {
        Ok(None) if !is_atomic => {
            unknown("all Regions were flushed, but other writes may have come in between")
        }
        Ok(failure) => {
            // A flush has its entries to itself. A longer time was spent waiting for a leader.
            if let Some(quota) = writer.session.quota() {
                quota.ran(Instant::now(), began.elapsed().min(LONGEST_RUN));
            }
            failure.unwrap_or_else(|| merge(replies, writer.session.seed()))
        }
        Err(refusal) if replies.is_empty() => return Ok(Outcome::Rejected(refusal)),
        // It is neither done nor undone, which must not look like a refusal.
        Err(_) => unknown(
            "the flush may be partial because some Regions are being reconfigured or have stopped",
        ),
    };
    let has_indexes = call.command.is(Role::AllDatabases) || writer.session.database() == 0;
    if has_flushed && has_indexes && !reply.is_error() {
        let dropped =
            writer.link.while_open(search::drop_all(writer.context, writer.session)).await?;
        return Ok(Outcome::Reply(Ok(dropped.err().unwrap_or(reply))));
    }
    Ok(Outcome::Reply(Ok(reply)))
}

impl Task for Flush<'_> {
    /// The error reply that ends the command, if there is one.
    type Output = Option<Reply>;

    async fn attempt(&mut self) -> Result<Option<Reply>, Failed> {
        let Flush { writer, command, left, replies, locks, began } = self;
        let context = writer.context;
        let left = match left {
            Some(left) => left,
            None => left.insert(scope::flushed_slots(context)?),
        };
        let regions = regions_of(context, left)?;
        let ranges = Vec::from_iter(regions.iter().map(|to| to.descriptor.slots));
        // A Region that has gained slots in a merge would flush those too. That does no harm as
        // long as nothing is flushed yet.
        if replies.is_empty() {
            ranges.iter().for_each(|slots| left.insert(*slots));
        } else if !ranges.iter().all(|slots| left.covers(*slots)) {
            return Err(NoRoute::NotYet(changing()).into());
        }
        let leaders = Vec::from_iter(regions.into_iter().map(|to| Leader::new(context, to)));
        // Where one refuses already, none is asked: so nothing happens.
        check_serve(writer, &leaders, command).await?;
        if locks.is_none() && leaders.len() > 1 && context.services.may_span() {
            let (flush, wait) = ((writer.origin(), command.clone()), &mut writer.routes.wait);
            *locks = Some(coordinator::lock_keyspace(writer.link, flush, wait).await??);
        }
        let mut terms = writes::terms(writer, began.elapsed()).map_err(NoRoute::Refused)?;
        if writer.routes.wait.waited().is_zero() {
            // A first attempt has the proposer's deadline, which allows for a slow apply.
            terms.spent = Duration::ZERO;
        }
        // Their replies are small, so all of them have room.
        let group = |leader| Proposal::new(leader, vec![command.clone()], terms.clone());
        let groups = leaders.into_iter().map(group).collect();
        let outcomes = writer.link.while_open(propose_all(groups)).await?;
        let (mut failed, mut again, mut error_reply) = (Vec::new(), None, None);
        for (slots, (_, outcome)) in ranges.into_iter().zip(outcomes) {
            match Fate::of_only(outcome) {
                Ok(Fate::Replied(reply)) if reply.is_error() => error_reply = Some(reply),
                Ok(Fate::Replied(reply)) => {
                    left.remove(slots);
                    writer.state.written.insert(slots);
                    writer.routes.wait.renew();
                    replies.push(reply);
                }
                Ok(Fate::Misrouted(_) | Fate::Needs(_)) => again = Some(changing()),
                Err(WriteError::Locked(reply)) => again = Some(reply),
                // Nothing happened there. It serves soon, or another node leads it by now.
                Err(WriteError::Region(
                    error @ (ProposeError::NotReady { .. } | ProposeError::NotLeader { .. }),
                )) => again = Some(write_refused(&*context.topology, slots.start, &error)),
                Err(WriteError::Region(error)) => failed.push(error),
            }
        }
        // These end the command: a Region whose outcome is unknown must not be asked again.
        let mut failed = failed.into_iter();
        if let Some(mut error) = failed.next() {
            // What has happened elsewhere stays: that must not look like a refusal.
            if !replies.is_empty() || failed.any(|other| !is_refusal(&other)) {
                error = error.after("the flush may have been applied in some Regions");
            }
            let reply = write_refused(&*context.topology, 0, &error);
            return if is_refusal(&error) {
                Err(NoRoute::Refused(reply).into())
            } else {
                Ok(Some(reply))
            };
        }
        match (error_reply, again) {
            (None, Some(reply)) => Err(NoRoute::NotYet(reply).into()),
            (error_reply, _) => Ok(error_reply),
        }
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (self.writer.routes, Some(self.writer.link))
    }
}

/// Checks that all these leaders take the flush now, as far as they know.
async fn check_serve(
    writer: &mut Writer<'_>,
    leaders: &[Leader<'_>],
    flush: &LogCommand,
) -> Result<(), Failed> {
    let admitted = leaders.iter().try_for_each(|leader| leader.admit(flush));
    admitted.map_err(|error| NoRoute::Refused(error.reply()))?;
    let (context, origin) = (writer.context, writer.origin());
    let asking = Vec::from_iter(leaders.iter().map(|leader| leader.check_serves(origin)));
    let answers = writer.link.while_open(join_all(asking)).await?;
    for (leader, answer) in leaders.iter().zip(answers) {
        let Err(error) = answer else { continue };
        let slot = leader.descriptor().slots.start;
        let checked = check_replica(&*context.topology, slot, &error, false);
        match error {
            ReadError::Stopped { .. } => checked?,
            // Who leads the Region is looked up once more.
            _ => checked.map_err(NoRoute::again)?,
        }
    }
    Ok(())
}
