//! Series of faults that chance would rarely put together. A plot replaces a seed's other faults.

use std::ops::Range;

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::journal::{UNREAD_MS, UNWRITTEN_MS, end_of};
use super::{DataPath, FAULTS, Fault, Kind, METAS, Moment, Scenario, Workload, pick};

/// When the clients of [`Plot::LostQuorum`] are silent. The survivors then have every write, so
/// that `recover` may lose none. The operator must have seen the cluster before a write wakes it.
const QUIET_MS: Range<u64> = 22_000..FAULTS.end + 1000;

/// What happens. Stores that are lost must be replaced by the end of the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plot {
    /// A store is lost, and the meta leader changes more often than `--down-after`.
    RestlessMeta,
    /// Most stores are lost, and the operator recovers their Regions.
    LostQuorum,
    /// All stores fail in a joint change of voters, which the meta servers are not there to finish.
    InterruptedMove,
    /// A store catches up by slow snapshots while its Regions split.
    SlowSnapshots,
    /// Regions split and merge under requests that are half done.
    Reshaping,
    /// Leaders are paused in the middle of reads, for longer than a lease lasts.
    PausedReads,
    /// Rows leave the cache at once, and readers are slow.
    ColdCache,
    /// A store whose apply hangs is given leaders.
    HungApply,
    /// Leaders change, and change back, under watches, waiters and cached keys.
    LentLeaders,
    /// Leaders of quiet Regions are cut off from their peers, but not from clients.
    DeposedLeaders,
    /// No fault, only a load that wavers over leaders that cannot be spread evenly.
    NoisyLoad,
    /// Proxies lose their connections to leaders that have applied a write and not yet answered.
    LostReplies,
    /// Regions merge while the change feed has no reader, and are read before the next write.
    UnreadMerges,
    /// A short journal is trimmed under slow readers, while its Regions split and merge.
    TrimmedPages,
    /// Leaders whose clocks differ by seconds fail under the feed's readers.
    SkewedLeaders,
    /// The journal is disabled and enabled while its Regions split and merge.
    SwitchedJournal,
    /// Stores fail between the steps of their transactions across Regions.
    LostCoordinators,
    /// Steps that their coordinator has given up arrive after their transaction has ended.
    LateSteps,
    /// Others settle a transaction while its coordinator waits for a lost answer.
    LostAnswers,
    /// The feed takes its time from a Region that is ahead, and that no transaction touches.
    SkewedFeed,
    /// Stores crash while their search indexers are behind.
    StalledIndexers,
}

impl Plot {
    /// When clients send again, if they must not now.
    pub fn quiet_until_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Plot::LostQuorum => QUIET_MS.contains(&now_ms).then_some(QUIET_MS.end),
            Plot::UnreadMerges => end_of(UNWRITTEN_MS, now_ms),
            _ => None,
        }
    }

    /// When the change feed is read again, if it must not be now.
    pub fn unread_until_ms(self, now_ms: u64) -> Option<u64> {
        end_of(UNREAD_MS, now_ms).filter(|_| matches!(self, Plot::UnreadMerges | Plot::SkewedFeed))
    }
}

impl Scenario {
    /// Gives about half of the seeds a plot. They take turns, so that a short run has each.
    pub(super) fn draw_plot(&mut self, seed: u64, rng: &mut Rng) {
        let drawn = match seed % 20 {
            1 | 11 => (Plot::Reshaping, 3, 3),
            3 | 13 => (Plot::ColdCache, 3, pick(rng, [1, 1, 3])),
            5 => (Plot::LostQuorum, 5, 5),
            7 => (Plot::PausedReads, 3, 3),
            9 => (Plot::SlowSnapshots, 3, 3),
            12 => (Plot::DeposedLeaders, 3, 3),
            14 if seed % 40 == 34 => (Plot::NoisyLoad, 3, 3),
            15 if seed % 120 == 115 => (Plot::InterruptedMove, 4, 3),
            15 => pick(rng, [3, 5, 5].map(|count| (Plot::LostQuorum, count, count))),
            16 if seed % 40 == 16 => (Plot::LostReplies, 3, 3),
            17 => (Plot::HungApply, 3, 3),
            18 => (Plot::LentLeaders, 3, 3),
            19 => (Plot::RestlessMeta, 4, 3),
            _ => return,
        };
        self.follow(drawn, rng);
    }

