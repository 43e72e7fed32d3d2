//! Merging the rows of an [`Overlay`](crate::Overlay) into a walk.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::Bound::{Excluded, Included, Unbounded};

use parking_lot::Mutex;

use super::{Cursor, Position, RowKey};
use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange, after};
use crate::read::deleted::{DeletedRuns, count_tombstone};

/// Minimum deleted rows for a run of their own. Skipping fewer costs no more than a seek.
const MIN_RUN: usize = 16;

/// A key and its value; `None` if the overlay has deleted it.
type Row<'a> = (&'a [u8], Option<&'a [u8]>);

/// A row that an overlay has written.
pub(crate) struct WrittenRow {
    /// `None`: it is deleted.
    pub(crate) value: Option<Vec<u8>>,
    /// How many writes the overlay had taken before this one.
    pub(crate) serial: usize,
}

/// The overlay's side of a walk.
pub(crate) struct OverlayRows<'a> {
    rows: &'a BTreeMap<RowKey, WrittenRow>,
    runs: &'a Mutex<DeletedRuns>,
    /// Where the walk begins, if not at the edge of its range.
    target: Option<Vec<u8>>,
    /// The rows that are left, once the walk has begun.
    left: Option<Range<'a, RowKey, WrittenRow>>,
}

impl<'a> OverlayRows<'a> {
    pub(crate) fn new(
        rows: &'a BTreeMap<RowKey, WrittenRow>,
        runs: &'a Mutex<DeletedRuns>,
    ) -> OverlayRows<'a> {
        OverlayRows { rows, runs, target: None, left: None }
    }

    pub(super) fn seek(&mut self, target: &[u8]) {
        (self.target, self.left) = (Some(target.to_vec()), None);
    }

    /// The next row, which stays the next one.
    fn peek(&mut self, range: &KeyRange, direction: Direction) -> Option<Row<'a>> {
        if self.left.is_none() {
            self.left = Some(self.begin(range, direction));
        }
        let mut left = self.left.clone()?;
        let row = if direction == Direction::Forward { left.next() } else { left.next_back() };
        let (key, row) = row.filter(|(key, _)| range.contains(key))?;
        Some((key, row.value.as_deref()))
    }

    fn skip(&mut self, direction: Direction) {
        let Some(left) = &mut self.left else { return };
        let _ = if direction == Direction::Forward { left.next() } else { left.next_back() };
    }

    /// The rows from the target on. The far end stays open, so the bounds can never cross.
    fn begin(&self, range: &KeyRange, direction: Direction) -> Range<'a, RowKey, WrittenRow> {
        let (start, end) = (range.start.as_slice(), range.end.as_slice());
        let bounds = match (direction, self.target.as_deref()) {
            (Direction::Forward, target) => {
                (Included(target.unwrap_or(start).max(start)), Unbounded)
            }
            (Direction::Reverse, Some(target)) if range.is_before_end(target) => {
                (Unbounded, Included(target))
            }
            (Direction::Reverse, _) if end.is_empty() => (Unbounded, Unbounded),
            (Direction::Reverse, _) => (Unbounded, Excluded(end)),
        };
        self.rows.range((bounds.0.map(RowKey::new), bounds.1.map(RowKey::new)))
    }
}

impl<'a> Cursor<'a> {
    /// [`Cursor::next`] with an overlay.
    pub(super) fn next_overlaid(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        match self.skip_deleted()? {
            Some((key, Some(value))) => Ok(Some((key, value))),
            _ => self.next_stored(),
        }
    }

    /// Passes the rows that the overlay has deleted, and remembers a long run of them. Returns
    /// the next row if the overlay has it.
    fn skip_deleted(&mut self) -> Result<Option<Row<'a>>> {
        let mut row = self.take_overlaid()?;
        let (Some((first, None)), Some(overlay)) = (row, &self.overlay) else { return Ok(row) };
        let (runs, mut last, mut found, mut has_jumped) = (overlay.runs, first, 0, false);
        while let Some((key, None)) = row {
            count_tombstone();
            (last, found) = (key, found + 1);
            let to = runs.lock().jump(key, self.direction);
            if let Some(to) = to {
                self.seek(&to)?;
                has_jumped = true;
            }
            row = self.take_overlaid()?;
        }
        if has_jumped || found >= MIN_RUN {
            runs.lock().insert(KeyRange::new(first.min(last), after(first.max(last))));
        }
        Ok(row)
    }

    /// Takes the overlay's next row, unless a stored row comes before it.
    fn take_overlaid(&mut self) -> Result<Option<Row<'a>>> {
        let over = self.overlay.as_mut().and_then(|it| it.peek(&self.range, self.direction));
        let Some((key, _)) = over else { return Ok(None) };
        let direction = self.direction;
        let order = match self.next_stored()? {
            Some((stored, _)) if direction == Direction::Forward => stored.cmp(key),
            Some((stored, _)) => key.cmp(stored),
            None => Ordering::Greater,
        };
        // A stored row was only looked at, unless the overlay replaces it.
        if order != Ordering::Equal && self.position == Position::Returned {
            self.position = Position::Ready;
        }
        if order == Ordering::Less {
            return Ok(None);
        }
        self.overlay.iter_mut().for_each(|it| it.skip(direction));
        Ok(over)
    }
}
