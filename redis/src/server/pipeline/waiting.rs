//! Reads of one pipeline that wait together: for the majority of their Region, for the node that
//! leads it, or for their rows ([`segment`]).
//!
//! ```text
//! received   GET a   GET b   GET c   GET d
//! asked      Region 1 for a and c, Region 2 for b and d, at the same time     in cluster mode
//! answered   a       b       c       d
//! ```
//!
//! Each Region is asked once for all of them. If each read waited for the one before it, a pipeline
//! of a hundred would ask a majority, or another node, a hundred times.
//!
//! The reads of one Region happen in the client's order, and all before the next write. Another
//! node answers as many of the first ones as fit into a message of limited size; for the others it
//! is asked again when it is their turn. A read that is refused, or has a reply that is too large
//! for such a message, begins anew in its turn, alone.
//!
//! Outside cluster mode the [`order`] holds between Regions too. Otherwise `GET b; GET a` could see
//! another client's write of `b` without its earlier one of `a`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_resp::Reply;
use tokio::time::Instant;

use super::segment;
use super::waiting_read::{Stage, WaitingRead};
use crate::command::Args;
use crate::command::declare::ReadMode;
use crate::evaluate::groups::Requests;
use crate::machine::LogCommand;
use crate::server::admission::dispatch::Call;
use crate::server::admission::quota;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::driver::{Failed, RouteWait};
use crate::server::exchange::Exchange;
use crate::server::execution::order::{self, RoundLimit, Stretch};
use crate::server::execution::reads::RoutedRead;
use crate::server::leader::Leader;
use crate::server::leader::read::{Granted, Part, Reads};
use crate::server::leader::region_read::RegionRead;
use crate::server::remote::Origin;
use crate::server::responder::{Outcome, count_slot};
use crate::server::spanning::coordinator;
use crate::server::{ServerLimits, admission};
use crate::session::{ReplyMode, Session};
use crate::state::stats::Use;

/// Reads that may wait together.
const MOST: usize = 1024;

/// Bytes of replies that other nodes may send for them at once.
const REPLY_BYTES: u64 = 4 << 20;

/// The reads of a connection that wait, in order.
#[derive(Default)]
pub struct WaitingReads {
    reads: VecDeque<WaitingRead>,
    /// Of their words.
    bytes: usize,
    /// Whether one of them needs an answer of another store.
    needs_other_store: bool,
}

/// What Regions have answered, by their ids. After `None`, the first read has to begin anew.
type Answers = BTreeMap<u64, Option<Granted>>;

impl WaitingReads {
    /// Whether none waits.
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Whether there are reads, and all can be answered without another store.
    #[inline]
    pub(super) fn is_ready(&self) -> bool {
        !self.is_empty() && !self.needs_other_store
    }

    /// Lets a read wait until it is its turn.
    #[inline]
    pub(super) fn push(&mut self, read: WaitingRead) {
        self.bytes += read.args.iter().map(Bytes::len).sum::<usize>();
        self.needs_other_store |= read.part.destination.has_to_wait();
        self.reads.push_back(read);
    }

    /// Takes all out if each may join writes, and otherwise none.
    pub(crate) fn take_if_short(&mut self) -> impl Iterator<Item = (Call, Vec<Bytes>)> + use<> {
        let are_short = self.reads.iter().all(WaitingRead::is_short);
        let taken = if are_short { std::mem::take(self) } else { WaitingReads::default() };
        taken.reads.into_iter().map(|read| (read.call, read.args))
    }

    /// Whether as many wait as may.
    pub(crate) fn is_full(&self, limits: &ServerLimits) -> bool {
        self.reads.len() >= MOST || self.bytes >= limits.pipeline_bytes
    }
}

/// Whether a read may wait together with others.
#[inline]
pub(crate) fn may_wait(session: &Session, mode: ReadMode) -> bool {
    // ASKING and CLIENT REPLY are about one command, which is answered at once.
    mode != ReadMode::Blocking && !session.asking && session.replies == ReplyMode::On
}

