//! Small collections, a script and BullMQ, beside Valkey and Kvrocks. All data is in memory, and
//! every server syncs before it replies.
//!
//! There are 20,000 keys of each type, and 50 clients with pipelines of 16. A hash has 10 fields,
//! and the others have 20 elements, of which `ZREVRANGE` reads 10. NeoKV packs them into their
//! records; `-- --packed-bytes 0` measures them in subkey rows.
//!
//! The rate limiter is a script of `ZREMRANGEBYSCORE`, `ZADD`, `EXPIRE` and `ZCARD`. BullMQ runs
//! 10,000 jobs.

use std::io;

use super::Size;
use super::clients::Crowd;
use super::columns::{self, Column, column};
use super::figures::verdict;
use super::median;
use super::node;
use super::peers::{KVROCKS, VALKEY, start_if_installed};
use super::redis_benchmark::{Commands, Load, generator_over, rate_of};
use super::scaled;
use crate::process::Server;

/// Keys of each type.
const KEYS: u32 = 20_000;
const CLIENTS: u32 = 50;
const PIPELINE: u32 = 16;
const JOBS: u32 = 10_000;
/// Seconds of one server's turn.
const TURN: f64 = 1.0;

// In commands, `#` is the key and `%` a random number.

/// Writes a hash of 10 fields.
pub(super) const HSET: &str = "HSET # f0 % f1 % f2 % f3 % f4 % f5 % f6 % f7 % f8 % f9 %";
/// These write 20 elements.
pub(super) const SADD: &str =
    "SADD # m0 m1 m2 m3 m4 m5 m6 m7 m8 m9 m10 m11 m12 m13 m14 m15 m16 m17 m18 m19";
pub(super) const RPUSH: &str = "RPUSH # % % % % % % % % % % % % % % % % % % % %";
pub(super) const ZADD: &str = "ZADD # % m0 % m1 % m2 % m3 % m4 % m5 % m6 % m7 % m8 % m9 % m10 \
    % m11 % m12 % m13 % m14 % m15 % m16 % m17 % m18 % m19";

/// A rate limiter with a sliding window, and a call of it.
pub(super) const LIMITER: &str = "\
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 5000)
redis.call('ZADD', KEYS[1], ARGV[1], ARGV[2])
redis.call('EXPIRE', KEYS[1], 600)
return redis.call('ZCARD', KEYS[1])";
pub(super) const LIMIT: &str = "EVALSHA 4b003a02e97d6f59620cf51a429726e152871894 1 # % %";

/// The start of the keys of each type, and the command that fills one.
const FILLS: [(&str, &str); 4] = [("hash", HSET), ("set", SADD), ("list", RPUSH), ("zset", ZADD)];

