//! `make bench-cluster`: prints a cluster of NeoKV beside etcd and others.

use std::process::ExitCode;
use std::time::Duration;

use neokv_tests::bench::arguments::{counts, names, positive, scale, time, value};
use neokv_tests::bench::cluster::elastic::MEASURES;
use neokv_tests::bench::cluster::{Plan, TESTS, grown, measure, spanning};
use neokv_tests::cluster::relay::parse_rtt;
use neokv_tests::process::prefer_programs_in;

const USAGE: &str = "\
usage: bench-cluster [OPTIONS] [-- NEOSTORE ARGUMENTS]
  --rtt TIME       round trip between servers, such as 2ms; 0 for none. Unless chosen otherwise,
                   runs set, get, evalsha and watch with 1, 8 and 64 clients
  --only TEST,...  tests to run
  --clients N,...  numbers of clients
  --regions N,...  numbers of Regions
  --rounds N       turns of each system, of which the median is shown [5]
  --seconds TIME   length of a turn [1]
  --scale X        factor for all times and sizes [1]
  --no-etcd        leave etcd out
  --programs DIR   directory of neostore, neometa and neokv [that of this program]";

/// What `--rtt` runs by default.
const LATENCY_TESTS: [&str; 4] = ["set", "get", "evalsha", "watch"];
const LATENCY_CLIENTS: [u32; 3] = [1, 8, 64];

struct Options {
    plan: Plan,
    scale: f64,
}

fn options() -> Result<Options, String> {
    let (mut plan, mut factor, mut rtt) = (Plan::default(), 1.0, None);
    let mut only: Option<Vec<&str>> = None;
    let words = &mut std::env::args().skip(1);
    while let Some(option) = words.next() {
        let option = option.as_str();
        match option {
            "--rtt" => rtt = Some(value(option, words, parse_rtt)?),
            "--only" => only = Some(value(option, words, |it| names(it, &all_tests()))?),
            "--clients" => plan.clients = Some(value(option, words, counts)?),
            "--regions" => plan.regions = Some(value(option, words, counts)?),
            "--rounds" => plan.rounds = value(option, words, positive)?,
            "--seconds" => plan.turn = value(option, words, |it| time(it, Duration::from_secs(1)))?,
            "--scale" => factor = value(option, words, scale)?,
            "--no-etcd" => plan.has_etcd = false,
            "--programs" => value(option, words, prefer_programs_in)?,
            "--" => plan.stores = words.collect(),
            _ => return Err(format!("unknown option {option}")),
        }
    }
    // Less data is no reason for shorter turns there.
    if only.as_deref() != Some(&[grown::NAME][..]) {
        plan.turn = plan.turn.mul_f64(factor);
    }
    plan.tests = only.unwrap_or_else(|| if rtt.is_some() { LATENCY_TESTS.into() } else { tests() });
    if let Some(rtt) = rtt {
        plan.rtt = rtt;
        plan.clients.get_or_insert(LATENCY_CLIENTS.into());
    }
    match MEASURES.iter().find(|(name, _)| plan.tests.contains(name) && !plan.rtt.is_zero()) {
        Some((name, _)) => Err(format!("the test {name} does not support --rtt")),
        None => Ok(Options { plan, scale: factor }),
    }
}

/// What `--only` takes.
fn all_tests() -> Vec<&'static str> {
    tests().into_iter().chain([grown::NAME]).collect()
}

/// What runs without `--only`.
fn tests() -> Vec<&'static str> {
    let measures = MEASURES.iter().map(|(name, _)| *name);
    TESTS.iter().map(|test| test.name).chain([spanning::NAME]).chain(measures).collect()
}

fn run(Options { plan, scale }: &Options) -> std::io::Result<()> {
    measure(plan, |line| println!("{line}"))?;
    if plan.tests.contains(&spanning::NAME) {
        spanning::measure(plan, |line| println!("{line}"))?;
    }
    if plan.tests.contains(&grown::NAME) {
        println!("{}", grown::measure(plan, *scale)?);
    }
    let stores: Vec<&str> = plan.stores.iter().map(String::as_str).collect();
    for (_, measure) in MEASURES.iter().filter(|(name, _)| plan.tests.contains(name)) {
        measure(&stores, *scale)?.iter().for_each(|it| println!("{}", it.line()));
    }
    Ok(())
}

fn main() -> ExitCode {
    match options().map(|options| run(&options)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            eprintln!("bench-cluster: {error}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("bench-cluster: {error}\n{USAGE}\nTEST: {}", all_tests().join(", "));
            ExitCode::from(2)
        }
    }
}
