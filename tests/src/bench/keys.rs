//! Writes over many keys, beside Valkey, Kvrocks and the previous release: the rate, CPU time,
//! memory and disk per key. Every server syncs before it replies.
//!
//! Each workload gets a new server and two passes. Most keys are new in the first, and exist in the
//! second. Only one server runs at a time, so none pays for another's background work.
//!
//! A pass writes as many keys as there are. `redis-benchmark` draws them at random, so 63% of the
//! writes create a key in the first pass, and 23% in the second. `ZADD of 10` has its own clients,
//! which create every key in the first pass and change its scores in the second. Valkey has one I/O
//! thread, and Kvrocks 50 workers and no compression. The previous release runs once
//! `dev/scripts/previous-release release` has built it.
//!
//! * CPU time includes the background work after a pass, until the server has written nothing for
//!   1 s or 30 s have passed. For NeoKV that wait starts after 3 s, to include write-behind.
//! * Memory is `VmRSS` after the second pass and its background work.
//! * Disk per key counts NeoKV's data column families after `neoctl compact`, Kvrocks's SST files
//!   after `COMPACT`, and Valkey's RDB file after `SAVE`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use neokv_resp::client::Value;

use super::clients::Crowd;
use super::columns::{self, Column, column};
use super::figures::{Figure, verdict};
use super::generator::Connection;
use super::peers::{KVROCKS, VALKEY, ZADD, version};
use super::procfs::{processor_time, resident_bytes, written_at_rest};
use super::redis_benchmark::{Commands, Load, generator_over, rate_of};
use super::scaled;
use crate::cluster::Release;
use crate::process::{Server, built_binary};

const CLIENTS: u32 = 50;
const PIPELINE: u32 = 16;
/// How long dirty rows may wait in a small store. It looks idle meanwhile.
const WRITE_BEHIND_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum wait for a compaction of Kvrocks.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// `redis-benchmark` replaces this with a random number of 12 digits.
const RANDOM: &str = "__rand_int__";
#[rustfmt::skip]
const HSET: Commands = Commands::Words(&[
    "hset", "hash:__rand_int__",
    "field0", RANDOM, "field1", RANDOM, "field2", RANDOM, "field3", RANDOM, "field4", RANDOM,
]);

#[derive(Clone, Copy)]
struct Test {
    name: &'static str,
    /// What `redis-benchmark` sends. `None` is [`sorted_set`], which needs incompressible members.
    commands: Option<Commands>,
    keys: u32,
    /// Commands of one pass.
    requests: u32,
    /// Minimum rate, as a multiple of Valkey's.
    rate_target: Option<f64>,
    /// Maximum resident memory, as a multiple of Valkey's.
    memory_target: Option<f64>,
    /// Maximum disk bytes per key.
    disk_target: Option<f64>,
}

/// A test whose passes each write as many random keys as there are to choose from.
const fn test(name: &'static str, commands: Commands, keys: u32, target: f64) -> Test {
    Test {
        name,
        commands: Some(commands),
        keys,
        requests: keys,
        rate_target: Some(target),
        memory_target: None,
        disk_target: None,
    }
}

const TESTS: [Test; 5] = [
    Test { memory_target: Some(3.0), ..test("HSET of 5", HSET, 250_000, 0.8) },
    test("ZADD", ZADD, 250_000, 0.7),
    test("SET", Commands::Test("set"), 1_000_000, 0.8),
    Test { requests: 100_000, ..test("MSET of 10", Commands::Test("mset"), 1_000_000, 0.6) },
    Test {
        name: "ZADD of 10",
        commands: None,
        keys: 50_000,
        requests: 50_000,
        rate_target: None,
        memory_target: None,
        disk_target: Some(350.0),
    },
];

enum System {
    Current,
    /// The previous release, with the directory of its programs.
    Previous(PathBuf),
    Valkey,
    Kvrocks,
}

/// What a test has cost one server. Arrays have an entry for each pass.
#[derive(Clone, Copy, Default)]
struct Run {
    rates: [f64; 2],
    processor_us: [f64; 2],
    resident_mib: f64,
    disk_bytes: f64,
    /// `DBSIZE`, which Kvrocks answers from its last scan.
    keys: f64,
}

/// A line of the table.
struct Row {
    test: &'static str,
    server: &'static str,
    run: Run,
    /// The current build's run of the same test.
    ours: Run,
    target: Option<f64>,
}

impl Row {
    /// NeoKV's rate as a multiple of this server's, in the pass where that is lower.
    fn ratio(&self) -> f64 {
        let ratios = self.ours.rates.iter().zip(self.run.rates).map(|(ours, theirs)| ours / theirs);
        ratios.fold(f64::INFINITY, f64::min)
    }

