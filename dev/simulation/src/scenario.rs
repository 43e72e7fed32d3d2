//! What a seed draws: a cluster, and the faults and operator commands that it meets.
//!
//! Each seed first picks the kinds of fault that it uses, so that some runs have a single kind
//! (swarm testing). Everything is drawn before the run, so a run can leave some faults out.

mod data_path;
mod eviction;
mod journal;
mod pipelines;
mod plots;
mod search;
mod spanning;

use std::fmt;
use std::ops::Range;

use fastrand::Rng;
use neokv_engine::simulation::Place;

pub use self::data_path::{DataPath, Workload};
pub use self::eviction::MAXMEMORY;
pub use self::plots::Plot;
use crate::clock::Disk;

/// The host of the clients and the operator. The meta servers follow, then the stores.
pub const CLIENTS: usize = 0;

/// The hosts of the meta servers.
pub const METAS: Range<usize> = 1..4;

/// When the faults begin and end, in milliseconds.
pub const FAULTS: Range<u64> = 6_000..66_000;

/// What the seeds of a campaign draw.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Full,
    /// Only the cluster and its faults: no workloads, marked places or plot.
    Plain,
    /// The change feed as the only workload, on a small cluster.
    Feed,
    /// One workload without hash tags, on three stores.
    Spanning,
    /// Search indexes as the only workload.
    Search,
    /// Mixed pipelines as the only workload, on three stores.
    Pipelines,
    /// A cache with a volatile policy as the only workload.
    Eviction,
}

/// A cluster and what happens to it.
#[derive(Debug)]
pub struct Scenario {
    /// The zone of each store.
    pub zones: Vec<char>,
    pub replicas: usize,
    pub regions: u32,
    /// Keys above which a Region splits.
    pub split_keys: u64,
    /// Entries above which a Raft log is purged.
    pub log_entries: u64,
    /// The values of `--packed-bytes`, which the stores take in turns.
    pub packed_bytes: &'static [u16],
    pub is_proxy: bool,
    pub delay_ms: u64,
    pub disk_ms: u64,
    /// The longest pause of a client after the faults.
    pub rest_ms: u64,
    /// Ordered by their start.
    pub faults: Vec<Fault>,
    pub data_path: DataPath,
    pub plot: Option<Plot>,
}

/// Something that happens to some hosts for a while.
#[derive(Clone, Debug)]
pub struct Fault {
    pub during: Range<u64>,
    pub kind: Kind,
    /// None: the meta server that leads at the start, or the store that has the event.
    pub hosts: Vec<usize>,
    /// What it waits for, because chance rarely hits such a moment.
    pub after: Option<Moment>,
}

/// What a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A replica's event of this kind.
    Event(&'static str),
    /// The first of the two entries that change the voters.
    JointChange,
    /// Work that stands at a marked place.
    Place(Place),
}

impl Fault {
    fn new(during: Range<u64>, kind: Kind, hosts: Vec<usize>) -> Fault {
        Fault { during, kind, hosts, after: None }
    }
}

/// What happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Kill,
    PowerLoss,
    Shutdown,
    Pause,
    Partition,
    /// What the hosts send to other servers does not arrive.
    Mute,
    /// What other servers send to the hosts does not arrive.
    Deafen,
    /// The hosts do not reach the meta servers.
    PartitionFromMeta,
    ResetConnections,
    SlowNetwork(u64),
    SlowDisk(u64),
    ClockOffset(i64),
    FullDisk(Disk),
    /// Whatever comes to the place waits there.
    Stall(Place),
    CopyDirectory,
    /// The last copy takes the place of the directory.
    RestoreDirectory,
    Drain,
    EvictLeaders,
    /// The number picks a Region, at that moment.
    Split(usize),
    Merge(usize),
    MoveReplica(usize),
    TransferLeader(usize),
    /// The slot that a workload has used last goes to another Region, by a split or a merge.
    Reshape,
    /// The leadership of that slot goes to another store, and back.
    LendLeader,
    /// The hosts are declared lost, and their Regions restart from the survivors.
    Recover,
}

