//! Where a new replica goes.
//!
//! A store is refused if it has a replica of the Region already, is not up, has just fallen
//! silent, is low on space, or a new replica there has lately failed to answer the Region's leader.
//! Among the others the best one is chosen, and the first of these that makes a difference decides:
//!
//! 1. it shares the fewest labels with the other replicas;
//! 2. it has the fewest Regions;
//! 3. it has the fewest bytes;
//! 4. it has the lowest id.
//!
//! # How apart replicas are
//!
//! With the label keys `zone, rack`, two replicas in one zone are worse than any number of replicas
//! in one rack would be, and racks matter within a zone only. [`Overlap`] counts for each key how
//! many pairs agree on it and on all weightier ones:
//!
//! ```text
//!   store 1  zone=a rack=1      1 and 2 agree on the zone        overlap (1, 0)
//!   store 2  zone=a rack=2      1 and 3 agree on nothing
//!   store 3  zone=b rack=1
//! ```
//!
//! Overlaps compare from the left; less is better. Two stores without a label agree on it: nobody
//! can say that they stand apart.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::cluster::{Cluster, Counted, Region, State};

/// Free bytes that a store above the full percentage must keep to get another replica.
const AMPLE_SPACE: u64 = 4 << 30;

/// Maximum replicas of such a store. It also bounds the work of asking a store that is really full.
const FEW_REGIONS: usize = 64;

/// For each label key, how many pairs of replicas agree on it and on all before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Overlap(Vec<usize>);

/// A store for a new replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Its id.
    pub store: u64,
    /// Why it and no other, as it stands behind `store 5, `.
    pub reason: String,
}

/// No store can take a new replica: why, for each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoStore(pub BTreeMap<u64, String>);

impl fmt::Display for NoStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no store is eligible for a new replica")?;
        for (at, why) in self.0.values().enumerate() {
            write!(f, "{}{why}", if at == 0 { ": " } else { ", " })?;
        }
        Ok(())
    }
}

/// The overlap of replicas on these stores.
pub fn overlap(cluster: &Cluster, stores: &[u64]) -> Overlap {
    let mut sum = vec![0; cluster.settings.labels.len()];
    for (at, one) in stores.iter().enumerate() {
        for other in stores.iter().skip(at + 1) {
            add_agreement(cluster, *one, *other, &mut sum);
        }
    }
    Overlap(sum)
}

/// The part of the overlap that a replica on `store` has with the `others`.
pub fn overlap_with(cluster: &Cluster, store: u64, others: &[u64]) -> Overlap {
    let mut sum = vec![0; cluster.settings.labels.len()];
    for other in others {
        add_agreement(cluster, store, *other, &mut sum);
    }
    Overlap(sum)
}

/// The weightiest label in which one overlap is less than another: its place in the settings, and
/// its key.
pub fn gain<'a>(
    cluster: &'a Cluster,
    better: &Overlap,
    worse: &Overlap,
) -> Option<(usize, &'a str)> {
    let at = better.0.iter().zip(&worse.0).position(|(less, more)| less < more)?;
    cluster.settings.labels.get(at).map(|key| (at, key.as_str()))
}

fn add_agreement(cluster: &Cluster, one: u64, other: u64, sum: &mut [usize]) {
    for (key, count) in cluster.settings.labels.iter().zip(sum) {
        if label(cluster, one, key) != label(cluster, other, key) {
            return;
        }
        *count += 1;
    }
}

fn label<'a>(cluster: &'a Cluster, store: u64, key: &str) -> Option<&'a str> {
    cluster.stores.get(&store)?.labels.get(key).map(String::as_str)
}

/// Why a store cannot take a new replica of a Region, if so.
pub fn why_not(cluster: &Cluster, region: &Region, id: u64, now: Duration) -> Option<String> {
    if region.on(id).is_some() {
        return Some(format!("store {id} already has a replica"));
    }
    if cluster.state(id, now) != State::Up {
        return Some(cluster.describe(id, now));
    }
    if cluster.is_suspect(id, now) {
        return Some(format!("store {id} has missed its last heartbeats"));
    }
    if cluster.avoided.contains(&(region.id(), id)) {
        return Some(format!("the last new replica on store {id} never answered the leader"));
    }
    let store = cluster.stores.get(&id)?;
    let full = cluster.settings.full_percent;
    // In 128 bits the products cannot overflow.
    let needed = (u128::from(store.used) + u128::from(region.bytes)) * 100;
    let is_over = needed > u128::from(store.capacity) * u128::from(full);
    let free = store.capacity.saturating_sub(store.used).saturating_sub(region.bytes);
    let is_low = is_over && !is_small_beside(cluster, id, free);
    is_low.then(|| format!("store {id} would be more than {full}% full"))
}

