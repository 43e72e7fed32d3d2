//! A **segment**: the first waiting reads, as far as they are for one Region that is read here.
//!
//! ```text
//! waiting     GET a   GET b   GET c   GET d
//! in memory   a ✓     b ✗                        all four were prefetched together
//! fast disk           b ✓     c ✓     d ✓        the read pool runs them, in order
//! slow disk           the pool loads the rows of b, c and d at once; then they run in memory
//! ```
//!
//! With the files in the page cache a miss only costs processor time, so each read should run once.
//! On a slow disk it matters more that the waits overlap.

use std::collections::VecDeque;

use neokv_engine::RowKeys;
use neokv_engine::read_pool::Purpose;

use super::waiting_read::{Stage, WaitingRead};
use crate::command::declare::ReadMode;
use crate::server::admission::quota;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::leader::in_order::PoolRead;
use crate::server::leader::loads::LOOK_AHEAD;
use crate::server::leader::region_read::{Ran, RegionRead};
use crate::server::responder::{Outcome, count_slot};
use crate::state::stats::Use;

/// Maximum reads of a segment. More would overlap no better.
const MAX_READS: usize = 32;

/// Answers some of the first reads, or brings the first one to its next [`Stage`]. `permitted` is
/// the permission of its Region.
pub(super) async fn advance(
    exchange: &mut Exchange,
    permitted: &mut RegionRead,
    reads: &mut VecDeque<WaitingRead>,
) -> Result<(), CloseReason> {
    // The client may have taken its time since the permission.
    permitted.renew();
    if reads.front().is_some_and(|first| first.stage != Stage::Missed) {
        run_in_memory(exchange, permitted, reads);
        return Ok(());
    }
    if exchange.context.store.read_pool().has_fast_disk() {
        Box::pin(run_on_pool(exchange, permitted, reads)).await
    } else {
        Box::pin(load(exchange, permitted, reads)).await
    }
}

fn segment(reads: &VecDeque<WaitingRead>) -> impl Iterator<Item = &WaitingRead> {
    let region = reads.front().map(WaitingRead::region);
    let belongs = move |it: &&WaitingRead| Some(it.region()) == region && it.stage != Stage::Alone;
    reads.iter().take(MAX_READS).take_while(belongs)
}

/// Runs reads on this thread, until one needs something else or the connection must pause.
fn run_in_memory(
    exchange: &mut Exchange,
    permitted: &mut RegionRead,
    reads: &mut VecDeque<WaitingRead>,
) {
    let namespace = permitted.namespace;
    let len = segment(reads).count();
    if exchange.context.engine.prefetch_pays() {
        let mut records = RowKeys::default();
        records.reserve(len);
        segment(reads).for_each(|it| it.call.command.records(namespace, &it.args, &mut records));
        exchange.context.engine.prefetch(&records);
    }
    for _ in 0..len {
        let Some(read) = reads.front_mut() else { return };
        let (handler, mode) = read.how;
        permitted.reuse(namespace, exchange.session.seed());
        let Ok(ran) = permitted.run(mode, &exchange.context, handler, &read.args) else {
            // It has met a lock, or the Region has changed.
            read.stage = Stage::Alone;
            return;
        };
        exchange.reads.rows += ran.rows;
        match ran {
            Ran { outcome: Some(result), .. } => finish(exchange, reads, Outcome::Reply(result)),
            Ran { needs_disk: true, .. } if read.stage != Stage::Loaded => {
                read.stage = Stage::Missed;
                return;
            }
            // It is too large for this thread, or for the caches.
            Ran { .. } => {
                read.how.1 = ReadMode::Blocking;
                read.stage = Stage::Alone;
                return;
            }
        }
        if !exchange.link.has_room() || exchange.reads.has_had_turn() || is_over_quota(exchange) {
            return;
        }
    }
}

/// Has the read pool run the segment, and answers as many of its reads as have finished.
async fn run_on_pool(
    exchange: &mut Exchange,
    permitted: &RegionRead,
    reads: &mut VecDeque<WaitingRead>,
) -> Result<(), CloseReason> {
    let Exchange { context, link, session, loaded, .. } = exchange;
    let pool_reads = segment(reads).map(|read| PoolRead {
        handler: read.how.0,
        args: read.args.clone(),
        seed: session.seed(),
    });
    let running = loaded.run_in_order(context, permitted, pool_reads.collect());
    let finished = match link.while_open(running).await? {
        Ok(finished) => finished,
        Err(error) => {
            finish(exchange, reads, Outcome::Rejected(error.reply()));
            return Ok(());
        }
    };
    set_loaded(reads);
    for finished in finished {
        let Some(read) = reads.front() else { break };
        // If it must run again, so must those after it. Otherwise it could see later writes than
        // they have seen.
        let Some(result) = permitted.accept(&exchange.context, &read.args, finished) else { break };
        finish(exchange, reads, Outcome::Reply(result));
        if is_over_quota(exchange) {
            break;
        }
    }
    Ok(())
}

/// Loads the rows of the first read, and those of the next ones on this store.
async fn load(
    exchange: &mut Exchange,
    permitted: &mut RegionRead,
    reads: &mut VecDeque<WaitingRead>,
) -> Result<(), CloseReason> {
    let mut following = Vec::new();
    let mut queue = reads.iter_mut();
    let Some(first) = queue.next() else { return Ok(()) };
    let is_due = |it: &&mut WaitingRead| !it.is_looked_ahead && it.is_here();
    if !first.is_looked_ahead {
        for read in queue.take(LOOK_AHEAD).filter(is_due) {
            read.is_looked_ahead = true;
            following.push((read.call.command, &read.args[..]));
        }
    }
    let Exchange { context, link, session, loaded, .. } = exchange;
    permitted.reuse(permitted.namespace, session.seed());
    let call = (&*permitted, first.call.command, &first.args[..]);
    match link.while_open(loaded.read(context, call, Purpose::Miss, &following)).await? {
        Ok(Some(result)) => finish(exchange, reads, Outcome::Reply(result)),
        Ok(None) => set_loaded(reads),
        Err(error) => finish(exchange, reads, Outcome::Rejected(error.reply())),
    }
    Ok(())
}

#[inline]
fn is_over_quota(exchange: &mut Exchange) -> bool {
    quota::charge_and_check(&mut exchange.link, &exchange.session).is_err()
}

fn set_loaded(reads: &mut VecDeque<WaitingRead>) {
    if let Some(first) = reads.front_mut() {
        first.stage = Stage::Loaded;
    }
}

/// Answers the first read.
#[inline]
fn finish(exchange: &mut Exchange, reads: &mut VecDeque<WaitingRead>, outcome: Outcome) {
    let Some(WaitingRead { call, args, part, .. }) = reads.pop_front() else { return };
    if !matches!(outcome, Outcome::Rejected(_)) {
        exchange.routes.wait.renew();
    }
    exchange.args = args;
    count_slot(&mut exchange.link, call, part.slot, Use::Read);
    exchange.finish(call, outcome);
}
