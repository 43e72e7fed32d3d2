//! `make chaos`: a cluster under load and faults for a long time, every answer checked.
//!
//! ```text
//! chaos [--minutes N] [--seed S] [--clients N] [--regions N] [--keep FOLDER] [--no-overlap]
//!       [--no-reshape] [--rtt TIME] [FAULT ...] [-- STORE OPTIONS]
//! chaos --recovery KILLS      how long a cluster takes to get over a loss
//! ```
//!
//! Without names all faults come, in an order that the seed decides. With `--minutes 0` each comes
//! once. It can be interrupted at any time, and leaves nothing but the folder.
//!
//! Without store options, odd seeds run proxies outside cluster mode. Their bank spans Regions.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use neokv_tests::bench::arguments::value;
use neokv_tests::chaos::{FAULTS, Plan, possible, recovery, run};
use neokv_tests::cluster::relay::parse_rtt;
use neokv_tests::cluster::sandbox;

/// What the command line asks for.
enum Task {
    Chaos(Plan),
    Recovery(u32),
}

fn task() -> Option<Task> {
    let mut plan = Plan {
        seed: fastrand::u64(..1_000_000),
        clients: 6,
        regions: 16,
        reshapes: true,
        faults: Vec::new(),
        time: Duration::from_secs(600),
        // Shorter or longer than an election takes.
        longest_wait: Duration::from_secs(6),
        overlaps: true,
        stall_limit: neokv_tests::chaos::watchdog::LIMIT,
        rtt: Duration::ZERO,
        keep: PathBuf::new(),
        stores: Vec::new(),
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--minutes" => {
                plan.time =
                    Duration::try_from_secs_f64(args.next()?.parse::<f64>().ok()? * 60.0).ok()?;
            }
            "--seed" => plan.seed = args.next()?.parse().ok()?,
            "--clients" => plan.clients = args.next()?.parse().ok()?,
            "--regions" => plan.regions = args.next()?.parse().ok()?,
            "--keep" => plan.keep = args.next()?.into(),
            "--rtt" => {
                let rtt = value("--rtt", &mut args, parse_rtt);
                plan.rtt = rtt.inspect_err(|error| eprintln!("chaos: {error}")).ok()?;
            }
            "--no-overlap" => plan.overlaps = false,
            "--no-reshape" => plan.reshapes = false,
            "--" => plan.stores = args.by_ref().collect(),
            "--recovery" => return Some(Task::Recovery(args.next()?.parse().ok()?)),
            name => plan.faults.push(FAULTS.iter().find(|fault| fault.name == name)?.name),
        }
    }
    if plan.keep.as_os_str().is_empty() {
        plan.keep = std::env::temp_dir().join(format!("neokv-chaos-{}", plan.seed));
    }
    if plan.stores.is_empty() && plan.seed % 2 == 1 {
        plan.stores = vec!["--proxy".into(), "--cluster-mode=no".into()];
    }
    if plan.faults.is_empty() {
        plan.faults = possible();
        fastrand::Rng::with_seed(plan.seed).shuffle(&mut plan.faults);
    }
    Some(Task::Chaos(plan))
}

fn main() -> ExitCode {
    let Some(task) = task() else {
        eprintln!(
            "usage: chaos [--minutes N] [--seed S] [--clients N] [--regions N] [--keep FOLDER] \
             [--no-overlap] [--no-reshape] [--rtt TIME] [FAULT ...] [-- STORE OPTIONS]\n\
             usage: chaos --recovery KILLS\n\nfaults:"
        );
        FAULTS.iter().for_each(|fault| eprintln!("  {:14} {}", fault.name, fault.what));
        return ExitCode::from(2);
    };
    let began = Instant::now();
    let tell = &mut |what: &str| println!("{:6.1} s  {what}", began.elapsed().as_secs_f64());
    let result = match task {
        // On the disks that people have.
        Task::Recovery(kills) => recovery::measure(kills, tell),
        Task::Chaos(plan) => match sandbox::enter() {
            Ok(Some(status)) if status.success() => return ExitCode::SUCCESS,
            Ok(Some(_)) => return ExitCode::FAILURE,
            Ok(None) => chaos(&plan, tell),
            Err(error) => Err(error),
        },
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn chaos(plan: &Plan, tell: &mut dyn FnMut(&str)) -> std::io::Result<()> {
    if !sandbox::is_inside() {
        tell("this machine gives no namespaces: no faults of the network, disks or clocks");
    }
    tell(&format!("seed {}, round trip {:?}", plan.seed, plan.rtt));
    let summary = run(plan, tell)?;
    tell(&format!("every answer is explained: {summary}"));
    Ok(())
}
