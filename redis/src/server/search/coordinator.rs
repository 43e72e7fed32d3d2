//! Asks the fewest stores whose replicas cover all slots for their parts of a search.
//!
//! Where transactions span Regions, a search must not see half of one. As for KEYS, every store
//! first pins its state, and validates that in the next round. After a conflict the pins are taken
//! under Region locks, which are released before the search runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_encoding::slot::SLOTS;
use neokv_search::Part;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::part::{self, CONFLICT, Failure};
use crate::catalog::indexes::refusal;
use crate::error::CommandError;
use crate::peers::rpc::search_part::Kind;
use crate::peers::rpc::{
    Body, Call, MOST_BYTES, RegionHead, Response, SearchPart, SearchPin, Slots,
};
use crate::peers::topology::RegionInfo;
use crate::server::Context;
use crate::server::driver::{Deadline, Retry};
use crate::server::spanning::coordinator::lock_for_search;
use crate::state::host::Host;

/// How often a call checks whether its store has become unreachable.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// How much longer than the search a store may take to say why that has failed.
const GRACE: Duration = Duration::from_millis(100);

/// The attempts of one search.
struct Attempts<'a> {
    context: &'a Arc<Context>,
    request: SearchPart,
    needs_statistics: bool,
    halfway: Instant,
    end: Instant,
    /// The stores that had no part. They are asked again only if no other has a Region.
    failed: BTreeSet<u64>,
    /// When the search began. Its locks keep this age, so that it wins in the end.
    age_us: u64,
    /// The pin of the last attempt that took one.
    last_pin: Option<SearchPin>,
    /// Whether the last attempt has met a transaction.
    needs_locks: bool,
    /// Whether an attempt has failed for another reason, which may have been a deadline.
    needs_settling: bool,
}

/// The Regions that each store searches.
type Plan = BTreeMap<u64, Vec<RegionHead>>;

/// Collects parts that cover each slot once.
pub(super) async fn collect(
    context: &Arc<Context>,
    request: SearchPart,
    needs_statistics: bool,
    end: Instant,
) -> Result<Vec<Part>, CommandError> {
    let attempts = Attempts { needs_statistics, ..Attempts::new(context, request, end) };
    let deadline = Deadline::until(Arc::clone(context), end);
    deadline.repeat(attempts, |attempts| attempts.attempt().boxed()).await
}

/// Asks every reachable store once, for all of its replicas. `None` if one fails, or if a slot has
/// no reachable replica.
pub(super) async fn ask_every_replica(
    context: &Arc<Context>,
    request: SearchPart,
    end: Instant,
) -> Option<Vec<Part>> {
    let mut attempts = Attempts::new(context, request, end);
    attempts.plan().ok()?;
    let mut plan = Plan::new();
    for region in context.topology.regions() {
        for store in holders(context, &region) {
            plan.entry(store).or_default().push(named(&region));
        }
    }
    let request = attempts.request.clone();
    attempts.ask_all(&plan, request).await.ok()
}

