//! `make bench ARGS=--peers`: NeoKV beside Redis, Valkey and Kvrocks, all syncing before they
//! reply.
//!
//! Each peer runs once per thread count, and each row shows the best of them. The servers differ
//! in speed by an order of magnitude, so turns have equal duration rather than equal request
//! counts. That also makes the length of a run independent of the disk.

use std::io;
use std::process::Command;
use std::time::Instant;

use neokv_resp::client::Value;

use super::columns::{self, Column, column};
use super::median;
use super::redis_benchmark::{Commands, KEY_SPACE, Load, generator_over, rate_of};
use super::scaled;
use crate::process::Server;

/// Seconds of one server's turn.
const TURN: f64 = 0.75;
/// The warm-up ends with the first run that takes this fraction of a turn.
const WARM_UP: f64 = 0.125;
/// Keys that GET chooses from. All of them exist.
const READ_KEYS: u32 = 100_000;
/// Keys per MSET while those are loaded.
const LOAD_BATCH: u32 = 1_000;
/// 64 bytes, like the values of `redis-benchmark`.
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A system that NeoKV is compared with.
pub(super) struct Peer {
    pub(super) name: &'static str,
    /// Its program, which is looked up in PATH.
    program: &'static str,
    start: fn(&[&str]) -> io::Result<Server>,
    arguments: &'static [&'static str],
    /// The option that sets its thread count, and the counts that are tried.
    threads: (&'static str, &'static [&'static str]),
}

impl Peer {
    /// Starts it with this thread count.
    pub(super) fn start_with(&self, threads: &str) -> io::Result<Server> {
        (self.start)(&[self.arguments, &[self.threads.0, threads]].concat())
    }
}

/// Starts a peer with this thread count, or says why it is skipped.
pub(super) fn start_if_installed(
    peer: &Peer,
    threads: &str,
    mut print: impl FnMut(&str),
) -> io::Result<Option<Server>> {
    match version(peer) {
        Ok(_) => peer.start_with(threads).map(Some),
        Err(why) => {
            print(&format!("{}: skipped, {why}", peer.name));
            Ok(None)
        }
    }
}

/// A sync before every reply, and no rewrite of the append-only file to slow it down.
const APPEND_ONLY: &[&str] =
    &["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"];

const IO_THREADS: &str = "--io-threads";

/// The peers, in the order of their columns.
const PEERS: [Peer; 3] = [
    Peer {
        name: "Redis",
        program: "redis-server",
        start: Server::redis,
        arguments: APPEND_ONLY,
        threads: (IO_THREADS, &["1", "2"]),
    },
    VALKEY,
    KVROCKS,
];

pub(super) const VALKEY: Peer = Peer {
    name: "Valkey",
    program: "valkey-server",
    start: Server::valkey,
    arguments: APPEND_ONLY,
    threads: (IO_THREADS, &["1", "2"]),
};

/// A worker blocks during its sync, so only writes of different workers share one.
pub(super) const KVROCKS: Peer = Peer {
    name: "Kvrocks",
    program: "kvrocks",
    start: |arguments| Server::kvrocks(&[], arguments),
    arguments: &["--rocksdb.write_options.sync", "yes", "--rocksdb.block_cache_size", "4096"],
    threads: ("--workers", &["2", "8", "50", "128"]),
};

/// The built-in HSET and ZADD tests write a single key, which Kvrocks locks during each sync. These
/// spread over the key space, like SET and INCR.
const HSET: Commands = Commands::Words(&["hset", "hash:__rand_int__", "field", VALUE]);
pub(super) const ZADD: Commands =
    Commands::Words(&["zadd", "zset:__rand_int__", "__rand_int__", "member"]);

/// A row of the table.
#[derive(Clone, Copy)]
struct Test {
    name: &'static str,
    commands: Commands,
    clients: u32,
    pipeline: u32,
    /// Whether it needs an element in the list of LPUSH for each request.
    needs_list: bool,
}

const fn test(name: &'static str, commands: Commands, clients: u32, pipeline: u32) -> Test {
    Test { name, commands, clients, pipeline, needs_list: false }
}

const TESTS: [Test; 13] = [
    test("set", Commands::Test("set"), 1, 1),
    test("set", Commands::Test("set"), 50, 1),
    test("set", Commands::Test("set"), 50, 16),
    test("get", Commands::Test("get"), 50, 1),
    test("get", Commands::Test("get"), 50, 16),
    test("incr", Commands::Test("incr"), 50, 16),
    test("hset", HSET, 50, 16),
    test("zadd", ZADD, 50, 16),
    test("mset", Commands::Test("mset"), 50, 16),
    test("lpush", Commands::Test("lpush"), 50, 16),
    Test { needs_list: true, ..test("rpop", Commands::Test("rpop"), 50, 16) },
    test("sadd", Commands::Test("sadd"), 50, 16),
    // The built-in test pushes a list of its own before each run, which would be measured too.
    Test { needs_list: true, ..test("lrange_100", Commands::Words(LRANGE), 50, 1) },
];

const LRANGE: &[&str] = &["lrange", "mylist", "0", "99"];

/// One running server.
struct Instance {
    /// Its position in [`PEERS`]; `None` for NeoKV.
    peer: Option<usize>,
    threads: &'static str,
    server: Server,
}

impl Instance {
    /// Does this work as its turn.
    fn in_turn<T>(&self, work: impl FnOnce(&Server) -> io::Result<T>) -> io::Result<T> {
        let option = self.peer.and_then(|peer| PEERS.get(peer)).map(|peer| peer.threads.0);
        if option != Some(IO_THREADS) || self.threads == "1" {
            return work(&self.server);
        }
        // I/O threads poll for work, and Valkey's go on when its clients have left. They would take
        // both cores from the next server, so their process runs only in its own turns.
        self.server.resume()?;
        let result = work(&self.server)?;
        self.server.pause()?;
        Ok(result)
    }
}

/// The median rate of one server, in commands per second.
struct Score {
    peer: Option<usize>,
    threads: &'static str,
    rate: f64,
}

/// The results of a test.
struct Row {
    name: &'static str,
    load: Load,
    scores: Vec<Score>,
}

impl Row {
    /// The fastest instance of a system, if the system is installed.
    fn best(&self, peer: Option<usize>) -> Option<&Score> {
        let scores = self.scores.iter().filter(|score| score.peer == peer);
        scores.max_by(|left, right| left.rate.total_cmp(&right.rate))
    }

    fn rate(&self, peer: Option<usize>) -> String {
        self.best(peer).map_or_else(|| "-".into(), |best| format!("{:.0}", best.rate))
    }

    fn ratio(&self, peer: usize) -> String {
        match (self.best(None), self.best(Some(peer))) {
            (Some(ours), Some(theirs)) => format!("{:.2}", ours.rate / theirs.rate),
            _ => "-".into(),
        }
    }

    fn threads(&self, peer: usize) -> String {
        self.best(Some(peer)).map_or("-", |best| best.threads).to_owned()
    }
}

/// The columns, from left to right.
const COLUMNS: &[Column<Row>] = &[
    column("", "test", 10, |row| row.name.into()),
    column("", "pipe", 4, |row| row.load.pipeline.to_string()),
    column("", "clients", 7, |row| row.load.clients.to_string()),
    column("commands/s", "NeoKV", 7, |row| row.rate(None)),
    column("commands/s", "Redis", 7, |row| row.rate(Some(0))),
    column("commands/s", "Valkey", 7, |row| row.rate(Some(1))),
    column("commands/s", "Kvrocks", 7, |row| row.rate(Some(2))),
    column("NeoKV / peer", "Redis", 5, |row| row.ratio(0)),
    column("NeoKV / peer", "Valkey", 6, |row| row.ratio(1)),
    column("NeoKV / peer", "Kvrocks", 7, |row| row.ratio(2)),
    column("best thread count", "Redis", 5, |row| row.threads(0)),
    column("best thread count", "Valkey", 6, |row| row.threads(1)),
    column("best thread count", "Kvrocks", 7, |row| row.threads(2)),
];

/// The names of the rows.
pub fn tests() -> Vec<&'static str> {
    let mut names = TESTS.map(|test| test.name).to_vec();
    names.dedup();
    names
}

