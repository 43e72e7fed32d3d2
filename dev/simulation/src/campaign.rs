//! Many runs, each in a process of its own, and the shrinking of one that fails.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use parking_lot::Mutex;

use crate::bugs::{self, BUGS};
use crate::catalog_bugs::CATALOG_BUGS;
use crate::copy_bugs::COPY_BUGS;
use crate::eviction_bugs::EVICTION_BUGS;
use crate::feed_bugs::FEED_BUGS;
use crate::pipeline_bugs::PIPELINE_BUGS;
use crate::row_bugs::ROW_BUGS;
use crate::run::Outcome;
use crate::scenario::{Mode, Scenario};
use crate::search_bugs::SEARCH_BUGS;
use crate::spanning_bugs::SPANNING_BUGS;

/// From so many seeds on, a rare event or marked place that none reaches is a failure.
const LONG: usize = 500;

/// Starts runs.
#[derive(Clone, Copy, Default)]
pub struct Runner {
    /// The number of stores, unless the seed draws it.
    pub stores: Option<usize>,
    /// The name of the active seeded bug.
    pub bug: Option<&'static str>,
    /// Whether the trace also has every entry and message, for the web console.
    pub has_steps: bool,
    pub mode: Mode,
}

impl Runner {
    /// Runs one seed. `only` names the faults that happen, if not all.
    pub fn run(self, seed: u64, only: Option<&[usize]>) -> io::Result<Outcome> {
        let memory = Path::new("/dev/shm");
        let root = tempfile::tempdir_in(memory).or_else(|_| tempfile::tempdir())?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--in").arg(root.path()).args(self.arguments(seed, only));
        command.envs(self.bug.map(|name| (bugs::VARIABLE, name)));
        // Huge pages, and no memory goes back to the kernel: a run is short.
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always,dirty_decay_ms:-1");
        let output = command.stdin(Stdio::null()).output()?;
        let last = output.stdout.rsplit(|byte| *byte == b'\n').find(|line| !line.is_empty());
        Ok(last.and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_else(|| {
            let (status, said) = (output.status, String::from_utf8_lossy(&output.stderr));
            let violation = Some(format!("the run was aborted: {status}: {}", said.trim()));
            Outcome { seed, violation, ..Outcome::default() }
        }))
    }

    fn arguments(self, seed: u64, only: Option<&[usize]>) -> Vec<String> {
        let list = |only: &[usize]| only.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
        let stores = self.stores.map(|stores| format!("--stores={stores}"));
        let only = only.map(|only| {
            if only.is_empty() { "--faults".into() } else { format!("--faults={}", list(only)) }
        });
        let steps = self.has_steps.then(|| "--json".into());
        let mode = match self.mode {
            Mode::Full => None,
            Mode::Plain => Some("--plain".into()),
            Mode::Feed => Some("--feed".into()),
            Mode::Spanning => Some("--spanning".into()),
            Mode::Search => Some("--search".into()),
            Mode::Pipelines => Some("--pipelines".into()),
            Mode::Eviction => Some("--eviction".into()),
        };
        [Some(format!("--seed={seed}")), stores, mode, steps, only].into_iter().flatten().collect()
    }

    /// Runs seeds on all cores, and prints each failure and a summary. Returns whether all passed.
    pub fn run_all(self, seeds: Range<u64>, keeps_going: bool) -> io::Result<bool> {
        let report = |seed, violation: &str| println!("seed {seed}: {violation}");
        Ok(summarize(&self.outcomes(seeds, keeps_going, report)?, self.mode))
    }

    fn outcomes(
        self,
        seeds: impl Iterator<Item = u64> + Send,
        keeps_going: bool,
        failed: impl Fn(u64, &str) + Sync,
    ) -> io::Result<Vec<Outcome>> {
        let (seeds, outcomes) = (Mutex::new(Some(seeds)), Mutex::new(Vec::new()));
        let next = || seeds.lock().as_mut()?.next();
        let work = || {
            while let Some(seed) = next() {
                let outcome = Outcome { events: Vec::new(), ..self.run(seed, None)? };
                if let Some(violation) = &outcome.violation {
                    failed(seed, violation);
                    if !keeps_going {
                        *seeds.lock() = None;
                    }
                }
                outcomes.lock().push(outcome);
            }
            io::Result::Ok(())
        };
        std::thread::scope(|scope| {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
            threads
                .into_iter()
                .try_for_each(|it| it.join().map_err(|_| io::Error::other("a thread panicked"))?)
        })?;
        Ok(outcomes.into_inner())
    }

