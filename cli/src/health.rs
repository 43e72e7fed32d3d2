//! The health rules, and the one verdict that `status`, `doctor`, neotui and the web console show.
//!
//! It is [`Level::Healthy`] only if every server answers and is ready, and every slot has a Region
//! with a leader and all its replicas.

mod flow;
pub(crate) mod meta;

use std::collections::{BTreeMap, BTreeSet};

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_inspect::doctor::{self, Severity, of_reads};
use neokv_inspect::online::{DiskReads, Readiness, WriteFlow};
use neokv_inspect::region::uncovered;
use neokv_meta::observe::troubles::name_regions;
use serde::Serialize;

use crate::survey::{Region, SourceKind, Survey};

const CHECK_NETWORK: &str = "check the network between the stores";
const START_STORES: &str = "retry in a few seconds; if this lasts, start the stores that are down";

/// From the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Nothing is wrong.
    #[default]
    Healthy,
    /// All slots are served, but something has failed.
    Degraded,
    /// The data is stale or incomplete.
    Unknown,
    /// The files of a directory are read, not a server.
    Offline,
    /// Some slots are not served.
    Unavailable,
    /// No server answers.
    Unreachable,
}

/// One reason why the source is not healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How bad it is.
    pub level: Level,
    /// What is wrong.
    pub what: String,
    /// What to do.
    pub next: String,
    /// Whether commands fail or data is at risk now. Otherwise it is a warning.
    #[serde(skip)]
    pub is_error: bool,
    /// Measurements that only `doctor` prints, because they change with every poll.
    #[serde(skip)]
    detail: Option<String>,
}

/// What the servers report besides a [`Survey`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Signs {
    /// By store.
    pub stores: BTreeMap<u64, StoreSigns>,
    /// The stores that are drained and empty, and need not run.
    pub retired: BTreeSet<u64>,
    /// The stores whose heartbeats have lately reached the meta servers.
    pub heard: BTreeSet<u64>,
    /// How many voters a Region should have; 0 outside a cluster.
    pub replicas: usize,
    /// Problems of the meta servers, and those that they know of.
    pub of_meta: Vec<Finding>,
}

/// What one store reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoreSigns {
    /// Why it did not answer, if that is known.
    pub failure: Option<String>,
    /// Empty if its release does not tell.
    pub readiness: Readiness,
    /// The peers that do not answer the leaders on it.
    pub silent_peers: Vec<u64>,
    /// Whether it refuses writes for lack of disk space.
    pub is_out_of_space: bool,
    /// Its read pool.
    pub reads: Option<DiskReads>,
    /// Its flow control.
    pub flow: WriteFlow,
}

/// Everything that is wrong.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verdict {
    /// The level of the worst finding.
    pub level: Level,
    /// The worst first.
    pub findings: Vec<Finding>,
    /// What limits the stores although nothing has failed.
    pub notes: Vec<Finding>,
    pub(crate) without_quorum: Vec<u64>,
    pub(crate) without_leader: Vec<u64>,
    #[serde(skip)]
    pub(crate) under_replicated: Vec<u64>,
}

impl Level {
    /// A finding of this level.
    pub fn finding(self, what: impl Into<String>, next: impl Into<String>) -> Finding {
        let is_error = self >= Level::Unavailable;
        Finding { level: self, what: what.into(), next: next.into(), is_error, detail: None }
    }
}

impl From<doctor::Finding> for Finding {
    fn from(found: doctor::Finding) -> Finding {
        let is_error = found.severity == Severity::Error;
        Finding { is_error, ..Level::Degraded.finding(found.what, found.next) }
    }
}

impl Verdict {
    /// The verdict on the whole keyspace.
    pub fn of(survey: &Survey, signs: &Signs) -> Verdict {
        let mut verdict = Verdict::of_servers(survey, signs);
        if verdict.level <= Level::Degraded && is_partial(survey) {
            verdict.add(Level::Unknown.finding("only one server is connected; use --meta", ""));
            verdict.findings.rotate_right(1);
        }
        verdict
    }

    /// The verdict on the servers of the survey, even if they are only a part of a cluster.
    pub(crate) fn of_servers(survey: &Survey, signs: &Signs) -> Verdict {
        let mut verdict = Verdict::default();
        if survey.problem.is_some() && survey.answering().next().is_none() {
            let next = "check the address, the network, and that the servers run";
            verdict.add(Level::Unreachable.finding("no server answers", next));
            return verdict;
        }
        if survey.kind == SourceKind::Files {
            verdict.add(Level::Offline.finding("", ""));
            return verdict;
        }
        // First, because the advice on a store depends on the quorums.
        if !is_partial(survey) {
            verdict.add_quorums(survey, signs);
        }
        verdict.add_stores(survey, signs);
        signs.of_meta.iter().for_each(|finding| verdict.add(finding.clone()));
        if let Some(problem) = &survey.problem {
            let next = "start a majority of the meta servers; the stores may still serve";
            verdict.add(Finding { is_error: true, ..Level::Unknown.finding(problem, next) });
        }
        verdict.add_replicas(survey, signs);
        verdict.findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
        verdict
    }

