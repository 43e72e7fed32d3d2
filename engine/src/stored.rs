//! The rows that are stored, in one walk: those of RocksDB, and those of the row table over them.
//!
//! Where both have a key, the table's row stands for it, and one that does not exist hides it. A
//! walk with a budget pays for each of those that it passes. A long run of tombstones on either
//! side is left to [`Source::search`].

use std::cmp::Ordering;

use rocksdb::ErrorKind;
use smallvec::SmallVec;

use crate::budget::Remaining;
use crate::error::Result;
use crate::range::{Direction, KeyRange};
use crate::rows::TableWalk;
use crate::source::{self, Hit, RawIterator, Source};

/// Deleted rows of the table that one step may skip.
const MAX_DELETED: usize = 32;

/// Which list has the row that the walk stands on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    RocksDb,
    Table,
    Both,
    /// Neither: the walk is at its end, or on the hit of a search.
    Neither,
}

/// See the module. It stands on a row or at the end.
pub(crate) struct Stored<'a> {
    raw: RawIterator<'a>,
    hit: Option<Hit<'a>>,
    rows: TableWalk<'a>,
    /// After the iterators, which may refer to its snapshot.
    source: Source<'a>,
    direction: Direction,
    side: Side,
    uses_gaps: bool,
    /// The boundary at which the current step has started, if the walk uses gaps.
    from: SmallVec<[u8; 96]>,
}

impl<'a> Stored<'a> {
    /// A walk that stands nowhere.
    pub(crate) fn new(source: Source<'a>, range: &KeyRange, direction: Direction) -> Stored<'a> {
        let uses_gaps = source.table.tracks_gaps(source.family, range);
        let raw = source.iterator(range, direction, uses_gaps);
        Stored { uses_gaps, ..Stored::over(raw, source, range, direction) }
    }

    /// A walk that uses no gaps, and no other iterator than `raw`.
    pub(crate) fn over(
        raw: RawIterator<'a>,
        source: Source<'a>,
        range: &KeyRange,
        direction: Direction,
    ) -> Stored<'a> {
        let Source { table, family, scanner, .. } = source;
        let rows = TableWalk::new(table, family, range, direction, scanner.sight());
        let (side, from) = (Side::Neither, SmallVec::new());
        Stored { raw, hit: None, rows, source, direction, side, uses_gaps: false, from }
    }

    /// What the walk may still read; `None` for as much as there is.
    pub(crate) fn budget(&self) -> Option<&'a Remaining> {
        self.source.budget()
    }

    /// Moves to the first row of `range` in walking order.
    pub(crate) fn seek_edge(&mut self, range: &KeyRange) -> Result<()> {
        let edge = match self.direction {
            Direction::Forward => &range.start,
            Direction::Reverse => range.closed_end(),
        };
        self.from = SmallVec::from_slice(edge);
        if self.jump() {
            return self.seek_boundary(range);
        }
        source::seek_edge(&mut self.raw, range, self.direction);
        self.rows.seek_edge();
        self.settle(range)
    }

    /// Moves to the first row that is not before `target` in walking order.
    pub(crate) fn seek(&mut self, range: &KeyRange, target: &[u8]) -> Result<()> {
        self.from = SmallVec::from_slice(target);
        if self.direction == Direction::Reverse {
            self.from.push(0);
        }
        self.jump();
        self.seek_boundary(range)
    }

    /// Moves to the next row.
    pub(crate) fn step(&mut self, range: &KeyRange) -> Result<()> {
        if self.uses_gaps {
            let key = match self.side {
                Side::RocksDb => self.raw.key(),
                Side::Table | Side::Both => self.rows.row().map(|(key, _)| key),
                Side::Neither => self.hit.as_ref().and_then(Hit::item).map(|(key, _)| key),
            };
            self.from.clear();
            self.from.extend_from_slice(key.unwrap_or_default());
            if self.direction == Direction::Forward {
                self.from.push(0);
            }
        }
        if self.side == Side::Neither {
            self.jump();
            return self.seek_boundary(range);
        }
        self.pass(self.side);
        self.settle(range)
    }

    /// Whether it stands on a row.
    pub(crate) fn is_on_row(&self) -> bool {
        self.side != Side::Neither || self.hit.is_some()
    }

    /// The row it stands on.
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        match self.side {
            // Asked once per row and taken apart by the caller: each question to RocksDB is a call
            // that cannot be inlined.
            Side::RocksDb => self.raw.item(),
            Side::Table | Side::Both => {
                self.rows.row().and_then(|(key, value)| Some((key, value?)))
            }
            Side::Neither => self.hit.as_ref()?.item(),
        }
    }

    /// Moves `from` over the gap that is directly ahead of it. False if there is none.
    fn jump(&mut self) -> bool {
        let to = self.uses_gaps.then(|| self.source.jump(&self.from, self.direction)).flatten();
        to.map(|to| self.from = SmallVec::from_vec(to)).is_some()
    }

    /// Moves to the first row after the boundary `from`.
    fn seek_boundary(&mut self, range: &KeyRange) -> Result<()> {
        let from = &self.from[..];
        match self.direction {
            Direction::Forward if range.is_before_end(from) => {
                self.raw.seek(from);
                self.rows.seek(from);
            }
            Direction::Reverse if *from > *range.start => {
                self.raw.seek_for_prev(from);
                if self.raw.key() == Some(from) {
                    self.raw.prev();
                }
                self.rows.seek(from);
                if self.rows.row().is_some_and(|(key, _)| key == from) {
                    self.rows.step();
                }
            }
            Direction::Forward | Direction::Reverse => {
                (self.side, self.hit) = (Side::Neither, None);
                return Ok(());
            }
        }
        self.settle(range)
    }

    fn pass(&mut self, side: Side) {
        if side != Side::Table {
            source::step(&mut self.raw, self.direction);
        }
        if side != Side::RocksDb {
            self.rows.step();
        }
    }

    /// Finds the side with the next row, passing over rows that do not exist.
    fn settle(&mut self, range: &KeyRange) -> Result<()> {
        (self.side, self.hit) = (Side::Neither, None);
        let mut deleted = 0;
        while deleted < MAX_DELETED {
            let is_valid = self.raw.valid();
            if !is_valid && let Err(error) = self.raw.status() {
                if self.uses_gaps && error.kind() == ErrorKind::Incomplete {
                    break;
                }
                return self.source.status(&self.raw);
            }
            let Some((key, value)) = self.rows.row() else {
                self.side = if is_valid { Side::RocksDb } else { Side::Neither };
                return Ok(());
            };
            let order = match self.raw.key() {
                Some(raw) if self.direction == Direction::Forward => raw.cmp(key),
                Some(raw) => key.cmp(raw),
                None => Ordering::Greater,
            };
            let side = match order {
                Ordering::Less => Side::RocksDb,
                Ordering::Equal => Side::Both,
                Ordering::Greater => Side::Table,
            };
            if side == Side::RocksDb || value.is_some() {
                self.side = side;
                return Ok(());
            }
            self.source.skip_deleted()?;
            self.pass(side);
            deleted += usize::from(self.uses_gaps);
        }
        self.hit = self.source.search(range, self.direction, self.from.to_vec())?;
        Ok(())
    }
}
