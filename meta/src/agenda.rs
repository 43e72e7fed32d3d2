//! What the leader of the meta servers does next: one look at everything that it knows.
//!
//! ```text
//!   operators under way ─▶ done, stale, timed out ─▶ end      (recorded)
//!                       └▶ not done ─▶ the step to send to the Region's leader
//!   rules               ─▶ proposals ─▶ begin                 (recorded before the first step)
//! ```
//!
//! It is a pure function, like the rules. What it lists is done by others, in any order, perhaps
//! only a part of it: the next look finds what is left.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::{Cluster, Region, Settings, State};
use crate::decide::operators::running;
use crate::operator::{Operator, Progress, Step, without_name};
use crate::plan::{Urgency, plan};
use crate::records::Records;
use crate::reports::Reports;
use crate::rules::evict;

/// Why an operator ends that has completed all its steps.
pub(crate) const DONE: &str = "done";

/// What a backfill of search indexes covers in a second, at the least, and its time besides that.
const BACKFILL_BYTES_PER_SECOND: u64 = 128 << 10;
const BACKFILL_TIME: Duration = Duration::from_secs(10 * 60);

/// A step for the leader of a Region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Errand {
    /// The store that leads the Region.
    pub leader: u64,
    /// The Region.
    pub region: u64,
    /// What it shall do.
    pub step: Step,
    /// Why. The store remembers it, after the operator has ended too.
    pub reason: String,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Agenda {
    /// Operators that end, by Region, and why.
    pub end: BTreeMap<u64, String>,
    /// Operators that begin.
    pub begin: Vec<Operator>,
    /// Steps to send, those that were sent before as well.
    pub send: Vec<Errand>,
    /// Regions with an operator that waits, or that a rule would change and does not, and why.
    pub waiting: BTreeMap<u64, String>,
}

impl Agenda {
    /// What to do at the instant `now`.
    pub fn new(records: &Records, reports: &Reports, settings: &Settings, now: Duration) -> Agenda {
        let cluster = reports.cluster(records, settings.clone());
        let mut agenda = Agenda::default();
        let mut under_way = Vec::new();
        for operator in running(records) {
            if agenda.advance(&cluster, &operator, now) {
                under_way.push(operator);
            }
        }
        agenda.end_unread(records, &under_way);
        if reports.may_plan(records, settings, now) {
            agenda.plan(&cluster, &under_way, now);
        }
        agenda
    }

    /// Looks how far an operator is. False if it has ended.
    fn advance(&mut self, cluster: &Cluster, operator: &Operator, now: Duration) -> bool {
        let id = operator.region;
        let Some(region) = cluster.regions.get(&id) else {
            let why = if operator.merge_target().is_some() {
                DONE
            } else {
                "the Region no longer exists"
            };
            self.end.insert(id, why.into());
            return false;
        };
        if let Some(why) = in_vain(cluster, region, operator, now)
            .or_else(|| cannot_merge(cluster, operator, now))
            .or_else(|| blocks_eviction(cluster, region, operator, now))
        {
            self.end.insert(id, why);
            return false;
        }
        match operator.advance(region, now) {
            Progress::Continue(step)
                if let Some(store) = awaited_backfill(cluster, region, operator, step, now) =>
            {
                let why = format!("the replica on store {store} is backfilling search indexes");
                self.waiting.insert(id, why);
                return true;
            }
            Progress::Continue(step) => {
                if let Some(leader) = region.leader_store() {
                    let reason = without_name(&operator.reason, id);
                    self.send.push(Errand { leader, region: id, step, reason });
                }
                return true;
            }
            // The rules then choose another voter.
            Progress::Wait(why) if only_moves_leader(region, operator) => self.end.insert(id, why),
            Progress::Wait(why) => {
                self.waiting.insert(id, why);
                return true;
            }
            Progress::Done => self.end.insert(id, DONE.into()),
            Progress::Stale(why) => self.end.insert(id, why),
            Progress::TimedOut => self.end.insert(id, "timed out".into()),
        };
        false
    }

    /// Ends operators that this release cannot read: nobody else would.
    fn end_unread(&mut self, records: &Records, under_way: &[Operator]) {
        for (region, _) in records.operators() {
            let is_read = under_way.iter().any(|operator| operator.region == region);
            if !is_read && !self.end.contains_key(&region) {
                self.end.insert(
                    region,
                    "this release does not support this type of scheduling operator".into(),
                );
            }
        }
    }

    /// Begins what the rules propose. A Region whose operator ends now is left for the next look.
    fn plan(&mut self, cluster: &Cluster, under_way: &[Operator], now: Duration) {
        let round = plan(cluster, under_way, now);
        for proposal in round.proposals {
            let Some(region) = cluster.regions.get(&proposal.region) else { continue };
            let mut deadline = proposal.deadline(region, now);
            if cluster.has_indexes && newcomer(&proposal.steps).is_some() {
                let by_size = Duration::from_secs(region.bytes / BACKFILL_BYTES_PER_SECOND);
                deadline = deadline.saturating_add(BACKFILL_TIME).saturating_add(by_size);
            }
            self.begin.extend(proposal.begin(region, deadline));
        }
        for (region, why) in round.left_out {
            self.waiting.entry(region).or_insert(why);
        }
    }
}

