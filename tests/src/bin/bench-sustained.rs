//! `make bench-sustained`: minutes of writes beside paced clients, as tables and plots.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use neokv_tests::bench::arguments::{names, positive, time, value};
use neokv_tests::bench::sustained::{Plan, measure};
use neokv_tests::process::prefer_programs_in;

const USAGE: &str = "\
usage: bench-sustained [OPTIONS] [-- NEOKV ARGUMENTS]
  --only NAME,...     workloads: strings, trickle, overwrites, hashes, sessions [all].
                      trickle and overwrites imply strings
  --servers NAME,...  neokv, previous, kvrocks, valkey, cluster, previous-cluster [all]
  --data SIZE         keys and values of a bulk load [1500m; 500m for a cluster]
  --duration TIME     length of trickle, overwrites and sessions [2min]
  --settle TIME       maximum wait for background writes after a workload [1min]
  --memory SIZE       memory budget of each server or store [512mb]
  --loaders N         connections that send the workload [depends on the workload]
  --paced N           requests per second of all paced clients; 0 for none [800]
  --programs DIR      directory of neokv, neostore and neometa [that of this program]
  --previous DIR      the same for the previous release
                      [that of `dev/scripts/previous-release release`]
  --out DIR           directory for tables, plots and CSV files [target/bench-sustained]
  --keep-log          copy RocksDB's LOG and the server's log there too
NEOKV ARGUMENTS are not passed to the previous release. Servers inherit the environment, and store
their data in TMPDIR.";

fn size(text: &str) -> Result<u64, String> {
    match neokv_options::parse_size(text).map_err(|error| error.to_string())? {
        ..1_000_000 => Err("expected at least 1m".into()),
        bytes => Ok(bytes),
    }
}

fn directory(text: &str) -> Result<PathBuf, &'static str> {
    Some(PathBuf::from(text)).filter(|it| it.is_dir()).ok_or("expected a directory")
}

/// Parses the command line. `None` asks for help.
fn plan() -> Result<Option<Plan>, String> {
    let (mut plan, all) = (Plan::default(), Plan::default());
    let seconds = |text: &str| time(text, Duration::from_secs(1));
    let words = &mut std::env::args().skip(1);
    while let Some(option) = words.next() {
        let option = option.as_str();
        match option {
            "--only" => plan.workloads = value(option, words, |it| names(it, &all.workloads))?,
            "--servers" => plan.servers = value(option, words, |it| names(it, &all.servers))?,
            "--data" => plan.data = Some(value(option, words, size)?),
            "--duration" => plan.duration = value(option, words, seconds)?,
            "--settle" => plan.settle = value(option, words, seconds)?,
            "--memory" => plan.memory = value(option, words, size)?,
            "--loaders" => plan.loaders = Some(value(option, words, positive)?),
            "--paced" => plan.paced_rate = value(option, words, str::parse)?,
            "--programs" => value(option, words, prefer_programs_in)?,
            "--previous" => plan.previous = Some(value(option, words, directory)?),
            "--out" => plan.out = value(option, words, str::parse)?,
            "--keep-log" => plan.keeps_log = true,
            "--help" => return Ok(None),
            "--" => plan.neokv = words.collect(),
            _ => return Err(format!("unknown option {option}")),
        }
    }
    Ok(Some(plan))
}

fn main() -> ExitCode {
    match plan() {
        Ok(None) => println!("{USAGE}"),
        Ok(Some(plan)) => {
            if let Err(error) = measure(&plan, |line| println!("{line}")) {
                eprintln!("bench-sustained: {error}");
                return ExitCode::FAILURE;
            }
        }
        Err(error) => {
            eprintln!("bench-sustained: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}
