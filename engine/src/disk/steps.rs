//! Compaction in steps that fit a nearly full disk.
//!
//! A compaction keeps its inputs until its outputs are complete. RocksDB merges all of level 0 with
//! the whole next level at once, which can take gigabytes. A **step** reads at most a budget:
//!
//! 1. The oldest files of level 0 go to the first level in use. If that merge is too large, they
//!    go to the empty level above it, cut into small files.
//! 2. A file of a deeper level is merged with those that it overlaps in the next one. If those are
//!    too many, it is cut into smaller files first.
//!
//! ```text
//! L0  ────────────────────────
//! L5                               1.    ───── ───── ───── ─────    2.          ───── ───── ─────
//! L6  ─── ─── ─── ─── ─── ───            ─── ─── ─── ─── ─── ───          ═══ ═══ ─── ─── ─── ───
//! ```
//!
//! This module only chooses the next step. It does no I/O.

use std::collections::HashSet;

use crate::base::range::{KeyRange, after};

/// The last level.
pub(crate) const LAST: usize = 6;

/// Files of level 0 from which it is compacted.
const LEVEL0_FILES: usize = 8;

/// A level is compacted while the next one has less than this many times its bytes.
const FANOUT: u64 = 8;

/// A smaller file may be a single block, which cannot be cut.
pub(crate) const MIN_DIVISIBLE_BYTES: u64 = 16 << 10;

/// A table file.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) first: Vec<u8>,
    pub(crate) last: Vec<u8>,
    /// RocksDB's sequence number of its oldest write.
    pub(crate) oldest: u64,
}

impl File {
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::new(self.first.clone(), after(&self.last))
    }

    pub(crate) fn overlaps(&self, range: &KeyRange) -> bool {
        range.start <= self.last && range.is_before_end(&self.first)
    }
}

/// The files of a column family. Level 0 starts with its oldest file, and the others are sorted.
#[derive(Debug, Default)]
pub(crate) struct Levels(pub(crate) [Vec<File>; LAST + 1]);

/// One compaction.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// RocksDB adds the files of the output level that these overlap.
    pub(crate) inputs: Vec<String>,
    pub(crate) output_level: usize,
    /// The size of the outputs, if the step cuts a file.
    pub(crate) piece_bytes: Option<u64>,
}

/// What a step may do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits<'a> {
    /// The bytes that it may read, and so write.
    pub(crate) budget: u64,
    /// Files that a cut has failed to make smaller.
    pub(crate) indivisible: &'a HashSet<String>,
}

fn bytes<'f>(files: impl IntoIterator<Item = &'f File>) -> u64 {
    files.into_iter().map(|file| file.bytes).sum()
}

impl Step {
    fn new(inputs: &[File], output_level: usize) -> Step {
        let inputs = inputs.iter().map(|file| file.name.clone()).collect();
        Step { inputs, output_level, piece_bytes: None }
    }
}

impl Levels {
    pub(crate) fn level(&self, level: usize) -> &[File] {
        self.0.get(level).map_or(&[], Vec::as_slice)
    }

    /// The most bytes that a compaction of RocksDB's own choice would read, if those below level 0
    /// are limited to `max_bytes`.
    pub(crate) fn largest_compaction(&self, max_bytes: u64) -> u64 {
        let of_level0 = bytes(self.level(0)) + bytes(self.level(self.below(0)));
        of_level0.max(max_bytes).min(bytes(self.0.iter().flatten()))
    }

    /// The next step that keeps reads fast and old versions few.
    pub(crate) fn next_step(&self, limits: Limits<'_>) -> Option<Step> {
        // Level 0 comes last: while it waits, flow control slows the writers down.
        let mut due = (1..LAST).filter(|level| self.is_due(*level));
        let deeper = due.find_map(|level| self.push_down(level, |_| true, limits));
        deeper.or_else(|| {
            let files = Some(self.level(0)).filter(|files| files.len() >= LEVEL0_FILES)?;
            self.leave_level0(files, limits.budget).or_else(|| merge_newest(files, limits.budget))
        })
    }

