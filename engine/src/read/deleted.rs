//! Deleted rows that scans pass: their count, and the runs of them in an [`crate::Overlay`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use rocksdb::{PerfContext, PerfMetric};

use crate::base::range::{Direction, KeyRange, around};

/// Maximum bytes of the runs in one column family. Beyond it they are all forgotten.
const MAX_BYTES: usize = 256 << 10;

/// Key ranges in which an overlay has deleted every row, so that a script that pops many elements
/// does not pass the earlier ones each time.
#[derive(Debug, Default)]
pub(crate) struct DeletedRuns {
    /// From start to end. They do not overlap.
    runs: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl DeletedRuns {
    /// Adds a run, and joins it with those that it touches.
    pub(crate) fn insert(&mut self, range: KeyRange) {
        let Some(KeyRange { mut start, mut end }) = range.with_short_bounds() else { return };
        while let Some((low, high)) = self.take_last(&end, |high| *high >= *start) {
            (start, end) = (start.min(low), end.max(high));
        }
        self.put(start, end);
    }

    /// Takes a key out of its run, because a row may be there now.
    #[inline]
    pub(crate) fn split(&mut self, key: &[u8]) {
        if self.bytes > 0
            && let Some((start, end)) = self.take_last(key, |end| end > key)
        {
            let (before, after) = around(key);
            self.put(start, before.to_vec());
            self.put(after, end);
        }
    }

    /// The key that a scan can seek to from a deleted one, if that is inside a run.
    pub(crate) fn jump(&self, key: &[u8], direction: Direction) -> Option<Vec<u8>> {
        let (start, end) = self.last(key).filter(|(_, end)| ***end > *key)?;
        Some(if direction == Direction::Forward { end } else { start })
            .filter(|to| *to != key)
            .cloned()
    }

    /// The last run that starts at or before a key.
    fn last(&self, key: &[u8]) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.runs.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    /// Removes that run, if `reaches` accepts its end.
    fn take_last(
        &mut self,
        key: &[u8],
        reaches: impl Fn(&[u8]) -> bool,
    ) -> Option<(Vec<u8>, Vec<u8>)> {
        let start = self.last(key).filter(|(_, end)| reaches(end))?.0.clone();
        let end = self.runs.remove(&start)?;
        self.bytes -= weight(&start, &end);
        Some((start, end))
    }

    fn put(&mut self, start: Vec<u8>, end: Vec<u8>) {
        if self.bytes > MAX_BYTES {
            *self = DeletedRuns::default();
        }
        if start < end {
            self.bytes += weight(&start, &end);
            self.runs.insert(start, end);
        }
    }
}

/// Bytes of memory that a run takes, about.
fn weight(start: &[u8], end: &[u8]) -> usize {
    96 + start.len() + end.len()
}

thread_local! {
    /// RocksDB's counters for this thread.
    static PERF: PerfContext = PerfContext::default();
    /// Deleted rows of the row table and of overlays that this thread has skipped.
    static SKIPPED: Cell<u64> = const { Cell::new(0) };
}

/// Counts a deleted row that a scan has skipped outside RocksDB.
pub(crate) fn count_tombstone() {
    SKIPPED.set(SKIPPED.get().wrapping_add(1));
}

/// How many tombstones the scans of this thread have skipped one by one, in RocksDB, in the row
/// cache and in overlays. Only the difference between two calls has a meaning.
pub fn tombstones_skipped() -> u64 {
    let in_rocksdb = PERF.try_with(|perf| perf.metric(PerfMetric::InternalDeleteSkippedCount));
    SKIPPED.get().wrapping_add(in_rocksdb.unwrap_or(0))
}
