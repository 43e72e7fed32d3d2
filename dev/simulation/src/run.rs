//! One run, which takes over the process that it is in.
//!
//! ```text
//!   every 2 ms:  faults ─▶ each process that has work, until it is idle ─▶ the network
//! ```

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use neokv_inspect::Source;
use serde::{Deserialize, Serialize};

use crate::catalog::Names;
use crate::clients::{Client, History};
use crate::clock::{self, Context};
use crate::faults::Cluster;
use crate::machine::Machine;
use crate::operator::Operator;
use crate::process::{Exit, Process};
use crate::scenario::{FAULTS, Scenario, host_name};
use crate::trace::{self, Event};
use crate::{invariants, liveness, network, pace, places, recovery, session, system, workloads};

/// The step of the clock, and so the shortest delay of a message.
const TICK_MS: u64 = 2;

/// Clients that share keys.
const CLIENT_COUNT: u64 = 3;

/// Clients that change users and function libraries.
const ADMINISTRATOR_COUNT: usize = 2;

/// Tells whether a line of the trace is of some kind.
type Matcher = fn(&Event) -> bool;

/// Events that a long run must reach, or it has not tested them.
const RARE: [(&str, Matcher); 16] = [
    ("elections", |it| it.is("LEADS")),
    ("truncated logs", |it| it.is("TRUNCATED")),
    ("snapshots", |it| it.is("SNAPSHOT_INSTALLED")),
    ("splits", |it| it.is("SPLIT")),
    ("merges", |it| it.is("MERGED")),
    ("aborted merges", |it| it.is("THAWED")),
    ("repairs", |it| it.message == "operator started" && it.field("reason").contains("been down")),
    ("interrupted joint changes", |it| it.message.contains("interrupted membership change")),
    ("stalled disks", |it| it.message.starts_with("disk stalled")),
    ("full disks", |it| it.message.starts_with("no disk space")),
    ("recovered Regions", |it| it.message.starts_with("recovered Region")),
    ("stale directories", |it| it.message.starts_with("wiped the directory")),
    ("ended catalog leases", |it| it.message.contains("the catalog's lease")),
    ("unknown catalog changes", |it| it.level == "catalog" && it.message.contains("unknown")),
    ("journal generations", |it| it.message.contains("new generation of the change journal")),
    ("lost feed cursors", |it| it.message == "a consumer has lost changes"),
];

/// What a run reports.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    pub scenario: String,
    /// The invariant that does not hold.
    pub violation: Option<String>,
    pub simulated_ms: u64,
    pub cpu_ms: u64,
    /// Commands that were answered.
    pub commands: usize,
    /// A hash of the trace and of the clients' history.
    pub digest: String,
    pub rare: BTreeMap<String, usize>,
    pub events: Vec<Event>,
}

/// The zones of the stores, once the cluster has recovered.
type Zones = Arc<OnceLock<BTreeMap<u64, String>>>;

/// Runs a scenario with its directories below `root`, and checks it. `has_steps` adds entries and
/// messages to the trace.
pub fn run(
    seed: u64,
    scenario: Scenario,
    only: Option<&[usize]>,
    root: &Path,
    has_steps: bool,
) -> io::Result<Outcome> {
    clock::start(seed);
    places::start(&scenario);
    pace::start(&scenario);
    trace::start(root, has_steps);
    let (scenario, history, zones) = (Arc::new(scenario), History::default(), Zones::default());
    let exit = drive(&scenario, only, root, (&history, &zones))?;
    let (history, events) = (history.lock(), trace::with(<[Event]>::to_vec));
    let panic = events.iter().find(|event| event.level == "panic");
    let has_flushes = scenario.data_path.journal.has_flushes;
    let violations = [
        panic.map(|event| format!("a server panicked: {}: {}", event.host, event.message)),
        invariants::linearizable(if has_flushes { &[] } else { &history }).err(),
        invariants::configurations(&events, zones.get_or_init(BTreeMap::new)).err(),
        exit.err(),
    ];
    let mut digest = DefaultHasher::new();
    let (calls, calls_digest) = session::totals();
    (&events, format!("{history:?}"), calls_digest).hash(&mut digest);
    let count = |matcher: Matcher| events.iter().filter(|event| matcher(event)).count();
    Ok(Outcome {
        seed,
        scenario: scenario.to_string(),
        violation: violations.into_iter().flatten().next(),
        simulated_ms: clock::now_ms(),
        cpu_ms: u64::try_from(system::cpu_time().as_millis()).unwrap_or(u64::MAX),
        commands: calls + history.iter().filter(|operation| operation.answer.is_some()).count(),
        digest: format!("{:016x}", digest.finish()),
        rare: RARE
            .iter()
            .map(|(name, matcher)| ((*name).into(), count(*matcher)))
            .chain(places::counts())
            .collect(),
        events: trace::with_steps(events),
    })
}

