//! `store wait`: returns once any one store can stop without costing a Region its quorum, and
//! every drain has ended.
//!
//! Under writes a follower is never level with its leader. So the stores are asked in rounds, and a
//! voter has caught up if it has applied what its leader had committed one round earlier.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SLOTS;
use neokv_inspect::online::ReplicaStatus;
use neokv_meta::decide::regions::owners;
use serde::Serialize;

use super::{RegionProblems, Report, Reports};
use crate::args::Globals;
use crate::code::Exit;
use crate::command::live;
use crate::environment::Environment;
use crate::error::CliError;
use crate::model::ClusterModel;
use crate::output::table::Page;
use crate::output::{Answer, print};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a store must have run. For the first two seconds it refuses votes, and leaders may
/// still remember answers of its previous process.
const MIN_UPTIME_US: u64 = 3_000_000;

/// The answer of `store wait`.
#[derive(Debug, Serialize)]
struct Waited {
    /// Whether every store is ready and caught up.
    is_safe: bool,
    /// How many voters each Region should have.
    replicas: usize,
    /// What was still in the way when the time was up.
    obstacles: Vec<String>,
}

pub(crate) fn run(
    args: &Globals,
    max_wait: Duration,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (cluster, began) = (live::open(args)?, Instant::now());
    let mut before: Option<Reports> = None;
    let (known, obstacles) = loop {
        let is_first = before.is_none();
        let (known, obstacles) = match cluster.model() {
            Ok(known) => {
                let now = super::ask_members(&args.target, &known);
                let (wanted, earlier) = (known.wanted_replicas(), before.as_ref());
                let mut found = obstacles(wanted, earlier.unwrap_or(&Reports::new()), &now);
                found.extend(super::heartbeat_problems(&known, &now));
                found.extend(drains(&known));
                before = Some(now);
                (Some(known), found)
            }
            Err(error) if matches!(error.code().exit, Exit::Usage | Exit::Refused) => {
                return Err(error);
            }
            Err(error) => {
                before = Some(Reports::new());
                (None, vec![format!("{error}: {}", error.why())])
            }
        };
        // The first round only sets the marks, so it is never the last.
        match obstacles.first() {
            Some(first) if is_first || began.elapsed() < max_wait => environment.progress(first),
            _ => break (known, obstacles),
        }
        std::thread::sleep(INTERVAL);
    };
    environment.progress("");
    let replicas = known.as_ref().map_or(0, |known| known.wanted_replicas());
    let waited = Waited { is_safe: obstacles.is_empty(), replicas, obstacles };
    // The answer is about the end of the wait.
    let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    environment.now_ms = environment.now_ms.saturating_add(waited_ms);
    let header = live::header(&cluster, known.as_ref(), environment);
    let exit = print(&waited, Some(&header), &args.output, environment)?;
    Ok(if waited.is_safe { exit } else { Exit::NoAnswer })
}

/// A sentence for each store that is being drained.
fn drains(known: &ClusterModel) -> impl Iterator<Item = String> {
    known.members().filter(|store| store.record.drain).map(|store| {
        format!("store {} is being drained; replicas left: {}", store.id, store.report.replicas)
    })
}

/// Why no store should be stopped yet, from the reports of two rounds.
fn obstacles(wanted: usize, before: &Reports, now: &Reports) -> Vec<String> {
    let mut found = super::store_problems(now);
    for (id, Report { status, flow, .. }) in answered(now) {
        // Another store may have the only complete copy of these indexes.
        if flow.backfill_percent_left > 0 {
            found.push(format!("store {id} is backfilling search indexes"));
        }
        let earlier = before.get(&id).and_then(|report| report.as_ref().ok());
        let is_same_run = earlier.is_some_and(|it| it.status.started_us == status.started_us);
        if !is_same_run || status.now_us.abs_diff(status.started_us) < MIN_UPTIME_US {
            found.push(format!("store {id} has only just started to answer"));
        }
    }
    // The Regions would only repeat what is wrong with the stores.
    if !found.is_empty() {
        return found;
    }
    let (leaders, marks) = (leaders(now), leaders(before));
    let descriptors: Vec<_> = leaders.values().map(|it| it.descriptor.clone()).collect();
    let (owners, mut problems) = (owners(&descriptors), RegionProblems::default());
    let led: u16 = owners.iter().map(|(slots, _)| slots.len()).sum();
    found.extend((led < SLOTS).then(|| format!("slots without a leader: {}", SLOTS - led)));
    let is_owner = |id: &u64| owners.iter().any(|(_, region)| region.id == *id);
    for (id, leader) in leaders.iter().filter(|(id, _)| is_owner(id)) {
        let mark = marks.get(id).map(|earlier| earlier.replica.committed);
        if let Some(what) = region_obstacle(wanted, leader, mark, now) {
            problems.add(*id, what);
        }
    }
    found.into_iter().chain(problems.sentences()).collect()
}