    /// Leaves out faults for as long as the same invariant fails, and prints those that remain.
    pub fn shrink(self, failed: &Outcome) -> io::Result<()> {
        let invariant =
            |outcome: &Outcome| Some(outcome.violation.as_ref()?.split(':').next()?.to_owned());
        let faults = Scenario::draw(failed.seed, self.stores, self.mode).faults;
        let mut kept: Vec<usize> = (0..faults.len()).collect();
        let mut chunk = kept.len();
        while chunk > 0 {
            for dropped in kept.clone().chunks(chunk) {
                let rest: Vec<usize> =
                    kept.iter().copied().filter(|it| !dropped.contains(it)).collect();
                if invariant(&self.run(failed.seed, Some(&rest))?) == invariant(failed) {
                    kept = rest;
                }
            }
            chunk /= 2;
        }
        println!("it also fails with {} of the {} faults:", kept.len(), faults.len());
        for (number, fault) in faults.iter().enumerate().filter(|(number, _)| kept.contains(number))
        {
            println!("  #{number} at {} ms: {fault}", fault.during.start);
        }
        println!(
            "make simulate ARGS='{} --trace'",
            self.arguments(failed.seed, Some(&kept)).join(" ")
        );
        Ok(())
    }
}

/// Prints the first seed that finds each bug whose name contains `part`. Returns whether all are
/// found.
pub fn find_bugs(part: &str) -> io::Result<bool> {
    let mut found = Vec::new();
    let all = BUGS
        .iter()
        .chain(CATALOG_BUGS)
        .chain(COPY_BUGS)
        .chain(ROW_BUGS)
        .map(|bug| (bug, Mode::Full));
    let all = all.chain(SPANNING_BUGS.iter().map(|bug| (bug, Mode::Spanning)));
    let all = all.chain(SEARCH_BUGS.iter().map(|bug| (bug, Mode::Search)));
    let all = all.chain(FEED_BUGS.iter().map(|bug| (bug, Mode::Feed)));
    let all = all.chain(PIPELINE_BUGS.iter().map(|bug| (bug, Mode::Pipelines)));
    let all = all.chain(EVICTION_BUGS.iter().map(|bug| (bug, Mode::Eviction)));
    for (bug, mode) in all.filter(|(bug, _)| bug.name.contains(part)) {
        let runner = Runner { bug: Some(bug.name), mode, ..Runner::default() };
        let (within, needs) = bug.seeds;
        let seeds = (0..within).filter(|seed| has_all(&Scenario::draw(*seed, None, mode), needs));
        let outcomes = runner.outcomes(seeds, false, |_, _| ())?;
        let first = outcomes.into_iter().filter_map(|it| Some((it.seed, it.violation?))).min();
        let (is_found, verdict) = match first {
            None => (false, format!("not found in {within} seeds")),
            Some((seed, _))
                if (Runner { bug: None, ..runner }).run(seed, None)?.violation.is_some() =>
            {
                (false, format!("seed {seed} fails without the bug too"))
            }
            Some((seed, violation)) => {
                (true, format!("seed {seed}: {:.100}", violation.replace('\n', " ")))
            }
        };
        println!("{:46} {verdict}", bug.name);
        found.push(is_found);
    }
    if found.is_empty() {
        return Err(io::Error::other(format!("no seeded bug has {part:?} in its name")));
    }
    Ok(!found.contains(&false))
}

/// Whether the description of a scenario and its faults has all of these phrases.
fn has_all(scenario: &Scenario, phrases: &str) -> bool {
    let text =
        scenario.faults.iter().fold(scenario.to_string(), |text, it| format!("{text}; {it}"));
    phrases.split(", ").all(|phrase| text.contains(phrase))
}

/// Prints the totals. Returns whether all passed.
fn summarize(outcomes: &[Outcome], mode: Mode) -> bool {
    let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
    let (failed, simulated) = (sum(|it| it.violation.is_some().into()), sum(|it| it.simulated_ms));
    println!(
        "{} seeds, {failed} failed; {} commands in {} simulated seconds, {:.1} per second of CPU",
        outcomes.len(),
        sum(|it| it.commands as u64),
        simulated / 1000,
        simulated as f64 / sum(|it| it.cpu_ms).max(1) as f64,
    );
    let mut counts = BTreeMap::<&str, usize>::new();
    for (name, count) in outcomes.iter().flat_map(|outcome| &outcome.rare) {
        *counts.entry(name).or_default() += count;
    }
    counts.iter().for_each(|(name, count)| println!("{count:9} {name}"));
    let is_covered =
        mode != Mode::Full || outcomes.len() < LONG || counts.values().all(|count| *count > 0);
    if !is_covered {
        println!("some rare events or marked places were never reached");
    }
    failed == 0 && is_covered
}
