//! Measures the keys of this store's replicas, cell by cell, within a share of one thread.
//!
//! A scan reads a snapshot without filling the caches. Its share counts the time that it waits for
//! the disk too.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::metadata::{KeyType, Weight};
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::{EngineError, KeyRange, Snapshot, TokenBucket};
use tokio::time::Instant;

use crate::server::Context;
use crate::state::maxmemory::census::{CellId, KeyCount, Scan};
use crate::state::maxmemory::tally::Tally;
use crate::state::slots::SlotSet;

/// How long a scanner without work sleeps.
const INTERVAL: Duration = Duration::from_millis(100);

/// How long it sleeps after a failure.
const BACKOFF: Duration = Duration::from_secs(5);

/// Cells of one namespace that are scanned before the next is planned.
const PLANNED_CELLS: usize = 16;

/// A doubt of one part in so many of a limit is urgent.
const DOUBT_PARTS: u64 = 20;

/// For how long an unused share is saved up, in nanoseconds.
const BURST: u64 = 100_000_000_000;

/// Snapshots that a cell may overtake before its scan is put off.
const ATTEMPTS: usize = 8;

/// What a scanner works on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// The namespaces whose doubt matters for their limit, with 10% of a thread. It also counts the
    /// keys of unknown spans.
    Urgent,
    /// All other doubt, with 1%.
    Idle,
}

impl Pace {
    /// Microseconds of work for each second.
    fn rate(self) -> u64 {
        if self == Pace::Urgent { 100_000 } else { 10_000 }
    }
}

/// Scans until it is dropped.
pub(super) async fn run(context: &Arc<Context>, pace: Pace) {
    let started = Instant::now();
    // A bucket is empty at time 0.
    let now = || BURST + u64::try_from(started.elapsed().as_nanos()).unwrap_or(0);
    let budget = TokenBucket::<BURST>::default();
    loop {
        let began = Instant::now();
        let pause = match step(context, pace).await {
            Ok(Step::Nothing) => INTERVAL,
            // No limit holds before its keys are measured.
            Ok(Step::Unmetered) => Duration::ZERO,
            Ok(Step::Metered) => {
                let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
                budget.take(now(), pace.rate(), micros);
                budget.debt(now())
            }
            Err(error) => {
                tracing::warn!(%error, "failed to measure the stored bytes");
                BACKOFF
            }
        };
        // A limit that is set meanwhile must not wait for a long pause of the urgent scanner.
        let resume = Instant::now() + pause;
        while let left = resume.saturating_duration_since(Instant::now())
            && !left.is_zero()
        {
            tokio::time::sleep(left.min(INTERVAL)).await;
            if pace == Pace::Urgent && pause != BACKOFF && has_unmeasured_limit(context) {
                break;
            }
        }
    }
}

/// What a scanner has done.
enum Step {
    Nothing,
    Metered,
    Unmetered,
}

/// Whether keys must be counted, or a namespace with a limit has keys that were never measured.
fn has_unmeasured_limit(context: &Context) -> bool {
    let maxmemory = &context.services.maxmemory;
    let limits = maxmemory.limits();
    let census = maxmemory.census.lock();
    census.has_unknown() || limits.keys().any(|owner| census.has_unmeasured(*owner))
}

async fn step(context: &Arc<Context>, pace: Pace) -> Result<Step, EngineError> {
    let maxmemory = &context.services.maxmemory;
    if context.schema.is_loading() {
        // A restore writes records and key counts at different times, which no tally can follow.
        maxmemory.census.lock().forget(&SlotSet::all(), |_| true);
        return Ok(Step::Nothing);
    }
    // The idle scanner counts too, because it would otherwise sleep through the start.
    let turn = maxmemory.counting.lock().await;
    let unknown = maxmemory.census.lock().begin_count();
    if let Some(slots) = unknown {
        blocking(context, move |context| count_keys(context, &slots)).await?;
    }
    drop(turn);
    let limits = maxmemory.limits();
    let is_urgent = |owner, doubt| {
        limits.get(&owner).is_some_and(|limit| {
            // Writes are refused, and perhaps only for bytes that are gone.
            let may_be_wrong = limit.check().is_err() && doubt > 0;
            may_be_wrong || doubt > limit.setting.bytes / DOUBT_PARTS
        })
    };
    let is_chosen = |owner, doubt| is_urgent(owner, doubt) == (pace == Pace::Urgent);
    let plan = maxmemory.census.lock().plan(PLANNED_CELLS, is_chosen);
    if plan.is_empty() {
        return Ok(Step::Nothing);
    }
    let is_first = pace == Pace::Urgent && has_unmeasured_limit(context);
    let measuring = move |context: &Context| {
        plan.into_iter().try_for_each(|(owner, id)| measure(context, owner, id))
    };
    blocking(context, measuring).await?;
    Ok(if is_first { Step::Unmetered } else { Step::Metered })
}

