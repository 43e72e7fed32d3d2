//! `status` and `store wait`.
//!
//! The meta servers only say which stores there are. Their picture of a store is as old as its last
//! heartbeat, which may come from a process that has since exited, so each store is asked itself.

pub(crate) mod status;
pub(crate) mod wait;

use std::collections::BTreeMap;

use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_inspect::online::{DiskReads, Readiness, Session, StoreStatus};
use neokv_meta::api::{DescribeReply, DescribedStore, StatusReply};
use neokv_meta::observe::troubles::name_regions;
use neokv_meta::registry::MetaError;

use super::findings;
use crate::error::CliError;
use crate::health::{Finding, Level, Signs, StoreSigns};
use crate::survey::Survey;
use crate::target::Target;

/// What a running server says of itself.
#[derive(Clone, Debug, Default)]
struct Report {
    status: StoreStatus,
    /// `None` if its release does not tell.
    readiness: Option<Readiness>,
    /// The peers that do not answer the leaders on it.
    silent_peers: Vec<u64>,
    reads: Option<DiskReads>,
}

impl Report {
    fn ask(session: &Session) -> Result<Report, CliError> {
        let (status, _) = session.status(u64::MAX)?;
        let (metrics, reads) = session.metrics_and_reads(false)?;
        let silent_peers = metrics.map(|it| it.silent_peers).unwrap_or_default();
        Ok(Report { status, readiness: session.readiness()?, silent_peers, reads })
    }

    fn is_out_of_space(&self) -> bool {
        self.status.disk.is_some_and(|disk| disk.low || disk.full)
    }

    fn signs(&self) -> StoreSigns {
        StoreSigns {
            failure: None,
            readiness: self.readiness.clone().unwrap_or_default(),
            silent_peers: self.silent_peers.clone(),
            is_out_of_space: self.is_out_of_space(),
            reads: self.reads,
        }
    }

    /// Why the server is not ready, as the lines of its `/readyz`.
    fn reasons(&self) -> &[String] {
        self.readiness.as_ref().map_or(&[], |readiness| &readiness.reasons)
    }
}

/// By store: its report, or why there is none.
type Reports = BTreeMap<u64, Result<Report, String>>;

/// The stores that are meant to run: not those that have left, or are drained and empty.
fn members(known: &DescribeReply) -> impl Iterator<Item = &DescribedStore> {
    known.stores.iter().filter(|store| {
        store.store.as_ref().is_some_and(|it| !(it.left || it.drain && store.replicas == 0))
    })
}

/// Asks all members at once.
fn ask_members(target: &Target, known: &DescribeReply) -> Reports {
    let ask = &|id| Report::ask(&target.session_with(known, id)?);
    std::thread::scope(|scope| {
        let threads = members(known).map(|store| (store.id, scope.spawn(move || ask(store.id))));
        let answers = threads.collect::<Vec<_>>().into_iter().map(|(id, thread)| {
            let answer = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            (id, answer.map_err(|error| error.why()))
        });
        answers.collect()
    })
}

/// A sentence for each store that does not answer, and for each reason of one that is not ready.
fn store_problems(reports: &Reports) -> Vec<String> {
    let of_store = |(id, report): (&u64, &Result<Report, String>)| match report {
        Err(why) => vec![format!("store {id} is unreachable: {why}")],
        Ok(it) => {
            it.reasons().iter().map(|why| format!("store {id} is not ready: {why}")).collect()
        }
    };
    reports.iter().flat_map(of_store).collect()
}

/// A sentence for each store that runs, but cannot be relied on to take writes or to lead.
fn impairments(known: &DescribeReply, reports: &Reports) -> Vec<String> {
    let mut found = Vec::new();
    for store in members(known) {
        let (id, Some(Ok(report))) = (store.id, reports.get(&store.id)) else { continue };
        found.extend(seen_by_meta(store).map(|finding| finding.what));
        found.extend(report.is_out_of_space().then(|| format!("store {id} is out of disk space")));
    }
    found
}

/// What the meta servers hold against a store that runs.
fn seen_by_meta(store: &DescribedStore) -> impl Iterator<Item = Finding> {
    let unheard = (store.silent_ms >= findings::SILENT_MS).then(|| {
        let what = format!("store {} runs, but the meta servers do not hear from it", store.id);
        Level::Degraded.finding(what, "check its network and its cluster secret")
    });
    unheard.into_iter().chain(findings::of_health(store).map(Finding::from))
}

/// The address and the answer of each meta server.
type MetaServers = [(String, Result<StatusReply, MetaError>)];

impl Signs {
    /// What the meta servers have told this survey of the target, and say of themselves.
    pub fn of_cluster(target: &Target, survey: &Survey, meta_servers: &MetaServers) -> Signs {
        Signs::of_records(&target.surveyed().unwrap_or_default(), survey, meta_servers)
    }

    fn of_records(known: &DescribeReply, survey: &Survey, meta_servers: &MetaServers) -> Signs {
        let mut signs = Signs { replicas: wanted_replicas(known), ..Signs::default() };
        signs.retired = known.stores.iter().map(|store| store.id).collect();
        for store in members(known) {
            signs.retired.remove(&store.id);
        }
        signs.of_meta.extend(findings::of_servers(meta_servers).into_iter().map(Finding::from));
        // Without a quorum, the records may be stale.
        if survey.problem.is_some() {
            return signs;
        }
        let running = members(known).filter(|it| survey.answering().any(|id| id == it.id));
        signs.of_meta.extend(running.flat_map(seen_by_meta));
        if let Some(restore) = known.cluster.as_ref().and_then(|it| it.restore.as_ref()) {
            let what = format!("backup {} is being restored", restore.backup);
            signs.of_meta.push(Level::Unavailable.finding(what, "wait until it ends"));
        }
        signs
    }
}

/// How many voters each Region should have.
fn wanted_replicas(known: &DescribeReply) -> usize {
    known.cluster.as_ref().map_or(0, |cluster| cluster.replicas as usize)
}

/// The stores of a Region's voters, each with its peer.
fn voters(region: &Descriptor) -> impl Iterator<Item = (u64, u64)> {
    let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    voters.map(|peer| (peer.store, peer.id))
}

/// Problems of Regions. One store troubles many Regions alike, which is one sentence.
#[derive(Default)]
struct RegionProblems(BTreeMap<String, Vec<u64>>);

impl RegionProblems {
    fn add(&mut self, region: u64, what: impl Into<String>) {
        self.0.entry(what.into()).or_default().push(region);
    }

    fn sentences(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(what, regions)| format!("{}: {what}", name_regions(&regions)))
    }
}
