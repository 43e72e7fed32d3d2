//! The [gaps](crate::gaps) of the store, which all readers and batches share.
//!
//! **The invariant.** A gap holds no row in any state from its write on, and no pending row.
//!
//! * Whatever makes a row exist splits the gap first, before anybody can see the row: a put, a
//!   delete that is taken back, a write past the table. Installed files remove their gaps.
//! * A reader uses only gaps that are not younger than its state. A batch uses all.
//! * A gap that a batch has found may depend on its pending deletes. It counts as younger than
//!   every state until the batch has ended.
//! * A scan finds a range empty in its own state, which may be old by then. The rows that were put
//!   since are still in the table ([`Survey`]), and split the new gap before anybody uses it.
//!
//! A writer changes its row and then looks for a gap; a scan announces its gap and then looks for
//! rows. So at least one of them sees the other.
//!
//! Gaps take their memory from the rows, up to an eighth. They are not stored: after a restart, the
//! first scan finds each again.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use neokv_encoding::family::Family;
use parking_lot::Mutex;

use super::pending::Pending;
use super::row::Made;
use super::{RowTable, Sight};
use crate::families;
use crate::gaps::GapSet;
use crate::per_family::PerFamily;
use crate::range::{Direction, KeyRange};
use crate::readers::{ReaderTicket, Readers};

/// Gaps may take the memory for rows divided by this.
const SHARE: usize = 8;

/// Maximum adjacent gaps that one jump leaves apart for the sake of older readers.
const MAX_APART: usize = 8;

/// Maximum bytes of the ranges that one batch remembers. Further gaps serve only batches.
const MAX_FOUND_BYTES: usize = 1 << 20;

/// The gaps of all column families.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Never locked while a shard is.
    sets: Mutex<PerFamily<GapSet>>,
    /// Whether a column family has ever had a gap. Until then its puts take no lock.
    is_used: PerFamily<AtomicBool>,
    /// Counts the changes that can make a row exist without leaving it in the table.
    untracked: AtomicU64,
    /// The last write that has been written back, and whose rows may have left the table.
    pub(super) written_back: AtomicU64,
}

/// The ranges of the gaps that a batch has found, and their bytes.
#[derive(Debug, Default)]
pub(super) struct FoundGaps(Mutex<(Vec<(Family, KeyRange)>, usize)>);

/// Who scans.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scanner<'a> {
    /// A read of the state as of a write.
    AsOf(u64),
    /// A batch.
    Batch(&'a Pending),
}

impl Scanner<'_> {
    pub(crate) fn sight(self) -> Sight {
        match self {
            Scanner::AsOf(at) => Sight::AsOf(at),
            Scanner::Batch(_) => Sight::Batch,
        }
    }
}

/// A search for a gap. While it lasts, newly written rows stay in the table.
pub(crate) struct Survey<'a> {
    scanner: Scanner<'a>,
    /// [`Gaps::untracked`] at its start.
    untracked: u64,
    _registration: ReaderTicket<'a>,
}

impl FoundGaps {
    fn push(&self, family: Family, range: &KeyRange) {
        let (ranges, bytes) = &mut *self.0.lock();
        match ranges.last_mut().filter(|(of, _)| *of == family) {
            Some((_, last)) if last.end == range.start => last.end.clone_from(&range.end),
            Some((_, last)) if last.start == range.end => last.start.clone_from(&range.start),
            _ => {
                *bytes += size_of::<(Family, KeyRange)>() + range.start.len() + range.end.len();
                if *bytes <= MAX_FOUND_BYTES {
                    ranges.push((family, range.clone()));
                }
            }
        }
    }
}

impl RowTable {
    /// Whether scans of a range use gaps. Those across collections do not: they read everything
    /// once, and each of their seeks lists all groups.
    pub(crate) fn tracks_gaps(&self, family: Family, range: &KeyRange) -> bool {
        // Only the owner of a store, which has room for rows, knows of every write.
        self.room.most() > 0
            && Family::DATA.contains(&family)
            && (!families::has_prefix_filter(family) || families::in_one_collection(range))
    }

