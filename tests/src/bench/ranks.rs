//! Whether ranks, counts and offsets in a sorted set cost more in a larger one.
//!
//! It asks for random ranks in the middle half of a set, counts half of the set, and checks every
//! reply. It first repeats each query until its latency is steady and within ten times that of
//! `ZSCORE`, for at most 30 s, and prints how long that took.
//!
//! One client sends `ZRANK`, `ZCOUNT`, `ZLEXCOUNT` and `ZRANGE` after a restart. The results are
//! the median latency on the larger set against the smaller, and against `ZSCORE`.

use std::io;
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::Size;
use super::columns::{self, Column, column};
use super::figures::verdict;
use super::median;
use super::scaled;
use crate::client::Connection;
use crate::process::Server;

/// Members of the smaller sets. The larger ones have ten times as many.
const MEMBERS: u32 = 100_000;
/// Members of one ZADD.
const BATCH: usize = 1_000;
/// How long one command is repeated at a time.
const TURN: Duration = Duration::from_millis(200);
/// The longest warm-up of one command on one set.
const MAX_WARM_UP: Duration = Duration::from_secs(30);
/// The targets: against the smaller set, and against ZSCORE.
const MAX_GROWTH: f64 = 2.0;
const MAX_ZSCORES: f64 = 5.0;

/// A query of a set of some size at some rank: its words, and its reply.
type Query = fn(u32, u32) -> (String, Value);

const ZSCORE: Query = |size, at| (format!("ZSCORE scored:{size} {}", member(at)), bulk(at));

/// Counts are of half of the set, so that neither end is near.
const QUERIES: [(&str, Query); 4] = [
    ("ZRANK", |size, at| (format!("ZRANK scored:{size} {}", member(at)), integer(at))),
    ("ZCOUNT", |size, at| {
        let first = at - size / 4;
        (format!("ZCOUNT scored:{size} {first} ({}", first + size / 2), integer(size / 2))
    }),
    ("ZLEXCOUNT", |size, at| {
        let (first, end) = (member(at - size / 4), member(at - size / 4 + size / 2));
        (format!("ZLEXCOUNT tied:{size} [{first} ({end}"), integer(size / 2))
    }),
    ("ZRANGE", |size, at| {
        let members = (at..at + 10).map(|rank| bulk(member(rank))).collect();
        (format!("ZRANGE scored:{size} {at} {}", at + 9), Value::Array(members))
    }),
];

/// A command on the smaller and the larger set.
struct Row {
    name: &'static str,
    /// Its median latency, and that of ZSCORE, in milliseconds.
    ms: [f64; 2],
    zscore_ms: [f64; 2],
    /// When it became fast, if it did.
    warm_up: [Option<Duration>; 2],
}

#[rustfmt::skip]
const COLUMNS: &[Column<Row>] = &[
    column("", "test", 9, |row| row.name.into()),
    column("p50 ms", "small", 8, |row| format!("{:.3}", row.ms[0])),
    column("p50 ms", "large", 8, |row| format!("{:.3}", row.ms[1])),
    column("large / small", "ratio", 6, |row| format!("{:.2}", row.growth())),
    column("large / small", "target", 6, |_| format!("{MAX_GROWTH:.2}")),
    column("against ZSCORE", "small", 8, |row| format!("{:.2}", row.zscores()[0])),
    column("against ZSCORE", "large", 8, |row| format!("{:.2}", row.zscores()[1])),
    column("against ZSCORE", "target", 6, |_| format!("{MAX_ZSCORES:.2}")),
    column("warm-up s", "small", 5, |row| seconds(row.warm_up[0])),
    column("warm-up s", "large", 5, |row| seconds(row.warm_up[1])),
    column("", "verdict", 7, |row| {
        let is_cheap = row.zscores().iter().all(|it| *it <= MAX_ZSCORES);
        verdict(is_cheap && row.growth() <= MAX_GROWTH).into()
    }),
];

impl Row {
    fn growth(&self) -> f64 {
        self.ms[1] / self.ms[0]
    }

    fn zscores(&self) -> [f64; 2] {
        [self.ms[0] / self.zscore_ms[0], self.ms[1] / self.zscore_ms[1]]
    }
}

