//! A hierarchical navigable small world graph (Malkov and Yashunin, 2018) on rows.
//!
//! Every vector is in layer 0, and one in `M` of each layer is in the next as well. A search walks
//! greedily through the sparse layers, and then explores layer 0 around the best vectors so far.
//!
//! A removed vector leaves no tombstone. Its neighbours are linked to each other instead. Other
//! links to it lead nowhere, or to the next vector with its ID, until their list is pruned.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;

use foldhash::{HashSet, HashSetExt};
use neokv_encoding::search::VectorId;
use xxhash_rust::xxh3::xxh3_64;

use super::code::{Code, Probe};
use super::nodes::Nodes;
use crate::error::Result;

/// A vector, and its estimated distance from another.
#[derive(Clone)]
pub(crate) struct Near {
    distance: f64,
    pub(crate) id: VectorId,
    pub(crate) code: Arc<[u8]>,
}

impl Ord for Near {
    fn cmp(&self, other: &Near) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.id.cmp(&other.id))
    }
}

impl PartialOrd for Near {
    fn partial_cmp(&self, other: &Near) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Near {
    fn eq(&self, other: &Near) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Near {}

/// What a search of one layer looks for.
pub(crate) struct Goal<'a> {
    /// How many vectors it keeps.
    pub(crate) width: usize,
    /// The others are only passed through.
    pub(crate) is_allowed: &'a dyn Fn(VectorId) -> bool,
    /// It gives up, and finds nothing, after it has seen this many.
    pub(crate) max_visits: usize,
    /// Is told before each step how many it has seen, and may end the search.
    pub(crate) check: &'a dyn Fn(usize) -> Result<()>,
}

impl Goal<'_> {
    fn nearest(width: usize) -> Goal<'static> {
        Goal { width, is_allowed: &|_| true, max_visits: usize::MAX, check: &|_| Ok(()) }
    }
}

