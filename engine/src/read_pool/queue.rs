//! The loads that wait for a thread. Tenants take turns, and each has its loads in order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Group, Load};

/// Above this many loads, requests wait outside.
pub(super) const MAX_LOADS: usize = 16_384;

/// A load, and the request that it is part of.
pub(super) type Job = (Load, Arc<Group>);

#[derive(Default)]
pub(super) struct Queue {
    /// By tenant, the next in turn first. None is empty.
    lanes: VecDeque<(u32, VecDeque<Job>)>,
    pub(super) len: usize,
}

impl Queue {
    /// Whether a tenant holds less than it leaves free, so that something remains for the next one.
    pub(super) fn has_room(&self, tenant: u32) -> bool {
        let held = self.lanes.iter().find(|lane| lane.0 == tenant).map_or(0, |lane| lane.1.len());
        held < MAX_LOADS.saturating_sub(self.len)
    }

    /// Adds loads after the others of their tenant, or before them if the request `has_begun`.
    pub(super) fn push(&mut self, group: &Arc<Group>, loads: Vec<Load>, has_begun: bool) {
        if loads.is_empty() || group.is_cancelled.load(Ordering::Relaxed) {
            return;
        }
        self.len += loads.len();
        let jobs = loads.into_iter().map(|load| (load, Arc::clone(group)));
        match self.lanes.iter_mut().find(|lane| lane.0 == group.tenant) {
            Some((_, lane)) if has_begun => jobs.rev().for_each(|job| lane.push_front(job)),
            Some((_, lane)) => lane.extend(jobs),
            None => self.lanes.push_back((group.tenant, jobs.collect())),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Job> {
        let mut lane = self.lanes.pop_front()?;
        let job = lane.1.pop_front()?;
        self.len -= 1;
        if !lane.1.is_empty() {
            self.lanes.push_back(lane);
        }
        Some(job)
    }

    /// Drops the loads of a request, and those that would follow.
    pub(super) fn cancel(&mut self, group: &Arc<Group>) {
        group.is_cancelled.store(true, Ordering::Relaxed);
        self.lanes.retain_mut(|(tenant, lane)| {
            if *tenant == group.tenant {
                lane.retain(|job| !Arc::ptr_eq(&job.1, group));
            }
            !lane.is_empty()
        });
        self.len = self.lanes.iter().map(|lane| lane.1.len()).sum();
    }
}