/// A row: its name, its keys, its command, the writes that make up a tenth of the commands, and the
/// target against Valkey.
type Test = (&'static str, &'static str, &'static str, &'static [&'static str], f64);

const TESTS: [Test; 10] = [
    ("HGETALL", "hash", "HGETALL #", &[], 0.8),
    ("SMEMBERS", "set", "SMEMBERS #", &[], 0.8),
    ("LRANGE", "list", "LRANGE # 0 -1", &[], 0.8),
    ("ZREVRANGE", "zset", "ZREVRANGE # 0 9", &[], 0.8),
    ("HGETALL, 10% writes", "hash", "HGETALL #", &["HSET # f3 %"], 0.5),
    ("SMEMBERS, 10% writes", "set", "SMEMBERS #", &["SADD # %", "SPOP #"], 0.5),
    ("LRANGE, 10% writes", "list", "LRANGE # 0 -1", &["LPUSH # %", "RPOP #"], 0.5),
    ("ZREVRANGE, 10% writes", "zset", "ZREVRANGE # 0 9", &["ZADD # % m3"], 0.5),
    ("HSET of 10 fields", "hash", HSET, &[], 0.5),
    ("rate limiter", "limit", LIMIT, &[], 0.5),
];

struct Row {
    name: &'static str,
    target: f64,
    /// Of NeoKV, Valkey and Kvrocks, for each round.
    rates: [Vec<f64>; 3],
}

impl Row {
    fn rate(&self, server: usize) -> Option<f64> {
        self.rates.get(server).filter(|rates| !rates.is_empty()).cloned().map(median)
    }

    fn ratio(&self, peer: usize) -> Option<f64> {
        Some(self.rate(0)? / self.rate(peer)?)
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 21, |row| row.name.into()),
    column("per second", "NeoKV", 7, |row| columns::number(row.rate(0), 0)),
    column("per second", "Valkey", 7, |row| columns::number(row.rate(1), 0)),
    column("per second", "Kvrocks", 7, |row| columns::number(row.rate(2), 0)),
    column("NeoKV / peer", "Kvrocks", 7, |row| columns::number(row.ratio(2), 2)),
    column("NeoKV / peer", "Valkey", 6, |row| columns::number(row.ratio(1), 2)),
    column("", "target", 6, |row| columns::number(Some(row.target), 2)),
    column("", "verdict", 7, |row| row.ratio(1).map_or("-", |it| verdict(it >= row.target)).into()),
];

/// Measures all rows, NeoKV started with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let valkey = start_if_installed(&VALKEY, "1", &mut print)?;
    let kvrocks = start_if_installed(&KVROCKS, "50", &mut print)?;
    let servers = [Some(Server::neokv(neokv)?), valkey, kvrocks];
    let keys = scaled(KEYS, size.scale.min(1.0)).max(1);
    for server in servers.iter().flatten() {
        server.connect()?.call(&["SCRIPT", "LOAD", LIMITER])?;
        for (kind, fill) in FILLS {
            send(server, (kind, keys), |number, _| (fill, number))?;
        }
    }
    print(&columns::header(COLUMNS));
    for test @ (name, kind, command, _, target) in TESTS {
        let mut row = Row { name, target, rates: Default::default() };
        // So that the collections are in memory, whatever the rows before have evicted.
        for server in servers.iter().flatten().filter(|_| ![HSET, LIMIT].contains(&command)) {
            send(server, (kind, 2 * keys), |number, _| (command, number % keys))?;
        }
        // The first round warms up, and each tells how many requests fill the next turn.
        let mut requests = [keys; 3];
        for round in 0..=size.rounds {
            for ((server, rates), requests) in servers.iter().zip(&mut row.rates).zip(&mut requests)
            {
                let Some(server) = server else { continue };
                let rate = turn(server, test, keys, (*requests).max(2 * CLIENTS * PIPELINE))?;
                *requests = scaled(1, rate * TURN * size.scale);
                rates.extend((round > 0).then_some(rate));
            }
        }
        print(&columns::line(COLUMNS, &row));
    }
    for row in bullmq(&servers, size, &mut print)? {
        print(&columns::line(COLUMNS, &row));
    }
    Ok(())
}

/// Runs a test, and returns its rate. `redis-benchmark` cannot mix commands.
fn turn(server: &Server, test: Test, keys: u32, requests: u32) -> io::Result<f64> {
    let (_, kind, command, writes, _) = test;
    if !writes.is_empty() {
        return send(server, (kind, requests), |_, random| {
            let write = random.choice(writes).filter(|_| random.u8(..10) == 0);
            (write.copied().unwrap_or(command), random.u32(..keys))
        });
    }
    let load =
        Load { commands: Commands::Words(&[]), clients: CLIENTS, pipeline: PIPELINE, requests };
    let mut generator = generator_over(server, &load, requests, keys);
    let line = command.replace('#', &format!("{kind}:%")).replace('%', "__rand_int__");
    generator.args(line.split(' '));
    rate_of(generator)
}

/// Sends requests, for each of which `choose` gives a command and a key. Returns the rate.
fn send(
    server: &Server,
    (kind, requests): (&str, u32),
    choose: impl Fn(u32, &mut fastrand::Rng) -> (&'static str, u32),
) -> io::Result<f64> {
    let crowd = Crowd {
        clients: CLIENTS,
        pipeline: PIPELINE,
        requests,
        seed: requests.into(),
        command: &|number, random, connection| {
            let (command, key) = choose(number, random);
            let words = command.split(' ').map(|word| match word {
                "#" => format!("{kind}:{key:012}"),
                "%" => format!("{:012}", random.u32(..KEYS)),
                word => word.to_owned(),
            });
            connection.queue(&words.collect::<Vec<_>>());
        },
        is_right: |reply| !reply.is_error(),
    };
    crowd.run(server)
}

/// The rows for adding and for processing jobs.
fn bullmq(
    servers: &[Option<Server>; 3],
    size: Size,
    mut print: impl FnMut(&str),
) -> io::Result<[Row; 2]> {
    let mut rows = [("BullMQ, add", 0.6), ("BullMQ, process", 0.5)].map(|(name, target)| Row {
        name,
        target,
        rates: Default::default(),
    });
    let mut servers = servers.each_ref().map(Option::as_ref);
    for _ in 0..size.rounds {
        for (column, slot) in servers.iter_mut().enumerate() {
            let Some(server) = *slot else { continue };
            match run_bullmq(server, scaled(JOBS, size.scale).max(1), "bull") {
                Ok(rates) => {
                    let cells = rows.iter_mut().filter_map(|row| row.rates.get_mut(column));
                    cells.zip(rates).for_each(|(cell, rate)| cell.push(rate));
                }
                Err(error) if column == 0 => return Err(error),
                Err(error) => {
                    print(&format!("a peer is skipped: {error}"));
                    *slot = None;
                }
            }
        }
    }
    Ok(rows)
}

/// The rates at which jobs are added and processed.
pub(super) fn run_bullmq(server: &Server, jobs: u32, prefix: &str) -> io::Result<Vec<f64>> {
    let script = include_str!("../../applications/bullmq_bench.mjs");
    let mut node = node::command(script);
    node.env("PREFIX", prefix).args([server.port().to_string(), jobs.to_string()]);
    node::numbers("BullMQ", node)
}
