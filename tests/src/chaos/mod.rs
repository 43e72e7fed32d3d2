//! Chaos: a cluster under load, faults one after the other, and the question whether it kept its
//! promise all the time.
//!
//! ```text
//!   clients   ask, and write down what they were answered       record, workload
//!   faults    kill, pause, part, fill, replace; each undone     faults
//!                │ at the end everything is healed and read once more
//!                ▼
//!   checker   some order of all operations explains all answers? neokv_check
//! ```
//!
//! The promise is linearizability: what was acknowledged is there, once, and nobody reads the past.
//! An operation that certainly had no effect is not written down; if it had one after all, then a
//! value turns up that nobody has written.
//!
//! A run says its seed, which decides the faults and what clients ask. It does not decide what the
//! threads of a cluster do when, so a run that fails may pass the next time: its history and the
//! logs of the processes are kept.

mod faults;
pub mod record;
pub mod recovery;
mod workload;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fastrand::Rng;
use neokv_check::history::{Operation, print};
use neokv_check::model::Model;
use neokv_check::search::{Verdict, check_with};

pub use self::faults::{FAULTS, Fault};
use self::faults::{JUMP_MS, Stage};
use self::record::{Load, read_all, record};
use crate::cluster::{Cluster, Options, sandbox};

/// Steps of the checker for each key.
const STEPS: u64 = 20_000_000;

/// Microseconds by which the clocks of recorder and stores differ where nothing jumps.
const SKEW_US: u64 = 20_000;

/// Small logs and files, so that snapshots and purges happen all the time.
const SMALL: &[&str] = &[
    "--disk-reserve=20mb",
    "--write-buffer=8mb",
    "--wal-limit=8mb",
    "--write-behind=2mb",
    "--raft-log-bytes=1mb",
    "--raft-log-entries=200",
];

/// What a run does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed of all choices.
    pub seed: u64,
    /// How many clients ask at the same time. Every fourth reads from followers, too.
    pub clients: u64,
    /// The faults, in this order.
    pub faults: Vec<&'static str>,
    /// Until when they come again and again; each comes once if this is zero.
    pub time: Duration,
    /// The folder for the history and the logs.
    pub keep: PathBuf,
    /// Further arguments of the stores, such as `--proxy`.
    pub stores: Vec<String>,
}

/// What a run has found in order.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Faults that befell the cluster under load.
    pub faults: u32,
    /// Operations that were answered.
    pub answered: u64,
    /// Operations whose outcome is unknown.
    pub unknown: u64,
    /// Operations that certainly had no effect.
    pub not_done: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { faults, answered, unknown, not_done } = self;
        write!(
            out,
            "{faults} faults under load, {answered} operations answered, {unknown} with an unknown \
             outcome, {not_done} not done"
        )
    }
}

/// The faults that can befall a cluster here.
pub fn possible() -> Vec<&'static str> {
    let possible = FAULTS.iter().filter(|fault| !fault.needs_sandbox || sandbox::is_inside());
    possible.map(|fault| fault.name).collect()
}

/// Runs a cluster under load and faults, and checks what its clients were answered. `tell` hears
/// what happens.
///
/// # Errors
///
/// A promise that was broken; a cluster that did not recover; a fault that did nothing, or under
/// which nobody asked.
pub fn run(plan: &Plan, tell: &mut dyn FnMut(&str)) -> io::Result<Summary> {
    let arguments = SMALL.iter().map(ToString::to_string).chain(plan.stores.clone()).collect();
    let mut cluster = Cluster::start(Options { store_arguments: arguments, ..Options::default() })?;
    let mut history = Vec::new();
    let result = load_and_check(plan, &mut cluster, &mut history, tell);
    let kept = keep(plan, &cluster, &history);
    let summary = result.map_err(|error| {
        io::Error::other(format!("{error}\nhistory and logs: {}", plan.keep.display()))
    })?;
    kept.map(|()| summary)
}