impl Scenario {
    /// Draws a scenario.
    pub fn draw(seed: u64, stores: Option<usize>, mode: Mode) -> Scenario {
        let rng = &mut Rng::with_seed(seed);
        let stores = stores.or(matches!(mode, Mode::Spanning | Mode::Pipelines).then_some(3));
        let count = stores.unwrap_or(pick(rng, [3, 3, 3, 4, 4, 4, 5, 5, 6, 9]));
        let replicas = pick(rng, [1, 2, 3, 3, 3, 3, 3, 3, 4, 5]).min(count);
        let zone = |store: usize| ['a', 'b', 'c'].get(store).copied();
        let zones = (0..count).map(|it| zone(it).unwrap_or(pick(rng, ['a', 'b', 'c']))).collect();
        let mut scenario = Scenario {
            zones,
            replicas,
            regions: pick(rng, [1, 1, 2, 3, 8]),
            split_keys: pick(rng, [32, 64, 1000]),
            log_entries: pick(rng, [100, 100, 100_000]),
            packed_bytes: packed_bytes(seed),
            is_proxy: rng.u8(..4) == 0,
            delay_ms: pick(rng, [0, 0, 4, 20]),
            disk_ms: pick(rng, [0, 2, 10]),
            rest_ms: pick(rng, [1000, 1000, 1000, 200]),
            faults: Vec::new(),
            data_path: DataPath::default(),
            plot: None,
        };
        // One replica at most is lost for good, and only where a quorum remains.
        let (is_rollback, is_loss) = match rng.u8(..8) {
            0 if replicas >= 3 => (true, false),
            1 | 2 if replicas >= 3 => (false, true),
            _ => (false, false),
        };
        if is_rollback {
            scenario.draw_rollback(rng);
        } else {
            scenario.draw_faults(rng, FAULTS);
        }
        if is_loss {
            let (during, hosts) = (rng.u64(FAULTS)..u64::MAX, vec![rng.usize(scenario.stores())]);
            scenario.faults.push(Fault::new(during, Kind::PowerLoss, hosts));
        }
        scenario.draw_commands(rng);
        scenario.draw_blackout(rng);
        if mode != Mode::Plain {
            scenario.data_path = DataPath::draw(rng, scenario.is_proxy);
            if seed % 20 == 8 {
                scenario.data_path.percent.insert(Place::Overload, 50);
            }
            if !is_rollback {
                scenario.draw_aimed_faults(rng);
                scenario.draw_aimed_commands(rng);
            }
            if stores.is_none() && !is_rollback {
                scenario.draw_plot(seed, rng);
            }
            if mode == Mode::Full && matches!(seed % 40, 2 | 10 | 22 | 30 | 31) {
                scenario.add_untagged();
            } else if mode == Mode::Full && seed % 20 == 16 {
                scenario.add_search();
            } else if mode == Mode::Full && seed % 40 == 39 {
                scenario.data_path.workloads.push(Workload::Pipelines);
            }
        }
        scenario.draw_mode(mode, seed, rng);
        scenario.faults.sort_by_key(|fault| fault.during.start);
        scenario
    }

    /// Adds what is particular to a mode.
    fn draw_mode(&mut self, mode: Mode, seed: u64, rng: &mut Rng) {
        match mode {
            Mode::Full => self.draw_journal(rng),
            Mode::Plain => {}
            Mode::Search => self.draw_search(seed, rng),
            Mode::Pipelines => self.draw_pipelines(seed, rng),
            Mode::Eviction => self.draw_eviction(seed, rng),
            Mode::Feed => self.draw_feed(seed, rng),
            Mode::Spanning => self.draw_spanning(seed, rng),
        }
    }

    /// The hosts of the stores.
    pub fn stores(&self) -> Range<usize> {
        METAS.end..METAS.end + self.zones.len()
    }

    pub fn zone(&self, host: usize) -> Option<char> {
        self.zones.get(host.checked_sub(METAS.end)?).copied()
    }

    fn draw_faults(&mut self, rng: &mut Rng, within: Range<u64>) {
        let kinds: [fn(&mut Rng) -> Kind; 12] = [
            |_| Kind::Kill,
            |_| Kind::PowerLoss,
            |_| Kind::Shutdown,
            |_| Kind::Pause,
            |_| Kind::Partition,
            |_| Kind::Mute,
            |_| Kind::Deafen,
            |_| Kind::PartitionFromMeta,
            |_| Kind::ResetConnections,
            |rng| Kind::SlowNetwork(pick(rng, [50, 200, 1000])),
            |rng| Kind::SlowDisk(pick(rng, [50, 500, 20_000])),
            |rng| Kind::ClockOffset(pick(rng, [-60_000, -3000, 3000, 60_000])),
        ];
        let count = rng.usize(1..=6);
        let kinds = rng.choose_multiple(kinds, count);
        for _ in 0..pick(rng, [3, 8, 16, 24]) {
            let Some(kind) = rng.choice(&kinds).map(|kind| kind(rng)) else { continue };
            let (start, longest) = (rng.u64(within.clone()), pick(rng, [500, 4000, 8000, 25_000]));
            let during = start..within.end.min(start + rng.u64(100..longest));
            let hosts = self.draw_hosts(rng);
            self.faults.push(Fault::new(during, kind, hosts));
        }
        for _ in 0..pick(rng, [0, 2, 6]) {
            let kind =
                pick(rng, [Kind::Kill, Kind::PowerLoss, Kind::Pause, Kind::Mute, Kind::Deafen]);
            let after = Some(Moment::Event(pick(
                rng,
                ["FROZEN", "FROZEN", "MERGED", "SPLIT", "MEMBERSHIP", "SNAPSHOT_SENT"],
            )));
            let start = rng.u64(within.start..within.end / 2);
            let hosts = if rng.bool() { Vec::new() } else { vec![rng.usize(self.stores())] };
            self.faults.push(Fault {
                during: start..start + rng.u64(100..8000),
                kind,
                hosts,
                after,
            });
        }
    }

