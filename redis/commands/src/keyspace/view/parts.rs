//! Reading the subkeys and scores of an open key, whether they are packed or in rows.

use bytes::Bytes;
use neokv_encoding::side;
use neokv_engine::Direction;

use super::View;
use crate::error::CommandError;
use crate::keyspace::packed::{Elements, elements_of};
use crate::keyspace::{OpenKey, ScoreSpan, Scores, Subkeys};

/// The work of finding an element in memory.
const ELEMENT_STEPS: u64 = 2;

impl<'a> View<'a> {
    /// The elements of a collection, unless they are in rows.
    #[inline]
    pub(in crate::keyspace) fn packed<'e>(&'e self, c: &'e OpenKey) -> Option<&'e Elements> {
        elements_of(c, self.edits)
    }

    /// Counts the lookup of an element, with this many bytes, in a row that was read before.
    #[inline]
    pub(crate) fn charge_element(&self, bytes: usize) -> Result<(), CommandError> {
        self.read().charge_element(bytes)?;
        self.charge(ELEMENT_STEPS)
    }

    /// The value of a subkey.
    pub fn part(&self, c: &OpenKey, subkey: &[u8]) -> Result<Option<Bytes>, CommandError> {
        if let Some(elements) = self.packed(c) {
            let value = elements.get(subkey);
            self.charge_element(value.map_or(0, <[u8]>::len))?;
            return Ok(value.map(Bytes::copy_from_slice));
        } else if self.hides(c, subkey)? {
            return Ok(None);
        }
        let value = self.subkey_row(&c.row(subkey))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// The value of a side row.
    pub(crate) fn side_row(
        &self,
        c: &OpenKey,
        subkey: side::Subkey,
    ) -> Result<Option<Bytes>, CommandError> {
        let value = self.subkey_row(&c.side_row(subkey))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Whether a subkey exists.
    pub fn has_part(&self, c: &OpenKey, subkey: &[u8]) -> Result<bool, CommandError> {
        Ok(self.stored_length(c, subkey)?.is_some() && !self.hides(c, subkey)?)
    }

    /// The length of a subkey's value, even of a field that has expired.
    #[inline]
    pub(crate) fn stored_length(
        &self,
        c: &OpenKey,
        subkey: &[u8],
    ) -> Result<Option<usize>, CommandError> {
        match self.packed(c) {
            Some(elements) => {
                self.charge_element(0)?;
                Ok(elements.get(subkey).map(<[u8]>::len))
            }
            None => Ok(self.subkey_row(&c.row(subkey))?.map(|value| value.len())),
        }
    }

    /// All subkeys with their values.
    pub fn parts(&self, c: &OpenKey, direction: Direction) -> Result<Subkeys<'a>, CommandError> {
        Subkeys::visible(self, c, None, None, direction)
    }

    /// The subkeys from `start` on: forwards `start` and what is above it, backwards `start` and
    /// what is below it.
    pub fn parts_from(
        &self,
        c: &OpenKey,
        start: &[u8],
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        match direction {
            Direction::Forward => Subkeys::visible(self, c, Some(start), None, direction),
            Direction::Reverse => {
                // The smallest byte string above `start`, as an excluded end.
                let mut end = start.to_vec();
                end.push(0);
                Subkeys::visible(self, c, None, Some(&end), direction)
            }
        }
    }

    /// The subkeys from `start` (included) to `end` (excluded).
    pub fn parts_between(
        &self,
        c: &OpenKey,
        start: &[u8],
        end: &[u8],
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        Subkeys::visible(self, c, Some(start), Some(end), direction)
    }

    /// The value of a list's subkey. If the cache lacked it, the next ones are loaded too.
    pub(crate) fn part_and_ahead(
        &self,
        c: &OpenKey,
        subkey: &[u8],
        direction: Direction,
    ) -> Result<Option<Bytes>, CommandError> {
        if c.is_packed() {
            return self.part(c, subkey);
        }
        let Some(value) = self.subkey_row(&c.row(subkey))? else {
            return Ok(None);
        };
        // Not counted as work, because other replicas have other rows in their caches.
        if value.was_missed()
            && let Ok(rows) = self.charging(None).parts_from(c, subkey, direction)
        {
            rows.read_ahead();
        }
        Ok(Some(Bytes::copy_from_slice(&value)))
    }

    /// A stretch of a sorted set's score index.
    pub fn by_score(
        &self,
        c: &OpenKey,
        span: &ScoreSpan,
        direction: Direction,
    ) -> Result<Scores<'a>, CommandError> {
        Scores::new(self, c, span, direction)
    }
}
