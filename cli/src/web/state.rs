//! Stores, Regions, operators and load at one moment: what the Cluster view draws.

use std::collections::BTreeMap;

use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::online::{Metrics, ReplicaStatus, Session};
use neokv_inspect::server::Server;
use neokv_meta::decide::operators::read_step;
use serde::Serialize;

use super::controls;
use crate::cluster::Cluster;
use crate::concurrent::Calls;
use crate::environment::now_ms;
use crate::error::CliError;
use crate::health::{Signs, StoreSigns, Verdict};
use crate::load::{Commands, Counted, Load};
use crate::model::{self, ClusterModel};
use crate::output::json::{EpochView, Number};
use crate::output::region::{PeerView, SlotsView};
use crate::survey::{self, SourceKind, Survey, Surveyor};
use crate::target::Target;
use crate::timings::{self, Timings};

/// Slots per bucket of the heat map.
const BUCKET_SLOTS: u16 = 64;

/// Number of ended operators that are kept.
const ENDED_OPERATORS: usize = 100;

/// A rate over a longer time than this is not the current load.
const MAX_LOAD_INTERVAL_MS: u64 = 15_000;

/// The answer of `/api/state`.
#[derive(Serialize)]
pub(super) struct State {
    at_ms: u64,
    source: String,
    kind: &'static str,
    pub(super) writable: bool,
    health: Verdict,
    /// Whether a server runs on the directory, although `--offline` reads its files.
    is_running: bool,
    stores: Vec<Store>,
    /// In slot order.
    regions: Vec<Region>,
    operators: Vec<Operator>,
    load: Option<Buckets>,
    pub(super) playground: Option<controls::Status>,
}

#[derive(Serialize)]
struct Store {
    id: Number,
    reachable: bool,
    /// As the meta servers see it.
    state: Option<String>,
    /// Whether it is to hold no replicas.
    drain: bool,
    address: String,
    labels: BTreeMap<String, String>,
    timings: Option<Timings>,
}

#[derive(Serialize)]
struct Region {
    id: Number,
    slots: SlotsView,
    epoch: EpochView,
    /// The store of the leader.
    leader: Option<Number>,
    term: Number,
    /// How the last leader was elected.
    why: Option<String>,
    waiting: Option<String>,
    bytes: Option<Number>,
    keys: Option<Number>,
    reads: u64,
    writes: u64,
    peers: Vec<Peer>,
}

#[derive(Serialize)]
struct Peer {
    #[serde(flatten)]
    peer: PeerView,
    /// Null if its store does not answer.
    status: Option<Replica>,
}

#[derive(Serialize)]
struct Replica {
    role: String,
    term: Number,
    purged: Number,
    applied: Number,
    committed: Number,
    last: Number,
}

#[derive(Clone, Serialize)]
struct Operator {
    region: Number,
    steps: Vec<String>,
    reason: String,
    /// The first poll that saw it.
    seen_ms: u64,
    /// The first poll that no longer did.
    ended_ms: Option<u64>,
}

/// Commands per second, by bucket of slots.
#[derive(Serialize)]
struct Buckets {
    reads: Vec<u64>,
    writes: Vec<u64>,
}

/// Polls one source, and keeps its sessions in between.
pub(super) struct Poller {
    target: Target,
    surveyor: Surveyor,
    cluster: Option<Cluster>,
    calls: Calls<Counters>,
    /// By store, as of the last poll.
    metrics: BTreeMap<u64, Metrics>,
    /// The last counters, and when they were read.
    counted: Option<(u64, Load)>,
    /// The meta servers forget an operator when it ends.
    operators: Vec<Operator>,
}

impl Poller {
    pub(super) fn new(target: &Target) -> Result<Poller, CliError> {
        let mut surveyor = Surveyor::new(target)?;
        surveyor.keep_live();
        let cluster = target.asks_cluster()?.then(|| target.open_cluster()).transpose()?;
        Ok(Poller {
            target: target.clone(),
            surveyor,
            cluster,
            calls: Calls::default(),
            metrics: BTreeMap::new(),
            counted: None,
            operators: Vec::new(),
        })
    }