    fn draw_hosts(&self, rng: &mut Rng) -> Vec<usize> {
        let zone = self.zone(rng.usize(self.stores()));
        match rng.u8(..12) {
            0..=3 => vec![rng.usize(self.stores())],
            4..=6 => Vec::new(),
            7 => self.stores().filter(|host| self.zone(*host) == zone).collect(),
            8 => METAS.collect(),
            9 => (METAS.start..self.stores().end).collect(),
            _ => (METAS.start..self.stores().end).filter(|_| rng.u8(..3) == 0).collect(),
        }
    }

    /// A store returns with an old copy of its directory, while the stores that know better are
    /// down. It meets no other fault, because some combinations cannot be detected.
    fn draw_rollback(&mut self, rng: &mut Rng) {
        let mut stores: Vec<usize> = self.stores().collect();
        rng.shuffle(&mut stores);
        let [restored, absent, witnesses @ ..] = stores.as_slice() else { return };
        let start = FAULTS.start + rng.u64(..10_000);
        let copy = start + rng.u64(..6000);
        let restore = copy + rng.u64(3000..14_000);
        let metas = METAS.take(if rng.u8(..4) == 0 { 0 } else { METAS.len() });
        let fault = Fault::new;
        self.faults.extend([
            fault(start..restore + 100, Kind::Kill, metas.chain([*absent]).collect()),
            fault(copy..copy + 1, Kind::CopyDirectory, vec![*restored]),
            fault(restore..restore + 15_000, Kind::Kill, witnesses.to_vec()),
            fault(restore..restore + 100, Kind::RestoreDirectory, vec![*restored]),
        ]);
    }

    /// Half of the stores that are lost for good take the meta leader with them, and all other
    /// machines lose power a moment later.
    fn draw_blackout(&mut self, rng: &mut Rng) {
        let Some(loss) = self.faults.iter().find(|it| it.during.end == u64::MAX) else { return };
        let first = loss.during.start;
        let rest = first + rng.u64(1000..4000);
        let end = rest + rng.u64(100..3000);
        if rng.bool() && end <= FAULTS.end {
            self.faults.extend([
                Fault::new(first..end, Kind::PowerLoss, Vec::new()),
                Fault::new(rest..end, Kind::PowerLoss, (METAS.start..self.stores().end).collect()),
            ]);
        }
    }

    fn draw_commands(&mut self, rng: &mut Rng) {
        let kinds: [fn(usize) -> Kind; 6] = [
            |_| Kind::Drain,
            |_| Kind::EvictLeaders,
            Kind::Split,
            Kind::Merge,
            Kind::MoveReplica,
            Kind::TransferLeader,
        ];
        let count = rng.usize(..=kinds.len());
        let kinds = rng.choose_multiple(kinds, count);
        for _ in 0..pick(rng, [4, 10, 20]) {
            let Some(kind) = rng.choice(&kinds).map(|kind| kind(rng.usize(..100))) else {
                continue;
            };
            let start = rng.u64(FAULTS);
            let length = if matches!(kind, Kind::Drain | Kind::EvictLeaders) { 15_000 } else { 1 };
            let (during, hosts) =
                (start..FAULTS.end.min(start + length), vec![rng.usize(self.stores())]);
            self.faults.push(Fault::new(during, kind, hosts));
        }
    }
}

impl Kind {
    /// Whether the operator does it. It harms no host.
    pub fn is_command(self) -> bool {
        use Kind::{Drain, EvictLeaders, Merge, MoveReplica, Split, TransferLeader};
        matches!(
            self,
            Drain
                | EvictLeaders
                | Split(_)
                | Merge(_)
                | MoveReplica(_)
                | TransferLeader(_)
                | Kind::Reshape
                | Kind::LendLeader
        )
    }
}

