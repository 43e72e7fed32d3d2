//! SET on a default cluster that has grown to 10 GB, against the same data in one Region.
//!
//! It loads 10 GB times the scale into one Region, and measures with splits off, then on. Each
//! store has `--memory 2gb`.

use std::io;
use std::time::{Duration, Instant};

use super::super::figures::verdict;
use super::super::scaled;
use super::elastic::QUIET;
use super::growth::load;
use super::load::{Request, fill, round};
use super::systems::System;
use super::{ONE_REGION, Plan, idle_load, medians};

/// The name that `--only` takes. It runs only if named, because it takes much time and disk.
pub const NAME: &str = "grown";

const CLIENTS: u32 = 64;

/// The least rate that is wanted, as a multiple of one Region's.
const TARGET: f64 = 0.6;

/// How long the compactions after the load may take.
const PATIENCE: Duration = Duration::from_secs(600);

/// Percent of a core below which a cluster has finished them.
const IDLE: f64 = 15.0;

/// Loads `scale` times 10 GB into one Region, and measures before and after it may split. Two
/// clusters could take turns, but would need twice the disk.
pub fn measure(plan: &Plan, scale: f64) -> io::Result<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut stores: Vec<&str> = plan.stores.iter().map(String::as_str).collect();
    // By default, each store would fill half of the machine's memory.
    if !stores.iter().any(|it| it.starts_with("--memory")) {
        stores.push("--memory=2gb");
    }
    let megabytes = scaled(10_000, scale);
    let system = System::start(&runtime, ONE_REGION, &stores, plan.rtt)?;
    let cluster = system.cluster().ok_or_else(|| io::Error::other("expected a cluster"))?;
    let rate_at_rest = || {
        let began = Instant::now();
        while runtime.block_on(idle_load(&system, QUIET))? > IDLE && began.elapsed() < PATIENCE {}
        cluster.wait_until_at_rest(QUIET)?;
        let turn = |number| round(&system, Request::Set, CLIENTS, plan.turn, number);
        let rounds = (0..plan.rounds as u64).map(|number| runtime.block_on(turn(number)));
        Ok::<f64, io::Error>(medians(&rounds.collect::<io::Result<Vec<_>>>()?).rate)
    };
    cluster.neoctl("meta settings --split off")?;
    load(cluster, u64::from(megabytes) * 1_000_000)?;
    runtime.block_on(fill(&system))?;
    let one = rate_at_rest()?;
    cluster.neoctl("meta settings --split on")?;
    let grown = rate_at_rest()?;
    let regions = cluster.regions()?.len();
    let ratio = grown / one;
    Ok(format!(
        "SET, {CLIENTS} clients, {megabytes} MB: {grown:.0}/s by default (Regions: {regions}), \
         {one:.0}/s in one Region, ratio {ratio:.2} (target: {TARGET} at least) {}",
        verdict(ratio >= TARGET)
    ))
}
