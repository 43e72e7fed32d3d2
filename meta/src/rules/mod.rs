//! The rules: each looks at the cluster and proposes what it would change, with its reason.
//!
//! | rule, most urgent first | what it sees to |
//! | --- | --- |
//! | [`evict`] | stores that shall lead nothing do not |
//! | [`repair`] | every Region has as many voters as are wanted, on stores that are not lost |
//! | [`drain`] | stores that are to be emptied get empty |
//! | [`spread`] | replicas stand as far apart as the labels allow |
//! | [`split`] | no Region is too big, or a bottleneck that others could share |
//! | [`merge`] | neighbours become one where size and load allow |
//! | [`leaders`] | stores lead equally much |
//! | [`balance`] | stores carry equally much, by count, size and writes |
//!
//! A rule is a function of the [`Cluster`] and of the time alone. What it found consists of
//! proposals and of the Regions that it would have liked to change and cannot, each with the
//! reason.
//!
//! # Why they come to rest
//!
//! No rule undoes what a more urgent one did. Repair and drain end when there is nothing lost or
//! leaving. Each proposal of `spread` lowers the overlap of a Region, and `balance` never raises
//! it. Each proposal of `balance` and of `leaders` lowers the sum of the squares of the stores'
//! weights. What `merge` makes is far from what `split` cuts: see [`sizing`].

pub mod asked;
pub mod balance;
pub mod drain;
pub mod evict;
pub mod leaders;
pub mod merge;
pub mod repair;
pub mod sizing;
pub mod split;
pub mod spread;
mod weights;

use std::{collections::BTreeMap, time::Duration};

use neokv_encoding::{epoch::Epoch, raft::Peer};

use crate::{
    cluster::{Cluster, Counted, Region, State},
    operator::{Operator, Step},
    placement::{self, NoStore},
};

/// What a rule would do with one Region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// Region id.
    pub region: u64,
    /// Shape of the Region that the steps are made for.
    pub epoch: Epoch,
    /// What to do, in this order.
    pub steps: Vec<Step>,
    /// Why, as one sentence.
    pub reason: String,
}

impl Proposal {
    /// A proposal for a Region as it is now. The sentence gets the Region as its first words.
    pub(crate) fn new(region: &Region, steps: Vec<Step>, why: &str) -> Proposal {
        let reason = format!("region {}: {why}", region.id());
        Proposal { region: region.id(), epoch: region.descriptor.epoch, steps, reason }
    }

    /// When its operator is given up, if it begins now.
    pub fn deadline(&self, region: &Region, now: Duration) -> Duration {
        now.saturating_add(self.steps.iter().map(|step| step.time(region.bytes)).sum())
    }

    /// The operator that carries it out, or `None` if the Region has another shape by now.
    pub fn begin(&self, region: &Region, deadline: Duration) -> Option<Operator> {
        let fits = region.id() == self.region && region.descriptor.epoch == self.epoch;
        fits.then(|| Operator {
            region: self.region,
            epoch: self.epoch,
            peers: region.descriptor.peers.clone(),
            steps: self.steps.clone(),
            deadline,
            reason: self.reason.clone(),
        })
    }
}

/// What a rule found.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Found {
    /// What it would do, the most urgent first.
    pub proposals: Vec<Proposal>,
    /// Regions that it would change and cannot, and why.
    pub left_out: BTreeMap<u64, String>,
}

impl Found {
    /// Takes the answer for one Region.
    fn add(&mut self, region: u64, answer: Result<Proposal, String>) {
        match answer {
            Ok(proposal) => self.proposals.push(proposal),
            Err(why) => {
                self.left_out.insert(region, why);
            }
        }
    }
}

/// A rule.
pub type Rule = fn(&Cluster, Duration) -> Found;

/// All rules by name and with what they see to, the most urgent first.
pub const ALL: &[(&str, Rule, &str)] = &[
    ("evict", evict::propose, "moves leaders off stores that must not lead"),
    (
        "repair",
        repair::propose,
        "replaces lost replicas and maintains the configured replica count",
    ),
    ("drain", drain::propose, "moves replicas off draining stores"),
    ("spread", spread::propose, "spreads replicas across failure domains by label"),
    ("split", split::propose, "splits Regions that are too large or too hot"),
    ("merge", merge::propose, "merges adjacent Regions if size and load allow"),
    ("leaders", leaders::propose, "balances leaders by count and load"),
    ("balance", balance::propose, "balances replicas by count, size and write load"),
];

/// Whether a store is up, and has not missed its last heartbeats.
fn is_responsive(cluster: &Counted<'_>, store: u64, now: Duration) -> bool {
    cluster.state(store, now) == State::Up && !cluster.is_suspect(store, now)
}

/// The stores that balancing may use.
fn up(cluster: &Counted<'_>, now: Duration) -> Vec<u64> {
    let ids = cluster.stores.keys().copied();
    ids.filter(|id| is_responsive(cluster, *id, now)).collect()
}