impl<'a> Attempts<'a> {
    fn new(context: &'a Arc<Context>, request: SearchPart, end: Instant) -> Attempts<'a> {
        let max_bytes = context.max_reply_bytes().min(MOST_BYTES);
        Attempts {
            context,
            request: SearchPart { max_bytes, ..request },
            needs_statistics: false,
            halfway: end - end.saturating_duration_since(Instant::now()) / 2,
            end,
            failed: BTreeSet::new(),
            age_us: crate::process::clock::now_us(),
            last_pin: None,
            needs_locks: false,
            needs_settling: false,
        }
    }

    async fn attempt(&mut self) -> Result<Vec<Part>, Retry<CommandError>> {
        let is_late = Instant::now() > self.halfway;
        let not_now =
            |why: &str| CommandError::custom(format!("TRYAGAIN failed to search all keys: {why}"));
        self.try_once().await.map_err(|failure| match failure.unless_late(is_late) {
            Failure::Error(text) => Retry::Never(CommandError::custom(text)),
            Failure::NoMemory => Retry::Never(refusal(neokv_search::Error::OutOfMemory)),
            Failure::Conflict => {
                self.needs_locks = true;
                Retry::After(Duration::ZERO, not_now(CONFLICT))
            }
            Failure::NotNow(why) => {
                self.needs_settling = true;
                Retry::Soon(not_now(&why))
            }
        })
    }

    async fn try_once(&mut self) -> Result<Vec<Part>, Failure> {
        let plan = self.plan()?;
        let mut request = self.request.clone();
        if self.may_see_half_a_transaction(&plan) {
            request.pin = Some(self.pin(&plan).await?);
        }
        if self.needs_statistics && plan.len() > 1 {
            let counts =
                self.ask_all(&plan, SearchPart { only_statistics: true, ..request.clone() });
            request.statistics = Some(Part::sum(&counts.await?).to_bytes());
        }
        self.ask_all(&plan, request).await
    }

    fn may_see_half_a_transaction(&self, plan: &Plan) -> bool {
        matches!(self.request.kind(), Kind::Search | Kind::Aggregate)
            && plan.values().flatten().count() > 1
            && self.context.services.may_span()
    }

    /// Has every store keep its state. Returns how the later rounds name that.
    async fn pin(&mut self, plan: &Plan) -> Result<SearchPin, Failure> {
        let context = self.context;
        let pin = SearchPin {
            coordinator: context.store.id(),
            number: self.last_pin.map_or_else(|| context.evaluator.next_id(), |it| it.number),
            attempt: self.last_pin.map_or(0, |it| it.attempt.saturating_add(1)),
            takes: false,
            is_locked: std::mem::take(&mut self.needs_locks),
            settles: self.needs_settling,
        };
        self.last_pin = Some(pin);
        let take = SearchPin { takes: true, ..pin };
        let request = SearchPart { pin: Some(take), words: Vec::new(), ..self.request.clone() };
        if !pin.is_locked {
            return self.ask_all(plan, request).await.map(|_| pin);
        }
        // The namespace waits for these locks, and must not time out behind them.
        let brief = context.settings.config.write_timeout / 8;
        let locks = lock_for_search(context, request.namespace, self.age_us, brief).await;
        let contended = || Failure::NotNow(CONFLICT.into());
        let locks = locks.ok_or_else(contended)?;
        timeout(brief, self.ask_all(plan, request)).await.map_err(|_| contended())??;
        // A deposed leader may still have shown a lock that was released.
        if locks.unlock().await { Ok(pin) } else { Err(contended()) }
    }

    /// This store takes all Regions that it has, and then the one that has most of the rest.
    fn plan(&mut self) -> Result<Plan, Failure> {
        let (context, here) = (self.context, self.context.store.id());
        let regions = context.topology.regions();
        let covered =
            regions.iter().try_fold(0, |next, it| (it.slots.start == next).then_some(it.slots.end));
        if covered != Some(SLOTS) {
            return Err(Failure::NotNow("some slots have no Region".into()));
        }
        // Once, because a store may become reachable meanwhile.
        let mut left =
            Vec::from_iter(regions.iter().map(|region| (named(region), holders(context, region))));
        if left.iter().any(|(_, holders)| holders.is_subset(&self.failed)) {
            self.failed.clear();
        }
        let mut plan = BTreeMap::new();
        while let Some(first) = left.first().map(|(region, _)| region.region) {
            let mut counts = BTreeMap::<u64, usize>::new();
            for store in left.iter().flat_map(|(_, holders)| holders - &self.failed) {
                *counts.entry(store).or_default() += 1;
            }
            let best = counts.into_iter().max_by_key(|(store, count)| (*store == here, *count));
            let unreachable =
                || Failure::NotNow(format!("no store of Region {first} is reachable"));
            let (store, _) = best.ok_or_else(unreachable)?;
            let taken = left.extract_if(.., |(_, holders)| holders.contains(&store));
            let earlier = plan.insert(store, taken.map(|(region, _)| region).collect());
            assert!(earlier.is_none(), "a search would leave out Regions");
        }
        Ok(plan)
    }

    async fn ask_all(&mut self, plan: &Plan, request: SearchPart) -> Result<Vec<Part>, Failure> {
        // The last attempt needs a moment too, or its error would be a timeout without a cause.
        let left = self.end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let time_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let asking = plan.iter().map(|(store, regions)| {
            self.ask(*store, SearchPart { regions: regions.clone(), time_ms, ..request.clone() })
        });
        let answers = join_all(asking).await;
        // A conflict is no fault of the store that has noticed it.
        let has_failed =
            |answer: &Result<Part, _>| !matches!(answer, Ok(_) | Err(Failure::Conflict));
        for (store, _) in plan.keys().zip(&answers).filter(|(_, answer)| has_failed(answer)) {
            self.failed.insert(*store);
            self.context.topology.refresh();
        }
        answers.into_iter().collect()
    }

    async fn ask(&self, store: u64, request: SearchPart) -> Result<Part, Failure> {
        let context = self.context;
        let memory = part::memory(context, request.namespace, request.max_bytes);
        let request = SearchPart { runs_steps: true, ..request };
        let asking = async {
            if store == context.store.id() {
                return part::answer(context, Arc::new(request)).await;
            }
            let call = Call::new(None, Body::SearchPart(request));
            let response = tokio::select! {
                biased;
                response = call.send(&*context.transport, store) => response,
                () = until_unreachable(context, store) => {
                    return Err(Failure::NotNow(format!("store {store} is unreachable")));
                }
            };
            match response.map_err(|error| Failure::NotNow(error.to_string()))? {
                Response::Data(data) => Ok(Part::from_bytes(&data.bytes, &memory)?),
                Response::Conflict(_) => Err(Failure::Conflict),
                // The form below `level::TYPED_OUTCOMES`.
                Response::NotNow(why) if why == CONFLICT => Err(Failure::Conflict),
                Response::NotNow(why) => Err(Failure::NotNow(why)),
                Response::Error(error) => Err(Failure::Error(error.text)),
                _ => Err(Failure::NotNow(format!("store {store} has sent an unknown response"))),
            }
        };
        let late = |_| Failure::NotNow(format!("store {store} has not answered in time"));
        timeout_at(self.end + GRACE, asking).await.map_err(late)?
    }
}

/// The reachable stores that have a replica of a Region.
fn holders(context: &Context, region: &RegionInfo) -> BTreeSet<u64> {
    let here = context.store.id();
    let others = region.leader.iter().chain(&region.followers).copied();
    let reachable = others.filter(|store| *store != here && !context.is_unreachable(*store));
    BTreeSet::from_iter(reachable.chain(region.is_here.then_some(here)))
}

async fn until_unreachable(context: &Context, store: u64) {
    while !context.is_unreachable(store) {
        sleep(PROBE_INTERVAL).await;
    }
}

fn named(region: &RegionInfo) -> RegionHead {
    let slots = Some(Slots { start: region.slots.start.into(), end: region.slots.end.into() });
    RegionHead { region: region.id, version: region.epoch.version, slots, ..RegionHead::default() }
}
