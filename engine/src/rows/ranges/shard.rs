//! The sets of ranges that share a lock.

use std::sync::Arc;

use hashbrown::HashTable;

use super::block::{Block, Size};
use super::retired::{Retired, SetId};
use super::set::RangeSet;
use crate::base::range::{Direction, FamilyRanges};
use crate::rows::shard::Looked;
use crate::rows::stats::Lookups;

/// The name of a set of ranges.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetName<'a> {
    pub(super) id: SetId,
    /// That of a collection; empty in the other column families.
    pub(crate) prefix: &'a [u8],
}

impl SetName<'_> {
    #[inline]
    fn names(self, set: &RangeSet) -> bool {
        set.id == self.id && set.prefix() == self.prefix
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct RangeShard {
    /// None of them is empty.
    sets: HashTable<RangeSet>,
    /// Of the current ranges.
    pub(super) size: Size,
    pub(super) retired: Retired,
    /// The bucket and the range at which the eviction looks next.
    hand: (usize, usize),
    pub(super) lookups: Lookups,
}

impl RangeShard {
    /// Bytes of memory that its ranges take, about.
    pub(super) fn weight(&self) -> usize {
        self.size.bytes + self.retired.bytes
    }

    pub(super) fn set(&self, name: SetName<'_>) -> Option<&RangeSet> {
        self.sets.find(name.id.hash, |set| name.names(set))
    }

    /// The block directly ahead of a boundary that shows the state after write `at`.
    #[inline]
    pub(super) fn ahead(
        &mut self,
        name: SetName<'_>,
        (from, direction): (&[u8], Direction),
        at: u64,
        rewards: bool,
    ) -> Option<&Arc<Block>> {
        let current = self.sets.find_mut(name.id.hash, |set| name.names(set)).and_then(|set| {
            if rewards {
                set.reward();
            }
            set.ahead(from, direction, at)
        });
        let mut retired = self.retired.as_of(name.id, at);
        current.or_else(|| retired.find(|block| block.is_ahead(from, direction)))
    }

    /// Changes a set, which may be empty before or after.
    #[inline]
    pub(super) fn edit(
        &mut self,
        name: SetName<'_>,
        edit: impl FnOnce(&mut RangeSet, &mut Retired),
    ) {
        if let Ok(mut entry) = self.sets.find_entry(name.id.hash, |set| name.names(set)) {
            self.size -= entry.get().size;
            edit(entry.get_mut(), &mut self.retired);
            self.size += entry.get().size;
            if entry.get().len() == 0 {
                entry.remove();
            }
            return;
        }
        let mut set = RangeSet::new(name.id);
        edit(&mut set, &mut self.retired);
        if set.len() > 0 {
            self.size += set.size;
            self.sets.insert_unique(name.id.hash, set, |set| set.id.hash);
        }
    }

    /// Drops every range that overlaps one of these.
    pub(super) fn forget(&mut self, ranges: &FamilyRanges) {
        self.retired = Retired::default();
        self.size = Size::default();
        self.sets.retain(|set| {
            let family = set.id.family;
            set.drop_if(|block| ranges.overlap(family, block.start(), block.end()));
            self.size += set.size;
            set.len() > 0
        });
    }

    /// Looks at up to `most` ranges, and evicts unused ones until `bytes` are freed.
    pub(super) fn evict(&mut self, most: usize, bytes: usize) -> Looked {
        let (mut rows, before) = (0, self.size.bytes);
        let buckets = self.sets.num_buckets();
        while rows < most && self.hand.0 < buckets && before - self.size.bytes < bytes {
            let (bucket, index) = self.hand;
            self.hand = (bucket + 1, 0);
            let Ok(mut entry) = self.sets.get_bucket_entry(bucket) else { continue };
            rows += 1;
            let set = entry.get_mut();
            self.size -= set.size;
            let evicted = set.evict(index);
            self.size += set.size;
            self.lookups.evicted(evicted.unwrap_or(0));
            let next = index + usize::from(evicted.is_none());
            if next < set.len() {
                self.hand = (bucket, next);
            } else if set.len() == 0 {
                entry.remove();
            }
        }
        let has_passed_all = self.hand.0 >= buckets;
        if has_passed_all {
            (self.hand, self.retired) = Default::default();
            self.sets.shrink_to(2 * self.sets.len(), |set| set.id.hash);
        }
        Looked { rows, has_passed_all }
    }
}
