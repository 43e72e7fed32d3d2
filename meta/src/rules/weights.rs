//! How much the stores carry, for [`leaders`](super::leaders) and [`balance`](super::balance).
//!
//! Separate rules for count, size and load would undo each other's moves, and one sum of the three
//! would let a store trade size for load. So a Region's weight is a vector: a unit for itself, and
//! for its size and its load about three units each if they are average. It moves only if that
//! lowers the sum of the squares of all stores' weights, so the moves come to an end.
//!
//! | weight of | counts |
//! | --- | --- |
//! | a replica | size and writes |
//! | a leader | reads and writes |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Add;

use crate::cluster::{Cluster, Region, Usage};
use crate::words::{number, size};

/// Count, size and load.
type Weight = [i64; 3];

/// The weight of an empty, idle Region.
const UNIT: i64 = 1000;

/// Units for the size of an average Region, and for its load.
const SHARE: u128 = 3;

/// A store with less data, or fewer commands per second, has no burden worth a move: the weights
/// fade below these.
const FLOOR: [u128; 2] = [16 << 20, 5000];

/// While the average store has less than this, differences are noise, and only the count matters.
const NEGLIGIBLE: [u128; 2] = [1 << 20, 200];

/// Sizes are estimates and loads waver. This part of their weight on a store is tolerated.
const NOISE_PERCENT: i64 = 5;

/// A move must gain more than the Region's own size or load, divided by this.
const MARGIN: i64 = 8;

/// What is balanced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    Replica,
    Leader,
}

impl Duty {
    /// Size and load, as far as they count.
    fn costs(self, usage: &Usage) -> [u128; 2] {
        match self {
            Duty::Replica => [usage.size.into(), usage.writes.into()],
            Duty::Leader => [0, usage.load().into()],
        }
    }

    fn stores(self, region: &Region) -> impl Iterator<Item = u64> {
        let has_duty = move |peer: u64| self == Duty::Replica || region.leader == Some(peer);
        region.descriptor.peers.iter().filter(move |it| has_duty(it.id)).map(|it| it.store)
    }
}

/// What one store carries.
#[derive(Default)]
struct Burden<'a> {
    regions: Vec<(&'a Region, Weight)>,
    costs: [u128; 2],
    weight: Weight,
    /// Whether a Region has just split or merged, so that its weight is not known yet.
    is_uncertain: bool,
}

/// The burdens of some stores.
pub(super) struct Weights<'a> {
    duty: Duty,
    stores: BTreeMap<u64, Burden<'a>>,
    /// The difference between two stores that is tolerated, beside the weight of what would move.
    slack: Weight,
}

