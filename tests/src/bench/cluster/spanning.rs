//! What requests across Regions cost, beside those within one, on three proxies with 16 Regions.

use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::super::collections::run_bullmq;
use super::super::figures::Figure;
use super::super::median;
use super::Plan;
use super::elastic::{QUIET, figure};
use crate::client::Connection;
use crate::cluster::client::key_in;
use crate::cluster::{Cluster, Options};

/// The name that `--only` takes.
pub const NAME: &str = "spanning";

/// BullMQ's jobs for each second of a turn, with a hash tag and without.
const JOBS: (f64, f64) = (2000.0, 1000.0);

/// A cluster, and two keys whose Regions are led by stores 1 and 2.
struct Subject<'a> {
    plan: &'a Plan,
    cluster: Cluster,
    keys: [String; 2],
}

/// Measures, and gives the lines as they come.
pub fn measure(plan: &Plan, mut tell: impl FnMut(String)) -> io::Result<()> {
    let cluster = start(plan, 16)?;
    let key = |store| {
        let slots = cluster.led_by(store)?.pop();
        key_in(slots.ok_or_else(|| io::Error::other("a store leads no Region"))?)
    };
    let mut subject = Subject { plan, keys: [key(1)?, key(2)?], cluster };
    subject.commands(&mut tell)?;
    subject.queues(&mut tell)?;
    subject.entries(&mut tell)?;
    tell(subject.backups()?.line());
    tell(subject.lost_coordinator()?.line());
    Ok(())
}

fn start(plan: &Plan, regions: usize) -> io::Result<Cluster> {
    let proxies = ["--proxy", "--cluster-mode=no"].map(String::from);
    let cluster = Cluster::start(Options {
        meta_arguments: vec![format!("--initial-regions={regions}")],
        store_arguments: [&proxies[..], &plan.stores].concat(),
        rtt: plan.rtt,
        ..Options::default()
    })?;
    cluster.wait_until_whole()?;
    cluster.wait_until_at_rest(QUIET)?;
    Ok(cluster)
}

fn run_python_queue(python: &Path, framework: &str, port: u16, jobs: u32) -> io::Result<()> {
    let mut command = Command::new(python);
    command.args(["-c", include_str!("../../../applications/queues_bench.py"), framework]);
    let output = command.args([port.to_string(), jobs.to_string()]).output()?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{framework} failed: {errors}")));
    }
    Ok(())
}

