//! What a store answers about the journals of the Regions that it leads.

use std::collections::btree_map::Entry;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_commands::command::journal::Control;
use neokv_commands::command::table;
use neokv_commands::keyspace::journal;
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Head, Page, Position};
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::region::Descriptor;
use neokv_engine::{Read, Snapshot, simulation};
use neokv_raftstore::{Region, delay_at};
use tokio::time::{Instant, timeout, timeout_at};

use crate::config::Sync;
use crate::error::CommandError;
use crate::machine::{LogCommand, RedisMachine};
use crate::peers::rpc::{
    AdvanceHeads, Body, Data, Heads, PollHeads, ReadPage, Refusal, RegionHead, Response,
};
use crate::server::Context;

/// How long a poll waits for a change, and a confirmation or a proposal for a quorum.
pub(crate) const WAIT: Duration = Duration::from_secs(1);

/// How often a poll looks for changes that are no writes, such as a lost leadership.
const RECHECK: Duration = Duration::from_millis(200);

/// The least time between two syncs for readers. Writes wait behind each.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// The greatest page of one Region, unless a single effect is longer.
const MAX_WEIGHT: u64 = 1 << 20;

type Replica = Arc<Region<RedisMachine>>;

/// A Region that is led here, as one snapshot shows it.
pub(super) struct Led {
    pub(super) region: Replica,
    pub(super) descriptor: Descriptor,
    pub(super) head: Head,
    term: u64,
}

/// Reads from one snapshot, for those of the Regions that are led here.
pub(super) async fn read_led<T: Send + 'static>(
    context: &Context,
    regions: Vec<Replica>,
    work: impl Fn(&Snapshot<'_>, Led) -> Result<T, CommandError> + Send + 'static,
) -> Result<Vec<T>, CommandError> {
    let engine = context.engine.clone();
    let read = move || {
        let terms: Vec<_> = regions.iter().map(|region| region.serving_term()).collect();
        let snapshot = engine.snapshot();
        let mut results = Vec::new();
        for (region, term) in regions.into_iter().zip(terms) {
            // A replica that has led throughout was neither replaced by a snapshot nor removed.
            let Some(term) = term.filter(|_| region.serving_term() == term) else { continue };
            let key = key::region(region.id(), RegionKind::Descriptor);
            let Some(row) = snapshot.get(Family::Region, &key)? else { continue };
            let descriptor = Descriptor::decode(&row)?;
            let head = journal::head(&snapshot, descriptor.slots)?;
            results.push(work(&snapshot, Led { region, descriptor, head, term })?);
        }
        Ok(results)
    };
    let read = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(read)).await;
    read.map_err(|error| CommandError::custom(format!("ERR internal error: {error}")))?
}

/// Executes a request about the journal.
pub(in crate::server) async fn answer(context: &Context, request: Body) -> Response {
    let response = match request {
        Body::PollHeads(poll) => heads(context, poll).await.map(|it| Some(Response::Heads(it))),
        Body::ReadPage(request) => page(context, request).await,
        Body::AdvanceHeads(request) => Ok(advance(context, &request).await),
        _ => Ok(None),
    };
    match response {
        Ok(Some(response)) => response,
        Ok(None) => Response::refused(Refusal::NotReady),
        Err(error) => Response::refused(Refusal::Stopped(error.to_string())),
    }
}

async fn heads(context: &Context, poll: PollHeads) -> Result<Heads, CommandError> {
    let give_up = Instant::now() + WAIT;
    loop {
        let written = context.store.changes().next_write();
        let mut regions = context.store.regions();
        regions.retain(|region| region.is_serving());
        if poll.is_linearizable {
            regions =
                join_all(regions.into_iter().map(confirmed)).await.into_iter().flatten().collect();
        }
        let heads = describe(context, &read_led(context, regions, |_, led| Ok(led)).await?);
        if poll.known != Some(heads.digest) {
            make_durable(context, heads.digest).await?;
            return Ok(heads);
        } else if Instant::now() >= give_up {
            return Ok(heads);
        }
        // Followers' writes wake it too, and must not keep it busy.
        tokio::time::sleep(poll_pause(&heads)).await;
        let _look_anyway = timeout_at(give_up.min(Instant::now() + RECHECK), written).await;
    }
}