fn load_and_check(
    plan: &Plan,
    cluster: &mut Cluster,
    history: &mut Vec<Operation>,
    tell: &mut dyn FnMut(&str),
) -> io::Result<Summary> {
    let load = Load::new()?;
    let mut random = Rng::with_seed(plan.seed);
    let client = |number| match number % 4 {
        3 => cluster.client().asking_replicas(),
        _ => cluster.client(),
    };
    let clients = (0..plan.clients).map(client).collect();
    let stage = &mut Stage { cluster, random: random.fork() };
    let strike = || strike_all(plan, stage, &load, tell);
    let struck = record(&load, clients, &mut random, history, strike)?;
    let looked = struck.and_then(|faults| {
        tell("healed; every key is read once more");
        read_all(&load, cluster.client(), history)?;
        let regions = cluster.compare_replicas()?;
        tell(&format!("{regions} Regions: all replicas hold the same"));
        Ok(faults)
    });
    tell(&format!("{} operations are checked", history.len()));
    // Also if the cluster did not recover: what it said until then counts.
    let jumps = if plan.faults.contains(&"clock") { JUMP_MS.unsigned_abs() * 1000 } else { 0 };
    check(history, jumps)?;
    let (faults, counts) = (looked?, load.counts());
    let (answered, unknown, not_done) = (counts.answered, counts.unknown, counts.not_done);
    Ok(Summary { faults, answered, unknown, not_done })
}

/// One fault after the other. Returns how many there were.
fn strike_all(
    plan: &Plan,
    stage: &mut Stage<'_>,
    load: &Load,
    tell: &mut dyn FnMut(&str),
) -> io::Result<u32> {
    let began = Instant::now();
    let mut count = 0;
    while count == 0 || began.elapsed() < plan.time {
        for name in &plan.faults {
            let fault = FAULTS.iter().find(|fault| fault.name == *name);
            let fault = fault.ok_or_else(|| io::Error::other(format!("no fault is {name}")))?;
            strike(fault, stage, load, tell)
                .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
            count += 1;
            if !plan.time.is_zero() && began.elapsed() >= plan.time {
                break;
            }
        }
    }
    stage.cluster.wait_until_whole()?;
    Ok(count)
}

/// One fault, which counts only under load: operations are in flight when it comes, and some are
/// answered after it.
fn strike(
    fault: &Fault,
    stage: &mut Stage<'_>,
    load: &Load,
    tell: &mut dyn FnMut(&str),
) -> io::Result<()> {
    stage.cluster.wait_until("clients ask", || Ok(load.counts().in_flight > 0))?;
    let (began, before) = (Instant::now(), load.counts());
    (fault.strike)(stage)?;
    stage.cluster.wait_until_ok()?;
    let after = load.counts();
    stage
        .cluster
        .wait_until("clients are answered again", || Ok(load.counts().answered > after.answered))?;
    tell(&format!(
        "{:12} {:5.1} s, {} answered meanwhile, {} unknown: {}",
        fault.name,
        began.elapsed().as_secs_f64(),
        after.answered - before.answered,
        after.unknown - before.unknown,
        fault.what,
    ));
    Ok(())
}

/// Whether some order explains all answers. `jumps` is how far a clock was wrong, in microseconds.
///
/// # Errors
///
/// None does, or there are too many to try.
pub fn check(history: &[Operation], jumps: u64) -> io::Result<()> {
    match check_with(Model { skew: SKEW_US + jumps }, history, STEPS) {
        Verdict::Linearizable => Ok(()),
        Verdict::Violation(violation) => Err(io::Error::other(violation.to_string())),
        Verdict::Undecided { key } => {
            Err(io::Error::other(format!("key {key}: too many orders to try")))
        }
    }
}

/// Keeps the history and the logs of all processes.
fn keep(plan: &Plan, cluster: &Cluster, history: &[Operation]) -> io::Result<()> {
    std::fs::create_dir_all(&plan.keep)?;
    std::fs::write(plan.keep.join("history"), print(history))?;
    cluster.logs().try_for_each(|(name, log)| std::fs::write(plan.keep.join(name + ".log"), log))
}
