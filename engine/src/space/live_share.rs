//! Estimating how much of a column family's files is dead.
//!
//! RocksDB counts tombstones, but not the bytes that they hide. So this scans a few **windows** of
//! keys, spread evenly over the bytes of the files, and compares the rows that it finds with the
//! space that each window takes.

use neokv_encoding::family::Family;
use rocksdb::{ReadOptions, properties};

use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::engine::Engine;
use crate::engine::orphans;
use crate::rocks::families::{self, CollectionRow};

const WINDOWS: u64 = 32;

/// Bytes in files that a window covers: many blocks, because sizes are rounded to those.
const WINDOW_BYTES: u64 = 128 << 10;

/// A window that cannot be made smaller than this is left out.
const MAX_WINDOW_BYTES: u64 = 64 * WINDOW_BYTES;

/// The longest key that bounds a window, in bits.
const MAX_KEY_BITS: usize = 128 * 8;

/// What RocksDB adds to each key: its sequence number and its kind.
const KEY_TRAILER: usize = 8;

impl Engine {
    /// About which share of a family's rows a compaction would drop, by their bytes before
    /// compression. Reads about 4 MiB.
    pub(crate) fn dead_share(&self, family: Family) -> Result<f64> {
        let total = self.range_bytes(family, &KeyRange::all())?;
        let stride = (total / WINDOWS).max(WINDOW_BYTES);
        let (mut stored, mut live) = (0, 0);
        for offset in (0..total / stride).map(|number| number * stride) {
            let start = self.key_after(family, offset, total)?;
            let end = self.key_after(family, offset + WINDOW_BYTES, total)?;
            // An empty start lies beyond all keys.
            let window = KeyRange::new(start, end);
            if window.start.is_empty() || window.is_empty() {
                continue;
            }
            let bytes = self.range_bytes(family, &window)?;
            if bytes <= MAX_WINDOW_BYTES {
                stored += bytes;
                live += self.live_bytes(family, window)?;
            }
        }
        let [keys, values] = self.table_sums(family, ["raw key size", "raw value size"]);
        if stored < WINDOW_BYTES || keys == 0 {
            return Ok(0.0);
        }
        let all_live = live as f64 / stored as f64 * total as f64;
        Ok((1.0 - all_live / (keys + values) as f64).max(0.0))
    }

    /// The share of tombstones among the entries of a family's files.
    pub(crate) fn tombstone_share(&self, family: Family) -> f64 {
        let [tombstones, entries] = self.table_sums(family, ["# deletions", "# entries"]);
        tombstones as f64 / entries.max(1) as f64
    }

    /// Whether orphans are collected, and no record names the version of a collection's row.
    pub(crate) fn is_orphan(&self, row: &CollectionRow<'_>) -> Result<bool> {
        if !self.0.orphans.is_armed() {
            return Ok(false);
        }
        let record = self.get_behind(Family::Metadata, &row.metadata_key)?;
        Ok(!orphans::carries(record.as_deref(), row.version))
    }

    fn range_bytes(&self, family: Family, range: &KeyRange) -> Result<u64> {
        self.file_bytes(&[(family, range.clone())])
    }

    /// A key shortly after this offset in a family's `total` bytes; empty at their end.
    fn key_after(&self, family: Family, mut offset: u64, total: u64) -> Result<Vec<u8>> {
        // Each round halves the keys that are left by their next bit.
        let (mut left, mut bytes) = (KeyRange::all(), total);
        for bit in 0..MAX_KEY_BITS {
            if bytes <= WINDOW_BYTES / 2 {
                break;
            }
            let mut middle = left.start.clone();
            middle.resize(bit / 8 + 1, 0);
            middle.last_mut().into_iter().for_each(|last| *last |= 0x80 >> (bit % 8));
            let lower = KeyRange::new(left.start.clone(), middle);
            let lower_bytes = self.range_bytes(family, &lower)?.min(bytes);
            if offset < lower_bytes {
                (left, bytes) = (lower, lower_bytes);
            } else {
                left.start = lower.end;
                offset -= lower_bytes;
                bytes -= lower_bytes;
            }
        }
        Ok(left.end)
    }

    /// Bytes of the rows in a window that a compaction would keep.
    fn live_bytes(&self, family: Family, window: KeyRange) -> Result<usize> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_total_order_seek(true);
        options.set_iterate_upper_bound(window.closed_end());
        let mut rows = self.0.db.raw().raw_iterator_cf_opt(self.0.db.handle(family), options);
        rows.seek(&window.start);
        // The rows of a collection lie side by side, so one look-up serves them all.
        let (mut collection, mut is_orphan, mut live) = (Vec::new(), false, 0);
        while let Some((key, value)) = rows.item() {
            let row = families::row(family, key);
            if let Some(row) = row.as_ref().filter(|row| row.collection != collection) {
                (collection, is_orphan) = (row.collection.to_vec(), self.is_orphan(row)?);
            }
            if row.is_none() || !is_orphan {
                live += key.len() + KEY_TRAILER + value.len();
            }
            rows.next();
        }
        rows.status()?;
        Ok(live)
    }

    /// Properties of a family's files, each summed over all of them.
    fn table_sums<const N: usize>(&self, family: Family, names: [&str; N]) -> [u64; N] {
        let text = self.text_property(family, properties::AGGREGATED_TABLE_PROPERTIES);
        let text = text.unwrap_or_default();
        names.map(|name| {
            let mut pairs = text.split("; ").filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).and_then(|pair| pair.1.parse().ok()).unwrap_or(0)
        })
    }
}