    /// Asks every server. The state is that of a read-only console without a playground.
    pub(super) fn poll(&mut self) -> Result<(Survey, State), CliError> {
        // Concurrently, because a server that hangs takes the whole timeout.
        let (survey, meta_servers) = std::thread::scope(|scope| {
            let meta = self.cluster.as_mut().map(|it| scope.spawn(move || it.all_statuses()));
            (self.surveyor.survey(now_ms()), meta.and_then(|thread| thread.join().ok()))
        });
        let survey = survey?;
        if self.surveyor.is_silent(&survey) {
            let why = "the server runs, but does not answer".to_owned();
            return Err(CliError::Redis { address: self.target.place(), why });
        }
        let known = self.target.surveyed().unwrap_or_default();
        self.note_operators(&known, survey.at_ms);
        let mut signs = Signs::of_cluster(&self.target, &survey, &meta_servers.unwrap_or_default());
        let before = std::mem::take(&mut self.metrics);
        let load = self.measure(&survey, &mut signs);
        let (timings, _) = timings::between(&before, &self.metrics);
        let regions = survey.regions.iter();
        let mut regions: Vec<Region> =
            regions.map(|(id, it)| region(it, known.regions.get(id), load.as_ref())).collect();
        regions.sort_by_key(|region| region.slots.start);
        let state = State {
            at_ms: survey.at_ms,
            source: survey.asked.clone(),
            kind: match survey.kind {
                SourceKind::Files => "directory",
                SourceKind::Server => "server",
                SourceKind::Cluster => "cluster",
            },
            writable: false,
            health: Verdict::of(&survey, &signs),
            is_running: self.target.offline && Server::on(&self.target.dir).running,
            stores: stores(&survey, &known, &timings),
            regions,
            operators: self.operators.clone(),
            load: load.as_ref().map(buckets),
            playground: None,
        };
        Ok((survey, state))
    }

    /// Asks the stores for their counters. Returns the load since the last poll, if that is recent.
    fn measure(&mut self, survey: &Survey, signs: &mut Signs) -> Option<Load> {
        if survey.kind == SourceKind::Files {
            return None;
        }
        for store in survey.answering() {
            signs.stores.entry(store).or_default().failure = Some("it stopped answering".into());
        }
        let mut counts = BTreeMap::new();
        for Counters { store, counted, metrics, signs: own } in
            self.surveyor.ask_again(&mut self.calls, counters)
        {
            counts.insert(store, counted);
            self.metrics.insert(store, metrics);
            signs.stores.insert(store, own);
        }
        let mut load = Load::new(counts);
        let (at_ms, earlier) = self.counted.replace((survey.at_ms, load.clone()))?;
        load.since(&earlier);
        (survey.at_ms.saturating_sub(at_ms) <= MAX_LOAD_INTERVAL_MS).then_some(load)
    }

    fn note_operators(&mut self, known: &ClusterModel, at_ms: u64) {
        let mut running = known.operators.clone();
        for operator in self.operators.iter_mut().filter(|it| it.ended_ms.is_none()) {
            let region = operator.region.0;
            match running.get(&region).is_some_and(|it| it.reason == operator.reason) {
                true => drop(running.remove(&region)),
                false => operator.ended_ms = Some(at_ms),
            }
        }
        self.operators.extend(running.into_iter().map(|(region, operator)| Operator {
            region: Number(region),
            steps: operator.steps.iter().filter_map(read_step).map(|it| it.to_string()).collect(),
            reason: operator.reason,
            seen_ms: at_ms,
            ended_ms: None,
        }));
        let ended = self.operators.iter().filter(|it| it.ended_ms.is_some()).count();
        let mut excess = ENDED_OPERATORS..ended;
        self.operators.retain(|it| it.ended_ms.is_none() || excess.next().is_none());
    }
}

/// What one store has counted and measured.
struct Counters {
    store: u64,
    counted: Counted,
    metrics: Metrics,
    signs: StoreSigns,
}