    /// All servers draw equally many keys, so NeoKV's count holds for each within about 0.1%.
    fn disk_per_key(&self) -> f64 {
        self.run.disk_bytes / self.ours.keys
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 10, |row| row.test.into()),
    column("", "server", 8, |row| row.server.into()),
    column("per second", "new", 7, |row| format!("{:.0}", row.run.rates[0])),
    column("per second", "existing", 8, |row| format!("{:.0}", row.run.rates[1])),
    column("CPU us/command", "new", 6, |row| format!("{:.1}", row.run.processor_us[0])),
    column("CPU us/command", "existing", 8, |row| format!("{:.1}", row.run.processor_us[1])),
    column("memory", "MiB", 6, |row| format!("{:.0}", row.run.resident_mib)),
    column("disk", "bytes/key", 9, |row| format!("{:.0}", row.disk_per_key())),
    column("NeoKV / server", "ratio", 5, |row| format!("{:.2}", row.ratio())),
    column("NeoKV / server", "target", 6, |row| columns::number(row.target, 2)),
    column("", "verdict", 7, |row| row.target.map_or("-", |it| verdict(row.ratio() >= it)).into()),
];

/// Runs every test once on each system, NeoKV with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], scale: f64, mut print: impl FnMut(&str)) -> io::Result<()> {
    let (systems, mut figures) = (installed(&mut print), Vec::new());
    print(&columns::header(COLUMNS));
    for test in TESTS {
        let mut ours = None;
        for (server, system) in &systems {
            let run = system.run(test, neokv, scale)?;
            let ours = *ours.get_or_insert(run);
            let target = test.rate_target.filter(|_| matches!(system, System::Valkey));
            let row = Row { test: test.name, server, run, ours, target };
            print(&columns::line(COLUMNS, &row));
            let (what, value, target, unit) = match (system, test.memory_target, test.disk_target) {
                (System::Valkey, Some(target), _) => {
                    ("memory against Valkey", ours.resident_mib / run.resident_mib, target, "times")
                }
                (System::Current, _, Some(target)) => {
                    ("disk per key", row.disk_per_key(), target, "bytes")
                }
                _ => continue,
            };
            figures.push(Figure { what: format!("{what}, {}", test.name), value, target, unit });
        }
    }
    figures.iter().for_each(|figure| print(&figure.line()));
    Ok(())
}

