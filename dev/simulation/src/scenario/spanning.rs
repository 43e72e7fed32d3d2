//! What a seed draws for transactions across Regions.

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::plots::every;
use super::{Fault, Kind, Moment, Plot, Scenario, Workload, pick};

impl Scenario {
    /// Has the seed's faults meet lists without hash tags, on proxies with several Regions.
    pub(super) fn add_untagged(&mut self) {
        (self.is_proxy, self.regions) = (true, self.regions.max(3));
        let path = &mut self.data_path;
        path.workloads.retain(|it| *it != Workload::Append);
        path.workloads.push(Workload::Untagged);
        // Writes must come between the parts of a read.
        path.percent.insert(Place::Permitted, 25);
        path.percent.extend([Place::Step, Place::LostStep, Place::EarlySweep].map(|it| (it, 3)));
        if !path.flags.contains("--cluster-mode") {
            path.flags = format!("{} --cluster-mode no", path.flags).trim().into();
        }
    }

    /// Runs one workload without hash tags. Workloads and plots take turns.
    pub(super) fn draw_spanning(&mut self, seed: u64, rng: &mut Rng) {
        let plot = match seed % 11 {
            0 | 6 => Some(Plot::Reshaping),
            2 => Some(Plot::DeposedLeaders),
            4 => Some(Plot::LostReplies),
            1 | 8 => Some(Plot::LostCoordinators),
            _ => None,
        };
        if let Some(plot) = plot {
            self.follow((plot, 3, 3), rng);
        }
        self.add_untagged();
        (self.regions, self.split_keys, self.rest_ms) = (3, self.split_keys.max(64), 1000);
        let workload = match seed % 8 {
            0 | 4 => Workload::Untagged,
            1 | 5 => Workload::Transfers,
            2 => Workload::Queues,
            3 => Workload::Leases,
            6 => Workload::Flush,
            _ => Workload::Feed,
        };
        (self.data_path.workloads, self.data_path.spans) = (vec![workload], true);
        self.data_path.percent.extend([
            (Place::Permitted, pick(rng, [0, 25])),
            (Place::Step, pick(rng, [10, 50, 100])),
            (Place::LostStep, pick(rng, [0, 3, 10])),
            (Place::EarlySweep, pick(rng, [0, 10, 40])),
        ]);
        // These need their workload, and set the marked places themselves.
        let aimed = match (workload, seed % 11) {
            (Workload::Transfers, 3) => Some(Plot::LateSteps),
            (Workload::Untagged, 3) => Some(Plot::LostAnswers),
            (Workload::Feed, 3 | 5 | 7) => Some(Plot::SkewedFeed),
            _ => None,
        };
        if let Some(plot) = aimed {
            self.delay_ms = self.delay_ms.min(4);
            self.follow((plot, 3, 3), rng);
        }
        if workload == Workload::Feed {
            self.enable_journal(rng);
        }
    }

    pub(super) fn lost_steps(&mut self) {
        let sweeps = if self.plot == Some(Plot::LostAnswers) { 60 } else { 0 };
        self.data_path.percent =
            [(Place::Step, 50), (Place::LostStep, 15), (Place::EarlySweep, sweeps)].into();
    }

    pub(super) fn skewed_feed(&mut self) {
        self.data_path.percent.clear();
        for (at, host) in every(16_000).zip(self.stores()) {
            self.faults.push(Fault::new(at..at + 12_000, Kind::ClockOffset(4000), vec![host]));
        }
    }

    pub(super) fn lost_coordinators(&mut self, rng: &mut Rng) {
        for at in every(6000) {
            let kind = pick(rng, [Kind::Kill, Kind::PowerLoss, Kind::Pause, Kind::Partition]);
            let fault = Fault::new(at..at + rng.u64(100..4000), kind, Vec::new());
            self.faults.push(Fault { after: Some(Moment::Place(Place::Step)), ..fault });
        }
    }
}
