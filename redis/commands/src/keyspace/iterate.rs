//! Walking over the rows of one collection, forwards or backwards, from any point.
//!
//! ```text
//! Subkeys   family subkey      prefix · subkey          → value     fields, members, elements
//! Scores    family zset_score  prefix · score · member  → (empty)   members in order of score
//! ```
//!
//! Both read rows as they are asked for, never ahead, and see the state of the [`super::View`] that
//! made them. Of a packed collection they scan a copy of what those rows would be.

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use neokv_encoding::metadata::PackedScan;
use neokv_engine::{Cursor, Direction, KeyRange};

use super::work::{LOOKUP_STEPS, Work};
use super::{OpenKey, View};
use crate::error::CommandError;

/// A row of the score index ends inside its score.
pub(super) const NO_SCORE: DecodeError =
    DecodeError::Invalid { what: "score index", why: "the row is too short for its 8-byte score" };

/// A subkey and its value.
pub type RowRef<'r> = (&'r [u8], &'r [u8]);

/// The rows of one collection in one family, without their prefix.
struct Rows<'a> {
    source: Source<'a>,
    work: Option<&'a Work>,
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each scan an allocation")]
enum Source<'a> {
    Stored { cursor: Cursor<'a>, prefix: Vec<u8> },
    Packed(PackedScan),
}

impl<'a> Rows<'a> {
    /// Scans a family from `start` (included) to `end` (excluded).
    fn stored(
        view: &View<'a>,
        (family, c): (Family, &OpenKey),
        (start, end): (Option<&[u8]>, Option<&[u8]>),
        direction: Direction,
    ) -> Result<Rows<'a>, CommandError> {
        let prefix = c.prefix.clone();
        let end = end.map_or_else(|| prefix_end(&prefix), |end| c.row(end));
        let range = KeyRange::new(c.row(start.unwrap_or_default()), end);
        view.charge(LOOKUP_STEPS)?;
        let cursor = view.read().cursor(family, range, direction)?;
        Ok(Rows { source: Source::Stored { cursor, prefix }, work: view.work() })
    }

    fn packed(view: &View<'a>, scan: PackedScan) -> Rows<'a> {
        Rows { source: Source::Packed(scan), work: view.work() }
    }

    #[inline]
    fn next(&mut self) -> Result<Option<RowRef<'_>>, CommandError> {
        let row = match &mut self.source {
            Source::Stored { cursor, prefix } => cursor
                .next()?
                .map(|(key, value)| (key.get(prefix.len()..).unwrap_or_default(), value)),
            Source::Packed(cursor) => cursor.next_row(),
        };
        if let (Some(work), Some((subkey, value))) = (self.work, row) {
            work.charge(1, subkey.len() + value.len())?;
        }
        Ok(row)
    }

    fn seek(&mut self, suffix: &[u8]) -> Result<(), CommandError> {
        match &mut self.source {
            Source::Stored { cursor, prefix } => cursor.seek(&[prefix, suffix].concat())?,
            Source::Packed(cursor) => cursor.seek(suffix),
        }
        self.work.map_or(Ok(()), |work| work.charge(LOOKUP_STEPS, 0))
    }
}

/// The subkeys of a collection in byte order, with their values.
pub struct Subkeys<'a> {
    rows: Rows<'a>,
    filter: Option<Box<ExpiryFilter<'a>>>,
}

/// What a scan needs to pass over the expired fields of a hash.
struct ExpiryFilter<'a> {
    view: View<'a>,
    hash: OpenKey,
    /// A copy of the latest field and value, because a loop cannot return what the cursor lends.
    row: (Vec<u8>, Vec<u8>),
}

impl ExpiryFilter<'_> {
    fn next(&mut self, rows: &mut Rows<'_>) -> Result<Option<RowRef<'_>>, CommandError> {
        while let Some((field, value)) = rows.next()? {
            if !self.view.hides(&self.hash, field)? {
                field.clone_into(&mut self.row.0);
                value.clone_into(&mut self.row.1);
                return Ok(Some((&self.row.0, &self.row.1)));
            }
        }
        Ok(None)
    }
}

impl<'a> Subkeys<'a> {
    /// Walks over the subkeys from `start` (included; forwards) or below `end` (excluded;
    /// backwards). `None` is the respective end of the collection.
    pub(super) fn new(
        view: &View<'a>,
        c: &OpenKey,
        start: Option<&[u8]>,
        end: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        let rows = match view.packed(c) {
            Some(elements) => Rows::packed(
                view,
                elements.scan_subkeys((start, end), direction == Direction::Reverse),
            ),
            None => Rows::stored(view, (Family::Subkey, c), (start, end), direction)?,
        };
        Ok(Subkeys { rows, filter: None })
    }

