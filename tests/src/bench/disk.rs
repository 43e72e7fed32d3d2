//! Data larger than memory on a disk that takes time, beside Kvrocks.
//!
//! A preloaded library delays each read of an SST file by 0.5 ms, unless it continues the last one
//! within 256 KiB, and each sync by twice that. It does not limit the requests per second.
//! `--disk-latency 0` uses the real disk, and keeps files out of the page cache.
//!
//! 50 clients choose uniformly from 1,200,000 strings of 500 bytes and 300,000 hashes of ten
//! 100-byte fields.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Size;
use super::against::{OtherBuild, Speeds};
use super::columns::{self, Column, column};
use super::dataset::{self, CLIENTS, KVROCKS, LARGER_THAN_MEMORY, NEOKV};
use super::figures::verdict;
use super::procfs::{peak_bytes, written_at_rest};
use super::redis_benchmark::rate_of;
use super::scaled;
use super::{median, page_cache, peers};
use crate::cluster::{self, Cluster};
use crate::process::Server;
use crate::slow_disk::SlowDisk;

/// Seconds of one server's turn.
const TURN: f64 = 2.0;

const STORE: &str = "--proxy --cluster-mode no";

/// A row: its name, its [command](dataset), its pipeline, and the target against Kvrocks.
type Test = (&'static str, &'static str, u32, f64);

const TESTS: [Test; 7] = [
    ("GET", "GET $s", 1, 1.1),
    ("GET, pipelines of 16", "GET $s", 16, 1.5),
    ("MGET of 10", dataset::MGET, 1, 1.0),
    ("HGETALL", "HGETALL $h", 1, 1.2),
    ("SET", "SET $s $500", 1, 1.0),
    ("HSET of one field", "HSET $h f3 $100", 1, 1.0),
    ("a script: HGET, HSET", SCRIPT, 1, 1.0),
];

const SCRIPT: &str = "EVAL redis.call('HGET',KEYS[1],'f3');\
    return(redis.call('HSET',KEYS[1],'f4',ARGV[1])) 1 $h $100";

/// What is measured.
#[derive(Clone, Copy)]
pub struct Plan<'a> {
    /// The time of a read; a sync takes twice as long. Zero measures the real disk, with the data
    /// files kept out of the page cache.
    pub latency: Duration,
    /// Whether NeoKV is three stores.
    pub is_cluster: bool,
    /// Another build, which runs as one server.
    pub other: Option<&'a OtherBuild>,
}

/// The rate, the disk reads per command, and the milliseconds of a cached GET.
type Turn = [f64; 3];

struct Row {
    test: Test,
    /// Of NeoKV, of Kvrocks and of the other build.
    turns: [Vec<Turn>; 3],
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
    plan: Plan<'a>,
    scale: f64,
}

/// Measures all rows, NeoKV started with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], plan: Plan<'_>, size: Size, print: impl Fn(&str)) -> io::Result<()> {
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
    plan: Plan<'_>,
    Size { rounds, scale }: Size,
    print: impl Fn(&str),
    mut after_turn: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let (other_disk, found) = (SlowDisk::new()?, peers::version(&peers::KVROCKS));
    let found = found.map_err(|why| print(&format!("Kvrocks: skipped, {why}"))).ok();
    let start = |_| Server::kvrocks(&other_disk.environment(), &Vec::from_iter(KVROCKS.split(' ')));
    let kvrocks = found.map(start).transpose()?;
    let third_disk = SlowDisk::new()?;
    let options = Vec::from_iter(NEOKV.split(' '));
    let other = plan.other.map(|it| it.start(&third_disk.environment(), &options)).transpose()?;
    let ours = Candidate { name: "NeoKV", server, disk, plan, scale };
    let theirs = |server| Candidate { name: "Kvrocks", server, disk: &other_disk, ..ours };
    let others = |server| Candidate { name: "the other build", server, disk: &third_disk, ..ours };
    let theirs = kvrocks.as_ref().map(theirs);
    let others = other.as_ref().map(others);
    let all = [Some(ours), theirs, others];
    all.iter().flatten().try_for_each(Candidate::fill)?;
    print(&columns::header(COLUMNS));
    let mut speeds = Speeds::default();
    for test in TESTS {
        let mut row = Row { test, turns: Default::default() };
        // The first round warms up, and each tells how many requests fill the next turn.
        let mut requests = [scaled(20_000, scale); 3];
        for round in 0..=rounds {
            for ((candidate, turns), requests) in all.iter().zip(&mut row.turns).zip(&mut requests)
            {
                let Some(candidate) = candidate else { continue };
                let turn = candidate.turn(test, (*requests).max(2 * CLIENTS * test.2))?;
                after_turn()?;
                *requests = scaled(1, turn[0] * TURN * scale);
                turns.extend((round > 0).then_some(turn));
            }
        }
        print(&columns::line(COLUMNS, &row));
        if let Some((own, other)) = row.median(0, 0).zip(row.median(2, 0)) {
            speeds.add(test.0, own / other);
        }
    }
    for Candidate { name, server, .. } in all.iter().flatten() {
        print(&format!("{name}: at most {} MiB resident", peak_bytes(server)? >> 20));
    }
    speeds.print(print);
    Ok(())
}

impl Candidate<'_> {
    /// Writes the data, and then slows the disk down.
    fn fill(&self) -> io::Result<()> {
        LARGER_THAN_MEMORY.fill(self.server, self.scale)?;
        self.server.connect()?.words("SET hot value")?;
        written_at_rest(self.server)?;
        self.disk.delay(self.plan.latency, 2 * self.plan.latency)
    }

    fn turn(&self, (_, command, pipeline, _): Test, requests: u32) -> io::Result<Turn> {
        let keys = LARGER_THAN_MEMORY.keys(command, self.scale);
        let generator = dataset::generator(self.server, command, pipeline, requests, keys);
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
