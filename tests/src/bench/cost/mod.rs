//! `make bench-cost`: what fixed workloads cost the servers, in counts that repeat.
//!
//! The cost of a command depends on how many others share its read, its entry and its wake-ups, so
//! even instructions vary with timing. Here the clients send in lockstep, and clients and servers
//! share one core under `SCHED_FIFO`, where a thread runs until it blocks. Every round is then
//! batched in the same way.
//!
//! Each workload runs twice: under callgrind for instructions, allocations and system calls, and
//! natively for context switches, because valgrind adds its own. Work that runs by the clock is
//! left out: write-behind, compaction, heartbeats to the meta servers, and the search for expired
//! keys and deleted data. Raft's heartbeats share a thread with the entries, so they are counted.
//!
//! Clusters run with `--follower-pause 0ms`, so every entry and commit notice goes to both
//! followers; under load the default sends fewer messages. Valgrind slows the server down, so
//! `insert` prefetches more eagerly than it does natively.
//!
//! | module | what it is |
//! | --- | --- |
//! | `callgrind` | starts, controls and reads the counter |
//! | `lockstep` | the clients, and the scheduling |
//! | `subject` | the servers |

mod callgrind;
mod lockstep;
mod subject;

use std::io;
use std::path::Path;

use self::callgrind::{Callgrind, Counts};
use self::lockstep::Clients;
use self::subject::{Shape, Subject};
use super::collections::{HSET, LIMIT, RPUSH, SADD, ZADD};
use super::columns::{self, Column, column};
use super::procfs::{gained, switches};
use super::scaled;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Its name, which `--only` takes.
    pub name: &'static str,
    shape: Shape,
    /// The command. `#` is one of the keys that the warm-up wrote, `+` a new key, `$` a value of
    /// 64 bytes and `%` a number.
    command: &'static str,
    clients: u32,
    pipeline: u32,
    rounds: u32,
    /// The command of the warm-up, and how often each client sends it for each of its keys.
    fill: (&'static str, u32),
    /// Whether the server restarts after the warm-up, so that its rows are only in RocksDB.
    is_cold: bool,
}

const fn workload(
    (name, shape): (&'static str, Shape),
    command: &'static str,
    (clients, pipeline, rounds): (u32, u32, u32),
) -> Workload {
    Workload { name, shape, command, clients, pipeline, rounds, fill: (command, 1), is_cold: false }
}

const fn get(name: &'static str, size: (u32, u32, u32)) -> Workload {
    Workload { fill: ("SET # $", 1), ..workload((name, Shape::Alone), "GET #", size) }
}

/// Draws 1,000 members of a set that has `times` 400.
const fn sample(name: &'static str, times: u32) -> Workload {
    let draw = workload((name, Shape::Alone), "SRANDMEMBER set 1000", (1, 1, 5));
    Workload { fill: ("SADD set +", times), is_cold: true, ..draw }
}

/// Reads collections that the warm-up has written.
const fn scan(name: &'static str, fill: &'static str, command: &'static str) -> Workload {
    Workload { fill: (fill, 1), ..workload((name, Shape::Alone), command, (10, 16, 25)) }
}

const MSET: &str = "MSET # $ # $ # $ # $ # $ # $ # $ # $ # $ # $";

/// The rows.
pub const WORKLOADS: &[Workload] = &[
    get("get", (50, 16, 50)),
    get("get", (50, 1, 200)),
    Workload { is_cold: true, ..get("miss", (50, 16, 6)) },
    sample("draw20k", 50),
    sample("draw200k", 500),
    workload(("set", Shape::Alone), "SET # $", (50, 16, 50)),
    workload(("set", Shape::Alone), "SET # $", (50, 1, 200)),
    workload(("insert", Shape::Alone), "SET + $", (50, 16, 25)),
    workload(("incr", Shape::Alone), "INCR #", (50, 16, 25)),
    workload(("hset", Shape::Alone), "HSET # field $", (50, 16, 25)),
    workload(("zadd", Shape::Alone), "ZADD # % member", (50, 16, 15)),
    workload(("mset", Shape::Alone), MSET, (50, 16, 8)),
    scan("hgetall", HSET, "HGETALL #"),
    scan("smembers", SADD, "SMEMBERS #"),
    scan("lrange", RPUSH, "LRANGE # 0 -1"),
    scan("zrevrange", ZADD, "ZREVRANGE # 0 9"),
    workload(("hset10", Shape::Alone), HSET, (10, 16, 15)),
    workload(("limiter", Shape::Alone), LIMIT, (10, 16, 15)),
    workload(("entry", Shape::Alone), "SET # $", (1, 1, 2000)),
    workload(("replicas", Shape::Cluster { regions: 1 }), "SET # $", (1, 1, 1000)),
    workload(("regions", Shape::Cluster { regions: 16 }), "SET # $", (64, 1, 60)),
];

/// How the workloads are run.
#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    /// Further arguments of the servers.
    pub neokv: &'a [&'a str],
    /// Multiplies the number of rounds.
    pub scale: f64,
    /// Where callgrind's profiles are kept.
    pub keep: Option<&'a Path>,
}

