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
//! 3. Dead rows may also be scattered among live ones. So once a column family's files are at rest,
//!    it estimates their live share, and compacts them all if a third is dead.
//!
//! While the disk is nearly full, writes are refused and far less is worth a compaction.

use neokv_encoding::family::Family;
use rocksdb::properties;

use crate::base::error::{EngineError, Result};
use crate::base::per_family::PerFamily;
use crate::base::range::KeyRange;
use crate::engine::Engine;
use crate::rocks::families;
use crate::space::Space;
use crate::space::sst::SstFile;

/// Dead bytes in a column family below which nothing is compacted.
const MIN_DEAD_BYTES: u64 = 1 << 20;

/// Size of the write-ahead log above which an idle store flushes it away.
const MAX_IDLE_WAL_BYTES: u64 = 16 << 20;

/// The live share of a column family is estimated in one of this many passes of a busy store.
const PASSES_PER_ESTIMATE: u64 = 6;

/// The dead share from which a whole family is compacted; and on a nearly full disk, where it is
/// about the error of the estimate.
const DEAD_SHARE: f64 = 1.0 / 3.0;
const DEAD_SHARE_WHILE_LOW: f64 = 1.0 / 32.0;

/// The share of tombstones that does the same on a nearly full disk.
const TOMBSTONE_SHARE_WHILE_LOW: f64 = 1.0 / 1000.0;

/// What [`Engine::reclaim`] remembers from one pass to the next.
#[derive(Debug, Default)]
pub struct ReclaimState {
    /// RocksDB's last sequence number when the previous pass started.
    sequence: Option<u64>,
    /// If that pass compacted something, so that the next may find more: a mark among the readers.
    compacted_at: Option<u64>,
    /// Whether that pass has found the disk nearly full.
    was_low: bool,
    /// If that pass lacked the space for a compaction: the bytes that were free.
    failed_with: Option<u64>,
    /// Whether that pass has left out an estimate.
    owes_estimate: bool,
    passes: u64,
    families: PerFamily<FamilyState>,
}

#[derive(Debug, Default)]
struct FamilyState {
    /// RocksDB's number for the set of files in the previous pass.
    version: Option<u64>,
    /// What has caused a compaction that freed nothing. Only more than that causes another.
    in_vain: Estimate,
}

/// What suggests that a family has dead rows, as shares of it.
#[derive(Clone, Copy, Debug, Default)]
struct Estimate {
    /// By a sample of its rows.
    dead: f64,
    /// By its own tombstones, or those of whole keys. This shows what is too rare for the sample.
    tombstones: f64,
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
    /// A file cannot be read, a flush failed, or there is no room for a compaction.
    pub fn reclaim(&self, state: &mut ReclaimState) -> Result<usize> {
        // An idle store has no write that would resume it.
        if self.resume().is_err() {
            return Ok(0);
        }
        let space = self.space()?;
        let sequence = Some(self.0.db.raw().latest_sequence_number());
        let is_idle = std::mem::replace(&mut state.sequence, sequence) == sequence;
        let became_low = !std::mem::replace(&mut state.was_low, space.low) && space.low;
        let has_more_space = state.failed_with.is_some_and(|it| space.free > it + MIN_DEAD_BYTES);
        let has_flushed = self.flush_wal_away(space, is_idle)?;
        let has_work = state.compacted_at.is_some() || state.owes_estimate || has_more_space;
        if is_idle && !(has_work || has_flushed || became_low) {
            return Ok(0);
        }
        // A long reader, such as a backup, has kept its rows through that pass, and would again.
        if state.compacted_at.is_some_and(|mark| !self.0.readers.left_before(mark)) {
            return Ok(0);
        }
        let mark = self.0.readers.mark();
        let (mut compacted, mut failure) = (0, None);
        state.owes_estimate = false;
        // `metadata` comes last, because its tombstones tell of the orphans in other families.
        for family in Family::DATA.into_iter().chain([Family::RaftLog]).rev() {
            let mut files = self.sst_files()?;
            files.retain(|file| file.family == family);
            let samples = files.iter().map(|it| self.sample(it)).collect::<Result<Vec<_>>>()?;
            let ranges = dead_ranges(&samples);
            let mut outcomes =
                Vec::from_iter(ranges.iter().map(|it| self.compact_files(family, it)));
            // The Raft log is only deleted in ranges.
            if ranges.is_empty() && family != Family::RaftLog {
                let found = self.estimate(family, &files, state, is_idle)?;
                outcomes.extend(found.map(|it| self.compact_scattered(family, it, mark, state)));
            }
            for outcome in outcomes {
                match outcome {
                    Ok(()) => compacted += 1,
                    // Another family may fit, and make room for this one.
                    Err(error @ EngineError::NoSpace { .. }) => failure = Some(error),
                    Err(error) => return Err(error),
                }
            }
        }
        state.passes += 1;
        state.compacted_at = (compacted > 0).then_some(mark);
        state.failed_with = failure.as_ref().map(|_| space.free);
        failure.map_or(Ok(compacted), Err)
    }