/// Limits under which collections are packed, are in rows, or move there early. Where stores
/// differ, the limit changes with the leader.
fn packed_bytes(seed: u64) -> &'static [u16] {
    match seed % 7 {
        0 | 4 => &[0],
        1 => &[64],
        2 => &[0, 48, 1024],
        3 => &[256, 4096],
        _ => &[1024],
    }
}

/// One of the choices.
pub fn pick<T, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    const { assert!(N > 0) };
    rng.choice(choices).unwrap_or_else(|| unreachable!("there is a choice"))
}

/// The name of a host. A store's id may differ from it: the meta servers give that.
pub fn host_name(host: usize) -> String {
    match host {
        CLIENTS => "clients".into(),
        _ if METAS.contains(&host) => format!("meta-{host}"),
        _ => format!("node-{}", host + 1 - METAS.end),
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scenario { replicas, regions, split_keys, log_entries, delay_ms, disk_ms, .. } = self;
        let busy = if self.rest_ms < 1000 { "; busy clients" } else { "" };
        write!(
            f,
            "stores in zones {}{}{busy}; replicas: {replicas}; initial Regions: {regions}; split \
             above {split_keys} keys; purge above {log_entries} entries; network up to {delay_ms} \
             ms, disks up to {disk_ms} ms; packed up to {:?} bytes{}",
            String::from_iter(&self.zones),
            if self.is_proxy { ", as proxies" } else { "" },
            self.packed_bytes,
            self.data_path
        )?;
        self.plot.map_or(Ok(()), |plot| write!(f, "; plot: {plot:?}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.hosts.iter().copied().map(host_name).collect();
        let chosen = if self.after.is_some() { "its store" } else { "the meta leader" };
        let hosts = if names.is_empty() { chosen.into() } else { names.join(", ") };
        match self.after {
            Some(Moment::Event(event)) => write!(f, "on the next {event}, ")?,
            Some(Moment::JointChange) => write!(f, "in the next joint change, ")?,
            Some(Moment::Place(place)) => write!(f, "during {}, ", place.name())?,
            None => {}
        }
        match self.kind {
            Kind::Kill => write!(f, "kill {hosts}"),
            Kind::PowerLoss => write!(f, "cut the power of {hosts}"),
            Kind::Shutdown => write!(f, "shut down {hosts}"),
            Kind::Pause => write!(f, "pause {hosts}"),
            Kind::Partition => write!(f, "partition {hosts} from the other servers"),
            Kind::Mute => write!(f, "hold traffic from {hosts} to the other servers"),
            Kind::Deafen => write!(f, "hold traffic from the other servers to {hosts}"),
            Kind::PartitionFromMeta => write!(f, "partition {hosts} from the meta servers"),
            Kind::ResetConnections => write!(f, "reset the connections of {hosts}"),
            Kind::SlowNetwork(ms) => write!(f, "delay the traffic of {hosts} by up to {ms} ms"),
            Kind::SlowDisk(ms) => write!(f, "delay the log writes of {hosts} by up to {ms} ms"),
            Kind::ClockOffset(ms) => write!(f, "shift the clock of {hosts} by {ms} ms"),
            Kind::FullDisk(Disk::Full) => write!(f, "fill the disk of {hosts}"),
            Kind::FullDisk(_) => write!(f, "nearly fill the disk of {hosts}"),
            Kind::Stall(place) => write!(f, "give {hosts} {}", place.name()),
            Kind::Reshape => write!(f, "split or merge at a busy slot"),
            Kind::LendLeader => write!(f, "transfer a busy leader and take it back"),
            Kind::Recover => write!(f, "recover from the loss of {hosts}"),
            Kind::CopyDirectory => write!(f, "copy the directory of {hosts}"),
            Kind::RestoreDirectory => write!(f, "restore the copy on {hosts}"),
            Kind::Drain => write!(f, "drain {hosts}"),
            Kind::EvictLeaders => write!(f, "evict the leaders of {hosts}"),
            Kind::Split(_) => write!(f, "split a Region"),
            Kind::Merge(_) => write!(f, "merge two Regions"),
            Kind::MoveReplica(_) => write!(f, "move a replica to {hosts}"),
            Kind::TransferLeader(_) => write!(f, "transfer a leader to {hosts}"),
        }?;
        match self.during.end {
            u64::MAX => write!(f, " for good"),
            end if end > self.during.start + 1 => write!(f, " for {} ms", end - self.during.start),
            _ => Ok(()),
        }
    }
}
