//! Reads and writes of keys that no processor's cache holds, with the server's processor time.
//!
//! `misses` has the data of [`disk`](super::disk), which exceeds `--memory`, and leaves its files
//! to the page cache. `million` has a million strings of 64 bytes in memory.

use std::io;
use std::time::Instant;

use super::against::{OtherBuild, Speeds};
use super::columns::{self, Column, column, number};
use super::dataset::{self, Dataset};
use super::peers::{self, Peer};
use super::procfs::{peak_bytes, processor_time, written_at_rest};
use super::redis_benchmark::rate_of;
use super::{Size, median, scaled};
use crate::process::Server;

/// Seconds of one server's turn.
const TURN: f64 = 1.0;

/// A table.
pub(super) struct Suite {
    data: Dataset,
    neokv: &'static str,
    peer: &'static Peer,
    start_peer: fn() -> io::Result<Server>,
    tests: &'static [Test],
}

/// A row, with a command as [`Dataset`] writes it.
struct Test {
    name: &'static str,
    command: &'static str,
    pipeline: u32,
    /// Against the peer's rate.
    target: f64,
}

const fn test(name: &'static str, command: &'static str, pipeline: u32, target: f64) -> Test {
    Test { name, command, pipeline, target }
}

pub(super) const MISSES: Suite = Suite {
    data: dataset::LARGER_THAN_MEMORY,
    neokv: dataset::NEOKV,
    peer: &peers::KVROCKS,
    start_peer: || Server::kvrocks(&[], &Vec::from_iter(dataset::KVROCKS.split(' '))),
    tests: &[
        test("GET", "GET $s", 1, 1.0),
        test("GET, pipelines of 16", "GET $s", 16, 1.0),
        test("MGET of 10", dataset::MGET, 1, 1.0),
        test("HGETALL", "HGETALL $h", 1, 1.0),
        test("HGET, pipelines of 16", "HGET $h f3", 16, 1.0),
    ],
};

const MSET: &str = "MSET $s $64 $s $64 $s $64 $s $64 $s $64 $s $64 $s $64 $s $64 $s $64 $s $64";

pub(super) const MILLION: Suite = Suite {
    data: Dataset { strings: 1_000_000, hashes: 200_000, fills: &["SET $s $64"] },
    neokv: "",
    peer: &peers::VALKEY,
    start_peer: || peers::VALKEY.start_with("1"),
    tests: &[
        test("GET", "GET $s", 16, 1.1),
        test("MGET of 10", dataset::MGET, 16, 1.0),
        test("SET", "SET $s $64", 16, 0.8),
        test("MSET of 10", MSET, 16, 0.65),
        test("HSET of 5", "HSET $h f0 $64 f1 $64 f2 $64 f3 $64 f4 $64", 16, 1.0),
    ],
};

/// The medians of one server's turns.
#[derive(Clone, Copy)]
struct Score {
    rate: f64,
    /// Processor time per command.
    micros: f64,
}

struct Row {
    name: &'static str,
    target: Option<f64>,
    own: Score,
    peer: Option<Score>,
    other: Option<Score>,
}

impl Row {
    fn against(&self, score: Option<Score>) -> Option<f64> {
        Some(self.own.rate / score?.rate)
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 21, |row| row.name.into()),
    column("per second", "NeoKV", 8, |row| number(Some(row.own.rate), 0)),
    column("per second", "peer", 8, |row| number(row.peer.map(|it| it.rate), 0)),
    column("CPU us", "NeoKV", 6, |row| number(Some(row.own.micros), 1)),
    column("CPU us", "peer", 6, |row| number(row.peer.map(|it| it.micros), 1)),
    column("rate against", "peer", 5, |row| number(row.against(row.peer), 2)),
    column("rate against", "target", 6, |row| number(row.target, 2)),
    column("rate against", "other", 5, |row| number(row.against(row.other), 2)),
];

