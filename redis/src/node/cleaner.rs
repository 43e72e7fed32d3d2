//! The background removal of expired keys and hash fields. [`backfill`] counts older data.
//!
//! Reads hide such keys at once; the cleaner gives their space back. It works on the leader of each
//! Region, in two steps, so that every replica removes the same keys at the same place of its
//! history:
//!
//! ```text
//! find      walk over family `expire` (slot, instant, key) from where the last round ended, with
//!           one iterator for the whole store; leave a slot as soon as an instant lies ahead, or at
//!           once where another store leads: one seek per slot that has expiries
//! propose   to the leader's Region of each key: PurgeExpired { key, expire_ms } × a batch
//! apply     removes a key if its record still has exactly that expiry and the entry's clock has
//!           reached it; of a hash, as many expired fields as one purge may delete
//! ```
//!
//! Between finding and applying a client may have changed the key. Then its expiry differs, and
//! apply leaves it alone. Apply does the same if the key's slot belongs to another Region by then.
//! The cleaner's own clock matters little: if it runs ahead, apply, which uses the entry's clock,
//! removes nothing.
//!
//! A round examines a bounded number of rows and slots, so that a mass expiry does not crowd out
//! clients. When a round has left work, the next one follows at once, otherwise after a pause.
//! Hashes with more expired fields than one purge takes are finished during those pauses, so they
//! neither wait for the scan to come round again nor hold it up. The batch grows under load.

pub(crate) mod backfill;
mod pace;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_commands::machine::loads::add_request;
use neokv_encoding::family::Family;
use neokv_encoding::key::{ExpireKey, slot_bounds};
use neokv_encoding::region::Epoch;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_engine::{Direction, KeyRange, Read};
use neokv_raftstore::loader::{LoadRequest, Plan};
use neokv_raftstore::{Done, Region, Store};
use neokv_resp::Reply;
use tokio::time::Instant;

use self::pace::{PERIOD, Pace, Period};
use crate::command::import;
use crate::error::CommandError;
use crate::machine::{ExpiredKey, LogCommand, PurgeCounts, RedisMachine};
use crate::server::Context;

/// Keys per purge, and per round unless the cleaner falls behind.
pub const BATCH: usize = 512;
/// Seeks per round.
const SEEKS: usize = 4096;
/// Expired keys in import mode that a round steps over before it leaves their slot.
const KEPT_PER_SLOT: usize = 64;
/// Longest wait for one Region, so that others do not wait with it.
const PROPOSAL: Duration = Duration::from_secs(2);

/// What one round found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExpiredBatch {
    /// Expired keys, at most [`BATCH`], in the order of their slots.
    pub keys: Vec<Expired>,
    /// The slot where the next round starts.
    pub next: u16,
}

/// One expired key.
#[derive(Debug, PartialEq, Eq)]
pub struct Expired {
    /// Its slot.
    pub slot: u16,
    /// Its namespace.
    pub namespace: u32,
    /// What apply must know of it.
    pub key: ExpiredKey,
}

/// Looks for keys that have expired, from slot `from` on. `now_ms_of` a slot is the time in its
/// Region; `None`: the slot is not ours. Bounded work.
///
/// # Errors
///
/// If the engine cannot be read or a row is damaged.
pub fn find(
    read: &dyn Read,
    from: u16,
    now_ms_of: impl Fn(u16) -> Option<u64>,
) -> Result<ExpiredBatch, CommandError> {
    find_unless(|_| false, read, SlotRange { start: from, ..SlotRange::ALL }, BATCH, now_ms_of)
}