/// What keeps a Region from sparing any one voter. `mark` is its commit index one round ago.
fn region_obstacle(
    wanted: usize,
    leader: &Leader<'_>,
    mark: Option<u64>,
    now: &Reports,
) -> Option<String> {
    let (region, voters) = (&leader.descriptor, super::voters(&leader.descriptor).count());
    let Some(mark) = mark else { return Some("the leader is new".into()) };
    if region.state == RegionState::Merging {
        return Some("a merge is in progress".into());
    } else if voters < wanted {
        return Some(format!("under-replicated: {voters} of {wanted} voters"));
    }
    let is_caught_up = |store: u64, peer: u64| {
        let Some(Ok(Report { status, readiness, .. })) = now.get(&store) else { return false };
        let is_current = |it: &ReplicaStatus| it.term == leader.replica.term && it.applied >= mark;
        let mut replicas = status.replicas.iter().filter(|it| it.stopped.is_empty());
        replicas.any(|it| (it.region, it.peer) == (region.id, peer) && is_current(it))
            && readiness.as_ref().is_none_or(|it| !it.troubled.contains(&region.id))
            && !leader.silent_peers.contains(&peer)
    };
    let (store, _) = super::voters(region).find(|(store, peer)| !is_caught_up(*store, *peer))?;
    Some(format!("the replica on store {store} has not caught up"))
}

/// The leader of a Region, in its own words.
struct Leader<'r> {
    descriptor: Descriptor,
    replica: &'r ReplicaStatus,
    silent_peers: &'r [u64],
}

/// By Region: the leader of the highest term.
fn leaders(reports: &Reports) -> BTreeMap<u64, Leader<'_>> {
    let mut found = BTreeMap::<u64, Leader<'_>>::new();
    for (_, Report { status, silent_peers, .. }) in answered(reports) {
        for replica in status.replicas.iter().filter(|replica| replica.role == "leader") {
            let Ok(descriptor) = Descriptor::decode(&replica.descriptor) else { continue };
            if found.get(&replica.region).is_none_or(|other| other.replica.term < replica.term) {
                found.insert(replica.region, Leader { descriptor, replica, silent_peers });
            }
        }
    }
    found
}

fn answered(reports: &Reports) -> impl Iterator<Item = (u64, &Report)> {
    reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)))
}

impl Answer for Waited {
    const SCHEMA: &'static str = "cluster-store-wait";

    fn page(&self, page: &mut Page) {
        if !self.is_safe {
            page.text("Timed out. Do not restart another store yet.");
            return self.obstacles.iter().for_each(|obstacle| page.problem(obstacle));
        }
        page.text("Every store is ready, and every replica has caught up.");
    }

    fn notes(&self) -> Vec<String> {
        let note =
            "With fewer than 3 replicas, a store's Regions are unavailable while it restarts.";
        Vec::from_iter((self.is_safe && self.replicas < 3).then(|| note.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::{Peer, PeerRole};
    use neokv_encoding::region::Epoch;
    use neokv_encoding::slot::SlotRange;
    use neokv_inspect::online::{Readiness, StoreStatus};

    use super::*;

    /// Three stores with one Region, which store 1 leads and has committed up to `index`.
    fn round(index: u64) -> Reports {
        let peers = (1..=3).map(|store| Peer { id: 10 + store, store, role: PeerRole::Voter });
        let (slots, epoch, state) = (SlotRange::ALL, Epoch::default(), RegionState::Normal);
        let descriptor = Descriptor { id: 4, slots, epoch, peers: peers.collect(), state };
        let report = |store| {
            let mut replica = ReplicaStatus::default();
            (replica.region, replica.peer, replica.term) = (4, 10 + store, 2);
            replica.descriptor = descriptor.encode().into();
            replica.role = if store == 1 { "leader" } else { "follower" }.into();
            (replica.committed, replica.applied) = (index, index - 10);
            let mut status = StoreStatus::default();
            (status.now_us, status.replicas) = (60_000_000, vec![replica]);
            Report { status, readiness: Some(Readiness::default()), ..Report::default() }
        };
        (1..=3).map(|store| (store, Ok(report(store)))).collect()
    }

    /// The obstacles after a change of one store's second report.
    fn after(store: u64, change: impl FnOnce(&mut Report)) -> Vec<String> {
        let mut now = round(200);
        change(now.get_mut(&store).unwrap().as_mut().unwrap());
        obstacles(3, &round(100), &now)
    }

    #[test]
    fn every_voter_must_hold_what_was_committed_a_round_ago() {
        assert_eq!(after(3, |_| {}), [""; 0]);
        assert_eq!(after(3, |it| it.readiness = None), [""; 0], "an older release");
        let behind = ["Region 4: the replica on store 3 has not caught up"];
        assert_eq!(after(3, |it| it.status.replicas[0].applied = 99), behind);
        assert_eq!(after(3, |it| it.status.replicas[0].term = 1), behind);
        assert_eq!(after(3, |it| it.status.replicas[0].stopped = "corrupt".into()), behind);
        assert_eq!(after(3, |it| it.status.replicas.clear()), behind);
        assert_eq!(after(3, |it| it.readiness.as_mut().unwrap().troubled = vec![4]), behind);
        assert_eq!(after(1, |it| it.silent_peers = vec![13]), behind);
        let leaderless = after(1, |it| it.status.replicas[0].role = "candidate".into());
        assert_eq!(leaderless, ["slots without a leader: 16384"]);
        let short = obstacles(5, &round(100), &round(200));
        assert_eq!(short, ["Region 4: under-replicated: 3 of 5 voters"]);
    }

    #[test]
    fn a_store_that_stops_or_has_just_started_is_waited_for() {
        let new = ["store 3 has only just started to answer"];
        assert_eq!(after(3, |it| it.status.started_us = 1), new);
        assert_eq!(after(3, |it| it.status.now_us = MIN_UPTIME_US - 1), new);
        let stopping = after(3, |it| it.readiness.as_mut().unwrap().reasons = vec!["why".into()]);
        assert_eq!(stopping, ["store 3 is not ready: why"]);
    }
}
