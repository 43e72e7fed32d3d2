//! The table of `make bench-cluster`, and the targets of its rows.

use std::time::Duration;

use super::super::columns::{Column, column, number};
use super::super::figures::verdict;
use super::load::{Request, Round};
use super::systems::Kind;

/// A row with its medians.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) request: Request,
    pub(super) clients: u32,
    pub(super) regions: u32,
    pub(super) rtt: Duration,
    pub(super) own: Round,
    /// What it is compared with, if that system runs and has the operation.
    pub(super) peer: Option<(Kind, Round)>,
    /// One client's median SET latency on the same cluster, in milliseconds.
    pub(super) floor: f64,
}

/// The columns, from left to right.
#[rustfmt::skip]
pub(super) const COLUMNS: &[Column<Row>] = &[
    column("", "test", 8, |row| row.name.into()),
    column("", "clients", 7, |row| row.clients.to_string()),
    column("", "Regions", 7, |row| row.regions.to_string()),
    column("", "peer", 8, |row| row.peer.map_or("-".into(), |(kind, _)| kind.to_string())),
    column("requests/s", "NeoKV", 7, |row| format!("{:.0}", row.own.rate)),
    column("requests/s", "peer", 7, |row| number(row.of_peer(|it| it.rate), 0)),
    column("requests/s", "ratio", 5, |row| number(row.ratio(), 2)),
    column("requests/s", "target", 6, |row| number(row.min_ratio(), 2)),
    column("p50 ms", "NeoKV", 6, |row| format!("{:.2}", row.own.p50)),
    column("p50 ms", "peer", 6, |row| number(row.of_peer(|it| it.p50), 2)),
    column("p50 / floor", "NeoKV", 5, |row| format!("{:.2}", row.floors())),
    column("p50 / floor", "target", 6, |row| number(row.max_floors(), 2)),
    column("p99 ms", "NeoKV", 6, |row| format!("{:.2}", row.own.p99)),
    column("p99 ms", "peer", 6, |row| number(row.of_peer(|it| it.p99), 2)),
    column("CPU us/request", "NeoKV", 5, |row| format!("{:.0}", row.own.processor_us)),
    column("CPU us/request", "peer", 5, |row| number(row.of_peer(|it| it.processor_us), 0)),
    column("clients, relays", "NeoKV", 7, |row| format!("{:.0}", row.own.generator_us)),
    column("clients, relays", "peer", 6, |row| number(row.of_peer(|it| it.generator_us), 0)),
    column("", "verdict", 7, |row| row.is_on_target().map_or("-", verdict).into()),
];

impl Row {
    fn of_peer(&self, figure: fn(Round) -> f64) -> Option<f64> {
        self.peer.map(|(_, round)| figure(round))
    }

    fn ratio(&self) -> Option<f64> {
        self.of_peer(|it| it.rate).map(|rate| self.own.rate / rate)
    }

    /// The median latency as a multiple of the floor.
    fn floors(&self) -> f64 {
        self.own.p50 / self.floor
    }

    /// The target for the ratio to the peer.
    fn min_ratio(&self) -> Option<f64> {
        use Request::{Get, Set};
        match (self.peer?.0, self.rtt.as_micros(), self.request, self.regions, self.clients) {
            (Kind::Etcd, 0, Set, 1, 64) => Some(3.6),
            (Kind::Etcd, 0, Set, 16, 64) => Some(1.6),
            (Kind::Etcd, 0, Set | Get, 1, 64 | 256) => Some(3.0),
            (Kind::Etcd, 2_000, Set, 1, 8) => Some(1.0),
            (Kind::Etcd, 2_000, Set, 1, 64) => Some(2.0),
            (Kind::Etcd, 10_000, Set, 1, 8) => Some(0.97),
            (Kind::Etcd, 10_000, Set, 1, 64) => Some(1.5),
            (Kind::Etcd, 10_000, Get, 1, 8) => Some(1.7),
            _ => None,
        }
    }

    /// The target for the multiple of the floor, of requests that need one round trip.
    fn max_floors(&self) -> Option<f64> {
        if !matches!(self.request, Request::Set | Request::Get | Request::Script) {
            return None;
        }
        match (self.rtt.as_micros(), self.regions, self.clients) {
            (2_000, 1, 8) => Some(1.35),
            (10_000, 1, 8 | 64) => Some(1.2),
            (10_000, 16, 8) => Some(1.25),
            (10_000, 16, 64) => Some(1.5),
            _ => None,
        }
    }

    /// Whether it meets all of its targets, if it has any.
    fn is_on_target(&self) -> Option<bool> {
        let is_fast = self.ratio().zip(self.min_ratio()).map(|(ratio, min)| ratio >= min);
        let is_prompt = self.max_floors().map(|max| self.floors() <= max);
        is_fast.into_iter().chain(is_prompt).reduce(|one, other| one && other)
    }
}