struct Row {
    workload: Workload,
    commands: u32,
    counts: Counts,
    switches: u64,
}

impl Row {
    fn each(&self, total: u64, decimals: usize) -> String {
        format!("{:.decimals$}", total as f64 / f64::from(self.commands))
    }
}

/// The columns, from left to right.
const COLUMNS: &[Column<Row>] = &[
    column("", "test", 9, |row| row.workload.name.into()),
    column("", "clients", 7, |row| row.workload.clients.to_string()),
    column("", "pipe", 4, |row| row.workload.pipeline.to_string()),
    column(EACH, "instructions", 12, |row| row.each(row.counts.instructions, 0)),
    column(EACH, "allocations", 11, |row| row.each(row.counts.allocations, 2)),
    column(EACH, "system calls", 12, |row| row.each(row.counts.system_calls, 3)),
    column(EACH, "switches", 8, |row| row.each(row.switches, 3)),
];

const EACH: &str = "per command, all stores together";

/// Runs the workloads and passes each line of the table to `print`.
pub fn measure(
    workloads: &[Workload],
    plan: Plan<'_>,
    mut print: impl FnMut(&str),
) -> io::Result<()> {
    if !lockstep::may_use_fifo() {
        print("SCHED_FIFO is not permitted, so counts vary with batching: run as root\n");
    }
    print(&columns::header(COLUMNS));
    for workload in workloads {
        let rounds = scaled(workload.rounds, plan.scale).max(1);
        let row = Row {
            workload: *workload,
            commands: rounds * workload.clients * workload.pipeline,
            counts: count_instructions(workload, rounds, plan)?,
            switches: count_switches(workload, rounds, plan)?,
        };
        print(&columns::line(COLUMNS, &row));
    }
    Ok(())
}

fn count_instructions(workload: &Workload, rounds: u32, plan: Plan<'_>) -> io::Result<Counts> {
    let callgrind = Callgrind::new()?;
    // A later start speeds up the warm-up, but valgrind then translates all code again, which takes
    // longer than followers wait for their leader.
    let launcher = callgrind.launcher(workload.shape != Shape::Alone);
    let mut subject = Subject::start(workload.shape, launcher, plan.neokv)?;
    let (mut clients, pids) = (Clients::warmed_up(workload, &mut subject)?, subject.pids()?);
    callgrind.tell(&pids, "instrumentation on")?;
    clients.run(2)?;
    callgrind.tell(&pids, "zero")?;
    clients.run(rounds)?;
    callgrind.tell(&pids, "dump")?;
    let name = format!("{}-{}x{}", workload.name, workload.clients, workload.pipeline);
    callgrind.read(&pids, plan.keep.map(|folder| folder.join(name)).as_deref())
}

fn count_switches(workload: &Workload, rounds: u32, plan: Plan<'_>) -> io::Result<u64> {
    let mut subject = Subject::start(workload.shape, Vec::new(), plan.neokv)?;
    let mut clients = Clients::warmed_up(workload, &mut subject)?;
    clients.run(2)?;
    let look = || subject.servers()?.into_iter().map(switches).collect::<io::Result<Vec<_>>>();
    let before = look()?;
    clients.run(rounds)?;
    Ok(before.iter().zip(&look()?).map(|(before, after)| gained(before, after)).sum())
}
