//! Counts the bytes and deadlines of data from earlier releases, once and through the log.
//!
//! The leader scans snapshots, so its Region's writes never wait for it. [`neokv_encoding::count`]
//! has the steps. A slot's count comes first, and then those of its collections in rows. Whatever
//! fails is found again by the next pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use neokv_commands::command::{count, table};
use neokv_encoding::count::Count;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::level::EXACT_COUNTS;
use neokv_encoding::slot_stats::SlotRecord;
use neokv_engine::{KeyRange, Snapshot};
use neokv_raftstore::{Done, Region, spawn_blocking};
use neokv_resp::Reply;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::error::CommandError;
use crate::machine::{LogCommand, RedisMachine};
use crate::server::Context;

/// How often it looks whether a pass is due.
const INTERVAL: Duration = Duration::from_millis(250);

/// A pass is due after this time even if nothing else calls for one. A transaction that began
/// before the level was raised may still store a collection without a count.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// Slots or collections that are counted together.
const BATCH: usize = 256;

/// Runs until `stop` becomes true or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    // The store's generation at the last pass, and when the next one is due.
    let mut last: Option<(u64, Instant)> = None;
    let mut pause = INTERVAL;
    loop {
        let generation = context.store.generation();
        if context.level() < EXACT_COUNTS || !context.may_purge() {
            // A restore may bring older data.
            last = None;
        } else if last.is_none_or(|(then, due)| then != generation || Instant::now() >= due) {
            let mut is_done = true;
            let mut has_advanced = false;
            for region in context.store.regions() {
                let Some(term) = region.serving_term() else { continue };
                let context = Arc::clone(&context);
                let stop = stop.clone();
                let pass =
                    Arc::new(Pass { context, region, term, stop, has_advanced: false.into() });
                is_done &= Arc::clone(&pass).run().await == Some(0);
                has_advanced |= pass.has_advanced.load(Ordering::Relaxed);
            }
            // A corrupt record can never be counted, so passes without effect get rarer.
            pause = if is_done || has_advanced { INTERVAL } else { MAX_PAUSE.min(pause * 2) };
            if pause == MAX_PAUSE {
                tracing::warn!("failed to count the bytes of some older keys; run neoctl verify");
            }
            last = Some((generation, Instant::now() + if is_done { MAX_PAUSE } else { pause }));
        }
        if timeout(INTERVAL, stop.wait_for(|stop| *stop)).await.is_ok() {
            return;
        }
    }
}

/// One pass over a Region.
struct Pass {
    context: Arc<Context>,
    region: Arc<Region<RedisMachine>>,
    term: u64,
    stop: watch::Receiver<bool>,
    /// Whether any of its commands has had an effect.
    has_advanced: AtomicBool,
}

/// A slot of a stored namespace that is not wholly counted.
struct Slot {
    number: u16,
    namespace: u32,
    has_begun: bool,
}

/// The words of a command, and its stored namespace.
type Step = (u32, Vec<Bytes>);

impl Pass {
    /// Returns how many slots have needed work. `None` if it had to stop.
    async fn run(self: Arc<Self>) -> Option<usize> {
        let mut range = KeyRange::of_slots(self.region.descriptor().slots);
        let mut found = 0;
        loop {
            let rest = range.clone();
            let slots = self.read(move |snapshot, _| uncounted_slots(snapshot, rest)).await?;
            let Some(last) = slots.last() else { return Some(found) };
            range.start = key::prefix_end(&key::slot_stats(last.number, last.namespace));
            found += slots.len();
            let keys = self.count_slots(slots).await?;
            for keys in keys.chunks(BATCH) {
                self.count_keys(keys.to_vec()).await?;
            }
        }
    }

    /// Counts slots, and returns the first of their collections that are not counted.
    async fn count_slots(self: &Arc<Self>, slots: Vec<Slot>) -> Option<Vec<UserKey>> {
        let new = slots.iter().filter(|slot| !slot.has_begun);
        self.propose(new.map(|it| (it.namespace, count::begin_slot(it.number))).collect()).await;
        let scanning = self.read(move |snapshot, must_stop| {
            let mut steps = Vec::new();
            let mut keys = Vec::new();
            for Slot { number, namespace, .. } in slots {
                let finish = count::scan_slot(snapshot, number, namespace, &mut keys, must_stop)?;
                steps.extend(finish.map(|words| (namespace, words)));
            }
            Ok((steps, keys))
        });
        let (steps, keys) = scanning.await?;
        self.propose(steps).await;
        Some(keys)
    }

    async fn count_keys(self: &Arc<Self>, keys: Vec<UserKey>) -> Option<()> {
        self.propose(keys.iter().map(|key| (key.namespace, count::begin_key(key))).collect()).await;
        let scanning = self.read(move |snapshot, must_stop| {
            let mut steps = Vec::new();
            for key in &keys {
                steps.extend(
                    count::scan_key(snapshot, key, must_stop)?.map(|it| (key.namespace, it)),
                );
            }
            Ok(steps)
        });
        self.propose(scanning.await?).await;
        Some(())
    }

    async fn propose(&self, steps: Vec<Step>) {
        let commands = Vec::from_iter(steps.into_iter().map(|(namespace, args)| {
            let Ok((_, command)) = table::find(&args) else { unreachable!("it is declared") };
            LogCommand::Client { namespace, command, args }
        }));
        if !commands.is_empty() {
            let epoch = self.region.descriptor().epoch;
            let outcomes = super::propose(&self.context.store, &self.region, epoch, commands).await;
            let has_effect = outcomes.iter().any(|it| matches!(it, Done::Reply(Reply::Integer(1))));
            self.has_advanced.fetch_or(has_effect, Ordering::Relaxed);
        }
    }

    /// Runs a scan on a thread that may wait for the disk, and then rests as long.
    async fn read<T: Send + 'static, F>(self: &Arc<Self>, scan: F) -> Option<T>
    where
        F: FnOnce(&Snapshot<'_>, &dyn Fn() -> bool) -> Result<T, CommandError> + Send + 'static,
    {
        let began = Instant::now();
        let pass = Arc::clone(self);
        let scanning = spawn_blocking(move || {
            let snapshot = pass.context.engine.snapshot();
            // Otherwise it might show half of a restore, or of a Raft snapshot.
            if !pass.context.may_purge() || pass.region.serving_term() != Some(pass.term) {
                return None;
            }
            let scanned = scan(&snapshot, &|| *pass.stop.borrow());
            scanned.inspect_err(|error| tracing::warn!(%error, "failed to count older data")).ok()
        });
        let scanned = scanning.await.ok()?;
        let mut stop = self.stop.clone();
        let has_stopped = timeout(began.elapsed(), stop.wait_for(|stop| *stop)).await.is_ok();
        scanned.filter(|_| !has_stopped)
    }
}

/// The first slots in a range of family `slot_stats` that are not wholly counted.
fn uncounted_slots(snapshot: &Snapshot<'_>, range: KeyRange) -> Result<Vec<Slot>, CommandError> {
    let mut slots = Vec::new();
    let mut rows = snapshot.scan(Family::SlotStats, range)?;
    while let Some((row, value)) = rows.next()?.filter(|_| slots.len() < BATCH) {
        // `neoctl verify` reports a corrupt one.
        let Ok((number, namespace)) = key::decode_slot_stats(row) else { continue };
        let Ok(record) = SlotRecord::decode(value) else { continue };
        if record.known_usage().uncounted.0 > 0 {
            slots.push(Slot { number, namespace, has_begun: record.usage != Count::Missing });
        }
    }
    Ok(slots)
}