/// Steps all processes until that of the clients ends, or a server fails.
fn drive(
    scenario: &Arc<Scenario>,
    only: Option<&[usize]>,
    root: &Path,
    (history, zones): (&History, &Zones),
) -> io::Result<Exit> {
    let mut cluster = Cluster::start(scenario, root, only)?;
    let operator = Arc::new(OnceLock::new());
    let main = use_cluster(
        Arc::clone(scenario),
        Arc::clone(&operator),
        Arc::clone(history),
        Arc::clone(zones),
    );
    clock::enter(Context::default());
    let mut clients = Process::start(main)?;
    let exit = loop {
        if let Some(operator) = operator.get() {
            cluster.inject(&clients, operator)?;
        }
        if let Some(why) = cluster.step()? {
            break Err(why);
        }
        clock::enter(Context::default());
        if let Some(exit) = clients.step() {
            break exit;
        }
        network::with(network::Network::step);
        clock::advance(TICK_MS);
    };
    let exit = exit.and_then(|()| cluster.running_stores().try_for_each(verify));
    // The process ends next, and closing the engines would only take time.
    std::mem::forget((cluster, clients));
    Ok(exit)
}

/// Does the work of `neoctl verify` on a store's directory.
fn verify(machine: &Machine) -> Exit {
    let name = host_name(machine.context.host);
    let source = Source::open(&machine.dir(), 0);
    let source = source.map_err(|error| format!("a store cannot be read: {name}: {error}"))?;
    match neokv_inspect::verify::verify(&source, &mut |_| {}).problems.first() {
        Some(problem) => Err(format!("a store does not verify: {name}: {problem}")),
        None => Ok(()),
    }
}

/// The program of the clients and the operator.
async fn use_cluster(
    scenario: Arc<Scenario>,
    shared: Arc<OnceLock<Operator>>,
    history: History,
    zones: Zones,
) -> Exit {
    let operator = Operator::new().map_err(|error| error.to_string())?;
    let operator = shared.get_or_init(|| operator);
    let client = |id| Client::new(id, &scenario, Arc::clone(&history));
    tokio::spawn(operator.clone().configure(Arc::clone(&scenario)));
    tokio::spawn(client(0).add_keys());
    let is_busy = scenario.data_path.is_busy();
    for id in 1..=if is_busy { 1 } else { CLIENT_COUNT } {
        tokio::spawn(client(id).share_keys(scenario.rest_ms));
    }
    let names = Names::default();
    for id in (0..ADMINISTRATOR_COUNT).filter(|_| !is_busy) {
        tokio::spawn(names.clone().administer(id, scenario.stores()));
    }
    let recovering = async {
        tokio::time::sleep(Duration::from_millis(FAULTS.end)).await;
        trace::note("fault", "the faults end".into());
        let zones = recovery::check(&scenario, operator, client(CLIENT_COUNT + 1)).await?;
        names.converged(scenario.stores()).await.map(|()| zones)
    };
    let watching = liveness::watch(&scenario, client(CLIENT_COUNT + 2));
    let checking = async { tokio::try_join!(biased; recovering, workloads::run(&scenario)) };
    let found = tokio::select! {
        biased;
        found = checking => found?.0,
        violation = watching => return Err(violation),
        violation = names.watch(&scenario), if !is_busy => return Err(violation),
    };
    zones.get_or_init(|| found);
    Ok(())
}