impl<'a> Weights<'a> {
    pub(super) fn new(cluster: &'a Cluster, duty: Duty, stores: Vec<u64>) -> Weights<'a> {
        let mut stores: BTreeMap<u64, Burden<'_>> =
            stores.into_iter().map(|id| (id, Burden::default())).collect();
        let costs = |region| duty.costs(&cluster.usage_of(region));
        let (mut count, mut sums) = (0, [0; 2]);
        for region in cluster.regions.values() {
            let many = duty.stores(region).filter(|id| stores.contains_key(id)).count() as u128;
            (count, sums) = (count + many, add(sums, costs(region).map(|cost| cost * many)));
        }
        let many = stores.len().max(1) as u128;
        // No share is above the count of all replicas times some thousands.
        let share = |cost: u128, all: u128, floor: u128| {
            let share = UNIT as u128 * SHARE * count * cost / all.max(floor * many);
            i64::try_from(share).unwrap_or(i64::MAX)
        };
        let matters = [sums[0] / many >= NEGLIGIBLE[0], sums[1] / many >= NEGLIGIBLE[1]];
        let weigh = |[size, load]: [u128; 2]| {
            let (size, load) = (size * u128::from(matters[0]), load * u128::from(matters[1]));
            [UNIT, share(size, sums[0], FLOOR[0]), share(load, sums[1], FLOOR[1])]
        };
        let is_measured = cluster.settings.reshaping.is_supported && !cluster.usage.is_empty();
        for region in cluster.regions.values() {
            let costs = costs(region);
            let is_new = region.leader.is_some() && !cluster.usage.contains_key(&region.id());
            let weight = weigh(costs);
            for store in duty.stores(region) {
                let Some(burden) = stores.get_mut(&store) else { continue };
                burden.regions.push((region, weight));
                (burden.costs, burden.weight) =
                    (add(burden.costs, costs), add(burden.weight, weight));
                burden.is_uncertain |= is_measured && is_new;
            }
        }
        let [_, size, load] = weigh(sums.map(|sum| sum / many)).map(|it| it * NOISE_PERCENT / 100);
        let tolerance = i64::from(u16::try_from(cluster.settings.tolerance).unwrap_or(u16::MAX));
        Weights { duty, stores, slack: [UNIT * (tolerance.max(1) - 1), size, load] }
    }

    /// Pairs of stores of which the first has too much of something, the most different first, and
    /// their difference beyond what is tolerated.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (u64, u64, Weight)> {
        let known = || self.stores.iter().filter(|(_, burden)| !burden.is_uncertain);
        let mut pairs = Vec::new();
        for (from, heavy) in known() {
            pairs.extend(known().filter_map(|(to, light)| {
                let difference = subtract(subtract(heavy.weight, light.weight), self.slack);
                let excess: i64 = difference.iter().map(|part| part.max(&0)).sum();
                (excess > UNIT).then_some((Reverse(excess), *from, *to, difference))
            }));
        }
        pairs.sort_unstable();
        pairs.into_iter().map(|(_, from, to, difference)| (from, to, difference))
    }

    /// The Regions of a store whose move would narrow a difference, each with a rank: the lowest
    /// narrows it most.
    pub(super) fn movable(
        &self,
        from: u64,
        difference: Weight,
    ) -> impl Iterator<Item = (&'a Region, Reverse<i64>)> {
        let regions = self.stores.get(&from).into_iter().flat_map(|burden| &burden.regions);
        regions.filter_map(move |(region, weight)| {
            // Half of what the sum of the squares would lose.
            let parts = weight.iter().zip(subtract(difference, with_margin(*weight)));
            let gain =
                parts.fold(0i64, |sum, (own, rest)| sum.saturating_add(own.saturating_mul(rest)));
            (gain > 0).then_some((*region, Reverse(gain)))
        })
    }

    /// `store 1 has 9 Regions (12 GiB, 800 writes/s) and store 4 has 0`.
    pub(super) fn compare(&self, from: u64, to: u64) -> String {
        let (verb, commands) = match self.duty {
            Duty::Replica => ("has", "writes"),
            Duty::Leader => ("leads", "commands"),
        };
        let [(many, heavy), (few, light)] = [from, to].map(|store| {
            let Some(Burden { regions, costs: [bytes, load], .. }) = self.stores.get(&store) else {
                return (0, String::new());
            };
            let bytes = (*bytes > 0).then(|| size(u64::try_from(*bytes).unwrap_or(u64::MAX)));
            let load = (*load > 0).then(|| format!("{load} {commands}/s"));
            let costs = bytes.into_iter().chain(load).reduce(|one, other| one + ", " + &other);
            (regions.len(), costs.map(|costs| format!(" ({costs})")).unwrap_or_default())
        });
        let many = number(many, "Region");
        format!("store {from} {verb} {many}{heavy} and store {to} {verb} {few}{light}")
    }
}

/// A Region's weight with more size and load than it has. Where stores differ by one Region, a move
/// only turns the difference around, and noise must not make that look like a gain.
fn with_margin([count, size, load]: Weight) -> Weight {
    [count, size.saturating_add(size / MARGIN), load.saturating_add(load / MARGIN)]
}

fn add<T: Copy + Add<Output = T>, const N: usize>(mut sum: [T; N], more: [T; N]) -> [T; N] {
    sum.iter_mut().zip(more).for_each(|(sum, more)| *sum = *sum + more);
    sum
}

fn subtract(from: Weight, part: Weight) -> Weight {
    add(from, part.map(|part| -part))
}
