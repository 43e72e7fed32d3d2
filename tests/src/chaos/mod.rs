//! Chaos: a cluster under load, faults that follow and overlap each other, and the question
//! whether it kept its promises all the time.
//!
//! ```text
//!   clients   ask, and write down what they were answered       record, workload
//!   programs  a bank, a counter, a queue and a consumer group   applications
//!   faults    kill, pause, part, fill, replace; each undone     faults, stage, upgrade,
//!                                                               meta_faults, zones
//!   reshaper  Regions split and merge all the time              reshaper
//!   watchdog  every Region with a healthy majority takes writes watchdog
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
//!
//! # A run
//!
//! A run starts three zones, each with a meta server and a store as processes. Replicas are placed
//! by zone. Clients in two namespaces send single commands, pipelines and multi-key commands, some
//! of them to followers. Regions split and merge continuously (`--no-reshape` disables that) and
//! hibernate after one second. A run fails if:
//!
//! * the history is not linearizable, a multi-key write is partly visible, or a pipeline is
//!   reordered;
//! * a Region with a healthy quorum accepts no write for 10 s;
//! * a process exits unexpectedly;
//! * at the end, replicas differ or a slot does not have exactly one owner;
//! * a fault has no effect, or a stale directory, a clone or an outdated binary is not rejected.
//!
//! The history and logs are kept in `--keep FOLDER`, by default `neokv-chaos-SEED` in the temporary
//! directory. The seed determines the faults and commands, but not the timing.
//!
//! | Category | Faults |
//! | --- | --- |
//! | processes | `kill-leader`, `kill-any`, `kill-all`, `slow`, `pause`, `fall-behind`, `hibernate` |
//! | operators | `transfer`, `replace`, `replace-meta`, `grow`, `mixed-releases` |
//! | copies | `stale-copy`, `clone` |
//! | network | `isolate`, `mute`, `deafen`, `part` |
//! | meta servers | `kill-meta`, `kill-any-meta`, `pause-meta`, `isolate-meta`, `part-meta` |
//! | zones | `kill-zone`, `isolate-zone` |
//! | disks | `full-disk`, `hung-disk`, `power-loss` |
//! | clocks | `clock` (2 s), `wrong-clock` (3 days) |
//!
//! `isolate-meta` cuts the leading meta server off from the other two, and `part-meta` cuts stores
//! off from all three. The seed decides whether one direction is lost or both. `kill-zone` drains a
//! store into a new one in the same zone, and kills both and the zone's meta server once the new
//! one votes.
//!
//! During 50% of faults, a second fault hits another member: a kill, a pause, a partition, a slow
//! disk or a power loss. The 10 s limit does not apply while stores of two zones are impaired.
//! CI runs 11 of the faults, at least one of each category, with a limit of 30 s. `make
//! test-long` runs all.
//!
//! Network, disk and clock faults need Linux namespaces. A preloaded library
//! (`tests/src/cluster/machine.c`) offsets the wall clock, delays syncs and records the synced
//! length of each file. A simulated power loss truncates files to that length or slightly more; it
//! does not undo renames or deletions. A run with clock faults allows expiry times to be off by up
//! to 10 s.
//!
//! # The previous release
//!
//! `mixed-releases` runs once, before the other faults, and starts the cluster on the previous
//! release, 0.1.7. It upgrades the meta servers and then the stores, and rolls one of each back and
//! forward again. If this release has a new format level, it raises that, and checks that the old
//! binaries are then rejected.
//!
//! `make previous-release` builds the old binaries from git history, once per machine, and `make
//! test-long` runs it automatically. Without them, the run uses the current binaries at the old
//! format level, skips the rejection check and says so.

mod applications;
mod faults;
mod meta_faults;
pub mod record;
pub mod recovery;
mod reshaper;
mod stage;
mod upgrade;
pub mod watchdog;
mod workload;
mod zones;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fastrand::Rng;
use neokv_check::history::{Operation, print};
use neokv_check::model::Model;
use neokv_check::search::{Verdict, check_with};

use self::applications::Applications;
pub use self::applications::Progress;
use self::faults::RETENTION;
pub use self::faults::{FAULTS, Fault, MIXED_RELEASES};
use self::record::{Load, read_all, record};
use self::reshaper::Reshaper;
use self::stage::Stage;
use self::watchdog::Watchdog;
use crate::cluster::{Cluster, Options, Release, sandbox};

/// The token of the namespace that some clients use.
const TOKEN: &str = "tenant";

/// Steps of the checker for each key.
const STEPS: u64 = 20_000_000;

/// Microseconds by which the clocks of recorder and stores differ where nothing jumps.
const SKEW_US: u64 = 20_000;