/// Whether the replica on a store could lead its Region, whatever people wish of the store.
fn can_lead(cluster: &Counted<'_>, region: &Region, store: u64, now: Duration) -> bool {
    let ready = region.voters().any(|peer| peer.store == store && region.has_caught_up(peer));
    ready && is_responsive(cluster, store, now)
}

/// Whether a store may lead a Region that it has a replica of.
fn may_lead(cluster: &Counted<'_>, region: &Region, store: u64, now: Duration) -> bool {
    let willing = cluster.stores.get(&store).is_some_and(|store| !store.evict_leaders);
    willing && can_lead(cluster, region, store, now)
}

/// The store with the fewest leaders that may lead the Region in place of `from`.
fn next_leader(cluster: &Counted<'_>, region: &Region, from: u64, now: Duration) -> Option<u64> {
    let others = region.stores().filter(|store| *store != from);
    let fit = others.filter(|store| may_lead(cluster, region, *store, now));
    fit.min_by_key(|store| (cluster.leaders_on(*store), *store))
}

/// The store that leads the Region when the replica on `from` goes: a replica that has to go
/// matters more than a store that shall not lead.
fn successor(cluster: &Counted<'_>, region: &Region, from: u64, now: Duration) -> Option<u64> {
    let others = region.stores().filter(|store| *store != from);
    let able = others.filter(|store| can_lead(cluster, region, *store, now)).min();
    next_leader(cluster, region, from, now).or(able)
}

/// The steps that remove a replica whose Region has enough others. A leader hands over first.
///
/// # Errors
/// It leads and nobody can take over.
fn remove(
    cluster: &Counted<'_>,
    region: &Region,
    peer: &Peer,
    now: Duration,
) -> Result<Vec<Step>, String> {
    let remove = Step::Remove { peer: peer.id, store: peer.store };
    if region.leader != Some(peer.id) {
        return Ok(vec![remove]);
    }
    match successor(cluster, region, peer.store, now) {
        Some(store) => Ok(vec![Step::TransferLeader { store }, remove]),
        None => Err(format!(
            "store {} is the leader and no other replica can become leader",
            peer.store
        )),
    }
}

/// The steps that put a voter on `store` in place of `peer`.
fn replace(
    cluster: &Counted<'_>,
    region: &Region,
    peer: &Peer,
    store: u64,
    now: Duration,
) -> Vec<Step> {
    let mut steps = Vec::new();
    if region.on(store).is_none() {
        steps.push(Step::AddLearner { store });
    }
    let promote = Step::Promote { store };
    // A voter that is behind, draining or suspect will do as well: the transfer waits until it can
    // lead. To promote first would put two of four voters into one zone.
    let others = region.voters().filter(|it| it.id != peer.id);
    let rank =
        |it: &&Peer| (cluster.is_suspect(it.store, now), !region.has_caught_up(it), it.store);
    let present = others.min_by_key(rank).map(|it| it.store);
    let next = || successor(cluster, region, peer.store, now).or(present);
    match (region.leader == Some(peer.id)).then(next) {
        None => steps.push(promote),
        Some(Some(store)) => steps.extend([Step::TransferLeader { store }, promote]),
        // Only the new replica can take over, so it votes first.
        Some(None) => steps.extend([promote, Step::TransferLeader { store }]),
    }
    steps.push(Step::Remove { peer: peer.id, store: peer.store });
    steps
}

/// The store for a replica in place of the one on `leaving`, and why in words: the store of a
/// learner that is left over, unless a new one would stand further apart from the voters.
fn destination(
    cluster: &Counted<'_>,
    region: &Region,
    leaving: Option<u64>,
    now: Duration,
) -> Result<(u64, String), NoStore> {
    let staying: Vec<u64> =
        region.voters().map(|peer| peer.store).filter(|store| Some(*store) != leaving).collect();
    let overlap = |store| placement::overlap_with(cluster, store, &staying);
    let choice = placement::place(cluster, region, leaving, now);
    let learners = region.learners().map(|peer| peer.store);
    let learner =
        learners.filter(|it| is_responsive(cluster, *it, now)).min_by_key(|it| overlap(*it));
    let is_as_good =
        |store: &u64| !choice.as_ref().is_ok_and(|new| overlap(new.store) < overlap(*store));
    match learner.filter(is_as_good) {
        Some(store) => Ok((store, format!("store {store}, which already has a learner"))),
        None => choice.map(|new| (new.store, format!("store {}, {}", new.store, new.reason))),
    }
}

/// Regions that are as repair leaves them: other rules touch no others.
fn sound<'a>(cluster: &'a Counted<'_>, now: Duration) -> impl Iterator<Item = &'a Region> {
    cluster.regions.values().filter(move |region| is_sound(cluster, region, now))
}

fn is_sound(cluster: &Counted<'_>, region: &Region, now: Duration) -> bool {
    cluster.why_not(region, now).is_none()
        && region.learners().next().is_none()
        && region.voters().count() == cluster.settings.replicas
        && region.voters().all(|peer| region.has_caught_up(peer))
        && region.stores().all(|store| !cluster.state(store, now).is_lost())
}
