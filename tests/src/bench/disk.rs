//! Data larger than memory on a disk that takes time, beside Kvrocks.
//!
//! A preloaded library delays each read of an SST file by 0.5 ms, unless it continues the last one
//! within 256 KiB, and each sync by twice that. It does not limit the requests per second.
//! `--disk-latency 0` uses the real disk, and keeps files out of the page cache.
//!
//! 50 clients choose uniformly from 1,200,000 strings of 500 bytes and 300,000 hashes of ten
//! 100-byte fields. Such a hash would take 1,060 bytes packed, so NeoKV stores it in subkey rows.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Size;
use super::clients::Crowd;
use super::columns::{self, Column, column};
use super::figures::verdict;
use super::procfs::{peak_bytes, written_at_rest};
use super::redis_benchmark::{Commands, Load, generator_over, rate_of};
use super::scaled;
use super::{median, page_cache, peers};
use crate::cluster::{self, Cluster};
use crate::process::Server;
use crate::slow_disk::SlowDisk;

const STRINGS: u32 = 1_200_000;
const HASHES: u32 = 300_000;
const CLIENTS: u32 = 50;
/// Seconds of one server's turn.
const TURN: f64 = 2.0;

const NEOKV: &str = "--memory 256mb";
const STORE: &str = "--proxy --cluster-mode no";
const KVROCKS: &str =
    "--workers 50 --rocksdb.write_options.sync yes --rocksdb.block_cache_size 128";

/// A row: its name, its command, its pipeline, and the target against Kvrocks. In a command, `$s`
/// is a string's key, `$h` a hash's, and a number after `$` the length of a value.
type Test = (&'static str, &'static str, u32, f64);

const TESTS: [Test; 7] = [
    ("GET", "GET $s", 1, 1.1),
    ("GET, pipelines of 16", "GET $s", 16, 1.5),
    ("MGET of 10", "MGET $s $s $s $s $s $s $s $s $s $s", 1, 1.0),
    ("HGETALL", "HGETALL $h", 1, 1.2),
    ("SET", "SET $s $500", 1, 1.0),
    ("HSET of one field", "HSET $h f3 $100", 1, 1.0),
    ("a script: HGET, HSET", SCRIPT, 1, 1.0),
];

const SCRIPT: &str = "EVAL redis.call('HGET',KEYS[1],'f3');\
    return(redis.call('HSET',KEYS[1],'f4',ARGV[1])) 1 $h $100";

const FILLS: [&str; 2] = [
    "SET $s $500",
    "HSET $h f0 $100 f1 $100 f2 $100 f3 $100 f4 $100 f5 $100 f6 $100 f7 $100 f8 $100 f9 $100",
];

/// What is measured.
#[derive(Clone, Copy)]
pub struct Plan {
    /// The time of a read; a sync takes twice as long. Zero measures the real disk, with the data
    /// files kept out of the page cache.
    pub latency: Duration,
    /// Whether NeoKV is three stores.
    pub is_cluster: bool,
}

/// The rate, the disk reads per command, and the milliseconds of a cached GET.
type Turn = [f64; 3];

struct Row {
    test: Test,
    /// Of NeoKV and of Kvrocks.
    turns: [Vec<Turn>; 2],
}

impl Row {
    fn median(&self, server: usize, number: usize) -> Option<f64> {
        let turns = self.turns.get(server).filter(|turns| !turns.is_empty())?;
        Some(median(turns.iter().filter_map(|turn| turn.get(number).copied()).collect()))
    }

