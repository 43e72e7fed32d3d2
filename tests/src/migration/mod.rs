//! A live migration from Redis or Valkey into a cluster, under writes and faults.
//!
//! ```text
//! copy ─► kill neoctl ─► kill a leader ─► kill neoctl ─► cut over ─► compare
//! ```
//!
//! The application writes throughout. Its pause runs from the last write that the source has
//! acknowledged to the first that the cluster has, which it sends once the cut-over has exited.

mod application;
mod check;
mod tool;

use std::fmt;
use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use self::application::CLOCK;
pub use self::tool::Tool;
use crate::cluster::client::{Client, Outcome};
use crate::cluster::{Cluster, Options, PATIENCE};
use crate::oracle::Oracle;
use crate::process::built_binary;

/// The backlog must hold the writes that arrive while `neoctl` is down or copies.
const SOURCE_ARGUMENTS: [&str; 6] = [
    "--repl-backlog-size",
    "256mb",
    "--client-output-buffer-limit",
    "replica 1gb 0 0",
    "--repl-diskless-sync-delay",
    "0",
];

/// The import has caught up once the cluster has a write of at most this age.
const CAUGHT_UP: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a run does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The server to move from.
    pub source: Oracle,
    /// The keys that it has before the application starts.
    pub keys: u64,
    /// Write commands per second.
    pub rate: u64,
    /// Draws the values, the writes and the times of the kills.
    pub seed: u64,
    /// How long the lag is measured. The time before each fault is at most as long.
    pub steady: Duration,
    /// `--max-pause` of the cut-over.
    pub max_pause: Duration,
}

impl Plan {
    /// How many groups of five keys the application writes to.
    fn groups(&self) -> u64 {
        (self.keys / 100).max(1)
    }
}

/// What a run has measured.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The keys that are equal on both sides at the end.
    pub keys: i64,
    /// Write commands that the source has acknowledged.
    pub writes: u64,
    /// The same per second.
    pub rate: f64,
    /// The time until the import had first caught up.
    pub copy: Duration,
    /// The median age of the cluster's latest write, without faults.
    pub median_lag: Duration,
    /// Its maximum.
    pub max_lag: Duration,
    /// How long the cut-over ran.
    pub cutover: Duration,
    /// The application's longest time without an acknowledged write.
    pub longest_pause: Duration,
    /// The peak resident memory of `import --follow`, in bytes.
    pub import_rss: u64,
    /// The same of `import --cut-over`.
    pub cutover_rss: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "equal keys     {}", self.keys)?;
        writeln!(f, "writes         {}, {:.0} a second", self.writes, self.rate)?;
        writeln!(f, "first copy     {:.1?}", self.copy)?;
        writeln!(f, "lag            median {:.0?}, maximum {:.0?}", self.median_lag, self.max_lag)?;
        writeln!(f, "cut-over       {:.1?}", self.cutover)?;
        writeln!(f, "longest pause  {:.2?}", self.longest_pause)?;
        let [import, cutover] = [self.import_rss, self.cutover_rss].map(|bytes| bytes >> 20);
        write!(f, "peak RSS       import {import} MiB, cut-over {cutover} MiB")
    }
}

/// Carries out a plan, and tells `progress` of each step.
///
/// # Errors
///
/// A program has failed, the import has not caught up, or the two sides differ.
pub fn run(plan: &Plan, mut progress: impl FnMut(&str)) -> io::Result<Summary> {
    let source = plan.source.start(&SOURCE_ARGUMENTS)?;
    application::fill(&mut source.connect()?, plan)?;
    let meta_arguments = vec!["--initial-regions=3".to_owned()];
    let cluster = Cluster::start(Options { meta_arguments, ..Options::default() })?;
    cluster.wait_until_ok()?;
    let (from, epoch) = (format!("redis://127.0.0.1:{}", source.port()), Instant::now());
    let (client, summary) = (cluster.client(), Summary::default());
    let mut run = Run { plan, cluster, client, from, epoch, summary };
    let (connection, stop) = (source.connect()?, AtomicBool::new(false));
    let (mut import, mut written) = std::thread::scope(|scope| {
        let application = scope.spawn(|| application::write(connection, plan, epoch, &stop));
        let import = run.migrate(&mut progress);
        // After a cut-over the application must stop because the source refuses it.
        let end = Instant::now() + PATIENCE;
        while import.is_ok() && !application.is_finished() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        let is_refused = application.is_finished();
        stop.store(true, Ordering::Relaxed);
        let written = application.join().map_err(|_| io::Error::other("a thread panicked"))?;
        let import = import?;
        if !is_refused {
            return Err(io::Error::other("the source accepts writes after the cut-over"));
        }
        written.map(|written| (import, written))
    })?;
    let seconds = epoch.elapsed().as_secs_f64();
    run.client.insist(&["SET", "moved", "yes"])?;
    written.note_acknowledgement();
    run.until("the end of the import", |_| import.has_succeeded())?;
    progress("comparing both sides");
    Ok(Summary {
        keys: check::equal(&mut source.connect()?, &run.cluster, 1, written.increments)?,
        writes: written.writes,
        rate: written.writes as f64 / seconds,
        longest_pause: written.longest_pause,
        import_rss: run.summary.import_rss.max(import.peak_rss()),
        ..run.summary
    })
}

