//! The Regions of a cluster as they split, merge, move and hibernate.

use std::cell::Cell;
use std::cell::RefCell;
use std::io;
use std::time::{Duration, Instant};

use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SLOTS;
use neokv_meta::api::DescribeReply;

use super::Cluster;

/// The descriptors in a description, in the order of their slots.
pub fn descriptors(described: &DescribeReply) -> io::Result<Vec<Descriptor>> {
    let decoded = described.regions.iter().map(|region| Descriptor::decode(&region.descriptor));
    let mut all = decoded.collect::<Result<Vec<_>, _>>().map_err(io::Error::other)?;
    all.sort_by_key(|region| region.slots.start);
    Ok(all)
}

/// Whether these Regions, in order, serve every slot exactly once.
fn is_partition(regions: &[Descriptor]) -> bool {
    let follows = |next: u16, region: &Descriptor| {
        let is_next = region.slots.start == next && region.state == RegionState::Normal;
        is_next.then_some(region.slots.end)
    };
    regions.iter().try_fold(0, follows) == Some(SLOTS)
}

impl Cluster {
    /// The descriptors that the meta servers have, in the order of their slots.
    pub fn descriptors(&self) -> io::Result<Vec<Descriptor>> {
        descriptors(&self.meta.describe()?)
    }

    /// Waits until every slot has exactly one Region, and every store that runs has exactly as many
    /// replicas as these Regions give it.
    pub fn wait_until_slots_are_owned_once(&self) -> io::Result<()> {
        self.wait_until("every slot is owned once", || Ok(is_partition(&self.descriptors()?)))?;
        self.running().into_iter().try_for_each(|store| {
            let id = self.id(store)?;
            self.wait_until(&format!("store {id} has no other replicas than its own"), || {
                let regions = self.descriptors()?;
                let own = regions.iter().filter(|it| it.peers.iter().any(|peer| peer.store == id));
                Ok(self.says(store, "INFO everything", &format!("raft_regions:{}\r", own.count())))
            })
        })
    }

    /// Waits until the cluster has so many Regions, and no operator runs.
    pub fn wait_for_regions(&self, count: usize) -> io::Result<()> {
        self.wait_until(&format!("there are {count} Regions"), || {
            let described = self.meta.describe()?;
            Ok(described.regions.len() == count && described.operators.is_empty())
        })
    }

    /// Waits until every Region hibernates, but for one in a hundred: consistency checks wake them
    /// in turn.
    pub fn wait_until_hibernating(&self) -> io::Result<()> {
        self.wait_until("every Region hibernates", || {
            let regions = self.meta.describe()?.regions;
            Ok(regions.iter().filter(|region| !region.is_hibernating).count()
                <= regions.len() / 100)
        })
    }

    /// Waits until no operator has run, and no Region or leader has changed, for so long.
    pub fn wait_until_at_rest(&self, quiet: Duration) -> io::Result<()> {
        let (last, since) = (RefCell::new(Vec::new()), Cell::new(Instant::now()));
        self.wait_until("the cluster is at rest", || {
            let described = self.meta.describe()?;
            let now: Vec<_> =
                described.regions.into_iter().map(|it| (it.descriptor, it.leader)).collect();
            let is_led = now.iter().all(|(_, leader)| *leader != 0);
            if !described.operators.is_empty() || !is_led || *last.borrow() != now {
                last.replace(now);
                since.set(Instant::now());
            }
            Ok(since.get().elapsed() >= quiet)
        })
    }
}
