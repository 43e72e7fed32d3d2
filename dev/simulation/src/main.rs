//! Runs whole clusters on one thread, under a simulated clock, network and disk. A seed is a
//! history: it draws the faults, and gives the same trace every time.
//!
//! The servers are the real `neometa` and `neostore`, with gRPC, Redis connections and RocksDB.
//! Each is a tokio runtime that runs only when it is stepped, above a C library whose clock,
//! entropy and sockets are replaced. A module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`clock`], [`network`], [`disk`], [`threads`], [`process`] | the simulated machine |
//! | [`system`] | the functions of the C library that lead there |
//! | [`scenario`], [`trace`] | what a seed draws, and what is recorded |
//! | [`pace`], [`places`] | when clients send, and what happens at the servers' marked places |
//! | [`machine`] | a server with its directory |
//! | [`clients`], [`session`], [`operator`], [`recover`] | who uses the cluster, with [`async_client`] |
//! | [`liveness`], [`invariants`], [`recovery`] | what is checked |
//! | [`workloads`] | what is sent on the data path, and its checkers |
//! | [`catalog`] | users and function libraries: their changes, and their checks |
//! | [`faults`] | how the faults are carried out |
//! | [`run`], [`bugs`], [`plant`], [`campaign`] | one seed, seeded bugs, and many seeds |

#[path = "../../../tests/src/async_client.rs"]
mod async_client;
mod bugs;
mod campaign;
mod catalog;
mod clients;
mod clock;
mod disk;
mod faults;
mod invariants;
mod liveness;
mod machine;
mod network;
mod operator;
mod pace;
mod places;
mod plant;
mod process;
mod recover;
mod recovery;
mod run;
mod scenario;
mod session;
mod system;
mod threads;
mod trace;
mod workloads;

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use crate::campaign::Runner;
use crate::scenario::Scenario;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The real time after which a run counts as hung.
const HUNG: Duration = Duration::from_secs(500);

/// Simulates NeoKV clusters under faults, and checks their invariants.
#[derive(Parser)]
struct Options {
    /// Seeds to run, on all cores
    #[arg(value_name = "FROM..TO", default_value = "0..1000", value_parser = seeds)]
    seeds: Range<u64>,
    /// Go on after a seed has failed
    #[arg(long, conflicts_with = "seed")]
    keep_going: bool,
    /// Number of stores, instead of the one that the seed draws
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=9))]
    stores: Option<u8>,
    /// Test only placement: no workloads, marked places or plots
    #[arg(long)]
    plain: bool,
    /// Run one seed. If it fails, find a small set of its faults that still does
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Inject only the faults with these numbers, as the trace shows them
    #[arg(long, value_name = "N,...", requires = "seed", value_delimiter = ',', num_args = 0..)]
    faults: Option<Vec<usize>>,
    /// Print faults, elections, operators and warnings, instead of shrinking
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Print the outcome and the whole trace as JSON, which the web console can replay
    #[arg(long, requires = "seed", conflicts_with = "trace")]
    json: bool,
    /// Be the process of one run, with its directories here
    #[arg(long = "in", requires = "seed", hide = true)]
    root: Option<PathBuf>,
    /// Put the seeded bugs into a copy of the sources
    #[arg(long, exclusive = true, hide = true)]
    plant: Option<PathBuf>,
    /// Find the seeded bugs whose names contain this, in a program that was built with them
    #[arg(long, exclusive = true, hide = true)]
    bugs: Option<String>,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let range =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|it| !it.is_empty()).ok_or_else(|| "expected a range such as 0..1000".into())
}

fn main() -> ExitCode {
    let options = Options::parse();
    let stores = options.stores.map(usize::from);
    let runner = Runner { stores, bug: None, has_steps: options.json, is_plain: options.plain };
    let passed = match (options.seed, &options.root) {
        _ if let Some(copy) = &options.plant => plant::plant(copy).map(|()| true),
        _ if let Some(name) = &options.bugs => campaign::find_bugs(name),
        (Some(seed), Some(root)) => be_one_run(seed, runner, options.faults.as_deref(), root),
        (Some(seed), None) => replay(seed, runner, &options),
        (None, _) => runner.run_all(options.seeds, options.keep_going),
    };
    passed.map_or_else(
        |error| {
            eprintln!("simulate: {error}");
            ExitCode::from(2)
        },
        |passed| ExitCode::from(u8::from(!passed)),
    )
}

fn be_one_run(seed: u64, runner: Runner, only: Option<&[usize]>, root: &Path) -> io::Result<bool> {
    std::thread::spawn(|| {
        std::thread::sleep(HUNG);
        eprintln!("it has not ended within {HUNG:?}");
        system::exit(1);
    });
    let scenario = Scenario::draw(seed, runner.stores, runner.is_plain);
    let outcome = run::run(seed, scenario, only, root, runner.has_steps)?;
    writeln!(io::stdout(), "{}", serde_json::to_string(&outcome)?)?;
    system::exit(0)
}

fn replay(seed: u64, runner: Runner, options: &Options) -> io::Result<bool> {
    let (outcome, mut out) = (runner.run(seed, options.faults.as_deref())?, io::stdout());
    if options.json {
        writeln!(out, "{}", serde_json::to_string(&outcome)?)?;
        return Ok(outcome.violation.is_none());
    }
    writeln!(out, "seed {seed}: {}", outcome.scenario)?;
    for event in outcome.events.iter().filter(|event| options.trace && event.is_notable()) {
        writeln!(out, "{event}")?;
    }
    let verdict = outcome.violation.as_deref().unwrap_or("passed");
    writeln!(out, "{verdict}\n{} commands, digest {}", outcome.commands, outcome.digest)?;
    if outcome.violation.is_some() && !options.trace && options.faults.is_none() {
        runner.shrink(&outcome)?;
    }
    Ok(outcome.violation.is_none())
}
