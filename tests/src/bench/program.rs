//! The command line of `bench`, and the table of its benchmarks.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::against::OtherBuild;
use super::arguments::{names, positive, scale, time};
use super::cluster::elastic::MEASURES;
use super::cluster::{grown, spanning};
use super::{
    Size, applications, backup, bloom, cache, cluster, collections, cost, disk, journal, json,
    keys, large, loading, peers, proportion, queues, ranks, shared, sustained, sweep, tenants,
};
use crate::cluster::relay::parse_rtt;
use crate::process::prefer_programs_in;

/// Compares NeoKV with its peers. Without a command it measures one server.
#[derive(Parser)]
#[command(name = "bench", args_conflicts_with_subcommands = true)]
pub struct Program {
    #[command(subcommand)]
    suite: Option<Suite>,
    #[command(flatten)]
    server: ServerOptions,
}

#[derive(Subcommand)]
enum Suite {
    /// Measure three stores, beside etcd
    Cluster(ClusterOptions),
    /// Count instructions, allocations, system calls and context switches per command
    Cost(CostOptions),
    /// Plot minutes of writes beside paced clients
    Sustained(SustainedOptions),
}

/// What every suite takes.
#[derive(Args)]
struct Common {
    /// Tests to run; a wrong name lists them
    #[arg(long, value_name = "TEST,...")]
    only: Option<String>,
    /// Directory of the programs to measure [default: that of this program]
    #[arg(long, value_name = "DIR")]
    programs: Option<String>,
    /// Options for neokv or neostore. They are not passed to the previous release
    #[arg(last = true)]
    arguments: Vec<String>,
}

#[derive(Args)]
struct SizeOptions {
    /// Turns of each system, of which the median is shown
    #[arg(long, value_name = "N", default_value = "5", value_parser = positive::<usize>)]
    rounds: usize,
    /// Factor for all times and sizes
    #[arg(long, value_name = "X", default_value = "1", value_parser = scale)]
    scale: f64,
}

#[derive(Args)]
struct ServerOptions {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    size: SizeOptions,
    /// Run only the table of common commands, beside Redis, Valkey and Kvrocks
    #[arg(long)]
    peers: bool,
    /// Length of the test `queue`
    #[arg(long, value_name = "N", default_value = "5", value_parser = positive::<u32>)]
    minutes: u32,
    /// Time of a read in the tests `disk` and `disk-cluster`; 0 is the real disk
    #[arg(long, value_name = "MS", default_value = "0.5", value_parser = milliseconds)]
    disk_latency: Duration,
    /// Sweep only the requests with one of these commands
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    commands: Vec<String>,
    /// Directory of another build. In sweep, misses, million and disk it takes turns with this
    /// one, and the rows that have become slower are listed
    #[arg(long, value_name = "DIR", value_parser = OtherBuild::in_directory)]
    against: Option<OtherBuild>,
}

#[derive(Args)]
struct ClusterOptions {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    size: SizeOptions,
    /// Round trip between servers, such as 2ms. Unless chosen otherwise, runs set, get, evalsha and
    /// watch with 1, 8 and 64 clients
    #[arg(long, value_name = "TIME", value_parser = parse_rtt)]
    rtt: Option<Duration>,
    /// Numbers of clients
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = positive::<u32>)]
    clients: Option<Vec<u32>>,
    /// Numbers of Regions
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = positive::<u32>)]
    regions: Option<Vec<u32>>,
    /// Length of a turn
    #[arg(long, value_name = "TIME", default_value = "1", value_parser = seconds)]
    seconds: Duration,
    /// Leave etcd out
    #[arg(long)]
    no_etcd: bool,
}