    /// The findings and notes, as `doctor` lists them.
    pub(crate) fn for_doctor(&self) -> Vec<doctor::Finding> {
        let all = self.findings.iter().chain(&self.notes);
        let listed = all.map(|Finding { level, what, next, is_error, detail }| {
            let severity = match level {
                _ if *is_error => Severity::Error,
                Level::Healthy => Severity::Note,
                _ => Severity::Warning,
            };
            let detail = detail.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
            severity.finding(format!("{what}{detail}"), next)
        });
        listed.collect()
    }

    pub(crate) fn add(&mut self, finding: Finding) {
        self.level = self.level.max(finding.level);
        self.findings.push(finding);
    }

    fn add_regions(&mut self, level: Level, regions: &[u64], what: &str, next: &str) {
        if !regions.is_empty() {
            let verb = if regions.len() == 1 { "has" } else { "have" };
            self.add(level.finding(format!("{} {verb} {what}", name_regions(regions)), next));
        }
    }

    fn add_stores(&mut self, survey: &Survey, signs: &Signs) {
        let nothing = StoreSigns::default();
        for (&id, clients) in survey.stores.iter().filter(|(id, _)| !signs.retired.contains(id)) {
            let own = signs.stores.get(&id).unwrap_or(&nothing);
            let Some(clients) = clients.as_ref().filter(|_| own.failure.is_none()) else {
                self.add_unreachable(id, own.failure.as_deref());
                continue;
            };
            if !clients.restoring.is_empty() {
                let what = format!("store {id} refuses clients during a restore");
                self.add(Level::Unavailable.finding(what, "wait until it ends"));
            }
            let others_serve = survey.kind == SourceKind::Cluster || own.is_rejoining();
            self.add_running(id, own, others_serve);
            self.add_flow(id, &own.flow);
        }
    }

    /// Adds a store that does not answer.
    pub(crate) fn add_unreachable(&mut self, id: u64, why: Option<&str>) {
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        // A drain is a membership change, which needs a quorum.
        let otherwise = match self.without_quorum.is_empty() {
            true => {
                format!("if it is lost for good, add a store and run neoctl store drain {id} -w")
            }
            false => "do not wipe its data directory".to_owned(),
        };
        let next = format!("start it, or repair the network to it; {otherwise}");
        self.add(Level::Degraded.finding(format!("store {id} is unreachable{why}"), next));
    }

    /// Adds what a store reports about its readiness and its disk.
    pub(crate) fn add_running(&mut self, id: u64, own: &StoreSigns, others_serve: bool) {
        let level = if others_serve { Level::Degraded } else { Level::Unavailable };
        for reason in &own.readiness.reasons {
            let next = "see Readiness in docs/monitoring.md";
            self.add(level.finding(format!("store {id} is not ready: {reason}"), next));
        }
        if own.is_out_of_space {
            let what = format!("store {id} is out of disk space");
            self.add(Level::Degraded.finding(what, "free space, or delete keys"));
        }
        let reads = own.reads.and_then(|reads| of_reads("the store", &reads));
        if let Some(slow) = reads.filter(|it| it.severity != Severity::Note) {
            let what = format!("the disk of store {id} does not keep up with reads");
            self.add(Finding { what, detail: Some(slow.what.clone()), ..Finding::from(slow) });
        }
    }

    fn add_quorums(&mut self, survey: &Survey, signs: &Signs) {
        let (mut lost, mut leaderless) = (Vec::new(), Vec::new());
        for (id, region) in &survey.regions {
            // Stale records of the meta servers may lack a store, which was then not asked.
            if voters(region).any(|peer| !survey.stores.contains_key(&peer.store))
                && survey.problem.is_some()
            {
                continue;
            }
            let working = voters(region).filter(|peer| signs.works(region, peer)).count();
            if working * 2 <= voters(region).count() {
                lost.push(*id);
                continue;
            }
            leaderless.extend(region.leader().is_none().then_some(*id));
            self.under_replicated.extend((working < signs.replicas).then_some(*id));
        }
        self.add_regions(
            Level::Unavailable,
            &lost,
            "no quorum",
            &quorum_advice(survey, signs, &lost),
        );
        let next = &format!("an election takes seconds; if this lasts, {CHECK_NETWORK}");
        self.add_regions(Level::Unavailable, &leaderless, "no leader", next);
        (self.without_quorum, self.without_leader) = (lost, leaderless);
        let slots = uncovered_slots(survey);
        if survey.regions.is_empty() {
            let wanted = signs.replicas;
            let next =
                format!("start more stores; the cluster starts serving once {wanted} have joined");
            self.add(Level::Unavailable.finding("the cluster is not serving yet", next));
        } else if slots > 0 {
            self.add(
                Level::Unavailable.finding(format!("{slots} slots have no Region"), START_STORES),
            );
        }
    }