    /// Like [`Subkeys::new`], without the fields that have expired for this view.
    pub(super) fn visible(
        view: &View<'a>,
        c: &OpenKey,
        start: Option<&[u8]>,
        end: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        let mut rows = Subkeys::new(view, c, start, end, direction)?;
        if view.may_hide_fields(c) {
            let filter = ExpiryFilter { view: *view, hash: c.clone(), row: Default::default() };
            rows.filter = Some(Box::new(filter));
        }
        Ok(rows)
    }

    /// Scans the rows that a rank index counts, from `start` to before `end`. They include expired
    /// fields. The collection must not be packed.
    pub(super) fn positions(
        view: &View<'a>,
        c: &OpenKey,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Subkeys<'a>, CommandError> {
        let family = c.meta.ranked_family();
        let rows = Rows::stored(view, (family, c), (Some(start), end), Direction::Forward)?;
        Ok(Subkeys { rows, filter: None })
    }

    /// Only brings the first rows into the cache.
    pub(super) fn read_ahead(self) {
        if let Source::Stored { cursor, .. } = self.rows.source {
            cursor.read_ahead();
        }
    }

    /// The next subkey and its value, borrowed until the following call.
    pub fn next_ref(&mut self) -> Result<Option<RowRef<'_>>, CommandError> {
        match &mut self.filter {
            Some(filter) => filter.next(&mut self.rows),
            None => self.rows.next(),
        }
    }

    /// The next subkey and its value.
    #[expect(
        clippy::should_implement_trait,
        reason = "an iterator that can fail is not an Iterator"
    )]
    pub fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, CommandError> {
        let row = self.next_ref()?;
        Ok(row
            .map(|(subkey, value)| (Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value))))
    }

    /// Moves to `subkey`: the following `next` returns it, or the nearest one after it (backwards:
    /// before it).
    pub fn seek(&mut self, subkey: &[u8]) -> Result<(), CommandError> {
        self.rows.seek(subkey)
    }
}

/// A stretch of the score index, as raw bytes below the collection's prefix: `encoded score ·
/// member`.
///
/// The bounds are byte strings, so one type serves ranges by score, by member (all members having
/// one score) and from a known element on. Members sort by their bytes within one score.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScoreSpan {
    /// The first position, included; empty: from the lowest score.
    pub start: Vec<u8>,
    /// The position after the last, excluded; `None`: through the highest score.
    pub end: Option<Vec<u8>>,
}

impl ScoreSpan {
    /// The whole index.
    pub fn all() -> ScoreSpan {
        ScoreSpan::default()
    }

    /// The position of a member, or, with an empty member, the position just before every member of
    /// that score.
    pub fn position(score: f64, member: &[u8]) -> Vec<u8> {
        let mut position = Vec::with_capacity(member.len() + 8);
        position.extend_from_slice(&double::encode_key(score));
        position.extend_from_slice(member);
        position
    }

    /// The position just after every member of that score; `None` if no score is higher.
    pub fn after(score: f64) -> Option<Vec<u8>> {
        double::key_after(score).map(|after| after.to_vec())
    }
}

/// The members of a sorted set by score, then by their bytes.
pub struct Scores<'a> {
    rows: Rows<'a>,
}

impl<'a> Scores<'a> {
    /// Walks over a stretch of the score index.
    pub(super) fn new(
        view: &View<'a>,
        c: &OpenKey,
        span: &ScoreSpan,
        direction: Direction,
    ) -> Result<Scores<'a>, CommandError> {
        let bounds = (Some(span.start.as_slice()), span.end.as_deref());
        let rows = match view.packed(c) {
            Some(elements) => {
                Rows::packed(view, elements.scan_scores(bounds, direction == Direction::Reverse))
            }
            None => Rows::stored(view, (Family::ZsetScore, c), bounds, direction)?,
        };
        Ok(Scores { rows })
    }

    /// The next score and member, borrowed until the following call.
    pub fn next_ref(&mut self) -> Result<Option<(f64, &[u8])>, CommandError> {
        let Some((position, _)) = self.rows.next()? else { return Ok(None) };
        // A row that is too short must not look like the end of the index.
        let (score, member) = position.split_first_chunk::<8>().ok_or(NO_SCORE)?;
        Ok(Some((double::decode_key(*score), member)))
    }

    /// The next score and member.
    #[expect(
        clippy::should_implement_trait,
        reason = "an iterator that can fail is not an Iterator"
    )]
    pub fn next(&mut self) -> Result<Option<(f64, Bytes)>, CommandError> {
        Ok(self.next_ref()?.map(|(score, member)| (score, Bytes::copy_from_slice(member))))
    }

    /// Moves to a position of the index (see [`ScoreSpan::position`]).
    pub fn seek(&mut self, position: &[u8]) -> Result<(), CommandError> {
        self.rows.seek(position)
    }
}