impl Subject<'_> {
    fn connect(&self, store: usize) -> io::Result<Connection> {
        self.cluster.server(store)?.connect()
    }

    /// A line with the keys as hash tags in place of `<` and `>`.
    fn line(&self, pattern: &str) -> String {
        let [one, other] = self.keys.each_ref().map(|key| format!("{{{key}}}"));
        pattern.replace('<', &one).replace('>', &other)
    }

    /// Has clients repeat their commands while something happens, and returns all latencies in
    /// milliseconds. They are spread over the stores, from 0 on. `#` counts their commands.
    fn repeat(
        &self,
        patterns: &[&str],
        during: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Vec<f64>> {
        let is_over = &AtomicBool::new(false);
        let work = |mut client: Connection, line: String| {
            let mut latencies = Vec::new();
            while !is_over.load(Ordering::SeqCst) {
                let (line, began) =
                    (line.replace('#', &latencies.len().to_string()), Instant::now());
                match client.words(&line)? {
                    reply if reply.is_error() => {
                        return Err(io::Error::other(format!("{reply:?}")));
                    }
                    _ => latencies.push(began.elapsed().as_secs_f64() * 1e3),
                }
            }
            Ok(latencies)
        };
        std::thread::scope(|scope| {
            let clients = Vec::from_iter(patterns.iter().enumerate().map(|(number, pattern)| {
                let (client, line) = (self.connect(number % 3), self.line(pattern));
                scope.spawn(move || work(client?, line))
            }));
            let happened = during();
            is_over.store(true, Ordering::SeqCst);
            let panicked = |_| io::Error::other("a client panicked");
            let all = clients.into_iter().map(|client| client.join().map_err(panicked)?);
            happened.and(Ok(all.collect::<io::Result<Vec<_>>>()?.concat()))
        })
    }

    fn commands(&self, tell: &mut impl FnMut(String)) -> io::Result<()> {
        for list in ["<l", ">l"] {
            self.connect(0)?.words(&self.line(&format!("RPUSH {list}{}", " job".repeat(1000))))?;
        }
        let moves = ["LMOVE <l >l LEFT RIGHT", "LMOVE >l <l LEFT RIGHT"].repeat(8);
        let loads = [&["SET <# x"][..], &["MSET <# x ># x"], &["GET <#"], &["MGET <# >#"], &moves];
        let mut all = loads.map(|_| Vec::new());
        for _ in 0..self.plan.rounds {
            for (patterns, latencies) in loads.iter().zip(&mut all) {
                latencies.extend(self.repeat(patterns, || {
                    std::thread::sleep(self.plan.turn);
                    Ok(())
                })?);
            }
        }
        let [sets, .., moves] = all.each_ref().map(|latencies| latencies.len() as f64);
        let [set, mset, get, mget, _] = all.map(median);
        tell(format!("through a proxy: GET {get:.2} ms, SET {set:.2} ms"));
        tell(figure("latency of MGET across two Regions", mget / get, 3.0, "GETs").line());
        tell(figure("latency of MSET across two Regions", mset / set, 4.0, "SETs").line());
        tell(
            figure("time per move between two lists, 16 clients", sets / moves, 5.0, "SETs").line(),
        );
        Ok(())
    }

    /// The client of a tagged queue is connected to its leader.
    fn queues(&self, tell: &mut impl FnMut(String)) -> io::Result<()> {
        let (single, tag) = (start(self.plan, 1)?, self.line("<"));
        let rate = |server, jobs: f64, prefix: &str| {
            let jobs = Duration::mul_f64(self.plan.turn, jobs).as_secs().max(1);
            let rates = run_bullmq(server, jobs.try_into().unwrap_or(u32::MAX), prefix)?;
            // Each job is added and then processed.
            io::Result::Ok(1.0 / rates.iter().map(|rate| 1.0 / rate).sum::<f64>())
        };
        let mut rates = [Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..self.plan.rounds {
            let [one, tagged, untagged] = &mut rates;
            one.push(rate(single.server(single.busiest()?)?, JOBS.0, &tag)?);
            tagged.push(rate(self.cluster.server(1)?, JOBS.0, &tag)?);
            untagged.push(rate(self.cluster.server(1)?, JOBS.1, "bull")?);
        }
        let [one, tagged, untagged] = rates.map(median);
        tell(format!(
            "BullMQ jobs/s: {one:.0} on one Region, {tagged:.0} tagged, {untagged:.0} untagged"
        ));
        tell(figure("time per tagged job, against one Region", one / tagged, 1.11, "times").line());
        tell(
            figure("time per untagged job, against one Region", one / untagged, 3.33, "times")
                .line(),
        );
        Ok(())
    }

    /// Counts the log entries that a job takes, from being added until it is done.
    fn entries(&self, tell: &mut impl FnMut(String)) -> io::Result<()> {
        let server = self.cluster.server(1)?;
        let jobs = self.plan.turn.mul_f64(JOBS.1).as_secs().max(1).try_into().unwrap_or(u32::MAX);
        let home = std::env::var_os("HOME").unwrap_or_default();
        let python = Path::new(&home).join(".cache/neokv/clients/long/python/bin/python");
        for (name, target) in [("BullMQ", 4.0), ("Celery", 8.0), ("RQ", 8.0)] {
            let before = self.last_indexes()?;
            if name == "BullMQ" {
                run_bullmq(server, jobs, "bull")?;
            } else if python.exists() {
                run_python_queue(&python, &name.to_lowercase(), server.port(), jobs)?;
            } else {
                tell(format!("{name} is skipped; `dev/scripts/setup long` installs it"));
                continue;
            }
            let each = (self.last_indexes()? - before) / f64::from(jobs);
            tell(
                figure(&format!("log entries per untagged job of {name}"), each, target, "").line(),
            );
        }
        Ok(())
    }

    /// The sum over all Regions, on the store that has most.
    fn last_indexes(&self) -> io::Result<f64> {
        let mut most = 0.0;
        for store in 0..self.cluster.stores() {
            let info = self.cluster.ask(store, "INFO raft")?;
            let mut lines = info.as_text().unwrap_or_default().lines();
            let sum = lines.find_map(|line| line.strip_prefix("raft_last_index:")?.parse().ok());
            most = f64::max(most, sum.ok_or_else(|| io::Error::other("INFO has no last index"))?);
        }
        Ok(most)
    }

    fn backups(&self) -> io::Result<Figure> {
        let folder = tempfile::tempdir()?;
        let create = format!("backup create {}", folder.path().display());
        let writes = ["MSET <a x >a x", "MSET <b x >b x", "MSET <c x >c x"];
        let backups =
            || (0..self.plan.rounds).try_for_each(|_| self.cluster.neoctl(&create).map(drop));
        let longest = self.repeat(&writes, backups)?.into_iter().fold(0.0, f64::max);
        Ok(figure("longest MSET across Regions in any backup", longest, 150.0, "ms"))
    }

    /// Kills store 0 while its script holds both keys.
    fn lost_coordinator(&mut self) -> io::Result<Figure> {
        let (mut client, mut other) = (self.connect(0)?, self.connect(1)?);
        let [one, two] = &self.keys;
        client.send(&["EVAL", "while true do end", "2", one, two])?;
        let is_locked = || Ok(self.cluster.says(2, "INFO neokv", "cross_region_locks:3"));
        self.cluster.wait_until("the keys are locked", is_locked)?;
        let began = Instant::now();
        self.cluster.kill(0)?;
        while other.call(&["MGET", one, two])?.is_error() && began.elapsed() < 4 * QUIET {}
        Ok(figure("locks freed after a coordinator dies", began.elapsed().as_secs_f64(), 5.0, "s"))
    }
}
