//! The documents whose vectors are nearest, or within a radius.
//!
//! A scan of the codes, or the graph, yields candidates with bounds on their distances. Original
//! vectors are read in the order of the lower bounds, until no candidate can be nearer.
//!
//! The distance of a document with several vectors is that of its nearest. If the index lacks some
//! of them, the document is always a candidate.

use std::cell::RefCell;

use bytes::Bytes;
use neokv_encoding::search::Kind;
use roaring::RoaringBitmap;

use super::Run;
use crate::definition::{Field, Type};
use crate::error::{Error, Result, corrupt, shown};
use crate::keys::{blocks_of, each_numbered, entry};
use crate::memory::Measured;
use crate::part::Hit;
use crate::query::{Nearest, Target};
use crate::source::{Batch, Document};
use crate::vector::Space;
use crate::vector::code::{Bounds, Code, Probe};
use crate::vector::graph::{Goal, Near};

/// Up to this many vectors are scanned, and so found exactly, even if there is a graph.
const MAX_ALWAYS_SCANNED: u64 = 4096;

/// The least number of vectors that a search of the graph keeps. With 10, which clients send as
/// their default, recall would be poor.
const MIN_WIDTH: usize = 100;

/// For each vector that it keeps, a search of the graph takes as long as a scan of this many.
const SCANNED_PER_KEPT: u64 = 20;

/// What a search of the graph keeps for each vector that it has seen, besides the code.
const VISIT_BYTES: usize = 64;

/// It counts the memory of this many at a time.
const VISITS_PER_COUNT: usize = 256;

