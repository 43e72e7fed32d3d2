//! Eviction: its hit rates beside Redis, and a cache of ten times `--memory` beside BullMQ.
//!
//! The clients use the cache as applications do: they read a key, and set it after a miss. They
//! draw keys by Zipf's law from ten times as many as fit.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::collections::run_bullmq;
use super::figures::verdict;
use super::scaled;
use crate::client::Connection;
use crate::cluster::{Cluster, Options};
use crate::process::Server;

/// Keys that fit into the cache of [`hit_rates`], and bytes of each with its name.
const KEPT: u32 = 50_000;
const KEY_BYTES: usize = 200;
/// Reads for each key that fits, to warm the cache and again to measure it.
const READS_PER_KEY: u32 = 20;
/// Commands in a pipeline.
const PIPELINE: u32 = 100;

/// The `--memory` of [`beside_queue`], the bytes of its keys, and its length.
const MEMORY: u32 = 128 << 20;
const LARGE_KEY_BYTES: usize = 4000;
const LENGTH: Duration = Duration::from_secs(600);
const CACHE_CLIENTS: u64 = 4;
const JOBS: u32 = 2000;

/// Draws numbers from 0, each with a probability in inverse proportion to its rank.
pub struct Zipf {
    /// The sums of the weights up to each number.
    sums: Vec<f64>,
}

impl Zipf {
    /// Over this many numbers, with the exponent 0.99 of YCSB.
    pub fn new(count: u32) -> Zipf {
        let add = |sum: &mut f64, rank: u32| {
            *sum += f64::from(rank).powf(-0.99);
            Some(*sum)
        };
        Zipf { sums: (1..=count).scan(0.0, add).collect() }
    }

    /// One number.
    pub fn draw(&self, random: &mut fastrand::Rng) -> usize {
        let point = random.f64() * self.sums.last().copied().unwrap_or(0.0);
        self.sums.partition_point(|sum| *sum < point)
    }
}

/// An application that uses a cache.
struct Reader<'a> {
    connection: Connection,
    zipf: &'a Zipf,
    random: fastrand::Rng,
    key_bytes: usize,
}

impl Reader<'_> {
    /// Reads a pipeline of keys, and sets the missing ones. Returns the number of hits.
    fn read(&mut self) -> io::Result<u32> {
        let keys = Vec::from_iter((0..PIPELINE).map(|_| name(self.zipf.draw(&mut self.random))));
        keys.iter().for_each(|key| self.connection.queue(&["GET", key]));
        self.connection.flush()?;
        let mut missing = Vec::new();
        for key in keys {
            if succeeded(self.connection.receive()?)? == Value::Nil {
                missing.push(key);
            }
        }
        self.set(&missing)?;
        Ok(PIPELINE - u32::try_from(missing.len()).unwrap_or(PIPELINE))
    }

    /// Sets keys to values that cannot be compressed.
    fn set(&mut self, keys: &[String]) -> io::Result<()> {
        for key in keys {
            let mut value = vec![0; self.key_bytes - key.len()];
            self.random.fill(&mut value);
            self.connection.queue(&[b"SET", key.as_bytes(), &value]);
        }
        self.connection.flush()?;
        keys.iter().try_for_each(|_| succeeded(self.connection.receive()?).map(drop))
    }
}

fn name(number: usize) -> String {
    format!("key:{number:08}")
}

fn succeeded(reply: Value) -> io::Result<Value> {
    if reply.is_error() { Err(io::Error::other(format!("{reply:?}"))) } else { Ok(reply) }
}

/// A number in the reply to INFO.
fn info(connection: &mut Connection, section: &str, field: &str) -> io::Result<f64> {
    let reply = connection.call(&["INFO", section])?;
    let mut lines = reply.as_text().unwrap_or_default().lines();
    let value = lines.find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
    value.ok_or_else(|| io::Error::other(format!("INFO lacks {field}")))
}

/// The number of keys, which unlike the stored bytes is exact.
fn count_keys(connection: &mut Connection) -> io::Result<u32> {
    match succeeded(connection.words("DBSIZE")?)? {
        Value::Integer(keys) => u32::try_from(keys).map_err(io::Error::other),
        other => Err(io::Error::other(format!("DBSIZE replied {other:?}"))),
    }
}

/// What a server has done with one policy.
struct Turn {
    hit_percent: f64,
    /// The mean and the largest number of keys.
    mean_keys: f64,
    most_keys: u32,
    reads_per_second: f64,
}

/// Fills a server with `kept` keys, limits it to what those take, and reads.
fn turn(server: &Server, policy: &str, kept: u32, is_redis: bool) -> io::Result<Turn> {
    let zipf = &Zipf::new(10 * kept);
    let random = fastrand::Rng::with_seed(1);
    let mut reader = Reader { connection: server.connect()?, zipf, random, key_bytes: KEY_BYTES };
    for chunk in Vec::from_iter((0..kept as usize).map(name)).chunks(PIPELINE as usize) {
        reader.set(chunk)?;
    }
    // Redis counts its own memory too.
    let limit = match is_redis {
        true => info(&mut reader.connection, "memory", "used_memory")?,
        false => f64::from(kept) * KEY_BYTES as f64,
    };
    let setting = format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}");
    succeeded(reader.connection.words(&setting)?)?;
    let pipelines = (kept * READS_PER_KEY / PIPELINE).max(1);
    (0..pipelines).try_for_each(|_| reader.read().map(drop))?;
    let began = Instant::now();
    let mut hits = 0;
    let mut counts = Vec::new();
    for _ in 0..pipelines {
        hits += reader.read()?;
        counts.push(count_keys(&mut reader.connection)?);
    }
    let reads = f64::from(pipelines * PIPELINE);
    Ok(Turn {
        hit_percent: 100.0 * f64::from(hits) / reads,
        mean_keys: counts.iter().copied().map(f64::from).sum::<f64>() / f64::from(pipelines),
        most_keys: counts.into_iter().max().unwrap_or(0),
        reads_per_second: reads / began.elapsed().as_secs_f64(),
    })
}

