//! What a seed draws for eviction.

use fastrand::Rng;

use super::{Plot, Scenario, Workload, pick};

/// The `maxmemory` of the stores.
pub const MAXMEMORY: u64 = 100_000;

impl Scenario {
    /// Runs only its workload, because the others rely on their keys with a deadline.
    pub(super) fn draw_eviction(&mut self, seed: u64, rng: &mut Rng) {
        match seed % 6 {
            1 => self.follow((Plot::Reshaping, 5, 3), rng),
            3 => self.follow((Plot::DeposedLeaders, 3, 3), rng),
            5 => self.follow((Plot::SlowSnapshots, 4, 3), rng),
            _ => {}
        }
        let mut policy = format!("volatile-{}", pick(rng, ["lru", "lfu", "random", "ttl"]));
        // Six seeds in a row have the same workload, so that each meets every plot.
        if (seed / 6).is_multiple_of(2) {
            self.data_path.workloads = vec![Workload::Eviction];
        } else {
            self.data_path.workloads = vec![Workload::Headroom];
            if rng.u8(..3) == 0 {
                policy = "noeviction".into();
            }
        }
        let flags = &self.data_path.flags;
        let flags = format!("{flags} --maxmemory {MAXMEMORY} --maxmemory-policy {policy}");
        self.data_path.flags = flags.trim().into();
    }
}
