//! Every data command on small and large keys, beside Valkey and Kvrocks: the worst ratios first.
//!
//! One client sends each request of `rows.txt` in pipelines of 16. What counts is the processor
//! time of the server, which depends less on the disk and on other work than a rate does.

mod keys;
pub mod rows;
pub mod tools;

use std::io;
use std::time::{Duration, Instant};

use self::keys::Keys;
use self::rows::Request;
use super::against::{OtherBuild, Speeds, TOLERANCE};
use super::columns::{self, Column, column, number};
use super::peers::{KVROCKS, VALKEY, load_keys, start_if_installed};
use super::procfs::{gained, run_times, written_at_rest};
use super::{Size, median, scaled};
use crate::client::Connection;
use crate::process::Server;

/// Strings that are stored beside the keys of the requests.
const OTHER_KEYS: u32 = 100_000;

const PIPELINE: u32 = 16;

/// How long one server gets one request in a round.
const TURN: Duration = Duration::from_millis(25);

/// Pairs of turns of two builds.
const MIN_PAIRS: usize = 2;
const MAX_PAIRS: usize = 12;

/// A request may cost this many times the processor time of Valkey, and of Kvrocks.
const LIMITS: [f64; 2] = [10.0, 1.25];

/// What one request costs NeoKV and each peer, in microseconds.
struct Row {
    request: Request,
    own: f64,
    /// `None` where a peer is missing, or refuses the request.
    peers: [Option<f64>; 2],
}

impl Row {
    fn ratios(&self) -> [Option<f64>; 2] {
        self.peers.map(|peer| Some(self.own / peer?))
    }

    /// Its larger ratio, as a multiple of that ratio's limit.
    fn excess(&self) -> f64 {
        let shares = self.ratios().into_iter().zip(LIMITS);
        shares.filter_map(|(ratio, limit)| Some(ratio? / limit)).fold(0.0, f64::max)
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 62, |row| format!("{:.62}", row.request.text)),
    column("", "keys", 5, |row| if row.request.is_large { "large" } else { "small" }.into()),
    column("CPU us/request", "NeoKV", 8, |row| number(Some(row.own), 1)),
    column("CPU us/request", "Valkey", 8, |row| number(row.peers[0], 1)),
    column("CPU us/request", "Kvrocks", 8, |row| number(row.peers[1], 1)),
    column("NeoKV / peer", "Valkey", 6, |row| number(row.ratios()[0], 1)),
    column("NeoKV / peer", "Kvrocks", 7, |row| number(row.ratios()[1], 2)),
];

/// Runs the requests that contain one of these words, or all if there is none.
pub fn measure(
    neokv: &[&str],
    other: Option<&OtherBuild>,
    size: Size,
    words: &[String],
    mut print: impl FnMut(&str),
) -> io::Result<()> {
    let own = Server::neokv(neokv)?;
    let valkey = start_if_installed(&VALKEY, "1", &mut print)?;
    let kvrocks = start_if_installed(&KVROCKS, "2", &mut print)?;
    let other = other.map(|build| build.start(&[], &[])).transpose()?;
    let keys = Keys::at_scale(size.scale);
    for server in [&own].into_iter().chain(&other).chain(&valkey).chain(&kvrocks) {
        load_keys(server, scaled(OTHER_KEYS, size.scale.min(1.0)))?;
        keys.fill(server)?;
    }
    // The write-behind of the keys must not count against the first requests.
    written_at_rest(&own)?;
    other.iter().try_for_each(|server| written_at_rest(server).map(drop))?;
    let mut rows = Vec::new();
    let mut speeds = Speeds::default();
    for request in rows::all().filter(|it| it.has_any(words)) {
        let turn = Turn { request: &request, keys: &keys, time: TURN.mul_f64(size.scale) };
        let refused = |why| io::Error::other(format!("NeoKV refuses `{}`: {why}", request.text));
        let cost = turn.cost(&own, size.rounds)?.map_err(refused)?;
        let on_peer = |peer: &Option<Server>| match peer {
            Some(peer) => turn.cost(peer, size.rounds).map(Result::ok),
            None => Ok(None),
        };
        if let Some(other) = &other
            && let Ok(speed) = turn.speed(&own, other)?
        {
            let size = if request.is_large { "large" } else { "small" };
            speeds.add(format!("{:.62} ({size})", request.text), speed);
        }
        let peers = [on_peer(&valkey)?, on_peer(&kvrocks)?];
        rows.push(Row { request, own: cost, peers });
    }
    rows.sort_by(|one, other| other.excess().total_cmp(&one.excess()));
    print(&columns::header(COLUMNS));
    rows.iter().for_each(|row| print(&columns::line(COLUMNS, row)));
    for (index, (peer, limit)) in [VALKEY, KVROCKS].iter().zip(LIMITS).enumerate() {
        let ratios = Vec::from_iter(rows.iter().filter_map(|row| *row.ratios().get(index)?));
        if !ratios.is_empty() {
            let over = ratios.iter().filter(|ratio| **ratio > limit).count();
            let count = ratios.len();
            let middle = median(ratios);
            let name = peer.name;
            print(&format!(
                "{name}: median {middle:.2}; {over} of {count} cost over {limit} times"
            ));
        }
    }
    speeds.print(print);
    Ok(())
}