/// Runs the rows with these names and passes each line of the output to `print`. `neokv` holds
/// extra arguments for NeoKV, and `scale` multiplies the length of a turn.
pub fn measure(
    names: &[&str],
    neokv: &[&str],
    rounds: usize,
    scale: f64,
    mut print: impl FnMut(&str),
) -> io::Result<()> {
    let mut instances = vec![Instance { peer: None, threads: "", server: Server::neokv(neokv)? }];
    for (position, peer) in PEERS.iter().enumerate() {
        match version(peer) {
            Ok(found) => print(&format!("{}: {found}", peer.name)),
            Err(reason) => {
                print(&format!("{}: skipped, {reason}", peer.name));
                continue;
            }
        }
        for &threads in peer.threads.1 {
            let server = peer.start_with(threads)?;
            instances.push(Instance { peer: Some(position), threads, server });
        }
    }
    let read_keys = scaled(READ_KEYS, scale.min(1.0)).max(1);
    for instance in &instances {
        instance.in_turn(|server| load_keys(server, read_keys))?;
    }
    print(&format!("\nmedians of {rounds} rounds\n{}", columns::header(COLUMNS)));
    for test in TESTS.into_iter().filter(|it| names.contains(&it.name)) {
        let Test { name, commands, clients, pipeline, needs_list } = test;
        // The smallest run: two full pipelines from every client.
        let requests = (2 * clients * pipeline).max(100);
        let load = Load { commands, clients, pipeline, requests };
        let keys = if name == "get" { read_keys } else { KEY_SPACE };
        let turn = Turn { load, keys, needs_list, seconds: TURN * scale };
        let scores = run_rounds(&instances, &turn, rounds)?;
        print(&columns::line(COLUMNS, &Row { name, load, scores }));
    }
    Ok(())
}

