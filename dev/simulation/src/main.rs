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
//! | [`clients`], [`session`], [`operator`], [`recover`], [`cut`] | who uses the cluster, with [`async_client`] |
//! | [`liveness`], [`invariants`], [`recovery`] | what is checked |
//! | [`workloads`] | what is sent on the data path, and its checkers |
//! | [`catalog`] | users and function libraries: their changes, and their checks |
//! | [`faults`] | how the faults are carried out |
//! | [`run`], [`bugs`], [`catalog_bugs`], [`copy_bugs`], [`eviction_bugs`], [`feed_bugs`], [`pipeline_bugs`], [`row_bugs`], [`search_bugs`], [`spanning_bugs`], [`plant`], [`campaign`] | one seed, seeded bugs, and many seeds |
//!
//! # A run
//!
//! A run has three meta servers and three to nine stores in zones, on one thread. The seed draws
//! the cluster, a minute of faults and operator commands, and every delay. The same program gives
//! the same trace for the same seed. A change of the code changes the history, so pin a fault with
//! its own test. Some faults wait for an event or a marked place, because chance rarely hits that
//! moment. Clients send in bursts at faults, elections and splits. Half of the seeds follow a plot
//! (`dev/simulation/src/scenario/plots.rs`), such as a lost quorum. JSON output adds every entry
//! and message to the trace, for a replay in the browser (`docs/console.md`).
//!
//! | Part | In a run |
//! | --- | --- |
//! | servers, gRPC, Redis connections, scripts, RocksDB | the real code, with directories on tmpfs, which must record birth times |
//! | time, entropy | simulated, in steps of 2 ms; wall clocks jump |
//! | network | delays, partitions in one or both directions, resets |
//! | processes | kills, pauses, shutdowns, the loss of a zone, the loss of a store for good, also in a staggered power failure |
//! | threads | apply, evaluation, write-behind, loads and the blocking pool are coroutines |
//! | compaction | never automatic; some seeds compact all data after a write-behind |
//! | limits | often a row cache of 8 KiB, tiny entries and short logs |
//! | disks | slow log writes, full disks, restored copies, power losses that cut the write-ahead log |
//! | operator | drains, evictions, splits, merges, moves, leader transfers and `recover` |
//! | administrators | concurrent changes of ACL users and function libraries, through any store |
//! | sizes | each key counts as 64 KiB, because the sizes of files depend on RocksDB's threads |
//! | not simulated | races outside marked places, a full disk under a compaction, a `recover` that loses writes, clock drift, clones, restored meta servers, TLS, the files of backups, earlier releases |
//!
//! A run fails if:
//!
//! * the history is not linearizable, or a server fails an assertion or exits unexpectedly;
//! * a workload gets a wrong reply;
//! * a key takes no write for 20 s although only a minority of the servers is under a fault;
//! * a Region's peer IDs do not grow, or replicas apply different configurations;
//! * a Region survives the loss of any zone before and after a move, but not during it;
//! * a lost store keeps its voters while meta leaders change every few seconds, or after `recover`;
//! * four minutes after the last fault, a Region lacks a leader or a replica, is too large, or
//!   still has operators or elections;
//! * without any fault, leaders still move after 30 s;
//! * a store serves a user although it lacks a change of users or libraries that was acknowledged
//!   10 s before, or refuses users although only meta servers are under a fault;
//! * at the end, the stores' users or libraries differ, or lack an acknowledged change;
//! * at the end, a key is not served, replicas differ or cannot be compared, or a slot does not
//!   have exactly one owner;
//! * at the end, `neoctl verify` would find a problem in a store, such as a count of keys or bytes
//!   that differs from a full scan.
//!
//! The operator makes only two repairs. It empties a restored directory that was rejected as stale,
//! and it recovers Regions whose quorum is lost for good.
//!
//! The summary counts rare events, such as aborted merges, and marked places. From 500 seeds on,
//! each must occur.
//!
//! # Workloads
//!
//! Every run reads and swaps eight strings, and draws up to three of the first six workloads below.
//! Each client draws whether it pipelines and whether it reads from followers. In a quarter of the
//! runs the stores are proxies. A violation prints the calls that prove it.
//!
//! | Workload | Must hold |
//! | --- | --- |
//! | append | transactions and scripts over several lists are strictly serializable |
//! | transfers | with `WATCH`, every read sees the same total; with `--spanning`, so does the cut of a backup |
//! | leases | a key or hash field lives while it is renewed, and never comes back; clock faults allow their offset (`docs/guarantees.md`); with `--spanning`, the time that scripts store in a key never goes back, and a read sees the write before it |
//! | queues | no job is given twice, only an unanswered pop loses one, and no waiter sleeps beside one |
//! | model | commands on large strings, lists, hashes, sets, sorted sets and streams reply as a model does |
//! | cache | a changed key is invalidated within 5 s, or the connection ends |
//! | flush | outside cluster mode, `FLUSHDB` removes what was written before it, and nothing else |
//! | untagged | append without hash tags, outside cluster mode: requests span Regions, and race single writes |
//! | search | a search on any store has every acknowledged write, no expired document and no half of a transaction within a slot; `FLAT` equals brute force |
//! | pipelines | the reads, writes, transactions and scripts of a pipeline take effect in the order sent; outside cluster mode also across Regions |
//! | eviction | a cache ends within `maxmemory`, and a key that has lost its deadline is never evicted |
//! | headroom | while a large value moves between slots below `maxmemory`, no key is evicted and no write refused |
//! | deposed | a store that is cut off serves no old value, to a command, a transaction or a script |
//! | feed | consumers that crash and resume get every acknowledged write once, in whole units, or a justified `CHANGESLOST`; replayed, every kind of effect gives the same keys |
//!
//! Half of the seeds have the change journal on, and those of them without a plot also run `feed`.
//! With `--feed` it is every seed's only workload, and meets `FLUSHALL`, `CONFIG SET` and plots of
//! its own (`dev/simulation/src/scenario/journal.rs`).
//!
//! With `--spanning` each seed runs one of append, transfers, queues, leases, flush and feed
//! without hash tags. Steps of transactions are delayed and lost, and no lock may remain.
//!
//! 5% of the seeds also run `search`. With `--search` it is every seed's only workload. The
//! same holds for `pipelines`, with 2.5% and `--pipelines`. `eviction` and `headroom` run only with
//! `--eviction`.
//!
//! # Marked places
//!
//! `engine/src/simulation.rs` lists the places at which a seed may make a server slow, or send it
//! down a rare path. To add one, add a row there and one of these calls:
//!
//! | Call | In a simulation |
//! | --- | --- |
//! | `chooses(place)` | sometimes returns true |
//! | `delay_at(place).await` | sometimes delays the task |
//! | `stall(place)` | sometimes suspends the thread, if it is inside `with_stalls` |
//!
//! A lock that a stalled thread may hold must be taken with `simulation::lock`. Otherwise the run
//! hangs, and fails after 500 s.
//!
//! A server also asks `neokv_engine::simulation` where it would start a thread or measure the
//! machine. It starts blocking work with `neokv_raftstore::spawn_blocking`, which runs as a
//! coroutine here.
//!
//! # Seeded bugs
//!
//! A **seeded bug** takes one guard out of a copy of the sources. `dev/simulation/src/bugs.rs`
//! lists them, each with the number of seeds within which it must be found. Those of the
//! change feed are in `dev/simulation/src/feed_bugs.rs`, and those of requests across Regions in
//! `dev/simulation/src/spanning_bugs.rs`. Those of packed collections and of the filters of absent
//! keys are in `dev/simulation/src/row_bugs.rs`, and those of search indexes in
//! `dev/simulation/src/search_bugs.rs`. Those of the catalog are in
//! `dev/simulation/src/catalog_bugs.rs`, and those of copied directories in
//! `dev/simulation/src/copy_bugs.rs`. Those of pipelines are in
//! `dev/simulation/src/pipeline_bugs.rs`, and those of eviction in
//! `dev/simulation/src/eviction_bugs.rs`.