#[derive(Args)]
struct CostOptions {
    #[command(flatten)]
    common: Common,
    /// Factor for the number of commands
    #[arg(long, value_name = "X", default_value = "1", value_parser = scale)]
    scale: f64,
    /// Keep callgrind's profiles there
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

/// The tests trickle and overwrites imply strings. Servers store their data in TMPDIR.
#[derive(Args)]
struct SustainedOptions {
    #[command(flatten)]
    common: Common,
    /// Some of neokv, previous, kvrocks, valkey, cluster and previous-cluster [default: all]
    #[arg(long, value_name = "NAME,...")]
    servers: Option<String>,
    /// Keys and values of a bulk load [default: 1500m; 500m for a cluster]
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    data: Option<u64>,
    /// Length of trickle, overwrites and sessions [default: 2min]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    duration: Option<Duration>,
    /// Maximum wait for background writes after a workload [default: 1min]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    settle: Option<Duration>,
    /// Memory budget of each server or store [default: 512mb]
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    memory: Option<u64>,
    /// Connections that send the workload [default: depends on the workload]
    #[arg(long, value_name = "N", value_parser = positive::<u32>)]
    loaders: Option<u32>,
    /// Requests per second of all paced clients; 0 for none [default: 800]
    #[arg(long, value_name = "N")]
    paced: Option<u16>,
    /// Directory of the previous release's programs [default: that of dev/scripts/previous-release]
    #[arg(long, value_name = "DIR", value_parser = directory)]
    previous: Option<PathBuf>,
    /// Directory for tables, plots and CSV files [default: target/bench-sustained]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Copy RocksDB's LOG and the server's log there too
    #[arg(long)]
    keep_log: bool,
    /// After a load of neokv or cluster, time a restart, a repair, a backup, a flush and a restore
    #[arg(long)]
    operations: bool,
}

/// What a benchmark of one server is given.
struct Run<'a> {
    neokv: &'a [&'a str],
    size: Size,
    options: &'a ServerOptions,
}

impl Run<'_> {
    fn other(&self) -> Option<&OtherBuild> {
        self.options.against.as_ref()
    }
}

/// A benchmark of one server.
struct Benchmark {
    name: &'static str,
    /// Whether it runs without `--only`. The others take long, or need a cluster.
    is_default: bool,
    run: fn(&Run<'_>) -> io::Result<()>,
}

const fn always(name: &'static str, run: fn(&Run<'_>) -> io::Result<()>) -> Benchmark {
    Benchmark { name, is_default: true, run }
}

const fn if_named(name: &'static str, run: fn(&Run<'_>) -> io::Result<()>) -> Benchmark {
    Benchmark { name, is_default: false, run }
}

/// They follow the rows of [`peers`], and precede those of [`journal`].
const BENCHMARKS: &[Benchmark] = &[
    always("shared", |it| shared::measure(it.neokv, it.size, print)),
    always("sweep", |it| {
        sweep::measure(it.neokv, it.other(), it.size, &it.options.commands, print)
    }),
    always("tools", |it| sweep::tools::measure(it.neokv, it.size.scale, print)),
    always("applications", |it| applications::measure(it.neokv, it.size, print)),
    always("collections", |it| collections::measure(it.neokv, it.size, print)),
    always("keys", |it| keys::measure(it.neokv, it.size.scale, print)),
    always("inserts", |it| proportion::inserts(it.neokv, it.size.scale, print)),
    always("samples", |it| proportion::samples(it.neokv, it.size, print)),
    always("queue", |it| queues::steady(it.neokv, it.options.minutes, it.size.scale, print)),
    always("drain", |it| queues::drain(it.neokv, it.size).map(|figure| print(&figure.line()))),
    always("waiters", |it| queues::waiters(it.neokv, it.size, print)),
    always("ranks", |it| ranks::measure(it.neokv, it.size, print)),
    always("load", |it| loading::measure(it.neokv, it.size, print)),
    always("backup", |it| backup::measure(it.neokv, it.size.scale, print)),
    if_named("json", |it| json::measure(it.neokv, it.size, print)),
    if_named("bloom", |it| bloom::measure(it.neokv, it.size, print)),
    if_named("cache", |it| cache::hit_rates(it.neokv, it.size.scale, print)),
    if_named("cache-queue", |it| cache::beside_queue(it.neokv, it.size.scale, print)),
    if_named("tenants", |it| tenants::measure(it.neokv, it.size, print)),
    if_named("million", |it| large::MILLION.measure(it.neokv, it.other(), it.size, print)),
    if_named("misses", |it| large::MISSES.measure(it.neokv, it.other(), it.size, print)),
    if_named("disk", |it| on_slow_disk(it, false)),
    if_named("disk-cluster", |it| on_slow_disk(it, true)),
];