struct Run<'a> {
    plan: &'a Plan,
    cluster: Cluster,
    client: Client,
    /// The URL of the source.
    from: String,
    /// The zero of the application's clock.
    epoch: Instant,
    summary: Summary,
}

impl Run<'_> {
    /// Everything up to the exit of the cut-over. Returns the import.
    fn migrate(&mut self, progress: &mut impl FnMut(&str)) -> io::Result<Tool> {
        let (mut random, steady) = (fastrand::Rng::with_seed(self.plan.seed), self.plan.steady);
        let mut wait = || std::thread::sleep(steady.mul_f64(random.f64()));
        progress("copying");
        let mut import = self.neoctl(&["import", "--follow"])?;
        self.catch_up(&mut import)?;
        self.summary.copy = self.epoch.elapsed();
        wait();
        progress("killing neoctl");
        import = self.replace(import)?;
        wait();
        progress("killing a leader");
        let leader = self.cluster.busiest()?;
        self.cluster.kill(leader)?;
        self.catch_up(&mut import)?;
        self.cluster.restart(leader)?;
        wait();
        progress("killing neoctl again");
        import = self.replace(import)?;
        self.cluster.wait_until_whole()?;
        self.catch_up(&mut import)?;
        progress("measuring the lag");
        self.measure_lag()?;
        progress("cutting over");
        let (start, limit) = (Instant::now(), format!("{}ms", self.plan.max_pause.as_millis()));
        let mut cutover =
            self.neoctl(&["import", "--cut-over", "--allow-uncompared", "--max-pause", &limit])?;
        self.until("the cut-over", |_| import.has_succeeded().and(cutover.has_succeeded()))?;
        (self.summary.cutover, self.summary.cutover_rss) = (start.elapsed(), cutover.peak_rss());
        progress(cutover.output().trim_end());
        Ok(import)
    }

    fn neoctl(&self, words: &[&str]) -> io::Result<Tool> {
        let mut command = Command::new(built_binary("neoctl")?);
        command.args(["--meta", &self.cluster.meta_addresses(), "--timeout", "60s"]);
        Tool::start(command.args(words).args(["--from", &self.from, "-w"]))
    }

    /// Kills the import, and waits until a new one has caught up.
    fn replace(&mut self, import: Tool) -> io::Result<Tool> {
        self.summary.import_rss = self.summary.import_rss.max(import.peak_rss());
        drop(import);
        let mut import = self.neoctl(&["import", "--follow"])?;
        self.catch_up(&mut import)?;
        Ok(import)
    }

    /// Waits until the cluster has a write that is recent, and was made after this call.
    fn catch_up(&mut self, import: &mut Tool) -> io::Result<()> {
        let start = Instant::now();
        self.until("catching up", |run| {
            if import.has_succeeded()? {
                return Err(io::Error::other(format!("the import ended: {}", import.output())));
            }
            Ok(run.lag().is_some_and(|lag| lag < CAUGHT_UP.min(start.elapsed())))
        })
    }

    fn measure_lag(&mut self) -> io::Result<()> {
        let (end, mut lags) = (Instant::now() + self.plan.steady, Vec::new());
        self.until("a reply of the cluster", |run| {
            lags.extend(run.lag());
            Ok(!lags.is_empty() && Instant::now() >= end)
        })?;
        lags.sort();
        self.summary.median_lag = lags.get(lags.len() / 2).copied().unwrap_or_default();
        self.summary.max_lag = lags.last().copied().unwrap_or_default();
        Ok(())
    }

    /// The age of the application's clock in the cluster.
    fn lag(&mut self) -> Option<Duration> {
        let Outcome::Answered(clock) = self.client.call(CLOCK, &["GET", CLOCK]) else {
            return None;
        };
        let written = Duration::from_millis(clock.as_text()?.parse().ok()?);
        Some(self.epoch.elapsed().saturating_sub(written))
    }

    fn until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> io::Result<bool>,
    ) -> io::Result<()> {
        let end = Instant::now() + PATIENCE + Duration::from_millis(self.plan.keys);
        while !is_done(self)? {
            if Instant::now() >= end {
                return Err(io::Error::other(format!("timed out waiting for {what}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
