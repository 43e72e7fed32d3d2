//! Copying a key of any type, to another name or namespace.
//!
//! Every row contains its key, so nothing can be relinked: the record and all rows of its version
//! are written again, side rows too, under the version of the command. The rows are not
//! interpreted, which makes this work for every type. A bounded run of them is in memory at a time,
//! besides the batch.

use bytes::Bytes;
use neokv_encoding::count::Signed;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, prefix_end};
use neokv_encoding::metadata::{KeyRecord, KeyType, Weight};
use neokv_engine::{Direction, KeyRange};

use super::view::Stored;
use super::{OpenKey, Tx};
use crate::error::CommandError;

/// Bytes of rows that are read before they are written: a cursor borrows the batch.
const RUN_BYTES: usize = 1 << 20;
/// What a row counts as in the entry's meter, besides key and value.
const ROW: usize = 128;

impl Tx<'_> {
    /// Stores the value and the expiry of `source` under `target`, whatever was there. False if
    /// there is no such source. The target must be another key, which this command has not written.
    ///
    /// # Errors
    /// [`CommandError::LimitExceeded`] if the value is more than the command may write.
    pub fn copy(&mut self, source: &Bytes, target: &UserKey) -> Result<bool, CommandError> {
        let Some(record) = self.view().record(source)? else { return Ok(false) };
        let stored = self.stored(target)?.0;
        match record {
            // A string of the older format may be too long for a record.
            KeyRecord::Inline { kind, expire_ms, value, .. } => {
                self.put_value(target, stored, (kind, &value), expire_ms)?;
            }
            KeyRecord::Parts(meta) => {
                let from =
                    OpenKey::new(self.view().user_key(source), meta, Stored::default(), true);
                let mut meta = self.renewed(meta);
                let to = OpenKey::new(target.clone(), meta, stored, false);
                self.check_room(&to)?;
                meta.bytes = meta.bytes.plus(self.copy_rows(Family::Subkey, &from, &to)?);
                if meta.kind == KeyType::Zset {
                    self.copy_rows(Family::ZsetScore, &from, &to)?;
                }
                if meta.has_side_rows() {
                    self.copy_rows(Family::Subkey, &from.side(), &to.side())?;
                }
                // Not through `save`: a type may exist without elements.
                self.put_header(target, stored, &meta)?;
            }
            KeyRecord::Packed(packed) => self.copy_packed(packed, (target, stored))?,
            _ => return Err(KeyRecord::UNKNOWN.into()),
        }
        Ok(true)
    }

    /// Refuses, before the work is done, a copy whose number of elements is already too much.
    fn check_room(&self, to: &OpenKey) -> Result<(), CommandError> {
        // The size of a blob is its length, and its runs of zeros may have no rows.
        let rows = if to.meta.kind.is_blob() { 0 } else { to.size() };
        let row = u64::try_from(ROW + to.prefix_len()).unwrap_or(u64::MAX);
        if rows.saturating_mul(row) > self.left() {
            return Err(CommandError::LimitExceeded);
        }
        Ok(())
    }

    /// Returns the bytes that the rows have as elements.
    fn copy_rows(
        &mut self,
        family: Family,
        from: &OpenKey,
        to: &OpenKey,
    ) -> Result<Signed, CommandError> {
        let mut copied = Signed::default();
        let mut next = Some(from.prefix.clone());
        while let Some(start) = next.take() {
            let range = KeyRange::new(start, prefix_end(&from.prefix));
            let mut rows = self.view().read().cursor(family, range, Direction::Forward)?;
            let (mut run, mut bytes) = (Vec::new(), 0);
            while let Some((row, value)) = rows.next()? {
                if bytes >= RUN_BYTES {
                    next = Some(row.to_vec());
                    break;
                }
                bytes += ROW + row.len() + value.len();
                let suffix = row.get(from.prefix_len()..).unwrap_or_default();
                run.push((suffix.to_vec(), value.to_vec()));
            }
            drop(rows);
            for (suffix, value) in run {
                copied += Weight::of_element(to.meta.kind, &suffix, value.len());
                self.put_in(family, to, &suffix, value)?;
            }
        }
        Ok(copied)
    }
}
