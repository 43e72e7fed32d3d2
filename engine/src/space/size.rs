//! How much data a range holds before compression, estimated without reading its files.

use neokv_encoding::family::Family;
use rocksdb::{ReadOptions, ReadTier, properties};

use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::engine::Engine;

/// A smaller estimate of a range's bytes in the memtables is not checked: it causes no split.
const MIN_CHECKED_BYTES: u64 = 256 << 10;

/// The maximum number of rows that one check visits.
const MAX_CHECKED_ROWS: u64 = 8192;

/// By how much the files of each column family are compressed.
#[derive(Clone, Debug, Default)]
pub struct Compression(Vec<FamilyBytes>);

/// Bytes of all rows in the files of a column family, before and after compression.
#[derive(Clone, Copy, Debug)]
struct FamilyBytes {
    family: Family,
    raw: u64,
    stored: u64,
}

impl Compression {
    fn expand(&self, family: Family, bytes: u64) -> u64 {
        let known = self.0.iter().find(|known| known.family == family && known.stored > 0);
        known.map_or(bytes, |FamilyBytes { raw, stored, .. }| {
            let expanded = u128::from(bytes) * u128::from(*raw) / u128::from(*stored);
            u64::try_from(expanded).unwrap_or(u64::MAX)
        })
    }
}

impl Engine {
    /// The present compression of the data. It reads the properties of every file.
    pub fn compression(&self) -> Compression {
        let of_family = |family| {
            let text = self.text_property(family, properties::AGGREGATED_TABLE_PROPERTIES);
            let text = text.unwrap_or_default();
            let number = |name: &str| {
                let value = text.split("; ").find_map(|property| property.strip_prefix(name));
                value.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
            };
            let raw = number("raw key size=").saturating_add(number("raw value size="));
            FamilyBytes { family, raw, stored: number("data block size=") }
        };
        Compression(Family::DATA.map(of_family).to_vec())
    }

    /// About how many bytes the keys and values of these ranges have, uncompressed. Deleted and
    /// overwritten rows in files count until they are compacted away. Rows that are not written
    /// behind yet do not.
    ///
    /// # Errors
    /// An index cannot be read.
    pub fn data_size(&self, ranges: &[(Family, KeyRange)], ratios: &Compression) -> Result<u64> {
        ranges.iter().try_fold(0u64, |sum, one @ (family, range)| {
            let files = self.file_bytes(std::slice::from_ref(one))?;
            let mut memory = self.approximate_size(*family, range)?.saturating_sub(files);
            // RocksDB extrapolates from a random sample of as few as 14 rows, and multiplies by the
            // mean row size of the whole memtable. That can be several times too much, which
            // matters until most of the range is in files.
            if memory >= MIN_CHECKED_BYTES.max(files / 4) {
                memory = self.count_in_memtables(*family, range).unwrap_or(memory);
            }
            Ok(sum.saturating_add(ratios.expand(*family, files)).saturating_add(memory))
        })
    }

    /// The exact bytes of a range's live rows in the memtables; `None` if there are too many rows.
    fn count_in_memtables(&self, family: Family, range: &KeyRange) -> Option<u64> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Memtable);
        options.set_total_order_seek(true);
        options.set_iterate_upper_bound(range.closed_end());
        options.set_max_skippable_internal_keys(MAX_CHECKED_ROWS);
        let mut rows = self.0.db.raw().raw_iterator_cf_opt(self.0.db.handle(family), options);
        rows.seek(&range.start);
        let mut bytes = 0;
        for _ in 0..MAX_CHECKED_ROWS {
            let Some((key, value)) = rows.item() else { return rows.status().ok().map(|()| bytes) };
            bytes += (key.len() + value.len()) as u64;
            rows.next();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::options::Options;

    #[test]
    fn the_size_of_a_range_is_that_before_compression() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut batch = engine.batch();
        (0..8000u16).for_each(|key| batch.put(Family::Metadata, key.to_be_bytes(), [7; 1000]));
        engine.write_behind(vec![batch]).unwrap();
        engine.compact(Family::Metadata, &KeyRange::all()).unwrap();
        let quarter = [(Family::Metadata, KeyRange::new(vec![0, 0], 2000u16.to_be_bytes()))];
        assert!(engine.file_bytes(&quarter).unwrap() < 500_000, "it is compressed");
        let size = engine.data_size(&quarter, &engine.compression()).unwrap();
        assert!((1_500_000..2_600_000).contains(&size), "{size}");
    }

    #[test]
    fn rows_in_the_memtable_count_once_and_with_their_own_size() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        // Each row is written twice, in runs too small to go straight into files.
        for start in (0..600u16).step_by(10).cycle().take(120) {
            let mut batch = engine.batch();
            for key in start..start + 10 {
                let value = vec![7; if key < 300 { 98 } else { 7998 }];
                batch.put(Family::Metadata, key.to_be_bytes(), value);
            }
            engine.write_behind(vec![batch]).unwrap();
            engine.drain().unwrap();
        }
        let estimate = engine.approximate_size(Family::Metadata, &KeyRange::new([0, 0], [1, 44]));
        assert!(estimate.unwrap() > 300_000, "RocksDB overestimates the first 300 rows tenfold");
        let sizes = [0u16, 300].map(|start| {
            let range = KeyRange::new(start.to_be_bytes(), (start + 300).to_be_bytes());
            engine.data_size(&[(Family::Metadata, range)], &engine.compression()).unwrap()
        });
        assert_eq!(sizes, [30_000, 2_400_000]);
    }
}
