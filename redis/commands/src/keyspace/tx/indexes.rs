//! The rows that follow from the elements of a collection: the score index, and side rows
//! ([`neokv_encoding::side`]). A packed collection has neither.

use neokv_encoding::family::Family;
use neokv_encoding::side::Subkey;

use super::Tx;
use crate::error::CommandError;
use crate::keyspace::ranks::Edit;
use crate::keyspace::{OpenKey, ScoreSpan};

impl Tx<'_> {
    /// Stores a row of the score index, which must not be there yet: a rank index counts it.
    pub fn index_score(
        &mut self,
        c: &OpenKey,
        score: f64,
        member: &[u8],
    ) -> Result<(), CommandError> {
        if self.edit(c)?.is_some() {
            return Ok(());
        }
        self.build_row(c, Some(score), member);
        self.mark();
        self.source.batch.put(Family::ZsetScore, &self.scratch, Vec::new());
        self.check()?;
        if c.meta.has_rank_index() {
            self.count_row(c, Edit::Added(&ScoreSpan::position(score, member)))?;
        }
        Ok(())
    }

    /// Removes a row of the score index, which must be there: a rank index counts it.
    pub fn unindex_score(
        &mut self,
        c: &OpenKey,
        score: f64,
        member: &[u8],
    ) -> Result<(), CommandError> {
        if self.edit(c)?.is_some() {
            return Ok(());
        }
        self.build_row(c, Some(score), member);
        self.mark();
        self.source.batch.delete(Family::ZsetScore, &self.scratch);
        self.check()?;
        if c.meta.has_rank_index() {
            self.count_row(c, Edit::Removed(&ScoreSpan::position(score, member)))?;
        }
        Ok(())
    }

    /// Stores or removes a subkey of a collection whose rank index counts them.
    pub(in crate::keyspace) fn write_counted(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), CommandError> {
        let row = c.row(subkey);
        let old_length = self.view().read().get(Family::Subkey, &row)?.map(|old| old.len());
        self.count_element(c, subkey, old_length, value.map(<[u8]>::len))?;
        match value {
            Some(value) => self.put_row(Family::Subkey, &row, value.to_vec()),
            None => self.delete_row(Family::Subkey, &row),
        }
        match (old_length.is_some(), value.is_some()) {
            (false, true) => self.count_row(c, Edit::Added(subkey))?,
            (true, false) => self.count_row(c, Edit::Removed(subkey))?,
            _ => {}
        }
        self.check()
    }

    /// Stores a side row, or removes it. By itself that is no change for watches and waiters.
    pub(in crate::keyspace) fn put_side_row(
        &mut self,
        c: &OpenKey,
        subkey: Subkey,
        value: Option<Vec<u8>>,
    ) -> Result<(), CommandError> {
        let row = c.side_row(subkey);
        self.mark();
        match value {
            Some(value) => self.source.batch.put(Family::Subkey, &row, value),
            None => self.source.batch.delete(Family::Subkey, &row),
        }
        self.check()
    }

    /// Marks the stored record of an unchanged collection as having a rank index.
    pub(in crate::keyspace) fn announce_rank_index(
        &mut self,
        c: &OpenKey,
    ) -> Result<(), CommandError> {
        self.mark();
        let record = c.meta.with_rank_index(true).encode();
        self.source.batch.put(Family::Metadata, &c.key.metadata(), record);
        self.check()
    }
}