    /// The next step that takes the wanted files to the last level, and rewrites them there.
    pub(crate) fn next_forced_step(
        &self,
        is_wanted: impl Fn(usize, &File) -> bool,
        limits: Limits<'_>,
    ) -> Option<Step> {
        let level0 = || {
            let newest = self.level(0).iter().rposition(|file| is_wanted(0, file))?;
            // Level 1 is emptied first, so that there is a level to go to.
            self.push_down(1, |_| true, limits)
                .or_else(|| self.leave_level0(self.level(0).get(..=newest)?, limits.budget))
        };
        // From the top, so that each level is rewritten once.
        let middle = |level| self.push_down(level, |file| is_wanted(level, file), limits);
        let last = || {
            let fits = |file: &&File| file.bytes <= limits.budget && is_wanted(LAST, file);
            let file = self.level(LAST).iter().find(fits)?;
            Some(Step::new(std::slice::from_ref(file), LAST))
        };
        level0().or_else(|| (1..LAST).find_map(middle)).or_else(last)
    }

    /// The wanted files, from the top.
    pub(crate) fn wanted(&self, is_wanted: impl Fn(usize, &File) -> bool) -> Vec<&File> {
        let files = (0..=LAST).flat_map(|at| self.level(at).iter().map(move |file| (at, file)));
        files.filter(|(level, file)| is_wanted(*level, file)).map(|(_, file)| file).collect()
    }

    /// The next level in use, or else the last.
    fn below(&self, level: usize) -> usize {
        (level + 1..LAST).find(|below| !self.level(*below).is_empty()).unwrap_or(LAST)
    }

    fn is_due(&self, level: usize) -> bool {
        // Level 0 has nowhere else to go while level 1 is large.
        level == 1 || bytes(self.level(level)) * FANOUT > bytes(self.level(self.below(level)))
    }

    /// The files of a sorted level that have keys from `first` to `last`.
    fn overlap(&self, level: usize, first: &[u8], last: &[u8]) -> &[File] {
        let files = self.level(level);
        let (files, _) = files.split_at(files.partition_point(|file| *file.first <= *last));
        files.split_at(files.partition_point(|file| *file.last < *first)).1
    }

    /// Takes as many of these oldest files out of level 0 as the budget allows.
    fn leave_level0(&self, files: &[File], budget: u64) -> Option<Step> {
        let base = self.below(0);
        (1..=files.len()).rev().find_map(|count| {
            let (inputs, _) = files.split_at(count);
            let first = inputs.iter().map(|file| &file.first).min()?;
            let last = inputs.iter().map(|file| &file.last).max()?;
            if bytes(inputs) + bytes(self.overlap(base, first, last)) <= budget {
                return Some(Step::new(inputs, base));
            }
            (base > 1 && bytes(inputs) <= budget).then(|| Step::new(inputs, base - 1))
        })
    }

    /// Merges a wanted file into the next level in use, or cuts one whose merge is too large.
    fn push_down(
        &self,
        level: usize,
        is_wanted: impl Fn(&File) -> bool,
        Limits { budget, indivisible }: Limits<'_>,
    ) -> Option<Step> {
        let below = self.below(level);
        let overlap = |file: &File| self.overlap(below, &file.first, &file.last);
        let cost = |file: &File| file.bytes + bytes(overlap(file));
        let mut wanted = self.level(level).iter().filter(|file| is_wanted(file));
        let fitting = wanted.clone().filter(|file| cost(file) <= budget);
        if let Some(file) = fitting.min_by_key(|file| cost(file) / file.bytes.max(1)) {
            return Some(Step::new(std::slice::from_ref(file), below));
        }
        // No cut helps where a single file of the next level takes the budget.
        let file = wanted.find(|file| {
            (MIN_DIVISIBLE_BYTES..=budget).contains(&file.bytes)
                && !indivisible.contains(&file.name)
                && overlap(file).iter().all(|it| it.bytes <= budget / 4 * 3)
        })?;
        let pieces = 2 * cost(file).div_ceil(budget);
        let piece_bytes = Some((file.bytes / pieces).max(1));
        Some(Step { piece_bytes, ..Step::new(std::slice::from_ref(file), level) })
    }
}

