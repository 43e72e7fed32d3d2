//! What a seed draws for mixed pipelines.

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::{Plot, Scenario, Workload, pick};

impl Scenario {
    /// Runs their workload: in half of the seeds on one slot, and else across Regions.
    pub(super) fn draw_pipelines(&mut self, seed: u64, rng: &mut Rng) {
        let plot = match seed % 5 {
            0 => Some(Plot::Reshaping),
            1 => Some(Plot::DeposedLeaders),
            2 => Some(Plot::LostReplies),
            _ => None,
        };
        if let Some(plot) = plot {
            self.follow((plot, 3, 3), rng);
        }
        if seed % 2 == 1 {
            self.add_untagged();
            self.regions = pick(rng, [2, 3, 8]);
            self.data_path.spans = true;
        }
        self.data_path.workloads = vec![Workload::Pipelines];
        if seed % 4 == 2 {
            self.data_path.workloads.push(Workload::Cache);
        }
        // Reads that miss memory come back from the leader.
        self.data_path.percent.insert(Place::Prefetch, pick(rng, [0, 5, 30]));
    }
}
