//! Brings a few rows into the processor's caches together, before a client's reads look them up.
//!
//! A look-up waits for memory four times in a row: for the index's control bytes, its place, the
//! row, and the row's bytes. Here each step is made for all rows before the next, so that their
//! waits overlap. Taking a lock would end the overlap, so all shards are locked first.

use std::hint::black_box;

use neokv_encoding::family::Family;
use parking_lot::MutexGuard;

use super::RowTable;
use super::group::GroupOf;
use super::shard::{SHARDS, Shard, Shards, short, wide};

/// Rows whose waits overlap. A processor follows about this many at once.
const GROUP: usize = 16;

/// Fewer bytes of rows stay in the processor's caches anyway.
const MIN_BYTES: usize = 32 << 20;

impl Shards {
    /// A shard, unless it is locked.
    fn try_lock(&self, number: u32) -> Option<MutexGuard<'_, Shard>> {
        self.shards.get(number as usize)?.try_lock()
    }
}

impl RowTable {
    /// Whether the table is so large that look-ups wait for memory.
    #[inline]
    pub(crate) fn prefetch_pays(&self) -> bool {
        self.shards.held() >= MIN_BYTES
    }

    /// Reads what look-ups of these rows will read. It counts neither as a look-up nor as a use.
    pub(crate) fn prefetch(&self, family: Family, keys: &[&[u8]]) {
        // A single row has nothing to overlap with.
        for group in keys.chunks(GROUP).filter(|group| group.len() > 1) {
            self.prefetch_group(family, group);
        }
    }

    fn prefetch_group(&self, family: Family, keys: &[&[u8]]) {
        let number = |key: &[u8]| self.shards.number(family, GroupOf::of(family, key));
        let mut locked: [Option<MutexGuard<'_, Shard>>; SHARDS as usize] = [const { None }; _];
        for key in keys {
            if let Some(guard @ None) = locked.get_mut(number(key) as usize) {
                // Waiting for one lock while others are held could deadlock.
                *guard = self.shards.try_lock(number(key));
            }
        }
        let mut probes: [Option<(&Shard, u64)>; GROUP] = [None; GROUP];
        for (probe, key) in probes.iter_mut().zip(keys) {
            let shard = locked.get(number(key) as usize).and_then(Option::as_deref);
            *probe = shard.map(|shard| (shard, wide(short(self.shards.hash(family, key)))));
        }
        for (shard, hash) in probes.iter().flatten() {
            black_box(shard.index.iter_hash(*hash));
        }
        let places = probes.map(|probe| {
            let (shard, hash) = probe?;
            Some((shard, *shard.index.iter_hash(hash).next()?))
        });
        let rows = black_box(places).map(|place| place.and_then(|(shard, at)| shard.rows.get(at)));
        let read = black_box(rows).into_iter().flatten().map(|row| row.touch());
        black_box(read.fold(0, u64::wrapping_add));
    }
}