/// One request, on its way to one server.
struct Turn<'a> {
    request: &'a Request,
    keys: &'a Keys,
    time: Duration,
}

/// A value, or the error with which a server has answered.
type Answered<T> = io::Result<Result<T, String>>;

impl Turn<'_> {
    /// The median processor time of a request, in microseconds.
    fn cost(&self, server: &Server, rounds: usize) -> Answered<f64> {
        let mut connection = server.connect()?;
        let mut random = fastrand::Rng::with_seed(1);
        let began = Instant::now();
        if let Err(error) = self.send(&mut connection, 1, &mut random)? {
            return Ok(Err(error));
        }
        // A pipeline of slow requests would take many turns, and save nothing.
        let depth = if began.elapsed() * PIPELINE > self.time * 4 { 1 } else { PIPELINE };
        let mut costs = Vec::new();
        // The first round warms up.
        for round in 0..=rounds {
            let before = run_times(server)?;
            let began = Instant::now();
            let mut sent = 0;
            while sent == 0 || began.elapsed() < self.time {
                if let Err(error) = self.send(&mut connection, depth, &mut random)? {
                    return Ok(Err(error));
                }
                sent += depth;
            }
            let nanos = gained(&before, &run_times(server)?);
            costs.extend((round > 0).then(|| nanos as f64 / 1e3 / f64::from(sent)));
        }
        Ok(Ok(median(costs)))
    }

    /// The speed of this build as a multiple of the other's. Other work only ever adds time, so the
    /// best turn of each counts. A request that seems slower gets further turns.
    fn speed(&self, own: &Server, other: &Server) -> Answered<f64> {
        let mut own_best = f64::INFINITY;
        let mut other_best = f64::INFINITY;
        for pair in 1..=MAX_PAIRS {
            for (server, best) in [(own, &mut own_best), (other, &mut other_best)] {
                match self.cost(server, 1)? {
                    Ok(cost) => *best = best.min(cost),
                    refused => return Ok(refused),
                }
            }
            if pair >= MIN_PAIRS && other_best / own_best >= TOLERANCE {
                break;
            }
        }
        Ok(Ok(other_best / own_best))
    }

    fn send(&self, to: &mut Connection, count: u32, random: &mut fastrand::Rng) -> Answered<()> {
        let mut replies = 0;
        for _ in 0..count {
            for command in self.keys.commands(self.request, random) {
                to.queue(&command);
                replies += 1;
            }
        }
        to.flush()?;
        let mut outcome = Ok(());
        for _ in 0..replies {
            let reply = to.receive()?;
            if reply.is_error() && !self.request.is_refused {
                outcome = Err(format!("{reply:?}"));
            }
        }
        Ok(outcome)
    }
}
