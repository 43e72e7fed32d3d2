//! What a store does for a [round](super::round), in the Regions that it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::family::Family;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, EngineError, KeyRange};
use neokv_raftstore::{Done, ProposeError, Region, spawn_blocking};
use neokv_resp::Reply;
use tokio::time::{Instant, sleep, timeout_at};

use crate::command::import;
use crate::machine::{LogCommand, RedisMachine};
use crate::peers::rpc::{Body, EvictOffer, Holding, LedBytes, LimitTerms, Response, Slots};
use crate::server::Context;
use crate::server::spanning::waits;
use crate::state::maxmemory::Maxmemory;
use crate::state::maxmemory::ledger::SlotBytes;
use crate::state::maxmemory::limit::Limit;
use crate::state::maxmemory::sweep::{Demand, Victim};
use crate::state::slots::SlotSet;

/// How long a Region may take to confirm its leader. Otherwise its bytes do not count.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause before evictions whose outcome is unknown are proposed again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Answers a step of a round. A plain acknowledgement says that this store does not take part.
pub(crate) async fn answer(context: &Arc<Context>, request: Body) -> Response {
    let response = match request {
        Body::PollBytes(_) => Some(Response::LedBytes(poll(context).await)),
        Body::MeasureBytes(terms) => measure(context, &terms).await.map(Response::Holding),
        Body::ConfirmBytes(holding) => confirm(context, &holding).await.map(Response::ByteCount),
        Body::EvictOffer(request) => evict(context, &request).await.map(Response::ByteCount),
        Body::NoteUses(request) => {
            context.services.maxmemory.note_uses(&request.uses);
            None
        }
        _ => None,
    };
    response.unwrap_or_else(|| Response::ack(false))
}

/// How other stores are told of a limit.
pub(super) fn terms_of(limit: &Limit) -> LimitTerms {
    let policy = limit.setting.policy.name().to_owned();
    LimitTerms { namespace: limit.owner, maxmemory: limit.setting.bytes, policy, stored: None }
}

/// This store's limit, if it is the one of these terms. Without a lease it may have been lifted.
pub(super) fn limit_of(context: &Context, terms: &LimitTerms) -> Option<Arc<Limit>> {
    let limit = context.services.maxmemory.limits().get(&terms.namespace).cloned()?;
    let is_same =
        limit.setting.bytes == terms.maxmemory && limit.setting.policy.name() == terms.policy;
    (is_same && context.schema.catalog().is_fresh()).then_some(limit)
}

/// The slots of a holding. `None` if they are malformed.
pub(super) fn slots_of(holding: &Holding) -> Option<SlotSet> {
    holding.slots.iter().map(|slots| slots.range()).collect()
}

fn led_slots(context: &Context) -> SlotSet {
    let led = context.store.regions().into_iter().filter(|region| region.is_serving());
    led.map(|region| region.descriptor().slots).collect()
}

/// Fills in the ledger's stale slots.
async fn scan_ledger(context: &Context) {
    let maxmemory = &context.services.maxmemory;
    let _turn = maxmemory.scanning.lock().await;
    if maxmemory.ledger.lock().stale().is_none() {
        return;
    }
    let engine = context.engine.clone();
    let maxmemory = Arc::clone(maxmemory);
    if let Ok(Err(error)) = spawn_blocking(move || scan_counts(&engine, &maxmemory)).await {
        tracing::warn!(%error, "failed to read the stored bytes; maxmemory does not count them");
    }
}

fn scan_counts(engine: &Engine, maxmemory: &Arc<Maxmemory>) -> Result<(), EngineError> {
    if !engine.observer::<Maxmemory>().is_some_and(|it| Arc::ptr_eq(&it, maxmemory)) {
        engine.observe(maxmemory.clone())?;
    }
    // Each write is either in the snapshot, or shown to the ledger.
    let stale = engine.between_writes(|| maxmemory.ledger.lock().stale());
    let Some((slots, generation)) = stale else { return Ok(()) };
    let snapshot = engine.snapshot();
    let mut found = Vec::new();
    for slots in slots.ranges() {
        let mut rows = snapshot.scan(Family::SlotStats, KeyRange::of_slots(*slots))?;
        while let Some((row, value)) = rows.next()? {
            let bytes = SlotBytes::decode(row, Some(value));
            found.extend(bytes.and_then(|it| Some((maxmemory.account_of(it.stored)?, it))));
        }
    }
    maxmemory.ledger.lock().finish_scan(generation, &found);
    Ok(())
}

async fn poll(context: &Context) -> LedBytes {
    scan_ledger(context).await;
    let maxmemory = &context.services.maxmemory;
    let slots = led_slots(context);
    let bytes =
        |owner: &u32| Some((*owner, maxmemory.ledger.lock().account(*owner)?.bytes_in(&slots)));
    LedBytes { by_namespace: maxmemory.limits().keys().filter_map(bytes).collect() }
}

