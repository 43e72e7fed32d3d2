//! The automatic split size: the number of Regions follows the stores, not the bytes.
//!
//! Requests share a Raft entry only within a Region, so every further busy Region slows writes
//! down. One Region per store is enough to spread leaders and data. A store's *share* is the size
//! or the load of all Regions, divided by the number of stores.
//!
//! | | a Region splits above | neighbours merge up to |
//! | --- | --- | --- |
//! | size, with fewer Regions than stores | 1 share | 2/3 of that |
//! | size otherwise | 2.5 shares | 2/3 of that |
//! | apply thread | 80% | 40% |
//! | the leader's CPU | 60% | 40%, or else: |
//! | load, with at least one Region per store | 1.5 shares | 1 share |
//!
//! A merge is judged by the cluster that it would leave, so the gap between the columns keeps a
//! split from undoing it. None of this applies if a split size is set.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::{Cluster, Region, Reshaping, State};
use crate::operator::BYTES_PER_SECOND;

/// The least automatic split size. Smaller Regions are not worth the entries that they add.
pub const MIN_SIZE: u64 = 1 << 30;

/// The longest time that a snapshot should take. Meanwhile the Region may lack a replica, and its
/// leader retains the log. This is the default of `--raft-log-retention`, so a snapshot needs no
/// more disk space for logs than an absent store does.
const SNAPSHOT_SECONDS: u64 = 15 * 60;

/// The greatest automatic split size: 14 GiB, at 25% of the default `--snapshot-io-limit`.
pub const MAX_SIZE: u64 = SNAPSHOT_SECONDS * BYTES_PER_SECOND;

/// The size above which every Region splits, whatever the others hold.
pub fn max_size(wanted: Reshaping) -> u64 {
    if wanted.split_size == 0 { MAX_SIZE } else { wanted.split_size }
}

/// What each store would carry if all carried the same.
pub(super) struct Shares<'a> {
    cluster: &'a Cluster,
    stores: usize,
    size: u64,
    load: u64,
    /// Commands per second by the store that leads.
    led: BTreeMap<u64, u64>,
    /// Whether all Regions are measured. Otherwise the shares are too small, which only delays a
    /// merge, but would cause needless splits.
    is_complete: bool,
}

impl<'a> Shares<'a> {
    /// The shares of a cluster, or `None` if its split size is fixed.
    pub(super) fn new(cluster: &'a Cluster, now: Duration) -> Option<Shares<'a>> {
        if cluster.settings.reshaping.split_size != 0 {
            return None;
        }
        // A restart must not change the number of Regions.
        let stays = |id: &&u64| matches!(cluster.state(**id, now), State::Up | State::Disconnected);
        let stores = cluster.stores.keys().filter(stays).count().max(1);
        let (mut size, mut load, mut led) = (0u64, 0u64, BTreeMap::<u64, u64>::new());
        for region in cluster.regions.values() {
            let usage = cluster.usage_of(region);
            (size, load) = (size.saturating_add(usage.size), load.saturating_add(usage.load()));
            if let Some(store) = region.leader_store() {
                let sum = led.entry(store).or_default();
                *sum = sum.saturating_add(usage.load());
            }
        }
        let (size, load) = (size / stores as u64, load / stores as u64);
        let is_complete = cluster.regions.keys().all(|id| cluster.usage.contains_key(id));
        Some(Shares { cluster, stores, size, load, led, is_complete })
    }

    /// The split size if the cluster had this many Regions.
    fn split_size(&self, regions: usize) -> u64 {
        let size = if regions < self.stores { self.size } else { self.size.saturating_mul(5) / 2 };
        size.clamp(MIN_SIZE, MAX_SIZE)
    }

    /// The Regions that are due to split for their share of the data, each with the split size.
    pub(super) fn oversized(&self) -> BTreeMap<u64, u64> {
        let cluster = self.cluster;
        let limit = self.split_size(cluster.regions.len());
        let size = |region: &Region| cluster.usage_of(region).size;
        let mut large: Vec<&Region> = cluster.regions.values().collect();
        large.retain(|it| self.is_complete && size(it) > limit && it.descriptor.slots.len() > 1);
        if cluster.regions.len() < self.stores {
            // Only as many as are missing. One with an operator may be splitting already.
            large.sort_by_key(|it| (!cluster.busy.contains(&it.id()), Reverse(size(it))));
            large.truncate(self.stores - cluster.regions.len());
        }
        large.into_iter().map(|region| (region.id(), limit)).collect()
    }

    /// Whether two neighbours of this combined size are small enough to merge.
    pub(super) fn fits_size(&self, left: &Region, right: &Region, size: u64) -> bool {
        let regions = self.cluster.regions.len();
        // Up to two leaders per store cost less than copying a large Region.
        let is_cheap = size <= MIN_SIZE || right.stores().all(|store| left.on(store).is_some());
        size <= self.split_size(regions.saturating_sub(1)) / 3 * 2
            && (is_cheap || regions > 2 * self.stores)
    }

    /// Whether a merged Region with this load leaves every store a Region and its share to lead.
    pub(super) fn fits_load(&self, load: u64) -> bool {
        self.cluster.regions.len() > self.stores && load <= self.load
    }

    /// Whether a Region with this load is safe from [`Shares::fits_load`] once it has split.
    pub(super) fn exceeds_load(&self, load: u64) -> bool {
        self.cluster.regions.len() < self.stores
            || (self.is_complete && load > self.load.saturating_mul(3) / 2)
    }

    /// How busy the leader of `left` would be with the load of `right`, in percent.
    pub(super) fn busy_after_merge(&self, left: &Region, right: &Region) -> Option<u64> {
        let (to, from) = (left.leader_store()?, right.leader_store()?);
        let busy = |store: u64| self.cluster.cpu.get(&store).map(|cpu| cpu.busy);
        let load = if from == to { 0 } else { self.cluster.usage_of(right).load() };
        let moved = busy(from)?.saturating_mul(load).checked_div(*self.led.get(&from)?);
        Some(busy(to)?.saturating_add(moved.unwrap_or(0)))
    }
}