/// Times each query on sets that were stored before a restart, and prints a table.
pub fn measure(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let small = scaled(MEMBERS, size.scale).max(100);
    let (large, mut server) = (small * 10, Server::neokv(neokv)?);
    for members in [small, large] {
        load(&mut server.connect()?, members)?;
    }
    server.terminate()?;
    server.restart()?;
    let (connection, random) = (server.connect()?, fastrand::Rng::with_seed(1));
    let mut client = Client { connection, random, scale: size.scale };
    print(&format!("sorted sets of {small} and {large} members\n{}", columns::header(COLUMNS)));
    for (name, query) in QUERIES {
        let warm_up = [client.warm_up(query, small)?, client.warm_up(query, large)?];
        let mut turns = [(query, small), (query, large), (ZSCORE, small), (ZSCORE, large)]
            .map(|(query, members)| (query, members, Vec::new()));
        for _ in 0..size.rounds {
            for (query, members, times) in &mut turns {
                times.push(client.turn(*query, *members)?);
            }
        }
        let [small, large, zscore_ms @ ..] = turns.map(|(_, _, times)| median(times));
        print(&columns::line(COLUMNS, &Row { name, ms: [small, large], zscore_ms, warm_up }));
    }
    Ok(())
}

/// Stores two sets: one with its ranks as scores, and one with equal scores for ZLEXCOUNT.
fn load(connection: &mut Connection, size: u32) -> io::Result<()> {
    for (key, step) in [("scored", 1), ("tied", 0)] {
        for first in (0..size).step_by(BATCH) {
            let pairs = (first..size).take(BATCH).map(|at| format!("{} {}", at * step, member(at)));
            let pairs = pairs.collect::<Vec<_>>().join(" ");
            if let Value::Error(error) = connection.words(&format!("ZADD {key}:{size} {pairs}"))? {
                return Err(io::Error::other(format!("failed to load a sorted set: {error}")));
            }
        }
    }
    Ok(())
}

struct Client {
    connection: Connection,
    random: fastrand::Rng,
    scale: f64,
}

impl Client {
    /// The median milliseconds of a query at random ranks in the middle half of a set.
    fn turn(&mut self, query: Query, size: u32) -> io::Result<f64> {
        let (end, mut times) = (Instant::now() + TURN.mul_f64(self.scale), Vec::new());
        // However short the turn, the first queries after the restart must not be its median.
        let latest = end.max(Instant::now() + TURN);
        while times.is_empty() || Instant::now() < if times.len() < 25 { latest } else { end } {
            let (line, expected) = query(size, size / 4 + self.random.u32(..size / 2));
            let began = Instant::now();
            let reply = self.connection.words(&line)?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
            if reply != expected {
                return Err(io::Error::other(format!("{line}: {reply:?}, not {expected:?}")));
            }
        }
        Ok(median(times))
    }

    /// Repeats a query until its time is steady, and returns when that began. The first query
    /// starts to build an index in the background, and until that is done the time is steady too,
    /// but long. So only a time near that of ZSCORE counts.
    fn warm_up(&mut self, query: Query, size: u32) -> io::Result<Option<Duration>> {
        let fast = 2.0 * MAX_ZSCORES * self.turn(ZSCORE, size)?;
        let (began, mut previous) = (Instant::now(), None);
        while began.elapsed() < MAX_WARM_UP.mul_f64(self.scale) {
            let (at, ms) = (began.elapsed(), self.turn(query, size)?);
            match previous {
                Some((since, before)) if ms <= fast && ms >= 0.8 * before => {
                    return Ok(Some(since));
                }
                _ => previous = (ms <= fast).then_some((at, ms)),
            }
        }
        Ok(None)
    }
}

fn member(rank: u32) -> String {
    format!("member:{rank:010}")
}

fn bulk(text: impl ToString) -> Value {
    Value::Bulk(text.to_string().into())
}

fn integer(number: u32) -> Value {
    Value::Integer(number.into())
}

fn seconds(time: Option<Duration>) -> String {
    time.map_or_else(|| "never".into(), |time| format!("{:.1}", time.as_secs_f64()))
}
