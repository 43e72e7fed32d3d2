//! What a seed draws for the data path: workloads, small limits, marked places and aimed faults.

use std::collections::BTreeMap;
use std::fmt;

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::journal::Journal;
use super::{FAULTS, Fault, Kind, Moment, Scenario, pick};
use crate::clock::Disk;

/// Options of the stores, each with the percentage of seeds that have it.
const FLAGS: [(&str, u8); 8] = [
    ("--row-table 8kb", 50),
    ("--proposer-commands 2", 20),
    ("--proposer-bytes 4kb", 20),
    ("--proposer-window 1", 15),
    ("--expire-interval 5s", 40),
    ("--consistency-interval 10s", 30),
    ("--notify-keyspace-events KEA", 10),
    ("--disconnect-on-unknown yes", 10),
];

/// A delayed snapshot may cost a quorum for seconds, an empty cache hides stale rows, and overload
/// leaves fewer writes to check. The others need transactions across Regions, or an index.
const ONLY_IN_PLOTS: [Place; 8] = [
    Place::Received,
    Place::Eviction,
    Place::Overload,
    Place::Step,
    Place::LostStep,
    Place::EarlySweep,
    Place::Indexing,
    Place::Backlog,
];

/// A module of [`crate::workloads`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Append,
    Transfers,
    Leases,
    Queues,
    Model,
    Cache,
    Flush,
    Deposed,
    Feed,
    Search,
    Pipelines,
    Eviction,
    Headroom,
    /// [`Workload::Append`] without hash tags.
    Untagged,
}

/// The clients of the data path, and how the stores treat them.
#[derive(Debug, Default)]
pub struct DataPath {
    pub workloads: Vec<Workload>,
    /// Further options of the stores.
    pub flags: String,
    /// Whether strings and lists get only plain writes. After one script, a Region evaluates its
    /// next entries too.
    pub avoids_evaluation: bool,
    /// How often each marked place misbehaves.
    pub percent: BTreeMap<Place, u8>,
    pub journal: Journal,
    /// Whether every workload uses keys of several Regions together.
    pub spans: bool,
}

impl DataPath {
    pub(super) fn draw(rng: &mut Rng, is_proxy: bool) -> DataPath {
        use Workload::{Append, Cache, Leases, Model, Queues, Transfers};
        let count = pick(rng, [1, 2, 2, 3]);
        let mut workloads =
            rng.choose_multiple([Append, Transfers, Leases, Queues, Model, Cache], count);
        let chosen = FLAGS.iter().filter(|(_, percent)| rng.u8(..100) < *percent);
        let mut flags = Vec::from_iter(chosen.map(|(flag, _)| *flag));
        if is_proxy && rng.bool() {
            // It needs a database of its own.
            workloads.push(Workload::Flush);
            flags.push("--cluster-mode no");
        }
        let places = Place::ALL.iter().filter(|place| !ONLY_IN_PLOTS.contains(place));
        let places = places.filter(|place| **place != Place::Load);
        let percent = places.map(|place| (*place, pick(rng, percentages(*place))));
        let (mut percent, flags) = (BTreeMap::from_iter(percent), flags.join(" "));
        // Both stand for a slow disk.
        percent.extend(percent.get(&Place::Miss).map(|it| (Place::Load, *it)));
        let avoids_evaluation = rng.u8(..3) == 0;
        DataPath { workloads, flags, percent, avoids_evaluation, ..DataPath::default() }
    }

    /// Whether the run spends its time on the workloads: on several, or on one of a mode.
    pub fn is_busy(&self) -> bool {
        use Workload::{Eviction, Feed, Headroom, Pipelines, Search};
        let others = self.workloads.iter().filter(|it| **it != Feed);
        self.spans
            || others.count() > 1
            || matches!(self.workloads[..], [Feed | Search | Pipelines | Eviction | Headroom])
    }
}

/// The rarer a place is, the more often it misbehaves.
fn percentages(place: Place) -> [u8; 4] {
    match place {
        Place::Repetition | Place::Range | Place::WriteBehind | Place::Ingest => [0, 50, 100, 100],
        Place::SmallBudget | Place::SmallEntry | Place::Prefetch => [0, 0, 20, 80],
        Place::EarlyWriteBehind | Place::Files | Place::Compaction => [0, 0, 10, 30],
        Place::Command | Place::Snapshot | Place::Miss => [0, 2, 10, 25],
        _ => [0, 0, 2, 10],
    }
}

