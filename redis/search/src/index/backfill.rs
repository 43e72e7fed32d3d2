//! Catching up with slots in which any key may have changed.
//!
//! A backfill first checks the documents that the index has in stale slots, because their keys may
//! be gone. Then it scans the keys of those slots. Its position is stored with its writes, so it
//! goes on after a restart.

use std::ops::Range;

use neokv_encoding::search::{Kind, SIZES_PER_BLOCK, Summary};
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};

use super::{Index, sizes};
use crate::error::{Result, corrupt};
use crate::source::{Batch, Documents};

/// The keys that one scan collects, and the slots that it covers. Even an empty one costs a seek.
const KEYS_PER_SCAN: usize = 256;
const SLOTS_PER_SCAN: u16 = 256;

impl Index {
    /// Notes that any key of these hash slots may have changed.
    pub fn mark_stale(&mut self, slots: Range<u16>, batch: &Batch<'_>) {
        let new = SlotRange::new(slots.start, slots.end.min(SLOTS));
        let Some(new) = new.filter(|it| !it.is_empty()) else { return };
        let header = &mut self.header;
        // The scan of a large slot goes on, unless that is stale again or no longer the first.
        if header.stale.first().is_none_or(|first| new.start <= first.start) {
            header.resume.clear();
        }
        header.stale.push(new);
        header.stale.sort_by_key(|slots| slots.start);
        header.stale.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            kept.end = if touches { kept.end.max(next.end) } else { kept.end };
            touches
        });
        header.checked = 0;
        self.save_header(batch);
    }

    /// How many of these slots are stale. A search of them would miss changes.
    pub fn stale_slots(&self, slots: Range<u16>) -> u32 {
        let shared =
            |it: &SlotRange| it.end.min(slots.end).saturating_sub(it.start.max(slots.start));
        self.header.stale.iter().map(|it| u32::from(shared(it))).sum()
    }

    pub(super) fn is_stale(&self, slot: u16) -> bool {
        let stale = &self.header.stale;
        stale.get(stale.partition_point(|it| it.end <= slot)).is_some_and(|it| it.contains(slot))
    }

    /// Backfills until no slot is stale, or `should_pause` after a step.
    pub fn backfill(
        &mut self,
        documents: &dyn Documents,
        batch: &Batch<'_>,
        should_pause: &dyn Fn() -> bool,
    ) -> Result<()> {
        while let Some(slots) = self.header.stale.first().copied() {
            match self.ids.live.range(self.header.checked..).next() {
                Some(id) => self.check_block(id, documents, batch, should_pause)?,
                None => self.scan_keys(slots, documents, batch, should_pause)?,
            }
            self.save_header(batch);
            if should_pause() {
                break;
            }
        }
        Ok(())
    }

    /// Updates the documents of stale slots, from this ID to the end of its block.
    fn check_block(
        &mut self,
        first: u32,
        documents: &dyn Documents,
        batch: &Batch<'_>,
        should_pause: &dyn Fn() -> bool,
    ) -> Result<()> {
        let block = batch.get(&self.sizes_key(first))?.unwrap_or_default();
        self.header.checked = first.saturating_add(1);
        for (id, size) in sizes(first / SIZES_PER_BLOCK, &block).filter(|it| it.0 >= first) {
            self.header.checked = id.saturating_add(1);
            if self.is_stale(size.slot) {
                let summary = batch.get(&self.keys.of(Kind::Summary, &id.to_be_bytes()))?;
                let summary = summary.ok_or(corrupt("a document has no summary"))?;
                self.update(Summary::decode(&summary)?.key, documents, batch)?;
                if should_pause() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Updates the next keys of the first stale slots.
    fn scan_keys(
        &mut self,
        slots: SlotRange,
        documents: &dyn Documents,
        batch: &Batch<'_>,
        should_pause: &dyn Fn() -> bool,
    ) -> Result<()> {
        // Documents that are added from here on are current.
        self.header.checked = u32::MAX;
        let (mut keys, end) = (Vec::new(), slots.end.min(slots.start + SLOTS_PER_SCAN));
        let (prefixes, from) = (self.definition.prefixes(), &self.header.resume);
        documents.keys(prefixes, slots.start..end, from, &mut |key| {
            keys.push(key.to_vec());
            keys.len() < KEYS_PER_SCAN
        })?;
        for key in &keys {
            self.update(key, documents, batch)?;
            self.header.resume = [&key[..], &[0]].concat();
            self.header.stale.iter_mut().take(1).for_each(|it| it.start = slot_of(key));
            if should_pause() {
                return Ok(());
            }
        }
        if keys.len() < KEYS_PER_SCAN {
            let rest = (end < slots.end).then_some(SlotRange { start: end, ..slots });
            self.header.stale.splice(..1, rest);
            self.header.resume.clear();
        }
        Ok(())
    }
}