/// The servers that take turns.
struct Servers {
    own: Server,
    peer: Option<Server>,
    other: Option<Server>,
}

impl Servers {
    fn all(&self) -> impl Iterator<Item = &Server> {
        [&self.own].into_iter().chain(&self.peer).chain(&self.other)
    }

    /// A row of scores in the order of [`Servers::all`].
    fn row(&self, name: &'static str, target: Option<f64>, scores: Vec<Score>) -> io::Result<Row> {
        let mut scores = scores.into_iter();
        let own = scores.next().ok_or_else(|| io::Error::other("no server was measured"))?;
        let peer = self.peer.as_ref().and_then(|_| scores.next());
        Ok(Row { name, target, own, peer, other: scores.next() })
    }
}

impl Suite {
    /// Measures all rows, NeoKV started with these further arguments, and prints each line.
    pub(super) fn measure(
        &self,
        neokv: &[&str],
        other: Option<&OtherBuild>,
        size: Size,
        print: impl Fn(&str),
    ) -> io::Result<()> {
        let options = Vec::from_iter(self.neokv.split_whitespace());
        let version = peers::version(self.peer);
        print(&format!("the peer: {}", version.as_ref().unwrap_or_else(|why| why)));
        let servers = Servers {
            own: Server::neokv(&[&options, neokv].concat())?,
            peer: version.ok().map(|_| (self.start_peer)()).transpose()?,
            other: other.map(|build| build.start(&[], &options)).transpose()?,
        };
        print(&columns::header(COLUMNS));
        let mut speeds = Speeds::default();
        let mut show = |row: Row| {
            row.against(row.other).into_iter().for_each(|ratio| speeds.add(row.name, ratio));
            print(&columns::line(COLUMNS, &row));
        };
        let loads = servers.all().map(|server| self.load(server, size.scale));
        show(servers.row("loading", None, loads.collect::<io::Result<_>>()?)?);
        for test in self.tests {
            show(servers.row(test.name, Some(test.target), self.rounds(&servers, test, size)?)?);
        }
        print(&format!("NeoKV: at most {} MiB resident", peak_bytes(&servers.own)? >> 20));
        speeds.print(print);
        Ok(())
    }

    /// Writes the data. The processor time includes the work that follows in the background.
    fn load(&self, server: &Server, scale: f64) -> io::Result<Score> {
        let began = Instant::now();
        let keys = f64::from(self.data.fill(server, scale)?);
        let rate = keys / began.elapsed().as_secs_f64();
        written_at_rest(server)?;
        Ok(Score { rate, micros: processor_time(server)?.as_secs_f64() * 1e6 / keys })
    }

    fn rounds(&self, servers: &Servers, test: &Test, size: Size) -> io::Result<Vec<Score>> {
        let least = 2 * dataset::CLIENTS * test.pipeline;
        let mut turns = Vec::from_iter(servers.all().map(|server| (server, Vec::<Score>::new())));
        for _ in 0..=size.rounds {
            for (server, turns) in &mut turns {
                // Each turn tells how many requests fill the next.
                let rate = turns.last().map_or(20_000.0, |turn| turn.rate);
                let requests = scaled(1, rate * TURN * size.scale).max(least);
                let keys = self.data.keys(test.command, size.scale);
                let load = dataset::generator(server, test.command, test.pipeline, requests, keys);
                let before = processor_time(server)?;
                let rate = rate_of(load)?;
                let time = processor_time(server)?.saturating_sub(before);
                turns.push(Score { rate, micros: time.as_secs_f64() * 1e6 / f64::from(requests) });
            }
        }
        // The first round has only warmed up.
        let middle =
            |turns: &[Score], of: fn(&Score) -> f64| median(turns.iter().skip(1).map(of).collect());
        let scores = turns.iter().map(|(_, turns)| Score {
            rate: middle(turns, |turn| turn.rate),
            micros: middle(turns, |turn| turn.micros),
        });
        Ok(scores.collect())
    }
}