    pub(super) fn follow(&mut self, (plot, stores, replicas): (Plot, usize, usize), rng: &mut Rng) {
        self.zones = ['a', 'b', 'c'].into_iter().cycle().take(stores).collect();
        (self.plot, self.replicas, self.split_keys) = (Some(plot), replicas, 1000);
        (self.regions, self.rest_ms) = (self.regions.min(3), 1000);
        self.faults.clear();
        match plot {
            Plot::RestlessMeta => self.restless_meta(rng),
            Plot::StalledIndexers => self.stalled_indexers(rng),
            Plot::LostQuorum => self.lost_quorum(rng),
            Plot::InterruptedMove => self.interrupted_move(),
            Plot::SlowSnapshots => self.slow_snapshots(rng),
            Plot::Reshaping => {
                self.data_path.workloads = vec![Workload::Append];
                self.data_path.avoids_evaluation = rng.u8(..4) > 0;
                every(3000).for_each(|at| self.draw_reshape(at, rng));
            }
            Plot::PausedReads => {
                self.data_path.workloads = vec![Workload::Leases];
                self.data_path.percent.clear();
                for at in every(8000) {
                    let after =
                        Some(Moment::Place(pick(rng, [Place::Confirmed, Place::Permitted])));
                    self.faults.push(Fault {
                        after,
                        ..Fault::new(at..at + 5000, Kind::Pause, Vec::new())
                    });
                }
            }
            Plot::ColdCache => self.cold_cache(rng),
            Plot::HungApply => self.hung_apply(rng),
            Plot::LentLeaders => self.lent_leaders(),
            Plot::DeposedLeaders => self.deposed_leaders(),
            Plot::LostReplies => self.lost_replies(),
            Plot::UnreadMerges => self.unread_merges(),
            Plot::TrimmedPages => self.trimmed_pages(rng),
            Plot::SkewedLeaders => self.skewed_leaders(rng),
            Plot::SwitchedJournal => self.switched_journal(rng),
            Plot::LostCoordinators => self.lost_coordinators(rng),
            Plot::LateSteps | Plot::LostAnswers => self.lost_steps(),
            Plot::SkewedFeed => self.skewed_feed(),
            Plot::NoisyLoad => {
                self.regions = 8;
                self.rest_ms = 200;
                self.data_path = DataPath::default();
            }
        }
    }

    fn restless_meta(&mut self, rng: &mut Rng) {
        let lost = vec![rng.usize(self.stores())];
        self.faults.push(Fault::new(FAULTS.start..u64::MAX, Kind::PowerLoss, lost));
        let kill = |at| Fault::new(at..at + 1000, Kind::Kill, Vec::new());
        self.faults.extend(every(rng.usize(8000..12_000)).map(kill));
    }

    fn lost_quorum(&mut self, rng: &mut Rng) {
        let lost = rng.choose_multiple(self.stores(), self.replicas / 2 + 1);
        let loss = QUIET_MS.start + rng.u64(12_000..16_000);
        self.faults.extend([
            Fault::new(loss..u64::MAX, Kind::PowerLoss, lost.clone()),
            Fault::new(loss + 6000..loss + 6001, Kind::Recover, lost),
        ]);
        // Every survivor leads a Region.
        (self.regions, self.disk_ms) = (5, 10);
    }

    fn interrupted_move(&mut self) {
        self.regions = 1;
        // The entry that ends the change must not reach a disk.
        self.disk_ms = 10;
        let at = FAULTS.start + 4000;
        // One of the stores has no replica yet, and so can take one.
        for host in self.stores() {
            self.faults.push(Fault::new(at..at + 1, Kind::MoveReplica(0), vec![host]));
        }
        let cut = Fault::new(at..at + 500, Kind::PowerLoss, self.stores().collect());
        let no_scheduler = Fault::new(at..FAULTS.end, Kind::Kill, METAS.collect());
        for fault in [cut, no_scheduler] {
            self.faults.push(Fault { after: Some(Moment::JointChange), ..fault });
        }
    }