/// The systems and their names, the current build first. Prints why the others are skipped.
fn installed(mut print: impl FnMut(&str)) -> Vec<(&'static str, System)> {
    let previous = Release::optimised_previous_folder().filter(|it| it.join("neoctl").is_file());
    let hint = "run `dev/scripts/previous-release release` to build it";
    let all: [(&'static str, Result<System, String>); 4] = [
        ("NeoKV", Ok(System::Current)),
        (VALKEY.name, version(&VALKEY).map(|_| System::Valkey)),
        ("previous", previous.map(System::Previous).ok_or_else(|| hint.to_owned())),
        (KVROCKS.name, version(&KVROCKS).map(|_| System::Kvrocks)),
    ];
    let mut systems = Vec::new();
    for (name, found) in all {
        match found {
            Ok(system) => systems.push((name, system)),
            Err(reason) => print(&format!("{name}: skipped, {reason}")),
        }
    }
    systems
}

impl System {
    /// Runs both passes on a new server.
    fn run(&self, test: Test, neokv: &[&str], scale: f64) -> io::Result<Run> {
        let server = match self {
            System::Current => Server::neokv(neokv)?,
            System::Previous(programs) => Server::neokv_at(&programs.join("neokv"), &[])?,
            System::Valkey => VALKEY.start_with("1")?,
            System::Kvrocks => KVROCKS.start_with("50")?,
        };
        let is_neokv = matches!(self, System::Current | System::Previous(_));
        let delay = WRITE_BEHIND_INTERVAL.mul_f64(if is_neokv { scale.min(1.0) } else { 0.0 });
        let first = pass(&server, test, scale, 1, delay)?;
        let second = pass(&server, test, scale, 2, delay)?;
        // Before the compaction, which changes it.
        let resident_mib = resident_bytes(&server)? as f64 / f64::from(1 << 20);
        let Value::Integer(keys) = server.connect()?.words("DBSIZE")? else {
            return Err(io::Error::other("failed to count the keys with DBSIZE"));
        };
        let disk_bytes = match self {
            System::Current => neokv_bytes(&server, &built_binary("neoctl")?)?,
            System::Previous(programs) => neokv_bytes(&server, &programs.join("neoctl"))?,
            System::Valkey => {
                call(&server, "SAVE")?;
                std::fs::metadata(server.data().join("dump.rdb"))?.len()
            }
            System::Kvrocks => kvrocks_bytes(&server)?,
        };
        Ok(Run {
            rates: [first.0, second.0],
            processor_us: [first.1, second.1],
            resident_mib,
            disk_bytes: disk_bytes as f64,
            keys: keys as f64,
        })
    }
}

/// Returns the rate, and the microseconds of CPU time per command until the server stops writing.
/// Its background work may start as late as `delay` after the last reply.
fn pass(
    server: &Server,
    test: Test,
    scale: f64,
    seed: u64,
    delay: Duration,
) -> io::Result<(f64, f64)> {
    let [keys, requests] =
        [test.keys, test.requests].map(|it| scaled(it, scale).max(2 * CLIENTS * PIPELINE));
    let before = processor_time(server)?;
    let rate = if let Some(commands) = test.commands {
        let load = Load { commands, clients: CLIENTS, pipeline: PIPELINE, requests };
        rate_of(generator_over(server, &load, requests, keys))?
    } else {
        let is_right: fn(&Value) -> bool = |reply| !reply.is_error();
        let crowd = Crowd {
            clients: CLIENTS,
            pipeline: PIPELINE,
            requests,
            seed,
            command: &sorted_set,
            is_right,
        };
        crowd.run(server)?
    };
    std::thread::sleep(delay);
    written_at_rest(server)?;
    let spent = processor_time(server)?.saturating_sub(before);
    Ok((rate, spent.as_secs_f64() * 1e6 / f64::from(requests)))
}

/// Queues a ZADD with random scores. The key and its ten members are 16 random bytes each, and
/// depend only on the number.
fn sorted_set(number: u32, random: &mut fastrand::Rng, connection: &mut Connection) {
    let mut names = fastrand::Rng::with_seed(number.into());
    let mut name = || names.u128(..).to_le_bytes().to_vec();
    let mut words = vec![b"ZADD".to_vec(), name()];
    words.extend((0..10).flat_map(|_| [random.f64().to_string().into_bytes(), name()]));
    connection.queue(&words);
}

/// Flushes and compacts, and returns the size of the data column families.
fn neokv_bytes(server: &Server, neoctl: &Path) -> io::Result<u64> {
    let mut command = Command::new(neoctl);
    command.arg("--dir").arg(server.data()).args("-o json compact --write --yes".split(' '));
    let output = command.output()?;
    let bytes = data_bytes(&output.stdout).filter(|_| output.status.success());
    bytes.ok_or_else(|| io::Error::other(format!("failed to compact with {command:?}: {output:?}")))
}

/// Sums the data column families in the JSON that `neoctl compact` prints.
fn data_bytes(json: &[u8]) -> Option<u64> {
    let json: serde_json::Value = serde_json::from_slice(json).ok()?;
    let rows = json.pointer("/answer/rows")?.as_array()?;
    let bytes = |family: Family| {
        let name = Some(family.name());
        let row = rows.iter().find(|row| row.get("family").and_then(|it| it.as_str()) == name)?;
        row.get("file_bytes")?.as_u64()
    };
    Family::DATA.into_iter().map(bytes).sum()
}

/// Flushes and compacts, and returns the size of the SST files.
fn kvrocks_bytes(server: &Server) -> io::Result<u64> {
    call(server, "COMPACT")?;
    let deadline = Instant::now() + COMPACTION_TIMEOUT;
    while call(server, "INFO rocksdb")?.contains("is_compacting:yes") {
        if Instant::now() > deadline {
            return Err(io::Error::other("timed out waiting for Kvrocks to compact"));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let info = call(server, "INFO keyspace")?;
    let bytes = info.lines().find_map(|line| line.strip_prefix("used_db_size:")?.parse().ok());
    bytes.ok_or_else(|| io::Error::other("INFO of Kvrocks has no used_db_size"))
}

/// Sends a command, and returns the text of its reply.
fn call(server: &Server, line: &str) -> io::Result<String> {
    match server.connect()?.words(line)? {
        Value::Error(error) => Err(io::Error::other(format!("{line} failed: {error}"))),
        reply => Ok(reply.as_text().unwrap_or_default().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::{COLUMNS, Family, Row, Run, columns, data_bytes};

    #[test]
    fn a_row_counts_with_the_lower_ratio_of_its_passes() {
        let ours = Run { rates: [90.0, 100.0], keys: 10.0, ..Run::default() };
        let run = Run { rates: [100.0, 200.0], disk_bytes: 420.0, ..Run::default() };
        let row = Row { test: "SET", server: "Valkey", run, ours, target: Some(0.8) };
        assert_eq!(
            columns::line(COLUMNS, &row).split_whitespace().collect::<Vec<_>>().join(" "),
            "SET Valkey 100 200 0.0 0.0 0 42 0.50 0.80 MISSED"
        );
    }

    #[test]
    fn disk_use_counts_only_the_data_column_families() {
        let rows = Family::ALL.map(|it| serde_json::json!({"family": it.name(), "file_bytes": 7}));
        let json = serde_json::json!({"answer": {"rows": rows}}).to_string();
        assert_eq!(data_bytes(json.as_bytes()), Some(35));
        assert_eq!(data_bytes(br#"{"answer": {"rows": []}}"#), None);
    }
}