impl Run<'_> {
    /// The nearest of these documents, in order.
    pub(super) fn nearest(&self, nearest: &Nearest, ids: &RoaringBitmap) -> Result<Vec<Hit>> {
        let Nearest { target, count, .. } = nearest;
        let ids = self.unexpired(target.field, ids);
        let mut candidates = self.by_graph(nearest, &ids)?;
        if candidates.len() < *count {
            candidates = self.by_scan(target, *count, &ids)?;
        }
        let oversized = self.oversized_in(&[target.field], &ids);
        candidates.retain(|(id, _)| !oversized.contains(*id));
        let unbounded = Bounds { low: f64::NEG_INFINITY, high: f64::INFINITY };
        candidates.extend(oversized.iter().map(|id| (id, unbounded)));
        candidates.sort_unstable_by(|left, right| left.1.low.total_cmp(&right.1.low));
        let mut hits: Vec<Hit> = Vec::new();
        for (id, bounds) in candidates {
            if hits.len() == *count && hits.last().is_none_or(|last| last.distance < bounds.low) {
                break;
            }
            let key = self.key(id)?;
            let Some(distance) = self.exact_distance(target, &key)? else { continue };
            let at = hits.partition_point(|it| (it.distance, &it.key) < (distance, &key));
            hits.insert(at, Hit { key, distance, id, ..Hit::default() });
            hits.truncate(*count);
        }
        Ok(hits)
    }

    /// Whether a search without a filter would use a graph.
    pub(super) fn has_many_vectors(&self) -> bool {
        let further = self.index.header.further_vectors.values().copied().max().unwrap_or(0);
        self.share_of(further, &self.universe) > MAX_ALWAYS_SCANNED
    }

    /// About how many vectors these documents have, if all have this many besides their first.
    fn share_of(&self, further: u64, ids: &RoaringBitmap) -> u64 {
        ids.len().saturating_add(further.saturating_mul(ids.len()) / self.index.documents().max(1))
    }

    /// Candidates from the graph. None if a scan is cheaper, or the filter leads the search astray.
    fn by_graph(&self, nearest: &Nearest, ids: &RoaringBitmap) -> Result<Vec<(u32, Bounds)>> {
        let (field, space) = self.vector_field(&nearest.target)?;
        let further = self.index.further_vectors(field.number);
        let kept = self.share_of(further, ids);
        let all = self.share_of(further, &self.index.ids.live);
        // A document's vectors are often near each other, and may all come before the next one's.
        // The search has room for those of twice as many documents as it must find.
        let room = further.saturating_mul(2 * nearest.count as u64) / self.index.documents().max(1);
        let width = nearest.width.unwrap_or(space.ef_runtime).max(nearest.count).max(MIN_WIDTH);
        let width = width.saturating_add(usize::try_from(room).unwrap_or(usize::MAX));
        // A filter that keeps one in n vectors makes the search visit n times as many.
        let cost =
            (width as u64).saturating_mul(SCANNED_PER_KEPT).saturating_mul(all) / kept.max(1);
        if !space.has_graph || nearest.is_exact || kept <= MAX_ALWAYS_SCANNED.max(cost) {
            return Ok(Vec::new());
        }
        let max_visits = usize::try_from(kept.min(cost.saturating_mul(8))).unwrap_or(usize::MAX);
        let held = RefCell::new(self.scope.memory.empty());
        let check = |seen: usize| {
            let bytes = VISIT_BYTES + space.code_bytes();
            held.borrow_mut().grow_to(seen.next_multiple_of(VISITS_PER_COUNT) * bytes)?;
            self.spend(8)
        };
        let goal =
            Goal { width, is_allowed: &|id| ids.contains(id.document), max_visits, check: &check };
        let (batch, probe) = (Batch::new(self.rows), space.probe(&nearest.target.vector));
        let found = self.index.nodes(field.number, space, &batch).search(&probe, &goal)?;
        let candidate = |it: &Near| Some((it.id.document, probe.bounds(Code::decode(&it.code)?)));
        let mut candidates = Vec::from_iter(found.iter().filter_map(candidate));
        merge_by_document(&mut candidates);
        Ok(candidates)
    }

    /// All documents that may be among the nearest.
    fn by_scan(
        &self,
        target: &Target,
        count: usize,
        ids: &RoaringBitmap,
    ) -> Result<Vec<(u32, Bounds)>> {
        let Some(last) = count.checked_sub(1) else { return Ok(Vec::new()) };
        // At least `count` documents are within this distance.
        let (mut radius, mut candidates, mut room) = (f64::INFINITY, Vec::new(), 2 * count + 64);
        let mut held = self.scope.memory.empty();
        self.each_bounds(target, ids, |id, bounds| {
            if bounds.low > radius {
                return Ok(());
            }
            // If many vectors are about equally near, all of them are candidates.
            held.push(&mut candidates, (id, bounds))?;
            if candidates.len() < room {
                return Ok(());
            }
            merge_by_document(&mut candidates);
            if candidates.len() >= count {
                let by_high = |left: &(u32, Bounds), right: &(u32, Bounds)| {
                    left.1.high.total_cmp(&right.1.high)
                };
                radius = candidates.select_nth_unstable_by(last, by_high).1.1.high;
                candidates.retain(|it| it.1.low <= radius);
            }
            room = room.max(2 * candidates.len());
            Ok(())
        })?;
        merge_by_document(&mut candidates);
        Ok(candidates)
    }

    pub(super) fn within_radius(
        &self,
        target: &Target,
        radius: f64,
        ids: &RoaringBitmap,
    ) -> Result<RoaringBitmap> {
        let mut inside = RoaringBitmap::new();
        let mut unsure = self.oversized_in(&[target.field], ids);
        self.each_bounds(target, &self.unexpired(target.field, ids), |id, bounds| {
            if bounds.high <= radius {
                inside.insert(id);
            } else if bounds.low <= radius {
                unsure.insert(id);
            }
            Ok(())
        })?;
        self.each_summary(&(unsure - &inside), &mut |id, summary| {
            inside.extend(
                self.exact_distance(target, summary.key)?.filter(|it| *it <= radius).and(Some(id)),
            );
            Ok(())
        })?;
        Ok(inside)
    }

    /// Visits bounds on the distances of these documents. One with several vectors comes several
    /// times, and its nearest vector is in one of the visits.
    fn each_bounds(
        &self,
        target: &Target,
        ids: &RoaringBitmap,
        mut visit: impl FnMut(u32, Bounds) -> Result<()>,
    ) -> Result<()> {
        let (field, space) = self.vector_field(target)?;
        let (probe, per_block) = (space.probe(&target.vector), space.codes_per_block());
        let prefix = self.index.keys.of_entry(&entry(Kind::Codes, field.number, &[]), &[]);
        let mut wanted = ids.iter().peekable();
        each_numbered(self.rows, &prefix, &blocks_of(ids, per_block), &mut |number, block| {
            let first = number.saturating_mul(per_block);
            while let Some(id) = wanted.next_if(|id| *id < first.saturating_add(per_block)) {
                // An earlier ID is of a block that has no row.
                let start = id.checked_sub(first).map(|at| at as usize * space.code_bytes());
                let bytes = start.and_then(|start| block.get(start..start + space.code_bytes()));
                if let Some(code) = bytes.and_then(Code::decode) {
                    visit(id, probe.bounds(code))?;
                }
            }
            self.spend(4)
        })?;
        if self.index.further_vectors(field.number) == 0 {
            return Ok(());
        }
        self.each_further_bounds(target, &probe, ids, visit)
    }

    /// Visits the bounds of each block of further vectors.
    fn each_further_bounds(
        &self,
        target: &Target,
        probe: &Probe,
        ids: &RoaringBitmap,
        mut visit: impl FnMut(u32, Bounds) -> Result<()>,
    ) -> Result<()> {
        let (field, space) = self.vector_field(target)?;
        let mut left = ids.clone();
        let mut number = 0;
        while !left.is_empty() {
            let prefix = self.index.keys.of_field(Kind::FurtherCodes, field.number, number);
            each_numbered(self.rows, &prefix, &std::mem::take(&mut left), &mut |id, block| {
                let codes = block.chunks(space.code_bytes());
                // Only a full block may be followed by another.
                if codes.len() == space.codes_per_block() as usize {
                    left.insert(id);
                }
                let bounds = codes.filter_map(Code::decode).map(|code| probe.bounds(code));
                if let Some(nearest) = bounds.reduce(Bounds::nearer) {
                    visit(id, nearest)?;
                }
                self.spend(4)
            })?;
            number += 1;
        }
        Ok(())
    }

    /// The distance of a key's nearest original vector, if it has any.
    pub(super) fn exact_distance(&self, target: &Target, key: &[u8]) -> Result<Option<f64>> {
        let (field, _) = self.vector_field(target)?;
        let document = self.document(key, Some(&[&field.path]));
        document.and_then(|it| self.distance_in(target, &it)).map_err(|error| match error {
            // The indexer may not have read an oversized field.
            Error::Invalid(why) if !self.oversized.is_empty() => {
                Error::Invalid(format!("{why}, in the key {}", shown(key)))
            }
            other => other,
        })
    }

    pub(super) fn distance_in(&self, target: &Target, document: &Document) -> Result<Option<f64>> {
        let (field, space) = self.vector_field(target)?;
        let mut nearest = None;
        for vector in self.index.definition.vectors(field, space, document) {
            let distance = space.distance(&target.vector, &vector?);
            nearest = Some(nearest.map_or(distance, |other| distance.min(other)));
            self.spend(1)?;
        }
        Ok(nearest)
    }

    pub(super) fn vector_field(&self, target: &Target) -> Result<(&Field, &Space)> {
        match self.index.definition.numbered(target.field)? {
            field @ Field { kind: Type::Vector(space), .. } => Ok((field, space)),
            _ => Err(corrupt("the query is for another index")),
        }
    }

    pub(super) fn key(&self, id: u32) -> Result<Bytes> {
        let mut key = Bytes::new();
        self.each_summary(&RoaringBitmap::from_iter([id]), &mut |_, summary| {
            key = Bytes::copy_from_slice(summary.key);
            Ok(())
        })?;
        Ok(key)
    }
}

impl Measured for (u32, Bounds) {
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// Leaves one candidate for each document.
fn merge_by_document(candidates: &mut Vec<(u32, Bounds)>) {
    candidates.sort_unstable_by_key(|(id, _)| *id);
    candidates.dedup_by(|(id, bounds), (kept_id, kept)| {
        if id == kept_id {
            *kept = kept.nearer(*bounds);
        }
        id == kept_id
    });
}