    fn ratio(&self) -> Option<f64> {
        Some(self.median(0, 0)? / self.median(1, 0)?)
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 20, |row| row.test.0.into()),
    column("per second", "NeoKV", 7, |row| columns::number(row.median(0, 0), 0)),
    column("per second", "Kvrocks", 7, |row| columns::number(row.median(1, 0), 0)),
    column("disk reads", "NeoKV", 5, |row| columns::number(row.median(0, 1), 2)),
    column("disk reads", "Kvrocks", 7, |row| columns::number(row.median(1, 1), 2)),
    column("cached GET, ms", "NeoKV", 7, |row| columns::number(row.median(0, 2), 2)),
    column("cached GET, ms", "Kvrocks", 7, |row| columns::number(row.median(1, 2), 2)),
    column("", "ratio", 5, |row| columns::number(row.ratio(), 2)),
    column("", "target", 6, |row| columns::number(Some(row.test.3), 2)),
    column("", "verdict", 7, |row| row.ratio().map_or("-", |it| verdict(it >= row.test.3)).into()),
];

/// A server on its disk.
struct Candidate<'a> {
    name: &'static str,
    server: &'a Server,
    disk: &'a SlowDisk,
    plan: Plan,
    scale: f64,
}

/// Measures all rows, NeoKV started with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], plan: Plan, size: Size, print: impl Fn(&str)) -> io::Result<()> {
    let (disk, words) = (SlowDisk::new()?, NEOKV.split(' ').chain(neokv.iter().copied()));
    if !plan.is_cluster {
        let server = Server::neokv_under(&disk.environment(), &Vec::from_iter(words))?;
        return compare((&server, &disk), plan, size, &print, || Ok(()));
    }
    let store_arguments = words.chain(STORE.split(' ')).map(String::from).collect();
    let store_launcher = disk.launcher();
    let options = cluster::Options { store_arguments, store_launcher, ..Default::default() };
    let cluster = Cluster::start(options)?;
    let (leader, mut longest) = (cluster.busiest()?, Duration::ZERO);
    compare((cluster.server(leader)?, &disk), plan, size, &print, || {
        follower_lag(&cluster).map(|lag| longest = longest.max(lag))
    })?;
    print(&format!("followers had applied a turn's writes at most {longest:.1?} after its end"));
    Ok(())
}

/// How long it takes until every store has applied what one of them has now.
fn follower_lag(cluster: &Cluster) -> io::Result<Duration> {
    let began = Instant::now();
    let applied = || -> io::Result<Vec<u64>> {
        (0..cluster.stores()).map(|store| applied_index(cluster, store)).collect()
    };
    let newest = applied()?.into_iter().max();
    cluster.wait_until("the followers catch up", || Ok(applied()?.into_iter().min() >= newest))?;
    Ok(began.elapsed())
}

/// The applied index of a store's only Region. A read would not tell, because a proxy forwards it.
fn applied_index(cluster: &Cluster, store: usize) -> io::Result<u64> {
    let info = cluster.ask(store, "INFO everything")?;
    let mut lines = info.as_text().unwrap_or_default().lines();
    let index = lines.find_map(|line| line.strip_prefix("raft_applied_index:")?.parse().ok());
    index.ok_or_else(|| io::Error::other("INFO has no raft_applied_index"))
}

fn compare(
    (server, disk): (&Server, &SlowDisk),
    plan: Plan,
    Size { rounds, scale }: Size,
    print: impl Fn(&str),
    mut after_turn: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let (other_disk, found) = (SlowDisk::new()?, peers::version(&peers::KVROCKS));
    let found = found.map_err(|why| print(&format!("Kvrocks: skipped, {why}"))).ok();
    let start = |_| Server::kvrocks(&other_disk.environment(), &Vec::from_iter(KVROCKS.split(' ')));
    let kvrocks = found.map(start).transpose()?;
    let ours = Candidate { name: "NeoKV", server, disk, plan, scale };
    let theirs = |server| Candidate { name: "Kvrocks", server, disk: &other_disk, ..ours };
    let theirs = kvrocks.as_ref().map(theirs);
    let all = Vec::from_iter([ours].into_iter().chain(theirs));
    all.iter().try_for_each(Candidate::fill)?;
    print(&columns::header(COLUMNS));
    for test in TESTS {
        let mut row = Row { test, turns: Default::default() };
        // The first round warms up, and each tells how many requests fill the next turn.
        let mut requests = [scaled(20_000, scale); 2];
        for round in 0..=rounds {
            for ((candidate, turns), requests) in all.iter().zip(&mut row.turns).zip(&mut requests)
            {
                let turn = candidate.turn(test, (*requests).max(2 * CLIENTS * test.2))?;
                after_turn()?;
                *requests = scaled(1, turn[0] * TURN * scale);
                turns.extend((round > 0).then_some(turn));
            }
        }
        print(&columns::line(COLUMNS, &row));
    }
    all.iter().try_for_each(|Candidate { name, server, .. }| {
        peak_bytes(server).map(|it| print(&format!("{name}: at most {} MiB resident", it >> 20)))
    })
}