    fn slow_snapshots(&mut self, rng: &mut Rng) {
        (self.regions, self.log_entries) = (1, 100);
        self.data_path.workloads = vec![Workload::Append];
        self.data_path.percent.insert(Place::Received, 100);
        let (slow, back) = (vec![rng.usize(self.stores())], 30_000);
        self.faults.extend([
            Fault::new(FAULTS.start..back, Kind::Partition, slow.clone()),
            Fault::new(back..FAULTS.end, Kind::Stall(Place::Apply), slow.clone()),
        ]);
        for at in
            [11_000, 13_000, 15_000].into_iter().chain((back + 4000..back + 14_000).step_by(700))
        {
            self.faults.push(Fault::new(at..at + 1, Kind::Split(rng.usize(..100)), slow.clone()));
        }
    }

    fn hung_apply(&mut self, rng: &mut Rng) {
        (self.regions, self.log_entries) = (3, 10_000);
        // The partition takes its leaders away, and the scheduler brings one back.
        let (hung, back) = (vec![rng.usize(self.stores())], FAULTS.start + 6000);
        self.faults.extend([
            Fault::new(FAULTS.start..back, Kind::Partition, hung.clone()),
            Fault::new(back..FAULTS.end, Kind::Stall(Place::Apply), hung),
        ]);
    }

    fn lent_leaders(&mut self) {
        self.regions = 1;
        self.data_path.workloads = vec![Workload::Transfers, Workload::Queues, Workload::Cache];
        let hosts = vec![self.stores().start];
        let lend = |at| Fault::new(at..at + 1, Kind::LendLeader, hosts.clone());
        self.faults.extend(every(5000).map(lend));
    }

    fn deposed_leaders(&mut self) {
        (self.regions, self.data_path.workloads) = (16, vec![Workload::Deposed]);
        for (at, host) in every(10_000).zip(self.stores().cycle()) {
            self.faults.push(Fault::new(at..at + 7000, Kind::Partition, vec![host]));
        }
    }

    fn lost_replies(&mut self) {
        self.is_proxy = true;
        self.data_path.workloads = vec![Workload::Append];
        for at in every(1500) {
            let reset = Fault::new(at..at + 1, Kind::ResetConnections, Vec::new());
            self.faults.push(Fault { after: Some(Moment::Place(Place::Written)), ..reset });
        }
    }

    fn cold_cache(&mut self, rng: &mut Rng) {
        use Place::{
            Compaction, EarlyWriteBehind, Files, Ingest, Miss, Prefetch, SmallBudget, Snapshot,
        };
        self.data_path.workloads =
            vec![Workload::Model, pick(rng, [Workload::Append, Workload::Cache])];
        self.data_path.flags = format!("--row-table {}kb", pick(rng, [2, 16, 4096, 4096]));
        self.data_path.avoids_evaluation = true;
        self.data_path.percent = [
            (EarlyWriteBehind, 100),
            (Place::Eviction, 100),
            (Compaction, 60),
            (Files, 10),
            (Ingest, 100),
            (Prefetch, 100),
            (SmallBudget, 100),
            (Miss, 15),
            (Place::Load, 5),
            (Snapshot, 30),
        ]
        .into();
        for at in every(10_000) {
            let crash =
                Fault::new(at..at + 100, pick(rng, [Kind::Kill, Kind::PowerLoss]), Vec::new());
            self.faults.push(Fault { after: Some(Moment::Place(Ingest)), ..crash });
        }
    }
}

/// Times at which short faults can begin.
pub(super) fn every(ms: usize) -> impl Iterator<Item = u64> {
    (FAULTS.start + 2000..FAULTS.end - 3000).step_by(ms)
}
