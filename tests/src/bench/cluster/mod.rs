//! `make bench-cluster`: a cluster of NeoKV, three replicas on three stores, beside etcd, and
//! with many Regions beside one.
//!
//! Everything runs on this machine: a system's processes share its processors and its disk, and a
//! system that needs less of them answers more. That is also the reason why figures say little by
//! themselves, and why each row is a ratio of two systems that took turns, a second each. Both
//! stay up meanwhile. To start them for each turn would be no fairer: a fresh system has caches to
//! fill and files to create, and what the last one has left to the disk is written all the same.
//! What an idle system takes from the other one is printed below its rows.
//!
//! Both make every write durable on the disks of a majority before they answer, with an fsync, and
//! both answer reads that are linearizable.
//!
//! With a round-trip time, the servers of a system reach each other through [`relay`]s. Latency is
//! then judged against the floor: one client's median SET latency on the same cluster, which is one
//! round trip and one sync. A request that waits for another one's trip takes twice the floor.
//!
//! A relay holds every read for half the round trip, with any number in flight. The run prints the
//! round trip through an idle relay, and the CPU time of clients and relays per request. As root
//! the relays run under `SCHED_FIFO`; otherwise they wait for a core, which adds to the delay.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`load`] | the load generator, the same for all |
//! | [`client`], [`resp`], [`etcd`] | what it sends |
//! | [`systems`] | the processes |
//! | `report` | the table and its targets |
//! | [`elastic`], `growth` | splits, merges, more stores and hibernation |
//! | [`grown`] | a default cluster with much data, against one Region |
//! | [`spanning`] | requests across Regions |

pub mod client;
pub mod elastic;
pub mod etcd;
pub mod grown;
mod growth;
pub mod load;
mod report;
pub mod resp;
pub mod spanning;
pub mod systems;

use std::io;
use std::time::{Duration, Instant};

use self::load::{Request, Round, fill, round};
use self::report::{COLUMNS, Row};
use self::systems::{Kind, System};
use super::{columns, median};
use crate::cluster::relay;

/// A new cluster: three stores with one Raft group, as etcd has it.
const ONE_REGION: Kind = Kind::Cluster { regions: 1 };

/// A kind of request, which has a row for each number of clients and of Regions.
#[derive(Debug)]
pub struct Test {
    /// Its name, which `--only` takes.
    pub name: &'static str,
    request: Request,
    /// The system that runs beside the cluster.
    peer: Kind,
    /// The defaults for [`Plan::clients`] and [`Plan::regions`].
    clients: &'static [u32],
    regions: &'static [u32],
}

/// The tests. Neighbours with the same peer share their systems.
pub const TESTS: &[Test] = &[
    test("set", Request::Set, Kind::Etcd, &[1, 8, 64, 256], &[1, 16]),
    test("get", Request::Get, Kind::Etcd, &[1, 8, 64, 256], &[1, 16]),
    test("evalsha", Request::Script, Kind::Etcd, &[1, 8, 64], &[1, 16]),
    test("watch", Request::Transaction, Kind::Etcd, &[1, 8, 64], &[1, 16]),
    test("pipeline", Request::Pipeline, ONE_REGION, &[64], &[16]),
];

const fn test(
    name: &'static str,
    request: Request,
    peer: Kind,
    clients: &'static [u32],
    regions: &'static [u32],
) -> Test {
    Test { name, request, peer, clients, regions }
}

/// What is measured, and for how long.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The names of the tests.
    pub tests: Vec<&'static str>,
    /// The numbers of clients, instead of each test's own.
    pub clients: Option<Vec<u32>>,
    /// The numbers of Regions, instead of each test's own.
    pub regions: Option<Vec<u32>>,
    /// Turns of each system, of which the median is taken.
    pub rounds: usize,
    /// How long one system is measured at a time.
    pub turn: Duration,
    /// The round-trip time between servers.
    pub rtt: Duration,
    /// Whether etcd runs.
    pub has_etcd: bool,
    /// Further arguments of the stores.
    pub stores: Vec<String>,
}

/// Measures, and gives the lines of the table as they come.
pub fn measure(plan: &Plan, mut tell: impl FnMut(String)) -> io::Result<()> {
    let tests: Vec<&Test> = TESTS.iter().filter(|test| plan.tests.contains(&test.name)).collect();
    if tests.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (network, header) = (describe_network(plan.rtt)?, columns::header(COLUMNS));
    tell(format!("medians of {} rounds of {:?}; {network}\n{header}", plan.rounds, plan.turn));
    let stores: Vec<&str> = plan.stores.iter().map(String::as_str).collect();
    let start = |kind| {
        let system = System::start(&runtime, kind, &stores, plan.rtt)?;
        runtime.block_on(fill(&system)).map(|()| system)
    };
    for tests in tests.chunk_by(|left, right| left.peer == right.peer) {
        let Some(first) = tests.first() else { continue };
        for &regions in plan.regions.as_deref().unwrap_or(first.regions) {
            let own = start(Kind::Cluster { regions })?;
            let has_peer = tests.iter().any(|test| test.has_peer(plan));
            let peer = has_peer.then(|| start(first.peer)).transpose()?;
            let pair = Pair { plan, regions, own, peer };
            runtime.block_on(pair.measure(tests, &mut tell))?;
        }
    }
    Ok(())
}

