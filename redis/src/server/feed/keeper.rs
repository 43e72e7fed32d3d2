//! Bringing the Regions' journals in line with the settings.
//!
//! The leader of slot 0 starts a new generation whenever the Regions do not agree on one. Each
//! leader trims its own Regions, and stops their journals once no store's settings ask for one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_commands::command::journal::Control;
use neokv_commands::keyspace::journal::Lanes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::journal::{Head, Position, head_bounds};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, KeyRange, Read};
use tokio::sync::watch;

use super::leader::{propose, read_led};
use super::stores::{self, Survey, survey};
use crate::error::CommandError;
use crate::peers::rpc::AdvanceHeads;
use crate::process::identity;
use crate::server::Context;
use crate::state::feed::Status;

/// A trim waits until it removes this fraction of the journal: each leaves a range tombstone.
const STEPS: u64 = 8;

/// Passes between two that trim for disk space, which takes a compaction to come back. As many
/// go by between two looks for a journal that only other stores have enabled.
const RARELY: u64 = 10;

/// Passes between two that repeat the last trim. A replica can keep trimmed rows after a crash, a
/// full disk, a snapshot or a merge, and its leader cannot tell.
const REPEAT_EVERY: u64 = 600;

/// What a Region may keep.
#[derive(Clone, Copy)]
struct Limits {
    /// 0 if only other stores have enabled the journal.
    retention_ms: u64,
    max_bytes: u64,
    needs_space: bool,
}

/// Maintains the journal until the node stops.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = keep(&context) => {}
    }
}

async fn keep(context: &Context) {
    let feed = context.services.feed();
    let mut is_suspect = context.settings.config.trust_directory;
    for pass in 0u64.. {
        let is_rare = pass.is_multiple_of(RARELY);
        if is_rare && !feed.is_reserved.load(Ordering::Relaxed) {
            feed.is_reserved.fetch_or(has_heads(context).await, Ordering::Relaxed);
        }
        let mut pause_ms = 1000;
        // A restore expects its Regions to change by nothing else.
        if feed.is_reserved.load(Ordering::Relaxed) && !context.schema.is_loading() {
            is_suspect = is_suspect && !restart(context).await;
            start(context).await;
            let needs_space = is_rare && context.disk.refusing();
            let must_repeat = needs_space || pass % REPEAT_EVERY == RARELY;
            match maintain(context, needs_space, must_repeat).await {
                Ok(regions) => pause_ms += 10 * regions as u64,
                Err(error) => tracing::error!(%error, "failed to trim the change journal"),
            }
        }
        // A journal that is enabled after this start has lost nothing.
        is_suspect &= feed.is_reserved.load(Ordering::Relaxed);
        let pause = Duration::from_millis(pause_ms);
        let _next_pass = tokio::time::timeout(pause, feed.configured.notified()).await;
    }
}

/// Whether any replica here has ever had a journal.
async fn has_heads(context: &Context) -> bool {
    let engine = context.engine.clone();
    let (start, end) = head_bounds(SlotRange::ALL);
    let found = neokv_raftstore::spawn_blocking(move || {
        let rows = engine.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward);
        rows.is_ok_and(|mut rows| rows.next().is_ok_and(|row| row.is_some()))
    });
    found.await.unwrap_or(false)
}

/// Starts a generation, if that is needed and this store leads slot 0.
async fn start(context: &Context) {
    let is_first = context.store.region_of_slot(0).is_some_and(|region| region.is_serving());
    let closed = async |how| {
        let status = survey(context, how).await;
        (status.is_enabled && status.gap().is_none() && status.frontier.is_none()).then_some(status)
    };
    if !is_first || closed(Survey::Quick).await.is_none() {
        return;
    }
    // The head of a deposed leader must not cost a sound journal its history.
    let Some(status) = closed(Survey::Linearizable).await else { return };
    start_generation(context, status).await;
}

