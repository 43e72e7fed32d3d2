//! The node checks whether it can serve its slots, apart from the path of any command.
//!
//! A store's slots are those of the Regions in which it votes. Replicas that are joining or have
//! been removed do not count, and neither do the meta servers, which no request needs.

mod rejoin;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_meta::observe::health::{self, Reason};
use neokv_meta::observe::troubles::{self, Troubles};
use neokv_raftstore::Trouble;
use neokv_raftstore::task;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::rejoin::Rejoin;
use crate::peers::topology::RegionInfo;
use crate::server::Context;

/// Interval of the checks while the node is not ready, and while it is.
const INTERVALS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// The interval for each Region, if that makes it longer: a check visits them all.
const INTERVAL_PER_REGION: Duration = Duration::from_millis(2);
/// The longest that this makes it.
const LONGEST_INTERVAL: Duration = Duration::from_secs(2);

/// Marks a node that is open but accepts no clients yet.
pub(super) fn starting(context: &Context) {
    let step = match context.store.config().stands_alone {
        true => "opening the client port",
        false => "waiting for namespaces and users from the meta servers",
    };
    context.services.admin.readiness.set_starting(step);
}

/// The checks of one node.
pub(super) struct Checker {
    context: Arc<Context>,
    troubles: Troubles,
    /// `None` once the store has rejoined its cluster, or if it has none.
    rejoin: Option<Rejoin>,
    /// How long to wait for the next check.
    pause: Duration,
    /// Why the node was not ready at the last one.
    reasons: Vec<Reason>,
}

impl Checker {
    /// Makes the first check, so that the first client is told its result.
    pub(super) fn new(context: &Arc<Context>) -> Checker {
        let (troubles, pause, reasons) = Default::default();
        let config = context.store.config();
        let is_member = !config.stands_alone && config.monitor.is_some();
        let rejoin = is_member.then(|| Rejoin::new(context));
        Checker { context: Arc::clone(context), troubles, rejoin, pause, reasons }.check()
    }

    /// Reports to the probes from now on, until `stop`.
    pub(super) fn start(mut self, mut stop: watch::Receiver<bool>) -> JoinHandle<()> {
        health::report(self.reasons.clone());
        task::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => return,
                    () = self.wait() => {}
                }
                let was_ready = self.reasons.is_empty();
                // This runtime also carries the heartbeats between stores.
                self = match neokv_raftstore::spawn_blocking(move || self.check()).await {
                    Ok(checker) => checker,
                    Err(error) => return tracing::error!(%error, "the health check has failed"),
                };
                match self.reasons.first() {
                    Some(reason) if was_ready => tracing::info!(%reason, "readiness check fails"),
                    None if !was_ready => tracing::info!("readiness check passes"),
                    _ => {}
                }
                health::report(self.reasons.clone());
            }
        })
    }

    /// Waits until the next check is due.
    async fn wait(&mut self) {
        tokio::time::sleep(self.pause).await;
        if let Some(rejoin) = &mut self.rejoin {
            rejoin.ask_leaders(&self.context).await;
        }
    }

    fn check(mut self) -> Checker {
        let (context, regions) = (&*self.context, self.context.topology.regions());
        let readiness = &context.services.admin.readiness;
        if regions.is_empty() {
            let waiting = "the cluster has no Regions yet; it waits for more stores";
            readiness.set(vec![Reason::new("starting", waiting)], BTreeSet::new());
        } else {
            let lasting = self.troubles.lasting(find_troubles(context, &regions), Instant::now());
            if lasting.is_empty() {
                let reason = self.rejoin.as_mut().and_then(|it| it.reason(context, &regions));
                self.rejoin.take_if(|_| reason.is_none());
                readiness.set_rejoining(reason);
            }
            readiness.set(troubles::reasons(&lasting), lasting.into_keys().collect());
        }
        self.reasons = readiness.reasons(&context.schema);
        let [while_not_ready, while_ready] = INTERVALS;
        let least = if self.reasons.is_empty() { while_ready } else { while_not_ready };
        let pause =
            INTERVAL_PER_REGION.saturating_mul(regions.len().try_into().unwrap_or(u32::MAX));
        self.pause = pause.clamp(least, LONGEST_INTERVAL);
        self
    }
}

/// Whether this store votes in a Region.
fn is_own(context: &Context, region: &RegionInfo) -> bool {
    region.is_led_here || region.followers.contains(&context.store.id())
}

/// The stores of a Region's voters.
fn voters(region: &RegionInfo) -> impl Iterator<Item = u64> {
    region.followers.iter().copied().chain(region.leader)
}

/// What keeps this store from serving each of its Regions now.
fn find_troubles(context: &Context, regions: &[RegionInfo]) -> BTreeMap<u64, Trouble> {
    if regions.iter().any(|region| is_own(context, region)) {
        let own = regions.iter().filter(|region| is_own(context, region));
        return own.filter_map(|region| Some((region.id, trouble(context, region)?))).collect();
    }
    // A store without replicas only passes clients on. That is of use while any Region answers.
    match regions.iter().any(|region| others_have_quorum(context, region)) {
        true => BTreeMap::new(),
        false => regions.iter().map(|region| (region.id, Trouble::NoQuorum)).collect(),
    }
}

fn trouble(context: &Context, region: &RegionInfo) -> Option<Trouble> {
    match context.store.region(region.id) {
        Some(replica) if region.is_here => replica.trouble(),
        // Without a working replica here, clients are sent to the others.
        _ if others_have_quorum(context, region) => None,
        Some(replica) if replica.stopped().is_some() => Some(Trouble::Stopped),
        _ => Some(Trouble::NoQuorum),
    }
}

/// Whether the other stores that answer probes are a majority of a Region's voters.
fn others_have_quorum(context: &Context, region: &RegionInfo) -> bool {
    let Some(monitor) = &context.store.config().monitor else { return false };
    let answers = |store: &u64| *store != context.store.id() && monitor.status(*store).is_some();
    voters(region).filter(answers).count() > voters(region).count() / 2
}