/// The version line of a peer's program, or the reason why the peer is skipped.
pub(super) fn version(peer: &Peer) -> Result<String, String> {
    let program = peer.program;
    let output = match Command::new(program).arg("--version").output() {
        Ok(output) => output,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("`{program}` is not in PATH"));
        }
        Err(error) => return Err(format!("failed to run `{program}`: {error}")),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default();
    // Valkey's packages install a `redis-server` too, which must not be reported as Redis.
    if line.to_lowercase().starts_with(&peer.name.to_lowercase()) {
        Ok(line.to_owned())
    } else {
        Err(format!("the `{program}` in PATH reports its version as {line:?}"))
    }
}

/// Writes the first `count` keys that `redis-benchmark` reads.
pub(super) fn load_keys(server: &Server, count: u32) -> io::Result<()> {
    let mut connection = server.connect()?;
    for batch in 0..count.div_ceil(LOAD_BATCH) {
        let numbers = batch * LOAD_BATCH..count.min((batch + 1) * LOAD_BATCH);
        let pairs: Vec<String> = numbers.map(|key| format!("key:{key:012} {VALUE}")).collect();
        let reply = connection.words(&format!("MSET {}", pairs.join(" ")))?;
        if let Value::Error(_) = reply {
            return Err(io::Error::other(format!("failed to load keys: {reply:?}")));
        }
    }
    Ok(())
}

/// What every server gets in one turn.
struct Turn {
    /// Its request count is the minimum.
    load: Load,
    keys: u32,
    needs_list: bool,
    seconds: f64,
}

impl Turn {
    /// Returns the rate, and the request count that would have filled the turn.
    fn run(&self, server: &Server, requests: u32) -> io::Result<(f64, u32)> {
        if self.needs_list {
            let push = Load { commands: Commands::Test("lpush"), pipeline: 64, ..self.load };
            rate_of(generator_over(server, &push, requests, self.keys))?;
        }
        let began = Instant::now();
        let rate = rate_of(generator_over(server, &self.load, requests, self.keys))?;
        let fitting = scaled(requests, self.seconds / began.elapsed().as_secs_f64());
        Ok((rate, fitting.max(self.load.requests)))
    }

    /// Warms a server up with growing runs, and returns the request count of its first turn.
    fn warm_up(&self, server: &Server) -> io::Result<u32> {
        let mut requests = self.load.requests;
        loop {
            let (_, fitting) = self.run(server, requests)?;
            if requests >= scaled(fitting, WARM_UP) {
                return Ok(fitting);
            }
            requests = requests.saturating_mul(4).min(fitting);
        }
    }
}

/// Gives every server one turn per round.
fn run_rounds(instances: &[Instance], turn: &Turn, rounds: usize) -> io::Result<Vec<Score>> {
    let mut runs: Vec<(&Instance, u32, Vec<f64>)> = Vec::new();
    for instance in instances {
        runs.push((instance, instance.in_turn(|server| turn.warm_up(server))?, Vec::new()));
    }
    for _ in 0..rounds {
        for (instance, requests, rates) in &mut runs {
            let (rate, fitting) = instance.in_turn(|server| turn.run(server, *requests))?;
            *requests = fitting;
            rates.push(rate);
        }
    }
    let scores = runs.into_iter().map(|(instance, _, rates)| Score {
        peer: instance.peer,
        threads: instance.threads,
        rate: median(rates),
    });
    Ok(scores.collect())
}

#[cfg(test)]
mod tests {
    use super::{COLUMNS, Commands, Load, Peer, Row, Score, Server, columns, version};

    #[test]
    fn a_row_shows_the_best_setting_of_each_installed_peer() {
        let scores = vec![
            Score { peer: None, threads: "", rate: 300.0 },
            Score { peer: Some(0), threads: "1", rate: 600.0 },
            Score { peer: Some(0), threads: "2", rate: 500.0 },
            Score { peer: Some(2), threads: "8", rate: 100.0 },
            Score { peer: Some(2), threads: "50", rate: 200.0 },
        ];
        let load = Load { commands: Commands::Test("set"), clients: 50, pipeline: 16, requests: 1 };
        let line = columns::line(COLUMNS, &Row { name: "set", load, scores });
        assert_eq!(
            line.split_whitespace().collect::<Vec<_>>().join(" "),
            "set 16 50 300 600 - 200 0.50 - 1.50 1 - 50"
        );
    }

    #[test]
    fn a_missing_or_different_program_is_skipped() {
        let check = |name: &'static str, program: &'static str| {
            let threads: (&str, &[&str]) = ("", &[]);
            version(&Peer { name, program, start: Server::redis, arguments: &[], threads })
        };
        assert!(check("Redis", "redis-server").unwrap().starts_with("Redis server v="));
        assert!(check("Valkey", "redis-server").unwrap_err().contains("reports its version as"));
        assert_eq!(
            check("Redis", "no-such-server").unwrap_err(),
            "`no-such-server` is not in PATH"
        );
    }
}