/// Whether a store has ample space for its few replicas, whatever else fills its disk. Without this
/// exception a cluster on a well-filled laptop would never repair or move a replica.
fn is_small_beside(cluster: &Cluster, id: u64, free: u64) -> bool {
    let replicas = cluster.regions.values().filter(|region| region.on(id).is_some());
    // Compaction may need as much again as the replicas have.
    let mut sizes = replicas.map(|region| region.bytes);
    let spare = free.checked_sub(AMPLE_SPACE);
    let spare =
        spare.and_then(|spare| sizes.by_ref().take(FEW_REGIONS).try_fold(spare, u64::checked_sub));
    spare.is_some() && sizes.next().is_none()
}

/// The store for a new replica of a Region, where `leaving` is the store whose replica it replaces.
///
/// # Errors
/// No store can take one.
pub fn place(
    cluster: &Counted<'_>,
    region: &Region,
    leaving: Option<u64>,
    now: Duration,
) -> Result<Choice, NoStore> {
    let others: Vec<u64> = region.stores().filter(|store| Some(*store) != leaving).collect();
    let mut refused = BTreeMap::new();
    let mut fit = Vec::new();
    for (&id, store) in &cluster.stores {
        match why_not(cluster, region, id, now) {
            Some(why) => {
                refused.insert(id, why);
            }
            None => {
                let overlap = overlap_with(cluster, id, &others);
                fit.push(Candidate {
                    overlap,
                    regions: cluster.regions_on(id),
                    used: store.used,
                    id,
                });
            }
        }
    }
    fit.sort();
    let Some((best, rest)) = fit.split_first() else { return Err(NoStore(refused)) };
    Ok(Choice { store: best.id, reason: best.reason(cluster, rest.first(), &fit) })
}

/// A store that fits. The least one is the best: the fields are in the order in which they count.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    overlap: Overlap,
    regions: usize,
    used: u64,
    id: u64,
}

impl Candidate {
    /// What makes it better than the second best, or than those that labels excluded.
    fn reason(&self, cluster: &Cluster, second: Option<&Candidate>, fit: &[Candidate]) -> String {
        let Some(second) = second else { return "the only eligible store".to_owned() };
        if self.overlap < second.overlap {
            return self.standing(cluster, &second.overlap, fit);
        }
        let by_labels = fit.iter().find(|other| other.overlap > self.overlap);
        let standing = by_labels.map(|other| self.standing(cluster, &other.overlap, fit));
        let load = if self.regions < second.regions {
            format!("with the fewest Regions ({})", self.regions)
        } else if self.used < second.used {
            "with the least disk usage".to_owned()
        } else {
            "with the lowest id among equally ranked stores".to_owned()
        };
        standing.map_or(load.clone(), |standing| format!("{standing}, {load}"))
    }

    /// Where it stands, in terms of the first label on which it is better than `worse`.
    fn standing(&self, cluster: &Cluster, worse: &Overlap, fit: &[Candidate]) -> String {
        let Some((at, key)) = gain(cluster, &self.overlap, worse) else {
            return "with equally good label isolation".to_owned();
        };
        let Some(value) = label(cluster, self.id, key) else {
            return format!("which has no {key} label");
        };
        let alike = |id: u64| id != self.id && label(cluster, id, key) == Some(value);
        let others = cluster.stores.keys().any(|id| alike(*id));
        let rivals = fit.iter().any(|other| alike(other.id));
        match self.overlap.0.get(at) {
            _ if !others => format!("the only store with label {key}={value}"),
            _ if !rivals => format!("the only eligible store with label {key}={value}"),
            Some(0) => format!("whose label {key}={value} is not used by any other replica"),
            _ => format!("whose label {key}={value} is shared by the fewest replicas"),
        }
    }
}
