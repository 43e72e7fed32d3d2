//! Keeps each namespace within its `maxmemory`.
//!
//! A store sees the bytes of its own replicas at once, and hears of the others ten times a second.
//! That only tells it when to look closer: no key is evicted, and no write refused, before the
//! leaders have confirmed the bytes.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`round`] | asks all leaders, and chooses among the keys that they offer |
//! | [`holding`] | answers as one of those leaders |

pub(crate) mod holding;
pub(crate) mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::level::EXACT_COUNTS;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::peers::rpc::{Body, Empty, KeyUse, KeyUses, Response, Round};
use crate::server::Context;
use crate::state::maxmemory::limit::Limit;

/// How often the leaders are asked for their bytes, and the limits checked if no writer does that.
const INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a round that has freed enough, so that the next one is not tiny.
const PAUSE: Duration = Duration::from_millis(2);

/// A round that has freed nothing is followed by a pause of this many times its length.
const IDLE_FACTOR: u32 = 10;

/// How often the uses of keys are sent to the other stores.
const USES_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let maxmemory = &context.services.maxmemory;
    let running = async {
        loop {
            while !maxmemory.has_limits() {
                maxmemory.changed.notified().await;
            }
            if context.level() < EXACT_COUNTS {
                tracing::warn!("maxmemory has no effect below format level {EXACT_COUNTS}");
            }
            tokio::select! {
                biased;
                () = poll(&context) => {}
                () = evict(&context) => {}
                () = send_uses(&context) => {}
            }
        }
    };
    tokio::select! {
        _ = stop.changed() => {}
        () = running => {}
    }
}

/// Asks all leaders for their bytes, again and again while there are limits.
async fn poll(context: &Arc<Context>) {
    let maxmemory = &context.services.maxmemory;
    while maxmemory.has_limits() {
        let limits = maxmemory.limits();
        let ask = |store| round::ask(context, store, Body::PollBytes(Empty {}));
        let answers = join_all(round::stores(context).into_iter().map(ask)).await;
        for (owner, limit) in limits.iter() {
            let led = answers.iter().filter_map(|answer| match answer {
                Some(Response::LedBytes(led)) => led.by_namespace.get(owner).copied(),
                _ => None,
            });
            limit.note_stored(led.fold(0, u64::saturating_add));
        }
        let _either = timeout(INTERVAL, maxmemory.changed.notified()).await;
    }
}

/// Has rounds of eviction run while a namespace seems to be over its limit. Never returns.
async fn evict(context: &Arc<Context>) {
    let maxmemory = &context.services.maxmemory;
    // By namespace: no round begins before this.
    let mut resume = BTreeMap::<u32, Instant>::new();
    loop {
        let now = Instant::now();
        resume.retain(|_, at| *at > now);
        let limits = maxmemory.limits();
        let due = limits.values().filter(|limit| !resume.contains_key(&limit.owner));
        let rounds = due.map(async |limit| Some((limit.owner, advance(context, limit).await?)));
        resume.extend(join_all(rounds).await.into_iter().flatten());
        let next = resume.values().copied().fold(now + INTERVAL, Instant::min);
        if next > Instant::now() {
            let _either = tokio::time::timeout_at(next, maxmemory.overflowed.notified()).await;
        }
    }
}

/// Has a round run if one is due. Returns when the next one may.
async fn advance(context: &Arc<Context>, limit: &Limit) -> Option<Instant> {
    if !limit.needs_eviction() {
        limit.note_within();
        return None;
    }
    let began = Instant::now();
    let Some(round) = round::make_room(context, limit).await else {
        // Writers go on if the excess is only that of a replica that lags.
        let stored = round::certain_bytes(context, limit).await;
        limit.note_round(Round { stored, ..Round::default() });
        return Some(Instant::now() + INTERVAL);
    };
    limit.note_round(round);
    let has_excess = limit.excess(round.stored.saturating_sub(round.freed)) > 0;
    let pause = match (round.freed > 0, has_excess) {
        (true, true) => Duration::ZERO,
        (true, false) => PAUSE,
        // A sweep has only crossed the keys of others, and goes on.
        (false, true) if !round.is_exhausted => PAUSE,
        (false, _) => (began.elapsed() * IDLE_FACTOR).clamp(PAUSE, INTERVAL),
    };
    Some(Instant::now() + pause)
}

/// Sends the uses of keys to the other stores that have them. Followers hear of them too, and so
/// know them after a failover. Never returns.
async fn send_uses(context: &Context) {
    let Some(unsent) = &context.services.maxmemory.unsent else {
        return std::future::pending().await;
    };
    loop {
        sleep(USES_INTERVAL).await;
        let uses = std::mem::take(&mut *unsent.lock());
        if uses.is_empty() || context.level() < EXACT_COUNTS {
            continue;
        }
        let regions = context.topology.regions();
        let mut by_store = BTreeMap::<u64, Vec<KeyUse>>::new();
        for (slot, used) in uses {
            let region = regions.get(regions.partition_point(|it| it.slots.end <= slot));
            for store in region.iter().flat_map(|it| it.leader.iter().chain(&it.followers)) {
                by_store.entry(*store).or_default().push(used);
            }
        }
        let reachable = round::stores(context);
        by_store.retain(|store, _| *store != context.store.id() && reachable.contains(store));
        for (store, uses) in by_store {
            let request = Body::NoteUses(KeyUses { uses });
            // A slow store must not delay the others.
            tokio::spawn(context.services.peers.ask_each(request, BTreeSet::from([store])));
        }
    }
}