/// As [`find`] within `slots`, without the keys of the stored namespaces that `is_kept` names.
fn find_unless(
    is_kept: impl Fn(u32) -> bool,
    read: &dyn Read,
    slots: SlotRange,
    batch: usize,
    now_ms_of: impl Fn(u16) -> Option<u64>,
) -> Result<ExpiredBatch, CommandError> {
    let (start, end) = slot_bounds(slots);
    let mut rows = read.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward)?;
    let mut found = ExpiredBatch::default();
    let (mut seeks, mut kept) = (0, 0);
    let mut asked = None;
    while let Some((row, _)) = rows.next()? {
        let ExpireKey { slot, expire_ms, namespace, key } = ExpireKey::decode(row)?;
        if found.keys.len() >= batch || seeks >= SEEKS {
            found.next = slot;
            break;
        }
        // Asked once for every slot.
        let now_ms = match asked {
            Some((known, now_ms)) if known == slot => now_ms,
            _ => asked.insert((slot, now_ms_of(slot))).1,
        };
        let has_expired = now_ms.is_some_and(|now_ms| expire_ms <= now_ms);
        if has_expired && !is_kept(namespace) {
            found.keys.push(Expired { slot, namespace, key: ExpiredKey { key, expire_ms } });
            continue;
        }
        seeks += 1;
        kept += 1;
        if !has_expired || kept > KEPT_PER_SLOT {
            kept = 0;
            let (next_slot, _) = slot_bounds(SlotRange { start: slot + 1, ..SlotRange::ALL });
            rows.seek(&next_slot)?;
        }
    }
    Ok(found)
}

/// Removes the expired keys of every Region that this store leads, until `stop` becomes true or its
/// sender is gone. Waits for `pause` after a round that found less than a full batch. `removed` is
/// called with a stored namespace and a number of keys that were removed from it.
pub async fn run(
    store: Arc<Store<RedisMachine>>,
    pause: Duration,
    stop: tokio::sync::watch::Receiver<bool>,
    removed: impl Fn(u32, u64) + Send + Sync,
) {
    run_in(None, store, pause, stop, removed).await;
}

/// As [`run`], but removes only what the node allows: see [`Context::may_purge`] and [`is_kept`].
pub(crate) async fn run_in(
    context: Option<Arc<Context>>,
    store: Arc<Store<RedisMachine>>,
    pause: Duration,
    mut stop: tokio::sync::watch::Receiver<bool>,
    removed: impl Fn(u32, u64) + Send + Sync,
) {
    let clean = async {
        let mut progress = Progress::default();
        let may_purge = || context.as_ref().is_none_or(|context| context.may_purge());
        loop {
            let is_busy =
                may_purge() && round(&store, context.clone(), &mut progress, &removed).await;
            let (began, wait) = (Instant::now(), if is_busy { Duration::ZERO } else { pause });
            while !progress.unfinished.is_empty() && began.elapsed() < wait && may_purge() {
                resume(&store, context.clone(), &mut progress, &removed).await;
                progress.report(&store, pause);
            }
            progress.report(&store, pause);
            let rest = wait.saturating_sub(began.elapsed());
            if rest > 2 * PERIOD {
                // Writers must not wait for a cleaner that sleeps.
                store.flow().set_expiry_debt(store.flow().stats().expiry_lag, 0);
            }
            tokio::time::sleep(rest).await;
        }
    };
    // What a round has proposed goes on without it.
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = clean => {}
    }
    store.flow().set_expiry_debt(Duration::ZERO, 0);
}

/// Removes the expired keys that commands have touched, until `stop` changes or its sender is gone.
pub(crate) async fn run_touched(
    context: Arc<Context>,
    mut stop: tokio::sync::watch::Receiver<bool>,
) {
    let removed = |namespace: u32, keys: u64| context.count_expired(namespace, keys);
    let purge = async {
        loop {
            let keys = context.evaluator.touched.take().await.into_iter();
            let keys = keys.filter(|((namespace, _), _)| !is_kept(&context, *namespace));
            let keys = keys.map(|((namespace, key), expire_ms)| Expired {
                slot: slot_of(&key),
                namespace,
                key: ExpiredKey { key, expire_ms },
            });
            // A follower leaves its keys to the leader's scan.
            let purges = purges(&context.store, keys.collect()).into_values();
            let led = purges.filter(|it| it.region.is_serving() && context.may_purge());
            propose_all(&context.store, led, &removed).await;
        }
    };
    tokio::select! {
        _ = stop.changed() => {}
        () = purge => {}
    }
}

/// Whether a stored namespace keeps its expired keys, because it is in import mode.
fn is_kept(context: &Context, namespace: u32) -> bool {
    import::is_on(&context.schema, context.services.databases.owner(namespace))
}

