//! Keeping the counts of slots and collections in step with the rows.
//!
//! ```text
//! a row of a collection ──► Resize, in memory ──► the collection's record ──► the slot's record
//!                           count_element         Tx::store, or at the end    count_key
//! ```
//!
//! A record that has a count keeps it exact at any format level, because a new leader may still
//! write entries of the earlier one. The level decides only whether a new record gets a count.

use neokv_encoding::count::{Count, Signed};
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::level::EXACT_COUNTS;
use neokv_encoding::metadata::{Header, KeyRecord, Weight};
use neokv_encoding::slot_stats::{SlotRecord, Usage};

use super::Tx;
use crate::error::CommandError;
use crate::keyspace::OpenKey;

/// By how many bytes the rows of a collection differ from the count in its record.
pub(super) struct Resize {
    key: UserKey,
    version: u64,
    bytes: Signed,
}

impl Resize {
    fn is_of(&self, c: &OpenKey) -> bool {
        self.version == c.meta.version && self.key == c.key
    }
}

impl Tx<'_> {
    /// The count of a new record.
    #[inline]
    pub(in crate::keyspace) fn new_count<T>(&self, value: T) -> Count<T> {
        if self.level >= EXACT_COUNTS { Count::Exact(value) } else { Count::Missing }
    }

    /// Whether the record of a collection in rows may have a count.
    #[inline]
    fn counts_elements(&self, c: &OpenKey) -> bool {
        c.meta.bytes != Count::Missing || self.has_recounted && !c.meta.kind.is_blob()
    }

    /// Counts the write of an element's row, after a look at what is stored there.
    pub(in crate::keyspace) fn count_write(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        new_length: Option<usize>,
    ) -> Result<(), CommandError> {
        if !self.counts_elements(c) {
            return Ok(());
        }
        let old_length = self.view().subkey_row(&c.row(subkey))?.map(|value| value.len());
        self.count_element(c, subkey, old_length, new_length)
    }

    /// Counts that the value of an element changes its length. `None` stands for no element.
    #[inline]
    pub(in crate::keyspace) fn count_element(
        &mut self,
        c: &OpenKey,
        subkey: &[u8],
        old_length: Option<usize>,
        new_length: Option<usize>,
    ) -> Result<(), CommandError> {
        if old_length == new_length {
            return Ok(());
        }
        let weigh = |length: Option<usize>| {
            length.map(|it| Weight::of_element(c.meta.kind, subkey, it)).unwrap_or_default()
        };
        self.resize(c, weigh(new_length) - weigh(old_length))
    }

    /// Counts that the rows of a collection have grown by this many bytes.
    pub(super) fn resize(&mut self, c: &OpenKey, bytes: Signed) -> Result<(), CommandError> {
        if !self.counts_elements(c) {
            return Ok(());
        }
        // A search of all would be quadratic for an XREADGROUP of many streams.
        match self.resizes.last_mut().filter(|resize| resize.is_of(c)) {
            Some(resize) => resize.bytes += bytes,
            None => {
                self.resizes.push(Resize { key: c.key.clone(), version: c.meta.version, bytes })
            }
        }
        // A handler of another crate need not call `store`, and nothing tells when it has ended.
        if self.pack_limit.is_none() && c.saved.is_some() {
            let resize = self.take_resize(c);
            self.update_count(&c.key, |header| Some(header.bytes.plus(resize)))?;
        }
        Ok(())
    }

    /// The bytes that the caller must add to the count in the record of `c`.
    #[inline]
    pub(in crate::keyspace) fn take_resize(&mut self, c: &OpenKey) -> Signed {
        self.resizes.extract_if(.., |resize| resize.is_of(c)).map(|resize| resize.bytes).sum()
    }

    /// Writes the counts of the collections whose records have not changed otherwise, as by XACK.
    #[cold]
    pub(super) fn write_resizes(&mut self) -> Result<(), CommandError> {
        while let Some(Resize { key, version, bytes }) = self.resizes.pop() {
            // The collection may be deleted or replaced by now.
            self.update_count(&key, |it| (it.version == version).then(|| it.bytes.plus(bytes)))?;
        }
        Ok(())
    }

    /// Changes the count in the record of a collection in rows, even of an expired one. To clients,
    /// watches and the journal that is no change. Returns whether `update` has given another count.
    pub(crate) fn update_count(
        &mut self,
        user: &UserKey,
        update: impl FnOnce(&Header) -> Option<Count<Signed>>,
    ) -> Result<bool, CommandError> {
        let row = user.metadata();
        let Some(record) = self.source.batch.get(Family::Metadata, &row)? else { return Ok(false) };
        // The commands that read a corrupt record report it.
        let Ok(KeyRecord::Parts(mut header)) = KeyRecord::decode(&record) else { return Ok(false) };
        let is_new = |count: &Count<Signed>| *count != header.bytes && !header.kind.is_blob();
        let Some(count) = update(&header).filter(is_new) else { return Ok(false) };
        let old = Usage::of_record(&user.key, &record)?;
        drop(record);
        header.bytes = count;
        let record = header.encode();
        self.count_key(user, Some(old), Some(Usage::of_record(&user.key, &record)?))?;
        self.mark();
        self.source.batch.put_moved(Family::Metadata, &row, record);
        self.has_recounted = true;
        Ok(true)
    }

    /// Reads the counts of an open collection again, because its record may have been written.
    #[cold]
    pub(super) fn reload_count(&self, c: &mut OpenKey) -> Result<(), CommandError> {
        let record = self.source.batch.get(Family::Metadata, &c.key.metadata())?;
        let Some(record) = record else { return Ok(()) };
        c.stored.value_bytes = Weight::bytes_of(&record);
        if let KeyRecord::Parts(header) = KeyRecord::decode(&record)?
            && let Some(saved) = c.saved.as_mut().filter(|it| it.version == header.version)
        {
            saved.bytes = header.bytes;
            c.meta.bytes = header.bytes;
        }
        Ok(())
    }

    /// Changes the counts of a key's slot. `None` stands for no record. The slot's row is one like
    /// any other: a command that is undone takes its change back with it.
    #[inline]
    pub(super) fn count_key(
        &mut self,
        user: &UserKey,
        old: Option<Usage>,
        new: Option<Usage>,
    ) -> Result<(), CommandError> {
        if old == new {
            return Ok(());
        }
        let keys = i64::from(new.is_some()) - i64::from(old.is_some());
        let change = new.unwrap_or_default() - old.unwrap_or_default();
        let row = key::slot_stats(user.slot, user.namespace);
        let before = match self.source.batch.get(Family::SlotStats, &row)? {
            Some(record) => SlotRecord::decode(&record)?,
            None => SlotRecord { keys: 0, usage: self.new_count(Usage::default()) },
        };
        // A corrupt number of keys is no reason to stop a Region.
        let after = SlotRecord {
            keys: before.keys.saturating_add_signed(keys),
            usage: before.usage.plus(change),
        };
        if after.keys == 0 && keys != 0 {
            self.delete_row(Family::SlotStats, &row);
        } else if after.keys != 0 && after != before {
            self.put_row(Family::SlotStats, &row, after.encode());
        }
        Ok(())
    }

    /// Changes the usage in the record of a slot. Returns whether `update` has given another one.
    pub(crate) fn update_usage(
        &mut self,
        slot: u16,
        update: impl FnOnce(Count<Usage>) -> Option<Count<Usage>>,
    ) -> Result<bool, CommandError> {
        if !self.source.slots.contains(slot) {
            return Ok(false);
        }
        let row = key::slot_stats(slot, self.source.namespace);
        let stored = self.source.batch.get(Family::SlotStats, &row)?;
        let stored = stored.map(|record| SlotRecord::decode(&record)).transpose()?;
        let Some(SlotRecord { keys, usage }) = stored else { return Ok(false) };
        let Some(usage) = update(usage) else { return Ok(false) };
        self.put_row(Family::SlotStats, &row, SlotRecord { keys, usage }.encode());
        Ok(true)
    }
}
