//! Tells whether the disk is what the pool is waiting for.
//!
//! A load also takes long if it computes much, or gets no core at its low priority. Only its time
//! inside file reads may refuse a command or cost a store its leaders.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::threads::{Class, Running};
use super::{Purpose, ReadPool, Ticket};
use crate::rocks::read_probe::ReadProbe;
use crate::simulation;

/// Maximum threads in a sample. Each may cost a read of `/proc`.
const SAMPLE_THREADS: usize = 8;

/// For how long the requests in a queue, which may be thousands, share one sample.
const SAMPLE_VALID_FOR: Duration = Duration::from_millis(10);

impl ReadPool {
    /// Whether a request is now held up by file reads: by its own, or else by those of the loads
    /// ahead of it. A request without a ticket waits for room in the queue.
    pub fn waits_for_disk(&self, tenant: u32, ticket: Option<&Ticket>) -> bool {
        if simulation::simulator().is_some() {
            // Simulated loads take no processor time.
            return true;
        }
        if let Some(Ticket(group)) = ticket
            && group.upgrade().is_some_and(|it| it.has_begun.load(Ordering::Relaxed))
        {
            let own = self.0.state.lock().class(tenant).probes(|it| it.0.ptr_eq(group));
            if !own.is_empty() {
                return half_wait_for_disk(&own);
            }
        }
        let mut state = self.0.state.lock();
        if let Some((at, waits)) = state.class(tenant).sample
            && at.elapsed() < SAMPLE_VALID_FOR
        {
            return waits;
        }
        let ahead = state.class(tenant).probes(|_| true);
        drop(state);
        let waits = half_wait_for_disk(&ahead);
        self.0.state.lock().class(tenant).sample = Some((Instant::now(), waits));
        waits
    }

    /// The number of loads in progress, and the age of their oldest file read.
    pub(super) fn in_progress(&self) -> (usize, Duration) {
        // A hint looks up many rows in one call, whose age says nothing about one read.
        let counted = |class: &Class| class.probes(|it| it.1 != Purpose::Hint);
        let mut probes = Vec::from_iter(self.0.state.lock().classes.iter().flat_map(counted));
        // The oldest call comes first, and threads without one come last.
        let now = Instant::now();
        probes.sort_by_cached_key(|probe| probe.call_start().unwrap_or(now));
        (probes.len(), probes.iter().find_map(|probe| probe.disk_wait()).unwrap_or_default())
    }
}

impl Class {
    /// The probes of some busy threads, to be asked after the lock is released.
    fn probes(&self, is_wanted: impl Fn(&Running) -> bool) -> Vec<Arc<ReadProbe>> {
        let wanted = self.workers.values().filter(|it| it.running.as_ref().is_some_and(&is_wanted));
        wanted.map(|it| Arc::clone(&it.probe)).collect()
    }
}

/// Whether at least half of a sample of these threads wait for a file read.
fn half_wait_for_disk(probes: &[Arc<ReadProbe>]) -> bool {
    let sample = probes.iter().step_by(probes.len().div_ceil(SAMPLE_THREADS).max(1));
    let half = sample.len().div_ceil(2).max(1);
    sample.filter(|probe| probe.disk_wait().is_some()).count() >= half
}