/// Runs work on a thread that may wait for the disk.
async fn blocking(
    context: &Arc<Context>,
    work: impl FnOnce(&Context) -> Result<(), EngineError> + Send + 'static,
) -> Result<(), EngineError> {
    let scanning = Arc::clone(&context.services.maxmemory.scanning).read_owned().await;
    let context = Arc::clone(context);
    let working = neokv_raftstore::spawn_blocking(move || {
        let outcome = work(&context);
        // In this order, so that a stop that has waited for it holds the last reference.
        drop(context);
        drop(scanning);
        outcome
    });
    working.await.unwrap_or(Ok(()))
}

/// Finds out which databases have keys in these slots.
fn count_keys(context: &Context, slots: &SlotSet) -> Result<(), EngineError> {
    let snapshot = context.engine.snapshot();
    let mut counts = Vec::new();
    for slots in slots.ranges() {
        let mut rows = snapshot.scan(Family::SlotStats, KeyRange::of_slots(*slots))?;
        while let Some((row, value)) = rows.next()? {
            // `neoctl verify` reports a corrupt count.
            let Ok((slot, stored)) = key::decode_slot_stats(row) else { continue };
            let keys = SlotStats::decode(value).map_or(1, |stats| stats.keys);
            counts.push(KeyCount { slot, stored, keys });
        }
    }
    let owner_of = |stored| context.services.databases.owner(stored);
    context.services.maxmemory.census.lock().finish_count(&counts, owner_of);
    Ok(())
}

/// Measures one cell.
fn measure(context: &Context, owner: u32, id: CellId) -> Result<(), EngineError> {
    let census = &context.services.maxmemory.census;
    for _ in 0..ATTEMPTS {
        let snapshot = context.engine.snapshot();
        let Some(scan) = census.lock().begin_scan(owner, id, snapshot.last_write()) else {
            continue;
        };
        let tally = tally(context, &snapshot, &scan, id.stored)?;
        census.lock().finish_scan(&scan, tally);
        break;
    }
    Ok(())
}

/// Adds up the keys of a stored namespace in the slots of a scan. It ends early if the census does.
fn tally(
    context: &Context,
    snapshot: &Snapshot<'_>,
    scan: &Scan,
    stored: u32,
) -> Result<Tally, EngineError> {
    let maxmemory = &context.services.maxmemory;
    let mut sum = Tally::default();
    let mut records = snapshot.scan(Family::Metadata, KeyRange::of_slots(scan.slots))?;
    while let Some((row, record)) = records.next()?.filter(|_| maxmemory.is_active()) {
        let Ok((slot, namespace)) = key::decode_metadata_prefix(row) else { continue };
        if namespace != stored {
            let next = if namespace < stored { slot } else { slot + 1 };
            records.seek(&key::metadata_slot_prefix(next, stored))?;
            continue;
        }
        sum += Tally::of_record(row, record);
        if let Ok(Weight::Rows { kind, version, .. }) = Weight::of(record)
            && let Ok(user) = UserKey::decode_metadata(row)
        {
            let prefix = user.subkey_prefix(version);
            let mut parts = snapshot.scan(Family::Subkey, KeyRange::prefix(&prefix))?;
            while let Some((part, value)) = parts.next()?.filter(|_| maxmemory.is_active()) {
                // The subkey of a list is a position, which is not the user's data.
                let name = if kind == KeyType::List { 0 } else { part.len() - prefix.len() };
                sum.elements.bytes += ((name + value.len()) as u64).cast_signed();
            }
        }
    }
    Ok(sum)
}
