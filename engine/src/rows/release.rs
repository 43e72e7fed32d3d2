//! Releases clean rows, so that scans skip them and they can be evicted.
//!
//! A read whose RocksDB snapshot is older than a row's write-behind finds the row only here. So the
//! rows of a checkpoint form a **round**, with a mark from [`Readers`]. A row is released once each
//! read from before the mark has ended, or is older than all versions of the row.

use std::collections::VecDeque;

use super::room::LOOKS;
use super::row::Row;
use super::{Place, RowTable};
use crate::rows::readers::Readers;
use crate::simulation;

/// This many rounds are merged into one. Only a read that stays open for long collects them.
const MAX_ROUNDS: usize = 256;

/// The clean rows that are still in their groups.
#[derive(Debug, Default)]
pub(super) struct Unreleased {
    /// Those that became clean without a checkpoint, and have no round yet.
    pub(super) clean: Vec<Place>,
    /// The oldest first.
    pub(super) rounds: VecDeque<Round>,
    last_round: u16,
}

/// Rows that became clean together.
#[derive(Debug)]
pub(super) struct Round {
    /// Its rows carry it, unless they have been written again and are in a later round.
    number: u16,
    /// Reads that registered before it may not find the rows in RocksDB.
    mark: u64,
    rows: Vec<Place>,
}

impl Unreleased {
    /// A number that no unreleased round has.
    pub(super) fn next_round(&mut self) -> u16 {
        loop {
            self.last_round = self.last_round.wrapping_add(1);
            if self.rounds.iter().all(|round| round.number != self.last_round) {
                return self.last_round;
            }
        }
    }

    pub(super) fn push_round(&mut self, number: u16, mark: u64, rows: Vec<Place>) {
        self.rounds.push_back(Round { number, mark, rows });
    }

    /// Keeps only the rows that pass a test.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Place) -> bool) {
        self.clean.retain(&is_kept);
        self.rounds.iter_mut().for_each(|round| round.rows.retain(&is_kept));
    }
}

impl RowTable {
    /// Releases the clean rows that no open read needs. Returns whether that was all of them.
    pub(crate) fn release_clean(&self, readers: &Readers) -> bool {
        let _one_at_a_time = simulation::lock(&self.drain);
        self.release_locked(readers)
    }

    /// The same, for a caller that holds the lock `drain`.
    pub(super) fn release_locked(&self, readers: &Readers) -> bool {
        let mut unreleased = self.unreleased.lock();
        self.form_rounds(&mut unreleased, readers);
        let (needed, mut released) = (self.needed(), 0);
        unreleased.rounds.retain_mut(|Round { number, mark, rows }| {
            let Some(seen) = self.seen_before(*mark, readers) else { return true };
            let before = rows.len();
            self.shards.at_places(std::mem::take(rows), |shard, place| {
                let is_in_round = |row: &&mut Row| !row.is_written() && row.round == *number;
                let Some(row) = shard.at(place.at).filter(is_in_round) else { return };
                let freed = row.trim(&needed);
                let is_unseen = seen.is_none_or(|at| row.is_younger_than(at));
                shard.weigh(freed, 0);
                if is_unseen { shard.release(place.at) } else { rows.push(place) }
            });
            released += before - rows.len();
            !rows.is_empty()
        });
        let is_done = unreleased.rounds.is_empty();
        // A batch that rolls back waits for this lock.
        drop(unreleased);
        self.trim_ranges(u64::MAX, &needed);
        self.make_room(LOOKS * released);
        if simulation::chooses(simulation::Place::Eviction) {
            self.evict_all();
        }
        is_done
    }

    /// Gives each clean row a round, and bounds the number of rounds.
    fn form_rounds(&self, unreleased: &mut Unreleased, readers: &Readers) {
        let clean = std::mem::take(&mut unreleased.clean);
        if !clean.is_empty() {
            let (mark, number) = (readers.mark(), unreleased.next_round());
            self.shards.at_places(clean.iter().copied(), |shard, place| {
                shard.at(place.at).into_iter().for_each(|row| row.round = number);
            });
            unreleased.push_round(number, mark, clean);
        }
        if unreleased.rounds.len() < MAX_ROUNDS {
            return;
        }
        // The latest mark is safe for all rows. It only delays the earlier ones.
        let Some(mut last) = unreleased.rounds.pop_back() else { return };
        for earlier in unreleased.rounds.drain(..) {
            self.shards.at_places(earlier.rows, |shard, place| {
                if let Some(row) = shard.at(place.at).filter(|row| row.round == earlier.number) {
                    row.round = last.number;
                    last.rows.push(place);
                }
            });
        }
        unreleased.rounds.push_back(last);
    }

    /// The last write that any read from before `mark` sees, or `Some(None)` without such reads.
    /// `None` if that is unknown: a read is opening or closing, or belongs to a batch.
    fn seen_before(&self, mark: u64, readers: &Readers) -> Option<Option<u64>> {
        let tickets = readers.before(mark);
        if tickets.is_empty() { Some(None) } else { self.reads.last_seen(&tickets).map(Some) }
    }
}