/// Small logs and files and short times, so that snapshots, purges and hibernation are frequent.
const SMALL: &[&str] = &[
    "--disk-reserve=20mb",
    "--write-buffer=8mb",
    "--wal-limit=8mb",
    "--write-behind=2mb",
    "--raft-log-bytes=1mb",
    "--raft-log-entries=200",
    "--hibernate-after=1",
];

/// What a run does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed of all choices.
    pub seed: u64,
    /// How many clients ask at the same time. Every fourth reads from followers, too, and every
    /// third is in a namespace of its own.
    pub clients: u64,
    /// How many Regions the cluster starts with.
    pub regions: u32,
    /// Whether Regions split and merge all the time.
    pub reshapes: bool,
    /// The faults, in this order.
    pub faults: Vec<&'static str>,
    /// Until when they come again and again; each comes once or twice if this is zero.
    pub time: Duration,
    /// Longest time for which a fault lasts after it has shown its effect.
    pub longest_wait: Duration,
    /// Whether a second fault may come while one is in effect.
    pub overlaps: bool,
    /// Longest time in which a Region with a healthy majority may take no write.
    pub stall_limit: Duration,
    /// The round-trip time between stores and meta servers.
    pub rtt: Duration,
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
    /// Second faults that came during those.
    pub overlaps: usize,
    /// Splits that were seen.
    pub splits: u64,
    /// Merges that were seen.
    pub merges: u64,
    /// Longest time that a Region with a healthy majority took no write.
    pub longest_stall: Duration,
    /// Operations that were answered.
    pub answered: u64,
    /// Operations whose outcome is unknown.
    pub unknown: u64,
    /// Operations that certainly had no effect.
    pub not_done: u64,
    /// What each application has completed.
    pub applications: Vec<Progress>,
}

impl fmt::Display for Summary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary {
            faults,
            overlaps,
            splits,
            merges,
            longest_stall,
            answered,
            unknown,
            not_done,
            applications,
        } = self;
        write!(
            out,
            "{faults} faults under load and {overlaps} overlapping them, {splits} splits and \
             {merges} merges, {answered} operations answered, {unknown} with an unknown outcome, \
             {not_done} not done; at most {:.1} s without a write",
            longest_stall.as_secs_f64()
        )?;
        applications.iter().try_for_each(|progress| write!(out, "; {progress}"))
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
/// A promise that was broken; a Region that took no write although it had a healthy majority; a
/// cluster that did not recover; a fault that did nothing, or under which nobody asked.
pub fn run(plan: &Plan, tell: &mut dyn FnMut(&str)) -> io::Result<Summary> {
    let retention = format!("--raft-log-retention={}", RETENTION.as_secs());
    let arguments = SMALL.iter().map(ToString::to_string).chain([retention]);
    let store_arguments = arguments.chain(plan.stores.clone()).collect();
    let upgrades = plan.faults.contains(&MIXED_RELEASES);
    let release = if upgrades { Release::Previous } else { Release::Current };
    if upgrades && Release::previous_folder().is_none() {
        tell("the previous release is not built: this one stands in for it, at its format level");
    }
    let meta_arguments = vec![format!("--initial-regions={}", plan.regions)];
    let (rtt, has_zones) = (plan.rtt, true);
    let options =
        Options { meta_arguments, store_arguments, release, rtt, has_zones, ..Options::default() };
    let mut cluster = Cluster::start(options)?;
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
    let faults = find_faults(&plan.faults)?;
    cluster.put_namespace(7, "tenant", TOKEN)?;
    let load = &Load::new()?;
    let mut random = Rng::with_seed(plan.seed);
    let client = |number| {
        let client = cluster.client();
        let client = if number % 4 == 3 { client.asking_replicas() } else { client };
        if number % 3 == 2 { client.with_token(TOKEN) } else { client }
    };
    let clients = (0..plan.clients).map(client).collect();
    let programs = Applications::new(&plan.stores);
    let users = (0..applications::CLIENTS).map(|_| cluster.client()).collect();
    let watchdog = &Watchdog::new(&cluster.regions()?, plan.stall_limit)?;
    let Plan { longest_wait, overlaps, .. } = *plan;
    let regions = if plan.reshapes { plan.regions as usize } else { 0 };
    let meta = cluster.connect_meta_within(reshaper::PATIENCE)?;
    let (reshaper, reshapes) = (&Reshaper::new(meta, regions), random.fork());
    let stage = &mut Stage {
        cluster,
        load,
        watchdog,
        reshaper,
        random: random.fork(),
        longest_wait,
        overlaps,
        overlapped: Vec::new(),
    };
    let strike = || strike_all(&faults, plan.time, stage, tell);
    let strike = || watchdog.watch(|| reshaper.run(reshapes, strike));
    let strike = || programs.run(load, users, strike);
    let struck = record(load, clients, &mut random, history, strike)?;
    let looked = struck.and_then(|summary| {
        tell("healed; every key is read once more");
        read_all(load, cluster.client(), history)?;
        read_all(load, cluster.client().with_token(TOKEN), history)?;
        let applications = programs.check(cluster.client())?;
        cluster.wait_until_slots_are_owned_once()?;
        let regions = cluster.compare_replicas()?;
        tell(&format!("{regions} Regions: every slot is owned once, all replicas hold the same"));
        Ok(Summary { applications, ..summary })
    });
    tell(&format!("{} operations are checked", history.len()));
    // Also if the cluster did not recover: what it said until then counts.
    let skew = faults.iter().map(|fault| fault.skew).max().unwrap_or_default();
    check(history, u64::try_from(skew.as_micros()).map_err(io::Error::other)?)?;
    let counts = load.counts();
    let (answered, unknown, not_done) = (counts.answered, counts.unknown, counts.not_done);
    Ok(Summary { answered, unknown, not_done, ..looked? })
}

