//! Giving back the space of deleted data.
//!
//! RocksDB compacts when new writes fill a level. After FLUSHALL, a mass expiry or the DEL of a
//! large collection no such writes may come, and the dead rows would stay for good.
//! [`Engine::reclaim`] finds them without any record of what was deleted, so a restart forgets
//! nothing:
//!
//! 1. It samples each file at its first and last key. A key that is deleted, or an orphan, counts
//!    for half of the file.
//! 2. It compacts the range of such a file if at least a third of all bytes in that range count as
//!    dead. So it rewrites at most twice as much as it expects to free.

use neokv_encoding::family::Family;

use crate::engine::Engine;
use crate::error::Result;
use crate::health::Health;
use crate::range::KeyRange;
use crate::sst::SstFile;
use crate::{families, orphans};

/// Dead bytes in a column family below which nothing is compacted.
const MIN_DEAD_BYTES: u64 = 1 << 20;

/// Size of the write-ahead log above which an idle store flushes it away.
const MAX_IDLE_WAL_BYTES: u64 = 16 << 20;

/// What [`Engine::reclaim`] remembers from one pass to the next.
#[derive(Debug, Default)]
pub struct ReclaimState {
    /// RocksDB's last sequence number when the previous pass started.
    sequence: Option<u64>,
    /// If that pass compacted something, so that the next may find more: a mark among the readers.
    compacted_at: Option<u64>,
}

/// A file, and how many of its bytes count as dead.
struct Sample<'f> {
    file: &'f SstFile,
    dead_bytes: u64,
}

impl Sample<'_> {
    /// Summed over files, it is negative if less than a third of their bytes are dead.
    fn gain(&self) -> i128 {
        3 * i128::from(self.dead_bytes) - i128::from(self.file.bytes)
    }
}

/// One key of each file in order, with the gain of all files up to it.
struct RunningSums<'f>(Vec<(&'f [u8], i128)>);

impl<'f> RunningSums<'f> {
    fn new(samples: &[Sample<'f>], key: fn(&SstFile) -> &[u8]) -> RunningSums<'f> {
        let mut sums: Vec<_> = samples.iter().map(|it| (key(it.file), it.gain())).collect();
        sums.sort_unstable();
        let mut sum = 0;
        for (_, gain) in &mut sums {
            sum += *gain;
            *gain = sum;
        }
        RunningSums(sums)
    }

    /// The gain of the files whose key is before some bound.
    fn sum(&self, is_before: impl Fn(&[u8]) -> bool) -> i128 {
        let (before, _) = self.0.split_at(self.0.partition_point(|(key, _)| is_before(key)));
        before.last().map_or(0, |(_, sum)| *sum)
    }
}

impl Engine {
    /// Compacts the ranges that are mostly dead, and returns how many there were. Blocks until they
    /// are done, or until [`Engine::cancel_compactions`]. Costs nothing while the store is idle.
    ///
    /// # Errors
    /// A file cannot be read, or a flush failed.
    pub fn reclaim(&self, state: &mut ReclaimState) -> Result<usize> {
        if self.health() != Health::Good {
            return Ok(0);
        }
        let sequence = Some(self.0.db.raw().latest_sequence_number());
        let is_idle = std::mem::replace(&mut state.sequence, sequence) == sequence;
        if is_idle && self.wal_file_bytes() > MAX_IDLE_WAL_BYTES {
            self.flush()?;
        } else if is_idle && state.compacted_at.is_none() {
            return Ok(0);
        }
        // A long reader, such as a backup, has kept its rows through that pass, and would again.
        if state.compacted_at.is_some_and(|mark| !self.0.readers.left_before(mark)) {
            return Ok(0);
        }
        let mark = self.0.readers.mark();
        let (files, mut compacted) = (self.sst_files()?, 0);
        for family in Family::DATA.into_iter().chain([Family::RaftLog]) {
            let of_family = files.iter().filter(|file| file.family == family);
            let samples = of_family.map(|file| self.sample(file)).collect::<Result<Vec<_>>>()?;
            for range in dead_ranges(&samples) {
                self.compact_files(family, &range);
                compacted += 1;
            }
        }
        state.compacted_at = (compacted > 0).then_some(mark);
        Ok(compacted)
    }

    fn sample<'f>(&self, file: &'f SstFile) -> Result<Sample<'f>> {
        let dead_ends = u64::from(self.is_dead(file.family, &file.first)?)
            + u64::from(self.is_dead(file.family, &file.last)?);
        // These are queues: their first key is nearly always dead, which says nothing of the rest.
        let is_queue = matches!(file.family, Family::RaftLog | Family::Expire);
        let dead_bytes = if is_queue && dead_ends < 2 { 0 } else { file.bytes / 2 * dead_ends };
        Ok(Sample { file, dead_bytes })
    }

    /// Whether a compaction would drop the row with this key.
    fn is_dead(&self, family: Family, key: &[u8]) -> Result<bool> {
        if self.get_behind(family, key)?.is_none() {
            return Ok(true);
        }
        let Some(row) = families::row(family, key) else { return Ok(false) };
        let record = self.get_behind(Family::Metadata, &row.metadata_key)?;
        Ok(!orphans::carries(record.as_deref(), row.version))
    }

    /// Bytes in the files of the write-ahead log.
    pub fn wal_file_bytes(&self) -> u64 {
        let files = std::fs::read_dir(self.dir()).into_iter().flatten().flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
        logs.filter_map(|log| Some(log.metadata().ok()?.len())).sum()
    }
}

/// The ranges of one column family that are worth a compaction, in order and without overlaps.
fn dead_ranges(samples: &[Sample<'_>]) -> Vec<KeyRange> {
    if samples.iter().map(|sample| sample.dead_bytes).sum::<u64>() < MIN_DEAD_BYTES {
        return Vec::new();
    }
    let by_first = RunningSums::new(samples, |file| &file.first);
    let by_last = RunningSums::new(samples, |file| &file.last);
    // The files that overlap one begin before its end, and do not end before its beginning.
    let is_worth_it = |file: &&SstFile| {
        by_first.sum(|first| *first <= *file.last) >= by_last.sum(|last| *last < *file.first)
    };
    let dead = samples.iter().filter(|sample| sample.dead_bytes > 0).map(|sample| sample.file);
    let mut files: Vec<&SstFile> = dead.filter(is_worth_it).collect();
    files.sort_by_key(|file| &file.first);
    let mut ranges: Vec<KeyRange> = Vec::new();
    for file in files {
        let end = [&file.last[..], &[0]].concat();
        match ranges.last_mut().filter(|last| file.first < last.end) {
            Some(last) => last.end = end.max(std::mem::take(&mut last.end)),
            None => ranges.push(KeyRange::new(file.first.clone(), end)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_weighed_with_exactly_those_that_overlap_it() {
        let file = |first: u8, last: u8, bytes: u64| SstFile {
            name: String::new(),
            family: Family::Metadata,
            level: 0,
            bytes: bytes * MIN_DEAD_BYTES,
            entries: 0,
            first: vec![first],
            last: vec![last],
            sequence: 0,
        };
        let dead = file(3, 5, 1);
        let is_compacted_beside = |live: SstFile| {
            let dead = Sample { file: &dead, dead_bytes: dead.bytes };
            !dead_ranges(&[Sample { file: &live, dead_bytes: 0 }, dead]).is_empty()
        };
        for (first, last) in (0..9).flat_map(|first| (first..9).map(move |last| (first, last))) {
            assert!(is_compacted_beside(file(first, last, 2)));
            assert_eq!(is_compacted_beside(file(first, last, 3)), last < 3 || first > 5);
        }
    }
}