/// Compares the hit rates with those of Redis, which syncs each write too.
pub(super) fn hit_rates(neokv: &[&str], scale: f64, print: impl Fn(&str)) -> io::Result<()> {
    let kept = scaled(KEPT, scale).max(PIPELINE);
    print("policy          hits %   Redis   keys   Redis  peak %  reads/s   Redis  verdict");
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random"] {
        let ours = turn(&Server::neokv(neokv)?, policy, kept, false)?;
        let redis = Server::redis(&["--appendonly", "yes", "--appendfsync", "always"])?;
        let theirs = turn(&redis, policy, kept, true)?;
        let peak = 100.0 * f64::from(ours.most_keys) / f64::from(kept);
        let verdict = verdict(ours.hit_percent >= theirs.hit_percent - 3.0 && peak <= 115.0);
        print(&format!(
            "{policy:14} {:7.1} {:7.1} {:6.0} {:7.0} {peak:7.1} {:8.0} {:7.0}  {verdict}",
            ours.hit_percent,
            theirs.hit_percent,
            ours.mean_keys,
            theirs.mean_keys,
            ours.reads_per_second,
            theirs.reads_per_second,
        ));
    }
    Ok(())
}

/// Runs a tenant's cache beside BullMQ in the default namespace, on one store. BullMQ's run ends
/// only once every job has completed, and any failed write ends the benchmark.
pub(super) fn beside_queue(neokv: &[&str], scale: f64, print: impl Fn(&str)) -> io::Result<()> {
    let limit = u64::from(scaled(MEMORY, scale)) * 10;
    let memory = format!("--memory={MEMORY}");
    let arguments = [&[&*memory, "--cluster-mode=no"], neokv].concat();
    let cluster = Cluster::start(Options {
        stores: 1,
        meta_arguments: vec!["--replicas=1".into()],
        store_arguments: arguments.into_iter().map(String::from).collect(),
        ..Options::default()
    })?;
    cluster.wait_until_ok()?;
    let options = [&*format!("--maxmemory={limit}"), "--maxmemory-policy=allkeys-lru"];
    cluster.put_limited_namespace(1, "cache", "token", &options)?;
    let server = cluster.server(0)?;
    let log_in = || {
        let mut connection = server.connect()?;
        succeeded(connection.words("AUTH token")?).map(|_| connection)
    };
    let kept = u32::try_from(limit / LARGE_KEY_BYTES as u64).map_err(io::Error::other)?;
    let zipf = &Zipf::new(10 * kept);
    let is_over = AtomicBool::new(false);
    let jobs = AtomicU64::new(0);
    // Whoever fails ends the others.
    let until_over = |work: &mut dyn FnMut() -> io::Result<()>| {
        while !is_over.load(Ordering::Relaxed) {
            work().inspect_err(|_| is_over.store(true, Ordering::Relaxed))?;
        }
        io::Result::Ok(())
    };
    let use_cache = |seed| {
        let random = fastrand::Rng::with_seed(seed);
        let mut reader = Reader { connection: log_in()?, zipf, random, key_bytes: LARGE_KEY_BYTES };
        until_over(&mut || reader.read().map(drop))
    };
    let use_queue = || {
        until_over(&mut || {
            run_bullmq(server, JOBS, "{bull}")?;
            jobs.fetch_add(JOBS.into(), Ordering::Relaxed);
            Ok(())
        })
    };
    print("seconds  stored %  evicted keys  disk MB     jobs");
    let mut observer = log_in()?;
    let began = Instant::now();
    let mut show = || {
        std::thread::sleep(LENGTH.mul_f64(scale / 10.0));
        let stored = 100.0 * f64::from(count_keys(&mut observer)?) / f64::from(kept);
        let evicted = info(&mut observer, "stats", "evicted_keys")?;
        let disk = info(&mut server.connect()?, "neokv", "disk_used")? / 1e6;
        let seconds = began.elapsed().as_secs();
        let jobs = jobs.load(Ordering::Relaxed);
        print(&format!("{seconds:7} {stored:9.1} {evicted:13} {disk:8.0} {jobs:8}"));
        is_over.fetch_or(began.elapsed() >= LENGTH.mul_f64(scale), Ordering::Relaxed);
        Ok(())
    };
    std::thread::scope(|scope| {
        let mut threads = vec![scope.spawn(use_queue)];
        threads.extend((0..CACHE_CLIENTS).map(|seed| scope.spawn(move || use_cache(seed))));
        until_over(&mut show)?;
        let panicked = |_| io::Error::other("a client panicked");
        threads.into_iter().try_for_each(|thread| thread.join().map_err(panicked)?)
    })
}