fn counters(session: &Session) -> Option<Counters> {
    let (status, counts) = session.slot_counts().ok()?;
    let (metrics, reads, flow) = session.metrics_and_load(false).ok()?;
    let metrics = metrics.unwrap_or_default();
    let signs = StoreSigns {
        failure: None,
        readiness: session.readiness().ok()?.unwrap_or_default(),
        silent_peers: metrics.silent_peers.clone(),
        is_out_of_space: status.disk.is_some_and(|disk| disk.low || disk.full),
        reads,
        flow,
    };
    let counted = Counted { since_us: status.started_us, until_us: status.now_us, counts };
    Some(Counters { store: status.store, counted, metrics, signs })
}

fn stores(survey: &Survey, known: &ClusterModel, timings: &BTreeMap<u64, Timings>) -> Vec<Store> {
    let stores = survey.stores.iter().map(|(&id, clients)| {
        let store = known.stores.get(&id);
        let address = store.map(|it| &it.record.client_address);
        Store {
            id: Number(id),
            timings: timings.get(&id).copied(),
            reachable: clients.is_some(),
            state: store.map(|it| it.report.state.clone()),
            drain: store.is_some_and(|it| it.record.drain),
            address: address
                .or(clients.as_ref().map(|it| &it.address))
                .cloned()
                .unwrap_or_default(),
            labels: store.map(model::Store::labels).unwrap_or_default(),
        }
    });
    stores.collect()
}

fn region(region: &survey::Region, known: Option<&model::Region>, load: Option<&Load>) -> Region {
    let descriptor = &region.descriptor;
    let usage = known.and_then(|it| it.report.usage);
    let rate = |commands| load.map_or(0, |load| load.per_second(descriptor.slots, commands));
    let peers = descriptor.peers.iter().map(|peer| Peer {
        peer: peer.into(),
        status: region.replicas.get(&peer.store).map(replica),
    });
    Region {
        id: Number(descriptor.id),
        slots: descriptor.slots.into(),
        epoch: descriptor.epoch.into(),
        leader: region.leader().map(Number),
        term: Number(region.most(|it| it.term)),
        why: region.timeline.why(u64::MAX),
        waiting: known.map(|it| it.report.waiting.clone()).filter(|why| !why.is_empty()),
        bytes: usage.map(|it| Number(it.size)),
        keys: usage.map(|it| Number(it.keys)),
        reads: rate(Commands::Reads),
        writes: rate(Commands::Writes),
        peers: peers.collect(),
    }
}

fn replica(status: &ReplicaStatus) -> Replica {
    Replica {
        role: status.role.clone(),
        term: Number(status.term),
        purged: Number(status.purged),
        applied: Number(status.applied),
        committed: Number(status.committed),
        last: Number(status.last),
    }
}

fn buckets(load: &Load) -> Buckets {
    let rates = |commands| {
        let starts = (0..SLOTS).step_by(BUCKET_SLOTS.into());
        let buckets = starts.map(|start| SlotRange { start, end: start + BUCKET_SLOTS });
        buckets.map(|slots| load.per_second(slots, commands)).collect()
    };
    Buckets { reads: rates(Commands::Reads), writes: rates(Commands::Writes) }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::proto;
    use neokv_meta::api::{DescribeReply, DescribedOperator};

    use super::*;

    #[test]
    fn the_reasons_of_the_last_operators_outlive_them() {
        let mut poller = Poller::new(&Target::of_dir("unused".into())).unwrap();
        let running = |region, reason: String| DescribedOperator {
            region,
            operator: Some(proto::Operator { reason, ..Default::default() }),
        };
        // One operator of Region 4 runs throughout, and Region 8 has a new one every second poll.
        for at_ms in 0..300 {
            let operators = vec![running(4, "slow".into()), running(8, format!("{}", at_ms / 2))];
            poller.note_operators(&DescribeReply { operators, ..Default::default() }.into(), at_ms);
        }
        let seen: Vec<_> =
            poller.operators.iter().map(|it| (&*it.reason, it.seen_ms, it.ended_ms)).collect();
        assert_eq!(seen.len(), ENDED_OPERATORS + 2);
        assert!(seen.starts_with(&[("slow", 0, None), ("49", 98, Some(100))]), "{seen:?}");
        assert!(seen.ends_with(&[("148", 296, Some(298)), ("149", 298, None)]), "{seen:?}");
    }
}