    /// The boundary that a scan can jump to, if a gap is directly ahead of it.
    pub(crate) fn jump(
        &self,
        family: Family,
        from: (&[u8], Direction),
        scanner: Scanner<'_>,
    ) -> Option<Vec<u8>> {
        let at = match scanner {
            Scanner::AsOf(at) => at,
            Scanner::Batch(_) => u64::MAX,
        };
        self.change_gaps(family, |set| set.jump(from, at, self.join_rule())).flatten()
    }

    /// The boundary at which a scan enters the next gap.
    pub(crate) fn next_gap(
        &self,
        family: Family,
        from: &[u8],
        direction: Direction,
    ) -> Option<Vec<u8>> {
        self.change_gaps(family, |set| set.next_edge(from, direction).map(<[u8]>::to_vec)).flatten()
    }

    /// Starts a search for a gap. `None` if rows that the scanner cannot see may have left the
    /// table already.
    pub(crate) fn survey<'a>(
        &self,
        readers: &'a Readers,
        scanner: Scanner<'a>,
    ) -> Option<Survey<'a>> {
        let registration = readers.enter();
        let untracked = self.gaps.untracked.load(Ordering::SeqCst);
        let written_back = self.gaps.written_back.load(Ordering::SeqCst);
        let is_late = matches!(scanner, Scanner::AsOf(at) if at < written_back);
        (!is_late).then_some(Survey { scanner, untracked, _registration: registration })
    }

    /// Adds a range in which a survey has found this many tombstones and no row.
    pub(crate) fn add_gap(
        &self,
        survey: &Survey<'_>,
        family: Family,
        range: &KeyRange,
        found: u64,
    ) {
        self.gaps.is_used.get(family).store(true, Ordering::SeqCst);
        self.change_gaps(family, |set| {
            let (since, is_valid) = match survey.scanner {
                Scanner::AsOf(at) => (Made::by(at), self.through.load(Ordering::SeqCst) <= at),
                Scanner::Batch(pending) => {
                    pending.gaps.push(family, range);
                    let untracked = self.gaps.untracked.load(Ordering::SeqCst);
                    (pending.first_write(), untracked == survey.untracked)
                }
            };
            if !is_valid {
                return;
            }
            set.insert(range, (since.number(), found), self.join_rule());
            let mut newer = self.walk(family, range, Direction::Forward, Sight::Against(since));
            while let Some((key, _)) = newer.row() {
                set.split(key);
                newer.step();
            }
        });
    }

    /// Splits the gap around a row that the table has just been given.
    #[inline]
    pub(super) fn split_gap(&self, family: Family, key: &[u8]) {
        self.change_gaps(family, |set| set.split(key));
    }

    /// Splits the gap around a row that may exist now, although the table need not have it.
    pub(super) fn split_gap_untracked(&self, family: Family, key: &[u8]) {
        if Family::DATA.contains(&family) {
            self.gaps.untracked.fetch_add(1, Ordering::SeqCst);
            self.split_gap(family, key);
        }
    }

    /// Removes the gaps of a range whose rows were replaced.
    pub(super) fn forget_gaps(&self, family: Family, range: &KeyRange) {
        self.gaps.untracked.fetch_add(1, Ordering::SeqCst);
        self.change_gaps(family, |set| set.remove(&range.start, range.closed_end()));
    }

    /// Lets readers use the gaps of a batch that is committed or taken back.
    pub(super) fn publish_gaps(&self, pending: &mut Pending) {
        let (ranges, _) = std::mem::take(pending.gaps.0.get_mut());
        for (family, range) in ranges {
            let (old, new) = (pending.first_write().number(), self.last_published());
            self.change_gaps(family, |set| set.restamp(&range, old, new));
        }
    }

    /// Whether two adjacent gaps, given by their writes, may become one. That is as young as the
    /// younger one, so an open read between them would lose the older one.
    fn join_rule(&self) -> impl FnMut(u64, u64) -> bool {
        let (mut needed, mut apart) = (None, 0);
        move |one, other| {
            let (older, younger) = (one.min(other), one.max(other));
            if older == younger || younger > self.last_published() {
                return older == younger;
            }
            let is_needed = needed.get_or_insert_with(|| self.needed()).between(older, younger);
            apart += usize::from(is_needed);
            !is_needed || apart > MAX_APART
        }
    }

    /// Works on the gaps of a column family, unless it never had any, and keeps all gaps within
    /// their memory.
    #[inline]
    fn change_gaps<T>(&self, family: Family, change: impl FnOnce(&mut GapSet) -> T) -> Option<T> {
        if !self.gaps.is_used.get(family).load(Ordering::SeqCst) {
            return None;
        }
        let sets = &mut *self.gaps.sets.lock();
        let total = |sets: &PerFamily<GapSet>| -> usize {
            Family::DATA.iter().map(|family| sets.get(*family).bytes()).sum()
        };
        let before = total(sets);
        let result = change(sets.get_mut(family));
        while total(sets) > self.room.most() / SHARE
            && let Some(largest) = Family::DATA.into_iter().max_by_key(|of| sets.get(*of).bytes())
        {
            sets.get_mut(largest).evict();
        }
        if total(sets) != before {
            self.shards.weigh(before, total(sets));
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Bounds;
    use super::*;

    const FAMILY: Family = Family::Metadata;

    fn commit(table: &RowTable, key: &[u8]) {
        let mut pending = table.begin();
        table.write(&mut pending, FAMILY, key, Some(b""));
        table.commit(&mut [pending]);
    }

    fn jump(table: &RowTable, scanner: Scanner<'_>) -> Option<Vec<u8>> {
        table.jump(FAMILY, (b"aa", Direction::Forward), scanner)
    }

    #[test]
    fn a_row_that_is_put_and_written_back_during_a_survey_splits_its_gap() {
        let (table, readers) = (RowTable::new(Bounds::both(1 << 20, 1 << 20)), Readers::new());
        let ((), open) = table.open(&readers, || ());
        let survey = table.survey(&readers, Scanner::AsOf(open.at)).unwrap();
        commit(&table, b"mm");
        table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
        table.add_gap(&survey, FAMILY, &KeyRange::new("aa", "zz"), 100);
        assert_eq!(jump(&table, Scanner::AsOf(1)).unwrap(), b"mm");
        assert!(table.survey(&readers, Scanner::AsOf(open.at)).is_none(), "the row may leave now");
    }

    #[test]
    fn a_delete_that_is_taken_back_during_a_survey_voids_it() {
        let (table, readers) = (RowTable::new(Bounds::both(1 << 20, 1 << 20)), Readers::new());
        let (own, mut other) = (table.begin(), table.begin());
        table.write(&mut other, FAMILY, b"mm", None);
        let survey = table.survey(&readers, Scanner::Batch(&own)).unwrap();
        table.add_gap(&survey, FAMILY, &KeyRange::new("aa", "zz"), 100);
        assert_eq!(jump(&table, Scanner::Batch(&own)).unwrap(), b"mm", "it is not committed");
        table.abandon(&mut other);
        table.add_gap(&survey, FAMILY, &KeyRange::new("aa", "zz"), 100);
        assert_eq!(jump(&table, Scanner::Batch(&own)).unwrap(), b"mm");
    }

    #[test]
    fn gaps_count_as_rows_and_stay_within_their_share() {
        let (table, readers) = (RowTable::new(Bounds::both(1 << 20, 1 << 20)), Readers::new());
        let survey = table.survey(&readers, Scanner::AsOf(0)).unwrap();
        for number in 0..5000_u32 {
            let [start, end] = [2 * number, 2 * number + 1].map(u32::to_be_bytes);
            table.add_gap(&survey, FAMILY, &KeyRange::new(start, end), 100);
        }
        let bytes = table.stats().bytes;
        assert!((120 << 10..=128 << 10).contains(&bytes), "{bytes}");
        table.forget(&[(FAMILY, KeyRange::all())]);
        assert_eq!(table.stats().bytes, 0);
    }
}
