//! One store's part of a search.
//!
//! 1. Each Region passes ReadIndex, as for a read on a follower.
//! 2. The locks that exist now are waited for: an acknowledged transaction may be unresolved.
//! 3. A [pass](indexer) indexes what is queued.
//! 4. The search runs on the blocking pool.
//! 5. Each Region confirms that it has not changed, and that what has expired stays so.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use neokv_commands::command::documents::Stored;
use neokv_encoding::region::Epoch;
use neokv_engine::simulation::{self, Place};
use neokv_raftstore::{ReadError, ReadPoint, Region, delay_at};
use neokv_search::{Index, Part, Scope, Search};
use tokio::time::{Instant, sleep};

use super::indexer;
use super::source::{IndexRows, Keys};
use crate::error::CommandError;
use crate::machine::RedisMachine;
use crate::peers::rpc::search_part::Kind;
use crate::peers::rpc::{Data, RegionHead, Response, SearchPart};
use crate::server::Context;
use crate::server::leader::loads;
use crate::server::spanning::waits;
use crate::state::search::View;

/// The keys that one part of FT.DROPINDEX lists.
pub(super) const KEYS_PER_PAGE: usize = 1000;

/// How long a search waits for the writes in flight that may extend a deadline.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(250);

/// Why a store has no part.
#[derive(Clone)]
pub(crate) enum Failure {
    /// Another store, or this one later, may have it. This is the cause.
    NotNow(String),
    /// The client gets this error.
    Error(String),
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

/// A Region whose read is permitted.
type Permitted = (Arc<Region<RedisMachine>>, ReadPoint);

/// Answers another store.
pub(crate) async fn respond(context: &Arc<Context>, request: SearchPart) -> Response {
    match answer(context, Arc::new(request)).await {
        Ok(part) => Response::Data(Data { bytes: part.to_bytes() }),
        Err(Failure::NotNow(why)) => Response::NotNow(why),
        Err(Failure::Error(text)) => Response::error(&text),
    }
}

/// Searches the Regions of a request.
pub(super) async fn answer(
    context: &Arc<Context>,
    request: Arc<SearchPart>,
) -> Result<Part, Failure> {
    let deadline = Instant::now() + Duration::from_millis(request.time_ms.into());
    let mut regions = try_join_all(request.regions.iter().map(|it| permit(context, it))).await?;
    delay_at(Place::Permitted).await;
    for (_, point) in regions.iter().filter(|_| waits::has_locks(context)) {
        let place = (point.descriptor.slots, request.namespace);
        drop(waits::before_read(context, place, None, waits::deadline(context)).await?);
    }
    let view = current_view(context, &request).await?;
    // As for any read, no key is alive that had expired for a write in the view.
    let times = regions.iter().map(|(region, point)| region.read_latest(point, |_, now_ms| now_ms));
    let times = times.collect::<Result<Vec<u64>, _>>()?;
    if let Some(part) = search(context, (&request, view), (&regions, &times), deadline).await? {
        return Ok(part);
    }
    // Something has expired that a write in flight may have extended. Under steady writes that
    // could happen forever, so the next attempt keeps the time, and lets those writes end first.
    for ((region, point), now_ms) in regions.iter_mut().zip(&times) {
        settle(region, point, *now_ms).await?;
    }
    let view = current_view(context, &request).await?;
    let part = search(context, (&request, view), (&regions, &times), deadline).await?;
    part.ok_or_else(|| Failure::NotNow("a write in flight may extend a deadline".into()))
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
    Ok(loads::unless_stalled(context, viewing).await??)
}

/// `None` if it has taken a deadline for passed that may still be extended.
async fn search(
    context: &Arc<Context>,
    (request, view): (&Arc<SearchPart>, Arc<View>),
    (regions, times): (&[Permitted], &[u64]),
    deadline: Instant,
) -> Result<Option<Part>, Failure> {
    let index = view.indexes.get(&(request.namespace, request.index)).cloned();
    let index = index.ok_or_else(|| Failure::NotNow("a store does not know the index".into()))?;
    let slots =
        regions.iter().map(|(_, point)| point.descriptor.slots.start..point.descriptor.slots.end);
    let spans = Vec::from_iter(slots.zip(times.iter().copied()));
    let waiting = view.backlog.parts_under(request.namespace, index.definition().prefixes());
    let waiting = waiting.map(|(_, keys)| keys as u64).sum();
    let is_stale = spans.iter().any(|(slots, _)| index.stale_slots(slots.clone()) > 0);
    if request.kind() != Kind::Info && (is_stale || waiting > 0) {
        let what =
            if is_stale { "the backfill of the index" } else { "the indexing of changed keys" };
        let why = if context.disk.refusing() { "waits for disk space" } else { "is in progress" };
        return Err(Failure::NotNow(format!("{what} {why}; see FT.INFO")));
    }
    let _turn = loads::read_turn(context, request.namespace).await?;
    // The work ends when this is dropped, because its client has left.
    let wanted = Arc::new(());
    let (is_wanted, request) = (Arc::downgrade(&wanted), Arc::clone(request));
    let meter = context.services.tenants().meter(request.namespace);
    let work = move || {
        let _meter = meter;
        let is_interrupted = || is_wanted.strong_count() == 0 || Instant::now() >= deadline;
        let is_late = Instant::now() + Duration::from_millis(request.time_ms.into()) / 2 > deadline;
        let ran = run(&request, (&view, &index), spans, &is_interrupted);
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
    is_interrupted: &dyn Fn() -> bool,
) -> neokv_search::Result<(Part, Vec<u64>)> {
    let SearchPart { namespace, max_bytes, ref words, .. } = *request;
    let search = match request.kind() {
        Kind::Search => Search::parse(index.definition(), words)?,
        Kind::Aggregate => Search::parse_aggregate(index.definition(), words)?,
        Kind::Info => Search::info(),
        Kind::Keys => Search::keys(words.first().cloned(), KEYS_PER_PAGE),
    };
    let rows = IndexRows(view.rows.as_ref().unwrap_or(&view.keys).snapshot());
    let keys = Keys::for_reply(Stored { read: view.keys.snapshot(), namespace, max_bytes });
    let scope = Scope::new(index, (&rows, &keys), 0).of_slots(spans);
    let scope = scope.limited(usize::try_from(max_bytes).unwrap_or(usize::MAX), is_interrupted);
    let statistics = request.statistics.clone().map(Part::from_bytes).transpose()?;
    let part = match request.only_statistics {
        true => search.statistics(&scope)?,
        false => search.run(&scope, statistics.as_ref())?,
    };
    Ok((part, scope.expired_ms()))
}