/// How far the cleaner has come. Kept in memory only: after a restart the scan starts over.
#[derive(Default)]
struct Progress {
    /// The slot where the next round starts.
    next: u16,
    /// The slots of purges that have reached their limit.
    unfinished: BTreeSet<u16>,
    /// Whether the last round found a full batch.
    was_full: bool,
    pace: Pace,
    period: Period,
    period_began: Option<Instant>,
}

impl Progress {
    /// Adjusts the pace and tells flow control, once in a period.
    fn report(&mut self, store: &Store<RedisMachine>, pause: Duration) {
        if self.period_began.is_none_or(|began| began.elapsed() >= PERIOD) {
            self.period_began = Some(Instant::now());
            let period = std::mem::take(&mut self.period);
            self.pace.adjust(period, pause, store.engine().deadline_counts());
            store.flow().set_expiry_debt(period.lag, self.pace.debt_percent);
        }
    }
}

/// One round. True if there is more to do at once.
async fn round(
    store: &Arc<Store<RedisMachine>>,
    context: Option<Arc<Context>>,
    progress: &mut Progress,
    removed: &(impl Fn(u32, u64) + Sync),
) -> bool {
    let (reader, from, batch) = (Arc::clone(store), progress.next, progress.pace.batch);
    let found = neokv_raftstore::spawn_blocking(move || {
        find_led(&reader, context.as_deref(), SlotRange { start: from, ..SlotRange::ALL }, batch)
    });
    let found = match found.await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => {
            tracing::warn!(%error, "failed to scan for expired keys");
            progress.next = after(from);
            return false;
        }
        Err(_) => return false,
    };
    progress.next = found.next;
    let is_full = found.keys.len() >= BATCH;
    let was_full = std::mem::replace(&mut progress.was_full, is_full);
    let last = found.keys.last().map(|expired| expired.slot);
    let counts = remove(store, found.keys, progress, removed).await;
    if let Some(last) = last.filter(|_| is_full && counts == PurgeCounts::default()) {
        // Their Region does not write now, or its clock has not reached them. Others must not wait
        // for it.
        progress.next = after(last);
        return false;
    }
    // A batch that the last slot has cut short does not show that the work is done.
    is_full || (was_full && progress.next == 0)
}

/// Purges the first of the unfinished slots again.
async fn resume(
    store: &Arc<Store<RedisMachine>>,
    context: Option<Arc<Context>>,
    progress: &mut Progress,
    removed: &(impl Fn(u32, u64) + Sync),
) {
    let (reader, mut slots) = (Arc::clone(store), std::mem::take(&mut progress.unfinished));
    let found = neokv_raftstore::spawn_blocking(move || {
        let mut keys = Vec::new();
        for start in std::iter::from_fn(|| slots.pop_first()).take(BATCH) {
            // The scan reports what cannot be read.
            let slot = SlotRange { start, end: start + 1 };
            let found = find_led(&reader, context.as_deref(), slot, BATCH);
            keys.extend(found.unwrap_or_default().keys);
            if keys.len() >= BATCH {
                break;
            }
        }
        (keys, slots)
    });
    let Ok((keys, rest)) = found.await else { return };
    progress.unfinished = rest;
    remove(store, keys, progress, removed).await;
}

/// Finds the expired keys in those of `slots` that this store leads.
fn find_led(
    store: &Store<RedisMachine>,
    context: Option<&Context>,
    slots: SlotRange,
    batch: usize,
) -> Result<ExpiredBatch, CommandError> {
    // Where another replica leads, that one cleans. The leader's clock only decides what is
    // proposed, never what is applied.
    let now_ms_of = |slot| {
        let region = store.region_of_slot(slot).filter(|region| region.is_serving())?;
        Some(region.now_ms())
    };
    let is_kept = |namespace| context.is_some_and(|it| is_kept(it, namespace));
    find_unless(is_kept, store.engine(), slots, batch, now_ms_of)
}

