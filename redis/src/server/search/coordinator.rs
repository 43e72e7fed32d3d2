//! Asks the fewest stores whose replicas cover all slots for their parts of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_encoding::slot::SLOTS;
use neokv_search::Part;
use tokio::time::{Instant, sleep, timeout_at};

use super::part::{self, Failure};
use crate::error::CommandError;
use crate::peers::rpc::{Body, Call, MOST_BYTES, RegionHead, Response, SearchPart, Slots};
use crate::peers::topology::RegionInfo;
use crate::server::Context;
use crate::server::driver::{Deadline, Retry};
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
}

/// Collects parts that cover each slot once.
pub(super) async fn collect(
    context: &Arc<Context>,
    request: SearchPart,
    needs_statistics: bool,
    end: Instant,
) -> Result<Vec<Part>, CommandError> {
    let request = SearchPart { max_bytes: context.max_reply_bytes().min(MOST_BYTES), ..request };
    let (halfway, failed) =
        (end - end.saturating_duration_since(Instant::now()) / 2, BTreeSet::new());
    let attempts = Attempts { context, request, needs_statistics, halfway, end, failed };
    let deadline = Deadline::until(Arc::clone(context), end);
    deadline.repeat(attempts, |attempts| attempts.attempt().boxed()).await
}

impl Attempts<'_> {
    async fn attempt(&mut self) -> Result<Vec<Part>, Retry<CommandError>> {
        let is_late = Instant::now() > self.halfway;
        self.try_once().await.map_err(|failure| match failure.unless_late(is_late) {
            Failure::Error(text) => Retry::Never(CommandError::custom(text)),
            Failure::NotNow(why) => Retry::Soon(CommandError::custom(format!(
                "TRYAGAIN failed to search all keys: {why}"
            ))),
        })
    }

    async fn try_once(&mut self) -> Result<Vec<Part>, Failure> {
        let (plan, mut request) = (self.plan()?, self.request.clone());
        if self.needs_statistics && plan.len() > 1 {
            let counts =
                self.ask_all(&plan, SearchPart { only_statistics: true, ..request.clone() });
            request.statistics = Some(Part::sum(&counts.await?).to_bytes());
        }
        self.ask_all(&plan, request).await
    }

    /// The Regions that each store searches. This store takes all that it has, and then the one
    /// that has most of the rest.
    fn plan(&mut self) -> Result<BTreeMap<u64, Vec<RegionHead>>, Failure> {
        let (context, here) = (self.context, self.context.store.id());
        let regions = context.topology.regions();
        let covered =
            regions.iter().try_fold(0, |next, it| (it.slots.start == next).then_some(it.slots.end));
        if covered != Some(SLOTS) {
            return Err(Failure::NotNow("some slots have no Region".into()));
        }
        let holders = |region: &RegionInfo| {
            let others = region.leader.iter().chain(&region.followers).copied();
            let reachable =
                others.filter(|store| *store != here && !context.is_unreachable(*store));
            BTreeSet::from_iter(reachable.chain(region.is_here.then_some(here)))
        };
        // Once, because a store may become reachable meanwhile.
        let mut left =
            Vec::from_iter(regions.iter().map(|region| (named(region), holders(region))));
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

    async fn ask_all(
        &mut self,
        plan: &BTreeMap<u64, Vec<RegionHead>>,
        request: SearchPart,
    ) -> Result<Vec<Part>, Failure> {
        // The last attempt needs a moment too, or its error would be a timeout without a cause.
        let left = self.end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let time_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let asking = plan.iter().map(|(store, regions)| {
            self.ask(*store, SearchPart { regions: regions.clone(), time_ms, ..request.clone() })
        });
        let answers = join_all(asking).await;
        for (store, _) in plan.keys().zip(&answers).filter(|(_, answer)| answer.is_err()) {
            self.failed.insert(*store);
            self.context.topology.refresh();
        }
        answers.into_iter().collect()
    }

    async fn ask(&self, store: u64, request: SearchPart) -> Result<Part, Failure> {
        let context = self.context;
        let asking = async {
            if store == context.store.id() {
                return part::answer(context, Arc::new(request)).await;
            }
            let call = Call::new(context.level(), None, Body::SearchPart(request));
            let response = tokio::select! {
                biased;
                response = call.send(&*context.transport, store) => response,
                () = until_unreachable(context, store) => {
                    return Err(Failure::NotNow(format!("store {store} is unreachable")));
                }
            };
            match response.map_err(|error| Failure::NotNow(error.to_string()))? {
                Response::Data(data) => Ok(Part::from_bytes(data.bytes)?),
                Response::NotNow(why) => Err(Failure::NotNow(why)),
                Response::Error(error) => Err(Failure::Error(error.text)),
                _ => Err(Failure::NotNow(format!("store {store} has sent an unknown response"))),
            }
        };
        let late = |_| Failure::NotNow(format!("store {store} has not answered in time"));
        timeout_at(self.end + GRACE, asking).await.map_err(late)?
    }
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
