//! One store's part of a search.
//!
//! 1. Each Region passes ReadIndex, as for a read on a follower.
//! 2. The locks that exist now are waited for: an acknowledged transaction may be unresolved.
//! 3. A [pass](indexer) indexes what is queued.
//! 4. The search runs on the blocking pool.
//! 5. Each Region confirms that it has not changed, and that what has expired stays so.
//!
//! Where transactions span Regions, steps 1 to 3 are a round of their own, which **pins** their
//! result. The next round [validates](validate) that before it searches.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use neokv_commands::command::documents::Stored;
use neokv_encoding::key::UserKey;
use neokv_encoding::level;
use neokv_encoding::region::Epoch;
use neokv_engine::simulation::{self, Place};
use neokv_raftstore::{ReadError, ReadPoint, Region, delay_at};
use neokv_search::{Index, Memory, Part, Scope, Search};
use tokio::time::{Instant, sleep, timeout_at};

use super::indexer;
use super::source::{IndexRows, Keys};
use crate::error::CommandError;
use crate::machine::RedisMachine;
use crate::peers::rpc::search_part::Kind;
use crate::peers::rpc::{Data, Empty, RegionHead, Response, SearchPart, SearchPin};
use crate::server::Context;
use crate::server::leader::loads;
use crate::server::spanning::waits;
use crate::state::search::View;
use crate::state::search_pins::{Permitted, Pinned};

/// The keys that one part of FT.DROPINDEX lists.
pub(super) const KEYS_PER_PAGE: usize = 1000;

/// How long a search waits for the writes in flight that may extend a deadline.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(250);

/// The text of [`Failure::Conflict`].
pub(super) const CONFLICT: &str = "transactions across Regions keep changing its documents";

const UNSETTLED: &str = "a write in flight may extend a deadline";

/// How long a search that has found no memory leaves others to return theirs.
const MEMORY_PAUSE: Duration = Duration::from_millis(10);

/// Why a store has no part.
#[derive(Clone)]
pub(crate) enum Failure {
    /// Another store, or this one later, may have it. This is the cause.
    NotNow(String),
    /// A pinned state may have only a part of a transaction across Regions.
    Conflict,
    /// The client gets this error.
    Error(String),
    /// Other searches and cursors hold the memory that it needs.
    NoMemory,
}