/// Purges these keys, and notes their slots as unfinished if expired fields may be left.
async fn remove(
    store: &Store<RedisMachine>,
    keys: Vec<Expired>,
    progress: &mut Progress,
    removed: &(impl Fn(u32, u64) + Sync),
) -> PurgeCounts {
    let slots: Vec<u16> = keys.iter().map(|expired| expired.slot).collect();
    let oldest = keys.iter().map(|expired| expired.key.expire_ms).min().unwrap_or(u64::MAX);
    let lag = Duration::from_millis(store.config().clock.now_ms().saturating_sub(oldest));
    let counts = propose_all(store, purges(store, keys).into_values(), removed).await;
    let has_removed = counts != PurgeCounts::default();
    progress.period.lag = progress.period.lag.max(lag);
    progress.period.is_saturated |= counts.is_cut || (has_removed && slots.len() >= BATCH);
    if counts.is_cut {
        progress.unfinished.extend(slots);
    }
    counts
}

/// The slot behind `slot`, or the first one.
fn after(slot: u16) -> u16 {
    if slot + 1 < SlotRange::ALL.end { slot + 1 } else { SlotRange::ALL.start }
}

/// What is proposed to one Region.
struct Purge {
    region: Arc<Region<RedisMachine>>,
    epoch: Epoch,
    by_namespace: BTreeMap<u32, Vec<ExpiredKey>>,
}

/// The keys by Region.
fn purges(store: &Store<RedisMachine>, keys: Vec<Expired>) -> BTreeMap<u64, Purge> {
    let mut purges = BTreeMap::new();
    for Expired { slot, namespace, key } in keys {
        // Without a Region, the next round finds the key again.
        let Some(region) = store.region_of_slot(slot) else { continue };
        let purge = purges.entry(region.id()).or_insert_with(|| {
            let epoch = region.descriptor().epoch;
            Purge { region, epoch, by_namespace: BTreeMap::new() }
        });
        purge.by_namespace.entry(namespace).or_default().push(key);
    }
    purges
}

/// Proposes purges at the same time, and adds up their replies.
async fn propose_all(
    store: &Store<RedisMachine>,
    purges: impl Iterator<Item = Purge>,
    removed: &(impl Fn(u32, u64) + Sync),
) -> PurgeCounts {
    let outcomes = join_all(purges.map(|purge| purge.propose(store))).await;
    let mut counts = PurgeCounts::default();
    for (namespace, outcome) in outcomes.iter().flatten() {
        if let Done::Reply(reply) = outcome {
            removed(*namespace, PurgeCounts::default().plus(reply).keys);
            counts = counts.plus(reply);
        }
    }
    counts
}

impl Purge {
    /// Proposes it; returns each outcome with its stored namespace, or none if they are not known.
    async fn propose(self, store: &Store<RedisMachine>) -> Vec<(u32, Done<LogCommand, Reply>)> {
        let mut commands = Vec::new();
        let mut namespaces = Vec::new();
        for (namespace, keys) in self.by_namespace {
            let purge = |keys: &[ExpiredKey]| LogCommand::Purge { namespace, keys: keys.to_vec() };
            commands.extend(keys.chunks(BATCH).map(purge));
            namespaces.resize(commands.len(), namespace);
        }
        let outcomes = propose(store, &self.region, self.epoch, commands).await;
        namespaces.into_iter().zip(outcomes).collect()
    }
}

/// Proposes commands; returns the outcomes, or none if they are not known.
async fn propose(
    store: &Store<RedisMachine>,
    region: &Region<RedisMachine>,
    epoch: Epoch,
    commands: Vec<LogCommand>,
) -> Vec<Done<LogCommand, Reply>> {
    if store.read_pool().loads_in_advance() {
        let add = |plan: &mut Plan<'_>| commands.iter().for_each(|it| add_request(plan, it));
        let request = LoadRequest::of_store(region.now_ms(), PROPOSAL);
        if store.loader().load(request, add).await.is_err() {
            return Vec::new();
        }
    }
    match tokio::time::timeout(PROPOSAL, region.propose(epoch, commands)).await {
        Ok(Ok(outcomes)) => outcomes,
        Ok(Err(error)) => {
            tracing::debug!(region = region.id(), %error, "failed to clean up; will retry");
            Vec::new()
        }
        // Entries in the log are applied all the same.
        Err(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
