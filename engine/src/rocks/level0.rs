//! The shape of level 0 in column family `metadata`, which follows the size of the store.
//!
//! Slots are hashes, so a file of write-behind spans all keys, and compacting level 0 rewrites the
//! whole next level. A large store therefore lets level 0 grow twice as deep, which halves those
//! rewrites. It also cuts each file into **partitions** of slots, which are compacted one by one:
//!
//! ```text
//! slot   0        4096     8192     12288
//! newer  ──────── ──────── ──────── ────────
//!        ────────          ──────── ────────     9 files, depth 3
//! older                    ──────── ────────
//! ```
//!
//! What a look-up pays for is the **depth**: the most files in one partition. RocksDB only counts
//! files, and a memtable flush or a single hash tag gives one file in place of four. So the engine
//! measures the depth, and sets RocksDB's trigger accordingly.
//!
//! RocksDB compacts the oldest file and all that overlap it. So a file that is not cut joins the
//! partitions for one compaction, which is then as large as without them.

use neokv_encoding::slot::SLOTS;

/// Partitions of a large store. Each costs a file and its sync in every write-behind.
pub(crate) const PARTITIONS: u16 = 4;

/// The depth at which a small store compacts. With more, old versions would outweigh its data.
pub(crate) const SMALL_DEPTH: u8 = 16;

/// The partition of a row.
pub(crate) fn partition(key: &[u8]) -> u16 {
    // The high byte of the slot decides, so keys of any length stay in order.
    let slot = key.first().map_or(0, |high| u16::from(*high) << 8);
    slot.min(SLOTS - 1) / (SLOTS / PARTITIONS)
}

/// The depth of the files with these first and last keys.
pub(crate) fn depth<'a>(files: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> u64 {
    let spans = Vec::from_iter(files.map(|(first, last)| partition(first)..=partition(last)));
    let files_in = |partition| spans.iter().filter(|span| span.contains(&partition)).count();
    (0..PARTITIONS).map(files_in).fold(0, usize::max) as u64
}

/// Level 0 as it was last measured.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Level0 {
    /// RocksDB's number for the set of files that was measured.
    pub(crate) version: u64,
    pub(crate) is_large: bool,
    pub(crate) files: u64,
    pub(crate) depth: u64,
}

impl Level0 {
    /// The depth at which it is compacted.
    pub(crate) fn max_depth(&self) -> u64 {
        u64::from(SMALL_DEPTH) * if self.is_large { 2 } else { 1 }
    }

    /// The number of files at which RocksDB should compact it.
    pub(crate) fn trigger(&self) -> u64 {
        if !self.is_large {
            self.max_depth()
        } else if self.depth < self.max_depth() {
            // A constant, because each change of an option writes a file.
            self.max_depth() * u64::from(PARTITIONS)
        } else {
            // RocksDB's urgency, files over trigger, is then the depth over its maximum.
            self.files * self.max_depth() / self.depth
        }
    }
}