impl Failure {
    /// A timeout is not the fault of a query that began with less than half of its time.
    pub(super) fn unless_late(self, is_late: bool) -> Failure {
        match self {
            Failure::Error(text) if is_late && text == neokv_search::Error::Timeout.to_string() => {
                Failure::NotNow("it has waited for most of its time".into())
            }
            other => other,
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Failure {
        Failure::NotNow(error.to_string())
    }
}

impl From<neokv_search::Error> for Failure {
    fn from(error: neokv_search::Error) -> Failure {
        match error {
            neokv_search::Error::Storage(why) => Failure::NotNow(why),
            neokv_search::Error::OutOfMemory => Failure::NoMemory,
            other => Failure::Error(other.to_string()),
        }
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Failure {
        match error {
            CommandError::Locked(_) => Failure::NotNow(waits::LOCKED.into()),
            other => Failure::Error(other.to_string()),
        }
    }
}

/// Answers another store.
pub(crate) async fn respond(context: &Arc<Context>, request: SearchPart) -> Response {
    match answer(context, Arc::new(request)).await.and_then(|part| Ok(part.into_bytes()?)) {
        Ok(bytes) => Response::Data(Data { bytes }),
        Err(Failure::NotNow(why)) => Response::NotNow(why),
        Err(Failure::Conflict) if context.level() >= level::TYPED_OUTCOMES => {
            Response::Conflict(Empty {})
        }
        Err(Failure::Conflict) => Response::NotNow(CONFLICT.into()),
        Err(Failure::Error(text)) => Response::error(&text),
        Err(Failure::NoMemory) => Response::error(&neokv_search::Error::OutOfMemory.to_string()),
    }
}

/// The memory of one search of a stored namespace, from this store's budget.
pub(super) fn memory(context: &Context, namespace: u32, max_bytes: u64) -> Memory {
    let owner = context.services.databases.owner(namespace);
    context.services.indexes.memory(owner, max_bytes)
}

/// Searches the Regions of a request. If it finds no memory, it tries again in its turn: searches
/// that all retried at once would keep each other from ever ending.
pub(super) async fn answer(
    context: &Arc<Context>,
    request: Arc<SearchPart>,
) -> Result<Part, Failure> {
    let deadline = Instant::now() + Duration::from_millis(request.time_ms.into());
    let queue = &context.services.indexes.memory_queue;
    let mut answer = answer_once(context, Arc::clone(&request)).await;
    while matches!(answer, Err(Failure::NoMemory)) && Instant::now() + MEMORY_PAUSE < deadline {
        sleep(MEMORY_PAUSE).await;
        let Ok(_turn) = timeout_at(deadline, queue.lock()).await else { break };
        let left = deadline.saturating_duration_since(Instant::now());
        let time_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let request = SearchPart { time_ms, ..SearchPart::clone(&request) };
        answer = answer_once(context, Arc::new(request)).await;
    }
    answer
}

async fn answer_once(context: &Arc<Context>, request: Arc<SearchPart>) -> Result<Part, Failure> {
    let deadline = Instant::now() + Duration::from_millis(request.time_ms.into());
    match request.pin {
        None => answer_at_once(context, &request, deadline).await,
        Some(pin) if pin.takes => take_pin(context, &request, pin, deadline).await,
        Some(pin) => search_pin(context, &request, pin, deadline).await,
    }
}

async fn answer_at_once(
    context: &Arc<Context>,
    request: &Arc<SearchPart>,
    deadline: Instant,
) -> Result<Part, Failure> {
    let mut state = current_state(context, request).await?;
    if let Some(part) = search_state(context, request, &state, deadline).await? {
        return Ok(part);
    }
    settle_state(context, request, &mut state).await?;
    let part = search_state(context, request, &state, deadline).await?;
    part.ok_or_else(|| Failure::NotNow(UNSETTLED.into()))
}

async fn take_pin(
    context: &Arc<Context>,
    request: &SearchPart,
    pin: SearchPin,
    deadline: Instant,
) -> Result<Part, Failure> {
    let mut state = current_state(context, request).await?;
    if pin.settles {
        settle_state(context, request, &mut state).await?;
    }
    // Now, so that no Region is locked for a search that could not run.
    ready_index(context, request, &state.view, &state.regions)?;
    state.is_valid = pin.is_locked;
    context.services.search_pins.keep((pin.coordinator, pin.number), state, deadline);
    Ok(Part::default())
}

async fn search_pin(
    context: &Arc<Context>,
    request: &Arc<SearchPart>,
    pin: SearchPin,
    deadline: Instant,
) -> Result<Part, Failure> {
    let pins = &context.services.search_pins;
    let id = (pin.coordinator, pin.number);
    let lost = || Failure::NotNow("a store has restarted, or its time is over".into());
    let mut state = pins.remove(id, pin.attempt).ok_or_else(lost)?;
    if !state.is_valid {
        validate(context, request, &state).await?;
        state.is_valid = true;
    }
    let searched = search_state(context, request, &state, deadline).await;
    let comes_again = match &searched {
        Ok(_) => request.only_statistics,
        Err(failure) => matches!(failure, Failure::NoMemory),
    };
    if comes_again {
        pins.keep(id, state, deadline);
    }
    searched?.ok_or_else(|| Failure::NotNow(UNSETTLED.into()))
}

/// Steps 1 to 3.
async fn current_state(context: &Arc<Context>, request: &SearchPart) -> Result<Pinned, Failure> {
    let regions = try_join_all(request.regions.iter().map(|it| permit(context, it))).await?;
    delay_at(Place::Permitted).await;
    // Region locks are granted only after the earlier locks are gone.
    let is_locked = request.pin.is_some_and(|pin| pin.is_locked);
    for (_, point) in regions.iter().filter(|_| !is_locked && waits::has_locks(context)) {
        let place = (point.descriptor.slots, request.namespace);
        drop(waits::before_read(context, place, None, waits::deadline(context)).await?);
    }
    let view = current_view(context, request).await?;
    // As for any read, no key is alive that had expired for a write in the view.
    let times = regions.iter().map(|(region, point)| region.read_latest(point, |_, now_ms| now_ms));
    let times_ms = times.collect::<Result<Vec<u64>, _>>()?;
    let attempt = request.pin.map_or(0, |pin| pin.attempt);
    Ok(Pinned { regions, times_ms, view, is_valid: false, attempt })
}

/// Something has expired that a write in flight may have extended. Under steady writes that could
/// happen forever, so this keeps the times, and lets those writes end first.
async fn settle_state(
    context: &Arc<Context>,
    request: &SearchPart,
    state: &mut Pinned,
) -> Result<(), Failure> {
    for ((region, point), now_ms) in state.regions.iter_mut().zip(&state.times_ms) {
        settle(region, point, *now_ms).await?;
    }
    state.view = current_view(context, request).await?;
    Ok(())
}

/// Fails if a pinned state may lack writes of a transaction that another Region's state has.
///
/// Every store has its pin by now. A transaction that any of them shows had all its locks before,
/// so those are here after ReadIndex. If the state lacks its writes, it has not unlocked their keys
/// either. So they are still locked, or were unlocked after the pin.
async fn validate(context: &Context, request: &SearchPart, state: &Pinned) -> Result<(), Failure> {
    try_join_all(request.regions.iter().map(|it| permit(context, it))).await?;
    let changed = &context.changed_keys;
    let is_followed = |row: &bytes::Bytes| {
        UserKey::decode_metadata(row).is_ok_and(|key| changed.follows(key.namespace, &key.key))
    };
    let has_locks = state.regions.iter().any(|(_, point)| {
        let is_searched = |namespace| namespace == request.namespace;
        let slots = point.descriptor.slots;
        waits::locked_keys(context, slots, is_searched).iter().any(is_followed)
            || waits::is_locked_by_flush(context, slots.start, request.namespace)
    });
    // Second, because an unlock is noted here before its lock disappears.
    let pinned_write = state.view.keys.snapshot().last_write();
    if has_locks || changed.last_lock_write(request.namespace) > pinned_write {
        return Err(Failure::Conflict);
    }
    Ok(())
}

async fn search_state(
    context: &Arc<Context>,
    request: &Arc<SearchPart>,
    state: &Pinned,
    deadline: Instant,
) -> Result<Option<Part>, Failure> {
    let view = Arc::clone(&state.view);
    search(context, (request, view), (&state.regions, &state.times_ms), deadline).await
}

/// The searched index and the number of its keys in the backlog, unless a search would miss keys.
fn ready_index(
    context: &Context,
    request: &SearchPart,
    view: &View,
    regions: &[Permitted],
) -> Result<(Arc<Index>, u64), Failure> {
    let index = view.indexes.get(&(request.namespace, request.index)).cloned();
    let index = index.ok_or_else(|| Failure::NotNow("a store does not know the index".into()))?;
    let waiting = view.waiting_for(&index);
    let mut slots = regions.iter().map(|(_, point)| point.descriptor.slots);
    let is_stale = slots.any(|slots| index.stale_slots(slots.start..slots.end) > 0);
    if request.kind() != Kind::Info && (is_stale || waiting > 0) {
        let what =
            if is_stale { "the backfill of the index" } else { "the indexing of changed keys" };
        let why = if context.disk.refusing() { "waits for disk space" } else { "is in progress" };
        return Err(Failure::NotNow(format!("{what} {why}; see FT.INFO")));
    }
    Ok((index, waiting))
}

async fn permit(context: &Context, named: &RegionHead) -> Result<Permitted, Failure> {
    let moved = || Failure::NotNow(format!("Region {} has changed or moved", named.region));
    let region = context.store.region(named.region).ok_or_else(moved)?;
    let point =
        region.read_index_from_leader(Epoch { version: named.version, conf_ver: 0 }).await?;
    if named.slots.and_then(|slots| slots.range()) != Some(point.descriptor.slots) {
        return Err(moved());
    }
    Ok((region, point))
}

/// Waits until no write that is missing here can extend a deadline up to this time.
async fn settle(
    region: &Region<RedisMachine>,
    point: &mut ReadPoint,
    now_ms: u64,
) -> Result<(), ReadError> {
    let give_up = Instant::now() + SETTLE_TIMEOUT;
    loop {
        *point = region.read_index_from_leader(point.descriptor.epoch).await?;
        match region.check_expiry(point, now_ms) {
            Err(_) if Instant::now() < give_up => sleep(Duration::from_millis(1)).await,
            checked => return checked,
        }
    }
}

async fn current_view(context: &Arc<Context>, request: &SearchPart) -> Result<Arc<View>, Failure> {
    let viewing = indexer::view(context, Some((request.namespace, request.index)));
    tokio::select! {
        biased;
        view = loads::unless_stalled(context, viewing) => Ok(view??),
        // FT.INFO is how a user learns that the indexer is behind, so it cannot wait for that.
        view = indexer::view_before_long_pass(context), if request.kind() == Kind::Info => Ok(view),
    }
}

/// `None` if it has taken a deadline for passed that may still be extended.
async fn search(
    context: &Arc<Context>,
    (request, view): (&Arc<SearchPart>, Arc<View>),
    (regions, times): (&[Permitted], &[u64]),
    deadline: Instant,
) -> Result<Option<Part>, Failure> {
    let (index, waiting) = ready_index(context, request, &view, regions)?;
    let slots =
        regions.iter().map(|(_, point)| point.descriptor.slots.start..point.descriptor.slots.end);
    let spans = Vec::from_iter(slots.zip(times.iter().copied()));
    let _turn = loads::read_turn(context, request.namespace).await?;
    // The work ends when this is dropped, because its client has left.
    let wanted = Arc::new(());
    let (is_wanted, request) = (Arc::downgrade(&wanted), Arc::clone(request));
    let meter = context.services.tenants().meter(request.namespace);
    let engine = context.engine.clone();
    let memory = memory(context, request.namespace, request.max_bytes);
    let work = move || {
        let _meter = meter;
        let is_interrupted = || is_wanted.strong_count() == 0 || Instant::now() >= deadline;
        let is_late = Instant::now() + Duration::from_millis(request.time_ms.into()) / 2 > deadline;
        let ran = run(&request, (&view, &index), spans, &memory, &is_interrupted);
        let measure = |rows| super::source::size_of_rows(&engine, rows);
        let ran = ran.map(|(part, expired)| (part.with_sizes(index.id(), &measure), expired));
        ran.map_err(|error| Failure::from(error).unless_late(is_late))
    };
    let ran = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(work)).await;
    // First, because rows that were replaced meanwhile may have looked corrupt.
    regions.iter().try_for_each(|(region, point)| region.read_latest(point, |_, _| ()))?;
    let (part, expired) =
        ran.map_err(|_| Failure::Error("ERR internal error; see the log".into()))??;
    let mut checked = regions.iter().zip(expired);
    Ok(checked
        .all(|((region, point), by_ms)| region.check_expiry(point, by_ms).is_ok())
        .then(|| part.with_backlog(waiting)))
}

/// Returns the part, and for each Region the latest deadline that it has taken for passed.
fn run(
    request: &SearchPart,
    (view, index): (&View, &Index),
    spans: Vec<(std::ops::Range<u16>, u64)>,
    memory: &Memory,
    is_interrupted: &dyn Fn() -> bool,
) -> neokv_search::Result<(Part, Vec<u64>)> {
    let SearchPart { namespace, max_bytes, ref words, .. } = *request;
    let search = match request.kind() {
        Kind::Search => Search::parse(index.definition(), words)?,
        Kind::Aggregate => Search::parse_aggregate(index.definition(), words)?,
        Kind::Tags => Search::parse_tags(index.definition(), words)?,
        Kind::Info => Search::info(),
        Kind::Keys => Search::keys(words.first().cloned(), KEYS_PER_PAGE),
    };
    let rows = IndexRows(view.rows.snapshot());
    let keys = Keys::for_reply(Stored { read: view.keys.snapshot(), namespace, max_bytes }, memory);
    let scope = Scope::new(index, (&rows, &keys), 0).of_slots(spans);
    let scope = scope.limited(memory, is_interrupted);
    let statistics =
        request.statistics.as_ref().map(|it| Part::from_bytes(it, memory)).transpose()?;
    let part = match request.only_statistics {
        true => search.statistics(&scope)?,
        false => search.run(&scope, statistics.as_ref())?,
    };
    Ok((part, scope.expired_ms()))
}
