//! What a seed draws for search indexes.

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::plots::every;
use super::{Fault, Kind, Plot, Scenario, Workload, pick};

impl Scenario {
    /// Adds the search workload to what the seed has drawn.
    pub(super) fn add_search(&mut self) {
        self.data_path.workloads.push(Workload::Search);
        self.data_path.percent.insert(Place::Indexing, 10);
        self.data_path.percent.insert(Place::Backlog, 2);
    }

    /// Runs only that workload. Half of the seeds keep their faults, and the others take turns.
    pub(super) fn draw_search(&mut self, seed: u64, rng: &mut Rng) {
        match seed % 8 {
            1 => self.follow((Plot::StalledIndexers, 3, 3), rng),
            3 => self.follow((Plot::SlowSnapshots, 4, 3), rng),
            5 => self.follow((Plot::Reshaping, 5, 3), rng),
            7 => self.follow((Plot::LostCoordinators, 3, 3), rng),
            _ => {}
        }
        if matches!(seed % 8, 6 | 7) {
            self.add_untagged();
            self.data_path.percent.insert(Place::Step, pick(rng, [50, 100]));
        }
        self.data_path.workloads.clear();
        self.add_search();
        // A search must meet what has expired before the cleaner does.
        if !self.data_path.flags.contains("--expire-interval") {
            self.data_path.flags =
                format!("{} --expire-interval 5s", self.data_path.flags).trim().into();
        }
    }

    pub(super) fn stalled_indexers(&mut self, rng: &mut Rng) {
        self.data_path.percent.insert(Place::EarlyWriteBehind, 30);
        for (at, host) in every(7000).zip(self.stores().cycle()) {
            self.faults.push(Fault::new(at..at + 3000, Kind::Stall(Place::Indexing), vec![host]));
            let crash = pick(rng, [Kind::Kill, Kind::PowerLoss]);
            self.faults.push(Fault::new(at + 2500..at + 3100, crash, vec![host]));
        }
    }
}