/// Answers reads that have waited. The words in `args` stay. `has_open_writes`: commands after them
/// have resolved their database already.
pub(crate) async fn answer_in_turn(
    exchange: &mut Exchange,
    waiting: WaitingReads,
    has_open_writes: bool,
) -> Result<(), CloseReason> {
    let next_args = std::mem::take(&mut exchange.args);
    let allows_swap = waiting.is_ready() && !has_open_writes;
    let WaitingReads { mut reads, .. } = waiting;
    let mut granted = Answers::new();
    // `None` while the reads form no groups.
    let mut group_limit = exchange.context.services.may_span().then(RoundLimit::default);
    while let Some(first) = reads.front() {
        let region = first.region();
        let is_alone = first.stage == Stage::Alone;
        let unanswered = reads.len();
        if !granted.contains_key(&region) {
            let is_total = order::is_total(&exchange.context);
            if is_total {
                // An earlier permission could show less than a read of another Region has seen.
                granted.clear();
            }
            if let Some(mut permitted) = RegionRead::permitted_alone(&first.part.destination) {
                permitted.namespace = exchange.context.keyspace(&exchange.session);
                granted.insert(region, Some(Granted::Permission(permitted)));
            } else if is_total
                && Box::pin(answer_as_group(exchange, &mut reads, &mut group_limit)).await?
            {
                continue;
            } else if exchange.routes.wait.unready(region).is_none() {
                // Otherwise the batch has waited long enough, and each read is refused at once.
                let Exchange { link, session, routes, .. } = exchange;
                ask_regions(link, session, &mut routes.wait, &reads, &mut granted).await?;
            }
        }
        match granted.get_mut(&region) {
            Some(Some(Granted::Permission(permitted))) if !is_alone => {
                segment::advance(exchange, permitted, &mut reads).await?;
            }
            _ => {
                let read = reads.pop_front().ok_or(CloseReason::Panicked)?;
                answer_alone(exchange, read, &mut granted).await?;
            }
        }
        if reads.len() < unanswered {
            refuse_if_over_quota(exchange, &mut reads);
        }
        exchange.reads.take_turns().await;
        if allows_swap && !exchange.link.has_room() {
            Box::pin(wait_for_client(exchange)).await?;
            // A permission is for one stored namespace, and a SWAPDB may have changed it.
            granted.clear();
        }
        admission::relieve(&mut exchange.link, &exchange.session).await?;
    }
    exchange.args = next_args;
    Ok(())
}

/// Refuses the remaining reads if the replies so far have used up their namespace's quota.
#[inline]
fn refuse_if_over_quota(exchange: &mut Exchange, reads: &mut VecDeque<WaitingRead>) {
    let Err(over) = quota::charge_and_check(&mut exchange.link, &exchange.session) else { return };
    for read in reads.drain(..) {
        exchange.args = read.args;
        exchange.finish(read.call, Outcome::Rejected(Reply::error(over.to_string())));
    }
    quota::spare_reply(&mut exchange.link);
}

/// Waits until the client has taken enough replies, and lets a SWAPDB run meanwhile.
async fn wait_for_client(exchange: &mut Exchange) -> Result<(), CloseReason> {
    exchange.link.client.end_work();
    admission::relieve(&mut exchange.link, &exchange.session).await?;
    exchange.link.begin_work().await;
    Ok(())
}

/// Answers one read by what its Region has granted, or else has it begin anew.
async fn answer_alone(
    exchange: &mut Exchange,
    read: WaitingRead,
    granted: &mut Answers,
) -> Result<(), CloseReason> {
    let WaitingRead { call, how, args, part, .. } = read;
    exchange.args = args;
    count_slot(&mut exchange.link, call, part.slot, Use::Read);
    let mut reader = exchange.reader(call, how);
    let attempt = match next_part(granted, &part, reader.request.seed) {
        Some(Part::Replied(reply)) => Ok(Outcome::Reply(Ok(reply))),
        Some(permitted) => Box::pin(reader.run_permitted(permitted)).await,
        None => Err(Failed::Again),
    };
    let outcome = match attempt {
        Ok(outcome) => outcome,
        Err(Failed::Close(reason)) => return Err(reason),
        Err(Failed::Again | Failed::NoRoute(_)) => {
            // It gets a later permission. By the old one, a key that it finds expired could be
            // alive for the reads after it.
            granted.remove(&part.destination.descriptor.id);
            // It is looked up again, whatever the reason.
            reader.routes.router.forget();
            Box::pin(reader.run(None)).await?
        }
    };
    exchange.finish(call, outcome);
    Ok(())
}