/// Merges the newest files of level 0 into one, while an older one is too large to leave it.
fn merge_newest(files: &[File], budget: u64) -> Option<Step> {
    let mut newest = (0..files.len()).map(|older| files.split_at(older).1);
    let inputs = newest.find(|inputs| bytes(*inputs) <= budget)?;
    (inputs.len() >= LEVEL0_FILES).then(|| Step::new(inputs, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Files by their level, first and last key, and MiB. Each is named by its position.
    fn levels(files: &[(usize, u8, u8, u64)]) -> Levels {
        let mut levels = Levels::default();
        for (number, (level, first, last, size)) in files.iter().copied().enumerate() {
            let (name, first, last) = (number.to_string(), vec![first], vec![last]);
            levels.0[level].push(File { name, bytes: size * MIB, first, last, oldest: 0 });
        }
        levels
    }

    fn next(files: &[(usize, u8, u8, u64)], budget: u64) -> Option<(String, usize, Option<u64>)> {
        let limits = Limits { budget: budget * MIB, indivisible: &HashSet::new() };
        let step = levels(files).next_step(limits)?;
        Some((step.inputs.join(" "), step.output_level, step.piece_bytes))
    }

    const BOTTOM: [(usize, u8, u8, u64); 4] =
        [(6, 0, 9, 10), (6, 10, 19, 10), (6, 20, 29, 10), (6, 30, 39, 10)];

    #[test]
    fn level_0_goes_as_deep_as_the_budget_allows() {
        let files = [&[(0, 0, 39, 2); 8][..], &BOTTOM].concat();
        assert_eq!(next(&files, 56), Some(("0 1 2 3 4 5 6 7".into(), 6, None)));
        assert_eq!(next(&files, 55), Some(("0 1 2 3 4 5 6 7".into(), 5, None)));
        assert_eq!(next(&files, 5), Some(("0 1".into(), 5, None)));
        assert_eq!(next(&files, 1), None);
        assert_eq!(next(&files[1..], 56), None, "too few files");
    }

    #[test]
    fn new_files_are_merged_above_one_that_is_too_large() {
        let files = [&[(0, 0, 39, 40)][..], &[(0, 0, 39, 1); 8]].concat();
        assert_eq!(next(&files, 10), Some(("1 2 3 4 5 6 7 8".into(), 0, None)));
        assert_eq!(next(&files[..8], 10), None);
    }

    #[test]
    fn a_file_that_overlaps_too_much_is_cut_first() {
        let files = [&[(5, 0, 39, 8)][..], &BOTTOM].concat();
        assert_eq!(next(&files, 48), Some(("0".into(), 6, None)));
        assert_eq!(next(&files, 24), Some(("0".into(), 5, Some(2 * MIB))));
        assert_eq!(next(&files, 12), None, "no file of the last level can be rewritten");
        let indivisible = &HashSet::from(["0".into()]);
        assert_eq!(levels(&files).next_step(Limits { budget: 24 * MIB, indivisible }), None);
    }

    #[test]
    fn a_small_level_moves_only_when_forced() {
        let levels = levels(&[&[(5, 0, 9, 1)][..], &BOTTOM].concat());
        let limits = Limits { budget: 20 * MIB, indivisible: &HashSet::new() };
        assert_eq!(levels.next_step(limits), None);
        let forced = |name: &str| levels.next_forced_step(|_, it| it.name == name, limits);
        assert_eq!(forced("0"), Some(Step::new(&levels.0[5], 6)));
        assert_eq!(forced("3"), Some(Step::new(&levels.0[6][2..3], 6)));
        assert_eq!(forced("none"), None);
    }
}
