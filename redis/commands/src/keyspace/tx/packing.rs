//! Writing [packed](crate::keyspace::packed) collections, and moving them to rows.

use neokv_encoding::count::Signed;
use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyType, PackLimit, Packed, Weight};

use super::Tx;
use crate::error::CommandError;
use crate::keyspace::OpenKey;
use crate::keyspace::iterate::RowRef;
use crate::keyspace::packed::{Edit, Elements, elements_of};
use crate::keyspace::view::Stored;

impl<'a> Tx<'a> {
    /// The same transaction, which keeps collections packed up to this limit.
    #[must_use]
    pub(crate) fn packing(self, pack_limit: PackLimit) -> Tx<'a> {
        Tx { pack_limit: Some(pack_limit), ..self }
    }

    /// Runs a command's handler.
    #[inline(always)]
    pub(crate) fn run<T>(
        &mut self,
        handler: impl FnOnce(&mut Self) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let result = handler(self);
        // A handler may have ignored the error of a read, and so have another effect than without
        // a limit.
        if let Some(work) = self.work.filter(|_| result.is_ok()) {
            work.check()?;
        }
        let has_lost_edit = result.is_ok() && self.edits.iter().any(|edit| edit.is_unsaved);
        assert!(!has_lost_edit, "a command has changed a collection without storing it");
        if result.is_ok() && !self.resizes.is_empty() {
            self.write_resizes()?;
        }
        result
    }

    /// Moves a packed collection to rows for a handler of another crate, which may read them.
    #[inline]
    pub(super) fn ensure_rows(&mut self, c: &mut OpenKey) -> Result<(), CommandError> {
        if self.pack_limit.is_none() && c.is_packed() {
            self.unpack(c)?;
            c.packed = None;
        }
        Ok(())
    }

    /// The elements of a collection that are about to change; `None` if the change goes to rows.
    #[inline]
    pub(super) fn edit(&mut self, c: &OpenKey) -> Result<Option<&mut Elements>, CommandError> {
        let Some(stored) = &c.packed else { return Ok(None) };
        if self.edit_of(c).is_none() {
            let (prefix, elements) = (c.prefix.clone(), Some(stored.copy_for_edit()));
            self.edits.push(Edit { prefix, elements, is_unsaved: false });
            // A handler of another crate may rely on rows, which need no `store`.
            if self.pack_limit.is_none() {
                self.unpack(c)?;
            }
        }
        let Some(edit) = self.edit_of(c) else { unreachable!("it was just added") };
        edit.is_unsaved = edit.elements.is_some();
        Ok(edit.elements.as_mut())
    }

    fn edit_of(&mut self, c: &OpenKey) -> Option<&mut Edit> {
        self.edits.iter_mut().find(|edit| edit.prefix == c.prefix)
    }

    /// Stores an element in the record. Returns false if the caller must write its subkey row.
    #[inline]
    pub(super) fn put_packed(
        &mut self,
        c: &OpenKey,
        row: RowRef<'_>,
    ) -> Result<bool, CommandError> {
        let limit = self.pack_limit.unwrap_or(PackLimit::ROWS_ONLY);
        let Some(elements) = self.edit(c)? else { return Ok(false) };
        if elements.try_put(row.0, row.1, limit) {
            self.note_element(c, row.0);
            return Ok(true);
        }
        // Its old score must not get a row.
        elements.remove(row.0);
        self.unpack(c)?;
        // The handler may have indexed the new score already, which wrote nothing.
        if c.meta.kind == KeyType::Zset {
            self.index_score(c, double::decode_value(row.1)?, row.0)?;
        }
        Ok(false)
    }

    /// Stores a field without an expiry in the record, with one search instead of two. Returns
    /// whether it is new, or `None` if the hash is in rows or the field does not fit.
    #[inline]
    pub(in crate::keyspace) fn try_put_packed_field(
        &mut self,
        hash: &mut OpenKey,
        field: &[u8],
        value: &[u8],
    ) -> Result<Option<bool>, CommandError> {
        let limit = self.pack_limit.unwrap_or(PackLimit::ROWS_ONLY);
        let Some(elements) = self.edit(hash)? else { return Ok(None) };
        let size_before = elements.header().size;
        if !elements.try_put(field, value, limit) {
            return Ok(None);
        }
        let is_new = elements.header().size > size_before;
        self.note_element(hash, field);
        if is_new {
            hash.grow()?;
        }
        Ok(Some(is_new))
    }

    /// Removes an element from the record. Returns false if the caller must delete its row.
    #[inline]
    pub(in crate::keyspace) fn delete_packed(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
    ) -> Result<bool, CommandError> {
        let Some(elements) = self.edit(c)? else { return Ok(false) };
        elements.remove(subkey);
        self.note_element(c, subkey);
        Ok(true)
    }

    fn note_element(&mut self, c: &OpenKey, subkey: &[u8]) {
        self.note_change(&c.key);
        self.source.batch.note_packed(&c.prefix, subkey);
    }

    /// Moves the elements of a packed collection to rows. Nothing happens if they are there.
    pub(in crate::keyspace) fn unpack(&mut self, c: &OpenKey) -> Result<(), CommandError> {
        self.edit(c)?;
        let Some(edit) = self.edit_of(c) else { return Ok(()) };
        let Some(elements) = edit.elements.take() else { return Ok(()) };
        edit.is_unsaved = false;
        self.mark();
        let mut bytes = Signed::default();
        for element in elements.elements() {
            let subkey = element.subkey();
            let value = element.value();
            bytes += Weight::of_element(c.meta.kind, subkey, value.len());
            if c.meta.kind == KeyType::Zset {
                self.build_row(c, Some(double::decode_value(value)?), subkey);
                self.source.batch.put_moved(Family::ZsetScore, &self.scratch, Vec::new());
            }
            self.build_row(c, None, subkey);
            self.source.batch.put_moved(Family::Subkey, &self.scratch, value.to_vec());
        }
        // From here on it is as if the collection had always been in rows.
        let Some(mut header) = c.saved else {
            self.resize(c, bytes)?;
            return self.check();
        };
        header.bytes = self.new_count(bytes);
        self.has_recounted = true;
        self.put_header(&c.key, c.stored, &header)
    }

    /// Writes the record of a collection that is still packed. Returns false if it is in rows.
    #[inline]
    pub(super) fn store_packed(&mut self, c: &OpenKey) -> Result<bool, CommandError> {
        if c.packed.is_none() {
            return Ok(false);
        }
        let is_edited = self.edit_of(c).is_some_and(|edit| std::mem::take(&mut edit.is_unsaved));
        if c.is_empty() {
            return Ok(false);
        }
        if is_edited || c.saved != Some(c.meta) {
            let Some(elements) = elements_of(c, &self.edits) else { return Ok(false) };
            let record = elements.encode_as(&c.meta)?;
            self.put_any_record(&c.key, c.stored, (c.meta.expire_ms, Cause::Key), record)?;
        }
        Ok(true)
    }

    /// Writes a packed record, whose elements are unchanged, over what is stored.
    pub(in crate::keyspace) fn put_packed_record(
        &mut self,
        user: &UserKey,
        stored: Stored,
        packed: &Packed,
    ) -> Result<(), CommandError> {
        self.put_any_record(user, stored, (packed.header().expire_ms, Cause::Key), packed.encode())
    }

    /// Stores a packed collection under another key, with the version of this command.
    pub(in crate::keyspace) fn copy_packed(
        &mut self,
        packed: Packed,
        (target, stored): (&UserKey, Stored),
    ) -> Result<(), CommandError> {
        let expire_ms = packed.header().expire_ms;
        let copy = packed.with(expire_ms, self.version());
        let prefix = target.subkey_prefix(self.version());
        copy.elements().for_each(|it| self.source.batch.note_packed(&prefix, it.subkey()));
        self.put_packed_record(target, stored, &copy)
    }
}