    fn add_replicas(&mut self, survey: &Survey, signs: &Signs) {
        let with = |has: &dyn Fn(&Region) -> bool| -> Vec<u64> {
            survey.regions.iter().filter(|(_, it)| has(it)).map(|(id, _)| *id).collect()
        };
        let stopped = with(&|it| it.replicas.values().any(|replica| !replica.stopped.is_empty()));
        let next = "neoctl region check names the store and the cause";
        self.add_regions(Level::Degraded, &stopped, "a stopped replica", next);
        let cut_off = with(&|region| {
            let mut answering = voters(region).filter(|it| region.replicas.contains_key(&it.store));
            answering.any(|peer| signs.is_cut_off(region, peer))
        });
        let what = "a voter that the leader cannot reach";
        self.add_regions(Level::Degraded, &cut_off, what, CHECK_NETWORK);
        let what = format!("fewer than {} working replicas (under-replicated)", signs.replicas);
        let short = self.under_replicated.clone();
        let next = "stop no other store; neoctl region list shows what the repair waits for";
        self.add_regions(Level::Degraded, &short, &what, next);
    }
}

impl Signs {
    /// Whether the survey may have caught a Region in a leader transfer, a split or a merge.
    pub(crate) fn may_be_changing(&self, survey: &Survey) -> bool {
        let answers = |peer: &&Peer| survey.answering().any(|store| store == peer.store);
        let is_changing = |region: &Region| {
            let could_elect = voters(region).filter(answers).count() * 2 > voters(region).count();
            let all_work = voters(region).filter(answers).all(|peer| self.works(region, peer));
            could_elect && !(all_work && region.leader().is_some())
        };
        survey.regions.values().any(is_changing)
            || (!survey.regions.is_empty() && uncovered_slots(survey) > 0)
    }

    /// In a partition every store may answer a poll, while the leader reaches none of them.
    fn is_cut_off(&self, region: &Region, peer: &Peer) -> bool {
        let leader = region.leader().and_then(|store| self.stores.get(&store));
        leader.is_some_and(|leader| leader.silent_peers.contains(&peer.id))
    }

    fn works(&self, region: &Region, peer: &Peer) -> bool {
        // Trouble that the store does not count yet may be only an election.
        let is_troubled = self.stores.get(&peer.store).is_some_and(|store| {
            let Readiness { reasons, troubled } = &store.readiness;
            !reasons.is_empty() && troubled.contains(&region.descriptor.id)
        });
        let runs = region.replicas.get(&peer.store).is_some_and(|it| it.stopped.is_empty());
        runs && !is_troubled && !self.is_cut_off(region, peer)
    }
}

impl StoreSigns {
    /// Whether the store serves, and is not ready only because the next one must not stop yet.
    fn is_rejoining(&self) -> bool {
        let first = self.readiness.reasons.first().and_then(|line| line.split_once(':'));
        matches!(first, Some(("catching-up" | "replacing", _)))
    }
}

/// What to do about these Regions, which have no quorum.
///
/// A recovery can lose writes, so it is named only for stores without which no majority is left.
fn quorum_advice(survey: &Survey, signs: &Signs, regions: &[u64]) -> String {
    let mut absent = BTreeSet::new();
    for region in regions.iter().filter_map(|id| survey.regions.get(id)) {
        let stores = voters(region).map(|peer| peer.store);
        let silent: Vec<u64> = stores.filter(|id| survey.answering().all(|it| it != *id)).collect();
        if silent.len() * 2 >= voters(region).count() {
            absent.extend(silent);
        }
    }
    let ids: Vec<String> = absent.iter().map(u64::to_string).collect();
    let recover = format!("neoctl recover plan --lost {}", ids.join(","));
    if absent.is_empty() {
        format!("start any store that is down, read the logs of the others, and {CHECK_NETWORK}")
    } else if !absent.is_disjoint(&signs.heard) {
        "start or reconnect their stores; some sent heartbeats seconds ago, so if this lasts, this \
         machine cannot reach their store ports"
            .to_owned()
    } else if absent.is_subset(&signs.retired) {
        // They were declared lost, and must never run again.
        recover
    } else {
        format!("start or reconnect their stores; only if their disks are gone, run {recover}")
    }
}

/// Whether the survey is of one member of a cluster, which cannot tell how the others are.
fn is_partial(survey: &Survey) -> bool {
    let mut peers = survey.regions.values().flat_map(|region| &region.descriptor.peers);
    survey.kind == SourceKind::Server
        && (peers.any(|it| !survey.stores.contains_key(&it.store)) || uncovered_slots(survey) > 0)
}

fn voters(region: &Region) -> impl Iterator<Item = &Peer> {
    region.descriptor.peers.iter().filter(|peer| peer.role != PeerRole::Learner)
}

fn uncovered_slots(survey: &Survey) -> u16 {
    let mut ranges: Vec<_> = survey.regions.values().map(|it| it.descriptor.slots).collect();
    ranges.sort_unstable();
    uncovered(ranges).iter().map(|gap| gap.end - gap.start).sum()
}