#[path = "../../../tests/src/async_client.rs"]
mod async_client;
mod bugs;
mod campaign;
mod catalog;
mod catalog_bugs;
mod clients;
mod clock;
mod copy_bugs;
mod cut;
mod disk;
mod eviction_bugs;
mod faults;
mod feed_bugs;
mod invariants;
mod liveness;
mod machine;
mod network;
mod operator;
mod pace;
mod pipeline_bugs;
mod places;
mod plant;
mod process;
mod recover;
mod recovery;
mod row_bugs;
mod run;
mod scenario;
mod search_bugs;
mod session;
mod spanning_bugs;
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
use crate::scenario::{Mode, Scenario};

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
    /// Test only the change feed: every seed has its workload, and most follow one of its plots
    #[arg(long, conflicts_with_all = ["plain", "stores"])]
    feed: bool,
    /// Test only requests across Regions: every seed has one workload without hash tags
    #[arg(long, conflicts_with_all = ["plain", "feed", "stores"])]
    spanning: bool,
    /// Test only search indexes: every seed has their workload, and half follow a plot for it
    #[arg(long, conflicts_with_all = ["plain", "feed", "spanning", "stores"])]
    search: bool,
    /// Test only mixed pipelines: every seed has their workload, half of them across Regions
    #[arg(long, conflicts_with_all = ["plain", "feed", "spanning", "search", "stores"])]
    pipelines: bool,
    /// Test only eviction: every seed has a limit, half stay below it, and half follow a plot
    #[arg(long)]
    #[arg(conflicts_with_all = ["plain", "feed", "spanning", "search", "pipelines", "stores"])]
    eviction: bool,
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
    let mode = match options {
        Options { plain: true, .. } => Mode::Plain,
        Options { feed: true, .. } => Mode::Feed,
        Options { spanning: true, .. } => Mode::Spanning,
        Options { search: true, .. } => Mode::Search,
        Options { pipelines: true, .. } => Mode::Pipelines,
        Options { eviction: true, .. } => Mode::Eviction,
        _ => Mode::Full,
    };
    let runner = Runner { stores, bug: None, has_steps: options.json, mode };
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
    let scenario = Scenario::draw(seed, runner.stores, runner.mode);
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
