//! The rows that are stored, in one walk: those of RocksDB, and those of the row table over them.
//!
//! Where both have a key, the table's row stands for it, and one that does not exist hides it. A
//! walk with a budget pays for each of those that it passes.

use std::cmp::Ordering;

use rocksdb::ErrorKind;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::source::{self, RawIterator, Source};
use crate::rocks::read_probe::may_read_file;
use crate::rows::TableWalk;

/// Deleted rows of the table that one step may skip.
const MAX_DELETED: usize = 32;

/// Which list has the row that the walk stands on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    RocksDb,
    Table,
    Both,
    Neither,
}

/// What a move has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    Row,
    End,
    /// A long run of tombstones, in which it has given up.
    Tombstones,
}

/// See the module.
pub(crate) struct Stored<'a> {
    raw: RawIterator<'a>,
    rows: TableWalk<'a>,
    direction: Direction,
    side: Side,
    gives_up: bool,
}

impl<'a> Stored<'a> {
    /// A walk that stands nowhere, and gives up in a long run of tombstones.
    pub(crate) fn new(source: &Source<'a>, range: &KeyRange, direction: Direction) -> Stored<'a> {
        let raw = source.iterator(range, direction, true);
        Stored { gives_up: true, ..Stored::over(raw, source, range, direction) }
    }

    /// A walk with this iterator, which never gives up.
    pub(crate) fn over(
        raw: RawIterator<'a>,
        source: &Source<'a>,
        range: &KeyRange,
        direction: Direction,
    ) -> Stored<'a> {
        let Source { table, family, scanner, .. } = *source;
        let rows = TableWalk::new(table, family, range, direction, scanner.sight());
        Stored { raw, rows, direction, side: Side::Neither, gives_up: false }
    }

    /// Moves to the first row after a boundary in its range.
    pub(crate) fn seek(
        &mut self,
        source: &Source<'a>,
        range: &KeyRange,
        from: &[u8],
    ) -> Result<Reached> {
        if from == range.entry(self.direction) {
            source::seek_edge(&mut self.raw, range, self.direction);
            self.rows.seek_edge();
        } else if self.direction == Direction::Forward {
            may_read_file(|| self.raw.seek(from));
            self.rows.seek(from);
        } else {
            may_read_file(|| self.raw.seek_for_prev(from));
            if self.raw.key() == Some(from) {
                may_read_file(|| self.raw.prev());
            }
            self.rows.seek(from);
            if self.rows.row().is_some_and(|(key, _)| key == from) {
                self.rows.step();
            }
        }
        self.settle(source)
    }

    /// Moves from a row to the next.
    pub(crate) fn step(&mut self, source: &Source<'a>) -> Result<Reached> {
        self.pass(self.side);
        self.settle(source)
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
            Side::Neither => None,
        }
    }

    /// The key of that row.
    pub(crate) fn key(&self) -> Option<&[u8]> {
        if self.side == Side::RocksDb { self.raw.key() } else { self.item().map(|(key, _)| key) }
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
    fn settle(&mut self, source: &Source<'a>) -> Result<Reached> {
        self.side = Side::Neither;
        let mut deleted = 0;
        while deleted < MAX_DELETED {
            let is_valid = self.raw.valid();
            if !is_valid && let Err(error) = self.raw.status() {
                if self.gives_up && error.kind() == ErrorKind::Incomplete {
                    break;
                }
                return Err(source.failure(error));
            }
            let Some((key, value)) = self.rows.row() else {
                self.side = if is_valid { Side::RocksDb } else { Side::Neither };
                return Ok(if is_valid { Reached::Row } else { Reached::End });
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
                return Ok(Reached::Row);
            }
            source.skip_deleted()?;
            self.pass(side);
            deleted += usize::from(self.gives_up);
        }
        Ok(Reached::Tombstones)
    }
}