/// The faults with these names, the upgrade first.
fn find_faults(names: &[&str]) -> io::Result<Vec<&'static Fault>> {
    let find = |name: &&str| {
        let fault = FAULTS.iter().find(|fault| fault.name == *name);
        fault.ok_or_else(|| io::Error::other(format!("no fault is {name}")))
    };
    let mut faults = names.iter().map(find).collect::<io::Result<Vec<_>>>()?;
    faults.sort_by_key(|fault| fault.name != MIXED_RELEASES);
    Ok(faults)
}

/// The faults in turn until `time` is over. If that is zero, each comes once, and a second time
/// while too few splits and merges have met them: how many do is a matter of chance.
fn strike_all(
    faults: &[&Fault],
    time: Duration,
    stage: &mut Stage<'_>,
    tell: &mut dyn FnMut(&str),
) -> io::Result<Summary> {
    let (began, mut summary) = (Instant::now(), Summary::default());
    stage.watch_running()?;
    let again = faults.iter().filter(|fault| fault.name != MIXED_RELEASES);
    for (done, fault) in (1..).zip(faults.iter().chain(again.cycle())) {
        strike(fault, stage, &mut summary, tell)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", fault.name)))?;
        let rounds = if stage.reshaper.has_done_enough() { 1 } else { 2 };
        let is_over =
            if time.is_zero() { done >= rounds * faults.len() } else { began.elapsed() >= time };
        if is_over {
            break;
        }
    }
    stage.reshaper.hold();
    stage.cluster.wait_until_whole()?;
    let (splits, merges) = stage.reshaper.counts();
    Ok(Summary { splits, merges, ..summary })
}

/// One fault, which counts only under load: operations are in flight when it comes, and some are
/// answered after it.
fn strike(
    fault: &Fault,
    stage: &mut Stage<'_>,
    summary: &mut Summary,
    tell: &mut dyn FnMut(&str),
) -> io::Result<()> {
    let load = stage.load;
    let counts = || match load.is_running() {
        true => Ok(load.counts()),
        false => Err(io::Error::other("the clients have stopped")),
    };
    stage.cluster.wait_until("clients ask", || Ok(counts()?.in_flight > 0))?;
    let (began, before) = (Instant::now(), load.counts());
    let struck = (fault.strike)(stage);
    // A process that has exited explains a fault that failed, so it is reported first.
    stage.cluster.check_running()?;
    struck?;
    let overlapped = std::mem::take(&mut stage.overlapped);
    let with: String = overlapped.iter().map(|name| format!("; with {name}")).collect();
    let stall =
        stage.watchdog.check().map_err(|error| io::Error::other(format!("{error}{with}")))?;
    stage.cluster.wait_until_ok()?;
    let after = load.counts();
    stage
        .cluster
        .wait_until("clients are answered again", || Ok(counts()?.answered > after.answered))?;
    tell(&format!(
        "{:14} {:5.1} s, {} answered meanwhile, {} unknown, {:.1} s without a write: {}{with}",
        fault.name,
        began.elapsed().as_secs_f64(),
        after.answered - before.answered,
        after.unknown - before.unknown,
        stall.as_secs_f64(),
        fault.what,
    ));
    summary.faults += 1;
    summary.overlaps += overlapped.len();
    summary.longest_stall = summary.longest_stall.max(stall);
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