impl Candidate<'_> {
    /// How many keys a command chooses from.
    fn keys(&self, command: &str) -> u32 {
        scaled(if command.contains("$h") { HASHES } else { STRINGS }, self.scale).max(1)
    }

    /// Writes the data, and then slows the disk down.
    fn fill(&self) -> io::Result<()> {
        for fill in FILLS {
            let crowd = Crowd {
                clients: CLIENTS,
                pipeline: 32,
                requests: self.keys(fill),
                seed: 1,
                command: &|number, random, connection| {
                    let key = format!("{number:012}");
                    connection.queue(&words(fill, &key, |value| random.fill(value)));
                },
                is_right: |reply| !reply.is_error(),
            };
            crowd.run(self.server)?;
        }
        self.server.connect()?.words("SET hot value")?;
        written_at_rest(self.server)?;
        self.disk.delay(self.plan.latency, 2 * self.plan.latency)
    }

    fn turn(&self, (_, command, pipeline, _): Test, requests: u32) -> io::Result<Turn> {
        let load = Load { commands: Commands::Words(&[]), clients: CLIENTS, pipeline, requests };
        let mut generator = generator_over(self.server, &load, requests, self.keys(command));
        let letters = |value: &mut [u8]| value.fill_with(|| fastrand::u8(b'a'..=b'z'));
        let words = words(command, "__rand_int__", letters);
        generator.args(words.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
        let (before, is_over) = (self.disk.reads()?, AtomicBool::new(false));
        let (connection, dir) = (self.server.connect()?, self.server.data());
        std::thread::scope(|scope| {
            let probe = scope.spawn(|| cached_get(connection, &is_over));
            let is_real = self.plan.latency.is_zero();
            let dropping = is_real.then(|| scope.spawn(|| page_cache::keep_out(dir, &is_over)));
            let rate = rate_of(generator);
            is_over.store(true, Ordering::Relaxed);
            let reads = (self.disk.reads()? - before) as f64 / f64::from(requests);
            let panicked = |_| io::Error::other("a thread of the benchmark panicked");
            dropping.map_or(Ok(()), |thread| thread.join().map_err(panicked)?)?;
            Ok([rate?, reads, probe.join().map_err(panicked)??])
        })
    }
}

/// The words of a command, for the key with this number.
fn words(command: &str, key: &str, mut fill: impl FnMut(&mut [u8])) -> Vec<Vec<u8>> {
    let word = |word: &str| match word.strip_prefix('$') {
        Some(length) if let Ok(length) = length.parse() => {
            let mut value = vec![0; length];
            fill(&mut value);
            value
        }
        Some(kind) => format!("{kind}:{key}").into(),
        None => word.into(),
    };
    command.split(' ').map(word).collect()
}

/// The mean milliseconds of a GET of one key, which is sent now and then until the turn is over.
fn cached_get(mut connection: crate::client::Connection, is_over: &AtomicBool) -> io::Result<f64> {
    let (mut time, mut count) = (Duration::ZERO, 0);
    while count == 0 || !is_over.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(10));
        let began = Instant::now();
        connection.words("GET hot")?;
        (time, count) = (time + began.elapsed(), count + 1);
    }
    Ok((time / count).as_secs_f64() * 1e3)
}