/// The store that gets a replica by these steps.
fn newcomer(steps: &[Step]) -> Option<u64> {
    steps.iter().find_map(|step| match *step {
        Step::AddLearner { store } => Some(store),
        _ => None,
    })
}

/// The store whose backfill a step must wait for, because it removes a replica in favour of one
/// that cannot serve searches yet.
fn awaited_backfill(
    cluster: &Cluster,
    region: &Region,
    operator: &Operator,
    step: Step,
    now: Duration,
) -> Option<u64> {
    let Step::Remove { .. } = operator.removal_with(step).unwrap_or(step) else {
        return None;
    };
    let new = region.on(newcomer(&operator.steps)?)?;
    // Also if the old replica lacks some index: it may have the only complete copy of another.
    let loses_indexes = cluster.has_indexes && !cluster.indexed.contains(&new.id);
    // A repair matters more than searches, and cannot begin while this operator lasts.
    let needs_repair = region.voters().any(|voter| {
        cluster.failed.contains(&voter.id)
            || cluster.lagging.contains(&voter.id)
            || cluster.silence(voter.store, now) >= cluster.settings.disconnected_after
    });
    // Rather than time out and begin again, the move ends without the backfill.
    let has_time = now.saturating_add(2 * step.time(region.bytes)) < operator.deadline;
    (loses_indexes && !needs_repair && has_time).then_some(new.store)
}

/// Whether an operator is a leader transfer and nothing else, in a Region that has a leader.
fn only_moves_leader(region: &Region, operator: &Operator) -> bool {
    region.leader.is_some() && matches!(operator.steps[..], [Step::TransferLeader { .. }])
}

/// Why an operator has to make way for the eviction of its Region's leader, if so.
fn blocks_eviction(
    cluster: &Cluster,
    region: &Region,
    operator: &Operator,
    now: Duration,
) -> Option<String> {
    let store = evict::due_from(cluster, region, now)?;
    // One that has brought the leader there itself may finish.
    let is_in_the_way = Urgency::of(cluster, operator, now) == Urgency::Routine
        && !operator.steps.contains(&Step::TransferLeader { store })
        && operator.advance(region, now) != Progress::Done;
    is_in_the_way.then(|| format!("store {store} is evicting its leaders"))
}

/// Why the merge that an operator leads to will not happen, if so. Neither Region is repaired while
/// the operator lasts.
fn cannot_merge(cluster: &Cluster, operator: &Operator, now: Duration) -> Option<String> {
    let id = operator.merge_target()?;
    let Some(target) = cluster.regions.get(&id) else {
        return Some(format!("Region {id} no longer exists"));
    };
    let mut peers = operator.peers.clone();
    let is_possible = operator.steps.iter().all(|step| step.apply(&mut peers).is_some());
    let is_aligned = peers.len() == target.stores().count()
        && peers.iter().all(|peer| target.on(peer.store).is_some());
    if !is_possible || !is_aligned {
        return Some(format!("the merge target, Region {id}, has moved to other stores"));
    }
    // Leaders must leave a store whose disk is full, and the merge may not get through there.
    let evicts = |store: &u64| cluster.stores.get(store).is_some_and(|store| store.evict_leaders);
    let both = [Some(target), cluster.regions.get(&operator.region)].into_iter().flatten();
    if let Some(store) = both.filter_map(Region::leader_store).find(evicts) {
        return Some(format!("store {store} is evicting its leaders"));
    }
    let mut all = operator.peers.iter().chain(&target.descriptor.peers);
    let is_silent = |store| matches!(cluster.state(store, now), State::Disconnected | State::Down);
    let lost = all.find(|peer| is_silent(peer.store) || cluster.failed.contains(&peer.id))?;
    Some(format!("the merge needs the replica on store {}, which is unavailable", lost.store))
}

/// Why an operator would wait for its deadline in vain, if so: a store that it needs is silent, or
/// the replica there has failed. The rules then find another way.
fn in_vain(
    cluster: &Cluster,
    region: &Region,
    operator: &Operator,
    now: Duration,
) -> Option<String> {
    operator.steps.iter().filter_map(Step::gives_work_to).find_map(|store| {
        if matches!(cluster.state(store, now), State::Disconnected | State::Down) {
            return Some(cluster.describe(store, now));
        } else if cluster.silence(store, now) >= cluster.settings.disconnected_after {
            return Some(format!("store {store} is draining and sends no heartbeats"));
        }
        let has_failed = cluster.failed.contains(&region.on(store)?.id);
        has_failed.then(|| format!("the replica on store {store} has failed"))
    })
}