/// Syncs the log behind heads that were just read, if writes do not. A change that a power loss
/// could take back must not be delivered.
async fn make_durable(context: &Context, digest: u64) -> Result<(), CommandError> {
    if context.settings.config.sync == Sync::Always {
        return Ok(());
    }
    let read_at = Instant::now();
    let mut last = context.services.feed().last_sync.lock().await;
    match *last {
        Some((known, began)) if known == digest || began > read_at => return Ok(()),
        Some((_, began)) => tokio::time::sleep_until(began + SYNC_INTERVAL).await,
        None => {}
    }
    let began = Instant::now();
    let synced = context.store.sync_logs().await;
    synced.map_err(|why| CommandError::custom(format!("ERR failed to sync the log: {why}")))?;
    *last = Some((digest, began));
    Ok(())
}

/// The time between two looks at these heads, which keeps their cost to a few percent of a core.
pub(super) fn poll_pause(heads: &Heads) -> Duration {
    Duration::from_micros(1000 + 250 * heads.regions.len() as u64)
}

async fn confirmed(region: Replica) -> Option<Replica> {
    timeout(WAIT, region.read_index(region.descriptor().epoch)).await.ok()?.ok()?;
    Some(region)
}

fn describe(context: &Context, all: &[Led]) -> Heads {
    let is_enabled = context.services.feed().is_enabled();
    let regions = all.iter().map(|led| RegionHead {
        region: led.descriptor.id,
        version: led.descriptor.epoch.version,
        term: led.term,
        slots: Some(led.descriptor.slots.into()),
        head: led.head.encode().into(),
    });
    let regions: Vec<_> = regions.collect();
    let mut digest = DefaultHasher::new();
    (is_enabled, &regions).hash(&mut digest);
    let now_ms = context.store.config().clock.now_ms();
    Heads { regions, digest: digest.finish(), now_ms, is_enabled }
}

async fn page(context: &Context, request: ReadPage) -> Result<Option<Response>, CommandError> {
    let Page { after, end, .. } = Page::decode(request.range)?;
    let Some(lanes) = request.lanes.and_then(|lanes| lanes.range()) else { return Ok(None) };
    let max_weight = usize::try_from(request.max_weight.min(MAX_WEIGHT)).unwrap_or(0);
    let region = match context.store.region(request.region) {
        // A deposed leader must not deny a record that its successor has written.
        Some(region) if request.is_probe => confirmed(region).await,
        region => region,
    };
    let region = region.into_iter().collect();
    delay_at(simulation::Place::Permitted).await;
    let pages = read_led(context, region, move |read, Led { descriptor, head, .. }| {
        let has_lanes = descriptor.slots.start <= lanes.start && lanes.end <= descriptor.slots.end;
        let is_current = head.is_on && u32::from(head.generation) == request.generation;
        // The reader learns the reason from the next heads.
        if !has_lanes || !is_current || after < head.horizon {
            return Ok(None);
        } else if request.is_probe {
            return Ok(Some(Response::ack(journal::has_record(read, after)?)));
        }
        let until = end.min(Position::before(head.clock));
        let bytes = journal::page(read, lanes, (after, until), max_weight)?.encode().into();
        Ok(Some(Response::Data(Data { bytes })))
    });
    Ok(pages.await?.pop().flatten())
}

async fn advance(context: &Context, request: &AdvanceHeads) -> Option<Response> {
    let generation = u8::try_from(request.generation).ok()?;
    let next = u8::try_from(request.next_generation).ok()?;
    let pause = Duration::from_millis(request.pause_ms.into());
    let next_ticks = &context.services.feed().next_ticks;
    let now = Instant::now();
    next_ticks.lock().retain(|_, at| *at > now);
    let regions = request.regions.iter().filter_map(|id| context.store.region(*id));
    let proposals = regions.map(|region| async move {
        if next != 0 {
            return propose(&region, generation, Control::Start(next, request.clock)).await;
        }
        // The readers of all stores share a Region's ticks, and it has one in flight at most.
        match next_ticks.lock().entry(region.id()) {
            Entry::Vacant(free) => free.insert(now + WAIT.max(pause)),
            Entry::Occupied(_) => return,
        };
        propose(&region, generation, Control::Tick(request.clock)).await;
        next_ticks.lock().insert(region.id(), now + pause);
    });
    join_all(proposals).await;
    Some(Response::ack(true))
}

/// Proposes a command for the journal of a Region. The next heads show whether it took effect.
pub(crate) async fn propose(region: &Region<RedisMachine>, generation: u8, control: Control) {
    let args = control.words(generation);
    let Ok((_, command)) = table::find(&args) else { return };
    let commands = vec![LogCommand::Client { namespace: 0, command, args }];
    let proposal = region.staying_idle(region.propose(region.descriptor().epoch, commands));
    if let Ok(Err(error)) = timeout(WAIT, proposal).await {
        tracing::debug!(region = region.id(), ?control, %error, "failed to update the journal");
    }
}
