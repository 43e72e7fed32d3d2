//! Blocks as they were before a write, for the reads that do not see that write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::family::Family;

use super::block::Block;
use crate::base::range::Direction;
use crate::rows::needed::Needed;

/// Maximum retired blocks of one shard. Every write to the shard's ranges looks at all of them.
const MAX_RETIRED: usize = 32;

/// The number of a write whose batch has not ended. It is after all others.
pub(super) const PENDING: u64 = u64::MAX;

/// A write, whose number may not be known yet.
#[derive(Clone, Debug)]
pub(super) enum Stamp {
    At(u64),
    /// One store at the end of the batch stamps all blocks that it has written.
    Batch(Arc<AtomicU64>),
}

impl Stamp {
    #[inline]
    pub(super) fn number(&self) -> u64 {
        match self {
            Stamp::At(number) => *number,
            Stamp::Batch(number) => number.load(Ordering::Acquire),
        }
    }

    /// Whether both are the same write.
    pub(super) fn is(&self, other: &Stamp) -> bool {
        match (self, other) {
            (Stamp::Batch(one), Stamp::Batch(other)) => Arc::ptr_eq(one, other),
            (Stamp::At(one), Stamp::At(other)) => one == other,
            _ => false,
        }
    }
}

/// Tells sets of ranges apart, if their keys do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SetId {
    /// Of the column family and the prefix.
    pub(super) hash: u64,
    pub(super) family: Family,
}

/// A block that shows the states from one write to before another.
#[derive(Debug)]
struct Old {
    set: SetId,
    block: Arc<Block>,
    since: u64,
    until: Stamp,
}

/// The retired blocks of one shard.
#[derive(Debug, Default)]
pub(super) struct Retired {
    blocks: Vec<Old>,
    /// Bytes of memory that they take, about.
    pub(super) bytes: usize,
}

impl Retired {
    /// Adds a block. If there are too many, drops the one that is cheapest to find again.
    pub(super) fn push(&mut self, set: SetId, block: Arc<Block>, since: u64, until: Stamp) {
        self.bytes += block.weight();
        self.blocks.push(Old { set, block, since, until });
        if self.blocks.len() > MAX_RETIRED {
            let costs = self.blocks.iter().map(|old| old.block.tombstones);
            let cheapest = costs.zip(0..).min().map_or(0, |(_, index)| index);
            self.bytes -= self.blocks.remove(cheapest).block.weight();
        }
    }

    /// Adds a block that is known to show one state only.
    pub(super) fn push_state(&mut self, set: SetId, mut block: Arc<Block>, at: u64) {
        // A search finds a long run of tombstones in many pieces.
        self.remove(|old| {
            let is_alike = (old.set, old.since, old.until.number()) == (set, at, at + 1)
                && old.block.prefix() == block.prefix();
            let joined =
                is_alike.then(|| old.block.join(&block).or_else(|| block.join(&old.block)));
            joined.flatten().map(|joined| block = Arc::new(joined)).is_some()
        });
        self.push(set, block, at, Stamp::At(at + 1));
    }

    /// The blocks of a set that show the state after a write.
    pub(super) fn as_of(&self, set: SetId, at: u64) -> impl Iterator<Item = &Arc<Block>> {
        let shows =
            move |old: &&Old| old.set == set && (old.since..old.until.number()).contains(&at);
        self.blocks.iter().filter(shows).map(|old| &old.block)
    }

    /// Drops the blocks that a write of this key may outdate: their own batch may end later.
    pub(super) fn overtake(&mut self, set: SetId, key: &[u8], writer: Option<&Stamp>) {
        self.remove(|old| {
            old.set == set
                && !writer.is_some_and(|writer| writer.is(&old.until))
                && old.until.number() == PENDING
                && old.block.is_ahead(key, Direction::Forward)
        });
    }

    /// Drops the blocks that no read can use.
    pub(super) fn trim(&mut self, needed: &Needed) {
        self.remove(|old| !needed.between(old.since, old.until.number()));
    }

    fn remove(&mut self, mut goes: impl FnMut(&Old) -> bool) {
        for old in self.blocks.extract_if(.., |old| goes(old)) {
            self.bytes -= old.block.weight();
        }
    }
}