fn describe_network(rtt: Duration) -> io::Result<String> {
    if rtt.is_zero() {
        return Ok("no delay between servers".into());
    }
    let priority = if relay::has_priority() { "with" } else { "without" };
    let measured = relay::probe(rtt)?;
    Ok(format!("round trip {rtt:?}, measured {measured:.2?}, relays {priority} real-time priority"))
}

impl Test {
    /// Whether its peer runs and has the operation.
    fn has_peer(&self, plan: &Plan) -> bool {
        self.peer != Kind::Etcd || (plan.has_etcd && self.request != Request::Script)
    }
}

/// A cluster, and the system that it is compared with.
struct Pair<'a> {
    plan: &'a Plan,
    regions: u32,
    own: System,
    peer: Option<System>,
}

/// The turns of one row so far.
struct Turns<'a> {
    test: &'a Test,
    clients: u32,
    own: Vec<Round>,
    peer: Vec<Round>,
}

impl Pair<'_> {
    /// Each round goes through all rows, so that a slow minute of the machine affects them and the
    /// floor alike.
    async fn measure(&self, tests: &[&Test], tell: &mut impl FnMut(String)) -> io::Result<()> {
        let Pair { plan, regions, .. } = *self;
        let (mut rows, mut floors) = (Vec::new(), Vec::new());
        for test in tests {
            let clients = plan.clients.as_deref().unwrap_or(test.clients).iter();
            rows.extend(clients.map(|&clients| Turns { test, clients, own: vec![], peer: vec![] }));
        }
        for number in 0..plan.rounds as u64 {
            for row in &mut rows {
                self.take_turns(row, number).await?;
            }
            let floor = rows.iter().find(|it| it.test.request == Request::Set && it.clients == 1);
            floors.push(match floor.and_then(|row| row.own.last()) {
                Some(floor) => *floor,
                None => round(&self.own, Request::Set, 1, plan.turn, number).await?,
            });
        }
        let (floor, rtt) = (medians(&floors).p50, plan.rtt);
        for Turns { test: &Test { name, request, peer: kind, .. }, clients, own, peer } in rows {
            let (own, peer) = (medians(&own), (!peer.is_empty()).then(|| (kind, medians(&peer))));
            let row = Row { name, request, clients, regions, rtt, own, peer, floor };
            tell(columns::line(COLUMNS, &row));
        }
        let mut idle = format!("NeoKV {:.1} % of a core", idle_load(&self.own, plan.turn).await?);
        if let Some(peer) = &self.peer {
            idle += &format!(", peer {:.1} %", idle_load(peer, plan.turn).await?);
        }
        tell(format!("floor: {floor:.2} ms; idle: {idle}"));
        Ok(())
    }

    async fn take_turns(&self, row: &mut Turns<'_>, number: u64) -> io::Result<()> {
        let peer = self.peer.as_ref().filter(|_| row.test.has_peer(self.plan));
        let mut turns = [(Some(&self.own), &mut row.own), (peer, &mut row.peer)];
        // The system that begins may have the other one's leftovers beside it.
        if number % 2 == 1 {
            turns.reverse();
        }
        for (system, rounds) in turns {
            let Some(system) = system else { continue };
            rounds
                .push(round(system, row.test.request, row.clients, self.plan.turn, number).await?);
        }
        Ok(())
    }
}

/// Each figure of the rounds has a median of its own.
fn medians(rounds: &[Round]) -> Round {
    let middle = |value: fn(&Round) -> f64| median(rounds.iter().map(value).collect());
    Round {
        rate: middle(|round| round.rate),
        p50: middle(|round| round.p50),
        p99: middle(|round| round.p99),
        processor_us: middle(|round| round.processor_us),
        generator_us: middle(|round| round.generator_us),
    }
}

/// The processor time that a system takes without clients, in percent of a core.
async fn idle_load(system: &System, watch: Duration) -> io::Result<f64> {
    let (before, began) = (system.processor_time()?, Instant::now());
    tokio::time::sleep(watch).await;
    let spent = system.processor_time()?.saturating_sub(before);
    Ok(spent.div_duration_f64(began.elapsed()) * 100.0)
}
