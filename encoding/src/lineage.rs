//! How an old copy of a data directory is recognised.
//!
//! Raft is safe only if a voter remembers its votes and the entries that it has acknowledged. A
//! directory that was restored from a copy has forgotten some. So each directory records its starts
//! (its *lineage*), and other servers remember the newest *mark* that they have seen of it:
//!
//! ```text
//!   the directory   run A: 0 ─────────────── 900 │ run B: 900 ──────── 1400
//!   a copy of it    run A: 0 ────── 500 │ run C: 500 ─────────────────────────── 2000
//!   a witness has seen (A, 700) or (B, 1200): the copy has neither, however far it gets
//! ```

use crate::meta::proto::{Lineage, Mark, Run};

/// Name of the file in a data directory.
pub const FILE_NAME: &str = "lineage";

/// Starts that a lineage remembers. It has to fit into a handshake.
const MAX_RUNS: usize = 128;

impl Lineage {
    /// Records a start, on a directory whose last write has this sequence number.
    pub fn start(&mut self, incarnation: u64, first_sequence: u64) {
        self.runs.push(Run { incarnation, first_sequence, is_unfinished: true });
        self.runs.drain(..self.runs.len().saturating_sub(MAX_RUNS));
    }

    /// Records that the newest run has stopped in order.
    pub fn finish(&mut self) {
        if let Some(run) = self.runs.last_mut() {
            run.is_unfinished = false;
        }
    }

    /// Whether the directory may have forgotten marks that it has witnessed since the run of
    /// `known`, or ever. A crash loses the newest of them.
    pub fn may_have_forgotten(&self, known: Option<Mark>) -> bool {
        let position =
            |known: Mark| self.runs.iter().position(|it| it.incarnation == known.incarnation);
        let Some(first) = known.map_or(Some(0), position) else { return true };
        let mut ended = self.runs.iter().skip(first).rev().skip(1);
        ended.any(|run| run.is_unfinished)
    }

    /// The mark of a write of the newest run.
    pub fn mark(&self, sequence: u64) -> Mark {
        let incarnation = self.runs.last().map_or(0, |run| run.incarnation);
        Mark { generation: self.generation, incarnation, sequence }
    }

    /// Whether the directory has every write up to a mark.
    pub fn contains(&self, mark: &Mark) -> bool {
        if mark.generation != self.generation {
            return mark.generation < self.generation;
        }
        // A run ends where a later one starts. A run that is not listed can only be older than all
        // that are.
        let run = self.runs.iter().position(|run| run.incarnation == mark.incarnation);
        let mut later = self.runs.iter().skip(run.map_or(0, |run| run + 1));
        later.all(|run| mark.sequence <= run.first_sequence)
    }
}

impl Mark {
    /// Whether two marks come from the same process.
    pub fn is_same_run(&self, other: &Mark) -> bool {
        (self.generation, self.incarnation) == (other.generation, other.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(runs: &[(u64, u64)]) -> Lineage {
        let mut lineage = Lineage::default();
        runs.iter().for_each(|(incarnation, first)| lineage.start(*incarnation, *first));
        lineage
    }

    fn mark(incarnation: u64, sequence: u64) -> Mark {
        Mark { generation: 0, incarnation, sequence }
    }

    #[test]
    fn a_copy_lacks_what_was_written_after_it() {
        let (original, copy) = (lineage(&[(1, 0), (2, 900)]), lineage(&[(1, 0), (3, 500)]));
        for seen in [mark(1, 501), mark(1, 900), mark(2, 900), mark(2, 1400)] {
            assert!(original.contains(&seen) && !copy.contains(&seen), "{seen:?}");
        }
        assert!(copy.contains(&mark(1, 500)));
        // More starts and more writes do not make up for it.
        assert!(!lineage(&[(1, 0), (3, 500), (4, 5000)]).contains(&mark(1, 700)));
    }

    #[test]
    fn a_directory_that_lost_synced_writes_lacks_them_in_every_later_run() {
        let cut = lineage(&[(1, 0), (2, 900), (3, 600), (4, 2000)]);
        assert!(cut.contains(&mark(1, 600)) && !cut.contains(&mark(1, 800)));
    }

    #[test]
    fn a_mark_older_than_the_remembered_runs_is_contained() {
        let runs: Vec<(u64, u64)> = (1..=300).map(|run| (run, run * 10)).collect();
        let long = lineage(&runs);
        assert_eq!(long.runs.len(), MAX_RUNS);
        assert!(long.contains(&mark(5, 60)) && !long.contains(&mark(999, 2500)));
    }

    #[test]
    fn only_a_crash_since_the_known_run_forgets_marks() {
        let mut witness = lineage(&[(1, 0), (2, 10)]);
        witness.finish();
        witness.start(3, 20);
        let has_forgotten = |run| witness.may_have_forgotten(Some(mark(run, 0)));
        assert_eq!([1, 2, 3, 99].map(has_forgotten), [true, false, false, true]);
        assert!(witness.may_have_forgotten(None) && !lineage(&[(1, 0)]).may_have_forgotten(None));
    }

    #[test]
    fn a_new_generation_voids_earlier_marks_only() {
        let accepted = Lineage { generation: 7, ..lineage(&[(3, 500)]) };
        assert!(accepted.contains(&mark(2, 1400)));
        assert!(!lineage(&[(1, 0)]).contains(&accepted.mark(500)));
    }
}