impl Nodes<'_> {
    /// The nearest vectors that the graph leads to, in order.
    pub(crate) fn search(&self, probe: &Probe, goal: &Goal<'_>) -> Result<Vec<Near>> {
        self.search_layer(probe, self.descend(probe, 0)?, 0, goal)
    }

    /// Links a vector whose code is stored.
    pub(crate) fn insert(&self, id: VectorId, probe: &Probe) -> Result<()> {
        let (top, start) = (self.top_layer(id), self.start()?);
        let mut layers = vec![Vec::new(); top + 1];
        let mut found = self.descend(probe, top)?;
        let width = self.space.ef_construction.max(self.space.degree);
        // Links to the last vector with this ID may lead here already.
        let goal = Goal { is_allowed: &|other| other != id, ..Goal::nearest(width) };
        let shared_layers = start.map_or(0, |start| self.top_layer(start) + 1);
        for (layer, links) in layers.iter_mut().enumerate().take(shared_layers).rev() {
            found = self.search_layer(probe, found, layer, &goal)?;
            *links = self.select(&found, self.space.degree);
            links.iter().try_for_each(|neighbour| self.link(*neighbour, id, layer))?;
        }
        self.set_links(id, &layers);
        if top >= shared_layers {
            self.set_start(Some(id));
        }
        Ok(())
    }

    /// Takes a vector out of the graph.
    pub(crate) fn remove(&self, id: VectorId) -> Result<()> {
        let layers = self.links(id)?;
        self.set_links(id, &[]);
        let mut successor = None;
        for (layer, neighbours) in layers.iter().enumerate() {
            let neighbours = self.with_codes(neighbours)?;
            successor = neighbours.first().map(|it| it.id).or(successor);
            self.bridge(id, &neighbours, layer)?;
        }
        if self.start()? == Some(id) {
            self.set_start(successor.map_or_else(|| self.any(), |it| Ok(Some(it)))?);
        }
        Ok(())
    }

    /// Each neighbour of a removed vector has lost a link from it, and perhaps one to it. It gets
    /// both from the nearest other neighbours that lack them.
    fn bridge(&self, removed: VectorId, neighbours: &[Near], layer: usize) -> Result<()> {
        for neighbour in neighbours {
            let others = self.sorted_from(&neighbour.code, neighbours.to_vec());
            let others =
                Vec::from_iter(others.iter().map(|it| it.id).filter(|it| *it != neighbour.id));
            let mut layers = self.links(neighbour.id)?;
            if let Some(links) = layers.get_mut(layer).filter(|links| links.contains(&removed)) {
                links.retain(|link| *link != removed);
                links.extend(others.iter().find(|other| !links.contains(other)).copied());
                self.set_links(neighbour.id, &layers);
            }
            for other in others {
                if self.links(other)?.get(layer).is_some_and(|it| !it.contains(&neighbour.id)) {
                    self.link(other, neighbour.id, layer)?;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Adds a link, and prunes the list if it is full.
    fn link(&self, from: VectorId, to: VectorId, layer: usize) -> Result<()> {
        let (mut layers, code) = (self.links(from)?, self.code(from)?);
        let (Some(links), Some(code)) = (layers.get_mut(layer), code) else { return Ok(()) };
        if links.contains(&to) {
            return Ok(());
        }
        links.push(to);
        let most = self.space.degree * if layer == 0 { 2 } else { 1 };
        if links.len() > most {
            *links = self.select(&self.sorted_from(&code, self.with_codes(links)?), most);
        }
        self.set_links(from, &layers);
        Ok(())
    }

    /// Chooses neighbours in different directions: it skips a candidate that is nearer to a chosen
    /// one than to the vector itself. The candidates are in order.
    fn select(&self, candidates: &[Near], most: usize) -> Vec<VectorId> {
        let mut chosen: Vec<(VectorId, Probe, &[u8])> = Vec::new();
        for candidate in candidates {
            let Some(code) = Code::decode(&candidate.code).filter(|_| chosen.len() < most) else {
                break;
            };
            // Copies of one vector would otherwise fill each other's lists, and form an island.
            let is_covered = |(_, probe, bytes): &(VectorId, Probe, &[u8])| {
                probe.estimate(code) < candidate.distance || **bytes == *candidate.code
            };
            if !chosen.iter().any(is_covered) {
                chosen.push((candidate.id, code.to_probe(self.space.metric), &candidate.code));
            }
        }
        chosen.into_iter().map(|it| it.0).collect()
    }

    /// Walks greedily through the layers above this one.
    fn descend(&self, probe: &Probe, layer: usize) -> Result<Vec<Near>> {
        let Some(start) = self.start()? else { return Ok(Vec::new()) };
        let mut found = Vec::from_iter(self.measure(probe, start)?);
        for layer in (layer + 1..=self.top_layer(start)).rev() {
            found = self.search_layer(probe, found, layer, &Goal::nearest(1))?;
        }
        Ok(found)
    }

    fn search_layer(
        &self,
        probe: &Probe,
        starts: Vec<Near>,
        layer: usize,
        goal: &Goal<'_>,
    ) -> Result<Vec<Near>> {
        let mut seen = HashSet::with_capacity(goal.width.min(1024) * 16);
        seen.extend(starts.iter().map(|it| it.id));
        let mut best =
            BinaryHeap::from_iter(starts.iter().filter(|it| (goal.is_allowed)(it.id)).cloned());
        let mut open = BinaryHeap::from_iter(starts.into_iter().map(Reverse));
        let is_too_far = |near: &Near, best: &BinaryHeap<Near>| {
            best.len() >= goal.width && best.peek().is_some_and(|worst| near > worst)
        };
        while let Some(Reverse(next)) = open.pop().filter(|it| !is_too_far(&it.0, &best)) {
            (goal.check)(seen.len())?;
            if seen.len() > goal.max_visits {
                return Ok(Vec::new());
            }
            for id in self.links(next.id)?.get(layer).into_iter().flatten() {
                let near = if seen.insert(*id) { self.measure(probe, *id)? } else { None };
                let Some(near) = near.filter(|near| !is_too_far(near, &best)) else { continue };
                if (goal.is_allowed)(near.id) {
                    best.push(near.clone());
                    if best.len() > goal.width {
                        best.pop();
                    }
                }
                open.push(Reverse(near));
            }
        }
        Ok(best.into_sorted_vec())
    }

    fn measure(&self, probe: &Probe, id: VectorId) -> Result<Option<Near>> {
        let near = |code: Arc<[u8]>| {
            Some(Near { distance: probe.estimate(Code::decode(&code)?), id, code })
        };
        Ok(self.code(id)?.and_then(near))
    }

    /// Those of these vectors that still exist.
    fn with_codes(&self, ids: &[VectorId]) -> Result<Vec<Near>> {
        let near =
            |id: &VectorId| Ok(self.code(*id)?.map(|code| Near { distance: 0.0, id: *id, code }));
        ids.iter().map(near).filter_map(Result::transpose).collect()
    }

    fn sorted_from(&self, origin: &[u8], mut others: Vec<Near>) -> Vec<Near> {
        let Some(origin) = Code::decode(origin) else { return Vec::new() };
        let probe = origin.to_probe(self.space.metric);
        for other in &mut others {
            other.distance = Code::decode(&other.code).map_or(f64::MAX, |it| probe.estimate(it));
        }
        others.sort_unstable();
        others
    }

    /// The highest layer of a vector. It depends only on the ID, so old links keep their layer.
    fn top_layer(&self, id: VectorId) -> usize {
        let degree = self.space.degree as u64;
        let hash = Some(xxh3_64(&id.encode()) | 1 << 63);
        std::iter::successors(hash, |it| Some(it / degree))
            .take_while(|it| it % degree == 0)
            .count()
    }
}
