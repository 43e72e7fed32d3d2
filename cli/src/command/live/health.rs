//! `status` and `store wait`.
//!
//! The meta servers only say which stores there are. Their picture of a store is as old as its last
//! heartbeat, which may come from a process that has since exited, so each store is asked itself.

pub(crate) mod status;
pub(crate) mod wait;

use std::collections::BTreeMap;

use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_inspect::online::{Readiness, Session, StoreStatus};
use neokv_meta::api::{DescribeReply, DescribedStore};
use neokv_meta::observe::troubles::name_regions;

use super::findings;
use crate::error::CliError;
use crate::target::Target;

/// What a running server says of itself.
#[derive(Clone, Debug, Default)]
struct Report {
    status: StoreStatus,
    /// `None` if its release does not tell.
    readiness: Option<Readiness>,
    /// The peers that do not answer the leaders on it.
    silent_peers: Vec<u64>,
}

impl Report {
    fn ask(session: &Session) -> Result<Report, CliError> {
        let (status, _) = session.status(u64::MAX)?;
        let silent_peers = session.metrics(false)?.map(|it| it.silent_peers).unwrap_or_default();
        Ok(Report { status, readiness: session.readiness()?, silent_peers })
    }

    fn is_out_of_space(&self) -> bool {
        self.status.disk.is_some_and(|disk| disk.low || disk.full)
    }

    /// Whether the store serves, and is not ready only because the next one must not stop yet.
    fn is_rejoining(&self) -> bool {
        let first = self.reasons().first().and_then(|line| line.split_once(':'));
        matches!(first, Some(("catching-up" | "replacing", _)))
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
        if store.silent_ms >= findings::SILENT_MS {
            found.push(format!("store {id} runs, but the meta servers do not hear from it"));
        }
        found.extend(report.is_out_of_space().then(|| format!("store {id} is out of disk space")));
        found.extend(findings::of_health(store).map(|finding| finding.what));
    }
    found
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