async fn measure(context: &Context, terms: &LimitTerms) -> Option<Holding> {
    let limit = limit_of(context, terms)?;
    scan_ledger(context).await;
    let slots = led_slots(context);
    let describe = |it: &SlotRange| Slots { start: it.start.into(), end: it.end.into() };
    let mut holding = Holding { namespace: limit.owner, ..Holding::default() };
    holding.slots = slots.ranges().iter().map(describe).collect();
    let databases = {
        let ledger = context.services.maxmemory.ledger.lock();
        let account = ledger.account(limit.owner)?;
        holding.bytes = account.bytes_in(&slots);
        holding.freed = account.freed;
        account.databases_in(&slots)
    };
    let Some(stored) = terms.stored else { return Some(holding) };
    // While its last evictions are in flight, their bytes must not cause others.
    let mut sweep = Arc::clone(&limit.sweep).try_lock_owned().ok()?;
    holding.is_paused = !context.may_purge();
    if databases.is_empty() || holding.is_paused || !may_evict(context, limit.owner) {
        return Some(holding);
    }
    // Every store samples the same part of its keys, so that their offers compare.
    let share = u128::from(limit.excess(stored)) * u128::from(holding.bytes);
    let share = u64::try_from(share / u128::from(stored.max(1))).unwrap_or(u64::MAX);
    let policy = limit.setting.policy;
    let accesses = limit.accesses.clone();
    let demand = Demand { bytes: share.max(1), policy, accesses, slots, databases };
    let engine = context.engine.clone();
    let choosing = move || sweep.choose(&engine.snapshot(), &demand).map(|()| sweep);
    let chosen = spawn_blocking(choosing).await.ok()?;
    let sweep = chosen.inspect_err(|error| tracing::warn!(%error, "failed to sample keys")).ok()?;
    holding.coldness = sweep.offer.iter().map(Victim::coldness).collect();
    holding.sizes = sweep.offer.iter().map(|victim| victim.bytes).collect();
    holding.offer = sweep.rounds;
    holding.has_more = !sweep.is_exhausted();
    Some(holding)
}

/// Whether a namespace may lose keys. Those of an import or a cut-over must all arrive.
fn may_evict(context: &Context, owner: u32) -> bool {
    !import::is_on(&context.schema, owner) && !context.services.fenced.load().contains(&owner)
}

/// How many bytes of a holding were certainly still there when this was called.
async fn confirm(context: &Arc<Context>, holding: &Holding) -> Option<u64> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    let mut unconfirmed = slots_of(holding)?;
    let ledger = &context.services.maxmemory.ledger;
    let regions = context.store.regions().into_iter().filter(|region| region.is_serving());
    let confirming = regions.map(async |region| {
        let descriptor = region.descriptor();
        // A Region without bytes may go on hibernating.
        let own = SlotSet::from_iter([descriptor.slots]);
        ledger.lock().account(holding.namespace).filter(|it| it.bytes_in(&own) > 0)?;
        let point = timeout_at(deadline, region.read_index(descriptor.epoch)).await;
        let slots = point.ok()?.ok()?.descriptor.slots;
        // A transaction across Regions is acknowledged before its deletes are applied.
        waits::before_confirming(context, slots, holding.namespace, deadline).await.ok()?;
        Some(slots)
    });
    join_all(confirming).await.into_iter().flatten().for_each(|slots| unconfirmed.remove(slots));
    let ledger = ledger.lock();
    let account = ledger.account(holding.namespace)?;
    let freed = account.freed.wrapping_sub(holding.freed);
    Some(holding.bytes.saturating_sub(freed).saturating_sub(account.bytes_in(&unconfirmed)))
}

/// Evicts the first keys of the last offer, and returns their bytes.
async fn evict(context: &Context, request: &EvictOffer) -> Option<u64> {
    let limit = limit_of(context, request.terms.as_ref()?)?;
    let mut sweep = limit.sweep.try_lock().ok().filter(|it| it.rounds == request.offer)?;
    if !context.may_purge() || !may_evict(context, limit.owner) {
        return None;
    }
    let keys = sweep.offer.len().min(request.keys.try_into().ok()?);
    sweep.rounds += 1;
    let mut by_region = BTreeMap::new();
    for victim in sweep.offer.drain(..keys) {
        let Some(region) = context.store.region_of_slot(victim.slot()) else { continue };
        by_region.entry(region.id()).or_insert_with(|| (region, Vec::new())).1.push(victim);
    }
    let proposals = by_region.into_values().map(async |(region, victims)| {
        let requests = Vec::from_iter(victims.iter().map(|victim| victim.request.clone()));
        let outcomes = propose(&region, &requests).await;
        let evicted = outcomes.iter().zip(victims);
        let evicted = evicted.filter(|(done, _)| matches!(done, Done::Reply(Reply::Integer(1))));
        Vec::from_iter(evicted.map(|(_, victim)| victim.bytes))
    });
    let sizes = join_all(proposals).await.concat();
    context.count_evicted(limit.owner, sizes.len() as u64);
    Some(sizes.into_iter().fold(0, u64::saturating_add))
}

/// Proposes evictions, and returns only when none of them can take effect later without a leader
/// knowing it. Otherwise the next round would evict other keys for the same excess.
async fn propose(
    region: &Region<RedisMachine>,
    requests: &[LogCommand],
) -> Vec<Done<LogCommand, Reply>> {
    let term = region.serving_term();
    let mut is_in_doubt = false;
    loop {
        match region.propose(region.descriptor().epoch, requests.to_vec()).await {
            Ok(outcomes) => return outcomes,
            Err(error) => is_in_doubt |= matches!(error, ProposeError::Unknown { .. }),
        }
        if !is_in_doubt || term.is_none() || region.serving_term() != term {
            return Vec::new();
        }
        sleep(RETRY_INTERVAL).await;
    }
}
