//! Walking a range of one family, in either direction.
//!
//! [`Cursor::seek`] moves inside the range: forward to the first key at or after the target,
//! reverse to the last key at or before it; the following [`Cursor::next`] returns that key. A
//! target outside the range means its nearer edge.
//!
//! The bounds are given to RocksDB, so that a walk past the end never reads the next collection's
//! blocks or tombstones.
//!
//! [`crate::read::scan`] tells where the rows come from.

mod overlaid;
mod row_key;

use neokv_encoding::family::Family;

pub(crate) use self::overlaid::{OverlayRows, WrittenRow};
pub(crate) use self::row_key::RowKey;
use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::budget::Remaining;
use crate::read::foreign::ForeignRows;
use crate::read::scan::Scan;
use crate::read::source::{Caching, Source, State};
use crate::rocks::db::Db;
use crate::rows::readers::Readers;
use crate::rows::{OpenRead, RowTable, Scanner};

/// Where the cursor stands relative to what the caller has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// Nothing read yet: the next key is the range's first in walking order.
    Edge,
    /// It stands on the key to return next.
    Ready,
    /// It stands on the key returned last.
    Returned,
    /// Nothing is left.
    End,
}

/// A walk over the keys of a range. Opened by [`crate::Read::cursor`]. It lends each row until
/// its next move; as an iterator it copies them.
///
/// ```
/// use neokv_engine::{Direction, Engine, Family, KeyRange, Options, Read};
///
/// # let dir = tempfile::tempdir()?;
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// for planet in ["earth", "mars", "venus"] {
///     engine.put(Family::Metadata, planet, "")?;
/// }
/// let mut cursor = engine.cursor(Family::Metadata, KeyRange::all(), Direction::Reverse)?;
/// cursor.seek(b"neptune")?;
/// assert_eq!(cursor.next()?, Some((&b"mars"[..], &b""[..])));
/// assert_eq!(cursor.into_iter().count(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Cursor<'a> {
    stored: Scan<'a>,
    /// Keeps what the walk may still look for, if nobody else does.
    _open: Option<OpenRead<'a>>,
    range: KeyRange,
    direction: Direction,
    position: Position,
    /// What the walk may still read; `None` for as much as there is.
    remaining: Option<&'a Remaining>,
    /// Tentative rows that hide the stored ones.
    overlay: Option<Box<OverlayRows<'a>>>,
}

impl std::fmt::Debug for Cursor<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cursor({:?}, {:?}, {:?})", self.range, self.direction, self.position)
    }
}

impl<'a> Cursor<'a> {
    /// A cursor over the rows of RocksDB and of the table.
    pub(crate) fn new(source: Source<'a>, range: KeyRange, direction: Direction) -> Cursor<'a> {
        Cursor::over(Scan::new(source, None, &range, direction), range, direction)
    }

    /// A cursor over the last published state, which it keeps readable by itself.
    pub(crate) fn of_newest(
        (db, table, readers): (&'a Db, &'a RowTable, &'a Readers),
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Cursor<'a> {
        let source = |state, at| {
            let (scanner, caching) = (Scanner::AsOf(at), Caching::Fill);
            Source { db, table, readers, family, state, scanner, caching }
        };
        if table.tracks(family, &range) {
            // It may open several iterators, which must see the same state.
            let (snapshot, open) = table.open(readers, || db.raw().snapshot());
            let cursor = Cursor::new(source(State::Owned(snapshot), open.at), range, direction);
            return Cursor { _open: Some(open), ..cursor };
        }
        let iterator = || source(State::Newest, 0).iterator(&range, direction, false);
        let (raw, open) = table.open(readers, iterator);
        let stored = Scan::new(source(State::Newest, open.at), Some(raw), &range, direction);
        Cursor { _open: Some(open), ..Cursor::over(stored, range, direction) }
    }

    fn over(stored: Scan<'a>, range: KeyRange, direction: Direction) -> Cursor<'a> {
        let position = if range.is_empty() { Position::End } else { Position::Edge };
        let remaining = stored.budget();
        Cursor { stored, _open: None, range, direction, position, remaining, overlay: None }
    }

    /// The same walk, with these rows over the stored ones.
    pub(crate) fn under(self, rows: OverlayRows<'a>) -> Cursor<'a> {
        Cursor { overlay: Some(Box::new(rows)), ..self }
    }

    /// Makes it read these rows in place of the stored ones. It must not have moved yet.
    pub(crate) fn redirect(&mut self, rows: &'a dyn ForeignRows) {
        self.stored.redirect(rows);
    }

    /// Brings the first rows of its range into the cache, which must be in one collection. What
    /// fails here fails again for whoever reads them.
    pub fn read_ahead(mut self) {
        self.stored.admit();
        let _ = self.next_stored();
    }

    /// The next key and its value in walking order, or `None` at the end of the range.
    ///
    /// # Errors
    /// A damaged or unreadable file. The walk cannot go on after it.
    #[expect(
        clippy::should_implement_trait,
        reason = "the item borrows from the cursor, which Iterator cannot say"
    )]
    #[inline]
    pub fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        if self.overlay.is_some() { self.next_overlaid() } else { self.next_stored() }
    }

    fn next_stored(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        // An error ends the walk too.
        match std::mem::replace(&mut self.position, Position::End) {
            Position::End => return Ok(None),
            Position::Ready => {}
            Position::Edge => self.stored.seek_edge(&self.range)?,
            Position::Returned => self.stored.step(&self.range)?,
        }
        let Some((key, value)) = self.stored.item() else { return Ok(None) };
        self.position = Position::Returned;
        if let Some(remaining) = self.remaining {
            remaining.charge(1, key.len() + value.len())?;
        }
        Ok(Some((key, value)))
    }

    /// Moves to the first key at or after `target` (forward) or the last key at or before it
    /// (reverse), within the range.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    pub fn seek(&mut self, target: &[u8]) -> Result<()> {
        if self.range.is_empty() {
            return Ok(());
        }
        if let Some(overlay) = &mut self.overlay {
            overlay.seek(target);
        }
        if let Some(remaining) = self.remaining {
            remaining.charge_seek()?;
        }
        let is_before_edge = match self.direction {
            Direction::Forward => target <= self.range.start.as_slice(),
            Direction::Reverse => !self.range.is_before_end(target),
        };
        self.position = Position::End;
        if is_before_edge {
            self.stored.seek_edge(&self.range)?;
        } else {
            self.stored.seek(&self.range, target)?;
        }
        if self.stored.is_on_row() {
            self.position = Position::Ready;
        }
        Ok(())
    }
}

/// The keys and values of a range, copied. It ends after an error.
#[derive(Debug)]
pub struct Iter<'a>(Cursor<'a>);

impl Iterator for Iter<'_> {
    type Item = Result<(Vec<u8>, Vec<u8>)>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.0.next().transpose()?;
        Some(row.map(|(key, value)| (key.to_vec(), value.to_vec())))
    }
}

impl<'a> IntoIterator for Cursor<'a> {
    type Item = Result<(Vec<u8>, Vec<u8>)>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        Iter(self)
    }
}