    /// Flushes the memtables if the write-ahead log takes space that is wanted, and says so.
    fn flush_wal_away(&self, space: Space, is_idle: bool) -> Result<bool> {
        let limit = match space.low {
            true => MAX_IDLE_WAL_BYTES.min(self.options().max_wal_bytes / 4),
            false if is_idle => MAX_IDLE_WAL_BYTES,
            false => return Ok(false),
        };
        // A flush that does not fit would stop the deletes too.
        let wal_bytes = self.wal_file_bytes();
        let is_due = (limit + 1..space.free).contains(&wal_bytes);
        if is_due {
            self.make_room(wal_bytes)?;
            Family::ALL.into_iter().try_for_each(|family| self.flush_family(family))?;
        }
        Ok(is_due)
    }

    /// Estimates a family's dead rows if that is due, and returns them if they are worth a
    /// compaction of all its files.
    fn estimate(
        &self,
        family: Family,
        files: &[SstFile],
        state: &mut ReclaimState,
        is_idle: bool,
    ) -> Result<Option<Estimate>> {
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let version = self.property(family, properties::CURRENT_SUPER_VERSION_NUMBER);
        let (own, is_low) = (state.families.get_mut(family), state.was_low);
        // While new files arrive, RocksDB's own compactions drop the dead rows.
        let is_at_rest = own.version.replace(version).is_none_or(|before| before == version);
        let is_turn = is_idle || state.passes.is_multiple_of(PASSES_PER_ESTIMATE);
        // RocksDB holds its mutex while it reads the properties of the files that are not open.
        let is_cheap = self.options().max_open_files.is_none_or(|max| files.len() < max as usize);
        if bytes < MIN_DEAD_BYTES || !(is_cheap || is_low) {
            return Ok(None);
        }
        let is_now = if is_low { is_cheap || is_turn } else { is_at_rest && is_turn };
        if !is_now {
            state.owes_estimate = true;
            return Ok(None);
        }
        let mut found = Estimate { dead: self.dead_share(family)?, tombstones: 0.0 };
        if is_low {
            let of_keys = self.tombstone_share(Family::Metadata);
            found.tombstones = self.tombstone_share(family).max(of_keys);
        }
        own.in_vain.dead = own.in_vain.dead.min(found.dead);
        own.in_vain.tombstones = own.in_vain.tombstones.min(found.tombstones);
        let is_worth_it = |share: f64, least: f64| {
            share >= least && share * bytes as f64 >= MIN_DEAD_BYTES as f64
        };
        let least_dead = if is_low { DEAD_SHARE_WHILE_LOW } else { DEAD_SHARE };
        let is_due = is_worth_it(found.dead - own.in_vain.dead, least_dead)
            || is_worth_it(found.tombstones - own.in_vain.tombstones, TOMBSTONE_SHARE_WHILE_LOW);
        Ok(is_due.then_some(found))
    }

    /// Compacts all files of a family, and notes an estimate that turns out wrong.
    fn compact_scattered(
        &self,
        family: Family,
        found: Estimate,
        mark: u64,
        state: &mut ReclaimState,
    ) -> Result<()> {
        let bytes = || self.property(family, properties::LIVE_SST_FILES_SIZE);
        // An older reader keeps the rows that were deleted since it opened.
        let (before, could_drop_all) = (bytes(), self.0.readers.left_before(mark));
        self.compact_files(family, &KeyRange::all())?;
        if could_drop_all && before.saturating_sub(bytes()) < MIN_DEAD_BYTES / 2 {
            state.families.get_mut(family).in_vain = found;
        }
        Ok(())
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
        families::row(family, key).map_or(Ok(false), |row| self.is_orphan(&row))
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
            tombstones: 0,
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