impl Scenario {
    pub(super) fn draw_aimed_faults(&mut self, rng: &mut Rng) {
        use Place::{
            Apply, Command, Confirmed, Forwarded, Ingest, Miss, Parked, Permitted, Routed,
            Snapshot, Staged, Stamped, WriteBehind, Written,
        };
        for _ in 0..pick(rng, [0, 2, 4, 6]) {
            let in_request = pick(
                rng,
                [Routed, Stamped, Forwarded, Confirmed, Confirmed, Permitted, Parked, Command],
            );
            let in_engine =
                pick(rng, [Apply, Staged, Written, Snapshot, Miss, WriteBehind, Ingest, Ingest]);
            let crash = pick(rng, [Kind::Kill, Kind::PowerLoss]);
            let (after, kind, longest) = match rng.u8(..8) {
                0..=2 => (
                    Moment::Place(in_request),
                    pick(rng, [Kind::Pause, Kind::Pause, Kind::Partition]),
                    8000,
                ),
                3 => (Moment::Place(in_engine), crash, 1000),
                4 => (Moment::Place(in_engine), Kind::Stall(in_engine), 3000),
                5 => (Moment::Place(in_request), Kind::Stall(in_request), 3000),
                6 => (
                    Moment::Event("LEADS"),
                    pick(rng, [crash, Kind::Mute, Kind::Stall(Apply)]),
                    3000,
                ),
                _ => (
                    Moment::Place(Staged),
                    Kind::FullDisk(pick(rng, [Disk::Low, Disk::Full])),
                    8000,
                ),
            };
            let start = rng.u64(FAULTS);
            let during = start..start + rng.u64(longest / 4..longest);
            self.faults.push(Fault { during, kind, hosts: Vec::new(), after: Some(after) });
        }
    }

    /// Changes Regions under requests that are half done.
    pub(super) fn draw_aimed_commands(&mut self, rng: &mut Rng) {
        let within = FAULTS.start..FAULTS.end - 8000;
        for _ in 0..pick(rng, [0, 0, 3, 6]) {
            self.draw_reshape(rng.u64(within.clone()), rng);
        }
        for _ in 0..pick(rng, [0, 0, 6]) {
            let at = rng.u64(within.clone());
            self.faults.push(Fault::new(at..at + 1, Kind::LendLeader, vec![self.stores().start]));
        }
        for _ in 0..pick(rng, [0, 0, 2]) {
            let (at, after) = (rng.u64(within.clone()), Some(Moment::JointChange));
            self.faults
                .push(Fault { after, ..Fault::new(at..at + 5000, Kind::Partition, Vec::new()) });
        }
    }

    /// A split or merge, which a write that is held comes too late for, or a follower applies late.
    pub(super) fn draw_reshape(&mut self, at: u64, rng: &mut Rng) {
        let (end, one) = (at + rng.u64(1200..2400), vec![rng.usize(self.stores())]);
        self.faults.push(Fault::new(at + 100..at + 101, Kind::Reshape, one.clone()));
        self.faults.push(Fault::new(at..end + 200, Kind::Stall(Place::Apply), one));
        if let Some(place) = pick(
            rng,
            [None, None, Some(Place::Stamped), Some(Place::Stamped), Some(Place::Command)],
        ) {
            self.faults.push(Fault::new(at..end, Kind::Stall(place), self.stores().collect()));
        }
    }

    /// By how much two clocks may have differed until a time.
    pub fn skew_ms(&self, until_ms: u64) -> u64 {
        let (mut behind, mut ahead) = (0, 0);
        for fault in self.faults.iter().filter(|fault| fault.during.start <= until_ms) {
            if let Kind::ClockOffset(ms) = fault.kind {
                (behind, ahead) = (ms.min(behind), ms.max(ahead));
            }
        }
        ahead.abs_diff(behind)
    }
}

impl fmt::Display for DataPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.workloads.iter().map(|it| format!("{it:?}").to_lowercase());
        for (what, list) in
            [("workloads", &Vec::from_iter(names).join(", ")), ("options", &self.flags)]
        {
            if !list.is_empty() {
                write!(f, "; {what}: {list}")?;
            }
        }
        f.write_str(if self.percent.contains_key(&Place::Overload) { "; overloaded" } else { "" })?;
        f.write_str(if self.journal.has_flushes { "; FLUSHALL" } else { "" })
    }
}
