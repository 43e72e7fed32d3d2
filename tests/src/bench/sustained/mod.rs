//! `make bench-sustained`: workloads that last long enough for postponed work, such as compaction
//! and expiry, to set the pace. `docs/benchmarks.md` has the workloads.
//!
//! Servers run one after the other, so that none pays for the background work of another.
//!
//! * **Latency.** Eight paced clients send 800 `INCR`s a second in total. Latency counts from when
//!   a request was due. A client that is late sends its overdue requests as one pipeline.
//! * **Errors.** After `BUSY`, a client pauses for 10 ms and resends the command, whose wait
//!   includes all attempts. Unknown outcomes and other errors are counted and not resent.
//! * **Bytes written** are `write_bytes` of `/proc/PID/io`, per byte of the loaders' acknowledged
//!   keys and values. They include the paced clients' syncs, and the compactions after the load,
//!   until the server is idle or a minute has passed.
//! * **Keys stored per live key** is `DBSIZE` over the writes acknowledged in the preceding 5 s,
//!   for the last ten samples under load. It is not measured for Kvrocks.
//! * **In a cluster,** bytes written, disk use and peak memory are the maximum over the stores.
//!   Peak memory always counts from the start of the server.
//!
//! | module | what it is |
//! | --- | --- |
//! | `plan` | the options and the workloads |
//! | `systems` | the servers |
//! | `load` | the load generator |
//! | `run` | one workload on one system, sampled every second |
//! | `operations` | restart, repair, backup and restore of the loaded system |
//! | `report`, `plot` | tables; SVG and CSV |

mod load;
mod operations;
mod plan;
mod plot;
mod report;
mod run;
mod systems;

use std::{fs, io};

pub use self::plan::Plan;
use self::plan::{Kind, Request, SERVERS, Workload};
use self::run::Run;
use self::systems::System;

/// Runs the plan, and passes each piece of the report to `print`.
///
/// # Errors
///
/// A server failed, or a file could not be written. The other servers are still measured.
pub fn measure(plan: &Plan, mut print: impl FnMut(&str)) -> io::Result<()> {
    fs::create_dir_all(&plan.out)?;
    let mut servers = Vec::new();
    for (name, kind) in SERVERS.into_iter().filter(|it| plan.servers.contains(&it.0)) {
        match systems::describe(kind, plan) {
            Ok(found) => {
                print(&format!("{name}: {found}"));
                servers.push((name, kind));
            }
            Err(reason) => print(&format!("{name}: skipped, {reason}")),
        }
    }
    let (mut runs, mut failures) = (Vec::new(), 0);
    for sequence in plan.sequences() {
        for &server in &servers {
            if let Err(error) = run_sequence(plan, server, &sequence, &mut runs, &mut print) {
                print(&format!("failed to measure {}: {error}", server.0));
                failures += 1;
            }
        }
        for workload in sequence {
            print(&format!("\n{}\n{}", workload.name, report::table(&runs_of(&runs, workload))));
        }
    }
    print(&format!("tables, plots and samples are in {}", plan.out.display()));
    match failures {
        0 if runs.is_empty() => Err(io::Error::other("every server was skipped")),
        0 => Ok(()),
        _ => Err(io::Error::other(format!("{failures} of the runs failed"))),
    }
}

/// Runs workloads on one new system. Saves after each, so that an interrupt keeps the results.
fn run_sequence(
    plan: &Plan,
    (name, kind): (&'static str, Kind),
    sequence: &[Workload],
    runs: &mut Vec<Run>,
    print: &mut impl FnMut(&str),
) -> io::Result<()> {
    let system = System::start(kind, plan)?;
    for &workload in sequence {
        print(&format!("running {} on {name}", workload.name));
        let run = Run::measure(plan, (name, kind), &system, workload);
        if plan.keeps_log || run.is_err() {
            system.copy_logs(&plan.out, &format!("{}-{name}", workload.name))?;
        }
        runs.push(run?);
        let (runs, path) = (runs_of(runs, workload), plan.out.join(workload.name));
        fs::write(path.with_extension("txt"), report::table(&runs))?;
        fs::write(path.with_extension("csv"), plot::csv(&runs))?;
        fs::write(path.with_extension("svg"), plot::svg(workload.name, &runs))?;
    }
    // The keys of `sessions` expire, so a restore could not be checked.
    let has_lasting_keys = sequence.iter().all(|it| it.request != Request::Session);
    if plan.times_operations && kind.is_current() && has_lasting_keys {
        print(&format!("running operations on {name}"));
        operations::measure(plan, kind, system, print)?;
    }
    Ok(())
}

fn runs_of(runs: &[Run], workload: Workload) -> Vec<&Run> {
    runs.iter().filter(|run| run.workload.name == workload.name).collect()
}
