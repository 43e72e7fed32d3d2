//! Writing and deleting the subkeys of a collection, in either layout.

use neokv_encoding::family::Family;

use super::Tx;
use crate::error::CommandError;
use crate::keyspace::OpenKey;

impl Tx<'_> {
    /// Stores a subkey. The handler counts: only it changes `size`.
    pub fn put_part(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        if self.put_packed(c, (subkey, value))? {
            return Ok(());
        }
        if c.counts_subkeys() {
            self.note_change(&c.key);
            return self.write_counted(c, subkey, Some(value));
        }
        self.put_owned_part(c, subkey, value.to_vec())
    }

    /// Like [`Tx::put_part`], and spares a lookup. The caller knows the length of the stored value,
    /// even of an expired field. `None` says that there is none.
    #[inline]
    pub(crate) fn replace_part(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        value: &[u8],
        old_length: Option<usize>,
    ) -> Result<(), CommandError> {
        if c.is_packed() || c.counts_subkeys() {
            return self.put_part(c, subkey, value);
        }
        self.count_element(c, subkey, old_length, Some(value.len()))?;
        self.put_in(Family::Subkey, c, subkey, value.to_vec())
    }

    /// Stores a row of family `subkey`, of a key that is not packed.
    pub(in crate::keyspace) fn put_owned_part(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        value: Vec<u8>,
    ) -> Result<(), CommandError> {
        self.count_write(c, subkey, Some(value.len()))?;
        self.put_in(Family::Subkey, c, subkey, value)
    }

    /// Stores a row of `c`, given what follows the prefix in its key. The caller counts it.
    pub(in crate::keyspace) fn put_in(
        &mut self,
        family: Family,
        c: &OpenKey,
        suffix: &[u8],
        value: Vec<u8>,
    ) -> Result<(), CommandError> {
        self.build_row(c, None, suffix);
        self.mark();
        self.source.batch.put(family, &self.scratch, value);
        self.check()
    }

    /// Removes a subkey.
    pub fn delete_part(&mut self, c: &OpenKey, subkey: &[u8]) -> Result<(), CommandError> {
        if self.delete_packed(c, subkey)? {
            return Ok(());
        }
        if c.counts_subkeys() {
            self.note_change(&c.key);
            return self.write_counted(c, subkey, None);
        }
        self.count_write(c, subkey, None)?;
        self.delete_subkey_row(c, subkey)
    }

    /// Like [`Tx::delete_part`] for a subkey that exists, and whose value has this length.
    #[inline]
    pub(crate) fn remove_part(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        length: usize,
    ) -> Result<(), CommandError> {
        if c.is_packed() || c.counts_subkeys() {
            return self.delete_part(c, subkey);
        }
        self.count_element(c, subkey, Some(length), None)?;
        self.delete_subkey_row(c, subkey)
    }

    fn delete_subkey_row(&mut self, c: &OpenKey, subkey: &[u8]) -> Result<(), CommandError> {
        self.build_row(c, None, subkey);
        self.mark();
        self.source.batch.delete(Family::Subkey, &self.scratch);
        self.check()
    }
}
