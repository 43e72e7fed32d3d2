//! The blocks that one command has read last. Each of its items asks every sub-filter, and the
//! small ones have only a few blocks.
//!
//! The cache is direct-mapped: a block has one slot, and replaces what is there. A hit counts as
//! less work than a row, so a change to the size or the hash needs a format level.

use neokv_encoding::bloom::{Block, BlockId};
use xxhash_rust::xxh3::xxh3_64;

/// Fewer reads do not pay for the allocation.
const MIN_READS: usize = 64;

/// These take about 4 MiB.
const MAX_SLOTS: usize = 1 << 14;

/// Blocks by their IDs. One that has no row is `None`. The default keeps nothing.
#[derive(Default)]
pub(super) struct BlockCache {
    /// Their number is 0 or a power of two.
    slots: Vec<Option<(BlockId, Option<Block>)>>,
}

impl BlockCache {
    /// A cache for a command that asks for this many blocks.
    pub(super) fn for_reads(reads: usize) -> BlockCache {
        let count = if reads < MIN_READS { 0 } else { reads.min(MAX_SLOTS).next_power_of_two() };
        BlockCache { slots: vec![None; count] }
    }

    pub(super) fn get(&self, id: BlockId) -> Option<&Option<Block>> {
        let (cached, block) = self.slots.get(self.slot_of(id)?)?.as_ref()?;
        (*cached == id).then_some(block)
    }

    pub(super) fn insert(&mut self, id: BlockId, block: Option<Block>) {
        if let Some(slot) = self.slot_of(id).and_then(|at| self.slots.get_mut(at)) {
            *slot = Some((id, block));
        }
    }

    fn slot_of(&self, id: BlockId) -> Option<usize> {
        let mask = self.slots.len().checked_sub(1)? as u64;
        usize::try_from(xxh3_64(&id.encode()) & mask).ok()
    }
}