/// The benchmarks in which another build can take turns.
const ALTERNATING: [&str; 4] = ["sweep", "million", "misses", "disk"];

fn on_slow_disk(run: &Run<'_>, is_cluster: bool) -> io::Result<()> {
    let plan = disk::Plan { latency: run.options.disk_latency, is_cluster, other: run.other() };
    disk::measure(run.neokv, plan, run.size, print)
}

impl Program {
    /// Runs the chosen benchmarks, and prints their results as they come.
    ///
    /// # Errors
    /// Of kind `InvalidInput` for a wrong option.
    pub fn run(self) -> io::Result<()> {
        match self.suite {
            None => self.server.run(),
            Some(Suite::Cluster(options)) => options.run(),
            Some(Suite::Cost(options)) => options.run(),
            Some(Suite::Sustained(options)) => options.run(),
        }
    }
}

impl Common {
    /// Chooses the programs. Returns the tests that `--only` names, if it is given.
    fn prepare(&self, tests: &[&'static str]) -> io::Result<Option<Vec<&'static str>>> {
        if let Some(dir) = &self.programs {
            prefer_programs_in(dir).map_err(|why| usage(format!("invalid --programs: {why}")))?;
        }
        let only = self.only.as_deref().map(|text| names(text, tests));
        only.transpose().map_err(|why| usage(format!("invalid --only: {why}")))
    }

    fn arguments(&self) -> Vec<&str> {
        self.arguments.iter().map(String::as_str).collect()
    }
}

impl ServerOptions {
    fn run(&self) -> io::Result<()> {
        let mut tests = peers::tests();
        if !self.peers {
            tests.extend(BENCHMARKS.iter().map(|it| it.name).chain(journal::tests()));
        }
        let only = self.common.prepare(&tests)?.unwrap_or_else(|| {
            let defaults = BENCHMARKS.iter().filter(|it| it.is_default && !self.peers);
            peers::tests().into_iter().chain(defaults.map(|it| it.name)).collect()
        });
        if self.against.is_some()
            && let Some(test) = only.iter().find(|test| !ALTERNATING.contains(test))
        {
            let able = ALTERNATING.join(",");
            return Err(usage(format!(
                "the test {test} does not support --against; use --only {able}"
            )));
        }
        let size = Size { rounds: self.size.rounds, scale: self.size.scale };
        let run = Run { neokv: &self.common.arguments(), size, options: self };
        if peers::tests().iter().any(|name| only.contains(name)) {
            peers::measure(&only, run.neokv, size.rounds, size.scale, print)?;
        }
        for benchmark in BENCHMARKS.iter().filter(|it| only.contains(&it.name)) {
            (benchmark.run)(&run)?;
        }
        let mut of_journal = journal::tests().filter(|name| only.contains(name));
        of_journal.try_for_each(|name| journal::measure(name, run.neokv, size, print))
    }
}

impl ClusterOptions {
    fn run(self) -> io::Result<()> {
        let mut usual = Vec::from_iter(cluster::TESTS.iter().map(|test| test.name));
        usual.extend(["shared", spanning::NAME]);
        usual.extend(MEASURES.iter().map(|(name, _)| *name));
        let only = self.common.prepare(&[&usual[..], &[grown::NAME]].concat())?;
        let SizeOptions { rounds, scale } = self.size;
        // Less data is no reason for shorter turns there.
        let is_only_grown = only.as_deref() == Some(&[grown::NAME][..]);
        let for_latency = self.rtt.map(|_| vec!["set", "get", "evalsha", "watch"]);
        let plan = cluster::Plan {
            tests: only.or(for_latency).unwrap_or(usual),
            clients: self.clients.or(self.rtt.map(|_| vec![1, 8, 64])),
            regions: self.regions,
            rounds,
            turn: if is_only_grown { self.seconds } else { self.seconds.mul_f64(scale) },
            rtt: self.rtt.unwrap_or_default(),
            has_etcd: !self.no_etcd,
            stores: self.common.arguments.clone(),
        };
        let measures = Vec::from_iter(MEASURES.iter().filter(|it| plan.tests.contains(&it.0)));
        if let Some((name, _)) = measures.first().filter(|_| !plan.rtt.is_zero()) {
            return Err(usage(format!("the test {name} does not support --rtt")));
        }
        cluster::measure(&plan, |line| print(&line))?;
        if plan.tests.contains(&"shared") {
            shared::measure_cluster(&plan, print)?;
        }
        if plan.tests.contains(&spanning::NAME) {
            spanning::measure(&plan, |line| print(&line))?;
        }
        if plan.tests.contains(&grown::NAME) {
            print(&grown::measure(&plan, scale)?);
        }
        for (_, measure) in measures {
            measure(&self.common.arguments(), scale)?.iter().for_each(|it| print(&it.line()));
        }
        Ok(())
    }
}

impl CostOptions {
    fn run(&self) -> io::Result<()> {
        let mut workloads = cost::WORKLOADS.to_vec();
        let mut tests = Vec::from_iter(workloads.iter().map(|it| it.name));
        tests.dedup();
        if let Some(only) = self.common.prepare(&tests)? {
            workloads.retain(|it| only.contains(&it.name));
        }
        self.keep.iter().try_for_each(std::fs::create_dir_all)?;
        let neokv = &self.common.arguments();
        let plan = cost::Plan { neokv, scale: self.scale, keep: self.keep.as_deref() };
        cost::measure(&workloads, plan, print)
    }
}

impl SustainedOptions {
    fn run(self) -> io::Result<()> {
        let all = sustained::Plan::default();
        let servers = self.servers.map(|text| names(&text, &all.servers)).transpose();
        let servers = servers.map_err(|why| usage(format!("invalid --servers: {why}")))?;
        let plan = sustained::Plan {
            workloads: self.common.prepare(&all.workloads)?.unwrap_or(all.workloads),
            servers: servers.unwrap_or(all.servers),
            data: self.data,
            duration: self.duration.unwrap_or(all.duration),
            settle: self.settle.unwrap_or(all.settle),
            memory: self.memory.unwrap_or(all.memory),
            loaders: self.loaders,
            paced_rate: self.paced.unwrap_or(all.paced_rate),
            previous: self.previous.or(all.previous),
            out: self.out.unwrap_or(all.out),
            keeps_log: self.keep_log,
            times_operations: self.operations,
            neokv: self.common.arguments,
        };
        sustained::measure(&plan, print)
    }
}

fn print(line: &str) {
    println!("{line}");
}

fn usage(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

fn seconds(text: &str) -> Result<Duration, String> {
    time(text, Duration::from_secs(1))
}

fn milliseconds(text: &str) -> Result<Duration, &'static str> {
    let number = text.trim_end_matches("ms").parse::<f64>().ok();
    let number = number.filter(|it| (0.0..=1000.0).contains(it));
    number.map(|it| Duration::from_secs_f64(it / 1e3)).ok_or("expected 0 to 1000 milliseconds")
}

fn bytes(text: &str) -> Result<u64, String> {
    match neokv_options::parse_size(text).map_err(|error| error.to_string())? {
        ..1_000_000 => Err("expected at least 1m".into()),
        bytes => Ok(bytes),
    }
}

fn directory(text: &str) -> Result<PathBuf, &'static str> {
    Some(PathBuf::from(text)).filter(|it| it.is_dir()).ok_or("expected a directory")
}