/// Runs the first reads as of one instant, if they change Regions so often that this is faster.
/// Returns whether it has tried.
async fn answer_as_group(
    exchange: &mut Exchange,
    reads: &mut VecDeque<WaitingRead>,
    group_limit: &mut Option<RoundLimit>,
) -> Result<bool, CloseReason> {
    // A group would wait again for the Region that the batch has given up on.
    let has_time = !exchange.routes.wait.is_over();
    let Some(limit) = group_limit.as_mut().filter(|_| has_time) else { return Ok(false) };
    let short = reads.iter().take(limit.get()).take_while(|read| read.is_short());
    let stretch = Stretch::of(short.map(WaitingRead::footprint));
    if !stretch.is_scattered() {
        // The limit has shrunk for the sake of a few reads, which run in rounds now.
        limit.note(1, 1);
        return Ok(false);
    }
    let origin = Origin::of(&exchange.context, &exchange.session);
    let mut requests = Requests::default();
    for WaitingRead { call, args, .. } in reads.iter().take(stretch.len) {
        let namespace = origin.namespace;
        let read = LogCommand::Client { namespace, command: call.command, args: args.clone() };
        requests.push(read, None);
    }
    let replies = coordinator::read_together(&exchange.link, origin, requests).await?;
    // The first has no budget. It may have met a limit that holds only across Regions.
    let Some(replies) = replies.filter(|it| !it.first().is_some_and(Reply::is_error)) else {
        *group_limit = None;
        return Ok(false);
    };
    limit.note(stretch.len, replies.len());
    for reply in replies {
        let read = reads.pop_front().ok_or(CloseReason::Panicked)?;
        exchange.args = read.args;
        count_slot(&mut exchange.link, read.call, read.part.slot, Use::Read);
        exchange.finish(read.call, Outcome::Reply(Ok(reply)));
        admission::relieve(&mut exchange.link, &exchange.session).await?;
    }
    Ok(true)
}

/// Asks the Regions that have not answered yet, each for all reads that wait for it.
async fn ask_regions(
    link: &Link,
    session: &mut Session,
    wait: &mut RouteWait,
    reads: &VecDeque<WaitingRead>,
    granted: &mut Answers,
) -> Result<(), CloseReason> {
    let is_asked = |region: u64| !granted.contains_key(&region) && wait.unready(region).is_none();
    let mut groups: Vec<(&WaitingRead, Vec<&Args>)> = Vec::new();
    let first = reads.front().map(WaitingRead::region);
    let has_turn =
        |read: &&WaitingRead| !order::is_total(&link.context) || Some(read.region()) == first;
    for read in reads.iter().take_while(has_turn).filter(|read| is_asked(read.region())) {
        match groups.iter_mut().rev().find(|(first, _)| first.region() == read.region()) {
            Some((_, commands)) => commands.push(&read.args),
            None => groups.push((read, vec![&read.args])),
        }
    }
    let regions = u64::try_from(groups.len()).unwrap_or(u64::MAX);
    let (origin, reply_bytes) = (Origin::of(&link.context, session), REPLY_BYTES / regions.max(1));
    let asking = groups.into_iter().map(|(first, commands)| {
        let reads = Reads { origin, commands: &commands, seed: session.seed(), reply_bytes };
        let asking = Leader::new(&link.context, first.part.destination.clone()).read(&reads);
        let region = first.region();
        async move { (region, asking.await) }
    });
    let (asking, began) = (join_all(asking), Instant::now());
    for (region, answer) in link.while_open(asking).await? {
        if let Err(error) = &answer {
            wait.refused(began.elapsed(), error);
        }
        granted.insert(region, answer.ok());
    }
    Ok(())
}

/// What a Region has answered to the next read that waits for it. What is left of the answer is
/// for those behind.
fn next_part(granted: &mut Answers, read: &RoutedRead, seed: u64) -> Option<Part> {
    let region = read.destination.descriptor.id;
    let answer = granted.get_mut(&region)?.as_mut()?;
    let part = answer.next(read.slot, seed);
    if answer.is_used_up() {
        granted.remove(&region);
    }
    part
}
