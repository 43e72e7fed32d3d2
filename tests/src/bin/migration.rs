//! `make migration`: moves a Redis and a Valkey into a cluster under writes and faults.
//! `migration [--from redis|valkey] [--keys N] [--rate N] [--seconds N] [--seed S]`
//!
//! It can be interrupted at any time, and leaves nothing behind.
//!
//! A run moves one million keys into a cluster of three stores with `neoctl import --follow`, while
//! a client sends 20,000 writes a second: `INCR`, `LPUSH`, transactions and scripts. It kills the
//! tool twice and a leader once, measures the lag for 20 s (`--seconds`), and cuts over. It then
//! compares both sides with plain reads, and prints the write rate, the lag, the client's longest
//! pause and the tool's peak memory. It fails on a difference, a pause of 2 s, 200 MiB of memory,
//! or under 95% of the rate. CI runs it with 2,000 keys, and checks only that both sides
//! are equal.

use std::process::ExitCode;
use std::time::Duration;

use neokv_tests::migration::{Plan, Summary, run};
use neokv_tests::oracle::Oracle;

const MAX_PAUSE: Duration = Duration::from_secs(2);
const MAX_RSS: u64 = 200 << 20;

fn plans() -> Option<Vec<Plan>> {
    let mut sources = vec![Oracle::Redis, Oracle::Valkey];
    let mut plan = Plan {
        source: Oracle::Redis,
        keys: 1_000_000,
        rate: 20_000,
        seed: 1,
        steady: Duration::from_secs(20),
        max_pause: Duration::from_millis(1500),
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match (arg.as_str(), args.next()?.as_str()) {
            ("--from", "redis") => sources = vec![Oracle::Redis],
            ("--from", "valkey") => sources = vec![Oracle::Valkey],
            ("--keys", keys) => plan.keys = keys.parse().ok()?,
            ("--rate", rate) => plan.rate = rate.parse().ok()?,
            ("--seconds", seconds) => plan.steady = Duration::from_secs(seconds.parse().ok()?),
            ("--seed", seed) => plan.seed = seed.parse().ok()?,
            _ => return None,
        }
    }
    Some(sources.into_iter().map(|source| Plan { source, ..plan.clone() }).collect())
}

/// The first target that a run has missed.
fn missed(plan: &Plan, summary: &Summary) -> Option<&'static str> {
    let targets = [
        (summary.longest_pause < MAX_PAUSE, "the application paused for 2 s or more"),
        (summary.import_rss.max(summary.cutover_rss) < MAX_RSS, "neoctl took 200 MiB or more"),
        (summary.rate >= 0.95 * plan.rate as f64, "the application wrote under 95% of its rate"),
    ];
    targets.into_iter().find(|(is_met, _)| !is_met).map(|(_, target)| target)
}

fn main() -> ExitCode {
    let Some(plans) = plans() else {
        eprintln!(
            "usage: migration [--from redis|valkey] [--keys N] [--rate N] [--seconds N] [--seed S]"
        );
        return ExitCode::from(2);
    };
    let mut exit = ExitCode::SUCCESS;
    for plan in plans {
        let Plan { source, keys, rate, seed, .. } = plan;
        println!("from {source:?}: {keys} keys, {rate} writes a second, seed {seed}");
        let failure = match run(&plan, |step| eprintln!("{step}")) {
            Ok(summary) => {
                println!("{summary}");
                missed(&plan, &summary).map(str::to_owned)
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(failure) = failure {
            println!("failed: {failure}");
            exit = ExitCode::FAILURE;
        }
    }
    exit
}