/// Replaces the generation after a start with `--trust-directory`, and returns whether it is over.
///
/// Only some Regions may have lost records, which a cursor that names another's does not reveal.
async fn restart(context: &Context) -> bool {
    let status = survey(context, Survey::Linearizable).await;
    let Some(old) = status.frontier else { return status.gap().is_none() };
    start_generation(context, status).await;
    let status = survey(context, Survey::Linearizable).await;
    status.parts.iter().any(|part| part.head.generation != old.generation)
}

/// Has every Region begin a generation that none of them has.
async fn start_generation(context: &Context, status: Status) {
    let used = || status.parts.iter().map(|part| part.head.generation);
    // A restored store has no heads. A random start makes its predecessor's cursors stand out.
    let [random, ..] = identity::random().to_be_bytes();
    let last = used().max().filter(|last| *last != 0).unwrap_or(random);
    let mut candidates = (1..=u8::MAX).cycle().skip(last.into()).take(u8::MAX.into());
    let Some(generation) = candidates.find(|new| used().all(|old| old != *new)) else { return };
    tracing::info!(generation, "starting a new generation of the change journal");
    let request = AdvanceHeads {
        clock: hlc::from_ms(status.now_ms),
        next_generation: generation.into(),
        ..AdvanceHeads::default()
    };
    stores::advance(context, status.parts, request).await;
    // A subscription has all clocks raised to the latest start, which is the oldest cursor.
    drop(context.services.feed().subscribe());
}

/// Stops or trims the journals of the Regions that are led here, and returns how many there are.
async fn maintain(
    context: &Context,
    needs_space: bool,
    must_repeat: bool,
) -> Result<usize, CommandError> {
    let feed = context.services.feed();
    let limits =
        Limits { retention_ms: feed.retention_ms(), max_bytes: feed.max_bytes(), needs_space };
    let mut all = read_led(context, context.store.regions(), move |read, led| {
        if led.head.newest <= led.head.horizon {
            return Ok((led, 0, None));
        }
        let lanes = Lanes::read(read, led.descriptor.slots, led.head.horizon)?;
        let trim = limits.first_kept(read, &lanes, led.region.now_ms())?;
        Ok((led, lanes.bytes(), trim.map(Control::Trim)))
    })
    .await?;
    feed.bytes.store(all.iter().map(|(_, bytes, _)| bytes).sum(), Ordering::Relaxed);
    let may_have_rows = |head: Head| head.newest != Position::default();
    all.retain(|(led, ..)| led.head.is_on || may_have_rows(led.head));
    // A new store that lacks the flag must not delete the journal of the Regions that it gets.
    let must_stop = !all.is_empty()
        && !feed.is_enabled()
        && !survey(context, Survey::Everybody).await.is_enabled;
    if must_stop {
        tracing::info!(regions = all.len(), "stopping the change journal, and deleting it");
    }
    let proposals = all.iter().filter_map(|(led, _, trim)| {
        let repeated = (must_repeat && may_have_rows(led.head)).then_some(Control::Trim(0));
        let control = if must_stop { Control::Stop } else { trim.or(repeated)? };
        Some(propose(&led.region, led.head.generation, control))
    });
    join_all(proposals).await;
    Ok(all.len())
}

impl Limits {
    /// The timestamp before which the lanes should be trimmed now, if any.
    fn first_kept(
        self,
        read: &dyn Read,
        lanes: &Lanes,
        now_ms: u64,
    ) -> Result<Option<u64>, CommandError> {
        let kept_ms = now_ms.saturating_sub(self.retention_ms);
        let is_old = |oldest| hlc::ms(oldest) + self.retention_ms / STEPS < kept_ms;
        let is_too_old = self.retention_ms != 0 && lanes.oldest().is_some_and(is_old);
        let is_too_large = self.needs_space || lanes.bytes() > self.max_bytes;
        let kept_bytes = lanes.bytes().min(self.max_bytes) / STEPS * (STEPS - 1);
        let by_size = is_too_large.then(|| lanes.start_of_last(read, kept_bytes)).transpose()?;
        Ok(is_too_old.then_some(hlc::from_ms(kept_ms)).max(by_size))
    }
}
