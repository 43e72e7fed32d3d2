//! `make bench-cost`: instructions, allocations, system calls and context switches per command.

use std::path::PathBuf;
use std::process::ExitCode;

use neokv_tests::bench::cost::{self, Plan, WORKLOADS, Workload};

const USAGE: &str =
    "usage: bench-cost [--only TEST,...] [--scale X] [--keep FOLDER] [-- NEOKV ARGUMENTS]";

struct Options {
    workloads: Vec<Workload>,
    scale: f64,
    keep: Option<PathBuf>,
    neokv: Vec<String>,
}

fn options() -> Option<Options> {
    let mut options =
        Options { workloads: WORKLOADS.to_vec(), scale: 1.0, keep: None, neokv: Vec::new() };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--only" => {
                let names = args.next()?;
                let is_known = |name| WORKLOADS.iter().any(|it| it.name == name);
                names.split(',').all(is_known).then_some(())?;
                options.workloads.retain(|it| names.split(',').any(|name| name == it.name));
            }
            "--scale" => options.scale = args.next()?.parse().ok()?,
            "--keep" => options.keep = Some(args.next()?.into()),
            "--" => options.neokv = args.by_ref().collect(),
            _ => return None,
        }
    }
    Some(options)
}

fn main() -> ExitCode {
    let Some(Options { workloads, scale, keep, neokv }) = options() else {
        let mut names: Vec<_> = WORKLOADS.iter().map(|it| it.name).collect();
        names.dedup();
        eprintln!("{USAGE}\nTEST: {}", names.join(", "));
        return ExitCode::from(2);
    };
    let neokv: Vec<&str> = neokv.iter().map(String::as_str).collect();
    let plan = Plan { neokv: &neokv, scale, keep: keep.as_deref() };
    let prepared = keep.as_ref().map_or(Ok(()), std::fs::create_dir_all);
    match prepared.and_then(|()| cost::measure(&workloads, plan, |line| println!("{line}"))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench-cost: {error}");
            ExitCode::FAILURE
        }
    }
}
